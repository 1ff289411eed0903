/**
 * Decides which values win when a member and another writer have changed the same row, by the rules in `quorate_resolvers`: last writer
 * wins, first writer wins, priority of members, sum, minimum, maximum, or a function of the user.
 *
 * This runs on the hub of multi-primary replication, which merges the transactions of its members. For each contested value, `found` is
 * what the hub has, `before` what the member saw, and `after` what the member wrote.
 */
import type { StatementSync } from 'node:sqlite';
import type { Writer, Writers } from '../../admin/interface.ts';
import type { ReadableRow } from '../../formats/interface.ts';
import { isoTime } from '../../runtime/interface.ts';
import { foldCase } from '../../sql-text/interface.ts';
import type { MergeConnection } from '../apply/captured-rows.ts';
import type { SqlValue } from '../driver/types.ts';
import { RawText, type StoredValue } from '../encoding/byte-reader.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { isSameStoredValue, readableValues } from '../encoding/row-image.ts';
import { publicationTable } from '../files/multi-part.ts';
import { type ChangeTime, isLater } from '../operations/merge-positions.ts';
import { allColumns, type ChangedValue, changedValues, type RowChange } from '../operations/row-changes.ts';
import { type MergedChange, newIdentityOf, rowIdentityOf, type TableChange } from '../operations/row-identity.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { type Conflict, readableColumns } from './conflict-log.ts';
import type { LastChanges, UnseenChanges } from './last-changes.ts';
import type { EqualWrite } from './merge-notes.ts';
import type { WriteStamp } from './row-history.ts';

/** A row of the hub that a member and another writer have changed. */
interface ContestedRow {
  readonly table: TableShape;
  readonly key: readonly StoredValue[];
}

interface Resolution {
  /** The values to write. */
  readonly written: readonly ChangedValue[];
  readonly conflicts: readonly Conflict[];
  /**
   * Call this after the values are written. It is separate because a change that a constraint refuses must not count as their last write.
   */
  readonly trackApplied: () => undefined;
}

/** Name of the hub in the rule `priority`. */
const hubName = 'hub';

/** The transaction of a member that is being merged. */
interface TransactionInMerge {
  /** Display name of the member. */
  readonly member: string;
  readonly databaseId: Uint8Array;
  /** The time that decides its conflicts. */
  readonly time: ChangeTime;
  /** The last transaction of the hub that the member had seen; undefined if that is not known. */
  readonly seenTxId: number | undefined;
  /** The transaction of the hub that will contain it. */
  readonly txId: number;
}

/** Decides conflicts by the rules in `quorate_resolvers`. Without a rule, the later write of each column wins. */
export class RowResolver {
  readonly #connection: MergeConnection;
  readonly #lastChanges: LastChanges;
  readonly #resolverCallback: ResolverCallback | undefined;
  /** Finds a member by its id; prepared when needed. */
  #findMember: StatementSync | undefined;
  /** Cached for the current transaction only, because a transaction can change the rules. */
  #rules = new Map<TableShape, TableRules>();
  /** The rows that the current transaction has added to the hub. */
  readonly #insertedRows = new Set<string>();
  #transaction: TransactionInMerge = {
    member: '',
    databaseId: new Uint8Array(),
    time: { timeMs: 0, timeCounter: 0 },
    seenTxId: undefined,
    txId: 0,
  };

  constructor(connection: MergeConnection, changes: LastChanges, rowFunction?: ResolverCallback) {
    this.#connection = connection;
    this.#resolverCallback = rowFunction;
    this.#lastChanges = changes;
  }

  /** The display name of a member. */
  memberName(databaseId: Uint8Array): string | undefined {
    this.#findMember ??= this.#connection.db.prepare('SELECT name FROM main.quorate_members WHERE database_id = ?');
    return this.#findMember.get(databaseId)?.['name'] as string | undefined;
  }

  /** Call this before each transaction. */
  begin(transaction: TransactionInMerge): void {
    this.#transaction = transaction;
    this.#rules.clear();
    this.#insertedRows.clear();
  }

  /** The member whose transaction is being merged, as the conflict log names it. */
  get writer(): Writer {
    const { member: name, time, txId: tx } = this.#transaction;
    return { name, at: isoTime(time.timeMs), tx };
  }

  /**
   * The writers of the kept and the lost version of a row, or of some of its columns.
   * @param options.isMemberKept whether the member's version is the kept one
   */
  writersOf(
    { table, key }: ContestedRow,
    { isMemberKept, columns }: { isMemberKept: boolean; columns?: readonly number[] },
  ): Writers {
    const positions = columns?.map((column) => this.#currentColumnPosition(table, column));
    const other = this.#lastChanges.lastChangeByOthers(
      rowIdentityOf(table, key),
      positions,
      this.#transaction.databaseId,
    );
    const name = other && this.#nameOf(other);
    const writer = name ? { name, at: isoTime(other.timeMs), tx: other.txId } : undefined;
    return isMemberKept ? { kept: this.writer, lost: writer } : { kept: writer, lost: this.writer };
  }

  /**
   * The writes of others that overlap with this change and that the member had not seen; undefined if there are none or that is not known.
   */
  unseenIn(table: TableShape, { kind, key, changedColumns }: RowChange): UnseenChanges | undefined {
    const { databaseId, seenTxId } = this.#transaction;
    const found =
      seenTxId === undefined
        ? undefined
        : this.#lastChanges.unseenChanges(rowIdentityOf(table, key), seenTxId, databaseId);
    if (found === undefined) {
      return undefined;
    }
    const has = (column: number) => found.hasColumn(this.#currentColumnPosition(table, column));
    const columns = kind === rowItems.update ? changedColumns : allColumns(table);
    // `isReplaced`: others have deleted the row, and another one has its key now. `isKeyCreated`: they have given a row this key.
    return found.isReplaced || found.isKeyCreated || columns.some(has) ? { ...found, hasColumn: has } : undefined;
  }

  /** Call this for a row that the member has inserted, if the hub has another one with the same key. Both are joined into one row. */
  trackJoin({ table, key }: ContestedRow): void {
    const { databaseId, seenTxId, time } = this.#transaction;
    if (seenTxId !== undefined) {
      this.#lastChanges.trackJoin(rowIdentityOf(table, key), seenTxId, databaseId, time);
    }
  }

  /**
   * Call this when a joined row has taken the member's spelling of its key. Unlike other new keys, that does not end the join. The row
   * also keeps the writes that were tracked under its old key after the update.
   */
  trackJoinUnderNewKey(table: TableShape, update: MergedChange): void {
    this.trackUpdate(table, update);
    this.trackJoin({ table, key: update.newKey });
  }

  /** Call this when an insert of the member is applied. */
  trackInsert(table: TableShape, { key }: RowChange): void {
    this.#insertedRows.add(rowIdentityOf(table, key));
  }

  /** Call this for an update that leaves nothing to merge. Its row is still pending on the member, which hides later writes of others. */
  trackNoOpUpdate({ table, change }: TableChange): void {
    if (!change.rowidMayHaveChanged) {
      this.unseenIn(table, change);
    }
  }

  /** Call this when an update of the member is applied. */
  trackUpdate(table: TableShape, change: MergedChange): void {
    const { databaseId, seenTxId, time } = this.#transaction;
    const newRow = newIdentityOf(table, change);
    if (newRow !== undefined) {
      const columns = changedValues(change).map(({ column }) => this.#currentColumnPosition(table, column));
      this.#lastChanges.trackRekey(rowIdentityOf(table, change.key), { newRow, columns }, time, databaseId);
    } else if (change.isReinserted && seenTxId !== undefined) {
      // The member has deleted the row and inserted it again, so concurrent deletions by others must conflict with this update.
      this.#lastChanges.trackReinsert(rowIdentityOf(table, change.key), seenTxId, databaseId, time);
      const equal = change.changedColumns.filter((_, i) => isSameStoredValue(change.before[i], change.after[i]));
      this.#trackEqualWrite({ table, key: change.key }, { columns: equal, hasLost: false });
    }
  }

  /**
   * Call this when a lost change would have given a row its key: an update of the key, or an insert that was not joined with a row of the
   * hub.
   */
  trackRefusal({ table, change }: TableChange): void {
    const { databaseId, seenTxId } = this.#transaction;
    const newRow = change.kind === rowItems.insert ? rowIdentityOf(table, change.key) : newIdentityOf(table, change);
    if (newRow !== undefined && seenTxId !== undefined) {
      this.#lastChanges.trackRefusal(newRow, seenTxId, databaseId);
    }
  }

  /** Whether it is known why the hub lacks this row: it was deleted, got another key, or was refused. */
  explainsMissingRow({ table, key }: ContestedRow): boolean {
    return this.#lastChanges.explainsMissingRow(rowIdentityOf(table, key), this.#transaction.databaseId);
  }

  /** Whether an update wins over a concurrent deletion. */
  updateWins(table: TableShape): boolean {
    return this.#rulesOf(table).updateWins;
  }

  /**
   * Decides the values of a contested row. `values` may include columns that the member has not changed, because some rules depend on them.
   */
  resolve(row: ContestedRow, values: readonly ContestedValue[]): Resolution {
    const { groups, insertGroups } = this.#rulesOf(row.table);
    const isInsert = values.some(({ before }) => before === undefined);
    const byColumn = new Map(values.map((value) => [value.column, value]));
    const written: ChangedValue[] = [];
    const conflicts: Conflict[] = [];
    const outcomes: Outcome[] = [];
    for (const { rule, columns } of isInsert ? insertGroups : groups) {
      const group = columns.flatMap((column) => byColumn.get(column) ?? []);
      if (group.some(isWritten)) {
        const outcome = this.#decide(rule, row, group, { hasAllColumns: group.length === columns.length });
        const { results } = outcome;
        const changes = group.map(({ column, found }, i) => ({ column, before: found, after: results[i] ?? null }));
        outcomes.push(outcome);
        written.push(...changes.filter(({ before, after }) => !isSameStoredValue(before, after)));
        conflicts.push(...this.#conflictsForLostValues(row, outcome));
      }
    }
    const confirm = () => {
      for (const outcome of outcomes) {
        this.#trackEqualWrite(row, this.#equalWriteOf(row, outcome));
      }
      return undefined;
    };
    return { written, conflicts, trackApplied: confirm };
  }

  /**
   * The amounts that refused updates have added to columns with the rule `sum`. The conflict stores these instead of absolute values, so
   * that it can still be applied after the hub's values have changed.
   */
  sumDeltas(table: TableShape, changes: readonly TableChange[]): ReadableRow {
    const isNew = changes.some(({ change }) => change.kind === rowItems.insert);
    const sums = isNew ? [] : this.#rulesOf(table).groups.filter(({ rule }) => rule === 'sum');
    const written = changes.flatMap(({ change }) => changedValues(change));
    const differences = sums.flatMap(({ columns: [column = 0] }) => {
      const values = written.filter((value) => value.column === column);
      const add = (found: StoredValue | undefined, value: ChangedValue) =>
        found === undefined ? undefined : combinedValue('sum', { ...value, found });
      const sum = values.reduce<StoredValue | undefined>(add, 0n);
      const isSum = values.length > 0 && sum !== undefined;
      return isSum ? [[table.valueColumns[column]?.name ?? '', { sum: String(sum) }] as const] : [];
    });
    return Object.fromEntries(differences);
  }

  /** Whether this transaction is later than the last change of some columns, or of the whole row. */
  isLatest(row: ContestedRow, columns?: readonly number[]): boolean {
    const last = this.#lastChange(row, columns);
    return last === undefined || isLater(this.#transaction.time, last);
  }

  /** Whether the last change of a row is later than this transaction. */
  isOlderThanRow(row: ContestedRow): boolean {
    const last = this.#lastChange(row);
    return last !== undefined && last.timeMs > this.#transaction.time.timeMs;
  }

  #rulesOf(table: TableShape): TableRules {
    const rules = this.#rules.get(table) ?? readRules(this.#connection, table);
    this.#rules.set(table, rules);
    return rules;
  }

  /**
   * Applies one rule to its group of columns.
   * @param options.hasAllColumns whether `values` has all columns of the group, which a resolver function needs
   */
  #decide(
    rule: string,
    row: ContestedRow,
    values: readonly ContestedValue[],
    { hasAllColumns }: { readonly hasAllColumns: boolean },
  ): Outcome {
    const [first] = values;
    const memberValues = values.map(({ after }) => after);
    if (first === undefined || !values.some((value) => value.isUnseen || hasChangedOnHub(value))) {
      return { rule, values, results: memberValues, isMemberKept: true };
    }
    const combined = combinedValue(rule, first);
    if (combined !== undefined) {
      return { rule, values, results: [combined] };
    }
    const areEqual = values.every(({ found, after }) => isSameStoredValue(found, after));
    if (isFunctionRule(rule) && !areEqual) {
      const results = hasAllColumns ? this.#callResolver(rule, row, values) : undefined;
      return results ? { rule, values, results } : this.#decide('later', row, values, { hasAllColumns });
    }
    const columns = values.map(({ column }) => column);
    const isMemberKept = this.#memberWins(rule, row, columns);
    return { rule, values, results: isMemberKept ? memberValues : values.map(({ found }) => found), isMemberKept };
  }

  /** The columns that the member has won with a value that the hub has already. */
  #equalWriteOf(row: ContestedRow, { rule, values, isMemberKept }: Outcome): EqualWrite {
    const written = values.filter(isWritten);
    const equal = written.filter(({ found, after }) => isSameStoredValue(found, after)).map(({ column }) => column);
    if (isMemberKept === true) {
      return { columns: equal, hasLost: false };
    }
    // A group that loses with equal values causes no conflict, so each of its values still counts if it would have won alone.
    const isLostSilently = isMemberKept === false && equal.length === written.length;
    const columns = isLostSilently ? equal.filter((column) => this.#memberWins(rule, row, [column])) : [];
    return { columns, hasLost: true };
  }

  /**
   * A write of the values that the hub has already changes no row, but the member must count as their last writer in later conflicts. For a
   * row that the same transaction has inserted, the log shows that.
   */
  #trackEqualWrite({ table, key }: ContestedRow, { columns, hasLost }: EqualWrite): void {
    const row = rowIdentityOf(table, key);
    if (columns.length > 0 && !this.#insertedRows.has(row)) {
      const { time, databaseId } = this.#transaction;
      const positions = columns.map((column) => this.#currentColumnPosition(table, column));
      this.#lastChanges.trackEqualWrite(row, { columns: positions, hasLost }, time, databaseId);
    }
  }

  /** Calls the user's resolver function in a file. Returns undefined if it fails. */
  #callResolver(
    file: string,
    { table, key }: ContestedRow,
    values: readonly ContestedValue[],
  ): StoredValue[] | undefined {
    const columns = values.map(({ column }) => table.valueColumns[column] ?? { name: '' });
    const named = (pick: (value: ContestedValue) => StoredValue | undefined) => plainRow(columns, values.map(pick));
    const isNew = values.some(({ before }) => before === undefined);
    const row = this.#resolverCallback?.(file, {
      table: table.name,
      key: plainRow(table.keyColumns, key),
      before: isNew ? null : named(({ before }) => before),
      current: named(({ found }) => found),
      incoming: named(({ after }) => after),
    });
    return (
      row &&
      values.map(({ found, after }, i) => {
        const value = row[columns[i]?.name ?? ''];
        return value === undefined ? found : storedValue(value, [after, found]);
      })
    );
  }

  #memberWins(rule: string, row: ContestedRow, columns: readonly number[]): boolean {
    if (rule === 'earlier') {
      const last = this.#lastChange(row, columns);
      return last !== undefined && Number.isFinite(last.timeMs) && isLater(last, this.#transaction.time);
    }
    const members = rule.startsWith('priority ')
      ? rule
          .slice(9)
          .split(',')
          .map((name) => name.trim())
      : [];
    const other = members.length === 0 ? undefined : this.#lastWriter(row, columns);
    const [memberRank = 0, otherRank = 0] = [this.#transaction.member, other].map((name) =>
      [...members, name].indexOf(name),
    );
    return other === undefined || memberRank === otherRank ? this.isLatest(row, columns) : memberRank < otherRank;
  }

  /** The name of the writer of a column's current value; undefined if the log no longer shows it. */
  #lastWriter({ table, key }: ContestedRow, [column = 0]: readonly number[]): string | undefined {
    const write = this.#lastChanges.lastWrite(rowIdentityOf(table, key), this.#currentColumnPosition(table, column));
    return write && this.#nameOf(write);
  }

  /** The name of the writer of a change; empty for a member that was removed. */
  #nameOf({ memberId }: WriteStamp): string {
    return memberId === undefined ? hubName : (this.memberName(memberId) ?? '');
  }

  /**
   * The conflicts for the values that an outcome discards: the member's, another writer's, or both. `sum`, `min` and `max` lose nothing,
   * because their result is what the rule asks for.
   */
  #conflictsForLostValues(row: ContestedRow, { rule, values, results }: Outcome): Conflict[] {
    const { table, key } = row;
    const isCombined = values.every((value) => combinedValue(rule, value) !== undefined);
    const isMemberLost = values.some((value, i) => isWritten(value) && !isSameStoredValue(value.after, results[i]));
    const isOtherLost = values.some(
      (value, i) => hasChangedOnHub(value) && !isSameStoredValue(value.found, results[i]),
    );
    const columns = values.map(({ column }) => column);
    const named = (list: readonly StoredValue[]) => readableColumns(table, columns, list);
    const conflict = { table: table.name, key: readableValues(table.keyColumns, key), rule, kept: named(results) };
    const conflictLostBy = (loser: 'member' | 'other'): Conflict => {
      const isMember = loser === 'member';
      const { kept, lost } = this.writersOf(row, { isMemberKept: !isMember, columns });
      // If both versions are lost, a resolver function has produced the kept values, so they have no writer.
      const writers = isMemberLost && isOtherLost ? { lost } : { kept, lost };
      return { ...conflict, lost: named(values.map(({ after, found }) => (isMember ? after : found))), writers };
    };
    return isCombined
      ? []
      : [...(isMemberLost ? [conflictLostBy('member')] : []), ...(isOtherLost ? [conflictLostBy('other')] : [])];
  }

  #lastChange({ table, key }: ContestedRow, columns?: readonly number[]): ChangeTime | undefined {
    const row = rowIdentityOf(table, key);
    const positions = columns?.map((column) => this.#currentColumnPosition(table, column)) ?? [undefined];
    const times = positions.flatMap(
      (column) => this.#lastChanges.lastChange(row, column, this.#transaction.time) ?? [],
    );
    return times.reduce<ChangeTime | undefined>(
      (last, time) => (last && !isLater(time, last) ? last : time),
      undefined,
    );
  }

  /** The position of a column in the current table; the record may know fewer columns. */
  #currentColumnPosition(table: TableShape, column: number): number {
    const full = this.#connection.catalogue.current.tables.get(table.name) ?? table;
    return full.valueColumns.findIndex(({ name }) => name === table.valueColumns[column]?.name);
  }
}

function isWritten({ before, after, isRewritten = false }: ContestedValue): boolean {
  return isRewritten || before === undefined || !isSameStoredValue(before, after);
}

/** Whether the hub has another value than the member saw. */
function hasChangedOnHub({ before, found }: ContestedValue): boolean {
  return before === undefined || !isSameStoredValue(before, found);
}

interface Outcome {
  readonly rule: string;
  readonly values: readonly ContestedValue[];
  readonly results: readonly StoredValue[];
  /** Whether the member has won, or another writer. Undefined if a rule has combined their values. */
  readonly isMemberKept?: boolean;
}

/**
 * The rules by which the hub decides conflicts. It is an ordinary table, so it is replicated to members like any other.
 *
 * `table` is `*` for all tables. `columns` is a list with commas, or `*` for all; the most specific row counts. `update-wins` is about
 * whole rows, so its `columns` do not matter.
 */
export const resolversTableSql = `CREATE TABLE quorate_resolvers (
  "table" TEXT NOT NULL COLLATE NOCASE,
  columns TEXT NOT NULL COLLATE NOCASE DEFAULT '*',
  rule TEXT NOT NULL CHECK (
    rule IN ('later', 'earlier', 'together', 'sum', 'min', 'max', 'update-wins')
    OR rule LIKE 'priority _%' OR (rule GLOB '?*.ts' AND rule NOT GLOB '*/*')),
  PRIMARY KEY ("table", columns)) WITHOUT ROWID`;

const resolversTable = 'quorate_resolvers';

interface ResolverRow {
  readonly columns: string;
  readonly rule: string;
}

/** Value columns that one rule decides together. */
interface ColumnGroup {
  readonly rule: string;
  readonly columns: readonly number[];
}

/** The rules for conflicts in one table. */
interface TableRules {
  /** Whether an update wins over a concurrent deletion. */
  readonly updateWins: boolean;
  /** The groups for updates. Together they cover all value columns. */
  readonly groups: readonly ColumnGroup[];
  /** The groups for two inserts of the same key. Without other rules, the later row wins as a whole. */
  readonly insertGroups: readonly ColumnGroup[];
}

/** Reads the current rules for a table. */
export function readRules({ db, catalogue }: MergeConnection, table: TableShape): TableRules {
  const sql = `SELECT columns, rule FROM main.${resolversTable} WHERE "table" IN (?, '*') ORDER BY "table" = '*', columns = '*'`;
  const hasRules = catalogue.current.tables.has(resolversTable);
  const rows = hasRules ? (db.prepare(sql).all(table.name) as unknown as ResolverRow[]) : [];
  const rules = table.valueColumns.map(({ name }) => {
    // Columns of the primary key need no rule, because both rows have the same values in them.
    const row = table.primaryKey.includes(name) ? undefined : rows.find((one) => ruleCoversColumn(one, name));
    return row ?? { columns: '*', rule: 'later' };
  });
  return {
    updateWins: rows.some(({ rule }) => rule === 'update-wins'),
    groups: groupColumns(rules, ['together']),
    insertGroups: groupColumns(rules, ['together', 'later']),
  };
}

function ruleCoversColumn({ columns, rule }: ResolverRow, name: string): boolean {
  const names = columns.split(',').map((column) => foldCase(column.trim()));
  return rule !== 'update-wins' && (columns === '*' || names.includes(foldCase(name)));
}

/**
 * Groups the columns that are decided together.
 * @param groupingRules the rules that decide all their columns together, as functions always do
 */
function groupColumns(rules: readonly ResolverRow[], groupingRules: readonly string[]): ColumnGroup[] {
  const idOf = (column: number) => {
    const { columns, rule } = rules[column] as ResolverRow;
    return !groupingRules.includes(rule) && !isFunctionRule(rule)
      ? column
      : rule === 'later'
        ? rule
        : `${rule} ${columns}`;
  };
  const groups = Map.groupBy(rules.keys(), idOf);
  return Array.from(groups.values(), (columns) => ({ rule: rules[columns[0] as number]?.rule ?? 'later', columns }));
}

/**
 * The tables with rules. Members log whole rows of these: some rules depend on what the member saw in columns that it has not changed.
 */
export function tablesWithRules({ db, catalogue }: Pick<MergeConnection, 'db' | 'catalogue'>): ReadonlySet<string> {
  const { tables } = catalogue.current;
  if (tables.has(publicationTable)) {
    // A member with this table is a subscriber, with a subset of the hub. It does not know the hub's rules, so any table may have some.
    return new Set(tables.keys());
  }
  if (!tables.has(resolversTable)) {
    return new Set();
  }
  const rows = db.prepare(`SELECT DISTINCT "table" AS name FROM main.${resolversTable}`).all();
  const names = new Set(rows.map(({ name }) => foldCase(String(name))));
  return new Set(
    [...tables.values()].flatMap((table) => (names.has('*') || names.has(table.foldedName) ? table.name : [])),
  );
}

/** Values by column, as an application reads them. Integers beyond 2^53 are `bigint`. */
export type PlainRow = Readonly<Record<string, SqlValue>>;

/** What the function of a resolver decides: only the columns that it is set for. */
export interface RowConflict {
  readonly table: string;
  readonly key: PlainRow;
  /** The row that the member has changed; null if it has inserted the row. */
  readonly before: PlainRow | null;
  /** The row on the hub. */
  readonly current: PlainRow;
  /** The row of the member. */
  readonly incoming: PlainRow;
}

/**
 * Calls the function in a file, which returns the new row. Undefined if it fails; then the default rule decides.
 * @throws QuorateError UNAVAILABLE if the transaction must be merged again later
 */
export type ResolverCallback = (file: string, conflict: RowConflict) => PlainRow | undefined;

function isFunctionRule(rule: string): boolean {
  return rule.endsWith('.ts');
}

function plainRow(
  columns: readonly { readonly name: string }[],
  values: readonly (StoredValue | undefined)[],
): PlainRow {
  return Object.fromEntries(columns.map(({ name }, i) => [name, plainValue(values[i] ?? null)]));
}

function plainValue(value: StoredValue): SqlValue {
  if (value instanceof RawText) {
    return Buffer.from(value.bytes).toString();
  }
  return typeof value === 'bigint' && Number.isSafeInteger(Number(value)) ? Number(value) : value;
}

/**
 * Converts a result of a resolver function to its stored form. If it equals one of the `originals` values, it keeps that value's exact type.
 */
function storedValue(value: SqlValue, originals: readonly StoredValue[]): StoredValue {
  const same = originals.find((each) => isSameStoredValue(plainValue(each), value));
  return same === undefined && Number.isSafeInteger(value) ? BigInt(value as number) : (same ?? value);
}

/** A value of a row that a member and others have changed. */
interface ContestedValue {
  /** Position among the value columns. */
  readonly column: number;
  /** The current value on the hub. */
  readonly found: StoredValue;
  /** What the member saw; undefined for a new row. */
  readonly before: StoredValue | undefined;
  readonly after: StoredValue;
  /** Whether others have written the value since the member saw it, even if they have restored the old value. */
  readonly isUnseen: boolean;
  /** Whether the member has deleted and inserted the row again, which counts as a write even if the value is unchanged. */
  readonly isRewritten?: boolean | undefined;
}

const maxInt64 = 2n ** 63n - 1n;

/** The value that `sum`, `min` or `max` makes of both writes; undefined for another rule, or if the values do not allow it. */
function combinedValue(
  rule: string,
  { found, before, after }: Pick<ContestedValue, 'found' | 'before' | 'after'>,
): StoredValue | undefined {
  if (rule === 'sum') {
    // Counters can start as NULL.
    const onHub = found ?? 0n;
    const seen = before ?? 0n;
    return isNumber(onHub) && isNumber(seen) && isNumber(after) ? sum(onHub, seen, after) : undefined;
  }
  const order = rule === 'min' || rule === 'max' ? compare(after, found) : undefined;
  return order === undefined ? undefined : order < 0 === (rule === 'min') ? after : found;
}

function isNumber(value: StoredValue): value is number | bigint {
  return typeof value === 'number' || typeof value === 'bigint';
}

function sum(found: number | bigint, before: number | bigint, after: number | bigint): number | bigint | undefined {
  if (typeof found === 'bigint' && typeof before === 'bigint' && typeof after === 'bigint') {
    const result = found + after - before;
    return result <= maxInt64 && result >= -maxInt64 ? result : undefined;
  }
  const result = Number(found) + (Number(after) - Number(before));
  return Number.isFinite(result) ? result : undefined;
}

/** Compares two numbers or two texts. */
function compare(one: StoredValue, other: StoredValue): number | undefined {
  if (isNumber(one) && isNumber(other)) {
    return one < other ? -1 : Number(one > other);
  }
  const text = textBytes(one);
  const otherText = textBytes(other);
  return text && otherText && Buffer.compare(text, otherText);
}

function textBytes(value: StoredValue): Uint8Array | undefined {
  return typeof value === 'string' ? Buffer.from(value) : value instanceof RawText ? value.bytes : undefined;
}

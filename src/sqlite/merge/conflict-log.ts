/**
 * Builds the conflicts of a merge, and writes them to `quorate_conflicts` on the hub, so that no write is dropped silently (I6).
 * `src/admin/conflicts.ts` reads them.
 */
import { formerRowid, type Writer, type Writers } from '../../admin/interface.ts';
import type { ReadableRow } from '../../formats/interface.ts';
import { quoteIdentifier, quoteString } from '../../sql-text/interface.ts';
import type { MergeConnection } from '../apply/captured-rows.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { readableValues } from '../encoding/row-image.ts';
import { buildUpdate, changedValues, type RowChange } from '../operations/row-changes.ts';
import {
  type MergedChange,
  type MergeTableShape,
  type TableChange,
  toPrimaryKeyChange,
} from '../operations/row-identity.ts';
import type { StoredRow } from '../tables/stored-rows.ts';
import type { TableShape } from '../tables/table-shape.ts';

/**
 * The members of a multi-primary database. It is an ordinary table, which is replicated to members. `publication` is the database that a
 * member has subscribed to, if it has only a subset of the hub. `slot` selects the blocks from which it takes automatic keys.
 */
export const membersTableSql = `CREATE TABLE quorate_members (
  slot INTEGER PRIMARY KEY CHECK (slot BETWEEN 1 AND 63),
  name TEXT NOT NULL UNIQUE,
  database_id BLOB NOT NULL UNIQUE,
  joined_at TEXT NOT NULL,
  publication TEXT)`;

/**
 * Writes that lost a conflict. `key`, `kept` and `lost` are JSON objects with the values of columns. `kept` is null if the row is
 * gone, `lost` if the lost write was a deletion. `{"sum":"-3"}` is a difference, in a column with the rule `sum`.
 * `applied_at` is the time when the lost write was made again. `publication` shows a conflict to subscribers: see `conflictTagOf`.
 * `writers` says as JSON who wrote the kept and the lost values. Subscribers, which have only a published subset, do not see it.
 */
export const conflictsTableSql = `CREATE TABLE quorate_conflicts (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  at TEXT NOT NULL,
  member TEXT NOT NULL,
  "table" TEXT NOT NULL,
  key TEXT,
  rule TEXT NOT NULL,
  kept TEXT,
  lost TEXT,
  applied_at TEXT,
  publication TEXT,
  writers TEXT)`;

/** Upgrades the table on a hub of an earlier version, which has no column `writers`. */
export const addWritersColumnSql = 'ALTER TABLE quorate_conflicts ADD COLUMN writers TEXT';

/** Number of conflicts that are kept. */
const maxConflicts = 100_000;

/** Number of new conflicts after which old ones are deleted. */
const pruneInterval = 1000;

export interface Conflict {
  readonly table: string;
  readonly key: ReadableRow;
  /**
   * Why the write was lost. `later`: another write of the same values was later. `deleted`: the row was deleted or replaced. `foreign key`: it
   * belonged to a deleted row. `schema`: the table no longer exists, or has another key. `dropped column`: only these columns no
   * longer exist. `rebuilt`: a migration has changed the rowid or the key by which the change names its row.
   * `publication`: a subscriber may not write this row. Otherwise the violated constraint.
   */
  readonly rule: string;
  readonly kept: ReadableRow | null;
  readonly lost: ReadableRow | null;
  readonly publication?: string | undefined;
  /** If this is absent, the member whose transaction is merged counts as the writer of the lost values. */
  readonly writers?: Writers;
}

/** Writes conflicts into `quorate_conflicts`. */
export class ConflictLog {
  readonly #connection: MergeConnection;
  #conflictsUntilPrune = pruneInterval;

  constructor(connection: MergeConnection) {
    this.#connection = connection;
  }

  add(member: Writer, conflict: Conflict): void {
    const { table, key, rule, kept, lost, publication = null, writers = { lost: member } } = conflict;
    const json = (row: ReadableRow | null) => (row === null ? null : JSON.stringify(row));
    const columns = this.#connection.catalogue.current.tables.get('quorate_conflicts')?.valueColumns ?? [];
    const hasWriters = columns.some(({ name }) => name === 'writers');
    const row = {
      at: member.at,
      member: member.name,
      table,
      key: json(key),
      rule,
      kept: json(kept),
      lost: json(lost),
      publication,
      ...(hasWriters && { writers: JSON.stringify(writers) }),
    };
    const names = Object.keys(row).map(quoteIdentifier);
    this.#connection.run({
      sql: `INSERT INTO quorate_conflicts (${names.join(', ')}) VALUES (?${', ?'.repeat(names.length - 1)})`,
      parameters: Object.values(row),
    });
    this.#conflictsUntilPrune -= 1;
    if (this.#conflictsUntilPrune === 0) {
      this.#conflictsUntilPrune = pruneInterval;
      this.#connection.run({
        sql: `DELETE FROM quorate_conflicts WHERE id <=
          (SELECT id FROM quorate_conflicts ORDER BY id DESC LIMIT 1 OFFSET ${maxConflicts})`,
      });
    }
  }
}

/**
 * Marks the conflicts that name rows of a table by their hidden rowids. Call this when these no longer identify the same rows.
 * @param table as it was
 */
export function markStaleConflictRowids(
  { catalogue, run }: Pick<MergeConnection, 'catalogue' | 'run'>,
  table: TableShape,
): void {
  // In the JSON key of each conflict, the name of the rowid is replaced by `formerRowid`, which matches no column.
  const path = quoteString(`$.${table.keyColumns[0]?.name}`);
  if (catalogue.current.tables.has('quorate_conflicts')) {
    run({
      sql: `UPDATE quorate_conflicts SET key = json_object('${formerRowid}', key -> ${path})
        WHERE "table" = ? COLLATE NOCASE AND rule <> 'rebuilt' AND iif(json_valid(key), key -> ${path}, NULL) IS NOT NULL`,
      parameters: [table.name],
    });
  }
}

type NamedColumns = Pick<MergeTableShape, 'keyColumns' | 'valueColumns' | 'stored'>;

/** Some values of a row by the names of their columns. */
export function readableColumns(
  { valueColumns }: Pick<TableShape, 'valueColumns'>,
  positions: readonly number[],
  values: readonly StoredValue[],
): ReadableRow {
  return readableValues(
    positions.map((i) => valueColumns[i] ?? { name: `column ${i + 1}` }),
    values,
  );
}

/** All values of a row that the log has apart from its key. With a hidden rowid, these include the primary key. */
export function readableRowValues(table: NamedColumns, { key, values }: StoredRow): ReadableRow {
  return withPrimaryKeyValues(table, key, readableColumns(table, [...values.keys()], values));
}

/** Adds the primary key to values of a row with a hidden rowid. */
export function withPrimaryKeyValues(
  table: NamedColumns,
  key: readonly StoredValue[],
  values: ReadableRow,
): ReadableRow {
  return table.stored === undefined ? values : { ...readableValues(table.keyColumns, key), ...values };
}

/** The values that a change would have written, with the new key if it changes that. */
export function writtenValuesOf(table: NamedColumns, change: MergedChange): ReadableRow {
  if (change.kind !== rowItems.update || change.isReinserted) {
    return change.kind === rowItems.delete ? {} : readableRowValues(table, { key: change.key, values: change.after });
  }
  const values = changedValues(change);
  const columns = values.map(({ column }) => column);
  const written = values.map(({ after }) => after);
  return { ...readableValues(table.keyColumns, change.newKey), ...readableColumns(table, columns, written) };
}

/**
 * The conflict of a change whose table no longer exists, or has another key.
 * @param before the table as it was; undefined if that is not known: then its columns have numbers
 */
export function unknownTableConflict(name: string, logged: RowChange, before?: TableShape): Conflict {
  const unknown = { table: { keyColumns: [], valueColumns: [] }, change: logged };
  const { table, change } = before === undefined ? unknown : toPrimaryKeyChange(before, logged);
  const lost = change.kind === rowItems.delete ? null : writtenValuesOf(table, change);
  return { table: name, key: readableValues(table.keyColumns, change.key), rule: 'schema', kept: null, lost };
}

/**
 * The conflict of a change whose rowid or key no longer leads to its row since a rebuild. The conflict's key includes the old values, so
 * that a person can recognize the row.
 * @param formerValues further values that the row had
 */
export function renumberedRowConflict(
  name: string,
  { table, change }: TableChange,
  formerValues: ReadableRow = {},
): Conflict {
  const columns = change.kind === rowItems.update ? change.changedColumns : [...table.valueColumns.keys()];
  const oldValues = change.kind === rowItems.insert ? {} : readableColumns(table, columns, change.before);
  const key = { ...readableValues(table.keyColumns, change.key), ...formerValues, ...oldValues };
  const lost = change.kind === rowItems.delete ? null : writtenValuesOf(table, change);
  return { table: name, key, rule: 'rebuilt', kept: null, lost };
}

/**
 * The conflict of values for columns that no longer exist; none if nothing was written to them.
 * @param row the change of the remaining columns
 */
export function droppedColumnConflicts(columns: TableShape, change: RowChange, row: TableChange): Conflict[] {
  const { kind, after } = change;
  const inserted = after.map((value, column) => ({ column, before: null, after: value }));
  const written = changedValues(kind === rowItems.insert ? buildUpdate(change, inserted) : change);
  const lost = readableColumns(
    columns,
    written.map(({ column }) => column),
    written.map((value) => value.after),
  );
  const conflict = {
    table: columns.name,
    key: readableValues(row.table.keyColumns, row.change.key),
    rule: 'dropped column',
    kept: {},
    lost,
  };
  return written.length === 0 ? [] : [conflict];
}

import { isDeepStrictEqual } from 'node:util';
import { ByteReader, type StoredValue } from '../operations/byte-reader.ts';
import { rowItems } from '../operations/operation-format.ts';
import {
  changesSchema,
  mergePayload,
  type RecordHistory,
  type RowChange,
  RowChangeReader,
  recordAt,
  rowChanges,
  type SourceRecord,
  schemaStatements,
  type TableReference,
  tableOf,
  valueChanges,
} from '../operations/row-changes.ts';
import { createdTable } from '../schema/schema-statements.ts';
import type { SchemaSnapshot } from '../schema/table-catalogue.ts';
import type { TableShape } from '../schema/table-shape.ts';
import { foldCase } from '../sql/tokenizer.ts';
import type { MergeConnection } from './captured-rows.ts';
import { type ChangeTime, decodeMerge, isLater } from './merge-positions.ts';
import { identityOf, keyedShape, newIdentityOf } from './row-identity.ts';
import type { SourceSchemas, TranslatedTable } from './source-schemas.ts';

/** Who has changed something, and when. */
export interface Change extends ChangeTime {
  /** The transaction of this database that contains it. */
  readonly txId: number;
  /** Id of the member that made it; undefined for a client of this database. */
  readonly source: Uint8Array | undefined;
  /** When this database has logged it. For a merged change, that is later than its own time. */
  readonly logged: ChangeTime;
}

/** The last changes of one row. */
interface RowChanges {
  readonly last: Change;
  /** Of the row as a whole: it was inserted or deleted. */
  readonly whole?: Change | undefined;
  readonly isGone?: boolean;
  /** Whether it has got or lost this key by an update. */
  readonly isRekeyed?: boolean;
  /** The last insert of a member that was merged into it. The log does not show one that has changed no value. */
  readonly joined?: Change | undefined;
  /** Its last deletion, if it was inserted again. */
  readonly deleted?: Change | undefined;
  /** Of single value columns since then, by their positions. */
  readonly columns?: ReadonlyMap<number, Change>;
}

/** The last change of a row that a member has made. */
interface OwnChange {
  /** The transaction of this database that has merged it. */
  readonly txId: number;
  readonly seenTxId: number;
  /** The transaction that has merged a row of the member with another one that has the same key; 0 if there is none. */
  readonly joinedTxId: number;
  /** Whether the hub has refused to give this key to a row of the member. */
  readonly isRefused?: boolean | undefined;
}

/** A row that the record which is being read has deleted. */
interface Deletion {
  readonly rowid: StoredValue | undefined;
  readonly values: readonly StoredValue[];
  /** Its last changes before that. */
  readonly changes: RowChanges | undefined;
}

interface KeyedRow {
  readonly id: string;
  readonly found: TranslatedTable;
  readonly row: RowChange;
  readonly change: Change;
}

/** What others have changed in a row. */
export interface UnseenChanges {
  /** They have deleted the row. Another one has its key now. */
  readonly isReplaced: boolean;
  /** They have created a row with this key, by an insert or a new key. */
  readonly isNew: boolean;
  /** They have inserted the row that has this key now. */
  readonly isInserted: boolean;
  /** The member has inserted the row, too, and both were merged into one. */
  readonly isJoined: boolean;
  /** The row has values that the member has written. */
  readonly hasOwnValues: boolean;
  has(column: number): boolean;
}

/** Number of rows whose last changes are kept, which takes up to about 50 MB. Those that changed last are kept. */
const defaultMaxRows = 200_000;

/** Size of the older records that are read for it, in bytes: clients of the hub wait meanwhile. */
const defaultMaxBytes = 64 * 1024 * 1024;

/** Later than all times. */
const unknownTime: ChangeTime = { timeMs: Number.POSITIVE_INFINITY, timeCounter: 0 };

interface LastChangesOptions {
  readonly connection: Pick<MergeConnection, 'catalogue' | 'rollbacks'>;
  readonly history: RecordHistory;
  readonly schemas: Pick<SourceSchemas, 'find' | 'identify'>;
  readonly maxRows?: number;
  readonly maxBytes?: number;
}

/**
 * Knows who has last changed each value of this database, for deciding conflicts. It reads the newest records of the log when it is first
 * asked, and older ones as needed. Tables and columns are those of the current schema.
 */
export class LastChanges {
  readonly #options: Required<LastChangesOptions>;
  readonly #reader = new RowChangeReader({ keysOnly: true });
  /** The row that changed last is the last one. */
  #rows = new Map<string, RowChanges>();
  /** By the row, followed by the id of the member. */
  #own = new Map<string, OwnChange>();
  /** The records from this one … */
  #from = 0;
  /** … to this one were read. */
  #through = -1;
  /** The time of that record. One that replaces it after a rollback has another. */
  #throughTime: ChangeTime = unknownTime;
  /** All earlier records were logged at this time or before. */
  #start: ChangeTime = unknownTime;
  /** The last change that was noted instead of read. */
  #lastNote: Change | undefined;
  #olderBytes = 0;
  /** Whether older records cannot be read, because there is too much in them. */
  #isFull = false;
  #schema: SchemaSnapshot | undefined;
  #rollbacks = 0;
  /** For each table of a record, the current positions of its columns. */
  readonly #positions = new WeakMap<TranslatedTable, readonly number[]>();

  constructor(options: LastChangesOptions) {
    this.#options = { maxRows: defaultMaxRows, maxBytes: defaultMaxBytes, ...options };
  }

  /**
   * What others have changed in a row that a member has changed. Undefined if there is nothing, or the log no longer shows it.
   * @param takenTxId the transaction of this database up to which the member had taken rows
   */
  unseen(row: string, takenTxId: number, member: Uint8Array): UnseenChanges | undefined {
    const { seenTxId, joinedTxId, isRefused = false } = this.#noteOwn(row, takenTxId, member);
    this.#reachBack(() => this.#from <= seenTxId + 1);
    const changes = this.#rows.get(row);
    if (changes?.isGone) {
      // If the row exists, the transaction that is being merged has created it.
      return undefined;
    }
    // A join ends with the deletion of the row.
    const isJoined = joinedTxId > 0 && joinedTxId >= (changes?.whole?.txId ?? 0);
    if (!isJoined && Math.max(changes?.last.txId ?? 0, changes?.joined?.txId ?? 0) <= seenTxId) {
      return undefined;
    }
    const { whole, deleted, joined, isRekeyed, columns = new Map<number, Change>() } = changes ?? {};
    const isOwn = (change: Change | undefined) => isBy(member, change);
    const isUnseen = (change: Change | undefined) => change !== undefined && change.txId > seenTxId && !isOwn(change);
    const hasOwnValues = [whole, ...columns.values()].some(isOwn);
    return {
      isReplaced: (isRefused || (isUnseen(deleted) && Number(deleted?.txId) > joinedTxId)) && !hasOwnValues,
      isNew: isJoined || isUnseen(whole) || isUnseen(joined),
      isInserted: !isRekeyed && isUnseen(whole),
      isJoined,
      hasOwnValues,
      has: (column) => isUnseen(columns.get(column) ?? whole),
    };
  }

  /**
   * Notes a change of a member for its later ones: it keeps its own content of a row until the hub has merged the change, so it does not see
   * more until then.
   */
  #noteOwn(row: string, takenTxId: number, member: Uint8Array, news: Partial<OwnChange> = {}): OwnChange {
    const { history, maxRows } = this.#options;
    this.#follow();
    const txId = history.lastTxId + 1;
    const id = ownId(row, member);
    const found = this.#own.get(id);
    const before = found !== undefined && found.txId > takenTxId ? found : { seenTxId: takenTxId, joinedTxId: 0 };
    const own = { ...before, txId, ...news };
    this.#own.delete(id);
    this.#own.set(id, own);
    const [oldest] = this.#own.size > maxRows ? this.#own.keys() : [];
    this.#own.delete(oldest ?? '');
    return own;
  }

  /** Notes that a row of a member is merged with another one that has the same key. */
  noteJoined(row: string, takenTxId: number, member: Uint8Array, time: ChangeTime): void {
    this.#noteOwn(row, takenTxId, member, { joinedTxId: this.#options.history.lastTxId + 1, isRefused: false });
    this.noteInsertedAgain(row, takenTxId, member, time);
  }

  /** Notes that the hub has refused to give a key to a row of a member. Its later changes under that key are not about the hub's row. */
  noteRefused(row: string, takenTxId: number, member: Uint8Array): void {
    this.#noteOwn(row, takenTxId, member, { isRefused: true });
  }

  /** Notes an insert of a member that has become an update of an existing row, so that deletions of others know of it. */
  noteInsertedAgain(row: string, takenTxId: number, member: Uint8Array, time: ChangeTime): void {
    const joined = this.#openChange(time, member);
    const last = this.#find(row, undefined, () => this.#from <= takenTxId + 1) ?? joined;
    addChanges(this.#rows, row, { last, joined });
  }

  /**
   * The last change of a column, or of the whole row. Undefined if there is none after `since`; a time later than all if the log no longer
   * shows it.
   */
  lastChange(row: string, column: number | undefined, since: ChangeTime): ChangeTime | undefined {
    const isKnown = () => this.#from <= 1 || !isLater(this.#start, since);
    return this.#find(row, column, isKnown) ?? (isKnown() ? undefined : unknownTime);
  }

  /** The last change of a column, however old it is; undefined if the log no longer shows it. */
  lastWrite(row: string, column: number): Change | undefined {
    return this.#find(row, column, () => false);
  }

  /** The last change of some columns, or of the whole row, by somebody else. It is only for display, so it reads no older records. */
  lastOther(row: string, columns: readonly number[] | undefined, member: Uint8Array): Change | undefined {
    return (columns ?? [undefined])
      .flatMap((column) => this.#find(row, column, () => true) ?? [])
      .filter((change) => !isBy(member, change))
      .sort((a, b) => a.txId - b.txId)
      .at(-1);
  }

  /** Notes that the open transaction of a member has written values that the hub has already: the log does not show that. */
  noteSame(row: string, columns: readonly number[], time: ChangeTime, source: Uint8Array): void {
    const change = this.#openChange(time, source);
    addChanges(this.#rows, row, { last: change, columns: new Map(columns.map((column) => [column, change])) });
  }

  /** Notes that the open transaction of a member has given a row a new key. Its later changes name that key. */
  noteRekeyed(row: string, newRow: string, time: ChangeTime, member: Uint8Array): void {
    const change = this.#openChange(time, member);
    addChanges(this.#rows, newRow, rekeyed(change, this.#rows.get(row)?.columns));
    const own = this.#own.get(ownId(row, member));
    if (own !== undefined) {
      this.#own.set(ownId(newRow, member), { ...own, joinedTxId: 0, isRefused: false });
    }
  }

  /** A change of the transaction that is being merged. */
  #openChange({ timeMs, timeCounter }: ChangeTime, source: Uint8Array): Change {
    const time = { timeMs, timeCounter };
    this.#lastNote = { txId: this.#options.history.lastTxId + 1, ...time, source, logged: time };
    return this.#lastNote;
  }

  #find(row: string, column: number | undefined, isEnough: () => boolean): Change | undefined {
    const find = () => {
      const { last, columns, whole } = this.#rows.get(row) ?? {};
      return column === undefined
        ? latestOf([last, whole, ...(columns?.values() ?? [])])
        : (columns?.get(column) ?? whole);
    };
    this.#follow();
    this.#reachBack(() => find() !== undefined || isEnough());
    return find();
  }

  /** Reads new records. It starts again if a rollback has removed some that it has read, and then loses what only the notes knew. */
  #follow(): void {
    const { connection, history, maxRows } = this.#options;
    const { rollbacks, catalogue } = connection;
    const { lastTxId } = history;
    const isIntact = this.#rollbacks === rollbacks || this.#isInLog();
    this.#rollbacks = rollbacks;
    if (this.#schema === undefined || !isIntact) {
      this.#rows.clear();
      this.#lastNote = undefined;
      this.#from = lastTxId + 1;
      this.#start = unknownTime;
      this.#olderBytes = 0;
      this.#isFull = false;
      this.#through = lastTxId;
      this.#throughTime = this.#changeAt(lastTxId)?.logged ?? unknownTime;
    }
    if (this.#schema?.tables !== catalogue.current.tables) {
      this.#translate(this.#schema, catalogue.current);
    }
    if (this.#through < lastTxId) {
      for (const record of history.records(this.#through + 1)) {
        this.#add(this.#rows, record);
        this.#throughTime = { timeMs: record.timeMs, timeCounter: record.timeCounter };
      }
      this.#forget(maxRows);
      this.#through = lastTxId;
    }
  }

  /** Whether the log still has the last record that was read, and the transaction of the last note. */
  #isInLog(): boolean {
    const { txId = 0, source } = this.#lastNote ?? {};
    const isNoteRead = source === undefined || txId <= this.#through;
    const isReadInLog = isDeepStrictEqual(this.#changeAt(this.#through)?.logged, this.#throughTime);
    return isReadInLog && (isNoteRead || isBy(source, this.#changeAt(txId)));
  }

  /** Who has made a transaction, and when; undefined if the log does not have it. */
  #changeAt(txId: number): Change | undefined {
    const record = recordAt(this.#options.history, txId);
    return record && changeOf(record);
  }

  /** Gives everything the names and positions that it has after a change of the schema. */
  #translate(before: SchemaSnapshot | undefined, current: SchemaSnapshot): void {
    this.#schema = current;
    const tables = new Map(
      Array.from(before?.tables.values() ?? [], (shape) => {
        return [shape.name, this.#options.schemas.find(referenceOf(shape), { schemaHash: before?.rows.hash ?? 0n })];
      }),
    );
    const rename = <Value>(rows: ReadonlyMap<string, Value>, change: (value: Value, found: TranslatedTable) => Value) =>
      new Map(
        [...rows].flatMap(([row, value]): [string, Value][] => {
          const name = tableOf(row);
          const found = tables.get(name) ?? {};
          return found.table === undefined ? [] : [[found.table.name + row.slice(name.length), change(value, found)]];
        }),
      );
    this.#own = rename(this.#own, (own) => own);
    this.#rows = rename(this.#rows, (changes, found) => {
      const columns = [...(changes.columns ?? [])].map(
        ([column, change]) => [this.#positionOf(found, column), change] as const,
      );
      return changes.columns === undefined ? changes : { ...changes, columns: new Map(columns) };
    });
  }

  /** Removes the rows that changed first. */
  #forget(maxRows: number): void {
    for (const [row, { last }] of this.#rows) {
      if (this.#rows.size <= maxRows) {
        return;
      }
      this.#rows.delete(row);
      // `noteJoined` moves a row to the end without a newer change.
      if (last.txId >= this.#from) {
        this.#from = last.txId + 1;
        this.#start = last.logged;
      }
    }
  }

  /** Reads older records until they are enough, as far as that is possible. */
  #reachBack(isEnough: () => boolean): void {
    const { firstTxId } = this.#options.history;
    // Each step reads twice as many records as the one before.
    for (let step = 1; this.#from > firstTxId && !isEnough() && !this.#isFull; step *= 2) {
      this.#isFull = !this.#readOlder(Math.max(firstTxId, this.#from - step));
    }
  }

  /** Returns false, and changes nothing, if there is too much in these records. */
  #readOlder(fromTxId: number): boolean {
    const { history, maxRows, maxBytes } = this.#options;
    const rows = new Map<string, RowChanges>();
    let start: ChangeTime | undefined;
    for (const record of history.records(fromTxId)) {
      if (record.txId >= this.#from) {
        break;
      }
      start ??= { timeMs: record.timeMs, timeCounter: record.timeCounter };
      this.#olderBytes += record.operations.length;
      this.#add(rows, record);
      if (this.#olderBytes > maxBytes || rows.size + this.#rows.size > maxRows) {
        return false;
      }
    }
    for (const [row, changes] of this.#rows) {
      addChanges(rows, row, changes);
    }
    this.#rows = rows;
    this.#from = fromTxId;
    this.#start = start ?? this.#start;
    return true;
  }

  #add(rows: Map<string, RowChanges>, record: SourceRecord): void {
    const change = changeOf(record);
    // A migration copies rows into a new table, and so changes none of them.
    const statements = changesSchema(record.operations) ? schemaStatements(record.operations) : [];
    const created = new Set(statements.map((sql) => foldCase(createdTable(sql) ?? '')));
    const deleted = new Map<string, Deletion>();
    for (const { table: reference, change: logged } of rowChanges(record.operations, this.#reader)) {
      const found = this.#options.schemas.find(reference, record);
      if (found.table === undefined || (logged.kind === rowItems.insert && created.has(foldCase(reference.name)))) {
        continue;
      }
      const withValues = keyedShape(found.table) && this.#reader.withValues();
      const { table, change: row } =
        withValues === undefined
          ? { table: found.table, change: logged }
          : this.#options.schemas.identify(found, withValues);
      const id = identityOf(table, row.key);
      if (row.kind === rowItems.update) {
        const columns = this.#columnsOf(found, logged.changed, change);
        addUpdate(rows, { id, newId: newIdentityOf(table, row), change, columns });
      } else if (withValues === undefined) {
        addChanges(rows, id, wholeChange(change, row));
      } else {
        this.#addKeyed(rows, deleted, { id, found, row: withValues, change });
      }
    }
  }

  /**
   * Adds an insert or a deletion in a table with a hidden rowid. The log can have both for an update: if unique values move between rows, or
   * if the hub moves a row to the rowid of a member. That is no write of the unchanged values.
   */
  #addKeyed(rows: Map<string, RowChanges>, deleted: Map<string, Deletion>, { id, found, row, change }: KeyedRow): void {
    const deletion = deleted.get(id);
    deleted.delete(id);
    if (row.kind === rowItems.delete) {
      deleted.set(id, { rowid: row.key[0], values: [...row.before], changes: rows.get(id) });
    }
    const isAgain = deletion !== undefined && row.kind === rowItems.insert;
    const changed = isAgain ? valueChanges(deletion.values, row.after).map(({ column }) => column) : [];
    if (!isAgain || (change.source === undefined && (deletion.rowid !== row.key[0] || changed.length === 0))) {
      addChanges(rows, id, wholeChange(change, row));
    } else {
      const update = { last: change, columns: this.#columnsOf(found, changed, change) };
      rows.delete(id);
      rows.set(id, deletion.changes === undefined ? update : joined(deletion.changes, update));
    }
  }

  #columnsOf(found: TranslatedTable, changed: readonly number[], change: Change): ReadonlyMap<number, Change> {
    return new Map(changed.map((column) => [this.#positionOf(found, column), change]));
  }

  /** The current position of a column; -1 for a dropped one. */
  #positionOf(found: TranslatedTable, column: number): number {
    return found.positions === undefined ? column : (this.#positionsOf(found)[column] ?? -1);
  }

  #positionsOf(found: TranslatedTable): readonly number[] {
    const known = this.#positions.get(found);
    if (known !== undefined) {
      return known;
    }
    const { table, positions = [] } = found;
    const current = this.#schema?.tables.get(table?.name ?? '')?.valueColumns ?? [];
    const places: number[] = [];
    for (const [i, position] of positions.entries()) {
      places[position] = current.findIndex(({ name }) => name === table?.valueColumns[i]?.name);
    }
    this.#positions.set(found, places);
    return places;
  }
}

function ownId(row: string, member: Uint8Array): string {
  return row + Buffer.from(member).toString('latin1');
}

/** The change with the latest time. A merged change can be older than one that was logged before it. */
function latestOf(changes: readonly (Change | undefined)[]): Change | undefined {
  return changes.reduce((latest, change) => (latest && !(change && isLater(change, latest)) ? latest : change));
}

function isBy(member: Uint8Array, change: Change | undefined): boolean {
  return change?.source !== undefined && Buffer.compare(change.source, member) === 0;
}

/** Who has made the changes of a record: for merged ones, that is a member. */
function changeOf({ txId, timeMs, timeCounter, operations }: SourceRecord): Change {
  const logged = { timeMs, timeCounter };
  const payload = mergePayload(operations);
  const { source = undefined, time = logged } = payload === undefined ? {} : decodeMerge(new ByteReader(payload));
  return { txId, ...time, source, logged };
}

function referenceOf({ name, keyedByPrimaryKey, keyColumns, valueColumns }: TableShape): TableReference {
  return { name, keyedByPrimaryKey, shadow: false, keyCount: keyColumns.length, valueCount: valueColumns.length };
}

interface Update {
  readonly id: string;
  /** Only if the row gets another identity. */
  readonly newId: string | undefined;
  readonly change: Change;
  readonly columns: ReadonlyMap<number, Change>;
}

function addUpdate(rows: Map<string, RowChanges>, { id, newId, change, columns }: Update): void {
  if (newId === undefined) {
    return addChanges(rows, id, { last: change, columns });
  }
  const kept = new Map([...(rows.get(id)?.columns ?? []), ...columns]);
  addChanges(rows, id, { last: change, whole: change, isGone: true, isRekeyed: true });
  addChanges(rows, newId, rekeyed(change, kept));
}

/** A row under its new key. Its values keep their last changes. */
function rekeyed(change: Change, columns: ReadonlyMap<number, Change> = new Map()): RowChanges {
  return { last: change, whole: change, isRekeyed: true, columns };
}

/** A row after its insert or deletion. */
function wholeChange(change: Change, { kind }: RowChange): RowChanges {
  return { last: change, whole: change, isGone: kind === rowItems.delete };
}

/** Adds later changes of a row. */
function addChanges(rows: Map<string, RowChanges>, row: string, after: RowChanges): void {
  const before = rows.get(row);
  if (before !== undefined) {
    // It is the last row now.
    rows.delete(row);
  }
  rows.set(row, before === undefined ? after : joined(before, after));
}

function joined(before: RowChanges, after: RowChanges): RowChanges {
  if (after.whole === undefined) {
    const columns = new Map([...(before.columns ?? []), ...(after.columns ?? [])]);
    return { ...before, last: after.last, joined: after.joined ?? before.joined, columns };
  }
  if (
    before.isRekeyed &&
    !before.isGone &&
    !after.isGone &&
    !after.isRekeyed &&
    before.whole?.txId === after.last.txId
  ) {
    // The log can show the new key of `noteRekeyed` as an insert.
    return before;
  }
  // Deleted and inserted by one transaction, it is the same row. A key that moves goes to another one.
  const isOther = before.last.txId !== after.last.txId || before.isRekeyed === true || after.isRekeyed === true;
  const isAgain = before.isGone === true && after.isGone !== true && isOther;
  const deleted = after.deleted ?? (isAgain ? before.whole : before.deleted);
  return deleted === undefined ? after : { ...after, deleted };
}

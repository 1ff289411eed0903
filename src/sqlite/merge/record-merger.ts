import type { StatementSync } from 'node:sqlite';
import { asQuorateError, type ErrorCode, QuorateError } from '../../errors/interface.ts';
import type { Position } from '../../position/interface.ts';
import { wholeRow } from '../apply/table-writer.ts';
import { readRow, type StoredRow } from '../digest/stored-rows.ts';
import { decodeKey, type KeyedTransaction } from '../idempotency-keys.ts';
import { ByteReader } from '../operations/byte-reader.ts';
import { changeFlags, operationKinds, rowItems } from '../operations/operation-format.ts';
import type { RecordHistory } from '../operations/row-changes.ts';
import {
  changesRows,
  isRekeyed,
  payloadOf,
  type RowChange,
  rowChanges,
  type SourceRecord,
  updateOf,
} from '../operations/row-changes.ts';
import { isSame, type ReadableRow, readableValues } from '../operations/row-image.ts';
import type { PrimaryConnection } from '../primary-connection.ts';
import { mergeTable, StateTable } from '../schema/internal-schema.ts';
import type { TableShape } from '../schema/table-shape.ts';
import type { CapturedTransaction, SqlValue } from '../types.ts';
import { CapturedRows, capturedSince, type MergeConnection } from './captured-rows.ts';
import { Cascades } from './cascades.ts';
import { type Conflict, ConflictLog, renumberedRow, valuesAfter, wholeValues, withHiddenKey } from './conflict-log.ts';
import { LastChanges, type UnseenChanges } from './last-changes.ts';
import { transactionOf } from './member-history.ts';
import {
  type ChangeTime,
  isLater,
  lastShared,
  type MergePosition,
  MergePositions,
  memberPosition,
  never,
} from './merge-positions.ts';
import { temporaryRows } from './net-changes.ts';
import { exchangeValues, type Parked, ParkedChanges } from './parked-changes.ts';
import {
  byPrimaryKey,
  declaredKeyOf,
  identityOf,
  isSameKey,
  keyedShape,
  type MergedChange,
  type MergedShape,
  type TableChange,
} from './row-identity.ts';
import { type RowFunction, RowResolver } from './row-resolver.ts';
import { SourceSchemas } from './source-schemas.ts';
import { KnownLimits, type SubscriberLimits } from './subscriber-limits.ts';

/** Errors that a transaction would cause each time. */
const refusals: ReadonlySet<ErrorCode> = new Set([
  'CONSTRAINT_VIOLATION',
  'TRANSACTION_TOO_LARGE',
  'SQL_ERROR',
  'UNSUPPORTED_STATEMENT',
]);

/** Creating an error takes as long as merging a row. */
const notTried = new QuorateError('INTERNAL', 'nothing was tried');

/**
 * Number of attempts to leave out what a subscriber may not write. Each one can make other rows possible that are refused next, and a
 * subscriber with bad intentions could keep the hub busy for hours.
 */
const maxAttempts = 10;

/** Its message is the reason in the conflict log. */
const overstepped = new QuorateError('CONSTRAINT_VIOLATION', 'publication');

/** A transaction of a member. */
export interface MemberRecord extends SourceRecord {
  /** The transaction of the hub up to which the member had taken rows before; undefined for members of version 0.1. */
  readonly seen?: Position | undefined;
}

interface MergedRecords {
  readonly databaseId: Uint8Array;
  readonly records: readonly MemberRecord[];
  /** See `RecordMerger.limit`. Then there is only one record. */
  readonly scope?: string | undefined;
  readonly now: ChangeTime;
  /** Describes the record that the hub will write. */
  readonly next: Omit<KeyedTransaction, 'key'>;
  /** Whether an error with several records may undo the whole group; see `PrimaryConnection.beginClient`. */
  readonly undoesGroup?: boolean | undefined;
  /** Called unless all records are merged already. Throws if there is no room for them. */
  readonly checkRoom?: () => void;
}

/** Whether an error is caused by the content of a transaction, so that it would occur each time. */
export function isRefusal({ code }: QuorateError): boolean {
  return refusals.has(code);
}

/**
 * Splits transactions of a member into those that the hub merges together. Conflicts are decided by milliseconds, so these can be one
 * transaction, which takes half as long. Idempotency keys need transactions of their own.
 */
export function mergedTogether(records: Iterable<MemberRecord>): MemberRecord[][] {
  const groups: MemberRecord[][] = [];
  let timeMs: number | undefined;
  for (const record of records) {
    const isKeyed = keyOf(record) !== undefined;
    if (isKeyed || record.timeMs !== timeMs) {
      groups.push([]);
    }
    groups.at(-1)?.push(record);
    timeMs = isKeyed ? undefined : record.timeMs;
  }
  return groups;
}

/**
 * Merges transactions of a member as one, inside the open group of the hub. If that is impossible for a single one, it is logged as lost.
 * After an error, the client transaction may still be open.
 * @throws QuorateError a refusal if some of several transactions cannot be merged: merge them one by one
 */
export function mergeRecords(
  connection: PrimaryConnection,
  merger: RecordMerger,
  { databaseId, records: received, scope, now, next, undoesGroup, checkRoom }: MergedRecords,
): CapturedTransaction {
  merger.limit(scope);
  const first = received.findIndex((record) => !merger.isKnown(databaseId, record));
  const records = first < 0 ? [] : received.slice(first);
  const [record] = records;
  if (record === undefined) {
    return { operations: new Uint8Array(), schemaHash: connection.schemaHash };
  }
  checkRoom?.();
  if (records.length > 1) {
    connection.beginClient(undefined, undoesGroup);
    merger.merge(databaseId, records, now);
    return connection.endClient();
  }
  const key = keyOf(record);
  const keyed = key === undefined ? undefined : { key, ...next };
  // A client may have repeated its transaction on another member.
  const isRepeated = key !== undefined && connection.findKey(key, next.timeMs) !== undefined;
  const mergeOne = () => {
    merger.merge(databaseId, records, now);
    for (let attempt = 1; merger.hasOverstepped(); attempt++) {
      if (attempt === maxAttempts) {
        throw overstepped;
      }
      connection.abortClient();
      connection.beginClient();
      merger.merge(databaseId, records, now);
    }
  };
  const ways = [
    () => (isRepeated ? merger.skip(databaseId, record, now, []) : mergeOne()),
    (cause: QuorateError) => merger.refuse(databaseId, record, now, cause),
    (cause: QuorateError) => merger.skip(databaseId, record, now, [summary(record, cause)]),
  ];
  let cause = notTried;
  for (const merge of ways) {
    connection.beginClient();
    try {
      merge(cause);
      return connection.endClient(isRepeated ? undefined : keyed);
    } catch (thrown) {
      cause = asQuorateError(thrown);
      if (!isRefusal(cause) || !connection.inTransaction) {
        throw cause;
      }
      connection.abortClient();
    }
  }
  throw cause;
}

/** The idempotency key of a transaction. */
function keyOf({ operations }: SourceRecord): string | undefined {
  const payload = payloadOf(operations, operationKinds.key);
  return payload && decodeKey(new ByteReader(payload)).key;
}

/** The conflict of a transaction that is too large to be logged as lost. */
function summary({ txId, operations }: SourceRecord, cause: QuorateError): Conflict {
  const rows = [...rowChanges(operations)].length;
  return { table: '*', key: {}, rule: `transaction ${txId}: ${cause.message}`, kept: null, lost: { rows } };
}

const memberSql = `SELECT name, tx_id, term, own_term FROM main.quorate_members LEFT JOIN main.${mergeTable} ON source = database_id
  WHERE database_id = ? AND publication IS ?`;

/**
 * Merges transactions of members into the hub's database, inside an open client transaction.
 *
 * A change is applied if nobody else has changed the same values since the member had seen them. Otherwise the later write of each column
 * wins. A change that a constraint refuses is lost, as if its statement had run on the hub. What is lost is logged in `quorate_conflicts`.
 */
export class RecordMerger {
  readonly #connection: MergeConnection;
  readonly #rows: CapturedRows;
  readonly #schemas: SourceSchemas;
  readonly #resolver: RowResolver;
  readonly #log: ConflictLog;
  readonly #positions: MergePositions;
  readonly #state: StateTable;
  /** The last transaction that a member had seen, and the one of this hub that it means. */
  #seen: { readonly position: Position; readonly txId: number } | undefined;
  readonly #history: RecordHistory;
  /** Position of the member before the transaction. */
  #before: MergePosition = never;
  /** Display name of the member. */
  #member = '';
  /** Finds a member by its id; prepared when needed. */
  #findMember: StatementSync | undefined;
  /** When the transaction counts as written. */
  #time: ChangeTime = { timeMs: 0, timeCounter: 0 };
  #parked = new ParkedChanges();
  #conflicts: Conflict[] = [];
  #changes: readonly TableChange[] = [];
  /** See `temporaryRows`; found when needed. */
  #temporary: ReadonlyMap<RowChange, readonly RowChange[]> | undefined;
  /** Changes of temporary rows whose keys the hub has given to other rows. */
  readonly #skipped = new Set<RowChange>();
  /** Only for subscribers of a publication. */
  #limits: SubscriberLimits | undefined;
  readonly #knownLimits: KnownLimits;
  #cascades = new Cascades(() => []);

  /** @param rowFunction calls the functions that decide conflicts */
  constructor(connection: MergeConnection, history: RecordHistory, rowFunction?: RowFunction) {
    this.#connection = connection;
    this.#rows = new CapturedRows(connection);
    this.#history = history;
    this.#schemas = new SourceSchemas(connection, history);
    // Each remembers the last table.
    const changes = new LastChanges({ connection, history, schemas: new SourceSchemas(connection, history) });
    this.#resolver = new RowResolver(connection, changes, rowFunction);
    this.#state = new StateTable(connection.db);
    this.#log = new ConflictLog(connection);
    this.#positions = new MergePositions(connection.db);
    this.#knownLimits = new KnownLimits(connection, history, this.#rows);
  }

  /** Call this first. @param scope a `SubscriberScope` as JSON, for a subscriber of a publication */
  limit(scope: string | undefined): void {
    this.#limits = scope === undefined ? undefined : this.#knownLimits.find(scope);
  }

  /**
   * Whether the transaction of a subscriber has made rows that it may not write. Then it must be undone and merged again, which leaves
   * these out.
   */
  hasOverstepped(): boolean {
    return this.#limits?.hasOverstepped() === true;
  }

  /**
   * Whether a transaction was merged before, or was lost in a failover of the member. Call this before `merge`.
   * @throws QuorateError PERMISSION_DENIED for a database that is not a member
   */
  isKnown(databaseId: Uint8Array, { txId, term }: SourceRecord): boolean {
    this.#findMember ??= this.#connection.db.prepare(memberSql, { returnArrays: true, readBigInts: false });
    const member = this.#findMember.get(databaseId, this.#limits?.publication ?? null) as unknown as
      | readonly SqlValue[]
      | undefined;
    if (member === undefined) {
      throw new QuorateError('PERMISSION_DENIED', 'the hub has removed this member, and refuses its changes', {
        hint: 'To keep its content as an ordinary database: quorate multi leave DATABASE. If it was restored from a backup, see "Replace a copy of a member" in docs/multi-primary.md.',
      });
    }
    const [name, lastTxId, lastTerm, fingerprint] = member;
    const last = { txId: Number(lastTxId), term: Number(lastTerm), fingerprint: Number(fingerprint) };
    this.#member = String(name);
    this.#before = memberPosition(last);
    this.#limits?.begin(this.#member);
    return term < last.term || (term === last.term && txId <= last.txId);
  }

  /**
   * Merges transactions, and sets the position of the member.
   * @param now a member's clock that is ahead must not win all conflicts, so its time counts at most as this
   */
  merge(databaseId: Uint8Array, records: readonly MemberRecord[], now: ChangeTime): void {
    const { buffer } = this.#connection.capture;
    let alteredFrom = 0;
    for (const record of records) {
      const start = buffer.length;
      this.#begin(databaseId, record, now);
      this.#changes = this.#changesOf(record);
      for (const { table, change } of this.#changes) {
        this.#take(table, change);
      }
      this.#parked.retry((table, change) => this.#apply(table, change));
      this.#exchangeParked();
      this.#refuseParked();
      this.#logConflicts();
      buffer.closeRows();
      if (alteredFrom === 0 && !hasExactly(record.operations, buffer.writer.bytes.subarray(start, buffer.length))) {
        alteredFrom = record.txId;
      }
    }
    this.#move(databaseId, records.at(-1) as SourceRecord, alteredFrom);
  }

  /** Refuses a transaction as a whole, for example because it violates a deferred foreign key. */
  refuse(databaseId: Uint8Array, record: MemberRecord, now: ChangeTime, cause: QuorateError): void {
    this.#begin(databaseId, record, now);
    for (const change of this.#changesOf(record)) {
      this.#parked.add({ ...change, cause });
    }
    this.#refuseParked();
    this.#logConflicts();
    this.#move(databaseId, record);
  }

  /** Moves the position of the member past a transaction whose content cannot be logged, or whose client has repeated it. */
  skip(databaseId: Uint8Array, record: MemberRecord, now: ChangeTime, conflicts: readonly Conflict[]): void {
    this.#begin(databaseId, record, now);
    this.#conflicts.push(...conflicts);
    this.#logConflicts();
    this.#move(databaseId, record);
  }

  #changesOf(record: MemberRecord): TableChange[] {
    const schemas = this.#limits?.schemas ?? this.#schemas;
    const lose = (...conflicts: readonly Conflict[]) => this.#conflicts.push(...conflicts);
    const { operations, schemaHash } = record;
    const changes = schemas.changesOf({ operations, schemaHash, seenTxId: this.#seenTxId(record) }, lose);
    return this.#limits?.allowed(changes, this.#conflicts) ?? changes;
  }

  /** After a failover, a member may have seen transactions that this hub has lost. */
  #seenTxId({ seen: position }: MemberRecord): number | undefined {
    if (position !== undefined && this.#seen?.position !== position) {
      const history = { appliedTxId: this.#history.lastTxId, termStarts: this.#state.termStarts() };
      this.#seen = { position, txId: lastShared(position, history) };
    }
    return position && this.#seen?.txId;
  }

  #begin(databaseId: Uint8Array, record: MemberRecord, now: ChangeTime): void {
    this.#time = isLater(record, now) ? now : record;
    const seenTxId = this.#seenTxId(record);
    const txId = this.#history.lastTxId + 1;
    this.#resolver.begin({ member: this.#member, databaseId, time: this.#time, seenTxId, txId });
    this.#parked = new ParkedChanges();
    this.#conflicts = [];
    this.#temporary = undefined;
    this.#skipped.clear();
    const schemas = this.#limits?.schemas ?? this.#schemas;
    this.#cascades = new Cascades(() => [
      ...schemas.loggedChangesOf({ ...record, seenTxId }, () => {}),
      ...this.#changes,
    ]);
  }

  #logConflicts(): void {
    for (const conflict of this.#conflicts) {
      this.#log.add(this.#resolver.writer, this.#limits?.shown(conflict) ?? conflict);
    }
  }

  #move(databaseId: Uint8Array, record: SourceRecord, alteredFrom = record.txId): void {
    const position = memberPosition(transactionOf(record));
    const payload = this.#positions.move(databaseId, this.#before, position, { ...this.#time, alteredFrom });
    this.#connection.capture.buffer.append(operationKinds.merge, payload);
  }

  /** Applies a change, or keeps it for later. */
  #take(table: TableShape, change: RowChange): void {
    const follows = this.#parked.hasRow(table, change);
    const cause = follows ? undefined : this.#apply(table, change);
    if (follows || cause !== undefined) {
      this.#parked.add({ table, change, cause });
    }
  }

  /** Applies a change and resolves its conflicts. Returns the violated constraint, if any; then nothing has changed. */
  #apply(table: TableShape, change: MergedChange): QuorateError | undefined {
    if (this.#skipped.has(change) || this.#cascades.hasMade({ table, change })) {
      return undefined;
    }
    if (change.hasStaleRowid) {
      return this.#applyExactly(table, change);
    }
    // A deletion also removes the values of columns that the member does not know.
    const affected = change.kind === rowItems.delete ? this.#withAllColumns(table) : table;
    const unseen = change.kind === rowItems.insert ? undefined : this.#resolver.unseenIn(affected, change);
    const outcome = unseen === undefined && this.#write(table, change);
    if (outcome === true) {
      return undefined;
    }
    const respelled = change.kind === rowItems.insert ? undefined : this.#respelled(table, change);
    if (respelled !== undefined) {
      return this.#apply(table, respelled);
    }
    switch (change.kind) {
      case rowItems.insert:
        return this.#mergeInsert(table, change, outcome);
      case rowItems.delete:
        return this.#mergeDelete(table, change, unseen);
      default:
        return this.#mergeUpdate(table, change, unseen);
    }
  }

  /** The current version of a table. Subscribers must not learn of columns that are not published. */
  #withAllColumns(table: MergedShape): TableShape {
    const current = this.#limits === undefined ? this.#connection.catalogue.current.tables.get(table.name) : undefined;
    return (current && table.stored ? keyedShape(current) : current) ?? table;
  }

  /** The same change for the row whose key differs only for its collation, if the hub has no row with exactly its key. */
  #respelled(table: TableShape, change: MergedChange): MergedChange | undefined {
    const isMissing = table.keyedByPrimaryKey && this.#current(table, change) === undefined;
    const found = isMissing ? this.#withEqualKey(table, change) : undefined;
    return found && { ...change, key: found.key, isRespelled: true };
  }

  /** Applies a change whose rowid may belong to another row only if it fits without merging. */
  #applyExactly(table: TableShape, change: MergedChange): QuorateError | undefined {
    const isTaken = change.kind === rowItems.insert && this.#rows.read(table, change.key) !== undefined;
    const outcome = !isTaken && this.#write(table, change);
    if (outcome === false) {
      this.#conflicts.push(renumberedRow(table.name, { table, change }));
    }
    return typeof outcome === 'object' ? outcome : undefined;
  }

  #write(table: TableShape, change: MergedChange): boolean | QuorateError {
    const { buffer } = this.#connection.capture;
    const mayCascade = change.kind !== rowItems.insert && this.#rows.hasDependents(table);
    if (mayCascade) {
      buffer.closeRows();
    }
    const fromOffset = buffer.length;
    const outcome = this.#rows.attempt(table, change);
    if (outcome === true && change.kind === rowItems.update) {
      this.#resolver.noteUpdate(table, change);
    }
    if (outcome === true && mayCascade) {
      this.#noteCascade(identityOf(table, change.key), fromOffset);
    }
    return outcome;
  }

  /** Writes a change that matches the current row, and logs what is lost by that. */
  #settle(table: TableShape, change: MergedChange, lost: readonly Conflict[]): QuorateError | undefined {
    const outcome = this.#write(table, change);
    if (typeof outcome === 'object') {
      return outcome;
    }
    this.#conflicts.push(...lost);
    return undefined;
  }

  /** The row on the hub that a change is about. A rowid identifies no row that has a key. */
  #current(table: TableShape, { key }: RowChange): StoredRow | undefined {
    const row = this.#rows.read(table, key);
    return row && declaredKeyOf(table, row) === undefined ? row : undefined;
  }

  #mergeUpdate(table: TableShape, change: MergedChange, unseen: UnseenChanges | undefined): QuorateError | undefined {
    const current = this.#current(table, change);
    const { key, rowid, isReinserted: isRewritten } = change;
    if (isRewritten && current === undefined) {
      return this.#apply(table, { ...wholeRow(rowItems.insert, { key, values: change.after }), rowid });
    }
    if (isRewritten && unseen?.isReplaced) {
      this.#resolver.noteJoined({ table, key });
    } else if (findsOtherRow(change, unseen) || (unseen?.isReplaced && !this.#resolver.updateWins(table))) {
      return this.#updateDeleted(table, change, false);
    }
    if (current === undefined) {
      const isWhole = change.changed.length === table.valueColumns.length;
      return this.#updateDeleted(table, change, isWhole && this.#resolver.updateWins(table));
    }
    const values = change.changed.map((column, i) => {
      const [before = null, after = null] = [change.before[i], change.after[i]];
      const isUnseen = unseen?.has(column) === true;
      return { column, found: current.values[column] ?? null, before, after, isUnseen, isRewritten };
    });
    const { written, conflicts, confirm } = this.#resolver.resolve({ table, key }, values);
    // A new key removes the row that somebody else has created under the old one.
    const removed = isRekeyed(change) && unseen?.isNew ? [this.#deletionOf(table, current)] : [];
    return this.#settle(table, { ...change, ...updateOf(change, written) }, [...removed, ...conflicts]) ?? confirm();
  }

  #updateDeleted(table: MergedShape, change: MergedChange, isRestored: boolean): QuorateError | undefined {
    const writers = this.#resolver.writersOf({ table, key: change.key }, isRestored);
    // An inferred key is that of another row now.
    const key =
      table.stored !== undefined && change.inferredFrom !== undefined
        ? readableValues(table.stored.table.keyColumns, [change.inferredFrom])
        : readableValues(table.keyColumns, change.key);
    const conflict = { table: table.name, key, writers };
    if (!isRestored) {
      this.#conflicts.push({ ...conflict, rule: 'deleted', kept: null, lost: valuesAfter(table, change) });
      return undefined;
    }
    const row = { key: isRekeyed(change) ? change.newKey : change.key, values: change.after };
    const kept = wholeValues(table, row);
    return this.#settle(table, wholeRow(rowItems.insert, row), [
      { ...conflict, rule: 'update-wins', kept, lost: null },
    ]);
  }

  #mergeDelete(known: TableShape, change: MergedChange, unseen: UnseenChanges | undefined): QuorateError | undefined {
    const table = this.#withAllColumns(known);
    const current = unseen?.isReplaced || findsOtherRow(change, unseen) ? undefined : this.#current(table, change);
    if (current === undefined) {
      return undefined;
    }
    const row = { table, key: current.key };
    const isChanged = this.#current(known, change)?.values.some((value, i) => !isSame(value, change.before[i]));
    const isTouched = isChanged || unseen !== undefined;
    // The member has deleted its own new row, and has never seen the one that it was merged with.
    const isNewer = unseen?.isJoined && !unseen.hasOwnValues && this.#resolver.isEarlier(row);
    if (isNewer || (isTouched && this.#resolver.updateWins(table))) {
      this.#conflicts.push({
        table: table.name,
        key: readableValues(table.keyColumns, current.key),
        rule: isNewer ? 'later' : 'update-wins',
        kept: wholeValues(table, current),
        lost: null,
        writers: this.#resolver.writersOf(row, false),
      });
      return undefined;
    }
    return this.#settle(table, wholeRow(rowItems.delete, current), isTouched ? [this.#deletionOf(table, current)] : []);
  }

  /** The conflict of a row that others have written, and the member removes. */
  #deletionOf(table: TableShape, { key, values }: StoredRow): Conflict {
    return {
      table: table.name,
      key: readableValues(table.keyColumns, key),
      rule: 'deleted',
      kept: null,
      lost: wholeValues(table, { key, values }),
      writers: this.#resolver.writersOf({ table, key }, true),
    };
  }

  /** Two inserts of the same key. Without other rules, the later one wins as a whole. */
  #mergeInsert(table: TableShape, change: MergedChange, outcome: false | QuorateError): QuorateError | undefined {
    const current = this.#current(table, change) ?? this.#withEqualKey(table, change);
    if (current === undefined) {
      return outcome === false ? undefined : outcome;
    }
    if (this.#skipsTemporary(change)) {
      return undefined;
    }
    const row = { table, key: current.key };
    const isLatest = this.#resolver.isLatest(row);
    this.#resolver.noteJoined(row);
    const values = change.after.map((after, column) => {
      return { column, found: current.values[column] ?? null, before: undefined, after, isUnseen: true };
    });
    const { written, conflicts, confirm } = this.#resolver.resolve(row, values);
    const isSpelledAlike = isSameKey(change.key, current.key);
    const newKey = isLatest && !isSpelledAlike ? change.key : [];
    const update = updateOf({ flags: newKey.length > 0 ? changeFlags.rekeyed : 0, key: current.key, newKey }, written);
    const keptKey = isLatest ? change.key : current.key;
    const key = readableValues(table.keyColumns, keptKey);
    const whole = (part: ReadableRow | null, { rule }: Conflict) =>
      part && rule === 'later' ? withHiddenKey(table, keptKey, part) : part;
    const lost = conflicts.map(
      (one): Conflict => ({ ...one, key, kept: whole(one.kept, one), lost: whole(one.lost, one) }),
    );
    if (!isSpelledAlike) {
      const spelling = readableValues(table.keyColumns, isLatest ? current.key : change.key);
      const writers = this.#resolver.writersOf(row, isLatest);
      lost.push({ table: table.name, key, rule: 'later', kept: key, lost: spelling, writers });
    }
    // Later changes of members of earlier versions name only their own rowid.
    return this.#settle(table, { ...update, rowid: isLatest ? change.rowid : undefined }, lost) ?? confirm();
  }

  /** The row whose key is the same for the collations of its columns, such as NOCASE. */
  #withEqualKey(table: TableShape, { key }: RowChange): StoredRow | undefined {
    const found = table.keyedByPrimaryKey ? readRow(this.#connection.db, table, key) : undefined;
    return found && this.#limits?.refusalOf(table, found.key) === undefined ? found : undefined;
  }

  /** Skips the changes of a row that its transaction inserts and deletes again, so that it leaves the hub's row alone. Returns whether it is one. */
  #skipsTemporary(insert: RowChange): boolean {
    this.#temporary ??= temporaryRows(this.#changes);
    const later = this.#temporary.get(insert);
    for (const change of later ?? []) {
      this.#skipped.add(change);
    }
    return later !== undefined;
  }

  #exchangeParked(): void {
    const isUpdate = ({ change }: Parked) => change.kind === rowItems.update && !isRekeyed(change);
    const updates = [...this.#parked.rows].flat().filter(isUpdate);
    if (updates.length > 1 && exchangeValues(this.#connection, this.#rows, updates)) {
      this.#parked.remove(new Set(updates));
      this.#parked.retry((table, change) => this.#apply(table, change));
    }
  }

  #refuseParked(): void {
    for (const changes of this.#parked.rows) {
      this.#refuse(changes);
      for (const change of changes) {
        this.#resolver.noteRefused(change);
      }
    }
  }

  /** Logs the changes of one row that a constraint has refused. */
  #refuse(changes: readonly Parked[]): void {
    const [first] = changes;
    const last = changes.at(-1);
    if (first === undefined || last === undefined) {
      return;
    }
    const { table, change } = first;
    if (change.hasStaleRowid && change.kind !== rowItems.insert) {
      this.#conflicts.push(...changes.map((each) => renumberedRow(table.name, each)));
      return;
    }
    const current = this.#current(table, change);
    const isDeletion = last.change.kind === rowItems.delete;
    if (isDeletion && current === undefined) {
      return;
    }
    const differences =
      current &&
      this.#resolver.differences(
        table,
        changes.filter((each) => each.table === table),
      );
    const lost: ReadableRow = Object.assign(
      {},
      ...changes.map((each) => valuesAfter(each.table, each.change)),
      differences,
    );
    this.#conflicts.push({
      table: table.name,
      key: readableValues(table.keyColumns, change.key),
      rule: first.cause?.message ?? 'constraint',
      kept: current === undefined ? null : wholeValues(table, current),
      lost: isDeletion ? null : lost,
    });
  }

  /**
   * Logs the rows that the deletion or the new key of a parent has changed, unless the transaction of the member has changed them in
   * the same way.
   */
  #noteCascade(parent: string, fromOffset: number): void {
    for (const { table, change } of capturedSince(this.#connection, fromOffset)) {
      const cascaded = byPrimaryKey(table, change);
      if (identityOf(cascaded.table, cascaded.change.key) === parent) {
        continue;
      }
      const conflict = this.#cascades.conflictOf(cascaded);
      if (conflict !== undefined) {
        const writers = this.#resolver.writersOf({ table: cascaded.table, key: cascaded.change.key }, true);
        this.#conflicts.push({ ...conflict, writers });
      }
    }
  }
}

/** Whether a key that was read from the hub leads to a row that others have created since, for example with the rowid of a deleted one. */
function findsOtherRow({ inferredFrom, isRespelled }: MergedChange, unseen: UnseenChanges | undefined): boolean {
  const isCreated = (inferredFrom !== undefined && unseen?.isNew) || (isRespelled && unseen?.isInserted);
  return isCreated === true && unseen?.isJoined !== true;
}

/** Whether the row changes of a record are these, in the same order. */
function hasExactly(operations: Uint8Array, rows: Uint8Array): boolean {
  const isSame = Buffer.compare(operations.subarray(0, rows.length), rows) === 0;
  return isSame && !changesRows(operations.subarray(rows.length));
}

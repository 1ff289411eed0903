/**
 * Merges the transactions of a member on the hub, each exactly once: it skips those that are merged already, and stores the rows, the
 * conflicts and the member's new position together. change-merger.ts explains how conflicts are decided.
 *
 * The scope of a subscriber describes its subset of the hub's rows and columns.
 */
import type { StatementSync } from 'node:sqlite';
import { asQuorateError, type ErrorCode, QuorateError } from '../../errors/interface.ts';
import type { Position } from '../../position/interface.ts';
import { CapturedRows, type MergeConnection } from '../apply/captured-rows.ts';
import type { CapturedTransaction, SqlValue } from '../driver/types.ts';
import { ByteReader } from '../encoding/byte-reader.ts';
import { operationKinds } from '../encoding/operation-format.ts';
import { ChangeMerger, type MergeDependencies } from '../merge/change-merger.ts';
import { type Conflict, ConflictLog } from '../merge/conflict-log.ts';
import { LastChanges } from '../merge/last-changes.ts';
import { toMergedTransaction } from '../merge/member-history.ts';
import { encodeNotes } from '../merge/merge-notes.ts';
import { isNoOpUpdate } from '../merge/net-changes.ts';
import { type ResolverCallback, RowResolver } from '../merge/row-resolver.ts';
import { SchemaTranslator } from '../merge/schema-translator.ts';
import { type SubscriberLimits, SubscriberLimitsCache } from '../merge/subscriber-limits.ts';
import { decodeKeyedTransaction, type KeyedTransaction } from '../operations/idempotency-keys.ts';
import {
  type ChangeTime,
  initialMergePosition,
  isLater,
  lastSharedTxId,
  type MergePosition,
  MergePositions,
  toStoredMemberPosition,
} from '../operations/merge-positions.ts';
import type { RecordHistory } from '../operations/row-changes.ts';
import { changesRows, payloadOf, rowChanges, type SourceRecord } from '../operations/row-changes.ts';
import { mergeProgressTable, StateTable } from '../tables/internal-schema.ts';
import type { PrimaryConnection } from './primary-connection.ts';

/** Errors that are caused by the content of a transaction, so that retrying it cannot help. */
const contentErrorCodes: ReadonlySet<ErrorCode> = new Set([
  'CONSTRAINT_VIOLATION',
  'TRANSACTION_TOO_LARGE',
  'SQL_ERROR',
  'UNSUPPORTED_STATEMENT',
]);

/** A shared placeholder, because creating an error takes as long as merging a row. */
const noAttemptError = new QuorateError('INTERNAL', 'nothing was tried');

/**
 * Maximum number of attempts to merge a subscriber's transaction without the rows that it may not write. Excluding one row can expose
 * further violations, so without a limit a malicious subscriber could keep the hub busy for hours.
 */
const maxAttempts = 10;

/** Maximum size of the merge notes in one record. Notes beyond it stay only in memory, and are lost in a restart. */
const maxNoteBytes = 1024 * 1024;

/** Thrown after `maxAttempts`. Its message becomes the rule in the conflict log. */
const publicationViolation = new QuorateError('CONSTRAINT_VIOLATION', 'publication');

/** A transaction of a member. */
export interface MemberRecord extends SourceRecord {
  /** The last transaction of the hub that the member had applied when it wrote this; undefined for members of version 0.1. */
  readonly seen?: Position | undefined;
}

interface MergeRecordsOptions {
  readonly databaseId: Uint8Array;
  readonly records: readonly MemberRecord[];
  /** Only for a subscriber, see `RecordMerger.setScope`. Then there is only one record. */
  readonly scope?: string | undefined;
  readonly now: ChangeTime;
  /** Describes the record that the hub will write. */
  readonly nextRecord: Omit<KeyedTransaction, 'key'>;
  /** Whether an error with several records may roll back the whole batch; see `PrimaryConnection.beginClient`. */
  readonly mayRollBackBatch?: boolean | undefined;
  /** Called unless all records are merged already. Throws if there is no room for them. */
  readonly checkDiskSpace?: () => void;
}

/** Whether an error is caused by the content of a transaction, so that it would occur each time. */
export function isContentError({ code }: QuorateError): boolean {
  return contentErrorCodes.has(code);
}

/**
 * Splits a member's records into runs that the hub merges as one transaction, which takes half as long. A run has a single timestamp in
 * milliseconds, by which conflicts are decided. A record with an idempotency key needs a transaction of its own.
 */
export function splitIntoMergeRuns(records: Iterable<MemberRecord>): MemberRecord[][] {
  const runs: MemberRecord[][] = [];
  let timeMs: number | undefined;
  for (const record of records) {
    const hasIdempotencyKey = idempotencyKeyOf(record) !== undefined;
    if (hasIdempotencyKey || record.timeMs !== timeMs) {
      runs.push([]);
    }
    runs.at(-1)?.push(record);
    timeMs = hasIdempotencyKey ? undefined : record.timeMs;
  }
  return runs;
}

/**
 * Merges transactions of a member as one, inside the hub's open batch. If a single one cannot be merged, each of its rows is logged as a
 * conflict; if even that fails, one summary is logged. After an error, the client transaction may still be open.
 * @throws QuorateError a refusal if some of several transactions cannot be merged: merge them one by one
 */
export function mergeRecords(
  connection: PrimaryConnection,
  merger: RecordMerger,
  { databaseId, records: received, scope, now, nextRecord, mayRollBackBatch, checkDiskSpace }: MergeRecordsOptions,
): CapturedTransaction {
  merger.setScope(scope);
  const first = received.findIndex((record) => !merger.isAlreadyMerged(databaseId, record));
  const records = first < 0 ? [] : received.slice(first);
  const [record] = records;
  if (record === undefined) {
    return { operations: new Uint8Array(), schemaHash: connection.schemaHash };
  }
  checkDiskSpace?.();
  if (records.length > 1) {
    connection.beginClient({ mayUndoBatch: mayRollBackBatch });
    merger.merge(databaseId, records, now);
    return connection.endClient();
  }
  const key = idempotencyKeyOf(record);
  const keyed = key === undefined ? undefined : { key, ...nextRecord };
  // A client may have retried its transaction on another member, and its idempotency key must take effect only once (I9).
  const isRepeated = key !== undefined && connection.findByIdempotencyKey(key, nextRecord.timeMs) !== undefined;
  const mergeOne = () => {
    merger.merge(databaseId, records, now);
    for (let attempt = 1; merger.hasNewViolations(); attempt++) {
      if (attempt === maxAttempts) {
        throw publicationViolation;
      }
      connection.abortClient();
      connection.beginClient();
      merger.merge(databaseId, records, now);
    }
  };
  const strategies = [
    () => (isRepeated ? merger.skip(databaseId, record, now, []) : mergeOne()),
    (cause: QuorateError) => merger.refuse(databaseId, record, now, cause),
    (cause: QuorateError) => merger.skip(databaseId, record, now, [summaryConflict(record, cause)]),
  ];
  let cause = noAttemptError;
  for (const merge of strategies) {
    connection.beginClient();
    try {
      merge(cause);
      return connection.endClient(isRepeated ? undefined : keyed);
    } catch (thrown) {
      cause = asQuorateError(thrown);
      if (!isContentError(cause) || !connection.inTransaction) {
        throw cause;
      }
      connection.abortClient();
    }
  }
  throw cause;
}

/** The idempotency key of a transaction. */
function idempotencyKeyOf({ operations }: SourceRecord): string | undefined {
  const payload = payloadOf(operations, operationKinds.key);
  return payload && decodeKeyedTransaction(new ByteReader(payload)).key;
}

/** One conflict for a whole transaction whose rows cannot be logged one by one, for example because they are too large. */
function summaryConflict({ txId, operations }: SourceRecord, cause: QuorateError): Conflict {
  const rows = [...rowChanges(operations)].length;
  return { table: '*', key: {}, rule: `transaction ${txId}: ${cause.message}`, kept: null, lost: { rows } };
}

const memberSql = `SELECT name, tx_id, term, own_term FROM main.quorate_members LEFT JOIN main.${mergeProgressTable} ON source = database_id
  WHERE database_id = ? AND publication IS ?`;

/**
 * Merges transactions of members into the hub's database, inside an open client transaction: finds their changes in the current schema,
 * lets `ChangeMerger` apply them, logs what is lost in `quorate_conflicts`, and advances the position of the member.
 */
export class RecordMerger {
  readonly #connection: MergeConnection;
  readonly #dependencies: MergeDependencies;
  readonly #schemas: SchemaTranslator;
  readonly #lastChanges: LastChanges;
  readonly #resolver: RowResolver;
  readonly #conflictLog: ConflictLog;
  readonly #positions: MergePositions;
  readonly #state: StateTable;
  /** Caches the last result of `#seenTxId`. */
  #lastSeenLookup: { readonly position: Position; readonly txId: number } | undefined;
  readonly #history: RecordHistory;
  /** Position of the member before the transaction. */
  #positionBefore: MergePosition = initialMergePosition;
  #memberName = '';
  /** Finds a member by its id; prepared when needed. */
  #findMember: StatementSync | undefined;
  /** The time that decides the conflicts of the transaction: the member's timestamp, but no later than the hub's clock. */
  #conflictTime: ChangeTime = { timeMs: 0, timeCounter: 0 };
  /** The conflicts of the changes that `#mergerOf` has left out. */
  #excludedConflicts: Conflict[] = [];
  /** Only for subscribers of a publication. */
  #subscriberLimits: SubscriberLimits | undefined;
  readonly #limitsCache: SubscriberLimitsCache;

  /** @param rowFunction calls the functions that decide conflicts */
  constructor(connection: MergeConnection, history: RecordHistory, rowFunction?: ResolverCallback) {
    this.#connection = connection;
    const rows = new CapturedRows(connection);
    this.#history = history;
    this.#schemas = new SchemaTranslator(connection, history);
    // `LastChanges` gets its own `SchemaTranslator`, because each instance caches only its last lookup for the fast path.
    this.#lastChanges = new LastChanges({ connection, history, schemas: new SchemaTranslator(connection, history) });
    this.#resolver = new RowResolver(connection, this.#lastChanges, rowFunction);
    this.#state = new StateTable(connection.db);
    this.#conflictLog = new ConflictLog(connection);
    this.#positions = new MergePositions(connection.db);
    this.#limitsCache = new SubscriberLimitsCache(connection, history, rows);
    this.#dependencies = { connection, rows, resolver: this.#resolver };
  }

  /**
   * Restricts the following merges to what a subscriber may write, or lifts the restriction. Call this before the other methods.
   * @param scope a `SubscriberScope` as JSON, for a subscriber of a publication
   */
  setScope(scope: string | undefined): void {
    this.#subscriberLimits = scope === undefined ? undefined : this.#limitsCache.find(scope);
  }

  /**
   * Whether a subscriber's transaction has produced rows that it may not write. The caller must then roll it back and merge it again, which
   * excludes these rows.
   */
  hasNewViolations(): boolean {
    return this.#subscriberLimits?.hasNewViolations() === true;
  }

  /**
   * Whether a transaction was merged before, or was lost in a failover of the member. Call this before `merge`.
   * @throws QuorateError PERMISSION_DENIED for a database that is not a member
   */
  isAlreadyMerged(databaseId: Uint8Array, { txId, term }: SourceRecord): boolean {
    this.#findMember ??= this.#connection.db.prepare(memberSql, { returnArrays: true, readBigInts: false });
    const member = this.#findMember.get(databaseId, this.#subscriberLimits?.publication ?? null) as unknown as
      | readonly SqlValue[]
      | undefined;
    if (member === undefined) {
      throw new QuorateError('PERMISSION_DENIED', 'the hub has removed this member, and refuses its changes', {
        hint: 'To keep its content as an ordinary database: quorate multi leave DATABASE. If it was restored from a backup, see "Replace a copy of a member" in docs/multi-primary.md.',
        details: { isRemoved: true },
      });
    }
    const [name, lastTxId, lastTerm, fingerprint] = member;
    const last = { txId: Number(lastTxId), term: Number(lastTerm), fingerprint: Number(fingerprint) };
    this.#memberName = String(name);
    this.#positionBefore = toStoredMemberPosition(last);
    this.#subscriberLimits?.begin(this.#memberName);
    return term < last.term || (term === last.term && txId <= last.txId);
  }

  /**
   * Merges transactions, and sets the position of the member.
   * @param now the hub's time. Later timestamps are capped at it, so that a member whose clock is ahead does not win all conflicts
   */
  merge(databaseId: Uint8Array, records: readonly MemberRecord[], now: ChangeTime): void {
    const { buffer } = this.#connection.capture;
    this.#dropNotes();
    // The first of these transactions whose result on the hub differs from the member's; 0 if there is none.
    let alteredFrom = 0;
    for (const record of records) {
      const start = buffer.length;
      this.#begin(databaseId, record, now);
      const merger = this.#mergerOf(record);
      merger.merge();
      this.#logConflicts(merger.conflicts);
      buffer.closeRowsOperation();
      if (
        alteredFrom === 0 &&
        !hasExactlyTheseRowChanges(record.operations, buffer.writer.bytes.subarray(start, buffer.length))
      ) {
        alteredFrom = record.txId;
      }
    }
    this.#advancePosition(databaseId, records.at(-1) as SourceRecord, alteredFrom);
  }

  /** Refuses a transaction as a whole, for example because it violates a deferred foreign key. */
  refuse(databaseId: Uint8Array, record: MemberRecord, now: ChangeTime, cause: QuorateError): void {
    this.#dropNotes();
    this.#begin(databaseId, record, now);
    const merger = this.#mergerOf(record);
    merger.refuseAll(cause);
    this.#logConflicts(merger.conflicts);
    this.#advancePosition(databaseId, record);
  }

  /**
   * Advances the member's position without applying a transaction: its content cannot be logged, or its idempotency key was used already.
   */
  skip(databaseId: Uint8Array, record: MemberRecord, now: ChangeTime, conflicts: readonly Conflict[]): void {
    this.#dropNotes();
    this.#begin(databaseId, record, now);
    this.#logConflicts(conflicts);
    this.#advancePosition(databaseId, record);
  }

  /** The merger of a record's changes, without those that no longer fit the schema or that a subscriber may not make. */
  #mergerOf(record: MemberRecord): ChangeMerger {
    const limits = this.#subscriberLimits;
    const schemas = limits?.schemas ?? this.#schemas;
    const versioned = {
      operations: record.operations,
      schemaHash: record.schemaHash,
      seenTxId: this.#seenTxId(record),
    };
    const all = schemas.changesOf(versioned, (...conflicts) => this.#excludedConflicts.push(...conflicts));
    const { noOps = [], effective = [] } = Object.groupBy(all, ({ change }) =>
      isNoOpUpdate(change) ? 'noOps' : 'effective',
    );
    for (const update of noOps) {
      this.#resolver.trackNoOpUpdate(update);
    }
    const changes = limits?.filterAllowed(effective, this.#excludedConflicts) ?? effective;
    return new ChangeMerger(this.#dependencies, {
      changes,
      limits,
      logged: () => schemas.loggedChangesOf(versioned, () => {}),
    });
  }

  /**
   * The last transaction in this hub's history that the member had seen. After a failover, it may have seen some that this hub has lost.
   */
  #seenTxId({ seen: position }: MemberRecord): number | undefined {
    if (position !== undefined && this.#lastSeenLookup?.position !== position) {
      const history = { appliedTxId: this.#history.lastTxId, termStarts: this.#state.termStarts() };
      this.#lastSeenLookup = { position, txId: lastSharedTxId(position, history) };
    }
    return position && this.#lastSeenLookup?.txId;
  }

  #begin(databaseId: Uint8Array, record: MemberRecord, now: ChangeTime): void {
    this.#conflictTime = isLater(record, now) ? now : record;
    const seenTxId = this.#seenTxId(record);
    const txId = this.#history.lastTxId + 1;
    this.#resolver.begin({ member: this.#memberName, databaseId, time: this.#conflictTime, seenTxId, txId });
    this.#excludedConflicts = [];
  }

  #logConflicts(conflicts: readonly Conflict[]): void {
    for (const conflict of [...this.#excludedConflicts, ...conflicts]) {
      this.#conflictLog.add(this.#resolver.writer, this.#subscriberLimits?.redact(conflict) ?? conflict);
    }
  }

  #advancePosition(databaseId: Uint8Array, record: SourceRecord, alteredFrom = record.txId): void {
    const position = toStoredMemberPosition(toMergedTransaction(record));
    const payload = this.#positions.updatePosition(databaseId, this.#positionBefore, position, {
      ...this.#conflictTime,
      alteredFrom,
    });
    const { buffer } = this.#connection.capture;
    const notes = this.#lastChanges.drainNotes();
    // Notes get at most half of the remaining space, so that they cannot make the transaction too large.
    const maxBytes = Math.min(maxNoteBytes, (buffer.writer.limitBytes - buffer.length - payload.length) / 2);
    buffer.append(
      operationKinds.merge,
      notes.length === 0 ? payload : Buffer.concat([payload, encodeNotes(notes, maxBytes)]),
    );
  }

  /** Discards the notes that a rolled-back attempt has left, so that they are not logged with this one. */
  #dropNotes(): void {
    this.#lastChanges.drainNotes();
  }
}

/** Whether the row changes of a record are these, in the same order. */
function hasExactlyTheseRowChanges(operations: Uint8Array, rows: Uint8Array): boolean {
  const isSame = Buffer.compare(operations.subarray(0, rows.length), rows) === 0;
  return isSame && !changesRows(operations.subarray(rows.length));
}

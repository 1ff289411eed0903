/**
 * A database of a simulated multi-primary setup, with a real SQLite file, a log in memory, and a clock that may be wrong. Slot 0 is the
 * hub, which merges the transactions of the others, its members. They pull its rows.
 */
import { createHash } from 'node:crypto';
import { copyFileSync } from 'node:fs';
import path from 'node:path';
import type { Position } from '../../../position/interface.ts';
import { CapturedRows } from '../../apply/captured-rows.ts';
import { wholeRowChange } from '../../apply/table-writer.ts';
import { PrimaryConnection } from '../../connections/primary-connection.ts';
import { type MemberRecord, mergeRecords, RecordMerger } from '../../connections/record-merger.ts';
import type { CapturedTransaction } from '../../driver/types.ts';
import { rowItems, termStartOperations } from '../../encoding/operation-format.ts';
import { decodeValues } from '../../encoding/row-image.ts';
import type { MultiPart } from '../../files/multi-part.ts';
import type { PrimaryOptions } from '../../files/primary-options.ts';
import { type ChangeTime, isLater, lastMergedTxId, MergePositions } from '../../operations/merge-positions.ts';
import type { RecordHistory } from '../../operations/row-changes.ts';
import { keyBytesOfRowId, type SourceRecord, tableOfRowId } from '../../operations/row-changes.ts';
import type { Publication } from '../../publications/publication.ts';
import type { StoredRow } from '../../tables/stored-rows.ts';
import type { TableShape } from '../../tables/table-shape.ts';
import type { ApplyContinuation } from '../apply-round.ts';
import { type OffsetBounds, provenClockOffsetMs, toHubClock } from '../clock-offset.ts';
import { type ApplyResult, HubChangeApplier } from '../hub-change-applier.ts';
import { hubPositionsInRecord } from '../hub-changes.ts';
import { requireMergedInLog } from '../member-history.ts';
import { initializeMemberFile, type LastKey } from '../part.ts';
import { type ResolverCallback, tablesWithRules } from '../row-resolver.ts';

/** The content and the log of a database at one moment, as another node has them. */
export interface NodeCopy {
  readonly databaseId: Uint8Array;
  readonly file: string;
  readonly term: number;
  readonly firstTxId: number;
  readonly lastTxId: number;
  readonly log: readonly SourceRecord[];
}

/** Each database of a simulation has its own file name. */
export function databaseIdOf(file: string): Uint8Array {
  return Buffer.from(path.basename(file).padEnd(16).slice(0, 16));
}

const partOf = (slot: number): MultiPart =>
  slot === 0 ? { kind: 'hub', slot } : { kind: 'member', slot, hub: 'shop-hub', isSubscriber: false };

export class MergeNode implements RecordHistory, NodeCopy, Disposable {
  readonly slot: number;
  readonly databaseId: Uint8Array;
  readonly #options: PrimaryOptions;
  nowMs: () => number;
  /** How long what this member sends takes to reach the hub. */
  delayMs = 0;
  file: string;
  connection: PrimaryConnection;
  /** For reading. */
  rows: CapturedRows;
  #merger: RecordMerger | undefined;
  #applier: HubChangeApplier | undefined;
  #positions: MergePositions;
  log: SourceRecord[] = [];
  firstTxId: number;
  term: number;
  #time: ChangeTime = { timeMs: 0, timeCounter: 0 };
  #copyCount = 0;
  /** Whether this contains a part of its hub. */
  #isPublication = false;
  /** For a subscriber, which has only a subset of the hub: what it may write, as JSON. See `RecordMerger.setScope`. */
  scope: string | undefined;
  /** Decides conflicts whose rule is a file. */
  rowFunction: ResolverCallback | undefined;
  /** What each record of this hub has merged, and when that counts as written. */
  readonly merged = new WeakMap<
    SourceRecord,
    { readonly records: readonly SourceRecord[]; readonly time: ChangeTime }
  >();

  constructor(file: string, slot: number, nowMs: () => number, options: PrimaryOptions = {}) {
    this.file = file;
    this.slot = slot;
    this.databaseId = databaseIdOf(file);
    this.nowMs = nowMs;
    this.#options = { ...options, multi: partOf(slot) };
    this.connection = PrimaryConnection.open(file, this.#options);
    this.rows = new CapturedRows(this.connection.mergeConnection);
    this.#positions = new MergePositions(this.connection.mergeConnection.db);
    const { txId, term } = this.connection.readPosition();
    this.firstTxId = txId + 1;
    this.term = term + 1;
    this.restart();
  }

  /** A new member with a copy of the hub's content. */
  static join(hub: MergeNode, file: string, slot: number, nowMs: () => number, options?: PrimaryOptions): MergeNode {
    hub.copyForMembers([file]);
    return new MergeNode(file, slot, nowMs, options);
  }

  /** Creates the files of new members. */
  copyForMembers([first = '', ...others]: readonly string[], lastKeys: readonly LastKey[] = []): void {
    this.connection.checkpoint('truncate');
    copyFileSync(this.file, first);
    initializeMemberFile(first, { source: this.databaseId, position: this.connection.readPosition(), lastKeys });
    for (const file of others) {
      copyFileSync(first, file);
    }
  }

  get lastTxId(): number {
    return this.firstTxId + this.log.length - 1;
  }

  records(fromTxId: number): SourceRecord[] {
    return this.log.slice(Math.max(0, fromTxId - this.firstTxId));
  }

  /** Runs one transaction; an error undoes it and is thrown. */
  transact(run: () => CapturedTransaction, { foreignKeys = true } = {}): void {
    const { connection } = this;
    connection.begin({ foreignKeys });
    try {
      this.#appendToLog(run());
      connection.commit();
    } catch (error) {
      connection.rollback();
      throw error;
    }
  }

  #appendToLog({ operations, schemaHash }: CapturedTransaction): void {
    if (operations.length > 0) {
      const next = { txId: this.lastTxId + 1, term: this.term };
      this.#advanceClock({ timeMs: Math.max(this.nowMs(), this.#time.timeMs + 1), timeCounter: 0 });
      const chain = createHash('sha256').update(this.connection.readPosition().hash);
      const hash = chain.update(`${next.txId} ${next.term} ${this.#time.timeMs}`).update(operations).digest();
      this.connection.writePosition({ ...next, hash });
      this.log.push({ ...next, ...this.#time, schemaHash, operations, hash });
    }
  }

  #advanceClock(time: ChangeTime): void {
    const { timeMs, timeCounter } = isLater(time, this.#time) ? time : this.#time;
    this.#time = { timeMs, timeCounter };
  }

  /** Up to where this member had pulled rows of the hub before a transaction; undefined for one that a failover has replaced. */
  seenBefore(record: SourceRecord, hub: MergeNode): Position | undefined {
    // What a subscriber has pulled are transactions of its publication.
    if (this.records(record.txId)[0] !== record || this.scope !== undefined) {
      return undefined;
    }
    for (const { operations } of this.records(record.txId)) {
      const pulled = hubPositionsInRecord(operations);
      if (pulled !== undefined) {
        return pulled.before.txId === 0 ? undefined : pulled.before;
      }
    }
    return this.#positions.find(hub.databaseId)?.merged;
  }

  /** What a round trip between this hub and a member shows about their clocks. */
  offsetBounds(member: MergeNode): OffsetBounds {
    const offsetMs = this.nowMs() - member.nowMs();
    return { minMs: offsetMs, maxMs: offsetMs + member.delayMs };
  }

  /** A record of a member as this hub gets it. */
  toReceivedRecord(member: MergeNode, record: SourceRecord): MemberRecord {
    const offsetMs = provenClockOffsetMs(this.offsetBounds(member));
    return { ...toHubClock(record, offsetMs), seen: member.seenBefore(record, this) };
  }

  /**
   * Merges records of a member in one transaction, as the hub.
   * @throws QuorateError DIVERGED if it has merged those of another copy of the member
   */
  merge(member: MergeNode, ...received: SourceRecord[]): void {
    const { databaseId, scope } = member;
    requireMergedInLog(this.#positions.lastMergedOf(databaseId), member);
    const records = received.map((record) => this.toReceivedRecord(member, record));
    const { now, lastTxId } = this;
    const next = { txId: lastTxId + 1, term: this.term, timeMs: now.timeMs };
    this.#merger ??= new RecordMerger(this.connection.mergeConnection, this, (...conflict) =>
      this.rowFunction?.(...conflict),
    );
    const merger = this.#merger;
    const undoesBatch = lastTxId % 2 === 0;
    this.transact(() =>
      mergeRecords(this.connection, merger, {
        databaseId,
        records,
        scope,
        now,
        nextRecord: next,
        mayRollBackBatch: undoesBatch,
      }),
    );
    const hubRecord = this.log.at(-1);
    const last = records.at(-1);
    if (hubRecord !== undefined && last !== undefined && this.lastTxId > lastTxId) {
      this.merged.set(hubRecord, { records: received, time: isLater(last, now) ? now : last });
    }
  }

  get now(): ChangeTime {
    return { timeMs: this.nowMs(), timeCounter: 0 };
  }

  /** The last transaction of this log that the hub has merged. */
  lastTxIdMergedBy(hub: MergeNode): number {
    return lastMergedTxId(hub.#positions.find(this.databaseId)?.merged, this, this.connection.termStarts());
  }

  /** The row with an id of `rowId`. */
  rowAt(id: string): StoredRow | undefined {
    const table = this.#tableOf(id);
    return this.rows.read(table, decodeValues(keyBytesOfRowId(id), table.keyColumns.length));
  }

  #tableOf(id: string): TableShape {
    return this.connection.mergeConnection.catalogue.current.tables.get(tableOfRowId(id)) as TableShape;
  }

  /** Whether a row could have this content without violating a constraint. */
  acceptsRow(id: string, row: StoredRow | undefined): boolean {
    const { connection } = this;
    const table = this.#tableOf(id);
    const current = this.rowAt(id);
    connection.begin({ foreignKeys: false });
    try {
      connection.beginClient();
      const changes = [
        current && wholeRowChange(rowItems.delete, current),
        row && wholeRowChange(rowItems.insert, row),
      ];
      const isAccepted = changes.every((change) => change === undefined || this.rows.tryApply(table, change) === true);
      return isAccepted && connection.mergeConnection.db.prepare('PRAGMA foreign_key_check').get() === undefined;
    } finally {
      connection.rollback();
    }
  }

  /** Pulls the content of the hub from this node of its group, as a member or a publication. */
  pull(hub: NodeCopy, publication?: Publication): ApplyResult {
    let pulled = this.pullOneTransaction(hub, publication);
    while (pulled.continuation !== undefined) {
      pulled = this.pullOneTransaction(hub, publication, pulled.continuation);
    }
    return pulled;
  }

  /** One transaction of `pull`. */
  pullOneTransaction(hub: NodeCopy, publication?: Publication, rest?: ApplyContinuation): ApplyResult {
    const records = (fromTxId: number) => {
      if (fromTxId < hub.firstTxId) {
        throw new Error('the log no longer has these records');
      }
      return hub.log.slice(fromTxId - hub.firstTxId);
    };
    // Some members pull rows in small transactions.
    const maxBytes = this.slot === 2 ? 300 : 1_000_000;
    this.#applier ??= new HubChangeApplier(this.connection.mergeConnection, this, this.databaseId, maxBytes);
    const applier = this.#applier;
    this.#isPublication ||= publication !== undefined;
    const isPublished = this.#isPublication;
    let pulled: ApplyResult | undefined;
    this.transact(
      () => {
        this.connection.beginClient();
        pulled = applier.apply(
          { databaseId: hub.databaseId, file: hub.file, publication, isPublicationOrCollection: isPublished, records },
          rest,
        );
        return this.connection.endClient();
      },
      { foreignKeys: false },
    );
    return pulled as ApplyResult;
  }

  /** Forgets everything that is only in memory. */
  restart(): void {
    this.#applier?.[Symbol.dispose]();
    this.#applier = undefined;
    this.#merger = undefined;
    if (this.slot !== 0) {
      // A member logs whole rows for updates in tables with conflict rules, because some rules depend on unchanged columns.
      this.connection.logFullRows(tablesWithRules(this.connection.mergeConnection));
    }
  }

  /** What another node of this group has now. */
  copy(): NodeCopy {
    this.connection.checkpoint('truncate');
    const file = this.#newFileName();
    copyFileSync(this.file, file);
    const { databaseId, term, firstTxId, lastTxId } = this;
    return { databaseId, file, term, firstTxId, lastTxId, log: [...this.log] };
  }

  #newFileName(): string {
    this.#copyCount += 1;
    return `${this.file}-${this.#copyCount}`;
  }

  /**
   * Another node of the group becomes primary. Returns the transactions that it lacks.
   * @param nowMs its clock
   */
  failOver(copy: NodeCopy, nowMs: () => number): readonly SourceRecord[] {
    const lost = this.records(copy.lastTxId + 1);
    this.#reopen(copy);
    this.nowMs = nowMs;
    this.term += 1;
    this.startTerm();
    return lost;
  }

  /** An operator puts older files back. The term stays, so the numbers of transactions are used again. */
  restore(copy: NodeCopy): void {
    const file = this.#newFileName();
    copyFileSync(copy.file, file);
    this.#reopen({ ...copy, file });
  }

  #reopen({ file, firstTxId, log }: NodeCopy): void {
    this[Symbol.dispose]();
    this.file = file;
    this.connection = PrimaryConnection.open(file, this.#options);
    this.rows = new CapturedRows(this.connection.mergeConnection);
    this.#positions = new MergePositions(this.connection.mergeConnection.db);
    this.restart();
    this.firstTxId = firstTxId;
    this.log = [...log];
    const { timeMs, timeCounter } = log.at(-1) ?? { timeMs: 0, timeCounter: 0 };
    this.#time = { timeMs, timeCounter };
  }

  /** The first transaction of each period as primary. */
  startTerm(): void {
    this.transact(() => ({ operations: termStartOperations(), schemaHash: this.connection.schemaHash }));
  }

  [Symbol.dispose](): void {
    this.#applier?.[Symbol.dispose]();
    this.#applier = undefined;
    this.connection.close();
  }
}

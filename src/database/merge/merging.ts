/**
 * A hub merges transactions; a member, a publication or a collection pulls changed rows from its source. This file implements these
 * operations for one database on the node's main thread: it reads positions and records itself, and sends all writes to the writer thread.
 */
import path from 'node:path';
import { databaseIdBytes, decodeRecords, type LogRecord } from '../../log/interface.ts';
import type { Position } from '../../position/interface.ts';
import {
  type BrokenRule,
  brokenRuleIn,
  hasLocalChanges,
  hubPositionsInRecord,
  lastMergedTxId,
  type MergedTransaction,
  type MergePosition,
  type MultiPart,
  readAppliedHubPosition,
  readMergedTransaction,
  readMultiPartOfFile,
  requireOwnTransaction,
  type SubscriberScope,
  subscriberScope,
  toMergedTransaction,
} from '../../sqlite/interface.ts';
import { logPath } from '../database-files.ts';
import type { DatabaseFailure, ReplicationSource } from '../types.ts';
import { SharedPositions } from '../writer/shared-positions.ts';
import type { WriterClient } from '../writer/writer-client.ts';
import type { FollowedHub, LocalRecords, LoggedPull, MergeContext, Merging, PullOptions, PullReport } from './types.ts';

/** The parts of a database that merging reads. */
interface MergedDatabase {
  readonly name: string;
  readonly databaseId: Uint8Array | undefined;
  readonly source: ReplicationSource;
  readonly filePath: string;
  readonly sharedPositions: SharedArrayBuffer;
}

function ruleFailure(database: string, { table, column, rule }: BrokenRule): DatabaseFailure {
  const missing = column === undefined ? `there is no table ${table}` : `${table} has no column ${column}`;
  const what = rule === undefined ? `the owner of ${table}` : `the rule ${rule} for ${table}`;
  const list = rule === undefined ? 'multi own' : 'resolver list';
  return {
    code: 'INVALID_ARGUMENT',
    message: `${what} has no effect: ${missing}`,
    hint: `Remove it, and set it for what there is instead. To see all: quorate ${list} ${database}`,
    atMs: 0,
  };
}

/** Time after its last report for which a diverged copy of a member is shown, in milliseconds. It reports every two seconds. */
const divergenceExpiryMs = 30_000;

function divergenceFailure(members: readonly string[]): DatabaseFailure {
  const who = members.length === 1 ? 'member' : 'members';
  return {
    code: 'DIVERGED',
    message: `the hub does not get the writes of a copy of the ${who} ${members.join(', ')}: it was put back from an older copy, or runs twice`,
    hint: 'That copy keeps its writes. To bring them to the hub, see "Replace a copy of a member" in docs/multi-primary.md.',
    atMs: 0,
  };
}

/** The node's side of merging; the writer thread does the work (`MergeWork`). */
export class DatabaseMerging implements Merging {
  readonly #database: MergedDatabase;
  readonly #writerClient: () => WriterClient;
  #failure: DatabaseFailure | undefined;
  /** A number for each opened instance of a hub's replica, by which the writer notices that the replica was opened again. */
  readonly #openingIds = new WeakMap<FollowedHub, number>();
  #lastOpeningId = 0;
  readonly #monotonicMs: () => number;
  /** When each member has last reported a diverged copy. */
  readonly #divergenceReportedAtMs = new Map<string, number>();

  constructor(database: MergedDatabase, client: () => WriterClient, monotonicMs: () => number) {
    this.#monotonicMs = monotonicMs;
    this.#database = database;
    this.#writerClient = client;
  }

  /** The role of this database in multi-primary replication. The writer publishes when there is none, which saves opening the file. */
  part(): MultiPart | undefined {
    const { name, filePath, databaseId = new Uint8Array(), sharedPositions } = this.#database;
    // The writer sets `alone` in shared memory while this is an open primary without such a role.
    const isOrdinary = new SharedPositions(sharedPositions).get('alone') === 1;
    return isOrdinary ? undefined : readMultiPartOfFile(filePath, { name, databaseId });
  }

  get failure(): DatabaseFailure | undefined {
    for (const [member, atMs] of this.#divergenceReportedAtMs) {
      if (this.#monotonicMs() - atMs > divergenceExpiryMs) {
        this.#divergenceReportedAtMs.delete(member);
      }
    }
    const diverged = [...this.#divergenceReportedAtMs.keys()].sort();
    return diverged.length > 0 ? divergenceFailure(diverged) : (this.#failure ?? this.#ruleFailure());
  }

  reportDiverged(member: string): void {
    this.#divergenceReportedAtMs.set(member, this.#monotonicMs());
  }

  /** Finds a conflict rule that a change of the schema has broken. It is cheap enough to check for each status. */
  #ruleFailure(): DatabaseFailure | undefined {
    const broken = this.part()?.kind === 'hub' ? brokenRuleIn(this.#database.filePath) : undefined;
    return broken && ruleFailure(this.#database.name, broken);
  }

  setFailure(failure: DatabaseFailure | undefined): void {
    this.#failure = failure;
  }

  merge(databaseId: Uint8Array, records: Uint8Array, context: MergeContext = {}): Promise<MergedTransaction> {
    return this.#writerClient().call('merge', { ...context, databaseId, records });
  }

  subscriberScope(records: Uint8Array): SubscriberScope {
    const { filePath, name } = this.#database;
    const hashes = new Set(Array.from(decodeRecords(records), ({ schemaHash }) => schemaHash));
    return subscriberScope(filePath, name, hashes);
  }

  /** Reads what is committed: the writer may still wait for acknowledgements of a later position. */
  async lastMergedOf(databaseId: Uint8Array): Promise<MergedTransaction> {
    return readMergedTransaction(this.#database.filePath, databaseId);
  }

  async pulledPosition(sourceId: Uint8Array): Promise<MergePosition> {
    return readAppliedHubPosition(this.#database.filePath, sourceId);
  }

  async requireOwnTransaction(merged: MergedTransaction): Promise<void> {
    const { source } = this.#database;
    // `source` is this database's own log, as replicas read it, and `tip` is its last transaction.
    const { tip: txId, term } = source.positions();
    const isInLog = merged.txId > 0 && merged.txId <= txId;
    requireOwnTransaction(merged, { txId, term }, isInLog ? await source.positionOf(merged.txId) : undefined);
  }

  async pullChanges(hub: FollowedHub, options: PullOptions = {}): Promise<PullReport> {
    using _suspension = await hub.gate.suspend();
    const databaseId = hub.databaseId ?? new Uint8Array(databaseIdBytes);
    const opening = this.#openingIds.get(hub) ?? ++this.#lastOpeningId;
    this.#openingIds.set(hub, opening);
    const logDirectory = logPath(path.dirname(hub.filePath));
    return await this.#writerClient().call('pullChanges', {
      databaseId,
      openingId: opening,
      file: hub.filePath,
      logDirectory,
      ...options,
    });
  }

  endMultiPrimary(): Promise<void> {
    return this.#writerClient().call('endMerging');
  }

  markForwardedKey(key: string, { mayCommit }: { readonly mayCommit: boolean }): Promise<void> {
    return this.#writerClient().call('markForwardedKey', key, { mayCommit });
  }

  async localRecords(after: Position, maxBytes: number): Promise<LocalRecords | undefined> {
    const { source } = this.#database;
    const { appliedTxId, termStarts } = new SharedPositions(this.#database.sharedPositions).history;
    // The position in shared memory can be ahead of the records that can be read from the log for replication.
    const lastTxId = Math.min(appliedTxId, source.exportableTxId());
    const firstTxId = source.firstTxId();
    const fromTxId = Math.max(firstTxId, lastMergedTxId(after, { firstTxId, lastTxId }, termStarts) + 1);
    if (fromTxId > lastTxId) {
      return undefined;
    }
    const { bytes } = await source.read(fromTxId, maxBytes);
    const localRecords: Uint8Array[] = [];
    const pulls: LoggedPull[] = [];
    let end = after;
    let last: LogRecord | undefined;
    let offset = 0;
    for (const record of decodeRecords(bytes)) {
      const { txId, term, sizeBytes, operations } = record;
      if (txId <= lastTxId) {
        end = { txId, term };
        if (hasLocalChanges(operations)) {
          localRecords.push(bytes.subarray(offset, offset + sizeBytes));
          last = record;
        }
        const positions = hubPositionsInRecord(operations);
        pulls.push(...(positions === undefined ? [] : [{ txId, ...positions }]));
      }
      offset += sizeBytes;
    }
    return {
      records: Buffer.concat(localRecords),
      count: localRecords.length,
      last: last && toMergedTransaction(last),
      end,
      pulls: pulls,
    };
  }
}

/**
 * A hub merges transactions; a member, a publication or a collection pulls changed rows from its source. This file queues both kinds of
 * work on the writer thread.
 */
import path from 'node:path';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { decodeRecords, readLogRange } from '../../log/interface.ts';
import {
  type ApplyContinuation,
  type ApplyResult,
  continuesMerged,
  HubChangeApplier,
  type HubReplica,
  isContentError,
  type MemberRecord,
  MergePositions,
  mergeRecords,
  noTransaction,
  type PrimaryConnection,
  type RecordHistory,
  RecordMerger,
  removeMultiPrimaryState,
  splitIntoMergeRuns,
  toHubClock,
  toMergedTransaction,
} from '../../sqlite/interface.ts';
import type { AckRule } from '../primary/acks.ts';
import type { PendingTransaction } from '../primary/pending-transaction.ts';
import { maxCounter } from '../writer/hybrid-clock.ts';
import { type PendingCall, steppedDown, type WriterServices } from '../writer/writer-role.ts';
import { ResolverFunctions } from './resolver-functions.ts';
import type { HubLocation, MergeRequest } from './types.ts';

/** The records of a member with what it had seen, and with times on the clock of the hub. */
function* memberRecords({ records, seen = [], clockOffsetMs = 0 }: MergeRequest): Generator<MemberRecord> {
  const seenPositions = seen.map(({ fromTxId, txId, term }) => ({
    fromTxId,
    position: txId === 0 ? undefined : { txId, term },
  }));
  let next = 0;
  for (const record of decodeRecords(records)) {
    while ((seenPositions[next]?.fromTxId ?? Number.POSITIVE_INFINITY) <= record.txId) {
      next += 1;
    }
    yield { ...toHubClock(record, clockOffsetMs), seen: seenPositions[next - 1]?.position };
  }
}

export interface MergeWorkOptions {
  readonly services: WriterServices;
  readonly databaseId: Uint8Array;
  readonly history: RecordHistory;
  /** The acknowledgements that merged transactions need. */
  readonly acks: () => AckRule;
  readonly enqueue: (pending: PendingTransaction) => void;
}

/**
 * The writer's side of multi-primary replication: a hub merges the records of members, and a member applies the rows of the hub. Both are
 * queued and committed like the transactions of clients.
 */
export class MergeWork {
  readonly #options: MergeWorkOptions;
  /** The connection to which the cached helpers below belong. They are dropped when it is replaced, for example after a failure. */
  #connection: PrimaryConnection | undefined;
  #merger: RecordMerger | undefined;
  #positions: MergePositions | undefined;
  /** By the name of the source. An applier is replaced when its source was opened again, which changes `openingId`. */
  readonly #appliers = new Map<string, { readonly opening: number; readonly applier: HubChangeApplier }>();
  readonly #resolverFunctions: ResolverFunctions;
  /** Whether a merge was refused before. Later merges then use a savepoint, so that a refusal does not roll back the whole batch again. */
  #hasRefused = false;
  #isClosed = false;
  #hasLeftMultiPrimary = false;

  constructor(options: MergeWorkOptions) {
    this.#options = options;
    const { runtime, start, onResolverFailure: onFailure } = options.services;
    const directory = path.join(path.dirname(start.directory), 'resolvers');
    this.#resolverFunctions = new ResolverFunctions({ runtime, directory, onFailure });
  }

  /**
   * Merges records in order. After an error, no later one is merged: it would never be sent again.
   * @param options.combinesRecords whether one transaction of the hub can contain several records
   */
  merge(request: MergeRequest, call: PendingCall, { combinesRecords = true } = {}): void {
    const { databaseId, scope } = request;
    const { runtime, freeSpace } = this.#options.services;
    // This throws if the free disk space is below its minimum.
    freeSpace.requireSpace();
    const runs =
      combinesRecords && scope === undefined
        ? splitIntoMergeRuns(memberRecords(request))
        : Array.from(memberRecords(request), (one) => [one]);
    const last = toMergedTransaction(runs.at(-1)?.at(-1) ?? noTransaction);
    let unansweredRuns = runs.length;
    // Each member has its own lane in the writer's queue, so members and clients are served round-robin.
    const user = `member ${Buffer.from(databaseId).toString('hex')}`;
    let failure: QuorateError | undefined;
    const fail = (error: QuorateError) => {
      if (failure === undefined) {
        failure = error;
        const { pendingStart } = this.#resolverFunctions;
        this.#hasRefused ||= isContentError(error);
        const shouldRetry = pendingStart !== undefined || (combinesRecords && isContentError(error));
        // Repeating the request is safe, because records that are already merged are skipped.
        void (shouldRetry
          ? Promise.resolve(pendingStart).then(() =>
              this.#mergeAgain(request, call, { combinesRecords: combinesRecords && pendingStart !== undefined }),
            )
          : call.fail(error));
      }
    };
    const succeed = () => {
      unansweredRuns -= 1;
      if (unansweredRuns === 0 && failure === undefined) {
        call.succeed(last);
      }
    };
    for (const runRecords of runs) {
      const run: PendingTransaction['run'] = (connection, next) => {
        if (failure !== undefined) {
          throw failure;
        }
        if (runRecords === runs[0]) {
          this.#requireContinuesLastMerged(connection, request, runs.flat());
        }
        this.#resolverFunctions.beginTransaction();
        // The counter orders times within a millisecond, so `maxCounter` makes this the end of the current one.
        const now = { timeMs: Math.floor(runtime.clock.nowMs()), timeCounter: maxCounter };
        return mergeRecords(connection, this.#mergerOf(connection), {
          databaseId,
          records: runRecords,
          scope,
          now,
          nextRecord: next,
          mayRollBackBatch: !this.#hasRefused,
          // The records are written to both SQLite and the log. Without room for both, each failed attempt would fill the disk for a while.
          checkDiskSpace: () => freeSpace.requireSpace(2 * request.records.length),
        });
      };
      this.#enqueue({ run, user, foreignKeys: true, succeed, fail });
    }
    if (runs.length === 0) {
      call.succeed(last);
    }
  }

  /** Refuses records that do not continue the last merged transaction. Two copies of a member may send from the same point at once. */
  #requireContinuesLastMerged(
    connection: PrimaryConnection,
    { databaseId, after }: MergeRequest,
    records: readonly MemberRecord[],
  ): void {
    this.#useConnection(connection);
    this.#positions ??= new MergePositions(connection.mergeConnection.db);
    if (after !== undefined && !continuesMerged(this.#positions.lastMergedOf(databaseId), after, records)) {
      throw new QuorateError('UNAVAILABLE', 'the hub has merged other transactions of this member meanwhile', {
        hint: 'The member will try again automatically.',
      });
    }
  }

  #mergeAgain(request: MergeRequest, call: PendingCall, options: { readonly combinesRecords: boolean }): void {
    try {
      if (this.#isClosed) {
        throw steppedDown();
      }
      this.merge(request, call, options);
    } catch (error) {
      call.fail(asQuorateError(error));
    }
  }

  /**
   * Applies the changes of the hub to this database.
   * @param rest what remains of a round that needs several transactions
   */
  pullChanges(hub: HubLocation, call: PendingCall, rest?: ApplyContinuation): void {
    if (this.#hasLeftMultiPrimary) {
      return call.fail(steppedDown());
    }
    const { freeSpace, runtime } = this.#options.services;
    let report: ApplyResult | undefined;
    const run: PendingTransaction['run'] = (connection, _next, { isFirst }) => {
      freeSpace.requireSpace();
      connection.beginClient({ mayUndoBatch: isFirst });
      const records: HubReplica['records'] = (...range) => readLogRange(runtime.files, hub.logDirectory, ...range);
      report = this.#applierOf(connection, hub).apply({ ...hub, records }, rest);
      return connection.endClient();
    };
    const succeed = () => {
      const { continuation, ...done } = report as ApplyResult;
      // With `yieldsDuringCopy`, a long copy returns once its progress is stored, and the caller's next pull continues it.
      if (continuation !== undefined && !(hub.yieldsDuringCopy && done.progress !== undefined)) {
        return this.pullChanges(hub, call, continuation);
      }
      call.succeed(done);
    };
    const fail = (error: QuorateError) => {
      const isTooLarge =
        hub.isPublicationOrCollection && !hub.splitsTransactions && error.code === 'TRANSACTION_TOO_LARGE';
      void (isTooLarge ? this.pullChanges({ ...hub, splitsTransactions: true }, call, rest) : call.fail(error));
    };
    try {
      this.#enqueue({ run, foreignKeys: false, succeed, fail });
    } catch (error) {
      // A continuation is queued while a batch is answered. A refusal that was thrown there would leave the rest of it without answers.
      call.fail(asQuorateError(error));
    }
  }

  /** Removes the tables and positions of multi-primary replication, so that this becomes an ordinary database. */
  endMultiPrimary(call: PendingCall): void {
    // Refuse later calls of `pullChanges`, which would create the removed tables again.
    this.#hasLeftMultiPrimary = true;
    const run = (connection: PrimaryConnection) => {
      connection.beginClient();
      removeMultiPrimaryState(connection.mergeConnection);
      return connection.endClient();
    };
    const succeed = () => call.succeed(undefined);
    const fail = (error: QuorateError) => {
      this.#hasLeftMultiPrimary = false;
      call.fail(error);
    };
    this.#enqueue({ run, foreignKeys: false, succeed, fail });
  }

  /**
   * On a member: stores whether the hub may have committed a forwarded transaction with this idempotency key. While it may, a local
   * transaction with the key has no effect.
   */
  markForwardedKey(key: string, { mayCommit }: { readonly mayCommit: boolean }, call: PendingCall): void {
    const run: PendingTransaction['run'] = (connection, { timeMs }) => {
      connection.beginClient();
      // The time 0 marks the key as expired, so that it can be used again.
      return connection.endClient({ key, txId: 0, term: 0, timeMs: mayCommit ? timeMs : 0 });
    };
    const succeed = () => call.succeed(undefined);
    this.#enqueue({ run, foreignKeys: true, succeed, fail: (error) => call.fail(error) });
  }

  #enqueue(pending: Pick<PendingTransaction, 'run' | 'user' | 'foreignKeys' | 'succeed' | 'fail'>): void {
    this.#options.enqueue({ statements: [], bigint: false, acks: this.#options.acks(), ...pending });
  }

  #mergerOf(connection: PrimaryConnection): RecordMerger {
    this.#useConnection(connection);
    this.#merger ??= new RecordMerger(
      connection.mergeConnection,
      this.#options.history,
      this.#resolverFunctions.resolve,
    );
    return this.#merger;
  }

  #applierOf(connection: PrimaryConnection, { openingId, source }: HubLocation): HubChangeApplier {
    this.#useConnection(connection);
    const name = source?.name ?? '';
    const cached = this.#appliers.get(name);
    if (cached?.opening === openingId) {
      return cached.applier;
    }
    cached?.applier[Symbol.dispose]();
    const applier = new HubChangeApplier(connection.mergeConnection, this.#options.history, this.#options.databaseId);
    this.#appliers.set(name, { opening: openingId, applier });
    return applier;
  }

  #useConnection(connection: PrimaryConnection): void {
    if (this.#connection !== connection) {
      this.#dropConnectionState();
      this.#connection = connection;
    }
  }

  close(): void {
    this.#isClosed = true;
    this.#resolverFunctions[Symbol.dispose]();
    this.#dropConnectionState();
  }

  #dropConnectionState(): void {
    for (const { applier } of this.#appliers.values()) {
      applier[Symbol.dispose]();
    }
    this.#appliers.clear();
    this.#merger = undefined;
    this.#positions = undefined;
  }
}

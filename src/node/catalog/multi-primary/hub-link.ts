/** The node of a multi-primary member also has an ordinary replica of the hub, from which the member pulls changed rows. */
import type { ReplicationLimits } from '../../../config/interface.ts';
import type { Database, LocalRecords, Position, PullReport } from '../../../database/interface.ts';
import { errorCodes, QuorateError } from '../../../errors/interface.ts';
import { decodeRecord } from '../../../log/interface.ts';
import { laterPosition } from '../../../position/interface.ts';
import { isInContactWithUpstream } from '../../../replication/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import {
  isForkedMemberError,
  isSameTransaction,
  type MergedTransaction,
  noTransaction,
} from '../../../sqlite/interface.ts';
import { CoalescingTask } from '../../basics/tasks/coalescing-task.ts';
import type { OtherDatabase } from '../services/node-services.ts';
import type { HubConnection } from './hub-connection.ts';
import type { HubNodes } from './hub-nodes.ts';
import type { HubSharing } from './hub-sharing.ts';
import type { MemberPush } from './merge-into.ts';
import { PendingCount } from './pending-count.ts';
import { SeenPositions } from './seen-positions.ts';

/**
 * Minimum time between two pushes, and between two pulls, in milliseconds. Each has a fixed cost, which the pause spreads over more rows.
 */
const minIntervalMs = 10;

/** Size of the records that are pushed at once, in bytes; a larger record is pushed alone. */
const maxPushBytes = 1024 * 1024;

/** Interval of the check whether the hub's replica was reopened or its upstream node is gone, in milliseconds. */
const checkIntervalMs = 2_000;

/** The name under which this link keeps the log of the hub's replica from being pruned. */
const retentionName = 'multi-primary';

const zeroPosition: Position = { txId: 0, term: 0 };

export interface HubLinkOptions {
  readonly database: Pick<Database, 'databaseId' | 'merging' | 'positions' | 'source'>;
  readonly hubName: string;
  /** The replica of the hub on this node. */
  readonly hub: () => OtherDatabase | undefined;
  /** Keeps the addresses of the nodes of the hub's group. */
  readonly nodes: Pick<HubNodes, 'check' | 'changed'>;
  /** Gives the other nodes of the member's group a replica of the hub. */
  readonly sharing: Pick<HubSharing, 'check'>;
  readonly connection: Pick<HubConnection, 'push' | typeof Symbol.dispose>;
  readonly runtime: Runtime;
  readonly limits: Pick<ReplicationLimits, 'backoffInitialMs' | 'backoffMaxMs' | 'refusedRetryMs'>;
}

export interface MemberStatus {
  /** `refused`: the hub does not accept writes of this member until an administrator acts. */
  readonly state: 'connected' | 'unreachable' | 'refused';
  /** Why writes cannot be pushed, or rows of the hub cannot be pulled. */
  readonly error: QuorateError | undefined;
  /** Transactions of clients that the hub has not merged. */
  readonly pendingTransactions: number;
  /** Time of the oldest of them in milliseconds since 1970; 0 if there are none. */
  readonly pendingSinceMs: number;
  /** Transaction of the hub up to which this member has pulled its rows. */
  readonly takenTxId: number;
  /** Transaction of this member up to which the hub has all writes of clients. */
  readonly mergedTxId: number;
}

/**
 * Keeps a member in sync with its hub, with three background tasks. One pushes the transactions of the member's clients from its log to the
 * hub. One pulls changed rows from the replica of the hub on this node (`Merging.pullChanges`). One periodically checks the addresses of
 * the hub and wakes the other two.
 *
 * Sending each transaction once is not enough: the hub can lose merged transactions in a failover, and a member can be restored from an old
 * copy or run twice. So every push names the transaction that the member believes was merged last, and the hub answers with the real one.
 * If the hub is behind, the member sends again from there. If the hub names a transaction that this member never had, two copies of the
 * member have forked. The link then stops exchanging rows and refuses new writes with DIVERGED, instead of silently skipping writes (I6).
 */
export class HubLink implements AsyncDisposable {
  readonly #options: HubLinkOptions;
  readonly #pushTask: CoalescingTask;
  readonly #pullTask: CoalescingTask;
  readonly #checkTask: CoalescingTask;
  readonly #unsubscribe: () => void;
  /** The replica whose changes wake this link. */
  #subscription: { readonly hub: Database; readonly unsubscribe: () => void } | undefined;
  #lastPull: PullReport | undefined;
  /** The last transaction of this member that the hub has merged, according to the hub's last answer. */
  #lastMerged = noTransaction;
  /** For a subscriber: its last merged transaction according to the local replica of the publication. */
  #mergedInPublication = noTransaction;
  /** The position in the member's log after which the next push reads. Earlier transactions are merged or need not be pushed. */
  #pushCursor = zeroPosition;
  /** Whether to ask the hub for its position even without records to push, because it may have lost merged transactions in a failover. */
  #mustQueryHub = true;
  /** Set once the hub has named a transaction of another copy of this member. From then on, no writes are pushed. */
  #forkError: QuorateError | undefined;
  /**
   * After a fork: `found` once `#pushCursor` is the last transaction that both copies have, `counted` once the pending transactions were
   * counted from there.
   */
  #forkPoint: 'unknown' | 'found' | 'counted' = 'unknown';
  /**
   * How often the hub's replica had rejoined its upstream at the last pull, by being rewound or copied again. That can discard transactions
   * whose rows were already pulled.
   */
  #rejoinsAtLastPull: number;
  /** The transactions that the current push carries. */
  #pushing: Pick<LocalRecords, 'count' | 'end'> | undefined;
  /** The end of the member's log after the last pull, which only clients extend. Undefined while a pull may write. */
  #tipAfterPull: number | undefined;
  readonly #pendingCount: PendingCount;
  readonly #seenPositions: SeenPositions;

  constructor(options: HubLinkOptions) {
    const { runtime, limits, database } = options;
    this.#options = options;
    this.#rejoinsAtLastPull = options.hub()?.rejoinCount ?? 0;
    this.#pendingCount = new PendingCount(database);
    this.#seenPositions = new SeenPositions(database);
    this.#pushTask = new CoalescingTask({
      runtime,
      minIntervalMs: minIntervalMs,
      ...limits,
      run: (signal) => this.#push(signal),
    });
    this.#pullTask = new CoalescingTask({
      runtime,
      minIntervalMs: minIntervalMs,
      ...limits,
      run: () => this.#pullUnlessForked(),
    });
    // `source` reports new records of the log. The push reads them later, so they need not be kept in memory (`readsAtOnce`).
    this.#unsubscribe = database.source.subscribe(() => this.#pushTask.wake(), { readsAtOnce: false });
    this.#checkTask = new CoalescingTask({
      runtime,
      minIntervalMs: checkIntervalMs,
      ...limits,
      run: (signal) => this.#runPeriodicCheck(signal),
    });
    this.#checkTask.wake();
    this.#pullTask.wake();
    this.#pushTask.wake();
  }

  status(): MemberStatus {
    const error = this.#forkError ?? this.#pushTask.error;
    const isRefused = error !== undefined && errorCodes[error.code].retry === undefined;
    const isConnected = error === undefined && this.#isHubReachable;
    return {
      state: isRefused ? 'refused' : isConnected ? 'connected' : 'unreachable',
      error: error ?? this.#pullTask.error,
      pendingTransactions: Math.max(this.#pendingCount.transactions, error ? 0 : this.#transactionsUnderWay),
      pendingSinceMs: this.#pendingCount.oldestAtMs,
      takenTxId: this.#lastPull?.hub.txId ?? 0,
      mergedTxId: this.#pushCursor.txId,
    };
  }

  /**
   * Refuses a write that would never reach the hub, because this member has diverged or was removed.
   * @throws QuorateError DIVERGED, PERMISSION_DENIED
   */
  async requireMergeable(): Promise<void> {
    const hub = this.#options.hub()?.openDatabase;
    if (this.#lastPull === undefined && this.#forkError === undefined && hub !== undefined) {
      // After a restart, a write can come before the first pull has found the fork again.
      this.#forkError ??= await this.#findForkInReplica(hub);
    }
    const { error: pushError } = this.#pushTask;
    const { error: pullError } = this.#pullTask;
    const error =
      this.#forkError ??
      (pullError?.code === 'DIVERGED' ? pullError : undefined) ??
      (pushError?.details?.['isRemoved'] === true ? pushError : undefined);
    if (error !== undefined) {
      throw new QuorateError(error.code, `this member accepts no writes: ${error.message}`, { hint: error.hint });
    }
  }

  /**
   * The transactions of the current push, and those that wait for the next. The log is counted only after a push has failed, so this omits
   * waiting transactions that lie between the records of pulls.
   */
  get #transactionsUnderWay(): number {
    const { tip } = this.#options.database.positions();
    const { count = 0, end = this.#pushCursor } = this.#pushing ?? {};
    return count + Math.max(0, tip - Math.max(end.txId, this.#tipAfterPull ?? tip));
  }

  /** Whether the replica follows the hub now, or has replaced it. */
  get #isHubReachable(): boolean {
    const { openDatabase, replicatorStatus } = this.#options.hub() ?? {};
    return (
      (replicatorStatus !== undefined && isInContactWithUpstream(replicatorStatus)) ||
      openDatabase?.settings.role === 'primary'
    );
  }

  /** @throws QuorateError UNAVAILABLE */
  #requireHub(): Database {
    const { hub, hubName } = this.#options;
    const found = hub();
    if (found?.openDatabase === undefined) {
      const state = found === undefined ? 'is missing' : 'is not open';
      throw new QuorateError('UNAVAILABLE', `${hubName}, the replica of the hub on this server, ${state}`, {
        hint:
          found === undefined
            ? `Create it as a replica of the hub: quorate database create ${hubName} --help`
            : `Check: quorate status ${hubName}`,
      });
    }
    return found.openDatabase;
  }

  async #runPeriodicCheck(signal: AbortSignal): Promise<void> {
    for (const task of [this.#checkTask, this.#pullTask, this.#pushTask]) {
      task.wake();
    }
    await this.#options.nodes.check();
    await this.#options.sharing.check();
    if (this.#forkError !== undefined) {
      // The hub cannot notice a forked copy that sends nothing, and stops reporting it unless this message is repeated.
      await this.#send(this.#requireHub(), { records: new Uint8Array(), isDiverged: true }, signal);
    }
  }

  async #push(signal: AbortSignal): Promise<void> {
    if (this.#forkError !== undefined) {
      if (this.#forkPoint === 'found') {
        this.#forkPoint = 'counted';
        this.#pendingCount.clear();
      }
      return await this.#pendingCount.update(this.#pushCursor);
    }
    const { error } = this.#pullTask;
    if (this.#lastPull === undefined && error === undefined) {
      // The first pull finds out what the hub has merged, and then wakes this task.
      return;
    }
    if (error?.code === 'DIVERGED') {
      // Push nothing: after newer changes the hub would ignore older ones, which another node of the member's group may still have.
      throw error;
    }
    try {
      await this.#pushAll(signal);
    } catch (error) {
      this.#forkError ??= isForkedMemberError(error) ? error : undefined;
      await this.#pendingCount.update(this.#pushCursor);
      throw error;
    }
  }

  async #pushAll(signal: AbortSignal): Promise<void> {
    while (!signal.aborted && this.#forkError === undefined) {
      // Fail before reading the log if the hub's replica is not open, because reading it on every retry would slow clients down.
      const hub = this.#requireHub();
      const batch = await this.#nextBatch();
      this.#pushing = batch && { count: batch.count, end: batch.end };
      if (batch === undefined && !this.#mustQueryHub) {
        return;
      }
      const { records = new Uint8Array() } = batch ?? {};
      const seen = await (batch &&
        this.#seenPositions.positionsForBatch(batch, this.#pushCursor, hub.databaseId ?? new Uint8Array()));
      await this.#movePushCursor(await this.#send(hub, { records, seen }, signal), batch);
    }
  }

  /**
   * Moves the push cursor according to the hub's answer: forward if the batch was merged, back if the hub has lost transactions.
   * @throws QuorateError DIVERGED if the hub has answered with a transaction of another copy of this member
   */
  async #movePushCursor(merged: MergedTransaction, batch: LocalRecords | undefined): Promise<void> {
    const { last = noTransaction, count = 0, end = this.#pushCursor } = batch ?? {};
    if (!isSameTransaction(merged, last)) {
      await this.#options.database.merging.requireOwnTransaction(merged);
    }
    // A hub that has lost merged transactions in a failover gets them again.
    const isBehind = laterPosition(merged, this.#lastMerged) !== merged;
    // The hub merges nothing if this member has expected another transaction.
    const isMerged = laterPosition(merged, last) === merged;
    this.#pendingCount.subtractMerged(isMerged ? count : 0);
    this.#pushCursor = isBehind ? merged : laterPosition(isMerged ? end : this.#pushCursor, merged);
    this.#lastMerged = merged;
    this.#mustQueryHub = false;
  }

  #send(
    hub: Database,
    pushed: Pick<MemberPush, 'records' | 'seen' | 'isDiverged'>,
    signal: AbortSignal,
  ): Promise<MergedTransaction> {
    const { database, connection } = this.#options;
    const { databaseId = new Uint8Array() } = database;
    return connection.push(hub, { ...pushed, databaseId, merged: this.#lastMerged }, signal);
  }

  /** The next transactions for the hub; undefined if there are none. */
  async #nextBatch(): ReturnType<Database['merging']['localRecords']> {
    const { merging } = this.#options.database;
    for (;;) {
      const batch = await merging.localRecords(this.#pushCursor, maxPushBytes);
      if (batch === undefined) {
        this.#pendingCount.clear();
        return undefined;
      }
      if (batch.records.length > 0) {
        this.#pendingCount.oldestAtMs = decodeRecord(batch.records).timeMs;
        return batch;
      }
      this.#seenPositions.skipBatch(batch, this.#pushCursor);
      this.#pushCursor = batch.end;
    }
  }

  async #pullUnlessForked(): Promise<void> {
    if (this.#forkPoint !== 'unknown') {
      return;
    }
    const hub = this.#requireHub();
    try {
      // After a fork, wait until the hub's replica has the other copy's transaction too. The pull then fails with the fork point.
      if (this.#forkError === undefined || (await this.#findForkInReplica(hub)) !== undefined) {
        await this.#pull(hub);
      }
    } catch (error) {
      if (!isForkedMemberError(error)) {
        throw error;
      }
      // `own` is the last transaction of this member that the hub had at the last pull. The error has the exact fork point, if known.
      const { own } = await this.#options.database.merging.pulledPosition(hub.databaseId ?? new Uint8Array());
      const { sharedTxId = own.txId, sharedTerm = own.term } = error.details ?? {};
      this.#pushCursor = laterPosition(this.#pushCursor, { txId: Number(sharedTxId), term: Number(sharedTerm) });
      this.#forkError = error;
      this.#forkPoint = 'found';
      this.#pushTask.retryNow();
    }
  }

  async #findForkInReplica(hub: Database): Promise<QuorateError | undefined> {
    const { merging, databaseId = new Uint8Array() } = this.#options.database;
    try {
      await merging.requireOwnTransaction(await hub.merging.lastMergedOf(databaseId));
      return undefined;
    } catch (error) {
      // The next pull reports any other failure.
      return isForkedMemberError(error) ? error : undefined;
    }
  }

  async #pull(hub: Database): Promise<void> {
    const { database } = this.#options;
    this.#subscribeTo(hub);
    const { rejoinCount = 0 } = this.#options.hub() ?? {};
    const isRewound = rejoinCount !== this.#rejoinsAtLastPull;
    const { txId, term } = hub.visiblePosition();
    // Until a replica that rejoins follows the hub again, it may still show the transactions that it discards.
    if (isRewound ? !this.#isHubReachable : txId === this.#lastPull?.hub.txId && term === this.#lastPull.hub.term) {
      return;
    }
    this.#tipAfterPull = undefined;
    const report = await database.merging.pullChanges(hub, { isRewound });
    this.#tipAfterPull = database.positions().tip;
    this.#rejoinsAtLastPull = rejoinCount;
    if (this.#lastPull === undefined) {
      const mergedInReplica = await hub.merging.lastMergedOf(database.databaseId ?? new Uint8Array());
      await database.merging.requireOwnTransaction(mergedInReplica);
      this.#pushCursor = laterPosition(this.#pushCursor, report.merged);
      this.#lastMerged = laterPosition(this.#lastMerged, mergedInReplica);
    }
    const hasNewTerm = report.hub.term !== this.#lastPull?.hub.term;
    if (hasNewTerm || isRewound || (await this.#hasLostMerges(hub))) {
      this.#mustQueryHub = true;
      this.#pushTask.wake();
    }
    this.#lastPull = report;
    // Keep the replica's log from here on, because the next pull reads it.
    hub.source.keep(retentionName, Math.max(hub.source.firstTxId(), report.hub.txId + 1));
    if (hasNewTerm) {
      // The hub's group may have changed. Learn its nodes now, because they cannot be asked for once the hub has failed.
      this.#options.nodes.changed();
      await this.#options.nodes.check().catch(() => {});
    }
  }

  /**
   * Detects for a subscriber that the hub has lost merged transactions in a failover. The publication gets no new term then, so the only
   * sign is that its merged position has moved back.
   */
  async #hasLostMerges(hub: Database): Promise<boolean> {
    // Only a subscriber has a partial replica, which is a copy of a publication.
    if (!hub.gauges.isPartial) {
      return false;
    }
    const before = this.#mergedInPublication;
    this.#mergedInPublication = await hub.merging.lastMergedOf(this.#options.database.databaseId ?? new Uint8Array());
    return laterPosition(this.#mergedInPublication, before) !== this.#mergedInPublication;
  }

  #subscribeTo(hub: Database): void {
    if (this.#subscription?.hub !== hub) {
      this.#subscription?.unsubscribe();
      // The `sink` of a replica reports each time that it has applied records.
      this.#subscription = { hub, unsubscribe: hub.sink.subscribe(() => this.#pullTask.wake()) };
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#unsubscribe();
    this.#subscription?.unsubscribe();
    await Promise.all([this.#pushTask, this.#pullTask, this.#checkTask].map((task) => task[Symbol.asyncDispose]()));
    // Release the log of the hub's replica: another node may be the member's primary now, and nothing here reads that log any more.
    this.#options.hub()?.openDatabase?.source.keep(retentionName, undefined);
    this.#options.connection[Symbol.dispose]();
  }
}

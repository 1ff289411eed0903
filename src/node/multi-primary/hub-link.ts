import type { ReplicationLimits } from '../../config/interface.ts';
import type { Database, LocalRecords, Position, TakeReport } from '../../database/interface.ts';
import { errorCodes, QuorateError } from '../../errors/interface.ts';
import { decodeRecord } from '../../log/interface.ts';
import { laterPosition } from '../../position/interface.ts';
import { hasContact } from '../../replication/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import { isOtherCopy, isSameTransaction, type MergedTransaction, noTransaction } from '../../sqlite/interface.ts';
import type { OtherDatabase } from '../node-services.ts';
import type { HubConnection } from './hub-connection.ts';
import type { HubNodes } from './hub-nodes.ts';
import type { HubSharing } from './hub-sharing.ts';
import type { Pushed } from './merge-into.ts';
import { PendingCount } from './pending-count.ts';
import { SeenPositions } from './seen-positions.ts';
import { WokenTask } from './woken-task.ts';

/** Minimum time between two pushes, and between taking the hub's rows twice, in milliseconds: each has a fixed cost. */
const pauseMs = 10;

/** Size of the records that are pushed at once, in bytes; a larger record is pushed alone. */
const pushBytes = 1024 * 1024;

/** How often to look whether the replica of the hub was opened again, and whether its node is gone, in milliseconds. */
const checkIntervalMs = 2_000;

/** Name of this reader of the log of the hub's replica. */
const readerName = 'multi-primary';

const nothing: Position = { txId: 0, term: 0 };

export interface MemberLinkOptions {
  readonly database: Pick<Database, 'databaseId' | 'merging' | 'positions' | 'source'>;
  readonly hubName: string;
  /** The replica of the hub on this node. */
  readonly hub: () => OtherDatabase | undefined;
  readonly nodes: Pick<HubNodes, 'check' | 'changed'>;
  readonly sharing: Pick<HubSharing, 'check'>;
  readonly connection: Pick<HubConnection, 'push' | typeof Symbol.dispose>;
  readonly runtime: Runtime;
  readonly limits: Pick<ReplicationLimits, 'backoffInitialMs' | 'backoffMaxMs' | 'refusedRetryMs'>;
}

export interface MemberStatus {
  /** `refused`: the hub does not accept writes of this member until an administrator acts. */
  readonly state: 'connected' | 'unreachable' | 'refused';
  /** Why writes cannot be pushed, or rows of the hub cannot be taken. */
  readonly error: QuorateError | undefined;
  /** Transactions of clients that the hub has not merged. */
  readonly pendingTransactions: number;
  /** Time of the oldest of them in milliseconds since 1970; 0 if there are none. */
  readonly pendingSinceMs: number;
  /** Transaction of the hub up to which this member has taken its rows. */
  readonly takenTxId: number;
  /** Transaction of this member up to which the hub has all writes of clients. */
  readonly mergedTxId: number;
}

/** Keeps a member in sync with its hub: pushes the writes of its clients, and takes the rows that changed on the hub. */
export class HubLink implements AsyncDisposable {
  readonly #options: MemberLinkOptions;
  readonly #pushing: WokenTask;
  readonly #taking: WokenTask;
  readonly #checking: WokenTask;
  readonly #unsubscribe: () => void;
  /** The replica whose changes wake this link. */
  #followed: { readonly hub: Database; readonly leave: () => void } | undefined;
  #taken: TakeReport | undefined;
  /** Last transaction that the hub has merged, as it has answered. */
  #merged = noTransaction;
  /** The same as the copy of a publication shows it. */
  #shown = noTransaction;
  /** Up to here, transactions are merged or need not be pushed. */
  #read = nothing;
  /** Whether the hub may have lost merged transactions in a failover. */
  #mustAsk = true;
  /** Set once the hub has shown a transaction of another copy of this member. From then on, nothing is exchanged. */
  #otherCopy: QuorateError | undefined;
  /** After that: whether `#read` is the last transaction that both copies have, and whether the pending ones were counted from there. */
  #fork: 'unknown' | 'found' | 'counted' = 'unknown';
  /** The number of rejoins of the hub's replica when its rows were last taken. */
  #rejoins: number;
  readonly #pending: PendingCount;
  readonly #seen: SeenPositions;

  constructor(options: MemberLinkOptions) {
    const { runtime, limits, database } = options;
    this.#options = options;
    this.#rejoins = options.hub()?.rejoins ?? 0;
    this.#pending = new PendingCount(database);
    this.#seen = new SeenPositions(database);
    this.#pushing = new WokenTask({ runtime, pauseMs, ...limits, run: (signal) => this.#push(signal) });
    this.#taking = new WokenTask({ runtime, pauseMs, ...limits, run: () => this.#takeUnlessCopy() });
    this.#unsubscribe = database.source.subscribe(() => this.#pushing.wake(), false);
    this.#checking = new WokenTask({
      runtime,
      pauseMs: checkIntervalMs,
      ...limits,
      run: (signal) => this.#check(signal),
    });
    this.#checking.wake();
    this.#taking.wake();
    this.#pushing.wake();
  }

  status(): MemberStatus {
    const error = this.#otherCopy ?? this.#pushing.error;
    const isRefused = error !== undefined && errorCodes[error.code].retry === undefined;
    const isConnected = error === undefined && this.#isReached;
    return {
      state: isRefused ? 'refused' : isConnected ? 'connected' : 'unreachable',
      error: error ?? this.#taking.error,
      pendingTransactions: this.#pending.transactions,
      pendingSinceMs: this.#pending.sinceMs,
      takenTxId: this.#taken?.hub.txId ?? 0,
      mergedTxId: this.#read.txId,
    };
  }

  /** Whether the replica follows the hub now, or has replaced it. */
  get #isReached(): boolean {
    const { opened, replicatorStatus } = this.#options.hub() ?? {};
    return (replicatorStatus !== undefined && hasContact(replicatorStatus)) || opened?.settings.role === 'primary';
  }

  /** @throws QuorateError UNAVAILABLE */
  #requireHub(): Database {
    const { hub, hubName } = this.#options;
    const found = hub();
    if (found?.opened === undefined) {
      const state = found === undefined ? 'is missing' : 'is not open';
      throw new QuorateError('UNAVAILABLE', `${hubName}, the replica of the hub on this server, ${state}`, {
        hint:
          found === undefined
            ? `Create it as a replica of the hub: quorate database create ${hubName} --help`
            : `Check: quorate status ${hubName}`,
      });
    }
    return found.opened;
  }

  async #check(signal: AbortSignal): Promise<void> {
    for (const task of [this.#checking, this.#taking, this.#pushing]) {
      task.wake();
    }
    await this.#options.nodes.check();
    await this.#options.sharing.check();
    if (this.#otherCopy !== undefined) {
      // The hub cannot notice a copy that sends nothing, and forgets it without these reports.
      await this.#send(this.#requireHub(), { records: new Uint8Array(), isDiverged: true }, signal);
    }
  }

  async #push(signal: AbortSignal): Promise<void> {
    if (this.#otherCopy !== undefined) {
      if (this.#fork === 'found') {
        this.#fork = 'counted';
        this.#pending.clear();
      }
      return await this.#pending.update(this.#read);
    }
    const { error } = this.#taking;
    if (this.#taken === undefined && error === undefined) {
      // The first round of taking finds out what the hub has merged, and then wakes this task.
      return;
    }
    if (error?.code === 'DIVERGED') {
      // The hub would ignore older changes, which another node of the group may still have.
      throw error;
    }
    try {
      await this.#pushAll(signal);
    } catch (error) {
      this.#otherCopy ??= isOtherCopy(error) ? error : undefined;
      await this.#pending.update(this.#read);
      throw error;
    }
  }

  async #pushAll(signal: AbortSignal): Promise<void> {
    while (!signal.aborted && this.#otherCopy === undefined) {
      // Without the hub, reading the log again and again would slow clients down.
      const hub = this.#requireHub();
      const batch = await this.#nextBatch();
      if (batch === undefined && !this.#mustAsk) {
        return;
      }
      const { records = new Uint8Array() } = batch ?? {};
      const seen = await (batch && this.#seen.of(batch, this.#read, hub.databaseId ?? new Uint8Array()));
      await this.#continueAfter(await this.#send(hub, { records, seen }, signal), batch);
    }
  }

  /** @throws QuorateError DIVERGED if the hub has answered with a transaction of another copy of this member */
  async #continueAfter(merged: MergedTransaction, batch: LocalRecords | undefined): Promise<void> {
    const { last = noTransaction, count = 0, end = this.#read } = batch ?? {};
    if (!isSameTransaction(merged, last)) {
      await this.#options.database.merging.requireOwn(merged);
    }
    // A hub that has lost merged transactions in a failover gets them again.
    const isBehind = laterPosition(merged, this.#merged) !== merged;
    // The hub merges nothing if this member has expected another transaction.
    const isMerged = laterPosition(merged, last) === merged;
    this.#pending.merged(isMerged ? count : 0);
    this.#read = isBehind ? merged : laterPosition(isMerged ? end : this.#read, merged);
    this.#merged = merged;
    this.#mustAsk = false;
  }

  #send(
    hub: Database,
    pushed: Pick<Pushed, 'records' | 'seen' | 'isDiverged'>,
    signal: AbortSignal,
  ): Promise<MergedTransaction> {
    const { database, connection } = this.#options;
    const { databaseId = new Uint8Array() } = database;
    return connection.push(hub, { ...pushed, databaseId, merged: this.#merged }, signal);
  }

  /** The next transactions for the hub; undefined if there are none. */
  async #nextBatch(): ReturnType<Database['merging']['localRecords']> {
    const { merging } = this.#options.database;
    for (;;) {
      const batch = await merging.localRecords(this.#read, pushBytes);
      if (batch === undefined) {
        this.#pending.clear();
        return undefined;
      }
      if (batch.records.length > 0) {
        this.#pending.sinceMs = decodeRecord(batch.records).timeMs;
        return batch;
      }
      this.#seen.pass(batch, this.#read);
      this.#read = batch.end;
    }
  }

  async #takeUnlessCopy(): Promise<void> {
    if (this.#fork !== 'unknown') {
      return;
    }
    const hub = this.#requireHub();
    try {
      // If the hub has answered with a transaction of another copy, its replica shows later where both have parted.
      if (this.#otherCopy === undefined || (await this.#showsOtherCopy(hub))) {
        await this.#take(hub);
      }
    } catch (error) {
      if (!isOtherCopy(error)) {
        throw error;
      }
      const { own } = await this.#options.database.merging.taken(hub.databaseId ?? new Uint8Array());
      const { sharedTxId = own.txId, sharedTerm = own.term } = error.details ?? {};
      this.#read = laterPosition(this.#read, { txId: Number(sharedTxId), term: Number(sharedTerm) });
      this.#otherCopy = error;
      this.#fork = 'found';
      this.#pushing.retry();
    }
  }

  async #showsOtherCopy(hub: Database): Promise<boolean> {
    const { merging, databaseId = new Uint8Array() } = this.#options.database;
    return await merging.requireOwn(await hub.merging.merged(databaseId)).then(() => false, isOtherCopy);
  }

  async #take(hub: Database): Promise<void> {
    const { database } = this.#options;
    this.#follow(hub);
    const { rejoins = 0 } = this.#options.hub() ?? {};
    const isRewound = rejoins !== this.#rejoins;
    const { txId, term } = hub.shownPosition();
    // Until a replica that rejoins follows the hub again, it may still show the transactions that it discards.
    if (isRewound ? !this.#isReached : txId === this.#taken?.hub.txId && term === this.#taken.hub.term) {
      return;
    }
    const report = await database.merging.take(hub, { isRewound });
    this.#rejoins = rejoins;
    if (this.#taken === undefined) {
      const shown = await hub.merging.merged(database.databaseId ?? new Uint8Array());
      await database.merging.requireOwn(shown);
      this.#read = laterPosition(this.#read, report.merged);
      this.#merged = laterPosition(this.#merged, shown);
    }
    const hasNewTerm = report.hub.term !== this.#taken?.hub.term;
    if (hasNewTerm || isRewound || (await this.#hasLost(hub))) {
      this.#mustAsk = true;
      this.#pushing.wake();
    }
    this.#taken = report;
    // The next round reads its log from there.
    hub.source.keep(readerName, Math.max(hub.source.firstTxId(), report.hub.txId + 1));
    if (hasNewTerm) {
      // The hub may fail soon, so its other nodes must be known.
      this.#options.nodes.changed();
      await this.#options.nodes.check().catch(() => {});
    }
  }

  /** A hub can lose merged transactions in a failover. Then its publication has no new term, but an older position. */
  async #hasLost(hub: Database): Promise<boolean> {
    if (!hub.gauges.isPartial) {
      return false;
    }
    const before = this.#shown;
    this.#shown = await hub.merging.merged(this.#options.database.databaseId ?? new Uint8Array());
    return laterPosition(this.#shown, before) !== this.#shown;
  }

  #follow(hub: Database): void {
    if (this.#followed?.hub !== hub) {
      this.#followed?.leave();
      this.#followed = { hub, leave: hub.sink.subscribe(() => this.#taking.wake()) };
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#unsubscribe();
    this.#followed?.leave();
    await Promise.all([this.#pushing, this.#taking, this.#checking].map((task) => task[Symbol.asyncDispose]()));
    // Another node may be the primary now. Here, nothing reads the log of the hub's replica any more.
    this.#options.hub()?.opened?.source.keep(readerName, undefined);
    this.#options.connection[Symbol.dispose]();
  }
}

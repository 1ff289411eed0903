import { isDeepStrictEqual } from 'node:util';
import type { ReplicationLimits } from '../config/interface.ts';
import type { Feeds, RepairPoint, ReplicationSink, SnapshotInbox, Upstream } from '../database/interface.ts';
import { asQuorateError, type ErrorCode, errorCodes, QuorateError } from '../errors/interface.ts';
import type { IndirectReplica, NodeVersions } from '../proto/interface.ts';
import { type Backoff, createBackoff, type Runtime, Schedule, type Slots } from '../runtime/interface.ts';
import type { ConnectionSecurity } from '../tls/interface.ts';
import type { TokenSource } from './grpc-transport.ts';
import { type LagMeter, newLagMeter } from './lag-meter.ts';
import type { RefreshTransfer } from './refresh-transfer.ts';
import type { ReplicaIdentity } from './replica-session.ts';
import { Seeding } from './seeding.ts';
import { type OpenSession, openLocalSession, openWriterThreadSession, type SessionListener } from './session-feed.ts';
import type {
  CoalescedStream,
  ReplicationTransport,
  ReplicatorState,
  ReplicatorStatus,
  SnapshotTransport,
  StreamSharing,
  UpstreamChangeWaiter,
} from './types.ts';

export interface ReplicatorOptions {
  /** The local database, which receives the records. */
  readonly sink: ReplicationSink;
  readonly upstream: Upstream;
  readonly transport: ReplicationTransport;
  /** Runs sessions on the writer's thread, without `sink` and `transport`. Default: they run on this thread. */
  readonly feeds?: Feeds | undefined;
  /** Tokens for sessions on the writer's thread; required with `feeds`. */
  readonly tokens?: TokenSource | undefined;
  /** TLS settings of those sessions. */
  readonly security?: ConnectionSecurity | undefined;
  readonly runtime: Runtime;
  readonly limits: ReplicationLimits;
  readonly identity: ReplicaIdentity;
  /** For copying snapshots; without it, the replica can only follow the log. */
  readonly snapshots?: SnapshotOptions | undefined;
  /** Whether a snapshot that an administrator has requested may have a lower term than the log. Default: false */
  readonly mayLowerTerm?: boolean | undefined;
  /** Adds details to the error of a replica whose history is not that of its upstream, such as the fork point. */
  readonly explainDivergence?: ((error: QuorateError) => Promise<QuorateError>) | undefined;
  /** Called with the replica ids of the upstream and of its upstreams; with none when it cannot be reached. */
  readonly onUpstreamPath?: ((path: readonly string[], versions?: NodeVersions) => void) | undefined;
  /** Waits for changes without a stream while the upstream has closed its idle database. */
  readonly changes?: UpstreamChangeWaiter | undefined;
  /** Shares connections and heartbeats with other replicas of the same upstream node. Without it, the replica has its own. */
  readonly sharing?: StreamSharing | undefined;
  /**
   * Whether no other replica has reported the same failure lately. All replicas of an upstream lose their connections together, and only
   * the first should log a warning. Default: always true.
   */
  readonly isNewReason?: ((reason: string) => boolean) | undefined;
  /** Whether the replica had everything when it was closed, so that it begins by waiting for changes without a stream. Default: false */
  readonly isCurrent?: boolean | undefined;
  /** Whether the replica's acknowledgements counted when it was closed. Default: false */
  readonly wasSync?: boolean | undefined;
  /** Highest kind of log operation that this replica and its own replicas can apply. Default: that of this version. */
  readonly latestOperation?: (() => number) | undefined;
  /**
   * The replicas of this replica that have another or an unknown version of SQLite. Call `reportIndirectReplicas` when they may have
   * changed.
   */
  readonly indirectReplicas?: (() => readonly IndirectReplica[]) | undefined;
  /**
   * Takes part in repairs, in which an administrator declares the content of one copy right and the others copy it. Without this, the
   * replica is treated like one of an earlier version when its upstream was repaired.
   */
  readonly repairs?: RepairOptions | undefined;
  /** Only for the refresh of a replica with a schedule. */
  readonly refresh?: RefreshOptions | undefined;
}

interface SnapshotOptions {
  readonly inbox: SnapshotInbox;
  readonly transport: SnapshotTransport;
  /** Whether the replica also copies the log before a snapshot, because it may become primary. */
  readonly withHistory?: boolean | undefined;
  /** Limits how many replicas of this node copy a snapshot at the same time. */
  readonly copySlots?: Slots | undefined;
}

interface RepairOptions {
  /** The generation of the last repair that the replica has or waits for; 0 for none. */
  readonly generation: () => number;
  /** Called when the upstream has a later repair. From then on, the replica must accept only a snapshot. */
  readonly onRequired: (repair: Omit<RepairPoint, 'txId'>) => void;
  /** Called when a snapshot was installed. */
  readonly onInstalled: () => void;
}

interface RefreshOptions {
  readonly transfer: RefreshTransfer;
  /** Called when streaming starts, with the time at which the session was opened and the upstream's last committed transaction. */
  readonly onStreaming: (sinceMs: number, commitTxId: number) => void;
  /** Called when an attempt has failed. */
  readonly onFailure: (error: QuorateError) => void;
}

/** States that need no attention, whatever their reason. */
const expectedStates: ReadonlySet<ReplicatorState> = new Set(['stopped', 'snapshot-needed', 'copying']);

/**
 * Keeps a replica connected to its upstream, reconnecting with backoff until it is stopped. It copies a snapshot when the log is not
 * enough, and waits without a stream while the upstream has closed its idle database.
 */
export class Replicator implements AsyncDisposable {
  readonly #options: ReplicatorOptions;
  readonly #schedule: Schedule;
  readonly #backoff: Backoff;
  /** Delay between snapshots that were already too old when they were complete. */
  readonly #snapshotBackoff: Backoff;
  #runLoop: Promise<void> | undefined;
  readonly #firstAttemptSettled = Promise.withResolvers<void>();
  #session: OpenSession | undefined;
  #seeding: Seeding | undefined;
  #state: ReplicatorState = 'stopped';
  #reason = '';
  #retries = 0;
  #lastError: ReplicatorStatus['lastError'];
  #lag: LagMeter;
  /** When the current session was opened, by the wall clock. */
  #openedAtMs = 0;
  /** The indirect replicas that the upstream knows from the last session. */
  #reportedIndirectReplicas: readonly IndirectReplica[];
  /** Aborted to end the current session or wait, and to connect again at once. */
  #reconnect = new AbortController();
  /** Defined while the replica shares its connection and its heartbeats with others. */
  #sharing: StreamSharing | undefined;
  /** Whether its acknowledgements counted when its last stream ended. */
  #didAcksCount: boolean;
  /** Releases this replica's slot for reconnecting, so that the next replica can use it. */
  #releaseReconnectSlot: () => void = () => {};

  constructor(options: ReplicatorOptions) {
    this.#options = options;
    this.#didAcksCount = options.wasSync ?? false;
    this.#reportedIndirectReplicas = options.indirectReplicas?.() ?? [];
    this.#lag = newLagMeter(options.runtime.clock, options.limits);
    const { runtime, limits } = options;
    this.#schedule = new Schedule(runtime.timers);
    this.#backoff = createBackoff(runtime.random, limits.backoffInitialMs, limits.backoffMaxMs);
    this.#snapshotBackoff = createBackoff(runtime.random, limits.backoffInitialMs, limits.refusedRetryMs);
  }

  start(): void {
    this.#runLoop ??= this.#run();
  }

  /** Resolves when the replica follows its upstream for the first time, or the first attempt has failed. */
  get firstAttemptSettled(): Promise<void> {
    return this.#firstAttemptSettled.promise;
  }

  /** Resolves when the replicator has stopped. It stops by itself only after an error that an administrator must fix. */
  get ended(): Promise<void> {
    return this.#runLoop ?? Promise.resolve();
  }

  status(): ReplicatorStatus {
    const { upstream, snapshots } = this.#options;
    const { host, port, database } = upstream;
    const progress = this.#seeding?.progress;
    this.#session?.updateLag();
    return {
      state: this.#state,
      reason: this.#reason,
      upstream: `${host}:${port}/${database}`,
      ...this.#lag.report(),
      retries: this.#retries,
      snapshot: progress && { ...progress, source: snapshots?.transport.backup },
      lastError: this.#lastError,
      ...(this.#state === 'idle' && { ...this.#options.changes?.status(), isSync: this.#didAcksCount }),
    };
  }

  /** Connects again if the indirect replicas have changed, because only the first message of a session has them. */
  reportIndirectReplicas(): void {
    if (!isDeepStrictEqual(this.#options.indirectReplicas?.() ?? [], this.#reportedIndirectReplicas)) {
      this.#reconnect.abort();
      this.#session?.end();
    }
  }

  /** Whether this replica has applied everything that its upstream is known to have. */
  get isCaughtUp(): boolean {
    const { lagTransactions, receivedLagTransactions } = this.#lag;
    return this.#state === 'streaming' && lagTransactions === 0 && receivedLagTransactions === 0;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#schedule[Symbol.dispose]();
    this.#session?.end();
    await this.#runLoop;
    this.#releaseReconnectSlot();
    this.#setState('stopped', 'stopped by this node');
  }

  async #run(): Promise<void> {
    const { changes, isCurrent = false } = this.#options;
    if (isCurrent) {
      await this.#awaitChanges(changes);
    }
    while (await this.#followUntilIdle()) {
      await this.#awaitChanges(changes);
    }
  }

  /** Runs one session after the other. Returns true when the upstream has closed the database, and false when the replicator stops. */
  async #followUntilIdle(): Promise<boolean> {
    if (this.#schedule.hasEnded) {
      return false;
    }
    const { changes, sharing } = this.#options;
    using streamRegistration = sharing?.registerReplica();
    this.#sharing = streamRegistration?.isShared ? sharing : undefined;
    while (!this.#schedule.hasEnded) {
      const error = await this.#runSessionOrSeed();
      if (error.code === 'DATABASE_IDLE' && changes !== undefined) {
        this.#didAcksCount = this.#lag.upstreamPosition.counts;
        return true;
      }
      if (error.code === 'UNAVAILABLE' && this.#reconnect.signal.aborted) {
        continue;
      }
      if (this.#schedule.hasEnded || !(await this.#backOff(await this.#explainIfDiverged(error)))) {
        break;
      }
      this.#retries += 1;
    }
    return false;
  }

  async #awaitChanges(changes: UpstreamChangeWaiter | undefined): Promise<void> {
    if (!this.#schedule.hasEnded) {
      this.#setState('idle', '');
      await changes?.wait(AbortSignal.any([this.#schedule.signal, this.#reconnect.signal]));
      // As far as is known, the replica had everything until now. A new meter keeps the time without a stream from counting as lag.
      this.#lag = newLagMeter(this.#options.runtime.clock, this.#options.limits);
    }
  }

  /** Runs one session, and copies a snapshot if that is required. */
  async #runSessionOrSeed(): Promise<QuorateError> {
    const error = await this.#runSession();
    const { snapshots, refresh, repairs } = this.#options;
    if (error.code !== 'SNAPSHOT_REQUIRED' || snapshots === undefined || this.#schedule.hasEnded) {
      return error;
    }
    if (refresh === undefined) {
      this.#setState('snapshot-needed', error.message);
    } else {
      refresh.transfer.recordLogRefused(error);
    }
    try {
      const repairGeneration = error.details?.['repairGeneration'];
      if (typeof repairGeneration === 'number') {
        repairs?.onRequired({ generation: repairGeneration, isTakeover: error.details?.['isTakeover'] === true });
      }
      await this.#copySnapshot(snapshots);
      repairs?.onInstalled();
      this.#backoff.reset();
      // An installation is completed even if the replicator is stopped meanwhile.
      return this.#schedule.hasEnded ? error : await this.#runSession();
    } catch (failure) {
      const reason = asQuorateError(failure);
      const fallsBackToLog = !this.#schedule.hasEnded && refresh?.transfer.tryFallBackToLog(reason);
      return fallsBackToLog ? await this.#runSession() : reason;
    }
  }

  /** Whether an administrator has discarded the content of this replica. */
  get #wantsSnapshot(): boolean {
    return this.#options.snapshots?.inbox.isRequired === true;
  }

  get #discardsLog(): boolean {
    return this.#wantsSnapshot && this.#options.mayLowerTerm === true;
  }

  async #copySnapshot({ inbox, transport, copySlots, withHistory }: SnapshotOptions): Promise<void> {
    const { upstream, identity, runtime, sink, refresh } = this.#options;
    this.#setState(
      'copying',
      copySlots?.isFull ? `waits because ${copySlots.limit} other replicas copy a snapshot` : '',
    );
    using _slot = await copySlots?.acquire(this.#schedule.signal);
    this.#setState('copying', '');
    // `Seeding` copies and installs the snapshot. The `inbox` stores the received bytes on disk.
    this.#seeding = new Seeding({
      inbox,
      withHistory,
      database: upstream.database,
      open: (request) => transport.openSnapshot(upstream, request, this.#schedule.signal),
      signal: this.#schedule.signal,
      identity,
      runtime,
      sink,
      lag: this.#lag,
      discardsLog: this.#discardsLog,
      onInstalling: () => this.#setState('installing', ''),
      refresh: refresh?.transfer,
    });
    try {
      await this.#seeding.run();
    } finally {
      this.#seeding = undefined;
    }
  }

  /** Runs one session until it ends. */
  async #runSession(): Promise<QuorateError> {
    const { feeds, tokens, onUpstreamPath, snapshots, refresh } = this.#options;
    let hasUpstreamAnswered = false;
    const ended = Promise.withResolvers<QuorateError | undefined>();
    this.#setState('connecting', '');
    this.#openedAtMs = this.#options.runtime.clock.nowMs();
    this.#reportedIndirectReplicas = this.#options.indirectReplicas?.() ?? [];
    this.#reconnect = new AbortController();
    using heartbeats = this.#subscribeToHeartbeats();
    const options = {
      ...this.#options,
      coalesced: heartbeats?.stream,
      indirectReplicas: this.#reportedIndirectReplicas,
      lag: this.#lag,
      acceptsSnapshot: snapshots !== undefined,
      wantsSnapshot: this.#wantsSnapshot,
      discardsLog: this.#discardsLog,
      maxLogBytes: refresh?.transfer.maxLogBytes,
      awaitsChanges: this.#options.changes !== undefined,
      latestOperation: this.#options.latestOperation?.(),
      repairGeneration: this.#options.repairs?.generation(),
    };
    const listener: SessionListener = {
      onUpstreamPath: (path, versions) => {
        hasUpstreamAnswered = true;
        onUpstreamPath?.(path, versions);
      },
      onStreaming: () => this.#onStreaming(),
      onEnd: ended.resolve,
    };
    try {
      this.#session =
        feeds === undefined || tokens === undefined
          ? openLocalSession(options, listener)
          : openWriterThreadSession({ ...options, feeds, tokens }, listener);
      this.#setState('negotiating', '');
      const error = await ended.promise;
      return error ?? new QuorateError('UNAVAILABLE', 'the upstream closed the stream');
    } catch (error) {
      return asQuorateError(error);
    } finally {
      this.#releaseReconnectSlot();
      // The path of an upstream stays valid after a lost connection, but not if the upstream never answered.
      if (!hasUpstreamAnswered) {
        onUpstreamPath?.([]);
      }
    }
  }

  /** Subscribes to the coalesced heartbeats of the next session; undefined if the session gets heartbeats on its own stream. */
  #subscribeToHeartbeats(): (Disposable & { readonly stream: CoalescedStream }) | undefined {
    if (this.#sharing === undefined) {
      return undefined;
    }
    const heardAtMs = new BigInt64Array(new SharedArrayBuffer(BigInt64Array.BYTES_PER_ELEMENT));
    const subscription = this.#sharing.subscribe((txId) => {
      if (this.#state === 'streaming') {
        Atomics.store(heardAtMs, 0, BigInt(Math.floor(this.#options.runtime.clock.monotonicMs())));
        this.#lag.recordCoalescedHeartbeat(txId);
      }
    });
    const { streamId, number } = subscription;
    return { stream: { streamId, number, heardAtMs }, [Symbol.dispose]: () => subscription[Symbol.dispose]() };
  }

  #onStreaming(): void {
    this.#releaseReconnectSlot();
    this.#options.sharing?.reportStreaming();
    this.#firstAttemptSettled.resolve();
    this.#backoff.reset();
    this.#snapshotBackoff.reset();
    this.#discardPartialSnapshot().catch((error: unknown) => {
      this.#options.runtime.logger.warn({ error: String(error) }, 'cannot delete a partly received snapshot');
    });
    this.#setState('streaming', '');
    const { commitTxId, unsentBytes } = this.#lag.upstreamPosition;
    this.#options.refresh?.transfer.recordLogStarted(unsentBytes);
    this.#options.refresh?.onStreaming(this.#openedAtMs, commitTxId);
  }

  /** Removes partly received snapshots, which are no longer needed. */
  async #discardPartialSnapshot(): Promise<void> {
    await this.#options.snapshots?.inbox.discard();
  }

  async #explainIfDiverged(error: QuorateError): Promise<QuorateError> {
    const { explainDivergence } = this.#options;
    const isOtherHistory = errorCodes[error.code].replica === 'diverged' || error.code === 'STALE_TERM';
    if (!isOtherHistory || explainDivergence === undefined) {
      return error;
    }
    // If there is no explanation, the original error is used. Stopping the replicator does not wait for one.
    const stopped = Promise.withResolvers<QuorateError>();
    const stop = () => stopped.resolve(error);
    this.#schedule.signal.addEventListener('abort', stop, { once: true });
    try {
      return await Promise.race([explainDivergence(error).catch(() => error), stopped.promise]);
    } finally {
      this.#schedule.signal.removeEventListener('abort', stop);
    }
  }

  /** Stores why a session ended and waits for the next attempt; false if there is none. */
  async #backOff(error: QuorateError): Promise<boolean> {
    const { runtime } = this.#options;
    this.#firstAttemptSettled.resolve();
    const { code, message, hint } = error;
    this.#lastError = { code, message, hint: hint ?? '', atMs: runtime.clock.nowMs() };
    this.#options.refresh?.onFailure(error);
    // Transient errors have no `replica` state.
    const state = errorCodes[code].replica ?? 'backing-off';
    this.#setState(state, message);
    if (state === 'diverged') {
      return false;
    }
    const isStillRunning = await this.#schedule.pause(this.#retryDelayMs(code));
    if (isStillRunning && this.#sharing !== undefined) {
      this.#releaseReconnectSlot = await this.#sharing.acquireReconnectSlot(this.#schedule.signal);
    }
    return !this.#schedule.hasEnded;
  }

  /** A snapshot that was outdated when it arrived is replaced by a newer one, so it needs only a short delay. */
  #retryDelayMs(code: ErrorCode): number {
    const { limits, snapshots } = this.#options;
    if (code === 'SNAPSHOT_REQUIRED' && snapshots !== undefined) {
      return this.#snapshotBackoff.nextDelayMs();
    }
    // An error that maps to a replica state, such as `refused`, needs an administrator, so it is retried after a fixed cooldown.
    return errorCodes[code].replica === undefined ? this.#backoff.nextDelayMs() : limits.refusedRetryMs;
  }

  #setState(state: ReplicatorState, reason: string): void {
    if (state === this.#state && reason === this.#reason) {
      return;
    }
    this.#state = state;
    this.#reason = reason;
    const { upstream, identity, runtime, isNewReason } = this.#options;
    const isExpected = reason === '' || expectedStates.has(state);
    const isRepeated = state === 'backing-off' && isNewReason?.(reason) === false;
    const fields = {
      database: upstream.database,
      replica: identity.replicaName,
      upstream: `${upstream.host}:${upstream.port}/${upstream.database}`,
      state,
      reason,
    };
    runtime.logger[isExpected || isRepeated ? 'info' : 'warn'](fields, `replication is ${state}`);
  }
}

/** Whether a replica learns at once when its upstream has something new: over its own stream, or while the upstream is idle. */
export function isInContactWithUpstream({
  state,
  reason,
}: {
  readonly state: string;
  readonly reason: string;
}): boolean {
  return state === 'streaming' || (state === 'idle' && reason === '');
}

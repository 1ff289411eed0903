/**
 * The replica's side of the AwaitChanges stream; `waiting-replicas.ts` has the side of the upstream.
 *
 * One replication stream for each replica would keep thousands of unused databases open on both nodes. Instead, replicas that have caught
 * up register their positions on one stream for each upstream node, which tells them when to connect again.
 */
import type { ReplicationLimits } from '../../../config/interface.ts';
import { type Position, sanitizeVersions, type Upstream } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type {
  AwaitChangesRequest,
  AwaitChangesResponse,
  NodeVersions,
  WaitingReplica,
} from '../../../proto/interface.ts';
import type {
  ChannelListener,
  GrpcReplicationTransport,
  LagReport,
  MessageChannel,
  ReplicaIdentity,
  ReplicatorStatus,
} from '../../../replication/interface.ts';
import { type Backoff, createBackoff, type Runtime, Schedule, Slots } from '../../../runtime/interface.ts';
import { SharedStreams } from './shared-streams.ts';

/** Registrations within this many milliseconds are sent in one message. */
const batchMs = 5;

/** Maximum number of replicas in one message. */
const maxReplicasPerMessage = 500;

/** Milliseconds for which a repeated reason for a lost connection does not count as new; see `isNewDisconnectReason`. */
const repeatedReasonMs = 60_000;

/** Maximum number of outdated idle replicas that are opened to catch up at the same time. Requests need the other slots for opening. */
export const maxCatchUps = 3;

/** A replica that has all transactions of its upstream, as far as known. */
export interface CaughtUpReplica {
  /** Name of the database on the upstream. */
  readonly database: string;
  readonly databaseId: Uint8Array | undefined;
  readonly position: Position;
  readonly identity: ReplicaIdentity;
}

interface Registration {
  readonly replica: CaughtUpReplica;
  readonly onChanged: () => void;
  readonly onOutdated: (() => void) | undefined;
}

export interface UpstreamChangesOptions {
  readonly transport: Pick<GrpcReplicationTransport, 'openChanges'>;
  readonly runtime: Runtime;
  readonly limits: ReplicationLimits;
}

/** The AwaitChanges stream to one upstream node. After a lost connection, all waiting replicas are registered again. */
export class UpstreamChanges implements ChannelListener<AwaitChangesResponse>, Disposable {
  /** Heartbeats and reconnects of those replicas of the same upstream node that have a replication stream. */
  readonly sharedStreams: SharedStreams;
  readonly #upstream: Upstream;
  readonly #options: UpstreamChangesOptions;
  readonly #schedule: Schedule;
  readonly #backoff: Backoff;
  /** The waiting replicas, by the number that identifies each one in the messages of the stream. */
  readonly #registrations = new Map<number, Registration>();
  /** Keys of `#registrations` that were not sent to the upstream yet. */
  #unsentNumbers: number[] = [];
  #lastRegistrationNumber = 0;
  #channel: MessageChannel<AwaitChangesRequest> | undefined;
  /** Whether a new attempt to connect must wait. */
  #isBackingOff = false;
  #isConnected = false;
  #lastMessageAtMs: number;
  #error: QuorateError | undefined;
  #upstreamVersions: NodeVersions | undefined;
  /** Reasons of replicas here for losing their connections, with the time by the monotonic clock. */
  readonly #disconnectReasons = new Map<string, number>();

  constructor(upstream: Upstream, options: UpstreamChangesOptions) {
    const { runtime, limits } = options;
    this.#upstream = upstream;
    this.#options = options;
    this.#schedule = new Schedule(runtime.timers);
    this.#backoff = createBackoff(runtime.random, limits.backoffInitialMs, limits.backoffMaxMs);
    this.#lastMessageAtMs = runtime.clock.monotonicMs();
    this.sharedStreams = new SharedStreams({
      runtime,
      limits,
      connect: () => this.#connect(),
      connectNow: () => this.#retry(),
    });
  }

  /** Whether replicas can wait now. Earlier versions do not support it. Connects if necessary. */
  get isConnected(): boolean {
    this.#connect();
    return this.#isConnected;
  }

  /**
   * Calls `onChanged` once when the replica should connect, unless the returned function is called before.
   * @param onOutdated called instead while no write needs the replica, which continues to wait; again after each lost connection
   */
  register(replica: CaughtUpReplica, onChanged: () => void, onOutdated?: () => void): () => void {
    this.#lastRegistrationNumber += 1;
    const number = this.#lastRegistrationNumber;
    this.#registrations.set(number, { replica, onChanged, onOutdated });
    this.#unsentNumbers.push(number);
    this.#connect();
    // The last argument only names the timer: while that timer is pending, further registrations share it.
    this.#schedule.within(batchMs, () => this.#sendRegistrations(), 'name');
    return () => {
      if (this.#registrations.delete(number)) {
        this.#channel?.send({ replicas: [], ended: [number] });
      }
    };
  }

  /** Resolves when the replica should connect, or the signal aborts. */
  async wait(replica: CaughtUpReplica, signal: AbortSignal): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    const end = this.register(replica, resolve);
    const stop = () => resolve();
    signal.addEventListener('abort', stop);
    if (!signal.aborted) {
      await promise;
    }
    signal.removeEventListener('abort', stop);
    end();
  }

  /** Status of a waiting replica, which has no lag as long as this stream works. */
  status({ txId }: Position): LagReport & Pick<ReplicatorStatus, 'reason' | 'upstreamVersions'> {
    const silenceMs = this.#options.runtime.clock.monotonicMs() - this.#lastMessageAtMs;
    const isBroken = !this.#isConnected;
    return {
      upstreamTipTxId: txId,
      lagTransactions: 0,
      lagBytes: 0,
      receivedLagTransactions: 0,
      receivedLagBytes: 0,
      lagMs: isBroken ? silenceMs : 0,
      receivedLagMs: isBroken ? silenceMs : 0,
      staleMs: silenceMs,
      silenceMs,
      isSync: false,
      upstreamVersions: this.#upstreamVersions,
      reason: isBroken ? (this.#error?.message ?? 'connecting to the upstream') : '',
    };
  }

  /** Whether no replica here has lost its connection to this upstream for the same reason in the last minute. */
  isNewDisconnectReason(reason: string): boolean {
    const nowMs = this.#options.runtime.clock.monotonicMs();
    for (const [earlierReason, atMs] of this.#disconnectReasons) {
      if (nowMs - atMs >= repeatedReasonMs) {
        this.#disconnectReasons.delete(earlierReason);
      }
    }
    const isNew = !this.#disconnectReasons.has(reason);
    if (isNew) {
      this.#disconnectReasons.set(reason, nowMs);
    }
    return isNew;
  }

  #connect(): void {
    if (this.#channel === undefined && !this.#isBackingOff && !this.#schedule.hasEnded) {
      this.#unsentNumbers = [...this.#registrations.keys()];
      this.#channel = this.#options.transport.openChanges(this.#upstream, this);
      this.#sendRegistrations();
      // Send this after the registrations: the upstream answers it at once, and each answer confirms that the waiting replicas are current.
      this.#channel.send({ replicas: [], ended: [], streamId: this.sharedStreams.streamId });
      this.#startWatchdog();
    }
  }

  /** Sends the pending registrations. It ignores backpressure, because their number is bounded by the number of databases. */
  #sendRegistrations(): void {
    while (this.#channel !== undefined && this.#unsentNumbers.length > 0) {
      const replicas = this.#unsentNumbers.splice(0, maxReplicasPerMessage).flatMap((number) => {
        const waiting = this.#registrations.get(number);
        return waiting === undefined ? [] : [toWaitingReplicaMessage(number, waiting)];
      });
      this.#channel.send({ replicas, ended: [] });
    }
  }

  /** Treats an upstream that is silent for too long as gone, even if its socket is open. */
  #startWatchdog(): void {
    const { runtime, limits } = this.#options;
    const sinceMs = runtime.clock.monotonicMs();
    const check = () => {
      const silenceMs = runtime.clock.monotonicMs() - Math.max(this.#lastMessageAtMs, sinceMs);
      if (this.#channel !== undefined && silenceMs > limits.upstreamTimeoutMs) {
        this.#channel.end();
        this.onEnd(new QuorateError('UNAVAILABLE', `no message from the upstream for ${limits.upstreamTimeoutMs} ms`));
      }
      return this.#channel !== undefined;
    };
    this.#schedule.cancel('watch');
    this.#schedule.every(limits.upstreamTimeoutMs / 4, check, 'watch');
  }

  /** `changed` and `outdated` have the numbers of waiting replicas; `quiet` has the heartbeats of replication streams with nothing to send. */
  onMessage({ changed, outdated, quiet, versions }: AwaitChangesResponse): void {
    this.#upstreamVersions = sanitizeVersions(versions);
    this.#lastMessageAtMs = this.#options.runtime.clock.monotonicMs();
    this.#isConnected = true;
    this.#backoff.reset();
    this.sharedStreams.markReachable();
    this.sharedStreams.dispatchHeartbeats(quiet);
    for (const number of outdated) {
      this.#registrations.get(number)?.onOutdated?.();
    }
    for (const number of changed) {
      this.#wake(number);
    }
  }

  #wake(number: number): void {
    const waiting = this.#registrations.get(number);
    this.#registrations.delete(number);
    waiting?.onChanged();
  }

  onDrain(): void {}

  onEnd(error: QuorateError | undefined): void {
    const { refusedRetryMs } = this.#options.limits;
    const isUnsupported = error?.code === 'NOT_IMPLEMENTED';
    this.#channel = undefined;
    this.#isConnected = false;
    this.#error = error ?? new QuorateError('UNAVAILABLE', 'the upstream closed the stream');
    this.#isBackingOff = true;
    if (this.#error.code === 'UNAVAILABLE') {
      this.sharedStreams.markUnreachable();
    } else {
      this.sharedStreams.markReachable();
    }
    const delayMs = isUnsupported ? refusedRetryMs : this.#backoff.nextDelayMs();
    this.#schedule.after(delayMs, () => this.#retry(), 'connect');
    if (isUnsupported) {
      // The upstream has an earlier version, so each replica needs a stream of its own.
      for (const number of [...this.#registrations.keys()]) {
        this.#wake(number);
      }
    }
  }

  #retry(): void {
    this.#isBackingOff = false;
    if (this.#registrations.size > 0 || this.sharedStreams.isUsed) {
      this.#connect();
    }
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
    this.#isConnected = false;
    this.#registrations.clear();
    this.#channel?.end();
  }
}

function toWaitingReplicaMessage(number: number, { replica, onOutdated }: Registration): WaitingReplica {
  const { database, databaseId, position, identity } = replica;
  // With `mayDefer`, the upstream reports the replica as outdated instead of waking it, as long as no write needs it.
  const mayDefer = onOutdated !== undefined;
  const { replicaId, replicaName, httpUrl = '', versions } = identity;
  const id = Buffer.from(databaseId ?? []);
  return { number, database, databaseId: id, ...position, replicaId, replicaName, httpUrl, versions, mayDefer };
}

/** The streams to all upstreams of a node. */
export class UpstreamChangesPool implements Disposable {
  /** Taken by idle replicas while they catch up in the background. */
  readonly catchUpSlots = new Slots(maxCatchUps);
  readonly #options: UpstreamChangesOptions;
  readonly #streams = new Map<string, UpstreamChanges>();

  constructor(options: UpstreamChangesOptions) {
    this.#options = options;
  }

  /** The stream to the node of this upstream. */
  streamTo(upstream: Upstream): UpstreamChanges {
    const { host, port, username, password } = upstream;
    const key = JSON.stringify([host, port, username, password]);
    const stream = this.#streams.get(key) ?? new UpstreamChanges(upstream, this.#options);
    this.#streams.set(key, stream);
    return stream;
  }

  [Symbol.dispose](): void {
    for (const stream of this.#streams.values()) {
      stream[Symbol.dispose]();
    }
  }
}

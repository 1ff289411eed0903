import type { ReplicationLimits } from '../../../config/interface.ts';
import type { QuietStream } from '../../../proto/interface.ts';
import type { HeartbeatSubscription, StreamSharing } from '../../../replication/interface.ts';
import { type Runtime, Slots } from '../../../runtime/interface.ts';

/** Maximum number of replicas with shared connections that reconnect to one upstream at the same time. */
export const maxConcurrentReconnects = 16;

/** How long a replica may hold a reconnect slot, in milliseconds. It is limited because the database may be stalled on either node. */
const reconnectSlotTimeoutMs = 1_000;

/** How long replicas wait for an unreachable upstream before they try themselves, as a multiple of `replication-backoff-max`. */
const unreachableWaitFactor = 6;

interface SharedStreamsOptions {
  readonly runtime: Runtime;
  readonly limits: ReplicationLimits;
  /** Opens the AwaitChanges stream, unless it is open or waits for its next attempt. */
  readonly connect: () => void;
  /** Like `connect`, but skips the backoff. */
  readonly connectNow: () => void;
}

/**
 * Reduces the cost of many replication streams from one upstream node. Beyond the first `dedicatedStreams`, their heartbeats are coalesced
 * on AwaitChanges, the one notification stream from that node. While the node is unreachable, and they are many, only that stream tries to
 * connect; afterwards they reconnect a few at a time, to avoid a thundering herd.
 */
export class SharedStreams implements StreamSharing {
  /** Names the AwaitChanges stream to the upstream. */
  readonly streamId: string;
  readonly #options: SharedStreamsOptions;
  readonly #heartbeatListeners = new Map<number, (txId: number) => void>();
  readonly #reconnectSlots = new Slots(maxConcurrentReconnects);
  /** Functions that wake the replicas that wait for the upstream; undefined while it is not known to be unreachable. */
  #reachabilityWaiters: Set<() => void> | undefined;
  #lastStreamNumber = 0;
  #dedicatedCount = 0;
  #sharedCount = 0;

  constructor(options: SharedStreamsOptions) {
    this.#options = options;
    this.streamId = Buffer.from(options.runtime.random.bytes(16)).toString('hex');
  }

  /** Whether replicas rely on the AwaitChanges stream. */
  get isUsed(): boolean {
    return this.#sharedCount > 0;
  }

  registerReplica(): ReturnType<StreamSharing['registerReplica']> {
    if (this.#dedicatedCount < this.#options.limits.dedicatedStreams) {
      this.#dedicatedCount += 1;
      return { isShared: false, [Symbol.dispose]: () => void this.#dedicatedCount-- };
    }
    this.#sharedCount += 1;
    this.#options.connect();
    return { isShared: true, [Symbol.dispose]: () => void this.#sharedCount-- };
  }

  subscribe(onHeartbeat: (txId: number) => void): HeartbeatSubscription {
    this.#lastStreamNumber += 1;
    const number = this.#lastStreamNumber;
    this.#heartbeatListeners.set(number, onHeartbeat);
    return { streamId: this.streamId, number, [Symbol.dispose]: () => void this.#heartbeatListeners.delete(number) };
  }

  /** Passes coalesced heartbeats to their replicas. Each names a stream with nothing to send, and the last transaction of its database. */
  dispatchHeartbeats(quiet: readonly QuietStream[]): void {
    for (const { number, txId } of quiet) {
      this.#heartbeatListeners.get(number)?.(txId);
    }
  }

  reportStreaming(): void {
    if (this.#reachabilityWaiters !== undefined) {
      this.markReachable();
      this.#options.connectNow();
    }
  }

  /** Call this when the upstream has answered, even with an error. */
  markReachable(): void {
    const waiters = this.#reachabilityWaiters ?? [];
    this.#reachabilityWaiters = undefined;
    for (const wake of waiters) {
      wake();
    }
  }

  markUnreachable(): void {
    this.#reachabilityWaiters ??= new Set();
  }

  /** Resolves when a replica may reconnect, with a function that releases its slot. */
  async acquireReconnectSlot(signal: AbortSignal): Promise<() => void> {
    await this.#awaitReachable(signal);
    const slot = await this.#reconnectSlots.acquire(signal).catch(() => undefined);
    let isReleased = false;
    const release = () => {
      if (!isReleased) {
        isReleased = true;
        timer.cancel();
        slot?.[Symbol.dispose]();
      }
    };
    const timer = this.#options.runtime.timers.after(reconnectSlotTimeoutMs, release);
    return release;
  }

  async #awaitReachable(signal: AbortSignal): Promise<void> {
    const waiters = this.#reachabilityWaiters;
    if (waiters === undefined || this.#sharedCount <= maxConcurrentReconnects) {
      return;
    }
    const { runtime, limits } = this.#options;
    const reached = new AbortController();
    const wake = () => reached.abort();
    waiters.add(wake);
    const limitMs = limits.backoffMaxMs * unreachableWaitFactor;
    // Either signal only ends the wait.
    await runtime.timers.sleep(limitMs, AbortSignal.any([signal, reached.signal])).catch(() => {});
    waiters.delete(wake);
  }
}

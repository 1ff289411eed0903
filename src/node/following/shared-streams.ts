import type { ReplicationLimits } from '../../config/interface.ts';
import type { QuietStream } from '../../proto/interface.ts';
import type { HeartbeatSubscription, StreamSharing } from '../../replication/interface.ts';
import { type Runtime, Slots } from '../../runtime/interface.ts';

/** Maximum number of replicas with shared connections that reconnect to one upstream at the same time. */
export const maxReconnects = 16;

/** How long a replica may hold a reconnect slot, in milliseconds. It is limited because the database may be stalled on either node. */
const reconnectMs = 1_000;

/** How long replicas wait for an unreachable upstream before they try themselves, as a multiple of `replication-backoff-max`. */
const unreachableBackoffs = 6;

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
 * on the AwaitChanges stream. While the node is unreachable, only that stream tries to connect; afterwards the others reconnect a few at a
 * time, to avoid a thundering herd.
 */
export class SharedStreams implements StreamSharing {
  /** Names the AwaitChanges stream to the upstream. */
  readonly streamId: string;
  readonly #options: SharedStreamsOptions;
  readonly #listeners = new Map<number, (txId: number) => void>();
  readonly #reconnects = new Slots(maxReconnects);
  /** Functions that wake the replicas that wait for the upstream; undefined while it is not known to be unreachable. */
  #blocked: Set<() => void> | undefined;
  #lastNumber = 0;
  #dedicated = 0;
  #shared = 0;

  constructor(options: SharedStreamsOptions) {
    this.#options = options;
    this.streamId = Buffer.from(options.runtime.random.bytes(16)).toString('hex');
  }

  /** Whether replicas rely on the AwaitChanges stream. */
  get isUsed(): boolean {
    return this.#shared > 0;
  }

  join(): ReturnType<StreamSharing['join']> {
    if (this.#dedicated < this.#options.limits.dedicatedStreams) {
      this.#dedicated += 1;
      return { isShared: false, [Symbol.dispose]: () => void this.#dedicated-- };
    }
    this.#shared += 1;
    this.#options.connect();
    return { isShared: true, [Symbol.dispose]: () => void this.#shared-- };
  }

  subscribe(onHeartbeat: (txId: number) => void): HeartbeatSubscription {
    this.#lastNumber += 1;
    const number = this.#lastNumber;
    this.#listeners.set(number, onHeartbeat);
    return { streamId: this.streamId, number, [Symbol.dispose]: () => void this.#listeners.delete(number) };
  }

  /** Passes coalesced heartbeats to their replicas. */
  receive(quiet: readonly QuietStream[]): void {
    for (const { number, txId } of quiet) {
      this.#listeners.get(number)?.(txId);
    }
  }

  reportStreaming(): void {
    if (this.#blocked !== undefined) {
      this.markReachable();
      this.#options.connectNow();
    }
  }

  /** Call this when the upstream has answered, even with an error. */
  markReachable(): void {
    const blocked = this.#blocked ?? [];
    this.#blocked = undefined;
    for (const wake of blocked) {
      wake();
    }
  }

  markUnreachable(): void {
    this.#blocked ??= new Set();
  }

  async awaitTurn(signal: AbortSignal): Promise<() => void> {
    await this.#awaitReachable(signal);
    const slot = await this.#reconnects.take(signal).catch(() => undefined);
    let isOver = false;
    const end = () => {
      if (!isOver) {
        isOver = true;
        timer.cancel();
        slot?.[Symbol.dispose]();
      }
    };
    const timer = this.#options.runtime.timers.after(reconnectMs, end);
    return end;
  }

  async #awaitReachable(signal: AbortSignal): Promise<void> {
    const blocked = this.#blocked;
    if (blocked === undefined) {
      return;
    }
    const { runtime, limits } = this.#options;
    const reached = new AbortController();
    const wake = () => reached.abort();
    blocked.add(wake);
    const limitMs = limits.backoffMaxMs * unreachableBackoffs;
    // Either signal only ends the wait.
    await runtime.timers.sleep(limitMs, AbortSignal.any([signal, reached.signal])).catch(() => {});
    blocked.delete(wake);
  }
}

import { asQuorateError, isQuorateError, type QuorateError } from '../../errors/interface.ts';
import { answerInTime, type Runtime, Schedule } from '../../runtime/interface.ts';
import { leaseEnd, renewalPauseMs, type TermLease } from './term-lease.ts';

export interface GroupHeartbeatOptions {
  readonly runtime: Runtime;
  readonly database: string;
  readonly leaseMs: number;
  /** The end of the lease before the first heartbeat. */
  readonly untilMs: number;
  /** Writes a heartbeat to the coordinator. @throws QuorateError LEASE_LOST */
  readonly send: (count: number) => Promise<void>;
  /** Sends the batched heartbeats of this node at once. */
  readonly flush: () => void;
  /** Resolves when all other members endorse this primary for some milliseconds. */
  readonly confirm: (forMs: number) => Promise<unknown>;
  readonly isStalled: () => boolean;
  readonly onChanged: () => void;
  readonly onExpired: () => void;
  /** Called when another member has become primary. */
  readonly onLost: () => void;
}

/**
 * The lease of a group that does not use the lease of its node: the primary rewrites its entry in the coordinator. Without the
 * coordinator, it continues only while all other members confirm it.
 */
export class GroupHeartbeat implements TermLease {
  readonly #options: GroupHeartbeatOptions;
  readonly #schedule: Schedule;
  #leaseMs: number;
  #untilMs: number;
  #isFailsafe = false;
  #count = 0;
  /** Whether the coordinator is known to have a heartbeat. Until then, it may name the lease of the node, which does not expire. */
  #isPublished = false;
  #sending: Promise<void> = Promise.resolve();

  constructor(options: GroupHeartbeatOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
    this.#leaseMs = options.leaseMs;
    this.#untilMs = options.untilMs;
  }

  get untilMs(): number {
    return this.#untilMs;
  }

  get isFailsafe(): boolean {
    return this.#isFailsafe;
  }

  start(): void {
    this.#sending = this.#sendHeartbeat();
  }

  changeDuration(leaseMs: number): void {
    this.#untilMs -= Math.max(0, this.#leaseMs - leaseMs);
    this.#leaseMs = leaseMs;
    this.#options.onChanged();
  }

  async stop(): Promise<void> {
    this.#schedule[Symbol.dispose]();
    this.#options.flush();
    await this.#sending;
  }

  async #sendHeartbeat(): Promise<void> {
    const { runtime, isStalled, onLost } = this.#options;
    const startMs = runtime.clock.monotonicMs();
    try {
      // A primary with a stalled writer stops renewing its lease, so that another member takes over.
      if (!isStalled() || !this.#isPublished) {
        await this.#renew();
      }
    } catch (error) {
      if (isLeaseLost(error) && !this.#schedule.hasEnded) {
        onLost();
        return;
      }
    }
    const renewal = { elapsedMs: runtime.clock.monotonicMs() - startMs, isFailsafe: this.#isFailsafe };
    this.#schedule.after(renewalPauseMs(this.#leaseMs, renewal), () => this.start());
  }

  async #renew(): Promise<void> {
    const { runtime, send } = this.#options;
    const startMs = runtime.clock.monotonicMs();
    this.#count += 1;
    try {
      await answerInTime(runtime.timers, this.#leaseMs / 2, 'the coordinator', send(this.#count));
    } catch (error) {
      if (isLeaseLost(error)) {
        throw error;
      }
      return await this.#requestConfirmations(asQuorateError(error));
    }
    this.#isPublished = true;
    this.#setFailsafe(undefined);
    this.#extend(startMs);
  }

  /** Extends the lease without the coordinator. All members must confirm it, because any one that does not could be elected. */
  async #requestConfirmations(reason: QuorateError): Promise<void> {
    const { runtime, confirm } = this.#options;
    const startMs = runtime.clock.monotonicMs();
    await answerInTime(runtime.timers, this.#leaseMs / 4, 'confirmation by all members', confirm(this.#leaseMs));
    this.#setFailsafe(reason);
    this.#extend(startMs);
  }

  /** @param reason why the coordinator is unreachable; undefined if it has answered */
  #setFailsafe(reason: QuorateError | undefined): void {
    const { runtime, database } = this.#options;
    const isFailsafe = reason !== undefined;
    if (isFailsafe !== this.#isFailsafe) {
      this.#isFailsafe = isFailsafe;
      const message = isFailsafe
        ? 'the coordinator is unreachable; this primary continues because all members confirm it'
        : 'the coordinator is reachable again';
      runtime.logger.warn({ database, error: reason?.message }, message);
    }
  }

  #extend(startMs: number): void {
    if (!this.#schedule.hasEnded) {
      this.#untilMs = leaseEnd(startMs, this.#leaseMs);
      this.#options.onChanged();
      this.#awaitExpiry();
    }
  }

  /** Calls `onExpired` at the end of the lease. It checks the time again, because a timer can fire a fraction of a millisecond early. */
  #awaitExpiry(): void {
    const { runtime, onExpired } = this.#options;
    const leftMs = () => this.#untilMs - runtime.clock.monotonicMs();
    this.#schedule.after(Math.ceil(leftMs()), () => (leftMs() > 0 ? this.#awaitExpiry() : onExpired()), 'lease');
  }
}

function isLeaseLost(error: unknown): boolean {
  return isQuorateError(error) && error.code === 'LEASE_LOST';
}

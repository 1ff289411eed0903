/**
 * Keeps the primary of one group in its role by periodic heartbeats to the coordinator. In failsafe mode, the coordinator is unreachable,
 * and all other members of the group instead confirm that they will not replace this primary.
 */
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
  readonly sendHeartbeat: (count: number) => Promise<void>;
  /** Sends the batched heartbeats of this node at once. */
  readonly flush: () => void;
  /** Resolves when all other members have agreed not to replace this primary for some milliseconds. */
  readonly requestConfirmations: (forMs: number) => Promise<unknown>;
  /** Whether the writer of the database has stopped making progress. */
  readonly isStalled: () => boolean;
  /** Called when the end of the lease has moved. */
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
  #heartbeatCount = 0;
  /** Whether the coordinator is known to have a heartbeat. Until then, it may name the lease of the node, which does not expire. */
  #hasReachedCoordinator = false;
  #heartbeatInFlight: Promise<void> = Promise.resolve();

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
    this.#heartbeatInFlight = this.#sendHeartbeat();
  }

  changeDuration(leaseMs: number): void {
    this.#untilMs -= Math.max(0, this.#leaseMs - leaseMs);
    this.#leaseMs = leaseMs;
    this.#options.onChanged();
  }

  async stop(): Promise<void> {
    this.#schedule[Symbol.dispose]();
    this.#options.flush();
    await this.#heartbeatInFlight;
  }

  async #sendHeartbeat(): Promise<void> {
    const { runtime, isStalled, onLost } = this.#options;
    const startMs = runtime.clock.monotonicMs();
    try {
      // A primary with a stalled writer stops renewing its lease, so that another member takes over.
      if (!isStalled() || !this.#hasReachedCoordinator) {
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
    const { runtime, sendHeartbeat } = this.#options;
    const startMs = runtime.clock.monotonicMs();
    this.#heartbeatCount += 1;
    try {
      await answerInTime(runtime.timers, this.#leaseMs / 2, 'the coordinator', sendHeartbeat(this.#heartbeatCount));
    } catch (error) {
      if (isLeaseLost(error)) {
        throw error;
      }
      return await this.#requestConfirmations(asQuorateError(error));
    }
    this.#hasReachedCoordinator = true;
    this.#setFailsafe(undefined);
    this.#extendLease(startMs);
  }

  /** Extends the lease without the coordinator. All members must confirm it, because any one that does not could be elected. */
  async #requestConfirmations(reason: QuorateError): Promise<void> {
    const { runtime, requestConfirmations } = this.#options;
    const startMs = runtime.clock.monotonicMs();
    await answerInTime(
      runtime.timers,
      this.#leaseMs / 4,
      'confirmation by all members',
      requestConfirmations(this.#leaseMs),
    );
    this.#setFailsafe(reason);
    this.#extendLease(startMs);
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

  #extendLease(startMs: number): void {
    if (!this.#schedule.hasEnded) {
      this.#untilMs = leaseEnd(startMs, this.#leaseMs);
      this.#options.onChanged();
      this.#scheduleExpiry();
    }
  }

  /** Calls `onExpired` at the end of the lease. It checks the time again, because a timer can fire a fraction of a millisecond early. */
  #scheduleExpiry(): void {
    const { runtime, onExpired } = this.#options;
    const remainingMs = () => this.#untilMs - runtime.clock.monotonicMs();
    this.#schedule.after(
      Math.ceil(remainingMs()),
      () => (remainingMs() > 0 ? this.#scheduleExpiry() : onExpired()),
      'lease',
    );
  }
}

function isLeaseLost(error: unknown): boolean {
  return isQuorateError(error) && error.code === 'LEASE_LOST';
}

/** Tracks which member of a group is its primary, and how long ago that primary sent a heartbeat. */
import { type Clock, Schedule, type Timers } from '../runtime/interface.ts';
import type { GroupState } from './group-state.ts';
import type { GroupMember } from './types.ts';

/** The primary, as known to a member. */
export interface KnownPrimary {
  readonly member: GroupMember;
  readonly term: number;
  readonly isSelf: boolean;
  /** Aborted when that member is no longer primary and will not answer pending requests. */
  readonly goneSignal: AbortSignal;
}

/** Tracks the known primary of a group, and signals to requests that wait for the previous one when they should give up. */
export class PrimaryTracker implements Disposable {
  readonly #schedule: Schedule;
  readonly #onChange: (primary: KnownPrimary | undefined) => void;
  #primary: KnownPrimary | undefined;
  #goneController = new AbortController();
  /** Ends the grace period of the previous primary. */
  #endGracePeriod: (() => void) | undefined;

  /** @param onChange called when a different primary, or none, is known */
  constructor(timers: Timers, onChange: (primary: KnownPrimary | undefined) => void) {
    this.#schedule = new Schedule(timers);
    this.#onChange = onChange;
  }

  get primary(): KnownPrimary | undefined {
    return this.#primary;
  }

  /** @param graceMs milliseconds for which the previous primary may still answer pending requests */
  update(primary: Omit<KnownPrimary, 'goneSignal'> | undefined, graceMs: number): void {
    const before = this.#primary;
    const isNew = before?.term !== primary?.term || before?.member.nodeId !== primary?.member.nodeId;
    if (isNew && before !== undefined) {
      this.#startGracePeriod(graceMs);
    }
    this.#primary = primary && { ...primary, goneSignal: this.#goneController.signal };
    if (isNew) {
      this.#onChange(this.#primary);
    }
  }

  #startGracePeriod(graceMs: number): void {
    this.#endGracePeriod?.();
    const gone = this.#goneController;
    this.#goneController = new AbortController();
    this.#endGracePeriod = () => gone.abort();
    this.#schedule.after(graceMs, this.#endGracePeriod);
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
    this.#endGracePeriod?.();
    this.#goneController.abort();
  }
}

/**
 * Measures the time since the last heartbeat of a group's primary with the monotonic clock of this node, so that wall clocks of
 * different nodes are never compared. A new watch grants the primary a full lease.
 */
export class HeartbeatWatch {
  readonly #clock: Clock;
  #seenRevisions = '';
  #seenAtMs: number;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#seenAtMs = clock.monotonicMs();
  }

  /** Processes a state that has just arrived from the coordinator. */
  observe({ revisions }: GroupState): void {
    const seen = `${revisions.term}/${revisions.leader}`;
    if (seen !== this.#seenRevisions) {
      this.#seenRevisions = seen;
      // The heartbeat may be older than this response, but never newer, so counting from the response is safe.
      this.#seenAtMs = this.#clock.monotonicMs();
    }
  }

  /** Milliseconds since the last new heartbeat. */
  get silentMs(): number {
    return this.#clock.monotonicMs() - this.#seenAtMs;
  }
}

/**
 * What both kinds of lease of a primary have in common: the lease of its node, which covers many groups, and the heartbeat of a single
 * group. Both are renewed in the coordinator.
 */

/** Until when the primary of one group may commit. */
export interface TermLease {
  /** By the monotonic clock. */
  readonly untilMs: number;
  /** Whether it is extended without the coordinator, because all members confirm it. */
  readonly isFailsafe: boolean;
  /** Ends the renewals. Resolves when none is running. */
  stop(): Promise<void>;
}

export const renewalsPerLease = 4;

/** Unused fraction of a lease, because clocks may run at different speeds. */
const clockDriftMargin = 0.1;

/** The end of a lease whose renewal was sent at `startMs`. Other nodes measure from the time at which they see it, which is later. */
export function leaseEnd(startMs: number, leaseMs: number): number {
  return startMs + leaseMs * (1 - clockDriftMargin);
}

/**
 * Milliseconds until the next renewal, after one that took `elapsedMs`. Without the coordinator, each renewal may wait half a lease for it
 * before it asks the members. A full pause on top of that would let the lease lapse in every round in which they answer a little late.
 */
export function renewalPauseMs(leaseMs: number, last: { elapsedMs: number; isFailsafe: boolean }): number {
  const intervalMs = leaseMs / renewalsPerLease;
  return last.isFailsafe ? Math.max(0, intervalMs - last.elapsedMs) : intervalMs;
}

/** The same where each renewal costs money. There are only three in a lease, so a failed one is repeated almost at once. */
export function meteredRenewalPauseMs(leaseMs: number, { hasFailed }: { readonly hasFailed: boolean }): number {
  return hasFailed ? leaseMs / 30 : leaseMs / 3;
}

/** A lease that nothing extends. */
export function fixedLease(untilMs: number): TermLease {
  return { untilMs, isFailsafe: false, stop: () => Promise.resolve() };
}

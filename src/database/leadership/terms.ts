/**
 * Fencing on the writer's thread. After a promise, the database refuses lower terms, so that at most one primary commits in a term (I5).
 * The lease limits how long a primary may commit.
 */
import { QuorateError } from '../../errors/interface.ts';
import type { LogPosition, Term, TransactionLog } from '../../log/interface.ts';
import type { Clock } from '../../runtime/interface.ts';
import type { MemberPosition } from '../types.ts';
import type { SharedPositions } from '../writer/shared-positions.ts';

/** The writer's answer when it promises a term. */
export type WriterPosition = Omit<MemberPosition, 'promisedTerm' | 'databaseId'>;

/** Term of a new primary; each promotion starts a higher one. */
export const firstTerm = 1;

/** The end of a missing log. */
const noPosition: LogPosition = { txId: 0, term: 0, hash: new Uint8Array(32) };

/** Applies a promise on the writer's thread. @throws QuorateError STALE_TERM when the log has records of a later term */
export function promiseTerm(positions: SharedPositions, log: TransactionLog | undefined, term: Term): WriterPosition {
  const durable = log?.durablePosition ?? noPosition;
  if (durable.term > term) {
    throw staleTerm(term, durable.term);
  }
  positions.set('promised', Math.max(positions.get('promised'), term));
  return { durable, committedTxId: positions.get('commit'), appliedTxId: positions.get('applied') };
}

/** The error for a request of `term` to a database that has promised or seen a later one. */
export function staleTerm(term: Term, laterTerm: Term): QuorateError {
  return new QuorateError(
    'STALE_TERM',
    `term ${term} is outdated: this database has seen or promised term ${laterTerm}`,
    {
      hint: 'Another node is primary or is becoming primary. Check with: quorate status',
      details: { term, laterTerm },
    },
  );
}

/**
 * For this many milliseconds after a lease has expired, logged writes wait for a late renewal before they fail as in doubt. A pause of
 * the node, such as a garbage collection under overload, would otherwise fail every write that is in flight.
 */
export const renewalGraceMs = 3_000;

/**
 * The longest grace period of a long transaction, in milliseconds. The fsync of gigabytes can block every process that uses the disk for
 * several leases, including the coordinator, and waiting costs less than doing the work again.
 */
export const maxRenewalGraceMs = 30_000;

const blockedPollMs = 10;

/** The stored end of a lease that was withdrawn. 0 means no limit. */
const withdrawnLeaseEnd = 1;

/**
 * The end of a primary's lease, in shared memory: renewing it takes no message to the writer, and a process that was suspended
 * notices at once that the lease has ended.
 */
export class Lease {
  readonly #positions: SharedPositions;
  readonly #clock: Clock;

  constructor(positions: SharedPositions, clock: Clock) {
    this.#positions = positions;
    this.#clock = clock;
  }

  /** `untilMs`: by the monotonic clock; undefined for no limit. */
  set(untilMs: number | undefined): void {
    // Rounded down, since too early is safe and too late is not.
    this.#positions.set('leaseUntilMs', untilMs === undefined ? 0 : Math.max(withdrawnLeaseEnd, Math.floor(untilMs)));
  }

  get isValid(): boolean {
    const untilMs = this.#positions.get('leaseUntilMs');
    return untilMs === 0 || this.#clock.monotonicMs() < untilMs;
  }

  /**
   * Milliseconds that remain of the grace period after an expiry; 0 if the lease is valid, was withdrawn, or expired long ago. The period is
   * longer while replicas may be busy with a long transaction.
   */
  get remainingGraceMs(): number {
    return this.#remainingOf(this.#positions.get('slowestReplayUntilMs') - this.#positions.get('leaseUntilMs'));
  }

  #remainingOf(wantedGraceMs: number): number {
    const graceMs = Math.min(maxRenewalGraceMs, Math.max(renewalGraceMs, wantedGraceMs));
    const untilMs = this.#positions.get('leaseUntilMs');
    const expiredForMs = this.#clock.monotonicMs() - untilMs;
    return untilMs <= withdrawnLeaseEnd || expiredForMs < 0 ? 0 : Math.max(0, graceMs - expiredForMs);
  }

  /** Blocks this thread until an expired lease is renewed, at most for as long as the open transaction has worked. A short one does not wait. */
  awaitRenewalSync(workMs: number): void {
    if (workMs <= renewalGraceMs) {
      return;
    }
    const never = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
    const limitMs = this.#remainingOf(workMs);
    this.#positions.set('awaitsRenewal', 1);
    for (let waitedMs = 0; waitedMs < limitMs && this.#remainingOf(workMs) > 0; waitedMs += blockedPollMs) {
      Atomics.wait(never, 0, 0, blockedPollMs);
    }
    this.#positions.set('awaitsRenewal', 0);
  }

  /** Call this before starting a request. @throws QuorateError LEASE_LOST */
  requireValid(): void {
    if (!this.isValid) {
      throw leaseLost();
    }
  }
}

export function leaseLost(): QuorateError {
  return new QuorateError('LEASE_LOST', 'the lease of this primary has ended; the request was not started', {
    hint: 'Another node may be primary now, or this one cannot reach its coordinator (etcd or the bucket). Retry in a moment.',
  });
}

import type { Timer, Timers } from '../../runtime/interface.ts';
import type { Lease } from './terms.ts';

/**
 * The lease of a primary, the time for which it may commit, as the node's thread checks it before it answers a committed write. After an
 * expiry, answers wait for a late renewal during a grace period. The writer commits nothing meanwhile, so the limit of its queue also
 * bounds the number of waiting answers.
 */
export class AnswerLease {
  readonly #lease: Lease;
  readonly #timers: Timers;
  readonly #waitingAnswers: ((isRenewed: boolean) => void)[] = [];
  #graceTimer: Timer | undefined;

  constructor(lease: Lease, timers: Timers) {
    this.#lease = lease;
    this.#timers = timers;
  }

  get isValid(): boolean {
    return this.#lease.isValid;
  }

  /** Calls `answer` when the lease is valid again, or when a renewal can no longer be expected. */
  afterRenewal(answer: (isRenewed: boolean) => void): void {
    this.#waitingAnswers.push(answer);
    this.checkRenewal();
  }

  /** Releases the waiting answers if the lease is valid or the grace period is over. Call this whenever the end of the lease was set. */
  checkRenewal(): void {
    if (this.#waitingAnswers.length === 0) {
      return;
    }
    // The remaining grace is 0 both while the lease is valid and when no renewal can be expected any more.
    const { remainingGraceMs } = this.#lease;
    if (remainingGraceMs === 0) {
      this.#answerAll({ isRenewed: this.#lease.isValid });
    } else {
      this.#graceTimer?.cancel();
      this.#graceTimer = this.#timers.after(Math.ceil(remainingGraceMs), () => this.checkRenewal());
    }
  }

  /** Call this when the term ends: a lease of a later term says nothing about its writes. */
  failWaitingAnswers(): void {
    this.#answerAll({ isRenewed: false });
  }

  #answerAll({ isRenewed }: { readonly isRenewed: boolean }): void {
    this.#graceTimer?.cancel();
    for (const answer of this.#waitingAnswers.splice(0)) {
      answer(isRenewed);
    }
  }
}

import type { Timer, Timers } from '../../runtime/interface.ts';
import type { Lease } from './terms.ts';

/**
 * The lease of a primary as the node's thread checks it before it answers a committed write. After an expiry, answers wait for the grace
 * period. The writer commits nothing meanwhile, so the limit of its queue also bounds the number of waiting answers.
 */
export class AnswerLease {
  readonly #lease: Lease;
  readonly #timers: Timers;
  readonly #waiting: ((isRenewed: boolean) => void)[] = [];
  #timer: Timer | undefined;

  constructor(lease: Lease, timers: Timers) {
    this.#lease = lease;
    this.#timers = timers;
  }

  get isValid(): boolean {
    return this.#lease.isValid;
  }

  /** Calls `answer` when the lease is valid again, or when it can no longer be expected. */
  afterRenewal(answer: (isRenewed: boolean) => void): void {
    this.#waiting.push(answer);
    this.changed();
  }

  /** Call this when the end of the lease was set. */
  changed(): void {
    if (this.#waiting.length === 0) {
      return;
    }
    const { graceLeftMs } = this.#lease;
    if (graceLeftMs === 0) {
      this.#answerAll(this.#lease.isValid);
    } else {
      this.#timer?.cancel();
      this.#timer = this.#timers.after(Math.ceil(graceLeftMs), () => this.changed());
    }
  }

  /** Call this when the term ends: a lease of a later term says nothing about its writes. */
  termEnded(): void {
    this.#answerAll(false);
  }

  #answerAll(isRenewed: boolean): void {
    this.#timer?.cancel();
    for (const answer of this.#waiting.splice(0)) {
      answer(isRenewed);
    }
  }
}

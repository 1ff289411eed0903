import type { Timer, Timers } from '../../runtime/interface.ts';

/** Timers that never fire by themselves. A test fires them, and selects them by their delay. */
export class ManualTimers implements Timers {
  readonly #pending = new Map<Timer, { readonly delayMs: number; readonly action: () => void }>();

  after(delayMs: number, action: () => void): Timer {
    const timer = { cancel: () => void this.#pending.delete(timer) };
    this.#pending.set(timer, { delayMs, action });
    return timer;
  }

  sleep(): Promise<void> {
    return Promise.reject(new Error('not used here'));
  }

  /** Fires all pending timers that were set to exactly this delay, and returns their number. */
  fire(selectedDelayMs: number): number {
    const due = [...this.#pending].filter(([, { delayMs }]) => delayMs === selectedDelayMs);
    for (const [timer, { action }] of due) {
      timer.cancel();
      action();
    }
    return due.length;
  }
}

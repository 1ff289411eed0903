import { type Runtime, Schedule } from '../runtime/interface.ts';

export interface PrimaryProbeOptions {
  readonly runtime: Runtime;
  readonly intervalMs: number;
  /** Address of the node that is taken for the primary. */
  readonly primaryUrl: () => string | undefined;
  /** Asks one other node who is primary. */
  readonly ask: () => void;
}

/** Something that the client waits for. */
export interface Wait {
  /** Address of the node that must answer; undefined while an operation waits for any primary. */
  readonly url: string | undefined;
  readonly sinceMs: number;
}

/**
 * Notices an election while operations wait. A primary that is cut off looks like one that runs a long statement, and only other nodes
 * can tell the difference. One of them is asked in each interval, however many operations wait.
 */
export class PrimaryProbe implements Disposable {
  readonly #options: PrimaryProbeOptions;
  readonly #schedule: Schedule;
  readonly #waits = new Set<Wait>();

  constructor(options: PrimaryProbeOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
  }

  /** Notes a wait until it is passed to `end`. */
  begin(url: string | undefined): Wait {
    const { runtime, intervalMs } = this.#options;
    const wait = { url, sinceMs: runtime.clock.monotonicMs() };
    this.#waits.add(wait);
    this.#schedule.within(intervalMs, this.#check);
    return wait;
  }

  end(wait: Wait): void {
    this.#waits.delete(wait);
  }

  readonly #check = (): void => {
    const { runtime, intervalMs, primaryUrl, ask } = this.#options;
    const primary = primaryUrl();
    const slowSinceMs = runtime.clock.monotonicMs() - intervalMs;
    if ([...this.#waits].some(({ url, sinceMs }) => url === undefined || (url === primary && sinceMs <= slowSinceMs))) {
      ask();
    }
    if (this.#waits.size > 0) {
      this.#schedule.within(intervalMs, this.#check);
    }
  };

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}

import type { Clock } from '../../runtime/interface.ts';
import type { Streams } from '../terminal/output.ts';
import { ProgressLine } from '../terminal/progress-line.ts';

/** Milliseconds until progress is shown, and between two updates. */
const initialDelayMs = 1_000;
const intervalMs = 250;

/** Lines between two checks of the clock. */
const linesPerUpdate = 1_000;

/** Shows in a terminal how many lines of a long input have run. */
export class LoadProgress implements Disposable {
  readonly #line: ProgressLine | undefined;
  readonly #clock: Clock;
  #lines = 0;
  #nextMs: number;

  constructor(streams: Streams, clock: Clock) {
    this.#line = streams.terminal === undefined ? undefined : new ProgressLine(streams, clock);
    this.#clock = clock;
    this.#nextMs = clock.monotonicMs() + initialDelayMs;
  }

  /** Passes the lines through and counts them. */
  async *count(lines: AsyncIterable<string> | Iterable<string>): AsyncGenerator<string> {
    for await (const line of lines) {
      this.#lines += 1;
      if (this.#line !== undefined && this.#lines % linesPerUpdate === 0) {
        this.#update();
      }
      yield line;
    }
    if (this.#lines >= linesPerUpdate) {
      this.#update();
    }
  }

  /** Ends the progress line, so that further output begins on a new one. */
  end(): void {
    this.#line?.end();
  }

  [Symbol.dispose](): void {
    this.end();
  }

  #update(): void {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs >= this.#nextMs) {
      this.#nextMs = nowMs + intervalMs;
      this.#line?.show('load', `${this.#lines.toLocaleString('en')} lines`);
    }
  }
}

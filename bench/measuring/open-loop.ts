import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import { asQuorateError } from '../../src/errors/interface.ts';

/** A request that has ended. Times are those of `performance.now()`. */
export interface Outcome {
  /** Requests are numbered from 0, in the order in which they were sent. */
  readonly index: number;
  /** When it had to be sent: a generator that falls behind does not hide the delay. */
  readonly dueMs: number;
  /** Later than `dueMs` if the generator had no processor time. */
  readonly sentMs: number;
  readonly endMs: number;
  /** Code and message, if it failed. */
  readonly error: string | undefined;
}

/** Maximum number of overdue requests that are sent in one tick. With one, the answers would slow the requests down. */
const maxBurst = 32;

/** Sends requests at an even rate, whether or not earlier ones are answered. None is repeated. */
export class OpenLoop {
  readonly outcomes: Outcome[] = [];
  /** When each unanswered request was due, by its number. */
  readonly #pending = new Map<number, number>();
  readonly #running: Promise<unknown>;
  #isStopped = false;

  /** @param ask is given 0, 1, 2 … and must have a time limit */
  constructor(perSecond: number, ask: (index: number) => Promise<unknown>) {
    this.#running = this.#run(perSecond, ask);
  }

  /** When the oldest unanswered request was due. */
  get oldestPendingMs(): number | undefined {
    return this.#pending.values().next().value;
  }

  async #run(perSecond: number, ask: (index: number) => Promise<unknown>): Promise<void> {
    const startMs = performance.now();
    const requests = new Map<number, Promise<void>>();
    for (let index = 0; !this.#isStopped; index += 1) {
      const dueMs = startMs + (index * 1000) / perSecond;
      const leftMs = dueMs - performance.now();
      if (leftMs > 0) {
        await sleep(leftMs);
      } else if (index % maxBurst === 0) {
        // A generator that is behind must still let answers and timers run.
        await setImmediate();
      }
      this.#pending.set(index, dueMs);
      const sentMs = performance.now();
      const end = (error: string | undefined) => {
        this.#pending.delete(index);
        requests.delete(index);
        this.outcomes.push({ index, dueMs, sentMs, endMs: performance.now(), error });
      };
      requests.set(
        index,
        ask(index).then(
          () => end(undefined),
          (error: unknown) => end(describeError(error)),
        ),
      );
    }
    await Promise.all(requests.values());
  }

  /** Resolves when all requests have ended. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#running;
  }
}

/** The code and the message of an error without its numbers, so that errors of one kind can be counted. */
export function describeError(thrown: unknown): string {
  const { code, message } = asQuorateError(thrown);
  return `${code}: ${message.replaceAll(/\d+/g, 'N')}`;
}

/**
 * Interrupts running writes whose clients have given up. A writer reads no messages during a statement, and its shared memory has room for one
 * request, so this polls which one runs, for as long as any withdrawn request is unanswered.
 */
import { Schedule, type Timers } from '../../runtime/interface.ts';
import type { SharedPositions } from './shared-positions.ts';
import type { WriterRequest } from './writer-messages.ts';

const pollIntervalMs = 100;

/**
 * How long a write with an idempotency key continues without a client, in milliseconds. A repetition that arrives meanwhile gets its
 * result. Otherwise a write that takes longer than one attempt of its client could never finish.
 */
const retryGraceMs = 3_000;

interface WatchedRequest {
  readonly request: WriterRequest;
  readonly isWithdrawn?: boolean;
}

/** See the top of this file. */
export class AbandonedWrites {
  readonly #unanswered: ReadonlyMap<number, WatchedRequest>;
  readonly #positions: SharedPositions;
  readonly #schedule: Schedule;
  #runningId = 0;
  /** How long nobody has waited for the running request, in milliseconds. */
  #unwantedMs = 0;

  constructor(unanswered: ReadonlyMap<number, WatchedRequest>, positions: SharedPositions, timers: Timers) {
    this.#unanswered = unanswered;
    this.#positions = positions;
    this.#schedule = new Schedule(timers);
  }

  /** Call this when a request was withdrawn. */
  watch(): void {
    this.#schedule.every(pollIntervalMs, () => {
      this.#interruptIfUnwanted();
      return this.#unanswered.values().some(({ isWithdrawn }) => isWithdrawn);
    });
  }

  #interruptIfUnwanted(): void {
    const id = this.#positions.get('request');
    const running = this.#unanswered.get(id);
    const key = running && keyOf(running);
    const isUnwanted = running?.isWithdrawn === true && !this.#isRepeated(key);
    this.#unwantedMs = isUnwanted && id === this.#runningId ? this.#unwantedMs + pollIntervalMs : 0;
    this.#runningId = id;
    if (isUnwanted && (key === undefined || this.#unwantedMs >= retryGraceMs)) {
      this.#positions.set('abandonedRequest', id);
    }
  }

  #isRepeated(key: string | undefined): boolean {
    return key !== undefined && this.#unanswered.values().some((other) => !other.isWithdrawn && keyOf(other) === key);
  }
}

function keyOf({ request }: WatchedRequest): string | undefined {
  return request[0] === 'transact' ? request[4]?.key : undefined;
}

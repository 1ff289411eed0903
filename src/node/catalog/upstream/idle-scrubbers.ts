import type { Scrubber, ScrubNeed } from './scrubber.ts';

/** A scrubber as it was when its replica became idle, or after its last step. */
interface Entry extends Pick<Scrubber, 'need' | 'waitingSinceMs' | 'sizeBytes'> {
  readonly scrubber: Scrubber;
}

/** The scrubbers of idle replicas, in the order of their turns and with their totals, so that choosing a step does not visit them all. */
export class IdleScrubbers {
  readonly #entries = new Map<string, Entry>();
  /** In each queue, the one that has waited longest is last. */
  readonly #queues = new Map<ScrubNeed, Entry[]>();
  #sizeBytes = 0;

  get census(): { readonly count: number; readonly changedCount: number; readonly sizeBytes: number } {
    return { count: this.#entries.size, changedCount: this.#queueOf('changed').length, sizeBytes: this.#sizeBytes };
  }

  /** For each need, the scrubber that is due first. */
  get candidates(): Scrubber[] {
    return [...this.#queues.values()].flatMap((queue) => queue.at(-1)?.scrubber ?? []);
  }

  /** @param scrubber undefined if the database is no idle replica */
  set(database: string, scrubber: Scrubber | undefined): void {
    const former = this.#entries.get(database);
    if (former !== undefined) {
      const queue = this.#queueOf(former.need);
      queue.splice(queue.indexOf(former, placeIn(queue, former)), 1);
      this.#entries.delete(database);
      this.#sizeBytes -= former.sizeBytes;
    }
    if (scrubber !== undefined) {
      const { need, waitingSinceMs, sizeBytes } = scrubber;
      const entry = { scrubber, need, waitingSinceMs, sizeBytes };
      const queue = this.#queueOf(need);
      queue.splice(placeIn(queue, entry), 0, entry);
      this.#entries.set(database, entry);
      this.#sizeBytes += sizeBytes;
    }
  }

  /** Call this after a step or a restart of any scrubber. */
  refresh({ database }: Scrubber): void {
    this.set(database, this.#entries.get(database)?.scrubber);
  }

  #queueOf(need: ScrubNeed): Entry[] {
    const queue = this.#queues.get(need) ?? [];
    this.#queues.set(need, queue);
    return queue;
  }
}

/** The index of the first entry that has waited at least as long as the given one. */
function placeIn(queue: readonly Entry[], { waitingSinceMs }: Entry): number {
  let low = 0;
  let high = queue.length;
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    if ((queue[middle] as Entry).waitingSinceMs > waitingSinceMs) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return low;
}

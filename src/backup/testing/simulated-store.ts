import { QuorateError } from '../../errors/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import type { ListOptions, ObjectStore, StoredObject } from '../types.ts';

/** What goes wrong. Rates are between 0 and 1. */
export interface StoreFaults {
  /** Longest time that a request, and its answer, take. */
  readonly delayMs: number;
  /** Requests without an answer. Each of them takes effect at once, later, or never. */
  readonly errorRate: number;
  /** Requests that take effect a second time, later. */
  readonly repeatRate: number;
  readonly refusesDeletes: boolean;
}

const noFaults: StoreFaults = { delayMs: 0, errorRate: 0, repeatRate: 0, refusesDeletes: false };

const pageSize = 3;

/** What several simulated nodes store in the same place. */
export type SimulatedBucket = Map<string, Uint8Array>;

/** A store in memory. The same seed of the runtime causes the same faults. */
export class SimulatedStore implements ObjectStore {
  readonly name = 'simulated store';
  readonly #runtime: Runtime;
  readonly #objects: SimulatedBucket;
  #faults = noFaults;
  /** Number of requests so far. */
  requests = 0;
  /** The clock of the store, whose time its answers have. Default: none. */
  clock: (() => number) | undefined;
  clockMs: number | undefined;

  constructor(runtime: Runtime, objects: SimulatedBucket = new Map()) {
    this.#runtime = runtime;
    this.#objects = objects;
  }

  /** Sets the faults from now on; by default none. */
  setFaults(faults: Partial<StoreFaults>): void {
    this.#faults = { ...noFaults, ...faults };
  }

  create(key: string, content: Uint8Array, signal?: AbortSignal): Promise<boolean> {
    const copy = Uint8Array.from(content);
    return this.#request(signal, () => {
      const stored = this.#objects.get(key) ?? copy;
      this.#objects.set(key, stored);
      return Buffer.compare(stored, copy) === 0;
    });
  }

  read(key: string, signal?: AbortSignal): Promise<Uint8Array | undefined> {
    return this.#request(signal, () => {
      const stored = this.#objects.get(key);
      return stored && Uint8Array.from(stored);
    });
  }

  async *list(prefix: string, { after = '', signal }: ListOptions = {}): AsyncGenerator<StoredObject> {
    for (let last = after, isEnd = false; !isEnd;) {
      const page = await this.#request(signal, () => this.#page(prefix, last));
      yield* page;
      last = page.at(-1)?.key ?? last;
      isEnd = page.length < pageSize;
    }
  }

  folders(prefix: string, signal?: AbortSignal): Promise<string[]> {
    return this.#request(signal, () => {
      const below = [...this.#objects.keys()].filter((key) => key.startsWith(prefix));
      const parts = below.map((key) => key.slice(prefix.length).split('/'));
      return [...new Set(parts.flatMap(([first = '', ...rest]) => (rest.length > 0 ? [first] : [])))].sort();
    });
  }

  async delete(key: string, signal?: AbortSignal): Promise<void> {
    if (this.#faults.refusesDeletes) {
      throw new QuorateError('BACKUP_REFUSED', `${this.name} does not allow to delete`);
    }
    await this.#request(signal, () => this.#objects.delete(key));
  }

  async [Symbol.asyncDispose](): Promise<void> {}

  #page(prefix: string, after: string): StoredObject[] {
    const keys = [...this.#objects.keys()].filter((key) => key.startsWith(prefix) && key > after).sort();
    return keys.slice(0, pageSize).map((key) => ({ key, sizeBytes: this.#objects.get(key)?.length ?? 0 }));
  }

  async #request<T>(signal: AbortSignal | undefined, apply: () => T): Promise<T> {
    this.requests += 1;
    const { timers, random } = this.#runtime;
    const { delayMs, errorRate, repeatRate } = this.#faults;
    const applyLater = () => timers.after(random.next() * 20 * delayMs, apply);
    await timers.sleep(random.next() * delayMs, signal);
    if (random.next() < repeatRate) {
      applyLater();
    }
    if (random.next() >= errorRate) {
      const result = apply();
      const answeredAtMs = this.clock?.();
      await timers.sleep(random.next() * delayMs, signal);
      this.clockMs = answeredAtMs && Math.max(answeredAtMs, this.clockMs ?? 0);
      return result;
    }
    const effects = [apply, applyLater, () => {}];
    effects[Math.floor(random.next() * effects.length)]?.();
    throw new QuorateError('BACKUP_UNAVAILABLE', `${this.name} does not answer`);
  }
}

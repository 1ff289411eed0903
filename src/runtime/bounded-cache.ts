/**
 * A map with a maximum number of entries, which evicts the oldest one to make room. It iterates from the oldest entry to the newest.
 *
 * `get` and `set` leave a key in its place, so with them alone eviction is first in, first out. `use` and `setNewest` move a key to the
 * end, which makes an LRU cache. The class extends `Map` so that `get` and `has`, which run for every statement, are the built-in ones.
 */
export class BoundedCache<Key, Value extends NonNullable<unknown>> extends Map<Key, Value> {
  readonly #maxEntries: number;
  readonly #onEvict: ((value: Value, key: Key) => void) | undefined;

  /** @param onEvict is called after an entry was evicted, but not for one that is replaced, deleted or cleared */
  constructor(maxEntries: number, onEvict?: (value: Value, key: Key) => void) {
    super();
    this.#maxEntries = maxEntries;
    this.#onEvict = onEvict;
  }

  /** Like `get`, but an entry that is found becomes the newest. */
  use(key: Key): Value | undefined {
    const value = this.get(key);
    if (value !== undefined) {
      this.delete(key);
      super.set(key, value);
    }
    return value;
  }

  /** Adds an entry as the newest, or replaces the value of a known key in its place. */
  override set(key: Key, value: Value): this {
    super.set(key, value);
    if (this.size > this.#maxEntries) {
      this.evictOldest();
    }
    return this;
  }

  /** Like `set`, but a known key also becomes the newest. */
  setNewest(key: Key, value: Value): void {
    this.delete(key);
    this.set(key, value);
  }

  /** Evicts the oldest entry, if there is one. An owner with a second limit, such as a total size, calls this itself. */
  evictOldest(): void {
    const [oldest] = this;
    if (oldest !== undefined) {
      const [key, value] = oldest;
      this.delete(key);
      this.#onEvict?.(value, key);
    }
  }
}

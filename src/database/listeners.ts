/** A set of callbacks; each subscription returns the function that ends it. */
export class Listeners {
  readonly #listeners = new Set<() => void>();

  get size(): number {
    return this.#listeners.size;
  }

  subscribe(listener: () => void): () => void {
    // The wrapper makes each subscription distinct, even if the same function subscribes twice.
    const subscription = () => listener();
    this.#listeners.add(subscription);
    return () => {
      this.#listeners.delete(subscription);
    };
  }

  notify(): void {
    for (const listener of this.#listeners) {
      listener();
    }
  }
}

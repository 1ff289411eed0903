import type { TestContext } from 'node:test';
import type { Coordinator, CoordinatorEntry, MirrorUpdate } from '../../src/cluster/interface.ts';
import { until } from '../until.ts';

/** The state that a mirror has delivered. It does not want keys that end in `unwanted`. */
export class Mirrored {
  readonly entries = new Map<string, CoordinatorEntry>();
  readonly updates: MirrorUpdate[] = [];
  readonly #prefix: string;

  constructor(t: Pick<TestContext, 'after'>, coordinator: Coordinator, prefix: string) {
    this.#prefix = prefix;
    const mirror = coordinator.mirror(prefix, {
      wantsKey: (key) => !key.endsWith('unwanted'),
      update: (update) => this.#apply(update),
    });
    t.after(() => mirror[Symbol.dispose]());
  }

  get completeUpdates(): number {
    return this.updates.filter(({ isComplete }) => isComplete).length;
  }

  /** The values by their keys, without the prefix. */
  values(): Record<string, string> {
    return Object.fromEntries([...this.entries].map(([key, { value }]) => [key.slice(this.#prefix.length), value]));
  }

  /** Waits for a key, given without the prefix. */
  until(key: string): Promise<void> {
    return until(`${key} is mirrored`, () => this.entries.has(this.#prefix + key));
  }

  reach(revision: number): Promise<void> {
    return until(`revision ${revision} is mirrored`, () => (this.updates.at(-1)?.revision ?? 0) >= revision);
  }

  #apply(update: MirrorUpdate): void {
    this.updates.push(update);
    if (update.isComplete) {
      this.entries.clear();
    }
    for (const entry of update.entries) {
      this.entries.set(entry.key, entry);
    }
    for (const key of update.deletedKeys) {
      this.entries.delete(key);
    }
  }
}

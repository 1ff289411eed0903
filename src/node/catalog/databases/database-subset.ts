import type { ManagedDatabase } from './managed-database.ts';

/** Gets a database that was added, opened or closed, or whose settings have changed while it is idle; undefined if it was removed. */
export type CatalogListener = (name: string, database: ManagedDatabase | undefined) => void;

/**
 * The databases that periodic work has to look at: all that are not idle, and the idle ones that meet a condition. An idle database does not
 * change, so its condition is checked once, and thousands of others cost that work nothing.
 */
export class DatabaseSubset {
  readonly #databases = new Map<string, ManagedDatabase>();
  #sortedCache: readonly ManagedDatabase[] | undefined;

  constructor(
    catalog: { watch(listener: CatalogListener): void },
    includesIdle: (database: ManagedDatabase) => boolean,
  ) {
    catalog.watch((name, database) => {
      this.#sortedCache = undefined;
      if (database !== undefined && (database.state !== 'idle' || includesIdle(database))) {
        this.#databases.set(name, database);
      } else {
        this.#databases.delete(name);
      }
    });
  }

  /** Sorted by name. */
  list(): readonly ManagedDatabase[] {
    this.#sortedCache ??= [...this.#databases.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
    return this.#sortedCache;
  }
}

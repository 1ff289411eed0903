import type {
  CoordinatorChange,
  CoordinatorCondition,
  CoordinatorEntry,
  MirrorListener,
  MirrorUpdate,
} from '../coordinator.ts';

interface Mirror {
  readonly prefix: string;
  readonly listener: MirrorListener;
  /** Whether the listener has had all entries. */
  isLoaded: boolean;
}

/** All entries of a coordinator in memory, and the mirrors that follow them. */
export class CoordinatorState {
  /** By the folder of the key, so that reading one group does not look at all others. */
  readonly #folders = new Map<string, Map<string, CoordinatorEntry>>();
  readonly #mirrors = new Set<Mirror>();
  readonly #unpublishedKeys = new Set<string>();
  #revision = 0;

  get revision(): number {
    return this.#revision;
  }

  get(key: string): CoordinatorEntry | undefined {
    return this.#folders.get(folderOf(key))?.get(key);
  }

  /** Sorted by key. */
  list(prefix: string): CoordinatorEntry[] {
    const folders = [...this.#folders.keys()].filter((name) => name.startsWith(prefix) || name === folderOf(prefix));
    return folders
      .flatMap((name) => [...(this.#folders.get(name)?.values() ?? [])])
      .filter(({ key }) => key.startsWith(prefix))
      .sort((a, b) => (a.key < b.key ? -1 : 1));
  }

  /** @param pending revisions of keys that earlier commits of the same batch change; 0 for a deletion */
  holds(conditions: readonly CoordinatorCondition[], pending: ReadonlyMap<string, number>): boolean {
    return conditions.every(
      ({ key, changedRevision }) => (pending.get(key) ?? this.get(key)?.changedRevision ?? 0) === changedRevision,
    );
  }

  /** Applies one commit at the next revision. */
  apply(changes: readonly CoordinatorChange[]): void {
    this.#revision += 1;
    for (const { key, value } of changes) {
      const createdRevision = this.get(key)?.createdRevision ?? this.#revision;
      this.#set(
        key,
        value === undefined ? undefined : { key, value, createdRevision, changedRevision: this.#revision },
      );
      this.#unpublishedKeys.add(key);
    }
  }

  /** Replaces all entries. */
  reset(revision: number, entries: readonly CoordinatorEntry[]): void {
    this.#revision = revision;
    this.#folders.clear();
    for (const entry of entries) {
      this.#set(entry.key, entry);
    }
    for (const mirror of this.#mirrors) {
      mirror.isLoaded = false;
    }
  }

  #set(key: string, entry: CoordinatorEntry | undefined): void {
    const name = folderOf(key);
    const folder = this.#folders.get(name) ?? new Map<string, CoordinatorEntry>();
    if (entry === undefined) {
      folder.delete(key);
    } else {
      folder.set(key, entry);
    }
    if (folder.size === 0) {
      this.#folders.delete(name);
    } else {
      this.#folders.set(name, folder);
    }
  }

  /** Adds a mirror, which gets its first update from the next `publish`. */
  addMirror(prefix: string, listener: MirrorListener): Disposable {
    const mirror = { prefix, listener, isLoaded: false };
    this.#mirrors.add(mirror);
    return { [Symbol.dispose]: () => this.#mirrors.delete(mirror) };
  }

  get hasMirrors(): boolean {
    return this.#mirrors.size > 0;
  }

  /** Tells the mirrors what has changed since the last call. */
  publish(): void {
    const changedKeys = [...this.#unpublishedKeys];
    this.#unpublishedKeys.clear();
    for (const mirror of this.#mirrors) {
      const update = this.#updateOf(mirror, changedKeys);
      mirror.isLoaded = true;
      if (update !== undefined) {
        mirror.listener.update(update);
      }
    }
  }

  #updateOf({ prefix, listener, isLoaded }: Mirror, changedKeys: readonly string[]): MirrorUpdate | undefined {
    const { revision } = this;
    if (!isLoaded) {
      const entries = this.list(prefix).filter(({ key }) => listener.wantsKey(key));
      return { revision, isComplete: true, entries, deletedKeys: [] };
    }
    const changed = changedKeys.filter((key) => key.startsWith(prefix));
    const wanted = changed.filter((key) => listener.wantsKey(key));
    const entries = wanted.flatMap((key) => this.get(key) ?? []);
    const deletedKeys = wanted.filter((key) => this.get(key) === undefined);
    return changed.length === 0 ? undefined : { revision, isComplete: false, entries, deletedKeys };
  }
}

function folderOf(key: string): string {
  return key.slice(0, key.lastIndexOf('/') + 1);
}

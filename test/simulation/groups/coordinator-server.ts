import { checkListingSize } from '../../../src/cluster/coordinator.ts';
import type {
  CommitAnswer,
  Coordinator,
  CoordinatorChange,
  CoordinatorCondition,
  CoordinatorEntry,
  CoordinatorListing,
  MirrorUpdate,
} from '../../../src/cluster/interface.ts';
import type { SimulatedTime } from '../simulated-time.ts';
import { world } from '../simulated-time.ts';

/** The changes that one mirror has not taken yet. */
export interface ChangeFeed extends Disposable {
  /** Everything that has changed since the last call; undefined if nothing has. */
  take(wants: (key: string) => boolean): MirrorUpdate | undefined;
}

export interface CoordinatorContent {
  readonly entries: readonly CoordinatorEntry[];
  readonly revision: number;
}

/** What a node needs of a coordinator. */
export type CoordinatorEndpoint = Omit<CoordinatorServer, 'fail' | 'state' | 'restore' | 'copy'>;

interface Subscription {
  readonly prefix: string;
  readonly notify: () => void;
  /** Undefined if the next update must be complete. */
  changedKeys: Set<string> | undefined;
}

/** A coordinator that is right by construction: one map, one revision, one thing at a time. It survives everything, unless a copy is restored. */
export class CoordinatorServer {
  readonly name = 'coordinator';
  readonly process = world;
  readonly #time: SimulatedTime;
  readonly #entries = new Map<string, CoordinatorEntry>();
  readonly #subscriptions = new Set<Subscription>();
  #revision = 1;
  #downUntilMs = 0;

  constructor(time: SimulatedTime) {
    this.#time = time;
  }

  /** Nobody gets an answer for a while. */
  fail(durationMs: number): void {
    this.#downUntilMs = this.#time.nowMs + durationMs;
  }

  /** A copy of all entries. */
  get state(): CoordinatorContent {
    return { entries: [...this.#entries.values()], revision: this.#revision };
  }

  /** Puts a copy in the place of everything that has changed since. */
  restore({ entries, revision }: CoordinatorContent): void {
    this.#entries.clear();
    for (const entry of entries) {
      this.#entries.set(entry.key, entry);
    }
    this.#revision = revision;
    for (const subscription of this.#subscriptions) {
      subscription.changedKeys = undefined;
      subscription.notify();
    }
  }

  /** Copies the state. Returns what restores the copy. */
  copy(): () => void {
    const { state } = this;
    return () => this.restore(state);
  }

  get isDown(): boolean {
    return this.#downUntilMs > this.#time.nowMs;
  }

  get(key: string): CoordinatorEntry | undefined {
    return this.#entries.get(key);
  }

  /** @throws QuorateError RESULT_TOO_LARGE */
  list(prefix: string): CoordinatorListing {
    const entries = [...this.#entries.values()].filter(({ key }) => key.startsWith(prefix));
    checkListingSize(prefix, entries);
    return { revision: this.#revision, entries: entries.sort((a, b) => Buffer.compare(bytes(a), bytes(b))) };
  }

  keys(prefix: string): string[] {
    return [...this.#entries.keys()].filter((key) => key.startsWith(prefix)).sort();
  }

  commit(conditions: readonly CoordinatorCondition[], changes: readonly CoordinatorChange[]): CommitAnswer {
    const holds = conditions.every(
      ({ key, changedRevision }) => (this.#entries.get(key)?.changedRevision ?? 0) === changedRevision,
    );
    if (holds) {
      this.#change(changes);
    }
    return { done: holds, revision: this.#revision };
  }

  #change(changes: readonly CoordinatorChange[]): void {
    this.#revision += 1;
    const changedRevision = this.#revision;
    for (const { key, value } of changes) {
      const { createdRevision = changedRevision } = this.#entries.get(key) ?? {};
      this.#entries.delete(key);
      if (value !== undefined) {
        this.#entries.set(key, { key, value, createdRevision, changedRevision });
      }
    }
    for (const { prefix, notify, changedKeys } of this.#subscriptions) {
      for (const { key } of changes.filter((change) => change.key.startsWith(prefix))) {
        changedKeys?.add(key);
      }
      notify();
    }
  }

  /** Calls `notify` when the feed may have a new update. Its first update is there at once. */
  subscribe(prefix: string, notify: () => void): ChangeFeed {
    const subscription: Subscription = { prefix, notify, changedKeys: undefined };
    this.#subscriptions.add(subscription);
    return {
      take: (wants) => this.#takeUpdate(subscription, wants),
      [Symbol.dispose]: () => void this.#subscriptions.delete(subscription),
    };
  }

  #takeUpdate(subscription: Subscription, wants: (key: string) => boolean): MirrorUpdate | undefined {
    const { prefix, changedKeys } = subscription;
    if (changedKeys?.size === 0 || !this.#subscriptions.has(subscription)) {
      return undefined;
    }
    subscription.changedKeys = new Set();
    const keys = [...(changedKeys ?? this.keys(prefix))].filter(wants);
    return {
      revision: this.#revision,
      isComplete: changedKeys === undefined,
      entries: keys.flatMap((key) => this.#entries.get(key) ?? []),
      deletedKeys: keys.filter((key) => !this.#entries.has(key)),
    };
  }
}

/** A coordinator whose calls are answered at once. */
export function directCoordinator(server: CoordinatorServer): Coordinator {
  const calls: Partial<Coordinator> = {
    get: async (key) => server.get(key),
    list: async (prefix) => server.list(prefix),
    keys: async (prefix) => server.keys(prefix),
    commit: async (conditions, changes) => server.commit(conditions, changes),
    renew: async (conditions, changes) => server.commit(conditions, changes),
    mirror: (prefix, listener) => {
      const deliver = () => {
        const update = feed.take((key) => listener.wantsKey(key));
        if (update !== undefined) {
          listener.update(update);
        }
      };
      const feed = server.subscribe(prefix, () => queueMicrotask(deliver));
      queueMicrotask(deliver);
      return feed;
    },
  };
  return calls as Coordinator;
}

function bytes({ key }: CoordinatorEntry): Buffer {
  return Buffer.from(key);
}

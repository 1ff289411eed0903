/**
 * A node's copy of all groups, nodes and leases in the coordinator.
 *
 * If each group watched and read its own entries, the load on the coordinator would grow with the number of databases. Instead, a node
 * reads everything once and follows one watch. The map may lag, which is safe: every change in the coordinator is conditional on the
 * revisions that it was decided on. A member that must not act on an old state, such as a primary after its own commit, reads its group
 * directly. The result enters the map, so that a late event of the watch never takes the group back to an earlier state.
 */
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import { holdsInTime, type Runtime, Slots } from '../runtime/interface.ts';
import type { Coordinator, CoordinatorEntry, MirrorUpdate } from './coordinator.ts';
import {
  type GroupEntries,
  type GroupState,
  groupStateOf,
  groupsPrefix,
  journalKey,
  splitGroupKey,
} from './group-state.ts';
import {
  beatsPrefix,
  epochEntryOf,
  epochsPrefix,
  type LeaseName,
  type LeaseState,
  leaseKey,
  leaseNameOf,
  type NodeEntry,
  nodeEntryOf,
  nodesPrefix,
} from './leases/node-store.ts';

/** What has changed in the map. */
export interface MapChange {
  /** Whether the map was loaded anew. The other fields then name everything that exists, and everything that existed before. */
  readonly isFullReload: boolean;
  readonly databases: ReadonlySet<string>;
  readonly leases: readonly LeaseName[];
  readonly nodeIds: readonly string[];
}

interface GroupRecord {
  entries: Map<string, CoordinatorEntry>;
  /** Parsed when it is first needed. */
  state: GroupState | undefined;
}

/** Maximum number of direct reads at the same time; others wait. */
const maxConcurrentReads = 32;

/** How long `catchUp` waits for the watch, and how often it checks, in milliseconds. */
const catchUpPolling = { limitMs: 10_000, tickMs: 2 };

/** `catchUp` writes this key. When the watch delivers that revision, it has delivered all earlier changes. */
const barrierKey = 'barrier';

const nodePrefixes = [nodesPrefix, epochsPrefix, beatsPrefix];
const emptyGroupState = groupStateOf(new Map());

/** See the top of this file. */
export class ClusterMap implements Disposable {
  readonly #coordinator: Pick<Coordinator, 'mirror' | 'list' | 'commit'>;
  readonly #runtime: Runtime;
  readonly #onChange: (change: MapChange) => void;
  readonly #readSlots = new Slots(maxConcurrentReads);
  readonly #groups = new Map<string, GroupRecord>();
  /** The revisions of direct reads that are ahead of the watch, by database. */
  readonly #directReadRevisions = new Map<string, number>();
  /** Groups whose state in the map may be older than one that a member has seen. */
  readonly #possiblyStale = new Set<string>();
  /** The entries under `nodePrefixes`, by key. */
  readonly #nodeEntries = new Map<string, CoordinatorEntry>();
  readonly #nodes = new Map<string, NodeEntry>();
  /** By `leaseKey`. */
  readonly #leases = new Map<string, LeaseState>();
  #watch: Disposable | undefined;
  #revision = 0;
  /** Number of complete loads so far. */
  #fullLoadCount = 0;
  #groupChangeCount = 0;

  constructor(
    coordinator: Pick<Coordinator, 'mirror' | 'list' | 'commit'>,
    runtime: Runtime,
    onChange: (change: MapChange) => void,
  ) {
    this.#coordinator = coordinator;
    this.#runtime = runtime;
    this.#onChange = onChange;
  }

  start(): void {
    this.#watch ??= this.#coordinator.mirror('', {
      wantsKey: isKeptInMap,
      update: (update) => this.#applyWatchUpdate(update),
    });
  }

  get isLoaded(): boolean {
    return this.#fullLoadCount > 0;
  }

  /** The map has all changes up to this revision. */
  get revision(): number {
    return this.#revision;
  }

  /** Grows whenever a group changes. Unlike `revision`, it ignores the beats of nodes. */
  get groupChangeCount(): number {
    return this.#groupChangeCount;
  }

  /** Names of all databases with a group. */
  databaseNames(): string[] {
    return [...this.#groups].flatMap(([database, { entries }]) => (entries.has('config') ? [database] : []));
  }

  /** @throws QuorateError DATABASE_CORRUPT for an unreadable value */
  group(database: string): GroupState {
    const record = this.#groups.get(database);
    if (record === undefined) {
      return emptyGroupState;
    }
    record.state ??= groupStateOf(record.entries);
    return record.state;
  }

  /** Whether `group` may return an older state than an earlier `read` did. Another `read` clears this. */
  mayBeStale(database: string): boolean {
    return this.#possiblyStale.has(database);
  }

  node(nodeId: string): NodeEntry | undefined {
    return this.#nodes.get(nodeId);
  }

  lease(name: LeaseName): LeaseState | undefined {
    return this.#leases.get(leaseKey(name));
  }

  leasesOf(nodeId: string): LeaseState[] {
    return [...this.#leases.values()].filter((lease) => lease.nodeId === nodeId);
  }

  /** Resolves when the map has all changes that were made before the call. @throws QuorateError COORDINATOR_UNAVAILABLE */
  async catchUp(): Promise<void> {
    let { revision } = await this.#coordinator.list(barrierKey);
    if (!this.isLoaded || this.#revision < revision) {
      // The revision of a read may belong to a key of another cluster, which the watch never delivers.
      ({ revision } = await this.#coordinator.commit([], [{ key: barrierKey, value: '' }]));
    }
    if (!(await holdsInTime(this.#runtime, catchUpPolling, () => this.isLoaded && this.#revision >= revision))) {
      throw new QuorateError(
        'COORDINATOR_UNAVAILABLE',
        'this node has not received the latest changes from the coordinator',
        {
          hint: 'Try again in a moment.',
        },
      );
    }
  }

  /** Reads the current state of a group from the coordinator. @throws QuorateError COORDINATOR_UNAVAILABLE, DATABASE_CORRUPT */
  async read(database: string): Promise<GroupState> {
    using _slot = await this.#readSlots.acquire();
    const fullLoadsBeforeRead = this.#fullLoadCount;
    const { revision, entries: found } = await this.#coordinator.list(`${groupsPrefix}${database}/`);
    const entries = new Map(
      found.filter(({ key }) => isKeptInMap(key)).map((entry) => [splitGroupKey(entry.key).name, entry]),
    );
    if (fullLoadsBeforeRead === this.#fullLoadCount) {
      this.#possiblyStale.delete(database);
      this.#applyDirectRead(database, entries, revision);
    } else {
      // The map was reloaded meanwhile. The answer may come from before a restore of the coordinator, so its revision cannot be compared
      // with that of the map.
      this.#possiblyStale.add(database);
    }
    return groupStateOf(entries);
  }

  #applyDirectRead(database: string, entries: Map<string, CoordinatorEntry>, revision: number): void {
    if (revision <= Math.max(this.#revision, this.#directReadRevisions.get(database) ?? 0)) {
      return;
    }
    this.#directReadRevisions.set(database, revision);
    if (!haveSameRevisions(this.#groups.get(database)?.entries ?? new Map(), entries)) {
      this.#groups.set(database, { entries, state: undefined });
      this.#dropIfEmpty(database);
      this.#groupChangeCount += 1;
      this.#onChange({ isFullReload: false, databases: new Set([database]), leases: [], nodeIds: [] });
    }
  }

  #dropIfEmpty(database: string): void {
    if (this.#groups.get(database)?.entries.size === 0) {
      this.#groups.delete(database);
    }
  }

  #applyWatchUpdate({ revision, isComplete, entries, deletedKeys }: MirrorUpdate): void {
    const databases = new Set(isComplete ? this.#groups.keys() : []);
    const nodeKeys = new Set(isComplete ? this.#nodeEntries.keys() : []);
    this.#advanceRevision({ revision, isComplete });
    const changes = [
      ...deletedKeys.map((key) => ({ key, entry: undefined })),
      ...entries.map((entry) => ({ key: entry.key, entry })),
    ];
    for (const { key, entry } of changes) {
      if (!key.startsWith(groupsPrefix)) {
        setOrDelete(this.#nodeEntries, key, entry);
        nodeKeys.add(key);
        continue;
      }
      const { database, name } = splitGroupKey(key);
      if (!this.#directReadRevisions.has(database)) {
        const record = this.#groups.get(database) ?? { entries: new Map(), state: undefined };
        setOrDelete(record.entries, name, entry);
        record.state = undefined;
        this.#groups.set(database, record);
        this.#dropIfEmpty(database);
        databases.add(database);
      }
    }
    this.#groupChangeCount += databases.size;
    this.#onChange({ isFullReload: isComplete, databases, ...this.#parseNodes(nodeKeys) });
  }

  /** Forgets the direct reads that the watch has passed. A complete update replaces everything, because revisions may have gone back. */
  #advanceRevision({ revision, isComplete }: Omit<MirrorUpdate, 'entries' | 'deletedKeys'>): void {
    this.#revision = revision;
    for (const [database, readRevision] of this.#directReadRevisions) {
      if (isComplete && readRevision > revision) {
        this.#possiblyStale.add(database);
      }
      if (isComplete || readRevision < revision) {
        this.#directReadRevisions.delete(database);
      }
    }
    if (isComplete) {
      this.#fullLoadCount += 1;
      this.#groups.clear();
      this.#nodeEntries.clear();
    }
  }

  #parseNodes(changedKeys: ReadonlySet<string>): Pick<MapChange, 'nodeIds' | 'leases'> {
    const changedUnder = (prefix: string) =>
      [...changedKeys].filter((key) => key.startsWith(prefix)).map((key) => key.slice(prefix.length));
    const nodeIds = changedUnder(nodesPrefix);
    for (const nodeId of nodeIds) {
      setOrDelete(this.#nodes, nodeId, this.#parseOrLog(nodesPrefix + nodeId, nodeEntryOf));
    }
    const leaseKeys = [...new Set([...changedUnder(epochsPrefix), ...changedUnder(beatsPrefix)])];
    for (const key of leaseKeys) {
      const entry = this.#parseOrLog(epochsPrefix + key, epochEntryOf);
      const revision = this.#nodeEntries.get(epochsPrefix + key)?.changedRevision ?? 0;
      const beatRevision = this.#nodeEntries.get(beatsPrefix + key)?.changedRevision ?? 0;
      setOrDelete(this.#leases, key, entry && { ...leaseNameOf(key), revision, entry, beatRevision });
    }
    return { nodeIds, leases: leaseKeys.map(leaseNameOf) };
  }

  /** An unreadable entry of one node must not stop the map. */
  #parseOrLog<T>(key: string, parse: (entry: CoordinatorEntry) => T): T | undefined {
    const entry = this.#nodeEntries.get(key);
    try {
      return entry && parse(entry);
    } catch (thrown) {
      const { code, message, hint } = asQuorateError(thrown);
      this.#runtime.logger.error({ code, hint }, message);
      return undefined;
    }
  }

  [Symbol.dispose](): void {
    this.#watch?.[Symbol.dispose]();
  }
}

function isKeptInMap(key: string): boolean {
  // The journal is a group's history of elections, which is read on demand.
  return key.startsWith(groupsPrefix)
    ? splitGroupKey(key).name !== journalKey
    : nodePrefixes.some((prefix) => key.startsWith(prefix));
}

function haveSameRevisions(one: GroupEntries, other: GroupEntries): boolean {
  const isInOther = ([name, entry]: [string, CoordinatorEntry]) =>
    other.get(name)?.changedRevision === entry.changedRevision;
  return one.size === other.size && [...one].every(isInOther);
}

function setOrDelete<T>(map: Map<string, T>, key: string, value: T | undefined): void {
  if (value === undefined) {
    map.delete(key);
  } else {
    map.set(key, value);
  }
}

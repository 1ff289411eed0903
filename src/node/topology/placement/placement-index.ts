import type { GroupConfig, GroupState } from '../../../cluster/interface.ts';
import { isPlacedMember } from '../../basics/group-config/placement-rules.ts';
import { builtInDatabases } from '../../basics/settings/database-names.ts';

/** What a node has, or is about to get or give up. */
export interface NodeCounts {
  /** With those that it is still copying. */
  copies: number;
  primaries: number;
  incoming: number;
  /** With released copies that it has not deleted yet. */
  outgoing: number;
}

/** The part of a group that placement depends on. */
export interface IndexedGroup {
  readonly config: GroupConfig;
  /** The node that leads it, or did so last. */
  readonly primary: string | undefined;
}

const noCounts: Readonly<NodeCounts> = { copies: 0, primaries: 0, incoming: 0, outgoing: 0 };

/**
 * Totals over the groups of all databases but the built-in ones, which are on every node. They follow each change of a group, so that status
 * and the creation of a database take no longer with 100,000 databases than with ten.
 */
export class PlacementIndex {
  readonly #groups = new Map<string, IndexedGroup>();
  readonly #counts = new Map<string, NodeCounts>();
  readonly #moving = new Set<string>();
  readonly #copying = new Set<string>();
  readonly #releasing = new Set<string>();
  readonly #linked = new Set<string>();
  readonly #kinds = new Map<string, Set<string>>();
  #version = 0;

  get groups(): ReadonlyMap<string, IndexedGroup> {
    return this.#groups;
  }

  /** Databases with a running move. */
  get moving(): ReadonlySet<string> {
    return this.#moving;
  }

  /** Databases without a move that have a learner, as new ones do. They cannot move until it has its copy, or is away. */
  get copying(): ReadonlySet<string> {
    return this.#copying;
  }

  /** Databases with a released copy that is not deleted yet. */
  get releasing(): ReadonlySet<string> {
    return this.#releasing;
  }

  /** Databases whose groups have `linkedNodes`. */
  get linked(): ReadonlySet<string> {
    return this.#linked;
  }

  /** The databases, in sets with the same members, primary and rules. Those of one set fail alike. */
  get kinds(): Iterable<ReadonlySet<string>> {
    return this.#kinds.values();
  }

  /** Grows with each change. */
  get version(): number {
    return this.#version;
  }

  countsOf(nodeId: string): Readonly<NodeCounts> {
    return this.#counts.get(nodeId) ?? noCounts;
  }

  /** @param state undefined if the group cannot be read */
  update(database: string, state: Pick<GroupState, 'config' | 'leader'> | undefined): void {
    const config = state?.config?.deleted || builtInDatabases.has(database) ? undefined : state?.config;
    const primary = config && state?.leader?.nodeId;
    const before = this.#groups.get(database);
    // The map parses each configuration once, so a heartbeat yields the same object.
    if (before?.config === config && before?.primary === primary) {
      return;
    }
    this.#version += 1;
    if (before !== undefined) {
      this.#groups.delete(database);
      this.#count(before, -1);
      this.#removeFromKind(before);
    }
    if (config !== undefined) {
      this.#groups.set(database, { config, primary });
      this.#count({ config, primary }, 1);
      this.#addToKind({ config, primary });
    }
    const isMoving = config?.target !== undefined;
    const sets = [
      [this.#moving, isMoving],
      [this.#copying, !isMoving && config?.members.some(({ learner }) => learner) === true],
      [this.#releasing, config?.released !== undefined],
      [this.#linked, (config?.linkedNodes?.length ?? 0) > 0],
    ] as const;
    for (const [databases, isIncluded] of sets) {
      if (isIncluded) {
        databases.add(database);
      } else {
        databases.delete(database);
      }
    }
  }

  #addToKind(group: IndexedGroup): void {
    const key = kindOf(group);
    this.#kinds.set(key, (this.#kinds.get(key) ?? new Set<string>()).add(group.config.database));
  }

  #removeFromKind(group: IndexedGroup): void {
    const key = kindOf(group);
    const databases = this.#kinds.get(key);
    databases?.delete(group.config.database);
    if (databases?.size === 0) {
      this.#kinds.delete(key);
    }
  }

  #count({ config, primary }: IndexedGroup, change: 1 | -1): void {
    const add = (total: keyof NodeCounts, nodeIds: readonly string[]) => {
      for (const nodeId of nodeIds) {
        const counts = this.#counts.get(nodeId) ?? { ...noCounts };
        counts[total] += change;
        this.#counts.set(nodeId, counts);
      }
    };
    const members = config.members.filter(isPlacedMember).map(({ nodeId }) => nodeId);
    add('copies', members);
    add(
      'primaries',
      members.filter((nodeId) => nodeId === primary),
    );
    add('incoming', config.target?.joining ?? []);
    add('outgoing', [...(config.target?.leaving ?? []), ...(config.released ?? []).map(({ member }) => member.nodeId)]);
  }
}

function kindOf({ config: { members, acks, failover, pausedUntilMs }, primary }: IndexedGroup): string {
  const sortedMembers = members.toSorted((a, b) => (a.nodeId < b.nodeId ? -1 : 1));
  return JSON.stringify([sortedMembers, acks, failover, pausedUntilMs, primary]);
}

/**
 * A name can pass to another database, by a restore or by a deletion and a creation, so only the id shows that a copy belongs to a group.
 * A stray copy has the name of a group but does not belong to it. It is never served, and never deleted unless somebody discards it (I6).
 */
import type { GroupConfig, NodeCoordination } from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { holdsInTime, type Runtime } from '../../../runtime/interface.ts';
import { hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import { builtInDatabases, systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';

/** How long a start waits for the groups, then for current copies, and how often it checks, in milliseconds. */
const startPolling = { limitMs: 5_000, tickMs: 10 } as const;

/** Whether a node has the content of a live group, and a vote in it. */
export function isCompleteCopy(config: GroupConfig, nodeId: string, copy: ManagedDatabase | undefined): boolean {
  const isVoter = config.members.some((member) => member.nodeId === nodeId && !member.witness && !member.learner);
  // The id of a group changes only together with the votes, so a voter that takes part needs no comparison.
  return isVoter && copy !== undefined && (copy.specification.isInGroup || hexDatabaseId(copy) === config.databaseId);
}

interface CopyGuardOptions {
  readonly nodeId: string;
  readonly databases: DatabaseCatalog;
  readonly map: Pick<NodeCoordination['map'], 'group' | 'isLoaded'>;
  readonly runtime: Runtime;
  /** Whether the cluster spreads its databases. */
  readonly isPlaced: () => boolean;
  /** Whether the map may still lack the group that this node has created for a database. */
  readonly hasNewGroup: (name: string) => boolean;
  /** Whether this node adds itself to every group. */
  readonly joinsAll: boolean;
}

/** Keeps a node from serving stray copies, with any coordinator, and with or without placement. */
export class CopyGuard {
  readonly #options: CopyGuardOptions;

  constructor(options: CopyGuardOptions) {
    this.#options = options;
  }

  get knowsGroups(): boolean {
    return this.#options.map.isLoaded;
  }

  /** Whether every new database gets a group, so that a name without one is free or was deleted. */
  get #sharesNames(): boolean {
    const { map, joinsAll, databases } = this.#options;
    const config = databases.isInGroup(systemDatabaseName) ? map.group(systemDatabaseName).config : undefined;
    return config !== undefined && (joinsAll || config.newDatabases === true);
  }

  /**
   * Whether the group with the name of a copy decides what the copy must contain. Without placement, a database that never was in a group
   * belongs to its node alone. So does a copy that has left its group, while no database of the cluster has its name.
   */
  governs(copy: ManagedDatabase): boolean {
    const { map, isPlaced } = this.#options;
    if (copy.specification.isInGroup || isPlaced()) {
      return true;
    }
    const config = isFormerMember(copy) && this.#sharesNames ? map.group(copy.name).config : undefined;
    // A member also leaves a deleted group, just before it deletes its copy.
    const isMember = config?.members.some(({ nodeId }) => nodeId === this.#options.nodeId) === true;
    return config !== undefined && (!config.deleted || isMember);
  }

  /**
   * Call this before a node serves its copies, which may have been deleted, replaced or moved while it was away. It gives up after a
   * while, so that reads work without the coordinator.
   */
  async awaitGroups(): Promise<void> {
    const { databases, runtime, isPlaced } = this.#options;
    const copies = databases.list().filter(({ name }) => !builtInDatabases.has(name));
    if (isPlaced() || copies.some((copy) => copy.specification.isInGroup || isFormerMember(copy))) {
      await holdsInTime(runtime, startPolling, () => this.knowsGroups);
    }
    // An application reads its files without asking this guard. With placement, it waits for a copy when it opens the database.
    const isOutdated = (copy: ManagedDatabase) => databases.find(copy.name) === copy && this.#isOutdatedMember(copy);
    const outdated = isPlaced() ? [] : copies.filter(isOutdated);
    await holdsInTime(runtime, startPolling, () => !outdated.some(isOutdated));
  }

  /** @throws QuorateError DATABASE_NOT_FOUND or UNAVAILABLE if the copy has rows that the cluster has deleted or replaced */
  refuseStrayCopy(copy: ManagedDatabase): void {
    const { name } = copy;
    switch (this.#findingOf(copy)) {
      case 'no group':
        throw new QuorateError('UNAVAILABLE', `the cluster has no database ${name}, although this node has a copy`, {
          hint: `If it was deleted, run on this node: quorate database discard ${name}. To save its data: quorate database export ${name} FILE`,
        });
      case 'deleted':
        throw new QuorateError('DATABASE_NOT_FOUND', `database ${name} was deleted`);
      case 'replaced':
        throw new QuorateError('UNAVAILABLE', `this node has no current copy of database ${name}`, {
          hint: 'Try again, or use another node. To see which nodes run: quorate status',
        });
      default:
    }
  }

  /** Like `refuseStrayCopy`, for exports and templates. They accept a copy that waits for an operator, who may want to save its rows. */
  refuseOutdatedMember(copy: ManagedDatabase): void {
    if (this.#isOutdatedMember(copy)) {
      this.refuseStrayCopy(copy);
    }
  }

  /** Whether the node is about to delete or replace a copy by itself. */
  #isOutdatedMember(copy: ManagedDatabase): boolean {
    const finding = this.#findingOf(copy);
    return copy.specification.isInGroup && (finding === 'deleted' || finding === 'replaced');
  }

  /** Why a copy is stray; undefined if it is not, or if that is unknown. */
  #findingOf(copy: ManagedDatabase): Finding | undefined {
    const { databases, map, isPlaced, hasNewGroup } = this.#options;
    const isNew = databases.creations.stateOf(copy.name) !== undefined || hasNewGroup(copy.name);
    if (!map.isLoaded || builtInDatabases.has(copy.name) || isNew) {
      return undefined;
    }
    try {
      return this.governs(copy) ? this.#compare(copy, map.group(copy.name).config) : undefined;
    } catch (error) {
      // `GroupReconciler` reports a group that cannot be read. Reads continue, unless the database may have moved away.
      if (isPlaced()) {
        throw error;
      }
      return undefined;
    }
  }

  #compare(copy: ManagedDatabase, config: GroupConfig | undefined): Finding | undefined {
    const { isInGroup, isDetached } = copy.specification;
    if (config === undefined) {
      // An unloaded copy has an error of its own.
      return copy.state !== 'unloaded' && (isInGroup || isFormerMember(copy)) && this.#sharesNames
        ? 'no group'
        : undefined;
    }
    if (config.deleted) {
      return isInGroup || isDetached ? 'deleted' : undefined;
    }
    // A new learner has neither an id nor rows, and can already forward writes.
    const isCurrent =
      isCompleteCopy(config, this.#options.nodeId, copy) || [config.databaseId, ''].includes(hexDatabaseId(copy));
    return isCurrent ? undefined : 'replaced';
  }
}

type Finding = 'no group' | 'deleted' | 'replaced';

/** Whether a copy has left its group, and has been given no other use since. */
export function isFormerMember({ specification, settings, replicatorStatus }: ManagedDatabase): boolean {
  return specification.isDetached && settings?.hasLeftGroup === true && replicatorStatus === undefined;
}

import type { GroupConfig, GroupMember, GroupState, NodeCoordination } from '../../../cluster/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import { defaultRepairAfterMs, isPlacedMember } from '../../basics/group-config/placement-rules.ts';
import { builtInDatabases, systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { GrpcGroupPeers } from '../peers/group-peers.ts';
import { planCluster } from './cluster-plan.ts';
import { type ClusterInventory, collectInventories } from './inventories.ts';
import { NodePresence } from './node-presence.ts';
import { type IndexedGroup, PlacementIndex } from './placement-index.ts';
import { isSuspended } from './planner/placement-plan.ts';
import type { PlacementPlan } from './planner/types.ts';

/** Milliseconds for which a node that a running move needs may be away. A restart of a node that is short of processor time takes less. */
const goneAfterMs = 15_000;

/**
 * Why no move starts.
 * - `paused`: somebody has paused moves.
 * - `earlier-version`: a node would not know what to do.
 * - `nodes-away`: more than a third of the nodes are away.
 * - `settling`: a node has just started.
 */
export type PauseReason = 'paused' | 'earlier-version' | 'nodes-away' | 'settling';

interface ClusterPlan extends PlacementPlan {
  /** The group of a database with a move, as it was when the planning began. */
  readonly configOf: (database: string) => GroupConfig;
}

interface ClusterLayoutOptions {
  readonly map: Pick<NodeCoordination['map'], 'group' | 'node'>;
  readonly peers: Pick<GrpcGroupPeers, 'requestInventory'>;
  readonly runtime: Pick<Runtime, 'clock' | 'timers'>;
  /** Whether a node holds its lease; undefined if it uses none. */
  readonly isAlive: (nodeId: string) => boolean | undefined;
}

/** What every node knows about its cluster without asking: which nodes there are, which of them run, and where each database is. */
export class ClusterLayout {
  readonly index = new PlacementIndex();
  readonly presence: NodePresence;
  readonly #options: ClusterLayoutOptions;

  constructor(options: ClusterLayoutOptions) {
    this.#options = options;
    this.presence = new NodePresence(options.runtime.clock, (nodeId) => options.isAlive(nodeId) === true);
  }

  /** The group of `systemdb`, which lists the nodes; undefined unless new databases get groups with them. */
  get systemGroup(): GroupConfig | undefined {
    const config = this.#readGroup(systemDatabaseName)?.config;
    return config?.newDatabases ? config : undefined;
  }

  /** Milliseconds since 1970. */
  get nowMs(): number {
    return this.#options.runtime.clock.nowMs();
  }

  /** Call this with the groups that have changed in the map. */
  onGroupsChanged(databases: Iterable<string>): void {
    for (const database of databases) {
      this.index.update(database, this.#readGroup(database));
    }
  }

  #readGroup(database: string): GroupState | undefined {
    try {
      return this.#options.map.group(database);
    } catch {
      // `GroupReconciler` reports a configuration that cannot be read.
      return undefined;
    }
  }

  /** Undefined if the database has no group, or is deleted. */
  groupOf(database: string): IndexedGroup | undefined {
    const { config, leader } = this.#readGroup(database) ?? {};
    return config === undefined || config.deleted ? undefined : { config, primary: leader?.nodeId };
  }

  /** The term of the last primary of a database; 0 if none is known. */
  termOf(database: string): number {
    return this.#readGroup(database)?.leader?.term ?? 0;
  }

  get builtInGroups(): IndexedGroup[] {
    return [...builtInDatabases].flatMap((database) => this.groupOf(database) ?? []);
  }

  movingGroups(): IndexedGroup[] {
    const groups = [...this.index.moving].flatMap((database) => this.groupOf(database) ?? []);
    return [...groups, ...this.builtInGroups.filter(({ config }) => config.target !== undefined)];
  }

  /** Whether a node has been away for so long that no running move should wait for it. */
  isGone(nodeId: string): boolean {
    const isListed = this.systemGroup?.members.some((member) => member.nodeId === nodeId) === true;
    return !isListed || (this.presence.awayMs(nodeId) ?? 0) > goneAfterMs;
  }

  /** Whether a node has announced that it has no room for new databases. */
  isFull(nodeId: string): boolean {
    return this.#options.map.node(nodeId)?.isFull === true;
  }

  /** The nodes whose version cannot move databases, or that use no node lease, without which nobody can tell whether they run. */
  unsupportedNodes({ members }: GroupConfig): GroupMember[] {
    const isSupported = ({ nodeId }: GroupMember) => {
      const { placement = false, nodeLease = false } = this.#options.map.node(nodeId) ?? {};
      return placement && nodeLease;
    };
    return members.filter((member) => !isSupported(member));
  }

  pauseReason(systemGroup: GroupConfig): PauseReason | undefined {
    const nodeIds = systemGroup.members.filter(isPlacedMember).map(({ nodeId }) => nodeId);
    if (systemGroup.clusterPlacement?.paused) {
      return 'paused';
    }
    if (this.unsupportedNodes(systemGroup).length > 0) {
      return 'earlier-version';
    }
    if (isSuspended(nodeIds.map((nodeId) => ({ presence: this.presence.presenceOf(nodeId, Infinity) })))) {
      return 'nodes-away';
    }
    return nodeIds.some((nodeId) => this.presence.isSettling(nodeId)) ? 'settling' : undefined;
  }

  /** Changes whenever the nodes or the settings do, so that a plan is outdated. */
  nodesFingerprint({ members, clusterPlacement }: GroupConfig): string {
    const { repairAfterMs = defaultRepairAfterMs } = clusterPlacement ?? {};
    const nodes = members.map(({ nodeId, zone }) => [nodeId, zone, this.presence.presenceOf(nodeId, repairAfterMs)]);
    return JSON.stringify([nodes, clusterPlacement]);
  }

  collectInventories(
    { members }: GroupConfig,
    request: { readonly withDatabases: boolean },
  ): Promise<ClusterInventory> {
    const running = members.filter(({ nodeId }) => this.presence.awayMs(nodeId) === undefined);
    return collectInventories(this.#options.peers, running, request);
  }

  /** @param changed takes the place of the group with its name, for a dry run */
  async plan(systemGroup: GroupConfig, inventory: ClusterInventory, changed?: GroupConfig): Promise<ClusterPlan> {
    const { presence, builtInGroups, index } = this;
    const groups = new Map(index.groups);
    if (changed !== undefined) {
      groups.set(changed.database, { config: changed, primary: groups.get(changed.database)?.primary });
    }
    const { clock, timers } = this.#options.runtime;
    const state = { systemGroup, groups, movingGroups: this.movingGroups(), builtInGroups, presence, inventory };
    const plan = await planCluster({ ...state, nowMs: clock.nowMs() }, timers);
    const plannedGroup = (database: string) =>
      groups.get(database) ?? builtInGroups.find(({ config }) => config.database === database);
    return { ...plan, configOf: (database) => (plannedGroup(database) as IndexedGroup).config };
  }
}

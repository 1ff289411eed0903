/**
 * Placement on one node: which databases are where, where the requests for each go, and the moves between nodes. DESIGN.md explains how the
 * parts fit together.
 */

import { isDeepStrictEqual } from 'node:util';
import {
  countsForAcks,
  type GroupConfig,
  type GroupMember,
  type GroupState,
  type GroupStore,
  type NodeCoordination,
  type NodeEntry,
  type PlacementRule,
} from '../../../cluster/interface.ts';
import { replicaIdOf } from '../../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import type * as wire from '../../../proto/interface.ts';
import { Schedule } from '../../../runtime/interface.ts';
import type { NodeDirectory } from '../../basics/data-directory/node-directory.ts';
import { withChosenPrimary, withRule } from '../../basics/group-config/placement-rules.ts';
import { builtInDatabases, systemDatabaseName } from '../../basics/settings/database-names.ts';
import { DatabaseSubset } from '../../catalog/databases/database-subset.ts';
import type { GrpcGroupPeers } from '../peers/group-peers.ts';
import { ClusterLayout } from './cluster-layout.ts';
import { recordLinks, takesRowsFromOthers } from './database-links.ts';
import { collectInventories, localInventory } from './inventories.ts';
import { chooseFirstPrimary, chooseMembers, type NewDatabase } from './new-members.ts';
import { PlacementCommands } from './placement-commands.ts';
import type { NodeCounts } from './placement-index.ts';
import { Rebalancer } from './rebalancer.ts';
import { type ReleaseContext, removeReleasedCopy, setCopyAside, strayReason } from './released-copies.ts';
import { ReleasedFolders } from './released-folders.ts';
import { isCompleteCopy } from './stray-copies.ts';
import { isUngroupedPrimary, refuseUngroupedName, ungroupedNames } from './ungrouped-names.ts';

/** What placement needs to know about the disk and the limits of its node. */
export interface PlacementResources {
  readonly directory: Pick<NodeDirectory, 'freeBytes' | 'releasedPath' | 'isPlaced' | 'markPlaced'>;
  readonly maxDatabases: number;
  /** Free bytes below which writes are refused. */
  readonly minFreeBytes: number;
  /** Whether primaries are spread although nobody has given the cluster any settings. */
  readonly spreadsByDefault: boolean;
}

export interface PlacementOptions extends Omit<ReleaseContext, 'folders' | 'peers'>, PlacementResources {
  readonly coordination: Pick<NodeCoordination, 'map' | 'storeOf' | 'announce'>;
  readonly peers: Pick<GrpcGroupPeers, 'upstream' | 'requestInventory'>;
  /** Whether this node is the primary of `systemdb`, on which the planner runs. */
  readonly isPlanner: () => boolean;
}

export interface PlacementReport {
  readonly nodes: readonly (NodeCounts & { readonly name: string; readonly isUp: boolean })[];
  /** Number of running moves. */
  readonly moves: number;
  /** Whether no move starts, for any reason. */
  readonly isPaused: boolean;
}

/** Milliseconds between two rounds: at rest, and after a change of a group while moves are running. */
const roundIntervalMs = { atRest: 1_000, afterChange: 50 } as const;

/** Milliseconds between two comparisons of the links on this node with those in the groups. */
const linkIntervalMs = 5_000;

/** Placement keeps this many times `min-free-bytes` free on each disk, so that it acts before writes are refused. */
const diskReserveFactor = 2;

/** See the top of this file. */
export class Placement implements Disposable {
  readonly cluster: ClusterLayout;
  readonly commands: PlacementCommands;
  readonly folders: ReleasedFolders;
  readonly #options: PlacementOptions;
  readonly #schedule: Schedule;
  readonly #maybeLinked: DatabaseSubset;
  readonly #maybeUngrouped: DatabaseSubset;
  /** Undefined unless the planner runs here. */
  #rebalancer: Rebalancer | undefined;
  #isRoundRunning = false;
  #linksDueAtMs = -Infinity;
  #isFull = false;
  #announced: Placement['announcement'] = { placement: true };
  /** What the data folder says about `isEnabled`. */
  #isMarkedPlaced: boolean;

  constructor(options: PlacementOptions) {
    const { coordination, runtime, directory } = options;
    this.#options = options;
    this.#isMarkedPlaced = directory.isPlaced;
    this.#schedule = new Schedule(runtime.timers);
    this.#maybeLinked = new DatabaseSubset(options.databases, ({ specification }) =>
      takesRowsFromOthers(specification),
    );
    this.#maybeUngrouped = new DatabaseSubset(options.databases, isUngroupedPrimary);
    this.cluster = new ClusterLayout({ ...options, map: coordination.map });
    this.commands = new PlacementCommands({ cluster: this.cluster, storeOf: (name) => coordination.storeOf(name) });
    const isDiskShort = () => directory.freeBytes() < diskReserveFactor * options.minFreeBytes;
    this.folders = new ReleasedFolders({ directory: directory.releasedPath, runtime, isDiskShort });
    this.#schedule.every(roundIntervalMs.atRest, () => void this.#runRound());
  }

  /** Whether the cluster has settings for placement. Without them, each node answers only for the databases that it has. */
  get isEnabled(): boolean {
    const { systemGroup } = this.cluster;
    // Until its map is loaded, a restarted node would otherwise claim that the databases of the others do not exist.
    const isUnknown = systemGroup === undefined && !this.#options.coordination.map.isLoaded;
    return isUnknown ? this.#isMarkedPlaced : systemGroup?.clusterPlacement !== undefined;
  }

  /** Whether the cluster has databases, on any nodes, besides the built-in ones. True while that is unknown. */
  get mayHaveDatabases(): boolean {
    return this.isEnabled && (this.cluster.index.groups.size > 0 || !this.#options.coordination.map.isLoaded);
  }

  /** What this node publishes about itself in the coordinator. */
  get announcement(): Pick<NodeEntry, 'placement' | 'isFull' | 'ungrouped'> {
    const { databases, spreadsByDefault } = this.#options;
    const includesOrdinary = this.isEnabled || spreadsByDefault;
    const candidates = includesOrdinary ? this.#maybeUngrouped : this.#maybeLinked;
    // The first announcement can precede the map, and must not withdraw the names from before the start.
    const ungrouped = databases.isInGroup(systemDatabaseName)
      ? ungroupedNames({ list: () => candidates.list(), creations: databases.creations }, { includesOrdinary })
      : [];
    return { placement: true, ...(this.#isFull && { isFull: true }), ...(ungrouped.length > 0 && { ungrouped }) };
  }

  /** @throws QuorateError as `refuseUngroupedName` does */
  async refuseUngroupedName(database: string): Promise<void> {
    await refuseUngroupedName({ ...this.#options, cluster: this.cluster }, database);
  }

  /** What must leave a node; undefined if it is not drained. */
  drainOf(nodeId: string): 'primaries' | 'copies' | undefined {
    return this.cluster.systemGroup?.clusterPlacement?.drains?.[nodeId];
  }

  /** Call this with the groups that have changed in the map. */
  onGroupsChanged(databases: Iterable<string>): void {
    const { index } = this.cluster;
    const movesBefore = index.moving.size;
    this.cluster.onGroupsChanged(databases);
    this.#markFolder();
    if (this.#rebalancer !== undefined && index.moving.size < movesBefore) {
      this.#schedule.within(roundIntervalMs.afterChange, () => void this.#runRound(), 'after a move');
    }
  }

  /**
   * The members to which this node passes the requests for a database, the best first; undefined if it answers them itself. A copy that is
   * incomplete or was released answers nothing, because it may be outdated.
   */
  remoteMembers(database: string): readonly GroupMember[] | undefined {
    const { nodeId, isAlive, databases } = this.#options;
    const group = this.isEnabled && !builtInDatabases.has(database) ? this.cluster.groupOf(database) : undefined;
    if (group === undefined) {
      return undefined;
    }
    const hasData = (member: GroupMember) => !member.witness && !member.learner;
    const isOwn = (member: GroupMember) => member.nodeId === nodeId;
    if (isCompleteCopy(group.config, nodeId, databases.find(database))) {
      return undefined;
    }
    const rank = (member: GroupMember) =>
      isAlive(member.nodeId) === false ? 2 : Number(member.nodeId !== group.primary);
    return group.config.members.filter((member) => hasData(member) && !isOwn(member)).sort((a, b) => rank(a) - rank(b));
  }

  setStrayCopyAside(database: string): Promise<void> {
    return setCopyAside({ ...this.#options, folders: this.folders }, database, strayReason);
  }

  /** Call this when a database was linked with another one. A failure is only logged, because this is repeated regularly. */
  async recordLinks(): Promise<void> {
    const { coordination, runtime } = this.#options;
    if (this.cluster.systemGroup === undefined) {
      return;
    }
    this.#linksDueAtMs = runtime.clock.monotonicMs() + linkIntervalMs;
    try {
      await recordLinks({
        ...this.#options,
        candidates: this.#maybeLinked,
        cluster: this.cluster,
        storeOf: (name) => coordination.storeOf(name),
      });
      await this.#announceChanges();
    } catch (thrown) {
      const { code, message: error } = asQuorateError(thrown);
      runtime.logger.warn({ code, error }, 'could not record which databases must stay together');
    }
  }

  /**
   * Call this before a database is deleted. A node on which another database needs it could not delete its copy, and would keep serving
   * its rows.
   * @throws QuorateError WRONG_ROLE, COORDINATOR_UNAVAILABLE
   */
  async refuseIfLinkedElsewhere(database: string): Promise<void> {
    const { coordination, databases, nodeId, peers } = this.#options;
    const specification = databases.find(database)?.specification;
    if (this.cluster.systemGroup === undefined || specification === undefined || takesRowsFromOthers(specification)) {
      return;
    }
    const { members = [], linkedNodes = [] } = (await coordination.storeOf(database).read()).config ?? {};
    const nodes = this.cluster.systemGroup?.members.filter((node) => members.some((one) => one.nodeId === node.nodeId));
    for (const node of nodes?.filter((one) => one.nodeId !== nodeId && linkedNodes.includes(one.nodeId)) ?? []) {
      // The group still lists a link for some seconds after its end, so a node that answers decides itself.
      const { rooms, linked } = await collectInventories(peers, [node], { withDatabases: true });
      const isAway = !rooms.has(node.nodeId);
      if (isAway || linked.has(database)) {
        const start = isAway ? `Start ${node.name}, or remove it from the cluster if it is lost. ` : '';
        throw new QuorateError('WRONG_ROLE', `another database on ${node.name} takes its rows from ${database}`, {
          hint: `${start}Delete that database first. To find it, run on ${node.name}: quorate status`,
        });
      }
    }
  }

  /**
   * Like `remoteMembers`, but asks the coordinator about a database that this node does not know: another node may just have created it.
   * @throws QuorateError COORDINATOR_UNAVAILABLE
   */
  async locate(database: string): Promise<readonly GroupMember[] | undefined> {
    const { coordination, databases } = this.#options;
    if (this.isEnabled && !databases.has(database) && this.cluster.groupOf(database) === undefined) {
      await coordination.storeOf(database).read();
    }
    return this.remoteMembers(database);
  }

  /**
   * The node that should create a database; undefined if any node may. See `chooseFirstPrimary`.
   * @param template a database that the node must have
   */
  creatorOf(database: NewDatabase, template?: string): GroupMember | undefined {
    const { systemGroup } = this.cluster;
    const withTemplate =
      template === undefined ? undefined : this.cluster.groupOf(template)?.config.members.filter(countsForAcks);
    // A template without a group is only on the node that was asked.
    if (systemGroup?.clusterPlacement === undefined || (template !== undefined && withTemplate === undefined)) {
      return undefined;
    }
    return chooseFirstPrimary(
      this.cluster,
      systemGroup,
      database,
      withTemplate?.map(({ nodeId }) => nodeId),
    );
  }

  /** The members and the rule of a database that this node creates. One that takes its rows from another goes to the nodes of that one. */
  placeNewDatabase(systemGroup: GroupConfig, database: NewDatabase): Pick<GroupConfig, 'members' | 'placement'> {
    const { nodeId, databases } = this.#options;
    if (systemGroup.clusterPlacement === undefined) {
      return { members: systemGroup.members };
    }
    const [source = ''] = databases.find(database.name)?.specification.sources ?? [];
    const { members, placement } = this.cluster.groupOf(source)?.config ?? {};
    if (members?.some((member) => member.nodeId === nodeId)) {
      return { members, placement: { copies: placement?.copies, zones: placement?.zones } };
    }
    return { members: chooseMembers(this.cluster, systemGroup, database, nodeId), placement: database.rule };
  }

  /** Changes the rule of a database, for example to keep a copy on this node. @throws QuorateError COORDINATOR_UNAVAILABLE */
  async amendRule(database: string, change: (rule: PlacementRule) => PlacementRule | undefined): Promise<void> {
    await this.#options.coordination.storeOf(database).amendConfig((config) => {
      const rule = change(config.placement ?? {});
      return rule && withRule(config, rule);
    });
  }

  /** Call this when somebody has chosen the primary of a database, so that the planner leaves it there. Failures are only logged. */
  async recordChosenPrimary(database: string, nodeId: string): Promise<void> {
    if (this.#isPlanning && !builtInDatabases.has(database)) {
      const store = this.#options.coordination.storeOf(database);
      await store
        .amendConfig((config) => withChosenPrimary(config, nodeId))
        .catch((thrown: unknown) => {
          const { code, message: error } = asQuorateError(thrown);
          this.#options.runtime.logger.warn(
            { database, code, error },
            'could not record the chosen primary; the cluster may move it',
          );
        });
    }
  }

  /** Call this regularly on the primary of a group. It would otherwise keep its log for the nodes that have given up their copies. */
  forgetFormerMembers({ database, members }: GroupConfig): void {
    const { openDatabase, attachedReplicas = [] } = this.#options.databases.find(database) ?? {};
    const nodes = this.isEnabled ? (this.cluster.systemGroup?.members ?? []) : [];
    for (const { nodeId } of nodes.filter((node) => !members.some((member) => member.nodeId === node.nodeId))) {
      const formerId = replicaIdOf(nodeId, database);
      if (!attachedReplicas.some(({ replicaId }) => replicaId === formerId)) {
        openDatabase?.knownReplicas.forget(formerId);
      }
    }
  }

  /** Totals for metrics; undefined unless the cluster spreads its databases. It asks no other node. */
  report(): PlacementReport | undefined {
    const { systemGroup, index, presence } = this.cluster;
    if (systemGroup?.clusterPlacement === undefined) {
      return undefined;
    }
    const nodes = systemGroup.members.map(({ nodeId, name }) => ({
      ...index.countsOf(nodeId),
      name,
      isUp: presence.awayMs(nodeId) === undefined,
    }));
    return { nodes, moves: index.moving.size, isPaused: this.cluster.pauseReason(systemGroup) !== undefined };
  }

  /** What this node tells the planner and the status about itself. */
  inventory(request: wire.InventoryRequest): wire.NodeInventory {
    return localInventory(
      { ...this.#options, roomBytes: this.#roomBytes, keptCopies: this.folders.keptDatabases },
      request,
    );
  }

  get #roomBytes(): number {
    const { directory, minFreeBytes } = this.#options;
    return directory.freeBytes() + this.folders.reclaimableBytes - diskReserveFactor * minFreeBytes;
  }

  /** A full node has few databases, so it would get all new ones unless the others knew. It needs some room before it is no longer full. */
  #announceRoom(): void {
    const { databases, maxDatabases, minFreeBytes } = this.#options;
    this.#isFull = this.#roomBytes < (this.#isFull ? minFreeBytes : 0) || databases.size >= maxDatabases;
    void this.#announceChanges();
  }

  async #announceChanges(): Promise<void> {
    const { announcement } = this;
    if (!isDeepStrictEqual(announcement, this.#announced)) {
      this.#announced = announcement;
      await this.#options.coordination.announce();
    }
  }

  /** A failure, such as on a full disk, is only logged. The next change of a group tries again. */
  #markFolder(): void {
    const { directory, runtime } = this.#options;
    const { isEnabled } = this;
    try {
      if (isEnabled !== this.#isMarkedPlaced) {
        directory.markPlaced(isEnabled);
        this.#isMarkedPlaced = isEnabled;
      }
    } catch (thrown) {
      runtime.logger.warn({ error: asQuorateError(thrown).message }, 'cannot note the use of placement in the folder');
    }
  }

  /** See `removeReleasedCopy`. */
  removeReleasedCopy(store: GroupStore, state: GroupState): Promise<void> {
    return removeReleasedCopy({ ...this.#options, folders: this.folders }, store, state);
  }

  get #isPlanning(): boolean {
    return this.isEnabled || (this.#options.spreadsByDefault && this.cluster.systemGroup !== undefined);
  }

  async #runRound(): Promise<void> {
    if (this.#isRoundRunning) {
      return;
    }
    this.#isRoundRunning = true;
    try {
      await this.#observeAndRebalance();
    } catch (thrown) {
      const { code, message: error } = asQuorateError(thrown);
      this.#options.runtime.logger.warn({ code, error }, 'could not plan the placement of databases');
    } finally {
      this.#isRoundRunning = false;
    }
  }

  async #observeAndRebalance(): Promise<void> {
    const { coordination, runtime, isPlanner } = this.#options;
    const { cluster } = this;
    const { systemGroup } = cluster;
    cluster.presence.observe(systemGroup?.members.map(({ nodeId }) => nodeId) ?? []);
    if (this.isEnabled) {
      this.#announceRoom();
    }
    if (runtime.clock.monotonicMs() >= this.#linksDueAtMs) {
      await this.recordLinks();
    }
    if (systemGroup === undefined || !this.#isPlanning || !isPlanner()) {
      this.#rebalancer = undefined;
      return;
    }
    this.#rebalancer ??= new Rebalancer({ cluster, runtime, storeOf: (name) => coordination.storeOf(name) });
    await this.#rebalancer.runRound(systemGroup);
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
    this.folders[Symbol.dispose]();
  }
}

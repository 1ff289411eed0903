/**
 * The groups of one node. Elections and leases are in the `cluster` layer; this file connects them to the node's databases. It keeps one
 * `Membership` for each group, and implements joining, leaving, changing and listing groups.
 */

import {
  type CloseRule,
  type CoordinatorClient,
  type CoordinatorUsage,
  type GroupConfig,
  type GroupMember,
  GroupStore,
  type KnownPrimary,
  type LeaseConfirmation,
  Membership,
  NodeCoordination,
  type OpenCompanion,
} from '../../../cluster/interface.ts';
import type { DataThreads } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type * as wire from '../../../proto/interface.ts';
import { holdsInTime, type Runtime } from '../../../runtime/interface.ts';
import type { NodeIdentity } from '../../basics/data-directory/node-directory.ts';
import { emptyChangeRequest, emptyGroupConfig } from '../../basics/group-config/group-changes.ts';
import { toWireGroup } from '../../basics/group-config/group-wire.ts';
import { isEnteredAtJoin, releaseOf } from '../../basics/group-config/placement-rules.ts';
import type { NodeHistory } from '../../basics/history/node-history.ts';
import { builtInDatabases, systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { RoleEvent } from '../../basics/settings/node-options.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import { checkExport } from '../membership/export-rule.ts';
import { GroupEvents, roleEvent } from '../membership/group-events.ts';
import { checkSharedUsers, withoutGroup } from '../membership/group-joining.ts';
import { GroupReconciler } from '../membership/group-reconciler.ts';
import { Invitations } from '../membership/invitations.ts';
import { LocalMember } from '../membership/local-member.ts';
import type { RoleHooks } from '../membership/role-hooks.ts';
import { WritePacer } from '../membership/write-pacer.ts';
import type { GrpcGroupPeers } from '../peers/group-peers.ts';
import { Placement, type PlacementReport, type PlacementResources } from '../placement/placement.ts';
import { SharedBackupSettings } from '../placement/shared-backup-settings.ts';
import { CopyGuard } from '../placement/stray-copies.ts';
import { collectionNames } from '../placement/ungrouped-names.ts';
import { changeGroup, changeThroughMembers, GroupAdministration } from './group-administration.ts';
import { GroupCreator } from './group-creator.ts';
import {
  cleanUpAfterRemoval,
  deleteOnAllMembers,
  deleteOwnCopy,
  refuseIfPublishedElsewhere,
} from './group-deletion.ts';
import { enterGroup } from './group-entry.ts';
import { GroupMaintenance } from './group-maintenance.ts';
import { GroupPolicy, type PolicyContext } from './group-policy.ts';
import { isReplaceable, resignBeforeStop } from './resignation.ts';

export interface GroupsOptions {
  readonly coordinator: CoordinatorClient;
  readonly peers: GrpcGroupPeers;
  readonly databases: DatabaseCatalog;
  readonly threads: Pick<DataThreads, 'hasBusyWriter'>;
  readonly identity: NodeIdentity;
  readonly runtime: Runtime;
  /** Addresses of this node, for other nodes and clients. */
  readonly self: () => Pick<GroupMember, 'host' | 'port' | 'httpUrl' | 'zone'>;
  readonly hooks: RoleHooks;
  readonly history: Pick<NodeHistory, 'record'>;
  /** Whether this node renews one lease for many groups, instead of sending a heartbeat for each. */
  readonly nodeLease: boolean;
  readonly openCompanion?: OpenCompanion | undefined;
  /** Default: that of the plain mode. */
  readonly createPolicy?: ((context: PolicyContext) => GroupPolicy) | undefined;
  /** Without it, this node takes no part in the placement of databases, like one of an earlier version. */
  readonly placement?: PlacementResources | undefined;
  /** See `NodeCoordinationOptions`. */
  readonly isMetered?: boolean | undefined;
  /** Called when this node has become primary. */
  readonly onPrimary: (database: string) => void;
  /** Called when this node has deleted its copy of a database that was deleted on all members. */
  readonly onDeleted: (database: string) => Promise<void>;
  /** Called when a database has moved to other nodes, before this node waits for those who still use its copy. */
  readonly onReleased?: (database: string) => void;
}

type GroupChange = Partial<wire.ChangeGroupRequest> & { readonly database: string };

interface LeaveOptions {
  /** Whether the database continues as a standalone primary, as that of the last member does. */
  readonly becomesPrimary: boolean;
}

/**
 * Milliseconds to wait for the primary of a group that was idle, and for the promotion of a learner that delays the copies of other
 * databases.
 */
const groupWaitTimeoutMs = 5_000;
/** Milliseconds between two checks of such a wait, unless the group changes. */
const groupWaitPollMs = 250;

/** How long a copy that has moved away waits for its running requests and transactions, and how often it checks, in milliseconds. */
const releasePolling = { limitMs: 30_000, tickMs: 50 } as const;

/** Memberships of this node in its groups, whether their databases are open or idle. */
export class Groups implements AsyncDisposable {
  readonly #options: GroupsOptions;
  readonly #memberships = new Map<string, Membership>();
  /** Why this node does not take part in groups that list it as a member. */
  readonly #refusals = new Map<string, QuorateError>();
  /** Groups that this node was removed from, until it has cleaned up. */
  readonly #groupsBeingLeft = new Set<string>();
  /** Pending departures from groups, by membership. */
  readonly #departures = new WeakMap<Membership, Promise<void>>();
  readonly #invitations = new Invitations();
  readonly #reconciler: GroupReconciler;
  readonly #maintenance: GroupMaintenance;
  readonly #coordination: NodeCoordination;
  readonly #events: GroupEvents;
  #isStopping = false;
  #isDisposed = false;

  /** Spreads databases over the nodes of a cluster. */
  readonly placement: Placement | undefined;
  readonly policy: GroupPolicy;
  readonly copyGuard: CopyGuard;
  /** Gives the backup targets of a database to the nodes to which it moves. */
  readonly backupSettings: SharedBackupSettings;
  /** Throttles the writes to all databases of groups, so that overload does not delay the renewal of leases. */
  readonly pacer: WritePacer;
  /** Group commands from users. */
  readonly commands: GroupAdministration;
  readonly creator: GroupCreator;

  constructor(options: GroupsOptions) {
    const { peers, identity, runtime } = options;
    this.#options = options;
    this.#coordination = this.#newCoordination();
    this.policy = options.createPolicy?.(this.#policyContext()) ?? new GroupPolicy();
    this.placement = options.placement && this.#newPlacement(options.placement);
    this.copyGuard = this.#newCopyGuard();
    this.backupSettings = new SharedBackupSettings({ ...options, groups: this });
    this.#events = new GroupEvents(options);
    this.pacer = new WritePacer(runtime);
    const local = (database: string) => this.#localMemberOf(database);
    this.#reconciler = this.#newReconciler();
    this.#maintenance = new GroupMaintenance({
      ...options,
      local,
      reconfigure: (database, change) =>
        this.get(database).asPrimary((term, state) =>
          term.reconfigure(state, (config) => change(config, term.number), { sparesTransaction: true }),
        ),
      isAlive: (nodeId) => this.isAlive(nodeId),
      mayPromote: (database, nodeId) => this.policy.mayPromote(database, nodeId),
      onCheck: (config) => this.placement?.forgetFormerMembers(config),
      switchOver: (database, request) => this.commands.switchOver(database, { ...request, dryRun: false }),
    });
    const config = (database: string) => this.find(database)?.config;
    this.commands = new GroupAdministration({
      membershipOf: (database) => this.get(database),
      wakeAndAwaitPrimary: (database) => this.wakeAndAwaitPrimary(database),
      config,
      peers,
      runtime,
      nodeId: identity.nodeId,
      local,
      onPrimaryChosen: async (database, nodeId) => await this.placement?.recordChosenPrimary(database, nodeId),
    });
    this.creator = new GroupCreator({
      ...options,
      placement: this.placement,
      automaticMembership: this.policy.automaticMembership,
      maintenance: this.#maintenance,
      coordination: this.#coordination,
      acceptInvitation: (database, databaseId) => this.acceptInvitation(database, databaseId),
      isAlive: (nodeId) => this.isAlive(nodeId),
      config,
      reconcile: (database) => this.#reconciler.checkNow(database),
      startMembership: (database) => this.#startMembership(database),
      describe: (database) => this.#describeLoadedGroup(database),
    });
  }

  /** Grows whenever a group changes in the cluster map. */
  get changeCount(): number {
    return this.#coordination.map.groupChangeCount;
  }

  #newCoordination(): NodeCoordination {
    const options = this.#options;
    return new NodeCoordination({
      ...options,
      nodeId: options.identity.nodeId,
      describeNode: () => ({
        name: options.identity.nodeName,
        ...options.self(),
        ...(this.placement?.announcement ?? this.#describeCollections()),
        ...this.policy.announcement,
      }),
      hasBusyWriter: () => options.threads.hasBusyWriter,
      onNodeChanged: () => this.policy.onNodeChanged(),
      onGroupsChanged: (change) => {
        this.placement?.onGroupsChanged(change.databases);
        this.backupSettings.synchronize(change.databases);
        this.#reconciler.onGroupsChanged(change);
        this.policy.onGroupsChanged(change.databases);
      },
    });
  }

  #describeCollections(): { readonly ungrouped?: string[] } {
    const ungrouped = collectionNames(this.#options.databases);
    return ungrouped.length > 0 ? { ungrouped } : {};
  }

  /** Call this when a collection may have been created or deleted. `Placement` announces such names itself. */
  async announceCollections(): Promise<void> {
    if (this.placement === undefined) {
      await this.#coordination.announce();
    }
  }

  /**
   * With a bucket, only running nodes reserve names, because a stopped one may have lost its disk.
   * @throws QuorateError DATABASE_EXISTS if another node has a collection with this name
   */
  refuseCollectionName(name: string): void {
    if (this.placement !== undefined) {
      return;
    }
    const holder = this.#announcersOf(name).find(({ nodeId }) => this.isAlive(nodeId) !== false);
    if (holder !== undefined) {
      throw new QuorateError('DATABASE_EXISTS', `database ${name} already exists, on ${holder.name}`, {
        hint: 'Use another name.',
      });
    }
  }

  /** The other nodes that have announced a database with this name and without a group. */
  #announcersOf(database: string): GroupMember[] {
    const { map } = this.#coordination;
    const isHolder = ({ nodeId }: GroupMember) =>
      nodeId !== this.#options.identity.nodeId && map.node(nodeId)?.ungrouped?.includes(database);
    return map.group(systemDatabaseName).config?.members.filter(isHolder) ?? [];
  }

  #policyContext(): PolicyContext {
    return {
      ...this.#options,
      coordination: this.#coordination,
      memberships: this.#memberships,
      local: (database) => this.#localMemberOf(database),
      prioritize: (database) => this.#reconciler.prioritize(database),
      refusalOf: (database) => this.#refusals.get(database),
      deleteCopy: (group) => {
        const membership = this.find(group.database);
        if (membership !== undefined) {
          this.#leaveAndCleanUp(group.database, membership, group);
        }
      },
    };
  }

  #newReconciler(): GroupReconciler {
    const options = this.#options;
    const { automaticMembership } = this.policy;
    return new GroupReconciler({
      ...options,
      coordination: this.#coordination,
      invitations: this.#invitations,
      takesPart: (name) => this.#takesPart(name),
      isPlaced: () => this.placement?.isEnabled === true,
      maySetAside: (copy) => this.placement !== undefined && this.copyGuard.governs(copy),
      addAsLearner: automaticMembership && ((name) => automaticMembership.addAsLearner(name)),
      awaitPromotion: (name) => this.#awaitPromotion(name),
      startMembership: (name) => void this.#startMembership(name),
      exclude: (name, refusal) => this.#excludeFromGroup(name, refusal),
      deleteLocalCopy: (config) => deleteOwnCopy(options, config),
      setCopyAside: async (name) => await this.placement?.setStrayCopyAside(name),
      removeReleasedCopy: async (store, state) => await this.placement?.removeReleasedCopy(store, state),
    });
  }

  #takesPart(name: string): boolean {
    return [this.#memberships, this.#refusals, this.#groupsBeingLeft].some((names) => names.has(name));
  }

  /**
   * Agrees to be a voter of a database that does not exist yet. Returns false if this node is starting, or the name is in use here.
   * @throws QuorateError INVALID_ARGUMENT, OVERLOADED, DISK_FULL
   */
  acceptInvitation(name: string, databaseId: string): boolean {
    const { databases } = this.#options;
    if (!/^[0-9a-f]{32}$/.test(databaseId)) {
      throw new QuorateError('INVALID_ARGUMENT', 'the id of a database must have 32 hexadecimal digits');
    }
    const isInUse = databases.has(name) || databases.creations.stateOf(name) !== undefined || this.#takesPart(name);
    if (isInUse || !this.#coordination.map.isLoaded) {
      return false;
    }
    databases.checkNewName(name);
    databases.checkDisk();
    return this.#invitations.add(name, databaseId);
  }

  #newCopyGuard(): CopyGuard {
    return new CopyGuard({
      ...this.#options,
      nodeId: this.#options.identity.nodeId,
      map: this.#coordination.map,
      isPlaced: () => this.placement?.isEnabled === true,
      hasNewGroup: (name) => this.creator.isStarting(name),
      joinsAll: this.policy.automaticMembership !== undefined,
    });
  }

  #newPlacement(resources: PlacementResources): Placement {
    return new Placement({
      ...this.#options,
      ...resources,
      nodeId: this.#options.identity.nodeId,
      coordination: this.#coordination,
      isAlive: (nodeId) => this.isAlive(nodeId),
      isPlanner: () => this.find(systemDatabaseName)?.isLeading === true,
    });
  }

  /** Joins the groups of this node's databases, and those where it is a witness. */
  start(): void {
    for (const { name } of this.#options.databases.list().filter(({ specification }) => specification.isInGroup)) {
      this.#startMembership(name);
    }
    this.policy.start(() => this.#coordination.start());
  }

  /** Stops taking part in a group because another node uses this node's id, or because it has no usable replica. */
  async #excludeFromGroup(database: string, refusal: QuorateError): Promise<void> {
    const { code, message, hint } = refusal;
    const { runtime, databases } = this.#options;
    if (this.#refusals.has(database)) {
      return;
    }
    runtime.logger.error({ database, code, hint }, `${message}; this node does not take part in the group`);
    this.#refusals.set(database, refusal);
    const membership = this.#memberships.get(database);
    this.#memberships.delete(database);
    await membership?.[Symbol.asyncDispose]();
    if (code === 'NODE_ID_IN_USE') {
      this.#coordination.abandonLeases();
    }
    if (databases.isInGroup(database)) {
      await this.#localMemberOf(database).unfollow();
    }
  }

  #startMembership(name: string): Membership {
    const { peers, databases, identity, runtime } = this.#options;
    this.#invitations.delete(name);
    const existing = this.#memberships.get(name);
    if (existing !== undefined) {
      return existing;
    }
    const membership: Membership = new Membership({
      database: name,
      nodeId: identity.nodeId,
      coordination: this.#coordination,
      peers,
      runtime,
      mayVote: () => this.policy.mayVote,
      isCandidate: () => !this.#isStopping && this.policy.isCandidate,
      leadingNodeId: () => this.policy.automaticMembership && this.currentPrimaryOf(systemDatabaseName),
      local: databases.isInGroup(name) ? this.#localMemberOf(name) : undefined,
      onDecision: (decision) => this.#events.onElectionDecided(membership.store, decision),
      onLeading: (config) => {
        this.policy.onLeading(name);
        this.#maintenance.run(name, config);
      },
      onPrimary: (primary) => this.#onPrimary(name, membership, primary),
      onRemoved: () => this.#onRemovedFromGroup(name, membership),
      onIdle: () => void this.#closeWithGroup(name, membership),
    });
    this.#memberships.set(name, membership);
    return membership;
  }

  /**
   * Reports a new primary unless the group is idle. A failed node can leave thousands of idle databases without a primary; hooks run for
   * each only when it is used again.
   */
  #onPrimary(name: string, membership: Membership, primary: KnownPrimary | undefined): void {
    if (!membership.isIdle) {
      this.policy.onPrimaryChanged(name);
      this.#events.onPrimaryChanged(name, primary);
    }
  }

  async #closeWithGroup(name: string, membership: Membership): Promise<void> {
    const database = this.#options.databases.find(name);
    // Even if closing fails, the database is closed afterwards.
    const isClosed = await database?.closeWithGroup().catch(() => true);
    if (!isClosed) {
      membership.cancelIdleClose();
    }
  }

  /** Call this when a database of a group was opened. Starts its membership if needed. */
  onDatabaseOpened(name: string): void {
    if (this.creator.isStarting(name)) {
      // The creator starts the membership together with its term. One without that term would resign it as lost.
      return;
    }
    // Leaving a group opens an idle database to change its settings. That must not make this node join again.
    if (!this.#refusals.has(name) && !this.#groupsBeingLeft.has(name)) {
      const membership = this.#startMembership(name);
      membership.onDatabaseOpened();
      if (membership.primary) {
        this.#events.onPrimaryChanged(name, membership.primary);
      }
      this.#reconciler.prioritize(name);
      this.backupSettings.synchronize([name]);
    }
  }

  /** Call this when a database was closed, or could not be opened. */
  onDatabaseClosed(name: string): void {
    this.policy.onDatabaseClosed(name);
    this.#maintenance.forget(name);
    this.find(name)?.scheduleReconcile();
  }

  /** How a database may be closed when nobody uses it; undefined if this node takes part in no group of it. */
  closeRule(name: string): CloseRule | undefined {
    return this.find(name)?.closeRule;
  }

  /** Whether the primary of a group sends heartbeats for it alone, instead of using the lease of its node. */
  hasHeartbeat(name: string): boolean {
    const membership = this.find(name);
    return membership?.primary !== undefined && !membership.hasNodeLease;
  }

  /** Lets all members close a database whose primary is here, if none has used it for `unusedMs`. Returns whether they may. */
  async becomeIdle(name: string, unusedMs: number): Promise<boolean> {
    return (await this.find(name)?.becomeIdle(unusedMs)) === true;
  }

  /** Whether a node holds its lease; undefined if it uses none. */
  isAlive(nodeId: string): boolean | undefined {
    return this.#coordination.monitor.isAlive(nodeId);
  }

  /** The id of the node that leads a group according to the coordinator, also if this node is no member; undefined if none does. */
  currentPrimaryOf(database: string): string | undefined {
    const { map, monitor } = this.#coordination;
    const { leader } = map.group(database);
    const hasExpired = leader?.lease !== undefined && monitor.epochStatus(leader.nodeId, leader.lease) !== 'held';
    return leader?.resigned || hasExpired ? undefined : leader?.nodeId;
  }

  /** The group with a name according to the map, and whether another node may have a database of that name outside of it. */
  holdersOf(database: string): { readonly group: GroupConfig | undefined; readonly mayBeElsewhere: boolean } {
    const { map } = this.#coordination;
    const isAnnounced = this.#announcersOf(database).length > 0;
    return { group: map.group(database).config, mayBeElsewhere: !map.isLoaded || isAnnounced };
  }

  /** Agrees not to replace the primaries of a node that cannot reach the coordinator, for one lease. */
  confirmLease(confirmation: LeaseConfirmation): void {
    this.#coordination.monitor.confirmLease(confirmation);
  }

  /**
   * Opens the database of a group if it is idle, because another member or a user needs this one. A new voter creates its copy first.
   * @throws QuorateError NOT_IN_GROUP, NODE_ID_IN_USE
   */
  async wake(name: string): Promise<Membership> {
    if (this.#invitations.databaseIdOf(name) !== undefined) {
      await this.#reconciler.checkNow(name);
    }
    this.#reconciler.prioritize(name);
    if (this.get(name).isIdle && this.#options.databases.isInGroup(name)) {
      await this.#options.databases.wake(name);
    }
    const membership = this.get(name);
    membership.cancelIdleClose();
    return membership;
  }

  /** Like `wake`, and requests an election if the group has no primary. Does not wait for the result. */
  async requestPrimary(name: string): Promise<Membership> {
    const membership = await this.wake(name);
    membership.requestPrimary();
    return membership;
  }

  /**
   * Like `requestPrimary`, and waits a limited time for a primary if the group was idle or this node is becoming primary. Commands use
   * this.
   */
  async wakeAndAwaitPrimary(name: string): Promise<Membership> {
    const { isIdle, isDormant, term } = this.get(name);
    const membership = await this.requestPrimary(name);
    // Other members forward commands as soon as this one has acquired a term, which is before its election has ended.
    if (isIdle || isDormant || term !== undefined) {
      await this.awaitPrimary(name);
    }
    return membership;
  }

  /**
   * For a user's command that only the primary can run: opens an idle database, and waits up to `limitMs` milliseconds for a primary, also
   * if an election has begun earlier. Returns at once if this node is no member.
   */
  async awaitElection(name: string, limitMs: number): Promise<void> {
    if (this.find(name) !== undefined) {
      await this.requestPrimary(name);
      await this.awaitPrimary(name, Math.max(limitMs, groupWaitTimeoutMs));
    }
  }

  /** Waits until the group of an open database has a primary, for a limited time. Returns at once if it has no group. */
  async awaitPrimary(name: string, limitMs = groupWaitTimeoutMs): Promise<void> {
    await this.#waitUntil(name, limitMs, (membership) => {
      const { primary, term } = membership;
      // A primary whose node has begun a new epoch must attach its term first.
      const isDetached = term !== undefined && !term.lease.hasHeartbeat && !membership.hasNodeLease;
      if (primary === undefined || isDetached) {
        membership.requestPrimary();
      }
      return primary !== undefined && !isDetached && term?.lease.isCheckingForSuccessor !== true;
    });
  }

  async #awaitPromotion(name: string): Promise<void> {
    const { nodeId } = this.#options.identity;
    await this.#waitUntil(name, groupWaitTimeoutMs, ({ config, primary }) => {
      const isLearner = config?.members.some((member) => member.nodeId === nodeId && member.learner) ?? true;
      return !isLearner && primary !== undefined;
    });
  }

  async #waitUntil(name: string, limitMs: number, condition: (membership: Membership) => boolean): Promise<void> {
    const { clock } = this.#options.runtime;
    const untilMs = clock.monotonicMs() + limitMs;
    for (let membership = this.find(name); membership !== undefined; membership = this.find(name)) {
      if (condition(membership) || clock.monotonicMs() >= untilMs) {
        return;
      }
      await membership.waitForReconcile(groupWaitPollMs);
    }
  }

  /** The memberships whose databases are not idle. */
  get #activeMemberships(): [string, Membership][] {
    return [...this.#memberships].filter(([, { isIdle }]) => !isIdle);
  }

  /** Another member has removed this node from the group or deleted the database, perhaps while this node was offline. */
  #onRemovedFromGroup(database: string, membership: Membership): void {
    if (this.policy.automaticMembership !== undefined && membership.config?.deleted !== true) {
      // Only absent nodes are removed, and `GroupReconciler` adds this one again.
      return;
    }
    this.#leaveAndCleanUp(database, membership, membership.config?.deleted === true ? membership.config : undefined);
  }

  #leaveAndCleanUp(
    database: string,
    membership: Membership,
    deleted: Pick<GroupConfig, 'database' | 'databaseId'> | undefined,
  ): void {
    if (!this.#departures.has(membership)) {
      const what = deleted ? 'the database was deleted' : 'this node was removed from the group and stops replicating';
      const isReleased = releaseOf(membership.config, this.#options.identity.nodeId) !== undefined;
      this.#options.runtime.logger[isReleased ? 'debug' : 'warn']({ database }, what);
      this.#groupsBeingLeft.add(database);
      const wasMember = this.#options.databases.isInGroup(database);
      const forgotten = this.#leaveOnce(database, membership, { becomesPrimary: false });
      void cleanUpAfterRemoval(this.#options, {
        database,
        groupLeft: forgotten,
        deletedGroup: deleted,
        wasMember,
      }).then(() => {
        // A new database may have taken the name meanwhile.
        this.#groupsBeingLeft.delete(database);
        this.#reconciler.recheck(database);
      });
    }
  }

  /** Deletes a database on all members of its group. Returns the names of members that have not done it yet. */
  async delete(database: string): Promise<readonly string[]> {
    const hasPrimary = () => this.find(database)?.primary !== undefined;
    const { health } = this.commands;
    const change = (one: Parameters<Groups['change']>[0]) => this.change(one);
    // The refusal for a link on this node goes first, because it names the other database.
    this.#options.databases.checkDeletion(database);
    await this.placement?.refuseIfLinkedElsewhere(database);
    refuseIfPublishedElsewhere(this.#options, database);
    return await deleteOnAllMembers(this.#options, { database, change, hasPrimary, health });
  }

  /** Deletes the copy of this node alone, if a condition holds for the current group. Returns whether it did. */
  discardCopyIf(
    name: string,
    condition: (config: GroupConfig | undefined, copy: ManagedDatabase) => boolean,
  ): Promise<boolean> {
    return this.#reconciler.runExclusive(name, async () => {
      const { databases } = this.#options;
      const copy = databases.find(name);
      if (copy === undefined || !condition((await this.storeOf(name).read()).config, copy)) {
        return false;
      }
      databases.checkDeletion(name);
      if (databases.isInGroup(name)) {
        await this.#leaveOnce(name, await this.wake(name), { becomesPrimary: false });
      }
      await databases.delete(name);
      this.#refusals.delete(name);
      this.#reconciler.recheck(name);
      return true;
    });
  }

  #localMemberOf(name: string): LocalMember {
    const { databases, identity, peers } = this.#options;
    const upstream = (member: GroupMember) => peers.upstream(member, name);
    return new LocalMember({ managed: databases.get(name), nodeId: identity.nodeId, upstream });
  }

  /** State of the groups, the hooks and the coordinator, for metrics. */
  report(): GroupsReport {
    const groups = this.#activeMemberships.map(([database, membership]) => ({
      database,
      term: membership.primary?.term ?? 0,
      members: membership.config?.members.length ?? 0,
      hasPrimary: membership.primary !== undefined,
      isLeading: membership.isLeading,
      isFailsafe: membership.term?.lease.isFailsafe === true,
    }));
    const { hooks, coordinator } = this.#options;
    return { groups, hooks: hooks.counts(), coordinator: coordinator.usage(), placement: this.placement?.report() };
  }

  /** The role of this node in each group that is in use. */
  roles(): readonly RoleEvent[] {
    return this.#activeMemberships.map(([database, { primary }]) => roleEvent(database, primary));
  }

  /** @throws QuorateError NOT_IN_GROUP, NODE_ID_IN_USE */
  get(name: string): Membership {
    const membership = this.#memberships.get(name);
    if (membership === undefined) {
      const refusal = this.#refusals.get(name);
      throw (
        refusal ??
        new QuorateError('NOT_IN_GROUP', `this node is not in a group for database ${name}`, {
          hint: `Join it: quorate group join ${name}. To create one, run this on the primary: quorate group create ${name}`,
        })
      );
    }
    return membership;
  }

  find(name: string): Membership | undefined {
    return this.#memberships.get(name);
  }

  /** @throws QuorateError LEASE_LOST if this replica must not follow this node now */
  checkExport(name: string, replicaId: string): void {
    const membership = this.find(name);
    const database = this.#options.databases.find(name)?.openDatabase;
    if (membership !== undefined && database !== undefined) {
      checkExport({ database, membership, replicaId });
    }
  }

  /** Adds this node to a group on request of a user. @throws QuorateError as `enterGroup` does; OVERLOADED, PERMISSION_DENIED */
  async join(request: wire.JoinGroupRequest, { isSysadmin }: { readonly isSysadmin: boolean }): Promise<wire.Group> {
    await this.#coordination.announce();
    const checkCopyPermission = (primary: GroupMember) =>
      isSysadmin || checkSharedUsers(this.#memberships.get(systemDatabaseName)?.config, primary);
    const context = { ...this.#options, checkCopyPermission, isAlive: (nodeId: string) => this.isAlive(nodeId) };
    // `GroupReconciler` would otherwise start the same copy as soon as the map lists this node.
    const group = await this.#reconciler.runExclusive(request.database, () => enterGroup(context, request));
    this.#startMembership(request.database).reloadGroup();
    return group;
  }

  /**
   * Removes a member from its group. A node that leaves keeps its data. When the last member leaves, the group is deleted and
   * its database becomes a standalone primary.
   * @param member name or id; this node if empty
   */
  async leave(name: string, member: string): Promise<wire.Group> {
    const { identity, coordinator } = this.#options;
    const leaving = member === '' ? identity.nodeId : member;
    if (
      await new GroupStore(coordinator, name).removeFromDeletedGroup((one) => [one.nodeId, one.name].includes(leaving))
    ) {
      return toWireGroup(emptyGroupConfig(name), undefined);
    }
    this.policy.automaticMembership?.refuseLeaving();
    const isSelf = leaving === identity.nodeId || leaving === identity.nodeName;
    if (!isSelf && (await this.placement?.locate(name)) !== undefined) {
      return await this.change({ database: name, remove: leaving });
    }
    const membership = await this.wakeAndAwaitPrimary(name);
    const { config } = await new GroupStore(coordinator, name).read();
    const isMember = config?.members.some(({ nodeId }) => nodeId === identity.nodeId) === true;
    const isLast = isSelf && isMember && config.members.length === 1;
    if (isLast) {
      await this.#dissolveGroup(name, membership);
      return toWireGroup(emptyGroupConfig(name), undefined);
    }
    const group =
      isMember || !isSelf
        ? await this.change({ database: name, remove: leaving })
        : toWireGroup(config ?? emptyGroupConfig(name), membership.primary);
    if (isSelf) {
      await this.#leaveOnce(name, membership, { becomesPrimary: false });
    }
    return group;
  }

  /**
   * Deletes a group whose last member is this node. The database becomes a standalone primary before the group is removed from the
   * coordinator, so that after a crash in between this node finds that it is still a member.
   */
  async #dissolveGroup(name: string, membership: Membership): Promise<void> {
    const acquiredRevision = await membership.asPrimary(async (term) => term.acquiredRevision);
    this.#groupsBeingLeft.add(name);
    try {
      await this.#leaveOnce(name, membership, { becomesPrimary: true });
      await new GroupStore(this.#options.coordinator, name).deleteGroup(acquiredRevision);
    } finally {
      this.#groupsBeingLeft.delete(name);
      this.#reconciler.recheck(name);
    }
  }

  #leaveOnce(name: string, membership: Membership, options: LeaveOptions): Promise<void> {
    const departure = this.#departures.get(membership) ?? this.#leaveGroup(name, membership, options);
    this.#departures.set(membership, departure);
    return departure;
  }

  async #leaveGroup(name: string, membership: Membership, { becomesPrimary }: LeaveOptions): Promise<void> {
    const { databases, identity, runtime } = this.#options;
    const isReleased = releaseOf(membership.config, identity.nodeId) !== undefined;
    if (isReleased) {
      // New requests go to the members already.
      this.#options.onReleased?.(name);
      await holdsInTime(runtime, releasePolling, () => this.#isDisposed || databases.find(name)?.isInUse !== true);
      if (this.#isDisposed) {
        return;
      }
    }
    this.#memberships.delete(name);
    this.#events.forget(name);
    this.#maintenance.forget(name);
    await membership[Symbol.asyncDispose]();
    // A witness can have a different database with that name.
    const database = databases.isInGroup(name) ? databases.get(name) : undefined;
    if (database?.state === 'failed' && membership.config?.deleted === true) {
      // Its settings cannot change, and it is deleted as it is.
      return;
    }
    // A released copy is compared with the members before it is deleted.
    if (database !== undefined && membership.config !== undefined && !isReleased) {
      await this.policy.beforeLeaving(database, membership.config);
    }
    await database?.update(withoutGroup);
    if (becomesPrimary) {
      await database?.update((current) => ({ ...current, role: 'primary' }));
    } else if (database?.openDatabase?.merging.part()?.kind === 'member') {
      // Here `member` is the role in multi-primary replication. With its replica of the hub, this node could still write in that member's
      // name.
      await databases.deleteHubReplica(name);
    }
  }

  /** Changes a group; forwards the change to its primary, also from a node of the cluster that has no copy. */
  async change(change: GroupChange): Promise<wire.Group> {
    const members = (await this.placement?.locate(change.database)) ?? [];
    return members.length === 0
      ? await this.changeAsMember(change)
      : await changeThroughMembers(this.#options.peers, members, { ...emptyChangeRequest, ...change });
  }

  /** Like `change`, for requests of other nodes. Two nodes that each take the other for a member would pass those on forever. */
  async changeAsMember(change: GroupChange): Promise<wire.Group> {
    const membership = await this.wakeAndAwaitPrimary(change.database);
    const local = () => this.#localMemberOf(change.database);
    return await changeGroup({ ...this.#options, membership, local }, { ...emptyChangeRequest, ...change });
  }

  /** The group of a database or, if the name is empty, all that are not idle. */
  async list(name: string): Promise<wire.Group[]> {
    const wanted = name === '' ? this.#activeMemberships.map(([database]) => database).sort() : [name];
    return wanted.flatMap((one) => (this.get(one).config === undefined ? [] : [this.#describeLoadedGroup(one)]));
  }

  /** Whether this node enters the group of a database when it joins the cluster. */
  belongsOnThisNode(name: string): boolean {
    const { map } = this.#coordination;
    const { config: systemGroup } = map.group(systemDatabaseName);
    const { config } = map.group(name);
    if (systemGroup === undefined || config === undefined || builtInDatabases.has(name)) {
      return true;
    }
    return isEnteredAtJoin(systemGroup, config, { ...this.#options.self(), name: this.#options.identity.nodeName });
  }

  /** The groups of this node that `list` leaves out. */
  listIdle(): wire.Group[] {
    return [...this.#memberships.values()].flatMap(({ isIdle, config }) =>
      isIdle && config !== undefined ? this.#describeGroup(config) : [],
    );
  }

  /** The other nodes in the groups of this one. */
  otherNodes(): readonly GroupMember[] {
    const members = this.#activeMemberships.flatMap(([, { config }]) => config?.members ?? []);
    const { nodeId: own } = this.#options.identity;
    return [...new Map(members.map((one) => [one.nodeId, one])).values()].filter(({ nodeId }) => nodeId !== own);
  }

  /** Lets another node run a method for a user of this one. @throws QuorateError INVALID_ARGUMENT, and those of the method */
  async relay(nodeId: string, request: Parameters<GrpcGroupPeers['relay']>[1]): Promise<wire.RelayResponse> {
    const member = this.otherNodes().find((one) => one.nodeId === nodeId);
    if (member === undefined) {
      throw new QuorateError('INVALID_ARGUMENT', `no group in use here has a member with the id ${nodeId}`, {
        hint: 'The ids are in: quorate group list --json',
      });
    }
    return await this.#options.peers.relay(member, request);
  }

  get peers(): GrpcGroupPeers {
    return this.#options.peers;
  }

  /** The entries of a group in the coordinator. What is read through it also updates the map of this node. */
  storeOf(database: string): GroupStore {
    return this.#coordination.storeOf(database);
  }

  get coordinator(): CoordinatorClient {
    return this.#options.coordinator;
  }

  /** All groups in the coordinator, including those that this node is not a member of. */
  async listAll(): Promise<wire.Group[]> {
    const { map } = this.#coordination;
    await map.catchUp();
    return map
      .databaseNames()
      .sort()
      .flatMap((name) => {
        const { config } = map.group(name);
        return config === undefined ? [] : [this.#describeGroup(config)];
      });
  }

  /** An idle group is shown with its last primary. */
  #describeGroup(config: GroupConfig): wire.Group {
    const membership = this.find(config.database);
    const { leader } = this.#coordination.map.group(config.database);
    const isIdle = membership?.isIdle ?? leader?.idleAt !== undefined;
    const last = leader === undefined ? membership?.primary : { member: leader, term: leader.term };
    if (!isIdle) {
      // A node without a copy knows the primary only from the coordinator.
      const isElsewhere = membership === undefined && this.placement?.isEnabled === true;
      return toWireGroup(config, isElsewhere ? last : membership?.primary);
    }
    // A group is `vacant` if its last primary has lost the role without resigning.
    const vacant = membership?.primary === undefined && leader?.idleAt === undefined;
    return { ...toWireGroup(config, last, { idle: true }), vacant };
  }

  #describeLoadedGroup(name: string): wire.Group {
    const { config } = this.get(name);
    if (config === undefined) {
      throw new QuorateError('UNAVAILABLE', `the group ${name} is still loading`, {
        hint: 'Try again in a moment.',
      });
    }
    return this.#describeGroup(config);
  }

  /**
   * Lets other nodes elect primaries while this one finishes its requests. Call this before the streams to replicas end: without them, a
   * primary commits nothing, but keeps others from taking over. A node that nobody can replace keeps its roles until it closes.
   */
  async resign(): Promise<void> {
    const context = this.#policyContext();
    if (isReplaceable(context)) {
      this.#isStopping = true;
      await resignBeforeStop(context);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.policy[Symbol.asyncDispose]();
    this.#isDisposed = true;
    this.placement?.[Symbol.dispose]();
    this.#reconciler[Symbol.dispose]();
    this.#maintenance[Symbol.dispose]();
    this.pacer[Symbol.dispose]();
    await this.#coordination.release();
    await Promise.all([...this.#memberships.values()].map((membership) => membership[Symbol.asyncDispose]()));
    await this.#coordination[Symbol.asyncDispose]();
    this.#options.peers[Symbol.dispose]();
    await this.#options.coordinator[Symbol.asyncDispose]();
  }
}

/** A group from the perspective of this node. */
interface GroupReport {
  readonly database: string;
  /** 0 while no primary is known. */
  readonly term: number;
  readonly members: number;
  readonly hasPrimary: boolean;
  /** Whether this node is the primary and its lease is valid. */
  readonly isLeading: boolean;
  /** Whether it stays primary although the coordinator is unreachable. */
  readonly isFailsafe: boolean;
}

export interface GroupsReport {
  readonly groups: readonly GroupReport[];
  readonly hooks: ReturnType<RoleHooks['counts']>;
  readonly coordinator: CoordinatorUsage;
  readonly placement?: PlacementReport | undefined;
}

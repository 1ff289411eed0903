import {
  countsForAcks,
  type GroupConfig,
  type GroupMember,
  type LeaseEpoch,
  type Membership,
  type NodeCoordination,
  type PlacementRule,
} from '../../../cluster/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import type * as wire from '../../../proto/interface.ts';
import { answerInTime, isFastPathOn } from '../../../runtime/interface.ts';
import { beingCreatedError } from '../../basics/data-directory/node-directory.ts';
import {
  emptyDatabaseConfig,
  hexDatabaseId,
  inheritedConfig,
  newGroupConfig,
} from '../../basics/group-config/group-changes.ts';
import { requireGroupInZones, zoneRuleOf } from '../../basics/group-config/zone-rules.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import {
  awaitMajority,
  awaitPromotion,
  awaitRunningMembers,
  clusterGroupConfig,
  createEmptyCopy,
  majorityPolling,
  requireVotingMember,
} from '../membership/group-joining.ts';
import type { GroupReconcilerOptions } from '../membership/group-reconciler.ts';
import type { Placement } from '../placement/placement.ts';
import { createGroup, requireNoGroup, withStoredZones } from './group-creation.ts';
import type { GroupMaintenance } from './group-maintenance.ts';
import type { AutomaticMembership } from './group-policy.ts';

interface GroupCreatorOptions
  extends Pick<GroupReconcilerOptions, 'coordinator' | 'peers' | 'databases' | 'identity' | 'runtime' | 'self'> {
  readonly placement: Placement | undefined;
  readonly automaticMembership: AutomaticMembership | undefined;
  readonly maintenance: GroupMaintenance;
  readonly coordination: Pick<NodeCoordination, 'map' | 'nodeLeaseFor'>;
  /** See `Groups.acceptInvitation`. */
  readonly acceptInvitation: (database: string, databaseId: string) => boolean;
  /** Whether a node holds its lease; undefined if it uses none. */
  readonly isAlive: (nodeId: string) => boolean | undefined;
  /** The group of a database, if this node is a member. */
  readonly config: (database: string) => GroupConfig | undefined;
  /** See `GroupReconciler.checkNow`. */
  readonly reconcile: (database: string) => Promise<void>;
  readonly startMembership: (database: string) => Membership;
  readonly describe: (database: string) => wire.Group;
}

/** Milliseconds for a member to accept an invitation. */
const invitationTimeoutMs = 1_000;

/** Gives databases their groups, with this node as the first primary. */
export class GroupCreator {
  readonly #options: GroupCreatorOptions;
  readonly #starting = new Set<string>();

  constructor(options: GroupCreatorOptions) {
    this.#options = options;
  }

  /** Whether this node has just created the group of a database, so that its map may still lack it. */
  isStarting(name: string): boolean {
    return this.#starting.has(name);
  }

  /** Whether the group of a database lists this node, which has yet to get the content from a running member, and cannot pass requests on. */
  awaitsCopy(name: string): boolean {
    const { databases, coordination, identity, placement, automaticMembership, isAlive } = this.#options;
    const copy = databases.find(name);
    // A bucket has a wait of its own, and nothing arrives in a copy that is unloaded or has failed.
    if (automaticMembership !== undefined || (copy && (copy.databaseId !== undefined || copy.state !== 'open'))) {
      return false;
    }
    const { config } = coordination.map.group(name);
    const isListed = config?.members.some(({ nodeId, witness }) => nodeId === identity.nodeId && !witness) === true;
    const hasSource =
      config?.members.some((member) => countsForAcks(member) && isAlive(member.nodeId) !== false) === true;
    return isListed && hasSource && config?.deleted !== true && placement?.isEnabled !== true;
  }

  /** Creates a group for a primary of this node. @throws QuorateError WRONG_ROLE, GROUP_EXISTS, COORDINATOR_UNAVAILABLE … */
  async create(request: wire.CreateGroupRequest): Promise<wire.Group> {
    const { databases, identity, self, automaticMembership } = this.#options;
    const name = request.database;
    const database = await databases.wake(name);
    const { mayCreateGroup, kind } = databases.get(name).specification;
    if (kind === 'collection') {
      throw new QuorateError('WRONG_ROLE', `${name} collects the rows of other databases, so it cannot have a group`, {
        hint: `Collect them on another server, too, and use that one after a failure: quorate subscription create ${name} --source NAME …`,
      });
    }
    if (!mayCreateGroup) {
      throw new QuorateError('WRONG_ROLE', `on this node, ${name} is not a primary, or already belongs to a group`, {
        hint: 'Create the group on the primary, then join it from the other nodes.',
      });
    }
    const own = { nodeId: identity.nodeId, name: identity.nodeName, ...self() };
    if (automaticMembership === undefined) {
      return await this.#createAndLead(withStoredZones(newGroupConfig(request, own, database), databases));
    }
    await requireNoGroup(this.#options, name);
    return await this.#createAndLead(await automaticMembership.prepareGroup(newGroupConfig(request, own, database)));
  }

  /** Checks that a new database can get its group, before a long creation. @throws QuorateError GROUP_EXISTS; UNAVAILABLE */
  async checkCanCreateGroup(name: string): Promise<void> {
    const systemGroup = await clusterGroupConfig(this.#options, () => this.#options.config(systemDatabaseName));
    if (systemGroup?.newDatabases) {
      await requireNoGroup(this.#options, name);
      await this.#options.placement?.refuseUngroupedName(name);
    }
  }

  /**
   * Gives a node that has just joined time to get its vote, without which it cannot lead a new database. Call this before the database
   * exists: it is deleted if it gets no group, with whatever was written to it meanwhile.
   */
  async awaitOwnPromotion(): Promise<void> {
    const { identity, runtime, automaticMembership } = this.#options;
    const config = () => this.#options.config(systemDatabaseName);
    if (automaticMembership === undefined && config()?.newDatabases) {
      await awaitPromotion(runtime, () => config()?.members.find(({ nodeId }) => nodeId === identity.nodeId));
    }
  }

  /**
   * Completes or undoes an interrupted creation of this name. Call this before anything that depends on whether the database exists:
   * a new creation or a deletion would remove the marker that its group may need, and a write could be undone with the database.
   * @throws QuorateError UNAVAILABLE, COORDINATOR_UNAVAILABLE, DISK_FULL …
   */
  async settleInterruptedCreation(name: string): Promise<void> {
    const { databases, automaticMembership, reconcile } = this.#options;
    const isInterrupted = () => databases.creations.stateOf(name) === 'interrupted';
    if (automaticMembership !== undefined || !isInterrupted()) {
      return;
    }
    await clusterGroupConfig(this.#options, () => this.#options.config(systemDatabaseName));
    await reconcile(name);
    if (isInterrupted()) {
      throw beingCreatedError(name);
    }
  }

  /**
   * Creates the group of a new database if the group of `systemdb` includes new databases. Resolves when a majority of its members counts
   * for acknowledgements, or after a time limit.
   * @throws QuorateError WRONG_ROLE, GROUP_EXISTS, COORDINATOR_UNAVAILABLE …
   */
  async createInheritedGroup(name: string, rule?: PlacementRule): Promise<void> {
    const { databases, identity, runtime, placement, automaticMembership } = this.#options;
    if (automaticMembership !== undefined) {
      await databases.wake(name);
      if (databases.get(name).specification.mayCreateGroup) {
        await this.create(automaticMembership.requestFor(name));
      }
      return;
    }
    const systemGroup = await clusterGroupConfig(this.#options, () => this.#options.config(systemDatabaseName));
    const own = systemGroup?.members.find(({ nodeId }) => nodeId === identity.nodeId);
    const database = await databases.wake(name);
    if (systemGroup?.newDatabases !== true || own === undefined || !databases.get(name).specification.mayCreateGroup) {
      return;
    }
    requireVotingMember(own);
    await placement?.refuseUngroupedName(name);
    const template = this.#placedTemplate(systemGroup, name, rule);
    await this.#createAndLead(inheritedConfig(template, own, database, name));
    const currentConfig = () => {
      const config = this.#options.config(name);
      if (config) {
        this.#options.maintenance.run(name, config);
      }
      return config;
    };
    await awaitMajority(runtime, template, currentConfig);
    await awaitRunningMembers(runtime, currentConfig, this.#options.isAlive);
  }

  /** The group of `systemdb`, with the members and the rule that a new database gets. */
  #placedTemplate(systemGroup: GroupConfig, name: string, rule: PlacementRule | undefined): GroupConfig {
    const { placement } = this.#options;
    // The map has new settings before the membership does, and a rule is ignored without them.
    const { clusterPlacement } = placement?.cluster.systemGroup ?? systemGroup;
    const placed = placement?.placeNewDatabase({ ...systemGroup, clusterPlacement }, { name, rule });
    const template = { ...systemGroup, ...placed };
    // The rule has had no effect if placement is off, or if the database goes to the nodes of its source.
    requireGroupInZones({ ...template, database: name }, name, rule);
    return template;
  }

  /**
   * Creates an empty database and its group by one commit that names all voters; docs/internals/creation.md explains why that is safe.
   * Returns false, and has stored nothing, if the members must join as learners instead.
   * @throws QuorateError DATABASE_EXISTS, GROUP_EXISTS, COORDINATOR_UNAVAILABLE, DISK_FULL …
   */
  async createInOneStep(name: string, rule?: PlacementRule): Promise<boolean> {
    const { databases, coordination, placement } = this.#options;
    databases.checkNewName(name);
    const config = isFastPathOn('one-step-creation') ? this.#configWithVoters(name, rule) : undefined;
    const lease = config && coordination.nodeLeaseFor(config)?.validEpoch;
    if (config === undefined || lease === undefined) {
      return false;
    }
    await placement?.refuseUngroupedName(name);
    const answers = await Promise.all(config.members.map((member) => this.#invite(member, config)));
    if (answers.includes(false)) {
      return false;
    }
    await databases.createWithCrashMarker(name, async () => {
      await this.#createEmptyAndLead(config, lease);
      await this.#awaitCopies(config);
    });
    return true;
  }

  /** Undefined unless the name has no group, all members run and vote, and writes wait for a majority of them. */
  #configWithVoters(name: string, rule: PlacementRule | undefined): GroupConfig | undefined {
    const { identity, runtime, coordination, automaticMembership, isAlive } = this.#options;
    const systemGroup = automaticMembership === undefined ? this.#options.config(systemDatabaseName) : undefined;
    const own = systemGroup?.members.find((member) => member.nodeId === identity.nodeId && countsForAcks(member));
    if (!systemGroup?.newDatabases || own === undefined || coordination.map.group(name).config !== undefined) {
      return undefined;
    }
    const template = this.#placedTemplate(systemGroup, name, rule);
    const waitsForMajority = template.acks.level.kind === 'quorum' && template.acks.whenShort === 'block';
    if (!waitsForMajority || !template.members.every((member) => countsForAcks(member) && isAlive(member.nodeId))) {
      return undefined;
    }
    const databaseId = hexDatabaseId({ databaseId: runtime.random.bytes(16) });
    return emptyDatabaseConfig(template, own, { database: name, databaseId });
  }

  async #invite(member: GroupMember, { database, databaseId, creator }: GroupConfig): Promise<boolean> {
    const { peers, runtime, acceptInvitation } = this.#options;
    try {
      // With an invitation of its own, the creator also gets a copy if the answer to its commit is lost.
      return member.nodeId === creator
        ? acceptInvitation(database, databaseId)
        : await answerInTime(
            runtime.timers,
            invitationTimeoutMs,
            member.name,
            peers.invite(member, database, databaseId),
          );
    } catch (error) {
      const fields = { database, member: member.name, error: asQuorateError(error).message };
      runtime.logger.debug(fields, 'the members of a new database join as learners');
      return false;
    }
  }

  async #createEmptyAndLead(config: GroupConfig, lease: LeaseEpoch): Promise<void> {
    const { databases, runtime, placement, startMembership } = this.#options;
    const sinceMs = runtime.clock.monotonicMs();
    const withLease = { lease, tipTxId: 0, atMs: runtime.clock.nowMs() };
    let acquiredRevision = 0;
    this.#starting.add(config.database);
    try {
      await createEmptyCopy(databases, config, async () => {
        acquiredRevision = await createGroup(this.#options, config, {
          isPlaced: placement?.isEnabled === true,
          withLease,
        });
      });
      await startMembership(config.database).startAsFirstPrimary(acquiredRevision, sinceMs, lease);
    } finally {
      this.#starting.delete(config.database);
    }
  }

  /** Waits until a majority has the first record, and then briefly for the other copies. The database exists even if they are late. */
  async #awaitCopies({ database: name, members, creator }: GroupConfig): Promise<void> {
    const { databases, peers } = this.#options;
    await databases
      .get(name)
      .use((database) => database.waitFor(1, majorityPolling.limitMs))
      .catch(() => {});
    // An invited node answers when it has its copy.
    const others = members.filter(({ nodeId }) => nodeId !== creator);
    await Promise.allSettled(others.map((member) => peers.requestView(member, name)));
  }

  async #createAndLead(config: GroupConfig): Promise<wire.Group> {
    const { databases, runtime, placement } = this.#options;
    const name = config.database;
    const sinceMs = runtime.clock.monotonicMs();
    const acquiredRevision = await createGroup(this.#options, config, { isPlaced: placement?.isEnabled === true });
    const zoneRule = zoneRuleOf(config.placement);
    this.#starting.add(name);
    try {
      // From here on, the group decides who is primary: this node, in a term of the group.
      await databases
        .get(name)
        .update((current) => ({ ...current, role: 'replica', group: { id: name }, ...(zoneRule && { zoneRule }) }));
      await this.#options.startMembership(name).startAsFirstPrimary(acquiredRevision, sinceMs);
    } finally {
      this.#starting.delete(name);
    }
    return this.#options.describe(name);
  }
}

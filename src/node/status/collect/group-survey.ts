/** Collects the state of the cluster: the health of groups, a report from each other node, and whether the coordinator answers. */

import { type CoordinatorClient, GroupStore } from '../../../cluster/interface.ts';
import type * as wire from '../../../proto/interface.ts';
import { inTime, type Runtime } from '../../../runtime/interface.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { Groups } from '../../topology/groups/groups.ts';
import type { CoordinatorState } from '../../topology/peers/group-forecast.ts';
import { answerTimeoutMs, type GroupHealthCheck } from '../../topology/peers/group-health.ts';
import type { GrpcGroupPeers } from '../../topology/peers/group-peers.ts';
import type { ObservedNode } from './observed-node.ts';
import { isCopyWorking, summarizeRemoteGroups } from './placement-survey.ts';

interface GroupSurveyorOptions {
  readonly groups: Groups;
  readonly health: GroupHealthCheck;
  readonly coordinator: CoordinatorClient;
  readonly databases: DatabaseCatalog;
  readonly peers: GrpcGroupPeers;
  readonly nodeId: string;
  readonly isJoining: boolean;
  readonly runtime: Runtime;
}

/** Maximum number of names in each list of `UnsharedDatabases`. */
const maxNames = 100;

/**
 * Collects what a forecast of availability needs to know about the groups of a node, the other nodes and the coordinator. It opens no
 * database.
 */
export class GroupSurveyor {
  readonly #options: GroupSurveyorOptions;

  /** @throws QuorateError NOT_IN_GROUP, UNAVAILABLE */
  constructor(node: ObservedNode) {
    const { databases, identity, runtime } = node;
    const groups = node.requireGroups();
    const { coordinator, peers, commands } = groups;
    this.#options = {
      groups,
      health: commands.health,
      coordinator,
      databases,
      peers,
      nodeId: identity.nodeId,
      isJoining: node.isJoining,
      runtime,
    };
  }

  /** Adds a health report to each group, taking the state of the coordinator into account. @param etcd members of the managed etcd */
  addHealth(groups: readonly wire.Group[], etcd: Promise<readonly wire.EtcdMember[]>): Promise<wire.Group[]> {
    return this.#options.health.addHealth(groups, this.#readCoordinatorState(etcd));
  }

  /**
   * Returns the active groups with their health, plus the idle groups, a report from each other node, and the state of the coordinator.
   * @param etcd members of the managed etcd
   */
  async survey(etcd: Promise<readonly wire.EtcdMember[]>): Promise<wire.ListGroupsResponse> {
    const { groups, health, nodeId, isJoining } = this.#options;
    const idleGroups = groups.listIdle();
    // The empty name lists all groups that are not idle.
    const active = await groups.list('');
    const listed = [...idleGroups, ...active].flatMap((group) => group.members);
    // A node knows no group until it has reached the coordinator, so fall back to the members that it has saved on disk.
    const members = new Map(
      (listed.length > 0 ? listed : (groups.policy.rememberedCluster()?.members ?? [])).map((one) => [one.nodeId, one]),
    );
    members.delete(nodeId);
    const coordinator = this.#readCoordinatorState(etcd);
    const [examined, nodes, { isUnreachable }, placement] = await Promise.all([
      health.addHealth(active, coordinator),
      Promise.all([...members.values()].map((member) => this.#requestNodeReport(member))),
      coordinator,
      this.#surveyPlacement(),
    ]);
    const survey = { idleGroups, nodes, coordinatorLost: isUnreachable, transactions: this.#durableTransactionTotal };
    return { groups: examined, survey: { ...survey, ...placement, ...(isJoining && { isJoining }) } };
  }

  /** What each node has, and, if the cluster spreads its databases, the groups that this one is not in. */
  async #surveyPlacement(): Promise<Pick<wire.GroupSurvey, 'placement' | 'layout'>> {
    const { groups } = this.#options;
    const { placement } = groups;
    if (placement === undefined || !(placement.isEnabled || placement.cluster.systemGroup)) {
      return {};
    }
    const status = await this.#withTimeout(placement.commands.status({ plan: false })).catch(() => undefined);
    if (!placement.isEnabled) {
      return { layout: status };
    }
    const remote = summarizeRemoteGroups(placement.cluster.index, (name) => groups.find(name)?.config !== undefined);
    return { placement: { ...remote, status } };
  }

  /** This node's part of the survey that another node collects. */
  async reportFor(nodeId: string): Promise<Pick<wire.NodeReport, 'unshared' | 'transactions'>> {
    return { unshared: await this.#unsharedWith(nodeId), transactions: this.#durableTransactionTotal };
  }

  /** Total of durable transactions in all databases of groups. The node with the highest total loses the least if it continues alone. */
  get #durableTransactionTotal(): number {
    // `idleSummary` has the positions of a database while it is idle.
    const grouped = this.#options.databases.list().filter(({ specification }) => specification.isInGroup);
    return grouped.reduce(
      (sum, { openDatabase, idleSummary }) =>
        sum + ((openDatabase?.positions() ?? idleSummary?.positions)?.durable ?? 0),
      0,
    );
  }

  /** The databases with data on this node that another node does not have as a member of their groups. */
  async #unsharedWith(nodeId: string): Promise<wire.UnsharedDatabases> {
    const { databases, groups } = this.#options;
    const own = databases.list().filter(({ name }) => name !== systemDatabaseName);
    // These are primaries without a group that have committed something, and whose rows would be lost with this node.
    const ungrouped = own.filter(({ specification: { mayCreateGroup, hasOwnRows }, openDatabase, idleSummary }) => {
      return mayCreateGroup && hasOwnRows && (openDatabase?.positions() ?? idleSummary?.positions)?.commit !== 0;
    });
    const inOtherGroups = own.filter(({ name }) =>
      groups.find(name)?.config?.members.every((member) => member.nodeId !== nodeId),
    );
    const namesOf = (some: typeof own) => some.slice(0, maxNames).map(({ name }) => name);
    // In a cluster that spreads its databases, the other node knows all groups, and only lacks what is wrong with their copies.
    const unknown = groups.placement?.isEnabled ? await this.#withFaultyCopy(inOtherGroups) : inOtherGroups;
    return { ungrouped: namesOf(ungrouped), inOtherGroups: namesOf(unknown) };
  }

  /** The databases whose copy on this node does not work. Idle ones count as working, because looking at them would open them. */
  async #withFaultyCopy<Database extends { readonly name: string }>(some: readonly Database[]): Promise<Database[]> {
    const { groups } = this.#options;
    const isWorking = async ({ name }: Database) => {
      const group = groups.placement?.cluster.groupOf(name);
      const view = await groups.commands.view(name).catch(() => undefined);
      return (
        group === undefined || (view !== undefined && isCopyWorking(group, view, (id) => groups.isAlive(id) === false))
      );
    };
    const active = some.filter(({ name }) => groups.find(name)?.isIdle === false);
    const verdicts = await Promise.all(active.map(isWorking));
    return active.filter((_, index) => !verdicts[index]);
  }

  async #requestNodeReport(member: wire.GroupMember): Promise<wire.NodeReport> {
    const { peers, nodeId: own } = this.#options;
    const { nodeId, name } = member;
    return await this.#withTimeout(peers.requestNodeReport(member, own)).then(
      (report) => ({ ...report, nodeId, name, reachable: true }),
      () => ({ nodeId, name, reachable: false, unshared: undefined }),
    );
  }

  async #readCoordinatorState(members: Promise<readonly wire.EtcdMember[]>): Promise<CoordinatorState> {
    const read = this.#withTimeout(new GroupStore(this.#options.coordinator, systemDatabaseName).read());
    const isLost = await read.then(
      () => false,
      () => true,
    );
    return { etcd: await members, isUnreachable: isLost };
  }

  #withTimeout<T>(answer: Promise<T>): Promise<T> {
    return inTime(this.#options.runtime.timers, answerTimeoutMs, answer, () => new Error('no answer'));
  }
}

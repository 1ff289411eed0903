/**
 * Builds the health report of a group for the status commands. It asks each member of the group for its view: its role, its log position,
 * and the primary that it knows.
 */
import { computeQuorumSizes, countsForAcks } from '../../../cluster/interface.ts';
import type * as wire from '../../../proto/interface.ts';
import { inTime, type Runtime } from '../../../runtime/interface.ts';
import { fromWireAcks } from '../../basics/group-config/group-wire.ts';
import { type CoordinatorState, groupForecast, workingCoordinator } from './group-forecast.ts';

export interface GroupHealthOptions {
  readonly runtime: Runtime;
  /** Asks a member for its view. @throws QuorateError if it is unreachable */
  readonly view: (member: wire.GroupMember, database: string) => Promise<wire.MemberView>;
}

/** Milliseconds after which a silent member counts as unreachable. */
export const answerTimeoutMs = 2_000;

/** The answers of members, by node id. */
type Views = ReadonlyMap<string, wire.MemberView | undefined>;

/** Checks the health of groups by asking their members. Concurrent checks of the same group share one answer. */
export class GroupHealthCheck {
  readonly #options: GroupHealthOptions;
  readonly #inFlight = new Map<string, Promise<Views>>();

  constructor(options: GroupHealthOptions) {
    this.#options = options;
  }

  /** Adds their health to the groups that are not idle. */
  async addHealth(groups: readonly wire.Group[], coordinator?: Promise<CoordinatorState>): Promise<wire.Group[]> {
    const withHealth = async (group: wire.Group) => {
      const [answers, state] = await Promise.all([this.#viewsOf(group), coordinator]);
      const views = group.members.map(({ nodeId }) => answers.get(nodeId));
      return { ...group, health: groupHealth(group, views, this.#options.runtime.clock.nowMs(), state) };
    };
    // Skip idle groups, because asking their members could open the database.
    return await Promise.all(groups.map(async (group) => (group.idle ? group : await withHealth(group))));
  }

  #viewsOf(group: wire.Group): Promise<Views> {
    const key = [group.database, ...group.members.map(({ nodeId }) => nodeId)].join(' ');
    const request = this.#inFlight.get(key) ?? this.#requestViews(group).finally(() => this.#inFlight.delete(key));
    this.#inFlight.set(key, request);
    return request;
  }

  async #requestViews(group: wire.Group): Promise<Views> {
    const { runtime, view } = this.#options;
    const timeoutError = () => new Error('no answer');
    const answers = group.members.map(async (member) => {
      const answer = inTime(runtime.timers, answerTimeoutMs, view(member, group.database), timeoutError);
      return [member.nodeId, await answer.catch(() => undefined)] as const;
    });
    return new Map(await Promise.all(answers));
  }
}

/** Names of reachable members that are too old to report their version. They support neither deletion on all members nor idle databases. */
export function outdatedMembers({ members, health }: wire.Group): readonly string[] {
  const outdated = health?.members.filter(({ reachable, version }) => reachable && version === '') ?? [];
  return members.filter(({ nodeId }) => outdated.some((one) => one.nodeId === nodeId)).map(({ name }) => name);
}

/** Members that cannot be reached but still count, so that writes need more of the others. */
export interface UnreachableQuorumMembers {
  readonly names: readonly string[];
  /** How many members must have a write, of all that count. */
  readonly holders: number;
  /** Number of members whose acknowledgements count. */
  readonly dataMembers: number;
}

/**
 * Finds unreachable members that raise the write quorum; undefined if removing them would not lower it. Learners count as full members,
 * which they will soon be.
 */
export function findUnreachableQuorumMembers({
  members,
  acks,
  health,
}: wire.Group): UnreachableQuorumMembers | undefined {
  const fullMembers = members.map((member) => ({ ...member, learner: false }));
  const isUnreachable = ({ nodeId }: wire.GroupMember) =>
    health?.members.some((one) => one.nodeId === nodeId && !one.reachable) === true;
  const unreachable = fullMembers.filter((member) => countsForAcks(member) && isUnreachable(member));
  const quorumSizesOf = (some: readonly wire.GroupMember[]) =>
    computeQuorumSizes({ members: some, acks: fromWireAcks(acks) });
  const { holders, dataMembers } = quorumSizesOf(fullMembers);
  const removalLowersQuorum =
    unreachable.length < dataMembers &&
    quorumSizesOf(fullMembers.filter((one) => !isUnreachable(one))).holders < holders;
  return removalLowersQuorum ? { names: unreachable.map(({ name }) => name), holders, dataMembers } : undefined;
}

/** @param views of the members, in their order; undefined for members that did not answer */
export function groupHealth(
  group: wire.Group,
  views: readonly (wire.MemberView | undefined)[],
  nowMs: number,
  coordinator = workingCoordinator,
): wire.GroupHealth {
  // `leadsTerm` is 0 unless the member is primary with a valid lease.
  const primaryView = views.find((view) => (view?.leadsTerm ?? 0) > 0);
  const members = group.members.map((member, index) => memberHealth(member, views[index], primaryView));
  const observed = {
    members,
    writesProblem: writesProblemOf(group, primaryView),
    failoverProblem: '',
    spareMembers: 0,
  };
  // The forecast applies the rules of elections to this state.
  const forecast = groupForecast({ ...group, health: observed }, { nowMs, coordinator });
  const { writesProblem, failoverProblem, spareNodes } = forecast;
  return { members, writesProblem, failoverProblem, spareMembers: spareNodes };
}

function memberHealth(
  { nodeId, name, witness }: wire.GroupMember,
  view: wire.MemberView | undefined,
  primaryView: wire.MemberView | undefined,
): wire.MemberHealth {
  const { version = '', versions, position, lagMs, diskFull } = view ?? {};
  const appliedTxId = position?.appliedTxId ?? 0;
  const primaryTxId = primaryView?.position?.appliedTxId ?? 0;
  const lagTransactions = position === undefined ? 0 : Math.max(0, primaryTxId - appliedTxId);
  return {
    nodeId,
    reachable: view !== undefined,
    version,
    versions,
    appliedTxId,
    lagTransactions,
    lagMs,
    diskFull,
    lacksData: view && !witness && position === undefined,
    disconnected: view && primaryView?.quorum?.missing.includes(name),
    mayResume: view?.mayResume,
  };
}

/** Why writes fail according to the primary's own view, or because no primary has answered; empty if they work. */
function writesProblemOf({ acks, members, leader }: wire.Group, view: wire.MemberView | undefined): string {
  if (view === undefined) {
    const primary = members.find(({ nodeId }) => nodeId === leader);
    return primary === undefined ? 'there is no primary' : `the primary, ${primary.name}, is not reachable`;
  }
  if (view.diskFull) {
    return 'the disk of the primary is full';
  }
  const { needed = 0, connected = 0, missing = [] } = view.quorum ?? {};
  // With the policy `degrade`, writes continue while too few members are connected.
  return connected >= needed || acks?.whenShort === 'degrade'
    ? ''
    : `too few members are connected to the primary; missing: ${missing.join(', ')}`;
}

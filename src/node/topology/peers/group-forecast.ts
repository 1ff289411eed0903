/**
 * Whether a group accepts writes, now and after nodes have failed, by the rules of elections in docs/internals/elections.md.
 *
 * Some facts are unknown, such as the state of members that were not asked. Each question is therefore answered twice, for the best and
 * for the worst case, and the verdict is `unknown` if the answers differ.
 *
 * A member is a copy in a group, unless etcd is named.
 */
import {
  computeQuorumSizes,
  countsForAcks,
  countsInQuorumSize,
  mayBeElected,
  mayLeadFromBucket,
  type QuorumSizes,
} from '../../../cluster/interface.ts';
import type { EtcdMember, Group, GroupMember, MemberHealth } from '../../../proto/interface.ts';
import { fromWireAcks } from '../../basics/group-config/group-wire.ts';

export type Verdict = 'yes' | 'no' | 'unknown';

/** The coordinator, as one node sees it. */
export interface CoordinatorState {
  /** Members of the managed etcd; none without one. */
  readonly etcd: readonly EtcdMember[];
  /** Whether the coordinator has failed to answer. */
  readonly isUnreachable: boolean;
}

/** A healthy coordinator, for callers that only ask about the members. */
export const workingCoordinator: CoordinatorState = { etcd: [], isUnreachable: false };

/** What is known of a member. */
export type MemberState = Pick<MemberHealth, 'reachable'> & Partial<MemberHealth>;

/** The inputs of a forecast besides the group itself. */
export interface ForecastContext {
  readonly nowMs: number;
  readonly coordinator: CoordinatorState;
  /** The states of nodes by id. They are used for a group without a health report of its own, such as an idle one. */
  readonly nodes?: ReadonlyMap<string, MemberState>;
  /** The names of the nodes in each zone. */
  readonly zones?: ReadonlyMap<string, readonly string[]>;
}

export interface GroupForecast {
  readonly writes: Verdict;
  /** Empty unless writes certainly fail. */
  readonly writesProblem: string;
  /** Empty unless writes would certainly not continue on another member. */
  readonly failoverProblem: string;
  readonly isPaused: boolean;
  /** Whether the primary, or the last one of an idle group, can be reached. */
  readonly hasPrimary: boolean;
  /** Name of a reachable member that could become primary; the last primary if it may continue. */
  readonly candidate: string | undefined;
  /** Whether writes continue after one node has failed, by the names of all members and voters of etcd. */
  readonly writesWithoutNode: ReadonlyMap<string, Verdict>;
  /** Whether writes continue after all nodes of one zone have failed, for the zones of the context. */
  readonly writesWithoutZone: ReadonlyMap<string, Verdict>;
  /** How many nodes can fail, whichever they are, while writes certainly continue. */
  readonly spareNodes: number;
  /** Names of the members that cannot be reached. */
  readonly unreachableMembers: readonly string[];
  /** Those among them that can be removed only by force, which may lose acknowledged writes. */
  readonly forcedRemovals: readonly string[];
  /**
   * Whether the primary may be in failsafe mode: the coordinator is unavailable, but all members can confirm the primary. Its lease is then
   * valid only intermittently.
   */
  readonly mayBeFailsafe: boolean;
  /** Whether writes may work although there is no primary now, because a request that reaches the last one lets it continue. */
  readonly mayResume: boolean;
  /** Whether the members that can be reached are too few for an election. */
  readonly lacksVoters: boolean;
  /** Names of the members that have the data and can be reached; undefined if that is unknown. */
  readonly reachableCopies: readonly string[] | undefined;
}

/** How many more voters of the managed etcd may fail; negative without a majority, and infinite if the nodes run no etcd. */
export function spareVoters(members: readonly EtcdMember[], failedNodes: readonly string[] = []): number {
  const voters = members.filter(({ role }) => role !== 'learner');
  const healthy = voters.filter(({ name, healthy }) => healthy && !failedNodes.includes(name)).length;
  return members.length === 0 ? Number.POSITIVE_INFINITY : healthy - (Math.floor(voters.length / 2) + 1);
}

interface MemberWithState extends GroupMember {
  readonly state: MemberState | undefined;
}

interface Situation extends ForecastContext {
  readonly group: Group;
  readonly members: readonly MemberWithState[];
  /** The quorums of the group: `holders` for a write, `answers` and `votes` for an election. */
  readonly numbers: QuorumSizes;
}

/** Whether unknown facts, such as the state of a member that was not asked, are assumed to be favourable. */
interface Assumption {
  readonly isBestCase: boolean;
}

const bestCase: Assumption = { isBestCase: true };
const worstCase: Assumption = { isBestCase: false };

interface Scenario extends Situation, Assumption {
  /** Names of the nodes that fail. */
  readonly failedNodes: readonly string[];
  /** The members that run afterwards. */
  readonly runningMembers: readonly MemberWithState[];
}

export function groupForecast(group: Group, surroundings: ForecastContext): GroupForecast {
  const { health, leader } = group;
  const stateOf = (id: string) =>
    health === undefined ? surroundings.nodes?.get(id) : health.members.find(({ nodeId }) => nodeId === id);
  const members = group.members.map((member) => ({ ...member, state: stateOf(member.nodeId) }));
  const numbers = quorumSizesOf(group);
  const situation = { ...surroundings, group, members, numbers };
  const currentScenario = buildScenario(situation, [], bestCase);
  const writesProblem = health?.writesProblem || writeObstacle(currentScenario);
  // The primary of a group with health has just confirmed that it accepts writes.
  const writes = writesProblem !== '' ? 'no' : health === undefined ? writesVerdict(situation, []) : 'yes';
  const names = new Set([...members, ...surroundings.coordinator.etcd].map(({ name }) => name));
  const without = new Map([...names].map((name) => [name, writesVerdict(situation, [name])]));
  const primary = members.filter(({ nodeId }) => nodeId === leader).map(({ name }) => name);
  const survivesAnyOne = writes === 'yes' && [...without.values()].every((verdict) => verdict === 'yes');
  const copies = members.filter(({ witness, learner, state }) => !witness && !learner && !state?.lacksData);
  const candidates = members.filter(
    (member) => member.state?.reachable && mayBeElected(member) && canAcknowledge(member),
  );
  return {
    writes,
    writesProblem,
    failoverProblem: failoverObstacle(buildScenario(situation, primary, bestCase)),
    isPaused: group.pausedUntilMs > surroundings.nowMs,
    hasPrimary: members.some(({ nodeId, state }) => nodeId === leader && state?.reachable),
    candidate: (candidates.find(({ state }) => state?.mayResume) ?? candidates[0])?.name,
    writesWithoutNode: without,
    writesWithoutZone: new Map(
      surroundings.zones?.entries().map(([zone, nodes]) => [zone, writesVerdict(situation, nodes)]),
    ),
    spareNodes: survivesAnyOne
      ? Math.min(toleratedMemberFailures(situation), spareVoters(surroundings.coordinator.etcd))
      : 0,
    unreachableMembers: members.filter(({ state }) => state?.reachable === false).map(({ name }) => name),
    forcedRemovals: forcedRemovals(currentScenario),
    mayBeFailsafe:
      leader !== '' &&
      !isLedFromBucket(group) &&
      currentScenario.runningMembers.length === members.length &&
      coordinatorObstacle(currentScenario) !== '',
    mayResume: hasResumingPrimary(currentScenario) && writeObstacle(currentScenario) === '',
    lacksVoters: electionObstacle(currentScenario) !== '',
    reachableCopies: copies.some(({ state }) => state === undefined)
      ? undefined
      : copies.filter(({ state }) => state?.reachable).map(({ name }) => name),
  };
}

/** Whether any node could become primary with what the bucket has. */
export function isLedFromBucket({ members, acks }: Pick<Group, 'members' | 'acks'>): boolean {
  return mayLeadFromBucket({ members, acks: fromWireAcks(acks) });
}

function quorumSizesOf({ members, acks }: Pick<Group, 'members' | 'acks'>): QuorumSizes {
  return computeQuorumSizes({ members, acks: fromWireAcks(acks) });
}

/**
 * Names the unreachable members that only a forced removal can remove. A normal removal needs a primary, and enough remaining members that
 * have all of its writes.
 */
function forcedRemovals(scenario: Scenario): string[] {
  const { group, members, runningMembers } = scenario;
  // `vacant`: the last primary of an idle group has lost its role without resigning, so the next request may need an election.
  const hasPrimary = runningMembers.some(({ nodeId }) => nodeId === group.leader) && !group.vacant;
  const lacksWriteQuorumWithout = (lost: MemberWithState) =>
    runningMembers.filter(hasData).length <
    quorumSizesOf({ ...group, members: members.filter((other) => other !== lost) }).holders;
  const away = members.filter((member) => !runningMembers.includes(member));
  const lacksPrimary = !hasPrimary && electionObstacle(scenario) !== '';
  return away.filter((lost) => lacksPrimary || lacksWriteQuorumWithout(lost)).map(({ name }) => name);
}

function buildScenario(situation: Situation, failedNodes: readonly string[], { isBestCase }: Assumption): Scenario {
  const runningMembers = situation.members.filter(
    ({ name, state }) => !failedNodes.includes(name) && (state?.reachable ?? isBestCase),
  );
  return { ...situation, failedNodes, isBestCase, runningMembers };
}

function writesVerdict(situation: Situation, failedNodes: readonly string[]): Verdict {
  if (writeObstacle(buildScenario(situation, failedNodes, worstCase)) === '') {
    return 'yes';
  }
  return writeObstacle(buildScenario(situation, failedNodes, bestCase)) === '' ? 'unknown' : 'no';
}

/**
 * How many members can fail while writes certainly continue. Only the worst order of failures is tried: the primary, then candidates, then
 * other members with data, then mere voters. Each of these also counts as all later kinds, so no other order is worse.
 */
function toleratedMemberFailures(situation: Situation): number {
  const importanceOf = (member: MemberWithState) =>
    member.nodeId === situation.group.leader ? 3 : canAcknowledge(member) ? 1 + Number(mayBeElected(member)) : 0;
  const { runningMembers } = buildScenario(situation, [], worstCase);
  const order = runningMembers.toSorted((a, b) => importanceOf(b) - importanceOf(a)).map(({ name }) => name);
  // The primary needs its connected replicas if it is not among those that fail.
  const others = order.slice(1);
  const survives = (count: number) =>
    [order, others].every((names) => writeObstacle(buildScenario(situation, names.slice(0, count), worstCase)) === '');
  return order.findIndex((_, index) => !survives(index + 1));
}

function hasData(member: MemberWithState): boolean {
  return countsForAcks(member) && !member.state?.lacksData;
}

function canAcknowledge(member: MemberWithState): boolean {
  // Unlike `countsForAcks`, this includes a member that catches up after its folder was rolled back: its new acknowledgements are valid.
  return countsInQuorumSize(member) && !member.state?.lacksData && !member.state?.diskFull;
}

/** Whether the last primary continues. That is never certain: it depends on which member gets a request. */
function hasResumingPrimary(scenario: Scenario): boolean {
  const { group, runningMembers, isBestCase } = scenario;
  const isWilling = group.leader === '' && runningMembers.some(({ state }) => state?.mayResume);
  return isBestCase && isWilling && coordinatorObstacle(scenario) === '';
}

/** Why writes fail; empty if they work. */
function writeObstacle(scenario: Scenario): string {
  const { group, members, numbers, runningMembers, isBestCase } = scenario;
  const hasPrimary = runningMembers.some(({ nodeId }) => nodeId === group.leader) || hasResumingPrimary(scenario);
  if (!hasPrimary || (group.vacant && !isBestCase)) {
    return failoverObstacle(scenario);
  }
  const holders = runningMembers.filter(
    (member) => canAcknowledge(member) && (isBestCase || !member.state?.disconnected),
  );
  if (group.acks?.hasBucket) {
    // With the bucket, the primary continues without the members that are missing. Without it, it needs all that have a vote.
    const needsBucket = isLedFromBucket(group) || holders.length < numbers.dataMembers;
    return needsBucket ? coordinatorObstacle(scenario) : '';
  }
  if (holders.length < numbers.holders) {
    const missing = members.filter((member) => countsInQuorumSize(member) && !holders.includes(member));
    return `too few members can acknowledge; missing: ${missing.map(({ name }) => name).join(', ')}`;
  }
  // The last primary of an idle group may have lost its term, and then needs answers like any candidate.
  const mayNeedAnswers = group.health === undefined && !isBestCase && numbers.holders > 1;
  const problem = mayNeedAnswers ? answersObstacle(scenario) : '';
  // Without a coordinator, a primary continues while all members confirm it.
  return problem || (isBestCase && runningMembers.length === members.length ? '' : coordinatorObstacle(scenario));
}

/** Why none of the remaining members becomes a primary that accepts writes; empty if one does. */
function failoverObstacle(scenario: Scenario): string {
  const { group, numbers, runningMembers, nowMs } = scenario;
  if (!group.automatic) {
    return 'automatic failover is off';
  }
  if (group.pausedUntilMs > nowMs) {
    return 'failover is paused';
  }
  const holders = runningMembers.filter(canAcknowledge).length;
  return (
    electionObstacle(scenario) ||
    (holders < numbers.holders && !group.acks?.hasBucket
      ? `a new primary needs ${numbers.holders} members for a write, and has ${holders}`
      : '') ||
    coordinatorObstacle(scenario)
  );
}

/** Why the remaining members are too few to elect a primary; empty if they are enough. */
function electionObstacle(scenario: Scenario): string {
  const { group, numbers, runningMembers } = scenario;
  if (isLedFromBucket(group) && runningMembers.some(({ nofailover, state }) => !nofailover && !state?.diskFull)) {
    return '';
  }
  if (!runningMembers.some((member) => mayBeElected(member) && canAcknowledge(member))) {
    return 'no other member that could become primary is reachable';
  }
  return answersObstacle(scenario) || describeShortage(scenario, numbers.votes, runningMembers.length);
}

/** Why too few members with data can answer a candidate to guarantee that one has every acknowledged write; empty if enough can. */
function answersObstacle(scenario: Scenario): string {
  const { group, numbers, runningMembers, isBestCase } = scenario;
  const { maxLag, idle } = group;
  const answering = runningMembers.filter(hasData);
  const isWithinLag =
    maxLag !== undefined && (isBestCase || answering.some(({ state }) => (state?.lagTransactions ?? 0) <= maxLag));
  // The primary of an idle group has recorded its last transaction in the coordinator; see `quorumSizesToReplace`.
  const needsNoAnswers = numbers.holders === 1 && (isWithinLag || (idle && isBestCase));
  return needsNoAnswers ? '' : describeShortage(scenario, numbers.answers, answering.length);
}

function describeShortage({ group }: Scenario, needed: number, found: number): string {
  const which = group.leader === '' ? '' : ' besides the primary';
  return found < needed ? `${needed} members${which} must be reachable, now ${found}` : '';
}

function coordinatorObstacle({ coordinator: { etcd, isUnreachable }, failedNodes }: Scenario): string {
  if (spareVoters(etcd) < 0) {
    return 'etcd has no majority';
  }
  if (isUnreachable) {
    return 'the coordinator does not answer';
  }
  return spareVoters(etcd, failedNodes) < 0 ? `etcd has no majority without ${failedNodes.join(', ')}` : '';
}

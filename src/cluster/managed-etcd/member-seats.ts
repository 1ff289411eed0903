/**
 * Decides which nodes run the members (servers) of the managed etcd. Nothing here does I/O.
 *
 * A drained node hands over its vote. Removing its member first would leave two voters, of which neither may fail. So another node starts a
 * learner beyond the usual number of members, that learner gets a vote, and only then the member of the drained node is removed. Each step
 * follows from the list of members alone, so any later leader of etcd continues the handover.
 *
 * A vote goes the same way to a zone that has at least two voters fewer than another. Each such handover evens out the zones, so they end.
 */
import type { StoredEtcdMember } from './member-file.ts';

/** A node of the cluster, whether or not it runs a member. */
export interface ClusterNodeState {
  readonly name: string;
  /** Empty or absent if it has none. */
  readonly zone?: string;
  readonly isRunning: boolean;
  /** Whether it is to run no member, because it will be stopped or removed. */
  readonly isDrained: boolean;
}

export interface Seating {
  readonly members: readonly StoredEtcdMember[];
  readonly maxVoters: number;
  /** Empty unless the cluster has zones or settings for placement. */
  readonly nodes: readonly ClusterNodeState[];
}

/** Whether a node without a member may start one. etcd has only one learner at a time. */
export function hasVacancyFor(name: string, seating: Seating): boolean {
  const { members, maxVoters } = seating;
  const seats =
    maxVoters + Number(members.some((member) => isDrained(member.name, seating)) || spreadsVotes(name, seating));
  const isFree = members.length > 0 && members.length < seats && !members.some(({ learner }) => learner);
  return isFree && !isDrained(name, seating);
}

/** The learner that keeps a node without a member from a place that no started member has. A learner has no name until it has started. */
export function blockingLearner(name: string, seating: Seating): StoredEtcdMember | undefined {
  const { members, maxVoters } = seating;
  const started = members.filter((member) => member.name !== '');
  const isWanted = started.length < maxVoters && !isDrained(name, seating);
  return isWanted && !started.some((member) => member.name === name)
    ? members.find(({ learner }) => learner)
    : undefined;
}

/** Whether the learner should get a vote: to let the cluster survive more, to take over from another node, or to make way for the next. */
export function shouldPromote(learner: StoredEtcdMember, seating: Seating): boolean {
  const { members, maxVoters } = seating;
  const voters = votersOf(seating);
  if (voters.length < usefulVoters(seating)) {
    return true;
  }
  const isWanted = voters.some(({ name }) => isDrained(name, seating)) || spreadsVotes(learner.name, seating);
  const takesOver = voters.length === usefulVoters(seating) && isWanted;
  const makesWay = members.length < maxVoters && hasSpareNode(seating);
  return !isDrained(learner.name, seating) && (takesOver || makesWay);
}

/** The member that is to be removed because another takes its place, or because a drain was ended during the handover; else undefined. */
export function surplusMember(seating: Seating): StoredEtcdMember | undefined {
  const { members, maxVoters, nodes } = seating;
  if (nodes.length === 0) {
    return undefined;
  }
  const voters = votersOf(seating);
  const drainedVoter = voters.find(({ name }) => isDrained(name, seating));
  if (drainedVoter !== undefined && voters.length > usefulVoters(seating)) {
    return drainedVoter;
  }
  const learner = members.find((member) => member.learner);
  if (learner !== undefined && isDrained(learner.name, seating) && hasSpareNode(seating)) {
    return learner;
  }
  if (learner === undefined) {
    return surplusVoter(seating);
  }
  // A learner has no name until it has started.
  const candidates = learner.name === '' ? nodes : [learner];
  const spreads = voters.length === maxVoters && candidates.some(({ name }) => spreadsVotes(name, seating));
  const isNeeded = spreads || (drainedVoter !== undefined && !isDrained(learner.name, seating));
  return members.length > maxVoters && !isNeeded ? learner : undefined;
}

/** A voter of the zone with the most, if there are too many, or if an even number of them favours that zone. */
function surplusVoter(seating: Seating): StoredEtcdMember | undefined {
  const voters = votersOf(seating);
  const counts = voters.map(({ name }) => votesInZoneOf(name, seating));
  const most = Math.max(...counts);
  const isUneven = voters.length > usefulVoters(seating) && counts.some((count) => count > 0 && count < most);
  const isSurplus = voters.length > seating.maxVoters || (isUneven && !hasSpareNode(seating));
  return isSurplus ? voters[counts.lastIndexOf(most)] : undefined;
}

/** Whether a node should take over a vote from another zone. While a voter is away, the handover could not be completed. */
function spreadsVotes(name: string, seating: Seating): boolean {
  const node = nodeOf(name, seating);
  const voters = votersOf(seating);
  if (!node?.zone || !node.isRunning || node.isDrained || voters.some((voter) => voter.name === name)) {
    return false;
  }
  const hasMore = (voter: StoredEtcdMember) => votesInZoneOf(voter.name, seating) >= votesInZoneOf(name, seating) + 2;
  return voters.some(hasMore) && voters.every((voter) => nodeOf(voter.name, seating)?.isRunning);
}

/** 0 for a node without a zone. */
function votesInZoneOf(name: string, seating: Seating): number {
  const zone = nodeOf(name, seating)?.zone;
  return zone ? votersOf(seating).filter((voter) => nodeOf(voter.name, seating)?.zone === zone).length : 0;
}

function nodeOf(name: string, { nodes }: Seating): ClusterNodeState | undefined {
  return nodes.find((node) => node.name === name);
}

/** Whether a node runs a member that it is to give up. */
export function isDrained(name: string, { nodes }: Pick<Seating, 'nodes'>): boolean {
  return nodes.some((node) => node.name === name && node.isDrained);
}

function hasSpareNode({ members, nodes }: Seating): boolean {
  return nodes.some((node) => node.isRunning && !node.isDrained && !members.some(({ name }) => name === node.name));
}

function votersOf({ members }: Seating): readonly StoredEtcdMember[] {
  return members.filter(({ learner }) => !learner);
}

/** The largest useful number of voters: an even number tolerates no more failures than the odd number below it. */
function usefulVoters({ members, maxVoters }: Seating): number {
  return Math.min(members.length - ((members.length + 1) % 2), maxVoters);
}

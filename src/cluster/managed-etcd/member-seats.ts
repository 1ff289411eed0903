/**
 * Decides which nodes run the members (servers) of the managed etcd. Nothing here does I/O.
 *
 * A drained node hands over its vote. Removing its member first would leave two voters, of which neither may fail. So another node starts a
 * learner beyond the usual number of members, that learner gets a vote, and only then the member of the drained node is removed. Each step
 * follows from the list of members alone, so any later leader of etcd continues the handover.
 */
import type { StoredEtcdMember } from './member-file.ts';

/** A node of the cluster, whether or not it runs a member. */
export interface ClusterNodeState {
  readonly name: string;
  readonly isRunning: boolean;
  /** Whether it is to run no member, because it will be stopped or removed. */
  readonly isDrained: boolean;
}

export interface Seating {
  readonly members: readonly StoredEtcdMember[];
  readonly maxVoters: number;
  /** Empty unless the cluster has settings for placement. */
  readonly nodes: readonly ClusterNodeState[];
}

/** Whether a node without a member may start one. etcd has only one learner at a time. */
export function hasVacancyFor(name: string, seating: Seating): boolean {
  const { members, maxVoters } = seating;
  const seats = maxVoters + Number(members.some((member) => isDrained(member.name, seating)));
  const isFree = members.length > 0 && members.length < seats && !members.some(({ learner }) => learner);
  return isFree && !isDrained(name, seating);
}

/** Whether the learner should get a vote: to let the cluster survive more, to take over from a drained node, or to make way for the next. */
export function shouldPromote(learner: StoredEtcdMember, seating: Seating): boolean {
  const { members, maxVoters } = seating;
  const voters = votersOf(seating);
  if (voters.length < usefulVoters(seating)) {
    return true;
  }
  const takesOver = voters.length === usefulVoters(seating) && voters.some(({ name }) => isDrained(name, seating));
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
  const isUnneeded = learner === undefined || drainedVoter === undefined || isDrained(learner.name, seating);
  return members.length > maxVoters && isUnneeded ? (learner ?? voters.at(-1)) : undefined;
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

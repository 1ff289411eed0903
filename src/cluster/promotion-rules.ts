/**
 * The rules of an election as pure functions: which members count, how large the quorums are, and which candidate is better. Also the types
 * in which the result of an election is recorded. `election.ts` explains how they are used.
 */
import { isDeepStrictEqual } from 'node:util';
import { type AckSettings, type Position, replicaIdOf } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import type {
  GroupConfig,
  GroupMember,
  LastWriter,
  LeaderEntry,
  MemberDatabase,
  MemberPosition,
  MemberView,
} from './types.ts';

/** Numbers that decide whether a member can become primary; docs/internals/elections.md explains them. */
export interface QuorumSizes {
  /** N: members whose acknowledgements count, including the primary. */
  readonly dataMembers: number;
  /** W: members that are guaranteed to have an acknowledged transaction, at the level of the group. */
  readonly holders: number;
  /** R: members that must answer so that at least one of them has every acknowledged transaction; more than N − W. */
  readonly answers: number;
  /** Members, including witnesses, that must agree that there is no primary. */
  readonly votes: number;
}

/** Whether the acknowledgements of a member count. */
export function countsForAcks({ witness, nosync, learner }: GroupMember): boolean {
  return !witness && !nosync && !learner;
}

/**
 * Whether a member counts in the sizes of quorums. A learner whose folder was rolled back (`hasForgotten`) still does, so that these sizes
 * stay the same: its new acknowledgements are valid, but its answer in an election proves nothing.
 */
export function countsInQuorumSize(member: GroupMember): boolean {
  return countsForAcks({ ...member, learner: member.learner && member.hasForgotten !== true });
}

/** Turns a learner into a full member. */
export function asVotingMember({ hasForgotten: _, ...member }: GroupMember): GroupMember {
  return { ...member, learner: false };
}

/** Whether a member can become primary automatically. */
export function mayBeElected(member: GroupMember): boolean {
  return countsForAcks(member) && !member.nofailover;
}

/** Whether a member was the last primary, and has resigned although its database was in use, as after a failed election. */
export function hasGivenUpRole(leader: LeaderEntry | undefined, member: GroupMember): boolean {
  return leader?.nodeId === member.nodeId && leader.resigned && leader.idleAt === undefined;
}

/** Why a member cannot become primary now; undefined if it can. `isManual` is true for every election that is not automatic. */
export function whyIneligible(
  member: GroupMember,
  { lacksSource }: Pick<MemberDatabase, 'lacksSource'>,
  { isManual }: { readonly isManual: boolean },
): string | undefined {
  const { name, nofailover } = member;
  if (lacksSource) {
    return `${name} has only a part of a database, so it cannot become primary`;
  }
  const isEligible = isManual ? countsForAcks(member) : mayBeElected(member);
  return isEligible ? undefined : `${name} cannot become primary${nofailover ? ' automatically' : ''}`;
}

/**
 * Whether a candidate has no log, or an empty one although the last primary may have written. In a new group, an empty log can be complete.
 * The entry of a primary with a node lease does not show its later transactions, so then only that primary itself may be elected with an
 * empty log.
 */
export function lacksData(
  ownPosition: MemberPosition | undefined,
  last: LeaderEntry | undefined,
  nodeId: string,
): boolean {
  const mayHaveWritten =
    last !== undefined && (last.tipTxId > 0 || (last.lease !== undefined && last.nodeId !== nodeId));
  return ownPosition === undefined || (ownPosition.durable.txId === 0 && mayHaveWritten);
}

/**
 * Whether any node may become primary with what the bucket has, also a learner with an empty disk. At the levels `bucket` and `async`, it
 * has all that was promised. At the level `quorum`, it does while one member is left whose writes wait for it: the primary stores such a
 * configuration only when the bucket has its whole log.
 */
export function mayLeadFromBucket({ members, acks }: Pick<GroupConfig, 'members' | 'acks'>): boolean {
  const isAlone = members.filter(countsInQuorumSize).length === 1 && acks.whenShort === 'block';
  return acks.hasBucket === true && (acks.level.kind !== 'quorum' || isAlone);
}

/** The group after a member has become primary from the bucket. The others may lack writes, so they are learners until they have caught up. */
export function withOnlyVoter(config: GroupConfig, nodeId: string): GroupConfig {
  const members = config.members.map((member) => ({ ...asVotingMember(member), learner: member.nodeId !== nodeId }));
  return { ...config, members };
}

/**
 * The group in which a candidate stands. Voters of a new database that restart before they have a copy count as having forgotten, and too
 * few may remain for any election. The creator can show that there was nothing to forget: it is still the last primary, and its log has at
 * most the empty record of that term. They are then ordinary learners.
 * @param last the last transaction of the candidate
 */
export function configForCandidate(
  { config, leader }: { readonly config: GroupConfig; readonly leader: LeaderEntry | undefined },
  nodeId: string,
  last: Position | undefined,
): GroupConfig {
  const isStillPrimary = config.creator === nodeId && leader?.nodeId === nodeId;
  const isUnwritten = last?.txId === 0 || (last?.txId === 1 && last.term === leader?.term);
  const canElect = config.members.filter(countsForAcks).length >= computeQuorumSizes(config).answers;
  if (canElect || !isStillPrimary || !isUnwritten) {
    return config;
  }
  return { ...config, members: config.members.map(({ hasForgotten: _, ...member }) => member) };
}

export function computeQuorumSizes({ members, acks }: Pick<GroupConfig, 'members' | 'acks'>): QuorumSizes {
  const dataMembers = members.filter(countsInQuorumSize).length;
  const holders = writeQuorumOf(acks, dataMembers);
  if (acks.hasBucket) {
    // The end of a lease in the bucket shows that there is no primary.
    const answers = mayLeadFromBucket({ members, acks }) ? 1 : dataMembers - holders + 1;
    return { dataMembers, holders, answers, votes: 1 };
  }
  const votes = members.length > 2 ? Math.floor(members.length / 2) + 1 : 1;
  return { dataMembers, holders, answers: dataMembers - holders + 1, votes };
}

/**
 * The quorum sizes for replacing a given primary. One that resigned because its group was idle has named its last transaction. If writes
 * needed no replica, a candidate whose log ends there has everything, and needs no answers of others.
 * @param last the last transaction of the candidate
 */
export function quorumSizesToReplace(
  { config, leader }: { readonly config: GroupConfig; readonly leader: LeaderEntry | undefined },
  last: Position | undefined,
): QuorumSizes {
  const numbers = computeQuorumSizes(config);
  const hasAll = leader?.idleAt !== undefined && isDeepStrictEqual(leader.idleAt, last);
  return hasAll && numbers.holders === 1 ? { ...numbers, answers: 1 } : numbers;
}

/** With `degrade`, a transaction may at times be on a single member only. A group with a bucket records that first, by a new configuration. */
function writeQuorumOf({ level, whenShort, hasBucket }: GroupConfig['acks'], dataMembers: number): number {
  if ((whenShort === 'degrade' && !hasBucket) || level.kind === 'async' || level.kind === 'bucket') {
    return 1;
  }
  return level.kind === 'quorum' ? Math.floor(dataMembers / 2) + 1 : level.acks + 1;
}

/** Acknowledgement settings of a primary: its replicas are all other members that count. */
export function primaryAckSettings({ members, acks, database }: GroupConfig, primaryId: string): AckSettings {
  const others = members.filter((member) => countsInQuorumSize(member) && member.nodeId !== primaryId);
  const whenShort = acks.hasBucket ? 'block' : acks.whenShort;
  // A single member is its own majority, unless the bucket stands in for a second one. An empty list of members would count every replica.
  if (others.length === 0 && acks.level.kind === 'quorum') {
    const kind = mayLeadFromBucket({ members, acks }) ? 'bucket' : 'async';
    return { ...acks, whenShort, level: { kind }, members: [] };
  }
  return { ...acks, whenShort, members: others.map(({ nodeId }) => replicaIdOf(nodeId, database)) };
}

/** Returns the members as replicas of their database. */
export function memberReplicas({ members, database }: Pick<GroupConfig, 'members' | 'database'>) {
  return members.map(({ nodeId, name }) => ({ replicaId: replicaIdOf(nodeId, database), replicaName: name }));
}

/** @throws QuorateError INVALID_ARGUMENT for a group that could never commit, or with duplicate names or ids */
export function checkGroupConfig(config: GroupConfig): void {
  checkBucketRules(config);
  const { dataMembers, holders } = computeQuorumSizes(config);
  if (holders > dataMembers) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `each write would need ${holders} members, but the group has only ${dataMembers} that count`,
      { hint: 'Add members first, or require fewer acknowledgements.', details: { holders, dataMembers } },
    );
  }
  for (const key of ['nodeId', 'name'] as const) {
    const seen = new Set<string>();
    for (const member of config.members) {
      if (seen.has(member[key])) {
        throw duplicateMember(config.database, key, member);
      }
      seen.add(member[key]);
    }
  }
}

function checkBucketRules({ acks: { level, hasBucket }, failover, pausedUntilMs = 0 }: GroupConfig): void {
  if (hasBucket && (!failover.automatic || pausedUntilMs > 0)) {
    throw new QuorateError('INVALID_ARGUMENT', 'failover in a bucket cannot be turned off or paused', {
      hint: 'Each start on a new disk is a failover, so the next machine could never serve the database.',
    });
  }
  if (!hasBucket && level.kind === 'bucket') {
    throw new QuorateError('INVALID_ARGUMENT', 'level bucket needs a group whose primary is elected in a bucket', {
      hint: 'See docs/bucket.md.',
    });
  }
  if (hasBucket && ('acks' in level || failover.maxLag !== undefined)) {
    throw new QuorateError('INVALID_ARGUMENT', 'a group in a bucket has no fixed number of replicas, and no max-lag', {
      hint: 'Use the level async, bucket or quorum: see docs/bucket.md.',
    });
  }
}

function duplicateMember(database: string, key: 'nodeId' | 'name', { nodeId, name }: GroupMember): QuorateError {
  return key === 'name'
    ? new QuorateError('INVALID_ARGUMENT', `the group already has a member named ${name}`, {
        hint: `If it is gone for good: quorate group leave ${database} --member ${name}. Otherwise rename the new one with --node-name.`,
      })
    : new QuorateError('INVALID_ARGUMENT', `the group already has a member with the node id ${nodeId}`, {
        hint: 'If the data folder was copied from that member, delete node.json in the copy.',
      });
}

/** Compares candidates, better ones first: by the longest log, then priority, then id. */
export function compareCandidates(one: Candidate, other: Candidate): number {
  return (
    other.position.durable.term - one.position.durable.term ||
    other.position.durable.txId - one.position.durable.txId ||
    other.member.priority - one.member.priority ||
    (one.member.nodeId < other.member.nodeId ? -1 : 1)
  );
}

export interface Candidate {
  readonly member: GroupMember;
  readonly position: MemberPosition;
}

/** Whether one log has transactions that the other lacks. */
export function isAhead(one: MemberPosition, other: MemberPosition): boolean {
  return (
    one.durable.term > other.durable.term ||
    (one.durable.term === other.durable.term && one.durable.txId > other.durable.txId)
  );
}

/** The primary whose log a candidate is compared with. The entry of a node lease does not change when its node stops. */
export function lastWriterOf(leader: LeaderEntry | undefined): LastWriter | undefined {
  if (leader === undefined) {
    return undefined;
  }
  const { predecessor, nodeId, term, tipTxId, startTxId, resigned, lease } = leader;
  if (predecessor !== undefined) {
    // A candidate that has not resigned may have begun to write after its last heartbeat.
    return resigned ? predecessor : { ...predecessor, nodeId, isFinal: false };
  }
  return { nodeId, term, tipTxId, startTxId, isFinal: resigned && lease === undefined };
}

/**
 * Number of transactions of a primary that are in no other log; `ends` are the ends of the others. A log that ends in an earlier
 * term may have more transactions than the primary had when it started, but those are not the same.
 */
export function countMissingTransactions(
  ends: readonly Position[],
  { term, tipTxId, startTxId = Infinity }: Pick<LeaderEntry, 'term' | 'tipTxId' | 'startTxId'>,
): number {
  const common = ends.map((end) => (end.term < term ? Math.min(end.txId, startTxId) : end.txId));
  return Math.max(0, tipTxId - Math.max(...common));
}

/** Rules that can prevent a member from becoming primary; docs/failover.md lists them. */
export type RefusalRule =
  | 'not-eligible'
  | 'paused'
  | 'automatic-off'
  | 'flapping'
  | 'no-data'
  | 'leader-alive'
  | 'leader-heard'
  | 'planned'
  | 'votes'
  | 'answers'
  | 'max-lag'
  | 'better-member'
  | 'race'
  | 'promises'
  | 'fetch'
  | 'bucket'
  | 'failed';

export type ElectionKind = 'automatic' | 'switchover' | 'failover' | 'forced';

/** The response of one member in an election. */
export interface Vote {
  readonly nodeId: string;
  readonly name: string;
  /** Its answer; the code and message of the error if it did not answer. */
  readonly answer: string;
  readonly position?: Pick<MemberPosition, 'promisedTerm' | 'committedTxId'> & { term: number; txId: number };
  readonly promised?: boolean | undefined;
}

/** The result of one election with everything that led to it, as recorded by the candidate. */
export interface Decision {
  readonly database: string;
  readonly kind: ElectionKind;
  readonly candidate: string;
  /** Milliseconds since 1970. */
  readonly atMs: number;
  readonly previousLeader: string;
  readonly previousTerm: number;
  /** Milliseconds since the last heartbeat of the old primary. */
  readonly silentMs: number;
  /** The old primary had given up its role. Earlier versions do not say so. */
  readonly resigned?: boolean | undefined;
  /** The reason for a switchover that the old primary has begun by itself. */
  readonly reason?: string | undefined;
  readonly numbers: QuorumSizes;
  readonly votes: readonly Vote[];
  /** Term of the new primary. A successful dry run has neither a term nor a refusal. */
  readonly term?: number | undefined;
  readonly refusal?: { readonly rule: RefusalRule; readonly message: string } | undefined;
  /** Number of members with data that answered, including the candidate. */
  readonly answered: number;
  /** Transactions in the last heartbeat of the old primary that the new one lacks. */
  readonly mayLose: number;
  /** True if the members that have answered may lack acknowledged transactions beyond those of `mayLose`. */
  readonly isLossUnknown?: boolean | undefined;
  /** Duration of each step in milliseconds. */
  readonly timings: Readonly<Record<string, number>>;
}

/**
 * Adds an election to the journal, newest first. A refusal that refers to an already replaced primary is placed after the
 * election that replaced it.
 */
export function insertDecision(journal: readonly Decision[], decision: Decision): readonly Decision[] {
  const supersedesDecision = ({ refusal, previousTerm }: Decision) =>
    decision.refusal !== undefined && refusal === undefined && decision.previousTerm <= previousTerm;
  const place = journal.findLastIndex(supersedesDecision) + 1;
  return [...journal.slice(0, place), decision, ...journal.slice(place)];
}

/** Returns the part of a position that is recorded. */
export function recordedPosition({
  promisedTerm,
  committedTxId,
  durable,
}: MemberPosition): NonNullable<Vote['position']> {
  return { promisedTerm, committedTxId, term: durable.term, txId: durable.txId };
}

/** Describes the answer of a member, for display. */
export function describeView({ role, validLeadership, primaryContact }: MemberView): string {
  if (validLeadership !== undefined) {
    return `primary of term ${validLeadership.term}`;
  }
  return primaryContact === undefined
    ? role
    : `${role}, heard term ${primaryContact.term} ${Math.round(primaryContact.ageMs)} ms ago`;
}

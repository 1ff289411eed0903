/**
 * A pure function that decides what this node must do about one database, by comparing its local copy with the group in the coordinator.
 */

import { isDeepStrictEqual } from 'node:util';
import { countsForAcks, type GroupConfig, type GroupMember } from '../../../cluster/interface.ts';
import type { Position } from '../../../database/interface.ts';
import type { CreationState } from '../../basics/data-directory/node-directory.ts';
import { releaseOf } from '../../basics/group-config/placement-rules.ts';
import { builtInDatabases } from '../../basics/settings/database-names.ts';

/** The desired state of a database on this node, from the coordinator, and its actual state. */
export interface MemberPlanInput {
  readonly nodeId: string;
  /** Undefined if the database has no group. */
  readonly config: GroupConfig | undefined;
  /** Last transaction of the group if its primary has resigned because nobody uses the database. */
  readonly idleAt: Position | undefined;
  /** Whether the last primary has a node lease. Such a primary wakes idle members that lack transactions. */
  readonly hasNodeLease: boolean;
  /** Undefined if this node has no database of that name. */
  readonly local: LocalCopy | undefined;
  /** Whether the creation of the local database is running or was interrupted; undefined if it is complete. */
  readonly creation: CreationState | undefined;
  /** Whether this node takes part in the group, or is leaving it. */
  readonly takesPart: boolean;
  /** The id of the new database with this name in which this node has agreed to vote; see `Invitations`. */
  readonly invitedTo?: string | undefined;
  /** Whether the cluster spreads its databases. Default: false. */
  readonly isPlaced?: boolean | undefined;
  /** Whether this node adds itself to every group, as those do whose coordinator is a bucket. Default: false. */
  readonly joinsAll?: boolean | undefined;
}

export interface LocalCopy {
  /** 32 hexadecimal digits; empty if unknown. */
  readonly databaseId: string;
  readonly isInGroup: boolean;
  /** See `DatabaseSpecification`. Default: false. */
  readonly isDetached?: boolean | undefined;
  /** Whether it must make way if the group with its name has another database. Default: only with placement. */
  readonly maySetAside?: boolean | undefined;
  /** Last transaction while it is closed because nobody uses it. */
  readonly idleAt: Position | undefined;
}

export type MemberStep =
  /** There is nothing to do until the group changes. */
  | 'nothing'
  /** A request is still creating the local database. It has either created this group or will be refused, so check again later. */
  | 'wait'
  | 'take part'
  /** The database is unused here, and either has all transactions or will be woken when it lacks one. */
  | 'stay idle'
  /** Others have used or deleted the database while this node was away, or it is being moved. */
  | 'open'
  /** A crash has interrupted the creation of the group, in which this node was the only member with data. */
  | 'belong to the group'
  /** This node is new, or was removed while it was away. */
  | 'become a learner'
  /** This node is a voter of a new database, and has never had a copy. */
  | 'begin empty'
  /** This node has stored the group of a new database, and has crashed before it had a copy. */
  | 'resume the creation'
  /** Others have added this node. */
  | 'copy from the primary'
  /** The database was deleted while this node was away. */
  | 'delete the copy'
  /** The database has moved to other nodes, and this one has left its group. */
  | 'remove the released copy'
  /** The name belongs to another database now, or to none. */
  | 'set the copy aside'
  /**
   * This voter has no copy: it has restarted since its invitation, or a restored coordinator lists it for a database that has moved away.
   * As a learner, it copies the database.
   */
  | 'give up the vote'
  | 'complete the creation'
  /** No user was told that the database exists. */
  | 'undo the creation'
  | 'forget the creation';

/**
 * Returns the next step that reconciles this node with the coordinator. It depends only on the present state, so it is also right after a
 * crash at any moment.
 */
export function nextMemberStep(input: MemberPlanInput): MemberStep {
  const { nodeId, config, local, creation, takesPart } = input;
  const ownMember = config?.members.find((member) => member.nodeId === nodeId);
  if (creation === 'interrupted') {
    return stepAfterInterruptedCreation(input, ownMember);
  }
  if (hasStrayCopy(input, ownMember)) {
    return 'set the copy aside';
  }
  if (config === undefined || ownMember === undefined) {
    return stepOutsideGroup(input);
  }
  if (config.deleted && local?.isInGroup !== true) {
    return 'delete the copy';
  }
  if (local?.idleAt !== undefined && !ownMember.witness) {
    const isCurrent = input.hasNodeLease ? !ownMember.learner : isDeepStrictEqual(local.idleAt, input.idleAt);
    return isCurrent && local.isInGroup && !config.deleted && config.target === undefined ? 'stay idle' : 'open';
  }
  return takesPart ? 'nothing' : stepToEnterGroup(input, ownMember);
}

/** Each node begins with built-in databases of its own, which a join replaces. */
function hasStrayCopy(
  { nodeId, config, local, creation, isPlaced }: MemberPlanInput,
  ownMember: GroupMember | undefined,
): boolean {
  if (
    !(local?.maySetAside ?? isPlaced) ||
    config === undefined ||
    local === undefined ||
    builtInDatabases.has(config.database)
  ) {
    return false;
  }
  if (local.isInGroup || creation !== undefined || releaseOf(config, nodeId) !== undefined) {
    return false;
  }
  const isOther = ![config.databaseId, ''].includes(local.databaseId);
  return config.deleted ? local.isDetached === true && (isOther || ownMember === undefined) : isOther;
}

/** A released copy that is still in the group has a membership, which leaves it first. */
function stepOutsideGroup({ nodeId, config, local, creation, joinsAll }: MemberPlanInput): MemberStep {
  if (joinsAll && config !== undefined && !config.deleted) {
    return creation === 'running' ? 'wait' : 'become a learner';
  }
  return releaseOf(config, nodeId) !== undefined && local?.isInGroup !== true ? 'remove the released copy' : 'nothing';
}

function stepAfterInterruptedCreation(
  { nodeId, config, local }: MemberPlanInput,
  ownMember: GroupMember | undefined,
): MemberStep {
  const isVoter = ownMember !== undefined && !ownMember.learner && config?.deleted !== true;
  if (local === undefined) {
    return isVoter && config?.creator === nodeId ? 'resume the creation' : 'forget the creation';
  }
  // In a new group that names no creator, all others are learners until they have a copy.
  const isCreator = isVoter && config?.creator === undefined;
  return local.isInGroup || isCreator ? 'complete the creation' : 'undo the creation';
}

function stepToEnterGroup(input: MemberPlanInput, { witness, learner }: GroupMember): MemberStep {
  const { config, local, creation } = input;
  if (witness || config?.deleted) {
    return 'take part';
  }
  if (creation === 'running') {
    return 'wait';
  }
  if (learner) {
    return 'copy from the primary';
  }
  if (local === undefined) {
    return stepOfVoterWithoutCopy(input);
  }
  if (local.databaseId === config?.databaseId) {
    return 'belong to the group';
  }
  return config?.creator === undefined ? 'nothing' : 'give up the vote';
}

function stepOfVoterWithoutCopy({ config, isPlaced, joinsAll, invitedTo }: MemberPlanInput): MemberStep {
  if (invitedTo === config?.databaseId) {
    return 'begin empty';
  }
  // Any other voter may have lost transactions that it acknowledged, so it must not take part as if it had them (I1).
  if (joinsAll) {
    // The only voter restores the database from the bucket in its election.
    return config?.members.filter(countsForAcks).length === 1 ? 'copy from the primary' : 'give up the vote';
  }
  return isPlaced || config?.creator !== undefined ? 'give up the vote' : 'nothing';
}

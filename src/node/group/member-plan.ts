import { isDeepStrictEqual } from 'node:util';
import type { GroupConfig, GroupMember } from '../../cluster/interface.ts';
import type { Position } from '../../database/interface.ts';
import type { Creation } from '../node-directory.ts';

/** What a node must have of a database, as the coordinator says, and what it has. */
export interface MemberPlanInput {
  readonly nodeId: string;
  /** Undefined if the database has no group. */
  readonly config: GroupConfig | undefined;
  /** Last transaction of the group if its primary has resigned because nobody uses the database. */
  readonly idleAt: Position | undefined;
  /** Whether the last primary has a node lease. It then calls idle members when they lack something. */
  readonly hasNodeLease: boolean;
  /** Undefined if this node has no database of that name. */
  readonly local: LocalCopy | undefined;
  /** Of the database on this node. */
  readonly creation: Creation | undefined;
  /** Whether this node takes part in the group, or is leaving it. */
  readonly takesPart: boolean;
}

export interface LocalCopy {
  /** 32 hexadecimal digits; empty if unknown. */
  readonly databaseId: string;
  readonly isInGroup: boolean;
  /** Last transaction while it is closed because nobody uses it. */
  readonly idleAt: Position | undefined;
}

export type MemberStep =
  /** Until the group changes. */
  | 'nothing'
  /** For the request that creates the database: it has made this group, or is refused. */
  | 'wait'
  | 'take part'
  /** Nobody uses the database here, and this node has all of it or learns when it does not. */
  | 'stay idle'
  /** Others have used or deleted the database while this node was away. */
  | 'open'
  /** A crash has interrupted the creation of the group, in which this node was the only member with data. */
  | 'belong to the group'
  /** Others have added this node. */
  | 'copy from the primary'
  /** The database was deleted while this node was away. */
  | 'delete the copy'
  | 'complete the creation'
  /** No user was told that the database exists. */
  | 'undo the creation'
  | 'forget the creation';

/** The next step of a node towards what the coordinator says, also after a crash at any moment. */
export function nextMemberStep(input: MemberPlanInput): MemberStep {
  const { nodeId, config, local, creation, takesPart } = input;
  const own = config?.members.find((member) => member.nodeId === nodeId);
  if (creation === 'interrupted') {
    return afterInterruptedCreation(input, own);
  }
  if (config === undefined || own === undefined) {
    return 'nothing';
  }
  if (config.deleted && local?.isInGroup !== true) {
    return 'delete the copy';
  }
  if (local?.idleAt !== undefined && !own.witness) {
    const isCurrent = input.hasNodeLease ? !own.learner : isDeepStrictEqual(local.idleAt, input.idleAt);
    return isCurrent && local.isInGroup && !config.deleted ? 'stay idle' : 'open';
  }
  return takesPart ? 'nothing' : entryStep(input, own);
}

function afterInterruptedCreation({ config, local }: MemberPlanInput, own: GroupMember | undefined): MemberStep {
  if (local === undefined) {
    return 'forget the creation';
  }
  // In a new group, all others are learners until they have a copy.
  const isCreator = own !== undefined && !own.learner && config?.deleted !== true;
  return local.isInGroup || isCreator ? 'complete the creation' : 'undo the creation';
}

function entryStep({ config, local, creation }: MemberPlanInput, { witness, learner }: GroupMember): MemberStep {
  if (witness || config?.deleted) {
    return 'take part';
  }
  if (creation === 'running') {
    return 'wait';
  }
  if (learner) {
    return 'copy from the primary';
  }
  // A full member without data has lost it, including transactions that it has acknowledged.
  return local !== undefined && local.databaseId === config?.databaseId ? 'belong to the group' : 'nothing';
}

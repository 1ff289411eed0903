/** Decides which replicas may stream the log from a member of a group, and who may connect under the id of a member. */
import type { GroupConfig, GroupMember, Membership } from '../../../cluster/interface.ts';
import { type Database, nodeIdOf, type ReplicaUser, replicaIdOf } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';

export interface ExportRequest {
  readonly database: Pick<Database, 'name' | 'settings' | 'leadership' | 'positions'>;
  readonly membership: Pick<Membership, 'config' | 'isLeading'>;
  /** Id of the replica: its node id and database name. */
  readonly replicaId: string;
}

/** The member to which a replica belongs. Its node can have other replicas of the database, such as one that collects its rows. */
function memberOwningReplica(
  config: Pick<GroupConfig, 'members'>,
  database: string,
  replicaId: string,
): GroupMember | undefined {
  return config.members.find(({ nodeId }) => replicaIdOf(nodeId, database) === replicaId);
}

/** The node to which this member has promised a term that has not started in its log. A promise stays on disk after its election. */
function pendingCandidate(database: ExportRequest['database']): string | undefined {
  const { promisedTerm, promisedTo } = database.leadership;
  return database.positions().term < promisedTerm ? promisedTo : undefined;
}

/**
 * Decides which replicas a group member serves. The primary serves all. A replica serves nodes outside the group and, of the
 * members, only the candidate that it has promised a term to: other members would take it for a live primary. A primary without
 * a valid lease serves none.
 * @throws QuorateError LEASE_LOST
 */
export function checkExport({ database, membership, replicaId }: ExportRequest): void {
  const { config, isLeading } = membership;
  const { role } = database.settings;
  const isMember = config === undefined || memberOwningReplica(config, database.name, replicaId) !== undefined;
  const isCandidate = pendingCandidate(database) === nodeIdOf(replicaId);
  const isServed = role === 'primary' ? isLeading : !isMember || isCandidate;
  if (!isServed) {
    throw new QuorateError('LEASE_LOST', `this node is not the primary of the group ${database.name} now`, {
      hint: 'Retry in a moment; the group is electing a primary.',
    });
  }
}

/**
 * Ensures that only a node of the cluster can connect as a member, because writes and elections rely on the acknowledgements of
 * members.
 * @throws QuorateError PERMISSION_DENIED
 */
export function checkMemberId(config: GroupConfig | undefined, replicaId: string, user: ReplicaUser): void {
  const member = config && memberOwningReplica(config, config.database, replicaId);
  if (member !== undefined && !user.isNode) {
    throw new QuorateError(
      'PERMISSION_DENIED',
      `the replica uses the id of group member ${member.name} without the cluster secret`,
      {
        hint: 'If its data folder was copied from that member, delete node.json in the copy.',
      },
    );
  }
}

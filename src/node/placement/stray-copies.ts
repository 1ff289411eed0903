/**
 * A name can pass to another database, by a restore or by a deletion and a creation, so only the id shows that a copy belongs to a group.
 * A stray copy has the name of a group but does not belong to it. It is never served, and never deleted unless somebody discards it (I6).
 */
import type { GroupConfig } from '../../cluster/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import type { ManagedDatabase } from '../databases/managed-database.ts';
import { hexDatabaseId } from '../group-config/group-changes.ts';

/** Whether a node has the content of a live group, and a vote in it. */
export function isCompleteCopy(config: GroupConfig, nodeId: string, copy: ManagedDatabase | undefined): boolean {
  const isVoter = config.members.some((member) => member.nodeId === nodeId && !member.witness && !member.learner);
  // The id of a group changes only together with the votes, so a voter that takes part needs no comparison.
  return isVoter && copy !== undefined && (copy.specification.isInGroup || hexDatabaseId(copy) === config.databaseId);
}

/** @throws QuorateError DATABASE_NOT_FOUND or UNAVAILABLE if the copy has rows that the cluster has deleted or replaced */
export function refuseStrayCopy(config: GroupConfig | undefined, nodeId: string, copy: ManagedDatabase): void {
  const { name, specification } = copy;
  if (config === undefined) {
    const isFormerMember =
      specification.isDetached && copy.settings?.hasLeftGroup && copy.replicatorStatus === undefined;
    if (specification.isInGroup || isFormerMember) {
      throw new QuorateError('UNAVAILABLE', `the cluster has no database ${name}, although this node has a copy`, {
        hint: `If it was deleted, run on this node: quorate database discard ${name}. To save its data: quorate database export ${name} FILE`,
      });
    }
  } else if (config.deleted) {
    if (specification.isInGroup || specification.isDetached) {
      throw new QuorateError('DATABASE_NOT_FOUND', `database ${name} was deleted`);
    }
  } else if (!isCompleteCopy(config, nodeId, copy) && hexDatabaseId(copy) !== config.databaseId) {
    throw new QuorateError('UNAVAILABLE', `this node has no current copy of database ${name}`, {
      hint: 'Try again. To see which nodes run: quorate cluster placement',
    });
  }
}

/**
 * A name can pass to another database, by a restore or by a deletion and a creation, so only the id shows that a copy belongs to a group.
 * A stray copy has the name of a group but does not belong to it. It is never served, and never deleted unless somebody discards it (I6).
 */
import type { GroupConfig } from '../../cluster/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { refuseBuiltIn } from '../databases/database-names.ts';
import type { ManagedDatabase } from '../databases/managed-database.ts';
import { hexDatabaseId } from '../group/group-changes.ts';
import type { Node } from '../node.ts';
import type { ReleaseContext } from './released-copies.ts';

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
    if (specification.isInGroup) {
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

export const strayReason = 'belongs to a database that was replaced or deleted';

/** Moves a copy to where it stays until somebody discards it. @param reason completes "the former copy of NAME …" */
export async function setCopyAside(context: ReleaseContext, name: string, reason: string): Promise<void> {
  const { databases, folders, history, runtime } = context;
  const folder = folders.reserve(name, { bytes: 0, isKept: true });
  await databases.moveAway(name, folder);
  const text = `the former copy of ${name} ${reason}, and was kept`;
  runtime.logger.warn({ database: name, folder }, text);
  history.record({ kind: 'saved', level: 'at-risk', text, detail: folder, databases: [name] });
}

/**
 * Deletes the copies of a database that this node has but its group does not use. Returns their number.
 * @throws QuorateError WRONG_ROLE if there is none; INVALID_ARGUMENT for a built-in database; COORDINATOR_UNAVAILABLE
 */
export async function discardCopies(node: Node, name: string): Promise<number> {
  const groups = node.requireGroups();
  refuseBuiltIn(name);
  node.databases.creations.requireNotRunning(name);
  const wasUnused = await groups.discardCopyIf(name, (config, copy) => isUnused(config, node.identity.nodeId, copy));
  const count = Number(wasUnused) + (groups.placement?.folders.discard(name) ?? 0);
  if (count === 0) {
    throw new QuorateError('WRONG_ROLE', `${node.identity.nodeName} has no unused copy of ${name}`, {
      hint: `Select the node with --host and --port. To replace the copy of a member: quorate database rejoin ${name} --snapshot`,
    });
  }
  return count;
}

function isUnused(config: GroupConfig | undefined, nodeId: string, copy: ManagedDatabase): boolean {
  const { isInGroup, isDetached } = copy.specification;
  if (config === undefined || config.deleted) {
    return isInGroup || isDetached;
  }
  const isListed = config.members.some((member) => member.nodeId === nodeId);
  return !isInGroup && !(isListed && [config.databaseId, ''].includes(hexDatabaseId(copy)));
}

import type { GroupConfig } from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import { refuseBuiltIn } from '../../basics/settings/database-names.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import type { Node } from '../../startup/lifecycle/node.ts';

/**
 * Deletes the copies of a database that this node has set aside, or that its group does not use. Returns their number.
 * @throws QuorateError WRONG_ROLE if there is none; INVALID_ARGUMENT for a built-in database; COORDINATOR_UNAVAILABLE
 */
export async function discardCopies(node: Node, name: string): Promise<number> {
  const groups = node.isReady ? node.groups : node.requireGroups();
  refuseBuiltIn(name);
  node.databases.creations.requireNotRunning(name);
  const wasUnused = await groups?.discardCopyIf(name, (config, copy) => isUnused(config, node.identity.nodeId, copy));
  using folders = node.openReleasedFolders();
  const count = Number(wasUnused === true) + (groups?.placement?.folders ?? folders).discard(name);
  if (count === 0) {
    throw new QuorateError('WRONG_ROLE', `${node.identity.nodeName} has no unused copy of ${name}`, {
      hint: `Select the node with --host and --port. To replace the copy of a member: quorate database rejoin ${name} --snapshot. To delete all copies: quorate database delete ${name}`,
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

/** Commands that rewrite all groups of a coordinator. */
import { QuorateError } from '../errors/interface.ts';
import { mapConcurrently, type Runtime } from '../runtime/interface.ts';
import type { Coordinator } from './coordinator.ts';
import { GroupStore, groupNames } from './group-store.ts';

/** Maximum number of groups that are rewritten at the same time. */
const maxConcurrentChanges = 16;

/**
 * Makes a node the only member of all groups whose data it has, because the other members are lost for good, with what only they had.
 * @returns the databases of these groups, and those that are lost with their members
 */
export async function continueAlone(
  coordinator: Coordinator,
  nodeId: string,
): Promise<{ readonly databases: readonly string[]; readonly lost: readonly string[] }> {
  const names = await groupNames(coordinator);
  const kept = await mapConcurrently(names, maxConcurrentChanges, (name) =>
    new GroupStore(coordinator, name).keepOnly(nodeId),
  );
  return { databases: names.filter((_, index) => kept[index]), lost: names.filter((_, index) => !kept[index]) };
}

const probeKey = 'moving';

/**
 * Moves all groups to another coordinator, which their nodes must use from then on. Each group ends in the old one before it begins in
 * the new one, where its terms are higher than all before. Until its nodes restart, it has no primary. Can be repeated after a failure.
 * @returns their names
 * @throws QuorateError INVALID_ARGUMENT if both are the same; GROUP_EXISTS, COORDINATOR_UNAVAILABLE
 */
export async function moveGroups(from: Coordinator, to: Coordinator, { random }: Runtime): Promise<readonly string[]> {
  const value = Buffer.from(random.bytes(16)).toString('hex');
  await from.commit([], [{ key: probeKey, value }]);
  const isSame = (await to.get(probeKey))?.value === value;
  await from.commit([], [{ key: probeKey, value: undefined }]);
  if (isSame) {
    throw new QuorateError('INVALID_ARGUMENT', 'both are the same coordinator');
  }
  const databases = await groupNames(from);
  await mapConcurrently(databases, maxConcurrentChanges, async (database) => {
    const former = new GroupStore(from, database);
    const closed = await former.close();
    if (closed !== undefined) {
      await new GroupStore(to, database).continue(closed, await former.decisions());
    }
  });
  return databases;
}

/** Stores a new group in the coordinator, in place of any that a deleted database of the same name has left. */
import { type FirstLease, type GroupConfig, type GroupState, GroupStore } from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { releaseDeletedCopies } from '../../basics/group-config/placement-rules.ts';
import { restrictionOf } from '../../basics/group-config/zone-rules.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { GroupReconcilerOptions } from '../membership/group-reconciler.ts';

type GroupCreationContext = Pick<GroupReconcilerOptions, 'coordinator' | 'databases' | 'identity'>;

/**
 * Checks that no live group has this name, and returns the coordinator's state for it. That may be the group of a deleted database that
 * still lists offline members: when they return, they copy the new database.
 * @throws QuorateError GROUP_EXISTS
 */
export async function requireNoGroup(
  { coordinator }: Pick<GroupCreationContext, 'coordinator'>,
  database: string,
): Promise<GroupState> {
  const state = await new GroupStore(coordinator, database).read();
  if (state.config !== undefined && !state.config.deleted) {
    throw new QuorateError('GROUP_EXISTS', `a group for database ${database} already exists`, {
      hint: `Join it: quorate group join ${database}`,
    });
  }
  return state;
}

/**
 * Creates a group with this node as primary. Returns the coordinator's revision at which it acquired that role.
 * @throws QuorateError as `requireNoGroup` does
 */
export async function createGroup(
  context: GroupCreationContext,
  config: GroupConfig,
  { isPlaced, withLease }: { readonly isPlaced: boolean; readonly withLease?: FirstLease },
): Promise<number> {
  const { coordinator, databases, identity } = context;
  const store = new GroupStore(coordinator, config.database);
  for (;;) {
    const deletedGroup = await requireNoGroup(context, config.database);
    // Offline members may have promised terms of the deleted group, and refuse lower ones (I5), so the new terms must not start below them.
    const termBase = Math.max(config.termBase, deletedGroup.config?.termBase ?? 0);
    const created = isPlaced ? releaseDeletedCopies(config, deletedGroup.config) : config;
    // Nobody could lead the group if this node dropped its copy or its marker. Only a bucket has the content for any node to restore.
    databases.creations.setMayHaveGroup(config.database, { mayHaveGroup: !config.acks.hasBucket });
    const acquiredRevision = await store.create({ ...created, termBase }, identity.nodeId, deletedGroup, withLease);
    if (acquiredRevision !== undefined) {
      return acquiredRevision;
    }
    databases.creations.setMayHaveGroup(config.database, { mayHaveGroup: false });
  }
}

/**
 * Gives the new group of an existing database the zones in its settings, such as those of its backup. A cluster that begins with such a
 * database needs placement, so that the nodes outside the zones pass on its requests.
 */
export function withStoredZones(config: GroupConfig, databases: DatabaseCatalog): GroupConfig {
  if (config.newDatabases && databases.list().some(({ settings }) => restrictionOf(settings?.zoneRule))) {
    return { ...config, clusterPlacement: {} };
  }
  const rule = databases.get(config.database).settings?.zoneRule;
  return rule ? { ...config, placement: { ...restrictionOf(rule), zonesChangedAtMs: rule.changedAtMs } } : config;
}

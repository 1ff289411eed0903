/**
 * A publication or collection is on one node and has no group, so the coordinator would let another node create a database with its name.
 * One name would then have two contents. Each node therefore announces such names.
 */
import type { NodeCoordination } from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { builtInDatabases } from '../../basics/settings/database-names.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import type { GrpcGroupPeers } from '../peers/group-peers.ts';
import type { ClusterLayout } from './cluster-layout.ts';
import { collectInventories } from './inventories.ts';

const maxAnnouncedNames = 1_000;

/** Whether a database is a primary outside of any group. */
export function isUngroupedPrimary({ settings }: ManagedDatabase): boolean {
  return settings?.role === 'primary' && settings.group === undefined;
}

/**
 * The primaries of this node that have no group, and are not about to get one.
 * @param includesOrdinary false where operators choose the members of groups, and a node may keep a database of its own under any name
 */
export function ungroupedNames(
  databases: Pick<DatabaseCatalog, 'list' | 'creations'>,
  { includesOrdinary }: { readonly includesOrdinary: boolean },
): string[] {
  return databases
    .list()
    .filter(isUngroupedPrimary)
    .filter(({ specification }) => includesOrdinary || specification.part !== undefined)
    .map(({ name }) => name)
    .filter((name) => !builtInDatabases.has(name) && databases.creations.stateOf(name) === undefined)
    .slice(0, maxAnnouncedNames);
}

interface NameContext {
  readonly nodeId: string;
  readonly cluster: ClusterLayout;
  readonly coordination: Pick<NodeCoordination, 'map'>;
  readonly peers: Pick<GrpcGroupPeers, 'requestInventory'>;
}

/** @throws QuorateError DATABASE_EXISTS if another node has a database with this name and without a group */
export async function refuseUngroupedName(
  { nodeId, cluster, coordination, peers }: NameContext,
  name: string,
): Promise<void> {
  const others = cluster.systemGroup?.members.filter((node) => node.nodeId !== nodeId) ?? [];
  for (const node of others.filter((one) => coordination.map.node(one.nodeId)?.ungrouped?.includes(name))) {
    // A name is still announced for a moment after its deletion, so a node that answers decides itself.
    const { rooms, bytes } = await collectInventories(peers, [node], { withDatabases: true });
    if (!rooms.has(node.nodeId) || bytes.has(name)) {
      throw new QuorateError('DATABASE_EXISTS', `database ${name} already exists, on ${node.name}`, {
        hint: 'Use another name.',
      });
    }
  }
}

/** What a node with a bucket announces: all its other primaries get groups. */
export function collectionNames(databases: DatabaseCatalog): string[] {
  const names = ungroupedNames(databases, { includesOrdinary: false });
  return names.filter((name) => databases.get(name).specification.kind === 'collection');
}

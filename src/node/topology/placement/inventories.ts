/** What only each node knows about itself: the room on its disk, the sizes of its databases, and which of them must stay together. */

import type { GroupMember } from '../../../cluster/interface.ts';
import type * as wire from '../../../proto/interface.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { GrpcGroupPeers } from '../peers/group-peers.ts';
import { linkedDatabases } from './database-links.ts';

/** Maximum number of databases in one answer. */
const pageSize = 10_000;

const maxKeptCopies = 100;

/** The room of a node. */
export type NodeRoom = Pick<wire.NodeInventory, 'roomBytes' | 'roomDatabases' | 'totalBytes' | 'keptCopies'>;

/** The inventories of all nodes that have answered. */
export interface ClusterInventory {
  readonly rooms: ReadonlyMap<string, NodeRoom>;
  /** The size of the largest copy of each database. */
  readonly bytes: ReadonlyMap<string, number>;
  /** The size of the longest log of each open database. */
  readonly logBytes: ReadonlyMap<string, number>;
  /** Linked databases. Nodes of earlier versions report them only here, and not in their groups. */
  readonly linked: ReadonlySet<string>;
}

interface LocalInventory {
  readonly nodeId: string;
  readonly databases: Pick<DatabaseCatalog, 'list' | 'size' | 'totalBytes'>;
  readonly roomBytes: number;
  readonly maxDatabases: number;
  readonly keptCopies: readonly string[];
}

/** The answer of this node. */
export function localInventory(
  local: LocalInventory,
  { withDatabases, after }: wire.InventoryRequest,
): wire.NodeInventory {
  const linked = withDatabases ? linkedDatabases(local.databases) : new Set<string>();
  const remaining = withDatabases ? local.databases.list().filter(({ name }) => name > after) : [];
  return {
    nodeId: local.nodeId,
    roomBytes: local.roomBytes,
    roomDatabases: Math.max(0, local.maxDatabases - local.databases.size),
    totalBytes: local.databases.totalBytes,
    databases: remaining.slice(0, pageSize).map(({ name, sizeBytes, openDatabase }) => ({
      name,
      bytes: sizeBytes,
      logBytes: openDatabase?.source.logBytes(),
      linked: linked.has(name),
    })),
    keptCopies: local.keptCopies.slice(0, maxKeptCopies),
    hasMore: remaining.length > pageSize,
  };
}

/** Asks nodes for their inventories. One that does not answer is left out: it gets no copies, and the others can still be drained. */
export async function collectInventories(
  peers: Pick<GrpcGroupPeers, 'requestInventory'>,
  nodes: readonly GroupMember[],
  { withDatabases }: Pick<wire.InventoryRequest, 'withDatabases'>,
): Promise<ClusterInventory> {
  const rooms = new Map<string, NodeRoom>();
  const bytes = new Map<string, number>();
  const logBytes = new Map<string, number>();
  const linked = new Set<string>();
  const collect = async (node: GroupMember, after = ''): Promise<void> => {
    const { databases, hasMore, ...room } = await peers.requestInventory(node, { withDatabases, after });
    for (const database of databases) {
      bytes.set(database.name, Math.max(database.bytes, bytes.get(database.name) ?? 0));
      if (database.logBytes !== undefined) {
        logBytes.set(database.name, Math.max(database.logBytes, logBytes.get(database.name) ?? 0));
      }
      if (database.linked) {
        linked.add(database.name);
      }
    }
    if (hasMore) {
      await collect(node, databases.at(-1)?.name);
    } else {
      rooms.set(node.nodeId, room);
    }
  };
  await Promise.allSettled(nodes.map((node) => collect(node)));
  return { rooms, bytes, logBytes, linked };
}

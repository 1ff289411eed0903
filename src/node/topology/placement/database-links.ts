/**
 * A database is linked on a node if it exchanges rows with another database there: a publication, a multi-primary database, or a source of
 * one. Each node records its links in the groups of these databases, so that the planner also knows them while the node is away.
 */
import type { GroupConfig, GroupStore } from '../../../cluster/interface.ts';
import type { DatabaseSpecification } from '../../basics/settings/specification.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { PlacementIndex } from './placement-index.ts';

/** Whether a database is linked because of what it is, and not only as a source. */
export function takesRowsFromOthers({ part, isPartial }: DatabaseSpecification): boolean {
  return part !== undefined || isPartial;
}

/** The names of the databases that are linked on this node. */
export function linkedDatabases(databases: Pick<DatabaseCatalog, 'list'>): ReadonlySet<string> {
  return new Set(
    databases.list().flatMap(({ name, specification }) => {
      return takesRowsFromOthers(specification) ? [name, ...specification.sources] : [];
    }),
  );
}

interface LinkContext {
  readonly nodeId: string;
  readonly databases: Pick<DatabaseCatalog, 'find'>;
  /** The databases that are not idle, and the idle ones that take rows from others. */
  readonly candidates: Pick<DatabaseCatalog, 'list'>;
  readonly cluster: { readonly index: PlacementIndex };
  readonly storeOf: (database: string) => GroupStore;
}

/** Adds this node to the `linkedNodes` of some groups, and removes it from the others. @throws QuorateError COORDINATOR_UNAVAILABLE */
export async function recordLinks({ nodeId, databases, candidates, cluster, storeOf }: LinkContext): Promise<void> {
  const linked = linkedDatabases(candidates);
  // Only its content shows that a database is linked, so one that is not loaded may be.
  const areAllKnown = candidates.list().every(({ state }) => state === 'open' || state === 'idle');
  const affected = [...new Set([...linked, ...cluster.index.linked])].flatMap((name) => databases.find(name) ?? []);
  for (const { name, specification } of affected) {
    // A replica that was taken out of its group by hand stays outside, unless another database needs it.
    const isLinked = linked.has(name) && (specification.isInGroup || !specification.isPartial);
    const config = cluster.index.groups.get(name)?.config;
    if (config !== undefined && (isLinked || areAllKnown) && withLink(config, nodeId, { isLinked }) !== undefined) {
      await storeOf(name).amendConfig((current) => withLink(current, nodeId, { isLinked }));
    }
  }
}

/** Returns undefined if nothing changes. */
function withLink(
  config: GroupConfig,
  nodeId: string,
  { isLinked }: { readonly isLinked: boolean },
): GroupConfig | undefined {
  const { linkedNodes = [] } = config;
  if (linkedNodes.includes(nodeId) === isLinked) {
    return undefined;
  }
  return { ...config, linkedNodes: isLinked ? [...linkedNodes, nodeId] : linkedNodes.filter((id) => id !== nodeId) };
}

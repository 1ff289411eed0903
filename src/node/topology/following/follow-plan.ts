/** A pure function that plans how a node replicates all databases of another server. `server-follower.ts` executes the plan. */
import type { ListDatabasesResponse, ListedDatabase } from '../../../proto/interface.ts';
import { elsewhereState } from '../placement/remote-databases.ts';

/** A database of this node, as input for the plan. */
export interface LocalDatabase {
  readonly name: string;
  /** Empty if unknown. */
  readonly databaseId: Uint8Array;
  /** Id of the followed server that this database was created for; undefined if a user created it. */
  readonly followedNodeId: string | undefined;
  /** Whether it follows the database of the same name with the configured address and user. */
  readonly hasConfiguredUpstream: boolean;
}

/** Steps that make this node follow all databases of a server. */
export interface FollowPlan {
  readonly create: readonly string[];
  /** Followed databases whose address or credentials have changed. */
  readonly redirect: readonly string[];
  /** Followed databases that the server no longer has, or has replaced by another one. */
  readonly missing: readonly string[];
  /** Names of databases that are not followed, with the reason. */
  readonly leftAlone: ReadonlyMap<string, string>;
}

export interface FollowPlanInput {
  readonly nodeId: string;
  readonly upstream: Pick<ListDatabasesResponse, 'nodeId' | 'databases'>;
  readonly local: readonly LocalDatabase[];
  readonly isWanted: (name: string) => boolean;
}

type Step = 'create' | 'redirect' | 'missing' | 'none' | { readonly leftAlone: string };

/**
 * Compares the server's databases with the local ones. A database counts as missing only if it was created by following this
 * very node: a different node at the same address (a new disk, a wrong address) has deleted nothing.
 */
export function planFollowing({ nodeId, upstream, local, isWanted }: FollowPlanInput): FollowPlan {
  const listed = new Map(upstream.databases.filter(({ database }) => isWanted(database)).map((d) => [d.database, d]));
  const localByName = new Map(local.map((database) => [database.name, database]));
  const steps = new Map<string, Step>();
  for (const database of listed.values()) {
    steps.set(
      database.database,
      stepFor(database, localByName.get(database.database), { nodeId, upstreamId: upstream.nodeId }),
    );
  }
  for (const database of local) {
    if (!listed.has(database.name) && database.followedNodeId !== undefined) {
      steps.set(database.name, isWanted(database.name) ? stepForVanished(database, upstream.nodeId) : excludedStep);
    }
  }
  const namesWithStep = (wanted: Step) => [...steps].filter(([, step]) => step === wanted).map(([name]) => name);
  const leftAlone = [...steps].flatMap(([name, step]) =>
    typeof step === 'object' ? [[name, step.leftAlone] as const] : [],
  );
  return {
    create: namesWithStep('create'),
    redirect: namesWithStep('redirect'),
    missing: namesWithStep('missing'),
    leftAlone: new Map(leftAlone),
  };
}

const excludedStep: Step = { leftAlone: 'no longer selected by the patterns; left unchanged' };

function stepFor(
  { state, databaseId, path }: ListedDatabase,
  localDatabase: LocalDatabase | undefined,
  { nodeId, upstreamId }: { readonly nodeId: string; readonly upstreamId: string },
): Step {
  // `path` has the replica ids of the listed database and of its upstreams. Following one that follows this node would be a loop.
  if (localDatabase === undefined && path.some((id) => id.startsWith(`${nodeId}/`))) {
    return { leftAlone: 'it follows a database of this server' };
  }
  if (localDatabase === undefined && state === elsewhereState) {
    return { leftAlone: 'only other nodes of its cluster have it; create a replica that follows one of them' };
  }
  if (localDatabase === undefined) {
    return state === 'open' ? 'create' : 'none';
  }
  const hasOtherId =
    databaseId.length > 0 &&
    localDatabase.databaseId.length > 0 &&
    Buffer.compare(databaseId, localDatabase.databaseId) !== 0;
  if (localDatabase.followedNodeId === undefined) {
    // A user may have created manually what following would have created.
    return localDatabase.hasConfiguredUpstream && !hasOtherId
      ? 'none'
      : { leftAlone: 'this node already has a different database of that name' };
  }
  if (hasOtherId) {
    return stepForVanished(localDatabase, upstreamId);
  }
  return localDatabase.hasConfiguredUpstream && localDatabase.followedNodeId === upstreamId ? 'none' : 'redirect';
}

function stepForVanished({ followedNodeId }: LocalDatabase, upstreamId: string): Step {
  return followedNodeId === upstreamId
    ? 'missing'
    : { leftAlone: `it came from node ${followedNodeId}, and node ${upstreamId} does not have it` };
}

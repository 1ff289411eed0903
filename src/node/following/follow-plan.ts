/** A pure function that plans how a node replicates all databases of another server. `server-follower.ts` executes the plan. */
import type { ListDatabasesResponse, ListedDatabase } from '../../proto/interface.ts';

/** A database of this node, as input for the plan. */
export interface LocalDatabase {
  readonly name: string;
  /** Empty if unknown. */
  readonly databaseId: Uint8Array;
  /** Id of the followed server that this database was created for; undefined if a user created it. */
  readonly followed: string | undefined;
  /** Whether it follows the database of the same name with the configured address and user. */
  readonly isCurrent: boolean;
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
  const here = new Map(local.map((database) => [database.name, database]));
  const steps = new Map<string, Step>();
  for (const database of listed.values()) {
    steps.set(
      database.database,
      stepFor(database, here.get(database.database), { nodeId, upstreamId: upstream.nodeId }),
    );
  }
  for (const database of local) {
    if (!listed.has(database.name) && database.followed !== undefined) {
      steps.set(database.name, isWanted(database.name) ? goneStep(database, upstream.nodeId) : excluded);
    }
  }
  const names = (wanted: Step) => [...steps].filter(([, step]) => step === wanted).map(([name]) => name);
  const leftAlone = [...steps].flatMap(([name, step]) =>
    typeof step === 'object' ? [[name, step.leftAlone] as const] : [],
  );
  return {
    create: names('create'),
    redirect: names('redirect'),
    missing: names('missing'),
    leftAlone: new Map(leftAlone),
  };
}

const excluded: Step = { leftAlone: 'no longer selected by the patterns; left unchanged' };

function stepFor(
  { state, databaseId, path }: ListedDatabase,
  here: LocalDatabase | undefined,
  { nodeId, upstreamId }: { readonly nodeId: string; readonly upstreamId: string },
): Step {
  if (here === undefined && path.some((id) => id.startsWith(`${nodeId}/`))) {
    return { leftAlone: 'it follows a database of this server' };
  }
  if (here === undefined) {
    return state === 'open' ? 'create' : 'none';
  }
  const isOther =
    databaseId.length > 0 && here.databaseId.length > 0 && Buffer.compare(databaseId, here.databaseId) !== 0;
  if (here.followed === undefined) {
    // A user may have created manually what following would have created.
    return here.isCurrent && !isOther
      ? 'none'
      : { leftAlone: 'this node already has a different database of that name' };
  }
  if (isOther) {
    return goneStep(here, upstreamId);
  }
  return here.isCurrent && here.followed === upstreamId ? 'none' : 'redirect';
}

function goneStep({ followed }: LocalDatabase, upstreamId: string): Step {
  return followed === upstreamId
    ? 'missing'
    : { leftAlone: `it came from node ${followed}, and node ${upstreamId} does not have it` };
}

/**
 * Lets any node of a cluster take the commands for any database. A node without a copy checks the permission, and relays the command to a
 * member of the database's group, the primary first. That node never passes it on again.
 *
 * Methods that `routes` does not list always run on the node that gets them. They are about that node (`groups.join`, its connections), or
 * belong to the replication of its own copy.
 */
import type { GroupMember } from '../../cluster/interface.ts';
import {
  askInTurn,
  createsReplica,
  type Identity,
  isNotStarted,
  type Node,
  noCopyAnswersError,
  requestedRule,
} from '../../node/interface.ts';
import type {
  CreateDatabaseRequest,
  EventsRequest,
  LeaveGroupRequest,
  ListGroupsRequest,
} from '../../proto/interface.ts';
import { relayToMember } from './relay.ts';
import type { Caller, Operation, RpcContext } from './rpc.ts';

/** How a method finds the node that runs it. */
interface Route<Request> {
  /** The database that this node must have; empty for none. */
  database(request: Request): string;
  /** The nodes to try, in order; undefined to run the method here. Default: those with the database, unless this node has it. */
  choose?(node: Node, request: Request, identity: Identity): Promise<readonly GroupMember[] | undefined>;
  /** Whether the result would be wrong on a copy that is still being restored from a bucket. */
  readonly readsContent?: boolean;
  /** Whether this node runs the method itself if none of them has begun it. */
  readonly hasLocalFallback?: boolean;
  /** Whether the method is routed although the cluster has no settings for placement yet. */
  enablesPlacement?(request: Request, identity: Identity): boolean;
}

interface DatabaseRequest {
  readonly database: string;
}

const toDatabase: Route<DatabaseRequest> = { database: ({ database }) => database };

/** For methods that need all data of a database. */
const toCompleteCopy: Route<DatabaseRequest> = { ...toDatabase, readsContent: true };

/** For methods that show or change one copy. A member answers them itself, also while it is still copying the database. */
const toAnyCopy: Route<DatabaseRequest> = {
  ...toDatabase,
  async choose({ groups, databases, identity }, { database }) {
    const members = groups?.placement?.cluster.groupOf(database)?.config.members;
    const hasCopy = databases.has(database) && members?.some(({ nodeId }) => nodeId === identity.nodeId);
    return database === '' || hasCopy ? undefined : await groups?.placement?.locate(database);
  },
};

/** Routes only some requests of a method; the others are about this node. */
function onlyIf<Request extends DatabaseRequest>(isRouted: (request: Request) => boolean): Route<Request> {
  return {
    ...toDatabase,
    choose: async (node, request, identity) =>
      isRouted(request) ? await toAnyCopy.choose?.(node, request, identity) : undefined,
  };
}

/** A publication is on the nodes of its source. */
const toSource: Route<DatabaseRequest & { readonly source: string }> = {
  database: ({ database, source }) => source || database,
  readsContent: true,
};

/** The node that creates a database also leads it, so the cluster chooses one. */
const toCreator: Route<CreateDatabaseRequest> = {
  database: ({ template = '' }) => template,
  readsContent: true,
  enablesPlacement: ({ placement }, { isSysadmin }) => placement !== undefined && isSysadmin,
  hasLocalFallback: true,
  async choose(node, request, identity) {
    const { database: name, template } = request;
    if (createsReplica(request) || node.databases.has(name)) {
      return undefined;
    }
    const rule = await requestedRule(node, request, identity);
    const placement = node.groups?.placement;
    if (template) {
      await placement?.locate(template);
    }
    const creator = placement?.creatorOf({ name, rule }, template);
    if (creator === undefined || creator.nodeId === node.identity.nodeId) {
      return undefined;
    }
    const withTemplate = template === undefined ? [] : (placement?.remoteMembers(template) ?? []);
    const isAlternative = ({ nodeId, zone }: GroupMember) =>
      nodeId !== creator.nodeId && rule?.zones?.includes(zone) !== false;
    return [creator, ...withTemplate.filter(isAlternative)];
  },
};

/** Any node can delete a database whose nodes are all away. */
const toRunningCopy: Route<DatabaseRequest> = {
  ...toDatabase,
  async choose({ groups }, { database }) {
    const members = await groups?.placement?.locate(database);
    return members?.every(({ nodeId }) => groups?.isAlive(nodeId) === false) ? undefined : members;
  },
};

function each<Method extends string, Request>(
  route: Route<Request>,
  ...methods: Method[]
): Record<Method, Route<Request>> {
  return Object.fromEntries(methods.map((method) => [method, route])) as Record<Method, Route<Request>>;
}

const routes = {
  activity: {
    statements: toAnyCopy,
    events: onlyIf<EventsRequest>(({ everywhere }) => !everywhere),
  },
  admin: {
    createDatabase: toCreator,
    deleteDatabase: toRunningCopy,
    ...each(toCompleteCopy, 'updateDatabase', 'digest', 'outcome'),
    ...each(toAnyCopy, 'status', 'refreshDatabase', 'loadDatabase', 'unloadDatabase', 'forgetReplica'),
  },
  backups: each(toCompleteCopy, 'snapshot', 'reload'),
  groups: {
    ...each(toAnyCopy, 'update', 'switchover', 'failover', 'explain'),
    list: onlyIf<ListGroupsRequest>(({ everywhere }) => !everywhere),
    leave: onlyIf<LeaveGroupRequest>(({ member }) => member !== ''),
  },
  multi: each(toCompleteCopy, 'create', 'leave'),
  publications: each(toSource, 'create', 'change', 'verify'),
  recovery: each(toCompleteCopy, 'transactions', 'changes', 'compareRows', 'restoreRows'),
  verification: {
    ...each(toAnyCopy, 'prepare', 'writeMarker', 'pin', 'overview', 'ranges', 'measure', 'rows', 'end', 'positions'),
    ...each(toAnyCopy, 'checkIntegrity', 'repair', 'setRepairPhase', 'repairCopies'),
  },
};

/** Services that have a method for each route, with a request that the route can read. */
type RoutedServices = {
  readonly [Service in keyof typeof routes]: {
    readonly [Method in keyof (typeof routes)[Service]]: { run(request: never, caller: Caller): unknown };
  };
};

/** Returns the services with methods that `perform` passes on to the nodes that have their databases. */
export function withRouting<Services extends RoutedServices>(context: RpcContext, services: Services): Services {
  const routed = Object.entries(routes).map(([service, routesByMethod]) => {
    const operations = services[service as keyof RoutedServices] as unknown as Record<
      string,
      Operation<object, object>
    >;
    const methods = Object.entries(routesByMethod as Record<string, Route<object>>).map(([method, route]) => {
      const operation = operations[method] as Operation<object, object>;
      const passOn = (request: object, caller: Caller) =>
        runElsewhere(context, { service, method, operation, route }, request, caller);
      return [method, { ...operation, passOn, neededDatabase: route.database }];
    });
    return [service, { ...operations, ...Object.fromEntries(methods) }];
  });
  return { ...services, ...Object.fromEntries(routed) };
}

interface RoutedMethod {
  readonly service: string;
  readonly method: string;
  readonly operation: Operation<object, object>;
  readonly route: Route<object>;
}

/** Returns undefined if this node runs the method. @throws QuorateError UNAVAILABLE, and those of the method */
async function runElsewhere(
  context: RpcContext,
  { service, method, operation, route }: RoutedMethod,
  request: object,
  caller: Caller,
): Promise<object | undefined> {
  const { node } = context;
  await awaitRestored(context, { operation, route }, request, caller);
  const placement = node.groups?.placement;
  const isPlaced =
    placement !== undefined && (placement.isEnabled || route.enablesPlacement?.(request, caller.identity) === true);
  const copy = route.readsContent && !isPlaced ? node.databases.find(route.database(request)) : undefined;
  if (copy !== undefined && isAllowed(operation, request, caller)) {
    node.groups?.copyGuard.refuseOutdatedMember(copy);
  }
  // A refusal is repeated and audited here, and reveals nothing about the database.
  if (!isPlaced || !isAllowed(operation, request, caller)) {
    return undefined;
  }
  const database = route.database(request);
  const locate = async () => (database === '' ? undefined : await placement.locate(database));
  const members = await (route.choose === undefined ? locate() : route.choose(node, request, caller.identity));
  const ask = (member: GroupMember) => relayToMember(context, member, { service, method, request }, caller);
  const outcome = await askInTurn(members ?? [], ask, isNotStarted);
  if ('answer' in outcome) {
    return outcome.answer;
  }
  if (members === undefined || (route.hasLocalFallback && (await locate()) === undefined)) {
    return undefined;
  }
  throw noCopyAnswersError(database, outcome.reasons);
}

/** Waits for a database that is being created, or that this node has yet to get from its bucket. @throws QuorateError UNAVAILABLE */
async function awaitRestored(
  { node }: RpcContext,
  { operation, route }: Pick<RoutedMethod, 'operation' | 'route'>,
  request: object,
  caller: Caller,
): Promise<void> {
  const database = route.database(request);
  const mustWait = route.readsContent || !node.databases.has(database);
  if (mustWait && isAllowed(operation, request, caller)) {
    await node.awaitContent(database);
  }
}

function isAllowed(operation: Operation<object, object>, request: object, { identity }: Caller): boolean {
  try {
    operation.may(identity, request);
    return true;
  } catch {
    return false;
  }
}

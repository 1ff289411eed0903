import type { GroupMember } from '../../cluster/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { checkNodeId, notStartedError, systemDatabaseName } from '../../node/interface.ts';
import {
  ActivityService,
  AdminService,
  BackupsService,
  GroupsService,
  MultiService,
  PublicationsService,
  RecoveryService,
  type RelayRequest,
  type RelayResponse,
  type RelayRouting,
  UsersService,
  VerificationService,
} from '../../proto/interface.ts';
import { type Caller, type Operation, perform, type RpcContext, sysadminOnly } from './rpc.ts';
import { grpcSender } from './served-calls.ts';

/** The services that users can reach through another node. */
const definitions = {
  activity: ActivityService,
  admin: AdminService,
  backups: BackupsService,
  groups: GroupsService,
  multi: MultiService,
  publications: PublicationsService,
  recovery: RecoveryService,
  users: UsersService,
  verification: VerificationService,
} as const;

/** Milliseconds for which a node waits until it has the users and grants that the relaying node has. */
const usersWaitMs = 2_000;

interface Definition {
  readonly path: string;
  readonly requestSerialize: (message: object) => Buffer;
  readonly requestDeserialize: (bytes: Buffer) => object;
  readonly responseSerialize: (message: object) => Buffer;
  readonly responseDeserialize: (bytes: Buffer) => object;
}

/** @throws QuorateError INVALID_ARGUMENT */
function definitionOf(service: string, method: string): Definition {
  const methods: object | undefined = definitions[service as keyof typeof definitions];
  const definition = Object.entries(methods ?? {}).find(([name]) => name === method)?.[1];
  if (definition === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `${service}/${method} only works on the node that gets the request`, {
      hint: 'Send the request to the other node.',
    });
  }
  return definition as Definition;
}

interface Relayed {
  readonly nodeId: string;
  readonly service: string;
  readonly method: string;
  readonly request: object;
}

/** Runs a method on another node of the cluster for a user of this one. @throws QuorateError, also those of the method */
export async function relay(
  { node }: RpcContext,
  { nodeId, service, method, request }: Relayed,
  { identity, address }: Pick<Caller, 'identity' | 'address'>,
): Promise<object> {
  const { requestSerialize, responseDeserialize } = definitionOf(service, method);
  const user = node.security.relayedUser(identity, { readsScopes: readsScopes(node, nodeId) });
  const call = { service, method, request: requestSerialize(request), user, address };
  const { response } = await node
    .requireGroups()
    .relay(nodeId, call)
    .catch((error: unknown) => refuse(error));
  return responseDeserialize(response);
}

/**
 * Like `relay`, to a member that this node has chosen because it lacks the database. It waits for as long as the caller does.
 * @throws QuorateError a `notStartedError` if another member may be tried; those of the method
 */
export async function relayToMember(
  { node }: RpcContext,
  member: GroupMember,
  { service, method, request }: Omit<Relayed, 'nodeId'>,
  { identity, address, signal }: Caller,
): Promise<object> {
  const { requestSerialize, responseDeserialize } = definitionOf(service, method);
  if (!identity.isUnscoped && !readsScopes(node, member.nodeId)) {
    throw notStartedError('it may have an earlier version, which ignores the scope of a token');
  }
  const user = node.security.relayedUser(identity, { readsScopes: true });
  const routing = { usersTxId: node.databases.find(systemDatabaseName)?.openDatabase?.positions().applied ?? 0 };
  const call = { service, method, request: requestSerialize(request), user, address, routing };
  const { response } = await node.requireGroups().peers.route(member, call, signal).catch(refuse);
  return responseDeserialize(response);
}

/**
 * Whether another node certainly applies the scope of a token. One of an earlier version, which can still join after placement was turned
 * on, would give the token all permissions of its user.
 */
function readsScopes({ groups }: RpcContext['node'], nodeId: string): boolean {
  const cluster = groups?.placement?.isEnabled ? groups.placement.cluster : undefined;
  const systemGroup = cluster?.systemGroup;
  const isThatNode = (member: GroupMember) => member.nodeId === nodeId;
  return systemGroup?.members.some(isThatNode) === true && !cluster?.unsupportedNodes(systemGroup).some(isThatNode);
}

/** @throws QuorateError a `notStartedError` if this node has no complete copy of the database, or is starting or stopping */
async function acceptRouted({ node }: RpcContext, { usersTxId }: RelayRouting, database: string): Promise<void> {
  // A node that lags for longer decides with the users that it has, as it does for its own callers.
  await node.databases
    .find(systemDatabaseName)
    ?.openDatabase?.waitFor(usersTxId, usersWaitMs)
    .catch(() => {});
  if (!node.isReady) {
    throw notStartedError('it is starting or stopping');
  }
  if (database !== '' && (await node.groups?.placement?.locate(database)) !== undefined) {
    throw notStartedError(`it has no copy of ${database}`);
  }
}

/** That the other node does not accept this one must not look like an invalid token of the user. */
function refuse(thrown: unknown): never {
  const error = asQuorateError(thrown);
  throw error.code === 'UNAUTHENTICATED'
    ? new QuorateError('UNAVAILABLE', `the other node refuses this one: ${error.message}`, { cause: error })
    : error;
}

/** The other end of `relay`. */
export function relayedMethod(context: RpcContext, services: object): Operation<RelayRequest, RelayResponse> {
  const { node } = context;
  return {
    may: sysadminOnly,
    async run({ member, service, method, request, user, address, routing }, { identity, signal }) {
      checkNodeId(member, node.identity.nodeId);
      const definition = definitionOf(service, method);
      const operation = (services as Record<string, Record<string, object>>)[service]?.[method] ?? {};
      if (user === undefined || !('run' in operation)) {
        throw new QuorateError('PROTOCOL_ERROR', `${service}/${method} cannot be relayed`);
      }
      const relayed = operation as Operation<object, object>;
      const { value: message, hold } = await context.decoded.protobuf(
        request,
        definition,
        grpcSender(context, identity.user),
      );
      try {
        if (routing) {
          await acceptRouted(context, routing, relayed.neededDatabase?.(message) ?? '');
        }
        const caller = { identity: node.security.identityOfRelayedUser(user), address, signal, isFinalNode: true };
        return { response: definition.responseSerialize(await perform(context, relayed, message, caller)) };
      } finally {
        hold.release();
      }
    },
  };
}

import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { checkNodeId } from '../../node/interface.ts';
import {
  ActivityService,
  AdminService,
  BackupsService,
  GroupsService,
  type RelayRequest,
  type RelayResponse,
  UsersService,
} from '../../proto/interface.ts';
import { type Caller, type Operation, perform, type RpcContext, sysadminOnly } from './rpc.ts';

/** The services that users can reach through another node. */
const definitions = {
  activity: ActivityService,
  admin: AdminService,
  backups: BackupsService,
  groups: GroupsService,
  users: UsersService,
} as const;

interface Definition {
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
  const user = node.security.relayedUser(identity);
  const call = { service, method, request: requestSerialize(request), user, address };
  const { response } = await node
    .requireGroups()
    .relay(nodeId, call)
    .catch((error: unknown) => refuse(error));
  return responseDeserialize(response);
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
    async run({ member, service, method, request, user, address }, { signal }) {
      checkNodeId(member, node.identity.nodeId);
      const { requestDeserialize, responseSerialize } = definitionOf(service, method);
      const operation = (services as Record<string, Record<string, object>>)[service]?.[method] ?? {};
      if (user === undefined || !('run' in operation)) {
        throw new QuorateError('PROTOCOL_ERROR', `${service}/${method} cannot be relayed`);
      }
      const caller = { identity: node.security.identityOfRelayedUser(user), address, signal };
      const answer = await perform(
        context,
        operation as Operation<object, object>,
        requestDeserialize(request),
        caller,
      );
      return { response: responseSerialize(answer) };
    },
  };
}

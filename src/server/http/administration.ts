import type { IncomingMessage, ServerResponse } from 'node:http';
import type { AdminServices, ConvertedAnswers } from '../../admin/interface.ts';
import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import {
  databaseStatusJson,
  decisionJson,
  groupJson,
  pastRowsJson,
  statusJson,
  tokenJson,
  transactionChangesJson,
  userJson,
} from '../../node/interface.ts';
import {
  ActivityDefinition,
  AdminDefinition,
  BackupsDefinition,
  CreateTokenResponse,
  DatabaseStatus,
  DecisionResponse,
  ExplainResponse,
  Group,
  GroupsDefinition,
  ListGroupsResponse,
  ListUsersResponse,
  MultiDefinition,
  NodesDefinition,
  PastRowsResponse,
  PublicationsDefinition,
  RecoveryDefinition,
  StatusResponse,
  TransactionChangesResponse,
  User,
  UsersDefinition,
  VerificationDefinition,
} from '../../proto/interface.ts';
import { maxSmallJsonBytes, noHold } from '../decoding/decoded-requests.ts';
import { commandLimits } from '../decoding/request-limits.ts';
import { relay } from '../grpc/relay.ts';
import { noteFailure, type Operation, perform } from '../grpc/rpc.ts';
import { type Answer, json } from './answer.ts';
import { callerOf } from './client-routes.ts';
import type { HttpContext } from './http-context.ts';
import { isAbsent, listOf, malformed, objectOf, readBody } from './http-messages.ts';

/** The services for administrators. */
const definitions = {
  activity: ActivityDefinition,
  admin: AdminDefinition,
  backups: BackupsDefinition,
  groups: GroupsDefinition,
  multi: MultiDefinition,
  nodes: NodesDefinition,
  publications: PublicationsDefinition,
  recovery: RecoveryDefinition,
  users: UsersDefinition,
  verification: VerificationDefinition,
} as const satisfies AdminServices;

/** A generated message. */
interface MessageType {
  encode(message: object): { finish(): Uint8Array };
  decode(bytes: Uint8Array): object;
  fromJSON(json: unknown): object;
}

interface OperationRoute {
  readonly service: keyof typeof definitions;
  readonly method: string;
  readonly request: MessageType;
  readonly response: object;
}

/** By path. `Admin.Login` has a path of its own. */
const operationRoutes: ReadonlyMap<string, OperationRoute> = new Map(
  Object.entries(definitions).flatMap(([service, { methods }]) =>
    Object.entries(methods)
      .filter(([, { requestStream, responseStream, name }]) => !requestStream && !responseStream && name !== 'Login')
      .map(([method, { requestType, responseType }]): [string, OperationRoute] => [
        `/v1/${service}/${method}`,
        { service: service as OperationRoute['service'], method, request: requestType, response: responseType },
      ]),
  ),
);

/** Whether a path is `/v1/SERVICE/METHOD`. */
export function isOperation(path: string): boolean {
  return operationRoutes.has(path);
}

/**
 * Runs a method for an administrator, as over gRPC. The bodies are its messages in JSON, with bytes in hexadecimal.
 * @throws QuorateError UNAUTHENTICATED, PERMISSION_DENIED, PROTOCOL_ERROR, MESSAGE_TOO_LARGE, and those of the method
 */
export async function operationAnswer(
  context: HttpContext,
  path: string,
  httpRequest: IncomingMessage,
  response: ServerResponse,
): Promise<Answer> {
  const { service, method, request, response: type } = operationRoutes.get(path) as OperationRoute;
  const caller = callerOf(context, httpRequest, response);
  const { user } = caller.identity;
  context.unread.admit(user);
  const received = context.received.begin(user);
  let held = noHold;
  try {
    const body = await readBody(httpRequest, context.hrana.limits.hranaMaxRequestBytes, received.add);
    const decode = () => {
      const { value, hold } = context.decoded.json(body, 'the body', { user, limits: commandLimits });
      held = hold;
      return messageOf(request, value);
    };
    const methods = context.grpc.services[service] as unknown as Readonly<Record<string, Operation<object, object>>>;
    const message = body.length > maxSmallJsonBytes ? await context.decoded.inTurn(user, decode) : decode();
    const nodeId = new URLSearchParams(httpRequest.url?.split('?')[1]).get('node') ?? '';
    const answer = await (nodeId === '' || nodeId === context.node.identity.nodeId
      ? perform(context, methods[method] as Operation<object, object>, message, {
          ...caller,
          isFinalNode: nodeId !== '',
        })
      : relay(context, { nodeId, service, method, request: message }, caller));
    return json(200, withHexBytes(shownAs.get(type)?.(answer as never) ?? answer));
  } catch (error) {
    throw noteFailure(context, error);
  } finally {
    held.release();
    received.end();
  }
}

type Conversions = {
  readonly [Name in keyof ConvertedAnswers]: readonly [
    type: { decode(bytes: Uint8Array): ConvertedAnswers[Name]['message'] },
    convert: (message: ConvertedAnswers[Name]['message']) => ConvertedAnswers[Name]['json'],
  ];
};

/** Messages that commands print in another form. */
const conversions: Conversions = {
  status: [StatusResponse, statusJson],
  databaseStatus: [DatabaseStatus, databaseStatusJson],
  user: [User, userJson],
  users: [ListUsersResponse, ({ users }) => ({ users: users.map(userJson) })],
  token: [CreateTokenResponse, tokenJson],
  group: [Group, groupJson],
  groups: [ListGroupsResponse, ({ groups }) => ({ groups: groups.map(groupJson) })],
  pastRows: [PastRowsResponse, pastRowsJson],
  changes: [TransactionChangesResponse, transactionChangesJson],
  decision: [DecisionResponse, ({ decision }) => decisionJson(decision)],
  decisions: [ExplainResponse, ({ decisions }) => ({ decisions: decisions.map(decisionJson) })],
};

const shownAs = new Map<object, (message: never) => unknown>(Object.values(conversions));

function withHexBytes(value: unknown): unknown {
  if (value instanceof Uint8Array) {
    return Buffer.from(value).toString('hex');
  }
  if (Array.isArray(value)) {
    return value.map(withHexBytes);
  }
  return typeof value === 'object' && value !== null
    ? Object.fromEntries(Object.entries(value).map(([name, field]) => [name, withHexBytes(field)]))
    : value;
}

/** Converts JSON to a message; absent fields get their defaults. @throws QuorateError PROTOCOL_ERROR */
function messageOf(type: MessageType, body: unknown): object {
  try {
    const message = sameAs(objectOf(body, 'the body'), type.fromJSON(body), 'the body');
    // Refuses numbers that do not fit into their fields.
    return type.decode(type.encode(message as object).finish());
  } catch (cause) {
    throw isQuorateError(cause)
      ? cause
      : new QuorateError('PROTOCOL_ERROR', 'the body is not a valid message for this method', { cause });
  }
}

/** One of several fields that exclude each other. In JSON, it is a field like others. */
interface Choice {
  readonly $case: string;
  readonly value: unknown;
}

function isChoice(value: unknown): value is Choice {
  return typeof value === 'object' && value !== null && '$case' in value;
}

/** The generated decoder ignores unknown fields and converts values, such as "false" to true. */
function sameAs(given: unknown, decoded: unknown, name: string): unknown {
  if (isAbsent(given)) {
    return decoded;
  }
  if (decoded instanceof Uint8Array) {
    const isHex = typeof given === 'string' && /^([0-9a-f]{2})*$/i.test(given);
    return isHex ? Buffer.from(given, 'hex') : malformed(`${name} must be bytes in hexadecimal`);
  }
  if (Array.isArray(decoded)) {
    return listOf(given, name).map((item, index) =>
      isAbsent(item) ? malformed(`${name} must not contain null`) : sameAs(item, decoded[index], name),
    );
  }
  if (typeof decoded === 'object' && decoded !== null) {
    const fields = objectOf(given, name);
    const choices = Object.values(decoded).filter(isChoice);
    const isKnown = (field: string) => Object.hasOwn(decoded, field) || choices.some(({ $case }) => $case === field);
    const unknown = Object.keys(fields).find((field) => !isKnown(field));
    const same = (field: string, value: unknown): unknown =>
      isChoice(value) ? { ...value, value: same(value.$case, value.value) } : sameAs(fields[field], value, field);
    return unknown === undefined
      ? Object.fromEntries(Object.entries(decoded).map(([field, value]) => [field, same(field, value)]))
      : malformed(`${name} has an unknown field: ${unknown}`);
  }
  return given === decoded ? decoded : malformed(`${name} must be a ${typeof decoded}`);
}

import type { IncomingMessage, ServerResponse } from 'node:http';
import * as v from 'valibot';
import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import {
  admissionRequestSchema,
  type Identity,
  type Node,
  refuseSystemDatabase,
  unauthenticatedTimeoutMs,
} from '../../node/interface.ts';
import type { CreateDatabaseRequest, ImportDatabaseRequest } from '../../proto/interface.ts';
import { runImport } from '../grpc/import-export.ts';
import { type Caller, perform } from '../grpc/rpc.ts';
import { type Answer, json } from './answer.ts';
import type { HttpContext } from './http-context.ts';
import {
  authenticateRequest,
  isAbsent,
  type JsonObject,
  listOf,
  malformed,
  objectOf,
  readSmallJson,
  textOf,
} from './http-messages.ts';

/** Maximum size of a request in bytes. */
const maxBodyBytes = 16 * 1024;

const clusterPath = /^\/v1\/cluster\/([a-z0-9][a-z0-9_-]{0,62})$/;

const managedPath = /^\/v1\/databases\/([^/]+)$/;

/** Returns the database of a path `/v1/cluster/NAME`. */
export function clusterDatabase(path: string): string | undefined {
  return clusterPath.exec(path)?.[1];
}

/**
 * Returns the nodes of a database, for clients that follow its primary.
 * @throws QuorateError PERMISSION_DENIED, DATABASE_NOT_FOUND
 */
export async function clusterAnswer({ node }: HttpContext, identity: Identity, database: string): Promise<Answer> {
  refuseSystemDatabase(database);
  identity.require(database, 'read');
  return json(200, await node.clusterView.report(database));
}

/** Returns the database of a path `/v1/databases/NAME`. */
export function managedDatabase(path: string): string | undefined {
  return managedPath.exec(path)?.[1];
}

/**
 * Creates a database, optionally from a template or an uploaded SQLite file, or deletes it, so that an application can manage one for
 * each of its customers.
 * @throws QuorateError PERMISSION_DENIED, DATABASE_EXISTS, DATABASE_NOT_FOUND, PROTOCOL_ERROR …
 */
export async function manageAnswer(
  context: HttpContext,
  request: IncomingMessage,
  response: ServerResponse,
  database: string,
): Promise<Answer> {
  const { createDatabase, deleteDatabase } = context.grpc.services.admin;
  const caller = callerOf(context, request, response);
  if (request.method === 'DELETE') {
    const { pending } = await perform(context, deleteDatabase, { database }, caller);
    return json(200, { database, ...(pending.length > 0 && { pending }) });
  }
  if (request.method === 'PUT') {
    await runImport(context, uploadOf(request, database), caller).catch(blameUpload);
    return json(200, { database });
  }
  const body = objectOf(await readSmallJson(request, maxBodyBytes), 'the body');
  const template = isAbsent(body.template) ? undefined : textOf(body.template, 'template');
  const creation = { database, role: '', template, ...placementOf(body) };
  await perform(context, createDatabase, creation, caller);
  return json(200, { database });
}

/** Reads `copies` and `zones` of a request to create a database. @throws QuorateError PROTOCOL_ERROR */
function placementOf({ copies, zones }: JsonObject): Pick<CreateDatabaseRequest, 'placement'> {
  if (isAbsent(copies) && isAbsent(zones)) {
    return {};
  }
  if (!isAbsent(copies) && !(Number.isSafeInteger(copies) && Number(copies) > 0)) {
    return malformed('copies must be a positive integer');
  }
  const names = isAbsent(zones) ? undefined : listOf(zones, 'zones').map((zone) => textOf(zone, 'a zone'));
  return {
    placement: { database: '', copies: isAbsent(copies) ? undefined : Number(copies), zones: names && { names } },
  };
}

/** A damaged upload is a fault of the request, and nothing on the server needs a repair. */
function blameUpload(error: unknown): never {
  if (isQuorateError(error) && error.code === 'DATABASE_CORRUPT') {
    const hint = 'Upload a complete SQLite file, such as a copy that VACUUM INTO has made.';
    throw new QuorateError('INVALID_ARGUMENT', error.message, { cause: error, hint });
  }
  throw error;
}

async function* uploadOf(request: IncomingMessage, database: string): AsyncGenerator<ImportDatabaseRequest> {
  yield { message: { $case: 'create', value: { database, role: '' } } };
  // The connection must outlive a refusal, or the caller would not learn its reason.
  for await (const content of request.iterator({ destroyOnReturn: false })) {
    yield { message: { $case: 'chunk', value: { content } } };
  }
}

/** Authenticates the caller of a method. @throws QuorateError UNAUTHENTICATED, UNAVAILABLE */
export function callerOf(context: HttpContext, request: IncomingMessage, response: ServerResponse): Caller {
  const gone = new AbortController();
  response.once('close', () => gone.abort());
  const address = request.socket.remoteAddress ?? '';
  return { identity: authenticateRequest(context, request), address, signal: gone.signal };
}

/** Lets another node join the cluster, with a token for that. @throws QuorateError as `Admission.admit` does, PROTOCOL_ERROR */
export async function joinAnswer({ node }: HttpContext, request: IncomingMessage): Promise<Answer> {
  const body = v.safeParse(admissionRequestSchema, await readUnauthenticated(node, request));
  if (!body.success) {
    return malformed(`the body is not a request to join: ${body.issues[0].message}`);
  }
  const { token: _, ...shown } = body.output;
  const address = request.socket.remoteAddress ?? '';
  const entry = { action: 'node.join', user: '', address, request: shown };
  return json(200, await node.security.audit.run(entry, () => node.requireAdmission().admit(body.output)));
}

/** Reads a body for which nobody has logged in. */
async function readUnauthenticated(node: Node, request: IncomingMessage): Promise<unknown> {
  const timer = node.runtime.timers.after(unauthenticatedTimeoutMs, () => request.destroy());
  return await readSmallJson(request, maxBodyBytes).finally(() => timer.cancel());
}

/** Logs in with user and password, or with a code that works once. @throws QuorateError UNAUTHENTICATED, OVERLOADED, UNAVAILABLE, PROTOCOL_ERROR */
export async function loginAnswer({ node }: HttpContext, request: IncomingMessage): Promise<Answer> {
  const body = objectOf(await readUnauthenticated(node, request), 'the body');
  const address = request.socket.remoteAddress ?? '';
  if (!isAbsent(body.code)) {
    return json(200, await node.security.redeemCode(textOf(body.code, 'code'), address));
  }
  const user = textOf(body.user, 'user');
  const password = textOf(body.password, 'password');
  return json(200, await node.security.logIn(user, password, address));
}

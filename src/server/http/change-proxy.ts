/**
 * Passes a change stream through a node that has no copy of its database. The member that serves it gets the user's own token, so it checks
 * the permissions and applies the limits as for a direct client. Nothing is queued here: a slow client slows down the member's stream.
 */
import { once } from 'node:events';
import http, { type IncomingMessage, type ServerResponse } from 'node:http';
import https from 'node:https';
import { pipeline } from 'node:stream/promises';
import { WebSocket } from 'ws';
import type { GroupMember } from '../../cluster/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { askInTurn, type Identity, type Node, noCopyAnswersError } from '../../node/interface.ts';
import { inTime, Schedule } from '../../runtime/interface.ts';
import { socketSecurity, upstreamSecurity } from '../../tls/interface.ts';

/** Marks a request that a node has passed on. It is never passed on again. */
const proxiedHeader = 'quorate-proxied';

/** Milliseconds that a member has to begin its answer. It may have to open the database and elect a primary first. */
const answerTimeoutMs = 15_000;

/** Milliseconds between two checks that the member and this node still run. A lost machine closes no connection. */
const checkIntervalMs = 500;

/** Headers of a connection, which a proxy must not copy (https://www.rfc-editor.org/rfc/rfc9110#section-7.6.1). */
const connectionHeaders: readonly string[] = ['connection', 'keep-alive', 'transfer-encoding'];

/** The code of a WebSocket that has ended without a close frame (https://www.rfc-editor.org/rfc/rfc6455#section-7.4.1). */
const abnormalClosure = 1006;

/** A request for changes that other nodes must answer. */
export interface ProxiedChanges {
  readonly node: Node;
  readonly database: string;
  readonly members: readonly GroupMember[];
  readonly request: IncomingMessage;
  readonly authorization: string;
}

/**
 * The members that can answer a request for changes; undefined if this node does.
 * @throws QuorateError PERMISSION_DENIED; UNAVAILABLE if the request was passed on already
 */
export async function membersForChanges(
  node: Node,
  database: string,
  identity: Identity,
  request: IncomingMessage,
): Promise<readonly GroupMember[] | undefined> {
  const placement = node.groups?.placement;
  // This node refuses a user without permission itself, and reveals nothing about the database.
  const members = placement?.isEnabled && identity.may(database, 'read') ? await placement.locate(database) : undefined;
  if (members !== undefined && request.headers[proxiedHeader] !== undefined) {
    throw new QuorateError('UNAVAILABLE', `this node has no copy of ${database}`, { hint: 'Try again.' });
  }
  return members;
}

/** Answers with the server-sent events of a member, or with its answer to a POST. @throws QuorateError UNAVAILABLE before the response */
export async function proxyEvents(proxied: ProxiedChanges, response: ServerResponse): Promise<void> {
  await withFirstMember(proxied, async (url, options, signal) => {
    const { request: send } = url.protocol === 'https:' ? https : http;
    const call = send(url, { ...options, method: proxied.request.method, agent: false, signal });
    // Errors reach `once` below, or end the answer.
    call.on('error', () => {}).end();
    const [answer] = (await once(call, 'response')) as [IncomingMessage];
    if (answer.statusCode === 503) {
      throw new Error('it cannot serve the database now');
    }
    return async () => {
      const headers = Object.entries(answer.headers).filter(([name]) => !connectionHeaders.includes(name));
      response.writeHead(answer.statusCode ?? 502, Object.fromEntries(headers));
      // If either side breaks, this closes the other one, and the client opens the stream again.
      await pipeline(answer, response).catch(() => {});
    };
  });
}

/** Connects a client's WebSocket to that of a member, until one of them ends. @throws QuorateError UNAVAILABLE */
export async function proxySocket(proxied: ProxiedChanges, client: WebSocket): Promise<void> {
  await withFirstMember(proxied, async (url, { headers, ...tls }, signal) => {
    // A transaction is one message, whose size only the member limits.
    const member = new WebSocket(url, { ...(tls as object), headers, perMessageDeflate: false, maxPayload: 0 });
    const closed = new Promise<number>((resolve) => member.once('close', resolve));
    signal.addEventListener('abort', () => member.terminate());
    const first = Promise.withResolvers<void>();
    member.on('error', first.reject).once('close', () => first.reject(new Error('it closed the connection')));
    let hasBegun = false;
    member.on('message', (data: Buffer) => {
      if (hasBegun || !isUnavailable(data)) {
        hasBegun = true;
        first.resolve();
        passMessage(data, member, client);
      }
    });
    await first.promise;
    return async () => {
      client.on('message', (data: Buffer) => passMessage(data, client, member));
      client.once('close', () => member.close());
      // Without an error, the client would take the loss of the member for the normal end of its stream.
      if (client.readyState === client.OPEN && (await closed) === abnormalClosure) {
        throw new QuorateError('UNAVAILABLE', `the node that sent the changes of ${proxied.database} is gone`, {
          hint: 'Open the stream again; any node of the cluster accepts it.',
        });
      }
    };
  });
}

/** Bytes that may wait for a slow receiver before the sender's connection is no longer read. */
const maxBufferedBytes = 256 * 1024;

function passMessage(data: Buffer, from: WebSocket, to: WebSocket): void {
  to.send(data, { binary: false }, () => to.bufferedAmount <= maxBufferedBytes && from.resume());
  if (to.readyState === to.OPEN && to.bufferedAmount > maxBufferedBytes) {
    from.pause();
  }
}

function isUnavailable(message: Buffer): boolean {
  const isError = message.toString('utf8', 0, '{"error":'.length) === '{"error":';
  return isError && (JSON.parse(message.toString()) as { error: { code: string } }).error.code === 'UNAVAILABLE';
}

/** Connects to a member. Resolves when that has begun to answer, with a function that passes on the rest. */
type Connect = (
  url: URL,
  options: ReturnType<typeof socketSecurity> & { readonly headers: Record<string, string> },
  signal: AbortSignal,
) => Promise<() => Promise<void>>;

/** Tries the members in turn. Repeating a request is harmless: it only opens a stream, or stores the same position again. */
async function withFirstMember(proxied: ProxiedChanges, connect: Connect): Promise<void> {
  const { node, database, members } = proxied;
  const { timers } = node.runtime;
  let passOn: (() => Promise<void>) | undefined;
  const ask = async (member: GroupMember) => {
    const ended = new AbortController();
    using checks = new Schedule(timers);
    checks.every(checkIntervalMs, () => {
      if (!node.isReady || node.groups?.isAlive(member.nodeId) === false) {
        ended.abort();
      }
    });
    try {
      const late = () => new Error('it did not answer in time');
      passOn = await inTime(timers, answerTimeoutMs, connectTo(proxied, member, connect, ended.signal), late);
      return await passOn();
    } finally {
      ended.abort();
    }
  };
  // Once a member has begun to answer, the next one would send the same changes again.
  const outcome = await askInTurn(members, ask, () => passOn === undefined);
  if ('reasons' in outcome) {
    throw noCopyAnswersError(database, outcome.reasons);
  }
}

async function connectTo(
  { node, request, authorization }: ProxiedChanges,
  { httpUrl }: GroupMember,
  connect: Connect,
  signal: AbortSignal,
): ReturnType<Connect> {
  if (!httpUrl) {
    throw new Error('it has no HTTP port');
  }
  // The path was checked to be that of a change stream, so it cannot name another host.
  const url = new URL(request.url ?? '', httpUrl);
  const tls = socketSecurity(url.hostname.replace(/^\[|\]$/g, ''), upstreamSecurity(node.options.tls));
  if (tls !== undefined && url.protocol !== 'https:') {
    throw new Error('its HTTP port is not encrypted');
  }
  const lastEventId = request.headers['last-event-id']?.toString();
  const headers = { authorization, [proxiedHeader]: '1', ...(lastEventId && { 'last-event-id': lastEventId }) };
  return await connect(url, { ...tls, headers }, signal);
}

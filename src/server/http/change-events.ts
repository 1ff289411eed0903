import { once } from 'node:events';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { ChangeMessage } from '../../changes/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { openChangeStream, type SubscriptionRequest, storeConsumerPosition } from '../../node/interface.ts';
import { parseSmallJson } from '../decoding/decoded-requests.ts';
import { noteFailure, type RpcContext } from '../grpc/rpc.ts';
import { membersForChanges, proxyEvents } from './change-proxy.ts';
import { anyOrigin, authenticateRequest, type JsonObject, requesterOf, sendJson, textOf } from './http-messages.ts';

/** Without buffering in proxies such as nginx, which would delay changes. */
const headers = {
  ...anyOrigin,
  'content-type': 'text/event-stream',
  'cache-control': 'no-store',
  'x-accel-buffering': 'no',
};

/**
 * Sends the changes of a database as server-sent events (https://html.spec.whatwg.org/multipage/server-sent-events.html) until the
 * client disconnects. An error ends the stream with the event `error`. A POST stores how far a named consumer is.
 * @throws QuorateError UNAUTHENTICATED, INVALID_ARGUMENT, CHANGES_EXPIRED … before the response has started
 */
export async function answerChanges(
  context: RpcContext,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  const identity = authenticateRequest(context, request);
  context.unread.admit(identity.user);
  const { database, request: wanted, isCloudEvents } = changeQuery(request);
  const members = await membersForChanges(context.node, database, identity, request);
  if (members !== undefined) {
    const { authorization = '' } = request.headers;
    return await proxyEvents({ node: context.node, database, members, request, authorization }, response);
  }
  if (request.method === 'POST') {
    await storeConsumerPosition(context.node, database, identity, wanted);
    sendJson(response, 200, '{}');
    return;
  }
  await using subscription = await openChangeStream(context.node, database, identity, wanted);
  if (response.destroyed) {
    // The client has disconnected meanwhile.
    return;
  }
  response.once('close', () => void subscription[Symbol.asyncDispose]());
  response.writeHead(200, headers);
  const wrap = isCloudEvents ? (message: ChangeMessage) => cloudEvent(database, message) : undefined;
  try {
    for (let messages = await subscription.next(); messages.length > 0; messages = await subscription.next()) {
      const pieces = wrap === undefined ? sharedEvents(messages) : eventsOf(messages, wrap);
      if (pieces.map((piece) => response.write(piece)).includes(false)) {
        await drained(context, response);
      }
    }
  } catch (error) {
    const { code, message, hint, details } = noteFailure(context, error);
    response.write(`event: error\ndata: ${JSON.stringify({ code, message, hint, details })}\n\n`);
  }
  response.end();
}

const eventEnd = Buffer.from('\n\n');

/** The events of messages that several clients get. */
const shared = new WeakMap<readonly ChangeMessage[], readonly Uint8Array[]>();

function sharedEvents(messages: readonly ChangeMessage[]): readonly Uint8Array[] {
  const known = shared.get(messages);
  const events = known ?? eventsOf(messages, ({ json }) => json);
  if (known === undefined) {
    shared.set(messages, events);
  }
  return events;
}

const minUncopiedBytes = 256 * 1024;

function eventsOf(messages: readonly ChangeMessage[], dataOf: (message: ChangeMessage) => Uint8Array): Uint8Array[] {
  const events = messages.flatMap((message) => {
    const name = message.kind === 'heartbeat' ? 'event: heartbeat\n' : '';
    return [Buffer.from(`${name}id: ${message.token}\ndata: `), dataOf(message), eventEnd];
  });
  // One write is cheaper than many small ones, but a part of a large transaction is not worth a copy.
  return messages.every(({ json }) => json.length >= minUncopiedBytes) ? events : [Buffer.concat(events)];
}

/** Waits for a slow client, however long that takes. Only if memory runs short is it disconnected. */
async function drained({ unread }: RpcContext, response: ServerResponse): Promise<void> {
  const owner = requesterOf(unread, response.req);
  const isRead = unread.trackResponse({ owner, disconnect: () => response.destroy() }, response.writableLength);
  const waiting = new AbortController();
  const { signal } = waiting;
  await Promise.race([once(response, 'drain', { signal }), once(response, 'close', { signal })]);
  waiting.abort();
  isRead();
}

const path = /^\/v1\/changes\/([a-z0-9][a-z0-9_-]{0,62})$/;

const parameters = ['after', 'tables', 'where', 'rows', 'ignoreDrops', 'consumer', 'format'] as const;

export interface ChangeQuery {
  readonly database: string;
  readonly request: SubscriptionRequest;
  readonly isCloudEvents: boolean;
}

/** Returns the database of a path `/v1/changes/DATABASE`. */
export function changesDatabase(url = ''): string | undefined {
  return path.exec(url.split('?')[0] ?? '')?.[1];
}

/** Parses a request to `/v1/changes/DATABASE`. @throws QuorateError INVALID_ARGUMENT */
export function changeQuery({ url, headers }: IncomingMessage): ChangeQuery {
  const database = changesDatabase(url);
  if (database === undefined) {
    throw invalid(`invalid path ${url}`, 'Use /v1/changes/DATABASE.');
  }
  const query = parametersOf(url);
  const get = (name: (typeof parameters)[number]) => query.get(name) ?? undefined;
  const format = get('format');
  if (format !== undefined && format !== 'cloudevents') {
    throw invalid(`unknown format ${format}`, 'Use format=cloudevents, or leave it out.');
  }
  const flag = (name: 'rows' | 'ignoreDrops', meaning: string) => {
    const value = get(name);
    if (value !== undefined && value !== 'true' && value !== 'false') {
      throw invalid(`invalid value for ${name}: ${value}`, `Use ${name}=true to ${meaning}.`);
    }
    return value === undefined ? undefined : value === 'true';
  };
  const request = {
    // Browsers send it when they reconnect.
    after: headers['last-event-id']?.toString() || get('after'),
    tables: get('tables')?.split(','),
    where: conditions(get('where')),
    rows: flag('rows', 'get all existing rows first') ?? false,
    ignoreDrops: flag('ignoreDrops', 'continue when a table was dropped, renamed or rebuilt'),
    consumer: get('consumer'),
  };
  return { database, request, isCloudEvents: format !== undefined };
}

/** @throws QuorateError INVALID_ARGUMENT */
function parametersOf(url = ''): URLSearchParams {
  const query = new URLSearchParams(/\?(.*)/.exec(url)?.[1]);
  const unknown = [...query.keys()].find((name) => !(parameters as readonly string[]).includes(name));
  if (unknown !== undefined) {
    throw invalid(`unknown parameter ${unknown}`, `Use ${parameters.join(', ')}.`);
  }
  for (const name of query.keys()) {
    // The token before the first of the existing rows is empty.
    const isEmpty = query.get(name)?.trim() === '' && name !== 'after';
    if (isEmpty || query.getAll(name).length > 1) {
      throw invalid(
        `the parameter ${name} is ${isEmpty ? 'empty' : 'given twice'}`,
        'Leave it out, or give one value.',
      );
    }
  }
  return query;
}

/** One condition for all tables, or a JSON object with one for each table. */
function conditions(where: string | undefined): SubscriptionRequest['where'] {
  if (!where?.startsWith('{')) {
    return where;
  }
  try {
    const given = Object.entries(parseSmallJson(Buffer.from(where), 'where') as JsonObject);
    if (given.length === 0) {
      throw new Error('there is no condition');
    }
    return Object.fromEntries(given.map(([table, condition]) => [table, textOf(condition, table)]));
  } catch (cause) {
    throw invalid('where is not valid', 'Use one SQL condition, or {"TABLE": "CONDITION", …}.', cause);
  }
}

function invalid(message: string, hint: string, cause?: unknown): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', message, { hint, cause });
}

/**
 * Wraps a message of a stream as a CloudEvent in JSON
 * (https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/formats/json-format.md).
 */
export function cloudEvent(database: string, { kind, id, json }: ChangeMessage): Buffer {
  const attributes = { specversion: '1.0', id, source: `/databases/${database}`, type: `quorate.${kind}` };
  const head = JSON.stringify({ ...attributes, datacontenttype: 'application/json' }).slice(0, -1);
  return Buffer.concat([Buffer.from(`${head},"data":`), json, Buffer.from('}')]);
}

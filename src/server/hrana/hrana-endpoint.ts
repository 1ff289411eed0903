import { once } from 'node:events';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Duplex } from 'node:stream';
import type { HranaLimits } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { DatabaseAccess, type ReceivedRequest, type UnreadAnswers, version } from '../../node/interface.ts';
import { exceedsShare } from '../../runtime/interface.ts';
import { unknownCounters } from '../../sqlite/interface.ts';
import { inSpan } from '../../tracing/interface.ts';
import { maxSmallJsonBytes } from '../decoding/decoded-requests.ts';
import { noteFailure, type RpcContext } from '../grpc/rpc.ts';
import {
  authenticateRequest,
  beginStream,
  countUnread,
  objectOf,
  readBody,
  readerOf,
  sendJson,
  sendPreflight,
  sendText,
} from '../http/http-messages.ts';
import { type HranaContext, hranaContext, hranaSpan, traceHeaders } from './hrana-context.ts';
import { HranaSockets } from './hrana-sockets.ts';
import { type BatonRequest, closeWithClient, HttpStreams, isEmpty } from './http-streams.ts';
import { idleBatonOf } from './idle-batons.ts';
import type { Pipeline, PipelineEntry, WireBatch } from './request-decoder.ts';
import { type HranaRoute, routeOf, unnamedDatabase } from './routes.ts';
import type { IsLastRequest } from './sql-session.ts';
import { CursorEntries, runsSql, type SqlStream } from './sql-stream.ts';
import { runStatements } from './statement-list.ts';
import type { ResponseBudget } from './values.ts';
import { sendError } from './wire-error.ts';

/** Usage of the Hrana endpoint; `most…` is the value of the connection or stream with the most. */
export interface HranaUsage {
  readonly requests: number;
  readonly httpStreams: number;
  readonly connections: number;
  readonly connectionStreams: number;
  readonly cursors: number;
  readonly mostStreams: number;
  readonly mostRequests: number;
  readonly mostUnreadBytes: number;
  readonly mostStoredTexts: number;
  readonly mostStoredBytes: number;
}

/** SQL for existing libSQL clients, over HTTP and WebSocket; docs/hrana.md describes the protocol. */
export class HranaEndpoint {
  readonly limits: HranaLimits;
  readonly #context: HranaContext;
  readonly #streams: HttpStreams;
  readonly #sockets: HranaSockets;
  /** Running HTTP requests by user. */
  readonly #runningOf = new Map<string, number>();
  #running = 0;

  constructor(context: RpcContext, limits: HranaLimits) {
    this.limits = limits;
    this.#context = hranaContext(context, limits);
    this.#streams = new HttpStreams(this.#context);
    this.#sockets = new HranaSockets(this.#context);
  }

  usage(): HranaUsage {
    const connections = this.#sockets.usage();
    const stores = [...this.#streams.stored, ...connections.map(({ stored }) => stored)];
    return {
      requests: this.#running,
      httpStreams: this.#streams.size,
      connections: connections.length,
      connectionStreams: connections.reduce((sum, { streams }) => sum + streams, 0),
      cursors: connections.reduce((sum, { cursors }) => sum + cursors, 0),
      mostStreams: most(connections.map(({ streams, cursors }) => Math.max(streams, cursors))),
      mostRequests: most(connections.map(({ requests }) => requests)),
      mostUnreadBytes: most(connections.map(({ unreadBytes }) => unreadBytes)),
      mostStoredTexts: most(stores.map(({ texts }) => texts)),
      mostStoredBytes: most(stores.map(({ bytes }) => bytes)),
    };
  }

  /** Handles the handshake of a WebSocket. */
  upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    this.#sockets.upgrade(request, socket, head);
  }

  /** Handles a Hrana request; returns false for other requests. */
  handle(request: IncomingMessage, response: ServerResponse): boolean {
    const { method = '', url = '', headers } = request;
    if (method === 'OPTIONS') {
      sendPreflight(response);
      return true;
    }
    const route = routeOf(method, url, headers['x-namespace']?.toString());
    if (route?.endpoint === 'version-probe') {
      sendText(response, 200, `quorate ${version}\n`);
      return true;
    }
    if (route !== undefined) {
      const { endpoint, database } = route;
      const answer = () =>
        this.#answer(route, request, response).catch((error: unknown) => {
          sendError(response, noteFailure(this.#context, error));
        });
      void inSpan(() => hranaSpan(endpoint, database ?? '', traceHeaders(headers)), answer);
    }
    return route !== undefined;
  }

  async #answer(route: HranaRoute, request: IncomingMessage, response: ServerResponse): Promise<void> {
    const identity = authenticateRequest(this.#context, request);
    this.#admit(identity.user);
    const received = this.#context.received.begin(identity.user);
    try {
      const database = route.database ?? unnamedDatabase(this.#context.node, request.headers.host);
      const access = new DatabaseAccess(this.#context.sql, database, identity, request.socket);
      access.stopToken = request.headers['quorate-stop-token']?.toString();
      await access.checkAccess('read');
      const body = await this.#read(request, received);
      const { decoded, jsonLimits } = this.#context;
      const decode = () => decoded.json(body, 'the body', { user: identity.user, limits: jsonLimits });
      const { value, hold } = body.length > maxSmallJsonBytes ? await decoded.inTurn(identity.user, decode) : decode();
      try {
        await this.#run(route, access, value, response);
      } finally {
        hold.release();
      }
    } finally {
      received.end();
      this.#count(identity.user, -1);
      countUnread(this.#context.unread, response);
    }
  }

  /** Counts the whole body before it arrives, if its length is known. @throws QuorateError as `readBody` does */
  #read(request: IncomingMessage, received: ReceivedRequest): Promise<Buffer> {
    const { hranaMaxRequestBytes } = this.#context.limits;
    const length = request.headers['content-length'];
    if (length === undefined) {
      return readBody(request, hranaMaxRequestBytes, received.add);
    }
    received.add(Math.min(Number(length), hranaMaxRequestBytes));
    return readBody(request, hranaMaxRequestBytes);
  }

  /** @throws QuorateError OVERLOADED */
  #admit(user: string): void {
    const limit = this.#context.limits.hranaMaxHttpRequests;
    if (exceedsShare(user, this.#runningOf, this.#running, limit)) {
      throw new QuorateError('OVERLOADED', `limit of ${limit} concurrent HTTP requests reached`, {
        hint: 'Send fewer requests at once, or raise hrana-max-http-requests.',
      });
    }
    this.#count(user, 1);
  }

  #count(user: string, change: 1 | -1): void {
    this.#running += change;
    const ofUser = (this.#runningOf.get(user) ?? 0) + change;
    if (ofUser === 0) {
      this.#runningOf.delete(user);
    } else {
      this.#runningOf.set(user, ofUser);
    }
  }

  async #run({ endpoint }: HranaRoute, access: DatabaseAccess, body: unknown, response: ServerResponse): Promise<void> {
    switch (endpoint) {
      case 'pipeline':
        return await this.#pipeline(this.#context.decoder.pipeline(body), { access, body }, response);
      case 'cursor':
        return await answerCursor(
          this.#streams,
          this.#context.decoder.cursor(body),
          { access, body },
          {
            response,
            unread: this.#context.unread,
          },
        );
      case 'v1-execute': {
        const statement = this.#context.decoder.statement(objectOf(body, 'the body').stmt);
        return await this.#once(access, response, (stream) => asResult(stream.execute(statement, stream.newBudget())));
      }
      case 'v1-batch': {
        const batch = this.#context.decoder.batch(objectOf(body, 'the body').batch);
        return await this.#once(access, response, (stream) => asResult(stream.batch(batch, stream.newBudget())));
      }
      default:
        return await this.#once(access, response, (stream) => runStatements(this.#context, stream.session, body));
    }
  }

  /** Runs a request on a temporary stream. */
  async #once(
    access: DatabaseAccess,
    response: ServerResponse,
    run: (stream: SqlStream) => Promise<string>,
  ): Promise<void> {
    const stream = this.#streams.open(access, true);
    closeWithClient(stream, response);
    try {
      sendJson(response, 200, await run(stream));
    } finally {
      await stream.close();
    }
  }

  async #pipeline(
    { baton, requests }: Pipeline,
    { access, body }: Pick<BatonRequest, 'access' | 'body'>,
    response: ServerResponse,
  ): Promise<void> {
    const request = { baton, access, body };
    const earlier = this.#streams.answerAgain(request, requests.some(runsSql));
    if (earlier !== undefined) {
      return sendJson(response, 200, await earlier);
    }
    const ends = requests.at(-1)?.type === 'close';
    const stream = this.#streams.streamOf(baton, access, ends);
    noteDriver(stream, response.req);
    const remember = this.#streams.remember(request);
    const release = closeWithClient(stream, response);
    let next: string | undefined;
    let answer: string | undefined;
    try {
      const results = await runEntries(this.#context, stream, requests, { ends });
      // A client that has rolled back a lost transaction knows about it, and continues with a new stream.
      const hasEnded = ends || stream.session.isLossKnown || response.destroyed;
      next = hasEnded || isEmpty(stream) ? undefined : this.#streams.newBaton();
      const nextBaton = JSON.stringify(next ?? (hasEnded ? null : idleBatonOf(stream.session.countersToContinue())));
      const text = `{"baton":${nextBaton},"base_url":null,"results":[${results.join(',')}]}`;
      // A client that disconnects also ends its transaction, which only the answer to a request that ends it does not hide.
      answer = ends || !response.destroyed ? text : undefined;
      sendJson(response, 200, text);
    } finally {
      remember(answer);
      release();
      if (next === undefined) {
        await stream.close();
      } else {
        await this.#streams.keep(next, stream);
      }
    }
  }

  /** Closes all streams and rolls back open transactions. */
  async close(): Promise<void> {
    await Promise.all([this.#streams.closeAll(), this.#sockets.close()]);
  }
}

/**
 * Two drivers of libSQL replace their stream while the program keeps its connection: that for Rust, on which the packages `libsql` build,
 * after each write, and that for Go whenever a connection is taken from the pool.
 */
function noteDriver({ session }: SqlStream, { headers }: IncomingMessage): void {
  if (headers['x-libsql-client-version']?.toString().startsWith('libsql-remote-')) {
    session.expectReplacement();
  }
}

/** Milliseconds after which a pipeline lets others be served. Requests that fail early never wait for anything by themselves. */
const maxBusyMs = 50;

/** Later requests run even if an earlier one fails. */
async function runEntries(
  { node, longWork }: HranaContext,
  stream: SqlStream,
  requests: readonly PipelineEntry[],
  { ends }: { readonly ends: boolean },
): Promise<string[]> {
  const last = ends ? requests.findLast(runsSql) : undefined;
  const results: string[] = [];
  const budget = stream.newBudget();
  const { clock } = node.runtime;
  let sinceMs = clock.monotonicMs();
  for (const request of requests) {
    if (runsSql(request) && clock.monotonicMs() - sinceMs > maxBusyMs) {
      await longWork.yieldToEventLoop();
      sinceMs = clock.monotonicMs();
    }
    try {
      results.push(`{"type":"ok","response":${await runEntry(stream, request, budget, () => request === last)}}`);
    } catch (error) {
      results.push(`{"type":"error","error":${stream.encodeError(error)}}`);
    }
  }
  return results;
}

async function runEntry(
  stream: SqlStream,
  request: PipelineEntry,
  budget: ResponseBudget,
  isLast: IsLastRequest,
): Promise<string> {
  switch (request.type) {
    case 'store_sql':
      stream.store.store(request.sqlId, request.sql, stream.session.access.identity.user);
      return '{"type":"store_sql"}';
    case 'close_sql':
      stream.store.close(request.sqlId);
      return '{"type":"close_sql"}';
    case 'close':
      return '{"type":"close"}';
    default:
      return await stream.run(request, budget, isLast);
  }
}

/** Number of entries per write. */
const entriesAtOnce = 256;

/** Handles `POST /v3/cursor`: streams one line of JSON for the baton, and one for each entry. */
async function answerCursor(
  streams: HttpStreams,
  { baton, batch }: { readonly baton: string | undefined; readonly batch: WireBatch },
  { access, body }: Pick<BatonRequest, 'access' | 'body'>,
  { response, unread }: { readonly response: ServerResponse; readonly unread: UnreadAnswers },
): Promise<void> {
  const request = { baton, access, body };
  await streams.answerAgain(request, true);
  const stream = streams.streamOf(baton, access, false);
  noteDriver(stream, response.req);
  // Its entries are not kept.
  streams.remember(request)(undefined);
  const release = closeWithClient(stream, response);
  // The baton is sent before the batch runs, so the stream must be kept if it might hold state afterwards.
  const effects = isEmpty(stream) ? await stream.possibleEffectsOf(batch) : undefined;
  const next = effects?.holdsState === false ? undefined : streams.newBaton();
  const counters = effects?.setsCounters ? unknownCounters : stream.session.countersToContinue();
  const reader = readerOf(unread, response);
  const entries = new CursorEntries(stream, batch);
  let keeps = false;
  try {
    beginStream(response);
    response.write(`{"baton":${JSON.stringify(next ?? idleBatonOf(counters))},"base_url":null}\n`);
    let lines = await entries.next(entriesAtOnce);
    while (lines.length > 0 && !response.destroyed) {
      if (!response.write(`${lines.join('\n')}\n`)) {
        const isRead = unread.trackResponse(reader, response.writableLength + entries.heldBytes);
        await Promise.race([once(response, 'drain'), once(response, 'close')]);
        isRead();
      }
      lines = await entries.next(entriesAtOnce);
    }
    keeps = next !== undefined && !response.destroyed;
    response.end();
  } finally {
    release();
    if (keeps && next !== undefined) {
      await streams.keep(next, stream);
    } else {
      await Promise.all([entries.close(), stream.close()]);
    }
  }
}

/** Returns the largest value; `Math.max(...values)` would fail for very long arrays. */
function most(values: readonly number[]): number {
  return values.reduce((largest, value) => Math.max(largest, value), 0);
}

/** The body of a response of Hrana 1 over HTTP. */
async function asResult(json: Promise<string>): Promise<string> {
  return `{"result":${await json}}`;
}

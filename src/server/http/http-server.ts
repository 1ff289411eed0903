import { createServer, type IncomingMessage, type RequestListener, type Server, type ServerResponse } from 'node:http';
import { createServer as createSecureServer } from 'node:https';
import type { AddressInfo, Socket } from 'node:net';
import type { HranaLimits } from '../../config/interface.ts';
import { asQuorateError, httpStatusOf, type QuorateError } from '../../errors/interface.ts';
import {
  defaultDatabaseName,
  everyDatabase,
  type Node,
  type NodeAddress,
  statusJson,
  unauthenticatedTimeoutMs,
  version,
  visibleStatus,
} from '../../node/interface.ts';
import { checkListening } from '../../tls/interface.ts';
import { servePage } from '../dashboard/page.ts';
import { listenError } from '../grpc/grpc-server.ts';
import { noteFailure, publicError } from '../grpc/rpc.ts';
import { HranaEndpoint } from '../hrana/hrana-endpoint.ts';
import { isOperation, operationAnswer } from './administration.ts';
import { type Answer, json } from './answer.ts';
import { answerChanges, changesDatabase } from './change-events.ts';
import { ChangeSockets } from './change-sockets.ts';
import {
  clusterAnswer,
  clusterDatabase,
  joinAnswer,
  loginAnswer,
  manageAnswer,
  managedDatabase,
} from './client-routes.ts';
import { type HealthCheck, healthChecks } from './health.ts';
import type { HttpContext } from './http-context.ts';
import { anyOrigin, authenticateRequest, countUnread, requesterOf } from './http-messages.ts';
import { renderNodeMetrics } from './node-metrics.ts';

/** Milliseconds that an idle connection stays open; longer than the timeouts of common clients and load balancers. */
const keepAliveTimeoutMs = 75_000;

/** Milliseconds in which a request must arrive, including an uploaded file. */
const requestTimeoutMs = 300_000;

/** Milliseconds between checks for timed-out connections. */
const connectionsCheckingIntervalMs = 1_000;

const textType = 'text/plain; charset=utf-8';
const metricsType = 'text/plain; version=0.0.4; charset=utf-8';

/** The HTTP endpoint of a node for status, health checks and metrics; docs/http.md describes the paths. */
export class HttpServer {
  readonly #server: Server;
  readonly #context: HttpContext;
  readonly address: NodeAddress;

  private constructor(server: Server, context: HttpContext, address: NodeAddress) {
    this.#server = server;
    this.#context = context;
    this.address = address;
  }

  /** Starts listening; port 0 picks a free port. @throws QuorateError INVALID_ARGUMENT, ADDRESS_IN_USE, IO_ERROR */
  static async listen(
    services: Omit<HttpContext, 'hrana'>,
    limits: HranaLimits,
    { host, port }: NodeAddress,
  ): Promise<HttpServer> {
    checkListening(host, services.node.options.tls);
    const hrana = new HranaEndpoint(services, limits);
    const context = { ...services, hrana };
    const serve: RequestListener = (request, response) => {
      if (changeMethods.includes(request.method ?? '') && changesDatabase(request.url) !== undefined) {
        void answerChanges(context, request, response).catch((error: unknown) => {
          respond(request, response, errorAnswer(noteFailure(context, error)));
        });
        return;
      }
      if (servePage(request, response)) {
        countUnread(context.unread, response);
        return;
      }
      // Hrana answers OPTIONS on every other path, for scripts in browsers.
      if (healthChecks.has(pathOf(request)) || !hrana.handle(request, response)) {
        void answer(context, request, response).then((answered) => {
          respond(request, response, answered);
          countUnread(context.unread, response);
        });
      }
    };
    const server = newServer(context.node, servedInTurn(serve));
    server.on('connection', (socket: Socket) => {
      context.peers.add(socket);
      context.unread.connections.add(socket, 'http');
    });
    const changes = new ChangeSockets(context);
    server.on('upgrade', (request, socket, head) => {
      const endpoint = changesDatabase(request.url) === undefined ? hrana : changes;
      endpoint.upgrade(request, socket, head);
    });
    await new Promise<void>((resolve, reject) => {
      server.once('error', (cause: NodeJS.ErrnoException) => reject(listenError(cause, { host, port }, '--http-port')));
      server.listen(port, host, resolve);
    });
    return new HttpServer(server, context, { host, port: (server.address() as AddressInfo).port });
  }

  /** Stops accepting requests, and waits up to `drainMs` for running ones. */
  async close(drainMs: number): Promise<void> {
    const { hrana, node } = this.#context;
    const timer = node.runtime.timers.after(drainMs, () => this.#server.closeAllConnections());
    await hrana.close();
    await new Promise<void>((resolve) => {
      this.#server.close(() => resolve());
    });
    timer.cancel();
  }
}

/** Uses TLS if the node has a certificate; a replaced certificate applies to new connections. */
function newServer({ certificate, options }: Node, listener: RequestListener): Server {
  const times = {
    keepAliveTimeout: keepAliveTimeoutMs,
    requestTimeout: requestTimeoutMs,
    headersTimeout: unauthenticatedTimeoutMs,
    connectionsCheckingInterval: connectionsCheckingIntervalMs,
  };
  if (certificate === undefined) {
    return createServer(times, listener);
  }
  const { cert, key, ca } = certificate.current;
  const requestCert = options.tls.tlsClientAuth === 'all';
  const server = createSecureServer(
    { ...times, handshakeTimeout: unauthenticatedTimeoutMs, cert, key, ca, requestCert },
    listener,
  );
  const unsubscribe = certificate.subscribe((replaced) =>
    server.setSecureContext({ cert: replaced.cert, key: replaced.key, ca: replaced.ca }),
  );
  server.once('close', unsubscribe);
  return server;
}

function respond(request: IncomingMessage, response: ServerResponse, { status, type, body }: Answer): void {
  response.writeHead(status, {
    ...(isForScripts(pathOf(request)) && anyOrigin),
    'content-type': type,
    'cache-control': 'no-store',
    'x-content-type-options': 'nosniff',
  });
  response.end(request.method === 'OPTIONS' ? '' : body);
}

async function answer(context: HttpContext, request: IncomingMessage, response: ServerResponse): Promise<Answer> {
  try {
    return await route(context, request, response);
  } catch (thrown) {
    return errorAnswer(publicError(context, asQuorateError(thrown)));
  }
}

function errorAnswer(error: QuorateError): Answer {
  return json(httpStatusOf(error.code), { error: error.serialize() });
}

type Route = (context: HttpContext, request: IncomingMessage, response: ServerResponse) => Answer | Promise<Answer>;

function health(check: HealthCheck): Route {
  return (context, request) =>
    check(context.node, new URLSearchParams(request.url?.split('?')[1]), () => authenticateRequest(context, request));
}

/** Handlers by path; protected ones authenticate themselves. */
const routes: ReadonlyMap<string, Route> = new Map<string, Route>([
  ...[...healthChecks].map(([path, check]): [string, Route] => [path, health(check)]),
  ['/version', () => ({ status: 200, type: textType, body: `quorate ${version}\n` })],
  ['/metrics', metrics],
  ['/status', status],
]);

/** Only for POST. */
const loginPath = '/v1/login';
const joinPath = '/v1/join';

const readMethods: readonly string[] = ['GET', 'HEAD'];

const changeMethods: readonly string[] = ['GET', 'POST'];

/**
 * By default, anonymous requests get metrics without ids and names. An invalid token is rejected, so that incomplete metrics do
 * not go unnoticed.
 */
function metrics(context: HttpContext, request: IncomingMessage): Answer {
  const { metricsAccess } = context.node.options.security;
  const hasToken = request.headers.authorization !== undefined;
  if (metricsAccess === 'token' || (metricsAccess === 'open' && hasToken)) {
    authenticateRequest(context, request).require(everyDatabase, 'read');
  }
  const isAnonymous = metricsAccess === 'open' && !hasToken;
  context.unread.admit(requesterOf(context.unread, request));
  return { status: 200, type: metricsType, body: renderNodeMetrics(context, isAnonymous) };
}

function status(context: HttpContext, request: IncomingMessage): Answer {
  const identity = authenticateRequest(context, request);
  context.unread.admit(identity.user);
  return json(200, statusJson(visibleStatus(context.node, identity)));
}

function pathOf({ url }: IncomingMessage): string {
  return url?.split('?')[0] ?? '';
}

function route(context: HttpContext, request: IncomingMessage, response: ServerResponse): Answer | Promise<Answer> {
  const path = pathOf(request);
  const found = findRoute(path);
  if (found === undefined) {
    const message = `not found; use ${[...routes.keys()].join(', ')}, /v1/cluster/${defaultDatabaseName}, /v1/changes/${defaultDatabaseName}, /v1/databases/${defaultDatabaseName}, ${loginPath}, /v1/admin/status and other methods, or a Hrana path`;
    return json(404, { error: { code: 'INVALID_ARGUMENT', message } });
  }
  const methods = methodsOf(path);
  if (!methods.includes(request.method ?? '')) {
    const message = `${request.method} is not allowed; use ${methods.join(', ')}`;
    return json(405, { error: { code: 'INVALID_ARGUMENT', message } });
  }
  return found(context, request, response);
}

function findRoute(path: string): Route | undefined {
  if (path === loginPath || path === joinPath) {
    return path === loginPath ? loginAnswer : joinAnswer;
  }
  const managed = managedDatabase(path);
  if (managed !== undefined) {
    return (context, request, response) => manageAnswer(context, request, response, managed);
  }
  if (isOperation(path)) {
    return (context, request, response) => operationAnswer(context, path, request, response);
  }
  const database = clusterDatabase(path);
  return database === undefined
    ? routes.get(path)
    : (context, request) => clusterAnswer(context, authenticateRequest(context, request), database);
}

/** Whether scripts of any origin may read the response, as for Hrana. */
function isForScripts(path: string): boolean {
  return path === loginPath || isOperation(path) || (clusterDatabase(path) ?? changesDatabase(path)) !== undefined;
}

function methodsOf(path: string): readonly string[] {
  if (path === loginPath || path === joinPath || isOperation(path)) {
    return ['POST'];
  }
  if (managedDatabase(path) !== undefined) {
    return ['POST', 'PUT', 'DELETE'];
  }
  return healthChecks.has(path) ? [...readMethods, 'OPTIONS'] : readMethods;
}

/** Maximum number of pipelined requests per connection; current clients do not pipeline. */
const maxUnansweredRequests = 16;

/**
 * Handles the requests of each connection one at a time; otherwise, the responses for a client that does not read would pile up
 * in memory. Closes connections with too many pipelined requests, and those still sending a request that was already answered.
 */
function servedInTurn(listener: RequestListener): RequestListener {
  const waiting = new WeakMap<IncomingMessage['socket'], (() => void)[]>();
  return (request, response) => {
    const { socket } = request;
    const queue = waiting.get(socket) ?? [];
    waiting.set(socket, queue);
    queue.push(() => listener(request, response));
    response.once('close', () => {
      queue.shift();
      if (!request.complete) {
        socket.destroySoon();
      } else if (!socket.destroyed) {
        queue[0]?.();
      }
    });
    if (queue.length === 1) {
      queue[0]?.();
    } else if (queue.length > maxUnansweredRequests) {
      socket.destroy();
    }
  };
}

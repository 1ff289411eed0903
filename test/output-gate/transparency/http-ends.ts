/** HTTP servers and clients with the version and the transport of a plan. */
import { once } from 'node:events';
import http from 'node:http';
import http2 from 'node:http2';
import https from 'node:https';
import type { Readable, Writable } from 'node:stream';
import { type Address, dial, host, listen } from './connections.ts';
import type { Choices } from './plans.ts';
import type { Side } from './side.ts';

export const overHttp: Choices = { transport: ['tcp', 'tls', 'unix'], programIs: ['server'] };
export const overHttp1: Choices = { ...overHttp, httpVersion: [1] };

/** With a window of 64 KiB, 10 MB would take 150 round trips to the bucket. */
const windowBytes = 2_000_000;
const settings = { initialWindowSize: windowBytes };

/** Handlers use only what HTTP/2 has in common with HTTP/1. */
export type Handler = (request: http.IncomingMessage, response: http.ServerResponse) => unknown;

export interface Answer {
  readonly status: number;
  readonly headers: http.IncomingHttpHeaders;
  readonly body: Readable;
}

export interface Exchange {
  /** The caller must end it. */
  readonly request: Writable;
  readonly answer: Promise<Answer>;
}

export type Client = (method: string, path: string, headers?: Record<string, string>) => Exchange;

export function createHttp1Server(side: Side, handler?: Handler): http.Server {
  const { cert, key } = side.tls;
  const server =
    side.plan.transport === 'tls' ? https.createServer({ cert, key }, handler) : http.createServer(handler);
  server.keepAliveTimeout = 0;
  return server;
}

export function createServer(side: Side, handler: Handler): http.Server | http2.Http2Server {
  if (side.plan.httpVersion === 1) {
    return createHttp1Server(side, handler);
  }
  const { cert, key } = side.tls;
  const server =
    side.plan.transport === 'tls'
      ? http2.createSecureServer({ cert, key, settings, allowHTTP1: true })
      : http2.createServer({ settings });
  return (server as http2.Http2Server)
    .on('request', handler as () => void)
    .on('session', (session) => session.setLocalWindowSize(windowBytes));
}

/** Serves so many requests, and resolves when their handlers have. */
export async function serve(side: Side, count: number, handler: (...pair: Parameters<Handler>) => Promise<unknown>) {
  const done = Promise.withResolvers<void>();
  let left = count;
  const handle: Handler = async (request, response) => {
    await handler(request, response).catch(done.reject);
    if (--left === 0) {
      done.resolve();
    }
  };
  await Promise.all([listen(side, createServer(side, handle)), done.promise]);
}

/** Returns a client with one connection. */
export async function openClient(side: Side): Promise<Client> {
  const address = await side.hear<Address>('address');
  return side.plan.httpVersion === 1 ? http1Client(side, address) : http2Client(side, address);
}

function http1Client(side: Side, address: Address): Client {
  const agent = new http.Agent({ keepAlive: true, maxSockets: 1 });
  // After a short keep-alive hint, the agent would close the connection, and the server could see that before its own 'finish'.
  agent.keepSocketAlive = () => true;
  agent.createConnection = () => {
    side.note('connections', 'opens');
    return dial(side, address);
  };
  return (method, path, headers = {}) => {
    const request = http.request({ agent, host, method, path, headers }).on('error', () => {});
    const answer = once(request, 'response').then(([body]) => ({
      status: body.statusCode,
      headers: body.headers,
      body,
    }));
    return { request, answer };
  };
}

function http2Client(side: Side, address: Address): Client {
  const createConnection = () => dial(side, address, { ALPNProtocols: ['h2'] });
  const scheme = side.plan.transport === 'tls' ? 'https' : 'http';
  const session = http2.connect(`${scheme}://${host}`, { createConnection, settings });
  session.on('error', () => {}).on('connect', () => session.setLocalWindowSize(windowBytes));
  return (method, path, headers = {}) => {
    const request = session.request({ ':method': method, ':path': path, ...headers }, { endStream: false });
    const answer = once(request, 'response').then(([all]) => ({ status: all[':status'], headers: all, body: request }));
    return { request, answer };
  };
}

/** Notes the status and the framing of an answer, and returns its body. */
export async function bodyOf(side: Side, pending: Promise<Answer>): Promise<Readable> {
  const { status, headers, body } = await pending;
  const names = ['content-length', 'transfer-encoding', 'content-encoding', 'content-range'];
  side.note('answers', [status, ...names.map((name) => headers[name] ?? '-')].join(' '));
  return body.on('error', (error) => side.note('answers', error.message));
}

export function get(side: Side, client: Client, path: string, headers?: Record<string, string>): Promise<Readable> {
  const { request, answer } = client('GET', path, headers);
  request.end();
  return bodyOf(side, answer);
}

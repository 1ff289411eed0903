import type { IncomingMessage, ServerResponse } from 'node:http';
import { QuorateError } from '../../errors/interface.ts';
import type { Identity, Peer, RequestOrigin, UnreadAnswers } from '../../node/interface.ts';
import { parseSmallJson } from '../decoding/decoded-requests.ts';
import type { RpcContext } from '../grpc/rpc.ts';

/** Node.js sends a short text together with the headers. A long one would be copied for that. */
const maxTextLength = 16 * 1024;

/** Without a charset, because some clients recognize JSON errors only then. */
const jsonType = 'application/json';

/** Any origin is allowed; access depends on the token. */
export const anyOrigin = {
  'access-control-allow-origin': '*',
  // `*` does not include Authorization, https://fetch.spec.whatwg.org/#cors-non-wildcard-request-header-name.
  'access-control-allow-headers': '*, Authorization',
  'access-control-allow-methods': '*',
} as const;

/** Authenticates a request and its connection. @throws QuorateError UNAUTHENTICATED, UNAVAILABLE */
export function authenticateRequest({ node, peers, unread }: RpcContext, request: IncomingMessage): Identity {
  const identity = node.authenticator.authenticate(request.headers.authorization, undefined, originOf(request));
  peers.markAuthenticated(request.socket);
  unread.setOwner(request, identity.user);
  unread.connections.recordUser(request.socket, identity.user);
  return identity;
}

/** Where a request comes from, for the list of tokens. */
export function originOf({ socket, headers }: IncomingMessage): RequestOrigin {
  return { address: socket.remoteAddress, userAgent: headers['user-agent'] };
}

/** Reads a body of a few kilobytes. @throws QuorateError MESSAGE_TOO_LARGE, PROTOCOL_ERROR, CANCELLED */
export async function readSmallJson(request: IncomingMessage, limitBytes: number): Promise<unknown> {
  return parseSmallJson(await readBody(request, limitBytes), 'the body');
}

/**
 * Reads with events, which take a fraction of the time of an asynchronous iterator. After an error, the rest is read and dropped.
 * @param count called with the size of each part as it arrives; may throw
 * @throws QuorateError MESSAGE_TOO_LARGE, CANCELLED, OVERLOADED
 */
export function readBody(
  request: IncomingMessage,
  limitBytes: number,
  count: (bytes: number) => void = () => {},
): Promise<Buffer> {
  const chunks: Uint8Array[] = [];
  let size = 0;
  return new Promise((resolve, reject) => {
    const fail = (cause?: Error) => reject(new QuorateError('CANCELLED', 'the request was interrupted', { cause }));
    const add = (chunk: Uint8Array) => {
      size += chunk.length;
      try {
        checkSize(size, limitBytes);
        count(chunk.length);
        chunks.push(chunk);
      } catch (error) {
        request.off('data', add);
        request.resume();
        reject(error);
      }
    };
    if (request.destroyed) {
      return fail();
    }
    request.on('data', add);
    request.once('end', () => resolve(Buffer.concat(chunks.splice(0))));
    request.once('error', fail);
    request.once('close', () => (request.readableEnded ? undefined : fail()));
  });
}

function checkSize(size: number, limitBytes: number): void {
  if (size > limitBytes) {
    throw new QuorateError('MESSAGE_TOO_LARGE', `the request body exceeds ${limitBytes} bytes`, {
      hint: 'Split it into several requests, or raise hrana-max-request-bytes.',
      details: { limitBytes },
    });
  }
}

export function sendJson(response: ServerResponse, status: number, body: string): void {
  send(response, { status, type: jsonType, body });
}

export function sendText(response: ServerResponse, status: number, body: string): void {
  send(response, { status, type: 'text/plain; charset=utf-8', body });
}

function send(response: ServerResponse, { status, type, body }: { status: number; type: string; body: string }): void {
  if (!response.headersSent && !response.destroyed) {
    // Part of the request body is still unread, so the connection cannot be reused.
    const isUnread = !response.req.complete;
    const headers = { ...anyOrigin, 'content-type': type, 'content-length': Buffer.byteLength(body) };
    response.writeHead(status, isUnread ? { ...headers, connection: 'close' } : headers);
    response.end(body.length <= maxTextLength ? body : Buffer.from(body));
  }
}

/** Starts a response of unknown length. */
export function beginStream(response: ServerResponse): void {
  response.writeHead(200, { ...anyOrigin, 'content-type': 'text/plain' });
}

/** Answers a CORS preflight request. */
export function sendPreflight(response: ServerResponse): void {
  response.writeHead(200, { ...anyOrigin, 'access-control-max-age': '86400', 'content-length': 0 });
  response.end();
}

/** Returns whose limit applies to a request: its user, or its address if unauthenticated. */
export function requesterOf(unread: UnreadAnswers, request: IncomingMessage): string {
  return unread.ownerOf(request) ?? request.socket.remoteAddress ?? '';
}

/** Returns the client that reads a response. */
export function readerOf(unread: UnreadAnswers, { req }: ServerResponse): Peer {
  return unread.peerOf(requesterOf(unread, req), req.socket);
}

/** Counts the unsent part of a completed response. */
export function countUnread(unread: UnreadAnswers, response: ServerResponse): void {
  const bytes = response.writableLength;
  if (bytes > 0 && response.writableEnded && !response.destroyed) {
    response.once('close', unread.trackResponse(readerOf(unread, response), bytes));
  }
}

/** An unvalidated JSON object. */
export type JsonObject = Readonly<Record<string, unknown>>;

const largestId = 2 ** 31 - 1;
const smallestId = -(2 ** 31);

/** Maximum length of a message about an invalid request, which may quote any part of it. */
const maxMessageLength = 300;

/** @throws QuorateError PROTOCOL_ERROR */
export function malformed(what: string): never {
  const isLong = what.length > maxMessageLength;
  throw new QuorateError('PROTOCOL_ERROR', isLong ? `${what.slice(0, maxMessageLength).toWellFormed()}…` : what);
}

/** @throws QuorateError MESSAGE_TOO_LARGE if the list exceeds the limit of the option */
export function checkCount(list: readonly unknown[], limit: number, what: string, option: string): void {
  if (list.length > limit) {
    throw new QuorateError('MESSAGE_TOO_LARGE', `too many ${what}: ${list.length}, the limit is ${limit}`, {
      hint: `Split them into several requests, or raise ${option}.`,
      details: { limit },
    });
  }
}

/** @throws QuorateError PROTOCOL_ERROR if the value is not an object */
export function objectOf(value: unknown, what: string): JsonObject {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) {
    malformed(`${what} must be an object`);
  }
  return value as JsonObject;
}

/** Clients send null for absent fields. */
export function isAbsent(value: unknown): value is null | undefined {
  return value === undefined || value === null;
}

/** Returns the items of an array; none if the field is absent. */
export function listOf(value: unknown, what: string): readonly unknown[] {
  if (isAbsent(value)) {
    return [];
  }
  return Array.isArray(value) ? value : malformed(`${what} must be an array`);
}

export function textOf(value: unknown, what: string): string {
  return typeof value === 'string' ? value : malformed(`${what} must be a string`);
}

export function flagOf(value: unknown, what: string, absent: boolean): boolean {
  if (isAbsent(value)) {
    return absent;
  }
  return typeof value === 'boolean' ? value : malformed(`${what} must be true or false`);
}

/** Validates a 32-bit integer, such as the ids chosen by clients. */
export function numberOf(value: unknown, what: string): number {
  const isNumber = typeof value === 'number' && Number.isInteger(value);
  return isNumber && value >= smallestId && value <= largestId ? value : malformed(`${what} must be an int32`);
}

/** Validates a non-negative 32-bit integer. */
export function countOf(value: unknown, what: string): number {
  const number = numberOf(value, what);
  return number >= 0 ? number : malformed(`${what} must not be negative`);
}

/** `replication_index`: a transaction id in decimal digits, or a number; 0 when it is absent. */
export function indexOf(value: unknown): number {
  if (isAbsent(value)) {
    return 0;
  }
  const index = typeof value === 'string' && /^\d{1,16}$/.test(value) ? Number(value) : value;
  return typeof index === 'number' && Number.isSafeInteger(index) && index >= 0
    ? index
    : malformed('replication_index must be a transaction id in decimal digits');
}

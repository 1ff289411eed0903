import { isUtf8 } from 'node:buffer';
import type { Socket } from 'node:net';
import type { WebSocket } from 'ws';
import { requestOf, valueCountOf } from '../../api/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { type Identity, type Peer, unauthenticatedTimeoutMs } from '../../node/interface.ts';
import { MessageBatch, Schedule, WebSocketFrames } from '../../runtime/interface.ts';
import { inSpan, type TraceHeaders } from '../../tracing/interface.ts';
import {
  type Decoded,
  type HeapHold,
  maxSmallJsonBytes,
  noHold,
  parseSmallJson,
} from '../decoding/decoded-requests.ts';
import { heapCosts } from '../decoding/request-limits.ts';
import { noteFailure } from '../grpc/rpc.ts';
import type { JsonObject } from '../http/http-messages.ts';
import { type HranaContext, hranaSpan } from './hrana-context.ts';
import { binaryMessage, type ClientMessage, type ConnectionRequest } from './request-decoder.ts';
import { RoundTrips } from './round-trips.ts';
import { SocketStreams } from './socket-streams.ts';
import type { SqlStore } from './sql-stream.ts';
import { wireError } from './wire-error.ts';

/** https://www.rfc-editor.org/rfc/rfc6455#section-7.4.1 */
const closeCodes = { unsupportedData: 1003, badText: 1007, policy: 1008, tooBig: 1009 } as const;

/** Milliseconds between pings. */
const pingIntervalMs = 30_000;

/**
 * How much a request counts towards the limit of unanswered ones while its stream waits for a slot. If such requests stopped the reading,
 * the commits that free the slots would not arrive.
 */
const waitingRequestWeight = 1 / 32;

/** Milliseconds after which a token is checked again, because it may have expired or been revoked. */
export const recheckIntervalMs = 5_000;

/** Maximum bytes from a client before authentication; the same as for the headers of an HTTP request. */
const maxHelloBytes = 16 * 1024;

/** Milliseconds that a client has to confirm the closing of its connection. */
const closeGraceMs = 1_000;

/** Number of maximum-size responses that may be queued for a client that does not read. */
const maxUnreadAnswers = 4;

/** Unsent bytes of a connection that do not count as unread. With TLS, no write ends at once, and tracking it takes a second one. */
const maxUntrackedBytes = 16 * 1024;

/** Bytes that a shared connection receives between two signs of life, while its pings wait behind a large request. */
const signOfLifeBytes = 64 * 1024;

/** How all known clients begin a request. It tells the id of one that is refused without being parsed. */
const requestHead = /^\s*\{\s*(?:"type"\s*:\s*"request"\s*,\s*)?"request_id"\s*:\s*(-?\d{1,10})\s*,/;
const requestHeadBytes = 128;

const frames = new WebSocketFrames();

interface ClientSocket {
  readonly client: WebSocket;
  /** The underlying socket of `client`. */
  readonly socket: Socket;
  /** Database of the streams that name none. */
  readonly database: string;
  /** Trace that all requests belong to; without one, each request starts its own. */
  readonly trace: TraceHeaders;
  /** Called when the client has authenticated. @throws QuorateError OVERLOADED if it must not stay */
  readonly onGreeted: (user: string) => void;
}

interface SocketMessage {
  readonly bytes: Buffer;
  readonly isBinary: boolean;
}

export interface ConnectionUsage {
  readonly streams: number;
  readonly cursors: number;
  readonly stored: SqlStore['usage'];
  /** Requests without a response so far. */
  readonly requests: number;
  /** Bytes of responses that the client has not read. */
  readonly unreadBytes: number;
}

/** One WebSocket connection of a client. Its streams are independent; requests of the same stream run in order. */
export class SocketConnection {
  readonly #context: HranaContext;
  readonly #client: WebSocket;
  readonly #socket: Socket;
  readonly #trace: TraceHeaders;
  readonly #streams: SocketStreams;
  readonly #onGreeted: (user: string) => void;
  #token: string | undefined;
  #identity: Identity | undefined;
  #hasGreeted = false;
  #checkedAtMs = 0;
  #running = 0;
  /** Whether a stream has named its database. */
  #isShared = false;
  readonly #unsent = new MessageBatch<string | Buffer>((messages) => this.#write(messages));
  /** The client as a reader; set when it first fails to read a response immediately. */
  #peer: Peer | undefined;
  /** Pings, and `end`: closes the connection of a client that does not authenticate, or does not confirm the closing. */
  readonly #schedule: Schedule;
  #unansweredPings = 0;
  /** A large message that waits for its turn, and those that have arrived with it. The connection reads no more meanwhile. */
  readonly #backlog: SocketMessage[] = [];

  constructor(context: HranaContext, { client, socket, database, trace, onGreeted }: ClientSocket) {
    this.#context = context;
    this.#client = client;
    this.#socket = socket;
    this.#trace = trace;
    this.#onGreeted = onGreeted;
    const roundTrips = new RoundTrips(client, context.node.runtime.timers);
    this.#streams = new SocketStreams(context, database, socket, {
      disconnect: () => client.terminate(),
      // Only `quorate/client` shares a connection, and it keeps its streams open.
      receiveSent: async () => (this.#isShared ? undefined : await roundTrips.next()),
    });
    client.on('message', (data, isBinary) => this.#receive({ bytes: data as Buffer, isBinary }));
    client.on('pong', () => {
      this.#unansweredPings = 0;
    });
    client.on('error', () => client.terminate());
    client.once('close', () => this.#onClose());
    this.#schedule = new Schedule(context.node.runtime.timers);
    this.#schedule.every(pingIntervalMs, () => this.#ping());
    const refuse = () => this.#disconnect(closeCodes.policy, 'no hello message received');
    this.#schedule.after(unauthenticatedTimeoutMs, refuse, 'end');
    this.#limitHello();
  }

  /** Undefined before the client has authenticated. */
  get user(): string | undefined {
    return this.#hasGreeted ? this.#identity?.user : undefined;
  }

  /** Usage of limited resources by this connection. */
  get usage(): ConnectionUsage {
    const { size: streams, cursorCount: cursors, stored } = this.#streams;
    return { streams, cursors, stored, requests: Math.ceil(this.#running), unreadBytes: this.#client.bufferedAmount };
  }

  /** Whether the client has left a ping unanswered until the next one. */
  get isSilent(): boolean {
    return this.#unansweredPings > 1;
  }

  /** Drops the connection without a word. */
  terminate(): void {
    this.#client.terminate();
  }

  /** Closes the connection and rolls back its transactions. */
  async close(code: number, reason: string): Promise<void> {
    this.#disconnect(code, reason);
    await this.#streams.closeAll();
  }

  #disconnect(code: number, reason: string): void {
    this.#client.close(code, reason);
    this.#schedule.after(closeGraceMs, () => this.#client.terminate(), 'end');
  }

  /** Limits the size of the first message: `client` itself would buffer a message up to the limit for authenticated clients. */
  #limitHello(): void {
    let receivedBytes = 0;
    const count = (chunk: Buffer) => {
      receivedBytes += chunk.length;
      if (this.user !== undefined) {
        this.#socket.off('data', count);
        this.#limitUnfinished(this.user);
      } else if (receivedBytes > maxHelloBytes) {
        this.#stopReading(closeCodes.tooBig, 'the first message must be hello');
      }
    };
    this.#socket.on('data', count);
  }

  /** Counts what `client` buffers of an incomplete message towards the limit of the user's unanswered requests. */
  #limitUnfinished(user: string): void {
    const unfinished = this.#context.received.begin(user);
    this.#client.on('message', unfinished.end);
    this.#client.once('close', unfinished.end);
    // Before the listener of `client`, which reports a message when it gets the last data of it.
    this.#socket.prependListener('data', (chunk: Buffer) => {
      try {
        unfinished.add(chunk.length);
      } catch {
        this.#stopReading(closeCodes.policy, 'this user has too many unanswered requests');
      }
    });
  }

  /** Closes the connection and reads no further data: each discarded piece would need memory until it is collected. */
  #stopReading(code: number, reason: string): void {
    this.#socket.removeAllListeners('data').pause();
    this.#disconnect(code, reason);
  }

  /**
   * A silent client without requests stays connected: it may be a frozen function, whose first query afterwards would fail. Its transactions
   * end by their own timeouts, and if its machine is gone, TCP notices that from the pings.
   */
  #ping(): void {
    this.#unansweredPings += 1;
    if (this.isSilent && this.#running > 0) {
      this.terminate();
    } else {
      this.#client.ping();
    }
  }

  #onClose(): void {
    this.#schedule[Symbol.dispose]();
    if (this.#peer !== undefined) {
      this.#context.unread.forget(this.#peer);
    }
    this.#streams.closeAll().catch(() => {});
  }

  #receive(message: SocketMessage): void {
    if (this.#backlog.length === 0 && !needsTurn(message)) {
      this.#handleMessage(message);
    } else if (this.#backlog.push(message) === 1) {
      this.#client.pause();
      this.#handleBacklog().catch((error: unknown) => this.#refuse(undefined, noteFailure(this.#context, error)));
    }
  }

  /** @throws QuorateError OVERLOADED */
  async #handleBacklog(): Promise<void> {
    const { received, decoded } = this.#context;
    const user = this.user ?? '';
    try {
      // The iterator also visits the messages that are added meanwhile.
      for (const message of this.#backlog) {
        if (needsTurn(message)) {
          // Not before the listener that counts incomplete messages has seen this one end.
          await Promise.resolve();
          const endReceived = received.reserve(user, message.bytes.length);
          await decoded.inTurn(user, () => {
            endReceived();
            this.#handleMessage(message);
          });
        } else {
          this.#handleMessage(message);
        }
      }
    } finally {
      this.#backlog.length = 0;
    }
    if (this.#running < this.#context.limits.hranaMaxConnectionRequests) {
      this.#resume();
    }
  }

  #handleMessage({ bytes, isBinary }: SocketMessage): void {
    if (this.#client.readyState !== this.#client.OPEN) {
      return;
    }
    const { hranaMaxRequestBytes: limitBytes } = this.#context.limits;
    if (bytes.length > limitBytes) {
      this.#refuseUnread(isBinary ? requestOf(bytes) : requestIdOf(bytes), oversizedError(limitBytes));
    } else if (isBinary) {
      this.#handleBinary(bytes);
    } else if (isUtf8(bytes)) {
      this.#handleText(bytes);
    } else {
      this.#disconnect(closeCodes.badText, 'the message is not UTF-8');
    }
  }

  /** Answers a request that is too large to be decoded. Without its id, only the close of the connection can tell the client. */
  #refuseUnread(requestId: number | undefined, error: QuorateError): void {
    if (this.user !== undefined && requestId !== undefined) {
      this.#sendError(requestId, this.#encode(error));
    } else {
      this.#disconnect(closeCodes.tooBig, noteFailure(this.#context, error).message);
    }
  }

  /** Only `quorate/client` sends these. */
  #handleBinary(message: Buffer): void {
    const requestId = requestOf(message);
    if (requestId === undefined) {
      this.#disconnect(closeCodes.unsupportedData, 'the binary message is no read');
      return;
    }
    let hold = noHold;
    try {
      hold = this.user === undefined ? noHold : this.#context.decoded.hold(this.user, readHeapBytes(message));
    } catch (error) {
      this.#sendError(requestId, this.#encode(error));
      return;
    }
    try {
      this.#handle(binaryMessage(message), message.length, hold);
    } catch (error) {
      this.#refuse({ type: 'request', request_id: requestId }, noteFailure(this.#context, error));
    } finally {
      hold.release();
    }
  }

  #handleText(bytes: Buffer): void {
    const decoded = this.#decode(bytes);
    if (decoded === undefined) {
      return;
    }
    try {
      this.#handle(this.#context.decoder.clientMessage(decoded.value), bytes.length, decoded.hold);
    } catch (error) {
      this.#refuse(decoded.value, noteFailure(this.#context, error));
    } finally {
      decoded.hold.release();
    }
  }

  /** Returns undefined for a message that it has refused. */
  #decode(bytes: Buffer): Decoded<unknown> | undefined {
    const { user } = this;
    try {
      return user === undefined
        ? { value: parseSmallJson(bytes, 'the message'), hold: noHold }
        : this.#context.decoded.json(bytes, 'the message', { user, limits: this.#context.jsonLimits });
    } catch (thrown) {
      const error = asQuorateError(thrown);
      if (error.code === 'PROTOCOL_ERROR') {
        this.#disconnect(closeCodes.badText, error.message);
      } else {
        this.#refuseUnread(requestIdOf(bytes), error);
      }
      return undefined;
    }
  }

  /** Answers an invalid request, so that the others of the connection go on. Closes the connection after what is no request. */
  #refuse(json: unknown, error: QuorateError): void {
    const { type, request_id: requestId } = (json ?? {}) as JsonObject;
    const isInvalid = error.code === 'PROTOCOL_ERROR' || error.code === 'MESSAGE_TOO_LARGE';
    if (isInvalid && this.#identity !== undefined && type === 'request' && Number.isSafeInteger(requestId)) {
      this.#sendError(requestId as number, JSON.stringify(wireError(error)));
    } else {
      this.#disconnect(closeCodes.policy, error.message.slice(0, 100));
    }
  }

  /** @throws QuorateError PROTOCOL_ERROR, OVERLOADED */
  #handle(message: ClientMessage, sizeBytes: number, hold: HeapHold): void {
    if (message.type === 'hello') {
      this.#greet(message.token);
      return;
    }
    if (this.#identity === undefined) {
      throw new QuorateError('PROTOCOL_ERROR', 'the first message must be hello');
    }
    const endReceived = this.#context.received.reserve(this.#identity.user, sizeBytes);
    const release = hold.extend();
    const { requestId, request } = message;
    const weight = this.#streams.mustWait(request) ? waitingRequestWeight : 1;
    this.#begin(weight);
    const respond = async () => {
      try {
        const response = await this.#answer(request, hold);
        this.#unsent.add(typeof response === 'string' ? okMessage(requestId, response) : response);
      } catch (error) {
        this.#sendError(requestId, this.#encode(error));
      } finally {
        release();
        endReceived();
        this.#end(weight);
      }
    };
    const name = spanName(request);
    void (name === undefined
      ? respond()
      : inSpan(() => hranaSpan(name, this.#streams.databaseOf(request), this.#trace), respond));
  }

  #sendError(requestId: number, encoded: string): void {
    this.#unsent.add(`{"type":"response_error","request_id":${requestId},"error":${encoded}}`);
  }

  /** Queues the request synchronously, before the next message is handled, which may refer to what this one opens. */
  #answer(request: ConnectionRequest, hold: HeapHold): string | Promise<string | Buffer> {
    if (request.type === 'open_stream' && request.database !== undefined) {
      this.#share();
    }
    if (this.#context.node.runtime.clock.monotonicMs() - this.#checkedAtMs > recheckIntervalMs) {
      this.#authenticate();
    }
    return this.#streams.run(request, this.#identity as Identity, hold);
  }

  /** Sends unsolicited pongs while data arrives. Otherwise the slow upload of one client would end the connection of all. */
  #share(): void {
    if (this.#isShared) {
      return;
    }
    this.#isShared = true;
    let receivedBytes = 0;
    this.#socket.on('data', (chunk: Buffer) => {
      receivedBytes += chunk.length;
      if (receivedBytes >= signOfLifeBytes && this.#client.bufferedAmount === 0) {
        receivedBytes = 0;
        this.#client.pong();
      }
    });
  }

  /** @throws QuorateError UNAUTHENTICATED, UNAVAILABLE */
  #authenticate(): Identity {
    const header = this.#token === undefined ? undefined : `Bearer ${this.#token}`;
    const origin = { address: this.#socket.remoteAddress, userAgent: 'WebSocket' };
    this.#identity = this.#context.node.authenticator.authenticate(header, undefined, origin);
    this.#checkedAtMs = this.#context.node.runtime.clock.monotonicMs();
    return this.#identity;
  }

  #greet(token: string | undefined): void {
    this.#token = token;
    try {
      const { user } = this.#authenticate();
      if (!this.#hasGreeted) {
        this.#onGreeted(user);
      }
      this.#hasGreeted = true;
      this.#schedule.cancel('end');
      this.#unsent.add(helloMessage(this.#context.limits));
    } catch (error) {
      this.#identity = undefined;
      this.#unsent.add(`{"type":"hello_error","error":${this.#encode(error)}}`);
      this.#unsent.flush();
      this.#disconnect(closeCodes.policy, 'authentication failed');
    }
  }

  #encode(error: unknown): string {
    return JSON.stringify(wireError(noteFailure(this.#context, error)));
  }

  /** Stops reading while too many requests are running. */
  #begin(weight: number): void {
    this.#running += weight;
    if (this.#running >= this.#context.limits.hranaMaxConnectionRequests) {
      this.#client.pause();
    }
  }

  #end(weight: number): void {
    this.#running -= weight;
    if (this.#running * 2 <= this.#context.limits.hranaMaxConnectionRequests) {
      this.#resume();
    }
  }

  #resume(): void {
    if (this.#client.isPaused && this.#backlog.length === 0) {
      this.#client.resume();
    }
  }

  #write(messages: readonly (string | Buffer)[]): void {
    if (this.#client.readyState !== this.#client.OPEN) {
      return;
    }
    const content = frames.encode(messages);
    // Not through `client`, which takes two buffers for each message: writing them costs more than everything else of a short read.
    this.#socket.write(content);
    if (this.#client.bufferedAmount > maxUntrackedBytes) {
      const { unread } = this.#context;
      this.#peer ??= unread.peerOf(this.#identity?.user ?? '', this.#socket);
      // Writes end in their order.
      this.#socket.write('', unread.trackResponse(this.#peer, content.length));
    }
    if (this.#client.bufferedAmount > maxUnreadAnswers * this.#context.limits.hranaMaxResponseBytes) {
      this.#client.terminate();
    }
  }
}

function requestIdOf(text: Buffer): number | undefined {
  const [, requestId] = requestHead.exec(text.toString('latin1', 0, requestHeadBytes)) ?? [];
  return requestId === undefined ? undefined : Number(requestId);
}

function oversizedError(limitBytes: number): QuorateError {
  return new QuorateError('MESSAGE_TOO_LARGE', `the message exceeds ${limitBytes} bytes`, {
    hint: 'Send less at once, or raise hrana-max-request-bytes. Blobs need a third more than their size.',
    details: { limitBytes },
  });
}

function needsTurn({ bytes }: SocketMessage): boolean {
  return bytes.length > maxSmallJsonBytes;
}

/** Bytes of the heap that a binary read takes at most when it is decoded. */
function readHeapBytes(message: Buffer): number {
  return message.length * heapCosts.character + valueCountOf(message) * heapCosts.buffer;
}

/** Tells a client the limits of its connection, and the extensions that it may use. */
function helloMessage(limits: HranaContext['limits']): string {
  const quorate = {
    max_request_bytes: limits.hranaMaxRequestBytes,
    binary_reads: true,
    long_writes: true,
    sharing: { max_streams: limits.hranaMaxConnectionStreams, max_requests: limits.hranaMaxConnectionRequests },
  };
  return JSON.stringify({ type: 'hello_ok', quorate });
}

function okMessage(requestId: number, response: string): string {
  return `{"type":"response_ok","request_id":${requestId},"response":${response}}`;
}

/** Only requests that run SQL get a span. */
function spanName(request: ConnectionRequest): string | undefined {
  switch (request.type) {
    case 'stream':
      return request.request.type;
    case 'read':
      return 'execute';
    case 'fetch_cursor':
      return request.type;
    default:
      return undefined;
  }
}

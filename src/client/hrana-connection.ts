import type { Socket } from 'node:net';
import { WebSocket } from 'ws';
import { type BinaryRead, decodeRows, encodeRead, type UndecodedRows } from '../api/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { isFastPathOn, MessageBatch, type Runtime, Schedule, WebSocketFrames } from '../runtime/interface.ts';
import { type StoredText, StoredTexts } from './stored-texts.ts';
import { unreachable } from './unreachable.ts';
import { AnswerLost, errorFromWire, type WireError } from './wire-error.ts';

export interface HranaConnectionOptions {
  /** HTTP address of a node. */
  readonly url: string;
  readonly database: string;
  readonly token: string;
  readonly connectTimeoutMs: number;
  readonly pingIntervalMs: number;
  readonly ca?: string | undefined;
  readonly runtime: Runtime;
  /** Ends the connection; its reason is a `QuorateError`. */
  readonly signal?: AbortSignal | undefined;
  /** Called once, when the connection is lost or closed. */
  readonly onClose: (reason: QuorateError) => void;
}

interface Waiting {
  readonly resolve: (response: never) => void;
  readonly reject: (error: Error) => void;
  /** Only of a binary read. */
  readonly text?: StoredText | undefined;
}

type ServerMessage =
  | {
      readonly type: 'hello_ok';
      readonly quorate?: {
        readonly max_request_bytes: number;
        readonly binary_reads?: boolean;
        readonly long_writes?: boolean;
      };
    }
  | { readonly type: 'hello_error'; readonly error: WireError }
  | { readonly type: 'response_ok'; readonly request_id: number; readonly response: never }
  | { readonly type: 'response_error'; readonly request_id: number; readonly error: WireError };

/** A read of one SQL text on a stream. */
export interface TextRead extends Omit<BinaryRead, 'requestId' | 'sqlId'> {
  readonly sql: string;
}

/** Bytes that a character of a string takes at most in UTF-8. */
const maxBytesPerUnit = 3;

function tooLarge(sizeBytes: number, maxBytes: number): QuorateError {
  return new QuorateError('MESSAGE_TOO_LARGE', `a request of ${sizeBytes} bytes exceeds the limit of ${maxBytes}`, {
    hint: 'Send less at once, or raise hrana-max-request-bytes. Blobs need a third more than their size.',
  });
}

/** A Hrana connection to one node over WebSocket. It does not reconnect. */
export class HranaConnection {
  readonly #options: HranaConnectionOptions;
  readonly #socket: WebSocket;
  /** The connection below the WebSocket. */
  #transport: Socket | undefined;
  readonly #unsent = new MessageBatch<string | Buffer>((messages) => this.#write(messages));
  readonly #frames: WebSocketFrames;
  readonly #waiting = new Map<number, Waiting>();
  readonly #texts = new StoredTexts((request) => this.request(request));
  #hasBinaryReads = false;
  /** Whether the node knows the requests `quorate_stop` and `quorate_progress`. */
  knowsLongWrites = false;
  readonly #greeted = Promise.withResolvers<void>();
  #nextId = 1;
  #closed: QuorateError | undefined;
  #isAlive = true;
  /** Limit of the node for a request. It closes the connection after a larger one. */
  #maxBytes = Number.POSITIVE_INFINITY;
  readonly #schedule: Schedule;

  private constructor(options: HranaConnectionOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
    this.#frames = new WebSocketFrames(options.runtime.random);
    const { url, database, ca, connectTimeoutMs } = options;
    const address = `${url.replace(/^http/, 'ws').replace(/\/$/, '')}/${database}`;
    this.#socket = new WebSocket(address, 'hrana3', {
      handshakeTimeout: connectTimeoutMs,
      perMessageDeflate: false,
      ...(ca !== undefined && { ca }),
    });
    this.#socket.on('upgrade', ({ socket }) => {
      this.#transport = socket;
    });
    this.#socket.on('open', () => this.#unsent.add(JSON.stringify({ type: 'hello', jwt: options.token })));
    this.#socket.on('message', (data, isBinary) => this.#read(data as Buffer, isBinary));
    this.#socket.on('pong', () => {
      this.#isAlive = true;
    });
    this.#socket.on('error', (error) => this.#end(unreachable(url, error)));
    this.#socket.on('close', (_code, reason) =>
      this.#end(unreachable(url, new Error(reason.toString() || 'the connection was closed'))),
    );
  }

  /** @throws QuorateError UNAVAILABLE, UNAUTHENTICATED */
  static async open(options: HranaConnectionOptions): Promise<HranaConnection> {
    const { connectTimeoutMs, url, signal } = options;
    signal?.throwIfAborted();
    const connection = new HranaConnection(options);
    signal?.addEventListener('abort', () => connection.#end(signal.reason), { signal: connection.#schedule.signal });
    connection.#schedule.after(connectTimeoutMs, () =>
      connection.#end(unreachable(url, new Error(`no answer within ${connectTimeoutMs} ms`))),
    );
    await connection.#greeted.promise;
    return connection;
  }

  get isOpen(): boolean {
    return this.#closed === undefined;
  }

  /**
   * Sends a request; answers may arrive in any order.
   * @throws AnswerLost if the connection breaks before the answer; QuorateError UNAVAILABLE if it was already closed,
   * MESSAGE_TOO_LARGE; otherwise the node's error
   */
  request<Response>(request: object): Promise<Response> {
    if (this.#closed !== undefined) {
      return Promise.reject(this.#closed);
    }
    const id = this.#newId();
    const message = JSON.stringify({ type: 'request', request_id: id, request });
    const mayBeTooLarge = message.length * maxBytesPerUnit > this.#maxBytes;
    return this.#send(id, message, mayBeTooLarge ? Buffer.byteLength(message) : 0);
  }

  /** The same for a read as a binary message; undefined if it must be sent as a request. */
  read(read: TextRead): Promise<UndecodedRows> | undefined {
    const text = this.#hasBinaryReads && this.isOpen ? this.#texts.find(read.sql) : undefined;
    if (text === undefined) {
      return undefined;
    }
    const requestId = this.#newId();
    const message = encodeRead({ ...read, requestId, sqlId: text.sqlId });
    return this.#send(requestId, message, message.length, text);
  }

  #newId(): number {
    const id = this.#nextId;
    this.#nextId = (this.#nextId % 0x7fff_ffff) + 1;
    return id;
  }

  #send<Response>(id: number, message: string | Buffer, sizeBytes: number, text?: StoredText): Promise<Response> {
    if (sizeBytes > this.#maxBytes) {
      return Promise.reject(tooLarge(sizeBytes, this.#maxBytes));
    }
    this.#unsent.add(message);
    return new Promise<Response>((resolve, reject) => {
      this.#waiting.set(id, { resolve: resolve as (response: never) => void, reject, text });
    });
  }

  close(): void {
    this.#end(new QuorateError('CANCELLED', 'the client was closed'));
  }

  /** Fails all pending requests because the node should no longer be waited for. */
  abandon(reason: string): void {
    this.#end(unreachable(this.#options.url, new Error(reason)));
  }

  #write(messages: readonly (string | Buffer)[]): void {
    if (this.#socket.readyState === WebSocket.OPEN) {
      // Not through the WebSocket, which takes several buffers for several messages.
      this.#transport?.write(this.#frames.encode(messages));
    }
  }

  #read(data: Buffer, isBinary: boolean): void {
    try {
      if (isBinary) {
        this.#receiveRows(decodeRows(data));
      } else {
        this.#receive(JSON.parse(data.toString()) as ServerMessage);
      }
    } catch (cause) {
      this.#end(new QuorateError('PROTOCOL_ERROR', 'the node sent an invalid Hrana message', { cause }));
    }
  }

  #receiveRows(answer: UndecodedRows): void {
    const { resolve, text } = this.#take(answer.requestId) ?? {};
    if (text === undefined) {
      throw new QuorateError('PROTOCOL_ERROR', 'a binary answer belongs to no read');
    }
    text.columns = answer.columns ?? text.columns;
    resolve?.({ ...answer, columns: text.columns } as never);
  }

  #receive(message: ServerMessage): void {
    switch (message.type) {
      case 'hello_ok':
        this.#maxBytes = message.quorate?.max_request_bytes ?? this.#maxBytes;
        this.#hasBinaryReads = message.quorate?.binary_reads === true && isFastPathOn('binary-reads');
        this.knowsLongWrites = message.quorate?.long_writes === true;
        this.#greeted.resolve();
        this.#schedule.cancel();
        this.#keepAlive();
        return;
      case 'hello_error':
        this.#end(errorFromWire(message.error));
        return;
      case 'response_ok':
        this.#take(message.request_id)?.resolve(message.response);
        return;
      case 'response_error':
        this.#take(message.request_id)?.reject(errorFromWire(message.error));
        return;
    }
  }

  #take(id: number): Waiting | undefined {
    const waiting = this.#waiting.get(id);
    this.#waiting.delete(id);
    return waiting;
  }

  #keepAlive(): void {
    const { pingIntervalMs, url } = this.#options;
    this.#schedule.every(pingIntervalMs, () => {
      if (!this.#isAlive) {
        this.#end(unreachable(url, new Error(`no answer to a ping within ${pingIntervalMs} ms`)));
        return;
      }
      this.#isAlive = false;
      this.#socket.ping();
    });
  }

  #end(reason: QuorateError): void {
    if (this.#closed !== undefined) {
      return;
    }
    this.#closed = reason;
    this.#schedule[Symbol.dispose]();
    this.#greeted.reject(reason);
    this.#greeted.promise.catch(() => {});
    this.#socket.terminate();
    for (const waiting of this.#waiting.values()) {
      waiting.reject(new AnswerLost(reason));
    }
    this.#waiting.clear();
    this.#options.onClose(reason);
  }
}

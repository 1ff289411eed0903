import { WebSocket } from 'ws';
import { QuorateError } from '../errors/interface.ts';
import { type Runtime, Schedule } from '../runtime/interface.ts';
import { unreachable } from './unreachable.ts';

/** Bytes of messages that wait for the application; beyond it, the client reads no more from the node. */
const maxWaitingBytes = 1024 * 1024;

/** Milliseconds between two reports of what the application has processed. */
const reportIntervalMs = 500;

/** Milliseconds that the node has to store the position of a consumer and close the connection. */
const endWaitMs = 3_000;

export interface ChangeConnectionOptions {
  /** HTTP address of a node. */
  readonly url: string;
  readonly database: string;
  readonly query: URLSearchParams;
  readonly token: string;
  /** Milliseconds until the stream must have begun, and until the node must have accepted the connection. */
  readonly timeoutMs: number;
  readonly connectTimeoutMs: number;
  readonly pingIntervalMs: number;
  readonly ca: string | undefined;
  readonly runtime: Runtime;
  /** Ends the connection; its reason is a `QuorateError`. */
  readonly signal: AbortSignal;
  /** Called when the node has not answered a ping. */
  readonly onSilence: () => void;
}

/** A change stream from one node over WebSocket. It does not reconnect. */
export class ChangeConnection {
  readonly #options: ChangeConnectionOptions;
  readonly #socket: WebSocket;
  readonly #schedule: Schedule;
  readonly #closed = Promise.withResolvers<void>();
  #waiting: Buffer[] = [];
  #waitingBytes = 0;
  /** Called when there is a message, or the connection has ended. */
  #wake = () => {};
  #failure: QuorateError | undefined;
  #processed: string | undefined;
  #isAlive = true;

  private constructor(options: ChangeConnectionOptions) {
    this.#options = options;
    const { url, database, query, token, connectTimeoutMs, ca, runtime } = options;
    this.#schedule = new Schedule(runtime.timers);
    const address = new URL(`/v1/changes/${database}?${query}`, url.replace(/^http/, 'ws'));
    this.#socket = new WebSocket(address, {
      headers: { authorization: `Bearer ${token}` },
      handshakeTimeout: connectTimeoutMs,
      perMessageDeflate: false,
      // A change has all columns of its row twice, and blobs in hexadecimal.
      maxPayload: 0,
      ...(ca !== undefined && { ca }),
    });
    this.#socket.on('message', (data: Buffer) => this.#receive(data));
    this.#socket.on('pong', () => {
      this.#isAlive = true;
    });
    this.#socket.on('error', (error) => this.#fail(unreachable(url, error)));
    this.#socket.on('close', () => this.#fail(unreachable(url, new Error('the connection was closed'))));
  }

  /** Resolves when the stream has begun. @throws QuorateError the node's error; UNAVAILABLE if it does not answer */
  static async open(options: ChangeConnectionOptions): Promise<ChangeConnection> {
    const { timeoutMs, url, pingIntervalMs, signal } = options;
    signal.throwIfAborted();
    const connection = new ChangeConnection(options);
    signal.addEventListener('abort', () => connection.#fail(signal.reason), { signal: connection.#schedule.signal });
    const late = () => connection.#fail(unreachable(url, new Error(`no answer within ${Math.round(timeoutMs)} ms`)));
    connection.#schedule.after(timeoutMs, late);
    await connection.#message();
    connection.#schedule.cancel();
    connection.#schedule.every(pingIntervalMs, () => connection.#ping());
    return connection;
  }

  /** Returns the messages that have arrived, waiting for at least one. @throws QuorateError as `open` does */
  async next(): Promise<readonly string[]> {
    await this.#message();
    const messages = this.#waiting;
    this.#waiting = [];
    this.#waitingBytes = 0;
    if (this.#socket.isPaused) {
      this.#isAlive = true;
      this.#socket.resume();
    }
    return messages.map(String);
  }

  /** Messages that arrived before an error come first. */
  async #message(): Promise<void> {
    if (this.#waiting.length === 0 && this.#failure === undefined) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
    if (this.#waiting.length === 0) {
      throw this.#failure;
    }
  }

  /** Reports how far a named consumer is. */
  processed(token: string): void {
    this.#processed = token;
    this.#schedule.within(reportIntervalMs, () => this.#report(), 'report');
  }

  #report(): void {
    if (this.#processed !== undefined) {
      this.#socket.send(JSON.stringify({ ack: this.#processed }), () => {});
      this.#processed = undefined;
    }
  }

  /** Closes the connection; that of a named consumer when its position is stored. */
  async end(hasPosition: boolean): Promise<void> {
    if (hasPosition && this.#failure === undefined) {
      this.#report();
      this.#socket.send('{"end":true}', () => {});
      this.#socket.removeAllListeners('message').resume();
      this.#schedule.after(endWaitMs, () => this.#closed.resolve());
      await this.#closed.promise;
    }
    this.#fail(new QuorateError('CANCELLED', 'the change stream was ended'));
  }

  #receive(data: Buffer): void {
    // Only errors begin like this.
    if (data.subarray(0, errorStart.length).equals(errorStart)) {
      const { error } = JSON.parse(data.toString()) as { error: Parameters<typeof QuorateError.deserialize>[0] };
      this.#fail(QuorateError.deserialize(error));
      return;
    }
    this.#waiting.push(data);
    this.#waitingBytes += data.length;
    if (this.#waitingBytes > maxWaitingBytes) {
      this.#socket.pause();
    }
    this.#wake();
  }

  #ping(): void {
    if (this.#socket.isPaused) {
      return;
    }
    if (!this.#isAlive) {
      const { url, pingIntervalMs, onSilence } = this.#options;
      onSilence();
      this.#fail(unreachable(url, new Error(`no answer to a ping within ${pingIntervalMs} ms`)));
      return;
    }
    this.#isAlive = false;
    this.#socket.ping();
  }

  #fail(reason: QuorateError): void {
    this.#failure ??= reason;
    this.#schedule[Symbol.dispose]();
    this.#socket.terminate();
    this.#closed.resolve();
    this.#wake();
  }
}

const errorStart = Buffer.from('{"error":');

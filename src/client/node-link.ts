import { setMaxListeners } from 'node:events';
import { stoppedBySignal, type UndecodedRows } from '../api/interface.ts';
import { asQuorateError, isQuorateError, QuorateError } from '../errors/interface.ts';
import { createBackoff, inTime, type Runtime } from '../runtime/interface.ts';
import { ChangeConnection } from './change-connection.ts';
import type { Credentials } from './credentials.ts';
import { HranaConnection, type TextRead } from './hrana-connection.ts';
import type { PrimaryProbe } from './primary-probe.ts';
import { StreamPool } from './stream-pool.ts';
import type { ClientLimits, NodeUse } from './types.ts';
import { unreachable } from './unreachable.ts';
import { AnswerLost } from './wire-error.ts';

export interface NodeLinkOptions {
  /** HTTP address. */
  readonly url: string;
  readonly database: string;
  readonly credentials: Credentials;
  readonly limits: ClientLimits;
  readonly ca: string | undefined;
  readonly runtime: Runtime;
  readonly probe: PrimaryProbe;
}

/** Weight of the latest answer in the moving average of latencies. */
const latencyWeight = 0.2;

interface Open {
  readonly connection: HranaConnection;
  readonly streams: StreamPool;
  readonly token: string;
}

function newAbandonment(): AbortController {
  const controller = new AbortController();
  // Each change stream listens.
  setMaxListeners(0, controller.signal);
  return controller;
}

/** How the requests of a stream wait for writes. */
export interface WriteWait {
  /** Whether a time limit starts again while the node reports that it works on a long transaction. Default false. */
  readonly outlastsLongWork?: boolean | undefined;
  /** Asks the node to stop the request. */
  readonly signal?: AbortSignal | undefined;
}

/** A stream, borrowed for one operation. */
export interface LinkedStream {
  /** Sends a Hrana request. @throws AnswerLost; otherwise the node's error */
  request<Response>(request: object, timeoutMs: number): Promise<Response>;
  /** Sends a read as a binary message; undefined if it must be sent as a request. @throws as `request` does */
  read(read: Omit<TextRead, 'streamId'>, timeoutMs: number): Promise<UndecodedRows> | undefined;
  /** Returns the stream to the pool, or closes it if it may be broken or hold an open transaction. Only the first call counts. */
  end(isClean: boolean): void;
}

/** One node: its connection, its latency, and whether it failed recently. */
export class NodeLink {
  readonly url: string;
  /** Set once the node has reported its view. */
  nodeId: string | undefined;
  /** Likewise; also undefined while the node does not know it. */
  databaseId: string | undefined;
  /** Whether no other node accepts what this replica refuses; see `NodeView`. */
  standsForPrimary = false;
  readonly #options: NodeLinkOptions;
  readonly #exclusion;
  /** Ends all connections to the node, also those that are being opened. Replaced after each use. */
  #abandonment = newAbandonment();
  #opening: Promise<Open> | undefined;
  #open: Open | undefined;
  #latencyMs: number | undefined;
  #excludedUntilMs = -Infinity;
  #closed = false;

  constructor(options: NodeLinkOptions) {
    const { limits, runtime } = options;
    this.url = options.url;
    this.#options = options;
    this.#exclusion = createBackoff(runtime.random, limits.exclusionInitialMs, limits.exclusionMaxMs);
  }

  get latencyMs(): number | undefined {
    return this.#latencyMs;
  }

  /** Whether the node failed recently, so that reads try others first. */
  get isExcluded(): boolean {
    return this.#options.runtime.clock.monotonicMs() < this.#excludedUntilMs;
  }

  /** Whether the node refuses the token or the login of this client. */
  get refusesClient(): boolean {
    return this.#options.credentials.areRefusedBy(this.url);
  }

  use(): NodeUse {
    const { url, nodeId, latencyMs, isExcluded } = this;
    const streams = this.#open?.streams;
    return {
      url,
      nodeId,
      latencyMs,
      isExcluded,
      isConnected: this.#open?.connection.isOpen === true,
      streams: streams?.inUse ?? 0,
      waiting: streams?.waiting ?? 0,
    };
  }

  /** Records an answer. */
  succeeded(latencyMs: number): void {
    this.#latencyMs ??= latencyMs;
    this.#latencyMs += latencyWeight * (latencyMs - this.#latencyMs);
    this.#excludedUntilMs = -Infinity;
    this.#exclusion.reset();
    this.#options.credentials.accepted(this.url);
  }

  /** Records that the node is unreachable or did not answer. */
  failed(): void {
    if (!this.isExcluded) {
      this.#excludedUntilMs = this.#options.runtime.clock.monotonicMs() + this.#exclusion.nextDelayMs();
    }
  }

  /**
   * @throws QuorateError UNAVAILABLE, UNAUTHENTICATED; OVERLOADED if no stream is free in time. Nothing has been started then.
   */
  async stream(timeoutMs: number, wait: WriteWait = {}): Promise<LinkedStream> {
    const open = await this.#connect();
    const stream = open.streams.takeFree() ?? (await this.#awaited(this.#take(open.streams, timeoutMs)));
    let hasEnded = false;
    return {
      request: (request, limitMs) => this.#request(open.connection, { ...request, stream_id: stream }, limitMs, wait),
      read: (read, limitMs) => {
        const answer = open.connection.read({ ...read, streamId: stream });
        return answer && this.#answer(answer, limitMs);
      },
      end: (isClean) => {
        if (!hasEnded) {
          hasEnded = true;
          if (isClean) {
            open.streams.give(stream);
          } else {
            open.streams.discard(stream);
          }
        }
      },
    };
  }

  /** Opens a change stream on a connection of its own. @throws QuorateError as `ChangeConnection.open` does */
  async changes(query: URLSearchParams, timeoutMs: number): Promise<ChangeConnection> {
    const { url, database, credentials, limits, ca, runtime } = this.#options;
    const { signal } = this.#abandonment;
    const token = await credentials.tokenFor(url);
    const { pingIntervalMs, connectTimeoutMs } = limits;
    const onSilence = () => this.failed();
    const times = { timeoutMs, connectTimeoutMs, pingIntervalMs };
    const options = { url, database, query, token, ...times, ca, runtime, signal, onSilence };
    return await this.#awaited(ChangeConnection.open(options)).catch((error: unknown) => {
      this.noteRefusal(error, token);
      throw error;
    });
  }

  /** Tells the probe that the client waits for this node. */
  async #awaited<T>(answer: Promise<T>): Promise<T> {
    const { probe } = this.#options;
    const wait = probe.begin(this.url);
    try {
      return await answer;
    } finally {
      probe.end(wait);
    }
  }

  async #take(streams: StreamPool, timeoutMs: number): Promise<number> {
    const taking = streams.take();
    const late = () => {
      // A stream that becomes free too late goes to the next operation.
      taking.then((stream) => streams.give(stream)).catch(() => {});
      return new QuorateError('OVERLOADED', `no stream to ${this.url} became free within ${Math.round(timeoutMs)} ms`);
    };
    try {
      return await inTime(this.#options.runtime.timers, timeoutMs, taking, late);
    } catch (thrown) {
      throw thrown instanceof AnswerLost ? thrown.reason : thrown;
    }
  }

  #request<Response>(
    connection: HranaConnection,
    request: { readonly stream_id: number },
    timeoutMs: number,
    { outlastsLongWork = false, signal }: WriteWait,
  ): Promise<Response> {
    const {
      limits,
      runtime: { timers },
    } = this.#options;
    const { stream_id } = request;
    const answer = connection.request<Response>(request);
    if (!connection.knowsLongWrites) {
      return this.#answer(answer, timeoutMs);
    }
    const isWorking = async () => {
      const progress = connection.request<{ readonly is_working: boolean }>({ type: 'quorate_progress', stream_id });
      return (
        await inTime(timers, limits.connectTimeoutMs, progress, () => unreachable(this.url, new Error('no answer')))
      ).is_working;
    };
    const stop = () => void connection.request({ type: 'quorate_stop', stream_id }).catch(() => {});
    const limited = this.#answer(answer, timeoutMs, outlastsLongWork ? isWorking : undefined);
    return signal === undefined ? limited : stoppedBySignal(limited, { signal, timers, stop });
  }

  /** @param isWorking asked at the time limit whether to wait as long again */
  async #answer<Response>(
    answer: Promise<Response>,
    timeoutMs: number,
    isWorking?: () => Promise<boolean>,
  ): Promise<Response> {
    const { runtime, probe } = this.#options;
    const wait = probe.begin(this.url);
    try {
      const response = await this.#inTime(answer, timeoutMs, isWorking);
      this.succeeded(runtime.clock.monotonicMs() - wait.sinceMs);
      return response;
    } finally {
      probe.end(wait);
    }
  }

  async #inTime<Response>(
    answer: Promise<Response>,
    timeoutMs: number,
    isWorking?: () => Promise<boolean>,
  ): Promise<Response> {
    let isLate = false;
    const late = () => {
      isLate = true;
      const message = `${this.url} did not answer within ${Math.round(timeoutMs)} ms`;
      return new AnswerLost(new QuorateError('UNAVAILABLE', message));
    };
    for (; ; isLate = false) {
      try {
        return await inTime(this.#options.runtime.timers, timeoutMs, answer, late);
      } catch (error) {
        if (!isLate || isWorking === undefined) {
          throw error;
        }
        // The answer can arrive while the node is being asked.
        const hasAnswered = () => true;
        if (!(await Promise.race([answer.then(hasAnswered, hasAnswered), isWorking().catch(() => false)]))) {
          throw error;
        }
      }
    }
  }

  async #connect(): Promise<Open> {
    if (this.#open?.connection.isOpen) {
      return this.#open;
    }
    this.#opening ??= this.#awaited(this.#dial()).finally(() => {
      this.#opening = undefined;
    });
    return await this.#opening;
  }

  async #dial(): Promise<Open> {
    if (this.#closed) {
      throw new QuorateError('CANCELLED', 'the client was closed');
    }
    const { url, database, credentials, limits, ca, runtime } = this.#options;
    const { connectTimeoutMs, pingIntervalMs, maxStreams, maxOperations } = limits;
    const { signal } = this.#abandonment;
    const token = await credentials.tokenFor(url);
    let open: Open | undefined;
    const onClose = (reason: QuorateError) => {
      open?.streams.close(reason);
      this.#open = this.#open === open ? undefined : this.#open;
    };
    const options = { url, database, token, ca, runtime, connectTimeoutMs, pingIntervalMs, signal, onClose };
    const connection = await HranaConnection.open(options).catch((error: unknown) => {
      this.noteRefusal(error, token);
      throw error;
    });
    open = { connection, token, streams: new StreamPool(connection, maxStreams, maxOperations) };
    this.#open = open;
    if (this.#closed) {
      connection.close();
    }
    return open;
  }

  /** Drops a rejected token together with the connection that uses it. */
  noteRefusal(error: unknown, token = this.#open?.token): void {
    if (isQuorateError(error) && error.code === 'UNAUTHENTICATED' && token !== undefined) {
      this.#options.credentials.refused(this.url, token);
      this.#open?.connection.abandon(asQuorateError(error).message);
    }
  }

  /** Closes all connections; pending requests fail, and change streams continue on another node. */
  abandon(reason: string): void {
    const ending = this.#abandonment;
    this.#abandonment = newAbandonment();
    ending.abort(unreachable(this.url, new Error(reason)));
  }

  close(): void {
    this.#closed = true;
    this.#open?.connection.close();
  }
}

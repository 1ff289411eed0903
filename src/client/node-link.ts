import { setMaxListeners } from 'node:events';
import { stoppedBySignal, type UndecodedRows } from '../api/interface.ts';
import { isQuorateError, QuorateError } from '../errors/interface.ts';
import { createBackoff, inTime, type Runtime } from '../runtime/interface.ts';
import { ChangeConnection } from './change-connection.ts';
import type { Stream } from './connection-streams.ts';
import type { TextRead } from './hrana-connection.ts';
import type { PrimaryProbe } from './primary-probe.ts';
import type { NodeHold, SharedNodes } from './shared-nodes.ts';
import { StreamPool } from './stream-pool.ts';
import { type NodeView, nodeViewOf } from './topology.ts';
import type { ClientLimits, NodeUse } from './types.ts';
import { unreachable } from './unreachable.ts';
import { AnswerLost } from './wire-error.ts';

export interface NodeLinkOptions {
  /** HTTP address. */
  readonly url: string;
  readonly database: string;
  readonly shared: SharedNodes;
  readonly limits: ClientLimits;
  readonly ca: string | undefined;
  readonly runtime: Runtime;
  readonly probe: PrimaryProbe;
}

/** Weight of the latest answer in the moving average of latencies. */
const latencyWeight = 0.2;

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
  /** Whether its connection has so many unanswered requests that further ones should wait. */
  isCrowded(): boolean;
  /** Returns the stream to the pool, or closes it if it may be broken or hold an open transaction. Only the first call counts. */
  end(isClean: boolean): void;
}

/** One node as one client sees it: its streams there, its latency, and whether it failed recently. */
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
  readonly #hold: NodeHold;
  readonly #streams: StreamPool;
  /** Ends all change streams from the node, also those that are being opened. Replaced after each use. */
  #abandonment = newAbandonment();
  /** The token of the connection that was used last. */
  #token: string | undefined;
  #latencyMs: number | undefined;
  #excludedUntilMs = -Infinity;
  #closed = false;

  constructor(options: NodeLinkOptions) {
    const { limits, runtime } = options;
    this.url = options.url;
    this.#options = options;
    this.#hold = options.shared.hold(options.url);
    this.#streams = new StreamPool(this.#hold.connections, options.database, limits);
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
    return this.#options.shared.credentials.areRefusedBy(this.url);
  }

  use(): NodeUse {
    const { url, nodeId, latencyMs, isExcluded } = this;
    return {
      url,
      nodeId,
      latencyMs,
      isExcluded,
      isConnected: this.#hold.connections.isConnected(this.#streams),
      streams: this.#streams.inUse,
      waiting: this.#streams.waiting,
    };
  }

  /** Asks the node for its view of the database. @throws QuorateError UNAVAILABLE, PROTOCOL_ERROR; otherwise the node's error */
  async poll(): Promise<NodeView> {
    const { credentials } = this.#options.shared;
    const token = await credentials.tokenFor(this.url);
    try {
      return await this.#pollWith(token);
    } catch (error) {
      // The token may come from the login of another client, long ago.
      if (credentials.canLogIn && isQuorateError(error) && error.code === 'UNAUTHENTICATED') {
        return await this.#pollWith(await credentials.tokenFor(this.url));
      }
      throw error;
    }
  }

  async #pollWith(token: string): Promise<NodeView> {
    const { database, runtime } = this.#options;
    this.#requireOpen();
    const startMs = runtime.clock.monotonicMs();
    try {
      const view = nodeViewOf(await this.#hold.connections.poll(database, token));
      this.succeeded(runtime.clock.monotonicMs() - startMs);
      return view;
    } catch (error) {
      this.noteRefusal(error, token);
      throw error;
    }
  }

  /** Records an answer. */
  succeeded(latencyMs: number): void {
    this.#latencyMs ??= latencyMs;
    this.#latencyMs += latencyWeight * (latencyMs - this.#latencyMs);
    this.#excludedUntilMs = -Infinity;
    this.#exclusion.reset();
    this.#options.shared.credentials.accepted(this.url);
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
    this.#requireOpen();
    const stream = this.#streams.takeFree() ?? (await this.#awaited(this.#take(timeoutMs)));
    const { connection, token } = stream.home;
    this.#token = token;
    if (stream.opening !== undefined) {
      await this.#awaited(this.#awaitOpening(stream, stream.opening, timeoutMs));
    }
    let hasEnded = false;
    return {
      request: (request, limitMs) => this.#request(stream, request, limitMs, wait),
      read: (read, limitMs) => {
        const answer = stream.failure === undefined ? connection.read({ ...read, streamId: stream.id }) : undefined;
        return answer && this.#answer(stream, answer, limitMs);
      },
      isCrowded: () => stream.home.isCrowded,
      end: (isClean) => {
        if (!hasEnded) {
          hasEnded = true;
          this.#streams.give(stream, { isClean });
        }
      },
    };
  }

  #requireOpen(): void {
    if (this.#closed) {
      throw new QuorateError('CANCELLED', 'the client was closed');
    }
  }

  /** Opens a change stream on a connection of its own. @throws QuorateError as `ChangeConnection.open` does */
  async changes(query: URLSearchParams, timeoutMs: number): Promise<ChangeConnection> {
    const { url, database, shared, limits, ca, runtime } = this.#options;
    const { signal } = this.#abandonment;
    const token = await shared.credentials.tokenFor(url);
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

  #take(timeoutMs: number): Promise<Stream> {
    const taking = this.#streams.take();
    const late = () => {
      // A stream that becomes free too late goes to the next operation.
      taking.then((stream) => this.#streams.give(stream, { isClean: true })).catch(() => {});
      return this.#hold.connections.isConnecting(this.#streams)
        ? this.#silence(timeoutMs)
        : new QuorateError('OVERLOADED', `no stream to ${this.url} became free within ${Math.round(timeoutMs)} ms`);
    };
    return inTime(this.#options.runtime.timers, timeoutMs, taking, late);
  }

  /** Gives the stream back if it does not open. */
  async #awaitOpening(stream: Stream, opening: Promise<void>, timeoutMs: number): Promise<void> {
    await inTime(this.#options.runtime.timers, timeoutMs, opening, () => this.#silence(timeoutMs)).catch(
      (error: QuorateError) => {
        stream.failure ??= error;
      },
    );
    if (stream.failure !== undefined) {
      this.#streams.give(stream, { isClean: false });
      throw stream.failure;
    }
  }

  #silence(timeoutMs: number): QuorateError {
    return unreachable(this.url, new Error(`no answer within ${Math.round(timeoutMs)} ms`));
  }

  #request<Response>(
    stream: Stream,
    request: object,
    timeoutMs: number,
    { outlastsLongWork = false, signal }: WriteWait,
  ): Promise<Response> {
    if (stream.failure !== undefined) {
      return Promise.reject(stream.failure);
    }
    const {
      limits,
      runtime: { timers },
    } = this.#options;
    const { connection } = stream.home;
    const { id: stream_id } = stream;
    const answer = connection.request<Response>({ ...request, stream_id });
    if (!connection.knowsLongWrites) {
      return this.#answer(stream, answer, timeoutMs);
    }
    const isWorking = async () => {
      const progress = connection.request<{ readonly is_working: boolean }>({ type: 'quorate_progress', stream_id });
      return (
        await inTime(timers, limits.connectTimeoutMs, progress, () => unreachable(this.url, new Error('no answer')))
      ).is_working;
    };
    const stop = () => void connection.request({ type: 'quorate_stop', stream_id }).catch(() => {});
    const limited = this.#answer(stream, answer, timeoutMs, outlastsLongWork ? isWorking : undefined);
    return signal === undefined ? limited : stoppedBySignal(limited, { signal, timers, stop });
  }

  /** @param isWorking asked at the time limit whether to wait as long again */
  async #answer<Response>(
    stream: Stream,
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
    } catch (error) {
      if (error instanceof AnswerLost) {
        stream.isAbandoned = true;
      }
      // The request was sent before the node refused to open its stream.
      throw isQuorateError(error) && error.code === 'STREAM_NOT_OPEN' ? (stream.failure ?? error) : error;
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

  /** Drops a rejected token together with the connections that use it. */
  noteRefusal(error: unknown, token = this.#token): void {
    this.#hold.connections.noteRefusal(error, token);
  }

  /** Stops waiting for the node: pending requests of this client fail, and its change streams continue on another node. */
  abandon(reason: string): void {
    const error = unreachable(this.url, new Error(reason));
    const ending = this.#abandonment;
    this.#abandonment = newAbandonment();
    this.#streams.abandon(error);
    ending.abort(error);
  }

  close(): void {
    this.#closed = true;
    this.#streams.abandon(new QuorateError('CANCELLED', 'the client was closed'));
    this.#hold[Symbol.dispose]();
  }
}

import { asQuorateError, isQuorateError, type QuorateError } from '../errors/interface.ts';
import type { Runtime } from '../runtime/interface.ts';
import { type Borrower, ConnectionStreams, type Stream } from './connection-streams.ts';
import type { Credentials } from './credentials.ts';
import { HranaConnection } from './hrana-connection.ts';
import { PollConnections } from './poll-connections.ts';
import type { ClientLimits } from './types.ts';

/** The limits that belong to a connection instead of a client. */
export type ConnectionLimits = Pick<ClientLimits, 'connectTimeoutMs' | 'pingIntervalMs' | 'idleTimeoutMs'>;

export interface NodeConnectionsOptions {
  /** HTTP address. */
  readonly url: string;
  readonly credentials: Credentials;
  readonly limits: ConnectionLimits;
  readonly ca: string | undefined;
  readonly runtime: Runtime;
}

/** A WebSocket that is being opened. */
interface Dial {
  /** The client whose database is in the address. */
  readonly opener: Borrower;
  readonly waiting: Set<Borrower>;
  readonly stop: AbortController;
}

/**
 * The connections to one node, for all clients with the same identity. They use one WebSocket, and more only while that one is full.
 * If the node is of an earlier version, each client has its own.
 */
export class NodeConnections {
  readonly #options: NodeConnectionsOptions;
  readonly #polls: PollConnections;
  /** The oldest is first and is preferred, so that the others become idle. */
  readonly #connections = new Set<ConnectionStreams>();
  readonly #dials = new Map<Borrower, Dial>();
  /** Whether the latest connection can serve several databases. */
  #canShare = true;
  #streamsPerConnection = Number.POSITIVE_INFINITY;

  constructor(options: NodeConnectionsOptions) {
    this.#options = options;
    this.#polls = new PollConnections(options.url, options.limits.idleTimeoutMs, options.runtime.timers);
  }

  /** How many streams the node allows on one connection; infinite if it has not told. */
  get streamsPerConnection(): number {
    return this.#streamsPerConnection;
  }

  /** Returns what the node reports about the nodes of a database. @throws QuorateError as `requestJson` does */
  async poll(database: string, token: string): Promise<unknown> {
    const { url, limits, ca } = this.#options;
    const address = new URL(`/v1/cluster/${database}`, url);
    return await this.#polls.request({ url: address, token, timeoutMs: limits.connectTimeoutMs, ca });
  }

  /** Returns a stream to the database of a client; undefined if that needs another connection. */
  take(borrower: Borrower): Stream | undefined {
    for (const connection of this.#connections) {
      const stream = connection.take(borrower);
      if (stream !== undefined) {
        return stream;
      }
    }
    return undefined;
  }

  isConnected(borrower: Borrower): boolean {
    return [...this.#connections].some((connection) => connection.isUsedBy(borrower));
  }

  isConnecting(borrower: Borrower): boolean {
    return this.#dials.has(borrower);
  }

  /** Opens another connection, unless one is being opened that the client can use, and tells the client the outcome. */
  connect(borrower: Borrower): void {
    if (this.#dials.has(borrower)) {
      return;
    }
    const [running] = this.#canShare ? this.#dials.values() : [];
    const dial = running ?? { opener: borrower, waiting: new Set(), stop: new AbortController() };
    dial.waiting.add(borrower);
    this.#dials.set(borrower, dial);
    if (running === undefined) {
      void this.#dial(dial);
    }
  }

  async #dial(dial: Dial): Promise<void> {
    const failure = await this.#open(dial).catch(asQuorateError);
    for (const borrower of dial.waiting) {
      this.#dials.delete(borrower);
    }
    for (const borrower of dial.waiting) {
      if (failure === undefined) {
        borrower.onConnected();
      } else {
        borrower.onConnectFailed(failure);
      }
    }
  }

  async #open({ opener, waiting, stop: { signal } }: Dial): Promise<void> {
    const { url, credentials, limits, ca, runtime } = this.#options;
    const token = await credentials.tokenFor(url);
    let streams: ConnectionStreams | undefined;
    const onClose = (reason: QuorateError) => {
      if (streams !== undefined) {
        this.#connections.delete(streams);
        streams.onClose(reason);
      }
    };
    const options = { url, database: opener.database, token, ca, runtime, ...limits, signal, onClose };
    const connection = await HranaConnection.open(options).catch((error: unknown) => {
      this.noteRefusal(error, token);
      throw error;
    });
    this.#canShare = connection.sharing !== undefined;
    const borrowers = [...waiting].filter((borrower) => this.#canShare || borrower === opener);
    if (borrowers.length === 0 || !connection.isOpen) {
      connection.close();
      return;
    }
    streams = new ConnectionStreams({ connection, token, borrowers, runtime, idleTimeoutMs: limits.idleTimeoutMs });
    this.#streamsPerConnection = streams.capacity;
    this.#connections.add(streams);
  }

  /** Drops a rejected token. The connections that use it get no further operations. */
  noteRefusal(error: unknown, token: string | undefined): void {
    if (isQuorateError(error) && error.code === 'UNAUTHENTICATED' && token !== undefined) {
      this.#options.credentials.refused(this.#options.url, token);
      for (const connection of this.#connections) {
        if (connection.token === token) {
          connection.retire();
        }
      }
    }
  }

  /** Ends all that one client has on the node, as the loss of its connection would. Other clients notice nothing. */
  leave(borrower: Borrower, reason: QuorateError): void {
    const dial = this.#dials.get(borrower);
    this.#dials.delete(borrower);
    dial?.waiting.delete(borrower);
    if (dial?.waiting.size === 0) {
      dial.stop.abort(reason);
    }
    for (const connection of this.#connections) {
      connection.leave(borrower, reason);
    }
  }

  /** Closes the connections for polls, each when its poll has ended. The WebSockets have ended when their last client left. */
  close(): void {
    this.#polls.close();
  }
}

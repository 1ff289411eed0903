import type { QuorateError } from '../errors/interface.ts';
import { type Runtime, Schedule } from '../runtime/interface.ts';
import type { HranaConnection } from './hrana-connection.ts';
import { reasonOf } from './wire-error.ts';

/** A client, as the connections to one node see it. */
export interface Borrower {
  readonly database: string;
  /** Called when a connection that the client has waited for is open. */
  onConnected(): void;
  onConnectFailed(reason: QuorateError): void;
  /** Called for each borrowed stream that is lost. It must not be given back. */
  onLost(reason: QuorateError): void;
}

/** A Hrana stream to the database of one client. It runs its requests in order, so each operation borrows one. */
export interface Stream {
  readonly id: number;
  readonly borrower: Borrower;
  readonly home: ConnectionStreams;
  /** Resolves when the node has answered `open_stream`; undefined once requests need not wait for that. */
  opening: Promise<void> | undefined;
  /** Why the stream takes no requests: the node has refused to open it, or it was lost. */
  failure: QuorateError | undefined;
  /** Whether the client has stopped waiting for an answer. The node should then drop or interrupt the request. */
  isAbandoned?: true;
}

export interface ConnectionStreamsOptions {
  readonly connection: HranaConnection;
  readonly token: string;
  /** The clients for which the connection was opened. */
  readonly borrowers: readonly Borrower[];
  readonly idleTimeoutMs: number;
  readonly runtime: Runtime;
}

/** Share of the node's limit of unanswered requests from which new operations avoid a connection. At the limit, the node reads no more. */
const crowdedShare = 0.75;

/** Lends the streams of one connection to clients, and closes the connection when nobody needs it. */
export class ConnectionStreams {
  readonly connection: HranaConnection;
  readonly token: string;
  /** Maximum number of open streams. */
  readonly capacity: number;
  readonly #crowdedRequests: number;
  readonly #borrowers: Set<Borrower>;
  readonly #free = new Map<Borrower, Stream[]>();
  readonly #borrowed = new Set<Stream>();
  readonly #schedule: Schedule;
  #openCount = 0;
  #lastId = 0;
  #wasUsed = false;
  #isRetired = false;

  constructor({ connection, token, borrowers, idleTimeoutMs, runtime }: ConnectionStreamsOptions) {
    const { maxStreams = Infinity, maxRequests = Infinity } = connection.sharing ?? {};
    this.connection = connection;
    this.token = token;
    this.#crowdedRequests = Math.ceil(maxRequests * crowdedShare);
    this.capacity = Math.min(maxStreams, this.#crowdedRequests);
    this.#borrowers = new Set(borrowers);
    this.#schedule = new Schedule(runtime.timers);
    this.#schedule.every(idleTimeoutMs, () => this.#closeIfIdle());
  }

  isUsedBy(borrower: Borrower): boolean {
    return this.#borrowers.has(borrower);
  }

  /** Lends a stream; undefined if the client needs another connection. */
  take(borrower: Borrower): Stream | undefined {
    if (this.#isRetired || this.#isCrowdedFor(borrower)) {
      return undefined;
    }
    const stream = this.#free.get(borrower)?.pop() ?? this.#open(borrower);
    if (stream !== undefined) {
      this.#borrowed.add(stream);
    }
    return stream;
  }

  /** Whether the node would soon stop reading the connection, if more requests were sent. */
  get isCrowded(): boolean {
    return this.connection.unansweredCount >= this.#crowdedRequests;
  }

  /** A client that is alone on a connection gets no other one, so that the node can still slow it down. */
  #isCrowdedFor(borrower: Borrower): boolean {
    return this.isCrowded && (this.#borrowers.size > 1 || !this.isUsedBy(borrower));
  }

  /**
   * A new stream waits for the node, so that no write is sent to a node that has become silent. One that replaces a free stream does not:
   * clients that take turns would pay a round trip for each request.
   */
  #open(borrower: Borrower): Stream | undefined {
    const isShared = this.connection.sharing !== undefined;
    if (this.#borrowed.size >= this.capacity || !(isShared || this.isUsedBy(borrower))) {
      return undefined;
    }
    const isReplacement = this.#openCount >= this.capacity;
    if (isReplacement) {
      this.#evictFree();
    }
    this.#borrowers.add(borrower);
    this.#openCount += 1;
    this.#lastId += 1;
    const stream: Stream = { id: this.#lastId, borrower, home: this, opening: undefined, failure: undefined };
    const quorate = isShared ? { database: borrower.database } : undefined;
    const opening = this.connection.request({ type: 'open_stream', stream_id: stream.id, quorate }).then(
      () => {
        stream.opening = undefined;
      },
      (error: unknown) => {
        stream.failure ??= reasonOf(error);
      },
    );
    stream.opening = isReplacement ? undefined : opening;
    return stream;
  }

  /** Closes a free stream of the client that has had some for the longest time. */
  #evictFree(): void {
    for (const [borrower, streams] of this.#free) {
      const stream = streams.pop();
      if (stream !== undefined) {
        this.#close(stream);
        return;
      }
      this.#free.delete(borrower);
    }
  }

  /**
   * Takes a stream back, and closes it unless it is clean; the node then rolls back its uncommitted work. Returns false if the stream
   * was lost before.
   */
  give(stream: Stream, { isClean }: { readonly isClean: boolean }): boolean {
    if (!this.#borrowed.delete(stream)) {
      return false;
    }
    this.#wasUsed = true;
    const free = this.#free.get(stream.borrower);
    if (!isClean || stream.failure !== undefined) {
      this.#close(stream, stream.isAbandoned && { at_once: true });
    } else if (free === undefined) {
      this.#free.set(stream.borrower, [stream]);
    } else {
      free.push(stream);
    }
    this.#closeIfRetired();
    return true;
  }

  #close({ id }: Stream, quorate?: { readonly at_once: true }): void {
    this.#openCount -= 1;
    this.connection.request({ type: 'close_stream', stream_id: id, quorate }).catch(() => {});
  }

  /** Closes the streams of a client at once, and fails their unanswered requests. */
  leave(borrower: Borrower, reason: QuorateError): void {
    if (!this.#borrowers.delete(borrower)) {
      return;
    }
    if (this.#borrowers.size === 0) {
      this.connection.close(reason);
      return;
    }
    const borrowed = [...this.#borrowed].filter((stream) => stream.borrower === borrower);
    this.connection.failRequests(new Set(borrowed.map(({ id }) => id)), reason);
    for (const stream of [...borrowed, ...(this.#free.get(borrower) ?? [])]) {
      this.#close(stream, { at_once: true });
    }
    this.#free.delete(borrower);
    this.#lose(borrowed, reason);
    this.#closeIfRetired();
  }

  /** Lends no more streams, and closes the connection when all are back. */
  retire(): void {
    this.#isRetired = true;
    this.#closeIfRetired();
  }

  #closeIfRetired(): void {
    if (this.#isRetired && this.#borrowed.size === 0) {
      this.connection.close();
    }
  }

  #closeIfIdle(): void {
    if (!this.#wasUsed && this.#borrowed.size === 0) {
      this.connection.close();
    }
    this.#wasUsed = false;
  }

  /** Must be called when the connection has ended. */
  onClose(reason: QuorateError): void {
    this.#schedule[Symbol.dispose]();
    this.#lose([...this.#borrowed], reason);
  }

  #lose(streams: readonly Stream[], reason: QuorateError): void {
    for (const stream of streams) {
      this.#borrowed.delete(stream);
      stream.failure = reason;
      stream.borrower.onLost(reason);
    }
  }
}

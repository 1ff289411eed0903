import type { QuorateError } from '../errors/interface.ts';
import { BoundedQueue } from '../runtime/interface.ts';
import type { Borrower, Stream } from './connection-streams.ts';
import type { NodeConnections } from './node-connections.ts';
import type { ClientLimits } from './types.ts';

interface Waiter {
  readonly resolve: (stream: Stream) => void;
  readonly reject: (error: QuorateError) => void;
}

/** The streams that one client borrows on one node, and its operations that wait for one. */
export class StreamPool implements Borrower {
  readonly database: string;
  readonly #node: NodeConnections;
  readonly #maxStreams: number;
  readonly #waiting: BoundedQueue<Waiter>;
  #inUse = 0;

  constructor(node: NodeConnections, database: string, { maxStreams, maxOperations }: ClientLimits) {
    this.database = database;
    this.#node = node;
    this.#maxStreams = maxStreams;
    this.#waiting = new BoundedQueue("the client's queue for a free stream", maxOperations);
  }

  get inUse(): number {
    return this.#inUse;
  }

  get waiting(): number {
    return this.#waiting.size;
  }

  /** One client never needs more than one connection's worth of streams. */
  get #isAtLimit(): boolean {
    return this.#inUse >= Math.min(this.#maxStreams, this.#node.streamsPerConnection);
  }

  /** Takes a stream, if that needs no waiting. */
  takeFree(): Stream | undefined {
    return this.#waiting.size > 0 || this.#isAtLimit ? undefined : this.#borrow();
  }

  /** @throws QuorateError OVERLOADED; errors of opening a connection */
  take(): Promise<Stream> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ resolve, reject });
      this.#serve();
    });
  }

  /** @param outcome a stream is not clean if it may be busy or hold a transaction */
  give(stream: Stream, outcome: { readonly isClean: boolean }): void {
    if (stream.home.give(stream, outcome)) {
      this.#inUse -= 1;
      this.#serve();
    }
  }

  #borrow(): Stream | undefined {
    const stream = this.#node.take(this);
    this.#inUse += stream === undefined ? 0 : 1;
    return stream;
  }

  #serve(): void {
    while (this.#waiting.size > 0 && !this.#isAtLimit) {
      const stream = this.#borrow();
      if (stream === undefined) {
        this.#node.connect(this);
        return;
      }
      this.#waiting.shift()?.resolve(stream);
    }
  }

  onConnected(): void {
    this.#serve();
  }

  onConnectFailed(reason: QuorateError): void {
    this.#rejectWaiting(reason);
  }

  onLost(reason: QuorateError): void {
    this.#inUse -= 1;
    this.#rejectWaiting(reason);
  }

  /** Fails all operations that have a stream or wait for one. */
  abandon(reason: QuorateError): void {
    this.#rejectWaiting(reason);
    this.#node.leave(this, reason);
  }

  #rejectWaiting(reason: QuorateError): void {
    for (const { reject } of this.#waiting.drain()) {
      reject(reason);
    }
  }
}

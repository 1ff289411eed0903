/**
 * Lets a thread wait for messages with `Atomics.wait`, from which it wakes faster than from its event loop, and which also works for
 * synchronous callers. The data threads, which run the writers of databases, and their blocking clients use it.
 */
import type { MessagePort } from 'node:worker_threads';

/** Maximum time that a data thread waits for a message outside its event loop, in milliseconds. */
export const maxBlockedMs = 2;

/** Shared memory with which one thread wakes another that blocks for messages outside its event loop. */
export class ThreadSignals {
  readonly buffer: SharedArrayBuffer;
  readonly #postCount: Int32Array;
  readonly #activeWriterId: Int32Array;

  constructor(buffer = new SharedArrayBuffer(2 * Int32Array.BYTES_PER_ELEMENT)) {
    this.buffer = buffer;
    this.#postCount = new Int32Array(buffer, 0, 1);
    this.#activeWriterId = new Int32Array(buffer, Int32Array.BYTES_PER_ELEMENT, 1);
  }

  /** For a data thread, the number of the writer that has last acquired its lock. */
  get activeWriterId(): number {
    return Atomics.load(this.#activeWriterId, 0);
  }

  set activeWriterId(id: number) {
    Atomics.store(this.#activeWriterId, 0, id);
  }

  /** Number of messages that the node has posted to the thread. */
  get postCount(): number {
    return Atomics.load(this.#postCount, 0);
  }

  /** Notifies the thread, which may block in `waitForPost`, of a message. */
  notifyPosted(): void {
    Atomics.add(this.#postCount, 0, 1);
    Atomics.notify(this.#postCount, 0);
  }

  /** Blocks this thread until the node has posted more than `seenPostCount` messages. Returns false if it has not within `limitMs`. */
  waitForPost(seenPostCount: number, limitMs: number): boolean {
    return Atomics.wait(this.#postCount, 0, seenPostCount, limitMs) !== 'timed-out';
  }
}

/** A client's end of a channel to a writer. */
export interface WriterChannel {
  readonly port: MessagePort;
  /** Memory of the `ThreadSignals` of the writer's thread, which expects notice of each message. */
  readonly signals?: SharedArrayBuffer | undefined;
}

/** Returns a function that notifies the thread with this memory of a message. */
export function createPostNotifier(signals: SharedArrayBuffer): () => void {
  const thread = new ThreadSignals(signals);
  return () => thread.notifyPosted();
}

import type { MessagePort } from 'node:worker_threads';

/** Maximum time that a data thread waits for a message outside its event loop, in milliseconds. */
export const maxBlockedMs = 2;

/** Shared memory with which one thread wakes another that blocks for messages outside its event loop. */
export class ThreadSignals {
  readonly buffer: SharedArrayBuffer;
  readonly #posted: Int32Array;
  readonly #working: Int32Array;

  constructor(buffer = new SharedArrayBuffer(2 * Int32Array.BYTES_PER_ELEMENT)) {
    this.buffer = buffer;
    this.#posted = new Int32Array(buffer, 0, 1);
    this.#working = new Int32Array(buffer, Int32Array.BYTES_PER_ELEMENT, 1);
  }

  /** For a data thread, the number of the writer that has worked last. For a client's thread, 1 while it waits for its writer. */
  get working(): number {
    return Atomics.load(this.#working, 0);
  }

  set working(id: number) {
    Atomics.store(this.#working, 0, id);
  }

  /** Number of messages that the node has posted to the thread. */
  get posted(): number {
    return Atomics.load(this.#posted, 0);
  }

  /** Notifies the thread, which may block in `waitForPost`, of a message. */
  notifyPosted(): void {
    Atomics.add(this.#posted, 0, 1);
    Atomics.notify(this.#posted, 0);
  }

  /** Blocks this thread until the node has posted more than `seen` messages. Returns false if it has not within `limitMs`. */
  waitForPost(seen: number, limitMs: number): boolean {
    return Atomics.wait(this.#posted, 0, seen, limitMs) !== 'timed-out';
  }
}

/** A client's end of a channel to a writer. */
export interface WriterChannel {
  readonly port: MessagePort;
  /** Memory of the `ThreadSignals` of the writer's thread, which expects notice of each message. */
  readonly signals?: SharedArrayBuffer | undefined;
}

/** Returns a function that notifies the thread with this memory of a message. */
export function notifier(signals: SharedArrayBuffer): () => void {
  const thread = new ThreadSignals(signals);
  return () => thread.notifyPosted();
}

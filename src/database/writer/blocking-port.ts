/**
 * Channels for the synchronous API, whose callers cannot return to the event loop while they wait for the writer of a database. They block
 * on shared memory instead, and then take the message from the port.
 */
import { type MessagePort, receiveMessageOnPort, type Transferable } from 'node:worker_threads';
import type { SerializedError } from '../../errors/interface.ts';
import type { Statement, StatementResult } from '../../sqlite/interface.ts';
import type { ThreadSignals } from './thread-signals.ts';

/** A channel for synchronous callers, whose thread blocks for the answer instead of returning to its event loop. */
export interface BlockingChannel {
  post(message: unknown): void;
  /** Returns the next message. Blocks this thread until there is one, for at most `limitMs`; it may also return earlier. */
  receive(limitMs: number): unknown;
  /** Runs a statement of an open transaction without messages, if the writer is on this thread; otherwise returns undefined. */
  runOnThisThread?(transaction: number, statement: Statement): StatementResult | SerializedError | undefined;
  close(): void;
}

/** A `BlockingChannel` to another thread, which must signal each message in `signals`. */
export class BlockingPort implements BlockingChannel {
  readonly #port: MessagePort;
  readonly #signals: ThreadSignals;
  readonly #onWait: () => number;

  /** @param onWait called at the start of each `receive`. It returns for how many milliseconds the thread may then block at most */
  constructor(port: MessagePort, signals: ThreadSignals, onWait = () => Infinity) {
    this.#port = port;
    this.#signals = signals;
    this.#onWait = onWait;
  }

  post(message: unknown, transfer: readonly Transferable[] = []): void {
    this.#port.postMessage(message, transfer as Transferable[]);
  }

  receive(limitMs: number): unknown {
    const postCount = this.#signals.postCount;
    const maxBlockedMs = this.#onWait();
    const queued = receiveMessageOnPort(this.#port);
    if (queued !== undefined) {
      return queued.message;
    }
    this.#signals.waitForPost(postCount, Math.min(limitMs, maxBlockedMs));
    return receiveMessageOnPort(this.#port)?.message;
  }

  close(): void {
    this.#port.close();
  }
}

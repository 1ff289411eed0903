/**
 * The node's side of `background-thread.ts`. All databases of a node share one such thread, because starting one costs more than comparing
 * a small database. Only the comparison of a large database gets a thread of its own, while the node's budget has a slot for it.
 */
import { Worker } from 'node:worker_threads';
import { asQuorateError, QuorateError, type SerializedError } from '../errors/interface.ts';
import { createNodeRuntime, PendingRequests, siblingModule, type Timer } from '../runtime/interface.ts';
import type { KeyRange, RangeDigest, RangeLimits, RowLimits, RowPage, SnapshotOverview } from '../sqlite/interface.ts';

/** How long the shared thread stays without a session, in milliseconds. It is longer than the default pause between two scrubs. */
const sharedThreadTimeoutMs = 60_000;

type NoParameters = Record<string, never>;

/**
 * Requests to a pinned snapshot, and their answers. `ranges` divides a table into key ranges and hashes them; `measure` hashes given
 * ranges.
 */
export interface SnapshotCalls {
  overview: { request: NoParameters; answer: SnapshotOverview };
  ranges: { request: { table: string; after: Uint8Array; limits: RangeLimits }; answer: RangeDigest[] };
  measure: { request: { table: string; ranges: readonly KeyRange[] }; answer: RangeDigest[] };
  rows: { request: { table: string; range: KeyRange; limits: RowLimits }; answer: RowPage };
}

export type SnapshotCall = keyof SnapshotCalls;

interface SessionCalls extends SnapshotCalls {
  /** Opens a SQLite file and prepares as much as possible, so that pinning takes only two messages. */
  open: { request: { file: string; isImmutable: boolean }; answer: undefined };
  /** Pins the current content of the file, and returns its last transaction. */
  pin: { request: NoParameters; answer: number };
  /** Computes the next part of the digest of the snapshot; the answer is undefined until it is complete. */
  digest: { request: NoParameters; answer: Uint8Array | undefined };
  /** Lowers the priority of the thread for the rest of its life. */
  lowerPriority: { request: NoParameters; answer: undefined };
  /** Adds bytes of an open file to the SHA-256 of the session. */
  hashPart: { request: { descriptor: number; fromBytes: number; toBytes: number }; answer: undefined };
  endHash: { request: NoParameters; answer: Uint8Array };
  close: { request: NoParameters; answer: undefined };
}

type SessionCall = keyof SessionCalls;

export type SessionRequest = {
  [K in SessionCall]: { readonly call: K; readonly request: SessionCalls[K]['request'] };
}[SessionCall];

export type SessionMessage = SessionRequest & { readonly id: number; readonly sessionId: number };

export type SessionAnswer =
  { readonly id: number; readonly value: unknown } | { readonly id: number; readonly error: SerializedError };

const threadEntryUrl = siblingModule('background-thread', import.meta.url);

const { timers } = createNodeRuntime();

/** A worker thread with its unanswered requests. It keeps the process alive only while there are any. */
class BackgroundThread {
  readonly #worker: Worker;
  readonly #pending = new PendingRequests();
  #failure: QuorateError | undefined;

  constructor(name: string) {
    this.#worker = new Worker(threadEntryUrl, { name });
    this.#worker.on('message', (answer: SessionAnswer) => this.#receive(answer));
    this.#worker.on('error', (error) => this.#fail(asQuorateError(error)));
    this.#worker.on('exit', () => this.#fail(cancelledError()));
    this.#worker.unref();
  }

  get hasEnded(): boolean {
    return this.#failure !== undefined;
  }

  send(sessionId: number, request: SessionRequest): Promise<unknown> {
    if (this.#failure !== undefined) {
      return Promise.reject(this.#failure);
    }
    const message: SessionMessage = { ...request, id: this.#pending.newId(), sessionId };
    this.#worker.postMessage(message);
    const answer = Promise.withResolvers<unknown>();
    this.#pending.add(message.id, answer);
    this.#worker.ref();
    return answer.promise;
  }

  #receive(answer: SessionAnswer): void {
    const pending = this.#pending.take(answer.id);
    if (this.#pending.size === 0) {
      this.#worker.unref();
    }
    if ('error' in answer) {
      pending?.reject(QuorateError.deserialize(answer.error));
    } else {
      pending?.resolve(answer.value);
    }
  }

  #fail(failure: QuorateError): void {
    this.#failure ??= failure;
    for (const pending of this.#pending.takeAll()) {
      pending.reject(failure);
    }
  }

  async end(): Promise<void> {
    this.#fail(cancelledError());
    await this.#worker.terminate();
  }
}

/** Starts the shared thread on demand, and ends it when it has been unused for a while. */
class SharedThread {
  #thread: BackgroundThread | undefined;
  #sessionCount = 0;
  #endTimer: Timer | undefined;

  acquire(): BackgroundThread {
    if (this.#thread === undefined || this.#thread.hasEnded) {
      this.#thread = new BackgroundThread('quorate background');
    }
    this.#endTimer?.cancel();
    this.#sessionCount += 1;
    return this.#thread;
  }

  release(): void {
    this.#sessionCount -= 1;
    if (this.#sessionCount === 0) {
      this.#endTimer = timers.after(sharedThreadTimeoutMs, () => void this.#thread?.end());
    }
  }
}

const sharedThread = new SharedThread();

let lastSessionId = 0;

/** One use of a background thread. Requests are answered in order, and bytes in answers are plain Uint8Arrays. */
export class BackgroundSession implements AsyncDisposable {
  /** Whether the thread serves only this session. */
  readonly hasOwnThread: boolean;
  readonly #id: number;
  readonly #thread: BackgroundThread;
  #closing: Promise<void> | undefined;

  private constructor(thread: BackgroundThread, { hasOwnThread }: { readonly hasOwnThread: boolean }) {
    lastSessionId += 1;
    this.#id = lastSessionId;
    this.#thread = thread;
    this.hasOwnThread = hasOwnThread;
  }

  static onSharedThread(): BackgroundSession {
    return new BackgroundSession(sharedThread.acquire(), { hasOwnThread: false });
  }

  /** The caller must hold a slot of the node's budget until it has disposed of the session. */
  static onOwnThread(): BackgroundSession {
    return new BackgroundSession(new BackgroundThread('quorate verification'), { hasOwnThread: true });
  }

  /** @throws QuorateError CANCELLED after the end of the session; the errors of the call */
  call<K extends SessionCall>(call: K, request: SessionCalls[K]['request']): Promise<SessionCalls[K]['answer']> {
    if (this.#closing !== undefined) {
      return Promise.reject(cancelledError());
    }
    return this.#thread.send(this.#id, { call, request } as SessionRequest) as Promise<SessionCalls[K]['answer']>;
  }

  /** Resolves when the thread has answered the requests so far, and no longer uses the file. */
  [Symbol.asyncDispose](): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    // A thread that has ended has no open files.
    await this.call('close', {}).catch(() => {});
    if (this.hasOwnThread) {
      await this.#thread.end();
    } else {
      sharedThread.release();
    }
  }
}

function cancelledError(): QuorateError {
  return new QuorateError('CANCELLED', 'reading the database was cancelled');
}

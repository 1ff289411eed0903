import { Worker } from 'node:worker_threads';
import { asQuorateError, QuorateError, type SerializedError } from '../../errors/interface.ts';
import { type Runtime, Schedule, SpareThreads, siblingModule } from '../../runtime/interface.ts';
import type {
  KeyRange,
  LogicalDigest,
  RangeDigest,
  RangeLimits,
  RowLimits,
  RowPage,
  SnapshotOverview,
} from '../../sqlite/interface.ts';
import type { DatabaseFailure } from '../types.ts';
import type { WriterClient } from '../writer/writer-client.ts';

/** Maximum number of snapshots pinned at once per database: each prevents SQLite from shortening its WAL. */
export const maxVerifications = 8;

/** How long the marker may take to arrive, in milliseconds. */
const pinTimeoutMs = 30_000;

/** Idle time after which a pinned snapshot is released, in milliseconds. */
const idleTimeoutMs = 60_000;

/** Maximum time that a snapshot stays pinned, in milliseconds. */
const totalTimeoutMs = 60 * 60_000;

/**
 * A database up to this size, in bytes, is read at normal priority. Its thread can then serve the next verification, whereas a lowered
 * priority is permanent, and would keep the next writer waiting at its marker.
 */
const smallDatabaseBytes = 4 * 1024 * 1024;

/**
 * How long the thread for a small database is kept for reuse, in milliseconds. A server with many replicas compares one every few
 * seconds.
 */
const spareThreadTimeoutMs = 15_000;

interface VerificationsOptions {
  readonly runtime: Runtime;
  readonly name: string;
  readonly file: () => string;
  readonly client: () => WriterClient;
  /** The failure that stopped the database, so that no marker will arrive. */
  readonly failure: () => DatabaseFailure | undefined;
}

interface Verification {
  readonly thread: SnapshotThread;
  readonly pinned: PromiseWithResolvers<void>;
  /** Time limits: `pin`, `idle` and `total`. */
  readonly schedule: Schedule;
  /** Whether the snapshot is pinned at a marker, which a database that has stopped does not reach. */
  needsMarker: boolean;
}

/**
 * The running verifications of one database: comparisons of its content with that of another node. Each pins a snapshot on a worker thread
 * when the writer reaches a marker. A marker is a record in the log, so snapshots pinned at the same marker are at exactly the same
 * transaction. Markers are identified by their id in hexadecimal.
 */
export class Verifications implements AsyncDisposable {
  readonly #options: VerificationsOptions;
  readonly #runningByMarker = new Map<string, Verification>();
  #startingCount = 0;
  #isClosed = false;

  constructor(options: VerificationsOptions) {
    this.#options = options;
  }

  get size(): number {
    return this.#runningByMarker.size + this.#startingCount;
  }

  /** Prepares to pin a snapshot when the marker arrives. @throws QuorateError OVERLOADED */
  async prepare(marker: string): Promise<void> {
    if (this.#runningByMarker.has(marker)) {
      throw new QuorateError('INVALID_ARGUMENT', `cannot compare ${this.#options.name} with itself`, {
        hint: 'Choose another node or another database.',
      });
    }
    if (this.size >= maxVerifications) {
      throw new QuorateError(
        'OVERLOADED',
        `the limit of ${maxVerifications} verifications of ${this.#options.name} is reached`,
        {
          hint: 'Retry when one has finished.',
        },
      );
    }
    this.#startingCount += 1;
    try {
      const thread = await SnapshotThread.start(this.#threadParameters());
      if (this.#runningByMarker.has(marker) || this.#isClosed) {
        await thread[Symbol.asyncDispose]();
        throw new QuorateError('CANCELLED', `${this.#options.name} is closing, or would be compared with itself`);
      }
      this.#runningByMarker.set(marker, this.#newVerification(marker, thread));
    } finally {
      this.#startingCount -= 1;
    }
    await this.#options.client().call('awaitMarker', marker);
  }

  #threadParameters(): VerificationStart {
    const { files } = this.#options.runtime;
    const file = this.#options.file();
    return { file, isSmall: files.fileSizeSync(file) + files.fileSizeSync(`${file}-wal`) <= smallDatabaseBytes };
  }

  #newVerification(marker: string, thread: SnapshotThread): Verification {
    const pinned = Promise.withResolvers<void>();
    // The next request reports a failure; until then nobody may be waiting.
    pinned.promise.catch(() => {});
    const schedule = new Schedule(this.#options.runtime.timers);
    schedule.after(pinTimeoutMs, () => pinned.reject(this.#markerTimeoutError()), 'pin');
    schedule.after(pinTimeoutMs + idleTimeoutMs, () => this.#expire(marker, 'it was idle for too long'), 'idle');
    schedule.after(totalTimeoutMs, () => this.#expire(marker, 'it took too long'), 'total');
    return { thread, pinned, schedule, needsMarker: true };
  }

  #markerTimeoutError(): QuorateError {
    return new QuorateError(
      'WAIT_TIMEOUT',
      `${this.#options.name} did not reach the marker of the verification within ${pinTimeoutMs} ms`,
      {
        hint: `The replica lags or is disconnected, or an import or an open transaction blocks the writer. Check: quorate status ${this.#options.name}`,
      },
    );
  }

  #expire(marker: string, reason: string): void {
    const { runtime, name } = this.#options;
    runtime.logger.warn({ database: name, reason }, 'a verification was cancelled');
    this.end(marker).catch((error: unknown) => {
      runtime.logger.warn({ database: name, error: String(error) }, 'cannot end a verification cleanly');
    });
  }

  /** Ends all verifications, because their snapshots prevent SQLite's WAL from being shortened. */
  expireAll(): void {
    for (const marker of this.#runningByMarker.keys()) {
      this.#expire(marker, 'the WAL has reached its limit');
    }
  }

  /** Called when the writer has stopped at a marker: pins the snapshot, then lets the writer continue. */
  onMarkerReached({ marker, txId }: { readonly marker: string; readonly txId: number }): void {
    const verification = this.#runningByMarker.get(marker);
    const pin = verification === undefined ? Promise.resolve() : this.#pin(verification, txId);
    const release = () => this.#releaseWriter(marker);
    pin.then(release, (error: unknown) => {
      verification?.pinned.reject(asQuorateError(error));
      release();
    });
  }

  #releaseWriter(marker: string): void {
    const release = async () => await this.#options.client().call('releaseMarker', marker);
    // If the writer has ended or is closing, nothing is blocked.
    release().catch(() => {});
  }

  async #pin(verification: Verification, txId: number): Promise<void> {
    const pinnedTxId = await verification.thread.pin();
    verification.schedule.cancel('pin');
    if (pinnedTxId !== txId) {
      throw new QuorateError(
        'WAIT_TIMEOUT',
        `the snapshot was pinned too late: it is at transaction ${pinnedTxId}, the marker at ${txId}`,
        {
          hint: 'The machine is too busy. Run the verification again.',
        },
      );
    }
    verification.pinned.resolve();
  }

  /** Pins the snapshot now, without waiting for the marker; returns its last transaction. */
  async pin(marker: string): Promise<number> {
    const verification = this.#requireVerification(marker);
    verification.needsMarker = false;
    verification.schedule.cancel('pin');
    const txId = await verification.thread.pin();
    verification.pinned.resolve();
    return txId;
  }

  /** Reads the snapshot pinned at a marker, after waiting for it. @throws QuorateError INVALID_ARGUMENT, WAIT_TIMEOUT … */
  querySnapshot<K extends SnapshotCall>(
    marker: string,
    call: K,
    request: SnapshotCalls[K]['request'],
  ): Promise<SnapshotCalls[K]['answer']> {
    return this.#read(marker, (thread) => thread.ask(call, request));
  }

  /**
   * SHA-256 of the newest content, computed on a thread of its own.
   * @throws QuorateError CANCELLED when the database is closed or SQLite's WAL becomes too long meanwhile; OVERLOADED …
   */
  async digest(): Promise<LogicalDigest> {
    const marker = Buffer.from(this.#options.runtime.random.bytes(16)).toString('hex');
    await this.prepare(marker);
    try {
      const txId = await this.pin(marker);
      for (;;) {
        const digest = await this.#read(marker, (thread) => thread.digest());
        if (digest !== undefined) {
          return { txId, digest };
        }
      }
    } catch (cause) {
      throw this.#runningByMarker.has(marker) ? cause : this.#readCancelledError(cause);
    } finally {
      await this.end(marker);
    }
  }

  #readCancelledError(cause: unknown): QuorateError {
    return new QuorateError('CANCELLED', `reading ${this.#options.name} was cancelled`, {
      cause,
      hint: 'The database was closed, or many writes made its WAL too long. Try again when there are fewer writes.',
    });
  }

  async #read<T>(marker: string, read: (thread: SnapshotThread) => Promise<T>): Promise<T> {
    const verification = this.#requireVerification(marker);
    if (verification.needsMarker) {
      this.#throwIfDatabaseFailed();
    }
    await verification.pinned.promise;
    verification.schedule.cancel('idle');
    try {
      return await read(verification.thread);
    } finally {
      verification.schedule.after(idleTimeoutMs, () => this.#expire(marker, 'it was idle for too long'), 'idle');
    }
  }

  #requireVerification(marker: string): Verification {
    const verification = this.#runningByMarker.get(marker);
    if (verification === undefined) {
      throw new QuorateError('INVALID_ARGUMENT', `${this.#options.name} has no snapshot for this verification`, {
        hint: 'The verification has ended or took too long. Run it again.',
      });
    }
    return verification;
  }

  #throwIfDatabaseFailed(): void {
    const failure = this.#options.failure();
    if (failure !== undefined) {
      throw new QuorateError('DIVERGED', `${this.#options.name} has stopped: ${failure.message}`, {
        hint: failure.hint,
        details: { code: failure.code },
      });
    }
  }

  /** Fails the wait for markers when the database has stopped. */
  rejectWaitsIfFailed(): void {
    try {
      this.#throwIfDatabaseFailed();
    } catch (error) {
      for (const { pinned } of this.#runningByMarker.values()) {
        pinned.reject(error);
      }
    }
  }

  /** Writes the marker to the log of a primary; returns its transaction. @throws QuorateError WRONG_ROLE … */
  writeMarker(marker: string): Promise<number> {
    const bytes = Uint8Array.from(Buffer.from(marker, 'hex'));
    return this.#options.client().call('writeMarker', bytes);
  }

  /** Releases a snapshot, if there is one. */
  async end(marker: string): Promise<void> {
    const verification = this.#runningByMarker.get(marker);
    this.#runningByMarker.delete(marker);
    if (verification !== undefined) {
      verification.schedule[Symbol.dispose]();
      verification.pinned.reject(cancelledError());
      this.#releaseWriter(marker);
      await verification.thread[Symbol.asyncDispose]();
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isClosed = true;
    await Promise.all([...this.#runningByMarker.keys()].map((marker) => this.end(marker)));
  }
}

interface PendingRequest {
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: QuorateError) => void;
}

const workerModuleUrl = siblingModule('verification-thread', import.meta.url);

const spareThreads = new SpareThreads(
  () => new Worker(workerModuleUrl, { name: 'quorate verification' }),
  spareThreadTimeoutMs,
);

/** Client of a thread that holds one pinned snapshot. Bytes from it are plain Uint8Arrays. */
class SnapshotThread implements AsyncDisposable {
  readonly #worker: Worker;
  readonly #pendingRequests = new Map<number, PendingRequest>();
  readonly #isReusable: boolean;
  #nextId = 1;
  #failure: QuorateError | undefined;

  readonly #onMessage = (answer: VerificationAnswer) => this.#receive(answer);
  readonly #onError = (error: unknown) => this.#fail(asQuorateError(error));
  readonly #onExit = () => this.#fail(cancelledError());

  private constructor(worker: Worker, { isSmall }: VerificationStart) {
    this.#worker = worker;
    this.#isReusable = isSmall;
    worker.on('message', this.#onMessage).on('error', this.#onError).on('exit', this.#onExit);
  }

  /** Resolves when the thread has opened the file, so that pinning takes only two messages. */
  static async start(start: VerificationStart): Promise<SnapshotThread> {
    const thread = new SnapshotThread(spareThreads.acquire(), start);
    try {
      await thread.#request((id) => ({ id, call: 'open', start }));
      return thread;
    } catch (error) {
      await thread[Symbol.asyncDispose]();
      throw error;
    }
  }

  /** Pins the current content of the file, and returns its last transaction. */
  pin(): Promise<number> {
    return this.#request((id) => ({ id, call: 'pin' })) as Promise<number>;
  }

  /** Computes the next part of the digest; undefined until it is complete. */
  digest(): Promise<Uint8Array | undefined> {
    return this.#request((id) => ({ id, call: 'digest' })) as Promise<Uint8Array | undefined>;
  }

  ask<K extends SnapshotCall>(call: K, request: SnapshotCalls[K]['request']): Promise<SnapshotCalls[K]['answer']> {
    const buildRequest = (id: number) => ({ id, call, request }) as VerificationRequest;
    return this.#request(buildRequest) as Promise<SnapshotCalls[K]['answer']>;
  }

  #request(buildRequest: (id: number) => VerificationRequest): Promise<unknown> {
    if (this.#failure !== undefined) {
      return Promise.reject(this.#failure);
    }
    const id = this.#nextId;
    this.#nextId += 1;
    return new Promise((resolve, reject) => {
      this.#pendingRequests.set(id, { resolve, reject });
      this.#worker.postMessage(buildRequest(id));
    });
  }

  #receive(answer: VerificationAnswer): void {
    const pending = this.#pendingRequests.get(answer.id);
    this.#pendingRequests.delete(answer.id);
    if ('error' in answer) {
      pending?.reject(QuorateError.deserialize(answer.error));
    } else {
      pending?.resolve(answer.value);
    }
  }

  #fail(failure: QuorateError): void {
    this.#failure ??= failure;
    for (const pending of this.#pendingRequests.values()) {
      pending.reject(failure);
    }
    this.#pendingRequests.clear();
  }

  /** Closes the snapshot after the current request. */
  async [Symbol.asyncDispose](): Promise<void> {
    const closing = this.#request((id) => ({ id, call: 'close' }));
    // The thread may serve another database next, so it must get no further request from here.
    this.#failure ??= cancelledError();
    const isClosed = await closing.then(
      () => true,
      () => false,
    );
    if (isClosed && this.#isReusable) {
      this.#worker.off('message', this.#onMessage).off('error', this.#onError).off('exit', this.#onExit);
      spareThreads.keep(this.#worker);
    } else {
      await this.#worker.terminate();
    }
  }
}

function cancelledError(): QuorateError {
  return new QuorateError('CANCELLED', 'the verification was cancelled');
}

/**
 * Requests to a pinned snapshot, and their answers. `ranges` divides a table into key ranges and hashes them; `measure` hashes given
 * ranges.
 */
export interface SnapshotCalls {
  overview: { request: Record<string, never>; answer: SnapshotOverview };
  ranges: { request: { table: string; after: Uint8Array; limits: RangeLimits }; answer: RangeDigest[] };
  measure: { request: { table: string; ranges: readonly KeyRange[] }; answer: RangeDigest[] };
  rows: { request: { table: string; range: KeyRange; limits: RowLimits }; answer: RowPage };
}

export type SnapshotCall = keyof SnapshotCalls;

/**
 * Requests to a verification thread. `open` prepares as much as possible, `pin` pins the snapshot, `digest` computes the next part of
 * its digest, `close` closes the file.
 */
export type VerificationRequest =
  | { readonly id: number; readonly call: 'open'; readonly start: VerificationStart }
  | { readonly id: number; readonly call: 'pin' | 'digest' | 'close' }
  | {
      [K in SnapshotCall]: { readonly id: number; readonly call: K; readonly request: SnapshotCalls[K]['request'] };
    }[SnapshotCall];

export type VerificationAnswer =
  | { readonly id: number; readonly value: unknown }
  | { readonly id: number; readonly error: SerializedError };

interface VerificationStart {
  /** The SQLite file. */
  readonly file: string;
  /** Whether the thread keeps its priority. */
  readonly isSmall: boolean;
}

import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { backgroundWork, type Runtime, Schedule } from '../../runtime/interface.ts';
import type { LogicalDigest } from '../../sqlite/interface.ts';
import { BackgroundSession, type SnapshotCall, type SnapshotCalls } from '../background-sessions.ts';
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
 * A database up to this size, in bytes, is read on the shared background thread. A larger one gets a thread of its own, whose priority can
 * be lowered. That is permanent, and would keep the next writer waiting at its marker.
 */
const smallDatabaseBytes = 4 * 1024 * 1024;

/**
 * Who wants a verification: a person (`awaited`), this node in its turn of routine work (`own-routine`), or another node in such a turn
 * (`other-routine`).
 */
export type VerificationPurpose = 'awaited' | 'own-routine' | 'other-routine';

interface VerificationsOptions {
  readonly runtime: Runtime;
  readonly name: string;
  readonly file: () => string;
  /** Absent for an idle database: nothing writes to its file, and no marker arrives. */
  readonly client?: () => WriterClient;
  /** The failure that stopped the database, so that no marker will arrive. */
  readonly failure: () => DatabaseFailure | undefined;
}

interface Verification {
  readonly session: BackgroundSession;
  /** The session, and the job and the slot in the node's budget. */
  readonly resources: AsyncDisposable;
  readonly pinned: PromiseWithResolvers<void>;
  /** Time limits: `pin`, `idle` and `total`. */
  readonly schedule: Schedule;
  /** Whether the snapshot is pinned at a marker, which a database that has stopped does not reach. */
  needsMarker: boolean;
}

/**
 * The running verifications of one database: comparisons of its content with that of another node. Each pins a snapshot on a background
 * thread when the writer reaches a marker. A marker is a record in the log, so snapshots pinned at the same marker are at exactly the same
 * transaction. Markers are identified by their id in hexadecimal.
 */
export class Verifications implements AsyncDisposable {
  readonly #options: VerificationsOptions;
  readonly #runningByMarker = new Map<string, Verification>();
  /** Verifications that are opening or closing the file. */
  readonly #inTransition = new Set<Promise<unknown>>();
  #startingCount = 0;
  #isClosed = false;

  constructor(options: VerificationsOptions) {
    this.#options = options;
  }

  get size(): number {
    return this.#runningByMarker.size + this.#startingCount;
  }

  /** Prepares to pin a snapshot when the marker arrives. It never waits for other work. @throws QuorateError OVERLOADED */
  async prepare(marker: string, purpose: VerificationPurpose = 'awaited'): Promise<void> {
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
      await this.#track(this.#start(marker, purpose));
    } finally {
      this.#startingCount -= 1;
    }
    try {
      await this.#options.client?.().call('awaitMarker', marker);
    } catch (error) {
      await this.end(marker);
      throw error;
    }
  }

  async #track(transition: Promise<void>): Promise<void> {
    this.#inTransition.add(transition);
    try {
      await transition;
    } finally {
      this.#inTransition.delete(transition);
    }
  }

  async #start(marker: string, purpose: VerificationPurpose): Promise<void> {
    const { runtime, name, client } = this.#options;
    this.#refuseIfUnwanted(marker);
    const file = this.#options.file();
    const wal = `${file}-wal`;
    const isLarge = runtime.files.fileSizeSync(file) + runtime.files.fileSizeSync(wal) > smallDatabaseBytes;
    await using resources = new AsyncDisposableStack();
    resources.use(beginJob(name, purpose));
    const slot = isLarge ? resources.use(backgroundWork.takeSpareSlot()) : undefined;
    if (isLarge && slot === undefined && purpose !== 'awaited') {
      throw busyError(name);
    }
    const session = resources.use(
      slot === undefined ? BackgroundSession.onSharedThread() : BackgroundSession.onOwnThread(),
    );
    // Without a WAL, no connection has the file open, and a reader that opens it as usual would leave one behind.
    await session.call('open', { file, isImmutable: client === undefined && !runtime.files.existsSync(wal) });
    this.#refuseIfUnwanted(marker);
    this.#runningByMarker.set(marker, this.#newVerification(marker, { session, resources: resources.move() }));
  }

  #refuseIfUnwanted(marker: string): void {
    if (this.#runningByMarker.has(marker) || this.#isClosed) {
      throw new QuorateError('CANCELLED', `${this.#options.name} is closing, or would be compared with itself`);
    }
  }

  #newVerification(marker: string, opened: Pick<Verification, 'session' | 'resources'>): Verification {
    const pinned = Promise.withResolvers<void>();
    // The next request reports a failure; until then nobody may be waiting.
    pinned.promise.catch(() => {});
    const schedule = new Schedule(this.#options.runtime.timers);
    schedule.after(pinTimeoutMs, () => pinned.reject(this.#markerTimeoutError()), 'pin');
    schedule.after(pinTimeoutMs + idleTimeoutMs, () => this.#expire(marker, 'it was idle for too long'), 'idle');
    schedule.after(totalTimeoutMs, () => this.#expire(marker, 'it took too long'), 'total');
    return { ...opened, pinned, schedule, needsMarker: true };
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
    const release = async () => await this.#options.client?.().call('releaseMarker', marker);
    // If the writer has ended or is closing, nothing is blocked.
    release().catch(() => {});
  }

  async #pin(verification: Verification, txId: number): Promise<void> {
    const pinnedTxId = await pinSnapshot(verification.session);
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
    const txId = await pinSnapshot(verification.session);
    verification.pinned.resolve();
    return txId;
  }

  /** Reads the snapshot pinned at a marker, after waiting for it. @throws QuorateError INVALID_ARGUMENT, WAIT_TIMEOUT … */
  querySnapshot<K extends SnapshotCall>(
    marker: string,
    call: K,
    request: SnapshotCalls[K]['request'],
  ): Promise<SnapshotCalls[K]['answer']> {
    return this.#read(marker, (session) => session.call<SnapshotCall>(call, request));
  }

  /**
   * SHA-256 of the newest content, computed on a background thread.
   * @throws QuorateError CANCELLED when the database is closed or SQLite's WAL becomes too long meanwhile; OVERLOADED …
   */
  async digest(): Promise<LogicalDigest> {
    const marker = Buffer.from(this.#options.runtime.random.bytes(16)).toString('hex');
    await this.prepare(marker);
    try {
      const txId = await this.pin(marker);
      for (;;) {
        const digest = await this.#read(marker, (session) => session.call('digest', {}));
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

  async #read<T>(marker: string, read: (session: BackgroundSession) => Promise<T>): Promise<T> {
    const verification = this.#requireVerification(marker);
    if (verification.needsMarker) {
      this.#throwIfDatabaseFailed();
    }
    await verification.pinned.promise;
    verification.schedule.cancel('idle');
    try {
      return await read(verification.session);
    } finally {
      verification.schedule.after(idleTimeoutMs, () => this.#expire(marker, 'it was idle for too long'), 'idle');
    }
  }

  #requireVerification(marker: string): Verification {
    const verification = this.#runningByMarker.get(marker);
    if (verification === undefined) {
      throw new QuorateError('INVALID_ARGUMENT', `${this.#options.name} has no snapshot for this verification`, {
        hint: 'The verification has ended or took too long. Run it again.',
        details: { isSnapshotGone: true },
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
    const { client, name } = this.#options;
    if (client === undefined) {
      throw new QuorateError('DATABASE_UNLOADED', `database ${name} is closed`);
    }
    return client().call('writeMarker', bytes);
  }

  /** Releases a snapshot, if there is one. */
  async end(marker: string): Promise<void> {
    const verification = this.#runningByMarker.get(marker);
    this.#runningByMarker.delete(marker);
    if (verification !== undefined) {
      verification.schedule[Symbol.dispose]();
      verification.pinned.reject(cancelledError());
      this.#releaseWriter(marker);
      await this.#track(Promise.resolve(verification.resources[Symbol.asyncDispose]()));
    }
  }

  /** Resolves when no verification has the file open any more. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#isClosed = true;
    await Promise.all([...this.#runningByMarker.keys()].map((marker) => this.end(marker)));
    await Promise.allSettled(this.#inTransition);
  }
}

/** Enters a verification in the node's budget, unless its caller has done so. @throws QuorateError OVERLOADED */
function beginJob(name: string, purpose: VerificationPurpose): Disposable | undefined {
  if (purpose === 'own-routine') {
    return undefined;
  }
  const job = purpose === 'awaited' ? backgroundWork.begin('comparison') : backgroundWork.admitRoutine('comparison');
  if (job === undefined) {
    throw busyError(name);
  }
  return job;
}

/** Pins the current content of the file, and returns its last transaction. */
async function pinSnapshot(session: BackgroundSession): Promise<number> {
  const txId = await session.call('pin', {});
  if (session.hasOwnThread) {
    // The writer was blocked until now; from here on, writers and readers have priority. A later request reports an ended thread.
    session.call('lowerPriority', {}).catch(() => {});
  }
  return txId;
}

function busyError(name: string): QuorateError {
  return new QuorateError('OVERLOADED', `this node has too much background work to compare ${name} now`, {
    hint: 'The comparison is repeated later.',
  });
}

function cancelledError(): QuorateError {
  return new QuorateError('CANCELLED', 'the verification was cancelled');
}

/**
 * Runs work on whole database files, such as hashing, checking and exporting, on worker threads, so that it blocks neither the node's
 * thread nor a writer.
 */

import { createHash } from 'node:crypto';
import { Worker } from 'node:worker_threads';
import { asQuorateError, QuorateError, type SerializedError } from '../errors/interface.ts';
import { backgroundWork, type FileHandle, siblingModule } from '../runtime/interface.ts';
import { type AdoptedFile, checkSnapshot, copySnapshot, type InPlaceAdoption } from '../sqlite/interface.ts';
import { BackgroundSession } from './background-sessions.ts';
import type { OutputGate } from './output-gate/output-gate.ts';
import type { LogBuild } from './snapshots/log-building.ts';

/** SHA-256 of a file while others read or write it. */
export interface Hasher extends AsyncDisposable {
  /** The bytes up to this offset can be hashed now. */
  advance(toBytes: number): void;
  /** SHA-256 of the whole file, 32 bytes. @throws QuorateError IO_ERROR, CANCELLED */
  digest(sizeBytes: number): Promise<Uint8Array>;
}

/** Runs long work on whole files. */
export interface FileWork {
  readonly run: MaintenanceRunner;
  /** Dispose of the hasher before closing the file. */
  hasher(handle: FileHandle): Hasher;
}

/** Runs long work on separate threads, and everything for small files on this one: starting a thread would take longer. */
export const threadedFileWork: FileWork = {
  async run<T>(task: MaintenanceTask) {
    if (task.task === 'snapshot') {
      using _job = backgroundWork.begin('snapshot');
      return (await copySnapshot(task.file, task.target)) as T;
    }
    const isSmall = task.task === 'check' && (task.sizeBytes ?? Number.POSITIVE_INFINITY) <= smallFileBytes;
    // The task `check` verifies the structure of a SQLite file and returns its position.
    return isSmall ? (checkSnapshot(task.file) as T) : await runMaintenance<T>(task);
  },
  hasher: (handle) => new LazyHasher(handle),
};

/** Files up to this size are checked and hashed on the thread of the node, within a few milliseconds. */
export const smallFileBytes = 1024 * 1024;

/** A `Hasher` that uses a `FileHasher` only for files that are not small. */
class LazyHasher implements AsyncDisposable {
  readonly #handle: FileHandle;
  #thread: FileHasher | undefined;
  #smallFileDigest: Promise<Uint8Array> | undefined;

  constructor(handle: FileHandle) {
    this.#handle = handle;
  }

  advance(toBytes: number): void {
    if (toBytes > smallFileBytes) {
      this.#threadHasher().advance(toBytes);
    }
  }

  digest(sizeBytes: number): Promise<Uint8Array> {
    if (this.#thread !== undefined || sizeBytes > smallFileBytes) {
      return this.#threadHasher().digest(sizeBytes);
    }
    this.#smallFileDigest ??= this.#hashOnThisThread(sizeBytes);
    return this.#smallFileDigest;
  }

  #threadHasher(): FileHasher {
    this.#thread ??= new FileHasher(this.#handle.descriptor);
    return this.#thread;
  }

  async #hashOnThisThread(sizeBytes: number): Promise<Uint8Array> {
    const content = Buffer.alloc(sizeBytes);
    const count = await this.#handle.read(content, 0);
    return createHash('sha256').update(content.subarray(0, count)).digest();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.allSettled([this.#smallFileDigest]);
    await this.#thread?.[Symbol.asyncDispose]();
  }
}

/** Bytes that are hashed in one request to the shared background thread, whose other sessions wait meanwhile. */
const hashPartBytes = 4 * 1024 * 1024;

/**
 * SHA-256 of a file, computed on the shared background thread while other threads read or write the same bytes, so that it reads them from
 * the page cache. It hashes the file from the start, only as far as `advance` allows.
 */
class FileHasher implements AsyncDisposable {
  readonly #session = BackgroundSession.onSharedThread();
  readonly #descriptor: number;
  #hashedBytes = 0;
  #toBytes = 0;
  /** Settled when the hash has reached `#toBytes`. It stays after a failure, which `digest` reports. */
  #hashing: Promise<void> | undefined;
  #digest: Promise<Uint8Array> | undefined;

  /** `descriptor`: an open file; dispose of this object before closing it. */
  constructor(descriptor: number) {
    this.#descriptor = descriptor;
  }

  /** The bytes up to this offset can be hashed now. */
  advance(toBytes: number): void {
    if (toBytes > this.#toBytes && this.#digest === undefined) {
      this.#toBytes = toBytes;
      this.#hashing ??= this.#hashAllowedBytes();
      this.#hashing.catch(() => {});
    }
  }

  async #hashAllowedBytes(): Promise<void> {
    using _job = backgroundWork.begin('hash');
    while (this.#hashedBytes < this.#toBytes) {
      const fromBytes = this.#hashedBytes;
      const toBytes = Math.min(this.#toBytes, fromBytes + hashPartBytes);
      await this.#session.call('hashPart', { descriptor: this.#descriptor, fromBytes, toBytes });
      this.#hashedBytes = toBytes;
    }
    this.#hashing = undefined;
  }

  /** SHA-256 of the whole file, 32 bytes. @throws QuorateError IO_ERROR, CANCELLED */
  digest(sizeBytes: number): Promise<Uint8Array> {
    this.advance(sizeBytes);
    this.#digest ??= Promise.resolve(this.#hashing).then(() => this.#session.call('endHash', {}));
    // A caller that cancels does not wait for the result.
    this.#digest.catch(() => {});
    return this.#digest;
  }

  /** Resolves when the thread no longer reads the file. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#session[Symbol.asyncDispose]();
  }
}

/** Long work on a whole database file that must not block the network or the writer. */
export type ThreadTask =
  | { readonly task: 'digest'; readonly file: string }
  | { readonly task: 'export'; readonly file: string; readonly target: string }
  /** Turns a copy of a plain SQLite file into the content of a new database. */
  | ({ readonly task: 'adopt' } & AdoptedFile)
  | ({ readonly task: 'adopt in place' } & InPlaceAdoption)
  | ({ readonly task: 'build log' } & LogBuild)
  | { readonly task: 'check'; readonly file: string; readonly sizeBytes?: number }
  | { readonly task: 'integrity'; readonly file: string }
  | { readonly task: 'compact'; readonly file: string }
  | { readonly task: 'checkpoint'; readonly file: string }
  | { readonly task: 'replay'; readonly file: string; readonly records: ReadableStream<Uint8Array> };

/** All tasks. `snapshot` needs no worker, because Node.js copies the database on its own thread pool. */
export type MaintenanceTask =
  ThreadTask | { readonly task: 'snapshot'; readonly file: string; readonly target: string };

type MaintenanceRunner = <T>(task: MaintenanceTask) => Promise<T>;

export type MaintenanceAnswer = { readonly value: unknown } | { readonly error: SerializedError };

const maintenanceThreadUrl = siblingModule('maintenance-thread', import.meta.url);

/** Runs a task on its own thread, when the node's budget has a slot for it. Tasks get their slots in order. */
export async function runMaintenance<T>(task: ThreadTask): Promise<T> {
  return await runInSlot(task, await backgroundWork.acquire('file'));
}

/**
 * Like `runMaintenance`, on the file that a database has when the slot is free. During the wait, the database may be deleted, and another
 * one may get its name and thereby its path.
 * @throws as `workOnFile` does
 */
export async function runMaintenanceOn<T>(owner: FileOwner, taskFor: (file: string) => ThreadTask): Promise<T> {
  using job = new DisposableStack();
  job.use(await backgroundWork.acquire('file'));
  owner.requireOpen();
  return await workOnFile(owner, (file) => runInSlot<T>(taskFor(file), job.move()));
}

async function runInSlot<T>(task: ThreadTask, job: Disposable): Promise<T> {
  const worker = startMaintenanceThread(task, job);
  const answer = Promise.withResolvers<MaintenanceAnswer>();
  worker.once('message', answer.resolve);
  worker.once('error', (error) => answer.reject(asQuorateError(error)));
  worker.once('exit', () =>
    answer.reject(new QuorateError('INTERNAL', `the ${task.task} thread ended without an answer`)),
  );
  const result = await answer.promise;
  // A stream that the task has not read to its end would keep the thread, and so its slot.
  void worker.terminate();
  if ('error' in result) {
    throw QuorateError.deserialize(result.error);
  }
  return result.value as T;
}

/** The job lasts until the thread has ended, which is a moment after its answer. */
function startMaintenanceThread(task: ThreadTask, job: Disposable): Worker {
  const transferList = task.task === 'replay' ? [task.records] : [];
  try {
    const worker = new Worker(maintenanceThreadUrl, { workerData: task, transferList, name: `quorate ${task.task}` });
    return worker.once('exit', () => job[Symbol.dispose]());
  } catch (error) {
    job[Symbol.dispose]();
    throw error;
  }
}

/** A database whose file may be closed or replaced during the work. */
interface FileOwner {
  readonly name: string;
  readonly filePath: string;
  readonly gate: OutputGate;
  /** @throws QuorateError DATABASE_UNLOADED */
  requireOpen(): void;
}

/**
 * Works on the current file of a database. @throws QuorateError DATABASE_UNLOADED; UNAVAILABLE when the file was replaced meanwhile
 */
export async function workOnFile<T>(owner: FileOwner, work: (file: string) => Promise<T>): Promise<T> {
  const file = owner.filePath;
  try {
    return await owner.gate.pass(() => work(file));
  } catch (error) {
    owner.requireOpen();
    if (file !== owner.filePath) {
      throw new QuorateError('UNAVAILABLE', `the content of database ${owner.name} was replaced during the operation`, {
        cause: error,
        hint: 'Try again.',
      });
    }
    throw error;
  }
}

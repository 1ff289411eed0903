/**
 * Runs work on whole database files, such as hashing, checking and exporting, on worker threads, so that it blocks neither the node's
 * thread nor a writer.
 */

import { createHash } from 'node:crypto';
import { Worker } from 'node:worker_threads';
import { asQuorateError, QuorateError, type SerializedError } from '../errors/interface.ts';
import { type FileHandle, siblingModule } from '../runtime/interface.ts';
import { type AdoptedFile, checkSnapshot, copySnapshot, type InPlaceAdoption } from '../sqlite/interface.ts';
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

/** A `Hasher` that starts the thread of a `FileHasher` only for files that are not small. */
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

export interface HashStart {
  readonly descriptor: number;
}

export interface HashRequest {
  readonly toBytes: number;
  /** The file ends here. */
  readonly isEndOfFile: boolean;
}

export type HashAnswer = { readonly sha256: Uint8Array } | { readonly error: SerializedError };

const hashThreadUrl = siblingModule('file-hash-thread', import.meta.url);

/**
 * SHA-256 of a file, computed on its own thread while other threads read or write the same bytes, so that it reads them from the
 * page cache. It hashes the file from the start, only as far as `advance` allows.
 */
class FileHasher implements AsyncDisposable {
  readonly #worker: Worker;
  readonly #answer = Promise.withResolvers<Uint8Array>();
  #toBytes = 0;
  #isDigestRequested = false;

  /** `descriptor`: an open file; dispose of this object before closing it. */
  constructor(descriptor: number) {
    const workerData: HashStart = { descriptor };
    this.#worker = new Worker(hashThreadUrl, { workerData, name: 'quorate hash' });
    this.#worker.on('message', (answer: HashAnswer) => {
      if ('error' in answer) {
        this.#answer.reject(QuorateError.deserialize(answer.error));
      } else {
        this.#answer.resolve(answer.sha256);
      }
    });
    this.#worker.on('error', (error) => this.#answer.reject(asQuorateError(error)));
    this.#worker.on('exit', () => this.#answer.reject(new QuorateError('CANCELLED', 'hashing the file was cancelled')));
    // A caller that cancels does not wait for the result.
    this.#answer.promise.catch(() => {});
  }

  /** The bytes up to this offset can be hashed now. */
  advance(toBytes: number): void {
    if (toBytes > this.#toBytes && !this.#isDigestRequested) {
      this.#toBytes = toBytes;
      this.#send({ toBytes, isEndOfFile: false });
    }
  }

  /** SHA-256 of the whole file, 32 bytes. @throws QuorateError IO_ERROR, CANCELLED */
  digest(sizeBytes: number): Promise<Uint8Array> {
    if (!this.#isDigestRequested) {
      this.#isDigestRequested = true;
      this.#send({ toBytes: sizeBytes, isEndOfFile: true });
    }
    return this.#answer.promise;
  }

  #send(request: HashRequest): void {
    this.#worker.postMessage(request);
  }

  /** Resolves when the thread no longer reads the file. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#worker.terminate();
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
  | ThreadTask
  | { readonly task: 'snapshot'; readonly file: string; readonly target: string };

type MaintenanceRunner = <T>(task: MaintenanceTask) => Promise<T>;

export type MaintenanceAnswer = { readonly value: unknown } | { readonly error: SerializedError };

const maintenanceThreadUrl = siblingModule('maintenance-thread', import.meta.url);

/** Runs a task on its own thread. */
export async function runMaintenance<T>(task: ThreadTask): Promise<T> {
  const transferList = task.task === 'replay' ? [task.records] : [];
  const worker = new Worker(maintenanceThreadUrl, { workerData: task, transferList, name: `quorate ${task.task}` });
  const answer = Promise.withResolvers<MaintenanceAnswer>();
  worker.once('message', answer.resolve);
  worker.once('error', (error) => answer.reject(asQuorateError(error)));
  worker.once('exit', () =>
    answer.reject(new QuorateError('INTERNAL', `the ${task.task} thread ended without an answer`)),
  );
  const result = await answer.promise;
  if ('error' in result) {
    throw QuorateError.deserialize(result.error);
  }
  return result.value as T;
}

/** A database whose file may be closed or replaced during the work. */
interface FileOwner {
  readonly name: string;
  readonly filePath: string;
  /** @throws QuorateError DATABASE_UNLOADED */
  requireOpen(): void;
}

/**
 * Works on the current file of a database. @throws QuorateError DATABASE_UNLOADED; UNAVAILABLE when the file was replaced meanwhile
 */
export async function workOnFile<T>(owner: FileOwner, work: (file: string) => Promise<T>): Promise<T> {
  const file = owner.filePath;
  try {
    return await work(file);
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

/**
 * Keeps the local coordinator, a SQLite file that the nodes of one machine share, available when a suspended process holds its lock. The
 * other processes then continue with a copy of the file; each such copy is a generation.
 */
import path from 'node:path';
import { QuorateError } from '../errors/interface.ts';
import type { FileSystem, Machine, Random, Runtime } from '../runtime/interface.ts';
import { LocalStore } from './local-store.ts';

/** The SQLite file that the `local` coordinator currently uses. Changes to the next generation when any process has closed this one. */
export class LocalFile implements Disposable {
  readonly #generations: LocalGenerations;
  readonly #runtime: Runtime;
  readonly #machine: Machine;
  #generation: number;
  #store: LocalStore;

  private constructor(generations: LocalGenerations, runtime: Runtime, machine: Machine) {
    this.#generations = generations;
    this.#runtime = runtime;
    this.#machine = machine;
    this.#generation = generations.currentGeneration();
    this.#store = LocalStore.open(generations.path(this.#generation), runtime, machine);
  }

  /** @throws QuorateError DATABASE_LOCKED, DATABASE_CORRUPT, IO_ERROR, DISK_FULL */
  static open(generations: LocalGenerations, runtime: Runtime, machine: Machine): LocalFile {
    return new LocalFile(generations, runtime, machine);
  }

  /** Changes when another process has changed something. */
  get dataVersion(): string {
    return this.read((store) => `${this.#generation} ${store.dataVersion}`);
  }

  /** Runs a read, and repeats it on the next generation if the file was closed meanwhile. */
  read<Result>(action: (store: LocalStore) => Result): Result {
    for (;;) {
      this.#switchIfClosed();
      try {
        const result = action(this.#store);
        if (!this.#isClosed) {
          return result;
        }
      } catch (error) {
        if (!this.#isClosed) {
          throw error;
        }
      }
    }
  }

  /** @throws QuorateError COORDINATOR_UNAVAILABLE if the file was closed meanwhile, so that the outcome is unknown */
  change<Result>(action: (store: LocalStore) => Result): Result {
    this.#switchIfClosed();
    let result: Result;
    try {
      result = action(this.#store);
    } catch (error) {
      throw this.#isClosed ? this.#replacedDuringChangeError() : error;
    }
    if (this.#isClosed) {
      throw this.#replacedDuringChangeError();
    }
    return result;
  }

  /** Switches to a new file, because a stalled process holds the lock of this one. */
  switchToNextGeneration(): void {
    this.#generations.replaceGeneration(this.#generation);
    this.#switchIfClosed();
  }

  [Symbol.dispose](): void {
    this.#store[Symbol.dispose]();
  }

  #replacedDuringChangeError(): QuorateError {
    const filePath = this.#generations.path(this.#generation);
    return new QuorateError(
      'COORDINATOR_UNAVAILABLE',
      `${filePath} was replaced during the change, because this process was too slow`,
      {
        hint: 'The change may still have been made. This process or the disk was stalled for too long.',
        details: { inDoubt: true },
      },
    );
  }

  get #isClosed(): boolean {
    return this.#generations.isClosed(this.#generation);
  }

  #switchIfClosed(): void {
    if (this.#isClosed) {
      const generation = this.#generations.currentGeneration();
      const next = LocalStore.open(this.#generations.path(generation), this.#runtime, this.#machine);
      this.#store[Symbol.dispose]();
      this.#store = next;
      this.#generation = generation;
    }
  }
}

/** Random bytes in the name of an unfinished file. */
const randomSuffixBytes = 8;

interface LocalGenerationsOptions {
  readonly directory: string;
  readonly files: FileSystem;
  readonly machine: Machine;
  readonly random: Random;
}

/**
 * The files of a coordinator, of which the newest is in use. A process that is suspended while it holds the lock of a file
 * would block all others. They therefore close that file and continue with a copy, the next generation:
 *
 * 1. A marker file closes the old file. Commits in it count only if the marker did not exist afterwards.
 * 2. So a copy started after the marker contains everything that counts. Several processes may create one.
 * 3. The first copy that gets the name of the next generation is used by all.
 */
export class LocalGenerations {
  readonly #options: LocalGenerationsOptions;

  private constructor(options: LocalGenerationsOptions) {
    this.#options = options;
  }

  /** @throws QuorateError INVALID_ARGUMENT for a network folder; IO_ERROR, DISK_FULL */
  static open(options: LocalGenerationsOptions): LocalGenerations {
    const { directory, files, machine } = options;
    files.makeDirectorySync(directory);
    requireLocalDisk(directory, machine);
    return new LocalGenerations(options);
  }

  /** Number of the current file. Completes a switch that another process has started but not finished. */
  currentGeneration(): number {
    for (;;) {
      const newest = this.#newestGeneration();
      if (!this.isClosed(newest)) {
        // Ensures that a file in use keeps its name after a power failure.
        this.#options.files.syncDirectorySync(this.#options.directory);
        return newest;
      }
      this.replaceGeneration(newest);
    }
  }

  path(generation: number): string {
    return path.join(this.#options.directory, `${baseNameOf(generation)}.sqlite`);
  }

  /** Whether a file is closed, so that commits in it no longer count. */
  isClosed(generation: number): boolean {
    return this.#options.files.existsSync(this.#markerPath(generation));
  }

  /**
   * Closes a file and creates the next one, unless another process has done so.
   * @throws QuorateError IO_ERROR, DISK_FULL, DATABASE_CORRUPT, COORDINATOR_UNAVAILABLE
   */
  replaceGeneration(generation: number): void {
    const { directory, files, machine, random } = this.#options;
    if (this.#newestGeneration() > generation) {
      return;
    }
    this.#writeClosedMarker(generation);
    const suffix = Buffer.from(random.bytes(randomSuffixBytes)).toString('hex');
    const unfinished = path.join(directory, `${baseNameOf(generation + 1)}.${suffix}.unfinished`);
    try {
      LocalStore.copy(this.path(generation), unfinished, machine);
      if (files.existsSync(`${unfinished}-wal`)) {
        throw new QuorateError('COORDINATOR_UNAVAILABLE', `${unfinished} could not be completed`);
      }
      // `giveName` creates a hard link unless the name exists, so the first complete copy wins.
      machine.giveName(unfinished, this.path(generation + 1));
    } finally {
      files.removeSync(unfinished);
    }
    this.#removeFiles(generation - 1);
  }

  /** 1 if there is no file yet. */
  #newestGeneration(): number {
    const { directory, files } = this.#options;
    const numbers = files.listSync(directory).map((name) => Number(/^coordinator-(\d+)\.sqlite$/.exec(name)?.[1] ?? 1));
    return Math.max(1, ...numbers);
  }

  #writeClosedMarker(generation: number): void {
    try {
      this.#options.files.openSync(this.#markerPath(generation), 'create').closeSync();
    } catch (error) {
      if (!this.isClosed(generation)) {
        throw error;
      }
    }
  }

  /** Removes the files of a generation but keeps its marker, so that a process that was suspended still finds that generation closed. */
  #removeFiles(generation: number): void {
    for (const suffix of ['', '-wal', '-shm']) {
      this.#options.files.removeSync(this.path(generation) + suffix);
    }
  }

  #markerPath(generation: number): string {
    return path.join(this.#options.directory, `coordinator-${generation}.closed`);
  }
}

function baseNameOf(generation: number): string {
  return generation === 1 ? 'coordinator' : `coordinator-${generation}`;
}

function requireLocalDisk(directory: string, machine: Machine): void {
  const fileSystem = machine.networkFileSystem(directory);
  if (fileSystem !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `${directory} is on a network file system (${fileSystem})`, {
      hint: 'Set --coordinator-dir to a folder on a local disk. Nodes on several machines need --coordinator etcd.',
    });
  }
}

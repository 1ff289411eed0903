import { existsSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { type FileHandle, type FileSystem, nodeFileSystem, SimulatedFileSystem } from '../../src/runtime/interface.ts';
import { Chance } from './chance.ts';
import { DatabaseFolder, sqliteName } from './database-folder.ts';

export type Crash = 'kill' | 'power';

const walName = `${sqliteName}-wal`;

/** A simulated disk on which SQLite's own files are real ones: a file that takes their name becomes real. */
class DiskWithSqlite extends SimulatedFileSystem {
  onSqliteFile: (filePath: string) => void = () => {};
  onSqliteSync: (filePath: string) => void = () => {};
  onRenamed: (path: string) => void = () => {};
  beforeRemoval: () => void = () => {};

  override removeSync(filePath: string): void {
    this.beforeRemoval();
    super.removeSync(filePath);
  }

  override renameSync(from: string, to: string): void {
    super.renameSync(from, to);
    if (path.basename(to) === sqliteName) {
      this.onSqliteFile(to);
    }
    this.onRenamed(to);
  }

  override existsSync(filePath: string): boolean {
    return path.basename(filePath) === walName ? existsSync(filePath) : super.existsSync(filePath);
  }

  /** SQLite's own log is a real file, but its fsyncs are simulated. */
  override openSync(filePath: string, mode: Parameters<FileSystem['openSync']>[1]): FileHandle {
    if (path.basename(filePath) !== walName) {
      return super.openSync(filePath, mode);
    }
    const log = nodeFileSystem.openSync(filePath, mode);
    return {
      readSync: (target, position) => log.readSync(target, position),
      writeSync: (source, position) => log.writeSync(source, position),
      syncSync: () => this.onSqliteSync(filePath.slice(0, -'-wal'.length)),
      closeSync: () => log.closeSync(),
    } as Partial<FileHandle> as FileHandle;
  }
}

/** What outlives the processes of a machine: its disk, and SQLite's files, which are real ones. */
export class SimulatedMachine {
  readonly directory: string;
  readonly #disk: DiskWithSqlite;
  readonly #chance: Chance;
  readonly #folders = new Map<string, DatabaseFolder>();

  constructor(name: string, parent: string, seed: number) {
    this.directory = path.join(parent, name);
    this.#chance = new Chance(seed, `machine ${name}`);
    this.#disk = new DiskWithSqlite(new Chance(seed, `disk ${name}`).random);
    const folderOf = (filePath: string) => this.folder(path.dirname(path.dirname(filePath)));
    this.#disk.onSqliteFile = (filePath) => folderOf(filePath).adopt(filePath);
    this.#disk.onSqliteSync = (filePath) => folderOf(filePath).noteSync(filePath);
    this.#disk.onRenamed = (directory) => this.#folders.get(directory)?.wipe();
    makeDurably(this.#disk, parent);
  }

  /** The disk as any program sees it. */
  get files(): FileSystem {
    return this.#disk;
  }

  /** The files of the database in a folder of this machine. */
  folder(directory: string): DatabaseFolder {
    const folder = this.#folders.get(directory) ?? new DatabaseFolder(directory, this.#disk);
    this.#folders.set(directory, folder);
    return folder;
  }

  /** Sets the function that is called before any file is removed. */
  watchRemovals(listener: () => void): void {
    this.#disk.beforeRemoval = listener;
  }

  /** From now on nothing more can be written. */
  fill(): void {
    this.#disk.planFaults(({ kind }) => (kind === 'write' || kind === 'create' ? 'disk-full' : undefined));
  }

  /** The next fsync fails. */
  failFsync(onFailure: () => void): void {
    let failed = false;
    this.#disk.planFaults(({ kind }) => {
      if (kind !== 'sync' || failed) {
        return undefined;
      }
      failed = true;
      onFailure();
      return 'io-error';
    });
  }

  /** The disk works from now on. */
  heal(): void {
    this.#disk.planFaults(() => undefined);
  }

  /** Copies SQLite's write-ahead log into its database file, as SQLite does by itself when it has grown. */
  checkpoint(filePath: string): string {
    using connection = new DatabaseSync(filePath);
    const mode = this.#chance.pick(['PASSIVE', 'TRUNCATE']);
    return JSON.stringify(connection.prepare(`PRAGMA wal_checkpoint(${mode})`).get());
  }

  /** Keeps SQLite's files as they are in this moment for the crash that follows. */
  freeze(): void {
    for (const folder of this.#folders.values()) {
      folder.freeze();
    }
  }

  /** Does to the frozen disk what a crash does; no process uses it any more. Returns what happened. */
  crash(kind: Crash): string {
    if (kind === 'power') {
      this.#disk.losePower();
    } else {
      this.#disk.restart();
    }
    let lostBytes = 0;
    for (const folder of this.#folders.values()) {
      lostBytes += kind === 'power' ? folder.losePower(this.#chance) : folder.endProcess();
    }
    return `${kind}, SQLite loses ${lostBytes} bytes`;
  }
}

/** The folder in which databases are made has been there for long. */
function makeDurably(files: FileSystem, directory: string): void {
  files.makeDirectorySync(directory);
  for (let parent = directory; parent !== path.dirname(parent); parent = path.dirname(parent)) {
    files.syncDirectorySync(path.dirname(parent));
  }
}

import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { assertInvariant } from '../../src/errors/interface.ts';
import type { FileSystem } from '../../src/runtime/interface.ts';
import type { Chance } from './chance.ts';
import { type DurableLog, SqliteImage, syncedLog } from './sqlite-image.ts';

export const sqliteName = 'data.sqlite';

/** A snapshot that became the SQLite file of a content: as long as SQLite has not written to it, the simulated disk has it. */
interface Adopted {
  readonly path: string;
  readonly bytes: Uint8Array;
}

/** The folder of one database on a simulated disk, with SQLite's files, which are real ones. */
export class DatabaseFolder {
  readonly directory: string;
  /** The disk as any program sees it. */
  readonly files: FileSystem;
  /** What SQLite's files were when the present process began. */
  #image: SqliteImage | undefined;
  /** Taken when the writer stopped for ever: what SQLite does afterwards does not count. */
  #frozen: SqliteImage | undefined;
  #adopted: Adopted | undefined;
  /** What somebody has fsynced of SQLite's log in the present process. */
  #synced: DurableLog | undefined;
  #lostPower = false;

  constructor(directory: string, files: FileSystem) {
    this.directory = directory;
    this.files = files;
    mkdirSync(path.dirname(this.sqlitePath), { recursive: true });
  }

  /** Whether the power was lost since this was asked last. */
  takeLossOfPower(): boolean {
    const lost = this.#lostPower;
    this.#lostPower = false;
    return lost;
  }

  /** The folder of the content that counts. */
  get #contentDirectory(): string {
    const settings = path.join(this.directory, 'settings.json');
    const text = this.files.existsSync(settings) ? Buffer.from(this.files.readFileSync(settings)).toString() : '';
    const [, content = 'content-1'] = /"content": "(content-\d+)"/.exec(text) ?? [];
    return path.join(this.directory, content);
  }

  get sqlitePath(): string {
    return path.join(this.#contentDirectory, sqliteName);
  }

  get logDirectory(): string {
    return path.join(this.#contentDirectory, 'log');
  }

  /** A file of the simulated disk has got the name of a SQLite file. */
  adopt(filePath: string): void {
    makeReal(this.files, filePath);
    this.#adopted = { path: filePath, bytes: readFileSync(filePath) };
  }

  /** Somebody has fsynced the write-ahead log of a SQLite file. */
  noteSync(filePath: string): void {
    this.#synced = syncedLog(filePath);
  }

  /** Keeps SQLite's files as they are in this moment for the crash that follows. */
  freeze(): void {
    const known = [this.#image?.durable, this.#synced].filter((durable) => durable !== undefined);
    this.#frozen ??= SqliteImage.take(this.sqlitePath, known);
  }

  /** Puts the frozen files back after a kill. Returns the bytes that SQLite loses. */
  endProcess(): number {
    this.#restore(this.#takeFrozen());
    return 0;
  }

  /** The same after a loss of power. */
  losePower(chance: Chance): number {
    const image = this.#takeFrozen();
    const lostBytes = image.losePower(chance);
    this.#lostPower = true;
    this.#restore(image);
    this.#loseAdopted();
    return lostBytes;
  }

  #takeFrozen(): SqliteImage {
    const image = this.#frozen;
    assertInvariant(image !== undefined, 'the disk was frozen when the process ended');
    this.#frozen = undefined;
    this.#synced = undefined;
    return image;
  }

  #restore(image: SqliteImage): void {
    if (image.source === this.sqlitePath) {
      image.restore();
      this.#image = image;
    } else {
      makeReal(this.files, this.sqlitePath);
      this.#image = undefined;
    }
  }

  /** SQLite fsyncs what it writes to its file, and with it the rest; before that, the installation must have done so. */
  #loseAdopted(): void {
    const adopted = this.#adopted;
    if (adopted === undefined || adopted.path !== this.sqlitePath || !existsSync(adopted.path)) {
      return;
    }
    const isUnwritten = readFileSync(adopted.path).equals(adopted.bytes);
    const isOnDisk = this.files.existsSync(adopted.path);
    if (isUnwritten && isOnDisk) {
      writeFileSync(adopted.path, this.files.readFileSync(adopted.path));
    } else if (isUnwritten) {
      makeReal(this.files, adopted.path);
    }
    this.#adopted = undefined;
  }

  /** A new database has taken the name of this folder: SQLite's files belong to a former one. */
  wipe(): void {
    rmSync(this.directory, { recursive: true, force: true });
    this.#image = undefined;
    this.#frozen = undefined;
    this.#adopted = undefined;
    mkdirSync(path.dirname(this.sqlitePath), { recursive: true });
  }
}

/** Gives SQLite a file that the simulated disk has; without one there, SQLite finds none. */
export function makeReal(disk: FileSystem, filePath: string): void {
  mkdirSync(path.dirname(filePath), { recursive: true });
  for (const suffix of ['', '-wal', '-shm']) {
    rmSync(`${filePath}${suffix}`, { force: true });
  }
  if (disk.existsSync(filePath)) {
    writeFileSync(filePath, disk.readFileSync(filePath));
  }
}

/**
 * The files of copies that have moved to other nodes. They stay in `released/` of the data folder for a day, as a last resort after a wrong
 * move, unless the disk needs their room earlier. A folder is named `DATABASE.TIME.BYTES`; one that ends with `.kept` stays until
 * somebody discards it.
 */
import path from 'node:path';
import { asQuorateError } from '../../../errors/interface.ts';
import { type Runtime, Schedule } from '../../../runtime/interface.ts';

const retentionMs = 24 * 60 * 60_000;

/** Milliseconds between two checks, and the number of folders that one deletes at most, because deleting blocks the event loop. */
const purging = { intervalMs: 2_000, maxFolders: 20 } as const;

interface ReleasedFolder {
  readonly name: string;
  /** Milliseconds since 1970. */
  readonly releasedAtMs: number;
  readonly bytes: number;
}

interface ReleasedFoldersOptions {
  readonly directory: string;
  readonly runtime: Runtime;
  /** Whether the disk needs the room of these folders now. */
  readonly isDiskShort: () => boolean;
}

/** See the top of this file. */
export class ReleasedFolders implements Disposable {
  readonly #options: ReleasedFoldersOptions;
  readonly #schedule: Schedule;
  /** Oldest first. */
  #folders: ReleasedFolder[];

  constructor(options: ReleasedFoldersOptions) {
    const { runtime } = options;
    this.#options = options;
    this.#schedule = new Schedule(runtime.timers);
    this.#folders = this.#listNames()
      .flatMap(parseFolderName)
      .sort((a, b) => a.releasedAtMs - b.releasedAtMs);
    this.#purgeRegularly();
  }

  #listNames(): readonly string[] {
    const { directory, runtime } = this.#options;
    return runtime.files.existsSync(directory) ? runtime.files.listSync(directory) : [];
  }

  /** The databases of which a copy is kept. */
  get keptDatabases(): string[] {
    return [...new Set(this.#listNames().flatMap((name) => /^([^.]+)\.\d+\.kept$/.exec(name)?.[1] ?? []))];
  }

  /** Deletes all folders of a database, and returns their number. @throws QuorateError IO_ERROR */
  discard(database: string): number {
    const { directory, runtime } = this.#options;
    const names = this.#listNames().filter((name) => /^([^.]+)\.\d+\.(\d+|kept)$/.exec(name)?.[1] === database);
    this.#folders = this.#folders.filter(({ name }) => !names.includes(name));
    for (const name of names) {
      runtime.files.removeSync(path.join(directory, name));
    }
    return names.length;
  }

  /** Bytes that can be freed at any time. */
  get reclaimableBytes(): number {
    return this.#folders.reduce((sum, { bytes }) => sum + bytes, 0);
  }

  /** Returns the path to which the folder of a database is to be renamed. @param isKept whether it must never be deleted */
  reserve(database: string, { bytes, isKept }: { readonly bytes: number; readonly isKept: boolean }): string {
    const { directory, runtime } = this.#options;
    runtime.files.makeDirectorySync(directory);
    const name = `${database}.${Math.floor(runtime.clock.nowMs())}.${isKept ? 'kept' : bytes}`;
    this.#folders.push(...parseFolderName(name));
    this.#purgeRegularly();
    return path.join(directory, name);
  }

  #purgeRegularly(): void {
    if (this.#folders.length > 0) {
      this.#schedule.every(purging.intervalMs, () => this.#purge());
    }
  }

  /** Returns whether folders remain. */
  #purge(): boolean {
    const { directory, runtime, isDiskShort } = this.#options;
    try {
      const expiredAtMs = isDiskShort() ? Infinity : runtime.clock.nowMs() - retentionMs;
      const due = this.#folders.slice(0, purging.maxFolders).filter(({ releasedAtMs }) => releasedAtMs <= expiredAtMs);
      for (const folder of due) {
        // A folder that cannot be deleted must not hold up the others, or count as room. The next start tries it again.
        this.#folders.splice(this.#folders.indexOf(folder), 1);
        runtime.files.removeSync(path.join(directory, folder.name));
      }
    } catch (error) {
      runtime.logger.warn({ error: asQuorateError(error).message }, 'could not delete the files of a released copy');
    }
    return this.#folders.length > 0;
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}

/** Returns nothing for a folder that is kept, or that somebody else has put there. */
function parseFolderName(name: string): ReleasedFolder[] {
  const [, releasedAtMs, bytes] = /^[^.]+\.(\d+)\.(\d+)$/.exec(name) ?? [];
  return releasedAtMs === undefined ? [] : [{ name, releasedAtMs: Number(releasedAtMs), bytes: Number(bytes) }];
}

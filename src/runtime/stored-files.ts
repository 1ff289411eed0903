import { randomUUID } from 'node:crypto';
import fs from 'node:fs/promises';
import path from 'node:path';
import { QuorateError } from '../errors/interface.ts';
import { inheritOwnerAsync } from './file-owners.ts';
import { canSyncFolders } from './node-file-system.ts';
import type { Runtime } from './types.ts';

/**
 * A format of stored data. To change it, add a step; never change a step that was released. After an upgrade of Quorate, existing
 * data gets the missing steps when it is opened.
 */
export interface StoredFormat<Step> {
  /** For errors, such as `data folder`. */
  readonly name: string;
  /** The version before the first step. */
  readonly first: number;
  readonly steps: readonly Step[];
}

/** The version with all steps, which this version of Quorate writes. */
export function latestVersion({ first, steps }: StoredFormat<unknown>): number {
  return first + steps.length;
}

/** The steps that stored data of a version lacks. @throws QuorateError FORMAT_VERSION if a newer version of Quorate wrote it */
export function missingSteps<Step>(format: StoredFormat<Step>, version: number, place: string): readonly Step[] {
  // A damaged file can have NaN.
  if (!(version <= latestVersion(format))) {
    throw newerFormat(format.name, place, version, latestVersion(format));
  }
  return format.steps.slice(Math.max(0, version - format.first));
}

/** Stored data that may have an earlier version. */
interface StoredData<Target> {
  readonly version: number;
  /** Path of the file or folder. */
  readonly place: string;
  /** What the steps change. */
  readonly target: Target;
  /** Stores the new version after each step. */
  readonly save: (version: number) => void;
}

/**
 * Runs the missing steps. After a crash, the interrupted step runs again, so each must be repeatable unless it is rolled back.
 * @throws QuorateError FORMAT_VERSION, and errors of the steps
 */
export function upgradeStored<Target>(format: StoredFormat<(target: Target) => void>, data: StoredData<Target>): void {
  let { version } = data;
  for (const step of missingSteps(format, version, data.place)) {
    step(data.target);
    version += 1;
    data.save(version);
  }
}

/** The error for data of a newer version of Quorate. */
export function newerFormat(name: string, place: string, version: number, latest: number): QuorateError {
  return new QuorateError(
    'FORMAT_VERSION',
    `the ${name} ${place} has format version ${version}; this version of Quorate reads up to ${latest}`,
    {
      hint: 'A newer version of Quorate has written it. Install that version again.',
      details: { path: place, formatVersion: version },
    },
  );
}

interface OptionalFileOptions<Content> {
  readonly runtime: Pick<Runtime, 'files' | 'logger'>;
  readonly path: string;
  /** What the file contains, for the log. */
  readonly subject: string;
  /** Name of its database, for the log. */
  readonly database?: string | undefined;
  /** Checks the parsed JSON. Throws if it is not valid. */
  readonly parse: (value: unknown) => Content;
}

/** A JSON file that a node can do without, also after a power failure: errors are logged, and an unreadable file counts as missing. */
export class OptionalFile<Content> {
  readonly #options: OptionalFileOptions<Content>;

  constructor(options: OptionalFileOptions<Content>) {
    this.#options = options;
  }

  read(): Content | undefined {
    const { runtime, path, parse } = this.#options;
    if (!runtime.files.existsSync(path)) {
      return undefined;
    }
    try {
      return parse(JSON.parse(Buffer.from(runtime.files.readFileSync(path)).toString()));
    } catch (error) {
      this.#warn('read', error);
      return undefined;
    }
  }

  /** Returns whether the content was stored. */
  write(content: Content): boolean {
    const { runtime, path } = this.#options;
    try {
      runtime.files.replaceFileSync(path, Buffer.from(`${JSON.stringify(content, null, 2)}\n`));
      return true;
    } catch (error) {
      this.#warn('save', error);
      return false;
    }
  }

  #warn(action: string, error: unknown): void {
    const { runtime, path: file, subject, database } = this.#options;
    runtime.logger.warn({ database, file, error: String(error) }, `cannot ${action} ${subject}`);
  }
}

/** Begins the names of files that are not complete. */
const partialPrefix = '.partial-';

/** Age after which an incomplete file counts as left over from a crash. */
const abandonedMs = 60 * 60_000;

/** Maximum number of folders that are known to be durable. */
const maxKnownFolders = 10_000;

export interface FileArchiveEntry {
  readonly name: string;
  /** Undefined for a folder. */
  readonly sizeBytes: number | undefined;
}

/**
 * A folder of files that are created completely or not at all, and never changed. It can be on a slow or unreachable file system,
 * such as NFS: no method blocks the thread, except while root changes an owner.
 * Paths are relative to the folder. All methods throw the errors of `node:fs`.
 */
export class FileArchive {
  readonly #root: string;
  /** Folders that survive a power loss. */
  readonly #folders = new Set<string>();

  constructor(root: string) {
    this.#root = path.resolve(root);
  }

  /** Creates a file and its folders. They survive a power loss. @returns false if the file exists */
  async create(name: string, content: Uint8Array): Promise<boolean> {
    const target = path.join(this.#root, name);
    const folder = path.dirname(target);
    await this.#makeFolder(folder);
    const partial = path.join(folder, `${partialPrefix}${randomUUID()}`);
    try {
      await fs.writeFile(partial, content, { flag: 'wx', mode: 0o600, flush: true });
      await inheritOwnerAsync(partial);
      const isNew = await link(partial, target);
      // Also if the file exists: the process that created it may have been killed before this.
      await syncFolder(folder);
      return isNew;
    } catch (error) {
      this.#folders.clear();
      throw error;
    } finally {
      await ifExists(fs.unlink(partial));
    }
  }

  /** Undefined if the file does not exist. */
  read(name: string): Promise<Uint8Array | undefined> {
    return ifExists(fs.readFile(path.join(this.#root, name)));
  }

  /** The files and folders in a folder; empty if it does not exist. */
  async list(folder: string): Promise<FileArchiveEntry[]> {
    const entries = await ifExists(fs.readdir(path.join(this.#root, folder), { withFileTypes: true }));
    const found: FileArchiveEntry[] = [];
    for (const entry of entries ?? []) {
      const stats = entry.isFile() ? await ifExists(fs.stat(path.join(entry.parentPath, entry.name))) : undefined;
      const isRemoved = entry.isFile() && stats === undefined;
      if (!isRemoved && !entry.name.startsWith(partialPrefix)) {
        found.push({ name: entry.name, sizeBytes: stats?.size });
      }
    }
    return found;
  }

  /** Also succeeds if the file does not exist. */
  async remove(name: string): Promise<void> {
    await ifExists(fs.unlink(path.join(this.#root, name)));
  }

  /** Removes a folder with its content, and the folder above it if that becomes empty and is not the root. */
  async removeFolder(name: string): Promise<void> {
    const folder = path.join(this.#root, name);
    await fs.rm(folder, { recursive: true, force: true });
    this.#folders.clear();
    if (path.dirname(folder) !== this.#root) {
      // This fails if it has other content.
      await fs.rmdir(path.dirname(folder)).catch(() => {});
    }
  }

  async #makeFolder(folder: string): Promise<void> {
    if (this.#folders.has(folder)) {
      return;
    }
    const firstCreated = await fs.mkdir(folder, { recursive: true, mode: 0o700 });
    if (firstCreated !== undefined) {
      await inheritOwnerAsync(firstCreated);
    }
    const isNewRoot = firstCreated !== undefined && this.#root.startsWith(firstCreated);
    const existing = isNewRoot ? path.dirname(firstCreated) : this.#root;
    for (let created = folder; created !== existing; created = path.dirname(created)) {
      await syncFolder(path.dirname(created));
    }
    await removeAbandoned(folder);
    if (this.#folders.size >= maxKnownFolders) {
      this.#folders.clear();
    }
    this.#folders.add(folder);
  }
}

/** Gives a file a second name, unless that exists. */
async function link(from: string, to: string): Promise<boolean> {
  try {
    await fs.link(from, to);
    return true;
  } catch (error) {
    if (hasCode(error, 'EEXIST')) {
      return false;
    }
    throw error;
  }
}

async function syncFolder(folder: string): Promise<void> {
  if (canSyncFolders()) {
    await using handle = await fs.open(folder, 'r');
    await handle.sync();
  }
}

async function removeAbandoned(folder: string): Promise<void> {
  const partial = (await fs.readdir(folder)).filter((name) => name.startsWith(partialPrefix));
  for (const file of partial.map((name) => path.join(folder, name))) {
    const stats = await ifExists(fs.stat(file));
    if (stats !== undefined && Date.now() - stats.mtimeMs > abandonedMs) {
      await ifExists(fs.unlink(file));
    }
  }
}

async function ifExists<T>(result: Promise<T>): Promise<T | undefined> {
  try {
    return await result;
  } catch (error) {
    if (hasCode(error, 'ENOENT')) {
      return undefined;
    }
    throw error;
  }
}

function hasCode(error: unknown, code: string): boolean {
  return (error as NodeJS.ErrnoException).code === code;
}

import path from 'node:path';
import { QuorateError } from '../errors/interface.ts';
import { FileArchive, fileState, findAbsentMount, resolveLinks, type Timers } from '../runtime/interface.ts';
import type { ListOptions, ObjectStore, StoredObject } from './types.ts';

/** Time limit for an operation, because a network file system may never answer. */
const timeoutMs = 60_000;

const accessHint = 'Let the user who runs Quorate read and write this folder.';
const linkHint = 'Use a file system that supports hard links.';

/** Errors that do not go away by themselves, with hints. */
const refusals: Readonly<Record<string, string>> = {
  EACCES: accessHint,
  EPERM: `${accessHint} ${linkHint}`,
  EROFS:
    'The file system is read-only. Mount it read-write. Under systemd, add the folder to ReadWritePaths of the service.',
  ENOTDIR: 'A file has the name of a folder. Use another folder.',
  ENOTSUP: linkHint,
  EOPNOTSUPP: linkHint,
};

const spaceHint = 'Free up space on the file system of the backups.';

interface Selection extends ListOptions {
  readonly prefix: string;
  readonly after: string;
}

/** Objects as files in a folder, which can be on a network file system. */
export class FolderStore implements ObjectStore {
  readonly name: string;
  readonly #folder: string;
  readonly #files: FileArchive;
  readonly #timers: Timers;
  /** Operations that exceeded the time limit and still run. Each of them blocks one of the few threads for files. */
  #hanging = 0;

  constructor(name: string, folder: string, timers: Timers) {
    this.name = name;
    this.#folder = path.resolve(folder);
    this.#files = new FileArchive(folder);
    this.#timers = timers;
  }

  create(key: string, content: Uint8Array, signal?: AbortSignal): Promise<boolean> {
    return this.#run(signal, async () => {
      const file = fileOf(key);
      if (await this.#files.create(file, content)) {
        return true;
      }
      const stored = await this.#files.read(file);
      return stored !== undefined && Buffer.compare(stored, content) === 0;
    });
  }

  read(key: string, signal?: AbortSignal): Promise<Uint8Array | undefined> {
    return this.#run(signal, () => this.#files.read(fileOf(key)));
  }

  list(prefix: string, { after = '', signal }: ListOptions = {}): AsyncIterable<StoredObject> {
    return this.#listFolder('', { prefix, after, signal });
  }

  async folders(prefix: string, signal?: AbortSignal): Promise<string[]> {
    const entries = await this.#run(signal, () => this.#files.list(prefix));
    return entries.flatMap(({ name, sizeBytes }) => (sizeBytes === undefined ? [name] : [])).sort();
  }

  delete(key: string, signal?: AbortSignal): Promise<void> {
    return this.#run(signal, () => this.#files.remove(fileOf(key)));
  }

  deleteFolder(prefix: string, signal?: AbortSignal): Promise<void> {
    return this.#run(signal, () => this.#files.removeFolder(fileOf(prefix.slice(0, -1))));
  }

  /** The folder itself may be missing, as it is before a first start. This blocks the thread, so call it after the store has answered. */
  requirePresence(): void {
    const folder = resolveLinks(this.#folder);
    const mountPoint = findAbsentMount(folder);
    if (mountPoint !== undefined) {
      throw new QuorateError('BACKUP_UNAVAILABLE', `${this.name} is on ${mountPoint}, which is not mounted`, {
        hint: 'Mount it, or remove it from /etc/fstab.',
      });
    }
    const parent = path.dirname(folder);
    if (fileState(parent) === undefined) {
      throw new QuorateError('BACKUP_UNAVAILABLE', `${this.name} is in ${parent}, which does not exist`, {
        hint: 'Check backup-to, and mount its volume. If this location is new, create that folder.',
      });
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {}

  async *#listFolder(folder: string, selection: Selection): AsyncGenerator<StoredObject> {
    const { prefix, after, signal } = selection;
    const entries = await this.#run(signal, () => this.#files.list(folder));
    const found = entries.map(({ name, sizeBytes }) => ({
      // With its `/`, a folder is sorted like the keys in it.
      key: sizeBytes === undefined ? `${folder}${name}/` : `${folder}${name}`,
      sizeBytes,
    }));
    for (const { key, sizeBytes } of found.sort((a, b) => (a.key < b.key ? -1 : 1))) {
      if (sizeBytes !== undefined) {
        if (key.startsWith(prefix) && key > after) {
          yield { key, sizeBytes };
        }
      } else if ((key.startsWith(prefix) || prefix.startsWith(key)) && (key > after || after.startsWith(key))) {
        yield* this.#listFolder(key, selection);
      }
    }
  }

  /** Runs an operation with a time limit. If it hangs, all others fail until it ends. */
  async #run<T>(signal: AbortSignal | undefined, operation: () => Promise<T>): Promise<T> {
    if (this.#hanging > 0) {
      throw this.#hangs();
    }
    const ended = new AbortController();
    const running = operation();
    const limit = this.#timers.sleep(timeoutMs, AbortSignal.any([ended.signal, ...(signal ? [signal] : [])]));
    try {
      return await Promise.race([running, limit.then(() => this.#giveUp(running))]);
    } catch (error) {
      throw error instanceof QuorateError ? error : this.#failure(error);
    } finally {
      ended.abort();
    }
  }

  #giveUp(running: Promise<unknown>): never {
    this.#hanging += 1;
    const end = () => {
      this.#hanging -= 1;
    };
    running.then(end, end);
    throw this.#hangs();
  }

  #hangs(): QuorateError {
    return new QuorateError('BACKUP_UNAVAILABLE', `${this.name} does not answer`);
  }

  #failure(cause: unknown): QuorateError {
    const { code = 'unknown error' } = cause as NodeJS.ErrnoException;
    const message = `${this.name} cannot be used: ${code}`;
    const refusal = refusals[code];
    if (refusal !== undefined) {
      return new QuorateError('BACKUP_REFUSED', message, { hint: refusal, cause });
    }
    const isFull = code === 'ENOSPC' || code === 'EDQUOT';
    return new QuorateError('BACKUP_UNAVAILABLE', message, { hint: isFull ? spaceHint : undefined, cause });
  }
}

/** The path for a key. Keys come from the backup itself, and a forged one must not lead to other files. */
function fileOf(key: string): string {
  if (key.split('/').some((part) => part === '' || part === '.' || part === '..')) {
    throw new QuorateError('BACKUP_CORRUPT', `the backup refers to an impossible object: ${key}`);
  }
  return key;
}

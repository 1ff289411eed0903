import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import process from 'node:process';
import { isQuorateError, QuorateError } from '../errors/interface.ts';
import { inheritOwner, makeOwnedFolder } from './file-owners.ts';
import type { FileHandle, FileSystem } from './types.ts';

/** Error code for a file system that is, or has become, read-only. */
const readOnlyCode = 'EROFS';

const hints: Readonly<Record<string, string>> = {
  ENOSPC: 'Free up space on this file system.',
  EDQUOT: 'Free up space, or raise the quota.',
  [readOnlyCode]: 'The file system is read-only. Check the disk, then mount it read-write.',
};

const openFlags = { read: 'r', readwrite: 'r+', create: 'wx+' } as const;

/** Converts a system error. */
export function fileError(action: string, filePath: string, cause: unknown): QuorateError {
  const systemCode = (cause as NodeJS.ErrnoException).code ?? 'UNKNOWN';
  const full = systemCode === 'ENOSPC' || systemCode === 'EDQUOT';
  return new QuorateError(full ? 'DISK_FULL' : 'IO_ERROR', `cannot ${action} ${filePath}: ${systemCode}`, {
    cause,
    hint: hints[systemCode],
    details: { path: filePath, systemCode },
  });
}

/** Whether an error means that writes fail but reads work, because the disk is full or read-only. */
export function refusesWrites(error: unknown): boolean {
  return isQuorateError(error) && (error.code === 'DISK_FULL' || error.details?.['systemCode'] === readOnlyCode);
}

/** Whether a file is on a read-only file system. */
export function isReadOnlyStorage(filePath: string): boolean {
  try {
    fs.accessSync(filePath, fs.constants.W_OK);
    return false;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === readOnlyCode;
  }
}

/** Whether every user of the machine can read a file. @throws QuorateError IO_ERROR */
export function isReadableByOthers(filePath: string): boolean {
  return attempt('stat', filePath, () => (fs.statSync(filePath).mode & fs.constants.S_IROTH) !== 0);
}

/** Runs an action on a file, and converts system errors. @throws QuorateError IO_ERROR, DISK_FULL */
function attempt<T>(action: string, filePath: string, run: () => T): T {
  try {
    return run();
  } catch (error) {
    throw fileError(action, filePath, error);
  }
}

class NodeFileHandle implements FileHandle {
  readonly #descriptor: number;
  readonly #path: string;

  constructor(descriptor: number, filePath: string) {
    this.#descriptor = descriptor;
    this.#path = filePath;
  }

  get descriptor(): number {
    return this.#descriptor;
  }

  readSync(target: Uint8Array, position: number): number {
    return attempt('read', this.#path, () => {
      let done = 0;
      while (done < target.length) {
        const count = fs.readSync(this.#descriptor, target, done, target.length - done, position + done);
        if (count === 0) {
          break;
        }
        done += count;
      }
      return done;
    });
  }

  read(target: Uint8Array, position: number): Promise<number> {
    return new Promise((resolve, reject) => {
      fs.read(this.#descriptor, target, 0, target.length, position, (error, count) => {
        if (error) {
          reject(fileError('read', this.#path, error));
        } else {
          resolve(count);
        }
      });
    });
  }

  writeSync(source: Uint8Array, position: number): void {
    attempt('write', this.#path, () => {
      let done = 0;
      while (done < source.length) {
        done += fs.writeSync(this.#descriptor, source, done, source.length - done, position + done);
      }
    });
  }

  async write(source: Uint8Array, position: number): Promise<void> {
    for (let done = 0; done < source.length;) {
      done += await this.#writePart(source, done, position + done);
    }
  }

  #writePart(source: Uint8Array, from: number, position: number): Promise<number> {
    return new Promise((resolve, reject) => {
      fs.write(this.#descriptor, source, from, source.length - from, position, (error, count) => {
        if (error) {
          reject(fileError('write', this.#path, error));
        } else {
          resolve(count);
        }
      });
    });
  }

  syncSync(): void {
    attempt('fsync', this.#path, () => fs.fdatasyncSync(this.#descriptor));
  }

  sync(): Promise<void> {
    return new Promise((resolve, reject) => {
      fs.fdatasync(this.#descriptor, (error) => {
        if (error) {
          reject(fileError('fsync', this.#path, error));
        } else {
          resolve();
        }
      });
    });
  }

  truncateSync(sizeBytes: number): void {
    attempt('truncate', this.#path, () => fs.ftruncateSync(this.#descriptor, sizeBytes));
  }

  sizeSync(): number {
    return attempt('stat', this.#path, () => fs.fstatSync(this.#descriptor).size);
  }

  closeSync(): void {
    attempt('close', this.#path, () => fs.closeSync(this.#descriptor));
  }

  [Symbol.dispose](): void {
    this.closeSync();
  }
}

/**
 * Reads from a file that another thread of this process has open (`FileHandle.descriptor`).
 * @returns the number of bytes; 0 at the end of the file
 * @throws QuorateError IO_ERROR
 */
export function readDescriptorSync(descriptor: number, target: Uint8Array, position: number): number {
  return attempt('read', `descriptor ${descriptor}`, () => fs.readSync(descriptor, target, 0, target.length, position));
}

/** Windows refuses to fsync a folder, with EPERM (https://github.com/nodejs/node/issues/3879). */
export function canSyncFolders(): boolean {
  return process.platform !== 'win32';
}

function syncDirectory(directory: string): void {
  if (!canSyncFolders()) {
    return;
  }
  attempt('fsync', directory, () => {
    const descriptor = fs.openSync(directory, 'r');
    try {
      fs.fsyncSync(descriptor);
    } finally {
      fs.closeSync(descriptor);
    }
  });
}

/** Writes a temporary file, which then takes the place of the old one. */
function replaceFile(filePath: string, content: Uint8Array, mode: number, isSynced: boolean): void {
  attempt('write', filePath, () => {
    const temporary = `${filePath}.tmp`;
    const descriptor = fs.openSync(temporary, 'w', mode);
    try {
      // The owner changes first: a kill during the fsync would leave a temporary file that only root can overwrite.
      inheritOwner(temporary);
      fs.writeFileSync(descriptor, content);
      if (isSynced) {
        fs.fsyncSync(descriptor);
      }
    } finally {
      fs.closeSync(descriptor);
    }
    fs.renameSync(temporary, filePath);
  });
}

/** The file system of the operating system. */
export const nodeFileSystem: FileSystem = {
  openSync(filePath, mode) {
    const descriptor = attempt('open', filePath, () => fs.openSync(filePath, openFlags[mode], 0o600));
    if (mode === 'create') {
      inheritOwner(filePath);
    }
    return new NodeFileHandle(descriptor, filePath);
  },
  existsSync: (filePath) => fs.existsSync(filePath),
  fileSizeSync: (filePath) =>
    attempt('stat', filePath, () => fs.statSync(filePath, { throwIfNoEntry: false })?.size ?? 0),
  listSync(directory) {
    return attempt('list', directory, () => (fs.existsSync(directory) ? fs.readdirSync(directory).sort() : []));
  },
  makeDirectorySync(directory) {
    attempt('create', directory, () => makeOwnedFolder(directory, 0o700));
  },
  renameSync(from, to) {
    attempt('rename', from, () => fs.renameSync(from, to));
  },
  removeSync(filePath) {
    attempt('remove', filePath, () => fs.rmSync(filePath, { recursive: true, force: true }));
  },
  syncDirectorySync: syncDirectory,
  readFileSync: (filePath) => attempt('read', filePath, () => fs.readFileSync(filePath)),
  writeFileAtomicSync(filePath, content, mode = 0o600) {
    replaceFile(filePath, content, mode, true);
    syncDirectory(path.dirname(filePath));
  },
  replaceFileSync: (filePath, content) => replaceFile(filePath, content, 0o600, false),
  freeBytesSync: (filePath) =>
    attempt('get the free space of', filePath, () => {
      const { bavail, bsize } = fs.statfsSync(filePath);
      return bavail * bsize;
    }),
  totalBytesSync: (filePath) =>
    attempt('get the disk size of', filePath, () => {
      const { blocks, bsize } = fs.statfsSync(filePath);
      return blocks * bsize;
    }),
};

/** The folder for sockets and locks that cannot be in a data folder. A container with a read-only root file system still has `/dev/shm`. */
export function sharedTemporaryFolder(): string {
  return [os.tmpdir(), '/dev/shm'].find(isWritable) ?? os.tmpdir();
}

/** A temporary folder, by default in `TMPDIR`, that only this user can access. It is removed when it is disposed. */
export class ScratchFolder implements Disposable {
  readonly path: string;

  private constructor(folder: string) {
    this.path = folder;
  }

  /** @throws QuorateError IO_ERROR, DISK_FULL */
  static create(parent: string = os.tmpdir()): ScratchFolder {
    return new ScratchFolder(
      attempt('create a folder in', parent, () => fs.mkdtempSync(path.join(parent, 'quorate-'))),
    );
  }

  file(name: string): string {
    return path.join(this.path, name);
  }

  /** Copies a file to the folder, if it exists. @throws QuorateError IO_ERROR, DISK_FULL */
  copy(from: string, name: string): void {
    if (fs.existsSync(from)) {
      const target = this.file(name);
      attempt('copy', from, () => fs.copyFileSync(from, target, fs.constants.COPYFILE_FICLONE));
      attempt('write', target, () => fs.chmodSync(target, 0o600));
    }
  }

  [Symbol.dispose](): void {
    fs.rmSync(this.path, { recursive: true, force: true });
  }
}

/** The metadata of a file. Times are in milliseconds since 1970. */
export interface FileState {
  readonly device: number;
  readonly inode: number;
  readonly owner: number;
  readonly group: number;
  readonly mode: number;
  readonly sizeBytes: number;
  readonly modifiedMs: number;
  /** The last change of its content or metadata. */
  readonly changedMs: number;
}

/** Undefined if there is no such file. */
export function fileState(path: string): FileState | undefined {
  const found = attempt('read', path, () => fs.statSync(path, { throwIfNoEntry: false }));
  return (
    found && {
      device: found.dev,
      inode: found.ino,
      owner: found.uid,
      group: found.gid,
      mode: found.mode,
      sizeBytes: found.size,
      modifiedMs: found.mtimeMs,
      changedMs: found.ctimeMs,
    }
  );
}

/** Whether a file was created after both a time, in milliseconds since 1970, and the start of this process. */
export function isCreatedSince(path: string, sinceMs: number): boolean {
  const found = attempt('read', path, () => fs.statSync(path, { throwIfNoEntry: false }));
  return (found?.birthtimeMs ?? 0) > Math.max(sinceMs, performance.timeOrigin);
}

/** Whether this process may write to an existing file or folder. */
export function isWritable(filePath: string): boolean {
  try {
    fs.accessSync(filePath, fs.constants.W_OK);
    return true;
  } catch {
    return false;
  }
}

/**
 * Gives a file the permissions of another one, if that exists. Root also copies the owner.
 * @param isWritable whether the owner may write to it in any case
 * @throws QuorateError IO_ERROR
 */
export function copyPermissions(from: string, to: string, { isWritable = true } = {}): void {
  if (fs.existsSync(from)) {
    attempt('write', to, () => fs.chmodSync(to, fs.statSync(from).mode | (isWritable ? fs.constants.S_IWUSR : 0)));
    inheritOwner(to, from);
  }
}

/** Creates a folder of the application, with the usual permissions. @throws QuorateError IO_ERROR, DISK_FULL */
export function makeSharedDirectory(directory: string): void {
  attempt('create', directory, () => makeOwnedFolder(directory, 0o777));
}

/** Resolves the symbolic links in an absolute path, whose last parts need not exist. @throws QuorateError IO_ERROR */
export function resolveLinks(filePath: string): string {
  if (fileState(filePath) !== undefined) {
    return attempt('open', filePath, () => fs.realpathSync.native(filePath));
  }
  const parent = resolveLinks(path.dirname(filePath));
  return fs.lstatSync(filePath, { throwIfNoEntry: false })?.isSymbolicLink()
    ? resolveLinks(path.resolve(parent, fs.readlinkSync(filePath)))
    : path.join(parent, path.basename(filePath));
}

/**
 * Resolves symbolic links, because SQLite keeps the WAL and journal beside the real file.
 * @throws QuorateError IO_ERROR if there is no file; INVALID_ARGUMENT for a folder, pipe or device
 */
export function realFilePath(filePath: string): string {
  const real = attempt('open', filePath, () => fs.realpathSync(filePath));
  const stats = fs.statSync(real);
  if (!stats.isFile()) {
    throw new QuorateError('INVALID_ARGUMENT', `${filePath} is ${stats.isDirectory() ? 'a folder' : 'not a file'}`, {
      hint: 'Use the path of an SQLite file.',
    });
  }
  return real;
}

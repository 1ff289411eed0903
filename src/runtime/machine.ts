import fs, { readdirSync, readFileSync, readlinkSync, statSync } from 'node:fs';
import os from 'node:os';
import process from 'node:process';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { QuorateError } from '../errors/interface.ts';

/** Facts that the processes of a machine share. */
export interface Machine {
  /** Changes at each boot; empty if unknown. */
  readonly bootId: string;
  /** Changes when the file is replaced by another one; undefined if there is no file. */
  fileId(filePath: string): string | undefined;
  /** Creates a hard link, unless a file with that name exists. @throws QuorateError IO_ERROR */
  giveName(filePath: string, name: string): void;
  /** Type of the network file system of a path; undefined for a local one. @throws QuorateError IO_ERROR */
  networkFileSystem(filePath: string): string | undefined;
}

/** Types from statfs(2) of file systems that other machines can write to, or whose locks may be unreliable. */
const networkFileSystems = new Map([
  [0x6969, 'NFS'],
  [0x517b, 'SMB'],
  [0xfe534d42, 'SMB'],
  [0xff534d42, 'SMB'],
  [0x00c36400, 'Ceph'],
  [0x5346414f, 'AFS'],
  [0x6b414653, 'AFS'],
  [0x0bd00bd0, 'Lustre'],
  [0x47504653, 'GPFS'],
  [0x7461636f, 'OCFS2'],
  [0x01161970, 'GFS2'],
  [0x01021997, '9P'],
  [0x65735546, 'FUSE'],
]);

export const machine: Machine = {
  bootId: readBootId(),
  fileId(filePath) {
    const found = fs.statSync(filePath, { bigint: true, throwIfNoEntry: false });
    return found === undefined ? undefined : `${found.ino}`;
  },
  giveName(filePath, name) {
    try {
      fs.linkSync(filePath, name);
    } catch (cause) {
      if ((cause as NodeJS.ErrnoException).code !== 'EEXIST') {
        throw new QuorateError('IO_ERROR', `cannot link ${name}: ${(cause as Error).message}`, { cause });
      }
    }
  },
  networkFileSystem(filePath) {
    try {
      return networkFileSystems.get(fs.statfsSync(filePath).type);
    } catch (cause) {
      throw new QuorateError('IO_ERROR', `cannot examine ${filePath}: ${(cause as Error).message}`, { cause });
    }
  },
};

/** Processes in different time namespaces (time_namespaces(7)) have different clocks, so they count as different machines. */
function readBootId(): string {
  if (process.platform !== 'linux') {
    return '';
  }
  return `${fs.readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim()} ${timeNamespace()}`;
}

function timeNamespace(): string {
  try {
    return fs.readlinkSync('/proc/self/ns/time');
  } catch {
    return '';
  }
}

const openFiles = '/proc/self/fd';

/**
 * Memory that a process has allocated, in bytes, without mapped files. Default: this process. Only available on Linux, otherwise
 * undefined. See RssAnon in https://man7.org/linux/man-pages/man5/proc_pid_status.5.html.
 */
export function allocatedBytes(processId: number | 'self' = 'self'): number | undefined {
  const status = ifPossible(() => readFileSync(`/proc/${processId}/status`, 'utf8'));
  const [, kibibytes] = /RssAnon:\s+(\d+) kB/.exec(status ?? '') ?? [];
  return kibibytes === undefined ? undefined : Number(kibibytes) * 1024;
}

/** Total size of this process's open files whose path contains `text`, in bytes. Only available on Linux, otherwise 0. */
export function openFileBytes(text: string): number {
  const paths = (ifPossible(() => readdirSync(openFiles)) ?? []).map((descriptor) => `${openFiles}/${descriptor}`);
  // A file that is closed in the meantime counts as 0.
  const sizeOf = (file: string) => (readlinkSync(file).includes(text) ? statSync(file).size : 0);
  return paths.reduce((sum, file) => sum + (ifPossible(() => sizeOf(file)) ?? 0), 0);
}

function ifPossible<Result>(action: () => Result): Result | undefined {
  try {
    return action();
  } catch {
    return undefined;
  }
}

/** Added to the niceness of background threads. They get a tenth of a busy core, or all of an idle one. */
const addedNiceness = 10;
const lowestPriority = 19;

/**
 * Lowers the priority of the current thread, permanently. Does nothing except on Linux, because elsewhere it would affect the
 * whole process.
 * Source: setpriority(2), "C library/kernel differences".
 */
export function lowerThreadPriority(): void {
  if (process.platform === 'linux') {
    const ownThread = 0;
    os.setPriority(ownThread, Math.min(lowestPriority, os.getPriority(ownThread) + addedNiceness));
  }
}

/** Freeing memory stops this thread for up to 0.1 s, so it waits until so many databases were closed. */
const minClosed = 100;

/** How long no database may have been closed before that, in milliseconds: more may follow. */
const quietMs = 10_000;

/** After so many, it does not wait any longer. */
const maxClosed = 2_000;

let closed = 0;
let timer: NodeJS.Timeout | undefined;

/**
 * Call this when this thread has closed a database. Node and the C library free memory only when they need more, so a server that has
 * become idle would keep what hundreds of databases have used.
 */
export function noteClosedDatabase(): void {
  closed += 1;
  timer ??= setTimeout(freeAfterClosing, quietMs).unref();
  if (closed < maxClosed) {
    timer.refresh();
  }
}

function freeAfterClosing(): void {
  timer = undefined;
  if (closed >= minClosed) {
    closed = 0;
    freeUnusedMemory();
  }
}

export function freeUnusedMemory(): void {
  // The flag belongs to the process. With another value, Node would not use compiled code that it has cached.
  setFlagsFromString('--expose-gc');
  const collectGarbage = runInNewContext('globalThis.gc') as NodeJS.GCFunction | undefined;
  setFlagsFromString('--no-expose-gc');
  // Undefined if another thread has done the same at this moment.
  collectGarbage?.({ type: 'major', execution: 'sync', flavor: 'last-resort' });
  trimAllocator();
}

/** The part of https://nodejs.org/api/ffi.html that is used here. */
interface ForeignFunctions {
  dlopen(
    library: string,
    signatures: { readonly malloc_trim: { readonly arguments: readonly ['u64']; readonly return: 'i32' } },
  ): { readonly functions: { malloc_trim(keepBytes: bigint): number } };
}

/**
 * Lets glibc return what was freed between allocations that are still in use: after closing 1,000 databases, half of the memory of the
 * process. See https://man7.org/linux/man-pages/man3/malloc_trim.3.html
 */
function trimAllocator(): void {
  const { emitWarning } = process;
  // Node warns that this module is experimental.
  process.emitWarning = () => {};
  try {
    const { dlopen } = process.getBuiltinModule('node:ffi') as unknown as ForeignFunctions;
    dlopen('libc.so.6', { malloc_trim: { arguments: ['u64'], return: 'i32' } }).functions.malloc_trim(0n);
  } catch {
    // An earlier version of Node, or another C library. The memory is used again when databases are opened.
  } finally {
    process.emitWarning = emitWarning;
  }
}

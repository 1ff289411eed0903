import fs, { readdirSync, readFileSync, readlinkSync, statSync } from 'node:fs';
import os from 'node:os';
import process from 'node:process';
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

/** Total size of this process's open files whose path matches `pattern`, in bytes. Only available on Linux, otherwise 0. */
export function openFileBytes(pattern: RegExp): number {
  const paths = (ifPossible(() => readdirSync(openFiles)) ?? []).map((descriptor) => `${openFiles}/${descriptor}`);
  // A file that is closed in the meantime counts as 0.
  const sizeOf = (file: string) => (pattern.test(readlinkSync(file)) ? statSync(file).size : 0);
  return paths.reduce((sum, file) => sum + (ifPossible(() => sizeOf(file)) ?? 0), 0);
}

/** Returns undefined if the action throws. */
export function ifPossible<Result>(action: () => Result): Result | undefined {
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

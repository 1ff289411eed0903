import { readdirSync, readFileSync, writeFileSync } from 'node:fs';

const bytesPerMegabyte = 1_000_000;

/** Resident memory of a process and of those that it started, in megabytes. */
export interface ProcessMemory {
  readonly processes: number;
  /** The process with the most: the node itself. */
  readonly mainMb: number;
  /** All of them. Pages that several processes share, such as those of the program, count once for each. */
  readonly treeMb: number;
  /** All of them, with the pages of files counted once: what the machine would have back. */
  readonly treeOnceMb: number;
}

/** Reads the memory of a process tree from /proc. */
export function measureMemory(rootPid: number): ProcessMemory {
  const sizes = processTree(rootPid).map(residentMb);
  const sum = (part: (size: Resident) => number) => sizes.reduce((total, size) => total + part(size), 0);
  return {
    processes: sizes.length,
    mainMb: Math.max(...sizes.map(({ allMb }) => allMb)),
    treeMb: sum(({ allMb }) => allMb),
    treeOnceMb: sum(({ allMb, fileMb }) => allMb - fileMb) + Math.max(...sizes.map(({ fileMb }) => fileMb)),
  };
}

/** Sums the resident memory, threads and file descriptors of a process tree. Processes that end meanwhile count as nothing. */
export function measureProcesses(rootPid: number): Record<'memoryMb' | 'threads' | 'openFiles', number> {
  const pids = processTree(rootPid);
  const sum = (read: (pid: number) => number) =>
    pids.reduce((total, pid) => total + (unlessEnded(() => read(pid), 0) || 0), 0);
  return {
    memoryMb: sum((pid) => residentMb(pid).allMb),
    threads: sum((pid) => readdirSync(`/proc/${pid}/task`).length),
    openFiles: sum((pid) => readdirSync(`/proc/${pid}/fd`).length),
  };
}

/** Memory of one process, and the part of it that is pages of files. */
interface Resident {
  readonly allMb: number;
  readonly fileMb: number;
}

/** Of the kernel's counters of processor time, https://man7.org/linux/man-pages/man5/proc_pid_stat.5.html. */
const ticksPerSecond = 100;

/** Seconds of processor time that a process and those that it started have used, including those that have ended. */
export function processorSeconds(rootPid: number): number {
  return processTree(rootPid).reduce((sum, pid) => sum + ticksOf(pid), 0) / ticksPerSecond;
}

/** Microseconds of processor time that this process and its children have used for each operation since `processorSeconds` was `before`. */
export function microsecondsEach(before: number, operations: number): number {
  return ((processorSeconds(process.pid) - before) / operations) * 1_000_000;
}

/** Bytes that a process and those that it started have written to disks. Files in memory (tmpfs) and sockets do not count. */
export function writtenBytes(rootPid: number): number {
  const bytesOf = (pid: number) => {
    const counters = unlessEnded(() => readFileSync(`/proc/${pid}/io`, 'utf8'), '');
    return Number(/^write_bytes: (\d+)$/m.exec(counters)?.[1] ?? 0);
  };
  return processTree(rootPid).reduce((sum, pid) => sum + bytesOf(pid), 0);
}

/** Seconds of processor time that the running threads whose names begin like this have used in a process. */
export function threadSeconds(pid: number, name: string): number {
  const tasks = readdirSync(`/proc/${pid}/task`).filter((task) => programName(Number(task)).startsWith(name));
  const ticks = tasks.flatMap((task) => readTicks(`/proc/${pid}/task/${task}/stat`).slice(0, 2));
  return ticks.reduce((sum, count) => sum + count, 0) / ticksPerSecond;
}

function ticksOf(pid: number): number {
  return readTicks(`/proc/${pid}/stat`).reduce((sum, count) => sum + count, 0);
}

/** The time in user mode and in the kernel, first of a process or thread itself, then of its children that have ended. */
function readTicks(statFile: string): number[] {
  const stat = unlessEnded(() => readFileSync(statFile, 'utf8'), '');
  // The name of the program, in parentheses, may hold blanks.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  return fields.slice(11, 15).map(Number);
}

/** What is read about a process, or `otherwise` if it has ended meanwhile. */
function unlessEnded<T>(read: () => T, otherwise: T): T {
  try {
    return read();
  } catch (error) {
    // The descriptors of a process that is ending belong to root.
    if (['ENOENT', 'ESRCH', 'EACCES'].includes(String((error as NodeJS.ErrnoException).code))) {
      return otherwise;
    }
    throw error;
  }
}

/** The name of the program that a process runs; empty if it has ended. */
export function programName(pid: number): string {
  return unlessEnded(() => readFileSync(`/proc/${pid}/comm`, 'utf8'), '').trim();
}

/** A process and all that it has started. */
export function processTree(pid: number): number[] {
  const tasks = unlessEnded(() => readdirSync(`/proc/${pid}/task`), []);
  const children = tasks.flatMap((task) => {
    const pids = unlessEnded(() => readFileSync(`/proc/${pid}/task/${task}/children`, 'utf8'), '');
    return pids.split(' ').filter(Boolean).map(Number);
  });
  return [pid, ...children.flatMap(processTree)];
}

/** The highest resident memory that a process has had since the last call, in megabytes. */
export function takePeakMemoryMb(pid: number): number {
  const peakMb = megabytesOf(readFileSync(`/proc/${pid}/status`, 'utf8'), 'VmHWM');
  // https://man7.org/linux/man-pages/man5/proc_pid_clear_refs.5.html
  writeFileSync(`/proc/${pid}/clear_refs`, '5');
  return peakMb;
}

function megabytesOf(status: string, field: string): number {
  const kibibytes = new RegExp(`^${field}:\\s+(\\d+) kB$`, 'm').exec(status)?.[1];
  return (Number(kibibytes ?? Number.NaN) * 1024) / bytesPerMegabyte;
}

function residentMb(pid: number): Resident {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8');
  return { allMb: megabytesOf(status, 'VmRSS'), fileMb: megabytesOf(status, 'RssFile') };
}

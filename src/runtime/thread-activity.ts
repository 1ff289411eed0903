/** Tells from outside whether a thread works, also while it is inside native code and answers no messages. */
import { readFileSync, readlinkSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';

export interface ThreadActivity {
  /** Whether the thread runs, or waits only for a processor. */
  readonly isRunnable: boolean;
  /** Changes when the thread has used processor time, or has completed reads or writes. */
  readonly workCount: number;
}

/** The other threads of a process count as working once they have used this many microseconds, which idle ones take long for. */
const processorStepUs = 50_000;

/** Indexes of `majflt`, `utime` and `stime` in `/proc/PID/stat`, counted from the state of the thread; see proc_pid_stat(5). */
const workFields = [9, 11, 12];

/** The number by which Linux knows the calling thread; 0 on other systems. */
export function systemThreadId(): number {
  try {
    return Number(path.basename(readlinkSync('/proc/thread-self')));
  } catch {
    return 0;
  }
}

/** Where the system does not describe single threads, this reports on all threads of the process except the calling one. */
export function threadActivity(threadId: number): ThreadActivity {
  const stat = readThreadFile(threadId, 'stat');
  if (stat === undefined) {
    const all = process.cpuUsage();
    const own = process.threadCpuUsage();
    const othersUs = all.user + all.system - own.user - own.system;
    return { isRunnable: false, workCount: Math.floor(othersUs / processorStepUs) };
  }
  const fields = statFields(stat);
  const transferredBytes = readThreadFile(threadId, 'io')?.match(/(?<=^[rw]char: )\d+/gm) ?? [];
  const counts = [...workFields.map((index) => fields[index]), ...transferredBytes];
  return { isRunnable: fields[0] === 'R', workCount: counts.reduce((sum, count) => sum + Number(count), 0) };
}

/** How a thread has spent its time since it started, in milliseconds. */
export interface ThreadTimes {
  readonly runningMs: number;
  /** The time in which it could have run, but had no core. A wait counts only when it has ended. */
  readonly starvedMs: number;
  readonly isRunnable: boolean;
}

/**
 * The times of a thread of this process, or of the main thread of another. Undefined where the system does not tell.
 * See https://docs.kernel.org/scheduler/sched-stats.html#proc-pid-schedstat
 */
export function threadTimes(threadId: number, processId: number | 'self' = 'self'): ThreadTimes | undefined {
  const [runningNs = 0, starvedNs = 0] = readThreadFile(threadId, 'schedstat', processId)?.split(' ').map(Number) ?? [];
  const stat = readThreadFile(threadId, 'stat', processId);
  if (runningNs === 0 || stat === undefined) {
    return undefined;
  }
  return { runningMs: runningNs / 1e6, starvedMs: starvedNs / 1e6, isRunnable: statFields(stat)[0] === 'R' };
}

/**
 * The part of `elapsedMs` between two looks at a thread in which it has run or has been blocked, as opposed to waiting for a core. On a
 * machine that is short of processor time, even short work takes long, and would be no faster on another thread or in another process.
 */
export function occupiedMs(elapsedMs: number, first: ThreadTimes | undefined, last: ThreadTimes | undefined): number {
  if (first === undefined || last === undefined) {
    return elapsedMs;
  }
  // A runnable thread may be in a wait for a core that is not counted yet.
  return Math.max(
    0,
    last.isRunnable ? last.runningMs - first.runningMs : elapsedMs - (last.starvedMs - first.starvedMs),
  );
}

/** The fields of `/proc/PID/stat` from the state on. The name before it stands in parentheses, and can contain spaces. */
function statFields(stat: string): string[] {
  return stat.slice(stat.lastIndexOf(')') + 2).split(' ');
}

/** Whether a signal or a debugger has stopped a process. Only Linux tells; elsewhere this is false. */
export function isProcessSuspended(processId: number): boolean {
  try {
    return /^State:\s*t/im.test(readFileSync(`/proc/${processId}/status`, 'latin1'));
  } catch {
    return false;
  }
}

function readThreadFile(
  threadId: number,
  name: 'stat' | 'io' | 'schedstat',
  processId: number | 'self' = 'self',
): string | undefined {
  try {
    return threadId === 0 ? undefined : readFileSync(`/proc/${processId}/task/${threadId}/${name}`, 'latin1');
  } catch {
    return undefined;
  }
}

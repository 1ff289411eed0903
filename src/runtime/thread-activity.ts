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
  // The name of the thread stands in parentheses, and can contain spaces.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  const transferredBytes = readThreadFile(threadId, 'io')?.match(/(?<=^[rw]char: )\d+/gm) ?? [];
  const counts = [...workFields.map((index) => fields[index]), ...transferredBytes];
  return { isRunnable: fields[0] === 'R', workCount: counts.reduce((sum, count) => sum + Number(count), 0) };
}

/** Whether a signal or a debugger has stopped a process. Only Linux tells; elsewhere this is false. */
export function isProcessSuspended(processId: number): boolean {
  try {
    return /^State:\s*t/im.test(readFileSync(`/proc/${processId}/status`, 'latin1'));
  } catch {
    return false;
  }
}

function readThreadFile(threadId: number, name: 'stat' | 'io'): string | undefined {
  try {
    return threadId === 0 ? undefined : readFileSync(`/proc/self/task/${threadId}/${name}`, 'latin1');
  } catch {
    return undefined;
  }
}

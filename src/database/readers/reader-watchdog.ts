/**
 * Runs on a second thread of a reader process. Kills the process when its node has ended, or when a query needs too much memory
 * or temporary disk space. The main thread cannot detect this during a long SQLite statement.
 */
import process from 'node:process';
import { workerData } from 'node:worker_threads';
import { allocatedBytes, openFileBytes } from '../../runtime/interface.ts';
import { tooLargeSignal, type WatchdogOptions } from './reader-messages.ts';

/** How often memory is checked, in milliseconds; the other checks run every `fullCheckEvery` rounds. */
const memoryIntervalMs = 50;
const fullCheckEvery = 10;

/** Limit for temporary files, as a multiple of the memory limit. */
const temporaryShare = 2;

/** Prefix of SQLite's temporary files, which it deletes right after creating them: https://www.sqlite.org/tempfiles.html */
const temporaryPrefix = '/etilqs_';

const { nodeProcessId, maxBytes } = workerData as WatchdogOptions;
const never = new Int32Array(new SharedArrayBuffer(4));

function isTooLarge(): boolean {
  const bytes = process.memoryUsage.rss();
  // SQLite maps parts of its temporary files into memory; these pages count as files, not as memory.
  return bytes > maxBytes && (allocatedBytes() ?? bytes) > maxBytes;
}

for (let round = 1; ; round += 1) {
  Atomics.wait(never, 0, 0, memoryIntervalMs);
  const isFullCheck = round % fullCheckEvery === 0;
  if (isTooLarge() || (isFullCheck && openFileBytes(temporaryPrefix) > maxBytes * temporaryShare)) {
    process.kill(process.pid, tooLargeSignal);
  }
  if (isFullCheck && process.ppid !== nodeProcessId) {
    process.kill(process.pid, 'SIGKILL');
  }
}

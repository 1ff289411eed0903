/**
 * Runs on a second thread of a reader process, a child process that runs queries for a node. Kills the process when that node has ended, or
 * when a query needs too much memory or temporary disk space. The main thread cannot detect this during a long SQLite statement.
 */
import process from 'node:process';
import { workerData } from 'node:worker_threads';
import { allocatedBytes, openFileBytes } from '../../runtime/interface.ts';
import { tooLargeSignal, type WatchdogOptions } from './reader-messages.ts';

/** How often memory is checked, in milliseconds; the other checks run every `roundsPerFullCheck` rounds. */
const memoryIntervalMs = 50;
const roundsPerFullCheck = 10;

/** Limit for temporary files, as a multiple of the memory limit. */
const temporaryFilesFactor = 2;

/**
 * Matches the paths of SQLite's temporary files. Where possible, SQLite 3.54 creates them without a name (`O_TMPFILE`), and Linux shows
 * their inode numbers. Otherwise their names have a prefix: https://www.sqlite.org/tempfiles.html
 */
const temporaryFile = /\/#\d+ \(deleted\)$|\/etilqs_/;

const { nodeProcessId, maxBytes } = workerData as WatchdogOptions;
const sleepCell = new Int32Array(new SharedArrayBuffer(4));

function exceedsMemoryLimit(): boolean {
  const bytes = process.memoryUsage.rss();
  // SQLite maps parts of its temporary files into memory; these pages count as files, not as memory.
  return bytes > maxBytes && (allocatedBytes() ?? bytes) > maxBytes;
}

for (let round = 1; ; round += 1) {
  Atomics.wait(sleepCell, 0, 0, memoryIntervalMs);
  const isFullCheck = round % roundsPerFullCheck === 0;
  if (exceedsMemoryLimit() || (isFullCheck && openFileBytes(temporaryFile) > maxBytes * temporaryFilesFactor)) {
    process.kill(process.pid, tooLargeSignal);
  }
  if (isFullCheck && process.ppid !== nodeProcessId) {
    process.kill(process.pid, 'SIGKILL');
  }
}

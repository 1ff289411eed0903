/**
 * Entry of the worker thread that runs one long task on a whole database file, such as an export or an integrity check, so that the task
 * blocks neither the node's thread nor a writer.
 */

import { parentPort, workerData } from 'node:worker_threads';
import { asQuorateError, type ErrorCode, QuorateError } from '../errors/interface.ts';
import { decodeRecords, type LogRecord } from '../log/interface.ts';
import { nodeFileSystem } from '../runtime/interface.ts';
import {
  adoptFile,
  adoptInPlace,
  checkIntegrity,
  checkpointFile,
  checkSnapshot,
  chunkOf,
  compactSnapshot,
  endsTransaction,
  exportDatabase,
  logicalDigest,
  ReplicaConnection,
} from '../sqlite/interface.ts';
import type { MaintenanceAnswer, ThreadTask } from './file-work.ts';
import { buildLog } from './snapshots/log-building.ts';
import { RecordApplier } from './writer/recovery.ts';

/** Errors that say nothing about the record that was being applied. */
const fileErrorCodes: ReadonlySet<ErrorCode> = new Set(['IO_ERROR', 'DATABASE_CORRUPT']);

async function run(task: ThreadTask): Promise<unknown> {
  switch (task.task) {
    case 'digest':
      return logicalDigest(task.file);
    case 'export':
      return exportDatabase(task.file, task.target);
    case 'adopt':
      // Turns a copy of a plain SQLite file into the content of a new database.
      return await adoptFile(task);
    case 'adopt in place':
      return adoptInPlace(task);
    case 'build log':
      return buildLog(nodeFileSystem, task);
    case 'check':
      return checkSnapshot(task.file);
    case 'integrity':
      return checkIntegrity(task.file);
    case 'compact':
      // Rewrites a copy so that no traces of deleted rows remain.
      return compactSnapshot(task.file);
    case 'checkpoint':
      return checkpointFile(task.file);
    case 'replay':
      return await replayRecords(task.file, task.records);
  }
}

const answer: MaintenanceAnswer = await run(workerData as ThreadTask).then(
  (value) => ({ value }),
  (error: unknown) => ({ error: asQuorateError(error).serialize() }),
);
parentPort?.postMessage(answer);

/**
 * Applies consecutive records to a SQLite file that has no log, up to the last whole transaction among them. Each piece of them is committed
 * when it ends with one. In the end, everything is in the file itself, and on disk.
 * @throws QuorateError DIVERGED …, with `failedTxId` in its details if a record is the cause; DISK_FULL, IO_ERROR; the errors of `pieces`
 */
export async function replayRecords(file: string, pieces: AsyncIterable<Uint8Array>): Promise<void> {
  using connection = ReplicaConnection.open(file);
  const applier = new RecordApplier(connection);
  /** The last chunk so far of an unfinished transaction. */
  let unfinished: LogRecord | undefined;
  try {
    for await (const piece of pieces) {
      for (const record of decodeRecords(piece)) {
        endEarlierTransaction(applier, unfinished, record);
        replayRecord(applier, record);
        unfinished = endsTransaction(record) ? undefined : record;
      }
      if (unfinished === undefined) {
        applier.commit();
      }
    }
  } finally {
    applier.rollback();
  }
  connection.followAutoVacuum();
  connection.checkpoint('truncate');
}

/** Call this before a record. Only later records show whether chunks must be rolled back, so they get a SQLite transaction of their own. */
function endEarlierTransaction(applier: RecordApplier, unfinished: LogRecord | undefined, next: LogRecord): void {
  const index = chunkOf(next.operations)?.index;
  if (unfinished !== undefined && (index ?? 0) === 0) {
    applier.rollback();
    // The last abandoned chunk counts without its changes, because the term of the next record begins after it.
    applier.add({ ...unfinished, operations: new Uint8Array() });
  } else if (index === 0) {
    applier.commit();
  }
}

function replayRecord(applier: RecordApplier, record: LogRecord): void {
  try {
    applier.add(record);
  } catch (cause) {
    const { code, message, hint, details, retryable } = asQuorateError(cause);
    if (retryable || fileErrorCodes.has(code)) {
      throw cause;
    }
    throw new QuorateError(code, message, { cause, hint, details: { ...details, failedTxId: record.txId } });
  }
}

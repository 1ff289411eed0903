/**
 * Entry of the worker thread that runs one long task on a whole database file, such as an export or an integrity check, so that the task
 * blocks neither the node's thread nor a writer.
 */
import { parentPort, workerData } from 'node:worker_threads';
import { asQuorateError, type ErrorCode, QuorateError } from '../errors/interface.ts';
import { decodeRecords, type TxId } from '../log/interface.ts';
import {
  adoptFile,
  checkIntegrity,
  checkpointFile,
  checkSnapshot,
  compactSnapshot,
  exportDatabase,
  logicalDigest,
  ReplicaConnection,
} from '../sqlite/interface.ts';
import type { MaintenanceAnswer, ThreadTask } from './file-work.ts';
import { applyRecords } from './writer/recovery.ts';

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
 * Applies consecutive records to a SQLite file that has no log. Each chunk of records becomes one SQLite transaction. In the end,
 * everything is in the file itself, and on disk.
 * @throws QuorateError DIVERGED …, with `failedTxId` in its details if a record is the cause; DISK_FULL, IO_ERROR; the errors of `records`
 */
export async function replayRecords(file: string, records: AsyncIterable<Uint8Array>): Promise<void> {
  using connection = ReplicaConnection.open(file);
  for await (const chunk of records) {
    replayChunk(connection, chunk);
  }
  connection.checkpoint('truncate');
}

function replayChunk(connection: ReplicaConnection, chunk: Uint8Array): void {
  let applyingTxId: TxId | undefined;
  const records = function* () {
    for (const record of decodeRecords(chunk)) {
      applyingTxId = record.txId;
      yield record;
    }
    applyingTxId = undefined;
  };
  try {
    applyRecords(connection, records());
  } catch (cause) {
    const { code, message, hint, details, retryable } = asQuorateError(cause);
    if (applyingTxId === undefined || retryable || fileErrorCodes.has(code)) {
      throw cause;
    }
    throw new QuorateError(code, message, { cause, hint, details: { ...details, failedTxId: applyingTxId } });
  }
}

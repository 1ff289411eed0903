/** Makes a temporary copy of a database as it was at an earlier time or transaction, from which users can inspect and restore rows. */
import path from 'node:path';
import { type RestoreProgress, restoreDatabase, withRestoreCommand } from '../../../backup/interface.ts';
import { Database, type DatabaseContext, logPath, requireFreeBytes } from '../../../database/interface.ts';
import { type ErrorCode, isQuorateError, QuorateError } from '../../../errors/interface.ts';
import { type LogPosition, readLogRange } from '../../../log/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import {
  copySnapshot,
  inverseOperations,
  ReplicaConnection,
  removeDatabaseFile,
  renameToPresentNames,
} from '../../../sqlite/interface.ts';
import { openPastBackup, PastLog } from './past-log.ts';
import type { CopyRequest, CopyStep, PastCopy } from './types.ts';

/** Size of the records that are undone in one SQLite transaction, in bytes. They are in memory meanwhile. */
const undoBlockBytes = 8 * 1024 * 1024;

/** If more bytes of records than this must be undone, restoring a backup is faster. */
const maxUndoneBytes = 256 * 1024 * 1024;

/** How often the progress of a restore is reported, in milliseconds. */
const progressIntervalMs = 300;

/**
 * Errors which mean that the log cannot produce the state: it no longer goes back so far, lacks old values, or has an unreadable record.
 */
const logInsufficientCodes: ReadonlySet<ErrorCode> = new Set([
  'SNAPSHOT_REQUIRED',
  'DIVERGED',
  'SCHEMA_MISMATCH',
  'PROTOCOL_ERROR',
]);

/**
 * Makes a copy of a database at an earlier point. It first tries to undo the later log records, newest first, in a copy of the current
 * content, which needs no backup. If the log is not enough for that, it restores the backup.
 * @throws QuorateError INVALID_ARGUMENT, BACKUP_NOT_FOUND, DISK_FULL, and those of a restore
 */
export async function* makePastCopy(original: CopyRequest, runtime: Runtime): AsyncGenerator<CopyStep> {
  // Doubling the required free space makes the copy fail before it fills the disk so far that live databases refuse writes.
  const request = { ...original, limits: { ...original.limits, minFreeBytes: 2 * original.limits.minFreeBytes } };
  const { source, directory } = request;
  runtime.files.makeDirectorySync(directory);
  const copy = yield* copyFromLog(request, runtime);
  if (copy !== undefined) {
    return yield { kind: 'done', copy };
  }
  if (source.targets.length === 0) {
    throw new QuorateError('BACKUP_NOT_FOUND', `the log of ${source.database} does not show that state`, {
      hint: 'It no longer goes back so far, or the schema has changed since. A continuous backup reaches further: start the server with --backup-to.',
    });
  }
  yield { kind: 'needs-backup' };
  yield* copyFromBackup(request, runtime);
}

/** Returns undefined if the log is not enough. */
async function* copyFromLog(
  { source, directory, point, limits }: CopyRequest,
  runtime: Runtime,
): AsyncGenerator<CopyStep, PastCopy | undefined> {
  const { files } = runtime;
  using log = new PastLog(source, runtime);
  const txId =
    point.kind === 'time'
      ? await log.txIdOfStateAt(point.atMs)
      : point.kind === 'latest'
        ? log.appliedPosition.txId
        : point.txId;
  const position = txId === undefined ? undefined : await log.reader.positionOf(txId);
  if (position === undefined) {
    return undefined;
  }
  const file = path.join(directory, 'past.sqlite');
  const maxBytes = source.targets.length > 0 ? maxUndoneBytes : Infinity;
  const blocks = (after: LogPosition, end: LogPosition) =>
    listBlocks(readLogRange(files, logPath(path.dirname(source.file)), after.txId + 1, end), { after, end, maxBytes });
  try {
    const blocksBeforeCopy = blocks(position, log.appliedPosition);
    requireFreeBytes(files, directory, files.fileSizeSync(source.file), limits.minFreeBytes);
    const end = await copySnapshot(source.file, file);
    const blocksToUndo = [...blocksBeforeCopy, ...blocks(log.appliedPosition, end)].reverse();
    using copy = ReplicaConnection.open(file);
    for (const [i, block] of blocksToUndo.entries()) {
      const records = Array.from(readLogRange(files, logPath(path.dirname(source.file)), block.firstTxId, block.end));
      copy.begin();
      for (const { operations } of records.reverse()) {
        // `rowsOnly` leaves AUTOINCREMENT values and pragmas as they are, instead of refusing a record that changes them.
        copy.undo(operations, { rowsOnly: true });
      }
      copy.commit();
      yield { kind: 'progress', progress: progressOf((i + 1) / blocksToUndo.length) };
    }
    // `names` lists renamed tables. There are none, because changes of the schema cannot be undone.
    return { file, txId: position.txId, hash: Uint8Array.from(position.hash), names: [] };
  } catch (error) {
    if (isQuorateError(error) && logInsufficientCodes.has(error.code)) {
      removeDatabaseFile(file);
      return undefined;
    }
    throw error;
  }
}

function progressOf(fraction: number): RestoreProgress {
  return { phase: 'transactions', fraction, bytes: 0, bytesPerSecond: 0 };
}

/** Consecutive records that are undone in one SQLite transaction. */
interface UndoBlock {
  readonly firstTxId: number;
  readonly end: Pick<LogPosition, 'txId' | 'hash'>;
}

interface BlockLimits {
  readonly after: LogPosition;
  readonly end: LogPosition;
  readonly maxBytes: number;
}

/** Divides records into blocks. @throws QuorateError SNAPSHOT_REQUIRED if they cannot be undone, or are too many */
function listBlocks(records: ReturnType<typeof readLogRange>, { after, end, maxBytes }: BlockLimits): UndoBlock[] {
  const blocks: UndoBlock[] = [];
  let firstTxId = after.txId + 1;
  let currentBlockBytes = 0;
  let totalBytes = 0;
  for (const { txId, hash, sizeBytes, operations } of end.txId <= after.txId ? [] : records) {
    currentBlockBytes += sizeBytes;
    totalBytes += sizeBytes;
    if (totalBytes > maxBytes || inverseOperations(operations, { rowsOnly: true }) === undefined) {
      throw new QuorateError('SNAPSHOT_REQUIRED', `transaction ${txId} cannot be undone`);
    }
    if (currentBlockBytes >= undoBlockBytes || txId === end.txId) {
      blocks.push({ firstTxId, end: { txId, hash: Uint8Array.from(hash) } });
      firstTxId = txId + 1;
      currentBlockBytes = 0;
    }
  }
  return blocks;
}

async function* copyFromBackup(
  { source, directory, point, limits }: CopyRequest,
  runtime: Runtime,
): AsyncGenerator<CopyStep> {
  await using openedBackup = await openPastBackup(source, runtime, point);
  // This temporary copy belongs to no node.
  const context = { runtime, name: source.database, directory: path.join(directory, 'restored'), origin: 0n, limits };
  let progress: RestoreProgress | undefined;
  const restoring = restoreDatabase({
    backup: openedBackup.backup,
    point,
    context,
    workDirectory: path.join(directory, 'unfinished'),
    onProgress: (latest) => {
      progress = latest;
    },
  }).catch((error: unknown) => {
    // If the hint of the error suggests a restore command, it must name the one that the user has run.
    throw withRestoreCommand(error, () => `quorate restore-rows ${source.database}`);
  });
  const isDone = () =>
    Promise.race([restoring.then(() => true), runtime.timers.sleep(progressIntervalMs).then(() => false)]);
  while (!(await isDone())) {
    if (progress !== undefined) {
      yield { kind: 'progress', progress };
    }
  }
  const { end } = await restoring;
  const file = await sqliteFileOf(context);
  yield {
    kind: 'done',
    copy: { file, txId: end.txId, hash: undefined, names: renameToPresentNames(source.file, file) },
  };
}

async function sqliteFileOf(context: DatabaseContext): Promise<string> {
  await using database = await Database.open(context);
  return database.filePath;
}

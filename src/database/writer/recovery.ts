/**
 * Keeps the SQLite file exactly the result of the transaction log up to the position that the file stores (I4): checks that position,
 * replays missing records, and syncs the file before the log drops records. Repair and compaction of the file are here, too.
 */
import path from 'node:path';
import type { DatabaseLimits } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import type { LogPosition, LogRecord, TransactionLog } from '../../log/interface.ts';
import type { VisibleHistory } from '../../position/interface.ts';
import type { FileHandle, FileSystem } from '../../runtime/interface.ts';
import {
  type AppliedPosition,
  PrimaryConnection,
  type PrimaryOptions,
  ReplicaConnection,
} from '../../sqlite/interface.ts';
import { requireFreeBytes } from '../free-space-guard.ts';
import { type MismatchTolerance, type RepairOptions, repair } from '../replica/repair.ts';
import type { RepairReport } from '../types.ts';
import { runExemptFromWatchdog } from './writer-lock.ts';
import type { WriterServices } from './writer-role.ts';

type ApplyLimits = Pick<DatabaseLimits, 'maxApplyRecords' | 'maxApplyBytes'>;

/** Refuses a SQLite file that does not match its log: it may be behind the log, but never ahead or on another history (I4). */
export function checkAgainstLog(applied: AppliedPosition, log: TransactionLog): void {
  if (applied.txId === 0) {
    return;
  }
  const logged = log.positionOf(applied.txId);
  if (logged === undefined || Buffer.compare(logged.hash, applied.hash) !== 0) {
    throw new QuorateError(
      'DATABASE_CORRUPT',
      `the SQLite file does not match its log: the file is at transaction ${applied.txId}, the log ends at ${log.tip.txId}`,
      {
        hint: 'The data file or the log was replaced or restored without the other. Restore both, or copy the database from another node.',
        details: { appliedTxId: applied.txId, logTxId: log.tip.txId },
      },
    );
  }
}

/**
 * Applies records and their position in one SQLite transaction. If it throws, the transaction was rolled back.
 * @param tolerance during a repair: records and overwrites rows that differ from the primary's
 * @returns the last record; undefined if there were none
 */
export function applyRecords(
  connection: ReplicaConnection,
  records: Iterable<LogRecord>,
  tolerance?: MismatchTolerance,
): LogPosition | undefined {
  let last: LogRecord | undefined;
  try {
    for (const record of records) {
      if (last === undefined) {
        connection.begin();
      } else if (last.term !== record.term) {
        connection.writePosition(last);
      }
      connection.apply(
        record.operations,
        record.schemaHash,
        tolerance && ((row) => tolerance.recordToleratedRow(record.txId, row)),
      );
      last = record;
    }
    if (last !== undefined) {
      connection.writePosition(last);
      tolerance?.sync();
      connection.commit();
    }
  } catch (error) {
    connection.rollback();
    throw error;
  }
  return last;
}

/** Splits records into slices that each fit one SQLite transaction. */
function* splitIntoSlices(
  records: Iterable<LogRecord>,
  throughTxId: number,
  limits: ApplyLimits,
): Generator<LogRecord[]> {
  let slice: LogRecord[] = [];
  let bytes = 0;
  for (const record of records) {
    if (record.txId > throughTxId) {
      break;
    }
    slice.push(record);
    bytes += record.sizeBytes;
    if (slice.length >= limits.maxApplyRecords || bytes >= limits.maxApplyBytes) {
      yield slice;
      slice = [];
      bytes = 0;
    }
  }
  if (slice.length > 0) {
    yield slice;
  }
}

/**
 * Applies the rest of the log to the SQLite file of a primary. Every record in it must be committed. The user's triggers must not fire
 * again, because the records include their effects: the replica connection removes them from the schema, and the next
 * `PrimaryConnection.open` restores them. After a crash, the next start does the rest.
 */
function replayWholeLog(file: string, log: TransactionLog, limits: ApplyLimits): void {
  const connection = ReplicaConnection.open(file);
  try {
    const applied = connection.readPosition();
    for (const slice of splitIntoSlices(log.records(applied.txId + 1), log.tip.txId, limits)) {
      applyRecords(connection, slice);
    }
  } finally {
    connection.close();
  }
}

/**
 * Opens the SQLite file of a primary and replays the records of the log that it lacks (the tail). If these may be uncommitted, the file
 * stays unchanged, and its position is returned instead of a connection.
 */
export function openAtLogEnd(
  file: string,
  log: TransactionLog,
  limits: DatabaseLimits & Pick<PrimaryOptions, 'onTooLarge' | 'identity'>,
  { isTailCommitted }: { readonly isTailCommitted: boolean },
): PrimaryConnection | VisibleHistory {
  const open = () => PrimaryConnection.open(file, limits);
  const connection = open();
  const appliedTxId = verifiedAppliedTxId(connection, log);
  if (appliedTxId >= log.tip.txId) {
    return connection;
  }
  // The first transaction of each term; with the applied position, they form the `VisibleHistory`, the history that readers see.
  const termStarts = connection.termStarts();
  connection.close();
  if (!isTailCommitted) {
    return { appliedTxId, termStarts };
  }
  replayWholeLog(file, log, limits);
  return open();
}

function verifiedAppliedTxId(connection: PrimaryConnection, log: TransactionLog): number {
  try {
    const applied = connection.readPosition();
    checkAgainstLog(applied, log);
    return applied.txId;
  } catch (error) {
    connection.close();
    throw error;
  }
}

/** Overwrites rows in the file of a primary, whose own connection is closed meanwhile; see `repair`. */
export function repairFile(file: string, options: Omit<RepairOptions, 'connection'>): RepairReport {
  using connection = ReplicaConnection.open(file);
  const report = repair({ ...options, connection });
  // Recovery could not bring these rows back from the log.
  rewriteAndSyncWal(options.files, file);
  return report;
}

/** Size of the pieces in which `rewriteFile` works, in bytes. */
const rewriteChunkBytes = 1024 * 1024;

/**
 * Makes everything durable that SQLite has committed to a file. Call this on the writer's thread, when the log will no longer have what
 * these commits have changed, and after a failed fsync. With `synchronous=NORMAL`, a power failure may otherwise undo the latest commits.
 * @throws QuorateError IO_ERROR, DISK_FULL
 */
export function rewriteAndSyncWal(files: FileSystem, sqliteFile: string): void {
  const wal = `${sqliteFile}-wal`;
  if (!files.existsSync(wal)) {
    return;
  }
  const file = files.openSync(wal, 'readwrite');
  try {
    rewriteFile(file);
    file.syncSync();
  } finally {
    file.closeSync();
  }
  files.syncDirectorySync(path.dirname(wal));
}

/**
 * Rewrites every byte to make its page dirty again. After a failed fsync, the kernel considers the pages clean although they are not on
 * disk, and later fsyncs succeed. SQLite may have got that error and ignored it.
 */
function rewriteFile(file: FileHandle): void {
  const chunk = new Uint8Array(rewriteChunkBytes);
  for (let position = 0, length = 0; ; position += length) {
    length = file.readSync(chunk, position);
    if (length === 0) {
      return;
    }
    file.writeSync(chunk.subarray(0, length), position);
  }
}

interface CompactionServices extends Pick<WriterServices, 'runtime' | 'file' | 'positions'> {
  readonly start: Pick<WriterServices['start'], 'limits'>;
}

/**
 * Compacts the database file of this node. SQLite builds a compact copy in its temporary files and then writes it to the WAL.
 *
 * @throws QuorateError DISK_FULL when there may not be enough space for both; nothing was changed then
 */
export function compact(
  connection: PrimaryConnection | ReplicaConnection,
  { runtime, start, file, positions }: CompactionServices,
): void {
  requireFreeBytes(runtime.files, path.dirname(file()), 2 * connection.contentBytes, start.limits.minFreeBytes);
  runExemptFromWatchdog(positions, () => connection.compact());
}

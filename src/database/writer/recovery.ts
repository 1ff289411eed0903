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
  type AutoVacuumMode,
  endsTransaction,
  PrimaryConnection,
  type PrimaryOptions,
  ReplicaConnection,
  wholeTransactions,
} from '../../sqlite/interface.ts';
import { requireFreeBytes } from '../free-space-guard.ts';
import { type MismatchTolerance, type RepairOptions, repair } from '../replica/repair.ts';
import type { RepairReport } from '../types.ts';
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

/** Applies records and their position in one SQLite transaction. After an error, call `rollback`. */
export class RecordApplier {
  readonly #connection: ReplicaConnection;
  readonly #tolerance: MismatchTolerance | undefined;
  #last: LogRecord | undefined;

  /** @param tolerance during a repair: records and overwrites rows that differ from the primary's */
  constructor(connection: ReplicaConnection, tolerance?: MismatchTolerance) {
    this.#connection = connection;
    this.#tolerance = tolerance;
  }

  add(record: LogRecord): void {
    const tolerance = this.#tolerance;
    if (this.#last === undefined) {
      this.#connection.begin();
    } else if (this.#last.term !== record.term) {
      this.#connection.writePosition(this.#last);
    }
    this.#last = record;
    this.#connection.apply(
      record.operations,
      record.schemaHash,
      tolerance && ((row) => tolerance.recordToleratedRow(record.txId, row)),
    );
  }

  /** Returns the last record; undefined if there was none. Further records begin another transaction. */
  commit(): LogPosition | undefined {
    const last = this.#last;
    if (last !== undefined) {
      this.#connection.writePosition(last);
      this.#tolerance?.sync();
      this.#connection.commit();
    }
    this.#last = undefined;
    return last;
  }

  rollback(): void {
    this.#last = undefined;
    this.#connection.rollback();
  }
}

/**
 * Applies whole transactions with a `RecordApplier`. If it throws, the SQLite transaction was rolled back.
 * @returns the last record; undefined if there were none
 */
export function applyRecords(
  connection: ReplicaConnection,
  records: Iterable<LogRecord>,
  tolerance?: MismatchTolerance,
  beforeCommit?: () => void,
): LogPosition | undefined {
  const applier = new RecordApplier(connection, tolerance);
  try {
    for (const record of records) {
      applier.add(record);
    }
    beforeCommit?.();
    return applier.commit();
  } catch (error) {
    applier.rollback();
    throw error;
  }
}

/** The transactions of a log after one position and up to another; see `wholeTransactions`. */
export function transactionsOf(
  log: TransactionLog,
  afterTxId: number,
  throughTxId: number,
): Generator<LogRecord, void, undefined> {
  return wholeTransactions((txId) => log.records(txId), afterTxId + 1, throughTxId);
}

/** Takes as many transactions as fit one SQLite transaction, and leaves the others. */
function* nextSlice(records: Iterator<LogRecord>, limits: ApplyLimits): Generator<LogRecord> {
  let count = 0;
  let bytes = 0;
  for (let next = records.next(); next.done !== true; next = records.next()) {
    yield next.value;
    count += 1;
    bytes += next.value.sizeBytes;
    if ((count >= limits.maxApplyRecords || bytes >= limits.maxApplyBytes) && endsTransaction(next.value)) {
      return;
    }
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
    using records = transactionsOf(log, connection.readPosition().txId, log.tip.txId);
    let last: LogPosition | undefined;
    do {
      last = applyRecords(connection, nextSlice(records, limits));
    } while (last !== undefined);
    connection.followAutoVacuum();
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

interface CompactionServices extends Pick<WriterServices, 'runtime' | 'file'> {
  readonly start: Pick<WriterServices['start'], 'limits'>;
}

/**
 * Compacts the database file of this node. SQLite builds a compact copy in its temporary files and then writes it to the WAL.
 *
 * @throws QuorateError DISK_FULL when there may not be enough space for both; nothing was changed then
 */
export function compact(
  connection: PrimaryConnection | ReplicaConnection,
  { runtime, start, file }: CompactionServices,
  autoVacuum?: AutoVacuumMode,
): void {
  requireFreeBytes(runtime.files, path.dirname(file()), 2 * connection.contentBytes, start.limits.minFreeBytes);
  connection.compact(autoVacuum);
}

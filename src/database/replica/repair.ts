/**
 * Brings a diverged replica back in line with its upstream: by overwriting rows (`repair`), or by undoing records back to the fork point
 * (`rejoin`). Nothing may be dropped silently (invariant I6), so whatever is overwritten or undone is first saved to a readable file.
 */
import path from 'node:path';
import { type ErrorCode, errorCodes, isQuorateError, QuorateError } from '../../errors/interface.ts';
import { genesisHash, type LogPosition, type LogRecord, type TransactionLog } from '../../log/interface.ts';
import { type Clock, type FileHandle, type FileSystem, isoTime } from '../../runtime/interface.ts';
import {
  chunkOf,
  lastWholeTxId,
  newerSqliteHint,
  type OverwrittenRow,
  type RecordDescriber,
  type ReplicaConnection,
} from '../../sqlite/interface.ts';
import type { LogEnds, RejoinReport, RejoinRequest, RepairPhase, RepairReport, RepairRequest } from '../types.ts';

export interface RepairOptions {
  readonly connection: ReplicaConnection;
  readonly files: FileSystem;
  readonly clock: Clock;
  /** Folder of the database. */
  readonly directory: string;
  readonly request: RepairRequest;
}

/**
 * Overwrites rows of a replica with the upstream's content, in one SQLite transaction and without logging. The old and new rows
 * are durably recorded first.
 *
 * This is safe although the replica may have applied more records since the comparison. Applying checks the old values of each
 * change, so a row that is still wrong in the same way was not changed since. All other rows are skipped.
 * @throws QuorateError SCHEMA_MISMATCH, CONSTRAINT_VIOLATION, IO_ERROR, DISK_FULL: nothing has changed
 */
export function repair({ connection, files, clock, directory, request }: RepairOptions): RepairReport {
  const { txId, table, rows } = request;
  const time = isoTime(clock.nowMs());
  using lines = JsonLinesFile.open(files, directory, `repaired-${txId}.jsonl`);
  connection.begin();
  try {
    const { repaired, skipped } = connection.repair(table, rows);
    for (const row of repaired) {
      lines.add({ time, txId, table, ...row });
    }
    lines.sync();
    connection.commit();
    return { repaired: repaired.length, skipped, file: lines.path };
  } catch (error) {
    connection.rollback();
    throw error;
  }
}

/**
 * Whether an error of applying shows that a record does not fit the content of a replica, or cannot be read. Either may be the fault of
 * the primary that has logged it, unlike a damaged file.
 */
export function isUnappliableRecord({
  code,
  message,
}: {
  readonly code: ErrorCode;
  readonly message: string;
}): boolean {
  if (newerSqliteHint({ message }) !== undefined) {
    // The replica has not diverged: it only needs the SQLite of a newer Node.js.
    return false;
  }
  // The table `errorCodes` gives the state in which each error leaves a replica.
  return code === 'PROTOCOL_ERROR' || (errorCodes[code].replica === 'diverged' && code !== 'DATABASE_CORRUPT');
}

/** Number of log records in memory at once while they are undone. */
const undoSliceRecords = 256;

/**
 * Takes a replica back to its fork point, the last transaction that it has in common with its upstream. The records after it are
 * saved first. Then SQLite is rolled back, in one transaction with its position. When that is durable, the log is truncated:
 * after a crash in between, SQLite is behind its log as usual, and the negotiation with the upstream truncates the rest. If the
 * records cannot be undone, nothing changes and the report asks for a snapshot.
 * @param makeDurable fsyncs what SQLite has committed
 * @throws QuorateError DISK_FULL, IO_ERROR …: nothing has changed
 */
export function rejoin(
  context: RecordSaveContext,
  { commonTxId, mayRewind }: RejoinRequest,
  makeDurable: () => void,
): RejoinReport {
  const { connection, log } = context;
  const forkPoint = commonTxId === undefined ? undefined : log.positionOf(commonTxId);
  const saved = saveRecords(context, forkPoint);
  // Without `mayRewind`, the caller wants a snapshot even if the records could be undone.
  const isRewound = mayRewind && forkPoint !== undefined && undoRecords(connection, log, forkPoint);
  if (isRewound) {
    makeDurable();
    log.truncateAfter(forkPoint.txId);
  }
  return { commonTxId: forkPoint?.txId ?? 0, ...saved, snapshot: !isRewound };
}

/** Undoes the records in one SQLite transaction, newest first. False when the log lacks the information for it. */
function undoRecords(connection: ReplicaConnection, log: TransactionLog, forkPoint: LogPosition): boolean {
  const applied = connection.readPosition().txId;
  if (applied <= forkPoint.txId) {
    return true;
  }
  // If the fork point lies among chunks, the content is that from before them.
  const position = log.positionOf(wholeTxIdAt(log, forkPoint.txId));
  if (position === undefined) {
    return false;
  }
  connection.begin();
  try {
    for (const { operations } of recordsBackwards(log, forkPoint.txId + 1, applied)) {
      connection.undo(operations);
    }
    connection.writePosition(position);
    connection.commit();
    return true;
  } catch (error) {
    connection.rollback();
    const state = isQuorateError(error) ? errorCodes[error.code].replica : undefined;
    if (state === 'diverged' || state === 'snapshot-needed') {
      return false;
    }
    throw error;
  }
}

/** The last position up to a record at which a database can be. */
function wholeTxIdAt(log: TransactionLog, txId: number): number {
  const [record] = txId < log.firstTxId ? [] : log.records(txId);
  return record !== undefined && chunkOf(record.operations) !== undefined ? lastWholeTxId(record) : txId;
}

function* recordsBackwards(log: TransactionLog, firstTxId: number, lastTxId: number): Generator<LogRecord> {
  for (let end = lastTxId; end >= firstTxId; end -= undoSliceRecords) {
    const slice: LogRecord[] = [];
    for (const record of log.records(Math.max(firstTxId, end - undoSliceRecords + 1))) {
      if (record.txId > end) {
        break;
      }
      slice.push(record);
    }
    yield* slice.reverse();
  }
}

/** How long a repair may be silent before it counts as aborted, in milliseconds. */
const repairTimeoutMs = 60_000;

/** How a repair has ended: with a comparison that found no difference, or aborted. */
export type RepairOutcome = Exclude<RepairPhase, 'goes-on'>;

interface ToleranceOptions {
  readonly files: FileSystem;
  readonly clock: Clock;
  /** Folder of the database. */
  readonly directory: string;
}

/**
 * Lets a replica that stopped at a wrong row apply further records during its repair, so that it reaches a transaction where it
 * can be compared. Each row that differs from the primary's is recorded in the format of a repair. The repair succeeds only with
 * a comparison that finds no difference, because later records rely on correct rows.
 */
export class MismatchTolerance {
  readonly #options: ToleranceOptions;
  #expiresAtMs: number | undefined;
  #toleratedRowsFile: JsonLinesFile | undefined;

  constructor(options: ToleranceOptions) {
    this.#options = options;
  }

  get isActive(): boolean {
    return this.#expiresAtMs !== undefined;
  }

  /** Starts or renews the tolerance. Returns how long it lasts without another call, in milliseconds. */
  renew(): number {
    this.#expiresAtMs = this.#options.clock.monotonicMs() + repairTimeoutMs;
    return repairTimeoutMs;
  }

  /** @throws QuorateError DIVERGED when the repair has stopped reporting: tolerated rows may still be wrong */
  endIfExpired(): void {
    if (this.#expiresAtMs !== undefined && this.#options.clock.monotonicMs() >= this.#expiresAtMs) {
      this.end('given-up');
    }
  }

  /** Records a row; `sync` makes the entry durable. */
  recordToleratedRow(txId: number, { table, key, before, after }: OverwrittenRow): void {
    const { files, directory, clock } = this.#options;
    this.#toleratedRowsFile ??= JsonLinesFile.open(files, directory, `repaired-${txId}.jsonl`);
    this.#toleratedRowsFile.add({ time: isoTime(clock.nowMs()), txId, table, key, before, after });
  }

  /** @throws QuorateError DISK_FULL, IO_ERROR */
  sync(): void {
    this.#toleratedRowsFile?.sync();
  }

  /**
   * Ends the tolerance.
   * @param outcome `equal` if a comparison has found no difference
   * @throws QuorateError DIVERGED when the repair was given up and rows were tolerated
   */
  end(outcome: RepairOutcome): void {
    const lines = this.#toleratedRowsFile;
    this.#toleratedRowsFile = undefined;
    this.#expiresAtMs = undefined;
    lines?.[Symbol.dispose]();
    if (outcome !== 'equal' && lines !== undefined) {
      throw new QuorateError('DIVERGED', 'a repair was aborted: some rows may still differ from the upstream', {
        hint: 'Repair it again: quorate verify DATABASE --with UPSTREAM --repair. Or copy it again: quorate database rejoin DATABASE',
        details: { file: lines.path },
      });
    }
  }
}

/** What is needed to save the records of a replica's log to a readable file. */
export interface RecordSaveContext {
  readonly connection: ReplicaConnection;
  readonly log: TransactionLog;
  readonly files: FileSystem;
  readonly clock: Clock;
  readonly name: string;
  /** Folder of the database. */
  readonly directory: string;
}

export interface SavedRecords {
  readonly transactions: number;
  readonly file: string;
}

/**
 * Durably saves the records after a position in a readable form; the whole log if the position is undefined. docs/internals/verification.md
 * describes the file.
 * @throws QuorateError DISK_FULL, IO_ERROR
 */
export function saveRecords(context: RecordSaveContext, forkPoint: LogPosition | undefined): SavedRecords {
  const { connection, log, files, clock, name, directory } = context;
  const last = log.tip.txId;
  const firstLost = forkPoint === undefined ? log.firstTxId : forkPoint.txId + 1;
  if (firstLost > last) {
    return { transactions: 0, file: '' };
  }
  // A transaction whose later chunks are lost is lost as a whole.
  const [firstLostRecord] = log.records(firstLost);
  const first = Math.max(log.firstTxId, firstLost - (chunkOf((firstLostRecord as LogRecord).operations)?.index ?? 0));
  const savedAtMs = Math.floor(clock.nowMs());
  using lines = JsonLinesFile.open(files, directory, `diverged-${first}-${last}-${savedAtMs}.jsonl`);
  lines.add({
    database: name,
    databaseId: hex(log.databaseId),
    savedAt: isoTime(savedAtMs),
    lastCommon:
      forkPoint === undefined ? null : { txId: forkPoint.txId, term: forkPoint.term, hash: hex(forkPoint.hash) },
    applied: connection.readPosition().txId,
  });
  const [previousRecord] = first > log.firstTxId ? log.records(first - 1) : [];
  // The describer turns encoded operations into readable changes; it starts from the schema before the first saved record.
  using describer = connection.createRecordDescriber(previousRecord?.schemaHash);
  let transactions = 0;
  for (const record of log.records(first)) {
    saveRecord(lines, describer, record);
    transactions += record.txId === first || (chunkOf(record.operations)?.index ?? 0) === 0 ? 1 : 0;
  }
  lines.sync();
  return { transactions, file: lines.path };
}

/** Writes one line for each change, so that a large transaction needs no more memory than a small one. */
function saveRecord(lines: JsonLinesFile, describer: RecordDescriber, record: LogRecord): void {
  const { txId, term, timeMs, origin } = record;
  // `origin` is the id of the node that created the transaction.
  const recordFields = { txId, term, time: isoTime(timeMs), origin: origin.toString(16).padStart(16, '0') };
  let count = 0;
  for (const change of describer.describe(record)) {
    lines.add({ ...recordFields, ...change });
    count += 1;
  }
  if (count === 0) {
    lines.add({ ...recordFields, kind: 'nothing' });
  }
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex');
}

/** Buffer size, in bytes. */
const bufferBytes = 256 * 1024;

/** The folder for saved data that an administrator may need; created if it is missing. */
export function ensureSavedFolder(files: FileSystem, databaseDirectory: string): string {
  const folder = path.join(databaseDirectory, 'saved');
  if (!files.existsSync(folder)) {
    files.makeDirectorySync(folder);
    files.syncDirectorySync(databaseDirectory);
  }
  return folder;
}

/** A readable file of JSON lines next to a database, with undone transactions or repaired rows. Durable after `sync`. */
class JsonLinesFile implements Disposable {
  readonly path: string;
  readonly #files: FileSystem;
  readonly #file: FileHandle;
  #writeOffset: number;
  #bufferedLines: string[] = [];
  #bufferedLength = 0;

  private constructor(files: FileSystem, filePath: string, file: FileHandle) {
    this.path = filePath;
    this.#files = files;
    this.#file = file;
    this.#writeOffset = file.sizeSync();
  }

  /** Opens `saved/NAME` in the folder of a database, at its end if it exists. @throws QuorateError IO_ERROR, DISK_FULL */
  static open(files: FileSystem, databaseDirectory: string, name: string): JsonLinesFile {
    const filePath = path.join(ensureSavedFolder(files, databaseDirectory), name);
    const mode = files.existsSync(filePath) ? 'readwrite' : 'create';
    return new JsonLinesFile(files, filePath, files.openSync(filePath, mode));
  }

  add(line: unknown): void {
    const text = `${JSON.stringify(line)}\n`;
    this.#bufferedLines.push(text);
    this.#bufferedLength += text.length;
    if (this.#bufferedLength >= bufferBytes) {
      this.#flush();
    }
  }

  /** Fsyncs all lines. @throws QuorateError IO_ERROR, DISK_FULL */
  sync(): void {
    this.#flush();
    this.#file.syncSync();
    this.#files.syncDirectorySync(path.dirname(this.path));
  }

  #flush(): void {
    const bytes = Buffer.from(this.#bufferedLines.join(''));
    this.#bufferedLines = [];
    this.#bufferedLength = 0;
    this.#file.writeSync(bytes, this.#writeOffset);
    this.#writeOffset += bytes.length;
  }

  [Symbol.dispose](): void {
    this.#file.closeSync();
  }
}

/** Number of the newest records that are reported one by one: as many as a primary may write, and lose, at once. */
const individuallyReportedRecords = 512;

/**
 * What a replica reports about its log when it connects.
 *
 * A replica only knows for certain that what it has applied is committed, and after a power loss that may be little. If it
 * reported only that and the end of its log, an upstream without the last record would make it drop everything in between,
 * including records that it has acknowledged. So it also reports positions in between, and every single one where the histories
 * are likely to fork.
 */
export function logEnds(log: TransactionLog, commitTxId: number): LogEnds {
  const committed = commitTxId === 0 ? genesisOf(log) : log.positionOf(commitTxId);
  if (committed === undefined) {
    throw new QuorateError('DATABASE_CORRUPT', `the log lacks record ${commitTxId}, which is committed`, {
      hint: 'The data file or the log was replaced or restored without the other. Restore both, or copy the database from another node.',
    });
  }
  return { durable: log.durablePosition, committed, between: positionsBetween(log, commitTxId) };
}

/** The position before the first transaction, whose hash depends only on the database id. */
function genesisOf(log: TransactionLog): LogPosition {
  return { txId: 0, term: 0, hash: genesisHash(log.databaseId) };
}

function positionsBetween(log: TransactionLog, commitTxId: number): LogPosition[] {
  const end = log.durablePosition.txId;
  const firstIndividualTxId = Math.max(commitTxId + 1, end - individuallyReportedRecords, log.firstTxId);
  const positions: LogPosition[] = [];
  for (const { txId, term, hash } of firstIndividualTxId < end ? log.records(firstIndividualTxId) : []) {
    if (txId < end) {
      positions.unshift({ txId, term, hash });
    }
  }
  for (let distance = individuallyReportedRecords * 2; end - distance > commitTxId; distance *= 2) {
    positions.push(...[log.positionOf(end - distance)].filter((position) => position !== undefined));
  }
  return positions;
}

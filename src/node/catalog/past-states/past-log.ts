/** Lists the past transactions of a database and the rows that they changed, from its log and, before that begins, from its backup. */

import path from 'node:path';
import {
  type BackupReader,
  openBackup,
  openObjectStore,
  type RestorePoint,
  unknownTime,
} from '../../../backup/interface.ts';
import { logPath } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { decodeRecords, isUndated, LogReader, type LogRecord } from '../../../log/interface.ts';
import type {
  BackupLogEntry,
  TransactionChangesRequest,
  TransactionChangesResponse,
  TransactionsRequest,
  TransactionsResponse,
} from '../../../proto/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import {
  type AppliedPosition,
  chunkOf,
  describeRecord,
  ReadConnection,
  summarizeRecord,
} from '../../../sqlite/interface.ts';
import { ChunkEntries, type RecordEntry } from './chunk-entries.ts';
import { RowPage, truncatedRowJson } from './row-page.ts';
import type { PastSource } from './types.ts';

/** The log is listed backwards in blocks of this many transactions. */
const blockTransactions = 200;

const maxReadBytes = 4 * 1024 * 1024;

/** How long a search for transactions may take before the answer says where to continue, in milliseconds. */
const searchLimitMs = 3_000;

const defaultLimit = 50;

/** Read-only access to the log of a database, which another process may be writing. */
export class PastLog implements Disposable {
  readonly reader: LogReader;
  /** The last transaction in the SQLite file. */
  readonly appliedPosition: AppliedPosition;
  /** The oldest transaction kept. */
  readonly firstTxId: number;

  constructor({ file }: PastSource, { files }: Runtime) {
    using connection = ReadConnection.open(file);
    this.appliedPosition = connection.readPosition();
    this.reader = LogReader.open(files, logPath(path.dirname(file)));
    this.firstTxId = this.reader.firstTxId();
  }

  async record(txId: number): Promise<LogRecord | undefined> {
    if (txId < this.firstTxId || txId > this.appliedPosition.txId) {
      return undefined;
    }
    const [record] = decodeRecords((await this.reader.read(txId, txId, 1)).bytes);
    return record;
  }

  /** The last transaction up to a time, in milliseconds since 1970; undefined if the log begins later. */
  async lastTxIdUntil(atMs: number): Promise<number | undefined> {
    let low = this.firstTxId - 1;
    let high = this.appliedPosition.txId;
    while (low < high) {
      const middle = Math.ceil((low + high) / 2);
      const isLater = ((await this.record(middle))?.timeMs ?? 0) > atMs;
      [low, high] = isLater ? [low, middle - 1] : [middle, high];
    }
    return low < this.firstTxId ? undefined : low;
  }

  /** Like `lastTxIdUntil`, for restoring the state at that time. @throws QuorateError BACKUP_NOT_FOUND if the clock was not set then */
  async txIdOfStateAt(atMs: number): Promise<number | undefined> {
    const txId = await this.lastTxIdUntil(atMs);
    const record = txId === undefined ? undefined : await this.record(txId);
    if (record !== undefined && isUndated(record, atMs)) {
      throw unknownTime(atMs, record.txId);
    }
    return txId;
  }

  /** Yields the records before `txId`, newest first. */
  async *recordsBefore(txId: number): AsyncGenerator<RecordEntry, void, undefined> {
    for (let last = txId - 1; last >= this.firstTxId; last -= blockTransactions) {
      const entries: RecordEntry[] = [];
      for (let next = Math.max(this.firstTxId, last - blockTransactions + 1); next <= last;) {
        const { bytes, lastTxId } = await this.reader.read(next, last, maxReadBytes);
        entries.push(...Array.from(decodeRecords(bytes), recordEntryOf));
        next = lastTxId + 1;
      }
      yield* entries.reverse();
    }
  }

  [Symbol.dispose](): void {
    this.reader.close();
  }
}

function recordEntryOf(record: LogRecord): RecordEntry {
  const entry = entryOf(record);
  return { entry, chunk: entry.unreadable ? undefined : chunkOf(record.operations) };
}

function entryOf({ txId, term, timeMs, sizeBytes, operations }: LogRecord): BackupLogEntry {
  const { tables, schemaChanges, unreadable } = summarizeRecord(operations);
  return {
    txId,
    term,
    atMs: timeMs,
    sizeBytes,
    tables: [...tables],
    schemaChanges: [...schemaChanges],
    // `lost` marks a transaction that a failover has dropped, and `unreadable` one whose record is malformed.
    lost: false,
    unreadable,
  };
}

/** Opens the backup of a database. @throws QuorateError as `openBackup` does */
export async function openPastBackup(
  { database, databaseId, targets, key, allowPlainText }: PastSource,
  runtime: Runtime,
  point: RestorePoint = { kind: 'latest' },
): Promise<AsyncDisposable & { readonly backup: BackupReader }> {
  await using resources = new AsyncDisposableStack();
  const stores = await Promise.all(
    targets.map(async (target) => resources.use(await openObjectStore(target, runtime, { allowPlainText }))),
  );
  const { backup } = await openBackup(stores, database, { key, databaseId, point });
  const opened = resources.move();
  return { backup, [Symbol.asyncDispose]: () => opened.disposeAsync() };
}

/** Lists transactions of the log and, before it begins, of the backup. */
export async function listTransactions(
  source: PastSource,
  { beforeTxId, untilMs, table, limit, deletions }: TransactionsRequest,
  runtime: Runtime,
): Promise<TransactionsResponse> {
  using log = new PastLog(source, runtime);
  const { clock } = runtime;
  const deadlineMs = clock.monotonicMs() + searchLimitMs;
  const transactions: BackupLogEntry[] = [];
  const wantedTable = table.toLowerCase();
  const chunks = new ChunkEntries();
  /** Adds a transaction if it matches the request. Returns true when the answer is full or the time is up. */
  const addIfWanted = (record: RecordEntry) => {
    const entry = chunks.add(record);
    if (entry === undefined) {
      return false;
    }
    const { tables, schemaChanges, atMs } = entry;
    // With `deletions`, only transactions that have deleted rows or dropped a table are listed.
    const hasWantedRows = tables.some(
      ({ name, deleted }) => (wantedTable === '' || name.toLowerCase() === wantedTable) && (!deletions || deleted > 0),
    );
    const isWanted =
      entry.unreadable ||
      hasWantedRows ||
      (wantedTable === '' && schemaChanges.some((sql) => !deletions || /^DROP TABLE/i.test(sql)));
    if (isWanted && (untilMs === 0 || atMs <= untilMs)) {
      transactions.push(entry);
    }
    return transactions.length >= (limit || defaultLimit) || clock.monotonicMs() > deadlineMs;
  };
  // `nextTxId` is the `beforeTxId` of the next page, or 0 at the end. Transactions before `loggedTxId` come from the backup.
  const answer = (nextTxId: number) => ({ transactions, nextTxId, loggedTxId: log.firstTxId });
  const lastTxId = untilMs === 0 ? log.appliedPosition.txId : ((await log.lastTxIdUntil(untilMs)) ?? log.firstTxId - 1);
  const listBeforeTxId = Math.min(lastTxId + 1, beforeTxId || Infinity);
  for await (const record of log.recordsBefore(listBeforeTxId)) {
    if (addIfWanted(record)) {
      return answer(record.entry.txId > 1 ? record.entry.txId : 0);
    }
  }
  const firstListedTxId = Math.min(listBeforeTxId, log.firstTxId);
  if (source.targets.length === 0 || firstListedTxId <= 1) {
    return answer(0);
  }
  await using opened = await openPastBackup(source, runtime);
  for await (const record of opened.backup.recordsBefore(firstListedTxId, untilMs || Infinity)) {
    if (addIfWanted(recordEntryOf(record))) {
      return answer(record.txId);
    }
  }
  return answer(0);
}

async function readRecordFromBackup(
  source: PastSource,
  txId: number,
  runtime: Runtime,
): Promise<LogRecord | undefined> {
  if (source.targets.length === 0) {
    return undefined;
  }
  await using opened = await openPastBackup(source, runtime);
  const { value } = await opened.backup.recordsBefore(txId + 1).next();
  return value ?? undefined;
}

/** The rows that a transaction has changed. @throws QuorateError INVALID_ARGUMENT if neither the log nor the backup has it */
export async function listChanges(
  source: PastSource,
  { txId, table, skipRows, maxRows }: TransactionChangesRequest,
  runtime: Runtime,
): Promise<TransactionChangesResponse> {
  using log = new PastLog(source, runtime);
  const record = (await log.record(txId)) ?? (await readRecordFromBackup(source, txId, runtime));
  if (record?.txId !== txId) {
    throw new QuorateError('INVALID_ARGUMENT', `there is no transaction ${txId} in the log or the backup`, {
      hint: `List them with: quorate transactions ${source.database}`,
    });
  }
  if (chunkOf(record.operations) !== undefined) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `transaction ${txId} was logged in chunks, and is too large to list its rows`,
      {
        hint: 'Compare the database with the state before it instead: see docs/restore.md.',
      },
    );
  }
  const wantedTable = table.toLowerCase();
  const changes = describeRecord(source.file, record)
    .filter((change) => 'table' in change)
    .filter(({ table: name }) => wantedTable === '' || name.toLowerCase() === wantedTable);
  const page = new RowPage(maxRows || defaultLimit);
  // `skipRows` is the number of changes on earlier pages. `every` stops when the page is full.
  changes.drop(skipRows).every((change) => page.add(truncatedRowJson(change, ['before', 'after'])));
  return { transaction: entryOf(record), changesJson: page.rows, more: page.hasMore };
}

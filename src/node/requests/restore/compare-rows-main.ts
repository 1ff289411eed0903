/**
 * Entry of the child process that compares a live database with a restored copy; `compareRows` starts it. It streams the differing rows
 * and, on request, the SQL that copies them back. `past` is set if the copy is a temporary earlier state of the database.
 */
import path from 'node:path';
import { logPath } from '../../../database/interface.ts';
import { isQuorateError, QuorateError } from '../../../errors/interface.ts';
import { LogReader, readLogRange } from '../../../log/interface.ts';
import type { CompareRowsResponse } from '../../../proto/interface.ts';
import { createNodeRuntime, type FileSystem, lowerThreadPriority } from '../../../runtime/interface.ts';
import { hasStreamedChanges, RowComparison, rowKinds, rowWrites, triggerPause } from '../../../sqlite/interface.ts';
import { serveWork } from '../../basics/tasks/work-process.ts';
import { truncatedRowJson } from '../../catalog/past-states/row-page.ts';
import type { ComparedFiles, PastStateOptions } from './compare-rows.ts';

type Message = NonNullable<CompareRowsResponse['message']>;

async function* compare({ live, copy, request, past }: ComparedFiles): AsyncGenerator<Message> {
  const { tables, columns, where } = request;
  // `kinds` selects which kinds of differing rows to list; `writes` also asks for the SQL that copies them back.
  const kinds = rowKinds.filter((kind) => request.kinds.includes(kind));
  if (!request.writes) {
    lowerThreadPriority();
  }
  // `past.names` has the present names of the tables of the earlier state.
  using comparison = RowComparison.open(live, copy, past?.names);
  yield { $case: 'liveTxId', value: comparison.tables.history().live.txId };
  const { files } = createNodeRuntime();
  const areRowsTraced = await traceRowsSinceCopy(comparison, files, { live, copy, past });
  if (!areRowsTraced && request.writes && where === '' && kinds.includes('changed')) {
    throw new QuorateError('INVALID_ARGUMENT', 'the log no longer shows which rows were deleted since the copy', {
      hint: 'A changed row can be a later one with the id of a deleted row, and would be lost. Look at the changed rows, and choose those to copy back with --where.',
    });
  }
  if (past !== undefined) {
    markChangedRows(comparison, files, live, past);
  }
  comparison.chooseRows({
    tables,
    columns,
    kinds,
    where: where || undefined,
    // Refuses a condition that reads more than its row, which could use unlimited time and memory.
    requiresRowOnlyCondition: past !== undefined,
  });
  for (const value of comparison.differences()) {
    yield { $case: 'table', value };
  }
  for (const row of comparison.rows(request.maxRows, past?.skipRows)) {
    yield {
      $case: 'rowJson',
      value: past === undefined ? JSON.stringify(row) : truncatedRowJson(row, ['live', 'copy']),
    };
  }
  if (request.writes) {
    // Triggers are paused while the rows are written, because their effects are in the copy, too.
    yield { $case: 'triggers', value: triggerPause(comparison) };
    for (const value of rowWrites(comparison)) {
      yield { $case: 'write', value };
    }
  }
}

serveWork(async function* (files: ComparedFiles): AsyncGenerator<CompareRowsResponse> {
  for await (const message of compare(files)) {
    yield { message };
  }
});

/**
 * Feeds the comparison the log records since the copy was made, so that it can distinguish a changed row from a new row that reuses the id
 * of a deleted one.
 * @returns false if this is not known: the log no longer goes back to that moment, or rows of the copy have changed, too
 * @throws QuorateError LOG_CORRUPT, IO_ERROR
 */
async function traceRowsSinceCopy(
  comparison: RowComparison,
  files: FileSystem,
  { live, copy, past }: Pick<ComparedFiles, 'live' | 'copy' | 'past'>,
): Promise<boolean> {
  const found = comparison.tables.history();
  const positions = { live: found.live, copy: past?.end ?? found.copy };
  const logs = { live: logPath(path.dirname(live)), copy: logPath(path.dirname(copy)) };
  const commonTxId = await (past?.end === undefined
    ? lastCommonTxId(found, files, logs)
    : txIdIfInLog(files, logs.live, past.end));
  if (commonTxId === undefined) {
    return false;
  }
  const recordsSinceCommonTxId = (side: 'live' | 'copy') =>
    positions[side].txId === commonTxId ? [] : readLogRange(files, logs[side], commonTxId + 1, positions[side]);
  try {
    for (const { operations } of recordsSinceCommonTxId('copy')) {
      if (hasStreamedChanges(operations)) {
        return false;
      }
    }
    for (const { operations } of recordsSinceCommonTxId('live')) {
      if (!comparison.traceRowIdentities(operations)) {
        return false;
      }
    }
    return true;
  } catch (error) {
    if (isQuorateError(error) && error.code === 'SNAPSHOT_REQUIRED') {
      return false;
    }
    throw error;
  }
}

/**
 * Marks in the comparison the rows that the transaction to undo has changed, and the rows that were changed after `unchangedSinceTxId`, which
 * are conflicts.
 * @throws QuorateError INVALID_ARGUMENT if the log does not tell
 */
function markChangedRows(
  comparison: RowComparison,
  files: FileSystem,
  live: string,
  { undoneTxId, unchangedSinceTxId = Infinity }: PastStateOptions,
): void {
  const position = comparison.tables.history().live;
  const firstTxId = undoneTxId ?? unchangedSinceTxId + 1;
  const untraceableError = (cause?: unknown) =>
    new QuorateError(
      'INVALID_ARGUMENT',
      `the log does not tell which rows have changed since transaction ${firstTxId}`,
      {
        cause,
        hint: 'Its records are gone, it or a later one was logged in chunks, or a table was built again since. Compare the database with the state before this transaction instead, and choose rows.',
      },
    );
  try {
    for (const record of firstTxId > position.txId
      ? []
      : readLogRange(files, logPath(path.dirname(live)), firstTxId, position)) {
      const isUndone = record.txId === undoneTxId;
      if (
        (isUndone || record.txId > unchangedSinceTxId) &&
        !comparison.trackConflicts(record, isUndone ? 'undone' : 'later')
      ) {
        throw untraceableError();
      }
    }
  } catch (error) {
    throw isQuorateError(error) && error.code === 'SNAPSHOT_REQUIRED' ? untraceableError(error) : error;
  }
}

/** Returns the number of a transaction if the log has it with the same hash; undefined if it was pruned or lost in a failover. */
async function txIdIfInLog(
  files: FileSystem,
  directory: string,
  { txId, hash }: NonNullable<PastStateOptions['end']>,
): Promise<number | undefined> {
  using log = LogReader.open(files, directory);
  const found = await log.positionOf(txId);
  return found !== undefined && Buffer.compare(found.hash, hash) === 0 ? txId : undefined;
}

/** The last transaction that both logs have. A copy continues the history of the original in a term of its own. */
async function lastCommonTxId(
  { live: { txId: liveTxId }, copy: { txId: copyTxId }, earlierTxIds }: ReturnType<RowComparison['tables']['history']>,
  files: FileSystem,
  logs: Readonly<Record<'live' | 'copy', string>>,
): Promise<number | undefined> {
  using live = LogReader.open(files, logs.live);
  using copy = LogReader.open(files, logs.copy);
  for (const txId of [copyTxId, ...earlierTxIds].filter((end) => end <= liveTxId)) {
    const livePosition = await live.positionOf(txId);
    const copyPosition = await copy.positionOf(txId);
    if (
      livePosition !== undefined &&
      copyPosition !== undefined &&
      Buffer.compare(livePosition.hash, copyPosition.hash) === 0
    ) {
      return txId;
    }
  }
  return undefined;
}

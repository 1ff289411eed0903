/** The transactions in which the shell stores the rows of a file. */
import { asQuorateError, errorCodes, QuorateError } from '../../errors/interface.ts';
import {
  type ImportJob,
  ImportReport,
  isRefusal,
  type RowBatch,
  RowCounts,
  RowStore,
  type RunStatements,
  readBatches,
  type SqlResult,
  withPlaces,
} from '../../formats/interface.ts';
import type { ShellSession } from './shell-session.ts';

/** Maximum length of the statements that are committed together. In bytes, they stay below the default limit of a message. */
const maxRequestLength = 4 * 1024 * 1024;

/** Maximum number of statements that are committed together, which is the default limit of a request. */
const maxRequestStatements = 10_000;

/** An import in a shell. */
export interface ShellImport {
  readonly session: ShellSession;
  readonly job: ImportJob;
  /** False for a pipe. */
  readonly canReadAgain: boolean;
  readonly signal: AbortSignal;
}

/**
 * A file that fits in one request is imported completely or not at all, as in an open transaction. A larger one is checked first, then
 * committed in parts.
 * @throws QuorateError INVALID_ARGUMENT for a file that does not fit the table; what the statements throw. The message names the line,
 * the hint says what is stored
 */
export async function importFile(task: ShellImport, report: ImportReport): Promise<RowCounts> {
  const batches = readBatches(task.job, report);
  if (task.session.transaction.state === 'none') {
    return await importInParts(task, batches);
  }
  try {
    return await inSavepoint(task, 'RELEASE file_import', () => storeEach(task, batches));
  } catch (thrown) {
    throw withHint(asQuorateError(thrown));
  }
}

/** Runs statements one by one, in the open transaction if there is one. */
export function runnerOf({ session, signal }: Pick<ShellImport, 'session' | 'signal'>): RunStatements {
  return async (statements) => {
    const results: SqlResult[] = [];
    for (const { sql, parameters } of statements) {
      results.push(await session.query(sql, signal, parameters));
    }
    return results;
  };
}

/** Runs statements that leave no trace, also inside an open transaction. */
export async function withRollback(task: ShellImport, work: (run: RunStatements) => Promise<void>): Promise<void> {
  if (task.session.transaction.state !== 'none') {
    return await inSavepoint(task, 'ROLLBACK TO file_import', () => work(runnerOf(task)));
  }
  const error = await task.session.tryOut(() => work(runnerOf(task)));
  if (error !== undefined) {
    throw error;
  }
}

async function inSavepoint<Result>(task: ShellImport, ending: string, work: () => Promise<Result>): Promise<Result> {
  const { session, signal } = task;
  await session.query('SAVEPOINT file_import', signal);
  try {
    const result = await work();
    await session.query(ending, signal);
    return result;
  } catch (error) {
    // If the transaction was lost, there is nothing to undo.
    await session.query('ROLLBACK TO file_import', signal).catch(() => {});
    throw error;
  }
}

async function storeEach(task: ShellImport, batches: AsyncIterable<RowBatch> | Iterable<RowBatch>): Promise<RowCounts> {
  const store = new RowStore(task.job, runnerOf(task));
  for await (const batch of batches) {
    await store.store(batch);
  }
  return store.counts;
}

async function importInParts(task: ShellImport, allBatches: AsyncIterable<RowBatch>): Promise<RowCounts> {
  const counts = new RowCounts();
  let isChecked = !task.canReadAgain;
  let stored: string | undefined;
  try {
    for await (const { batches, isLast } of requests(allBatches)) {
      if (!isLast && !isChecked) {
        await checkFile(task);
        isChecked = true;
      }
      await storeTogether(task, batches, counts);
      const lastLine = batches.at(-1)?.rows.at(-1)?.line;
      stored = `The ${counts.total} rows up to line ${lastLine} are stored. To continue, correct the file, remove these rows from it, and import it again.`;
    }
  } catch (thrown) {
    throw withHint(asQuorateError(thrown), stored);
  }
  return counts;
}

async function checkFile({ job, signal }: ShellImport): Promise<void> {
  for await (const _ of readBatches(job, new ImportReport())) {
    if (signal.aborted) {
      throw new QuorateError('CANCELLED', 'the import was cancelled; nothing was stored');
    }
  }
}

interface ImportRequest {
  readonly batches: readonly RowBatch[];
  readonly isLast: boolean;
}

async function* requests(allBatches: AsyncIterable<RowBatch>): AsyncGenerator<ImportRequest> {
  let batches: RowBatch[] = [];
  let length = 0;
  let statements = 0;
  for await (const batch of allBatches) {
    const fits =
      length + batch.length <= maxRequestLength && statements + batch.statements.length <= maxRequestStatements;
    if (batches.length > 0 && !fits) {
      yield { batches, isLast: false };
      batches = [];
      length = 0;
      statements = 0;
    }
    batches.push(batch);
    length += batch.length;
    statements += batch.statements.length;
  }
  if (batches.length > 0) {
    yield { batches, isLast: true };
  }
}

/** @throws QuorateError with the line of a row that SQLite refuses, or with all lines */
async function storeTogether(task: ShellImport, batches: readonly RowBatch[], counts: RowCounts): Promise<void> {
  const { session, signal } = task;
  const rows = batches.flatMap((batch) => batch.rows);
  const statements = batches.flatMap((batch) => batch.statements);
  try {
    counts.add(rows.length, statements, await session.runTogether(statements, signal));
  } catch (thrown) {
    const error = asQuorateError(thrown);
    const found = isRefusal(error) ? await session.tryOut(() => storeEach(task, batches)) : undefined;
    throw found?.code === error.code ? found : withPlaces(error, rows);
  }
}

/** Says what is stored. */
function withHint(cause: QuorateError, stored?: string): QuorateError {
  const nothing = errorCodes[cause.code].outcome === 'unknown' ? undefined : 'Nothing was imported.';
  return new QuorateError(cause.code, cause.message, {
    cause,
    hint: [stored ?? nothing, cause.hint].filter((hint) => hint !== undefined).join(' '),
    details: cause.details,
  });
}

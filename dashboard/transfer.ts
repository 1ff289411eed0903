/** Imports a file into a table, with the reader that `.import` of the shell has. */
import { isErrorCode, isQuorateError, QuorateError } from '../src/errors/interface.ts';
import {
  describeTarget,
  type ImportJob,
  type ImportOptions,
  type ImportPreview,
  ImportReport,
  previewImport,
  type Remedies,
  type RowBatch,
  type RowCounts,
  RowStore,
  type RunStatements,
  readBatches,
  surveyColumns,
} from '../src/formats/interface.ts';
import { ServerError } from './server.ts';
import { cellValueOf, runScript, type ScriptOutcome, type SqlStatement, SqlTransaction, sqlValueOf } from './sql.ts';

/** Size in bytes of the largest file. The page keeps its rows in memory, so that other writes do not wait while it is read. */
const maxFileBytes = 100_000_000;

/** Bytes that are read at once. The page reacts to the user between two reads. */
const chunkBytes = 256 * 1024;

/** Rows that a preview tries unless the user asks for all, because other writes wait meanwhile. */
export const usualTrialRows = 5_000;

const remedies: Remedies = {
  skip: (lines) => `"Lines to skip" set to ${lines}`,
  encoding: 'the option "Encoding"',
  separator: 'the option "Separator"',
  decimalComma: 'the option "Decimal comma"',
  lenient: 'the option "Lenient"',
  onConflict: 'the option "If a row exists already"',
  // The page always leaves such columns out, and its preview lists them.
  extraColumns: '',
};

/** What the user has chosen. */
export interface FileImport {
  readonly database: string;
  readonly table: string;
  readonly file: File;
  readonly options: ImportOptions;
}

/** Finds out what an import would do. @throws ServerError if the file as a whole does not fit the table */
export async function previewFile(chosen: FileImport, maxRows: number): Promise<ImportPreview> {
  const withRollback = async (work: (run: RunStatements) => Promise<void>) => {
    await using transaction = await SqlTransaction.begin(chosen.database, 'IMMEDIATE');
    await work(runnerOf((statements) => transaction.runAll(statements)));
  };
  try {
    return await previewImport(await jobOf(chosen), { maxRows, withRollback });
  } catch (error) {
    throw serverErrorOf(error);
  }
}

/** Stores all rows or none. @param onProgress gets the number of rows so far @throws ServerError */
export async function importFile(chosen: FileImport, onProgress: (rows: number) => void): Promise<RowCounts> {
  let isCommitting = false;
  try {
    const job = await jobOf(chosen);
    const batches: RowBatch[] = [];
    for await (const batch of readBatches(job, new ImportReport())) {
      batches.push(batch);
    }
    await using transaction = await SqlTransaction.begin(chosen.database, 'IMMEDIATE');
    const store = new RowStore(
      job,
      runnerOf((statements) => transaction.runAll(statements)),
    );
    for (const batch of batches) {
      await store.store(batch);
      onProgress(store.counts.total);
    }
    isCommitting = true;
    await transaction.commit();
    return store.counts;
  } catch (error) {
    const { code, message, hint } = serverErrorOf(error);
    throw new ServerError(code, message, isCommitting ? hint : `Nothing was imported. ${hint}`.trim());
  }
}

async function jobOf({ database, table: name, file, options }: FileImport): Promise<ImportJob> {
  if (file.size > maxFileBytes) {
    const hint = `Import it in a terminal with quorate shell: .import ${file.name} ${name}`;
    throw new ServerError('TOO_LARGE', 'the file is too large for this page', hint);
  }
  const table = await describeTarget(
    name,
    runnerOf((statements) => runScript(database, statements)),
  );
  if (table.columns.length === 0) {
    throw new ServerError('CHANGED', `the table ${name} does not exist any more`);
  }
  const open = () => bytesOf(file);
  return await surveyColumns({
    fileName: file.name,
    open,
    table,
    options: { ...options, ignoresExtraColumns: true },
    remedies,
  });
}

async function* bytesOf(file: File): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < file.size; at += chunkBytes) {
    const chunk = file.slice(at, at + chunkBytes).arrayBuffer();
    yield new Uint8Array(await chunk.catch(unreadable));
  }
}

/** Browsers refuse to read a file that was saved again after it was chosen. */
function unreadable(cause: unknown): never {
  throw new QuorateError('IO_ERROR', 'the file cannot be read, or has changed', { cause, hint: 'Choose it again.' });
}

function runnerOf(send: (statements: readonly SqlStatement[]) => Promise<ScriptOutcome>): RunStatements {
  return async (statements) => {
    const sent = statements.map(({ sql, parameters }) => ({ sql, args: parameters.map(sqlValueOf) }));
    const { results, error } = await send(sent).catch((thrown: ServerError) => ({ results: [], error: thrown }));
    if (error !== undefined) {
      const ownCode = isErrorCode(error.code) ? error.code : 'SQL_ERROR';
      const code = error.code.startsWith('SQLITE_CONSTRAINT') ? 'CONSTRAINT_VIOLATION' : ownCode;
      throw new QuorateError(code, error.message, { hint: error.hint });
    }
    return results.map(({ rows, affected_row_count: changes }) => ({
      rows: rows.map((row) => row.map(cellValueOf)),
      changes,
    }));
  };
}

function serverErrorOf(error: unknown): ServerError {
  if (error instanceof ServerError) {
    return error;
  }
  return isQuorateError(error)
    ? new ServerError(error.code, error.message, error.hint)
    : new ServerError('INTERNAL', String(error));
}

/** The transaction in which the shell stores the rows of a file. */
import { asQuorateError, errorCodes, QuorateError } from '../../errors/interface.ts';
import {
  type ImportJob,
  ImportReport,
  type RowCounts,
  RowStore,
  type RunStatements,
  readBatches,
  type SqlResult,
  surveyColumns,
} from '../../formats/interface.ts';
import { detourToHub } from '../../migrations/interface.ts';
import type { ShellSession } from './shell-session.ts';

/** Statements that are sent without waiting for an answer. An update from JSON needs one for each set of keys, and would otherwise take a round trip for each. */
const maxSentAhead = 64;

/** Milliseconds between the statements that keep a transaction from being idle. */
const keepAliveMs = 200;

/** An import in a shell. */
export interface ShellImport {
  readonly session: ShellSession;
  readonly job: ImportJob;
  readonly signal: AbortSignal;
}

/** What an import has done. */
interface ImportResult {
  readonly report: ImportReport;
  readonly counts: RowCounts;
}

/** Surveys the columns of the file, and meanwhile keeps an open transaction from being rolled back as idle. */
export async function surveyFile({ session, job, signal }: ShellImport): Promise<ImportJob> {
  async function* open(): AsyncGenerator<Uint8Array> {
    let usedAtMs = performance.now();
    for await (const chunk of job.open()) {
      if (session.transaction.state !== 'none' && performance.now() - usedAtMs > keepAliveMs) {
        await session.query('SELECT 1', signal);
        usedAtMs = performance.now();
      }
      yield chunk;
    }
  }
  return { ...(await surveyColumns({ ...job, open })), open: job.open };
}

/**
 * Stores all rows or none. Only one batch of them is in memory at a time.
 * @throws QuorateError INVALID_ARGUMENT for a file that does not fit the table; what the statements throw. The message names the line
 */
export async function importFile(task: ShellImport): Promise<ImportResult> {
  try {
    return task.session.transaction.state === 'none' ? await importAlone(task) : await storeFile(task);
  } catch (thrown) {
    throw withOutcome(asQuorateError(thrown));
  }
}

async function importAlone(task: ShellImport): Promise<ImportResult> {
  // Other writes should not wait for a file that is refused at its end.
  for await (const _ of readBatches(task.job, new ImportReport())) {
    // Reading a batch checks its values.
  }
  try {
    return await storeFile(task);
  } catch (thrown) {
    // A multi-primary member notices rows of other owners only at the commit, when the transaction can no longer move to the hub.
    const { code, details } = asQuorateError(thrown);
    if (code !== 'UNSUPPORTED_STATEMENT' || details?.['owner'] === undefined) {
      throw thrown;
    }
    return await storeFile(task, detourToHub);
  }
}

/** @param opening statements that run first in the transaction */
async function storeFile(task: ShellImport, opening: readonly string[] = []): Promise<ImportResult> {
  return await atomically(task, 'commit', async (run) => {
    for (const sql of opening) {
      await run([{ sql, parameters: [] }]);
    }
    const report = new ImportReport();
    const store = new RowStore(task.job, run);
    for await (const batch of readBatches(task.job, report)) {
      await store.store(batch);
    }
    return { report, counts: store.counts };
  });
}

/** Runs statements in the open transaction if there is one, `atOnce` at a time. */
export function runnerOf({ session, signal }: Pick<ShellImport, 'session' | 'signal'>, atOnce = 1): RunStatements {
  return async (statements) => {
    const results: SqlResult[] = [];
    for (let start = 0; start < statements.length; start += atOnce) {
      const sent = statements.slice(start, start + atOnce);
      const answers = sent.map(({ sql, parameters }) => session.query(sql, signal, parameters));
      await Promise.allSettled(answers);
      results.push(...(await Promise.all(answers)));
    }
    return results;
  };
}

/** Runs `work` in a transaction of its own, or in a savepoint of the open one. If it fails, it leaves no trace. */
export async function atomically<Result>(
  task: ShellImport,
  ending: 'commit' | 'rollback',
  work: (run: RunStatements) => Promise<Result>,
): Promise<Result> {
  const { session, signal } = task;
  if (session.transaction.state === 'none') {
    return await session.transact(() => work(runnerOf(task, maxSentAhead)), ending, signal);
  }
  await session.query('SAVEPOINT file_import', signal);
  try {
    const result = await work(runnerOf(task));
    await session.query(ending === 'commit' ? 'RELEASE file_import' : 'ROLLBACK TO file_import', signal);
    return result;
  } catch (error) {
    // If the transaction was lost, there is nothing to undo.
    await session.query('ROLLBACK TO file_import', signal).catch(() => {});
    throw error;
  }
}

function withOutcome(cause: QuorateError): QuorateError {
  const nothing = errorCodes[cause.code].outcome === 'unknown' ? undefined : 'Nothing was imported.';
  return new QuorateError(cause.code, cause.message, {
    cause,
    hint: [nothing, cause.hint].filter((hint) => hint !== undefined).join(' '),
    details: cause.details,
  });
}

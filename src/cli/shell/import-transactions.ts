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
} from '../../formats/interface.ts';
import type { ShellSession } from './shell-session.ts';

/** Statements that are sent without waiting for an answer. JSON rows with varying keys would otherwise take a round trip each. */
const maxSentAhead = 64;

/** An import in a shell. */
export interface ShellImport {
  readonly session: ShellSession;
  readonly job: ImportJob;
  readonly signal: AbortSignal;
}

/**
 * Stores all rows or none. Only one batch of them is in memory at a time.
 * @throws QuorateError INVALID_ARGUMENT for a file that does not fit the table; what the statements throw. The message names the line
 */
export async function importFile(task: ShellImport, report: ImportReport): Promise<RowCounts> {
  try {
    // Other writes should not wait for a file that is refused at its end. An open transaction would be idle during the check, and expire.
    if (task.session.transaction.state === 'none') {
      for await (const _ of readBatches(task.job, new ImportReport())) {
        // Reading a batch checks its values.
      }
    }
    return await atomically(task, 'commit', async (run) => {
      const store = new RowStore(task.job, run);
      for await (const batch of readBatches(task.job, report)) {
        await store.store(batch);
      }
      return store.counts;
    });
  } catch (thrown) {
    throw withOutcome(asQuorateError(thrown));
  }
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

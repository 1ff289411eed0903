/** The transactions that a file begins and ends itself. They become part of the one transaction of its migration. */
import { asQuorateError } from '../errors/interface.ts';
import { controlsTransaction, FlatTransactions } from '../sql-script/interface.ts';
import { pragmaOf, transactionCommandOf } from '../sql-text/interface.ts';
import type { Refusal } from './migration-text.ts';

/** Why the statements of a file cannot run as one transaction; undefined if they can. This is known before any migration runs. */
export function transactionRefusal(statements: readonly string[]): Refusal | undefined {
  try {
    const flat = new FlatTransactions();
    for (const [index, sql] of withTransactionOfTool(statements).entries()) {
      flat.take({ sql, number: index + 1 });
    }
    flat.stack.requireEnded();
    return undefined;
  } catch (thrown) {
    const { message, hint = 'Correct the file.' } = asQuorateError(thrown);
    return { problem: message, hint };
  }
}

/**
 * Many tools put a transaction around each file. A file that sets `foreign_keys` leaves it with COMMIT, and ends with a BEGIN for the tool
 * to commit. This adds the statements of the tool to such a file.
 */
export function withTransactionOfTool(statements: readonly string[]): readonly string[] {
  const actionOf = (sql = '') => transactionCommandOf(sql)?.action;
  if (actionOf(statements.find(controlsTransaction)) !== 'commit') {
    return statements;
  }
  const endsWithBegin = actionOf(statements.findLast((sql) => pragmaOf(sql) === undefined)) === 'begin';
  return ['BEGIN', ...statements, ...(endsWithBegin ? ['COMMIT'] : [])];
}

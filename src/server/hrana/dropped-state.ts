/**
 * Refuses a request that only prepares later ones, if its stream ends with it. `@libsql/client` uses a new stream for each call, so after
 * `execute('PRAGMA foreign_keys = OFF')` a table rebuild would delete child rows, and after `execute('BEGIN')` each write would commit.
 */
import { QuorateError } from '../../errors/interface.ts';
import { ConnectionSettings, type StatementText, type TransactionPragmas } from '../../sqlite/interface.ts';

/**
 * Returns the error for statements that begin outside a transaction and are the last of their stream; undefined if they may run.
 *
 * Two kinds of scripts are complete although they leave state. One that ends with COMMIT has used its pragmas, as a dump does. One that
 * ends in the middle of a transaction is rolled back, as by a client on a local file.
 * @param pragmas those of the stream before the statements
 */
export function droppedStateError(
  texts: readonly StatementText[],
  pragmas: TransactionPragmas | undefined,
): QuorateError | undefined {
  const work = texts.filter(({ kind }) => kind !== 'pragma');
  const last = work.at(-1);
  if (last?.command?.action === 'begin' || last?.command?.action === 'savepoint') {
    return new QuorateError('UNSUPPORTED_STATEMENT', 'this transaction would end at once, together with its stream', {
      hint: 'The client uses a new connection for each call. Use its transaction() or batch().',
    });
  }
  const end = texts.findLastIndex(endsTransaction);
  if (!leavesPragmas(texts.slice(end + 1), end < 0 ? pragmas : undefined)) {
    return undefined;
  }
  return new QuorateError(
    'UNSUPPORTED_STATEMENT',
    'a PRAGMA would be lost, because the client ends its stream with this call',
    {
      hint: 'Send one script that sets the pragma, runs the statements and sets it back (executeMultiple() or exec()), or use migrate().',
    },
  );
}

/** Refuses pragmas that no statement follows in a transaction whose connection is shared. @throws QuorateError UNSUPPORTED_STATEMENT */
export function refuseUnusedPragmas(texts: readonly StatementText[]): void {
  const lastWork = texts.findLastIndex(({ kind, command }) => kind !== 'pragma' && command === undefined);
  const unused = texts.slice(lastWork + 1).filter(({ clientScopedPragma }) => clientScopedPragma !== undefined);
  if (leavesPragmas(unused)) {
    const name = unused.at(-1)?.clientScopedPragma?.name;
    throw new QuorateError('UNSUPPORTED_STATEMENT', `PRAGMA ${name} affects only one of several connections`, {
      hint: 'Put it first in a batch or script: it then applies to all of its statements.',
    });
  }
}

/** Whether a statement can leave state on its stream. */
export function mayLeaveState({ command, clientScopedPragma }: StatementText): boolean {
  return command !== undefined || clientScopedPragma !== undefined;
}

function endsTransaction({ command }: StatementText): boolean {
  return command?.action === 'commit' || command?.action === 'rollback' || command?.action === 'release';
}

/** Whether any pragma does not have its default after these statements. @param pragmas those before them */
function leavesPragmas(texts: readonly StatementText[], pragmas?: TransactionPragmas): boolean {
  const settings = new ConnectionSettings(() => {}, pragmas);
  let inTransaction = false;
  for (const { clientScopedPragma, command, kind } of texts) {
    inTransaction ||= command !== undefined;
    if (clientScopedPragma !== undefined) {
      settings.set(clientScopedPragma, { inTransaction });
    } else if (kind !== 'pragma') {
      settings.transactionEnded();
    }
  }
  return settings.affectsStatements;
}

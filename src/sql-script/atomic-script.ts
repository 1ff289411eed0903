/** Turns a script into one transaction, whatever transactions it has itself. */
import { QuorateError } from '../errors/interface.ts';
import { firstKeyword, pragmaOf, quoteIdentifier, transactionCommandOf } from '../sql-text/interface.ts';
import { ForeignKeysPragmaChecker } from './foreign-keys-pragma.ts';
import { type ScriptStatement, TransactionStack } from './transaction-stack.ts';

/** Removes BEGIN and COMMIT from a script that runs inside another transaction, and checks that they match. */
export class FlatTransactions {
  /** The script's own transaction. */
  readonly stack = new TransactionStack();

  /** The statements to run in place of the next one. @throws QuorateError for ROLLBACK, and where SQLite would refuse the statement */
  take(statement: ScriptStatement): readonly ScriptStatement[] {
    const command = transactionCommandOf(statement.sql);
    if (command === undefined) {
      return [statement];
    }
    if (command.action === 'rollback') {
      throw notAllowedError('ROLLBACK', 'Remove what it undoes, or use SAVEPOINT and ROLLBACK TO.');
    }
    // COMMIT also ends the savepoints that are still open.
    const ended = command.action === 'commit' ? this.stack.levels.toReversed() : [];
    this.stack.apply(command, statement);
    if ('name' in command) {
      return [statement];
    }
    return ended.flatMap(({ savepoint }) =>
      savepoint === undefined ? [] : [implicit(`RELEASE ${quoteIdentifier(savepoint)}`, statement)],
    );
  }
}

/** Maximum number of pragmas before the first other statement. They are kept in memory. */
const maxLeadingPragmas = 10_000;

/** Puts a transaction around a script while it is read. */
export class AtomicScript {
  readonly #own = new FlatTransactions();
  readonly #foreignKeys = new ForeignKeysPragmaChecker();
  /** The pragmas at the beginning wait for the transaction, because a later one may set `foreign_keys` for it. */
  readonly #leadingPragmas: ScriptStatement[] = [];
  #first: ScriptStatement | undefined;
  #last: ScriptStatement | undefined;
  #hasBegun = false;

  /** The script's own transaction. */
  get stack(): TransactionStack {
    return this.#own.stack;
  }

  /** The statements to run in place of the next one. @throws QuorateError if it would have another effect in the transaction */
  take(statement: ScriptStatement): readonly ScriptStatement[] {
    this.#first ??= statement;
    this.#last = statement;
    const steps = this.#own.take(statement);
    if (steps.length === 0) {
      return steps;
    }
    const keyword = firstKeyword(statement.sql);
    if (keyword === 'VACUUM') {
      throw notAllowedError('VACUUM', 'Remove it, and run it after the script.');
    }
    this.#foreignKeys.check(statement.sql);
    if (this.#hasBegun) {
      return steps;
    }
    return keyword === 'PRAGMA' ? this.#takeLeadingPragma(statement) : [...this.#begin(), ...steps];
  }

  /** The statements that commit the transaction. The caller has checked that the script leaves none of its own open. */
  end(): readonly ScriptStatement[] {
    return this.#last === undefined ? [] : [...this.#begin(), implicit('COMMIT', this.#last)];
  }

  #takeLeadingPragma(statement: ScriptStatement): readonly ScriptStatement[] {
    // These work only outside a transaction, and a rollback does not undo them.
    const name = pragmaOf(statement.sql)?.name;
    if (name === 'wal_checkpoint' || name === 'auto_vacuum') {
      return [statement];
    }
    if (name === 'foreign_keys') {
      return [implicit(statement.sql, statement)];
    }
    if (this.#leadingPragmas.push(statement) > maxLeadingPragmas) {
      throw new QuorateError('MESSAGE_TOO_LARGE', `the script begins with more than ${maxLeadingPragmas} pragmas`, {
        hint: 'Split the script.',
      });
    }
    return [];
  }

  #begin(): readonly ScriptStatement[] {
    if (this.#hasBegun || this.#first === undefined) {
      return [];
    }
    this.#hasBegun = true;
    return [implicit('BEGIN IMMEDIATE', this.#first), ...this.#leadingPragmas.splice(0)];
  }
}

function implicit(sql: string, cause: ScriptStatement): ScriptStatement {
  return { ...cause, sql, isImplicit: true };
}

function notAllowedError(keyword: string, hint: string): QuorateError {
  const message = `${keyword} is not allowed in a script that runs as one transaction`;
  return new QuorateError('INVALID_ARGUMENT', message, { hint });
}

/** Follows the transaction and the savepoints of a script by SQLite's rules: https://sqlite.org/lang_savepoint.html */
import { QuorateError } from '../errors/interface.ts';
import { type TransactionCommand, transactionCommandOf } from '../sql-text/interface.ts';

/** A statement with its place in a script. */
export interface ScriptStatement {
  readonly sql: string;
  /** Counts from 1, across all scripts of a runner. */
  readonly number: number;
  /** The line on which it begins, if that is known. */
  readonly line?: number | undefined;
  /** Whether the runner has added it for the statement with this number, such as the BEGIN of an atomic script. */
  readonly isImplicit?: boolean;
}

/** What BEGIN or SAVEPOINT has opened. */
export interface Level {
  /** Undefined for BEGIN. */
  readonly savepoint: string | undefined;
  readonly statement: ScriptStatement;
}

/** The open levels, outermost first. A command at depth 0 begins or ends the transaction, except for ROLLBACK TO. */
export class TransactionStack {
  readonly #levels: Level[] = [];

  get levels(): readonly Level[] {
    return this.#levels;
  }

  /** The index of the level that a command opens or refers to. @throws QuorateError if SQLite would refuse the command here */
  depthOf(command: TransactionCommand): number {
    const isOpen = this.#levels.length > 0;
    if (command.action === 'savepoint') {
      return this.#levels.length;
    }
    if ('name' in command) {
      const depth = this.#levels.findLastIndex(({ savepoint }) => savepoint === command.name);
      if (depth < 0) {
        throw new QuorateError('SQL_ERROR', `no such savepoint: ${command.name}`);
      }
      return depth;
    }
    if (isOpen === (command.action === 'begin')) {
      throw isOpen ? alreadyOpenError() : notOpenError(command.action.toUpperCase());
    }
    return 0;
  }

  /** Notes that a command has succeeded. @throws as `depthOf` does */
  apply(command: TransactionCommand, statement: ScriptStatement): void {
    const depth = this.depthOf(command);
    if (command.action === 'begin' || command.action === 'savepoint') {
      this.#levels.push({ savepoint: 'name' in command ? command.name : undefined, statement });
    } else {
      this.#levels.length = command.action === 'rollback-to' ? depth + 1 : depth;
    }
  }

  clear(): void {
    this.#levels.length = 0;
  }

  /** For the end of a script. @throws QuorateError TRANSACTION_CLOSED if a transaction is open */
  requireEnded(): void {
    const [outermost] = this.#levels;
    if (outermost !== undefined) {
      throw unfinishedError(outermost);
    }
  }
}

/** The error of a script that ends while this level is open. */
export function unfinishedError({ savepoint, statement: { line } }: Level): QuorateError {
  const opening = savepoint === undefined ? 'BEGIN' : `SAVEPOINT ${savepoint}`;
  const ending = savepoint === undefined ? 'COMMIT' : `RELEASE ${savepoint}`;
  const place = line === undefined ? '' : ` on line ${line}`;
  const message = `the script ends in an open transaction: ${opening}${place} has no ${ending}`;
  return new QuorateError('TRANSACTION_CLOSED', message, {
    hint: `End it with ${ending}; unless the script was cut off. Nothing of this transaction is stored.`,
    details: line === undefined ? undefined : { line },
  });
}

/** The error of BEGIN inside a transaction. */
export function alreadyOpenError(): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', 'a transaction is already open', {
    hint: 'End it with COMMIT; or ROLLBACK; first, or use SAVEPOINT.',
  });
}

/** The error of a statement that needs a transaction. */
export function notOpenError(what: string): QuorateError {
  return new QuorateError('TRANSACTION_CLOSED', `no transaction is open for ${what}`, {
    hint: 'Start one with BEGIN;',
  });
}

/** Whether a statement is BEGIN, COMMIT, END or a ROLLBACK of the whole transaction. */
export function controlsTransaction(sql: string): boolean {
  const command = transactionCommandOf(sql);
  return command !== undefined && !('name' in command);
}

/**
 * Checks a script that is sent as one request. That would commit a savepoint which is still open, whereas SQLite would not.
 * @throws QuorateError TRANSACTION_CLOSED; SQL_ERROR for an unknown savepoint
 */
export function requireReleasedSavepoints(statements: readonly string[]): void {
  const stack = new TransactionStack();
  for (const [index, sql] of statements.entries()) {
    const command = transactionCommandOf(sql);
    if (command === undefined) {
      continue;
    }
    // The writer refuses a request with BEGIN, COMMIT or ROLLBACK.
    if (!('name' in command)) {
      return;
    }
    stack.apply(command, { sql, number: index + 1 });
  }
  stack.requireEnded();
}

/**
 * What the text of a statement reveals without a connection: its kind, parameters, and transaction or savepoint command. Also has the
 * checks of savepoints that need only this.
 */

import { QuorateError } from '../../errors/interface.ts';
import { cachedByText } from '../../runtime/interface.ts';
import {
  classifyStatement,
  foldCase,
  identifierOf,
  type PragmaCall,
  parsePragma,
  pragmaOf,
  singleStatement,
  splitStatements,
  startsWithKeyword,
  type TransactionCommand,
  tokenize,
  transactionCommandOf,
  verbOf,
} from '../../sql-text/interface.ts';
import type { Statement, StatementKind } from '../driver/types.ts';
import { hasFewParameters, listParameters, type ParameterList } from '../driver/value-binding.ts';
import { isInternalName } from '../tables/internal-schema.ts';
import { isClientScopedPragma, isContentPragma, isReadPragma } from './pragmas.ts';

/** Properties of a statement that can be derived from its text without a connection. */
export interface StatementText {
  /** The statement without its semicolon. */
  readonly sql: string;
  readonly kind: StatementKind;
  readonly parameters: ParameterList;
  readonly isExplain: boolean;
  /** Whether it is an INSERT or REPLACE, which sets the last rowid. */
  readonly isInsert: boolean;
  /** Whether it does not change the content. */
  readonly isReadOnly: boolean;
  readonly command: TransactionCommand | undefined;
  /** A pragma that is stored for the client's later transactions, such as `foreign_keys`, if the statement sets or reads one. */
  readonly clientScopedPragma: PragmaCall | undefined;
}

/** Describes each statement of a text. Omits comments and empty statements. */
export const readStatements: (text: string) => readonly StatementText[] = cachedByText(
  (text) => splitStatements(text).map(readStatement),
  hasFewParameters,
);

/** Describes the only statement of a text. @throws QuorateError INVALID_ARGUMENT if there is none, or more than one */
export const readSingleStatement: (text: string) => StatementText = cachedByText(
  (text) => readStatement(singleStatement(text)),
  hasFewParameters,
);

/** Describes one statement, as `splitStatements` returns it. */
export function readStatement(sql: string): StatementText {
  const kind = classifyStatement(sql);
  const verb = verbOf(sql);
  const command = kind === 'transaction-control' ? transactionCommandOf(sql) : undefined;
  const pragma = kind === 'pragma' ? parsePragma(sql) : undefined;
  return {
    sql,
    kind,
    parameters: listParameters(sql),
    isExplain: verb === 'EXPLAIN',
    isInsert: verb === 'INSERT' || verb === 'REPLACE',
    isReadOnly: kind === 'read' || (pragma !== undefined && isReadPragma(pragma)) || isReadOnlyCommand(command),
    command,
    clientScopedPragma: pragma !== undefined && isClientScopedPragma(pragma) ? pragma : undefined,
  };
}

/** The same classification as SQLite's sqlite3_stmt_readonly. */
function isReadOnlyCommand(command: TransactionCommand | undefined): boolean {
  return command !== undefined && !(command.action === 'begin' && command.mode === 'immediate');
}

/** A savepoint statement, which clients may use inside a transaction. */
type SavepointCommand = Extract<TransactionCommand, { readonly name: string }>;

/** The names of the open savepoints after one of these statements. */
export function savepointsAfter({ action, name }: SavepointCommand, savepoints: readonly string[]): readonly string[] {
  const at = savepoints.lastIndexOf(name);
  switch (action) {
    case 'savepoint':
      return [...savepoints, name];
    case 'release':
      return savepoints.slice(0, at);
    default:
      return savepoints.slice(0, at + 1);
  }
}

/**
 * Maximum number of open savepoints in a transaction, and maximum length of a name, to limit the memory that a client can use.
 */
const maxSavepoints = 10_000;
const maxSavepointNameLength = 1_000;

/** @throws QuorateError OVERLOADED when the transaction has reached the limit */
export function requireSavepointRoom(openCount: number): void {
  if (openCount >= maxSavepoints) {
    throw new QuorateError('OVERLOADED', `the limit of ${maxSavepoints} open savepoints is reached`, {
      hint: 'RELEASE savepoints that are no longer needed.',
      details: { limit: maxSavepoints },
    });
  }
}

function refuseTransactionControl(keyword: string): never {
  throw new QuorateError('UNSUPPORTED_STATEMENT', `${keyword} is not allowed here`, {
    hint: 'Omit BEGIN and COMMIT: the statements run as one transaction. For a transaction over several calls, use db.transaction(async (tx) => …).',
  });
}

/**
 * Parses SAVEPOINT, RELEASE and ROLLBACK TO.
 *
 * @throws QuorateError UNSUPPORTED_STATEMENT for BEGIN, COMMIT, END and ROLLBACK, which the layer above handles;
 * MESSAGE_TOO_LARGE for a long name
 */
export function parseSavepoint(sql: string): SavepointCommand {
  const tokens = tokenize(sql);
  const words = tokens.map((token) => (token.kind === 'word' ? token.text : ''));
  const keyword = words[0] ?? '';
  const last = tokens.at(-1);
  const toIndex = words.indexOf('TO');
  if ((keyword === 'ROLLBACK' && toIndex < 1) || !['SAVEPOINT', 'RELEASE', 'ROLLBACK'].includes(keyword)) {
    refuseTransactionControl(keyword);
  }
  const name = last === undefined ? '' : foldCase(identifierOf(sql, last));
  if (isInternalName(name)) {
    throw new QuorateError('UNSUPPORTED_STATEMENT', `the savepoint name ${name} is reserved`, {
      hint: 'Choose a name that does not start with _quorate_.',
    });
  }
  if (name.length > maxSavepointNameLength) {
    throw new QuorateError(
      'MESSAGE_TOO_LARGE',
      `the savepoint name is longer than ${maxSavepointNameLength} characters`,
      {
        hint: 'Use a shorter name.',
        details: { limit: maxSavepointNameLength },
      },
    );
  }
  const actions = { SAVEPOINT: 'savepoint', RELEASE: 'release', ROLLBACK: 'rollback-to' } as const;
  return { action: actions[keyword as keyof typeof actions], name };
}

/** A savepoint ends with its transaction, so one that is alone is a mistake. @throws QuorateError UNSUPPORTED_STATEMENT */
export function refuseLoneSavepoint(statements: readonly Statement[]): void {
  const [first, ...others] = statements;
  if (typeof first?.sql === 'string' && others.length === 0 && startsWithKeyword(first.sql, 'SAVEPOINT')) {
    throw new QuorateError('UNSUPPORTED_STATEMENT', 'a savepoint needs an open transaction', {
      hint: 'Begin one before: BEGIN in the shell, db.transaction(async (tx) => …) in JavaScript.',
    });
  }
}

/** Keywords before a table that is read; `x IN t` reads t, too. */
const keywordsBeforeTable = new Set(['FROM', 'IN']);

/**
 * Whether the result of a read depends on the content of the database. `SELECT changes()`, `SELECT random()` and `PRAGMA
 * synchronous` only depend on the connection and the time.
 */
export function readsContent(sql: string): boolean {
  const pragma = pragmaOf(sql);
  return pragma === undefined
    ? tokenize(sql).some(({ kind, text }) => kind === 'word' && keywordsBeforeTable.has(text))
    : isContentPragma(pragma);
}

/**
 * Validates and evaluates SQL conditions that filter the rows of a table. A condition may depend only on one row, and must be cheap,
 * because nothing can interrupt it.
 */
import { DatabaseSync, type StatementSync, constants as sqlite } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { quoteIdentifier, tokenize } from '../../sql-text/interface.ts';
import { releasingValues } from '../driver/function-memory.ts';
import { isValueError, mapSqliteError } from '../driver/sqlite-errors.ts';
import type { SqlValue } from '../driver/types.ts';
import { RawText, type StoredValue } from '../encoding/byte-reader.ts';
import { openDatabaseFile } from '../files/database-file.ts';
import type { TableShape } from '../tables/table-shape.ts';

/** Functions that can depend on the current time or the time zone, which SQLite notices only when it evaluates them. */
const timeFunctions = new Set(['DATE', 'TIME', 'DATETIME', 'JULIANDAY', 'UNIXEPOCH', 'STRFTIME', 'TIMEDIFF']);

/**
 * The functions and operators that a condition may use. They need time in proportion to the size of the row, and return nothing larger.
 * Others, such as instr(), hex() and zeroblob(), can take hours or gigabytes, and nothing can interrupt a condition.
 */
const allowedFunctions: ReadonlySet<string | null> = new Set([
  ...['->', '->>', 'abs', 'coalesce', 'glob', 'if', 'ifnull', 'iif', 'json_array_length', 'json_extract', 'json_type'],
  ...['json_valid', 'length', 'like', 'lower', 'max', 'min', 'nullif', 'octet_length', 'round', 'sign', 'substr'],
  ...['substring', 'typeof', 'unicode', 'upper'],
]);

/**
 * Checks that the result of an SQL condition depends only on the columns of one row. SQLite requires the same of the condition of a
 * partial index, so it does most of the work. Strings need single quotes.
 *
 * @throws QuorateError INVALID_ARGUMENT
 */
export function checkRowCondition(
  condition: string,
  table: { readonly name: string; readonly columns: readonly string[] },
): void {
  const problem = findTokenProblem(condition) ?? findSqliteRefusal(condition, table);
  if (problem !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid condition for ${table.name}: ${condition} (${problem})`, {
      hint: `Compare columns of the same row with constants, such as: region = 'eu'`,
    });
  }
}

function findTokenProblem(condition: string): string | undefined {
  const tokens = tokenize(condition);
  let depth = 0;
  for (const [i, { kind, text }] of tokens.entries()) {
    depth += Number(text === '(') - Number(text === ')');
    if (depth < 0 || text === ';') {
      return `unexpected ${text}`;
    }
    if (kind === 'word' && timeFunctions.has(text) && tokens[i + 1]?.text === '(') {
      return `${text.toLowerCase()}() can depend on the current time`;
    }
  }
  return tokens.length === 0 ? 'it is empty' : undefined;
}

function findSqliteRefusal(
  condition: string,
  { name, columns }: { readonly name: string; readonly columns: readonly string[] },
): string | undefined {
  using db = new DatabaseSync(':memory:');
  try {
    const names = columns.map(quoteIdentifier);
    db.exec(`CREATE TABLE ${quoteIdentifier(name)} (${names.join(', ')})`);
    db.setAuthorizer((code, _first, called) =>
      code === sqlite.SQLITE_FUNCTION && !allowedFunctions.has(called) ? sqlite.SQLITE_DENY : sqlite.SQLITE_OK,
    );
    // A comment at the end of the condition must not hide the bracket.
    db.exec(`CREATE INDEX "" ON ${quoteIdentifier(name)} (${names[0]}) WHERE (${condition}\n)`);
    return undefined;
  } catch (error) {
    const { message } = error as Error;
    return message.replace(' in partial index WHERE clauses', '').replace('not authorized to use', 'unsupported');
  }
}

/** Nothing can interrupt an expression, and LIKE takes up to the product of the lengths of text and pattern. */
const limits = { length: 128 * 1024 * 1024, likePatternLength: 200 };

/**
 * Evaluates an SQL expression on single rows of a table, with the types and collations of its columns. The table is empty and in
 * memory: each row is inserted, and removed again.
 */
export class RowExpression implements Disposable {
  readonly #db: DatabaseSync;
  readonly #insertSql: (placeholders: string) => string;
  /** Prepared inserts by their list of placeholders, which differs where a text is bound as a blob. */
  readonly #statements = new Map<string, StatementSync>();
  readonly #clear: StatementSync;
  /** Names of all columns, including generated ones. */
  readonly columns: readonly string[];

  constructor({ name, sql, keyColumns, valueColumns }: TableShape, expression: string) {
    this.#db = openDatabaseFile(':memory:', {
      enableForeignKeyConstraints: false,
      returnArrays: true,
      // Without `readBigInts`, a rowid beyond 2^53 is an error.
      readBigInts: true,
      limits,
    });
    this.#db.exec(`PRAGMA ignore_check_constraints = ON; ${sql}`);
    const table = quoteIdentifier(name);
    const columns = [...keyColumns, ...valueColumns].map((column) => quoteIdentifier(column.name)).join(', ');
    this.#insertSql = (placeholders) =>
      `INSERT INTO ${table} (${columns}) VALUES (${placeholders}) RETURNING (${expression}\n) IS TRUE`;
    this.#clear = this.#db.prepare(`DELETE FROM ${table}`);
    const all = this.#db.prepare('SELECT name FROM pragma_table_xinfo(?)').all(name) as unknown as [string][];
    this.columns = all.flat();
  }

  /**
   * False if the expression fails for this row, for example because a text is not JSON.
   * @param row values of the key columns, then of the others
   * @param parameters of the expression
   */
  isTrue(row: readonly StoredValue[], parameters: readonly StoredValue[] = []): boolean {
    try {
      const cells = this.#insertStatementFor(row).get(...row.map(toBindableValue), ...parameters.map(toBindableValue));
      this.#clear.run();
      return (cells as unknown as [bigint])[0] === 1n;
    } catch (error) {
      if (isValueError(error)) {
        return false;
      }
      throw mapSqliteError(error);
    }
  }

  #insertStatementFor(row: readonly StoredValue[]): StatementSync {
    const placeholders = row.map((value) => (value instanceof RawText ? 'CAST(? AS TEXT)' : '?')).join(', ');
    let statement = this.#statements.get(placeholders);
    if (statement === undefined) {
      statement = this.#db.prepare(this.#insertSql(placeholders));
      this.#statements.set(placeholders, statement);
    }
    return statement;
  }

  [Symbol.dispose](): void {
    this.#db.close();
  }
}

function toBindableValue(value: StoredValue): SqlValue {
  return value instanceof RawText ? value.bytes : value;
}

/**
 * Matches the functions and operators that can fail for some rows, such as json_extract() for text that is not JSON. Generated columns can
 * contain them, too.
 */
const fallibleSqlPattern =
  /json|->|\|\||\b(abs|like|glob|replace|hex|zeroblob|printf|format|quote|concat(_ws)?|char)\b/i;

const matchFunctionName = '_quorate_matches';

/** The statements that evaluate a condition for one row, by connection. */
const matchStatementsByConnection = new WeakMap<DatabaseSync, StatementSync[]>();

/**
 * SQL for whether a row of `main.TABLE` matches a condition. A row for which the condition raises an error does not match, so that it
 * cannot stop a publication. SQL cannot catch errors, so a JavaScript function evaluates conditions that can fail.
 */
export function rowMatchesSql(db: DatabaseSync, { name, sql, keyColumns }: TableShape, condition: string): string {
  if (!fallibleSqlPattern.test(`${condition} ${sql}`)) {
    return `(${condition}\n)`;
  }
  const table = `main.${quoteIdentifier(name)}`;
  const keys = keyColumns.map((column) => `${table}.${quoteIdentifier(column.name)}`);
  // Text is passed as a blob, because node:sqlite alters text that has invalid UTF-8.
  const values = keys.map(
    (key) => `typeof(${key}) = 'text', iif(typeof(${key}) = 'text', CAST(${key} AS BLOB), ${key})`,
  );
  const keyConditions = keys.map((key, i) => `${key} = iif(?${2 * i + 1}, CAST(?${2 * i + 2} AS TEXT), ?${2 * i + 2})`);
  const number = statementNumber(
    db,
    `SELECT 1 FROM ${table} WHERE ${keyConditions.join(' AND ')} AND (${condition}\n)`,
  );
  return `${matchFunctionName}(${number}, ${values.join(', ')})`;
}

function statementNumber(db: DatabaseSync, sql: string): number {
  const statements = matchStatementsByConnection.get(db) ?? registerMatchFunction(db);
  const index = statements.findIndex(({ sourceSQL }) => sourceSQL === sql);
  return index === -1 ? statements.push(db.prepare(sql)) - 1 : index;
}

function registerMatchFunction(db: DatabaseSync): StatementSync[] {
  const statements: StatementSync[] = [];
  const matches = (number: SqlValue, ...key: SqlValue[]) => isMatch(statements[Number(number)], key);
  const options = { varargs: true, useBigIntArguments: true };
  db.function(matchFunctionName, options, releasingValues(matches, { keepsBlobs: false }));
  matchStatementsByConnection.set(db, statements);
  return statements;
}

function isMatch(statement: StatementSync | undefined, key: readonly SqlValue[]): number {
  try {
    return Number(statement?.get(...key) !== undefined);
  } catch (error) {
    if (isValueError(error)) {
      return 0;
    }
    throw error;
  }
}

/**
 * Works around versions of node:sqlite that truncate a text at its first NUL. There, each query is wrapped in one that returns such texts
 * as JSON strings, which are decoded again in JavaScript.
 */
import { randomUUID } from 'node:crypto';
import { DatabaseSync, type SQLInputValue, type StatementSync } from 'node:sqlite';
import { firstKeyword, outerTokens, tokenize } from './sql/tokenizer.ts';
import { closeStatement, endQuietly } from './statements/sqlite-statement.ts';
import type { SqlValue } from './types.ts';

let isCut: boolean | undefined;

/** Whether node:sqlite returns text only up to its first NUL, as it does before Node.js 24.16 and 26.1. */
export function cutsTextAtNul(): boolean {
  if (isCut === undefined) {
    using db = new DatabaseSync(':memory:');
    isCut = db.prepare("SELECT 'a' || char(0) || 'b' AS text").get()?.text === 'a';
  }
  return isCut;
}

/**
 * Prepares a statement whose rows have whole texts on every version of Node.js. Only queries can be read whole.
 * @param prepare prepares SQL with the current schema
 */
export function prepareWholeText(
  db: DatabaseSync,
  sql: string,
  prepare: (sql: string) => StatementSync,
): StatementSync {
  return cutsTextAtNul() && ['SELECT', 'VALUES', 'WITH'].includes(firstKeyword(sql))
    ? (new WholeTextQuery(db, sql, prepare) as unknown as StatementSync)
    : prepare(sql);
}

/** Precedes a text that is passed as a JSON string. It is random, so that no stored text begins with it. */
const escapeMark = randomUUID();

/**
 * A query around `sql` that escapes texts with a NUL. OFFSET keeps SQLite from merging the two queries, which would evaluate the
 * expressions of `sql` several times: https://www.sqlite.org/optoverview.html#flattening
 */
function escapingSql(sql: string, columnCount: number): string {
  const names = Array.from({ length: columnCount }, (_, i) => `c${i}`);
  const cells = names.map(
    (name) =>
      `CASE WHEN typeof(${name}) = 'text' AND instr(${name}, char(0)) THEN '${escapeMark}' || json_quote(${name}) ELSE ${name} END`,
  );
  return `WITH _quorate_rows (${names.join(', ')}) AS (${asSubquery(sql, columnCount)})
    SELECT ${cells.join(', ')} FROM (SELECT * FROM _quorate_rows LIMIT -1 OFFSET 0)`;
}

/**
 * A subquery applies the affinity of its first SELECT to the rows of the others, which would turn their integers into reals. So a compound
 * query gets an empty first SELECT without affinity.
 */
function asSubquery(sql: string, columnCount: number): string {
  const tokens = tokenize(sql);
  const outer = outerTokens(tokens).flatMap((i) => tokens[i] ?? []);
  const isCompound = outer.some(({ text }) => ['UNION', 'INTERSECT', 'EXCEPT'].includes(text));
  const empty = `SELECT ${Array(columnCount).fill('CAST(NULL AS BLOB)').join(', ')} WHERE 0 UNION ALL `;
  const start = outer.find(({ text }) => text === 'SELECT' || text === 'VALUES')?.start;
  const end = outer.findLast(({ text }) => text !== ';')?.end;
  return isCompound ? sql.slice(0, start) + empty + sql.slice(start, end) : sql.slice(0, end);
}

function unescaped(row: unknown): SqlValue[] {
  return (row as SqlValue[]).map((value) =>
    typeof value === 'string' && value.startsWith(escapeMark) ? JSON.parse(value.slice(escapeMark.length)) : value,
  );
}

interface Prepared {
  readonly schemaVersion: unknown;
  /** The query as it was written, which has the names and types of the columns. */
  readonly original: StatementSync;
  readonly escaping: StatementSync;
}

/** The part of `StatementSync` that `PreparedStatement` and its users call. Rows are always arrays. */
class WholeTextQuery {
  readonly #sql: string;
  readonly #prepare: (sql: string) => StatementSync;
  readonly #readSchemaVersion: StatementSync;
  #prepared: Prepared;
  #readsBigInts = false;

  constructor(db: DatabaseSync, sql: string, prepare: (sql: string) => StatementSync) {
    this.#sql = sql;
    this.#prepare = prepare;
    this.#readSchemaVersion = db.prepare('PRAGMA main.schema_version');
    this.#prepared = this.#prepareBoth(this.#readSchemaVersion.get()?.schema_version);
  }

  #prepareBoth(schemaVersion: unknown): Prepared {
    const original = this.#prepare(this.#sql);
    let escaping = original;
    try {
      escaping = this.#prepare(escapingSql(this.#sql, original.columns().length));
    } catch {
      // The statement is a write that begins with WITH, or it is at a limit of SQLite.
    }
    escaping.setReturnArrays(true);
    return { schemaVersion, original, escaping };
  }

  /**
   * Starts the query. Its columns depend on the schema, so the version of the schema is read first, by a statement that stays open
   * to keep the same snapshot.
   */
  #start<Result>(start: (statement: StatementSync) => Result): Result {
    const versions = this.#readSchemaVersion.iterate();
    try {
      const schemaVersion = versions.next().value?.schema_version;
      if (schemaVersion !== this.#prepared.schemaVersion) {
        this.#prepared = this.#prepareBoth(schemaVersion);
      }
      this.#prepared.escaping.setReadBigInts(this.#readsBigInts);
      return start(this.#prepared.escaping);
    } finally {
      versions.return?.();
    }
  }

  all(...values: SQLInputValue[]): SqlValue[][] {
    return this.#start((statement) => statement.all(...values)).map(unescaped);
  }

  get(...values: SQLInputValue[]): SqlValue[] | undefined {
    const row = this.#start((statement) => statement.get(...values));
    return row && unescaped(row);
  }

  run(...values: SQLInputValue[]): unknown {
    return this.#start((statement) => statement.run(...values));
  }

  *iterate(...values: SQLInputValue[]): Generator<SqlValue[]> {
    let rows: ReturnType<StatementSync['iterate']> | undefined;
    try {
      let next = this.#start((statement) => {
        rows = statement.iterate(...values);
        return rows.next();
      });
      for (; rows !== undefined && !next.done; next = rows.next()) {
        yield unescaped(next.value);
      }
    } finally {
      endQuietly(rows);
    }
  }

  columns(): ReturnType<StatementSync['columns']> {
    return this.#prepared.original.columns();
  }

  setReadBigInts(value: boolean): void {
    this.#readsBigInts = value;
  }

  setReturnArrays(): void {}

  close(): void {
    for (const statement of new Set([this.#readSchemaVersion, this.#prepared.original, this.#prepared.escaping])) {
      closeStatement(statement);
    }
  }
}

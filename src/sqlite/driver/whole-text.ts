/**
 * Works around versions of node:sqlite that truncate a text at its first NUL. There, each query is wrapped in one that returns such texts
 * as JSON strings, which are decoded again in JavaScript.
 */
import { randomUUID } from 'node:crypto';
import { DatabaseSync, type SQLInputValue, type StatementSync } from 'node:sqlite';
import { firstKeyword, tokenize, topLevelTokenIndexes } from '../../sql-text/interface.ts';
import { closeIteratorIgnoringErrors, closeStatement } from './sqlite-statement.ts';
import type { SqlValue } from './types.ts';

let isTextTruncated: boolean | undefined;

/** Whether node:sqlite returns text only up to its first NUL, as it does before Node.js 24.16 and 26.1. */
export function cutsTextAtNul(): boolean {
  if (isTextTruncated === undefined) {
    using db = new DatabaseSync(':memory:');
    isTextTruncated = db.prepare("SELECT 'a' || char(0) || 'b' AS text").get()?.text === 'a';
  }
  return isTextTruncated;
}

/**
 * Prepares a statement whose texts are not truncated at a NUL on any version of Node.js. That only works for queries, not for RETURNING.
 * @param prepare prepares SQL with the current schema
 */
export function prepareWithoutNulTruncation(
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
  const outer = topLevelTokenIndexes(tokens).flatMap((i) => tokens[i] ?? []);
  const isCompound = outer.some(({ text }) => ['UNION', 'INTERSECT', 'EXCEPT'].includes(text));
  const empty = `SELECT ${Array(columnCount).fill('CAST(NULL AS BLOB)').join(', ')} WHERE 0 UNION ALL `;
  const start = outer.find(({ text }) => text === 'SELECT' || text === 'VALUES')?.start;
  const end = outer.findLast(({ text }) => text !== ';')?.end;
  return isCompound ? sql.slice(0, start) + empty + sql.slice(start, end) : sql.slice(0, end);
}

function unescapeRow(row: unknown): SqlValue[] {
  return (row as SqlValue[]).map((value) =>
    typeof value === 'string' && value.startsWith(escapeMark) ? JSON.parse(value.slice(escapeMark.length)) : value,
  );
}

interface PreparedQueries {
  readonly schemaVersion: unknown;
  /** The query as it was written, which has the names and types of the columns. */
  readonly original: StatementSync;
  readonly escapingQuery: StatementSync;
}

/** The part of `StatementSync` that `PreparedStatement` and its users call. Rows are always arrays. */
class WholeTextQuery {
  readonly #sql: string;
  readonly #prepare: (sql: string) => StatementSync;
  readonly #readSchemaVersion: StatementSync;
  #prepared: PreparedQueries;
  #readsBigInts = false;

  constructor(db: DatabaseSync, sql: string, prepare: (sql: string) => StatementSync) {
    this.#sql = sql;
    this.#prepare = prepare;
    this.#readSchemaVersion = db.prepare('PRAGMA main.schema_version');
    this.#prepared = this.#prepareQueries(this.#readSchemaVersion.get()?.schema_version);
  }

  #prepareQueries(schemaVersion: unknown): PreparedQueries {
    const original = this.#prepare(this.#sql);
    let escaping = original;
    try {
      escaping = this.#prepare(escapingSql(this.#sql, original.columns().length));
    } catch {
      // The statement is a write that begins with WITH, or it is at a limit of SQLite.
    }
    escaping.setReturnArrays(true);
    return { schemaVersion, original, escapingQuery: escaping };
  }

  /**
   * Starts the query. Its columns depend on the schema, so the version of the schema is read first, by a statement that stays open
   * to keep the same snapshot.
   */
  #startQuery<Result>(start: (statement: StatementSync) => Result): Result {
    const versions = this.#readSchemaVersion.iterate();
    try {
      const schemaVersion = versions.next().value?.schema_version;
      if (schemaVersion !== this.#prepared.schemaVersion) {
        this.#prepared = this.#prepareQueries(schemaVersion);
      }
      this.#prepared.escapingQuery.setReadBigInts(this.#readsBigInts);
      return start(this.#prepared.escapingQuery);
    } finally {
      versions.return?.();
    }
  }

  all(...values: SQLInputValue[]): SqlValue[][] {
    return this.#startQuery((statement) => statement.all(...values)).map(unescapeRow);
  }

  get(...values: SQLInputValue[]): SqlValue[] | undefined {
    const row = this.#startQuery((statement) => statement.get(...values));
    return row && unescapeRow(row);
  }

  run(...values: SQLInputValue[]): unknown {
    return this.#startQuery((statement) => statement.run(...values));
  }

  *iterate(...values: SQLInputValue[]): Generator<SqlValue[]> {
    let rows: ReturnType<StatementSync['iterate']> | undefined;
    try {
      let next = this.#startQuery((statement) => {
        rows = statement.iterate(...values);
        return rows.next();
      });
      for (; rows !== undefined && !next.done; next = rows.next()) {
        yield unescapeRow(next.value);
      }
    } finally {
      closeIteratorIgnoringErrors(rows);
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
    for (const statement of new Set([this.#readSchemaVersion, this.#prepared.original, this.#prepared.escapingQuery])) {
      closeStatement(statement);
    }
  }
}

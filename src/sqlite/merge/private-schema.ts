/**
 * Lets the connection of a primary run with rewritten triggers and other definitions, without changing the schema in the file. In
 * multi-primary replication, triggers must not fire for rows that come from another primary, and their inserts must take keys from the
 * ranges of this one (`KeyBlocks`).
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { type TextEdit, tokenize, topLevelTokenIndexes, withEdits } from '../../sql-text/interface.ts';
import type { SavepointStack } from '../capture/savepoint-stack.ts';
import { definitionWithClientTotalChanges } from '../capture/writer-counters.ts';
import { triggersPragma } from '../sql/pragmas.ts';
import { suspendedTriggersTable } from '../tables/internal-schema.ts';
import type { KeyBlocks } from '../tables/key-blocks.ts';
import type { SchemaSnapshot, TableCatalogue } from '../tables/table-catalogue.ts';
import { triggerParts } from '../tables/trigger-traits.ts';

/**
 * Adds a column that only the private schema has, so that a query can probe which schema SQLite uses. The table is the internal one in
 * which a replica keeps the triggers that it has disabled. It is used here only because a primary never writes to it.
 */
const markerTableSql = `CREATE TABLE ${suspendedTriggersTable} (position INTEGER PRIMARY KEY, name, tbl_name, sql, is_private)`;

/** SQLite reads the schema again when this is rolled back, as it does after any schema change. */
const dummySchemaChangeSql = 'CREATE TEMP VIEW _quorate_change AS SELECT 1; DROP VIEW temp._quorate_change';

interface PrivateSchemaOptions {
  readonly db: DatabaseSync;
  readonly catalogue: TableCatalogue;
  readonly savepoints: SavepointStack;
  /** Only if the database has several primaries. */
  readonly keys: KeyBlocks | undefined;
  /** The pragmas of the client transaction. */
  readonly appliedPragmas: ReadonlySet<string>;
}

/**
 * The schema as only this connection sees it: triggers for several primaries (`privateTrigger`), and calls of `total_changes()` that count
 * for one client (`definitionWithClientTotalChanges`). The file, other connections and queries of the schema have the original one.
 *
 * SQLite parses the schema once and keeps the result until the schema changes. So the definitions are changed in a savepoint, parsed,
 * and restored by rolling back. Whenever SQLite reads the schema again, the next `install` repeats this.
 */
export class PrivateSchema {
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  readonly #keyBlocks: KeyBlocks | undefined;
  readonly #savepoints: SavepointStack;
  /** The last schema that was found to need no changes. */
  #schemaWithoutRewrites: SchemaSnapshot | undefined;
  /** A query that fails once SQLite has reloaded the schema from the file; undefined if the private schema is known not to be installed. */
  #probe: StatementSync | undefined;
  #isClientStatement = true;

  constructor({ db, catalogue, savepoints, keys, appliedPragmas }: PrivateSchemaOptions) {
    this.#db = db;
    this.#catalogue = catalogue;
    this.#keyBlocks = keys;
    this.#savepoints = savepoints;
    // With `triggersPragma` (`PRAGMA quorate_triggers`), a client switches the triggers off for the rest of its transaction.
    db.function(isClientFunctionName, () => Number(this.#isClientStatement && !appliedPragmas.has(triggersPragma)));
  }

  /** Call this inside a transaction, before each statement that may use one of the changed definitions. */
  install(): void {
    const schema = this.#catalogue.current;
    if (schema === this.#schemaWithoutRewrites || this.#isInstalled()) {
      return;
    }
    const definitions = this.#privateDefinitions();
    if (definitions.length === 0) {
      this.#schemaWithoutRewrites = schema;
      return;
    }
    const savepoint = this.#savepoints.push();
    try {
      this.#db.exec('PRAGMA writable_schema = ON');
      const update = this.#db.prepare('UPDATE main.sqlite_schema SET sql = ? WHERE rowid = ?');
      for (const { id, sql } of definitions) {
        update.run(sql, id);
      }
      this.#db
        .prepare('UPDATE main.sqlite_schema SET sql = ? WHERE name = ?')
        .run(markerTableSql, suspendedTriggersTable);
      this.#db.exec('PRAGMA writable_schema = RESET');
      this.#probe = this.#db.prepare(`SELECT is_private FROM main.${suspendedTriggersTable}`);
    } catch (error) {
      this.#savepoints.rollbackAndRelease(savepoint);
      this.#reloadSchemaFromFile();
      throw error;
    }
    this.#savepoints.rollbackAndRelease(savepoint);
    this.#db.exec(dummySchemaChangeSql);
  }

  /** The rows of `sqlite_schema` that differ in the private schema. */
  #privateDefinitions(): { readonly id: bigint; readonly sql: string }[] {
    const select = `SELECT rowid AS id, type, name, sql FROM main.sqlite_schema WHERE type = 'trigger' OR sql LIKE '%total_changes%'`;
    const rows = this.#db.prepare(select).all() as unknown as { id: bigint; type: string; name: string; sql: string }[];
    return rows.flatMap(({ id, ...original }) => {
      const withClientTotals = definitionWithClientTotalChanges(this.#db, original);
      const sql =
        original.type === 'trigger' && this.#keyBlocks
          ? privateTrigger(withClientTotals, this.#keyBlocks)
          : withClientTotals;
      return sql === original.sql ? [] : [{ id, sql }];
    });
  }

  /** Call this before schema statements, so that SQLite never derives a change from the private version. */
  remove(): void {
    if (this.#isInstalled()) {
      this.#reloadSchemaFromFile();
    }
  }

  /** Runs an action without the triggers of the schema, except those of views. */
  asReplication<Result>(action: () => Result): Result {
    this.install();
    const before = this.#isClientStatement;
    this.#isClientStatement = false;
    try {
      return action();
    } finally {
      this.#isClientStatement = before;
    }
  }

  #isInstalled(): boolean {
    try {
      this.#probe?.get();
    } catch {
      this.#probe = undefined;
    }
    return this.#probe !== undefined;
  }

  #reloadSchemaFromFile(): void {
    this.#probe = undefined;
    this.#db.exec(`PRAGMA writable_schema = RESET; ${dummySchemaChangeSql}`);
  }
}

/** SQL function that returns whether the running statement is a client's, and not one that repeats changes of another database. */
const isClientFunctionName = '_quorate_by_client';

/**
 * A trigger that only fires for clients, and whose new rows get keys from `KeyBlocks`. Clients cannot write to a view without its
 * INSTEAD OF triggers, and nothing else writes to one, so these always fire.
 */
function privateTrigger(sql: string, keys: KeyBlocks): string {
  const tokens = tokenize(sql);
  const { time, body } = triggerParts(tokens);
  const begin = tokens[body];
  if (begin === undefined) {
    return sql;
  }
  const on = tokens.findIndex(({ kind, text }) => kind === 'word' && text === 'ON');
  const when = tokens.find(({ kind, text }, i) => i > on && i < body && kind === 'word' && text === 'WHEN');
  const guard: TextEdit[] =
    when === undefined
      ? [{ start: begin.start, end: begin.start, text: `WHEN ${isClientFunctionName}() ` }]
      : [
          { start: when.end, end: when.end, text: ` ${isClientFunctionName}() AND (` },
          { start: begin.start, end: begin.start, text: ') ' },
        ];
  const ends = topLevelTokenIndexes(tokens, body).filter((i) => tokens[i]?.text === ';');
  const statements = ends.map((end, i): TextEdit => {
    const start = tokens[(ends[i - 1] ?? body) + 1]?.start ?? begin.end;
    const stop = tokens[end]?.start ?? sql.length;
    return { start, end: stop, text: keys.rewriteInsert(sql.slice(start, stop)) };
  });
  return withEdits(sql, [...(time === 'instead' ? [] : guard), ...statements]);
}

/** Converts a file with the vector indexes of libSQL, or with the tables that its dump has created for them. */
import type { DatabaseSync } from 'node:sqlite';
import { quoteIdentifier } from '../../sql-text/interface.ts';
import { hasTable } from '../tables/internal-schema.ts';
import { isVectorIndex } from './vector-index.ts';
import { withVectorSyntax } from './vector-syntax.ts';

/** libSQL creates this table with its first vector index. */
export const libsqlIndexTable = 'libsql_vector_meta_shadow';

interface Definition {
  readonly type: string;
  readonly name: string;
  readonly sql: string;
  readonly converted: string;
}

/** SQLite takes such a file for damaged, and can miscount its rows, because libSQL leaves the b-trees of these indexes empty. */
export function hasLibsqlIndexes(db: DatabaseSync): boolean {
  return hasTable(db, libsqlIndexTable);
}

/** Replaces the vector indexes and searches in a copy of such a file, and drops the graphs. @throws as `withVectorSyntax` does */
export function convertLibsqlIndexes(db: DatabaseSync): void {
  const definitions = readDefinitions(db);
  const indexes = definitions.filter(({ type, converted }) => type === 'index' && isVectorIndex(converted));
  recreateIfConverted(db, indexes);
  // A view takes its triggers with it, and the order in which triggers fire depends on that of their creation.
  recreateIfConverted(
    db,
    definitions.filter(({ type }) => type !== 'index'),
  );
  for (const { name } of indexes) {
    dropGraph(db, `${name}_shadow`);
  }
  db.exec(`DROP TABLE ${libsqlIndexTable}`);
}

function readDefinitions(db: DatabaseSync): Definition[] {
  const select = "SELECT type, name, sql FROM sqlite_schema WHERE type <> 'table' AND sql NOT NULL ORDER BY rowid";
  const rows = db.prepare(select).all() as unknown as Omit<Definition, 'converted'>[];
  return rows.map((row) => ({ ...row, converted: withVectorSyntax(db, row.sql) }));
}

function recreateIfConverted(db: DatabaseSync, definitions: readonly Definition[]): void {
  if (definitions.every(({ sql, converted }) => sql === converted)) {
    return;
  }
  for (const { type, name, converted } of definitions) {
    db.prepare(`DROP ${type} IF EXISTS ${quoteIdentifier(name)}`).run();
    // Only the first statement of a stored definition counts.
    db.prepare(converted).run();
  }
}

/** An index that was created in Quorate has no graph, so a table of the application can have this name. */
function dropGraph(db: DatabaseSync, table: string): void {
  if (db.prepare("SELECT 1 FROM pragma_table_info(?) WHERE name = 'index_key'").get(table) !== undefined) {
    db.exec(`DROP TABLE ${quoteIdentifier(table)}`);
  }
}

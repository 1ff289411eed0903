/**
 * SQLite's own tables `sqlite_sequence` and `sqlite_stat1` cannot have the triggers that record changed rows for the log. This file turns
 * their content into SQL for the log instead, and has helpers that make SQLite read its schema again.
 */
import type { DatabaseSync } from 'node:sqlite';
import type { SqlValue } from '../driver/types.ts';
import { hasTable, internalPrefix } from './internal-schema.ts';
import { sqlLiteral } from './sql-literal.ts';
import { readRows } from './stored-rows.ts';

const clearSequencesSql = 'DELETE FROM main.sqlite_sequence;';

/** A column without a declared type: it may contain text (`textual`), and its values keep their type (`untyped`). */
const untypedColumn = (name: string) => ({ name, affinity: 'BLOB', textual: true, untyped: true }) as const;

/** For reading sqlite_sequence. Clients can write any values to it. */
export const sequenceTable = {
  name: 'sqlite_sequence',
  keyColumns: [untypedColumn('rowid')],
  valueColumns: [untypedColumn('name'), untypedColumn('seq')],
};

/** All rows of sqlite_sequence, as SQL that copies them to another database. */
export function sequencesSql(db: DatabaseSync): string {
  const inserts = [...readRows(db, sequenceTable)].map(
    ({ values }) => ` INSERT INTO main.sqlite_sequence VALUES (${values.map(sqlLiteral).join(', ')});`,
  );
  return clearSequencesSql + inserts.join('');
}

/** Whether a schema operation contains only rows of sqlite_sequence. */
export function isSequencesSql(sql: string): boolean {
  return sql.startsWith(clearSequencesSql);
}

/** Empties sqlite_stat1. The ANALYZE creates the table if it is missing. */
const clearStatisticsSql = 'ANALYZE main.sqlite_schema; DELETE FROM main.sqlite_stat1;';

/** The statistics of ANALYZE, as SQL that copies them to another database. */
export function statisticsSql(db: DatabaseSync): string {
  if (!hasTable(db, 'sqlite_stat1')) {
    return clearStatisticsSql;
  }
  const rows = db.prepare('SELECT tbl, idx, stat FROM main.sqlite_stat1 ORDER BY tbl, idx').all();
  const inserts = rows.map(({ tbl, idx, stat }) => {
    const values = [tbl, idx, stat].map((value) => sqlLiteral(value as SqlValue));
    return ` INSERT INTO main.sqlite_stat1 VALUES (${values.join(', ')});`;
  });
  return clearStatisticsSql + inserts.join('');
}

/** Deletes the statistics about Quorate's internal tables, which must stay hidden. */
export function hideInternalStatistics(db: DatabaseSync): void {
  if (hasTable(db, 'sqlite_stat1')) {
    db.exec(`DELETE FROM main.sqlite_stat1 WHERE substr(tbl, 1, ${internalPrefix.length}) = '${internalPrefix}'`);
  }
}

/** Whether a schema operation contains only statistics. */
export function isStatisticsSql(sql: string): boolean {
  return sql.startsWith(clearStatisticsSql);
}

/**
 * Call this after a rollback of schema changes. SQLite keeps the schema that it has parsed if something has made it read the schema since
 * the changes, such as a failed ALTER TABLE. It notices that only when a statement runs, and prepares statements with the outdated tables
 * and triggers until then.
 */
export function refreshParsedSchema(db: DatabaseSync): void {
  db.exec('SELECT 1 FROM main.sqlite_schema, temp.sqlite_schema LIMIT 0');
}

/** Makes all connections read the schema and the statistics again, as after a schema change. */
export function incrementSchemaVersion(db: DatabaseSync): void {
  const version = Number(db.prepare('PRAGMA main.schema_version').get()?.schema_version);
  db.exec(`PRAGMA main.schema_version = ${(version + 1) % 2 ** 31}`);
  // This connection reads it now. Otherwise a full-text table could do so while a statement is prepared, which fails with "no such table".
  db.exec('SELECT 1 FROM main.sqlite_schema LIMIT 0');
}

/**
 * Detects updates whose result may depend on the order of their rows. The *capture triggers*, which record changed rows for the log, would
 * change that order. So `ClientExecutor` runs such updates without them, and clients get the result of plain SQLite.
 */
import type { DatabaseSync } from 'node:sqlite';
import { foldCase, tokenize } from '../../sql-text/interface.ts';
import type { StatementEffects } from '../statements/statement-authorizer.ts';
import { parseTableDefinition } from '../tables/schema-statements.ts';
import type { SchemaSnapshot } from '../tables/table-catalogue.ts';
import { type TableShape, uniqueColumns } from '../tables/table-shape.ts';

interface UpdateStatement {
  readonly sql: string;
  readonly effects: StatementEffects;
  readonly returnsRows: boolean;
}

/**
 * The table whose rows an UPDATE would change in a different order without capture triggers, if that could matter.
 *
 * SQLite changes rows while it finds them, in the order of the index that it uses. If the table has a trigger for UPDATE, it
 * first finds all rows, and changes them in the order of their rowids. The order matters if values must be unique, or if new
 * values are computed from other rows of the table.
 */
export function reorderedTable(
  db: DatabaseSync,
  { tables, rows }: SchemaSnapshot,
  { sql, effects, returnsRows }: UpdateStatement,
): TableShape | undefined {
  const { writtenTables, updatedColumns, readColumns, hasSelect } = effects;
  const table = tables.get([...writtenTables][0] ?? '');
  if (table?.kind !== 'ordinary' || writtenTables.size > 1 || updatedColumns.size === 0) {
    return undefined;
  }
  const updated = new Set([...updatedColumns].map((name) => foldCase(name)));
  const changesKey = table.keyColumns.some(({ name }) => updated.has(foldCase(name)));
  // Views and common table expressions are contexts, too, and can have the name of a trigger. They leave the order as it is.
  const firesTrigger =
    effects.contexts.size > 0 &&
    rows.triggers.some((row) => effects.contexts.has(row.name) && foldCase(row.tbl_name) === table.foldedName);
  // SQLite itself also finds all rows first for new keys, REPLACE, triggers of the schema, RETURNING and foreign-key actions.
  if (
    changesKey ||
    !effects.updatesOnly ||
    firesTrigger ||
    // A volatile statement calls a function such as `random()`, so it may find other rows when it runs again.
    effects.isVolatile ||
    returnsRows ||
    isUpdateOrReplace(sql) ||
    (table.replacesOnConflict && mayReplace(table.sql, sql, updated))
  ) {
    return undefined;
  }
  const mayConflict = [...uniqueColumns(db, table)].some((i) => updatedColumns.has(table.valueColumns[i]?.name ?? ''));
  const readsUpdatedColumns = hasSelect && [...updatedColumns].some((name) => readColumns.has(name));
  const orderMatters =
    (mayConflict || readsUpdatedColumns) && !copiesToChildren(tables, table, updatedColumns) && usesIndex(db, sql);
  return orderMatters ? table : undefined;
}

/** Looks for the words `UPDATE OR REPLACE` in sequence, because a table or column can be named `replace`, too. */
function isUpdateOrReplace(sql: string): boolean {
  const words = tokenize(sql).map(({ text }) => text);
  return words.some((word, i) => word === 'UPDATE' && words[i + 1] === 'OR' && words[i + 2] === 'REPLACE');
}

const columnViolationPattern = /^(?:UNIQUE|NOT NULL) constraint failed: (.*)$/s;

/** The table whose rows a trigger of the schema has updated in a different order, if that could have caused an error. */
export function reorderedByTrigger(
  error: unknown,
  { updatedByTriggers }: StatementEffects,
  { tables }: SchemaSnapshot,
): TableShape | undefined {
  const [, columns] = columnViolationPattern.exec(error instanceof Error ? error.message : '') ?? [];
  const [name = ''] = columns?.split(', ').flatMap((column) => updatedByTriggers.get(column) ?? []) ?? [];
  return tables.get(name);
}

/**
 * Whether ON CONFLICT REPLACE of the table applies to an UPDATE of these columns. A conflict clause of the UPDATE itself
 * overrides it.
 */
function mayReplace(tableSql: string, update: string, updated: ReadonlySet<string>): boolean {
  const words = tokenize(update).map(({ text }) => text);
  const overrides = words[words.indexOf('UPDATE') + 1] === 'OR';
  const { parts } = parseTableDefinition(tableSql);
  return !overrides && parts.some(({ names }) => names.includes('replace') && names.some((name) => updated.has(name)));
}

/** Whether foreign-key actions copy new values of these columns to other rows. */
function copiesToChildren(tables: SchemaSnapshot['tables'], parent: TableShape, updated: ReadonlySet<string>): boolean {
  return [...tables.values()].some((child) =>
    child.foreignKeys.some((key) => {
      const columns = key.parentColumns.length > 0 ? key.parentColumns : parent.primaryKey;
      return (
        key.hasChildChangingAction &&
        foldCase(key.parent) === parent.foldedName &&
        columns.some((column) => updated.has(column))
      );
    }),
  );
}

/** Whether the query plan scans an index. Otherwise rows are found in the order of their keys, with or without triggers. */
function usesIndex(db: DatabaseSync, sql: string): boolean {
  const plan = db.prepare(`EXPLAIN QUERY PLAN ${sql}`).all();
  return plan.some(({ detail }) => /USING (COVERING )?INDEX|MULTI-INDEX/.test(String(detail)));
}

/**
 * The SQL that stores the rows of a file.
 *
 * `INSERT OR REPLACE` is no way to update: it deletes the old row with its children, and empties the columns that the file lacks. An upsert
 * fails if the file lacks a NOT NULL column, even for rows that exist. So an update is an UPDATE of the rows that differ, and an INSERT
 * of those that are missing. Likewise, `INSERT OR IGNORE` would hide rows that fail a CHECK, which `ON CONFLICT DO NOTHING` does not.
 */
import type { CellValue } from './cell-values.ts';
import type { ImportRow } from './import-report.ts';
import { keyOf, positionOf, valueIn } from './row-keys.ts';
import { quoteIdentifier } from './sqlite-rules.ts';
import type { ImportJob } from './table-file.ts';
import type { SqlStatement, TargetColumn, UniqueKey } from './target-table.ts';

/** A statement, and what the rows that it changes count as. */
export interface RowStatement extends SqlStatement {
  readonly counts: 'inserted' | 'updated' | 'nothing';
  /** The number of rows that it stores, if SQLite does not count them, as in a view. */
  readonly changes?: number | undefined;
}

type Target = Pick<ImportJob, 'table' | 'options'>;

/** Creates a table with these columns, or adds those that it lacks. @param existing the number of columns that it has */
export function schemaStatements(table: string, columns: readonly TargetColumn[], existing: number): RowStatement[] {
  const name = quoteIdentifier(table);
  const definitions = columns.slice(existing).map((column) => `${quoteIdentifier(column.name)} ${column.type}`.trim());
  const texts =
    existing === 0 && definitions.length > 0
      ? [`CREATE TABLE ${name} (${definitions.join(', ')})`]
      : definitions.map((definition) => `ALTER TABLE ${name} ADD COLUMN ${definition}`);
  return texts.map((sql) => ({ sql, parameters: [], counts: 'nothing' }));
}

/** @throws QuorateError INVALID_ARGUMENT if a row is to be updated, but has no key */
export function rowStatements(target: Target, rows: readonly ImportRow[]): RowStatement[] {
  const isUpdate = target.options.onConflict === 'update' && target.table.columns.length > 0;
  return runsOf(rows, isUpdate ? (row) => keyText(keyOf(target.table, row), row) : undefined).flatMap((run) =>
    isUpdate ? updateStatements(target, run) : [insertStatement(target, run)],
  );
}

/** Consecutive rows that set the same columns. */
type Run = readonly [ImportRow, ...ImportRow[]];

/** A repeated key begins a new run, so that the later row wins; within one UPDATE, SQLite would choose either. */
function runsOf(rows: readonly ImportRow[], keyTextOf: ((row: ImportRow) => string) | undefined): Run[] {
  const runs: [ImportRow, ...ImportRow[]][] = [];
  const keys = new Set<string>();
  for (const row of rows) {
    const run = runs.at(-1);
    const key = keyTextOf?.(row) ?? '';
    if (run !== undefined && hasSameColumns(run[0], row) && (key === '' || !keys.has(key))) {
      run.push(row);
    } else {
      runs.push([row]);
      keys.clear();
    }
    keys.add(key);
  }
  return runs;
}

/** Whether two rows can be part of one statement. */
function hasSameColumns({ columns }: ImportRow, { columns: others }: ImportRow): boolean {
  return columns === others || (columns.length === others.length && columns.every((one, i) => one === others[i]));
}

/** Keys that are equal under any collation of SQLite give the same text. It is empty for a key with NULL, which equals none. */
function keyText(key: UniqueKey, row: ImportRow): string {
  const values = key.map(({ name }) => valueIn(row, name));
  return values.includes(null) ? '' : JSON.stringify(values.map((value) => String(value).trimEnd().toLowerCase()));
}

function valuesSql(run: Run): string {
  const marks = `(${run[0].columns.map(() => '?').join(', ')})`;
  return `VALUES ${run.map(() => marks).join(', ')}`;
}

function parametersOf(run: Run): CellValue[] {
  return ([] as CellValue[]).concat(...run.map(({ values }) => values));
}

/**
 * The choice of the user must win against a clause such as ON CONFLICT REPLACE in the table. OR ABORT is not always added, because it also
 * overrides the clauses in triggers.
 */
function conflictOverride({ table, options }: Target): string {
  return table.hasConflictClause && options.onConflict !== undefined ? ' OR ABORT' : '';
}

function insertInto(target: Target, { columns }: ImportRow): string {
  const names = columns.map(({ name }) => quoteIdentifier(name)).join(', ');
  return `INSERT${conflictOverride(target)} INTO ${quoteIdentifier(target.table.name)} (${names})`;
}

function insertStatement(target: Target, run: Run): RowStatement {
  const { table, options } = target;
  // Views and virtual tables have no keys, and refuse this clause.
  const conflict = options.onConflict === 'keep' && table.kind === 'table' ? ' ON CONFLICT DO NOTHING' : '';
  const sql = `${insertInto(target, run[0])} ${valuesSql(run)}${conflict}`;
  const changes = table.kind === 'view' ? run.length : undefined;
  return { sql, parameters: parametersOf(run), counts: 'inserted', changes };
}

function updateStatements(target: Target, run: Run): RowStatement[] {
  const { table } = target;
  const [first] = run;
  const key = keyOf(table, first);
  const existing = `${quoteIdentifier(table.name)} AS existing`;
  const given = `(${valuesSql(run)}) AS given`;
  const givenValue = (name: string) => `given.column${positionOf(first, name) + 1}`;
  const matches = key.map(({ name, collation }) => {
    return `existing.${quoteIdentifier(name)} = ${givenValue(name)} COLLATE ${quoteIdentifier(collation)}`;
  });
  const isSameRow = matches.join(' AND ');
  const others = first.columns.map(({ name }) => name).filter((name) => !key.some((part) => part.name === name));
  const assignments = others.map((name) => `${quoteIdentifier(name)} = ${givenValue(name)}`).join(', ');
  const oldValues = others.map((name) => `existing.${quoteIdentifier(name)} COLLATE BINARY`).join(', ');
  const differs = `(${oldValues}) IS NOT (${others.map(givenValue).join(', ')})`;
  const parameters = parametersOf(run);
  const update = `UPDATE${conflictOverride(target)} ${existing} SET ${assignments} FROM ${given} WHERE ${isSameRow} AND ${differs}`;
  const insert = `${insertInto(target, first)} SELECT * FROM ${given} WHERE NOT EXISTS (SELECT 1 FROM ${existing} WHERE ${isSameRow})`;
  const insertion: RowStatement = { sql: insert, parameters, counts: 'inserted' };
  const updates: RowStatement[] = others.length === 0 ? [] : [{ sql: update, parameters, counts: 'updated' }];
  // An updated row may give up a unique value that a new one takes, or refer to a new one.
  return table.refersToItself ? [insertion, ...updates] : [...updates, insertion];
}

/**
 * The SQL that stores the rows of a file.
 *
 * `INSERT OR REPLACE` is no way to update: it deletes the old row with its children, and empties the columns that the file lacks. An upsert
 * fails if the file lacks a NOT NULL column, even for rows that exist. So an update is an UPDATE of the rows that differ, and an INSERT
 * of those that are missing. Likewise, `INSERT OR IGNORE` would hide rows that fail a CHECK, which `ON CONFLICT DO NOTHING` does not.
 */
import type { CellValue } from './cell-values.ts';
import type { ImportRow } from './import-report.ts';
import { keyOf, valueIn } from './row-keys.ts';
import { quoteIdentifier } from './sqlite-rules.ts';
import type { ImportJob } from './table-file.ts';
import type { SqlStatement, TargetColumn, TargetTable, UniqueKey } from './target-table.ts';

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
  const { table, options } = target;
  const isUpdate = options.onConflict === 'update' && table.columns.length > 0;
  return runsOf(table, rows, isUpdate ? (row) => keyOf(table, row) : () => []).flatMap((run) =>
    isUpdate ? updateStatements(target, run) : [insertStatement(target, run)],
  );
}

/** Consecutive rows for one INSERT. They may set different columns, because a statement for each row of a JSON file would be slow. */
type Run = readonly [ImportRow, ...ImportRow[]];

/** The most characters that the defaults of missing columns may add to a statement. */
const maxDefaultsLength = 256 * 1024;

/** A repeated key begins a new run, so that the later row wins; within one UPDATE, SQLite would choose either. */
function runsOf(table: TargetTable, rows: readonly ImportRow[], keyOfRow: (row: ImportRow) => UniqueKey): Run[] {
  const defaultsLength = table.columns.reduce((sum, column) => sum + missingValueSql(table, column).length, 0);
  const runs: [ImportRow, ...ImportRow[]][] = [];
  const keys = new Set<string>();
  let isMixed = false;
  for (const row of rows) {
    const run = runs.at(-1);
    const key = keyOfRow(row);
    const text = keyText(key, row);
    isMixed ||= run !== undefined && !hasSameColumns(run[0], row);
    const fits =
      run !== undefined &&
      (!isMixed || (table.columns.length > 0 && run.length * defaultsLength < maxDefaultsLength)) &&
      (key.length === 0 || key === keyOfRow(run[0])) &&
      (text === '' || !keys.has(text));
    if (fits) {
      run.push(row);
    } else {
      runs.push([row]);
      keys.clear();
      isMixed = false;
    }
    keys.add(text);
  }
  return runs;
}

function hasSameColumns({ columns }: ImportRow, { columns: others }: ImportRow): boolean {
  return columns === others || (columns.length === others.length && columns.every((one, i) => one === others[i]));
}

/** Keys that are equal under any collation of SQLite give the same text. It is empty without a key, and for one with NULL, which equals none. */
function keyText(key: UniqueKey, row: ImportRow): string {
  const values = key.map(({ name }) => valueIn(row, name));
  return values.length === 0 || values.includes(null)
    ? ''
    : JSON.stringify(values.map((value) => String(value).trimEnd().toLowerCase()));
}

/** What SQLite stores in a column that an INSERT does not name. It ignores the default of a rowid. */
function missingValueSql({ rowid }: TargetTable, { name, defaultSql = 'NULL' }: TargetColumn): string {
  return name === rowid?.column ? 'NULL' : defaultSql;
}

/** The VALUES clause of a run. */
interface RunValues extends SqlStatement {
  /** All columns that any of the rows sets. */
  readonly columns: readonly TargetColumn[];
}

function valuesOf(table: TargetTable, run: Run): RunValues {
  const shapes = [...new Set(run.map(({ columns }) => columns))];
  const used = new Set(shapes.flat());
  // Rows have their values in the order of the table's columns. Those of a new table are known only to the rows.
  const columns = table.columns.length === 0 ? run[0].columns : table.columns.filter((column) => used.has(column));
  const marksOf = (shape: readonly TargetColumn[]) => {
    const given = new Set(shape);
    return `(${columns.map((column) => (given.has(column) ? '?' : missingValueSql(table, column))).join(', ')})`;
  };
  const marks = new Map(shapes.map((shape) => [shape, marksOf(shape)]));
  const sql = `VALUES ${run.map((row) => marks.get(row.columns)).join(', ')}`;
  return { columns, sql, parameters: ([] as CellValue[]).concat(...run.map(({ values }) => values)) };
}

/**
 * The choice of the user must win against a clause such as ON CONFLICT REPLACE in the table. OR ABORT is not always added, because it also
 * overrides the clauses in triggers.
 */
function conflictOverride({ table, options }: Target): string {
  return table.hasConflictClause && options.onConflict !== undefined ? ' OR ABORT' : '';
}

function insertInto(target: Target, { columns }: RunValues): string {
  const names = columns.map(({ name }) => quoteIdentifier(name)).join(', ');
  return `INSERT${conflictOverride(target)} INTO ${quoteIdentifier(target.table.name)} (${names})`;
}

function insertStatement(target: Target, run: Run): RowStatement {
  const { table, options } = target;
  // Views and virtual tables have no keys, and refuse this clause.
  const conflict = options.onConflict === 'keep' && table.kind === 'table' ? ' ON CONFLICT DO NOTHING' : '';
  const values = valuesOf(table, run);
  const sql = `${insertInto(target, values)} ${values.sql}${conflict}`;
  const changes = table.kind === 'view' ? run.length : undefined;
  return { sql, parameters: values.parameters, counts: 'inserted', changes };
}

function updateStatements(target: Target, run: Run): RowStatement[] {
  const { table } = target;
  const key = keyOf(table, run[0]);
  const values = valuesOf(table, run);
  const isNew = `NOT EXISTS (SELECT 1 FROM ${existingSql(table)} WHERE ${sameRowSql(key, values)})`;
  const sql = `${insertInto(target, values)} SELECT * FROM (${values.sql}) AS given WHERE ${isNew}`;
  const insertion: RowStatement = { sql, parameters: values.parameters, counts: 'inserted' };
  const alike = Map.groupBy(run, ({ columns }) => JSON.stringify(columns.map(({ name }) => name)));
  const updates = [...alike.values()].flatMap((rows) => updateOf(target, key, valuesOf(table, rows as [ImportRow])));
  // An updated row may give up a unique value that a new one takes, or refer to a new one.
  return table.refersToItself ? [insertion, ...updates] : [...updates, insertion];
}

/** Updates rows that all set the same columns. There is no statement if they set only the key. */
function updateOf(target: Target, key: UniqueKey, values: RunValues): RowStatement[] {
  const others = values.columns.map(({ name }) => name).filter((name) => !key.some((part) => part.name === name));
  const assignments = others.map((name) => `${quoteIdentifier(name)} = ${givenSql(values, name)}`).join(', ');
  const oldValues = others.map((name) => `existing.${quoteIdentifier(name)} COLLATE BINARY`).join(', ');
  const differs = `(${oldValues}) IS NOT (${others.map((name) => givenSql(values, name)).join(', ')})`;
  const update = `UPDATE${conflictOverride(target)} ${existingSql(target.table)} SET ${assignments}`;
  const sql = `${update} FROM (${values.sql}) AS given WHERE ${sameRowSql(key, values)} AND ${differs}`;
  return others.length === 0 ? [] : [{ sql, parameters: values.parameters, counts: 'updated' }];
}

function existingSql({ name }: TargetTable): string {
  return `${quoteIdentifier(name)} AS existing`;
}

function givenSql({ columns }: RunValues, name: string): string {
  return `given.column${columns.findIndex((column) => column.name === name) + 1}`;
}

function sameRowSql(key: UniqueKey, values: RunValues): string {
  const matches = key.map(({ name, collation }) => {
    return `existing.${quoteIdentifier(name)} = ${givenSql(values, name)} COLLATE ${quoteIdentifier(collation)}`;
  });
  return matches.join(' AND ');
}

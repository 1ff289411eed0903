/**
 * Builds the TEMP triggers that run before a change, and capture the old rows and those that the change conflicts with.
 *
 * REPLACE deletes conflicting rows without firing triggers, so these triggers predict them from the values of the new row. One value
 * is not reliable in a BEFORE trigger: the rowid is -1 if SQLite will choose it, and SQLite evaluates an explicit one a second time
 * afterwards. Where conflicts depend on that, `ReplacedRows` asks SQLite for the deleted rows.
 */
import type { DatabaseSync } from 'node:sqlite';
import type { Affinity } from '../../formats/interface.ts';
import { foldCase, quoteIdentifier, tokenize } from '../../sql-text/interface.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { mayReplaceFunctionName } from '../statements/internal-functions.ts';
import { defaultExpression } from '../tables/schema-statements.ts';
import type { SchemaSnapshot } from '../tables/table-catalogue.ts';
import { columnNames, type TableShape } from '../tables/table-shape.ts';
import { type IndexColumn, mentionedNames, uniqueIndexes } from '../tables/unique-indexes.ts';
import { type CapturedRows, type CaptureTrigger, captureSql } from './capture-triggers.ts';

/**
 * The triggers that report the rows of a table before a statement changes them, so that its net effect can be computed afterwards.
 *
 * REPLACE deletes conflicting rows without firing triggers. So if REPLACE is possible, the rows with a unique value of the new
 * row are captured, too. Capturing an extra row is harmless: rows that have not changed in the end are omitted.
 */
export function netEffectTriggers(db: DatabaseSync, table: TableShape): CaptureTrigger[] {
  const defaults = defaultsOf(db, table);
  const newRow = newRowSql(db, table, defaults);
  // The primary key is known before the row is stored, a rowid only afterwards.
  const isKeyed = table.keyedByPrimaryKey;
  const hasDefaultKey = isKeyed && table.keyColumns.some(({ name }) => defaults.has(name));
  const after = hasDefaultKey
    ? { image: 'stored', source: `FROM (${newRow}) AS stored` }
    : { image: 'new', source: '' };
  // `captureSql` builds a statement that reports a row as inserted, updated or deleted. The list has the qualifiers of its columns.
  const insert = captureSql(table, rowItems.insert, ['new']);
  const sameKey = table.keyColumns
    .map(({ name }) => equalsSql(`t.${quoteIdentifier(name)}`, storedValueSql(defaults, name)))
    .join(' AND ');
  const isSelf = table.keyColumns.map(({ name }) => `t.${quoteIdentifier(name)} IS old.${quoteIdentifier(name)}`);
  const source = `main.${quoteIdentifier(table.name)} AS t`;
  const captureRowsWhere = (condition: string, from = source) =>
    captureSql(table, rowItems.delete, ['t'], { source: `FROM ${from}`, condition });
  // CROSS JOIN enforces this order: the table is read only if the statement can replace rows.
  const sourceIfReplacing = `(SELECT 1 WHERE ${mayReplaceFunctionName}(${table.number}.0)) CROSS JOIN ${source}`;
  const conflicts = conflictConditions(db, table, { defaults, newRow }).map(({ condition }) => condition);
  // A row that already has the new key may stay if the statement ignores conflicts.
  const beforeInsert = isKeyed
    ? [captureRowsWhere(sameKey), captureSql(table, rowItems.insert, [after.image], after)]
    : [];
  const andIsOtherRow = `AND NOT (${isSelf.join(' AND ')})`;
  // An AFTER trigger may see converted keys, which other rows can have. It is needed where the key is known only then.
  const isKeyComputed = isKeyed && table.keyColumns.some(({ name }) => defaults.get(name)?.isComputed);
  return [
    {
      name: 'before_insert',
      event: 'BEFORE INSERT',
      statements: [...conflicts.map((conflict) => captureRowsWhere(conflict, sourceIfReplacing)), ...beforeInsert],
    },
    { name: 'insert', event: 'AFTER INSERT', statements: isKeyed && !isKeyComputed ? [] : [insert] },
    {
      name: 'update',
      event: 'BEFORE UPDATE',
      statements: [
        ...conflicts.map((conflict) => captureRowsWhere(`${conflict} ${andIsOtherRow}`, sourceIfReplacing)),
        captureRowsWhere(`${sameKey} ${andIsOtherRow}`),
        captureSql(table, rowItems.update, ['old', after.image], after),
      ],
    },
    { name: 'after_update', event: 'AFTER UPDATE', statements: isKeyComputed ? [insert] : [] },
    { name: 'delete', event: 'BEFORE DELETE', statements: [captureSql(table, rowItems.delete, ['old'])] },
  ].filter(({ statements }) => statements.length > 0);
}

/**
 * Captures exactly the rows that a new row replaces, for statements that are `INSERT OR REPLACE` (`canPredictReplacedRows`).
 * @param capture makes the statement for some rows `t`; by default it passes them to the capture function
 */
export function replacedRowsTrigger(
  db: DatabaseSync,
  table: TableShape,
  capture = (rows: Required<CapturedRows>) => captureSql(table, rowItems.delete, ['t'], rows),
): CaptureTrigger {
  const defaults = defaultsOf(db, table);
  const conflicts = conflictConditions(db, table, { defaults, newRow: newRowSql(db, table, defaults) });
  const source = `FROM main.${quoteIdentifier(table.name)} AS t`;
  // With the rowid -1, the new row usually gets an automatic one, and then conflicts with no row by a key that contains the rowid.
  const isExplicit = `new.${rowidColumnSql(table)} <> -1`;
  const conditions = conflicts.map(({ condition, hasRowid }) =>
    hasRowid ? `${condition} AND ${isExplicit}` : condition,
  );
  const statements = conditions.map((condition, i) => {
    const others = conditions.slice(0, i).map((other) => `NOT (${other})`);
    return capture({ source, condition: [condition, ...others].join(' AND ') });
  });
  return {
    name: 'before_insert',
    event: 'BEFORE INSERT',
    when: `${mayReplaceFunctionName}(${table.number}.0)`,
    statements,
  };
}

const typeErrorPattern = /^cannot store \w+ value in \w+ column (.*)$/s;

/**
 * The table whose BEFORE capture triggers may have caused a type error. With such a trigger, SQLite checks the types of a STRICT table
 * before its constraints, and so also for a row that it would skip, or turn into an update.
 */
export function tableOfEarlyTypeCheck(error: unknown, schema: SchemaSnapshot): TableShape | undefined {
  const [, column] = typeErrorPattern.exec(error instanceof Error ? error.message : '') ?? [];
  // These are the tables with BEFORE capture triggers: those of `netEffectTriggers`, and those of `replacedRowsTrigger`.
  const names = column === undefined ? [] : [...schema.netTables.keys(), ...schema.replacedTables.keys()];
  return names.flatMap((name) => schema.tables.get(name) ?? []).find(({ name }) => column?.startsWith(`${name}.`));
}

function rowidColumnSql({ keyColumns }: TableShape): string {
  return quoteIdentifier(keyColumns[0]?.name ?? '');
}

/** Whether a unique index has an expression or a generated column that depends on the rowid. */
export function computesUniqueFromRowid(db: DatabaseSync, table: TableShape): boolean {
  const storedColumns = new Set([...table.keyColumns, ...table.valueColumns].map(({ name }) => foldCase(name)));
  return uniqueIndexes(db, table)
    .flatMap(({ columns }) => columns)
    .filter(({ name }) => name === null || !storedColumns.has(foldCase(name)))
    .map(({ expression }) => mentionedNames(table, expression))
    .some((mentioned) => table.keyColumns.some(({ name }) => mentioned.has(foldCase(name))));
}

/** Whether `replacedRowsTrigger` finds exactly the replaced rows: no unique index contains only some rows, or expressions. */
export function canPredictReplacedRows(db: DatabaseSync, table: TableShape): boolean {
  const inexactIndex = db
    .prepare(
      `SELECT 1 FROM pragma_index_list(?, 'main') l WHERE l."unique" AND (l.partial OR EXISTS (
         SELECT 1 FROM pragma_index_xinfo(l.name, 'main') WHERE key AND name IS NULL))`,
    )
    .get(table.name);
  const resolvesConflicts = table.replacesOnConflict || table.ignoresOrRollsBackOnConflict || table.failsOnConflict;
  return inexactIndex === undefined && !resolvesConflicts && !computesUniqueFromRowid(db, table);
}

/**
 * `a = b`, in a form that also uses an index. With `=`, SQLite replaces `a` by `b` everywhere, and may then call the capture
 * function before it has found a row.
 */
function equalsSql(a: string, b: string): string {
  return `${a} IS ${b} AND ${b} IS NOT NULL`;
}

/** What NOT NULL ON CONFLICT REPLACE stores in a column instead of NULL. */
interface ColumnDefault {
  readonly sql: string;
  /** Whether the default is an expression or the current time, which may give another value each time. */
  readonly isComputed: boolean;
}

type ColumnDefaults = ReadonlyMap<string, ColumnDefault>;

/** The value of a column of the row `new` as it is stored. */
function storedValueSql(defaults: ColumnDefaults, name: string): string {
  const value = `new.${quoteIdentifier(name)}`;
  const fallback = defaults.get(name)?.sql;
  return fallback === undefined ? value : `coalesce(${value}, ${fallback})`;
}

/** A SELECT of the row `new` as it is stored. */
function newRowSql(db: DatabaseSync, table: TableShape, defaults: ColumnDefaults): string {
  // Index expressions may use generated columns, too.
  const columns = columnNames(db, table).map((name) => `${storedValueSql(defaults, name)} AS ${quoteIdentifier(name)}`);
  return `SELECT ${columns.join(', ')}`;
}

/** How to find the rows that conflict with a new row on one unique key. */
interface UniqueConflict {
  /** True for the rows `t` with the values of the row `new`. */
  readonly condition: string;
  readonly hasRowid: boolean;
}

function conflictConditions(
  db: DatabaseSync,
  table: TableShape,
  { defaults, newRow }: { defaults: ColumnDefaults; newRow: string },
): UniqueConflict[] {
  const rowidName = table.keyedByPrimaryKey ? undefined : table.keyColumns[0]?.name;
  const isSame = ({ name, expression, collation }: IndexColumn) =>
    name === null
      ? equalsSql(expression, `(SELECT ${expression} FROM (${newRow}))`)
      : equalsSql(
          `t.${quoteIdentifier(name)}`,
          `${storedValueSql(defaults, name)} COLLATE ${quoteIdentifier(collation)}`,
        );
  const conflicts = uniqueIndexes(db, table).map(({ columns }) => ({
    condition: columns.map(isSame).join(' AND '),
    hasRowid: columns.some(({ name }) => name === rowidName),
  }));
  const sameRowid = {
    condition: equalsSql(`t.${rowidColumnSql(table)}`, `new.${rowidColumnSql(table)}`),
    hasRowid: true,
  };
  return rowidName === undefined ? conflicts : [...conflicts, sameRowid];
}

/** Defaults of the columns that cannot be NULL. */
function defaultsOf(db: DatabaseSync, table: TableShape): ColumnDefaults {
  const rows = db
    .prepare(
      `SELECT name, dflt_value AS value FROM pragma_table_info(?, 'main') WHERE "notnull" AND dflt_value IS NOT NULL`,
    )
    .all(table.name) as unknown as { name: string; value: string }[];
  const columns = new Map([...table.keyColumns, ...table.valueColumns].map(({ name, affinity }) => [name, affinity]));
  return new Map(
    rows.map(({ name, value }) => {
      const [firstToken, ...others] = tokenize(value);
      const isComputed = others.length > 0 || (firstToken?.kind === 'word' && /^CURRENT_/.test(firstToken.text));
      return [name, { sql: withAffinity(`(${defaultExpression(value)})`, columns.get(name)), isComputed }];
    }),
  );
}

/** An expression with the value that a column stores for it: https://www.sqlite.org/datatype3.html#type_affinity */
function withAffinity(value: string, affinity: Affinity | undefined): string {
  if (affinity === 'TEXT') {
    return `iif(typeof${value} = 'blob', ${value}, CAST(${value} AS TEXT))`;
  }
  if (affinity === 'BLOB' || affinity === undefined) {
    return value;
  }
  const number = `CAST(${value} AS NUMERIC)`;
  const asInteger = `CAST(${value} AS INTEGER)`;
  const stored =
    affinity === 'REAL' ? `CAST(${value} AS REAL)` : `iif(${number} = ${asInteger}, ${asInteger}, ${number})`;
  // The comparison is true for numbers, and for text that is a number.
  return `iif(typeof${value} <> 'blob' AND ${number} = ${value}, ${stored}, ${value})`;
}

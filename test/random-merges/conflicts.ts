/** Reads `quorate_conflicts` as a user would: by the names of tables and columns, and by the keys of rows. */
import assert from 'node:assert/strict';
import { hasKey, type Result, type Row, type RowName, rowName, type Values } from './content.ts';
import type { Schema, Table } from './tables.ts';

export interface LoggedConflict {
  /** The row that its key names. A rowid can mean one row on the member, and another one on the hub. */
  readonly rows: readonly RowName[];
  readonly rule: string;
  readonly lost: Values;
  readonly text: string;
}

/** The query for the entries that follow a number of known ones. */
export function conflictsQuery(known: number): string {
  return `SELECT "table", key, rule, kept, lost FROM quorate_conflicts ORDER BY id LIMIT -1 OFFSET ${known}`;
}

export function describeConflict([table, key, rule, kept, lost]: Result[number]): string {
  return `conflict in ${table} ${key}: ${rule}, kept ${kept}, lost ${lost}`;
}

/**
 * @param schemas all that the hub has had
 * @param rows those that a rowid can mean
 */
export function readConflict(entry: Result[number], schemas: readonly Schema[], rows: readonly Row[]): LoggedConflict {
  const [name, key, rule, , lost] = entry;
  const text = describeConflict(entry);
  const tables = schemas.flatMap((schema) => schema.tables);
  const table = tables.find((each) => each.name === name);
  assert.ok(table !== undefined, `a conflict does not name its row: ${text}`);
  const versions = tables.filter(({ id }) => id === table.id);
  const values = byColumnIds(versions, String(key));
  const names = hasKey(table, values)
    ? [rowName(table, values)]
    : rows.flatMap((row) => (row.table === table.id && row.rowid === (values['rowid'] ?? null) ? [row.name] : []));
  assert.ok(names.length > 0, `a conflict does not name its row: ${text}`);
  return { rows: names, rule: String(rule), lost: byColumnIds(versions, String(lost)), text };
}

function byColumnIds(versions: readonly Table[], json: string): Values {
  const columns = versions.flatMap((table) => table.columns);
  const idOf = (name: string): string => columns.find((column) => column.name === name)?.id ?? name;
  const entries = Object.entries((JSON.parse(json) ?? {}) as Values);
  return Object.fromEntries(entries.map(([name, value]) => [idOf(name), value]));
}

/** All that a database holds, in a form that can be compared. */
import { isUtf8 } from 'node:buffer';
import type { DatabaseSync, SQLOutputValue } from 'node:sqlite';
import { suspendedTriggersTable } from '../../src/sqlite/tables/internal-schema.ts';

/** Lines of text by the name of the object that they describe. */
export type Content = ReadonlyMap<string, readonly string[]>;

export interface ContentOptions {
  readonly rowids: boolean;
  /** Columns (`table.column`) of which only the types count. */
  readonly random: readonly string[];
}

/** Definitions, without blanks at their end, and rows. Statistics are estimates, and are left out. */
export function readContent(db: DatabaseSync, { rowids, random }: ContentOptions): Content {
  const content = new Map<string, string[]>();
  for (const { type, name, tbl_name: table, sql } of [...schemaOf(db), ...suspendedTriggers(db)]) {
    if (!/^(sqlite_stat|_quorate_)/.test(String(table))) {
      content.set(`${type} ${name}`, [`on ${table}: ${String(sql).trimEnd()}`]);
    }
  }
  const tables = db
    .prepare("SELECT name, wr, type FROM pragma_table_list WHERE schema = 'main' AND type <> 'view'")
    .all();
  for (const { name, wr, type } of tables) {
    if (content.has(`table ${name}`)) {
      content.set(
        `rows of ${name}`,
        rowsOf(db, String(name), {
          rowids: rowids && wr === 0 && type === 'table' && name !== 'sqlite_sequence',
          random,
        }),
      );
    }
  }
  return content;
}

function schemaOf(db: DatabaseSync) {
  return db.prepare('SELECT * FROM sqlite_schema').all();
}

/** A replica keeps triggers out of its schema. */
function suspendedTriggers(db: DatabaseSync) {
  const isNode = schemaOf(db).some(({ name }) => name === suspendedTriggersTable);
  return isNode ? db.prepare(`SELECT 'trigger' AS type, * FROM ${suspendedTriggersTable}`).all() : [];
}

function rowsOf(db: DatabaseSync, table: string, { rowids, random }: ContentOptions): string[] {
  const columns = db.prepare('SELECT name FROM pragma_table_xinfo(?) WHERE hidden <> 1').all(table);
  // Text is read as bytes: a string would end at a NUL, and have no trace of what is not UTF-8.
  const values = columns.map(({ name }) => {
    const column = quoteName(String(name));
    const value = random.includes(`${table}.${name}`) ? "'random'" : column;
    return `typeof(${column}), iif(typeof(${column}) = 'text', CAST(${value} AS BLOB), ${value})`;
  });
  const query = db.prepare(`SELECT ${[...(rowids ? ["'rowid'", 'rowid'] : []), ...values]} FROM ${quoteName(table)}`);
  query.setReturnArrays(true);
  query.setReadBigInts(true);
  const rows = query.all() as unknown as SQLOutputValue[][];
  return rows.map((row) => row.map(literal).join(' ')).sort();
}

export function quoteName(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}

function literal(value: SQLOutputValue): string {
  if (value instanceof Uint8Array) {
    return isUtf8(value) ? JSON.stringify(Buffer.from(value).toString()) : `x'${Buffer.from(value).toString('hex')}'`;
  }
  return Object.is(value, -0) ? '-0' : String(value);
}

/** The first thing in which two databases differ, or undefined. */
export function firstDifference(expected: Content, found: Content): string | undefined {
  for (const name of new Set([...expected.keys(), ...found.keys()])) {
    const left = expected.get(name) ?? [];
    const right = found.get(name) ?? [];
    const index = Array.from({ length: Math.max(left.length, right.length) }).findIndex(
      (_, line) => !isSameLine(left[line], right[line]),
    );
    if (index >= 0) {
      return `${name}: expected ${left[index] ?? 'nothing'}, found ${right[index] ?? 'nothing'}`;
    }
  }
  return undefined;
}

const moment = /\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d(?:\.\d+)?/g;

const toleranceMs = 120_000;

/** Databases that are written one after the other read different times from the clock. */
function isSameLine(left = '', right = ''): boolean {
  if (left === right) {
    return true;
  }
  const these = left.match(moment) ?? [];
  const those = right.match(moment) ?? [];
  return (
    left.replaceAll(moment, '') === right.replaceAll(moment, '') &&
    these.every((text, index) => Math.abs(Date.parse(text) - Date.parse(those[index] ?? '')) < toleranceMs)
  );
}

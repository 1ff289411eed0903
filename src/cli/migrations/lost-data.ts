/** Finds what a migration deletes, by counting rows and values before and after it. */
import type { EmbeddedDatabase } from '../../embedded/interface.ts';
import { foldCase } from '../../formats/interface.ts';
import { identifierOf, quoteIdentifier, tokenize } from '../../sql-text/interface.ts';

/** Rows that a table loses, or the values of a column that is gone. */
export interface Loss {
  readonly table: string;
  readonly column?: string | undefined;
  readonly count: number;
}

interface TableCounts {
  readonly name: string;
  readonly rows: number;
  /** The values that are not NULL, by column. */
  readonly values: ReadonlyMap<string, number>;
}

/** By the name of the table, in folded case. */
export type ContentCounts = ReadonlyMap<string, TableCounts>;

const tablesSql =
  "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type IN ('table', 'virtual') AND name NOT GLOB 'sqlite_*' AND name NOT GLOB '_quorate_*'";

/** Reads every table once. */
export function countContent(database: EmbeddedDatabase): ContentCounts {
  const namesOf = (sql: string, ...args: string[]) =>
    database.allSync<{ name: string }>(sql, args).map(({ name }) => name);
  const tables = namesOf(tablesSql).map((name) => {
    const columns = namesOf('SELECT name FROM pragma_table_info(?)', name);
    const counts = ['*', ...columns.map(quoteIdentifier)].map((what) => `count(${what})`);
    const sql = `SELECT ${counts.join(', ')} FROM ${quoteIdentifier(name)}`;
    const [rows = 0, ...values] = database.getSync<number[]>(sql, [], { returnArrays: true }) ?? [];
    return { name, rows, values: new Map(columns.map((column, index) => [column, values[index] ?? 0])) };
  });
  return new Map(tables.map((table) => [foldCase(table.name), table]));
}

/** @param statements of the migration, which tell what was only renamed */
export function lossesOf(before: ContentCounts, after: ContentCounts, statements: readonly string[]): Loss[] {
  const renames = statements.flatMap(renameOf);
  return [...before].flatMap(([key, { name: table, rows, values }]): Loss[] => {
    const renamed = renames.reduce((name, { table: of, column, to }) => (of === name && !column ? to : name), key);
    // A rebuild may rename the old table and drop it.
    const now = after.get(renamed) ?? after.get(key);
    const lostRows = rows - (now?.rows ?? 0);
    const columns = new Set([...(now?.values.keys() ?? [])].map(foldCase));
    const isKept = (column: string) =>
      columns.has(column) ||
      renames.some((one) => [key, renamed].includes(one.table) && one.column === column && columns.has(one.to));
    const lostColumns = now === undefined ? [] : [...values].filter(([column]) => !isKept(foldCase(column)));
    return [{ table, count: lostRows }, ...lostColumns.map(([column, count]) => ({ table, column, count }))].filter(
      ({ count }) => count > 0,
    );
  });
}

/** Names are in folded case. */
interface Rename {
  readonly table: string;
  /** Undefined if the table is renamed. */
  readonly column: string | undefined;
  readonly to: string;
}

/** Parses `ALTER TABLE t RENAME TO u` and `ALTER TABLE t RENAME [COLUMN] a TO b`. */
function renameOf(sql: string): Rename[] {
  const tokens = tokenize(sql);
  const at = tokens.findIndex(({ kind, text }) => kind === 'word' && text === 'RENAME');
  if (tokens[0]?.text !== 'ALTER' || at < 0) {
    return [];
  }
  const names = tokens.map((token) => foldCase(identifierOf(sql, token)));
  const column = tokens[at + 1]?.text === 'TO' ? undefined : names.at(-3);
  return [{ table: names[at - 1] ?? '', column, to: names.at(-1) ?? '' }];
}

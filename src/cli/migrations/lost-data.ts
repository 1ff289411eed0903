/** Finds what a migration deletes, by counting rows and values before and after it. */
import type { EmbeddedDatabase } from '../../embedded/interface.ts';
import { foldCase } from '../../formats/interface.ts';
import { identifierOf, quoteIdentifier, tokenize } from '../../sql-text/interface.ts';

/** Rows that a table loses, or values of a column. */
export interface Loss {
  readonly table: string;
  readonly column?: string | undefined;
  readonly count: number;
  /** Set if the column still exists, and the values have become NULL. */
  readonly isEmptied?: true;
}

interface TableCounts {
  readonly name: string;
  /** Undefined if the table cannot be scanned. */
  readonly rows: number | undefined;
  /** The values that are not NULL, by column. */
  readonly values: ReadonlyMap<string, number>;
}

/** By the name of the table, in folded case. */
export type ContentCounts = ReadonlyMap<string, TableCounts>;

const tablesSql =
  "SELECT name, type FROM pragma_table_list WHERE schema = 'main' AND type IN ('table', 'virtual') AND name NOT GLOB 'sqlite_*' AND name NOT GLOB '_quorate_*'";

/** Reads every table once. */
export function countContent(database: EmbeddedDatabase): ContentCounts {
  const tables = database.allSync<{ name: string; type: string }>(tablesSql).map(({ name, type }): TableCounts => {
    try {
      return countTable(database, name);
    } catch (error) {
      // A full-text index without content, or whose content has other columns by now, only answers searches.
      if (type === 'virtual') {
        return { name, rows: undefined, values: new Map() };
      }
      throw error;
    }
  });
  return new Map(tables.map((table) => [foldCase(table.name), table]));
}

function countTable(database: EmbeddedDatabase, name: string): TableCounts {
  const columns = database
    .allSync<{ name: string }>('SELECT name FROM pragma_table_info(?)', [name])
    .map((column) => column.name);
  const counts = ['*', ...columns.map(quoteIdentifier)].map((what) => `count(${what})`);
  const sql = `SELECT ${counts.join(', ')} FROM ${quoteIdentifier(name)}`;
  const [rows = 0, ...values] = database.getSync<number[]>(sql, [], { returnArrays: true }) ?? [];
  return { name, rows, values: new Map(columns.map((column, index) => [column, values[index] ?? 0])) };
}

/** @param statements of the migration, which tell what was only renamed */
export function lossesOf(before: ContentCounts, after: ContentCounts, statements: readonly string[]): Loss[] {
  const renames = statements.flatMap(renameOf);
  const losses = [...before].flatMap(([key, { name: table, rows = 0, values }]): Loss[] => {
    const renamed = renames.reduce((name, { table: of, column, to }) => (of === name && !column ? to : name), key);
    // A rebuild may rename the old table and drop it.
    const now = after.get(renamed) ?? after.get(key);
    if (now?.rows === undefined) {
      return now === undefined ? [{ table, count: rows }] : [];
    }
    const lostRows = Math.max(0, rows - now.rows);
    const counts = new Map([...now.values].map(([column, count]) => [foldCase(column), count]));
    const ownRenames = renames.filter((one) => [key, renamed].includes(one.table));
    const lostValues = [...values].map(([column, count]): Loss => {
      const newName = ownRenames.reduce((name, one) => (one.column === name ? one.to : name), foldCase(column));
      const left = counts.get(newName) ?? counts.get(foldCase(column));
      return left === undefined
        ? { table, column, count }
        : { table, column, count: count - left - lostRows, isEmptied: true };
    });
    return [{ table, count: lostRows }, ...lostValues];
  });
  return losses.filter(({ count }) => count > 0);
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

/**
 * Parses the definition of a publication, and stores that in the publication's own content. A collection has its definition in a table of
 * the same name.
 */

import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { foldCase, identifierOf, quoteString, type Token, tokenize } from '../../sql-text/interface.ts';
import type { Statement } from '../driver/types.ts';
import { publicationTable } from '../files/multi-part.ts';
import type { TableCatalogue } from '../tables/table-catalogue.ts';

/** A database that contains a part of another one on the same node. */
export interface Publication {
  /** Name of the other database. */
  readonly source: string;
  readonly tables: readonly PublishedTable[];
}

/** What a publication contains of one table. */
export interface PublishedTable {
  readonly name: string;
  /** The published columns. Default: all, including those that are added later. */
  readonly columns?: readonly string[] | undefined;
  /** Condition on the columns of a row, in SQL. */
  readonly where?: string | undefined;
  /** Only rows whose parent in this published table is published, by a declared foreign key. */
  readonly through?: string | undefined;
}

/** One of the sources of a database that collects several. */
export interface CollectedSource {
  readonly name: string;
  /**
   * Set while the source is being added or removed. `empty` adds it without rows, or removes its rows; `removed` then removes the source
   * itself. If it is not set, the collection has the rows of the source.
   */
  readonly change?: 'empty' | 'removed' | undefined;
}

/** `columns` is a JSON array, or NULL for all. `progress` says how far an unfinished copy of the rows has got. */
export const publicationTableSql = `CREATE TABLE ${publicationTable} (
  source TEXT NOT NULL, "table" TEXT NOT NULL PRIMARY KEY, columns TEXT, "where" TEXT, through TEXT, progress TEXT) WITHOUT ROWID`;

/** The rows of `quorate_publication` for a definition, as a VALUES clause. */
export function publicationValuesSql({ source, tables }: Publication): string {
  const literal = (text: string | undefined) => (text === undefined ? 'NULL' : quoteString(text));
  const rows = tables.map(({ name, columns, where, through }) =>
    [source, name, columns && JSON.stringify(columns), where, through, undefined].map(literal).join(', '),
  );
  return `VALUES (${rows.join('), (')})`;
}

/** @throws QuorateError INVALID_ARGUMENT if a table is named twice */
export function refuseDuplicateTables(tables: readonly PublishedTable[]): void {
  const names = tables.map(({ name }) => foldCase(name));
  const repeated = tables.find((_, i) => names.indexOf(names[i] as string) < i);
  if (repeated !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `cannot publish this: ${repeated.name} is published twice`, {
      hint: `Name each table once, and combine its conditions with OR: "customer where region = 'eu' OR region = 'uk'"`,
    });
  }
}

/** Statements that make an empty database a publication. @throws QuorateError INVALID_ARGUMENT if a table is named twice */
export function publicationStatements(publication: Publication): Statement[] {
  refuseDuplicateTables(publication.tables);
  return [
    { sql: publicationTableSql },
    { sql: `INSERT INTO ${publicationTable} ${publicationValuesSql(publication)}` },
  ];
}

/** Name of the source of a publication; undefined in other databases. */
export function publicationSource(db: DatabaseSync): string | undefined {
  // A database that collects several sources has another table with this name.
  const exists = db.prepare("SELECT 1 FROM pragma_table_info(?, 'main') WHERE name = 'through'").get(publicationTable);
  const row = exists && db.prepare(`SELECT source FROM main.${publicationTable} LIMIT 1`).get();
  return row && String(row['source']);
}

/** Whether a database has the definition of a publication. One that collects several sources has another table with this name. */
export function hasPublication({ current }: TableCatalogue): boolean {
  return current.tables.get(publicationTable)?.valueColumns.some(({ name }) => name === 'through') === true;
}

/** The definition of a publication; undefined in other databases. */
export function readPublication(db: DatabaseSync, catalogue: TableCatalogue): Publication | undefined {
  if (!hasPublication(catalogue)) {
    return undefined;
  }
  const rows = db.prepare(`SELECT source, "table", columns, "where", through FROM main.${publicationTable}`).all();
  const tables = rows.map(({ table, columns, where, through }) => ({
    name: String(table),
    ...(columns !== null && { columns: JSON.parse(String(columns)) as string[] }),
    ...(where !== null && { where: String(where) }),
    ...(through !== null && { through: String(through) }),
  }));
  return { source: String(rows[0]?.['source']), tables };
}

/**
 * Parses `TABLE [through PARENT] [where CONDITION]`, such as `customer where region = 'eu'`.
 * @throws QuorateError INVALID_ARGUMENT
 */
export function parsePublishedTable(text: string): PublishedTable {
  const [table, ...others] = tokenize(text);
  const [through, rest] = others[0]?.text === 'THROUGH' ? [others[1], others.slice(2)] : [undefined, others];
  const [where, condition] = rest;
  const isComplete = others[0]?.text !== 'THROUGH' || isName(through);
  if (!isName(table) || !isComplete || (where !== undefined && where.text !== 'WHERE')) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid published table: ${text}`, {
      hint: `Examples: "customer", "customer where region = 'eu'", "orders through customer"`,
    });
  }
  if (where !== undefined && condition === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `the condition is empty: ${text}`, {
      hint: 'Write a condition after "where", or leave out "where" to publish all rows.',
    });
  }
  return {
    name: identifierOf(text, table),
    ...(through !== undefined && { through: identifierOf(text, through) }),
    ...(where !== undefined && { where: text.slice(where.end).trim() }),
  };
}

function isName(token: Token | undefined): token is Token {
  return token?.kind === 'word' || (token?.kind === 'quoted' && token.text.length > 2);
}

/** Some columns of a table, or all others. */
export interface ColumnList {
  readonly table: string;
  readonly names: readonly string[];
  /** Whether these columns are left out. */
  readonly isExcluded: boolean;
}

/** A name with its quotes, or a separator. Quoted names can contain separators. */
const namesAndSeparators = /(?:"[^"]*"|`[^`]*`|\[[^\]]*\]|[^,:])+|[,:]/g;

/**
 * Parses `TABLE:A,B` or, for all other columns, `TABLE:-A,-B`.
 * @throws QuorateError INVALID_ARGUMENT
 */
export function parseColumnList(text: string): ColumnList {
  const [table = '', colon, ...list] = (text.match(namesAndSeparators) ?? []).map((part) => part.trim());
  const names = list.filter((_, i) => i % 2 === 0);
  const excluded = names.filter((name) => name.startsWith('-'));
  const isExcluded = excluded.length > 0;
  const found = { table: unquoted(table), names: names.map((name) => unquoted(isExcluded ? name.slice(1) : name)) };
  const isList = colon === ':' && list.length % 2 === 1 && list.every((part, i) => i % 2 === 0 || part === ',');
  if (!isList || [found.table, ...found.names].includes('') || (isExcluded && excluded.length < names.length)) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid list of columns: ${text}`, {
      hint: 'Examples: customer:id,name for two columns, customer:-passport for all others',
    });
  }
  return { ...found, isExcluded };
}

function unquoted(text: string): string {
  const [token, other] = tokenize(text);
  return token?.kind === 'quoted' && other === undefined ? identifierOf(text, token) : text.trim();
}

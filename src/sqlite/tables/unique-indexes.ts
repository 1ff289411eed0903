/** Reads the unique indexes of a table, and finds the columns that their expressions depend on. */
import type { DatabaseSync } from 'node:sqlite';
import { foldCase, identifierOf, quoteIdentifier, tokenize } from '../../sql-text/interface.ts';
import { parseTableDefinition } from './schema-statements.ts';
import type { TableShape } from './table-shape.ts';

/** A key column of an index. */
export interface IndexColumn {
  /** Null for an expression. */
  readonly name: string | null;
  /** The expression, or the quoted name. */
  readonly expression: string;
  readonly collation: string;
}

export interface UniqueIndex {
  readonly columns: readonly IndexColumn[];
  /** The condition of a partial index. */
  readonly where: string | undefined;
}

export function uniqueIndexes(db: DatabaseSync, table: TableShape): UniqueIndex[] {
  const indexes = db
    .prepare(
      `SELECT l.name, l.partial, coalesce(s.sql, '') AS sql FROM pragma_index_list(?, 'main') l
       LEFT JOIN main.sqlite_schema s ON s.name = l.name AND s.type = 'index' WHERE l."unique"`,
    )
    .all(table.name) as unknown as { name: string; partial: number | bigint; sql: string }[];
  return indexes.map((index) => {
    const columns = db
      .prepare("SELECT name, coll AS collation FROM pragma_index_xinfo(?, 'main') WHERE key ORDER BY seqno")
      .all(index.name) as unknown as Omit<IndexColumn, 'expression'>[];
    const terms = columns.some(({ name }) => name === null) ? parseTableDefinition(index.sql).parts : [];
    return {
      columns: columns.map(({ name, collation }, i) => ({
        name,
        collation,
        expression: name === null ? withoutSortOrder(terms[i]?.sql ?? '') : quoteIdentifier(name),
      })),
      where: index.partial ? indexCondition(index.sql) : undefined,
    };
  });
}

/** After an operator, `desc` is a column. The flag in `index_xinfo` cannot decide that, because old file formats ignore DESC. */
function withoutSortOrder(term: string): string {
  const previous = tokenize(term).at(-2);
  const endsWithOperand = previous?.kind === 'symbol' && previous.text !== ')';
  return endsWithOperand ? term : term.replace(/\b(ASC|DESC)$/i, '');
}

/** The text after WHERE, without a final comment. */
function indexCondition(sql: string): string {
  const tokens = tokenize(sql);
  return sql.slice(tokens.find(({ text }) => text === 'WHERE')?.end, tokens.at(-1)?.end);
}

/**
 * The names, in lower case, that an expression mentions directly or through generated columns. They include every column that it depends
 * on, but also keywords and functions.
 */
export function mentionedNames(table: TableShape, expression: string): Set<string> {
  const stored = new Set([...table.keyColumns, ...table.valueColumns].map(({ name }) => foldCase(name)));
  const definitions = new Map(parseTableDefinition(table.sql).parts.map(({ column, names }) => [column, names]));
  const mentioned = new Set(tokenize(expression).map((token) => foldCase(identifierOf(expression, token))));
  for (const name of mentioned) {
    for (const source of stored.has(name) ? [] : (definitions.get(name) ?? [])) {
      mentioned.add(source);
    }
  }
  return mentioned;
}

/** Finds out whether the chosen rows, which are copied back from a restored copy, need temporary values for a unique index. */
import type { DatabaseSync } from 'node:sqlite';
import { foldCase, quoteIdentifier } from '../../sql-text/interface.ts';
import { defaultExpression } from '../tables/schema-statements.ts';
import type { UniqueIndex } from '../tables/unique-indexes.ts';
import { type ChosenRows, joinSideSql } from './chosen-rows.ts';
import { keyColumnNames } from './row-history.ts';
import { columnsEqualSql, copyRowAlias, type TablePair } from './table-pair.ts';

const chosenAlias = '_quorate_chosen';

/** Whether a live row has the entry in this index that another row gets back. */
export function hasUniqueCollision(db: DatabaseSync, { pair, tempTable }: ChosenRows, index: UniqueIndex): boolean {
  const isIndexed = index.where ?? '1';
  // Both rows have the name of the table, because the condition of a partial index can use it.
  const restoredRow = `(${restoredRowSql(db, pair)}) AS ${quoteIdentifier(pair.name)} WHERE ${isIndexed}`;
  // Without `+`, the affinity of the copy's column could keep SQLite from using the index.
  const matches = index.columns.map(
    ({ expression, collation }) =>
      `(${expression}) COLLATE ${quoteIdentifier(collation)} = +(SELECT ${expression} FROM ${restoredRow})`,
  );
  const holder = `SELECT 1 FROM ${pair.live}
    WHERE (${isIndexed}) AND ${matches.join(' AND ')} AND NOT (${isChosenRowSql(pair)})`;
  const select = `SELECT 1 FROM ${tempTable} AS ${chosenAlias} ${joinSideSql(pair, 'copy', chosenAlias)}
    WHERE EXISTS (${holder}) LIMIT 1`;
  return db.prepare(select).get() !== undefined;
}

/** Selects a chosen row as it is after the restore. An added column keeps its value, or gets its default in a missing row. */
function restoredRowSql(db: DatabaseSync, pair: TablePair): string {
  const select = db.prepare("SELECT name, coalesce(dflt_value, 'NULL') AS initial FROM pragma_table_xinfo(?, 'main')");
  const values = (select.all(pair.name) as { name: string; initial: string }[]).map(({ name, initial }) => {
    const column = quoteIdentifier(name);
    const liveValue = `(SELECT ${column} FROM ${pair.live} WHERE ${isChosenRowSql(pair)})`;
    if (!pair.copyColumns.has(foldCase(column))) {
      // The default can end with a comment.
      return `iif(${chosenAlias}.kind = 'missing', ${defaultExpression(initial)}\n, ${liveValue}) AS ${column}`;
    }
    const position = pair.columns.findIndex(({ sql }) => sql === column);
    const isKept = position < 0 ? '0' : `substr(${chosenAlias}.mask, ${position + 1}, 1) = '0'`;
    return `iif(${isKept}, ${liveValue}, ${copyRowAlias}.${column}) AS ${column}`;
  });
  return `SELECT ${values.join(', ')}`;
}

function isChosenRowSql({ live, liveKey }: TablePair): string {
  return columnsEqualSql(live, liveKey, chosenAlias, keyColumnNames('k', liveKey));
}

/**
 * Checks unique indexes before rows are copied back from a restored copy into the live database, so that the error can name the conflicting
 * rows. The chosen rows are those that are to be copied back.
 */
import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { quoteString } from '../../sql-text/interface.ts';
import type { IndexColumn } from '../tables/unique-indexes.ts';
import { type ChosenRows, joinSideSql, type RowGroup } from './chosen-rows.ts';
import { keyColumnNames } from './row-history.ts';
import { copyRowAlias, keyMatchesSql, liveRowAlias } from './table-pair.ts';

const otherRowAlias = '_quorate_other';

/**
 * Refuses a restore if a row that was not chosen has a unique value which a chosen row gets back. SQLite would refuse this, too, but
 * without naming the rows. Partial and computed indexes are left to SQLite.
 * @throws QuorateError CONSTRAINT_VIOLATION
 */
export function requireNoUniqueConflicts(db: DatabaseSync, rows: ChosenRows): void {
  const plainIndexes = rows.pair.uniqueIndexes.filter(({ where, isComputed }) => where === undefined && !isComputed);
  for (const { columns } of plainIndexes) {
    for (const group of rows.restorableGroups().filter((candidate) => getsKnownValues(candidate, columns))) {
      const conflict = db.prepare(conflictQuerySql(rows, group, columns)).get();
      if (conflict !== undefined) {
        const names = columns.map(({ name }) => `${rows.pair.name}.${name}`).join(', ');
        const message = `UNIQUE constraint failed: ${names}: the row ${conflict['holder']} has the value that ${conflict['chosen']} gets back`;
        throw new QuorateError('CONSTRAINT_VIOLATION', message, {
          hint: 'Change or delete that row first, or choose others with --where. With new in --apply, rows that were inserted since are deleted.',
        });
      }
    }
  }
}

/** `new` rows are deleted, and `kept` rows stay as they are. In a missing row, SQLite fills and checks added columns. */
function getsKnownValues({ kind, columns }: RowGroup, index: readonly IndexColumn[]): boolean {
  if (kind === 'missing') {
    return index.every(({ name }) => columns.some((column) => column.name === name));
  }
  return kind !== 'new' && kind !== 'kept';
}

function conflictQuerySql(
  { pair, tempTable }: ChosenRows,
  { kind, columnMask, columns: restoredColumns }: RowGroup,
  columns: readonly IndexColumn[],
): string {
  const isRestored = (column: string | null) => restoredColumns.some((candidate) => candidate.name === column);
  const match = columns.map((column) => {
    const sql = column.expression;
    return `${otherRowAlias}.${sql} = ${isRestored(column.name) ? copyRowAlias : liveRowAlias}.${sql} COLLATE ${column.collation}`;
  });
  const keyDescriptionSql = (alias: string, names: readonly string[]) =>
    names
      .map((column, i) => `${quoteString(`${pair.keyNames[i]} = `)} || quote(${alias}.${column})`)
      .join(` || ', ' || `);
  // In the TEMP table of chosen rows, `mask` says which columns differ, and `later` is set if a later transaction has changed the row.
  const isChosen = `SELECT 1 FROM ${tempTable} AS one WHERE ${keyMatchesSql('one', keyColumnNames('k', pair.liveKey), otherRowAlias, pair.liveKey)} AND one.kind <> 'kept' AND one.later IS NULL`;
  return `SELECT ${keyDescriptionSql(otherRowAlias, pair.liveKey)} AS holder, ${keyDescriptionSql(copyRowAlias, pair.copyKey)} AS chosen
    FROM ${tempTable} AS chosen ${joinSideSql(pair, 'copy', 'chosen')} ${kind === 'missing' ? '' : joinSideSql(pair, 'live', 'chosen')}
    CROSS JOIN ${pair.live} AS ${otherRowAlias} ON ${match.join(' AND ')}
    WHERE chosen.kind = '${kind}' AND chosen.mask = '${columnMask}' AND chosen.later IS NULL AND ${columns.some((column) => isRestored(column.name))}
      AND NOT EXISTS (${isChosen}) LIMIT 1`;
}

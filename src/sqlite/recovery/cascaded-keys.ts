/**
 * Checks foreign keys that are part of their table's primary key. The statements of a restore find rows by the key that they had in the
 * comparison, so they would miss a row, or hit another, after an ON UPDATE action has changed that key.
 */
import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { parentRowAlias, type Reference, referencedColumns } from './children.ts';
import { differsSql, joinSideSql } from './chosen-rows.ts';
import { keyColumnNames } from './row-history.ts';
import { columnsEqualSql, keyMatchesSql, liveRowAlias, type PairedColumn } from './table-pair.ts';

/**
 * Refuses a restore in which a write to a parent would change the key of a chosen child before that child is written.
 * @param freedColumns the columns of the parent that get temporary values
 * @throws QuorateError INVALID_ARGUMENT
 */
export function requireNoCascadedKeys(db: DatabaseSync, reference: Reference, freedColumns: readonly string[]): void {
  const { child, parent, rule } = reference;
  const referenced = referencedColumns(reference);
  const cascading = referenced.filter((_, i) => child.pair.liveKey.includes(rule.columns[i] as string));
  if (!rule.changesOnParentUpdate || cascading.length === 0 || referenced.length !== rule.columns.length) {
    return;
  }
  const isParent = columnsEqualSql(
    parentRowAlias,
    referenced.map(({ sql }) => sql),
    liveRowAlias,
    rule.columns,
  );
  const parentKey = parent.pair.liveKey;
  const isChosen = keyMatchesSql('parent', keyColumnNames('k', parentKey), parentRowAlias, parentKey);
  const cascades = cascading.map((column) => cascadesTooEarlySql(reference, column, freedColumns));
  const select = `SELECT 1 FROM ${child.tempTable} AS child ${joinSideSql(child.pair, 'live', 'child')}
    CROSS JOIN ${parent.pair.live} AS ${parentRowAlias} ON ${isParent}
    CROSS JOIN ${parent.tempTable} AS parent ON ${isChosen}
    WHERE child.kind NOT IN ('missing', 'kept') AND parent.kind NOT IN ('missing', 'kept')
      AND child.later IS NULL AND parent.later IS NULL AND (${cascades.join(' OR ')}) LIMIT 1`;
  if (db.prepare(select).get() !== undefined) {
    const message = `restoring ${parent.pair.name} would change the primary key of selected rows of ${child.pair.name} through ON UPDATE`;
    throw new QuorateError('INVALID_ARGUMENT', message, {
      hint: `Restore ${parent.pair.name} alone first, with --table; its children follow. Then compare the other tables again, with --before-tx instead of --undo-tx.`,
    });
  }
}

/** Condition for the chosen rows `parent` and `child` that this column of the parent changes before the last write to the child. */
function cascadesTooEarlySql(
  { parent: { pair }, rule }: Reference,
  column: PairedColumn,
  freedColumns: readonly string[],
): string {
  const differs = `EXISTS (SELECT 1 FROM (SELECT 1) ${joinSideSql(pair, 'live', 'parent')} ${joinSideSql(pair, 'copy', 'parent')}
    WHERE ${differsSql(column)})`;
  const isRestored = `substr(parent.mask, ${pair.columns.indexOf(column) + 1}, 1) = '1' AND ${differs}`;
  if (pair.liveKey.includes(column.sql)) {
    // Only deletions follow the restoration of a parent's key.
    return `(child.kind = 'new' AND ${isRestored})`;
  }
  const isFreed = `parent.kind = 'new' AND ${freedColumns.includes(column.sql)}`;
  const isDeletedWithParent = `child.kind = 'new' AND ${rule.onDelete === 'CASCADE'}`;
  return `((${isRestored}) OR (${isFreed} AND NOT (${isDeletedWithParent})))`;
}

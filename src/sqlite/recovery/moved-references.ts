/**
 * Finds foreign keys that have the same value in the live database and in a restored copy, but refer to another row, for example after two
 * parents have exchanged their unique values. Restoring the parents changes such a value through the ON UPDATE action, so it must be copied
 * back although it does not differ.
 */
import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { foldCase } from '../../sql-text/interface.ts';
import { parentRowAlias, type Reference, referencedColumns, referencesIn } from './children.ts';
import { type ChosenRows, differsSql, joinSideSql } from './chosen-rows.ts';
import { columnsEqualSql, copyRowAlias, liveRowAlias, type PairedColumn, sameKeySql } from './table-pair.ts';

/** The values of a table that the user has asked to compare. */
export interface ComparedValues {
  readonly columns: ReadonlySet<PairedColumn>;
  /** Condition for `liveRowAlias` and `copyRowAlias`. */
  readonly where: string;
}

/** A foreign key with an ON UPDATE action that refers to unique columns other than the parent's key. */
interface MovableReference extends Reference {
  readonly referenced: readonly PairedColumn[];
}

/**
 * Chooses the moved references among the compared values. All other references follow their current parents.
 * @param chosenByTable by table name in lower case
 * @returns whether there are any
 */
export function addMovedReferences(
  chosenByTable: ReadonlyMap<string, ChosenRows>,
  compared: ReadonlyMap<ChosenRows, ComparedValues>,
): boolean {
  const references = movableReferences(chosenByTable, compared.keys());
  let total = 0;
  // Another foreign key can refer to a column that was just chosen.
  for (let before = -1; total > before;) {
    before = total;
    for (const reference of references) {
      total += addMovedColumns(reference, compared.get(reference.child) as ComparedValues);
    }
  }
  return total > 0;
}

/**
 * Refuses a restore in which a reference to a generated column may have moved. Such columns are not compared, so the ON UPDATE action would
 * leave children with the wrong parent.
 * @param freedColumns the columns of the parent whose values pass from one row to another
 * @throws QuorateError INVALID_ARGUMENT
 */
export function requireNoMovedGeneratedValues(
  db: DatabaseSync,
  { child, parent, rule }: Reference,
  freedColumns: readonly string[],
): void {
  const sources = rule.parentColumns.flatMap((name) => parent.pair.generatedColumns.get(foldCase(name)) ?? []);
  if (!rule.changesOnParentUpdate || !sources.some((name) => freedColumns.includes(name))) {
    return;
  }
  const select = `SELECT 1 FROM ${parent.tempTable} AS chosen ${joinSideSql(parent.pair, 'live', 'chosen')}
    JOIN ${child.pair.live} AS child ON ${columnsEqualSql(liveRowAlias, rule.parentColumns, 'child', rule.columns)} LIMIT 1`;
  if (db.prepare(select).get() !== undefined) {
    const message = `a generated value that ${child.pair.name} refers to with ON UPDATE would pass from one row of ${parent.pair.name} to another`;
    throw new QuorateError('INVALID_ARGUMENT', message, {
      hint: `Give the rows of ${parent.pair.name} that have taken such values other ones with UPDATE. Then restore again, with --before-tx instead of --undo-tx.`,
    });
  }
}

/** The columns of a table in which an ON UPDATE action can give a row the value that another row gets back. */
export function cascadedColumns(
  db: DatabaseSync,
  chosenByTable: ReadonlyMap<string, ChosenRows>,
  rows: ChosenRows,
): Set<string> {
  const colliding = movableReferences(chosenByTable, [rows]).filter((reference) => regainsChild(db, reference));
  return new Set(colliding.flatMap(({ rule }) => rule.columns));
}

/** Whether a live parent gets its value back, and had a chosen child in the copy that it does not have now. */
function regainsChild(db: DatabaseSync, { child, parent, rule, referenced }: MovableReference): boolean {
  const oldParent = '_quorate_old_parent';
  const isOldParent = columnsEqualSql(oldParent, rule.parentColumns, copyRowAlias, rule.columns);
  const isSameParent = columnsEqualSql(parentRowAlias, parent.pair.liveKey, oldParent, parent.pair.copyKey);
  const isParent = columnsEqualSql(parentRowAlias, rule.parentColumns, liveRowAlias, rule.columns);
  const oldKey = parent.pair.copyKey.map((name) => `${oldParent}.${name}`);
  const select = `SELECT 1 FROM ${child.tempTable} AS chosen ${joinSideSql(child.pair, 'copy', 'chosen')}
    CROSS JOIN ${parent.pair.copy} AS ${oldParent} ON ${isOldParent}
    CROSS JOIN ${parent.pair.live} AS ${parentRowAlias} ON ${isSameParent}
    WHERE ((${oldKey}) IN (${restoredParentsSql(parent, referenced)})) IS TRUE
      AND NOT EXISTS (SELECT 1 FROM ${child.pair.live} AS ${liveRowAlias} WHERE ${sameKeySql(child.pair)} AND ${isParent}) LIMIT 1`;
  return db.prepare(select).get() !== undefined;
}

function movableReferences(
  chosenByTable: ReadonlyMap<string, ChosenRows>,
  children: Iterable<ChosenRows>,
): MovableReference[] {
  return referencesIn(chosenByTable, children).flatMap((reference) => {
    const { parent, rule } = reference;
    const referenced = referencedColumns(reference);
    // A key identifies its row, so a reference with the same value cannot have moved.
    const refersToKey =
      rule.parentColumns.length === 0 || referenced.every(({ sql }) => parent.pair.liveKey.includes(sql));
    const isInCopy = referenced.length === rule.columns.length;
    return rule.changesOnParentUpdate && isInCopy && !refersToKey ? [{ ...reference, referenced }] : [];
  });
}

function addMovedColumns(
  { child, parent, rule, referenced }: MovableReference,
  { columns, where }: ComparedValues,
): number {
  const referring = [...columns].filter(({ sql }) => rule.columns.includes(sql));
  const isParent = columnsEqualSql(parentRowAlias, rule.parentColumns, liveRowAlias, rule.columns);
  const hasParent = `EXISTS (SELECT 1 FROM ${parent.pair.live} AS ${parentRowAlias} WHERE ${isParent})`;
  const isOldParent = columnsEqualSql(parentRowAlias, rule.parentColumns, copyRowAlias, rule.columns);
  const oldKey = parent.pair.copyKey.map((name) => `${parentRowAlias}.${name}`);
  const isValueRestored = `EXISTS (SELECT 1 FROM ${parent.pair.copy} AS ${parentRowAlias}
    WHERE ${isOldParent} AND ((${oldKey}) IN (${restoredParentsSql(parent, referenced)})) IS TRUE)`;
  // A composite reference has also moved if only some of its columns differ.
  const hasMoved = [...referring.map(differsSql), isValueRestored].join(' OR ');
  let added = 0;
  for (const column of referring) {
    added += child.addColumn(column, `${hasParent} AND (${hasMoved}) AND ${where}`);
  }
  return added;
}

/** Selects the keys, in the copy, of the rows that get values of these columns back. */
function restoredParentsSql({ pair, tempTable }: ChosenRows, columns: readonly PairedColumn[]): string {
  const isChosen = columns.map((column) => `substr(chosen.mask, ${pair.columns.indexOf(column) + 1}, 1) = '1'`);
  const differs = `EXISTS (SELECT 1 FROM ${pair.live} AS ${liveRowAlias}
    WHERE ${sameKeySql(pair)} AND (${columns.map(differsSql).join(' OR ')}))`;
  return `SELECT ${pair.copyKey.map((name) => `${copyRowAlias}.${name}`)}
    FROM ${tempTable} AS chosen ${joinSideSql(pair, 'copy', 'chosen')}
    WHERE chosen.later IS NULL AND CASE chosen.kind
      WHEN 'missing' THEN true WHEN 'changed' THEN ${isChosen.join(' OR ')} WHEN 'replaced' THEN ${differs} END`;
}

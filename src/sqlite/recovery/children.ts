/**
 * Extends the chosen rows, which are copied back from a restored copy, along foreign keys, so that the effects of ON DELETE actions are
 * undone together with the deletion of their parent. `missing` rows are only in the copy, `new` ones only in the live database.
 */
import { QuorateError } from '../../errors/interface.ts';
import { foldCase } from '../../sql-text/interface.ts';
import { changesChildren } from '../tables/table-shape.ts';
import type { ChosenRows } from './chosen-rows.ts';
import { type ChildRule, copyRowAlias, liveRowAlias, type PairedColumn, type TablePair } from './table-pair.ts';

/** A foreign key between two compared tables. */
export interface Reference {
  readonly child: ChosenRows;
  readonly parent: ChosenRows;
  readonly rule: ChildRule;
}

export const parentRowAlias = '_quorate_parent';

export function referencesIn(
  chosenByTable: ReadonlyMap<string, ChosenRows>,
  children: Iterable<ChosenRows> = chosenByTable.values(),
): Reference[] {
  return [...children].flatMap((child) =>
    child.pair.foreignKeys.flatMap((rule): Reference[] => {
      const parent = chosenByTable.get(rule.parent);
      return parent === undefined || child.pair.isDropped ? [] : [{ child, parent, rule }];
    }),
  );
}

function referencedNames(parent: TablePair, rule: ChildRule): readonly string[] {
  return rule.parentColumns.length === 0 ? parent.primaryKey : rule.parentColumns;
}

/** The parent's columns in the order of the foreign key, without those that the copy lacks. */
export function referencedColumns({ parent: { pair }, rule }: Reference): PairedColumn[] {
  const names = referencedNames(pair, rule);
  return names.flatMap((name) => pair.columns.filter(({ sql }) => foldCase(sql) === foldCase(name)));
}

/**
 * Adds the rows that SQLite has deleted or changed together with a parent: children of missing rows, which come back with them, and
 * children of new rows, which are deleted with them.
 * @param chosenByTable by table name in lower case
 */
export function addChildRows(chosenByTable: ReadonlyMap<string, ChosenRows>): void {
  const references = referencesIn(chosenByTable);
  const cascadingReferences = references.filter(({ rule }) => rule.onDelete === 'CASCADE');
  for (let added = 1; added > 0;) {
    added = 0;
    for (const reference of cascadingReferences) {
      added += reference.child.addRowsOnOneSide('missing', refersToChosenParentSql(reference, 'missing'));
      added += reference.child.addRowsOnOneSide('new', refersToChosenParentSql(reference, 'new'));
    }
  }
  for (const reference of cascadingReferences) {
    const { child, rule } = reference;
    // The key was used again after the deletion, or the row was given to another parent before it.
    const isSameChild = rule.columns.map((name) => `${liveRowAlias}.${name} IS ${copyRowAlias}.${name}`).join(' AND ');
    // Rows of the kind `kept` are only counted, and stay as they are.
    child.addChanged(
      new Set(child.pair.columns),
      `NOT (${isSameChild}) AND ${refersToChosenParentSql(reference, 'missing')}`,
      'kept',
    );
    child.addReplaced(refersToChosenParentSql(reference, 'missing'), 'kept');
  }
  for (const reference of references.filter(({ rule }) => rule.onDelete.startsWith('SET'))) {
    const { child, rule } = reference;
    const columns = new Set(child.pair.columns.filter(({ sql }) => rule.columns.includes(sql)));
    // A child whose reference was reset by ON DELETE SET … is `unlinked`: only its foreign-key columns are copied back.
    const wasResetSql = [...columns].map(({ sql, defaultSql }) => {
      return `${liveRowAlias}.${sql} IS ${rule.onDelete === 'SET NULL' ? 'NULL' : `(${defaultSql})`}`;
    });
    child.addChanged(
      columns,
      [...wasResetSql, refersToChosenParentSql(reference, 'missing')].join(' AND '),
      'unlinked',
    );
  }
}

/**
 * Refuses a restore in which deleting new rows would also delete or change children that were not chosen.
 * @throws QuorateError INVALID_ARGUMENT if there are any
 */
export function requireNoUnchosenChildren(chosenByTable: ReadonlyMap<string, ChosenRows>): void {
  for (const reference of referencesIn(chosenByTable)) {
    const { child, parent, rule } = reference;
    if (changesChildren(rule.onDelete) && child.hasUnchosen(refersToChosenParentSql(reference, 'new'))) {
      const message = `rows of ${child.pair.name} refer to new rows of ${parent.pair.name}, and would change with them`;
      throw new QuorateError('INVALID_ARGUMENT', message, { hint: `Choose the table ${child.pair.name}, too.` });
    }
  }
}

function refersToChosenParentSql({ parent, rule }: Reference, kind: 'missing' | 'new'): string {
  const { pair } = parent;
  const [table, child, key] =
    kind === 'new' ? [pair.live, liveRowAlias, pair.liveKey] : [pair.copy, copyRowAlias, pair.copyKey];
  const names = referencedNames(pair, rule);
  if (kind === 'missing' && !names.every((name) => pair.copyColumns.has(foldCase(name)))) {
    // No row of the copy refers to a column that was added later.
    return 'false';
  }
  const match = rule.columns.map((name, i) => `${parentRowAlias}.${names[i]} = ${child}.${name}`).join(' AND ');
  return `EXISTS (SELECT 1 FROM ${table} AS ${parentRowAlias} WHERE ${match} AND ${parent.isChosenSql(kind, parentRowAlias, key)})`;
}

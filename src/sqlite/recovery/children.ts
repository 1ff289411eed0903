/**
 * Extends the rows that are copied back from a restored copy along foreign keys, so that the effects of ON DELETE actions are undone
 * together with the deletion of their parent.
 */
import { QuorateError } from '../../errors/interface.ts';
import { changesChildren } from '../schema/table-shape.ts';
import type { ChosenRows } from './chosen-rows.ts';
import { type ChildRule, copyRow, liveRow } from './table-pair.ts';

/** A foreign key between two compared tables. */
interface Reference {
  readonly child: ChosenRows;
  readonly parent: ChosenRows;
  readonly rule: ChildRule;
}

const parentRow = '_quorate_parent';

function referencesIn(all: ReadonlyMap<string, ChosenRows>): Reference[] {
  return [...all.values()].flatMap((child) =>
    child.pair.rules.flatMap((rule): Reference[] => {
      const parent = all.get(rule.parent);
      return parent === undefined || child.pair.isDropped ? [] : [{ child, parent, rule }];
    }),
  );
}

/**
 * Adds the rows that SQLite has deleted or changed together with a parent: children of missing rows, which come back with them, and
 * children of new rows, which are deleted with them.
 * @param all by folded name
 */
export function addChildren(all: ReadonlyMap<string, ChosenRows>): void {
  const references = referencesIn(all);
  const deleted = references.filter(({ rule }) => rule.action === 'CASCADE');
  for (let added = 1; added > 0; ) {
    added = 0;
    for (const reference of deleted) {
      added += reference.child.addSingle('missing', refersTo(reference, 'missing'));
      added += reference.child.addSingle('new', refersTo(reference, 'new'));
    }
  }
  for (const reference of deleted) {
    const { child, rule } = reference;
    // The key was used again after the deletion, or the row was given to another parent before it.
    const isSameChild = rule.columns.map((name) => `${liveRow}.${name} IS ${copyRow}.${name}`).join(' AND ');
    child.addChanged(new Set(child.pair.columns), `NOT (${isSameChild}) AND ${refersTo(reference, 'missing')}`, 'kept');
    child.addReplaced(refersTo(reference, 'missing'), 'kept');
  }
  for (const reference of references.filter(({ rule }) => rule.action.startsWith('SET'))) {
    const { child, rule } = reference;
    const columns = new Set(child.pair.columns.filter(({ sql }) => rule.columns.includes(sql)));
    const isCut = [...columns].map(({ sql, initial }) => {
      return `${liveRow}.${sql} IS ${rule.action === 'SET NULL' ? 'NULL' : `(${initial})`}`;
    });
    child.addChanged(columns, [...isCut, refersTo(reference, 'missing')].join(' AND '), 'unlinked');
  }
}

/**
 * Refuses a restore in which deleting new rows would also delete or change children that were not chosen.
 * @throws QuorateError INVALID_ARGUMENT if there are any
 */
export function requireNoOldChildren(all: ReadonlyMap<string, ChosenRows>): void {
  for (const reference of referencesIn(all)) {
    const { child, parent, rule } = reference;
    if (changesChildren(rule.action) && child.hasUnchosen(refersTo(reference, 'new'))) {
      const message = `rows of ${child.pair.name} refer to new rows of ${parent.pair.name}, and would change with them`;
      throw new QuorateError('INVALID_ARGUMENT', message, { hint: `Choose the table ${child.pair.name}, too.` });
    }
  }
}

function refersTo({ parent, rule }: Reference, kind: 'missing' | 'new'): string {
  const { pair } = parent;
  const [table, child, key] = kind === 'new' ? [pair.live, liveRow, pair.liveKey] : [pair.copy, copyRow, pair.copyKey];
  const names = rule.parentColumns.length === 0 ? pair.primaryKey : rule.parentColumns;
  const match = rule.columns.map((name, i) => `${parentRow}.${names[i]} = ${child}.${name}`).join(' AND ');
  return `EXISTS (SELECT 1 FROM ${table} AS ${parentRow} WHERE ${match} AND ${parent.has(kind, parentRow, key)})`;
}

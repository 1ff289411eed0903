/**
 * Finds the tables of a schema whose changes AFTER triggers cannot record correctly for the log, by following its foreign-key actions and
 * triggers. For these tables the *net effect* of each statement is logged instead: the difference between the rows before and after it.
 */

import { foldCase } from '../../sql-text/interface.ts';
import type { ForeignKeyShape, TableShape } from './table-shape.ts';
import type { TriggerTraits } from './trigger-traits.ts';

/** A trigger, and the table or view that it belongs to. */
export interface TableTrigger extends TriggerTraits {
  readonly table: string;
}

/** A change of a row of one table or view may change rows of another one. Names are in lower case. */
interface Effect {
  readonly from: string;
  readonly to: string;
  /** Whether the effect happens before the AFTER triggers of the row fire. */
  readonly precedesAfterTriggers: boolean;
}

/**
 * Names of the tables for which an AFTER trigger may not see what SQLite stores, or in a different order:
 *
 * - Before such a trigger fires, foreign-key actions and BEFORE triggers can change the same table again.
 * - While SQLite searches for children of a parent row, it converts the parent's values to the type of the child's column.
 *
 * Their changes are captured as the net effect of each statement (`NetEffectCapture`).
 */
export function findNetEffectTables(
  tables: ReadonlyMap<string, TableShape>,
  triggers: readonly TableTrigger[],
): Set<string> {
  const all = [...tables.values()];
  const children = all.filter(({ foreignKeys }) => foreignKeys.length > 0);
  const effects = Map.groupBy([...actionEffects(children), ...triggerEffects(triggers)], ({ from }) => from);
  const converted = convertedParents(all, children);
  const needsNetEffect = ({ foldedName }: TableShape) =>
    converted.has(foldedName) || affectsItself(effects, foldedName);
  return new Set(all.filter(needsNetEffect).map(({ name }) => name));
}

function actionEffects(children: readonly TableShape[]): Effect[] {
  return children.flatMap(({ foldedName, foreignKeys }) =>
    foreignKeys
      .filter((key) => key.hasChildChangingAction)
      .map((key) => ({ from: foldCase(key.parent), to: foldedName, precedesAfterTriggers: true })),
  );
}

function triggerEffects(triggers: readonly TableTrigger[]): Effect[] {
  return triggers.flatMap(({ table, writtenTables, time }) =>
    [...writtenTables].map((to) => ({ from: foldCase(table), to, precedesAfterTriggers: time === 'before' })),
  );
}

/** Whether an early effect of a table can lead to a change of the same table. */
function affectsItself(effects: ReadonlyMap<string, readonly Effect[]>, table: string): boolean {
  const directEffects = effects.get(table);
  if (directEffects === undefined) {
    return false;
  }
  const reachedTables = new Set(
    directEffects.flatMap(({ to, precedesAfterTriggers }) => (precedesAfterTriggers ? [to] : [])),
  );
  for (const name of reachedTables) {
    for (const { to } of name === table ? [] : (effects.get(name) ?? [])) {
      reachedTables.add(to);
    }
  }
  return reachedTables.has(table);
}

/** Names, in lower case, of the parents whose values SQLite converts. */
function convertedParents(tables: readonly TableShape[], children: readonly TableShape[]): Set<string> {
  const byName = new Map(children.length === 0 ? [] : tables.map((table) => [table.foldedName, table]));
  const keys = children.flatMap((child) => child.foreignKeys.map((key) => ({ child, key })));
  const converting = keys.filter(({ child, key }) => {
    const parent = byName.get(foldCase(key.parent));
    return parent !== undefined && convertsParentKey(child, key, parent);
  });
  return new Set(converting.map(({ key }) => foldCase(key.parent)));
}

/** Whether SQLite converts values of a parent while it searches for its children. */
export function convertsParentKey(
  child: TableShape,
  { columns, parentColumns }: ForeignKeyShape,
  parent: TableShape,
): boolean {
  const names = parentColumns.length > 0 ? parentColumns : parent.primaryKey;
  return columns.some((column, i) => {
    const affinity = affinityIn(child, column);
    return affinity !== 'BLOB' && affinity !== affinityIn(parent, names[i] ?? '');
  });
}

function affinityIn({ keyColumns, valueColumns }: TableShape, column: string): string | undefined {
  const name = foldCase(column);
  return [...keyColumns, ...valueColumns].find((candidate) => foldCase(candidate.name) === name)?.affinity;
}

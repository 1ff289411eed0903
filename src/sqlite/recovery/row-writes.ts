/**
 * Plans the SQL that copies chosen rows from a restored copy back into the live database, in an order that satisfies unique constraints and
 * foreign keys.
 */

import { foldCase, quoteIdentifier } from '../../sql-text/interface.ts';
import { triggerTraits } from '../tables/trigger-traits.ts';
import { requireNoCascadedKeys } from './cascaded-keys.ts';
import { referencesIn, requireNoUnchosenChildren } from './children.ts';
import type { ChosenRows } from './chosen-rows.ts';
import { cascadedColumns, requireNoMovedGeneratedValues } from './moved-references.ts';
import type { RowComparison } from './row-comparison.ts';
import { type RowWrite, TableWrites } from './table-writes.ts';
import { requireNoUniqueConflicts } from './unique-conflicts.ts';

/** The statements that disable triggers before each transaction of a restore, and enable them again after it. */
export interface TriggerPause {
  readonly before: string[];
  readonly after: string[];
}

/**
 * Triggers must not run for restored rows: what they did is in the copy, too. Only those that keep an index, such as a full-text
 * table, are needed.
 */
export function triggerPause({ tables, chosenByTable }: RowComparison): TriggerPause {
  const { live } = tables.schema;
  if (live.some(({ name }) => name === 'quorate_members')) {
    // Only a database with several primaries has that table, and a pragma that switches triggers off.
    return { before: ['PRAGMA quorate_triggers = OFF'], after: [] };
  }
  const virtualTables = new Set(
    live.flatMap(({ name, sql }) => (/^CREATE VIRTUAL/.test(sql ?? '') ? [foldCase(name)] : [])),
  );
  const written = writtenTables(chosenByTable);
  const paused = live.filter(({ type, tbl_name: table, sql }) => {
    if (type !== 'trigger' || sql === null || !written.has(foldCase(table))) {
      return false;
    }
    const { writtenTables: targets } = triggerTraits(sql);
    return targets.size === 0 || [...targets].some((target) => !virtualTables.has(target));
  });
  return {
    before: paused.map(({ name }) => `DROP TRIGGER ${quoteIdentifier(name)}`),
    after: paused.map(({ sql }) => sql as string),
  };
}

/** Tables with chosen rows, and those that foreign keys may change with them. */
function writtenTables(chosen: RowComparison['chosenByTable']): ReadonlySet<string> {
  const written = new Set([...chosen].flatMap(([name, rows]) => (rows.restorableGroups().length > 0 ? [name] : [])));
  for (const parent of written) {
    for (const [name, { pair }] of chosen) {
      if (pair.foreignKeys.some((rule) => rule.parent === parent)) {
        written.add(name);
      }
    }
  }
  return written;
}

/**
 * Statements that make the chosen rows as they are in the copy. Foreign keys must be deferred. They only update, insert and delete the
 * chosen rows, so foreign keys delete no others.
 * @throws QuorateError INVALID_ARGUMENT if a deletion would change older rows, or an ON UPDATE action cannot be followed;
 *   CONSTRAINT_VIOLATION if another row has a unique value
 */
export function* rowWrites(comparison: RowComparison): Generator<RowWrite> {
  const { tables, recreatedTables } = comparison;
  const orderedTables = checkedTables(comparison);
  const recreateStatements = (type: string) =>
    tables.schema.copy.flatMap(({ sql, ...row }) =>
      row.type === type && sql !== null && recreatedTables.has(foldCase(row.tbl_name))
        ? [{ sql, unfinished: false }]
        : [],
    );
  yield* [...recreateStatements('table'), ...recreateStatements('index')];
  // Rows may refer to a key that only `rename` brings back.
  let unfinished = orderedTables.some(({ restoresKeys }) => restoresKeys);
  // The phases: check foreign-key columns, free unique values, insert missing rows, update changed ones, and restore their keys.
  for (const phase of ['check', 'free', 'insert', 'update', 'rename'] as const) {
    // A child whose key refers to its parent must get its own key back before it can follow the parent.
    for (const table of phase === 'rename' ? orderedTables.toReversed() : orderedTables) {
      for (const write of table[phase]()) {
        // These phases may leave temporary values, so from then on the transaction must not end with a statement of this loop.
        unfinished ||= phase === 'check' || phase === 'free';
        yield { ...write, unfinished };
      }
    }
  }
  for (const table of orderedTables.reverse()) {
    for (const write of table.delete()) {
      yield { ...write, unfinished: false };
    }
  }
  yield* recreateStatements('trigger');
}

/** The tables to write, with parents first. @throws QuorateError as `rowWrites` does */
function checkedTables({ tables, chosenByTable, recreatedTables }: RowComparison): TableWrites[] {
  requireNoUnchosenChildren(chosenByTable);
  const rules = [...chosenByTable.values()].flatMap(({ pair }) => pair.foreignKeys);
  const written = parentsFirst(chosenByTable).filter(
    ({ pair }) => !pair.isDropped || recreatedTables.has(foldCase(pair.name)),
  );
  for (const rows of written) {
    requireNoUniqueConflicts(tables.db, rows);
  }
  const orderedTables = written.map((rows) => {
    const childRules = rules.filter(({ parent }) => parent === foldCase(rows.pair.name));
    return new TableWrites(tables.db, rows, {
      referenced: new Set(childRules.flatMap(({ parentColumns }) => parentColumns.map(foldCase))),
      cascaded: cascadedColumns(tables.db, chosenByTable, rows),
    });
  });
  for (const reference of referencesIn(chosenByTable)) {
    const freedColumns = orderedTables[written.indexOf(reference.parent)]?.collidingColumns ?? [];
    requireNoCascadedKeys(tables.db, reference, freedColumns);
    requireNoMovedGeneratedValues(tables.db, reference, freedColumns);
  }
  return orderedTables;
}

/** Parents before their children, as far as possible, because a large restore needs several transactions. */
function parentsFirst(chosen: RowComparison['chosenByTable']): ChosenRows[] {
  const orderedTables = new Set<ChosenRows>();
  const visited = new Set<string>();
  const visit = (name: string) => {
    const rows = chosen.get(name);
    if (rows !== undefined && !visited.has(name)) {
      visited.add(name);
      for (const { parent } of rows.pair.foreignKeys) {
        visit(parent);
      }
      orderedTables.add(rows);
    }
  };
  for (const name of chosen.keys()) {
    visit(name);
  }
  return [...orderedTables];
}

/** Finds what statements have written, by comparing what their node showed before and after each of them. */
import { isDeepStrictEqual } from 'node:util';
import type { Content, Row, RowName } from './content.ts';
import type { NodeName } from './history.ts';
import type { ClientStatement } from './statements.ts';
import { findTable, type Schema, valueColumns } from './tables.ts';

/** What a statement has done to one row. */
export interface RowEffect {
  /** An insert has a row before it if it replaces one that the same transaction has deleted. A move changes the key. */
  readonly kind: 'insert' | 'update' | 'move' | 'delete';
  readonly before: Row | undefined;
  readonly after: Row | undefined;
  /** The ids of the columns outside the key that it has changed. */
  readonly columns: readonly string[];
  /** Whether its statement has replaced the row with an equal one. That may count as a write, but need not. */
  readonly isIdle: boolean;
}

/** An effect of an acknowledged transaction. */
export interface Write extends RowEffect {
  readonly node: NodeName;
  /** The number of its transaction among those of all nodes, in the order of real time. */
  readonly time: number;
  /** The version of the hub from which its node had the row. */
  readonly seen: number;
  /** The oldest version from which its node had any row, which matters for constraints. */
  readonly seenOfAll: number;
  /** Whether its node showed the hub's row instead of its own pending write, as it does after a migration or a violated constraint. */
  readonly isBlind: boolean;
}

/** The row that an effect leaves, or the one that it deletes. */
export function rowOf({ before, after }: Pick<RowEffect, 'before' | 'after'>): Row {
  return (after ?? before) as Row;
}

/** One name, or two for a move. */
export function namesOf({ before, after }: RowEffect): RowName[] {
  return [...new Set([before, after].flatMap((row) => row?.name ?? []))];
}

/** @param contents before the first statement, and after each one */
export function effectsOf(
  schema: Schema,
  statements: readonly ClientStatement[],
  contents: readonly Content[],
): RowEffect[] {
  const effects: RowEffect[] = [];
  for (const [i, statement] of statements.entries()) {
    for (const change of changesOf(statement, new Map(contents[i]), new Map(contents[i + 1]))) {
      const { kind, after } = change;
      const last = effects.findLast((effect) => namesOf(effect).includes(rowOf(change).name));
      const before = kind === 'insert' && last?.kind === 'delete' ? last.before : change.before;
      const ids = after === undefined ? [] : valueColumns(findTable(schema, after.table)).map(({ id }) => id);
      const columns = ids.filter((id) => before === undefined || before.values[id] !== after?.values[id]);
      if (kind !== 'update' || columns.length > 0) {
        effects.push({ ...change, before, columns });
      }
    }
  }
  return effects;
}

/** Each row that remains counts as updated. */
function* changesOf(
  { moves = '', replaces = '' }: ClientStatement,
  before: Map<RowName, Row>,
  after: Map<RowName, Row>,
): Generator<Omit<RowEffect, 'columns'>> {
  const isEqual = isDeepStrictEqual(before.get(replaces), after.get(replaces));
  const isIdle = ({ name }: Row): boolean => name === replaces && isEqual;
  const moved = after.get(moves) ?? after.values().find(({ name }) => !before.has(name));
  if (before.has(moves) && moved !== undefined) {
    yield { kind: 'move', before: before.get(moves), after: moved, isIdle: false };
    before.delete(moves);
    after.delete(moved.name);
  }
  for (const row of before.values().filter(({ name }) => !after.has(name) || name === replaces)) {
    yield { kind: 'delete', before: row, after: undefined, isIdle: isIdle(row) };
    before.delete(row.name);
  }
  for (const row of after.values()) {
    const old = before.get(row.name);
    yield { kind: old === undefined ? 'insert' : 'update', before: old, after: row, isIdle: isIdle(row) };
  }
}

export function describeWrite(write: Write): string {
  const { kind, node, time, columns, after } = write;
  const values = columns.map((column) => ` ${column}=${after?.values[column]}`).join('');
  return `${kind} of ${namesOf(write).join(' to ')}${values} by ${node} at t${time}`;
}

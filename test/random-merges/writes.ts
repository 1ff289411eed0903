/** Finds what statements have written, by comparing what their node showed before and after each of them. */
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
}

/** An effect of an acknowledged transaction. */
export interface Write extends RowEffect {
  readonly node: NodeName;
  /** The number of its transaction among those of all nodes, in the order of real time. */
  readonly time: number;
  /** The version of the hub from which its node had the row. */
  readonly seen: number;
}

/** The row that an effect leaves, or the one that it deletes. */
export function rowOf({ before, after }: RowEffect): Row {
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
  const add = (kind: RowEffect['kind'], before: Row | undefined, after: Row | undefined): void => {
    const ids = after === undefined ? [] : valueColumns(findTable(schema, after.table)).map(({ id }) => id);
    const columns = ids.filter((id) => before === undefined || before.values[id] !== after?.values[id]);
    if (kind !== 'update' || columns.length > 0) {
      effects.push({ kind, before, after, columns });
    }
  };
  const deletedBefore = (name: RowName): Row | undefined => {
    const last = effects.findLast((effect) => namesOf(effect).includes(name));
    return last?.kind === 'delete' ? last.before : undefined;
  };
  for (const [i, { moves: [from = '', to = ''] = [], replaces }] of statements.entries()) {
    const before = new Map(contents[i]);
    const after = new Map(contents[i + 1]);
    if (before.has(from) && after.has(to) && (from === to || !after.has(from))) {
      add('move', before.get(from), after.get(to));
      before.delete(from);
      after.delete(to);
    }
    for (const row of before.values().filter(({ name }) => !after.has(name) || name === replaces)) {
      add('delete', row, undefined);
      before.delete(row.name);
    }
    for (const row of after.values()) {
      const old = before.get(row.name);
      add(old === undefined ? 'insert' : 'update', old ?? deletedBefore(row.name), row);
    }
  }
  return effects;
}

export function describeWrite(write: Write): string {
  const { kind, node, time, columns, after } = write;
  const values = columns.map((column) => ` ${column}=${after?.values[column]}`).join('');
  return `${kind} of ${namesOf(write).join(' to ')}${values} by ${node} at t${time}`;
}

/**
 * The oracle of the merge simulations. This file checks for one merged transaction that no write was lost without an entry in the conflict
 * log, and that the right write has won.
 */
import assert from 'node:assert/strict';
import { inspect } from 'node:util';
import type { StoredValue } from '../../encoding/byte-reader.ts';
import { changeFlags, rowItems } from '../../encoding/operation-format.ts';
import { decodeValues, isSameStoredValue, readableValues } from '../../encoding/row-image.ts';
import { type ChangeTime, isLater } from '../../operations/merge-positions.ts';
import {
  keyBytesOfRowId,
  keysOfChange,
  type RowChange,
  rowChanges,
  rowId,
  type SourceRecord,
  tableOfRowId,
} from '../../operations/row-changes.ts';
import { isSameRow, type StoredRow } from '../../tables/stored-rows.ts';
import type { TableShape } from '../../tables/table-shape.ts';
import { notesIn } from '../merge-notes.ts';
import { readRules } from '../row-resolver.ts';
import type { MergeNode } from './merge-node.ts';

/** What a transaction expected of a row and made of it. */
interface RowEffect {
  /** Values that the member saw before its first change of each column. */
  readonly seen: Map<number, StoredValue>;
  readonly written: Map<number, StoredValue>;
  /** All values that the transaction has written, also for a moment, with their columns. */
  readonly allWrites: (readonly [column: number, value: StoredValue])[];
  /** The columns whose values the row has only brought along from another key. Writes of others to them move with the row. */
  readonly carried: Set<number>;
  isDeleted: boolean;
  isInserted?: boolean;
  /** Its first change is an insert, so the member had no row with this key. */
  isNew?: boolean;
  /** The row that got this key. */
  movedFrom?: string;
  /** It got another key, and kept the values that others have written. */
  isMoved?: boolean;
}

function rowEffectsOf(record: SourceRecord): Map<string, RowEffect> {
  const rows = new Map<string, RowEffect>();
  const effectOn = (table: string, key: readonly StoredValue[]) => {
    const id = rowId(table, key);
    const effect: RowEffect = rows.get(id) ?? {
      seen: new Map(),
      written: new Map(),
      allWrites: [],
      carried: new Set(),
      isDeleted: false,
    };
    rows.set(id, effect);
    return effect;
  };
  for (const { table, change } of rowChanges(record.operations)) {
    const isMoved = (change.flags & changeFlags.keyChanged) !== 0;
    const old = effectOn(table.name, change.key);
    const target = isMoved ? effectOn(table.name, change.newKey) : old;
    old.isDeleted = isMoved || change.kind === rowItems.delete;
    old.isNew ??= change.kind === rowItems.insert;
    recordValues(old, target, change);
    if (isMoved) {
      target.movedFrom = rowId(table.name, change.key);
      old.isMoved = true;
    }
    target.isDeleted = change.kind === rowItems.delete;
    target.isInserted ||= change.kind === rowItems.insert;
  }
  return rows;
}

function recordValues(old: RowEffect, target: RowEffect, { kind, changedColumns, before, after }: RowChange): void {
  const columnOf = (i: number) => (kind === rowItems.update ? (changedColumns[i] as number) : i);
  for (const [i, value] of kind === rowItems.insert ? [] : before.entries()) {
    for (const row of new Set([old, target])) {
      if (!row.seen.has(columnOf(i)) && !row.written.has(columnOf(i))) {
        row.seen.set(columnOf(i), value);
      }
    }
  }
  for (const [i, value] of kind === rowItems.delete ? [] : after.entries()) {
    if (kind === rowItems.insert || target !== old || !isSameStoredValue(before[i], value)) {
      target.written.set(columnOf(i), value);
      target.allWrites.push([columnOf(i), value]);
      target.carried.delete(columnOf(i));
    }
    if (target !== old && isSameStoredValue(before[i], value) && !old.written.has(columnOf(i))) {
      target.carried.add(columnOf(i));
    }
  }
}

/**
 * Merges a transaction, and checks that each write of it and each write that it has overwritten is visible or logged as lost, and
 * that the later one won.
 */
export function mergeAndCheck(hub: MergeNode, member: MergeNode, record: SourceRecord): void {
  const { db, catalogue } = hub.connection.mergeConnection;
  const tableNamed = (id: string) => catalogue.current.tables.get(tableOfRowId(id)) as TableShape;
  const read = (id: string) => hub.rowAt(id);
  const changed = rowEffectsOf(record);
  const before = new Map([...changed.keys()].map((id) => [id, read(id)]));
  const last = Number(db.prepare('SELECT max(id) AS id FROM quorate_conflicts').get()?.['id'] ?? 0);
  const tip = hub.lastTxId;
  // `seen` is the last position of the hub that the member had pulled; `received` has its time converted to the hub's clock.
  const { seen, ...received } = hub.toReceivedRecord(member, record);
  const time = isLater(received, hub.now) ? hub.now : received;
  const seenTxId = seen?.txId ?? Number.POSITIVE_INFINITY;
  // These rows were deleted meanwhile. What has their keys now are other rows, which a deletion does not concern.
  const replaced = new Set([...changed.keys()].filter((id) => before.get(id) && wasDeleted(hub, id, seenTxId)));
  const winners = [...changed].flatMap(([id, effect]) => {
    const row = before.get(id);
    if (row === undefined || effect.isDeleted || (replaced.has(id) && !survivesDeletion(hub, tableNamed(id), effect))) {
      return [];
    }
    const rules = rulesOf(hub, tableNamed(id));
    const combined = [...expectedSums(rules, effect, row), ...expectedExtremes(rules, effect, row)];
    const values = contestedColumns(effect, row).flatMap((column) => {
      const other = lastWrite(hub, id, column);
      const mine = effect.written.get(column) ?? null;
      const theirs = row.values[column] ?? null;
      const isLatest = other === undefined || isLater(time, other);
      const isEarliest = other !== undefined && isLater(other, time);
      const winner = { later: isLatest, earlier: isEarliest }[rules[column] ?? ''];
      const isSingle = effect.allWrites.filter((value) => value[0] === column).length === 1;
      return winner === undefined || (rules[column] !== 'later' && !isSingle)
        ? []
        : [{ id, column, value: winner ? mine : theirs }];
    });
    const extremes = [...effect.written.keys()].filter((column) => /^(min|max)$/.test(rules[column] ?? ''));
    for (const column of [...combined.map((each) => each.column), ...extremes]) {
      effect.seen.delete(column);
      effect.written.delete(column);
    }
    return [...values, ...combined.map((each) => ({ id, ...each }))];
  });
  hub.merge(member, record);
  if (hub.lastTxId === tip) {
    return;
  }
  const conflicts = db.prepare('SELECT "table", key, rule FROM quorate_conflicts WHERE id > ?').all(last);
  const logged = new Set(conflicts.map(({ table, key }) => `${table} ${key}`));
  const isLogged = (id: string): boolean => {
    const { keyColumns } = tableNamed(id);
    const key = readableValues(keyColumns, decodeValues(keyBytesOfRowId(id), keyColumns.length));
    const from = changed.get(id)?.movedFrom;
    return (
      logged.has(`${tableOfRowId(id)} ${JSON.stringify(key)}`) || (from !== undefined && from !== id && isLogged(from))
    );
  };
  for (const [id, effect] of changed) {
    // An insert that its own transaction undoes leaves another writer's row with that key as it is.
    const isUndone = effect.isNew && isSameRow(before.get(id), read(id));
    if (effect.isDeleted && (replaced.has(id) || isUndone)) {
      continue;
    }
    assert.ok(
      isLogged(id) || isEffectVisible(effect, read(id)),
      describe('a write of the member is lost', id, effect, before.get(id), read(id)),
    );
    assert.ok(
      isLogged(id) || hubHadSeenValues(effect, before.get(id)),
      describe('another write is lost', id, effect, before.get(id), read(id)),
    );
  }
  for (const { id, column, value } of winners) {
    const found = read(id)?.values[column];
    const isRefused = conflicts.some(({ rule }) => !decisionRules.test(String(rule)));
    const isWanted = isSameStoredValue(found, value) || (typeof value === 'number' && Number(found) === value);
    assert.ok(isRefused || isWanted, `the wrong write has won: ${inspect([id, column, value, found])}`);
  }
  for (const { table, change } of rowChanges(hub.log.at(-1)?.operations ?? new Uint8Array())) {
    const id = rowId(table.name, change.key);
    assert.ok(changed.has(id) || table.name === 'quorate_conflicts' || isLogged(id), `changed without a trace: ${id}`);
  }
}

const decisionRules = /^(later|earlier|together|min|max|priority .*|.*\.ts)$/;

/** Whether a write outlives a concurrent deletion, so that the rules of its columns merge it with the row that has its key now. */
function survivesDeletion({ connection }: MergeNode, table: TableShape, { isInserted = false }: RowEffect): boolean {
  return isInserted || readRules(connection.mergeConnection, table).updateWins;
}

/** The rule of each value column. */
function rulesOf({ connection }: MergeNode, table: TableShape): string[] {
  const rules: string[] = [];
  for (const { rule, columns } of readRules(connection.mergeConnection, table).groups) {
    for (const column of columns) {
      rules[column] = rule;
    }
  }
  return rules;
}

/** What counters must be: the value of the hub with the difference that the member has made. */
function expectedSums(
  rules: readonly string[],
  { seen, written, allWrites, isMoved }: RowEffect,
  { values }: StoredRow,
) {
  return [...written].flatMap(([column, after]) => {
    const found = values[column] ?? 0n;
    const before = seen.get(column) ?? 0n;
    const steps = allWrites.flatMap((value) => (value[0] === column ? [value[1]] : []));
    const isCounter = rules[column] === 'sum' && isMoved !== true && [found, before, ...steps].every(isNumber);
    return isCounter ? [{ column, value: Number(found) + Number(after) - Number(before) }] : [];
  });
}

/** What `min` and `max` must make of a contested number that the member has written once. */
function expectedExtremes(rules: readonly string[], effect: RowEffect, row: StoredRow) {
  return contestedColumns(effect, row).flatMap((column) => {
    const rule = rules[column];
    const values = [row.values[column], ...effect.allWrites.flatMap((each) => (each[0] === column ? [each[1]] : []))];
    const isExtreme = (rule === 'min' || rule === 'max') && values.length === 2 && values.every(isNumber);
    return isExtreme ? [{ column, value: Math[rule](...values.map(Number)) }] : [];
  });
}

function isNumber(value: StoredValue | undefined): boolean {
  return typeof value === 'bigint' || typeof value === 'number';
}

/** Columns that the member and another writer have changed to different values. */
function contestedColumns(effect: RowEffect, row: StoredRow): number[] {
  const { seen, written, isMoved } = effect;
  const isContested = (column: number) =>
    !isSameStoredValue(row.values[column], seen.get(column)) &&
    !hasWritten(effect, column, row.values[column]) &&
    !isSameStoredValue(seen.get(column), written.get(column));
  return isMoved === true ? [] : [...written.keys()].filter((column) => seen.has(column) && isContested(column));
}

function hasWritten({ allWrites }: RowEffect, column: number, value: StoredValue | undefined): boolean {
  return allWrites.some((each) => each[0] === column && isSameStoredValue(each[1], value));
}

/** Whether the hub has deleted a row after a transaction. */
function wasDeleted({ log }: MergeNode, id: string, seenTxId: number): boolean {
  return log.some(({ txId, operations }) => txId > seenTxId && deletesRow(operations, id));
}

/** Whether a transaction deletes a row or changes its key. A row that it deletes and inserts again stays the same row. */
function deletesRow(operations: Uint8Array, id: string): boolean {
  let isDeleted = false;
  for (const { table, change } of rowChanges(operations)) {
    if (rowId(table.name, change.key) !== id) {
      continue;
    }
    if ((change.flags & changeFlags.keyChanged) !== 0) {
      return true;
    }
    if (change.kind !== rowItems.update) {
      isDeleted = change.kind === rowItems.delete;
    }
  }
  return isDeleted;
}

/** When a value was last written, by the clock of its writer. A member that writes the value which the hub has already counts, too. */
function lastWrite({ log, merged }: MergeNode, id: string, column: number): ChangeTime | undefined {
  const changesValue = (operations: Uint8Array) =>
    Array.from(rowChanges(operations), ({ table, change }) => {
      const isWritten = change.kind !== rowItems.update || change.changedColumns.includes(column);
      return isWritten && keysOfChange(change).some((key) => rowId(table.name, key) === id);
    }).includes(true);
  const repeatsValue = (operations: Uint8Array) =>
    [...notesIn(operations)].some(
      ({ row, content }) => row === id && content.kind === 'same' && content.columns.includes(column),
    );
  const record = log.findLast(({ operations }) => changesValue(operations) || repeatsValue(operations));
  return record && (merged.get(record)?.time ?? record);
}

function describe(
  what: string,
  id: string,
  { seen, written, isDeleted }: RowEffect,
  ...rows: (StoredRow | undefined)[]
): string {
  const [before, after] = rows.map((row) => row?.values);
  const details = { seen: [...seen], written: [...written], isDeleted, before, after };
  return `${what}: ${JSON.stringify(id)}\n${inspect(details, { depth: 4 })}`;
}

function isEffectVisible({ isDeleted, seen, written, carried }: RowEffect, row: StoredRow | undefined): boolean {
  const isKept = ([column, value]: readonly [number, StoredValue]) =>
    isSameStoredValue(row?.values[column], value) ||
    (row !== undefined && (carried.has(column) || isSameStoredValue(seen.get(column), value)));
  return isDeleted ? row === undefined : [...written].every(isKept);
}

/** Whether the hub had what the member saw of the values that it has changed. A missing row has nothing to lose. */
function hubHadSeenValues(effect: RowEffect, row: StoredRow | undefined): boolean {
  const { isDeleted, isMoved, seen, written } = effect;
  return (
    row === undefined ||
    isMoved === true ||
    [...seen].every(([column, value]) => {
      const found = row.values[column];
      const isWritten = isDeleted || (written.has(column) && !isSameStoredValue(written.get(column), value));
      return !isWritten || isSameStoredValue(found, value) || hasWritten(effect, column, found);
    })
  );
}

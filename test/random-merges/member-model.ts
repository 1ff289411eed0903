/** What the model knows about a member: what it shows, what it has seen of the hub, and which of its writes the hub lacks. */
import assert from 'node:assert/strict';
import type { Content, Row, RowName } from './content.ts';
import type { HubModel } from './hub-model.ts';
import { findTable, type Schema } from './tables.ts';
import { namesOf, type RowEffect, type Write } from './writes.ts';

export interface Transaction {
  readonly txId: number;
  readonly writes: readonly Write[];
}

/** It never changes, so a copy of the member is just an earlier state. */
export interface MemberState {
  readonly schema: Schema;
  readonly content: Content;
  /** The version of the hub whose rows it has taken last. */
  readonly taken: number;
  /** For rows that it has written, the version that it had taken before: it keeps its own content until the hub has merged that. */
  readonly held: ReadonlyMap<RowName, number>;
  readonly pending: readonly Transaction[];
  /** Rows that it has taken from the hub although it had pending writes of them. */
  readonly reverted: ReadonlySet<RowName>;
}

export function joinedMember({ schema, content, version }: HubModel): MemberState {
  return { schema, content, taken: version, held: new Map(), pending: [], reverted: new Set() };
}

/** What a member knew about the rows of an effect. */
export function knownBy(
  { taken, held, reverted }: MemberState,
  effect: RowEffect,
): Pick<Write, 'seen' | 'seenOfAll' | 'isBlind'> {
  const names = namesOf(effect);
  const seen = Math.min(...names.map((name) => held.get(name) ?? taken));
  return { seen, seenOfAll: Math.min(taken, ...held.values()), isBlind: names.some((name) => reverted.has(name)) };
}

export function afterTransaction(state: MemberState, transaction: Transaction, content: Content): MemberState {
  const written = transaction.writes.flatMap((write) => namesOf(write).map((name) => [name, write.seen] as const));
  return { ...state, content, held: new Map([...state.held, ...written]), pending: [...state.pending, transaction] };
}

export function afterTaking(state: MemberState, hub: HubModel, content: Content): MemberState {
  const pending = state.pending.flatMap(({ writes }) => writes.flatMap(namesOf));
  const outdated = [...content.keys(), ...hub.content.keys()].filter((name) => !isAlike(name, content, hub.content));
  const held = new Map([...pending, ...outdated].map((name) => [name, state.held.get(name) ?? state.taken]));
  const reverted = new Set(
    pending.filter((name) => state.reverted.has(name) || !isAlike(name, content, state.content)),
  );
  return { ...state, schema: hub.schema, content, taken: hub.version, held, reverted };
}

/**
 * After taking rows, a member without pending writes equals the hub. Otherwise each row is the hub's, or as the member had it. If a row was
 * deleted or has got another key, the member may not yet show the row that has the old or the new key now.
 */
export function checkTaken(state: MemberState, hub: HubModel, content: Content): void {
  if (state.pending.length === 0) {
    assert.deepEqual(content, hub.content, `a member differs from the hub: ${show(content)}, not ${show(hub.content)}`);
  }
  for (const name of new Set([...content.keys(), ...hub.content.keys()])) {
    const removes = ({ kind }: Write): boolean => kind === 'delete' || kind === 'move';
    const isRemoved = !content.has(name) && hub.writesSince(state.held.get(name) ?? state.taken, [name]).some(removes);
    const isWritten = isRemoved || isAlike(name, content, hub.content) || isAlike(name, content, state.content);
    assert.ok(
      isWritten || yieldsToPendingRow(state, hub, content, name),
      `a member shows what nobody wrote: ${name} in ${show(content)}`,
    );
  }
}

/** Whether a row of the hub is hidden because the member has deleted it, and has given its unique value to another row. */
function yieldsToPendingRow({ pending }: MemberState, hub: HubModel, content: Content, name: RowName): boolean {
  const row = hub.content.get(name);
  if (row === undefined || content.has(name)) {
    return false;
  }
  const writes = pending.flatMap((transaction) => transaction.writes);
  const uniqueColumns = findTable(hub.schema, row.table).columns.filter(({ role }) => role === 'unique');
  const hasUniqueValue = (other: Row | undefined): boolean =>
    other?.table === row.table &&
    uniqueColumns.some(({ id }) => row.values[id] !== null && other.values[id] === row.values[id]);
  return (
    writes.some(({ kind, before }) => kind === 'delete' && before?.name === name) &&
    writes.some(({ after }) => after !== undefined && hasUniqueValue(content.get(after.name)))
  );
}

/** Whether both the hub and a pending write have set the key of a row to NULL. The member can then show both results until the merge. */
export function mayShowTwice({ pending }: MemberState, hub: HubModel, name: RowName): boolean {
  const removesKey = ({ kind, after }: Write): boolean =>
    kind === 'move' && after?.name === name && after.rowid !== undefined;
  return hub.content.has(name) && pending.some(({ writes }) => writes.some(removesKey));
}

/** Whether a row is missing in both contents, or has the same values in the columns that both have. */
function isAlike(name: RowName, one: Content, other: Content): boolean {
  const values = one.get(name)?.values;
  const others = other.get(name)?.values;
  if (values === undefined || others === undefined) {
    return values === others;
  }
  return Object.entries(values).every(([column, value]) => !(column in others) || others[column] === value);
}

export function show(content: Content): string {
  const rows = Array.from(content.values(), ({ table, values }) => `${table}(${Object.values(values).map(String)})`);
  return rows.join(' ') || 'no rows';
}

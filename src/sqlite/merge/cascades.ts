/**
 * While a hub merges a member's transaction, its foreign-key actions (such as ON DELETE CASCADE) can change other rows than they did on the
 * member. This file finds these differences.
 *
 * Each node decides by itself whether it captures the net effect of a table, for example after a REPLACE. So the same action can be an
 * update on one side, and a deletion and an insert on the other.
 */
import { wholeRowChange } from '../apply/table-writer.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { encodeValues, readableValues } from '../encoding/row-image.ts';
import { changedValues, isRekeyed } from '../operations/row-changes.ts';
import { rowIdentityOf, type TableChange } from '../operations/row-identity.ts';
import { type Conflict, readableColumns, readableRowValues } from './conflict-log.ts';
import { updateBetween } from './net-changes.ts';

/**
 * Compares the effects of foreign-key actions on the hub with those in the member's transaction. An action can change children that the
 * member has never seen, and these changes must be logged as conflicts.
 */
export class CascadeTracker {
  readonly #memberChanges: () => Iterable<TableChange>;
  readonly #hasUnseenWrites: (change: TableChange) => boolean;
  /** The effects of all changes of the member; read when needed. */
  #memberEffects: ReadonlySet<string> | undefined;
  /** The updates of the member, by the identity that the row had before; read when needed. */
  #memberUpdates: ReadonlyMap<string, readonly TableChange[]> | undefined;
  /** The identities of the rows that the member inserts. */
  #memberInserts: ReadonlySet<string> | undefined;
  /** How often foreign-key actions on the hub have already made each of the member's updates. */
  readonly #appliedUpdates = new Map<string, number>();
  /** The identities of the rows that foreign-key actions on the hub have deleted, or have moved to a key that the member inserts. */
  readonly #removedRows = new Set<string>();

  /** @param hasUnseenWrites whether others have written what a change affects, and the member had not seen that */
  constructor(memberChanges: () => Iterable<TableChange>, hasUnseenWrites: (change: TableChange) => boolean) {
    this.#hasUnseenWrites = hasUnseenWrites;
    this.#memberChanges = memberChanges;
  }

  /** Joins each deletion and insert among the effects of one write to an update, if the member has logged one between these two keys. */
  recoverUpdates(effects: readonly TableChange[]): readonly TableChange[] {
    const isInsert = ({ change }: TableChange) => change.kind === rowItems.insert;
    const inserts = new Map(effects.filter(isInsert).map((insert) => [identityBefore(insert), insert]));
    const others = effects.filter((effect) => !isInsert(effect));
    const joined = others.map((effect) => {
      const mayJoin = inserts.size > 0 && effect.change.kind === rowItems.delete;
      for (const update of mayJoin ? this.#memberUpdatesOf(effect) : []) {
        const insert = inserts.get(identityAfter(update));
        if (insert !== undefined) {
          inserts.delete(identityAfter(update));
          return { table: effect.table, change: updateBetween(effect.change, insert.change) };
        }
      }
      return effect;
    });
    return [...joined, ...inserts.values()];
  }

  #memberUpdatesOf(row: TableChange): readonly TableChange[] {
    this.#memberUpdates ??= Map.groupBy(
      [...this.#memberChanges()].filter(({ change }) => change.kind === rowItems.update),
      identityBefore,
    );
    return this.#memberUpdates.get(identityBefore(row)) ?? [];
  }

  #hasMemberMade(change: TableChange): boolean {
    this.#memberEffects ??= new Set(Array.from(this.#memberChanges(), effectOf));
    return this.#memberEffects.has(effectOf(change));
  }

  #hasMemberInserted(row: string): boolean {
    this.#memberInserts ??= new Set(
      [...this.#memberChanges()].filter(({ change }) => change.kind === rowItems.insert).map(identityBefore),
    );
    return this.#memberInserts.has(row);
  }

  /** Whether the member has logged this change of a key as a deletion and an insert. */
  #hasMemberMoved({ table, change }: TableChange): boolean {
    const { key, newKey, before, after } = change;
    return (
      isRekeyed(change) &&
      this.#hasMemberMade({ table, change: wholeRowChange(rowItems.delete, { key, values: before }) }) &&
      this.#hasMemberMade({ table, change: wholeRowChange(rowItems.insert, { key: newKey, values: after }) })
    );
  }

  /**
   * Call this for a row that an action has changed. Returns a conflict, unless the member has changed it in the same way. Equal values do not
   * prove that: others may have written them again, or have given the key to another row.
   */
  conflictOf(cascaded: TableChange): Conflict | undefined {
    const { table, change } = cascaded;
    if (change.kind === rowItems.delete || (isRekeyed(change) && this.#hasMemberInserted(identityAfter(cascaded)))) {
      this.#removedRows.add(identityBefore(cascaded));
    }
    if ((this.#hasMemberMade(cascaded) || this.#hasMemberMoved(cascaded)) && !this.#hasUnseenWrites(cascaded)) {
      if (change.kind === rowItems.update) {
        const effect = effectOf(cascaded);
        this.#appliedUpdates.set(effect, (this.#appliedUpdates.get(effect) ?? 0) + 1);
      }
      return undefined;
    }
    // The conflict log stores values as JSON objects by column name, which the `readable…` functions produce.
    const key = readableValues(table.keyColumns, change.key);
    const conflict = { table: table.name, key, rule: 'foreign key' };
    if (change.kind === rowItems.delete) {
      return { ...conflict, kept: null, lost: readableRowValues(table, { key: change.key, values: change.before }) };
    }
    if (change.kind === rowItems.insert) {
      return { ...conflict, kept: readableRowValues(table, { key: change.key, values: change.after }), lost: null };
    }
    const kept = readableColumns(table, change.changedColumns, change.after);
    const lost = readableColumns(table, change.changedColumns, change.before);
    return isRekeyed(change)
      ? {
          ...conflict,
          kept: { ...readableValues(table.keyColumns, change.newKey), ...kept },
          lost: { ...key, ...lost },
        }
      : { ...conflict, kept, lost };
  }

  /** Whether a foreign-key action of this transaction has removed the row that a change names. */
  hasRemovedRowOf(change: TableChange): boolean {
    return this.#removedRows.has(identityBefore(change));
  }

  /**
   * Whether a foreign-key action has already made this update, so that it must be skipped; each action counts once. The log has the update
   * of a child before that of its parent, so the update was set aside for a retry until the action had run.
   */
  consumeAppliedUpdate(change: TableChange): boolean {
    const effect = this.#appliedUpdates.size === 0 ? '' : effectOf(change);
    const count = this.#appliedUpdates.get(effect) ?? 0;
    if (count > 0) {
      this.#appliedUpdates.set(effect, count - 1);
    }
    return count > 0;
  }
}

/**
 * Whether a captured change is the written one itself, and no effect of an action. The net effect of a changed key is a deletion, and an
 * insert under the new key.
 */
export function isPartOf(written: TableChange, captured: TableChange): boolean {
  const row = captured.change.kind === rowItems.insert ? identityAfter(written) : identityBefore(written);
  return row === identityBefore(captured);
}

function identityBefore({ table, change }: TableChange): string {
  return rowIdentityOf(table, change.key);
}

function identityAfter({ table, change }: TableChange): string {
  return rowIdentityOf(table, isRekeyed(change) ? change.newKey : change.key);
}

/** What an update or a deletion does to a row, as text. */
function effectOf({ table, change }: TableChange): string {
  const { kind, key, newKey, before } = change;
  const changes = kind === rowItems.update ? changedValues(change) : [];
  const columns = changes.map(({ column }) => column);
  const values = kind === rowItems.update ? changes.flatMap((value) => [value.before, value.after]) : before;
  return `${rowIdentityOf(table, key)} ${kind} ${columns.join()} ${encodeValues([...newKey, ...values]).toString('latin1')}`;
}

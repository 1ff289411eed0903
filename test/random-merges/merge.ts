/** One merge as it looks from outside: the writes of a member, the hub before and after them, and the new conflicts. */
import type { LoggedConflict } from './conflicts.ts';
import { type Content, labelledName, type Row, type RowName } from './content.ts';
import type { MemberName } from './history.ts';
import type { Value } from './tables.ts';
import { namesOf, rowOf, type Write } from './writes.ts';

export interface ObservedMerge {
  readonly member: MemberName;
  /** Of one transaction or several, in their order. */
  readonly writes: readonly Write[];
  readonly before: Content;
  readonly after: Content;
  readonly conflicts: readonly LoggedConflict[];
}

/** What the writes of a member leave under one key. Its other writes there were replaced by these. */
export interface Outcome {
  readonly last: Write;
  readonly isGone: boolean;
  /** The last write of each column. */
  readonly columns: ReadonlyMap<string, Write>;
  /** The key that the row had before these writes; undefined if they have inserted it. */
  readonly origin: RowName | undefined;
}

/** Answers questions about a merge. A row whose key the member has changed may be found under any of its keys. */
export class Merge {
  readonly observed: ObservedMerge;
  readonly outcomes: Map<RowName, Outcome> = new Map();
  readonly #aliases = new Map<RowName, readonly RowName[]>();

  /** @param relabelled the results of `relabelled` of earlier merges that the member had not seen */
  constructor(observed: ObservedMerge, relabelled: readonly (readonly RowName[])[] = []) {
    this.observed = observed;
    for (const names of relabelled) {
      this.#join(names);
    }
    for (const write of observed.writes) {
      this.#follow(write);
    }
  }

  #follow(write: Write): void {
    const { kind, before, after } = write;
    const from = (before ?? (after as Row)).name;
    const known = this.outcomes.get(from);
    const origin = known === undefined ? from : known.origin;
    // A blind write replaces the earlier ones of its node without showing them.
    const earlier = write.isBlind ? [] : (known?.columns ?? []);
    const columns = new Map([...earlier, ...write.columns.map((column) => [column, write] as const)]);
    if (write.isIdle) {
      if (known !== undefined) {
        this.outcomes.set(from, { ...known, columns });
      }
      return;
    }
    this.outcomes.set(from, { last: write, isGone: true, columns, origin: undefined });
    if (after !== undefined) {
      this.outcomes.set(after.name, {
        last: write,
        isGone: false,
        columns,
        origin: kind === 'insert' ? undefined : origin,
      });
    }
    if (kind === 'move') {
      this.#addAliases(write);
    }
  }

  #addAliases(move: Write): void {
    const names = namesOf(move).flatMap((name) => this.aliases(name));
    // The hub may have another label for the row that loses its key.
    const unkeyed =
      move.after?.rowid === undefined ? [] : [...this.#rowsAt(names), ...this.#writesAt(names).map(rowOf)];
    this.#join([...names, ...unkeyed.map(({ table, values }) => labelledName(table, values))]);
  }

  #join(names: readonly RowName[]): void {
    const all = [...new Set(names.flatMap((name) => this.aliases(name)))];
    for (const name of all) {
      this.#aliases.set(name, all);
    }
  }

  /** For each row that the member has left without a key, and that has another label on the hub: its name on both. */
  relabelled(): RowName[][] {
    const { before, after } = this.observed;
    return [...this.outcomes].flatMap(([name, { last, isGone }]) => {
      const isRelabelled = !isGone && last.after?.rowid !== undefined && !after.has(name);
      const rows = isRelabelled
        ? this.rowsAfter(name).filter((row) => row.rowid !== undefined && !before.has(row.name))
        : [];
      return rows.map((row) => [name, row.name]);
    });
  }

  #rowsAt(names: readonly RowName[]): Row[] {
    return names.flatMap((name) => this.observed.before.get(name) ?? []);
  }

  /** All names that are connected with this one by changed keys, including itself. */
  aliases(name: RowName): readonly RowName[] {
    return this.#aliases.get(name) ?? [name];
  }

  rowsBefore(name: RowName): Row[] {
    return this.#rowsAt(this.aliases(name));
  }

  rowsAfter(name: RowName): Row[] {
    return this.aliases(name).flatMap((alias) => this.observed.after.get(alias) ?? []);
  }

  writesOf(name: RowName): Write[] {
    return this.#writesAt(this.aliases(name));
  }

  #writesAt(names: readonly RowName[]): Write[] {
    return this.observed.writes.filter((write) => namesOf(write).some((name) => names.includes(name)));
  }

  conflictsOf(name: RowName): LoggedConflict[] {
    const aliases = this.aliases(name);
    return this.observed.conflicts.filter(({ rows }) => rows.some((row) => aliases.includes(row)));
  }

  isLogged(name: RowName): boolean {
    return this.conflictsOf(name).length > 0;
  }

  isValueLogged(name: RowName, column: string, value: Value | undefined): boolean {
    return this.conflictsOf(name).some(({ lost }) => column in lost && lost[column] === value);
  }

  isValuePresent(name: RowName, column: string, value: Value | undefined): boolean {
    return this.rowsAfter(name).some(({ values }) => column in values && values[column] === value);
  }
}

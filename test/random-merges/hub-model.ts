/** What the model knows about the hub: whose writes its rows show, and what has reached it when. */
import type { Content, RowName } from './content.ts';
import type { Merge } from './merge.ts';
import type { Schema } from './tables.ts';
import { namesOf, rowOf, type Write } from './writes.ts';

/** The writes that a row of the hub shows. */
export interface Authors {
  /** Those that have inserted it, or have given it its key. */
  readonly row: readonly Write[];
  /** By the id of the column. There are several if nodes have written the same value without knowing of each other. */
  readonly columns: ReadonlyMap<string, readonly Write[]>;
}

/** Something that has happened on the hub, with the version of the hub that it has led to. */
export type HubEvent = { readonly version: number } & (
  | { readonly kind: 'write'; readonly write: Write }
  | { readonly kind: 'conflict'; readonly rows: readonly RowName[]; readonly rule: string }
  | { readonly kind: 'migration'; readonly table: string; readonly isRebuild: boolean }
);

const nobody: Authors = { row: [], columns: new Map() };

export class HubModel {
  /** All that it has had; the last is the current one. */
  readonly schemas: Schema[];
  readonly events: HubEvent[] = [];
  content: Content = new Map();
  /** Counts its transactions and merges. */
  version = 0;
  #authors = new Map<RowName, Authors>();

  constructor(schema: Schema) {
    this.schemas = [schema];
  }

  get schema(): Schema {
    return this.schemas.at(-1) as Schema;
  }

  authorsOf(name: RowName): Authors {
    return this.#authors.get(name) ?? nobody;
  }

  /** Notes a transaction of a client of the hub. */
  noteWrites(writes: readonly Write[], content: Content): void {
    this.#advance(writes, content);
    for (const write of writes.filter(({ isIdle }) => !isIdle)) {
      const { kind, before, after } = write;
      if (after !== undefined) {
        const old = before === undefined ? nobody : this.authorsOf(before.name);
        const columns = new Map([...old.columns, ...write.columns.map((column) => [column, [write]] as const)]);
        this.#authors.set(after.name, { row: kind === 'update' ? old.row : [write], columns });
      }
    }
  }

  noteMigration(table: string, { schema, isRebuild }: { schema: Schema; isRebuild: boolean }, content: Content): void {
    this.#advance([], content);
    this.schemas.push(schema);
    this.events.push({ kind: 'migration', table, isRebuild, version: this.version });
  }

  noteMerge(merge: Merge): void {
    const { writes, after, conflicts } = merge.observed;
    this.#authors = new Map(after.keys().map((name) => [name, this.#authorsAfter(merge, name)]));
    this.#advance(writes, after);
    for (const { rows, rule } of conflicts) {
      this.events.push({
        kind: 'conflict',
        rows: rows.flatMap((row) => merge.aliases(row)),
        rule,
        version: this.version,
      });
    }
  }

  #advance(writes: readonly Write[], content: Content): void {
    this.version += 1;
    this.content = content;
    this.events.push(...writes.map((write): HubEvent => ({ kind: 'write', write, version: this.version })));
  }

  /** A write that is in the conflict log is accounted for, so the model no longer follows it. */
  #authorsAfter(merge: Merge, name: RowName): Authors {
    const isLogged = merge.isLogged(name);
    const isMoved = merge.aliases(name).length > 1;
    const outcome = merge.outcomes.get(name);
    if (isMoved && (isLogged || outcome === undefined)) {
      return nobody;
    }
    const old = merge.observed.before.get(isMoved ? (outcome?.origin ?? '') : name);
    const known = old === undefined ? nobody : this.authorsOf(old.name);
    const own = outcome?.isGone === false ? outcome : undefined;
    const columns = new Map<string, Write[]>();
    for (const [column, value] of Object.entries(merge.observed.after.get(name)?.values ?? {})) {
      const kept = old?.values[column] === value ? (known.columns.get(column) ?? []) : [];
      const write = own?.columns.get(column);
      const added = write !== undefined && rowOf(write).values[column] === value ? [write] : [];
      const isUnclear = added.length > 0 && old?.values[column] === value && merge.isValueLogged(name, column, value);
      columns.set(column, isUnclear ? [] : [...kept, ...added]);
    }
    const creates = ({ kind, after, isIdle }: Write): boolean => kind !== 'update' && after?.name === name && !isIdle;
    const created = own && merge.writesOf(name).findLast(creates);
    return { row: isLogged ? [] : [...known.row, ...(created ? [created] : [])], columns };
  }

  /** These names, and those that their rows have had or got since a version. */
  namesSince(version: number, names: readonly RowName[]): readonly RowName[] {
    const all = [...new Set([...names, ...this.writesSince(version, names).flatMap(namesOf)])];
    return all.length === new Set(names).size ? all : this.namesSince(version, all);
  }

  /** The writes of some rows that have reached the hub after one of its versions. */
  writesSince(version: number, names: readonly RowName[]): Write[] {
    return this.events.flatMap((event) => {
      const isFound = event.kind === 'write' && namesOf(event.write).some((name) => names.includes(name));
      return isFound && event.version > version ? [event.write] : [];
    });
  }
}

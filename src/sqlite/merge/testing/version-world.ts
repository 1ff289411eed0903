/**
 * A hub and two members whose clients write few values again and again, and a model of what must become of each write. The model knows who
 * wrote what after having seen what. It shares no code with merging, and compares no values to find conflicts.
 */
import assert from 'node:assert/strict';
import path from 'node:path';
import { RandomSource } from '../../../../test/random-source.ts';
import { hasLocalChanges } from '../../operations/row-changes.ts';
import { conflictsTableSql, membersTableSql } from '../conflict-log.ts';
import { resolversTableSql } from '../row-resolver.ts';
import { MergeNode } from './merge-node.ts';

type Value = string | null;

/** One write of one value. */
interface Version {
  /** Number of the node that wrote it: 0 for the hub, 1 or 2 for a member. */
  readonly writerSlot: number;
  readonly atMs: number;
  readonly value: Value;
  /** What its writer has replaced. */
  readonly replaced: Version | undefined;
}

/** A column from its creation to its end, whatever its name is. */
interface Column {
  readonly number: number;
}

/** A table from its creation to its end. */
interface Table {
  readonly number: number;
}

/** A row from its insertion to its deletion. Two that were inserted with the same key become one. */
interface RowLifetime {
  joined?: RowLifetime;
}

interface Row {
  readonly lifetime: RowLifetime;
  readonly cells: ReadonlyMap<Column, Version>;
  /** Number of other inserts that the hub has merged into it. */
  readonly joinCount: number;
  readonly insertedAtMs: number;
}

interface Schema {
  readonly table: Table;
  readonly name: string;
  /** By their names. */
  readonly columns: ReadonlyMap<string, Column>;
}

type Write = {
  readonly table: Table;
  readonly id: number;
  readonly row: Row;
  /** Those that its writer knew. */
  readonly columns: readonly Column[];
} & (
  | { readonly kind: 'insert' }
  | {
      readonly kind: 'delete';
      readonly atMs: number;
      /** The hub's row with this key when its writer last took the hub's rows. */
      readonly received: Row | undefined;
    }
  | { readonly kind: 'update'; readonly column: Column; readonly version: Version }
);

/** What clients of a node see. */
interface View {
  schema: Schema;
  rows: ReadonlyMap<number, Row>;
  /** The hub's rows when a member last took them, including those that its pending rows hide. */
  received?: ReadonlyMap<number, Row>;
}

interface Member extends View {
  readonly node: MergeNode;
  /** Writes that the hub has not merged, by transaction. */
  readonly pending: Map<number, Write>;
}

const names = ['a', 'b', 'c'];
const tableNames = ['t', 'u'];
const values: readonly Value[] = ['open', 'closed', null];
const ids = [1, 2];
const dayMs = 86_400_000;
const stepsPerRun = 25;

function joinedLifetimeOf(lifetime: RowLifetime): RowLifetime {
  return lifetime.joined === undefined ? lifetime : joinedLifetimeOf(lifetime.joined);
}

export class VersionWorld implements Disposable {
  readonly #random: RandomSource;
  readonly #hub: MergeNode;
  readonly #members: Member[] = [];
  readonly #hubView: View;
  /** The columns in which the earlier write wins, by name: a rule follows a renamed column. */
  #earlierWinsColumns: ReadonlySet<string>;
  #nowMs = 1_800_000_000_000;
  #lastNumber = 0;
  /** Versions that the hub has had. */
  readonly #versionsOnHub = new WeakSet<Version>();
  /** Versions of an insert that has lost against a row with the same values. */
  readonly #matchedVersions = new WeakSet<Version>();
  /** Writes that were lost. */
  #lostWriteCount = 0;
  readonly trace: unknown[][] = [];

  constructor(seed: number, directory: string) {
    this.#random = new RandomSource(seed);
    const schema = this.#newSchema('t', this.#random.pick([['a'], ['a', 'b'], names]));
    this.#hubView = { schema, rows: new Map() };
    this.#earlierWinsColumns = new Set(this.#random.chance(0.3) ? [this.#random.pick([...schema.columns.keys()])] : []);
    this.#hub = new MergeNode(path.join(directory, 'hub'), 0, () => this.#nowMs);
    this.#run(this.#hub, membersTableSql, conflictsTableSql, resolversTableSql, createSql(schema));
    for (const name of this.#earlierWinsColumns) {
      this.#run(this.#hub, `INSERT INTO quorate_resolvers VALUES ('t', '${name}', 'earlier')`);
    }
    for (const slot of [1, 2]) {
      const errorMs = this.#random.pick([0, 0, 5000, -5000, dayMs, -dayMs]);
      const node = MergeNode.join(this.#hub, path.join(directory, `${slot}`), slot, () => this.#nowMs + errorMs);
      const id = Buffer.from(node.databaseId).toString('hex');
      this.#run(this.#hub, `INSERT INTO quorate_members VALUES (${slot}, 'member ${slot}', x'${id}', '', NULL)`);
      this.#members.push({ node, schema, rows: new Map(), pending: new Map() });
    }
  }

  run(): void {
    for (let step = 0; step < stepsPerRun; step++) {
      this.#nowMs += this.#random.int(100, 5000);
      const member = this.#random.pick(this.#members);
      const dice = this.#random.next();
      if (dice < 0.6) {
        this.#write(this.#random.pick([this.#hub, member.node, member.node]));
      } else if (dice < 0.75) {
        this.#push(member, this.#random.int(1, 4));
      } else if (dice < 0.9) {
        this.#pull(member);
      } else {
        this.#changeSchema();
      }
    }
    for (const member of [...this.#members, ...this.#members]) {
      this.#nowMs += 1000;
      this.#push(member);
      this.#pull(member);
    }
  }

  #newSchema(name: string, columns: readonly string[]): Schema {
    const next = () => ({ number: ++this.#lastNumber });
    return { table: next(), name, columns: new Map(columns.map((column) => [column, next()])) };
  }

  #run(node: MergeNode, ...statements: readonly string[]): void {
    this.trace.push([this.#nowMs % dayMs, 'node', node.slot, node.lastTxId + 1, ...statements]);
    node.transact(() => {
      node.connection.beginClient();
      for (const sql of statements) {
        node.connection.run({ sql });
      }
      return node.connection.endClient();
    });
  }

  /** A client changes one row of a node. */
  #write(node: MergeNode): void {
    const member = this.#members.find((one) => one.node === node);
    const view = member ?? this.#hubView;
    const id = this.#random.pick(ids);
    const write = this.#newWrite(view, id, node.slot);
    if (write === undefined) {
      return;
    }
    this.#run(node, sqlOf(view.schema, write));
    view.rows = applyWrite(view.rows, write);
    this.#recordHubVersions();
    member?.pending.set(node.lastTxId, write);
  }

  #newWrite({ schema, rows, received }: View, id: number, writerSlot: number): Write | undefined {
    const { table } = schema;
    const columns = [...schema.columns.values()];
    const row = rows.get(id);
    const version = (replaced?: Version): Version => ({
      writerSlot,
      atMs: this.#nowMs,
      value: this.#random.pick(values),
      replaced,
    });
    if (row === undefined) {
      const cells = new Map(columns.map((column) => [column, version()]));
      return {
        kind: 'insert',
        table,
        id,
        row: { lifetime: {}, cells, joinCount: 0, insertedAtMs: this.#nowMs },
        columns,
      };
    }
    if (this.#random.chance(0.2)) {
      return { kind: 'delete', table, id, row, columns, atMs: this.#nowMs, received: received?.get(id) };
    }
    const column = this.#random.pick(columns);
    const next = version(row.cells.get(column));
    const isChange = next.value !== (next.replaced?.value ?? null);
    return isChange ? { kind: 'update', table, id, row, columns, column, version: next } : undefined;
  }

  #push(member: Member, count = Number.POSITIVE_INFINITY): void {
    const { node, pending } = member;
    const records = node
      .records(node.lastTxIdMergedBy(this.#hub) + 1)
      .filter(({ operations }) => hasLocalChanges(operations));
    for (const record of records.slice(0, count)) {
      const write = pending.get(record.txId) as Write;
      this.trace.push(['merge', node.slot, record.txId]);
      this.#hub.merge(node, record);
      pending.delete(record.txId);
      this.#merge(write, node.slot);
      this.#recordHubVersions();
      this.#check(this.#hub, this.#hubView);
      const [entries] = this.#select(this.#hub, 'SELECT count(*) FROM quorate_conflicts');
      assert.equal(
        Number(entries?.[0]),
        this.#lostWriteCount,
        'each lost write has an entry in the conflict log, and nothing else',
      );
    }
  }

  /** What must become of a write of a member. */
  #merge(write: Write, writerSlot: number): void {
    const { schema, rows } = this.#hubView;
    if (write.table !== schema.table) {
      this.#lostWriteCount += 1;
      return;
    }
    const found = rows.get(write.id);
    const isSame = found !== undefined && joinedLifetimeOf(found.lifetime) === joinedLifetimeOf(write.row.lifetime);
    if (write.kind === 'insert') {
      return this.#mergeInsert(write, found, writerSlot);
    }
    if (write.kind === 'delete') {
      // The member may have meant the new row with this key if it had received that row, so its deletion is then logged.
      const isReceived = found !== undefined && found.lifetime === write.received?.lifetime;
      this.#lostWriteCount += Number(!isSame && isReceived);
      return isSame ? this.#mergeDelete(write, found, writerSlot) : undefined;
    }
    const { column, version } = write;
    if (!isSame || !hasColumn(schema, column)) {
      this.#lostWriteCount += 1;
      return;
    }
    const current = found.cells.get(column);
    if (current === undefined && (version.replaced?.value ?? null) !== null && version.value !== null) {
      // The writer's insert has lost against a row from before this column. It now replaces the default there, which it has never seen.
      this.#lostWriteCount += 1;
    }
    if (current === undefined || current.writerSlot === writerSlot || this.#hasSeen(version, current)) {
      this.#hubView.rows = applyWrite(rows, { ...write, row: found });
      return;
    }
    const wins = this.#wins(schema, column, version, [current]);
    const isLost = current.value !== version.value && (!wins || current.value !== (version.replaced?.value ?? null));
    this.#lostWriteCount += Number(isLost);
    this.#hubView.rows = wins ? applyWrite(rows, { ...write, row: found }) : rows;
  }

  /**
   * A deletion that meets anything that its member had not seen is logged. It loses if the member has only deleted its own new row, and the
   * row with the same key was written later, by others alone.
   */
  #mergeDelete(write: Write & { readonly kind: 'delete' }, found: Row, writerSlot: number): void {
    const { schema, rows } = this.#hubView;
    const isUnseen = (column: Column) => {
      const current = found.cells.get(column);
      const isOthers =
        current !== undefined && current.writerSlot !== writerSlot && current !== write.row.cells.get(column);
      return isOthers || (write.columns.includes(column) && valueIn(found, column) !== valueIn(write.row, column));
    };
    const isChanged = [...schema.columns.values()].some(isUnseen);
    this.#lostWriteCount += Number(isChanged || found.joinCount !== write.row.joinCount);
    const writtenAtMs = Math.max(found.insertedAtMs, ...Array.from(found.cells.values(), ({ atMs }) => atMs));
    const hasOwnValues = [...found.cells.values()].some(
      (version) => version.writerSlot === writerSlot && !this.#matchedVersions.has(version),
    );
    const stays = write.row.lifetime !== found.lifetime && !hasOwnValues && writtenAtMs > write.atMs;
    this.#hubView.rows = stays ? rows : applyWrite(rows, write);
  }

  /** Whether the writer of a version had seen what the hub has: it was there when it wrote, or when it wrote what it then replaced. */
  #hasSeen({ replaced }: Version, current: Version): boolean {
    const isLostOrPending = replaced !== undefined && replaced !== current && !this.#versionsOnHub.has(replaced);
    return replaced === current || (isLostOrPending && this.#hasSeen(replaced, current));
  }

  #recordHubVersions(): void {
    for (const { cells } of this.#hubView.rows.values()) {
      for (const version of cells.values()) {
        this.#versionsOnHub.add(version);
      }
    }
  }

  #wins(schema: Schema, column: Column, { atMs }: Version, others: readonly Version[]): boolean {
    const isEarlier = this.#earlierWinsColumns.has(nameOf(schema, column));
    return others.every((other) => (isEarlier ? atMs < other.atMs : atMs > other.atMs));
  }

  /** Two rows with the same key: the later one wins as a whole, apart from columns with another rule. */
  #mergeInsert(write: Write, found: Row | undefined, writerSlot: number): void {
    const { schema, rows } = this.#hubView;
    const cells = [...write.row.cells];
    const isDropped = cells.some(([column, { value }]) => !hasColumn(schema, column) && value !== null);
    this.#lostWriteCount += Number(isDropped);
    if (found === undefined) {
      // An insert writes the whole row, including the defaults of columns that its member does not have yet.
      const byDefault = { writerSlot, atMs: write.row.insertedAtMs, value: null, replaced: undefined };
      const all = Array.from(
        schema.columns.values(),
        (column) => [column, write.row.cells.get(column) ?? byDefault] as const,
      );
      this.#hubView.rows = applyWrite(rows, { ...write, row: { ...write.row, cells: new Map(all) } });
      return;
    }
    const known = cells.filter(([column]) => hasColumn(schema, column));
    const next = new Map(found.cells);
    const groups = Map.groupBy(known, ([column]) => {
      const name = nameOf(schema, column);
      return this.#earlierWinsColumns.has(name) ? name : '';
    });
    for (const group of groups.values()) {
      const others = group.flatMap(([column]) => found.cells.get(column) ?? []);
      const [first] = group as [[Column, Version]];
      const wins = this.#wins(schema, first[0], first[1], others);
      const differs = group.some(([column, { value }]) => valueIn(found, column) !== value);
      this.#lostWriteCount += Number(differs);
      for (const [column, version] of group) {
        const current = found.cells.get(column);
        if (wins) {
          next.set(column, version);
        } else if (!differs && this.#wins(schema, column, version, current === undefined ? [] : [current])) {
          // Nothing is logged for equal rows, so this value must count against earlier writes.
          this.#matchedVersions.add(version);
          next.set(column, version);
        }
      }
    }
    joinedLifetimeOf(write.row.lifetime).joined = joinedLifetimeOf(found.lifetime);
    this.#hubView.rows = new Map([...rows, [write.id, { ...found, cells: next, joinCount: found.joinCount + 1 }]]);
  }

  #pull(member: Member): void {
    if (member.schema !== this.#hubView.schema) {
      // In a table that is built again, a member shows the hub's rows until the hub has merged its own changes.
      this.#push(member);
    }
    this.trace.push(['take', member.node.slot]);
    member.node.pull(this.#hub);
    const changed = new Set(Array.from(member.pending.values(), ({ id }) => id));
    const pendingRows = [...member.rows].filter(([id]) => changed.has(id));
    member.rows = new Map([...[...this.#hubView.rows].filter(([id]) => !changed.has(id)), ...pendingRows]);
    member.received = this.#hubView.rows;
    member.schema = this.#hubView.schema;
    this.#check(member.node, member);
  }

  /** Compares the content of a node with the model. */
  #check(node: MergeNode, { schema, rows }: View): void {
    const columns = [...schema.columns];
    const found = this.#select(
      node,
      `SELECT id, ${columns.map(([name]) => name).join(', ')} FROM ${schema.name} ORDER BY id`,
    );
    const expected = ids.flatMap((id) => {
      const row = rows.get(id);
      return row === undefined ? [] : [[id, ...columns.map(([, column]) => valueIn(row, column))]];
    });
    assert.deepEqual(found, expected, `the rows of node ${node.slot}`);
  }

  #select(node: MergeNode, sql: string): unknown[][] {
    const rows = node.connection.mergeConnection.db.prepare(sql).all();
    return rows.map((row) => Object.values(row).map((value) => (typeof value === 'bigint' ? Number(value) : value)));
  }

  #changeSchema(): void {
    const { schema } = this.#hubView;
    const { name, columns } = schema;
    const [free] = names.filter((one) => !columns.has(one));
    const [column] = [...columns.keys()];
    const changes: (() => readonly string[])[] = [
      () => [`CREATE INDEX i${++this.#lastNumber} ON ${name} (id)`],
      () => {
        const next = tableNames.find((one) => one !== name) as string;
        this.#hubView.schema = { ...schema, name: next };
        return [`ALTER TABLE ${name} RENAME TO ${next}`];
      },
      () => {
        this.#hubView.schema = { ...schema };
        const list = [...columns.keys()].join(', ');
        const next = createSql({ ...schema, name: 'new_table' }).replace(')', ', CHECK (id > 0))');
        const copy = `INSERT INTO new_table (id, ${list}) SELECT id, ${list} FROM ${name}`;
        return [next, copy, `DROP TABLE ${name}`, `ALTER TABLE new_table RENAME TO ${name}`];
      },
      () => {
        this.#hubView.schema = this.#newSchema(name, [...columns.keys()]);
        this.#hubView.rows = new Map();
        return [`DROP TABLE ${name}`, createSql(this.#hubView.schema)];
      },
      ...(free === undefined ? [] : [() => this.#addColumn(free), () => this.#renameColumn(column as string, free)]),
      ...(columns.size < 2 ? [] : [() => this.#dropColumn(column as string)]),
    ];
    const statements = this.#random.pick(changes)();
    for (const some of this.#random.chance(0.5) ? [statements] : statements.map((sql) => [sql])) {
      this.#run(this.#hub, ...some);
    }
  }

  #addColumn(name: string): readonly string[] {
    const { schema } = this.#hubView;
    this.#hubView.schema = { ...schema, columns: new Map([...schema.columns, [name, { number: ++this.#lastNumber }]]) };
    return [`ALTER TABLE ${schema.name} ADD COLUMN ${name}`];
  }

  #renameColumn(name: string, next: string): readonly string[] {
    const { schema } = this.#hubView;
    const columns = new Map(Array.from(schema.columns, ([one, column]) => [one === name ? next : one, column]));
    this.#hubView.schema = { ...schema, columns };
    this.#earlierWinsColumns = new Set(Array.from(this.#earlierWinsColumns, (one) => (one === name ? next : one)));
    return [`ALTER TABLE ${schema.name} RENAME COLUMN ${name} TO ${next}`];
  }

  #dropColumn(name: string): readonly string[] {
    const { schema } = this.#hubView;
    this.#hubView.schema = { ...schema, columns: new Map([...schema.columns].filter(([one]) => one !== name)) };
    return [`ALTER TABLE ${schema.name} DROP COLUMN ${name}`];
  }

  [Symbol.dispose](): void {
    for (const node of [this.#hub, ...this.#members.map((member) => member.node)]) {
      node[Symbol.dispose]();
    }
  }
}

function createSql({ name, columns }: Schema): string {
  return `CREATE TABLE ${name} (id INTEGER PRIMARY KEY, ${[...columns.keys()].join(', ')})`;
}

function hasColumn({ columns }: Schema, column: Column): boolean {
  return [...columns.values()].includes(column);
}

function nameOf({ columns }: Schema, column: Column): string {
  return [...columns].find((entry) => entry[1] === column)?.[0] ?? '';
}

function valueIn(row: Row | undefined, column: Column): Value {
  return row?.cells.get(column)?.value ?? null;
}

/** The rows after a write. */
function applyWrite(rows: ReadonlyMap<number, Row>, write: Write): ReadonlyMap<number, Row> {
  const next = new Map(rows);
  if (write.kind === 'delete') {
    next.delete(write.id);
    return next;
  }
  const { row } = write;
  if (write.kind === 'insert') {
    return next.set(write.id, row);
  }
  const { column, version } = write;
  return next.set(write.id, { ...row, cells: new Map([...row.cells, [column, version]]) });
}

function sqlOf(schema: Schema, write: Write): string {
  const literal = (value: Value | undefined) => (value === null || value === undefined ? 'NULL' : `'${value}'`);
  const { name, columns } = schema;
  switch (write.kind) {
    case 'insert':
      return `INSERT INTO ${name} (id, ${[...columns.keys()].join(', ')}) VALUES (${[write.id, ...Array.from(columns.values(), (column) => literal(valueIn(write.row, column)))].join(', ')})`;
    case 'delete':
      return `DELETE FROM ${name} WHERE id = ${write.id}`;
    default:
      return `UPDATE ${name} SET ${nameOf(schema, write.column)} = ${literal(write.version.value)} WHERE id = ${write.id}`;
  }
}

/** Random tables with the keys and constraints that applications have. */
import type { RandomSource } from '../random-source.ts';

export type Value = string | number | null;

/** The library that has generated the schema and its migrations. */
export type Orm = 'prisma' | 'drizzle' | 'django' | 'rails';

export interface Column {
  /** Its first name, which stays when it is renamed. */
  readonly id: string;
  readonly name: string;
  readonly type: 'integer' | 'text';
  /** A `label` differs between all inserts and never changes, so that the model can recognize a row without a key. */
  readonly role: 'key' | 'label' | 'value' | 'unique';
  /** What clients write. There are few values, so that they often write the same. */
  readonly values: readonly Value[];
  readonly defaultValue?: Value;
  readonly reference?: Reference;
}

export interface Reference {
  /** The id of a table whose key is the column with the id `id`. */
  readonly table: string;
  readonly actions: string;
}

export const keyKinds = ['integer', 'autoincrement', 'text', 'nocase', 'pair', 'nullable', 'none'] as const;

export type KeyKind = (typeof keyKinds)[number];

export interface Table {
  /** Its first name, which stays when it is renamed or rebuilt. */
  readonly id: string;
  readonly name: string;
  readonly key: KeyKind;
  readonly isWithoutRowid: boolean;
  readonly columns: readonly Column[];
}

export interface Schema {
  readonly orm: Orm;
  readonly tables: readonly Table[];
}

const numbers = [1, 2, 3, 4];
const codes = ['ada', 'bob', 'cy', 'di'];

/** A new column, whose name is its id. */
export function newColumn(id: string, role: Column['role'], values: readonly Value[]): Column {
  return { id, name: id, type: typeof values[0] === 'number' ? 'integer' : 'text', role, values };
}

const label = newColumn('label', 'label', ['']);

const keyColumnsByKind: Readonly<Record<KeyKind, readonly Column[]>> = {
  integer: [newColumn('id', 'key', numbers)],
  autoincrement: [newColumn('id', 'key', numbers)],
  text: [newColumn('id', 'key', codes)],
  nocase: [newColumn('id', 'key', ['ada', 'ADA', 'bob', 'Bob', 'cy'])],
  pair: [newColumn('owner', 'key', [1, 2]), newColumn('tag', 'key', ['a', 'b'])],
  nullable: [newColumn('id', 'key', ['ada', 'bob', 'cy', null, null]), label],
  none: [label],
};

/** The foreign key actions that each library writes. */
const actionsByOrm: Readonly<Record<Orm, readonly string[]>> = {
  prisma: ['RESTRICT', 'CASCADE', 'SET NULL'].map((action) => ` ON DELETE ${action} ON UPDATE CASCADE`),
  drizzle: ['no action', 'cascade', 'set null'].map((action) => ` ON UPDATE no action ON DELETE ${action}`),
  django: [' DEFERRABLE INITIALLY DEFERRED'],
  rails: ['', ' ON DELETE CASCADE'],
};

/** One or two tables, of which the second may refer to the first. */
export function randomSchema(source: RandomSource, kinds: readonly KeyKind[] = keyKinds): Schema {
  const orm = source.pick<Orm>(['prisma', 'drizzle', 'django', 'rails']);
  const first = randomTable(source, 'customer', source.pick(kinds));
  if (source.chance(0.6)) {
    return { orm, tables: [first] };
  }
  const second = randomTable(source, 'invoice', source.pick(kinds));
  const canBeParent = ['integer', 'autoincrement', 'text'].includes(first.key);
  return { orm, tables: [first, canBeParent ? withReference(source, orm, second, first) : second] };
}

function randomTable(source: RandomSource, id: string, key: KeyKind): Table {
  const columns = [
    ...keyColumnsByKind[key],
    ...(source.chance(0.9) ? [newColumn('state', 'value', ['open', 'paid'])] : []),
    ...(source.chance(0.6) ? [newColumn('amount', 'value', [0, 1, null])] : []),
    ...(source.chance(0.25) ? [newColumn('email', 'unique', ['a@x', 'b@x', 'c@x', 'd@x', null, null])] : []),
  ];
  const isWithoutRowid = ['text', 'nocase', 'pair'].includes(key) && source.chance(0.35);
  return { id, name: id, key, isWithoutRowid, columns };
}

function withReference(source: RandomSource, orm: Orm, child: Table, parent: Table): Table {
  const keys = keyColumns(parent)[0]?.values ?? [];
  const reference = { table: parent.id, actions: source.pick(actionsByOrm[orm]) };
  return { ...child, columns: [...child.columns, { ...newColumn('parent', 'value', [...keys, null]), reference }] };
}

/** The columns of the declared primary key, in an order that no migration changes. */
export function keyColumns({ columns }: Table): Column[] {
  return columns.filter(({ role }) => role === 'key').sort((a, b) => a.id.localeCompare(b.id));
}

/** The columns outside the primary key. */
export function valueColumns({ columns }: Table): Column[] {
  return columns.filter(({ role }) => role !== 'key');
}

/** Whether SQLite assigns the key of a row that is inserted without one. */
export function assignsKeys({ key }: Table): boolean {
  return key === 'integer' || key === 'autoincrement';
}

export function findTable({ tables }: Schema, id: string): Table {
  return tables.find((table) => table.id === id) as Table;
}

export function literal(value: Value | undefined): string {
  return typeof value === 'string' ? `'${value}'` : String(value ?? 'NULL');
}

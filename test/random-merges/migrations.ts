/** Schemas and migrations in the styles of Prisma, Drizzle, Django and Rails. */
import { RandomSource } from '../random-source.ts';
import { type Column, findTable, keyColumns, literal, newColumn, type Orm, type Schema, type Table } from './tables.ts';

export const migrationKinds = [
  'rebuild',
  'reorder columns',
  'add column',
  'drop column',
  'rename column',
  'rename table',
] as const;

/** A change of the schema. Its details follow from the seed and from the schema that it meets. */
export interface MigrationPlan {
  readonly kind: (typeof migrationKinds)[number];
  readonly table: string;
  readonly seed: number;
}

export interface Migration {
  /** One transaction, which runs without foreign keys. */
  readonly statements: readonly string[];
  readonly schema: Schema;
  /** Whether it copies the rows into a new table, which gives them other rowids. */
  readonly isRebuild: boolean;
}

interface Style {
  readonly quote: string;
  readonly types: Readonly<Record<Column['type'], string>>;
  /** The name of the table that holds the rows during a rebuild. */
  readonly copyPrefix: string;
}

const styles: Readonly<Record<Orm, Style>> = {
  prisma: { quote: '"', types: { integer: 'INTEGER', text: 'TEXT' }, copyPrefix: 'new_' },
  drizzle: { quote: '`', types: { integer: 'integer', text: 'text' }, copyPrefix: '__new_' },
  django: { quote: '"', types: { integer: 'integer', text: 'varchar(40)' }, copyPrefix: 'new__' },
  rails: { quote: '"', types: { integer: 'integer', text: 'varchar' }, copyPrefix: 'a' },
};

/** The statements that create all tables. */
export function createSchema(schema: Schema): string[] {
  return schema.tables.flatMap((table) => [createTable(schema, table), ...createIndexes(schema, table)]);
}

/** The migration for a plan. Names are never used twice, so that the name in a conflict has one meaning. */
export function migrate(before: Schema, plan: MigrationPlan): Migration {
  const source = new RandomSource(plan.seed);
  const old = findTable(before, plan.table);
  const { table, alteration } = changeTable(before, old, plan, source);
  const schema = { ...before, tables: before.tables.map((each) => (each === old ? table : each)) };
  // These libraries also rebuild a table to add or drop a column.
  const isRebuild = alteration === undefined || (/^(add|drop)/.test(plan.kind) && source.chance(0.5));
  const statements = isRebuild ? rebuild(schema, old, table) : [`ALTER TABLE ${quoted(before, old)} ${alteration}`];
  return { statements, schema, isRebuild };
}

interface ChangedTable {
  readonly table: Table;
  /** The end of an ALTER TABLE statement, if one can make the change. */
  readonly alteration?: string;
}

function changeTable(schema: Schema, table: Table, plan: MigrationPlan, source: RandomSource): ChangedTable {
  const { columns } = table;
  const withColumns = (next: readonly Column[]): Table => ({ ...table, columns: next });
  switch (plan.kind) {
    case 'rebuild': {
      const isSwitched = ['text', 'nocase', 'pair'].includes(table.key) && source.chance(0.5);
      return { table: isSwitched ? { ...table, isWithoutRowid: !table.isWithoutRowid } : table };
    }
    case 'reorder columns':
      return { table: withColumns(columns.toReversed()) };
    case 'add column': {
      const added = {
        ...newColumn(`note${plan.seed}`, 'value', ['x', 'y', null]),
        defaultValue: source.pick(['x', null]),
      };
      return {
        table: withColumns([...columns, added]),
        alteration: `ADD COLUMN ${defineColumn(schema, table, added)}`,
      };
    }
    case 'drop column': {
      const dropped = columns.find(({ role, reference }) => role === 'value' && reference === undefined);
      const kept = withColumns(columns.filter((column) => column !== dropped));
      return dropped === undefined ? { table } : { table: kept, alteration: `DROP COLUMN ${quoted(schema, dropped)}` };
    }
    case 'rename column': {
      const column = source.pick(columns);
      const renamed = { ...column, name: `${column.id}_${plan.seed}` };
      const alteration = `RENAME COLUMN ${quoted(schema, column)} TO ${quoted(schema, renamed)}`;
      return { table: withColumns(columns.map((each) => (each === column ? renamed : each))), alteration };
    }
    case 'rename table': {
      const renamed = { ...table, name: `${table.id}_${plan.seed}` };
      return { table: renamed, alteration: `RENAME TO ${quoted(schema, renamed)}` };
    }
  }
}

/** Rails copies the rows to a temporary table and back. The others copy them once, and rename the copy. */
function rebuild(schema: Schema, old: Table, table: Table): string[] {
  const copy = { ...table, name: styles[schema.orm].copyPrefix + table.name };
  const kept = table.columns.filter(({ id }) => old.columns.some((column) => column.id === id));
  const names = kept.map((column) => quoted(schema, column));
  const list = (schema.orm === 'prisma' ? names.toSorted() : names).join(', ');
  const move = (from: Table, to: Table): string[] => [
    `INSERT INTO ${quoted(schema, to)} (${list}) SELECT ${list} FROM ${quoted(schema, from)}`,
    `DROP TABLE ${quoted(schema, from)}`,
  ];
  const indexes = createIndexes(schema, table);
  if (schema.orm === 'rails') {
    const temporary = createTable(schema, copy).replace('CREATE', 'CREATE TEMPORARY');
    return [temporary, ...move(old, copy), createTable(schema, table), ...indexes, ...move(copy, table)];
  }
  const rename = `ALTER TABLE ${quoted(schema, copy)} RENAME TO ${quoted(schema, table)}`;
  return [createTable(schema, copy), ...move(old, copy), rename, ...indexes];
}

function createTable(schema: Schema, table: Table): string {
  const parts = table.columns.map((column) => defineColumn(schema, table, column));
  if (table.key === 'pair') {
    const names = keyColumns(table).map((column) => quoted(schema, column));
    parts.push(`PRIMARY KEY (${names.join(', ')})`);
  }
  for (const column of schema.orm === 'django' ? [] : table.columns.filter(({ reference }) => reference)) {
    parts.push(`FOREIGN KEY (${quoted(schema, column)})${referenceClause(schema, column)}`);
  }
  return `CREATE TABLE ${quoted(schema, table)} (${parts.join(', ')})${table.isWithoutRowid ? ' WITHOUT ROWID' : ''}`;
}

/** Django declares constraints with the column. The others use clauses of the table, and indexes. */
function defineColumn(schema: Schema, table: Table, column: Column): string {
  const isKey = column.role === 'key';
  const isDjango = schema.orm === 'django';
  return [
    `${quoted(schema, column)} ${styles[schema.orm].types[column.type]}`,
    isKey && table.key === 'nocase' ? ' COLLATE NOCASE' : '',
    column.values.includes(null) ? '' : ' NOT NULL',
    isKey && table.key !== 'pair' ? ' PRIMARY KEY' : '',
    isKey && table.key === 'autoincrement' ? ' AUTOINCREMENT' : '',
    column.defaultValue === undefined ? '' : ` DEFAULT ${literal(column.defaultValue)}`,
    isDjango && column.role === 'unique' ? ' UNIQUE' : '',
    isDjango ? referenceClause(schema, column) : '',
  ].join('');
}

function referenceClause(schema: Schema, { reference }: Column): string {
  if (reference === undefined) {
    return '';
  }
  const parent = findTable(schema, reference.table);
  const key = keyColumns(parent).map((column) => quoted(schema, column));
  return ` REFERENCES ${quoted(schema, parent)} (${key.join(', ')})${reference.actions}`;
}

function createIndexes(schema: Schema, table: Table): string[] {
  const unique = schema.orm === 'django' ? [] : table.columns.filter(({ role }) => role === 'unique');
  return unique.map((column) => {
    const name = quoted(schema, { name: `${table.name}_${column.name}_key` });
    return `CREATE UNIQUE INDEX ${name} ON ${quoted(schema, table)} (${quoted(schema, column)})`;
  });
}

function quoted({ orm }: Schema, { name }: { readonly name: string }): string {
  return styles[orm].quote + name + styles[orm].quote;
}

import { RandomSource } from '../random-source.ts';
import type { RandomStatement } from '../random-sql.ts';
import { RandomSearch } from './random-search.ts';

interface Column {
  readonly name: string;
  readonly type: string;
  /** Rows can be referred to by it. */
  readonly unique: boolean;
}

interface Table {
  readonly name: string;
  readonly columns: readonly Column[];
}

/** Names that need quotes, and keywords that SQLite also accepts as names. */
const tableNames = [
  't',
  '"order"',
  '[a b]',
  '`from`',
  '"tä"',
  '"x""y"',
  'item',
  '"1"',
  'replace',
  'conflict',
  'temp',
  'vacuum',
];
const columnNames = [
  ['a', 'b', '"group"', '[c d]', '"é"', 'e', '"x.y"', 'k', 'oid', '"values"', '"default"', '"returning"'],
  ['fail', 'fail', 'fail', 'fail', 'replace', 'ignore', 'rollback', 'abort', 'key', 'virtual', 'analyze', 'savepoint'],
].flat();
const types = ['', 'INTEGER', 'TEXT', 'REAL', 'NUMERIC', 'BLOB', 'TEXT COLLATE NOCASE', 'INT', 'VARCHAR(9)'];
/** Few values, so that rows clash and refer to each other. */
const values = [
  ['1', '2', '3', '4', '5', '6', '1', '2', '3', '4', "'1'", "'2'", "'3'", "'01'", "'a'", "'A'", "'b'"],
  ['NULL', 'NULL', '2.0', '1.5', "x'31'", '-1', '-1'],
].flat();
const fewValues = ['1', '1', '2', '-1', "'1'"];
const raises = ["RAISE(FAIL, 'failed')", "RAISE(ABORT, 'aborted')", "RAISE(ROLLBACK, 'rolled back')", 'RAISE(IGNORE)'];
const resolutions = ['REPLACE', 'REPLACE', 'IGNORE', 'FAIL', 'ABORT', 'ROLLBACK', 'ROLLBACK'];
const actions = ['CASCADE', 'CASCADE', 'SET NULL', 'SET DEFAULT', 'NO ACTION', 'RESTRICT'];
const constraints = [
  '',
  '',
  '',
  '',
  '',
  ' DEFAULT 2',
  " DEFAULT '3'",
  ' NOT NULL ON CONFLICT REPLACE DEFAULT 1',
  ' NOT NULL ON CONFLICT ROLLBACK',
  ' CHECK (1)',
  ' NOT NULL',
];

/**
 * Each session uses only some of these (swarm testing, Groce and others 2012). Capture chooses its strategy for a table by the most
 * demanding statement so far, so sessions with everything would hardly test the simple strategies.
 */
const features = ['update conflicts', 'upserts', 'several rows', 'many values', 'wrong types', 'notes'] as const;
type Feature = (typeof features)[number];

/**
 * Random SQL on few tables that are closely related: by foreign keys with actions between columns of different types, also to
 * themselves and in circles, and by triggers that write to each other's tables, to a virtual table and to an AUTOINCREMENT table.
 * The same seed gives the same statements, if the same ones succeed.
 */
export class RandomRelations {
  readonly #source: RandomSource;
  readonly #search: RandomSearch | undefined;
  /** Whether BEFORE triggers write to any table, and not only to `log`, `audit` and `search`. */
  readonly #undefinedOrder: boolean;
  /** How most conflicts of this session are resolved, if not by default. */
  readonly #usualResolution: string;
  /** Scales the number of foreign keys, triggers and conflict clauses. Capture takes other paths for tables that have none. */
  readonly #density: number;
  /** The share of the statements that have a conflict clause. */
  readonly #conflictShare: number;
  readonly #features: ReadonlySet<Feature>;
  #tables: Table[] = [];
  /** The statements that create the schema, until they have been committed. */
  #setup: RandomStatement[];

  constructor(seed: number) {
    this.#source = new RandomSource(seed);
    this.#undefinedOrder = this.#source.chance(0.25);
    this.#usualResolution = this.#source.chance(0.3) ? 'REPLACE' : this.#source.pick(resolutions);
    this.#conflictShare = this.#source.pick([0, 0.5, 0.7]);
    this.#density = this.#source.pick([0, 0.3, 1, 1]);
    this.#features = new Set(features.filter(() => this.#source.chance(0.35 + 0.4 * this.#density)));
    this.#search = this.#source.chance(0.5) ? new RandomSearch(this.#source) : undefined;
    this.#setup = this.#schema().map(plain);
  }

  /** The statements of one transaction; some may fail, and it goes on without them. */
  transaction(): RandomStatement[] {
    const [next, ...rest] = this.#setup;
    if (next !== undefined) {
      this.#setup = rest;
      return [next];
    }
    const statements = Array.from({ length: this.#source.int(1, 3) }, () => plain(this.#statement()));
    return this.#source.chance(0.15)
      ? statements.toSpliced(this.#source.int(0, 3), 0, ...this.#schemaChange())
      : statements;
  }

  /** Returns a function that makes the generator forget the schema changes from now on, after a rollback to this point. */
  checkpoint(): () => void {
    const tables = this.#tables;
    const setup = this.#setup;
    return () => {
      this.#tables = tables;
      this.#setup = setup;
    };
  }

  #schema(): string[] {
    this.#tables = this.#some(tableNames, this.#source.int(1, 4)).map((name) => {
      const columns = [...new Set(this.#some(columnNames, this.#source.int(3, 4)))];
      return { name, columns: columns.map((own, i) => this.#newColumn(own, i)) };
    });
    const triggerCount = Math.round(this.#source.int(0, 4) * this.#density);
    return [
      'CREATE TABLE log (a, b UNIQUE)',
      'CREATE TABLE audit (id INTEGER PRIMARY KEY AUTOINCREMENT, what, UNIQUE (what, id))',
      ...(this.#search === undefined ? [] : [this.#search.create()]),
      ...this.#tables.flatMap((table) => [this.#createTable(table), ...this.#followingTriggers(table)]),
      ...(this.#features.has('notes') ? this.#createNotes() : []),
      ...Array.from({ length: this.#source.int(0, 3) }, () => this.#createIndex()),
      ...Array.from({ length: triggerCount }, () => this.#createTrigger()),
    ];
  }

  #newColumn(name: string, position: number): Column {
    const type = position === 0 && this.#source.chance(0.5) ? 'INTEGER' : this.#source.pick(types);
    return { name, type, unique: position === 0 || this.#source.chance(0.3) };
  }

  #some<Item>(items: readonly Item[], count: number): Item[] {
    const rest = [...items];
    const length = Math.min(count, items.length);
    return Array.from({ length }, () => rest.splice(this.#source.int(0, rest.length - 1), 1)[0] as Item);
  }

  #resolution(): string {
    return this.#source.chance(0.5) ? this.#usualResolution : this.#source.pick(resolutions);
  }

  /** The conflict clause of an INSERT or UPDATE. */
  #orClause(): string {
    return this.#source.chance(this.#conflictShare) ? ` OR ${this.#resolution()}` : '';
  }

  #uniqueness(): string {
    return this.#source.chance(0.4 * this.#density) ? ` UNIQUE ON CONFLICT ${this.#resolution()}` : ' UNIQUE';
  }

  #value(): string {
    return this.#source.pick(this.#features.has('many values') ? values : fewValues);
  }

  #table(): Table {
    return this.#source.pick(this.#tables);
  }

  #column({ columns }: Table): string {
    return this.#source.pick(columns).name;
  }

  #createTable({ name, columns }: Table): string {
    const kind = this.#source.pick(['key', 'key', 'key', 'key', 'without rowid', 'unique']);
    const definitions = columns.map(({ name: own, type, unique }, i) => {
      if (i === 0 && kind !== 'unique') {
        const increments = kind === 'key' && type === 'INTEGER' && this.#source.chance(0.3);
        return `${own} ${type} PRIMARY KEY${increments ? ' AUTOINCREMENT' : ''}${this.#reference(0.1)}`;
      }
      const constraint = unique
        ? this.#uniqueness()
        : this.#source.chance(this.#density)
          ? this.#source.pick(constraints)
          : '';
      return `${own} ${type}${constraint}${this.#reference(0.5)}`;
    });
    if (this.#source.chance(0.5)) {
      definitions.push(`UNIQUE (${columns.at(-1)?.name}, ${columns[0]?.name})`);
    }
    return `CREATE TABLE ${name} (${definitions.join(', ')})${kind === 'without rowid' ? ' WITHOUT ROWID' : ''}`;
  }

  #reference(probability: number): string {
    if (!this.#source.chance(probability * this.#density)) {
      return '';
    }
    const parent = this.#table();
    const column = this.#source.pick(parent.columns.filter(({ unique }) => unique)).name;
    const deferred = this.#source.chance(0.15) ? ' DEFERRABLE INITIALLY DEFERRED' : '';
    return ` REFERENCES ${parent.name} (${column}) ON DELETE ${this.#source.pick(actions)} ON UPDATE ${this.#source.pick(actions)}${deferred}`;
  }

  #createIndex(): string {
    const name = `i${this.#source.int(0, 9)}`;
    const table = this.#table();
    const own = this.#column(table);
    const term = this.#source.pick([own, own, `${own} DESC`, `lower(${own})`, `${own}, ${this.#column(table)}`]);
    const part = this.#source.chance(0.2) ? ` WHERE ${own} > 1` : '';
    return `CREATE ${this.#source.pick(['', 'UNIQUE '])}INDEX ${name} ON ${table.name} (${term})${part}`;
  }

  /** Children of the first table that do have a parent, which random values seldom give them. */
  #createNotes(): string[] {
    const [parent] = this.#tables as [Table];
    const reference = `${parent.name} (${parent.columns[0]?.name}) ON DELETE ${this.#source.pick(['CASCADE', 'SET NULL'])}`;
    const effect = this.#search?.add('old.text') ?? 'INSERT INTO audit (what) VALUES (old.text)';
    return [
      `CREATE TABLE note (owner REFERENCES ${reference} ON UPDATE CASCADE, text)`,
      `CREATE TRIGGER note_deleted AFTER DELETE ON note BEGIN ${effect}; END`,
      `CREATE TRIGGER note_updated AFTER UPDATE ON note BEGIN ${effect}; END`,
    ];
  }

  #addNote(): string {
    const [parent] = this.#tables as [Table];
    return `INSERT INTO note SELECT max(${parent.columns[0]?.name}), ${this.#value()} FROM ${parent.name}`;
  }

  /** Triggers that keep the virtual table up to date, or note deleted rows, as applications write them. */
  #followingTriggers({ name, columns }: Table): string[] {
    const on = (event: string, body: string) =>
      `CREATE TRIGGER ${this.#source.name('follow')} AFTER ${event} ON ${name} BEGIN ${body}; END`;
    const column = this.#source.pick(columns).name;
    if (this.#search !== undefined && this.#source.chance(0.6 * this.#density)) {
      const add = this.#search.add(`new.${column}`);
      const remove = this.#search.remove(`old.${column}`);
      return [on('INSERT', add), on('DELETE', remove), on('UPDATE', `${remove}; ${add}`)];
    }
    return this.#source.chance(0.6 * this.#density)
      ? [on('DELETE', `INSERT INTO audit (what) VALUES (old.${column})`)]
      : [];
  }

  #createTrigger(): string {
    const name = `g${this.#source.int(0, 9)}`;
    const table = this.#table();
    const event = this.#source.pick(['INSERT', 'UPDATE', 'DELETE', `UPDATE OF ${this.#column(table)}`]);
    const row = event === 'INSERT' ? 'new' : event === 'DELETE' ? 'old' : this.#source.pick(['new', 'old']);
    const value = () => (this.#source.chance(0.5) ? `${row}.${this.#column(table)}` : this.#value());
    const when = this.#source.chance(0.2) ? ` WHEN ${row}.${this.#column(table)} > 2` : '';
    const time = this.#source.pick(['BEFORE', 'AFTER']);
    const body = Array.from({ length: this.#source.int(1, 2) }, () =>
      this.#source.chance(0.2) || (time === 'BEFORE' && !this.#undefinedOrder)
        ? `${this.#sideEffect(value)};`
        : `${this.#changeInTrigger(value)};`,
    );
    return `CREATE TRIGGER ${name} ${time} ${event} ON ${table.name}${when} BEGIN ${body.join(' ')} END`;
  }

  /** A statement of a trigger that changes none of the related tables. */
  #sideEffect(value: () => string): string {
    return this.#source.pick([
      `INSERT OR REPLACE INTO log VALUES (${value()}, ${value()})`,
      `INSERT OR IGNORE INTO log VALUES (${value()}, ${value()})`,
      `INSERT INTO audit (what) VALUES (${value()})`,
      `SELECT ${this.#source.pick(raises)} WHERE ${value()} = ${this.#value()}`,
      this.#search?.add(value()) ?? 'SELECT 1',
    ]);
  }

  /** Triggers may fire for each row that others have added, so what they add has a limit. */
  #changeInTrigger(value: () => string): string {
    if (this.#source.chance(0.5)) {
      return this.#updateOrDelete(value);
    }
    const { name, columns } = this.#table();
    const names = columns.map((column) => column.name).join(', ');
    const row = columns.map(value).join(', ');
    return `INSERT${this.#orClause()} INTO ${name} (${names}) SELECT ${row} WHERE (SELECT count(*) FROM ${name}) < 20`;
  }

  #statement(): string {
    if (this.#search !== undefined && this.#source.chance(0.25)) {
      return this.#search.statement();
    }
    if (this.#features.has('notes') && this.#source.chance(0.08)) {
      return this.#addNote();
    }
    if (this.#source.chance(0.05)) {
      return `REPLACE INTO audit VALUES (${this.#source.pick(['NULL', '-1', this.#value()])}, ${this.#source.int(1, 2)})`;
    }
    if (this.#source.chance(0.94)) {
      return this.#change();
    }
    const table = this.#table();
    return this.#source.pick([
      `SELECT * FROM ${table.name}${this.#where(table, () => this.#value())}`,
      `WITH old AS (SELECT id FROM audit WHERE id > ${this.#value()}) DELETE FROM audit WHERE id IN old`,
      `UPDATE ${table.name} SET ${this.#column(table)} = l.x FROM (SELECT max(b) AS x FROM log) AS l WHERE l.x > ${this.#value()}`,
    ]);
  }

  #change(): string {
    const change = this.#plainChange(() => this.#value());
    return this.#source.chance(0.08) ? `${change} RETURNING *` : change;
  }

  #plainChange(value: () => string): string {
    return this.#source.chance(0.55) ? this.#insert(this.#table(), value) : this.#updateOrDelete(value);
  }

  #updateOrDelete(value: () => string): string {
    const table = this.#table();
    return this.#source.chance(0.7)
      ? this.#update(table, value)
      : `DELETE FROM ${table.name}${this.#where(table, value)}`;
  }

  /** Applications mostly send numbers for numeric columns and texts for the others. */
  #row(columns: readonly Column[]): string {
    const row = columns.map(({ type }) => {
      const value = this.#value();
      if (this.#features.has('wrong types') || !/^'?[-\d.]+'?$/.test(value)) {
        return value;
      }
      const number = value.replaceAll("'", '');
      return /TEXT|CHAR/.test(type) ? `'${number}'` : number;
    });
    return `(${row.join(', ')})`;
  }

  #insert(table: Table, value: () => string): string {
    const columns = table.columns.filter((_, i) => this.#source.chance(i === 0 ? 0.7 : 0.9));
    const names = columns.map(({ name }) => name).join(', ');
    const head = `INSERT${this.#orClause()} INTO ${table.name}`;
    if (columns.length === 0) {
      return `${head} (${this.#column(table)}) VALUES (${value()})`;
    }
    const hasSeveralRows = this.#features.has('several rows') && this.#source.chance(0.6);
    if (hasSeveralRows && this.#source.chance(0.2)) {
      const from = this.#table();
      return `${head} (${names}) SELECT ${columns.map(() => this.#source.pick([this.#column(from), value()])).join(', ')} FROM ${from.name} LIMIT 3`;
    }
    const rows = Array.from({ length: hasSeveralRows ? this.#source.int(2, 3) : 1 }, () => this.#row(columns));
    const own = this.#column(table);
    const upsert = this.#source.pick([
      '',
      '',
      '',
      '',
      ' ON CONFLICT DO NOTHING',
      ` ON CONFLICT DO UPDATE SET ${own} = ${value()}`,
    ]);
    return `${head} (${names}) VALUES ${rows.join(', ')}${this.#features.has('upserts') ? upsert : ''}`;
  }

  #update(table: Table, value: () => string): string {
    const assignments = this.#some(table.columns, this.#source.int(1, 2)).map(({ name }) => {
      const other = this.#column(table);
      const computed = [
        `${name} + 1`,
        `${name} - 1`,
        other,
        `-${other}`,
        `(SELECT max(${name}) + 1 FROM ${table.name})`,
      ];
      return `${name} = ${this.#source.chance(0.5) ? value() : this.#source.pick(computed)}`;
    });
    return `UPDATE${this.#features.has('update conflicts') ? this.#orClause() : ''} ${table.name} SET ${assignments.join(', ')}${this.#where(table, value)}`;
  }

  #where(table: Table, value: () => string): string {
    return this.#source.chance(0.3)
      ? ''
      : ` WHERE ${this.#column(table)} ${this.#source.pick(['=', '=', '>', '<', 'IS'])} ${value()}`;
  }

  #schemaChange(): RandomStatement[] {
    const table = this.#table();
    const changes: (() => RandomStatement[])[] = [
      () => [plain(this.#createIndex())],
      () => [plain(this.#createTrigger())],
      () => [plain(`DROP ${this.#source.pick(['INDEX IF EXISTS i', 'TRIGGER IF EXISTS g'])}${this.#source.int(0, 9)}`)],
      () => [plain('ANALYZE')],
      () => [this.#renameTable(table)],
      () => [this.#alterColumn(table)],
      () => this.#recreate(table),
      () => this.#recreate(table),
      () => this.#rebuild(table),
    ];
    return this.#source.pick(changes)();
  }

  #altering(sql: string, before: Table, after: Table): RandomStatement {
    const succeeded = () => {
      this.#tables = this.#tables.map((table) => (table === before ? after : table));
    };
    return { sql, succeeded };
  }

  #renameTable(table: Table): RandomStatement {
    const name = this.#source.name('renamed');
    return this.#altering(`ALTER TABLE ${table.name} RENAME TO ${name}`, table, { ...table, name });
  }

  #alterColumn(table: Table): RandomStatement {
    const alter = (action: string, columns: readonly Column[]) =>
      this.#altering(`ALTER TABLE ${table.name} ${action}`, table, { ...table, columns });
    const chosen = this.#source.pick(table.columns);
    const name = this.#source.name('c');
    if (this.#source.chance(0.3)) {
      const type = this.#source.pick(types);
      const definition = `${name} ${type}${this.#source.pick(constraints)}`;
      return alter(`ADD COLUMN ${definition}`, [...table.columns, { name, type, unique: false }]);
    }
    if (!chosen.unique && this.#source.chance(0.5)) {
      return alter(
        `DROP COLUMN ${chosen.name}`,
        table.columns.filter((column) => column !== chosen),
      );
    }
    const columns = table.columns.map((column) => (column === chosen ? { ...column, name } : column));
    return alter(`RENAME COLUMN ${chosen.name} TO ${name}`, columns);
  }

  /** Dropping a parent deletes or changes its children, whose triggers fire. */
  #recreate(table: Table): RandomStatement[] {
    const created = [this.#createTable(table), ...this.#followingTriggers(table)];
    return [`DROP TABLE ${table.name}`, ...created].map(plain);
  }

  /** Changes a table as migration tools do. */
  #rebuild(table: Table): RandomStatement[] {
    return [
      this.#createTable({ ...table, name: 'rebuilt' }),
      `INSERT OR IGNORE INTO rebuilt SELECT * FROM ${table.name}`,
      `DROP TABLE ${table.name}`,
      `ALTER TABLE rebuilt RENAME TO ${table.name}`,
      // The renaming fails while a trigger refers to the dropped table.
      'DROP TABLE IF EXISTS rebuilt',
      this.#createTable(table).replace('TABLE', 'TABLE IF NOT EXISTS'),
    ].map(plain);
  }
}

function plain(sql: string): RandomStatement {
  return { sql, succeeded: () => {} };
}

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { RandomSource } from '../../../test/random-source.ts';
import { seedRange } from '../../../test/seeds.ts';
import type { ApplyContinuation } from '../merge/apply-round.ts';
import { type ApplyResult, HubChangeApplier } from '../merge/hub-change-applier.ts';
import { MergeNode } from '../merge/testing/merge-node.ts';
import { collectionStatements } from './collection.ts';
import type { CollectedSource } from './publication.ts';

/** A database that collects sources, all as files in a temporary folder. */
class Collection implements Disposable {
  readonly #directory = mkdtempSync(path.join(tmpdir(), 'quorate-collection-'));
  readonly sources = new Map<string, MergeNode>();
  readonly node: MergeNode;
  readonly #appliers = new Map<string, HubChangeApplier>();
  readonly #maxBytes: number;

  constructor(names: readonly string[], schema: readonly string[], maxBytes = 1_000_000) {
    this.#maxBytes = maxBytes;
    this.node = new MergeNode(path.join(this.#directory, 'all'), 0, () => 1);
    write(this.node, ...collectionStatements(names[0] ?? '').map(({ sql }) => sql.replace('?', `'${names[0]}'`)));
    for (const name of names) {
      this.add(name, ...schema);
    }
  }

  add(name: string, ...schema: readonly string[]): void {
    const source = new MergeNode(path.join(this.#directory, name), 0, () => 1);
    this.sources.set(name, source);
    write(source, ...schema);
  }

  write(name: string, ...statements: readonly string[]): void {
    write(this.sources.get(name) as MergeNode, ...statements);
  }

  /** One transaction. */
  takeSome(source: CollectedSource, rest?: ApplyContinuation): ApplyResult {
    const { node } = this;
    const hub = source.change === undefined ? (this.sources.get(source.name) as MergeNode) : node;
    const { connection, databaseId } = node;
    const applier =
      this.#appliers.get(source.name) ??
      new HubChangeApplier(connection.mergeConnection, node, databaseId, this.#maxBytes);
    this.#appliers.set(source.name, applier);
    const records = (fromTxId: number) => hub.records(fromTxId);
    let taken: ApplyResult | undefined;
    node.transact(
      () => {
        connection.beginClient();
        taken = applier.apply({ databaseId: hub.databaseId, file: hub.file, records, source }, rest);
        return connection.endClient();
      },
      { foreignKeys: false },
    );
    return taken as ApplyResult;
  }

  /** Returns the number of changed rows. */
  take(...names: readonly string[]): number {
    return names.reduce((rows, name) => rows + this.#takeAll({ name }), 0);
  }

  #takeAll(source: CollectedSource): number {
    let taken = this.takeSome(source);
    let { rows } = taken;
    while (taken.continuation !== undefined) {
      taken = this.takeSome(source, taken.continuation);
      rows += taken.rows;
    }
    return rows;
  }

  remove(name: string): void {
    this.#takeAll({ name, change: 'empty' });
    this.#takeAll({ name, change: 'removed' });
  }

  /** As after a restart. */
  restart(): void {
    for (const applier of this.#appliers.values()) {
      applier[Symbol.dispose]();
    }
    this.#appliers.clear();
  }

  select(sql: string): PlainRow[] {
    return select(this.node, sql);
  }

  /** Compares everything with the sources. */
  check(...names: readonly string[]): void {
    const sources = [...this.sources].filter(([name]) => names.length === 0 || names.includes(name));
    const tables = tablesOf(this.node);
    assert.deepEqual(tables, [...new Set(sources.flatMap(([, source]) => tablesOf(source)))].sort());
    for (const table of tables) {
      const columns = columnsOf(this.node, table).slice(1);
      const known = new Set(sources.flatMap(([, source]) => columnsOf(source, table)));
      assert.deepEqual(new Set(columns.filter((name) => name !== 'rowid')), known);
      const rows = sources.flatMap(([name, source]) => {
        const own = [...columnsOf(source, table), 'rowid'];
        const values = columns.map((column) => (own.includes(column) ? column : `NULL AS ${column}`));
        return own.length === 1 ? [] : select(source, `SELECT '${name}' AS source, ${values.join(', ')} FROM ${table}`);
      });
      const sorted = (all: readonly PlainRow[]) => all.map((row) => JSON.stringify(row)).sort();
      assert.deepEqual(sorted(this.select(`SELECT * FROM ${table}`)), sorted(rows), table);
    }
  }

  [Symbol.dispose](): void {
    this.restart();
    for (const node of [this.node, ...this.sources.values()]) {
      node[Symbol.dispose]();
    }
    rmSync(this.#directory, { recursive: true });
  }
}

function write(node: MergeNode, ...statements: readonly string[]): void {
  node.transact(() => {
    node.connection.beginClient();
    for (const sql of statements) {
      node.connection.run({ sql });
    }
    return node.connection.endClient();
  });
}

type PlainRow = Readonly<Record<string, unknown>>;

function select({ connection }: MergeNode, sql: string): PlainRow[] {
  return connection.mergeConnection.db
    .prepare(sql, { readBigInts: false })
    .all()
    .map((row) => ({ ...row }));
}

function columnsOf(node: MergeNode, table: string): string[] {
  return select(node, `SELECT name FROM pragma_table_xinfo('${table}')`).map(({ name }) => String(name));
}

function tablesOf({ connection }: MergeNode): string[] {
  const { tables } = connection.mergeConnection.catalogue.current;
  return [...tables.keys()].filter((name) => name !== 'quorate_publication').sort();
}

const schema = [
  `CREATE TABLE customer (id INTEGER PRIMARY KEY, code TEXT UNIQUE COLLATE NOCASE, name TEXT NOT NULL DEFAULT 'none',
    upper AS (upper(name)))`,
  'CREATE INDEX customer_name ON customer (name)',
  'CREATE UNIQUE INDEX customer_lower ON customer (lower(code)) WHERE code IS NOT NULL',
  `CREATE TABLE orders (number TEXT PRIMARY KEY, customer_id INTEGER REFERENCES customer ON DELETE CASCADE ON UPDATE CASCADE,
    code TEXT REFERENCES customer (code) ON DELETE SET NULL ON UPDATE CASCADE, total REAL)`,
  'CREATE TABLE item (k TEXT, n INTEGER, text, PRIMARY KEY (k, n)) WITHOUT ROWID',
];

test('equal keys and unique values of two sources do not clash, and each change affects only rows of its source', () => {
  using shops = new Collection(['berlin', 'paris'], schema);
  for (const name of ['berlin', 'paris']) {
    shops.write(
      name,
      "INSERT INTO customer (id, code, name) VALUES (1, 'a', 'Ada')",
      "INSERT INTO orders VALUES ('x', 1, 'a', 5)",
    );
  }
  shops.take('berlin', 'paris');
  shops.check();
  assert.deepEqual(shops.select('SELECT source, id, upper FROM customer'), [
    { source: 'berlin', id: 1, upper: 'ADA' },
    { source: 'paris', id: 1, upper: 'ADA' },
  ]);
  const joined = 'SELECT source, number, name FROM orders JOIN customer USING (source, code)';
  assert.equal(shops.select(joined).length, 2);
  shops.write('berlin', 'DELETE FROM customer');
  shops.write('paris', "UPDATE customer SET id = 2, name = 'Eve'");
  assert.equal(shops.take('paris', 'berlin'), 5);
  shops.check();
  assert.deepEqual(shops.select('SELECT source, id, name FROM customer'), [{ source: 'paris', id: 2, name: 'Eve' }]);
  assert.deepEqual(shops.select('PRAGMA foreign_key_check'), []);
});

/** A random change that fits in a small database. Many fail. */
function randomChange(random: RandomSource): string {
  const key = () => random.int(1, 9);
  const code = () => random.pick(["'a'", "'B'", "'c'", 'NULL']);
  const column = () => `x${random.int(1, 3)}`;
  const changes = [
    () => `INSERT OR REPLACE INTO customer (id, code, name) VALUES (${key()}, ${code()}, ${key()})`,
    () => `UPDATE OR IGNORE customer SET code = ${code()}, id = ${key()} WHERE id = ${key()}`,
    () => `DELETE FROM customer WHERE id = ${key()}`,
    () => `INSERT OR REPLACE INTO orders SELECT ${key()}, id, code, ${key()} / 2.0 FROM customer`,
    () => `INSERT OR REPLACE INTO item (k, n, text) VALUES (${random.pick(["'x'", "'y'"])}, ${key()}, ${key()})`,
    () => `DELETE FROM item WHERE n < ${key()}`,
  ];
  const schemaChanges = [
    () => `ALTER TABLE customer ADD COLUMN ${column()} INTEGER DEFAULT ${key()}`,
    () => `ALTER TABLE customer DROP COLUMN ${column()}`,
    () => `ALTER TABLE item RENAME COLUMN ${random.pick(['text TO body', 'body TO text'])}`,
    () => `CREATE INDEX customer_x ON customer (${column()})`,
    () => 'DROP INDEX customer_x',
    () => 'DROP INDEX customer_lower',
    () => `CREATE TABLE extra (id INTEGER PRIMARY KEY, parent_id INTEGER REFERENCES extra)`,
    () => 'INSERT INTO extra SELECT max(id) + 1, max(id) FROM extra',
    () => 'ALTER TABLE extra DROP COLUMN parent_id',
    () => 'DROP TABLE extra',
  ];
  return random.pick(random.chance(0.2) ? schemaChanges : changes)();
}

function run(seed: number): void {
  const random = new RandomSource(seed);
  const names = ['berlin', 'paris', 'rome'];
  const trace: string[] = [];
  using shops = new Collection(names, schema, random.pick([300, 1_000_000]));
  try {
    for (let i = 0; i < 60; i++) {
      const name = random.pick(names);
      const sql = randomChange(random);
      trace.push(`${name}: ${sql}`);
      try {
        shops.write(name, sql);
      } catch (error) {
        assert.match(String((error as { code?: string }).code), /^(CONSTRAINT_VIOLATION|SQL_ERROR)$/);
      }
      if (random.chance(0.3)) {
        const taken = random.pick(names);
        trace.push(`take ${taken}`);
        shops.takeSome({ name: taken });
      }
      if (random.chance(0.1)) {
        shops.restart();
        shops.take(...names);
        shops.check();
      }
      if (random.chance(0.05)) {
        trace.push('remove paris');
        shops.remove('paris');
        shops.take('berlin', 'rome');
        shops.check('berlin', 'rome');
      }
    }
    shops.take(...names);
    shops.check();
  } catch (error) {
    throw new Error(`seed ${seed}: ${(error as Error).stack}\n${trace.join('\n')}`, { cause: error });
  }
}

test('a database of several sources equals them, also while their schemas differ', () => {
  const { QUORATE_SEEDS: count = '3' } = process.env;
  for (const seed of seedRange(Number(count), 0)) {
    run(seed);
  }
});

test('sources that cannot share a table are refused with the reason, and a single one can change it', () => {
  using shops = new Collection(['berlin'], ['CREATE TABLE product (id INTEGER PRIMARY KEY, price REAL, name TEXT)']);
  shops.write('berlin', "INSERT INTO product VALUES (1, 5, 'Tea')");
  shops.take('berlin');
  const refused: [RegExp, string][] = [
    [
      /product does not have the same primary key/,
      'CREATE TABLE product (id INTEGER, price REAL, PRIMARY KEY (id, price)) WITHOUT ROWID',
    ],
    [
      /"price" TEXT in one source and "price" REAL in another/,
      'CREATE TABLE product (id INTEGER PRIMARY KEY, price TEXT)',
    ],
    [/product already has a column with the name source/, 'CREATE TABLE product (id INTEGER PRIMARY KEY, Source TEXT)'],
  ];
  for (const [i, [message, sql]] of refused.entries()) {
    shops.add(`other${i}`, sql);
    assert.throws(() => shops.take(`other${i}`), { code: 'INVALID_ARGUMENT', message });
    shops.sources.delete(`other${i}`);
  }
  shops.check();
  shops.write('berlin', 'DROP TABLE product', 'CREATE TABLE product (name TEXT, id TEXT PRIMARY KEY, price INT)');
  shops.write('berlin', "INSERT INTO product VALUES ('Tea', 'x', 4)");
  shops.take('berlin');
  shops.check();
});

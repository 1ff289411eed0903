import assert from 'node:assert/strict';
import { copyFileSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { RandomSource } from '../../../test/random-source.ts';
import { hasDefaultSeeds, seedRange } from '../../../test/seeds.ts';
import { patch } from '../../../test/simulation/mutation-tools.ts';
import { ReplicaConnection } from '../connections/replica-connection.ts';
import { ApplyRound } from '../merge/apply-round.ts';
import { MergeNode } from '../merge/testing/merge-node.ts';
import { summarizeChanges } from '../schema/readable-operations.ts';
import type { PublishedTable } from './publication.ts';
import { PublishedContent } from './published-content.ts';
import { PublishedRows, resolvePublishedTables } from './published-schema.ts';

/** A source and its publication, as files in a temporary folder. */
class PublishedShop implements Disposable {
  readonly #directory = mkdtempSync(path.join(tmpdir(), 'quorate-publication-'));
  readonly source: MergeNode;
  readonly publication: MergeNode;

  /** @param slot the publication with slot 2 takes rows in small transactions */
  constructor(slot: number, schema: readonly string[]) {
    this.source = new MergeNode(path.join(this.#directory, 'source'), 0, () => 1);
    this.publication = new MergeNode(path.join(this.#directory, 'publication'), slot, () => 1);
    this.write(...schema);
  }

  write(...statements: readonly string[]): void {
    const { connection } = this.source;
    this.source.transact(() => {
      connection.beginClient();
      for (const sql of statements) {
        connection.run({ sql });
      }
      return connection.endClient();
    });
  }

  /** All files of the publication, and its log. */
  bytes(): Buffer {
    const files = ['', '-wal'].map((suffix) => readFileSync(this.publication.file + suffix));
    return Buffer.concat([...files, ...this.publication.log.map(({ operations }) => operations)]);
  }

  [Symbol.dispose](): void {
    this.source[Symbol.dispose]();
    this.publication[Symbol.dispose]();
    rmSync(this.#directory, { recursive: true });
  }
}

function select({ connection }: MergeNode, sql: string): unknown[] {
  return connection.mergeConnection.db.prepare(sql).all();
}

const schema = [
  'CREATE TABLE customer (id INTEGER PRIMARY KEY, region TEXT, code TEXT UNIQUE COLLATE NOCASE, passport TEXT UNIQUE, name)',
  'CREATE INDEX customer_region ON customer (region, name)',
  `CREATE TABLE orders (customer_id INTEGER REFERENCES customer ON DELETE CASCADE,
    other_id INTEGER REFERENCES customer ON DELETE SET NULL, total REAL)`,
  `CREATE TABLE item (k TEXT, n INTEGER, order_code TEXT REFERENCES customer (code) ON UPDATE CASCADE ON DELETE CASCADE,
    PRIMARY KEY (k, n)) WITHOUT ROWID`,
  'CREATE TABLE part (id INTEGER PRIMARY KEY, k TEXT, n INTEGER, FOREIGN KEY (k, n) REFERENCES item ON DELETE CASCADE)',
  'CREATE TABLE secret (id INTEGER PRIMARY KEY, text TEXT)',
  `INSERT INTO customer SELECT value, iif(value % 2, 'eu', 'us'), char(96 + value), 'secret ' || value, value
    FROM json_each('[1,2,3,4,5,6,7,8,9,10,11,12]')`,
  'INSERT INTO orders SELECT id, 13 - id, id / 2.0 FROM customer',
  "INSERT INTO item SELECT 'x', id, lower(code) FROM customer",
  'INSERT INTO part SELECT n, k, n FROM item',
];

const tables: readonly (readonly PublishedTable[])[] = [
  [
    { name: 'part', through: 'item' },
    { name: 'orders', through: 'Customer', where: 'total > 1' },
    { name: 'customer', columns: ['id', 'region', 'code'], where: "region = 'eu'" },
    { name: 'item', through: 'customer' },
  ],
  [
    { name: 'customer', where: "region IN ('eu', 'us') AND name <> 1" },
    { name: 'item', through: 'customer', where: 'n > 1' },
    { name: 'part', through: 'item', columns: ['id', 'k', 'n'] },
  ],
];

const publications = tables.map((published) => ({ source: 'shop', tables: published }));

/** What the publications contain, written by hand. */
const expected: readonly Record<string, string>[] = [
  {
    customer: "SELECT id, region, code FROM customer WHERE region = 'eu'",
    orders: `SELECT rowid, * FROM orders WHERE total > 1 AND
      (customer_id IN (SELECT id FROM customer WHERE region = 'eu') OR other_id IN (SELECT id FROM customer WHERE region = 'eu'))`,
    item: "SELECT * FROM item WHERE (SELECT region FROM customer WHERE code = order_code) = 'eu'",
    part: `SELECT part.* FROM part JOIN item USING (k, n) JOIN customer ON code = order_code WHERE region = 'eu'`,
  },
  {
    customer: "SELECT * FROM customer WHERE region IN ('eu', 'us') AND name <> 1",
    item: `SELECT item.* FROM item JOIN customer ON code = order_code WHERE region IN ('eu', 'us') AND name <> 1 AND n > 1`,
    part: `SELECT part.* FROM part JOIN item USING (k, n) JOIN customer ON code = order_code
      WHERE region IN ('eu', 'us') AND name <> 1 AND n > 1`,
  },
];

/** A random change of few rows, so that most of them have relations. */
function randomChange(random: RandomSource): string {
  const key = () => random.int(1, 12);
  const region = () => random.pick(["'eu'", "'us'", "'asia'", 'NULL']);
  const code = () => random.pick(["'a'", "'b'", "'C'", "'m'", "'n'", "'o'", 'NULL']);
  const text = () => random.pick(["'x'", "'y'"]);
  const changes = [
    () =>
      `INSERT OR IGNORE INTO customer (id, region, code, passport, name) VALUES (${key()}, ${region()}, ${code()}, 'secret ${random.int(13, 99)}', ${key()})`,
    () => `REPLACE INTO customer (id, region, code, name) VALUES (${key()}, ${region()}, ${code()}, ${key()})`,
    () => `UPDATE customer SET region = ${region()} WHERE id = ${key()}`,
    () => `UPDATE customer SET region = ${region()} WHERE region = ${region()}`,
    () => `UPDATE OR IGNORE customer SET code = ${code()} WHERE id = ${key()}`,
    () =>
      `UPDATE OR IGNORE customer SET passport = 'secret ${random.int(13, 99)}', name = ${key()} WHERE id = ${key()}`,
    () => `DELETE FROM customer WHERE id = ${key()}`,
    () =>
      `INSERT INTO orders SELECT id, ${key()}, ${key()} FROM customer WHERE id = ${key()} AND ${key()} IN (SELECT id FROM customer)`,
    () => `UPDATE orders SET total = ${key() / 4}, customer_id = (SELECT max(id) FROM customer) WHERE rowid = ${key()}`,
    () => `INSERT OR IGNORE INTO item SELECT ${text()}, ${key()}, lower(code) FROM customer WHERE id = ${key()}`,
    () => `UPDATE item SET order_code = (SELECT code FROM customer WHERE id = ${key()}) WHERE n = ${key()}`,
    () => `INSERT OR IGNORE INTO part SELECT ${key()}, k, n FROM item WHERE n = ${key()}`,
    () => `INSERT OR REPLACE INTO secret VALUES (${key()}, 'secret')`,
  ];
  const schemaChanges = [
    () => `ALTER TABLE customer ADD COLUMN x${random.int(1, 3)} DEFAULT 'secret'`,
    () => `ALTER TABLE customer DROP COLUMN x${random.int(1, 3)}`,
    () => 'DROP INDEX IF EXISTS customer_region',
  ];
  return random.pick(random.chance(0.05) ? schemaChanges : changes)();
}

function tryToWrite(shop: PublishedShop, statements: readonly string[]): void {
  try {
    shop.write(...statements);
  } catch (error) {
    assert.match(String((error as { code?: string }).code), /^(CONSTRAINT_VIOLATION|SQL_ERROR)$/);
  }
}

/** Compares a publication with its source after random changes. Returns the number of published rows that were compared. */
function run(seed: number): number {
  const random = new RandomSource(seed);
  using shop = new PublishedShop(random.int(1, 2), schema);
  const trace: string[] = [];
  let used = random.int(0, 1);
  let rows = 0;
  try {
    for (let round = 0; round < 10; round++) {
      for (let i = random.int(0, 6); i > 0; i--) {
        const statements = Array.from({ length: random.int(1, 3) }, () => randomChange(random));
        trace.push(statements.join('; '));
        tryToWrite(shop, statements);
      }
      const isChanged = round === 0 || random.chance(0.15);
      used = isChanged ? 1 - used : used;
      const definition = isChanged ? publications[used] : undefined;
      const isInterrupted = random.chance(0.3);
      trace.push(`take ${used}${isInterrupted ? ', interrupted' : ''}`);
      if (isInterrupted) {
        shop.publication.pullOneTransaction(shop.source, definition);
        shop.publication.restart();
      }
      shop.publication.pull(shop.source, isInterrupted ? undefined : definition);
      rows += compare(shop, expected[used] as Record<string, string>);
    }
  } catch (error) {
    throw new Error(`seed ${seed}: ${(error as Error).stack}\n${trace.join('\n')}`, { cause: error });
  }
  return rows;
}

function compare({ source, publication }: PublishedShop, contents: Record<string, string>): number {
  let rows = 0;
  for (const [table, sql] of Object.entries(contents)) {
    const columns = table === 'orders' ? 'rowid, *' : '*';
    const published = select(publication, `SELECT ${columns} FROM ${table} ORDER BY 1, 2`);
    assert.deepEqual(published, select(source, `${sql} ORDER BY 1, 2`), table);
    rows += published.length;
  }
  return rows;
}

test('a publication equals the rows of its source that match its conditions', () => {
  const { QUORATE_SEEDS: count = '8' } = process.env;
  const rows = seedRange(Number(count), 0).map((seed) => run(seed));
  assert.ok(!hasDefaultSeeds || Math.max(...rows) > 100, `the seeds compare too few rows: ${rows.join()}`);
});

test('the random changes notice when children of published rows are forgotten', () => {
  using _ = patch(PublishedContent.prototype, 'addPublishedChildren', () => (rows) => rows);
  assert.throws(() => {
    for (let seed = 0; seed < 20; seed++) {
      run(seed);
    }
  }, /seed/);
});

test('a publication never contains a byte of other rows and columns', () => {
  using shop = new PublishedShop(1, schema);
  const region = (name: string, id: number) => `UPDATE customer SET region = '${name}' WHERE id = ${id}`;
  for (const statements of [
    [],
    ["INSERT INTO customer (id, region, code, passport) VALUES (20, 'us', 'secret code', 'secret')"],
    ["UPDATE customer SET code = 'public code' WHERE id = 20", region('eu', 20)],
    ["ALTER TABLE customer ADD COLUMN more DEFAULT 'secret'", "INSERT INTO secret VALUES (1, 'secret')"],
    ['ALTER TABLE customer RENAME COLUMN passport TO document', 'CREATE INDEX documents ON customer (document)'],
    // What happens within one transaction counts by its net effect.
    [region('us', 20), "UPDATE customer SET code = 'secret code' WHERE id = 20"],
    [
      region('eu', 3),
      "UPDATE customer SET code = 'secret' WHERE id = 3",
      "UPDATE customer SET code = 'x' WHERE id = 3",
    ],
  ]) {
    shop.write(...statements);
    shop.publication.pull(shop.source, statements.length === 0 ? publications[0] : undefined);
  }
  const bytes = shop.bytes();
  assert.ok(bytes.includes('public code'));
  assert.ok(!bytes.includes('secret'));
});

test('an interrupted copy continues where it was, also when the source has changed', () => {
  using shop = new PublishedShop(2, schema);
  let { continuation } = shop.publication.pullOneTransaction(shop.source, publications[1]);
  while (continuation !== undefined && continuation.comparison?.tables[0] !== 'item') {
    ({ continuation } = shop.publication.pullOneTransaction(shop.source, publications[1], continuation));
  }
  assert.deepEqual(continuation?.comparison?.tables, ['item', 'part']);
  shop.write("UPDATE customer SET region = 'asia' WHERE id = 2", 'DELETE FROM customer WHERE id = 3');
  shop.publication.restart();
  const continued: (readonly string[])[] = [];
  using _ = patch(ApplyRound.prototype, 'compare', (compare) => {
    return function (this: ApplyRound, comparison) {
      continued.push(comparison.tables);
      return compare.call(this, comparison);
    };
  });
  shop.publication.pull(shop.source);
  assert.deepEqual(continued[0], ['item', 'part']);
  compare(shop, expected[1] as Record<string, string>);
});

test('unique values move between rows of which a part fits into the transaction, with their children', () => {
  using shop = new PublishedShop(2, schema);
  shop.publication.pull(shop.source, publications[0]);
  const long = 'long'.repeat(25);
  shop.write(
    `UPDATE customer SET code = '${long}' WHERE id = 1`,
    "UPDATE customer SET code = 'new' WHERE id = 3",
    "UPDATE customer SET code = 'c' WHERE id = 1",
    `INSERT INTO item VALUES ('${long.repeat(3)}', 1, 'new')`,
  );
  shop.publication.pull(shop.source);
  compare(shop, expected[0] as Record<string, string>);
});

test('writes that concern no published row do not add transactions to the publication', () => {
  using shop = new PublishedShop(1, schema);
  shop.publication.pull(shop.source, publications[0]);
  const { lastTxId } = shop.publication;
  for (let i = 0; i < 5; i++) {
    shop.write(`UPDATE customer SET passport = ${i} WHERE id = 1`);
    shop.publication.pull(shop.source);
  }
  assert.equal(shop.publication.lastTxId, lastTxId);
});

test('a publication without a parent table has no foreign keys to it, and can become an ordinary database', () => {
  using shop = new PublishedShop(1, [
    'CREATE TABLE customer (id INTEGER PRIMARY KEY, code UNIQUE)',
    'CREATE TABLE item (id INTEGER PRIMARY KEY)',
    `CREATE TABLE orders (
      id INTEGER PRIMARY KEY, -- its number
      customer_id INTEGER CONSTRAINT buyer REFERENCES "Customer" ON DELETE SET NULL DEFERRABLE INITIALLY DEFERRED NOT NULL,
      item_id INTEGER REFERENCES item (id) ON UPDATE CASCADE,
      code, -- of the customer
      CONSTRAINT coded FOREIGN KEY (code) REFERENCES customer (code) MATCH FULL ON DELETE NO ACTION,
      CHECK (id > 0)
    )`,
    "INSERT INTO customer VALUES (1, 'a')",
    'INSERT INTO item VALUES (1)',
    "INSERT INTO orders VALUES (1, 1, 1, 'a'), (2, 1, 1, 'a')",
  ]);
  const { source, publication } = shop;
  const replica = ReplicaConnection.open(`${publication.file}-replica`);
  using _ = { [Symbol.dispose]: () => replica.close() };
  const parents = (...published: PublishedTable[]) => {
    const tables = [{ name: 'orders' }, { name: 'item' }, ...published];
    const from = publication.lastTxId + 1;
    publication.pull(source, { source: 'shop', tables });
    const records = publication.records(from);
    for (const { operations, schemaHash } of records) {
      replica.begin();
      replica.apply(operations, schemaHash);
      replica.commit();
    }
    assert.deepEqual(select(publication, 'SELECT * FROM orders'), select(source, 'SELECT * FROM orders'));
    const keys = select(publication, `SELECT "table" || '.' || "from" AS key FROM pragma_foreign_key_list('orders')`);
    return { keys: keys.map((row) => (row as { key: string }).key).sort(), records };
  };
  const all = ['Customer.customer_id', 'customer.code', 'item.item_id'];
  assert.deepEqual(parents({ name: 'customer' }).keys, all);
  assert.deepEqual(parents({ name: 'customer', columns: ['id'] }).keys, ['Customer.customer_id', 'item.item_id']);
  const { keys, records } = parents();
  assert.deepEqual(keys, ['item.item_id']);
  const changed = records.flatMap(({ operations }) => summarizeChanges(operations).tables.map(({ name }) => name));
  assert.deepEqual(changed, ['quorate_publication']);

  const write = (sql: string) =>
    publication.transact(() => {
      publication.connection.beginClient();
      publication.connection.run({ sql });
      return publication.connection.endClient();
    });
  write('DELETE FROM orders WHERE id = 1');
  write("INSERT INTO orders VALUES (3, 7, 1, 'b')");
  assert.throws(() => write("INSERT INTO orders VALUES (4, 7, 2, 'b')"), { code: 'CONSTRAINT_VIOLATION' });
  assert.throws(() => write("INSERT INTO orders VALUES (0, 7, 1, 'b')"), { code: 'CONSTRAINT_VIOLATION' });
});

test('what cannot be published is refused with the reason', () => {
  using shop = new PublishedShop(1, [
    ...schema,
    'CREATE TABLE person (id INTEGER PRIMARY KEY, first, last, name AS (first || last))',
  ]);
  const refused: [RegExp, ...PublishedTable[]][] = [
    [/no table nothing/, { name: 'nothing' }],
    [/published twice/, { name: 'customer' }, { name: 'Customer' }],
    [/through customer, which is not published/, { name: 'orders', through: 'customer' }],
    [/customer is published through itself/, { name: 'customer', through: 'Customer' }],
    [/through itself/, { name: 'customer', through: 'item' }, { name: 'item', through: 'customer' }],
    [/condition.*empty/, { name: 'customer', where: ' -- region' }],
    [/not published/, { name: 'customer', through: '' }],
    [/no foreign key to customer/, { name: 'secret', through: 'customer' }, { name: 'customer' }],
    [/customer.id must be published.* primary key/, { name: 'customer', columns: ['region'] }],
    [/customer.code must be/, { name: 'customer', columns: ['id'] }, { name: 'item', through: 'customer' }],
    [/no column age/, { name: 'customer', columns: ['id', 'age'] }],
    [
      /person needs columns that are not published: no such column: last/,
      { name: 'person', columns: ['id', 'first', 'name'] },
    ],
    [/no such column: age/, { name: 'customer', where: 'age > 18' }],
  ];
  for (const [message, ...published] of refused) {
    const publication = { source: 'shop', tables: published };
    const error = { code: 'INVALID_ARGUMENT', message, hint: /./ };
    assert.throws(() => shop.publication.pull(shop.source, publication), error);
  }
});

test('a publication stops when a listed column is renamed, until it is changed', () => {
  using shop = new PublishedShop(1, schema);
  const customers = (column: string) => ({ source: 'shop', tables: [{ name: 'customer', columns: ['id', column] }] });
  shop.publication.pull(shop.source, customers('region'));
  shop.write('ALTER TABLE customer RENAME COLUMN region TO area');
  assert.throws(() => shop.publication.pull(shop.source), { message: /no column region/ });
  shop.publication.pull(shop.source, customers('code'));
  assert.deepEqual(
    select(shop.publication, 'SELECT * FROM customer'),
    select(shop.source, 'SELECT id, code FROM customer'),
  );
});

test('a row for which the condition fails is not published, and does not stop the publication', () => {
  using shop = new PublishedShop(1, [
    'CREATE TABLE c (id INTEGER PRIMARY KEY, n, j)',
    'CREATE TABLE d (k TEXT PRIMARY KEY, j) WITHOUT ROWID',
    'CREATE TABLE e (id INTEGER PRIMARY KEY, c_id INTEGER REFERENCES c)',
    "INSERT INTO c (id, n, j) VALUES (1, 5, '[0,1]'), (2, 5, 'not json'), (3, -9223372036854775808, '[0,1]')",
    "INSERT INTO d VALUES (CAST(x'61ff' AS TEXT), '[1]'), ('a', 'not json'), ('b', '[2]')",
    'INSERT INTO e SELECT id, id FROM c',
    'ALTER TABLE d ADD COLUMN x AS (j ->> 0)',
  ]);
  const published = () => {
    shop.publication.pull(shop.source);
    return select(shop.publication, 'SELECT id FROM c UNION ALL SELECT hex(k) FROM d UNION ALL SELECT -id FROM e')
      .map((row) => Object.values(row as object).join())
      .join(' ');
  };
  const tables = [
    { name: 'c', where: "json_extract(j, '$[1]') = 1 AND abs(n) > 1" },
    { name: 'd', where: 'x = 1' },
    { name: 'e', through: 'c' },
  ];
  shop.publication.pull(shop.source, { source: 'shop', tables });
  assert.equal(published(), '1 61FF -1');
  shop.write("UPDATE c SET j = 'not json' WHERE id = 1", "UPDATE c SET j = '[0,1]' WHERE id = 2");
  assert.equal(published(), '2 61FF -2');
  const { mergeConnection } = shop.source.connection;
  const rows = new PublishedRows(
    mergeConnection.db,
    resolvePublishedTables(mergeConnection, { source: 'shop', tables }),
  );
  const found = [1, 2, 3].map((id) => rows.isRowPublished('c', [id]));
  assert.deepEqual(found, [false, true, false], 'writes of subscribers are checked alike');
});

test('a publication stops when a column of a condition that can fail is renamed, and keeps its rows', () => {
  using shop = new PublishedShop(1, [
    'CREATE TABLE c (id INTEGER PRIMARY KEY, j)',
    `INSERT INTO c VALUES (1, '{"x":1}'), (2, 'not json')`,
  ]);
  shop.publication.pull(shop.source, { source: 'shop', tables: [{ name: 'c', where: "j ->> 'x' = 1" }] });
  const ids = () => select(shop.publication, 'SELECT id FROM c').length;
  assert.equal(ids(), 1);
  shop.write('ALTER TABLE c RENAME COLUMN j TO k');
  assert.throws(() => shop.publication.pull(shop.source), /no such column: j/);
  assert.equal(ids(), 1);
});

test('a publication of related tables continues when its source gets a new file, as after a snapshot', () => {
  using shop = new PublishedShop(1, schema);
  shop.publication.pull(shop.source, publications[0]);
  shop.write("UPDATE customer SET region = 'eu' WHERE id = 2");
  shop.publication.pull(shop.source);
  shop.write("UPDATE customer SET region = 'eu' WHERE id = 4");
  const { databaseId, term, firstTxId, lastTxId, log } = shop.source;
  const file = `${shop.source.file}-snapshot`;
  for (const suffix of ['', '-wal']) {
    copyFileSync(shop.source.file + suffix, file + suffix);
  }
  shop.publication.pull({ databaseId, term, firstTxId, lastTxId, log, file });
  assert.equal(select(shop.publication, 'SELECT id FROM part WHERE id IN (2, 4)').length, 2);
});

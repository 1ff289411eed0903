/** Subscribers of a publication that write, in one process. */
import assert from 'node:assert/strict';
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { RandomSource } from '../../../test/random-source.ts';
import { seedRange } from '../../../test/seeds.ts';
import { CaptureBuffer } from '../capture/capture-buffer.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { ownersTableSql } from '../merge/client-rules.ts';
import { conflictsTableSql, membersTableSql } from '../merge/conflict-log.ts';
import { MergeNode } from '../merge/testing/merge-node.ts';
import { hasLocalChanges, rowChanges } from '../operations/row-changes.ts';
import type { TableShape } from '../tables/table-shape.ts';
import type { PublishedTable } from './publication.ts';
import { subscriberScope, withSubscriberTables } from './subscribers.ts';

/** In memory, because no power is lost here. */
const folder = existsSync('/dev/shm') ? '/dev/shm' : tmpdir();

const schema = [
  membersTableSql,
  conflictsTableSql,
  `CREATE TABLE customer (id INTEGER PRIMARY KEY, region TEXT, code TEXT UNIQUE, passport TEXT UNIQUE, name,
    CHECK (passport <> 'refused' OR name > 0))`,
  'CREATE TABLE orders (customer_id INTEGER REFERENCES customer ON DELETE CASCADE, total REAL, note)',
  'CREATE TABLE tag (k TEXT PRIMARY KEY, region TEXT, v)',
  'CREATE TABLE secret (id INTEGER PRIMARY KEY, customer_id INTEGER REFERENCES customer, text TEXT)',
  "INSERT INTO secret VALUES (1, NULL, 'secret')",
];

const tables: readonly PublishedTable[] = [
  { name: 'customer', columns: ['id', 'region', 'code', 'name'], where: "region = 'eu'" },
  { name: 'orders', through: 'customer', where: 'total > 1' },
  { name: 'tag', where: "region = 'eu'" },
];

/** What the publication contains, written by hand. */
const expected = {
  customer: "SELECT id, region, code, name FROM customer WHERE region = 'eu'",
  orders:
    "SELECT rowid, * FROM orders WHERE total > 1 AND customer_id IN (SELECT id FROM customer WHERE region = 'eu')",
  tag: "SELECT rowid, * FROM tag WHERE region = 'eu'",
};

/** What subscribers must never change. */
const hidden = {
  customer: "SELECT * FROM customer WHERE region IS NOT 'eu'",
  passports: 'SELECT id, passport FROM customer',
  tag: "SELECT rowid, * FROM tag WHERE region IS NOT 'eu'",
  secret: 'SELECT * FROM secret',
  orders: `SELECT rowid, * FROM orders WHERE rowid NOT IN (SELECT rowid FROM (${expected.orders}))`,
};

/**
 * The passports that each customer id may have after a record, whose changes the hub can accept or refuse. A passport moves with its row,
 * and only to an id that was free or that the record has vacated. A new row has none.
 */
function possiblePassports(
  before: readonly Record<string, unknown>[],
  operations: Uint8Array,
): Map<unknown, unknown[]> {
  const possible = new Map(before.map(({ id, passport }) => [id, [passport]]));
  const occupied = new Set(possible.keys());
  const at = (id: unknown) => possible.get(id) ?? [null];
  const arrive = (id: unknown, passports: unknown[]) => occupied.has(id) || possible.set(id, [...at(id), ...passports]);
  for (const { change } of rowChanges(operations).filter(({ table }) => table.name === 'customer')) {
    const [id, newId] = [...change.key, ...change.newKey];
    if (change.kind === rowItems.insert) {
      arrive(id, [null]);
    } else if (change.kind === rowItems.delete) {
      occupied.delete(id);
    } else if (newId !== undefined) {
      occupied.delete(id);
      arrive(newId, at(id));
    }
  }
  return possible;
}

/** A hub, a publication of it, and its subscribers. */
class Region implements Disposable {
  readonly #directory = mkdtempSync(path.join(folder, 'quorate-subscribers-'));
  readonly shop: MergeNode;
  readonly publication: MergeNode;
  readonly subscribers: readonly MergeNode[];
  nowMs = 1_800_000_000_000;

  /** @param slot the publication with slot 2 takes rows in small transactions */
  constructor(content: readonly string[], count = 1, slot = 1) {
    const clock = () => this.nowMs;
    this.shop = new MergeNode(path.join(this.#directory, 'shop'), 0, clock);
    this.publication = new MergeNode(path.join(this.#directory, 'shop-eu'), slot, clock);
    this.write(this.shop, ...schema, ...content);
    this.publication.pull(this.shop, withSubscriberTables('shop-eu', { source: 'shop', tables }));
    this.subscribers = Array.from({ length: count }, (_, i) => this.#subscribe(3 + i));
  }

  #subscribe(slot: number): MergeNode {
    const file = path.join(this.#directory, `region ${slot}`);
    const lastKeys = ['customer', 'orders', 'tag'].map((table) => {
      return { table, key: Number(select(this.shop, `SELECT ifnull(max(rowid), 0) AS key FROM ${table}`)[0]?.['key']) };
    });
    this.publication.copyForMembers([file], lastKeys);
    const subscriber = new MergeNode(file, slot, () => this.nowMs);
    const id = Buffer.from(subscriber.databaseId).toString('hex');
    this.write(this.shop, `INSERT INTO quorate_members VALUES (${slot}, 'region ${slot}', x'${id}', '', 'shop-eu')`);
    return subscriber;
  }

  write(node: MergeNode, ...statements: readonly string[]): void {
    this.nowMs += 10;
    node.transact(() => {
      node.connection.beginClient();
      for (const sql of statements) {
        node.connection.run({ sql });
      }
      return node.connection.endClient();
    });
  }

  /** Merges transactions of a subscriber, and checks that they change nothing else. */
  push(subscriber: MergeNode, count = Number.POSITIVE_INFINITY): void {
    const from = subscriber.lastTxIdMergedBy(this.shop) + 1;
    const records = subscriber.records(from).filter(({ operations }) => hasLocalChanges(operations));
    for (const record of records.slice(0, count)) {
      const scope = subscriberScope(this.publication.file, 'shop-eu', [record.schemaHash]);
      subscriber.scope = JSON.stringify(scope);
      const before = this.#hidden();
      this.shop.merge(subscriber, record);
      const after = this.#hidden();
      const possible = possiblePassports(before.passports, record.operations);
      const changed = after.passports.filter(({ id, passport }) => !(possible.get(id) ?? [null]).includes(passport));
      // Foreign key actions also delete rows that are not published.
      const orders = before.orders.filter((row) => after.orders.some(({ rowid }) => rowid === row['rowid']));
      assert.deepEqual({ ...after, passports: changed }, { ...before, passports: [], orders });
    }
  }

  /** Merges what a subscriber has written, and brings it the result. */
  exchange(subscriber: MergeNode): void {
    this.push(subscriber);
    this.publication.pull(this.shop);
    subscriber.pull(this.publication);
  }

  #hidden() {
    const rows = Object.entries(hidden).map(([name, sql]) => [name, select(this.shop, `${sql} ORDER BY 1`)]);
    return Object.fromEntries(rows) as Record<keyof typeof hidden, Record<string, unknown>[]>;
  }

  /** Merges everything, and checks that subscribers have exactly what is published. */
  converge(): void {
    for (const subscriber of this.subscribers) {
      this.push(subscriber);
    }
    this.publication.pull(this.shop);
    for (const subscriber of this.subscribers) {
      assert.equal(subscriber.pull(this.publication).pendingRows, 0);
      for (const [table, sql] of Object.entries(expected)) {
        const columns = table === 'customer' ? '*' : 'rowid, *';
        const found = select(subscriber, `SELECT ${columns} FROM ${table} ORDER BY 1`);
        assert.deepEqual(found, select(this.shop, `${sql} ORDER BY 1`), table);
      }
      const files = ['', '-wal'].map((suffix) => readFileSync(subscriber.file + suffix));
      const bytes = Buffer.concat([...files, ...subscriber.log.map(({ operations }) => operations)]);
      assert.ok(!bytes.includes('secret') && bytes.includes('region 3'));
    }
  }

  [Symbol.dispose](): void {
    for (const node of [this.shop, this.publication, ...this.subscribers]) {
      node[Symbol.dispose]();
    }
    rmSync(this.#directory, { recursive: true });
  }
}

function select({ connection }: MergeNode, sql: string): Record<string, unknown>[] {
  return connection.mergeConnection.db.prepare(sql).all();
}

function tryToWrite(region: Region, node: MergeNode, statements: readonly string[]): void {
  try {
    region.write(node, ...statements);
  } catch (error) {
    assert.match(String((error as { code?: string }).code), /^(CONSTRAINT_VIOLATION|SQL_ERROR)$/);
  }
}

/** A change that works on both ends, mostly of the same few rows. */
function randomChange(random: RandomSource): string {
  const key = () => random.int(1, 4);
  const region = () => random.pick(["'eu'", "'eu'", "'eu'", "'us'", 'NULL']);
  const code = () => random.pick(["'a'", "'b'", "'c'", "'d'", 'NULL']);
  return random.pick([
    () => `INSERT OR IGNORE INTO customer (id, region, code, name) VALUES (${key()}, ${region()}, ${code()}, ${key()})`,
    () => `INSERT INTO customer (region, name) VALUES (${region()}, ${key()})`,
    () => `UPDATE customer SET region = ${region()} WHERE id = ${key()}`,
    () => `UPDATE customer SET region = ${region()} WHERE name = ${key()}`,
    () => `UPDATE OR IGNORE customer SET code = ${code()}, name = ${key()} WHERE id = ${key()}`,
    () => `UPDATE customer SET name = ${key()} WHERE id = ${key()}`,
    () => `UPDATE OR IGNORE customer SET id = ${key()} WHERE id = ${key()}`,
    () => `DELETE FROM customer WHERE id = ${key()}`,
    () => `INSERT INTO orders SELECT id, ${key()}, ${key()} FROM customer WHERE id = ${key()}`,
    () => `INSERT INTO orders SELECT id, ${key()}, ${key()} FROM customer WHERE region = 'eu'`,
    () => `UPDATE orders SET total = ${key()}, customer_id = (SELECT max(id) FROM customer) WHERE note = ${key()}`,
    () => `DELETE FROM orders WHERE note = ${key()}`,
    () => `INSERT OR REPLACE INTO tag VALUES (${key()}, ${region()}, ${key()})`,
    () => `UPDATE tag SET v = ${key()} WHERE k = ${key()}`,
  ])();
}

function run(seed: number): void {
  const random = new RandomSource(seed);
  const content = Array.from({ length: 5 }, (_, i) => {
    return `INSERT INTO customer VALUES (${i}, '${i % 3 === 0 ? 'us' : 'eu'}', NULL, 'secret ${i}', ${i})`;
  });
  using region = new Region(content, random.int(1, 2), random.int(1, 2));
  const { shop, publication } = region;
  const trace: string[] = [];
  try {
    for (let step = 0; step < 40; step++) {
      const subscriber = random.pick(region.subscribers);
      const writer = random.chance(0.4) ? shop : subscriber;
      const statements = Array.from({ length: random.int(1, 3) }, () => randomChange(random));
      const events = [
        () => tryToWrite(region, writer, statements),
        () => tryToWrite(region, writer, statements),
        () => region.push(subscriber, random.int(1, 3)),
        () => publication.pull(shop),
        () => subscriber.pull(publication),
        () => subscriber.restart(),
        () => tryToWrite(region, shop, [`ALTER TABLE tag ADD COLUMN x${random.int(1, 2)} DEFAULT ${step}`]),
        () => tryToWrite(region, shop, [`ALTER TABLE tag DROP COLUMN x${random.int(1, 2)}`]),
      ];
      const event = random.chance(0.9) ? random.int(0, 4) : random.int(5, 7);
      trace.push(event < 2 ? `${writer.slot}: ${statements.join('; ')}` : `event ${event} ${subscriber.slot}`);
      events[event]?.();
    }
    region.converge();
  } catch (error) {
    throw new Error(`seed ${seed}: ${(error as Error).stack}\n${trace.join('\n')}`, { cause: error });
  }
}

test('a hub and subscribers that write become equal, and nothing unpublished is read or changed', () => {
  const { QUORATE_SEEDS: count = '12' } = process.env;
  for (const seed of seedRange(Number(count), 0)) {
    run(seed);
  }
});

const customers = [
  "INSERT INTO customer VALUES (1, 'eu', 'a', 'secret 1', 1), (2, 'us', 'taken', 'secret 2', 2), (3, 'eu', 'c', 'secret 3', 3)",
  "INSERT INTO tag VALUES ('x', 'us', 'secret')",
];

test('a hidden column moves with its row to the key of a deleted one', () => {
  using region = new Region(customers);
  const [subscriber] = region.subscribers as [MergeNode];
  region.write(subscriber, 'DELETE FROM customer WHERE id = 1', 'UPDATE customer SET id = 1 WHERE id = 3');
  region.converge();
  assert.equal(select(region.shop, 'SELECT passport FROM customer WHERE id = 1')[0]?.['passport'], 'secret 3');
});

test('a subscriber refuses writes that its publication would not show', () => {
  using region = new Region(customers);
  const [subscriber] = region.subscribers as [MergeNode];
  for (const [sql, message] of [
    ["INSERT INTO customer (region) VALUES ('us')", /only rows of customer where region = 'eu'/],
    ['UPDATE customer SET region = NULL WHERE id = 1', /only rows of customer where/],
    ['INSERT INTO orders VALUES (1, 1, NULL)', /only rows of orders where total > 1, with a parent in customer/],
    ['INSERT INTO orders VALUES (NULL, 7, NULL)', /with a parent in customer/],
    ["INSERT INTO quorate_members VALUES (9, 'other', x'09', '')", /cannot change quorate_members/],
    ['CREATE TABLE own (id)', /takes its schema from a publication/],
  ] as const) {
    assert.throws(() => region.write(subscriber, sql), { message }, sql);
  }
  // Only the result of a transaction counts.
  region.write(
    subscriber,
    'INSERT INTO customer (id, name) VALUES (7, 7)',
    "UPDATE customer SET region = 'eu' WHERE id = 7",
  );
  region.converge();
  assert.equal(select(region.shop, 'SELECT name FROM customer WHERE id = 7')[0]?.['name'], 7n);
});

test('a hub refuses what was published before, and what was never visible, without telling more', () => {
  using region = new Region(customers);
  const { shop } = region;
  const [subscriber] = region.subscribers as [MergeNode];
  region.write(
    shop,
    "UPDATE customer SET region = 'us', code = 'secret 1' WHERE id = 1",
    "UPDATE customer SET name = 'hub' WHERE id = 3",
  );
  for (const sql of [
    'UPDATE customer SET name = 10 WHERE id = 1',
    'INSERT INTO orders VALUES (1, 2, NULL), (3, 3, NULL)',
    "INSERT INTO customer VALUES (2, 'eu', 'b', 20)",
    "INSERT INTO customer VALUES (5, 'eu', 'taken', 50)",
    "INSERT INTO tag VALUES ('x', 'eu', 1)",
    'UPDATE customer SET name = 30 WHERE id = 3',
  ]) {
    region.write(subscriber, sql);
  }
  region.exchange(subscriber);
  const conflicts = select(subscriber, 'SELECT "table", key, rule, kept, lost FROM quorate_conflicts');
  assert.deepEqual(
    conflicts.map((row) => Object.values(row).join(' ')),
    [
      'customer {"id":1} deleted  {"name":10}',
      'orders {"rowid":3000} publication {} {"customer_id":1,"total":{"real":"2"},"note":null}',
      'customer {"id":2} publication {} {"region":"eu","code":"b","name":20}',
      'customer {"id":5} UNIQUE constraint failed: customer.code  {"region":"eu","code":"taken","name":50}',
      'tag {"k":"x"} publication {} {"k":"x","region":"eu","v":1}',
      'customer {"id":3} later {"name":30} {"name":"hub"}',
    ],
  );
  // This is what `quorate conflicts apply` does.
  region.write(
    subscriber,
    "UPDATE customer SET name = 'hub' WHERE id = 3",
    "UPDATE quorate_conflicts SET applied_at = 'now' WHERE rule = 'later'",
  );
  region.converge();
  const applied = select(
    shop,
    "SELECT customer.name FROM quorate_conflicts, customer WHERE applied_at = 'now' AND customer.id = 3",
  );
  assert.equal(applied[0]?.['name'], 'hub');
});

test('a write to a column that is no longer published is refused, and only the hub shows it', () => {
  using region = new Region(customers);
  const { shop, publication } = region;
  const [subscriber] = region.subscribers as [MergeNode];
  region.write(subscriber, "UPDATE customer SET name = 9, code = 'new' WHERE id = 1");
  const customer = { name: 'customer', columns: ['id', 'region', 'code'], where: "region = 'eu'" };
  publication.pull(shop, withSubscriberTables('shop-eu', { source: 'shop', tables: [customer] }));
  region.exchange(subscriber);
  assert.deepEqual(Object.values(select(shop, 'SELECT code, name FROM customer WHERE id = 1')[0] ?? {}), ['new', 1n]);
  assert.deepEqual(Object.values(select(subscriber, 'SELECT * FROM customer WHERE id = 1')[0] ?? {}), [
    1n,
    'eu',
    'new',
  ]);
  const conflicts = [shop, subscriber].map((node) => select(node, 'SELECT rule, lost FROM quorate_conflicts'));
  assert.deepEqual(
    conflicts.map((rows) => rows.flatMap(Object.values)),
    [['dropped column', '{"name":9}'], []],
  );
});

test('conflicts leave the publication and its subscribers with the column whose values they have', () => {
  using region = new Region(customers);
  const { shop, publication } = region;
  const [subscriber] = region.subscribers as [MergeNode];
  const counts = () =>
    [shop, publication, subscriber].map((node) => select(node, 'SELECT id FROM quorate_conflicts').length);
  region.write(subscriber, 'UPDATE customer SET name = 8 WHERE id = 1');
  region.write(shop, 'UPDATE customer SET name = 9 WHERE id = 1');
  region.exchange(subscriber);
  assert.deepEqual(counts(), [1, 1, 1]);
  const customer = { name: 'customer', columns: ['id', 'region', 'code'], where: "region = 'eu'" };
  publication.pull(shop, withSubscriberTables('shop-eu', { source: 'shop', tables: [customer] }));
  region.exchange(subscriber);
  assert.deepEqual(counts(), [1, 0, 0]);
});

test('the deletion of a row that is no longer published is refused, and only the hub shows it', () => {
  using region = new Region(customers);
  const { shop } = region;
  const [subscriber] = region.subscribers as [MergeNode];
  region.write(shop, "UPDATE customer SET region = 'us' WHERE id = 3");
  region.write(subscriber, 'DELETE FROM customer WHERE id = 3');
  region.exchange(subscriber);
  assert.equal(select(shop, 'SELECT * FROM customer WHERE id = 3').length, 1);
  const conflicts = [shop, subscriber].map((node) => select(node, 'SELECT key, rule, lost FROM quorate_conflicts'));
  assert.deepEqual(
    conflicts.map((rows) => rows.flatMap(Object.values)),
    [['{"id":3}', 'not published', null], []],
  );
});

test('a subscriber never assigns the key of a row that it no longer sees', () => {
  using region = new Region(customers);
  const { shop, publication } = region;
  const [subscriber] = region.subscribers as [MergeNode];
  const add = (name: number) => region.write(subscriber, `INSERT INTO customer (region, name) VALUES ('eu', ${name})`);
  add(10);
  region.converge();
  region.write(shop, "UPDATE customer SET region = 'us' WHERE name = 10");
  publication.pull(shop);
  subscriber.pull(publication);
  subscriber.failOver(subscriber.copy(), subscriber.nowMs);
  add(11);
  region.converge();
  const keys = select(shop, 'SELECT id FROM customer WHERE name > 9 ORDER BY name').map(({ id }) => Number(id));
  assert.deepEqual(keys, [3000, 3001]);
});

/** Writes a transaction as a subscriber with another program could send it: customers with any content, and statements without checks. */
function forge(node: MergeNode, rows: readonly (readonly StoredValue[])[], ...statements: readonly string[]): void {
  const { connection } = node;
  const { catalogue, run } = connection.mergeConnection;
  node.transact(() => {
    connection.beginClient();
    for (const sql of statements) {
      run({ sql });
    }
    const { operations, schemaHash } = connection.endClient();
    const forged = new CaptureBuffer(Number.POSITIVE_INFINITY);
    for (const [key = null, ...values] of rows) {
      const table = catalogue.current.tables.get('customer') as TableShape;
      forged.addRow(table, rowItems.insert, { key: [key], values });
    }
    return { operations: Buffer.concat([operations, forged.finishOperations()]), schemaHash };
  });
}

test('a hub checks each change itself, whatever a subscriber sends', () => {
  using region = new Region(customers);
  const { shop } = region;
  const [subscriber] = region.subscribers as [MergeNode];
  region.write(shop, "UPDATE customer SET name = 'hub' WHERE id = 3");
  region.write(subscriber, 'UPDATE customer SET name = 30 WHERE id = 3');
  region.exchange(subscriber);
  const own =
    'SELECT "table", lost FROM quorate_conflicts WHERE id = 1 UNION ALL SELECT slot, name FROM quorate_members';
  const before = select(shop, own);
  assert.equal(before.length, 2);
  forge(
    subscriber,
    // SQLite chooses the key of this row.
    [[null, 'us', null, 'forged']],
    // `quorate conflicts apply` on the hub would write this.
    `UPDATE quorate_conflicts SET "table" = 'tag', lost = '{"v":"forged"}'`,
    "INSERT INTO quorate_members VALUES (9, 'other', x'09', '')",
    "UPDATE customer SET region = 'us' WHERE id = 1",
  );
  forge(subscriber, [], 'DELETE FROM quorate_conflicts', 'DELETE FROM quorate_members');
  region.converge();
  assert.deepEqual(select(shop, own), before);
  assert.deepEqual(select(subscriber, own), before);

  // Without each of these rows, the next one has no UNIQUE value that is taken.
  const endless = Array.from({ length: 20 }, (_, i) => [BigInt(100 + i), 'us', 'same', 'forged']);
  forge(subscriber, [...endless, [200n, 'eu', null, 'forged']]);
  region.converge();
  assert.deepEqual(select(shop, "SELECT id FROM customer WHERE name = 'forged'"), [], 'refused as a whole');
});

test('a subscriber does not take over a row of another owner by its primary key', () => {
  using region = new Region(customers);
  const [subscriber] = region.subscribers as [MergeNode];
  region.write(
    region.shop,
    ownersTableSql,
    "INSERT INTO quorate_owners VALUES ('tag', NULL, 'v')",
    "INSERT INTO tag VALUES ('y', 'eu', 'munich')",
  );
  region.write(subscriber, "INSERT INTO tag VALUES ('y', 'eu', 'region 3')");
  region.converge();
  assert.equal(select(region.shop, "SELECT v FROM tag WHERE k = 'y'")[0]?.['v'], 'munich');
});

test('a subscriber cannot learn the key of a hidden row by naming its rowid', () => {
  using region = new Region(["INSERT INTO tag VALUES ('secret', 'us', 1)"]);
  const [subscriber] = region.subscribers as [MergeNode];
  region.write(subscriber, "INSERT INTO tag (rowid, k, region, v) VALUES (1, NULL, 'eu', 0)");
  Object.assign(subscriber.connection.mergeConnection.capture.buffer, { logsPrimaryKeys: false, fullRows: new Set() });
  region.write(subscriber, 'UPDATE tag SET v = 2');
  region.exchange(subscriber);
  const keys = select(subscriber, 'SELECT key FROM quorate_conflicts').map(({ key }) => key);
  assert.deepEqual(keys, ['{"rowid":1}', '{"rowid":1}']);
});

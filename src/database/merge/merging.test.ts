import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import {
  carrySnapshot,
  catchUp,
  contentDigest,
  hasCode,
  primarySettings,
  replicaSettings,
  scalar,
  TestFolder,
} from '../../../test/test-database.ts';
import { until } from '../../../test/until.ts';
import { decodeRecords } from '../../log/interface.ts';
import { encodeRecord } from '../../log/testing/sample-log.ts';
import {
  conflictsTableSql,
  initializeMemberFile,
  membersTableSql,
  noTransaction,
  publicationStatements,
  resolversTableSql,
  type SqlValue,
} from '../../sqlite/interface.ts';
import { copyDatabase, Database, type DatabaseContext, type Position, type PullOptions } from '../interface.ts';

/** A new member with the content of the hub's replica on its node. */
async function join(context: DatabaseContext, hub: Database): Promise<Database> {
  const settings = { role: 'primary', replication: { enabled: false } } as const;
  const { file, position } = await copyDatabase(context, { source: hub, databaseId: randomBytes(16), settings });
  initializeMemberFile(file, { source: hub.databaseId as Uint8Array, position });
  return await Database.open(context);
}

/** A new replica with the current content. */
async function copyOf(database: Database, context: DatabaseContext): Promise<Database> {
  const replica = await Database.create(context, replicaSettings);
  // An earlier snapshot would be used again.
  database.snapshots.markAllOutdated();
  using lease = await database.snapshots.acquire('');
  await carrySnapshot(lease, replica);
  await replica.inbox.install(await lease.sha256());
  return replica;
}

/** Sends everything new to the hub, lets its replica on the member's node follow, and takes its changes. */
async function exchange(hub: Database, replica: Database, member: Database): Promise<number> {
  const databaseId = member.databaseId as Uint8Array;
  let after: Position = await hub.merging.lastMergedOf(databaseId);
  for (;;) {
    const local = await member.merging.localRecords(after, 1024 * 1024);
    if (local === undefined) {
      break;
    }
    await hub.merging.merge(databaseId, local.records);
    after = local.end;
  }
  await catchUp(hub, replica);
  const { rows, pendingRows } = await member.merging.pullChanges(replica);
  assert.equal(pendingRows, 0);
  return rows;
}

test('a member and its hub exchange their writes, and the hub logs what a conflict has lost', async () => {
  using folder = new TestFolder();
  await using hub = await Database.create(folder.context('hub'), primarySettings);
  for (const sql of [
    membersTableSql,
    conflictsTableSql,
    'CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT, price REAL)',
    "INSERT INTO item VALUES (1, 'Teapot', 20), (2, 'Cup', 4)",
  ]) {
    await hub.writer.transact([{ sql }]);
  }
  await hub.leadership.reopen();
  await using replica = await Database.create(folder.context('shop-hub'), replicaSettings);
  await catchUp(hub, replica);
  await using member = await join(folder.context('shop'), replica);
  const write = (database: Database, sql: string) => database.writer.transact([{ sql }]);

  assert.equal((await member.merging.localRecords({ txId: 0, term: 0 }, 1000))?.records.length, 0);
  await member.merging.pullChanges(replica);
  assert.equal(await contentDigest(member), await contentDigest(hub));
  await assert.rejects(write(member, 'ALTER TABLE item ADD COLUMN stock'), hasCode('UNSUPPORTED_STATEMENT'));
  await write(member, "INSERT INTO item VALUES (3, 'Plate', 7)");
  await assert.rejects(exchange(hub, replica, member), hasCode('PERMISSION_DENIED'));
  const id = Buffer.from(member.databaseId as Uint8Array);
  const sql = "INSERT INTO quorate_members VALUES (1, 'berlin', ?, '', NULL)";
  await hub.writer.transact([{ sql, parameters: [id] }]);

  await write(member, 'UPDATE item SET price = 22 WHERE id = 1');
  await write(hub, "UPDATE item SET name = 'Pot' WHERE id = 1");
  await write(member, 'UPDATE item SET price = 5 WHERE id = 2');
  await write(hub, 'UPDATE item SET price = 6 WHERE id = 2');
  await exchange(hub, replica, member);
  const items = await member.writer.transact([{ sql: 'SELECT name, price FROM item ORDER BY id' }]);
  assert.deepEqual(items.results[0]?.rows, [
    ['Pot', 22],
    ['Cup', 6],
    ['Plate', 7],
  ]);
  const conflicts = await member.writer.transact([
    { sql: 'SELECT member, "table", key, rule, kept, lost FROM quorate_conflicts' },
  ]);
  assert.deepEqual(conflicts.results[0]?.rows, [
    ['berlin', 'item', '{"id":2}', 'later', '{"price":{"real":"6"}}', '{"price":{"real":"5"}}'],
  ]);
  assert.equal(await exchange(hub, replica, member), 0);
  // Nothing is pending, so the log need not be kept for the hub.
  const { applied } = member.positions();
  assert.equal((await member.merging.pullChanges(replica)).merged.txId, applied);
});

test('a function that never decides a conflict does not stop the hub', async () => {
  using folder = new TestFolder();
  await using hub = await Database.create(folder.context('hub'), primarySettings);
  await using member = await Database.create(folder.context('member'), primarySettings);
  const run = (database: Database, sql: string, parameters: SqlValue[] = []) =>
    database.writer.transact([{ sql, parameters }]);
  for (const database of [hub, member]) {
    await run(database, 'CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT)');
    await run(database, "INSERT INTO item VALUES (1, 'Cup')");
  }
  await run(hub, membersTableSql);
  await run(hub, conflictsTableSql);
  await run(hub, resolversTableSql);
  await hub.leadership.reopen();
  await hub.leadership.reopen();
  await run(hub, "INSERT INTO quorate_members VALUES (1, 'berlin', ?, '', NULL)", [member.databaseId ?? null]);
  await run(hub, "INSERT INTO quorate_resolvers VALUES ('item', '*', 'endless.ts')");
  const directory = path.join(folder.path, 'hub', 'resolvers');
  mkdirSync(directory);
  writeFileSync(path.join(directory, 'endless.ts'), 'export default () => { for (;;); };');

  const before = member.visiblePosition();
  await run(hub, "UPDATE item SET name = 'Mug'");
  await run(member, "UPDATE item SET name = 'Glass'");
  const local = await member.merging.localRecords(before, 1024 * 1024);
  assert.ok(local);
  await hub.merging.merge(member.databaseId as Uint8Array, local.records);
  const { results } = await run(hub, 'SELECT name, rule, lost FROM item, quorate_conflicts');
  assert.deepEqual(results[0]?.rows, [['Glass', 'later', '{"name":"Mug"}']]);
  assert.equal(hub.merging.failure?.code, 'QUERY_TIMEOUT');
});

test('a member takes from a new replica of the hub with the path of a deleted one', async () => {
  using folder = new TestFolder();
  await using hub = await Database.create(folder.context('hub'), primarySettings);
  await hub.writer.transact([{ sql: membersTableSql }]);
  await using first = await Database.create(folder.context('first'), replicaSettings);
  await catchUp(hub, first);
  await using member = await join(folder.context('shop'), first);
  for (const v of [1, 2]) {
    await hub.writer.transact([{ sql: `CREATE TABLE t${v} (v)` }, { sql: `INSERT INTO t${v} VALUES (${v})` }]);
    const context = folder.context('shop-hub');
    {
      await using replica = await Database.create(context, replicaSettings);
      await catchUp(hub, replica);
      await member.merging.pullChanges(replica);
    }
    rmSync(context.directory, { recursive: true });
    assert.equal(await scalar(member, `SELECT v FROM t${v}`), v);
  }
});

test('a replica of a member keeps the log that the hub lacks, and can take its place after a failover with loss', async () => {
  using folder = new TestFolder();
  const smallLog = { logSegmentBytes: 65_536, logRetentionBytes: 65_536, logRetentionMaxBytes: 65_536 };
  await using hub = await Database.create(folder.context('hub'), primarySettings);
  await hub.writer.transact([{ sql: membersTableSql }, { sql: conflictsTableSql }, { sql: 'CREATE TABLE t (v BLOB)' }]);
  await hub.leadership.reopen();
  await using hubHere = await Database.create(folder.context('here-hub'), replicaSettings);
  await using hubThere = await Database.create(folder.context('there-hub'), replicaSettings);
  await catchUp(hub, hubHere);
  await catchUp(hub, hubThere);
  await using member = await join(folder.context('here', smallLog), hubHere);
  const parameters = [Buffer.from(member.databaseId as Uint8Array)];
  await hub.writer.transact([{ sql: "INSERT INTO quorate_members VALUES (1, 'berlin', ?, '', NULL)", parameters }]);
  await using replica = await copyOf(member, folder.context('there', smallLog));

  await exchange(hub, hubHere, member);
  const firstTxIds = () => [member, replica].map(({ source }) => source.firstTxId());
  const kept = firstTxIds();
  const write = (database: Database) => database.writer.transact([{ sql: 'INSERT INTO t VALUES (zeroblob(50000))' }]);
  // The log is looked at once a second.
  for (const end = Date.now() + 1_500; Date.now() < end;) {
    await write(member);
    await catchUp(member, replica);
  }
  assert.deepEqual(firstTxIds(), kept);
  // A new copy does not have the log of the writes that the hub lacks.
  await using late = await copyOf(member, folder.context('late'));
  await late.updateSettings(primarySettings);
  await assert.rejects(late.merging.pullChanges(hubHere), hasCode('DIVERGED'));
  // The hub merges a transaction that the replica never gets.
  await write(member);
  await exchange(hub, hubHere, member);
  await late.merging.pullChanges(hubHere);
  assert.equal(await contentDigest(late), await contentDigest(hub));
  const count = async (database: Database) => Number(await scalar(database, 'SELECT count(*) FROM t'));
  const written = await count(member);

  await replica.updateSettings(primarySettings);
  assert.deepEqual(replica.merging.part(), { kind: 'member', slot: 1, hub: 'there-hub', isSubscriber: false });
  assert.equal(await count(replica), written - 1);
  await write(replica);
  await write(hub);
  await exchange(hub, hubThere, replica);
  assert.deepEqual([await count(hub), await count(replica)], [written + 2, written + 2]);
  // The other copy of the hub is older now, and must not bring back its content.
  assert.equal((await replica.merging.pullChanges(hubHere)).rows, 0);
  assert.equal(await count(replica), written + 2);
  await until('the merged transactions are dropped', async () => {
    await write(replica);
    return Number(firstTxIds()[1]) > Number(kept[1]);
  });
});

test('transactions of the same millisecond are merged together, or one by one if the hub refuses some', async () => {
  using folder = new TestFolder();
  await using hub = await Database.create(folder.context('hub'), primarySettings);
  await using member = await Database.create(folder.context('member'), primarySettings);
  const run = (database: Database, sql: string, parameters: SqlValue[] = []) =>
    database.writer.transact([{ sql, parameters }]);
  for (const database of [hub, member]) {
    await run(database, 'CREATE TABLE customer (id INTEGER PRIMARY KEY)');
    await run(database, 'CREATE TABLE sale (customer REFERENCES customer DEFERRABLE INITIALLY DEFERRED)');
    await run(database, 'INSERT INTO customer VALUES (1), (2)');
  }
  await run(hub, 'CREATE TABLE visit AS SELECT 0 AS count');
  await run(hub, membersTableSql);
  await run(hub, conflictsTableSql);
  await hub.leadership.reopen();
  await run(hub, "INSERT INTO quorate_members VALUES (1, 'berlin', ?, '', NULL)", [member.databaseId ?? null]);

  /** Returns the number of transactions on the hub, besides one of a client, which a refused one must not undo. */
  const merge = async (...customers: number[]) => {
    const before = member.visiblePosition();
    const tip = hub.positions().tip;
    for (const customer of customers) {
      await run(member, 'INSERT INTO sale VALUES (?)', [customer]);
    }
    const local = await member.merging.localRecords(before, 1024 * 1024);
    const records = Array.from(decodeRecords(local?.records ?? new Uint8Array()), (record) => {
      return encodeRecord({ ...record, timeMs: 1 }, record.hash).bytes;
    });
    // The writer runs both in one group.
    const client = run(hub, 'UPDATE visit SET count = count + 1');
    await hub.merging.merge(member.databaseId as Uint8Array, Buffer.concat(records));
    await client;
    return hub.positions().tip - tip - 1;
  };
  assert.equal(await merge(1, 2, 1), 1);
  await run(hub, 'DELETE FROM sale');
  await run(hub, 'DELETE FROM customer WHERE id = 2');
  assert.equal(await merge(1, 2, 1), 3);
  assert.equal(await merge(1, 2, 1), 3);
  const { results } = await run(
    hub,
    'SELECT customer, (SELECT count(*) FROM quorate_conflicts), count FROM sale, visit',
  );
  assert.deepEqual(results[0]?.rows, Array(4).fill([1, 2, 3]));
});

test('of two copies of a member that send at the same time, the hub merges one, which may repeat its records', async () => {
  using folder = new TestFolder();
  await using hub = await Database.create(folder.context('hub'), primarySettings);
  await using member = await Database.create(folder.context('member'), primarySettings);
  const databaseId = member.databaseId as Uint8Array;
  for (const database of [hub, member]) {
    await database.writer.transact([{ sql: 'CREATE TABLE item (name TEXT)' }]);
  }
  await hub.writer.transact([{ sql: membersTableSql }, { sql: conflictsTableSql }]);
  await hub.leadership.reopen();
  const sql = "INSERT INTO quorate_members VALUES (1, 'berlin', ?, '', NULL)";
  await hub.writer.transact([{ sql, parameters: [databaseId] }]);
  const before = member.visiblePosition();
  await member.writer.transact([{ sql: "INSERT INTO item VALUES ('Cup')" }]);
  const { records = new Uint8Array(), last } = (await member.merging.localRecords(before, 1024)) ?? {};
  const others = Array.from(decodeRecords(records), (record) => encodeRecord(record, randomBytes(32)).bytes);

  const merge = (sent: Uint8Array) => hub.merging.merge(databaseId, sent, { after: noTransaction });
  const first = merge(records);
  const second = merge(Buffer.concat(others));
  const again = merge(records);
  await assert.rejects(second, hasCode('UNAVAILABLE'));
  assert.deepEqual([await first, await again, await hub.merging.lastMergedOf(databaseId)], [last, last, last]);
  assert.equal(await scalar(hub, 'SELECT count(*) FROM item'), 1);
});

test('subscribers see each change of a publication in one step, unless it exceeds the size of a transaction', async () => {
  using folder = new TestFolder();
  await using source = await Database.create(folder.context('shop'), primarySettings);
  const write = (sql: string) => source.writer.transact([{ sql }]);
  await write('CREATE TABLE item (id INTEGER PRIMARY KEY, region TEXT, name TEXT)');
  const rows = 3_000;
  await write(`WITH RECURSIVE number (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM number WHERE i < ${rows})
    INSERT INTO item SELECT i, 'us', hex(zeroblob(50)) FROM number`);

  const publish = (where: string) => ({ source: 'shop', tables: [{ name: 'item', where }] });
  const context = folder.context('shop-eu', { maxTransactionBytes: 1024 * 1024 });
  await using publication = await Database.create(context, primarySettings);
  await publication.writer.transact(publicationStatements(publish("region = 'eu'")));
  await publication.leadership.reopen();
  const take = async (wanted: number, options: PullOptions = {}) => {
    const before = publication.positions().tip;
    await publication.merging.pullChanges(source, { ...options, isPublicationOrCollection: true });
    assert.equal(await scalar(publication, 'SELECT count(*) FROM item'), wanted);
    return publication.positions().tip - before;
  };
  await take(0);
  await write("UPDATE item SET region = 'eu'");
  assert.equal(await take(rows), 1, 'a large transaction of the source');
  assert.equal(await take(10, { publication: publish('id <= 10') }), 1, 'another definition');
  await write('UPDATE item SET name = hex(zeroblob(100000)) WHERE id <= 10');
  assert.ok((await take(10)) > 1, 'more than 1 MiB');

  await write('CREATE TABLE other (id)');
  await Promise.all(Array.from({ length: 1000 }, () => write('INSERT INTO other VALUES (1)')));
  assert.equal(await take(10), 1, 'after many other transactions, only the position');
});

test('a hub merges nothing after a transaction that it has refused', async () => {
  using folder = new TestFolder();
  await using hub = await Database.create(folder.context('hub', { maxGroupMs: 60_000 }), primarySettings);
  await using member = await Database.create(folder.context('member'), primarySettings);
  const databaseId = member.databaseId as Uint8Array;
  for (const database of [hub, member]) {
    await database.writer.transact([{ sql: 'CREATE TABLE item (name TEXT)' }]);
  }
  await hub.writer.transact([{ sql: membersTableSql }, { sql: conflictsTableSql }]);
  await hub.leadership.reopen();
  const sql = "INSERT INTO quorate_members VALUES (1, 'berlin', ?, '', NULL)";
  await hub.writer.transact([{ sql, parameters: [databaseId] }]);
  const before = member.visiblePosition();
  // Transactions with keys are merged one at a time.
  for (const key of ['first', 'second']) {
    await member.writer.transact([{ sql: "INSERT INTO item VALUES ('Cup')" }], { key });
  }
  const { records, last } = (await member.merging.localRecords(before, 4096)) ?? assert.fail();
  // The hub has never merged `last`, so it refuses the first transaction. Another write keeps the batch open.
  await Promise.all([
    hub.writer.transact([{ sql: 'SELECT 1' }]),
    assert.rejects(hub.merging.merge(databaseId, records, { after: last }), hasCode('UNAVAILABLE')),
  ]);
  assert.equal(await scalar(hub, 'SELECT count(*) FROM item'), 0);
});

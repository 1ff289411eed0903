import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  carrySnapshot,
  hasCode,
  primarySettings,
  replicaSettings,
  shown,
  TestFolder,
} from '../../../test/test-database.ts';
import { until } from '../../../test/until.ts';
import { QuorateError } from '../../errors/interface.ts';
import { Database } from '../database.ts';
import { defaultAckSettings } from '../primary/acks.ts';
import { writerOnThisThread } from '../testing/on-this-thread.ts';
import { maxProvisionalRecords } from './provisional-mark.ts';

const insert = (id: number) => [{ sql: `INSERT INTO t VALUES (${id})` }];
const gated = { isGated: true };

/** A primary that waits for one replica. Its transaction 1 is committed, and 2 is provisional. */
async function open(folder: TestFolder): Promise<Database> {
  const database = await Database.create(folder.context('shop', { outputGate: true }), primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY)' }]);
  await database.updateSettings({
    ...primarySettings,
    acks: { ...defaultAckSettings, level: { kind: 'sync', acks: 1 } },
  });
  await database.writer.transact(insert(1), { ...gated, key: 'first' });
  return database;
}

/** The names of the answers that have arrived when the writer has handled all earlier requests. */
async function answered(database: Database, answers: Record<string, Promise<unknown>>): Promise<string[]> {
  const names: string[] = [];
  for (const [name, answer] of Object.entries(answers)) {
    void Promise.allSettled([answer]).then(() => names.push(name));
  }
  await database.source.bytesAt(1);
  await database.source.bytesAt(1);
  return names;
}

const read = (database: Database) => database.gate.pass(() => shown(database));

test('the writer continues, and every answer that can depend on a provisional transaction waits for it', async () => {
  using folder = new TestFolder();
  await using database = await open(folder);
  const { writer } = database;
  const answers = {
    read: read(database),
    position: database.waitFor(2, 60_000),
    error: assert.rejects(writer.transact(insert(1)), hasCode('CONSTRAINT_VIOLATION')),
    'repeated key': writer.transact(insert(1), { key: 'first' }),
    'empty commit': (await writer.begin()).commit(),
    'used key': assert.rejects((await writer.begin()).commit('first'), hasCode('TRANSACTION_CLOSED')),
    rollback: (await writer.begin()).rollback(),
  };
  const later = writer.transact(insert(2));
  await until('SQLite has both rows', () => shown(database) === 2);
  assert.deepEqual(await answered(database, { ...answers, later }), []);
  assert.equal(await database.outcome({ txId: 2, term: 1 }), 'waiting');
  // Acknowledgements also count while a transaction has the writer.
  const transaction = await writer.begin(gated);
  database.source.acknowledge([2], [0]);
  await Promise.all(Object.values(answers));
  assert.deepEqual(await answered(database, { later }), []);
  await transaction.rollback();
  database.source.acknowledge([3], [0]);
  assert.equal((await later).position.txId, 3);
});

test('at the limit, and for a reader that cannot hold its output, writes wait in the writer', async () => {
  using folder = new TestFolder();
  await using database = await open(folder);
  const write = (id: number) => database.writer.transact(insert(id), gated);
  await Promise.all(Array.from({ length: maxProvisionalRecords - 1 }, (_, index) => write(index + 2)));
  const assertWaits = async (id: number) => {
    const waiting = write(id);
    await until('it is logged', () => database.positions().durable === id + 1);
    assert.deepEqual([await answered(database, { waiting }), shown(database)], [[], id - 1]);
    database.source.acknowledge([id + 1], [0]);
    await waiting;
  };
  await assertWaits(maxProvisionalRecords + 1);
  using _suspension = await database.gate.suspend();
  await assertWaits(maxProvisionalRecords + 2);
});

test('after a restart without the gate, provisional transactions are neither served nor called committed', async () => {
  using folder = new TestFolder();
  await (await open(folder))[Symbol.asyncDispose]();
  {
    await using database = await Database.open(folder.context('shop'));
    const rows = read(database);
    assert.ok(database.positions().commit < 2);
    assert.deepEqual(await answered(database, { rows }), []);
    database.source.acknowledge([2], [0]);
    assert.equal(await rows, 1);
  }
  await using database = await Database.open(folder.context('shop'));
  assert.equal(database.positions().commit, 2);
});

test('a read that has seen an undone transaction fails, although a later term commits its number', async () => {
  using folder = new TestFolder();
  await using database = await open(folder);
  const ticket = database.gate.ticketSince(database.gate.undoCount) ?? assert.fail();
  await database.updateSettings(replicaSettings);
  assert.equal((await database.sink.logEnds()).committed.txId, 1);
  assert.equal((await database.rejoin({ commonTxId: 1, mayRewind: true })).transactions, 1);
  await database.updateSettings(primarySettings);
  assert.deepEqual([database.positions().commit, database.gate.stateOf(ticket), await read(database)], [2, 'lost', 0]);
});

test('output stays held if the lease ends between the acknowledgement and its release', async () => {
  using folder = new TestFolder();
  await using database = await open(folder);
  const ticket = database.gate.ticketSince(database.gate.undoCount) ?? assert.fail();
  database.source.acknowledge([2], [0]);
  await database.waitFor(2, 60_000);
  database.leadership.setLease(Number.NEGATIVE_INFINITY);
  assert.equal(database.gate.stateOf(ticket), 'held');
  database.leadership.setLease(undefined);
  assert.equal(await database.gate.wait(ticket), 'released');
});

test('a replica serves a provisional snapshot only when its upstream has committed it', async () => {
  using folder = new TestFolder();
  await using primary = await open(folder);
  await using replica = await Database.create(folder.context('copy'), replicaSettings);
  using lease = await primary.snapshots.acquire('');
  await carrySnapshot({ ...lease, header: { ...lease.header, isProvisional: true } }, replica);
  await replica.inbox.install(await lease.sha256());
  const rows = read(replica);
  const { durable, committed } = await replica.sink.logEnds();
  assert.deepEqual([await answered(replica, { rows }), durable.txId, committed.txId], [[], 2, 0]);
  replica.sink.commitTo(2, 1);
  assert.equal(await rows, 1);
});

test('the commit position of a replaced history does not count for a provisional snapshot', async () => {
  using folder = new TestFolder();
  await using primary = await open(folder);
  await using replica = await Database.create(folder.context('copy'), replicaSettings);
  await replica.sink.initialize(primary.databaseId ?? assert.fail());
  await replica.updateSettings(primarySettings);
  for (const table of ['a', 'b', 'c']) {
    await replica.writer.transact([{ sql: `CREATE TABLE ${table} (id)` }]);
  }
  await replica.updateSettings(replicaSettings);
  await replica.rejoin({ commonTxId: undefined, mayRewind: false });
  using lease = await primary.snapshots.acquire('');
  await carrySnapshot({ ...lease, header: { ...lease.header, isProvisional: true } }, replica);
  await replica.inbox.install(await lease.sha256());
  const rows = read(replica);
  assert.deepEqual([await answered(replica, { rows }), replica.positions().commit], [[], 0]);
  replica.sink.commitTo(2, 1);
  assert.equal(await rows, 1);
});

test('a start on a full disk does not take provisional transactions for committed', async () => {
  using folder = new TestFolder();
  await (await open(folder))[Symbol.asyncDispose]();
  const context = folder.context('shop');
  const files = Object.create(context.runtime.files);
  files.openSync = () => {
    throw new QuorateError('DISK_FULL', 'no space left');
  };
  const startWriter = writerOnThisThread({ ...context.runtime, files });
  await using database = await Database.open({ ...context, startWriter });
  await assert.rejects(database.writer.transact(insert(2)), hasCode('DISK_FULL'));
  assert.deepEqual([database.positions().commit, database.gate.ticketSince(0)?.txId], [0, 2]);
});

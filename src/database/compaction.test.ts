import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import {
  catchUp,
  contentDigest,
  hasCode,
  primarySettings,
  replicaSettings,
  scalar,
  shown,
  TestFolder,
} from '../../test/test-database.ts';
import { nodeFileSystem } from '../runtime/interface.ts';
import { PrimaryConnection, ReadConnection } from '../sqlite/interface.ts';
import { Database } from './database.ts';
import type { DatabaseContext } from './database-context.ts';
import { compact } from './writer/recovery.ts';
import { SharedPositions } from './writer/shared-positions.ts';

const numbers = 'WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000)';

/** Most of its file is free pages. */
async function open(context: DatabaseContext): Promise<Database> {
  const database = await Database.create(context, primarySettings);
  const statements = ['CREATE TABLE t (v)', `${numbers} INSERT INTO t SELECT zeroblob(1000) FROM n`];
  await database.writer.transact([...statements, 'DELETE FROM t WHERE rowid <= 1900'].map((sql) => ({ sql })));
  return database;
}

test('VACUUM makes the files of a primary and of its replica smaller while writes go on', async () => {
  using folder = new TestFolder();
  await using primary = await open(folder.context('primary'));
  await using replica = await Database.create(folder.context('replica'), replicaSettings);
  const outcomes = await Promise.all([
    primary.writer.transact([{ sql: 'INSERT INTO t VALUES (1)' }]),
    primary.writer.transact([{ sql: ' vacuum; ' }]),
    primary.writer.transact([{ sql: 'INSERT INTO t VALUES (2)' }]),
  ]);
  assert.deepEqual(
    outcomes.map(({ position, results }) => [position.txId, results.length]),
    [
      [2, 1],
      [3, 1],
      [4, 1],
    ],
  );
  await catchUp(primary, replica);
  assert.equal(await contentDigest(replica), await contentDigest(primary));
  assert.equal(shown(replica), 102);
  for (const database of [primary, replica]) {
    assert.ok(Number(pragma(database, 'freelist_count')) < 5);
    assert.ok(Number(pragma(database, 'page_count')) < 100);
  }
  await primary.writer.transact([{ sql: 'DELETE FROM t WHERE rowid % 2 = 0' }]);
  await catchUp(primary, replica);
  assert.equal(await contentDigest(replica), await contentDigest(primary));
});

const script = (...statements: string[]) => statements.map((sql) => ({ sql }));
const freeSomePages = ['INSERT INTO t VALUES (zeroblob(400000))', 'DELETE FROM t'];

test('a replica follows the mode of auto-vacuum, and frees its pages with the primary', async () => {
  using folder = new TestFolder();
  await using primary = await Database.create(folder.context('primary'), primarySettings);
  await using replica = await Database.create(folder.context('replica'), replicaSettings);
  const after = async (...statements: string[]) => {
    await primary.writer.transact(script(...statements));
    await catchUp(primary, replica);
    const [ofPrimary, ofReplica] = [primary, replica].map((database) => [
      Number(pragma(database, 'auto_vacuum')),
      Number(pragma(database, 'freelist_count')) > 0,
    ]);
    assert.deepEqual(ofReplica, ofPrimary);
    return ofPrimary;
  };
  // The file keeps the mode although the script fails.
  await assert.rejects(after('PRAGMA auto_vacuum = INCREMENTAL', 'CREATE TABLE'), hasCode('SQL_ERROR'));
  assert.deepEqual(await after('CREATE TABLE t (v UNIQUE)', ...freeSomePages), [2, true]);
  assert.deepEqual(await after('PRAGMA incremental_vacuum(10)'), [2, true]);
  assert.deepEqual(await after('INSERT INTO t VALUES (1)', 'PRAGMA incremental_vacuum', 'DELETE FROM t'), [2, false]);
  assert.deepEqual(await after('VACUUM'), [2, false]);
  assert.deepEqual(await after('PRAGMA auto_vacuum = FULL', ...freeSomePages), [1, false]);
  assert.deepEqual(await after('PRAGMA auto_vacuum = NONE'), [1, false]);
  assert.deepEqual(await after('VACUUM'), [0, false]);
  assert.deepEqual(await after('PRAGMA auto_vacuum = FULL', 'VACUUM'), [1, false]);
  assert.deepEqual(await after('PRAGMA auto_vacuum = NONE', 'VACUUM'), [0, false]);
  assert.equal(await contentDigest(replica), await contentDigest(primary));
});

test('a file that is rebuilt from its log gets its mode of auto-vacuum', async () => {
  using folder = new TestFolder();
  const context = folder.context('primary');
  let file: string;
  {
    await using primary = await Database.create(context, primarySettings);
    await primary.writer.transact(script('PRAGMA auto_vacuum = INCREMENTAL', 'CREATE TABLE t (v)'));
    file = primary.filePath;
  }
  rmSync(file);
  await using rebuilt = await Database.open(context);
  assert.equal(Number(pragma(rebuilt, 'auto_vacuum')), 2);
});

test('PRAGMA wal_checkpoint(TRUNCATE) empties the WAL, or says that a reader prevents it', async () => {
  using folder = new TestFolder();
  await using primary = await open(folder.context('primary'));
  const truncate = 'PRAGMA wal_checkpoint(TRUNCATE)';
  const answer = async () => (await primary.writer.transact(script(truncate))).results[0]?.rows[0]?.map(Number);
  {
    using reader = ReadConnection.open(primary.filePath);
    reader.pin();
    await primary.writer.transact(script(...freeSomePages));
    assert.equal((await answer())?.[0], 1);
  }
  assert.deepEqual(await answer(), [0, 0, 0]);
  assert.equal(nodeFileSystem.fileSizeSync(`${primary.filePath}-wal`), 0);
  await assert.rejects(primary.writer.transact(script('DELETE FROM t', truncate)), /database table is locked/);
});

test('a log with ANALYZE, VACUUM and schema changes can be applied from its beginning', async () => {
  using folder = new TestFolder();
  const context = folder.context('primary');
  let digest: string;
  let file: string;
  {
    await using primary = await open(context);
    for (const sql of [
      'CREATE INDEX i ON t (v)',
      'ANALYZE',
      'VACUUM',
      'CREATE TABLE u (x)',
      'INSERT INTO u VALUES (1)',
    ]) {
      await primary.writer.transact([{ sql }]);
    }
    digest = await contentDigest(primary);
    file = primary.filePath;
  }
  for (const suffix of ['', '-wal', '-shm']) {
    rmSync(`${file}${suffix}`, { force: true });
  }
  await using primary = await Database.open(context);
  await using replica = await Database.create(folder.context('replica'), replicaSettings);
  await catchUp(primary, replica);
  assert.deepEqual([await contentDigest(primary), await contentDigest(replica)], [digest, digest]);
});

function pragma(database: Database, name: string): unknown {
  using reader = ReadConnection.open(database.filePath);
  return reader.get(`PRAGMA ${name}`)?.[name];
}

test('VACUUM is refused inside a transaction, and where it would write a file', async () => {
  using folder = new TestFolder();
  await using database = await open(folder.context('shop'));
  const { writer } = database;
  const refused = hasCode('UNSUPPORTED_STATEMENT');
  await assert.rejects(writer.transact([{ sql: 'VACUUM' }, { sql: 'SELECT 1' }]), refused);
  await assert.rejects(writer.transact([{ sql: "VACUUM INTO 'x'" }]), refused);
  assert.equal(await scalar(database, 'SELECT count(*) FROM t'), 100);
});

test('VACUUM is refused before it begins when the disk has no room for two compact copies', () => {
  using folder = new TestFolder();
  using connection = PrimaryConnection.open(path.join(folder.path, 'data.sqlite'));
  const { runtime, limits } = folder.context('shop', { minFreeBytes: 100 });
  const neededBytes = 2 * connection.contentBytes + 100;
  const withFree = (freeBytes: number) => ({
    runtime: { ...runtime, files: { ...nodeFileSystem, freeBytesSync: () => freeBytes } },
    start: { limits },
    positions: new SharedPositions(),
    file: () => folder.path,
  });
  assert.throws(() => compact(connection, withFree(neededBytes - 1)), hasCode('DISK_FULL'));
  compact(connection, withFree(neededBytes));
});

/** Files under a root that another instance has created. */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { AppInstance } from '../../bench/soak/app-instance.ts';
import { rootDatabaseName } from '../../src/config/interface.ts';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { patienceMs, until } from '../until.ts';
import { BucketFixture } from './bucket-fixture.ts';

const skip = s3ServerMissing;
const createSql = 'CREATE TABLE event AS SELECT 1 AS id';

async function start(t: TestContext, { root, url }: BucketFixture, name: string): Promise<AppInstance> {
  const instance = new AppInstance(name, { directory: root, backupUrl: url });
  await instance.start();
  t.after(() => instance.isRunning && instance.stop('SIGKILL'));
  return instance;
}

function write(instance: AppInstance, sql: string): Promise<unknown> {
  return instance.request('tenant', { kind: 'write', statement: { sql, args: [] } }, AbortSignal.timeout(patienceMs));
}

function readIds(instance: AppInstance): Promise<unknown> {
  return instance.request('tenant', { kind: 'ids' }, AbortSignal.timeout(patienceMs));
}

test('a standby has a new file before its program opens it', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const one = await start(t, fixture, 'one');
  const two = await start(t, fixture, 'two');
  await write(one, createSql);
  await until('the standby has the file', () => existsSync(path.join(fixture.root, 'two', 'tenant.db')));
  await write(one, 'INSERT INTO event VALUES (2)');
  await one.stop('SIGTERM');
  await write(two, 'INSERT INTO event VALUES (3)');
  assert.deepEqual(await readIds(two), [1, 2, 3]);
  await two.stop('SIGTERM');
});

test('a primary keeps its term when its database moves to the path of the program', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const one = await start(t, fixture, 'one');
  const name = rootDatabaseName('tenant.db');
  const readTerm = async () => (await one.client.status(name)).databases[0]?.term;
  await one.client.createDatabase({ database: name, role: '' });
  await one.client.execute(name, [{ sql: createSql }]);
  const term = await readTerm();
  await write(one, 'INSERT INTO event VALUES (2)');
  assert.ok(existsSync(path.join(fixture.root, 'one', 'tenant.db')));
  assert.equal(await readTerm(), term);
  await one.stop('SIGTERM');
  const next = await start(t, fixture, 'next');
  assert.deepEqual(await readIds(next), [1, 2]);
  await next.stop('SIGTERM');
});

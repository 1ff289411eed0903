/** Copies, publications and multi-primary members get their group after their content. A crash or an error in between must leave neither. */
import assert from 'node:assert/strict';
import { cpSync, mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { attempt, command, createItems } from '../failover/group-fixture.ts';
import { adminPassword, ServerFixture, type ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';
import { BucketFixture, insertItem, itemIds, untilVoters } from './bucket-fixture.ts';

const skip = s3ServerMissing;

/** Runs a command on the server `one` until the first upload of the new database, which never reaches the bucket. */
async function stallCreation(fixture: BucketFixture, server: ServerProcess, name: string, args: string[]) {
  const { toBucket } = await fixture.links('one');
  const killed = Promise.withResolvers<never>();
  let isStalled = false;
  toBucket.beforeRequest = async (request) => {
    if (request.startsWith('PUT ') && request.includes(`/${name}/`)) {
      isStalled = true;
      await killed.promise;
    }
  };
  const creation = attempt(server, ...args);
  await until(`${name} is being uploaded`, () => isStalled);
  return {
    async killAndRestart() {
      await server.stop('SIGKILL');
      toBucket.beforeRequest = async () => {};
      killed.reject(new Error('the server was killed'));
      assert.notEqual((await creation).exitCode, 0);
      return await fixture.start('one');
    },
  };
}

async function untilDeleted(server: ServerProcess, name: string) {
  const client = await server.client();
  await until(`${name} is deleted`, async () =>
    (await client.status()).databases.every((one) => one.database !== name),
  );
}

test('a publication whose creation was interrupted can be created again', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const server = await fixture.start('one');
  await createItems(server);
  await insertItem(server, 1);
  const create = ['publication', 'create', 'shop', 'all', '--table=items'];
  const creation = await stallCreation(fixture, server, 'shop-all', create);
  const restarted = await creation.killAndRestart();

  await untilDeleted(restarted, 'shop-all');
  await untilVoters([restarted]);
  await command(restarted, ...create);
  await untilVoters([restarted], 'shop-all');
  assert.deepEqual(await itemIds(restarted, 'shop-all'), [1]);
});

test('a publication that cannot get its group is deleted, so that the command can be repeated', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const server = await fixture.start('one');
  await createItems(server);
  await insertItem(server, 1);
  const { toBucket } = await fixture.links('one');
  toBucket.beforeRequest = async (request) => {
    if (request.startsWith('PUT ') && request.includes('/shop-all/')) {
      throw new Error('the connection breaks');
    }
  };
  const create = ['publication', 'create', 'shop', 'all', '--table=items'];
  assert.match((await attempt(server, ...create)).stderr, /UNAVAILABLE/);

  toBucket.beforeRequest = async () => {};
  await command(server, ...create);
  await untilVoters([server], 'shop-all');
  assert.deepEqual(await itemIds(server, 'shop-all'), [1]);
});

test('a new member refuses writes until it has its group, and can join again after a crash', { skip }, async (t) => {
  const hub = await new ServerFixture(t).start('hub');
  await createItems(hub);
  await command(hub, 'multi', 'create', 'shop');
  const fixture = await BucketFixture.open(t);
  const server = await fixture.start('one');
  const join = ['multi', 'join', 'shop', '--from', `127.0.0.1:${hub.port}`, '--from-password', adminPassword];
  const creation = await stallCreation(fixture, server, 'shop', join);
  await assert.rejects(insertItem(server, 1), { code: 'UNAVAILABLE', message: /shop is being created/ });
  const restarted = await creation.killAndRestart();

  await untilDeleted(restarted, 'shop');
  await command(restarted, ...join);
  assert.equal((await hub.query('shop', 'SELECT name FROM quorate_members')).length, 1);
  await insertItem(restarted, 2);
  await until('the hub has the write', async () => (await itemIds(hub)).length > 0);
  assert.deepEqual(await itemIds(hub), [2]);
});

test('a server starts while its interrupted creations are still being undone', { skip }, async (t) => {
  const plain = await new ServerFixture(t).start('plain');
  await createItems(plain);
  await plain.stop();
  const fixture = await BucketFixture.open(t);
  const server = await fixture.start('one');
  await server.stop();
  // A crash leaves each database without a group, and its marker.
  const names = Array.from({ length: 40 }, (_, index) => `tenant-${index}`);
  mkdirSync(path.join(server.directory, 'creating'), { recursive: true });
  for (const name of names) {
    const folder = path.join(server.directory, 'databases', name);
    cpSync(path.join(plain.directory, 'databases', 'shop'), folder, { recursive: true });
    writeFileSync(path.join(server.directory, 'creating', name), '');
  }
  (await fixture.links('one')).toBucket.set({ delayMs: [50, 200] });

  const restarted = await fixture.start('one');
  for (const name of names) {
    await untilDeleted(restarted, name);
  }
});

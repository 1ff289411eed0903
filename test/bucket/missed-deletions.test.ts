/** Databases that are deleted while a machine is away. */
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { command, createItems, database } from '../failover/group-fixture.ts';
import type { ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';
import { BucketFixture, destroy, untilVoters } from './bucket-fixture.ts';

const skip = s3ServerMissing;

function hasFolder({ directory }: ServerProcess, name: string): boolean {
  return existsSync(path.join(directory, 'databases', name));
}

async function startTwo(fixture: BucketFixture, names: readonly string[]) {
  const one = await fixture.start('one');
  const two = await fixture.start('two');
  for (const name of names) {
    await createItems(one, name);
    await untilVoters([one, two], name);
  }
  return { one, two, client: await one.client() };
}

test('a returning machine deletes only the copies whose deletion the bucket proves', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const { one, two, client } = await startTwo(fixture, ['proven', 'unproven']);
  await two.stop();
  await untilVoters([one], 'proven');
  await untilVoters([one], 'unproven');
  await client.deleteDatabase('unproven');
  await fixture.deleteAllObjects('backups/quorate.deleted/');
  // This leaves the record of another database with the same name.
  await createItems(one, 'unproven');
  await client.deleteDatabase('unproven');
  await client.deleteDatabase('proven');
  const returned = await fixture.start('two');
  assert.equal(hasFolder(returned, 'proven'), false);
  assert.equal((await returned.database('unproven')).state, 'unloaded');
});

test('a returning machine keeps the saved transactions of a deleted database', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const { one, two, client } = await startTwo(fixture, [database]);
  await two.stop();
  const file = path.join(two.directory, 'databases', database, 'saved', 'transactions.sql');
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, "INSERT INTO items VALUES (1, 'saved');");
  await untilVoters([one]);
  await client.deleteDatabase(database);
  const returned = await fixture.start('two');
  assert.equal((await returned.database(database)).state, 'unloaded');
  assert.ok(existsSync(file));
});

test('a machine that was cut off from the bucket deletes its copy without a restart', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const { one, two, client } = await startTwo(fixture, [database]);
  const { toBucket } = await fixture.links('two');
  toBucket.set({ outage: 'refusing' });
  await untilVoters([one]);
  await client.deleteDatabase(database);
  assert.ok(hasFolder(two, database));
  toBucket.set({ outage: 'none' });
  await until('the copy is deleted', () => !hasFolder(two, database));
});

test('the group of a deleted database ends when its lost machine is replaced', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const { one, two, client } = await startTwo(fixture, [database]);
  const hasGroup = async () => JSON.stringify(await command(one, 'group', 'list', '--all')).includes(database);
  assert.ok(await hasGroup());
  await destroy(two);
  await client.deleteDatabase(database);
  await fixture.start('replacement');
  await until('the group has ended', async () => !(await hasGroup()));
});

/** Subscribers have only a part of a database, so they never take the place of one that has all of it. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { createItems, formGroup, GroupFixture, shortLease, untilGroup } from './failover/group-fixture.ts';
import { command, update } from './replica-commands.ts';
import { adminPassword, ServerFixture, type ServerProcess, streams } from './server-process.ts';
import { eventually } from './until.ts';

const table = { name: 'items', columns: [], where: "name = 'published'" };

async function publish(server: ServerProcess): Promise<void> {
  await createItems(server);
  await server.execute('shop', "INSERT INTO items VALUES (1, 'published'), (2, 'other')");
  await (await server.client()).publications.create({ database: 'shop-part', source: 'shop', tables: [table] });
}

async function subscribe(server: ServerProcess, database: string, publisher: ServerProcess): Promise<void> {
  const replication = {
    enabled: true,
    primaryHost: '127.0.0.1',
    primaryPort: publisher.port,
    primaryDatabase: 'shop-part',
    primaryUsername: 'admin',
    primaryPassword: adminPassword,
  };
  await (await server.client()).createDatabase({ database, role: '', replication });
  await server.until(database, (status) => streams(status) && status.publication !== undefined);
}

test('a subscriber is marked, does not acknowledge writes, and cannot be promoted until it leaves', async (t) => {
  const fixture = new ServerFixture(t);
  const [office, berlin] = await Promise.all([fixture.start('office'), fixture.start('berlin')]);
  await publish(office);
  await subscribe(berlin, 'shop', office);
  const client = await berlin.client();

  const acks = { level: 'sync', acks: 1, members: [], whenShort: 'block', degradeAfterMs: 0, timeoutMs: 300 };
  await (await office.client()).updateDatabase(update({ database: 'shop', acks }));
  await assert.rejects(office.execute('shop', 'DELETE FROM items'), { code: 'QUORUM_UNAVAILABLE' });

  const write = berlin.execute('shop', 'DELETE FROM items');
  await assert.rejects(write, { code: 'READ_ONLY_REPLICA', hint: /subscribe with --writable/ });
  const refused = { code: 'WRONG_ROLE', message: /only a part of another database/, hint: /quorate multi leave / };
  await assert.rejects(client.updateDatabase(update({ database: 'shop', role: 'primary' })), refused);
  const { exitCode, stderr } = await command(fixture, berlin, 'database', 'update', 'shop', '--role', 'primary');
  assert.notEqual(exitCode, 0);
  assert.match(stderr, /only a part of another database/);
  await assert.rejects(client.groups.create({ database: 'shop', leaseMs: 0 }), /./);
  const { role, publication } = await berlin.database('shop');
  assert.deepEqual([role, publication?.source], ['replica', '']);
  assert.match((await command(fixture, berlin, 'status', 'shop')).stdout, /publication/);

  // Another database with the name of the source does not have the rows of the publication.
  const munich = await fixture.start('munich');
  await createItems(munich);
  await subscribe(munich, 'shop-part', office);
  const promotion = update({ database: 'shop-part', role: 'primary' });
  await assert.rejects((await munich.client()).updateDatabase(promotion), refused);

  await client.multi.leave('shop');
  await berlin.execute('shop', "INSERT INTO items VALUES (3, 'own')");
  const independent = await berlin.database('shop');
  assert.deepEqual([independent.role, independent.publication], ['primary', undefined]);
  assert.deepEqual(await berlin.query('shop', 'SELECT name FROM items'), [['published'], ['own']]);
});

test('a subscriber that is a primary after all, because leaving was interrupted, accepts no writes until it leaves', async (t) => {
  const fixture = new ServerFixture(t);
  const [office, stopped] = await Promise.all([fixture.start('office'), fixture.start('berlin')]);
  await publish(office);
  await subscribe(stopped, 'shop', office);
  await stopped.stop();
  const file = path.join(stopped.directory, 'databases', 'shop', 'settings.json');
  const { term, ...settings } = JSON.parse(readFileSync(file, 'utf8'));
  const promoted = { role: 'primary', replication: { enabled: false }, term: term + 1 };
  writeFileSync(file, JSON.stringify({ ...settings, ...promoted }));

  const berlin = await fixture.start('berlin');
  const write = () => berlin.execute('shop', "INSERT INTO items VALUES (3, 'own')");
  await assert.rejects(write(), { code: 'UNSUPPORTED_STATEMENT' });
  const { publication } = await berlin.until('shop', (status) => status.publication?.lastError !== undefined);
  assert.equal(publication?.source, '');
  assert.match(publication?.lastError?.hint ?? '', /quorate multi leave shop$/);
  await (await berlin.client()).multi.leave('shop');
  await write();
});

test('a member that lacks the source of a publication is never elected', async (t) => {
  const fixture = new GroupFixture(t);
  const [office, berlin] = await Promise.all([fixture.start('office'), fixture.start('berlin')]);
  await publish(office);
  await formGroup([office, berlin], 'shop-part', [], shortLease.leaseMs);
  const { groups } = await berlin.client();
  await untilGroup(berlin, ({ leader }) => leader === office.ready.nodeId, 'shop-part');
  const switchover = groups.switchover({ database: 'shop-part', to: 'berlin', dryRun: false });
  await assert.rejects(switchover, /only a part of a database/);

  await office.stop('SIGKILL');
  const failover = { database: 'shop-part', to: 'berlin', force: true, dryRun: false };
  // Until its lease has ended, the old primary counts as running.
  const decide = () => groups.failover(failover).catch(() => '{}');
  const decision = await eventually(
    async () => JSON.parse(await decide()),
    ({ refusal }) => refusal !== undefined,
  );
  assert.deepEqual([decision.refusal.rule, (await berlin.database('shop-part')).role], ['not-eligible', 'replica']);
});

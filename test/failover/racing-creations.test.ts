/** Instances of an application create the same tenant at once, ignore that it exists, and use it. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ServerFixture, type ServerProcess } from '../server-process.ts';
import { command, createItems, GroupFixture, patientWrites, untilGroup } from './group-fixture.ts';

async function createAndUse(server: ServerProcess, database: string, template: string | undefined): Promise<string> {
  const client = await server.client();
  const request = { database, role: 'primary', replication: undefined, acks: undefined, template };
  const outcome = await client.createDatabase(request).then(
    () => 'created',
    (error) => error.code,
  );
  await server.query(database, template === undefined ? 'SELECT 1' : 'SELECT * FROM items');
  await server.execute(database, 'CREATE TABLE IF NOT EXISTS visit (id INTEGER PRIMARY KEY)');
  await server.execute(database, 'INSERT INTO visit DEFAULT VALUES');
  return outcome;
}

async function race(servers: readonly ServerProcess[], prefix: string): Promise<void> {
  for (const [round, template] of [undefined, undefined, 'shop', 'shop'].entries()) {
    const database = `${prefix}-${round}`;
    const outcomes = await Promise.all(servers.map((server) => createAndUse(server, database, template)));
    assert.deepEqual(outcomes.sort(), [...servers.slice(1).map(() => 'DATABASE_EXISTS'), 'created']);
    const last = await servers[0]?.query(database, 'INSERT INTO visit DEFAULT VALUES RETURNING id');
    assert.equal(Number(last?.[0]?.[0]), servers.length + 1, 'no write went into the database of a loser');
  }
}

test('on one server, the losers get DATABASE_EXISTS when the database is usable', async (t) => {
  const server = await new ServerFixture(t).start('server');
  await createItems(server);
  await race([server, server, server], 'tenant');
});

test('in a cluster, they do so through the same node and through others, also with placement', async (t) => {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const one = await fixture.startCluster('one');
  const two = await fixture.start('two', '--join');
  const three = await fixture.start('three', '--join');
  await untilGroup(one, ({ members }) => members.length === 3 && members.every(({ learner }) => !learner), 'systemdb');
  await createItems(one);
  await race([one, two, three], 'apart');
  await race([one, one, two, two], 'together');
  await command(one, 'cluster', 'placement', '--copies', '3');
  await race([one, two, three], 'placed');
});

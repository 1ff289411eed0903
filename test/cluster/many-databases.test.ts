/** Nodes that join a cluster with more databases than its nodes keep open. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createItems, GroupFixture, patientWrites, untilEqual, untilGroup } from '../failover/group-fixture.ts';

const flags = ['--join', '--max-open-databases=1', '--min-open-databases=1'];
const tenants = Array.from({ length: 6 }, (_, index) => `tenant-${index}`);

test('a machine replaces a lost one that was the last primary of idle databases', async (t) => {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const one = await fixture.start('one', ...flags);
  const [two, three] = await Promise.all([fixture.start('two', ...flags), fixture.start('three', ...flags)]);
  for (const name of tenants) {
    await createItems(three, name);
    await three.execute(name, "INSERT INTO items VALUES (1, 'kept')");
  }
  for (const name of tenants) {
    await untilGroup(three, ({ members }) => members.every(({ learner }) => !learner), name);
    await Promise.all([one, two, three].map((server) => server.until(name, ({ state }) => state === 'idle')));
  }
  await three.stop('SIGKILL');

  const substitute = await fixture.start('substitute', '--node-name=three', ...flags);
  const servers = [one, two, substitute];
  const wanted = servers.map(({ ready }) => ready.nodeId).sort();
  for (const name of tenants) {
    const { members } = await untilGroup(one, (group) => group.members.every(({ learner }) => !learner), name);
    assert.deepEqual(members.map(({ nodeId }) => nodeId).sort(), wanted);
    await untilEqual(servers, name);
    assert.deepEqual(await substitute.query(name, 'SELECT name FROM items'), [['kept']]);
  }
  await Promise.all(tenants.map((name) => substitute.until(name, ({ state }) => state === 'idle')));
});

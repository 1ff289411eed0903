/** A cluster that spreads its databases and runs its own etcd. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { NodeClient } from '../../src/grpc-client/interface.ts';
import { requestAdmission } from '../../src/node/startup/managed/join-request.ts';
import { type MachineName, Machines } from '../cluster/machines.ts';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { eventually } from '../until.ts';

const skip = process.platform === 'linux' ? etcdMissing : 'several machines on one need the addresses of Linux';

/** The machines of each database. `two` and `three` get lost, and `one` has neither database. */
const holders = { most: ['five', 'four', 'two'], few: ['four', 'three', 'two'] };

async function connect(t: TestContext, machines: Machines, name: MachineName): Promise<NodeClient> {
  const file = (fileName: string) => path.join(machines.folder('one'), 'cluster', fileName);
  const port = Number(machines.env['QUORATE_PORT']);
  const client = new NodeClient({
    host: machines.address(name),
    port,
    security: { kind: 'tls', caPath: file('ca.crt') },
  });
  t.after(() => client[Symbol.dispose]());
  await client.login('admin', readFileSync(file('admin-password'), 'utf8').trim());
  return client;
}

async function untilHolders(client: NodeClient, expected: Record<string, readonly string[]>): Promise<void> {
  await eventually(
    () => client.groups.list('', true),
    (groups) =>
      Object.entries(expected).every(([name, names]) => {
        const { members = [] } = groups.find(({ database }) => database === name) ?? {};
        return (
          members
            .map((member) => (member.learner ? 'learner' : member.name))
            .sort()
            .join() === names.join()
        );
      }),
  );
}

/** The names of the healthy members of etcd that have a vote. */
async function voters(client: NodeClient): Promise<string[]> {
  const members = await client.nodes.etcdMembers();
  return members.flatMap(({ name, role, healthy }) => (healthy && role !== 'learner' ? name : [])).sort();
}

async function fiveMachines(t: TestContext) {
  const machines = await Machines.onLoopback(t);
  await machines.create('one', '--zone', 'one');
  const one = await connect(t, machines, 'one');
  // New databases inherit the long lease, so that no primary loses its role because the machine of the test is busy.
  await one.groups.update({ database: 'systemdb', remove: '', clearMaxLag: false, leaseMs: 6_000 });
  await one.nodes.changePlacement({ copies: 3 });
  for (const name of ['two', 'three', 'four', 'five'] as const) {
    await machines.join(name, 'one', await one.nodes.createJoinToken(60_000), '--zone', name);
  }
  const four = await connect(t, machines, 'four');
  for (const [database, names] of Object.entries(holders)) {
    await four.createDatabase({ database, role: '' });
    await one.nodes.changePlacement({ database: { database, zones: { names } } });
  }
  await untilHolders(one, holders);
  for (const database of Object.keys(holders)) {
    await four.execute(database, [{ sql: 'CREATE TABLE orders AS SELECT 7 AS id' }]);
  }
  return { machines, one, four };
}

test('a cluster with five machines and three copies', { skip }, async (t) => {
  const { machines, one, four } = await fiveMachines(t);

  await t.test('refuses a node of an earlier version', async () => {
    const address = { host: machines.address('one'), port: Number(machines.env['QUORATE_HTTP_PORT']) };
    const authority = readFileSync(path.join(machines.folder('one'), 'cluster', 'ca.crt'), 'utf8');
    const token = await one.nodes.createJoinToken(60_000);
    const request = { token, name: 'old', host: '127.0.0.6', etcdPeerPort: 1, isCertified: false };
    await assert.rejects(requestAdmission(address, authority, request), { code: 'NOT_IMPLEMENTED', hint: /Upgrade/ });
  });

  await t.test('hands over the vote of a drained node, and never has fewer voters or fails a write', async () => {
    await eventually(
      () => voters(one),
      (names) => names.join() === 'one,three,two',
    );
    await one.nodes.changePlacement({ drain: { node: 'one', scope: 'copies' } });
    const writeAndList = async () => {
      await four.execute('most', [{ sql: 'UPDATE orders SET id = 7' }]);
      const members = await four.nodes.etcdMembers();
      assert.ok(members.filter(({ role }) => role !== 'learner').length >= 3);
      return members.map(({ name }) => name);
    };
    await eventually(writeAndList, (names) => names.length === 3 && !names.includes('one'));
    await one.nodes.changePlacement({ drain: { node: 'one', scope: '' } });
  });

  await t.test('does not deny a database on a node that has restarted without a majority of etcd', async () => {
    await Promise.all([machines.lose('two'), machines.lose('three')]);
    await machines.stop('one');
    await machines.start('one');
    const restarted = await connect(t, machines, 'one');
    await assert.rejects(restarted.execute('most', [{ sql: 'SELECT 1' }]), { code: 'COORDINATOR_UNAVAILABLE' });
  });

  await t.test('keeps all surviving nodes and their databases after losing the majority of etcd', async () => {
    await machines.stop('one');
    const recovery = JSON.parse(await machines.run('one', 'cluster', 'recover', '--dir', machines.folder('one')));
    assert.deepEqual(recovery.databases, ['defaultdb', 'few', 'most', 'systemdb']);
    assert.deepEqual([recovery.mayLoseWrites, recovery.lost, recovery.keptNodes.length], [[], [], 5]);
    await machines.start('one');
    await eventually(
      () => voters(one).catch(() => []),
      (names) => names.join() === 'five,four,one',
    );
    await four.execute('most', [{ sql: 'INSERT INTO orders VALUES (8)' }]);
  });

  await t.test('removes lost nodes through one without their databases, by force only where it must', async () => {
    await assert.rejects(one.nodes.remove({ name: 'two', force: false }), { message: /too few members of few/ });
    assert.deepEqual((await one.nodes.remove({ name: 'two', force: true })).mayLoseWrites, ['few']);
    assert.deepEqual((await one.nodes.remove({ name: 'three', force: false })).mayLoseWrites, []);
    await untilHolders(one, { most: ['five', 'four'], few: ['four'], systemdb: ['five', 'four', 'one'] });
    await four.execute('few', [{ sql: 'INSERT INTO orders VALUES (8)' }]);
    for (const database of Object.keys(holders)) {
      const { results } = await four.execute(database, [{ sql: 'SELECT group_concat(id) FROM orders' }]);
      assert.deepEqual(results[0]?.rows, [['7,8']]);
    }
  });
});

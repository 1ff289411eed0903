/** Many groups under one lease of their node. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EtcdCluster, etcdMissing } from '../coordinators/etcd-cluster.ts';
import { uninterruptibleValue } from '../large/workloads.ts';
import type { ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';
import { command, GroupFixture, patientWrites, untilGroup } from './group-fixture.ts';

const names = ['first', 'second', 'third', 'fourth'] as const;

async function startCluster(fixture: GroupFixture, flags: readonly string[], leaseMs: number) {
  const one = await fixture.startCluster('one', flags, leaseMs);
  const client = await one.client();
  const [two, three] = await Promise.all(['two', 'three'].map((name) => fixture.start(name, '--join', ...flags)));
  for (const database of names) {
    await client.createDatabase({ database, role: '' });
    await one.execute(database, 'CREATE TABLE t (a)');
    await untilGroup(one, ({ dataMembers }) => dataMembers === 3, database);
  }
  return [one, two, three] as [ServerProcess, ServerProcess, ServerProcess];
}

/** The numbers of renewals, and of all other calls to the coordinator. */
async function callsOf(server: ServerProcess): Promise<{ renewals: number; others: number }> {
  const calls = { renewals: 0, others: 0 };
  const samples = (await server.metrics()).matchAll(/^quorate_coordinator_seconds_count\{call="(\w+)"\} (\d+)/gm);
  for (const [, call, count] of samples) {
    calls[call === 'lease' ? 'renewals' : 'others'] += Number(count);
  }
  return calls;
}

async function groupOf(server: ServerProcess, database: string) {
  return await untilGroup(server, ({ leader }) => leader !== '', database);
}

test('an idle primary keeps its term without etcd, but not over a restart', { skip: etcdMissing }, async (t) => {
  const etcd = await EtcdCluster.start();
  t.after(async () => {
    etcd.signal(etcd.members, 'SIGCONT');
    await etcd.stop();
  });
  const fixture = new GroupFixture(t, ['--coordinator=etcd', `--etcd-endpoints=${etcd.endpoints}`], patientWrites);
  const few = ['--max-open-databases=2', '--min-open-databases=1'];
  // A busy machine must not end a lease, which only etcd could begin again.
  const servers = await startCluster(fixture, few, 10_000);
  const [one, two, three] = servers;
  const untilIdle = (database: string, some: readonly ServerProcess[]) =>
    until(`${database} is idle`, async () => {
      const states = await Promise.all(some.map(async (server) => (await server.database(database)).state));
      return states.every((state) => state === 'idle');
    });
  for (const database of names) {
    await untilIdle(database, servers);
  }
  const before = await groupOf(one, 'first');

  // A replica answers reads alone.
  assert.deepEqual(await three.query('third', 'SELECT count(*) FROM t'), [[0n]]);
  assert.equal((await one.database('third')).state, 'idle');

  etcd.signal(etcd.members, 'SIGSTOP');
  await two.execute('first', 'INSERT INTO t VALUES (1)');
  assert.deepEqual([(await one.database('first')).term, (await one.database('first')).role], [before.term, 'primary']);
  etcd.signal(etcd.members, 'SIGCONT');

  await untilIdle('first', servers);
  await one.stop('SIGKILL');
  const again = await fixture.start('one', '--join', ...few, `--port=${one.port}`);
  assert.equal((await again.database('first')).state, 'idle');
  await two.execute('first', 'INSERT INTO t VALUES (2)');
  assert.ok((await groupOf(two, 'first')).term > before.term);
  assert.deepEqual(await two.query('first', 'SELECT a FROM t'), [[1n], [2n]]);

  // A command to any member waits for the election, too.
  await command(three, 'switchover', 'second', '--to', 'three');
  assert.equal((await groupOf(three, 'second')).leader, three.ready.nodeId);
});

test('open groups cause no calls to the coordinator, and a stalled writer gives up its role alone', async (t) => {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const [one, two] = await startCluster(fixture, ['--query-timeout=10m', '--write-timeout=5s'], 4_000);
  for (const server of [one, two]) {
    // Joining causes a few last reads. With any polling, there would never be three quiet renewals.
    let quiet = await callsOf(server);
    await until('only the lease is renewed', async () => {
      const calls = await callsOf(server);
      quiet = calls.others === quiet.others ? quiet : calls;
      return calls.renewals >= quiet.renewals + 3;
    });
  }

  const before = await groupOf(two, 'second');
  const stalled = one.execute('first', `INSERT INTO t SELECT ${uninterruptibleValue}`).catch(() => 'failed');
  await untilGroup(two, ({ leader }) => leader !== '' && leader !== one.ready.nodeId, 'first');
  await two.execute('first', 'INSERT INTO t VALUES (1)');
  await two.execute('second', 'INSERT INTO t VALUES (1)');
  const after = await groupOf(two, 'second');
  assert.deepEqual([after.leader, after.term], [one.ready.nodeId, before.term]);
  await one.stop('SIGKILL');
  assert.equal(await stalled, 'failed');
});

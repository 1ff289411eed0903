import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { NodeClient } from '../../src/grpc-client/interface.ts';
import { loggedIn } from '../command-line.ts';
import { CoordinatorProcess } from '../coordinators/process-handle.ts';
import { coordinatorSettings } from '../coordinators/settings.ts';
import { adminPassword, type ServerProcess } from '../server-process.ts';
import { eventually, patienceMs, until } from '../until.ts';
import {
  assertKept,
  createItems,
  database,
  formGroup,
  GroupFixture,
  longLeaseMs,
  patientWrites,
  SteadyWriter,
  shortLease,
  untilEqual,
  untilGroup,
  untilLeader,
} from './group-fixture.ts';

test('members follow their primary, take writes for it, and show what was written', async (t) => {
  const fixture = new GroupFixture(t);
  const servers = await fixture.group(['one', 'two', 'three']);
  for (const [index, server] of servers.entries()) {
    await server.execute(database, `INSERT INTO items VALUES (${index}, 'by ${index}')`);
    assert.deepEqual(await server.query(database, `SELECT name FROM items WHERE id = ${index}`), [[`by ${index}`]]);
  }
  const { holders, answers, dataMembers } = await untilGroup(servers[0] as ServerProcess, () => true);
  assert.deepEqual({ holders, answers, dataMembers }, { holders: 2, answers: 2, dataMembers: 3 });
  await untilEqual(servers);
});

test('a switchover under load makes writes wait for a moment, and none of them fail', async (t) => {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const [one, two, three] = await fixture.group(['one', 'two', 'three']);
  const writers = [one, two, three].map((server, index) => new SteadyWriter(t, server, index * 1_000_000));
  await Promise.all(writers.map((writer) => writer.more(20)));
  const client = await three.client();
  const { from, to } = await client.groups.switchover({ database, to: 'two', dryRun: true });
  assert.deepEqual({ from, to }, { from: 'one', to: 'two' });
  await client.groups.switchover({ database, to: 'two', dryRun: false });
  await Promise.all(writers.map((writer) => writer.more(20)));
  await Promise.all(writers.map((writer) => writer.stop()));
  assert.deepEqual(
    writers.map(({ failures }) => [...failures]),
    [[], [], []],
  );
  const { leader } = await untilGroup(three, () => true);
  assert.equal(leader, two.ready.nodeId);
  await untilEqual([one, two, three]);
  await assertKept(one, ...writers);
});

test('a switchover succeeds although its target stands still for more than a second, as on a busy machine', async (t) => {
  const [one, two] = await new GroupFixture(t).group(['one', 'two']);
  const { groups } = await one.client();
  await two.suspend();
  const resumption = setTimeout(() => two.resume(), 1_300);
  t.after(() => clearTimeout(resumption));
  assert.equal((await groups.switchover({ database, to: 'two', dryRun: false })).to, 'two');
  assert.equal(await untilLeader([two, one], (server) => server === two), two);
});

test('a switchover and a change of the group wait for an election as long as a write does', async (t) => {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const [one, two, three] = await Promise.all([fixture.start('one'), fixture.start('two'), fixture.start('three')]);
  await createItems(one);
  await formGroup([one, two, three], database, [{}, { nofailover: true }], shortLease.leaseMs);
  const { groups } = await three.client();
  const unchanged = { database, remove: '', clearMaxLag: false, leaseMs: 0 };
  await groups.update({ ...unchanged, leaseMs: 3_000, pauseMs: patienceMs });
  await one.stop('SIGKILL');
  await untilGroup(three, ({ leader }) => leader === '');

  // The election begins when the pause ends, which is later than the five seconds that other requests wait for an idle group.
  await groups.update({ ...unchanged, pauseMs: 6_000 });
  const [checked, changed] = await Promise.all([
    groups.switchover({ database, to: 'three', dryRun: true }),
    groups.update({ ...unchanged, leaseMs: longLeaseMs }),
  ]);
  assert.deepEqual([checked.from, checked.to], ['two', 'three']);
  assert.equal(changed.leaseMs, longLeaseMs);
});

test('a primary that is killed is replaced by itself, nothing acknowledged is lost, and it rejoins', async (t) => {
  const fixture = new GroupFixture(t);
  const [one, two, three] = await fixture.group(['one', 'two', 'three'], shortLease);
  const writers = [two, three].map((server, index) => new SteadyWriter(t, server, index * 1_000_000));
  await Promise.all(writers.map((writer) => writer.more(20)));
  await one.stop('SIGKILL');
  await untilLeader([two, three]);
  await Promise.all(writers.map((writer) => writer.more(20)));
  const again = await fixture.start('one');
  await Promise.all(writers.map((writer) => writer.more(20)));
  await Promise.all(writers.map((writer) => writer.stop()));
  await untilEqual([again, two, three]);
  await assertKept(again, ...writers);
  const decisions = (await (await two.client()).groups.explain(database)).map((text) => JSON.parse(text));
  assert.equal(decisions.find(({ refusal }) => refusal === undefined)?.kind, 'automatic');
});

test('a primary that was stopped and wakes up after another was elected takes no write and rejoins by itself', async (t) => {
  const fixture = new GroupFixture(t);
  const [one, two, three] = await fixture.group(['one', 'two', 'three'], shortLease);
  const writer = new SteadyWriter(t, two, 0);
  await writer.more(20);
  process.kill(one.processId, 'SIGSTOP');
  const late = new SteadyWriter(t, one, 1_000_000);
  const leader = await untilLeader([two, three], (server) => server.ready.nodeId !== one.ready.nodeId);
  await writer.more(20);
  process.kill(one.processId, 'SIGCONT');
  await late.more(5);
  await Promise.all([writer, late].map((one) => one.stop()));
  // What had been sent on to the primary is given up before its connection is found to be dead.
  assert.ok(writer.longestPauseMs < 20_000, `writes at another member stood still for ${writer.longestPauseMs} ms`);
  assert.equal((await untilLeader([one, two, three])).ready.nodeId, leader.ready.nodeId);
  await untilEqual([one, two, three]);
  await assertKept(one, writer, late);
});

test('a primary is replaced also when a process was stopped that holds the lock of the coordinator', async (t) => {
  const fixture = new GroupFixture(t);
  const [one, two, three] = await fixture.group(['one', 'two', 'three'], shortLease);
  const coordinatorDir = path.join(fixture.root, 'coordinator');
  const holder = new CoordinatorProcess(t, coordinatorSettings({ coordinator: 'local', coordinatorDir }));
  await holder.ask({ kind: 'stop-in-next-change' });
  const change = holder.ask({ kind: 'put', key: 'anything', value: '' });
  await until('the lock is held', () => holder.isStopped);
  process.kill(one.processId, 'SIGSTOP');
  const writer = new SteadyWriter(t, two, 0);
  await writer.more(20);
  process.kill(one.processId, 'SIGCONT');
  await writer.stop();
  await untilEqual([one, two, three]);
  await assertKept(one, writer);
  holder.resume();
  assert.equal(await change, 'COORDINATOR_UNAVAILABLE');
});

test('with two of three members dead a write, group list and status say so at once, and writes work again by themselves', async (t) => {
  const fixture = new GroupFixture(t);
  const [one, two, three] = await fixture.group(['one', 'two', 'three']);
  const { run } = await loggedIn(fixture.root, one.port, adminPassword);
  const shown = async (...args: string[]) => {
    const { exitCode, stdout, stderr } = await run(args);
    assert.equal(exitCode, 0, stderr);
    return stdout;
  };
  const whole = await shown('group', 'list', database);
  assert.match(whole, /Reachable now: 3 of 3\nwrites +OK\nfailover +OK\n/);
  await Promise.all([two.stop('SIGKILL'), three.stop('SIGKILL')]);
  // A write that was logged before the primary notices is in doubt.
  await one.until(database, ({ replicas }) => replicas.length === 0);
  const insert = (id: number) => one.execute(database, `INSERT INTO items VALUES (${id}, 'item')`);
  for (const id of [1, 2]) {
    await assert.rejects(insert(id), { code: 'QUORUM_UNAVAILABLE', message: /missing: two, three/ });
  }
  const list = await shown('group', 'list', database);
  assert.match(list, /Reachable now: 1 of 3\nwrites +NO: .*missing: two, three\nfailover +NO: /);
  assert.match(list, /^two +replica +UNREACHABLE/m);
  const status = await shown('status');
  assert.match(status, /^nodes +3: 2 UNREACHABLE: two, three$/m);
  assert.match(status, /^shop +primary +NONE +NO WRITES: .*two, three$/m);
  assert.match(await shown('status', database), /^at risk +everything .*no replica is connected/m);

  const back = await fixture.start('two');
  await eventually(
    () => insert(3).catch((error: { code: string }) => error.code),
    (answer) => answer !== 'QUORUM_UNAVAILABLE',
  );
  assert.deepEqual(await one.query(database, 'SELECT id FROM items'), [[3n]], 'nothing of the others was begun');
  const view = await (await back.client()).groups.list(database, false, true);
  assert.deepEqual(
    view[0]?.health?.members.map(({ reachable }) => reachable),
    [true, true, false],
    'another member says the same',
  );
});

test('without enough members nobody is elected, and the rule and its numbers are told', async (t) => {
  const fixture = new GroupFixture(t);
  const [one, two, three] = await fixture.group(['one', 'two', 'three'], shortLease);
  await one.execute(database, "INSERT INTO items VALUES (1, 'kept')");
  await Promise.all([one.stop('SIGKILL'), two.stop('SIGKILL')]);
  await untilGroup(three, ({ leader }) => leader === '');
  const client = await three.client();
  const [{ health } = {}] = await client.groups.list(database, false, true);
  assert.deepEqual(
    [health?.writesProblem, health?.failoverProblem],
    ['there is no primary', '2 members must be reachable, now 1'],
  );
  const decision = JSON.parse(await client.groups.failover({ database, to: 'three', force: false, dryRun: false }));
  assert.equal(decision.refusal.rule, 'answers');
  assert.deepEqual(decision.numbers, { dataMembers: 3, holders: 2, answers: 2, votes: 2 });
  await client.groups.failover({ database, to: 'three', force: true, dryRun: false });
  await untilGroup(three, ({ leader }) => leader === three.ready.nodeId);
  const again = client.groups.failover({ database, to: 'three', force: false, dryRun: true });
  await assert.rejects(again, { code: 'WRONG_ROLE', message: /three is already the primary of shop/ });
});

test('members that lag by more than max-lag do not replace a primary that was stopped', async (t) => {
  const fixture = new GroupFixture(t);
  const [one, ...lagging] = await fixture.group(['one', 'two', 'three'], { level: 'async', maxLag: 5 });
  await untilEqual([one, ...lagging]);
  await Promise.all(lagging.map((server) => server.stop('SIGTERM')));
  const writer = new SteadyWriter(t, one, 0);
  await writer.more(20);
  await writer.stop();
  await one.stop('SIGTERM');
  const [two, three] = await Promise.all([fixture.start('two'), fixture.start('three')]);
  await untilGroup(three, () => true);
  await untilGroup(two, () => true);
  const { groups } = await two.client();
  const decision = JSON.parse(await groups.failover({ database, to: 'two', force: false, dryRun: false }));
  assert.equal(decision.refusal?.rule, 'max-lag');
  assert.ok(decision.mayLose >= writer.acknowledged.length);
  const again = await fixture.start('one');
  await untilEqual([again, two, three]);
  await assertKept(two, writer);
});

test('a group of systemdb makes the users of one node those of all, also after another has become its primary', async (t) => {
  const fixture = new GroupFixture(t);
  const one = await fixture.start('one');
  const two = await fixture.start('two');
  const systemdb = 'systemdb';
  await (await one.client()).groups.create({ database: systemdb, leaseMs: longLeaseMs });
  const [known] = await (await two.client()).groups.list('', true);
  assert.equal(known?.database, systemdb);
  await (await two.client()).groups.join({ database: systemdb, self: undefined });
  await (await one.client()).users.create({
    user: 'ada',
    password: 'a long password',
    sysadmin: false,
    permissions: [],
  });
  using client = new NodeClient({ host: '127.0.0.1', port: two.port });
  await untilLogin(client, 'ada', 'a long password');
  const counts = async () =>
    (await (await one.client()).groups.list(systemdb))[0]?.members.every(({ learner }) => !learner);
  await eventually(counts, (isDone) => isDone === true);
  await (await one.client()).groups.switchover({ database: systemdb, to: 'two', dryRun: false });
  await client.login('admin', adminPassword);
  await client.users.create({ user: 'bob', password: 'another password', sysadmin: false, permissions: [] });
  using first = new NodeClient({ host: '127.0.0.1', port: one.port });
  await untilLogin(first, 'bob', 'another password');
});

/** Waits until a user whom another node has made can log in. */
async function untilLogin(client: NodeClient, user: string, password: string): Promise<void> {
  const isIn = () =>
    client.login(user, password).then(
      () => 'ok',
      ({ code }: { code: string }) => code,
    );
  await eventually(isIn, (answer) => answer === 'ok');
}

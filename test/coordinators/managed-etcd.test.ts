/** An etcd that nodes manage: founded by one, joined by others, and there again after each of them was killed. */
import assert from 'node:assert/strict';
import { chownSync, mkdirSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import path from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { type GroupConfig, GroupStore, type ManagedEtcd, openCoordinator } from '../../src/cluster/interface.ts';
import { MemberFile } from '../../src/cluster/managed-etcd/member-file.ts';
import { createNodeRuntime } from '../../src/runtime/interface.ts';
import { quorate } from '../command-line.ts';
import { SmallDisk } from '../exhaustion/small-disk.ts';
import { eventually, until } from '../until.ts';
import { etcdMissing } from './etcd-cluster.ts';
import { coordinatorOf, ManagedCluster, put } from './managed-cluster.ts';
import { coordinatorSettings } from './settings.ts';

const runtime = createNodeRuntime();

describe('managed etcd', { skip: etcdMissing }, () => {
  test('three members are there again after each of them was killed, and after all restart in any order', async (t) => {
    const cluster = new ManagedCluster(t);
    const one = await cluster.foundThree();
    const coordinator = await coordinatorOf(t, one);
    await put(coordinator, 'before');
    for (const [name, member] of cluster.running) {
      process.kill(member.processId as number, 'SIGKILL');
      await put(coordinator, name);
      await cluster.untilRoles(one, ['leader', 'voter', 'voter']);
    }
    await Promise.all(['one', 'two', 'three'].map((name) => cluster.stop(name)));
    await cluster.start('three');
    await cluster.start('one');
    const again = await coordinatorOf(t, await cluster.start('two'));
    const keys = await eventually(
      () => again.keys('').catch(() => []),
      (found) => found.length > 0,
    );
    assert.deepEqual(keys, ['before', 'one', 'three', 'two']);
  });

  const asRoot = { skip: process.geteuid?.() !== 0 && 'needs root' };

  test('the files of an etcd that root has run belong to the owner of their folder', asRoot, async (t) => {
    const cluster = new ManagedCluster(t);
    const { directory } = await cluster.options('one');
    chownSync(path.dirname(directory), 1234, 1234);
    await cluster.start('one', { found: true });
    await cluster.stop('one');
    const names = readdirSync(directory, { recursive: true, encoding: 'utf8' });
    assert.deepEqual(new Set(names.map((name) => statSync(path.join(directory, name)).uid)), new Set([1234]));
  });

  test('a second node gets a vote when a third one is there, because two voters survive less than one', async (t) => {
    const cluster = new ManagedCluster(t);
    const one = await cluster.start('one', { found: true });
    const two = await cluster.join('two', one);
    await cluster.untilRoles(one, ['leader', 'learner']);
    await cluster.stop('two');
    await put(await coordinatorOf(t, one), 'alone');
    await cluster.start('two');
    assert.equal(two.endpoints().length, 1);
    await cluster.join('three', one);
    await cluster.untilRoles(one, ['leader', 'voter', 'voter']);

    // A fourth one runs a member as soon as another is removed.
    await cluster.change('four', { belongsToCluster: () => true });
    const four = await cluster.join('four', one);
    assert.equal(four.processId, undefined);
    await cluster.stop('three');
    await one.removeMember('three');
    await until('the fourth node runs a member', () => four.processId !== undefined);
    await cluster.untilRoles(one, ['leader', 'voter', 'voter']);
  });

  test('a node that was killed while it filled a vacancy starts without the others, and fills it later', async (t) => {
    const cluster = new ManagedCluster(t);
    const one = await cluster.start('one', { found: true });
    const { directory, host, peerPort } = await cluster.options('two');
    const { members = [] } = new MemberFile((await cluster.options('one')).directory, runtime).content ?? {};
    const begin = await one.addMember({ name: 'two', peerUrl: `https://${host}:${peerPort}` });
    mkdirSync(directory, { recursive: true });
    new MemberFile(directory, runtime).write({ members, begin });
    await cluster.stop('one');
    await cluster.change('two', { belongsToCluster: async () => true });
    await cluster.start('two');
    await cluster.stop('two');
    await cluster.start('two');
    await cluster.untilRoles(await cluster.start('one'), ['leader', 'learner']);
  });

  test('a node that has lost its disk founds no second cluster', async (t) => {
    const cluster = new ManagedCluster(t);
    await assert.rejects(cluster.start('one'), { code: 'MEMBER_NOT_FOUND' });
  });

  test('a node that has lost its disk is replaced by the one that joins under its name', async (t) => {
    const cluster = new ManagedCluster(t);
    const one = await cluster.foundThree();
    await assert.rejects(cluster.join('three', one), { code: 'MEMBER_EXISTS' });
    await cluster.stop('three');
    await cluster.loseDisk('three');
    await assert.rejects(cluster.start('three'), { code: 'MEMBER_NOT_FOUND' });
    await cluster.join('three', one);
    await cluster.untilRoles(one, ['leader', 'voter', 'voter']);
    const four = await cluster.join('four', one);
    assert.equal(four.processId, undefined);
    assert.deepEqual(four.endpoints().sort(), one.endpoints().sort());
    await one.removeMember('two');
    await cluster.untilRoles(one, ['leader', 'voter']);
  });

  test('a member that stands still is started again, and its address may change meanwhile', async (t) => {
    const cluster = new ManagedCluster(t);
    const one = await cluster.foundThree();
    const two = cluster.running.get('two') as ManagedEtcd;
    const before = two.processId as number;
    process.kill(before, 'SIGSTOP');
    await cluster.stop('three');
    await cluster.change('three', { host: '127.0.0.2' });
    await until('another process runs', () => two.processId !== undefined && two.processId !== before);
    await cluster.start('three');
    await cluster.untilRoles(one, ['leader', 'voter', 'voter']);
    await until('the new address is known', () => one.endpoints().some((url) => url.includes('127.0.0.2')));
  });

  test('etcd ends with its node, also if that was killed, and leaves nothing in the way of the next start', async (t) => {
    const cluster = new ManagedCluster(t);
    const { node, etcdProcessId } = await cluster.startProcess('one');
    node.kill('SIGKILL');
    const one = await cluster.start('one');
    await cluster.untilRoles(one, ['leader']);
    assert.notEqual(one.processId, etcdProcessId);
  });

  test('a member on a full disk works again when there is room', { skip: SmallDisk.unavailable() }, async (t) => {
    const cluster = new ManagedCluster(t);
    const options = await cluster.options('one');
    mkdirSync(options.directory);
    // Two segments of etcd's log have 64 MB each.
    const disk = await SmallDisk.open(t, options.directory, 160);
    await cluster.startProcess('one', disk.prefix);
    const coordinator = await openCoordinator(cluster.clientSettings(options), runtime);
    assert.ok(coordinator);
    t.after(() => coordinator[Symbol.asyncDispose]());
    let written = 0;
    const write = async () => {
      await coordinator.commit([], [{ key: `${written}`, value: 'x'.repeat(200_000) }]);
      written += 1;
    };
    const writes = () =>
      write().then(
        () => true,
        () => false,
      );
    await until('a write', writes);
    disk.fill();
    await until('a write fails', async () => !(await writes()));
    const before = written;
    disk.free();
    await until('a write', writes);
    assert.equal((await coordinator.keys('')).length, before + 1);
  });

  test('what keeps etcd from starting is told with what to do', async (t) => {
    const cluster = new ManagedCluster(t);
    const { peerPort } = await cluster.options('one');
    const other = createServer().listen(peerPort, '127.0.0.1');
    t.after(() => other.close());
    await assert.rejects(cluster.start('one', { found: true }), { code: 'ADDRESS_IN_USE' });
    const { PATH } = process.env;
    t.after(() => {
      process.env['PATH'] = PATH;
    });
    process.env['PATH'] = '/nowhere';
    await assert.rejects(cluster.start('one', { found: true }), { code: 'COORDINATOR_UNAVAILABLE', hint: /apt-get/ });
  });

  /** Fills etcd, and returns an attempt to write to it. */
  async function fill(t: TestContext, through: ManagedEtcd): Promise<() => Promise<boolean>> {
    const coordinator = await coordinatorOf(t, through);
    const value = 'x'.repeat(200_000);
    const write = () => coordinator.commit([], [{ key: 'key', value }]);
    await assert.rejects(
      async () => {
        for (let written = 0; written < 200; written += 1) {
          await write();
        }
      },
      { message: /space exceeded/ },
    );
    return () =>
      write().then(
        () => true,
        () => false,
      );
  }

  const small = { quotaBytes: 16 * 1024 * 1024, belongsToCluster: () => true };

  test('a member that is full of old values makes room by itself', async (t) => {
    const cluster = new ManagedCluster(t);
    await cluster.change('one', small);
    const one = await cluster.start('one', { found: true });
    await until('it takes writes again', await fill(t, one));
    await cluster.untilRoles(one, ['leader']);
  });

  test('a full etcd with a learner makes room, and keeps it', async (t) => {
    const cluster = new ManagedCluster(t);
    await cluster.change('one', small);
    await cluster.change('two', small);
    const one = await cluster.start('one', { found: true });
    await cluster.join('two', one);
    await cluster.untilRoles(one, ['leader', 'learner']);
    const write = await fill(t, one);
    await until('it takes writes again', write);
    await cluster.untilRoles(one, ['leader', 'learner']);
    assert.ok(await write());
  });

  test('a full member that continues alone keeps its data', async (t) => {
    const cluster = new ManagedCluster(t);
    await cluster.change('one', small);
    const one = await cluster.start('one', { found: true });
    await fill(t, one);
    await cluster.stop('one');
    assert.equal(await cluster.recover('one'), undefined);
    const coordinator = await coordinatorOf(t, await cluster.start('one'));
    await put(coordinator, 'after');
    assert.deepEqual(await coordinator.keys(''), ['after', 'key']);
  });

  test('one of three goes on alone when two are lost for good, and these stop when they come back', async (t) => {
    const cluster = new ManagedCluster(t);
    const one = await cluster.foundThree();
    await put(await coordinatorOf(t, one), 'before');
    await assert.rejects(cluster.recover('one'), { code: 'MEMBER_EXISTS' });
    for (const name of ['two', 'three', 'one']) {
      await cluster.stop(name);
    }
    await cluster.recover('one');
    const again = await cluster.start('one');
    const coordinator = await coordinatorOf(t, again);
    assert.deepEqual(await coordinator.keys(''), ['before']);
    await put(coordinator, 'after');
    // Together they would be a majority of the former members.
    const returned = await Promise.all([cluster.start('two'), cluster.start('three')]);
    for (const member of returned) {
      await until('it only uses the others', () => member.processId === undefined && member.endpoints().length === 1);
      assert.deepEqual(member.endpoints(), again.endpoints());
      assert.deepEqual(await (await coordinatorOf(t, member)).keys(''), ['after', 'before']);
    }
    await cluster.stop('two');
    await cluster.join('two', again);
    await cluster.untilRoles(again, ['leader', 'learner']);
  });

  test('the second of two goes on alone when the first is lost for good, and that one follows it', async (t) => {
    const cluster = new ManagedCluster(t);
    const one = await cluster.start('one', { found: true });
    await cluster.join('two', one);
    await cluster.untilRoles(one, ['leader', 'learner']);
    await put(await coordinatorOf(t, one), 'before');
    await cluster.stop('one');
    await cluster.stop('two');
    await cluster.recover('two');
    const two = await cluster.start('two');
    assert.deepEqual(await (await coordinatorOf(t, two)).keys(''), ['before']);
    const returned = await cluster.start('one');
    assert.deepEqual(returned.endpoints(), two.endpoints());
    assert.equal(returned.processId, undefined);
  });

  test('groups can move from a managed etcd to another coordinator', async (t) => {
    const cluster = new ManagedCluster(t);
    const { directory, host, clientPort, tls } = await cluster.options('one');
    const one = await cluster.start('one', { found: true });
    const config: GroupConfig = {
      database: 'shop',
      databaseId: '',
      termBase: 0,
      members: [],
      acks: { level: { kind: 'quorum' }, whenShort: 'block', degradeAfterMs: 0, timeoutMs: 0 },
      failover: { automatic: true, leaseMs: 1_000 },
    };
    await new GroupStore(await coordinatorOf(t, one), 'shop').create(config, 'one');
    const [from = '', to = ''] = ['from', 'to'].map((name) => path.join(directory, `${name}.json`));
    const files = { 'tls-ca': tls.authority, 'tls-cert': tls.certificate, 'tls-key': tls.key };
    const place = { 'advertise-address': host, 'etcd-client-port': clientPort };
    writeFileSync(from, JSON.stringify({ coordinator: 'managed', ...place, ...files }));
    const folder = path.join(directory, 'coordinator');
    writeFileSync(to, JSON.stringify({ coordinator: 'local', 'coordinator-dir': folder }));
    const { stdout, stderr } = await quorate(['group', 'move', '--from-config', from, '--to-config', to, '--json']);
    assert.deepEqual([stderr, stdout], ['', '{"databases":["shop"]}\n']);
    const local = await openCoordinator(coordinatorSettings({ coordinator: 'local', coordinatorDir: folder }), runtime);
    assert.ok(local);
    t.after(() => local[Symbol.asyncDispose]());
    const { config: moved } = await new GroupStore(local, 'shop').read();
    assert.deepEqual([moved?.failover.automatic, moved?.moved], [true, undefined]);
  });
});

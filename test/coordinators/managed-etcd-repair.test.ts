/** No single node can break a managed etcd: not by its version, its address, or its data. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { installedEtcdVersion, type ManagedEtcd } from '../../src/cluster/interface.ts';
import { eventually, until } from '../until.ts';
import { etcdMissing } from './etcd-cluster.ts';
import { coordinatorOf, ManagedCluster, put } from './managed-cluster.ts';

/** A later minor version. */
function after(version: string, steps: number): string {
  return version.replace(/\d+$/, (minor) => String(Number(minor) + steps));
}

/** Puts a folder before the others in PATH. Returns a function that removes it again. */
function useProgramsOf(t: TestContext, folder: string): () => void {
  const { PATH } = process.env;
  const restore = () => {
    process.env['PATH'] = PATH;
  };
  process.env['PATH'] = `${folder}:${PATH}`;
  t.after(restore);
  return restore;
}

/** Makes the installed etcd claim another version. */
function claimVersion(t: TestContext, version: string): () => void {
  const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-etcd-version-'));
  t.after(() => rmSync(folder, { recursive: true }));
  const real = execFileSync('sh', ['-c', 'command -v etcd'], { encoding: 'utf8' }).trim();
  const script = `#!/bin/sh\n[ "$1" = --version ] && echo "etcd Version: ${version}.0" && exit\nexec ${real} "$@"\n`;
  writeFileSync(path.join(folder, 'etcd'), script, { mode: 0o755 });
  return useProgramsOf(t, folder);
}

async function memberOf(from: ManagedEtcd, name: string) {
  return (await from.members()).find((member) => member.name === name);
}

async function storedVersion(cluster: ManagedCluster, name: string): Promise<unknown> {
  const { directory } = await cluster.options(name);
  return JSON.parse(readFileSync(path.join(directory, 'members.json'), 'utf8')).clusterVersion;
}

/** Folders with etcd in the minor versions after the installed one, in ascending order and separated by colons. */
const laterVersions = process.env['QUORATE_LATER_ETCD']?.split(':');

/** A node waits half a minute for a learner that is in its way. */
const blockedLimitMs = 90_000;

describe('repairs of a managed etcd', { skip: etcdMissing }, () => {
  test('a recovery refuses an etcd that is too new for its data, and leaves that data as it is', async (t) => {
    const cluster = new ManagedCluster(t);
    const version = await installedEtcdVersion();
    await put(await coordinatorOf(t, await cluster.start('one', { found: true })), 'before');
    await until('the stored version', async () => (await storedVersion(cluster, 'one')) === version);
    await cluster.stop('one');
    const restore = claimVersion(t, after(version, 2));
    await assert.rejects(cluster.recover('one'), { code: 'FORMAT_VERSION' });
    restore();
    assert.equal(await cluster.recover('one'), undefined);
  });

  test('a node whose etcd is two versions ahead runs no member, until it has a suitable one', async (t) => {
    const cluster = new ManagedCluster(t);
    const version = await installedEtcdVersion();
    const one = await cluster.start('one', { found: true });
    await cluster.untilRoles(one, ['leader']);
    const uninstall = claimVersion(t, after(version, 2));
    const two = await cluster.join('two', one, after(version, 2));
    assert.equal(two.processId, undefined);
    await put(await coordinatorOf(t, two), 'through the others');
    assert.equal((await one.members()).length, 1);

    // A node of an earlier version of Quorate does not ask for the version of a new member.
    await assert.rejects(cluster.join('three', one), { code: 'FORMAT_VERSION', hint: /one minor version at a time/ });
    uninstall();
    await cluster.join('three', one, version);
    await cluster.untilRoles(one, ['leader', 'learner']);
  });

  test('a member is not started again with an etcd that is two versions ahead, also while the others are off', async (t) => {
    const cluster = new ManagedCluster(t);
    const version = await installedEtcdVersion();
    const one = await cluster.start('one', { found: true });
    await cluster.join('two', one);
    await until('the version is stored', async () => (await storedVersion(cluster, 'two')) === version);
    await cluster.stop('two');
    await cluster.stop('one');

    const uninstall = claimVersion(t, after(version, 2));
    const two = await cluster.start('two');
    assert.equal(two.processId, undefined);
    assert.match((await memberOf(two, 'two'))?.problem ?? '', /cannot run in a cluster of etcd/);
    uninstall();
    await cluster.untilRoles(await cluster.start('one'), ['leader', 'learner']);
  });

  test('a cluster is upgraded member by member, one minor version at a time', {
    skip: laterVersions === undefined && 'QUORATE_LATER_ETCD names no later versions of etcd',
  }, async (t) => {
    const cluster = new ManagedCluster(t);
    await put(await coordinatorOf(t, await cluster.foundThree()), 'before');
    for (const folder of laterVersions ?? []) {
      useProgramsOf(t, folder);
      for (const name of ['one', 'two', 'three']) {
        await cluster.stop(name);
        await cluster.untilRoles(await cluster.start(name), ['leader', 'voter', 'voter']);
      }
      const version = await installedEtcdVersion();
      await until('all have the version', async () => (await storedVersion(cluster, 'one')) === version);
    }
    const coordinator = await coordinatorOf(t, cluster.running.get('one') as ManagedEtcd);
    assert.deepEqual(await coordinator.keys(''), ['before']);
  });

  test('the second of two nodes still gets its vote after it has moved', async (t) => {
    const cluster = new ManagedCluster(t);
    const one = await cluster.start('one', { found: true });
    await cluster.join('two', one);
    await cluster.untilRoles(one, ['leader', 'learner']);
    await cluster.stop('two');
    await cluster.change('two', { host: '127.0.0.2', belongsToCluster: () => true });
    const two = await cluster.start('two');
    await eventually(
      () => memberOf(one, 'two'),
      (member) => member?.healthy === true && member.address.includes('127.0.0.2'),
    );
    await cluster.join('three', one);
    await cluster.untilRoles(one, ['leader', 'voter', 'voter']);
    await cluster.untilRoles(two, ['leader', 'voter', 'voter']);

    await cluster.stop('one');
    await put(await coordinatorOf(t, two), 'without the first');
  });

  test('a member that has forgotten entries is replaced by a new one on its node', async (t) => {
    const cluster = new ManagedCluster(t);
    const one = await cluster.foundThree();
    const name = (await memberOf(one, 'three'))?.role === 'leader' ? 'two' : 'three';
    const { directory } = await cluster.options(name);
    const { id } = (await memberOf(one, name)) ?? {};
    await cluster.stop(name);
    cpSync(directory, `${directory}-image`, { recursive: true });
    const remembering = await cluster.start(name);
    await put(await coordinatorOf(t, remembering), 'later');
    await cluster.stop(name);
    rmSync(directory, { recursive: true });
    cpSync(`${directory}-image`, directory, { recursive: true });

    await cluster.change(name, { belongsToCluster: () => true });
    await cluster.start(name);
    await until('the node has a new member', async () => ![id, undefined].includes((await memberOf(one, name))?.id));
    await cluster.untilRoles(one, ['leader', 'voter', 'voter']);
  });

  test('a member that cannot start is replaced, whatever etcd calls the damage', async (t) => {
    const cluster = new ManagedCluster(t);
    const one = await cluster.foundThree();
    const { id } = (await memberOf(one, 'three')) ?? {};
    await cluster.stop('three');
    const snapshots = path.join((await cluster.options('three')).directory, 'data', 'member', 'snap');
    rmSync(snapshots, { recursive: true });
    writeFileSync(snapshots, 'a file in the place of a folder');
    await cluster.change('three', { belongsToCluster: () => true });
    await cluster.start('three');
    await until('the node has a new member', async () => ![id, undefined].includes((await memberOf(one, 'three'))?.id));
    await cluster.untilRoles(one, ['leader', 'voter', 'voter']);
  });

  test('a cluster with a majority yields to a recovery on a machine that was none of its members', async (t) => {
    const cluster = new ManagedCluster(t);
    const { clientPort } = await cluster.options('one');
    const shop = () => ({ id: 'shop', hosts: ['127.0.0.1', '127.0.0.2'] });
    await cluster.change('one', { cluster: shop });
    await cluster.change('four', { cluster: shop, host: '127.0.0.2', clientPort });
    await put(await coordinatorOf(t, await cluster.start('one', { found: true })), 'before');
    await cluster.stop('one');
    await cluster.recover('four');
    const four = await cluster.start('four');
    await put(await coordinatorOf(t, four), 'after');

    const one = await cluster.start('one');
    await until('it only uses the new cluster', () => `${one.endpoints()}` === `${four.endpoints()}`);
    assert.deepEqual(await (await coordinatorOf(t, one)).keys(''), ['after']);
    assert.equal(one.processId, undefined);
    assert.notEqual(four.processId, undefined);
  });

  test('a cluster does not yield to an unrelated one at the address of one of its machines', async (t) => {
    const cluster = new ManagedCluster(t);
    const { clientPort } = await cluster.options('one');
    await cluster.change('four', { cluster: () => ({ id: 'blog', hosts: [] }), host: '127.0.0.2', clientPort });
    await cluster.recover('four');
    await cluster.start('four');
    await cluster.change('one', { cluster: () => ({ id: 'shop', hosts: ['127.0.0.1', '127.0.0.2'] }) });
    await put(await coordinatorOf(t, await cluster.start('one', { found: true })), 'own');
    await cluster.stop('one');

    // A member looks for a later generation before its start ends.
    const one = await cluster.start('one');
    assert.notEqual(one.processId, undefined);
    assert.deepEqual(await (await coordinatorOf(t, one)).keys(''), ['own']);
  });

  test('a node that reaches no member does not yield to a recovered copy at a hinted address', async (t) => {
    const cluster = new ManagedCluster(t);
    const shop = () => ({ id: 'shop', hosts: [] });
    const { clientPort } = await cluster.options('two');
    await cluster.change('four', { cluster: shop, host: '127.0.0.2', clientPort });
    await cluster.recover('four');
    await cluster.start('four');
    const hintedHosts = t.mock.fn(() => ['not a host', '127.0.0.2']);
    await cluster.change('two', { cluster: shop, hintedHosts });
    const one = await cluster.start('one', { found: true });
    const two = await cluster.join('two', one);
    await cluster.stop('one');
    hintedHosts.mock.resetCalls();
    await until('a search of the hinted hosts has ended', () => hintedHosts.mock.callCount() >= 2);
    assert.notEqual(two.processId, undefined);
    assert.deepEqual(two.endpoints(), one.endpoints());
  });

  test('members that join after the recovery of a killed one have the same data as that one', async (t) => {
    const cluster = new ManagedCluster(t);
    const killed = await cluster.foundThree();
    await put(await coordinatorOf(t, killed), 'the last write');
    // Its store now has a write of which its log does not say that it was committed.
    const store = path.join((await cluster.options('one')).directory, 'data', 'member', 'snap', 'db');
    await until('the write is in the store', () => readFileSync(store).includes('the last write'));
    process.kill(killed.processId as number, 'SIGKILL');
    for (const name of ['one', 'two', 'three']) {
      await cluster.stop(name);
    }
    assert.equal(await cluster.recover('one'), undefined);
    const one = await cluster.start('one');
    await cluster.join('four', one);
    const five = await cluster.join('five', one);
    await cluster.untilRoles(one, ['leader', 'voter', 'voter']);
    await cluster.untilRoles(five, ['leader', 'voter', 'voter']);

    // A coordinator asks the member of its own node.
    const first = await coordinatorOf(t, one);
    const last = await coordinatorOf(t, five);
    await put(first, 'after');
    assert.deepEqual(await last.list(''), await first.list(''));
  });

  test('a learner that is lost gets no vote when another node joins', async (t) => {
    const cluster = new ManagedCluster(t);
    const one = await cluster.start('one', { found: true });
    await cluster.join('two', one);
    await cluster.untilRoles(one, ['leader', 'learner']);
    // etcd promotes a learner that has nine tenths of the log, also if it does not run.
    const coordinator = await coordinatorOf(t, one);
    for (let count = 0; count < 100; count += 1) {
      await put(coordinator, `key ${count}`);
    }
    await cluster.stop('two');
    await cluster.join('three', one);
    await cluster.untilRoles(one, ['leader', 'learner']);
    await put(coordinator, 'after');
  });

  test('a node takes the last place from one that has not started, which can still start later', async (t) => {
    const cluster = new ManagedCluster(t);
    const one = await cluster.start('one', { found: true });
    await cluster.join('two', one);
    const { host, peerPort } = await cluster.options('three');
    const invitation = await one.addMember({ name: 'three', peerUrl: `https://${host}:${peerPort}` });
    await cluster.change('four', { belongsToCluster: async () => true });
    const four = await cluster.join('four', one);
    await until('the fourth node runs a member', () => four.processId !== undefined, blockedLimitMs);
    await cluster.untilRoles(one, ['leader', 'voter', 'voter']);
    const three = await cluster.start('three', invitation);
    assert.equal(three.processId, undefined);
    assert.deepEqual(three.endpoints().sort(), one.endpoints().sort());
  });

  test('all three nodes get a vote if the third has joined before the second has started', async (t) => {
    const cluster = new ManagedCluster(t);
    const one = await cluster.start('one', { found: true });
    const { host, peerPort } = await cluster.options('two');
    const invitation = await one.addMember({ name: 'two', peerUrl: `https://${host}:${peerPort}` });
    await cluster.join('three', one);
    await cluster.change('two', { belongsToCluster: async () => true });
    const two = await cluster.start('two', invitation);
    await until('the second node runs a member', () => two.processId !== undefined, blockedLimitMs);
    await cluster.untilRoles(one, ['leader', 'voter', 'voter']);
  });

  test('a recovery restores the data of a member whose log is damaged', async (t) => {
    const cluster = new ManagedCluster(t);
    await put(await coordinatorOf(t, await cluster.start('one', { found: true })), 'before');
    await cluster.stop('one');
    const log = path.join((await cluster.options('one')).directory, 'data', 'member', 'wal');
    for (const file of readdirSync(log)) {
      writeFileSync(path.join(log, file), 'x'.repeat(1_000));
    }
    assert.equal(await cluster.recover('one'), undefined);
    assert.deepEqual(await (await coordinatorOf(t, await cluster.start('one'))).keys(''), ['before']);
  });

  test('a node whose data is unusable founds a new cluster, which the old members follow', async (t) => {
    const cluster = new ManagedCluster(t);
    await put(await coordinatorOf(t, await cluster.foundThree()), 'before');
    for (const name of ['three', 'two', 'one']) {
      await cluster.stop(name);
    }
    const member = path.join((await cluster.options('one')).directory, 'data', 'member');
    for (const file of [...readdirSync(path.join(member, 'wal')).map((name) => `wal/${name}`), 'snap/db']) {
      writeFileSync(path.join(member, file), 'x'.repeat(1_000));
    }
    assert.ok((await cluster.recover('one')) instanceof Error);
    const one = await cluster.start('one');
    await put(await coordinatorOf(t, one), 'after');

    // It has no majority, so nobody tells it that it was removed.
    const two = await cluster.start('two');
    await until('it only uses the new cluster', () => two.processId === undefined && two.endpoints().length === 1);
    assert.deepEqual(await (await coordinatorOf(t, two)).keys(''), ['after']);
  });
});

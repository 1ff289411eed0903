/** Two machines that acknowledge each other's writes, and what happens when one of them or the bucket is gone. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { quorate } from '../command-line.ts';
import { EtcdCluster, etcdMissing } from '../coordinators/etcd-cluster.ts';
import {
  command,
  createItems,
  database,
  SteadyWriter,
  untilEqual,
  untilGroup,
  untilLeader,
} from '../failover/group-fixture.ts';
import type { TestScope } from '../server-process.ts';
import { eventually, until } from '../until.ts';
import { BucketFixture, destroy, insertItem, itemIds, leaseMs, untilVoters } from './bucket-fixture.ts';

const skip = s3ServerMissing;
const patient = '--group-write-wait=2m';

/** Nothing is uploaded unless a rule needs it. */
const lazy = '--backup-interval=1h';

async function startPair(t: TestScope, ...args: string[]) {
  const fixture = await BucketFixture.open(t);
  const one = await fixture.start('one', '--bucket-acks=quorum', patient, lazy, ...args);
  await createItems(one);
  const two = await fixture.start('two', patient, lazy, ...args);
  for (const name of ['systemdb', 'defaultdb', database]) {
    await untilVoters([one, two], name);
  }
  return { fixture, one, two };
}

test('an outage of the bucket stops nothing, and after the loss of one machine the other makes the bucket complete', {
  skip,
}, async (t) => {
  const { fixture, one, two } = await startPair(t);
  assert.match(await command(two, 'status'), /one node may fail.*nothing would be lost with one machine/s);
  const proxies = await Promise.all(['one', 'two'].map(async (name) => (await fixture.links(name)).toBucket));
  const writer = new SteadyWriter(t, two, 1);
  for (const outage of ['silent', 'refusing', 'none'] as const) {
    for (const proxy of proxies) {
      proxy.set({ outage });
    }
    const endMs = performance.now() + (outage === 'none' ? 0 : 1.5 * leaseMs);
    while (performance.now() < endMs) {
      await writer.more(10);
    }
  }
  assert.deepEqual([...writer.failures], []);

  await destroy(one);
  await writer.more(5);
  await writer.stop();
  // Each group records the loss by itself, and a new machine needs that of the users, too.
  await untilVoters([two], 'systemdb');
  await destroy(two);
  const present = new Set(await itemIds(await fixture.start('three', patient)));
  assert.deepEqual(
    writer.acknowledged.filter((id) => !present.has(id)),
    [],
  );
});

test('writes that wait for a lost member are released only when the bucket has them', { skip }, async (t) => {
  const { fixture, one, two } = await startPair(t);
  const { toBucket } = await fixture.links('one');
  const released = Promise.withResolvers<void>();
  let isAnswered = false;
  toBucket.beforeRequest = async (request) => (/^PUT .*\/shop\//.test(request) ? await released.promise : undefined);
  await insertItem(one, 1);
  await two.suspend();
  const waiting = insertItem(one, 2).then(() => {
    isAnswered = true;
  });
  await untilVoters([one], 'systemdb');
  await until('the upload is held', () => toBucket.heldRequests.some((request) => request.includes('/shop/')));
  assert.equal(isAnswered, false);
  const { members } = await untilGroup(one, () => true);
  const voters = members.filter(({ learner }) => !learner);
  assert.equal(voters.length, 2, 'with one voter, a new machine could lead from a bucket that lacks the first write');
  released.resolve();
  await waiting;
  await insertItem(one, 3);

  // The member that comes back has missed writes, and gets them from the bucket.
  await destroy(one);
  two.resume();
  await insertItem(two, 4);
  assert.deepEqual(await itemIds(two), [1, 2, 3, 4]);
});

test('a new machine does not lead from a bucket that may lack writes, until it is told to', { skip }, async (t) => {
  const { fixture, one, two } = await startPair(t);
  await insertItem(one, 1);
  await Promise.all([destroy(one), destroy(two)]);
  const refused = await fixture.startUntil('three', /may lack writes that only one and two acknowledged.*/);
  assert.match(refused, /--bucket-recover/);
  const three = await fixture.start('three', patient, '--bucket-recover');
  assert.match(three.log, /the last writes of these databases may be lost/);
  await insertItem(three, 2);
  assert.deepEqual(await itemIds(three), [2]);
});

test('stopping both machines leaves a complete bucket, also for idle databases', { skip }, async (t) => {
  const { fixture, one, two } = await startPair(
    t,
    '--max-open-databases=1',
    '--min-open-databases=1',
    '--backup-interval=50ms',
  );
  await createItems(one, 'idle');
  await untilVoters([one, two], 'idle');
  await insertItem(two, 1, 'idle');
  const writer = new SteadyWriter(t, one, 1);
  await one.until('idle', ({ state }) => state === 'idle');
  await Promise.all([writer.stop(), destroy(one, 'SIGTERM'), destroy(two, 'SIGTERM')]);
  const three = await fixture.start('three', patient);
  assert.deepEqual(await itemIds(three, 'idle'), [1]);
  assert.deepEqual((await itemIds(three)).slice(0, writer.acknowledged.length), writer.acknowledged);
});

test('the operator can let a machine that is alone write without the bucket, and then nobody replaces it', {
  skip,
}, async (t) => {
  const { fixture, one, two } = await startPair(t);
  await command(one, 'group', 'update', database, '--when-short=degrade');
  await two.stop();
  await untilVoters([one]);
  await insertItem(one, 1);
  assert.equal((await one.database(database)).acks?.level, 'async');
  await one.stop('SIGKILL');
  const returned = await fixture.start('two', '--group-write-wait=1s');
  await assert.rejects(insertItem(returned, 2), { code: 'UNAVAILABLE' });
  const restarted = await fixture.start('one', patient);
  await insertItem(restarted, 3);
  await untilVoters([restarted, returned]);
  await untilEqual([restarted, returned]);
  assert.deepEqual(await itemIds(returned), [1, 3]);
});

test('a cluster moves from a bucket to etcd and back', { skip: skip || etcdMissing }, async (t) => {
  const etcd = await EtcdCluster.start({ size: 1 });
  t.after(() => etcd.stop());
  const secret = `--cluster-secret=${'s'.repeat(32)}`;
  const { fixture, one, two } = await startPair(t, secret);
  const configs = {
    bucket: { coordinator: 'bucket', 'backup-to': fixture.url, 'bucket-lease': `${leaseMs}ms` },
    etcd: { coordinator: 'etcd', 'etcd-endpoints': etcd.endpoints },
  };
  const move = async (from: keyof typeof configs, to: keyof typeof configs) => {
    const [source = '', target = ''] = [from, to].map((name) => {
      writeFileSync(path.join(fixture.root, `${name}.json`), JSON.stringify(configs[name]));
      return path.join(fixture.root, `${name}.json`);
    });
    const { exitCode, stderr } = await quorate(['group', 'move', '--from-config', source, '--to-config', target]);
    assert.equal(exitCode, 0, stderr);
  };
  const restart = (...args: string[]) =>
    Promise.all([fixture.start('one', patient, secret, ...args), fixture.start('two', patient, secret, ...args)]);
  await insertItem(one, 1);
  await move('bucket', 'etcd');
  await Promise.all([one.stop(), two.stop()]);
  await assert.rejects(fixture.start('one', secret), /have moved to another coordinator/);
  const moved = await restart('--coordinator=etcd', `--etcd-endpoints=${etcd.endpoints}`);
  const leader = await untilLeader(moved);
  await insertItem(leader, 2);
  await command(leader, 'backup', 'status', '--wait');
  await move('etcd', 'bucket');
  await Promise.all(moved.map((server) => server.stop()));
  const back = await restart();
  await insertItem(back[0], 3);
  for (const name of ['systemdb', 'defaultdb', database]) {
    await untilGroup(back[0], ({ acks }) => acks?.hasBucket === true, name);
  }
  await destroy(back[1], 'SIGTERM');
  await eventually(() => insertItem(back[0], 4).then(Boolean, () => false), Boolean);
  await destroy(back[0], 'SIGTERM');
  assert.deepEqual(await itemIds(await fixture.start('three', patient, secret)), [1, 2, 3, 4]);
});

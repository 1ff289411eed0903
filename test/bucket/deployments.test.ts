/** Instances of the program in docs/bucket.md that overlap, with default settings, and mostly without a network between them. */
import assert from 'node:assert/strict';
import { realpathSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { eventually, until } from '../until.ts';
import { releaseMissing, releases, unpackRelease } from '../upgrade/released-version.ts';
import { BucketFixture } from './bucket-fixture.ts';
import { Container } from './container.ts';

const skip = s3ServerMissing;

/** Makes every request a read. */
const reading = (program: string) =>
  program.replace(/db\.prepare\('INSERT.*/, "db.prepare('SELECT max(id) AS lastInsertRowid FROM visit').get();");

/** Lets a statement that fails end the process. */
const crashing = (program: string) => program.replace('console.error(error);', 'throw error;');

function nextVisit(container: Container) {
  return eventually(
    () => container.visit(),
    (visit) => 'number' in visit,
  );
}

test('the old instance hands over to one that it cannot reach, and continues when that dies', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const old = await Container.start(t, fixture, 'old');
  assert.deepEqual(await old.visit(), { number: 1 });

  const next = await Container.start(t, fixture, 'next');
  assert.deepEqual(await next.visit(), { number: 2 });
  assert.deepEqual(await old.visit(), { status: 503 });
  assert.deepEqual([(await old.get('/health')).status, (await next.get('/health')).status], [503, 200]);
  await until('the error is printed', () => old.output.includes('another instance holds the lease in the bucket'));
  assert.doesNotMatch(next.output, /Warning/);

  await next.kill();
  assert.deepEqual(await nextVisit(old), { number: 3 });
  await until('all its databases are current', async () => (await old.get('/health')).status === 200);
});

test('a replaced instance refuses reads before its successor can write', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const old = await Container.start(t, fixture, 'old', { edit: reading });
  assert.equal((await old.get('/')).text, 'visit null\n');
  const next = await Container.start(t, fixture, 'next');
  assert.deepEqual(await old.visit(), { status: 503 });
  assert.deepEqual(await next.visit(), { number: 1 });
  await next.stop('SIGINT');
  assert.deepEqual(await nextVisit(old), { number: 1 });
});

test('an instance whose clocks stood still answers no write after it was replaced, and stops reading', {
  skip,
}, async (t) => {
  const fixture = await BucketFixture.open(t);
  const edit = (program: string) =>
    program.replace("if (request.url === '/health')", "db.prepare('SELECT 1').get(); $&");
  const frozen = await Container.start(t, fixture, 'frozen', { edit });
  assert.deepEqual(await frozen.visit(), { number: 1 });
  frozen.suspend();
  const next = await Container.start(t, fixture, 'next');
  assert.deepEqual(await next.visit(), { number: 2 });
  const late = frozen.visit();
  frozen.resume();
  assert.deepEqual(await late, { status: 503 });
  await until('a read fails', async () => {
    await frozen.get('/health');
    return /another instance holds the lease.*Statement\.get/s.test(frozen.output);
  });
  assert.deepEqual(await next.visit(), { number: 3 });
});

test('a successor that dies between its request and its election leaves the old instance serving', {
  skip,
}, async (t) => {
  const fixture = await BucketFixture.open(t);
  const old = await Container.start(t, fixture, 'old');
  assert.deepEqual(await old.visit(), { number: 1 });
  const { toBucket } = await fixture.links('next');
  const handedOver = Promise.withResolvers<void>();
  toBucket.beforeRequest = async () => {
    if ((await old.get('/health')).status === 503) {
      handedOver.resolve();
      throw new Error('the successor gets no further');
    }
  };
  const next = await Container.launch(t, fixture, 'next');
  await handedOver.promise;
  await next.kill();
  assert.deepEqual(await nextVisit(old), { number: 2 });
});

test('the new instance gets the lease back if the old one has taken it during an outage', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const old = await Container.start(t, fixture, 'old');
  const next = await Container.start(t, fixture, 'next');
  const { toBucket } = await fixture.links('next');
  toBucket.set({ outage: 'refusing' });
  assert.deepEqual(await nextVisit(old), { number: 1 });
  toBucket.set({ outage: 'none' });
  assert.deepEqual(await nextVisit(next), { number: 2 });
  assert.deepEqual(await old.visit(), { status: 503 });
});

test('a write outlasts the kill of the old instance, and the loss of both loses nothing', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const options = { isReachable: true, edit: crashing };
  const old = await Container.start(t, fixture, 'old', options);
  const next = await Container.start(t, fixture, 'next', options);
  assert.deepEqual(await next.visit(), { number: 1 });
  await old.kill();
  assert.deepEqual(await next.visit(), { number: 2 });
  const third = await Container.start(t, fixture, 'third', options);
  assert.deepEqual(await third.visit(), { number: 3 });
  await Promise.all([next.kill(), third.kill()]);
  assert.deepEqual(await (await Container.start(t, fixture, 'fourth')).visit(), { number: 4 });
});

test('instances that their platform restarts stop taking the lease from each other', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  let holder = await Container.start(t, fixture, 'first', { edit: crashing });
  for (const name of ['second', 'third', 'fourth']) {
    const next = await Container.start(t, fixture, name, { edit: crashing });
    await Promise.all([holder.visit(), holder.ended]);
    holder = next;
  }
  const log = await fixture.startUntil('fifth', /keep taking the lease from each other/);
  assert.match(log, /Run only one instance, or let them reach each other/);
  assert.deepEqual(await holder.visit(), { number: 1 });
});

test('a released version is not asked out of its lease, and takes none', {
  skip: skip || releaseMissing,
}, async (t) => {
  const fixture = await BucketFixture.open(t);
  const sources = path.join(fixture.root, 'release');
  unpackRelease(sources, releases[3]);
  const release = path.join(realpathSync(sources), '..', 'program');
  const visits: unknown[] = [];
  const writeDuringRenewals = async (holder: Container, waiting: string) => {
    const { requests } = (await fixture.links(waiting)).toBucket;
    // The start takes fewer than ten commits, and a lease has three renewals.
    await until('the new instance has waited for more than a lease', async () => {
      visits.push(await holder.visit());
      return requests.filter((request) => /^PUT .*cluster\/log/.test(request)).length >= 14;
    });
  };
  const released = await Container.start(t, fixture, 'released', { release });
  const current = await Container.launch(t, fixture, 'current');
  await writeDuringRenewals(released, 'current');
  assert.equal(current.isReady, false);
  await released.stop();
  assert.ok(await current.ready(), current.output);

  const rollback = await Container.launch(t, fixture, 'rollback', { release });
  await writeDuringRenewals(current, 'rollback');
  await current.stop();
  assert.ok(await rollback.ready(), rollback.output);
  visits.push(await rollback.visit());
  assert.deepEqual(
    visits,
    visits.map((_, index) => ({ number: index + 1 })),
  );
});

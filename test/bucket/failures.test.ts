/** What an application learns when its bucket fails or is the wrong one, and what it leaves behind when it ends without closing. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { Quorate } from '../../src/embedded/interface.ts';
import { nullLogger } from '../../src/runtime/interface.ts';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { command, createItems, untilGroup } from '../failover/group-fixture.ts';
import { until } from '../until.ts';
import { BucketFixture, destroy, insertItem, itemIds } from './bucket-fixture.ts';
import { Container } from './container.ts';

const skip = s3ServerMissing;

test('errors, warnings and the health check name the refusal of the bucket', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const app = await Container.start(t, fixture, 'app');
  const { toBucket } = await fixture.links('app');
  assert.deepEqual(await app.visit(), { number: 1 });
  toBucket.set({ outage: 'expired token' });
  assert.deepEqual(await app.visit(), { status: 503 });
  await until('the error has the cause', () => /SqliteError: [^\n]*ExpiredToken/.test(app.output));
  assert.equal((await app.get('/health')).status, 503);
  await until('a warning has the cause', () =>
    /QuorateWarning: [^\n]*ExpiredToken.*AWS_ACCESS_KEY_ID/.test(app.output),
  );
  toBucket.set({ outage: 'none' });
  await until('the program is healthy', async () => (await app.get('/health')).status === 200);
  assert.ok('number' in (await app.visit()));
});

test('the library reports the same, also for a transaction and a linearizable read', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const { toBucket } = await fixture.links('app');
  const bucket = { backup: { to: await fixture.urlFor('app') }, coordinator: 'bucket' } as const;
  await using quorate = await Quorate.open({
    directory: path.join(fixture.root, 'app'),
    logger: nullLogger,
    ...bucket,
  });
  const shop = await quorate.openOrCreate('shop');
  await shop.run('CREATE TABLE item (id INTEGER PRIMARY KEY)');
  const initial = await quorate.health();
  assert.deepEqual([initial.isHealthy, initial.problems], [true, []]);
  toBucket.set({ outage: 'expired token' });
  await assert.rejects(shop.all('SELECT 1', [], { consistency: 'linearizable' }), /ExpiredToken/);
  await assert.rejects(
    shop.transaction((transaction) => transaction.run('INSERT INTO item VALUES (1)')),
    { code: 'COMMIT_IN_DOUBT', message: /ExpiredToken/ },
  );
  const { isHealthy, problems } = await quorate.health();
  assert.equal(isHealthy, false);
  assert.ok(problems.some(({ database, message }) => database === 'shop' && message.includes('ExpiredToken')));
  toBucket.set({ outage: 'none' });
});

/** What the program does when it has answered a visit. */
const endings = {
  'an uncaught error': "throw new Error('a bug');",
  'process.exit': 'process.exit();',
  'a listener that writes': "process.on('exit', () => db.exec('CREATE TABLE late (id)')); process.exit();",
};

for (const [ending, code] of Object.entries(endings)) {
  test(`asynchronous writes are uploaded when the program ends with ${ending}`, { skip }, async (t) => {
    const fixture = await BucketFixture.open(t);
    const settings = { 'bucket-acks': 'async', 'backup-interval': '1h', 'bucket-lease': '3s' };
    const edit = (program: string) =>
      program.replace('const { lastInsertRowid }', `response.on('finish', () => { ${code} }); $&`);
    const app = await Container.start(t, fixture, 'app', { settings, edit });
    assert.deepEqual(await app.visit(), { number: 1 });
    await app.ended;
    assert.doesNotMatch(app.output, /SqliteError/);
    assert.deepEqual(await (await Container.start(t, fixture, 'next')).visit(), { number: 2 });
  });
}

test('a listener that closes the database at the exit leaves nothing to wait for', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const edit = (program: string) =>
    `Atomics.wait = ((wait) => (...args) => { globalThis.isClosed && console.log('it waits'); return wait(...args); })(Atomics.wait);
    process.on('exit', () => { db.close(); globalThis.isClosed = true; });
    ${program.replace('db.close();', '')}`;
  const app = await Container.start(t, fixture, 'app', { edit });
  await app.stop();
  assert.doesNotMatch(app.output, /it waits|Error/);
});

test('a start with a wrong prefix is refused if the data must exist, and the corrected one succeeds', {
  skip,
}, async (t) => {
  const fixture = await BucketFixture.open(t);
  const first = await Container.start(t, fixture, 'first');
  await first.visit();
  await first.stop();
  const wrong = { 'backup-to': fixture.url.replace('?', '-typo?') };
  const mustExist = (program: string) => program.replace("'app.db'", "'app.db', { fileMustExist: true }");
  const attempts = [
    { options: { settings: wrong, edit: mustExist }, error: /unable to open database file/ },
    { options: { settings: wrong }, error: /has no databases/ },
  ];
  for (const { options, error } of attempts) {
    const refused = await Container.launch(t, fixture, 'second', options);
    assert.equal(await refused.ready(), false);
    assert.match(refused.output, error);
    // Only the first attempt runs with the fixture's permission for an empty prefix.
    delete process.env.QUORATE_BUCKET_MUST_EXIST;
  }
  const second = await Container.start(t, fixture, 'second');
  assert.deepEqual(await second.visit(), { number: 2 });
});

test('a folder that has waited in vain for one prefix can start with another', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const right = await fixture.start('right');
  await createItems(right);
  await insertItem(right, 1);
  await destroy(right, 'SIGTERM');
  fixture.prefixSuffix = '-other';
  const lost = await fixture.start('lost', '--bucket-acks=quorum');
  await command(lost, 'group', 'update', 'systemdb', '--when-short=degrade');
  await destroy(lost);
  await fixture.startUntil('new', /may lack writes/);
  fixture.prefixSuffix = '';
  assert.deepEqual(await itemIds(await fixture.start('new')), [1]);
});

test('an instance that cannot restore says why and gives up, while the old one serves', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const old = await Container.start(t, fixture, 'old');
  assert.deepEqual(await old.visit(), { number: 1 });
  await fixture.damage('app/');
  const next = await Container.launch(t, fixture, 'next');
  assert.equal(await next.ready(), false);
  assert.match(next.output, /is not on this node yet: cannot restore app: /);
  assert.deepEqual(await old.visit(), { number: 2 });
});

test('a prefix that began at the level quorum keeps it, and the status warns', { skip }, async (t) => {
  const fixture = await BucketFixture.open(t);
  await destroy(await fixture.start('first', '--bucket-acks=quorum'), 'SIGTERM');
  const second = await fixture.start('second');
  await createItems(second);
  assert.equal((await untilGroup(second, () => true)).acks?.level, 'quorum');
  const status = await command(second, 'status');
  assert.match(status, /at the level quorum, the last writes would be lost.*--acks bucket/s);
});

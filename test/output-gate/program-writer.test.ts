/** With the output gate, the primary of a group lends its writer to the program. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { findFreePorts } from '../../demo/free-port.ts';
import { fastPathsVariable } from '../../src/runtime/interface.ts';
import { Application } from '../application-files/outside-world/application.ts';
import { Workplace } from '../application-files/workplace.ts';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { BucketFixture } from '../bucket/bucket-fixture.ts';
import { loggedIn } from '../command-line.ts';
import { adminPassword } from '../server-process.ts';
import { until } from '../until.ts';

const options = { skip: s3ServerMissing };

const insertItem = "db.prepare('INSERT INTO item VALUES (NULL)').run()";
const countItems = "db.prepare('SELECT count(*) FROM item').pluck().get()";

/** Blocks the program for less than the time after which the node takes back a writer that does not react. */
const nap = 'Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);';

/** Counts the inserts that SQLite runs on the program's thread. */
const countInserts = `globalThis.insertsHere = 0;
  const { prototype } = process.getBuiltinModule('node:sqlite').StatementSync;
  const { run } = prototype;
  prototype.run = function (...args) {
    insertsHere += Number(this.sourceSQL.startsWith('INSERT INTO item'));
    return run.apply(this, args);
  };`;

/** Writes until `isWriting` is cleared, alternately with and without a transaction. */
const writeSteadily = `globalThis.written = 0; globalThis.failures = []; globalThis.isWriting = true;
  const insert = () => db.prepare('INSERT INTO item VALUES (?)').run(written);
  const next = () => {
    if (!isWriting) return;
    try {
      written % 2 === 0 ? insert() : db.transaction(insert).immediate();
      written += 1;
    } catch (error) {
      failures.push(error.message);
    }
    setTimeout(next, 2);
  };
  next();`;

async function instances(t: TestContext) {
  const apps: Application[] = [];
  t.after(() => Promise.all(apps.map((app) => app.kill())));
  const fixture = await BucketFixture.open(t, { delayMs: [10, 30] });
  const place = new Workplace(t);
  const start = async (name: string, { hasGate = true, fastPathsOff = '' } = {}) => {
    const [port = 0] = await findFreePorts('127.0.0.1', [0]);
    const bucket = { 'backup-to': await fixture.urlFor(name), coordinator: 'bucket', 'output-gate': hasGate };
    const network = { address: '127.0.0.1', port, 'node-name': name, 'admin-password': adminPassword };
    const file = place.file(`${name}/app.db`, { ...bucket, ...network });
    const app = new Application({ cwd: place.root, env: { ...process.env, [fastPathsVariable]: fastPathsOff } });
    apps.push(app);
    await app.run(`${countInserts} db = new Database('${file}', { timeout: 60000 });
      db.exec('PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS item (id INTEGER PRIMARY KEY)'); 0`);
    return { app, port, toBucket: (await fixture.links(name)).toBucket };
  };
  return { start, root: place.root };
}

async function untilMore(app: Application, counter: 'written' | 'insertsHere'): Promise<void> {
  const before = Number(await app.run(counter));
  await until(`${counter} grows`, async () => Number(await app.run(counter)) > before + 5);
}

async function untilWriterIsLent(app: Application): Promise<void> {
  const isLent = `insertsHere = 0; ${insertItem}; db.durable().then(() => insertsHere === 1)`;
  await until('the program has the writer', async () => (await app.run(isLent)) === true);
}

test('without the gate, the node writes for a program on a bucket', options, async (t) => {
  const { app } = await (await instances(t)).start('one', { hasGate: false });
  await app.run(writeSteadily);
  await untilMore(app, 'written');
  assert.deepEqual(await app.run('[insertsHere, failures]'), [0, []]);
});

test('a program writes on its own thread while it leads, and no write fails in switchovers', options, async (t) => {
  const { start, root } = await instances(t);
  const { app, port } = await start('one');
  const standby = await start('two');
  const { run } = await loggedIn(root, port, adminPassword);
  const switchTo = (name: string) =>
    until(`${name} leads`, async () => (await run(['switchover', 'app', '--to', name])).exitCode === 0);
  await app.run(writeSteadily);
  for (let round = 0; round < 3; round += 1) {
    await untilMore(app, 'insertsHere');
    await switchTo('two');
    await untilMore(app, 'written');
    await switchTo('one');
  }
  await app.run('isWriting = false; db.durable()');
  assert.deepEqual(await app.run('failures'), []);
  const written = await app.run('written');
  await until('the standby has all writes', async () => (await standby.app.run(countItems)) === written);
});

test(
  'a switchover ends while the program has the writer for its functions, and waits in a write',
  options,
  async (t) => {
    const { start, root } = await instances(t);
    const { app, port } = await start('one', { fastPathsOff: 'program-writer' });
    await start('two');
    const { run } = await loggedIn(root, port, adminPassword);
    await app.run(`db.function('no_id', () => null); db.exec('INSERT INTO item VALUES (no_id())');
    globalThis.written = 0; globalThis.failures = [];
    setInterval(() => { try { ${insertItem}; written += 1; } catch (error) { failures.push(error.message); } }, 2); 0`);
    await untilMore(app, 'insertsHere');
    await until('two leads', async () => (await run(['switchover', 'app', '--to', 'two'])).exitCode === 0);
    await untilMore(app, 'written');
    assert.deepEqual(await app.run('failures'), []);
  },
);

const loops = {
  'statements of a transaction': (loop: string) => `db.transaction(() => { ${loop} })()`,
  'single writes': (loop: string) => loop,
};

for (const [name, around] of Object.entries(loops)) {
  test(`a write is acknowledged during a synchronous loop of ${name}`, options, async (t) => {
    const { start, root } = await instances(t);
    const { app } = await start('one');
    const standby = await start('two');
    await app.run("db.exec('CREATE TABLE turn (number CHECK (number < 900))'); 0");
    await untilWriterIsLent(app);
    const before = Number(await app.run(countItems));
    const endFile = path.join(root, 'end');
    // After 1,000 provisional transactions, a write would wait for acknowledgements anyway.
    const loop = `for (let turn = 0; !fs.existsSync('${endFile}'); turn += 1) {
      db.prepare('INSERT INTO turn VALUES (?)').run(turn);
      ${nap}
    }`;
    const ended = app.run(`${insertItem}; ${around(loop)}; 0`);
    const isReplicated = async () => (await standby.app.run(countItems)) === before + 1;
    await Promise.all([ended, until('the standby has the write', isReplicated).then(() => writeFileSync(endFile, ''))]);
  });
}

test('a forwarded write commits although the program blocks during its upload', options, async (t) => {
  const { start, root } = await instances(t);
  const { app, toBucket } = await start('one');
  const standby = await start('two');
  await standby.app.run(`${insertItem}; 0`);
  await untilWriterIsLent(app);
  const isUpload = (request: string) => /^PUT .*\/app\/.*\/log\//.test(request);
  const upload = Promise.withResolvers<void>();
  toBucket.beforeRequest = async (request) => (isUpload(request) ? await upload.promise : undefined);
  const forwarded = standby.app.run(`${insertItem}.changes`);
  await until('the upload waits', () => toBucket.heldRequests.some(isUpload));

  const endFile = path.join(root, 'end');
  const ended = app.run(`console.error('blocking'); while (!fs.existsSync('${endFile}')) { ${nap} }`);
  await until('the program blocks', () => app.takePrinted().includes('blocking'));
  upload.resolve();
  assert.equal(await forwarded, 1);
  writeFileSync(endFile, '');
  await ended;
});

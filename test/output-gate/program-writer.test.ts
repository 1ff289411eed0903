/** With the output gate, the primary of a group lends its writer to the program. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { findFreePorts } from '../../demo/free-port.ts';
import { Application } from '../application-files/outside-world/application.ts';
import { Workplace } from '../application-files/workplace.ts';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { BucketFixture } from '../bucket/bucket-fixture.ts';
import { loggedIn } from '../command-line.ts';
import { adminPassword } from '../server-process.ts';
import { until } from '../until.ts';

const options = { skip: s3ServerMissing };

const countItems = "db.prepare('SELECT count(*) FROM item').pluck().get()";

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
  const start = async (name: string, { hasGate = true } = {}) => {
    const [port = 0] = await findFreePorts('127.0.0.1', [0]);
    const bucket = { 'backup-to': await fixture.urlFor(name), coordinator: 'bucket', 'output-gate': hasGate };
    const network = { address: '127.0.0.1', port, 'node-name': name, 'admin-password': adminPassword };
    const file = place.file(`${name}/app.db`, { ...bucket, ...network });
    const app = new Application({ cwd: place.root, env: process.env });
    apps.push(app);
    await app.run(`${countInserts} db = new Database('${file}', { timeout: 60000 });
      db.exec('PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS item (id INTEGER PRIMARY KEY)'); 0`);
    return { app, port };
  };
  return { start, root: place.root };
}

async function untilMore(app: Application, counter: 'written' | 'insertsHere'): Promise<void> {
  const before = Number(await app.run(counter));
  await until(`${counter} grows`, async () => Number(await app.run(counter)) > before + 5);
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

test('a write is acknowledged while the program runs the statements of its next transaction', options, async (t) => {
  const { start, root } = await instances(t);
  const { app } = await start('one');
  const standby = await start('two');
  const endFile = path.join(root, 'end');
  const ended = app.run(`db.prepare('INSERT INTO item VALUES (1)').run();
    db.transaction(() => {
      const statement = db.prepare('DELETE FROM item WHERE id < 0');
      while (!fs.existsSync('${endFile}')) statement.run();
    })();
    insertsHere`);
  await until('the standby has the write', async () => (await standby.app.run(countItems)) === 1);
  writeFileSync(endFile, '');
  assert.equal(await ended, 1);
});

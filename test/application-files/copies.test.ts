/** Files whose content comes from a primary or a bucket get it again by themselves, and are never empty meanwhile. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { type TestContext, test } from 'node:test';
import { findFreePorts } from '../../demo/free-port.ts';
import { adminPassword } from '../server-process.ts';
import { until } from '../until.ts';
import { Application } from './outside-world/application.ts';
import { insert, replicaSettings, selectNotes, usePlain, Workplace } from './workplace.ts';

const read = `db.prepare("${selectNotes}").pluck().get()`;
const health = 'JSON.stringify(db.health().problems)';
const open = (file: string) => `db = new Database('${file}'); 0;`;
const write = (text: string) => `db.transaction(() => db.exec("${insert(text)}")).immediate(); 0;`;
const savedFiles = (file: string) => fs.globSync(`${file}-quorate/databases/app/saved/*/data.sqlite`);

const touch = (file: string) => fs.utimesSync(file, new Date(), new Date());
const changes = [touch, (file: string) => usePlain(file, insert('outside')), fs.rmSync];

function twoPrograms(t: TestContext) {
  t.after(() => Promise.all([primary.kill(), replica.kill()]));
  const place = new Workplace(t);
  const primary = new Application({ cwd: place.root, env: process.env });
  const replica = new Application({ cwd: place.root, env: process.env });
  return { place, primary, replica };
}

const bucketSettings = (place: Workplace) => ({
  coordinator: 'bucket',
  'backup-to': place.backupUrl,
  'bucket-must-exist': false,
});

/** Both programs have their files open, with the note `a`. */
async function replicated(t: TestContext, { hasBucket = false } = {}) {
  const { place, primary, replica } = twoPrograms(t);
  const [port = 0, otherPort = 0] = await findFreePorts('127.0.0.1', [0, 0]);
  const settings = { port, 'admin-password': adminPassword, ...(hasBucket && bucketSettings(place)) };
  const following = { ...replicaSettings(port, adminPassword), 'replication-backoff-max': '200ms' };
  const file = place.file('primary/app.db', settings);
  const copy = place.file('replica/app.db', hasBucket ? { ...settings, port: otherPort } : following);
  await primary.run(open(file) + write('a'));
  await replica.run(open(copy));
  return { place, primary, replica, file, copy };
}

for (const hasBucket of [false, true]) {
  test(`an open ${hasBucket ? 'standby' : 'replica'} copies a changed file again, and has all rows at once`, async (t) => {
    const { primary, replica, copy } = await replicated(t, { hasBucket });
    let notes = 'a';
    for (const [index, change] of changes.entries()) {
      await replica.run(write('b'));
      notes += ',b';
      change(copy);
      const saved = () => fs.globSync(`${copy}-quorate/databases/app/saved/content-*`);
      await until('the file is set aside', () => saved().length > index);
      assert.equal(await replica.run(read), notes);
    }
    assert.equal(await primary.run(read), notes);
    assert.equal(await replica.run(health), '[]');
  });
}

test('a write through a changed replica is refused before the primary gets it, and can be repeated', async (t) => {
  const { primary, replica, copy } = await replicated(t);
  // The first write loads code, which would give the replica time to notice the change by itself.
  await replica.run(`db.exec('DELETE FROM note WHERE false'); 0`);
  const attempt = `fs.utimesSync('${copy}', new Date(), new Date()); db.exec("INSERT INTO note VALUES ('b')")`;
  await assert.rejects(replica.run(attempt), /Nothing was written/);
  assert.equal(await replica.run(write('c') + read), 'a,c');
  assert.equal(await primary.run(read), 'a,c');
});

test('a changed replica stays readable until its primary is back', async (t) => {
  const { primary, replica, file, copy } = await replicated(t);
  await primary.kill();
  await assert.rejects(replica.run(write('refused')));
  touch(copy);
  assert.match(`${await replica.run(health)}`, /FILE_CHANGED.*copied again/);
  assert.equal(await replica.run(read), 'a');
  await primary.run(open(file) + write('b'));
  await until('the file is set aside', () => savedFiles(copy).length > 0);
  await until('the replica has caught up', async () => (await replica.run(read)) === 'a,b');
});

test('a replica that ends right after a takeover has its former content in saved', async (t) => {
  const { primary, replica, file, copy } = await replicated(t);
  for (const [notes, ending] of Object.entries({ b: 'db.close(); 0', c: 'process.exit(0)' })) {
    const former = await replica.run(read);
    await primary.run(`db.close(); fs.rmSync('${file}'); ${open(file)} ${write(notes)}`);
    await until('the replica has the new content', async () => (await replica.run(read).catch(String)) === notes);
    await replica.run(ending);
    assert.ok(
      savedFiles(copy).some((saved) => usePlain(saved) === former),
      ending,
    );
    await replica.run(open(copy));
  }
});

test('a replica without a port gets advice that works, if it has diverged or has another database', async (t) => {
  const { place, primary, replica, file, copy } = await replicated(t);
  const followAdvice = async () => {
    await until('the replica gives advice', async () => `${await replica.run(health)}`.includes(`rename ${copy}`));
    return await replica.run(`db.close(); fs.renameSync('${copy}', '${copy}.old'); ${open(copy)} ${read}`);
  };
  await primary.run(`db.close(); fs.cpSync('primary', 'old', { recursive: true }); ${open(file)}`);
  await replica.run(write('b'));
  await primary.run(`db.close(); ${open(place.file('old/app.db'))} ${write('c')}`);
  assert.equal(await followAdvice(), 'a,c');
  assert.equal(usePlain(`${copy}.old`), 'a,b');
  await primary.run(`db.close(); fs.rmSync('${file}-quorate', { recursive: true }); ${open(file)}`);
  assert.equal(await followAdvice(), 'a,b');
});

test('after a change of an open file, the next statement has all rows of the bucket', async (t) => {
  const { place, primary } = twoPrograms(t);
  const file = place.file('app.db', bucketSettings(place));
  let notes = await primary.run(open(file) + write('a') + read);
  for (const change of changes) {
    change(file);
    assert.match(`${await primary.run(health)}`, /FILE_CHANGED.*copied again/);
    await assert.rejects(primary.run(write('refused')), /Nothing was written. Try again/);
    assert.equal(await primary.run(read), notes);
    notes = await primary.run(write('b') + read);
  }
  assert.equal(notes, 'a,b,b,b');
});

test('a bucket finds the database of a renamed file, and reports a name that it does not know', async (t) => {
  const { place, primary } = twoPrograms(t);
  const strict = { ...bucketSettings(place), 'bucket-must-exist': true };
  const append = (file: string, text: string) => primary.run(`${open(file)} ${write(text)} db.close(); 0`);
  await append(place.file('app.db', bucketSettings(place)), 'a');
  const fresh = place.file('fresh/shop.db', strict);
  await assert.rejects(append(fresh, 'refused'), /has no database shop, but has app/);
  fs.renameSync(place.file('app.db'), place.file('shop.db'));
  fs.renameSync(place.file('app.db-quorate'), place.file('shop.db-quorate'));
  await append(place.file('shop.db', strict), 'b');
  await append(fresh, 'c');
  await append(fresh, 'd');
  assert.equal(usePlain(fresh), 'a,b,c,d');
  const reader = `db = new Database('${place.file('reader/shop.db', strict)}', { readonly: true });`;
  assert.equal(await primary.run(reader + read), 'a,b,c,d');
  await primary.run('process.exit(0)');
  const other = place.file('other/store.db', bucketSettings(place));
  assert.match((await place.run(`new Database('${other}')`)).stderr, /has no database store, but has app/);
});

/** An empty prefix is an error unless somebody has chosen it, and the variables of the platform recipes configure every kind of node. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { type TestContext, test } from 'node:test';
import { insert, usePlain, Workplace } from '../application-files/workplace.ts';
import { ServerFixture } from '../server-process.ts';

const library = import.meta.resolve('../../src/embedded/interface.ts');
const nodeSqlite = import.meta.resolve('../../src/embedded/node-sqlite/entry.ts');
const creating = { QUORATE_BUCKET_MUST_EXIST: 'false' };
const howToCreate = /QUORATE_BUCKET_MUST_EXIST=false/;

const visit = 'CREATE TABLE IF NOT EXISTS visit (id INTEGER PRIMARY KEY); INSERT INTO visit DEFAULT VALUES';
const count = 'SELECT count(*) AS n FROM visit';
const useFile = `db.exec('${visit}'); console.log(db.prepare('${count}').get().n); db.close();`;
const useLibrary = (options: string) => `{
  await using quorate = await (await import('${library}')).Quorate.open(${options});
  const db = await quorate.openOrCreate('shop');
  await db.exec('${visit}');
  console.log((await db.get('${count}')).n);
}`;

/** Programs that count a visit on a disk. */
const programs = {
  'the library': (disk: string) => useLibrary(`{ directory: '${disk}' }`),
  'better-sqlite3': (disk: string) => `const db = new Database('${disk}/app.db'); ${useFile}`,
  'node:sqlite': (disk: string) =>
    `const db = new (await import('${nodeSqlite}')).DatabaseSync('${disk}/app.db'); ${useFile}`,
};

function platform(t: TestContext) {
  const place = new Workplace(t);
  const recipe = { QUORATE_BACKUP_TO: place.backupUrl, QUORATE_COORDINATOR: 'bucket' };
  for (const disk of ['first', 'second']) {
    place.file(`${disk}/app.db`);
  }
  return { place, run: (code: string, more = {}) => place.run(code, { env: { ...recipe, ...more } }) };
}

for (const [kind, program] of Object.entries(programs)) {
  test(`${kind} creates a prefix only by choice, and finds it again on a new disk`, async (t) => {
    const { run } = platform(t);
    assert.match((await run(program('first'))).stderr, howToCreate);
    assert.deepEqual(await run(program('first'), creating), { stdout: '1', stderr: '', end: 0 });
    assert.deepEqual(await run(program('second')), { stdout: '2', stderr: '', end: 0 });
  });
}

test('a file with content is uploaded to a new prefix, unless that is forbidden', async (t) => {
  const { place, run } = platform(t);
  usePlain(place.file('first/app.db'), insert('before'));
  const program = programs['better-sqlite3'];
  assert.match((await run(program('first'), { QUORATE_BUCKET_MUST_EXIST: 'true' })).stderr, howToCreate);
  assert.equal((await run(program('first'))).stdout, '1');
  assert.equal((await run(program('second'))).stdout, '2');
  assert.equal(usePlain(place.file('second/app.db')), 'before');
});

test('a server needs the choice as long as its folder has no data', async (t) => {
  const fixture = new ServerFixture(t);
  const bucket = [`--backup-to=file://${fixture.root}/bucket`, '--coordinator=bucket'];
  await assert.rejects(fixture.start('server', ...bucket), howToCreate);
  await (await fixture.start('server')).stop();
  await assert.rejects(fixture.start('server', ...bucket), howToCreate);
  const plain = await fixture.start('server');
  await plain.execute('defaultdb', 'CREATE TABLE item (id)');
  await plain.stop();
  await fixture.start('server', ...bucket);
});

test('the arguments of the library win, field by field', async (t) => {
  const { place, run } = platform(t);
  const options = `{ directory: 'first', backup: { to: 'file://${place.root}/own' } }`;
  assert.equal((await run(useLibrary(options), creating)).stdout, '1');
  assert.ok(fs.existsSync(`${place.root}/own/quorate.cluster`));
  assert.equal(fs.existsSync(new URL(place.backupUrl)), false);
});

test('a second directory of a program does not get the databases of the first', async (t) => {
  for (const second of [programs['the library'], programs['better-sqlite3']]) {
    const { stdout, stderr } = await platform(t).run(programs['the library']('first') + second('second'), creating);
    assert.equal(stdout, '1');
    assert.match(stderr, /cannot share a backup target/);
  }
});

test('the library does not become a second primary under the variables of a replica', async (t) => {
  const env = { QUORATE_REPLICATION_PRIMARY_HOST: '127.0.0.1' };
  assert.match((await new Workplace(t).run(programs['the library']('first'), { env })).stderr, /quorate\.replica/);
});

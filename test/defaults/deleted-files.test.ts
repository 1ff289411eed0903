/** A file that a program has deleted under a root does not come back from the bucket. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { type TestContext, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { findFreePorts } from '../../demo/free-port.ts';
import { Application } from '../application-files/outside-world/application.ts';
import { createTable, insert, kill, selectNotes, usePlain, Workplace } from '../application-files/workplace.ts';
import { until } from '../until.ts';

const write = (file: string, text: string) => `new Database('${file}').exec("${insert(text)}").close();`;
const notesOf = (file: string) => `(() => {
  const db = new Database('${file}').exec('${createTable}');
  const { notes } = db.prepare("${selectNotes}").get();
  db.close();
  return notes;
})()`;

/** Returns a function that gives the program of a disk. It starts when it gets code. */
function instances(t: TestContext) {
  const apps: Application[] = [];
  t.after(() => Promise.all(apps.map((app) => app.kill())));
  const place = new Workplace(t);
  const bucket = {
    QUORATE_COORDINATOR: 'bucket',
    QUORATE_BACKUP_TO: pathToFileURL(place.file('bucket')).href,
    QUORATE_BUCKET_MUST_EXIST: 'false',
  };
  const start = (disk: string, settings: object = {}) => {
    fs.writeFileSync(place.file(`${disk}/quorate-files.json`), JSON.stringify(settings));
    const app = new Application({ cwd: place.file(disk), env: { ...process.env, ...bucket } });
    apps.push(app);
    return app;
  };
  return { place, start };
}

test('the next user of a name gets a new file, in the same process and on a new disk', async (t) => {
  const { place, start } = instances(t);
  const app = start('old');
  usePlain(place.file('template.db'), insert('template'));
  await app.run(`${['at-once', 'replaced', 'at-exit', 'kept'].map((name) => write(`${name}.db`, 'diary')).join('')} 0`);
  assert.equal(await app.run(`fs.rmSync('at-once.db'); ${notesOf('at-once.db')}`), '');
  const replace = `fs.rmSync('replaced.db'); fs.copyFileSync('../template.db', 'replaced.db');`;
  assert.equal(await app.run(replace + notesOf('replaced.db')), 'template');
  await app.run(`fs.rmSync('at-exit.db'); process.exit()`);

  const next = start('new');
  const names = ['at-once', 'replaced', 'at-exit', 'kept'];
  assert.deepEqual(await next.run(`[${names.map((name) => notesOf(`${name}.db`))}]`), ['', 'template', '', 'diary']);
});

test('a deletion counts although the program is killed, and a file that was only changed is restored', async (t) => {
  const { place, start } = instances(t);
  const app = start('disk');
  await app.run(`${write('gone.db', 'diary')} ${write('changed.db', 'diary')} fs.rmSync('gone.db'); ${kill}`);
  fs.rmSync(place.file('disk/changed.db'));
  usePlain(place.file('disk/changed.db'), insert('of an image'));
  assert.deepEqual(await app.run(`[${notesOf('gone.db')}, ${notesOf('changed.db')}]`), ['', 'diary']);
});

test('a deletion on either of two instances removes the file of the other', async (t) => {
  const { place, start } = instances(t);
  const join = async (disk: string) => {
    const [port] = await findFreePorts('127.0.0.1', [0]);
    return start(disk, { address: '127.0.0.1', port, 'node-name': disk });
  };
  const apps = { primary: await join('primary'), standby: await join('standby') };
  await apps.primary.run(`${write('of-primary.db', 'diary')} ${write('of-standby.db', 'diary')} 0`);
  assert.equal(await apps.standby.run(`${notesOf('of-primary.db')} + ${notesOf('of-standby.db')}`), 'diarydiary');
  for (const [own, other] of [
    ['primary', 'standby'],
    ['standby', 'primary'],
  ] as const) {
    const file = `of-${own}.db`;
    await apps[own].run(`fs.rmSync('${file}')`);
    await until(`the ${other} has deleted ${file}`, () => !fs.existsSync(place.file(`${other}/${file}`)));
    assert.equal(await apps[other].run(notesOf(file)), '');
  }
});

test('a disk that returns with a deleted file leaves the next user of its name alone', async (t) => {
  const { place, start } = instances(t);
  const away = start('away');
  await away.run(`${write('ada.db', 'first')} process.exit()`);
  fs.rmSync(place.file('away/ada.db'));
  await start('other').run(`${notesOf('ada.db')}; fs.rmSync('ada.db'); ${write('ada.db', 'second')} process.exit()`);
  assert.equal(await away.run(notesOf('ada.db')), 'second');
});

test('a file that is deleted on a stopped disk ends its database, unless another instance has taken over', async (t) => {
  const { place, start } = instances(t);
  const away = start('away');
  await away.run(`${write('ada.db', 'first')} ${write('bob.db', 'first')} process.exit()`);
  fs.rmSync(place.file('away/bob.db'));
  assert.equal(await away.run(notesOf('bob.db')), '');
  await away.run('process.exit()');
  fs.rmSync(place.file('away/ada.db'));
  await start('other').run(`${write('ada.db', 'second')} process.exit()`);
  assert.equal(await away.run(notesOf('ada.db')), 'first,second');
});

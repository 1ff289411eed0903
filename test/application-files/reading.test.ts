/** Reading changes nothing, and no file is moved from under another program. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { quorate } from '../command-line.ts';
import { Database, insert, selectNotes, use, usePlain, Workplace } from './workplace.ts';

const skip = process.platform !== 'linux' && 'only Linux lists the users of a file';

test('a read-only open leaves the file of another program as it is, also with a backup', async (t) => {
  const place = new Workplace(t);
  const file = place.file('data/app.db');
  usePlain(file, `PRAGMA page_size = 1024; ${insert('a')}`);
  const before = fs.readFileSync(file);
  const read = `console.log(new Database('data/app.db', { readonly: true }).prepare("${selectNotes}").pluck().get())`;
  const { stdout, stderr } = await place.run(read, { env: { QUORATE_BACKUP_TO: place.backupUrl } });
  assert.deepEqual([stdout, stderr, fs.readdirSync(place.file('data'))], ['a', '', ['app.db']]);
  assert.ok(fs.readFileSync(file).equals(before));
});

for (const isReplaced of [false, true]) {
  test(`a read-only open reports a ${isReplaced ? 'replaced' : 'changed'} file, and does not adopt it`, async (t) => {
    const warning = t.mock.method(process, 'emitWarning', () => {});
    const place = new Workplace(t);
    const file = place.file('app.db', { 'backup-to': place.backupUrl });
    use(file, insert('a'));
    if (isReplaced) {
      fs.rmSync(file);
    }
    const notes = usePlain(file, insert('x'));
    const before = fs.readFileSync(file);
    const reader = new Database(file, { readonly: true });
    assert.equal(reader.prepare(selectNotes).pluck().get(), notes);
    assert.equal(reader.health().problems[0]?.code, 'FILE_CHANGED');
    assert.match(String(warning.mock.calls[0]?.arguments[0]), /Open it for writing/);
    assert.ok(fs.readFileSync(file).equals(before));
    assert.equal(usePlain(await place.restore()), 'a');
    use(file, insert('b'));
    assert.deepEqual([reader.prepare(selectNotes).pluck().get(), reader.health().problems], [`${notes},b`, []]);
    reader.close();
  });
}

for (const mode of ['WAL', 'DELETE']) {
  test(`a file is not converted while another program has it open in ${mode} mode`, { skip }, async (t) => {
    t.mock.method(process, 'emitWarning', () => {});
    const place = new Workplace(t);
    const owner = new DatabaseSync(place.file());
    owner.exec(`PRAGMA page_size = 1024; PRAGMA journal_mode = ${mode}; ${insert('a')}`);
    assert.match((await place.run("new Database('app.db')")).stderr, new RegExp(`process ${process.pid} has it open`));
    new Database(place.file(), { readonly: true }).close();
    owner.exec(insert('b'));
    owner.close();
    assert.equal(use(place.file()), 'a,b');
  });
}

test('a restore does not move a file that another program has open', { skip }, async (t) => {
  t.mock.method(process, 'emitWarning', () => {});
  const place = new Workplace(t);
  use(place.file('app.db', { 'backup-to': place.backupUrl }), insert('a'));
  const file = place.file('new/app.db');
  const owner = new DatabaseSync(file);
  owner.exec(`PRAGMA journal_mode = WAL; ${insert('x')}`);
  const { stderr } = await quorate(['restore', 'app', '--from', place.backupUrl, '--data-dir', `${file}-quorate`]);
  assert.match(stderr, /has it open/);
  owner.exec(insert('y'));
  owner.close();
  assert.deepEqual([usePlain(file), use(file)], ['x,y', 'a']);
});

const convertible = `PRAGMA page_size = 1024; ${insert('a')}`;

/** Files whose writes will not reach the inode that a reader has opened. */
const movingFiles: Record<string, (place: Workplace) => void> = {
  'is converted': (place) => usePlain(place.file(), convertible),
  'is converted in WAL mode': (place) => usePlain(place.file(), `${convertible}; PRAGMA journal_mode = WAL`),
  'was replaced and is converted': (place) => {
    use(place.file(), insert('former'));
    fs.rmSync(place.file());
    usePlain(place.file(), convertible);
  },
  'is not on the volume of its data directory': (place) => {
    usePlain(place.file(), insert('a'));
    fs.mkdirSync(place.file('volume/data'));
    fs.symlinkSync(place.file('volume/data'), place.file('app.db-quorate'));
  },
};

for (const [what, prepare] of Object.entries(movingFiles)) {
  test(`a read-only connection follows the later writer of a file that ${what}`, (t) => {
    t.mock.method(process, 'emitWarning', () => {});
    const place = new Workplace(t);
    prepare(place);
    const reader = new Database(place.file(), { readonly: true }).function('loud', (text) => `${text}!`);
    reader.pragma('busy_timeout = 1234');
    const notes = reader.prepare(`SELECT loud(notes) FROM (${selectNotes})`).pluck();
    assert.equal(notes.get(), 'a!');
    use(place.file(), insert('b'));
    assert.deepEqual([notes.get(), reader.pragma('busy_timeout', { simple: true })], ['a,b!', 1234]);
    assert.throws(() => reader.exec(insert('c')), { code: 'SQLITE_READONLY' });
    reader.close();
  });
}

test('a read-only connection to an empty file sees what another process writes', async (t) => {
  const place = new Workplace(t);
  fs.writeFileSync(place.file(), '');
  const reader = new Database(place.file(), { readonly: true });
  await place.run(`new Database('app.db').exec("${insert('a')}")`);
  assert.equal(reader.prepare(selectNotes).pluck().get(), 'a');
  reader.close();
});

test('a conversion does not end an iteration of a read-only connection', { skip }, (t) => {
  const place = new Workplace(t);
  usePlain(place.file(), `${convertible}; ${insert('b')}`);
  const reader = new Database(place.file(), { readonly: true });
  const rows = reader.prepare('SELECT text FROM note').pluck().iterate();
  rows.next();
  assert.throws(() => use(place.file()), /has it open/);
  assert.deepEqual([...rows], ['b']);
  reader.close();
});

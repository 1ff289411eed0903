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
  usePlain(file, `PRAGMA auto_vacuum = FULL; ${insert('a')}`);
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
    owner.exec(`PRAGMA auto_vacuum = FULL; PRAGMA journal_mode = ${mode}; ${insert('a')}`);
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

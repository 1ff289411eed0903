/** A file has one database, by whichever path it is reached. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { test } from 'node:test';
import { quorate } from '../command-line.ts';
import { Database, insert, thisNode, use, usePlain, Workplace } from './workplace.ts';

const write = (file: string, text: string) => `new Database('${file}').exec("${insert(text)}").close();`;

const skip = spawnSync('unshare', ['--mount', 'true']).status !== 0 && 'it needs a mount namespace';

/** Runs Node.js in a mount namespace of its own, after shell commands. */
const after = (commands: string) => ({
  node: ['unshare', '--mount', 'sh', '-ec', `${commands}; exec "$@"`, 'sh', ...thisNode],
});

test('a link with settings shares its database and backup with its target, and with the next release', async (t) => {
  const place = new Workplace(t);
  const target = place.file('shared/production.db');
  for (const release of ['first', 'second']) {
    const link = place.file(`${release}/app.db`, { 'backup-to': place.backupUrl });
    fs.symlinkSync(target, link);
    const db = new Database(link).exec(insert(release));
    assert.equal((await place.run(write(target, 'script'))).stderr, '');
    db.exec(insert('a')).close();
    await place.run(write(target, 'alone'));
    fs.rmSync(place.file(release), { recursive: true });
  }
  assert.equal(usePlain(await place.restore()), 'first,script,a,alone,second,script,a,alone');
});

for (const hasSecond of [false, true]) {
  test(`a directory beside a link serves the target${hasSecond ? ', which has a second one' : ''}`, async (t) => {
    const place = new Workplace(t);
    const link = place.file('release/app.db');
    const target = place.file('shared/app.db');
    await place.run(write(link, 'a'));
    fs.renameSync(link, target);
    fs.symlinkSync(target, link);
    if (hasSecond) {
      t.mock.method(process, 'emitWarning', () => {});
      await place.run(`new Database('${target}').close()`);
    }
    const db = new Database(link).exec(insert('b'));
    await place.run(write(target, 'c'));
    db.exec(insert('d')).close();
    assert.deepEqual([usePlain(target), fs.existsSync(`${target}-quorate`)], ['a,b,c,d', hasSecond]);
  });
}

test('neither a hard link to an open file nor its new name gets a second database', async (t) => {
  const place = new Workplace(t);
  const file = place.file();
  const other = place.file('other.db');
  const db = new Database(file).exec(`PRAGMA journal_mode = WAL; ${insert('a')}`);
  fs.linkSync(file, other);
  assert.throws(() => use(other), /open under another name/);
  fs.rmSync(other);
  db.exec(insert('b'));
  fs.renameSync(file, other);
  assert.throws(() => use(other), /open under another name/);
  assert.match((await place.run(write(other, 'refused'))).stderr, /open under another name/);
  db.close();
  assert.equal(use(other), 'a,b');
});

test('a mounted directory shares the database, and a file that is mounted alone is refused', { skip }, async (t) => {
  const place = new Workplace(t);
  const db = new Database(place.file('host/app.db')).exec(insert('a'));
  fs.writeFileSync(place.file('guest/app.db'), '');
  const inGuest = async (mounts: string) => (await place.run(write('guest/app.db', 'b'), after(mounts))).stderr;
  const ofVolume = 'mount -t tmpfs none host; touch host/app.db; mount --bind host/app.db guest/app.db';
  assert.match(await inGuest(ofVolume), /writes would not reach its volume/);
  assert.match(await inGuest('mount --bind host/app.db guest/app.db'), /open under another name/);
  assert.equal(await inGuest('mount --bind host guest'), '');
  db.exec(insert('c')).close();
  const both = `const db = new Database('host/app.db').exec("${insert('d')}"); ${write('guest/app.db', 'e')} db.exec("${insert('f')}")`;
  assert.equal((await place.run(both, after('mount --bind host guest'))).stderr, '');
  assert.equal(usePlain(place.file('host/app.db')), 'a,b,c,d,e,f');
});

test('files under a root are restored again once their folder is back', async (t) => {
  const place = new Workplace(t);
  place.file('data/users/alice.db');
  const env = { QUORATE_ROOT: place.file('data'), QUORATE_BACKUP_TO: place.backupUrl };
  await place.run(`${write('data/users/alice.db', 'a')} fs.renameSync('data/users', 'away')`, { env });
  await place.run(`${write('data/main.db', 'b')} fs.renameSync('away', 'data/users')`, { env });
  await quorate(['restore', '--all', '--from', place.backupUrl, '--data-dir', place.file('new/quorate-files')]);
  assert.equal(usePlain(place.file('new/users/alice.db')), 'a');
});

test('a file with a hard link, as backup tools make them, can be used under one name at a time', async (t) => {
  t.mock.method(process, 'emitWarning', () => {});
  const place = new Workplace(t);
  await place.run(write('app.db', 'a'));
  fs.linkSync(place.file(), place.file('daily/app.db'));
  assert.deepEqual(await place.run(write('app.db', 'b')), { stdout: '', stderr: '', end: 0 });
  const { stderr, end } = await place.run(write('daily/app.db', 'c'));
  assert.equal(end, 0, stderr);
  assert.match(stderr, /has a hard link/);
  const db = new Database(place.file()).exec(`PRAGMA journal_mode = WAL; ${insert('d')}`);
  assert.match((await place.run(write('daily/app.db', 'refused'))).stderr, /open under another name/);
  db.close();
  assert.equal(usePlain(place.file()), 'a,b,c,d');
});

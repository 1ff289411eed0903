/** Programs with many files. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { quorate } from '../command-line.ts';
import { Database, insert, use, usePlain, Workplace } from './workplace.ts';

const write = (file: string) => `new Database('${file}').exec("${insert(file)}").close();`;

test('files under a root share a node and a backup, and a restore puts them all back, except deleted ones', async (t) => {
  const place = new Workplace(t);
  const names = ['alice/store.db', 'bob/store.db', 'alice-store.db', 'Ä b.db'];
  for (const name of names) {
    place.file(`data/${name}`);
  }
  place.file('data/own.db', {});
  const env = { QUORATE_ROOT: place.file('data'), QUORATE_BACKUP_TO: place.backupUrl };
  const { stderr } = await place.run(
    `process.chdir('data'); ${[...names, 'gone.db'].map(write).join('')} fs.rmSync('gone.db');`,
    { env },
  );
  assert.equal(stderr, '');
  use(place.file('data/own.db'), insert('own'));
  assert.equal(use(place.file('data/bob/store.db')), 'bob/store.db', 'a process without the variable finds the root');
  assert.deepEqual(fs.globSync('**/*-quorate', { cwd: place.file('data') }), ['own.db-quorate']);

  const restored = await quorate([
    'restore',
    '--all',
    '--from',
    place.backupUrl,
    '--data-dir',
    place.file('new/quorate-files'),
  ]);
  assert.equal(restored.exitCode, 0, restored.stderr);
  assert.match(restored.stderr, /gone.db is left out/);
  assert.deepEqual(fs.globSync('**/*.db', { cwd: place.file('new') }).sort(), names.toSorted());
  assert.deepEqual(
    names.map((name) => usePlain(place.file(`new/${name}`))),
    names,
  );
  assert.equal(use(place.file('new/gone.db'), insert('again')), 'again');
});

test('a second process shares the files of a root, and a function can write to another file', async (t) => {
  const place = new Workplace(t);
  fs.writeFileSync(place.file('quorate-files.json'), '{}');
  const db = new Database(place.file('a.db')).exec(insert('first'));
  assert.equal((await place.run(write('a.db') + write('b.db'))).stderr, '');
  db.function('nested', () => use(place.file('b.db'), insert('nested')));
  db.exec('INSERT INTO note VALUES (nested())').close();
  assert.equal(usePlain(place.file('a.db')), 'first,a.db,b.db,nested');
});

test('without a root, a second file with the same name is refused the same backup, and the remedy works', async (t) => {
  const place = new Workplace(t);
  place.file('alice/store.db');
  place.file('bob/store.db');
  const env = { QUORATE_BACKUP_TO: place.backupUrl };
  await place.run(write('alice/store.db'), { env });
  const { stderr } = await place.run(write('bob/store.db'), { env });
  assert.match(stderr, /alice\/store.db and .*bob\/store.db would both be backed up as store. Set QUORATE_ROOT/);
  assert.equal((await place.run(write('bob/store.db'), { env: { ...env, QUORATE_ROOT: place.root } })).stderr, '');
});

test('further files need no threads', { skip: process.platform !== 'linux' && 'it reads /proc' }, (t) => {
  const place = new Workplace(t);
  const open = (name: string) => new Database(place.file(`${name}.db`, { 'data-threads': 2 })).exec(insert(name));
  const threads = () => fs.readdirSync('/proc/self/task').length;
  const first = open('first');
  const before = threads();
  const others = [...'abcdefgh'].map(open);
  assert.ok(threads() - before < others.length);
  for (const db of [first, ...others]) {
    db.close();
  }
});

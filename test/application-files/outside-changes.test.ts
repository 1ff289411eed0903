/** The file of a program is its database: others read, copy, change, replace and delete it. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { backup, DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { findFreePorts } from '../../demo/free-port.ts';
import { adminPassword } from '../server-process.ts';
import { until } from '../until.ts';
import {
  createTable,
  Database,
  insert,
  kill,
  replicaSettings,
  selectNotes,
  use,
  usePlain,
  Workplace,
} from './workplace.ts';

const takeovers = (file: string) => fs.globSync(`${file}-quorate/databases/*/saved/before-takeover-*`).length;

function copyOf(file: string): string {
  const copy = `${file}.${crypto.randomUUID()}`;
  fs.copyFileSync(file, copy);
  return copy;
}

test('a closed file is complete, and schema tools see only the tables of the program, also after VACUUM', (t) => {
  const file = new Workplace(t).file();
  use(file, `PRAGMA journal_mode = WAL; ${insert('a')}; VACUUM; ${insert('b')}`);
  assert.deepEqual(fs.readdirSync(path.dirname(file)), ['app.db', 'app.db-quorate']);
  assert.equal(use(copyOf(file), insert('c')), 'a,b,c');
  {
    using plain = new DatabaseSync(file);
    const names = plain.prepare(
      "SELECT group_concat(name) AS names FROM sqlite_master WHERE type IN ('table', 'index')",
    );
    assert.equal(names.get()?.['names'], 'note');
    assert.equal(plain.prepare('PRAGMA integrity_check').get()?.['integrity_check'], 'ok');
  }
  assert.equal(use(file), 'a,b');
  assert.deepEqual([takeovers(file), fs.existsSync(`${file}-wal`)], [0, false]);
});

test('an open file has each commit, and in WAL mode after a checkpoint', (t) => {
  const file = new Workplace(t).file();
  const db = new Database(file).exec(insert('a'));
  assert.equal(usePlain(copyOf(file)), 'a');
  db.exec(`PRAGMA journal_mode = WAL; ${insert('b')}`);
  assert.equal(usePlain(copyOf(file)), 'a');
  assert.equal(db.pragma('wal_checkpoint(TRUNCATE)', { simple: true }), 0);
  assert.equal(usePlain(copyOf(file)), 'a,b');
  db.close();
});

test('WAL mode outlasts the connection that chose it, until another mode or another file replaces it', (t) => {
  const file = new Workplace(t).file();
  const copyAfter = (value: string) => {
    const db = new Database(file).exec(insert(value));
    const copy = copyOf(file);
    db.close();
    return usePlain(copy);
  };
  use(file, `PRAGMA journal_mode = WAL; ${insert('a')}`);
  assert.equal(copyAfter('b'), 'a');
  use(file, 'PRAGMA journal_mode = DELETE');
  assert.equal(copyAfter('c'), 'a,b,c');
  use(file, 'PRAGMA journal_mode = WAL');
  fs.rmSync(file);
  assert.equal(copyAfter('d'), 'd');
});

test('the VACUUM of another program does not put an open file in WAL mode', (t) => {
  t.mock.method(process, 'emitWarning', () => {});
  const file = new Workplace(t).file();
  const db = new Database(file).exec(insert('a'));
  usePlain(file, 'VACUUM');
  db.exec(insert('b'));
  assert.equal(db.pragma('journal_mode', { simple: true }), 'delete');
  db.exec(insert('c'));
  assert.equal(usePlain(copyOf(file)), 'a,b,c');
  db.close();
});

test('changes to a closed file reach the backup, whose earlier history stays restorable', async (t) => {
  t.mock.method(process, 'emitWarning', () => {});
  const place = new Workplace(t);
  const file = place.file('app.db', { 'backup-to': place.backupUrl });
  use(file, insert('a'));
  const { atime, mtime } = fs.statSync(file);
  usePlain(file, "UPDATE note SET text = 'b'");
  fs.utimesSync(file, atime, mtime);
  assert.equal(use(file, insert('c')), 'b,c');
  assert.equal(usePlain(await place.restore()), 'b,c');
  fs.rmSync(file);
  assert.throws(() => new Database(file, { fileMustExist: true }), { code: 'SQLITE_CANTOPEN' });
  assert.equal(use(file, insert('d')), 'd');
  const restored = await Promise.all([place.restore(), place.restore('--to-tx', '2')]);
  assert.deepEqual(
    restored.map((one) => usePlain(one)),
    ['d', 'a'],
  );
});

test('an earlier copy, a file with other pages, and a repaired file can replace the closed one', (t) => {
  t.mock.method(process, 'emitWarning', () => {});
  const place = new Workplace(t);
  const file = place.file();
  use(file, insert('a'));
  const earlier = copyOf(file);
  use(file, insert('b'));
  fs.renameSync(earlier, file);
  assert.equal(use(file, insert('c')), 'a,c');
  fs.writeFileSync(file, 'This is no database, although it is long enough for one. '.repeat(100));
  assert.throws(() => use(file), /not a (SQLite )?database/);
  usePlain(place.file('other.db'), `PRAGMA page_size = 1024; ${insert('other')}`);
  fs.copyFileSync(place.file('other.db'), file);
  assert.equal(use(file, insert('d')), 'other,d');
  assert.equal(usePlain(file), 'other,d');
});

test('a directory that was copied, renamed, or deleted and made again, needs no takeover', (t) => {
  const place = new Workplace(t);
  const file = place.file('one/app.db');
  use(file, insert('a'));
  fs.cpSync(path.dirname(file), place.file('two'), { recursive: true });
  const renamed = place.file('two/renamed.db');
  fs.renameSync(place.file('two/app.db'), renamed);
  fs.renameSync(place.file('two/app.db-quorate'), `${renamed}-quorate`);
  assert.deepEqual([use(renamed, insert('b')), takeovers(renamed), use(file)], ['a,b', 0, 'a']);
  fs.rmSync(path.dirname(file), { recursive: true });
  assert.equal(use(place.file('one/app.db'), insert('c')), 'c');
});

test('a symbolic link leads to the same database, and a file that is only read stays as it is', (t) => {
  const place = new Workplace(t);
  const file = place.file();
  usePlain(file, insert('a'));
  const before = fs.readFileSync(file);
  const reader = new Database(file, { readonly: true });
  assert.equal(reader.prepare(selectNotes).pluck().get(), 'a');
  reader.close();
  assert.ok(fs.readFileSync(file).equals(before));
  fs.symlinkSync(file, place.file('link.db'));
  use(place.file('link.db'), insert('b'));
  assert.deepEqual([use(file), takeovers(file)], ['a,b', 0]);
});

test('the file of a release does not replace the database in a directory that releases share', (t) => {
  const warning = t.mock.method(process, 'emitWarning', () => {});
  const place = new Workplace(t);
  const shared = path.dirname(place.file('volume/data/x'));
  const notes = ['first', 'second'].map((release) => {
    const file = place.file(`${release}/app.db`);
    usePlain(file, insert('seed'));
    fs.symlinkSync(shared, `${file}-quorate`);
    return use(file, insert(release));
  });
  assert.deepEqual(notes, ['seed,first', 'seed,first,second']);
  assert.match(String(warning.mock.calls[0]?.arguments[0]), /not on the same volume/);
});

test('a write to the open file is noticed, also if it has left no WAL; a checkpoint is none', (t) => {
  const file = new Workplace(t).file();
  const db = new Database(file).exec(`PRAGMA journal_mode = WAL; ${insert('a')}`);
  usePlain(file, 'PRAGMA wal_checkpoint');
  db.exec(insert('b'));
  for (const sql of [insert('x'), `${insert('y')}; PRAGMA wal_checkpoint(TRUNCATE)`]) {
    usePlain(file, sql);
    assert.throws(() => db.exec(insert('refused')), {
      code: 'DIVERGED',
      message: /another program has written.*Try again/,
    });
    db.exec(insert('c'));
  }
  usePlain(file, 'VACUUM');
  db.exec(insert('c'));
  assert.equal(db.prepare(selectNotes).pluck().get(), 'a,b,x,c,y,c,c');
  fs.renameSync(file, `${file}.old`);
  assert.throws(() => db.exec(insert('refused')), { code: 'DIVERGED', message: /while it was open/ });
  db.close();
  assert.deepEqual([use(file, createTable), usePlain(`${file}.old`)], ['', 'a,b,x,c,y,c,c']);
});

test('after a kill, the log is replayed onto an unchanged file, and a file that may lack writes is refused', async (t) => {
  const place = new Workplace(t);
  const names = ['intact', 'no-wal', 'edited', 'behind', 'replaced', 'deleted'];
  const [intact = '', noWal = '', edited = '', behind = '', replaced = '', deleted = ''] = names.map((name) =>
    place.file(`${name}.db`),
  );
  const { end } = await place.run(`for (const name of ${JSON.stringify(names)}) {
    new Database(name + '.db').exec("${insert('a')}; PRAGMA journal_mode = WAL; ${insert('b')}") } ${kill}`);
  assert.equal(end, 'SIGKILL');
  fs.rmSync(`${noWal}-wal`);
  assert.deepEqual([use(intact), takeovers(intact), use(noWal), takeovers(noWal)], ['a,b', 0, 'a,b', 0]);
  usePlain(edited, insert('x'));
  assert.deepEqual([use(edited), takeovers(edited)], ['a,b,x', 1]);

  fs.rmSync(`${behind}-wal`);
  usePlain(behind, insert('x'));
  fs.copyFileSync(intact, replaced);
  fs.rmSync(deleted);
  for (const file of [behind, replaced, deleted]) {
    assert.throws(() => use(file), { code: 'DIVERGED', message: /its log may have transactions that it lacks/ });
  }
  assert.ok(fs.readFileSync(replaced).equals(fs.readFileSync(intact)));
  fs.rmSync(`${behind}-quorate/databases/behind`, { recursive: true });
  assert.equal(
    (await place.run(`console.log(new Database('behind.db').prepare("${selectNotes}").pluck().get())`)).stdout,
    'a,x',
  );
});

test('a replica follows a takeover, and never keeps what was written to its own file', async (t) => {
  t.mock.method(process, 'emitWarning', () => {});
  const place = new Workplace(t);
  const [port = 0] = await findFreePorts('127.0.0.1', [0]);
  const file = place.file('app.db', { port, 'admin-password': adminPassword });
  const copy = place.file('replica/app.db', replicaSettings(port, adminPassword));
  const trigger =
    "CREATE TRIGGER echo AFTER INSERT ON note WHEN new.text = 'x' BEGIN INSERT INTO note VALUES ('y'); END";
  let primary = new Database(file).exec(`${insert('a')}; ${trigger}`);
  const replica = new Database(copy);
  primary.close();
  usePlain(file, insert('b'));
  primary = new Database(file).exec(insert('c'));
  await until('the replica has the new content', () => replica.prepare(selectNotes).pluck().get() === 'a,b,c');
  replica.close();
  assert.equal(usePlain(copy, insert('x')), 'a,b,c,x,y');
  assert.equal(use(copy), 'a,b,c');
  const saved = fs.globSync(`${copy}-quorate/databases/app/saved/*/data.sqlite`).map((one) => usePlain(one));
  assert.deepEqual(saved.sort(), ['a', 'a,b,c,x,y']);
  primary.close();
});

test('new permissions are no change, and a change before the first write costs only that write', (t) => {
  const file = new Workplace(t).file();
  const first = new Database(file);
  fs.chmodSync(file, 0o600);
  usePlain(file, `${insert('x')}; CREATE TABLE large AS SELECT zeroblob(400000)`);
  assert.throws(() => first.exec(insert('refused')), { code: 'DIVERGED' });
  first.exec(insert('a')).close();
  const second = new Database(file);
  fs.chmodSync(file, 0o600);
  second.exec(insert('b')).close();
  assert.deepEqual([usePlain(file), takeovers(file)], ['x,a,b', 1]);
});

test('neither a checkpoint nor a close hides the write of another program', (t) => {
  const file = new Workplace(t).file();
  const db = new Database(file).exec(`PRAGMA journal_mode = WAL; ${insert('a')}`);
  usePlain(file, insert('x'));
  db.pragma('wal_checkpoint');
  usePlain(file, 'PRAGMA wal_checkpoint(TRUNCATE)');
  assert.throws(() => db.exec(insert('refused')), { code: 'DIVERGED' });
  db.exec(insert('b'));
  usePlain(file, insert('y'));
  db.close();
  assert.deepEqual([usePlain(copyOf(file)), use(file), takeovers(file)], ['a,x,b,y', 'a,x,b,y', 2]);
});

test('after a kill, the WAL is not applied to an edited copy of its file', async (t) => {
  const place = new Workplace(t);
  const names = ['renameSync', 'copyFileSync'] as const;
  await place.run(`for (const name of ${JSON.stringify(names)}) {
    new Database(name).exec("${insert('a')}").close(); fs.copyFileSync(name, name + '.copy');
    new Database(name).exec("PRAGMA journal_mode = WAL; ${insert('b')}") } ${kill}`);
  for (const name of names) {
    usePlain(place.file(`${name}.copy`), insert('x'));
    fs[name](place.file(`${name}.copy`), place.file(name));
    assert.throws(() => use(place.file(name)), { code: 'DIVERGED' });
    assert.equal(usePlain(copyOf(place.file(name))), 'a,x');
  }
});

test('VACUUM does not turn auto-vacuum on by itself', (t) => {
  const file = new Workplace(t).file();
  use(file, `${insert('a')}; VACUUM`);
  using db = new DatabaseSync(file);
  assert.equal(db.prepare('PRAGMA auto_vacuum').get()?.['auto_vacuum'], 0);
});

test('every kind of schema change works beside the hidden tables, in the program and in other tools', (t) => {
  const changes = `CREATE TABLE next (a, b); CREATE INDEX sorted ON next (a); CREATE VIEW seen AS SELECT a FROM next;
    CREATE TRIGGER noted AFTER DELETE ON next BEGIN SELECT old.a; END;
    INSERT INTO next SELECT text, 1 FROM note; DROP TABLE note; ALTER TABLE next RENAME TO note;
    ALTER TABLE note RENAME a TO text; ALTER TABLE note ADD c; ALTER TABLE note DROP b; ALTER TABLE note DROP c;
    CREATE VIRTUAL TABLE words USING fts5 (text); ALTER TABLE words RENAME TO search; DROP TABLE search;
    ANALYZE; REINDEX; DROP VIEW seen; DROP INDEX sorted; DROP TRIGGER noted;`;
  const file = new Workplace(t).file();
  use(file, `${insert('a')}; ${changes}`);
  for (const run of [use, usePlain, use]) {
    assert.equal(run(file, `${changes} VACUUM; ${changes}`), 'a');
    using plain = new DatabaseSync(copyOf(file));
    assert.equal(plain.prepare('PRAGMA integrity_check').get()?.['integrity_check'], 'ok');
  }
});

test("a restore through SQLite's backup API is no commit of ours, and an older or empty file causes one warning", async (t) => {
  const printed = t.mock.method(process, 'emitWarning', () => {});
  const file = new Workplace(t).file();
  const db = new Database(file).exec(insert('a'));
  const copy = copyOf(file);
  usePlain(copy, insert('x'));
  // The copy is first at the position of the file, and then behind it.
  for (const text of ['b', 'c']) {
    using source = new DatabaseSync(copy);
    await backup(source, file);
    assert.throws(() => db.exec(insert('refused')), { code: 'DIVERGED' });
    assert.equal(db.exec(insert(text)).prepare(selectNotes).pluck().get(), `a,x,${text}`);
  }
  db.close();
  fs.truncateSync(file);
  use(file, createTable);
  const warnings = printed.mock.calls.map(({ arguments: [message] }) => message).join('\n');
  assert.match(warnings, /^.*was replaced.*No copy of the former data.*\n.*has 0 bytes.*No copy of the former data.*$/);
});

test('a file that was read after a kill between the commits to the log and to SQLite gets its last transaction', async (t) => {
  const place = new Workplace(t);
  const trigger =
    "CREATE TRIGGER echo AFTER INSERT ON note WHEN new.text = 'b' BEGIN INSERT INTO note VALUES ('y'); END";
  await place.run(`const db = new Database('app.db').exec("PRAGMA journal_mode = WAL; ${insert('a')}; ${trigger}");
    db.function('last', () => { fs.fdatasyncSync = () => ${kill}; return 'b' }).exec('INSERT INTO note VALUES (last())')`);
  assert.equal(usePlain(place.file()), 'a');
  assert.equal(use(place.file(), insert('b')), 'a,b,y,b,y');
});

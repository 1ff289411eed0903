/** Files that `quorate/better-sqlite3` takes over, and their nodes. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { after, test } from 'node:test';
import Database from 'quorate/better-sqlite3';

const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-files-'));
after(() => rmSync(folder, { recursive: true }));

const names = (db: Database) => db.prepare('SELECT name FROM product ORDER BY rowid').pluck().all();

function makeFile(name: string): string {
  const file = path.join(folder, name);
  using db = new DatabaseSync(file);
  db.exec("PRAGMA journal_mode = WAL; CREATE TABLE product (name TEXT); INSERT INTO product VALUES ('Teapot')");
  return file;
}

function insertWithSqlite(file: string, name: string): void {
  using db = new DatabaseSync(file);
  db.prepare('INSERT INTO product VALUES (?)').run(name);
}

test('an existing file is taken over in its place, and given back by a backup', async () => {
  const file = makeFile('taken.db');
  const { ino } = statSync(file);
  const db = new Database(file);
  assert.equal(db.prepare("INSERT INTO product VALUES ('Cup')").run().changes, 1);
  const other = new Database(file, { readonly: true });
  assert.deepEqual(names(other), ['Teapot', 'Cup'], 'several connections share the node');
  assert.throws(() => other.exec('DELETE FROM product'), { code: 'SQLITE_READONLY' });
  db.close();
  other.close();
  assert.equal(statSync(file).ino, ino);

  const again = new Database(file);
  assert.deepEqual(names(again), ['Teapot', 'Cup']);
  const copy = path.join(folder, 'copy.db');
  const seen: unknown[] = [];
  const progress = await again.backup(copy, { progress: (state) => void seen.push(state) });
  assert.deepEqual([progress.remainingPages, seen.length], [0, 1]);
  await again.backup(copy);
  again.close();
  using exported = new DatabaseSync(copy);
  assert.equal(exported.prepare('SELECT count(*) AS count FROM product').get()?.count, 2);
});

test('what another program writes to a file on another volume than its database is noticed before the next write', (t) => {
  t.mock.method(process, 'emitWarning', () => {});
  const file = makeFile('shared.db');
  const volume = path.join(folder, 'volume', 'data');
  mkdirSync(volume, { recursive: true });
  symlinkSync(volume, `${file}-quorate`);
  const db = new Database(file);
  db.exec("INSERT INTO product VALUES ('Cup')");
  using reader = new DatabaseSync(file);
  assert.equal(reader.prepare('SELECT count(*) AS count FROM product').get()?.count, 1);
  reader.close();
  db.exec("INSERT INTO product VALUES ('Spoon')");

  insertWithSqlite(file, 'Fork');
  const refused = { name: 'SqliteError', message: /another program has written to .*shared\.db.* delete the folder/s };
  assert.throws(() => db.exec("INSERT INTO product VALUES ('Knife')"), refused);
  assert.throws(() => db.transaction(() => db.exec('DELETE FROM product'))(), refused);
  assert.deepEqual(names(db), ['Teapot', 'Cup', 'Spoon']);

  rmSync(file);
  db.exec("INSERT INTO product VALUES ('Knife')");
  assert.ok(existsSync(file), 'programs look whether the file exists');
  db.close();
});

test('a replica follows its primary while the program computes, and sends it its writes', () => {
  const primaryFile = path.join(folder, 'primary.db');
  const replicaFile = path.join(folder, 'replica.db');
  const port = 20_000 + (process.pid % 10_000);
  writeFileSync(`${primaryFile}-quorate.json`, JSON.stringify({ port, 'admin-password': 'correct horse' }));
  const upstream = {
    'replication-primary-host': '127.0.0.1',
    'replication-primary-port': port,
    'replication-primary-database': 'primary',
    'replication-primary-username': 'admin',
    'replication-primary-password': 'correct horse',
  };
  writeFileSync(`${replicaFile}-quorate.json`, JSON.stringify(upstream));
  const primary = new Database(primaryFile);
  primary.function('polite', (text: string) => `${text}, please`);
  primary.exec("CREATE TABLE product (name TEXT); INSERT INTO product VALUES ('Teapot')");
  const replica = new Database(replicaFile);
  assert.deepEqual(names(replica), ['Teapot'], 'a new replica has its tables from the start');
  // No event loop runs here.
  const arrives = (count: number) => {
    const untilMs = performance.now() + 60_000;
    while (performance.now() < untilMs) {
      if (names(replica).length === count) {
        return true;
      }
    }
    return false;
  };
  primary.exec("INSERT INTO product VALUES ('Cup')");
  assert.ok(arrives(2));
  for (let count = 3; count < 6; count += 1) {
    primary.exec("INSERT INTO product VALUES ('Plate')");
    assert.ok(arrives(count), 'each write arrives, also after a pause');
  }
  primary.exec("DELETE FROM product WHERE name = 'Plate'");
  assert.equal(replica.prepare("INSERT INTO product VALUES ('Spoon')").run().changes, 1);
  assert.deepEqual(names(replica), ['Teapot', 'Cup', 'Spoon'], 'it shows its own writes at once');
  replica.transaction(() =>
    replica.exec("DELETE FROM product WHERE name = 'Cup'; UPDATE product SET name = name || '!'"),
  )();
  assert.deepEqual(
    [names(replica), names(primary)],
    [
      ['Teapot!', 'Spoon!'],
      ['Teapot!', 'Spoon!'],
    ],
  );
  const wrong = path.join(folder, 'wrong.db');
  writeFileSync(`${wrong}-quorate.json`, JSON.stringify({ ...upstream, 'replication-primary-database': 'other' }));
  assert.throws(() => new Database(wrong), { message: /no copy of .*"other" does not exist/ });

  // The writer had left this thread for the writes of the replica. Functions of the program need it here.
  primary.exec("INSERT INTO product VALUES (polite('Fork'))");
  assert.deepEqual(names(primary), ['Teapot!', 'Spoon!', 'Fork, please']);
  assert.ok(arrives(3));
  primary.close();
  // Within the time limit, so that the program knows that nothing was written.
  assert.throws(() => replica.exec('DELETE FROM product'), { code: 'UNAVAILABLE', message: /ECONNREFUSED/ });
  assert.ok(arrives(3));
  replica.close();
});

test('writes after many reads leave the WAL short, also in one turn of the event loop', () => {
  const file = path.join(folder, 'long.db');
  const db = new Database(file);
  db.exec('PRAGMA journal_mode = WAL; CREATE TABLE product (picture BLOB)');
  const count = db.prepare('SELECT count(*) FROM product').pluck();
  for (let read = 0; read < 20; read += 1) {
    assert.equal(count.get(), 0);
  }
  const insert = db.prepare('INSERT INTO product VALUES (zeroblob(4000000))');
  for (let row = 0; row < 20; row += 1) {
    insert.run();
  }
  const wal = `${file}-wal`;
  assert.ok(statSync(wal).size < 40_000_000);
  assert.equal(count.get(), 20);
  db.close();
});

test('a program that nobody changed uses it, too, as an ES module and as CommonJS', () => {
  const use = `const db = new Database(${JSON.stringify(path.join(folder, 'unchanged.db'))});
    db.exec('CREATE TABLE IF NOT EXISTS visit (at)');
    console.log(db.prepare('INSERT INTO visit VALUES (1)').run().lastInsertRowid);
    db.close();`;
  const programs = {
    'program.mjs': `import Database from 'better-sqlite3'; ${use}`,
    'program.cjs': `const Database = require('better-sqlite3'); ${use}`,
  };
  const printed = Object.entries(programs).map(([name, text]) => {
    const file = path.join(folder, name);
    writeFileSync(file, text);
    const conditions = process.execArgv.filter((arg) => arg.startsWith('--conditions'));
    const args = [...conditions, '--import', 'quorate/better-sqlite3/register', file];
    return spawnSync(process.execPath, args, { encoding: 'utf8', cwd: import.meta.dirname }).stdout;
  });
  assert.deepEqual(printed, ['1\n', '2\n']);
  assert.ok(existsSync(path.join(folder, 'unchanged.db-quorate')));
});

test('options that do not exist are refused', () => {
  const file = path.join(folder, 'misspelt.db');
  writeFileSync(`${file}-quorate.json`, '{ "backups-to": "file:///x" }');
  assert.throws(() => new Database(file), { message: /misspelt\.db-quorate\.json: unknown option "backups-to"/ });
});

test('a short program in another process writes while this one has the file open', () => {
  const file = path.join(folder, 'shared-by-two.db');
  const db = new Database(file);
  db.exec('CREATE TABLE visit (id INTEGER PRIMARY KEY)');
  const program = `
    import Database from 'quorate/better-sqlite3';
    const db = new Database(${JSON.stringify(file)});
    console.log(db.prepare('INSERT INTO visit VALUES (NULL)').run().lastInsertRowid);`;
  const args = [
    ...process.execArgv.filter((arg) => arg.startsWith('--conditions')),
    '--input-type=module',
    '-e',
    program,
  ];
  const use = () => spawnSync(process.execPath, args, { encoding: 'utf8', cwd: import.meta.dirname });
  assert.deepEqual([use().stdout, use().stdout], ['1\n', '2\n']);
  assert.equal(db.prepare('INSERT INTO visit VALUES (NULL)').run().lastInsertRowid, 3);

  const settings = `${file}-quorate.json`;
  writeFileSync(settings, '{ "backup-to": "./backups" }');
  assert.match(use().stderr, /must begin with file:/, 'it could not continue when this process ends');
  rmSync(settings);
  db.close();
  assert.equal(use().stdout, '4\n');
});

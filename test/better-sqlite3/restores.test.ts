/** An application gets its data back from a backup, also after it has started without that setting. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { after, before, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import Database from 'quorate/better-sqlite3';
import { findFreePorts } from '../../demo/free-port.ts';
import { loggedIn, quorate } from '../command-line.ts';
import { adminPassword } from '../server-process.ts';
import { until } from '../until.ts';

const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-restores-'));
after(() => rmSync(folder, { recursive: true }));

const url = pathToFileURL(path.join(folder, 'backups')).href;
let oldId = '';

/** The path of `app.db` on a machine that has only its settings. */
function machine(name: string, settings: object = {}): string {
  const file = path.join(folder, name, 'app.db');
  mkdirSync(path.dirname(file));
  writeFileSync(`${file}-quorate.json`, JSON.stringify({ 'backup-to': url, ...settings }));
  return file;
}

/** Like `machine`, but the application has run there without its settings, so that it has an empty database of its own. */
function unrelatedMachine(name: string, settings: object = {}): string {
  const file = path.join(folder, name, 'app.db');
  mkdirSync(path.dirname(file));
  new Database(file).close();
  writeFileSync(`${file}-quorate.json`, JSON.stringify({ 'backup-to': url, ...settings }));
  return file;
}

/** Runs the application once: it adds a product, and returns all. */
function addProduct(file: string, name: string): unknown {
  const db = new Database(file);
  db.exec('CREATE TABLE IF NOT EXISTS product (name TEXT)');
  db.prepare('INSERT INTO product VALUES (?)').run(name);
  const names = db.prepare('SELECT group_concat(name) FROM product').pluck().get();
  db.close();
  return names;
}

before(() => {
  addProduct(machine('old'), 'Teapot');
  oldId = readdirSync(path.join(folder, 'backups', 'app')).join();
});

test('a restore replaces the database of a stopped application that has started without its data', async () => {
  const file = unrelatedMachine('moved');
  assert.equal(addProduct(file, 'Mistake'), 'Mistake');
  const place = ['--from', url, '--database-id', oldId, '--data-dir', `${file}-quorate`];
  const { exitCode, stderr } = await quorate(['restore', 'app', ...place, '--as', 'app', '--yes']);
  assert.equal(exitCode, 0, stderr);
  assert.equal(addProduct(file, 'Cup'), 'Teapot,Cup');
});

test('an application can write to a folder that was restored before its first start', async () => {
  const file = machine('prepared');
  const place = ['--from', url, '--database-id', oldId, '--data-dir', `${file}-quorate`];
  const { exitCode, stderr } = await quorate(['restore', 'app', ...place]);
  assert.equal(exitCode, 0, stderr);
  assert.equal(addProduct(file, 'Spoon'), 'Teapot,Spoon');
});

test('a new database that went back in its own history is still not taken for the old one', async (t) => {
  t.mock.method(process, 'emitWarning', () => {});
  const from = pathToFileURL(path.join(folder, 'other-backups')).href;
  const restore = (file: string, ...flags: string[]) =>
    quorate(['restore', 'app', '--from', from, '--data-dir', `${file}-quorate`, ...flags]);
  const first = machine('first', { 'backup-to': from });
  for (const name of ['a', 'b', 'c', 'd']) {
    addProduct(first, name);
  }
  const second = unrelatedMachine('second', { 'backup-to': from });
  addProduct(second, 'Mistake');
  const rollback = await restore(second, '--to-tx', '2', '--as', 'app', '--yes');
  assert.equal(rollback.exitCode, 0, rollback.stderr);
  addProduct(second, 'Again');
  assert.match((await restore(machine('third'))).stderr, /(does not continue|unrelated databases).*--database-id/s);
});

test('writes before the first snapshot of such a database do not make it a descendant of the old one', async (t) => {
  t.mock.method(process, 'emitWarning', () => {});
  const from = pathToFileURL(path.join(folder, 'late-backups')).href;
  const restore = (file: string, ...flags: string[]) =>
    quorate(['restore', 'app', '--from', from, '--data-dir', `${file}-quorate`, ...flags]);
  const old = new Database(machine('long', { 'backup-to': from }));
  old.exec(`CREATE TABLE product (name TEXT); ${"INSERT INTO product VALUES ('Old');".repeat(20)}`);
  old.close();
  const file = unrelatedMachine('short', { 'backup-to': from });
  addProduct(file, 'Mistake');
  const rollback = await restore(file, '--to-tx', '2', '--as', 'app', '--yes');
  assert.equal(rollback.exitCode, 0, rollback.stderr);
  writeFileSync(`${file}-quorate.json`, '{}');
  addProduct(file, 'Before');
  addProduct(file, 'The backup');
  writeFileSync(`${file}-quorate.json`, JSON.stringify({ 'backup-to': from }));
  addProduct(file, 'After');
  assert.match(
    (await restore(machine('next'))).stderr,
    /(does not continue|unrelated databases).*--database-id.*up to transaction 21/s,
  );
});

/** Runs each line of its input as a statement, and prints the products. */
const secondProcess = `
  import { createInterface } from 'node:readline';
  import Database from 'quorate/better-sqlite3';
  const db = new Database(process.argv[1]);
  for await (const sql of createInterface({ input: process.stdin })) {
    db.exec(sql);
    console.log(db.prepare('SELECT group_concat(name) FROM product').pluck().get());
  }
  db.close();`;

test('the connections of a running application continue with the restored database, in all processes', async (t) => {
  t.mock.method(process, 'emitWarning', () => {});
  const [port = 0] = await findFreePorts('127.0.0.1', [0]);
  const file = unrelatedMachine('running', { port, 'admin-password': adminPassword });
  const db = new Database(file);
  db.function('polite', (text: string) => `${text}!`);
  db.exec("CREATE TABLE product (name TEXT); INSERT INTO product VALUES ('Mistake')");
  const names = db.prepare('SELECT group_concat(name) FROM product').pluck();
  const insert = db.prepare('INSERT INTO product VALUES (polite(?))');
  const conditions = process.execArgv.filter((arg) => arg.startsWith('--conditions'));
  const args = [...conditions, '--input-type=module', '-e', secondProcess, file];
  const child = spawn(process.execPath, args, { cwd: import.meta.dirname, stdio: ['pipe', 'pipe', 'inherit'] });
  t.after(async () => {
    child.stdin.end();
    await (child.exitCode ?? once(child, 'exit'));
    db.close();
  });
  const answers = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  const inChild = async (sql: string) => {
    child.stdin.write(`${sql}\n`);
    return (await answers.next()).value;
  };
  assert.deepEqual([names.get(), await inChild('SELECT 1')], ['Mistake', 'Mistake']);

  const reading = new Database(file);
  reading.exec('BEGIN; SELECT * FROM product');
  db.exec('BEGIN');
  const { run } = await loggedIn(folder, port, adminPassword);
  const { exitCode, stderr } = await run(['restore', 'app', '--database-id', oldId, '--as', 'app', '--yes']);
  assert.equal(exitCode, 0, stderr);
  assert.equal(names.get(), 'Teapot');
  insert.run('Cup');
  db.exec('COMMIT');
  assert.throws(() => reading.exec('DELETE FROM product'), { code: 'SQLITE_BUSY_SNAPSHOT', message: /was restored/ });
  reading.close();
  await until('the other process has changed over', async () => (await inChild('SELECT 1')) === 'Teapot,Cup!');
  assert.equal(await inChild("INSERT INTO product VALUES ('Fork')"), 'Teapot,Cup!,Fork');
  assert.equal(names.get(), 'Teapot,Cup!,Fork');
});

/** The guides to get started, as a reader follows them. */
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { assertPromised, makeCommonJs, runPage } from './docs-page.ts';

test('docs/embed.md leads from an empty folder to a replica in a second process', async (t) => {
  assertPromised('embed.md', await runPage(t, 'embed.md', makeCommonJs));
});

test('docs/node-sqlite.md replaces the import of a program', async (t) => {
  assertPromised('node-sqlite.md', await runPage(t, 'node-sqlite.md', makeCommonJs));
});

test('docs/better-sqlite3.md replaces the import of a program', async (t) => {
  assertPromised('better-sqlite3.md', await runPage(t, 'better-sqlite3.md', makeCommonJs));
});

test('docs/testing.md runs its tests', async (t) => {
  const passed = (await runPage(t, 'testing.md')).map((output) => /pass (\d+)/.exec(output)?.[1]);
  assert.deepEqual(passed, ['1', '2']);
});

test('docs/run-server.md connects libSQL, Drizzle, Kysely and Prisma', async (t) => {
  assertPromised('run-server.md', await runPage(t, 'run-server.md', makeCommonJs));
});

test('docs/migrate.md brings a SQLite file, the file of a sqld namespace and a dump of Turso', async (t) => {
  const outputs = await runPage(t, 'migrate.md', (root) => {
    makeFile(
      path.join(root, 'shop.sqlite'),
      "CREATE TABLE product (id INTEGER PRIMARY KEY, name TEXT); INSERT INTO product (name) VALUES ('Teapot'), ('Cup')",
    );
    const namespace = path.join(root, 'data.sqld', 'dbs', 'default');
    mkdirSync(namespace, { recursive: true });
    makeFile(
      path.join(namespace, 'data'),
      'CREATE TABLE customer (id INTEGER PRIMARY KEY); INSERT INTO customer VALUES (1), (2), (3)',
    );
    writeFileSync(path.join(root, 'stock.sql'), dump);
  });
  assertPromised('migrate.md', outputs);
  assert.match(outputs.at(-1) ?? '', /count\(\*\)[\s\S]*\b3\b/);
});

/** As Turso and sqld write it. */
const dump = `PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE IF NOT EXISTS item (id INTEGER PRIMARY KEY, name TEXT);
INSERT INTO item VALUES(1,'Teapot');
COMMIT;
`;

function makeFile(file: string, sql: string): void {
  const db = new DatabaseSync(file);
  db.exec(`PRAGMA journal_mode = WAL; ${sql}`);
  db.close();
}

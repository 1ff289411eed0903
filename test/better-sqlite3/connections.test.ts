/** Locks, pragmas and uncommitted schema changes belong to one connection, as with better-sqlite3. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Any, attempt, BothPackages, firstValue } from './both-packages.ts';

const both = new BothPackages();

const run = (db: Any, sql: string) => attempt(() => db.prepare(sql).run().changes);

test('a write that has waited for the lock in vain never commits', async () => {
  for (const timeout of [0, 30]) {
    const { refused } = await both.compare(({ db, connect }) => {
      const others = [connect({ timeout }), connect({ timeout }).function('four', () => 4), connect()];
      others[2].pragma(`busy_timeout = ${timeout}`);
      db.exec('BEGIN IMMEDIATE');
      const statements = ['INSERT INTO item (n) VALUES (4)', 'BEGIN IMMEDIATE'];
      const errors = others.flatMap((other) => statements.map((sql) => [run(other, sql), other.inTransaction]));
      db.exec('COMMIT');
      return {
        refused: errors,
        repeated: others.map((other) => run(other, 'INSERT INTO item (n) VALUES (5)')),
        rows: db.prepare('SELECT n FROM item').pluck().all(),
      };
    });
    assert.ok(refused.every(([error]: Any) => error.code === 'SQLITE_BUSY'));
  }
});

test('pragmas of transactions take effect when they are prepared, and follow the transaction', () =>
  both.compare(({ db }) => {
    db.exec('CREATE TABLE parent (id INTEGER PRIMARY KEY); CREATE TABLE child (parent REFERENCES parent)');
    const state = () => [firstValue(db, 'PRAGMA foreign_keys'), run(db, 'INSERT INTO child VALUES (1)')];
    const off = db.prepare('PRAGMA foreign_keys = OFF');
    const seen: unknown[] = [state()];
    db.pragma('foreign_keys = ON');
    seen.push(state());
    off.run();
    seen.push(state());
    db.exec('BEGIN; PRAGMA foreign_keys = ON');
    seen.push(state());
    db.exec('ROLLBACK; PRAGMA foreign_keys = ON; BEGIN; PRAGMA defer_foreign_keys = ON');
    seen.push(state(), firstValue(db, 'PRAGMA defer_foreign_keys'));
    db.exec('ROLLBACK; BEGIN; PRAGMA defer_foreign_keys = ON; COMMIT');
    return [seen, state(), firstValue(db, 'PRAGMA defer_foreign_keys')];
  }));

test('query_only refuses the writes of its connection, also in an open transaction', () =>
  both.compare(({ db, connect }) => {
    db.pragma('query_only = ON');
    const writes = ['DELETE FROM item', 'BEGIN IMMEDIATE', 'PRAGMA user_version = 1'].map((sql) => run(db, sql));
    const others = run(connect(), 'DELETE FROM item WHERE n = 1');
    db.exec('PRAGMA query_only = 0; BEGIN; DELETE FROM item WHERE n = 2; PRAGMA query_only = 1');
    const inside = [run(db, 'DELETE FROM item'), firstValue(db, 'SELECT count(*) FROM item'), run(db, 'COMMIT')];
    return [writes, others, inside, db.pragma('query_only'), firstValue(db, 'SELECT count(*) FROM item')];
  }));

test('schema_version tells that the schema has changed', () =>
  both.compare(({ db }) => {
    const before = db.pragma('schema_version', { simple: true });
    db.exec('CREATE TABLE other (a)');
    return db.pragma('schema_version', { simple: true }) > before;
  }));

test('columns() and expand() know the tables of the open transaction', () =>
  both.compare(({ db }) => {
    const columns = (sql: string) => attempt(() => JSON.stringify(db.prepare(sql).columns()));
    db.exec(`
      BEGIN;
      CREATE TABLE other (x INT, y TEXT);
      INSERT INTO other VALUES (1, 2);
      CREATE TEMP TABLE scratch (z BLOB);
      SAVEPOINT before;
      ALTER TABLE item ADD price REAL`);
    const seen = [
      columns('SELECT x, y AS z, 1 FROM other'),
      columns('SELECT * FROM item, scratch'),
      columns('INSERT INTO other VALUES (1, 1) RETURNING x'),
      db.prepare('SELECT * FROM other, item').expand().get(),
    ];
    db.exec('ROLLBACK TO before');
    seen.push(columns('SELECT * FROM item'));
    db.exec('ROLLBACK');
    return [seen, columns('SELECT * FROM other'), columns('SELECT name FROM sqlite_master')];
  }));

test('a buffer that is opened as read-only accepts no writes', () =>
  both.compare(({ db, Database }) => {
    const copy = new Database(db.serialize(), { readonly: true });
    const writes = ['DELETE FROM item', 'PRAGMA query_only = 0', 'CREATE TABLE other (a)', 'PRAGMA user_version = 1'];
    const empty = new Database(Buffer.alloc(0));
    return [
      writes.map((sql) => run(copy, sql)),
      firstValue(copy, 'SELECT count(*) FROM item'),
      firstValue(empty, 'SELECT count(*) FROM sqlite_schema'),
    ];
  }));

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { brokenKeys, writesOfBrokenKeys } from '../broken-foreign-keys.ts';
import { attempt, BothPackages } from './both-packages.ts';

const both = new BothPackages();

for (const start of ['', 'BEGIN; SELECT * FROM item', 'BEGIN IMMEDIATE', 'BEGIN; CREATE TABLE later (a)']) {
  test(`broken foreign keys fail prepare() only while they are enforced, after "${start}"`, async () => {
    await both.compare(({ db }) => {
      db.exec(brokenKeys.join(';'));
      const outcomes = ['OFF', 'ON'].map((value) => {
        db.exec(`PRAGMA foreign_keys = ${value}; ${start}`);
        const plan = attempt(() => db.prepare('EXPLAIN QUERY PLAN DELETE FROM orphan').all().length >= 0);
        const prepared = writesOfBrokenKeys.map((sql) =>
          attempt(() => db.prepare(sql).reader && db.prepare(sql).columns()),
        );
        const results = writesOfBrokenKeys.map((sql) => attempt(() => db.prepare(sql).run().changes));
        db.exec(db.inTransaction ? 'ROLLBACK' : '');
        return { plan, prepared, results };
      });
      db.exec('DROP TRIGGER broken');
      db.exec('PRAGMA foreign_keys = OFF; DROP TABLE mismatched');
      return outcomes;
    });
  });
}

test('a write without its parent table sees later columns and functions', async () => {
  const row = await both.compare(({ db }) => {
    db.exec('PRAGMA foreign_keys = OFF; CREATE TABLE orphan (a REFERENCES missing); INSERT INTO orphan VALUES (1)');
    db.exec('ALTER TABLE orphan ADD b').function('seven', () => 7);
    return db.prepare('INSERT INTO orphan VALUES (2, seven()) RETURNING *').get();
  });
  assert.deepEqual(row, { a: 2, b: 7 });
});

test('columns() after a change of the schema accepts a foreign key to a unique index', async () => {
  await both.compare(({ db }) => {
    db.exec('BEGIN; CREATE UNIQUE INDEX by_n ON item (n); CREATE TABLE part (n REFERENCES item (n))');
    return db.prepare('INSERT INTO part VALUES (1) RETURNING n').columns();
  });
});

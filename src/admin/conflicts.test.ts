import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import type { ReadableRow } from '../formats/interface.ts';
import { type Conflict, deletion, insertion, overwritten, update } from './conflicts.ts';

const conflict: Conflict = {
  id: 1,
  at: '',
  member: 'berlin',
  rule: 'later',
  kept: null,
  lost: null,
  appliedAt: null,
  writers: {},
  table: 'a "table"',
  key: { id: { integer: '9007199254740993' }, "it's": null },
};

test('lost values are written with every type and every byte', () => {
  const db = new DatabaseSync(':memory:');
  db.exec(`CREATE TABLE "a ""table""" (id, "it's", a, b, c, d, e, f)`);
  const values: ReadableRow = {
    a: { blob: '00ff' },
    b: { real: '20' },
    c: { real: '-Infinity' },
    d: "it's\0all",
    e: { textBytes: 'ff41' },
    f: 7,
  };
  const rows = () =>
    db
      .prepare(
        `SELECT quote(id) AS id, hex(a) AS a, b, typeof(b) AS t, c, hex(d) AS d, hex(e) AS e, typeof(e) AS u, f FROM "a ""table"""`,
      )
      .all();
  const expected = {
    id: '9007199254740993',
    a: '00FF',
    b: 20,
    t: 'real',
    c: Number.NEGATIVE_INFINITY,
    d: Buffer.from("it's\0all").toString('hex').toUpperCase(),
    e: 'FF41',
    u: 'text',
    f: 7,
  };
  db.exec(insertion(conflict, { ...values, a: 1, b: 2, d: null }));
  db.exec(update(conflict, values));
  assert.deepEqual(
    rows().map((row) => ({ ...row })),
    [expected],
  );
  db.exec(deletion(conflict));
  assert.deepEqual(rows(), []);
  db.close();
});

test('a lost value does not overwrite a later one, and a lost difference counts from the current value', () => {
  const db = new DatabaseSync(':memory:');
  db.exec("CREATE TABLE item (id INTEGER PRIMARY KEY, name, stock); INSERT INTO item VALUES (1, 'cup', 24)");
  const item = { ...conflict, table: 'item', key: { id: 1 }, kept: { name: 'mug', stock: 4 } };
  const apply = (lost: ReadableRow) => {
    const { changes } = db.prepare(update(item, lost, overwritten({ ...item, lost }))).run();
    return [changes, ...Object.values(db.prepare('SELECT name, stock FROM item').get() ?? {})];
  };
  assert.deepEqual(apply({ name: 'bowl' }), [0, 'cup', 24]);
  assert.deepEqual(apply({ name: 'bowl', stock: { sum: '-3' } }), [0, 'cup', 24]);
  assert.deepEqual(apply({ stock: { sum: '-3' } }), [1, 'cup', 21]);
  assert.equal(db.prepare(deletion(item, overwritten(item))).run().changes, 0);
  db.close();
});

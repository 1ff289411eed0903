import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import type { Conflict } from '../../admin/interface.ts';
import type { ReadableRow } from '../../formats/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import { conflictsTableSql, membersTableSql, PrimaryConnection, type Statement } from '../../sqlite/interface.ts';
import { applyConflicts } from './conflict-commands.ts';

/** A hub in this process, where each sale lowers the stock. */
function openHub(t: TestContext) {
  const directory = mkdtempSync(path.join(tmpdir(), 'quorate-apply-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const hub = PrimaryConnection.open(path.join(directory, 'hub'), { multi: { kind: 'hub', slot: 0 } });
  t.after(() => hub.close());
  const run = (statements: readonly Statement[]) => {
    hub.begin();
    try {
      hub.beginClient();
      const results = statements.map((statement) => hub.run(statement, { bigint: true }));
      hub.endClient();
      hub.commit();
      return results.map((result) => ({ ...result, changes: BigInt(result.changes) }));
    } catch (error) {
      hub.rollback();
      throw error;
    }
  };
  const client = {
    execute: async (_database: string, statements: readonly Statement[]) => ({ results: run(statements), txId: 1 }),
  };
  for (const sql of [
    membersTableSql,
    conflictsTableSql,
    'CREATE TABLE product (id INTEGER PRIMARY KEY, name TEXT, stock INTEGER)',
    'CREATE TABLE sale (id INTEGER PRIMARY KEY, product INTEGER)',
    'CREATE TRIGGER sold AFTER INSERT ON sale BEGIN UPDATE product SET stock = stock - 1 WHERE id = new.product; END',
    "INSERT INTO product VALUES (1, 'Cup', 24)",
    `INSERT INTO quorate_conflicts (id, at, member, "table", rule) VALUES (7, '', '', '', '')`,
  ]) {
    run([{ sql }]);
  }
  const applyAll = (conflicts: readonly Conflict[], isForced = false) =>
    applyConflicts(client as unknown as NodeClient, 'shop', conflicts, isForced);
  const apply = (fields: Partial<Conflict> & { readonly lost: ReadableRow | null }, isForced = false) => {
    const conflict = { id: 7, at: '', member: 'berlin', table: 'product', key: { id: 1 }, rule: 'later', kept: null };
    return applyAll([{ ...conflict, appliedAt: null, writers: {}, ...fields }], isForced);
  };
  const read = (sql: string) =>
    run([{ sql }])[0]?.rows.map((row) => row.map((value) => (typeof value === 'bigint' ? Number(value) : value)));
  return { apply, applyAll, read };
}

test('a lost change does not overwrite later ones, unless this is forced', async (t) => {
  const { apply, read } = openHub(t);
  const old = { kept: { stock: 4 }, lost: { stock: 2 } };
  await assert.rejects(apply(old), { message: 'product id = 1 has changed since this conflict (stock 4 → 24)' });
  await assert.rejects(apply({ lost: { name: 'Mug', stock: 2 } }), { message: /it exists again/ });
  await assert.rejects(apply({ ...old, key: { id: 2 } }), {
    message: /the row is deleted, and the lost change has no name/,
  });
  await assert.rejects(apply({ kept: { name: 'Cup', stock: 4 }, lost: null }), { message: /stock 4 → 24/ });
  assert.deepEqual(read('SELECT applied_at FROM quorate_conflicts'), [[null]]);
  await apply({ kept: { name: 'Cup', stock: 4 }, lost: { name: 'Mug', stock: { sum: '-3' } } });
  assert.deepEqual(read('SELECT name, stock FROM product'), [['Mug', 21]]);
  assert.deepEqual(read('SELECT applied_at > 2000 FROM quorate_conflicts'), [[1]]);
  await assert.rejects(apply({ ...old, appliedAt: '2026-07-01' }), { message: /already applied/ });
  await apply(old, true);
  assert.deepEqual(read('SELECT stock FROM product'), [[2]]);
});

test('a lost row is inserted again without its triggers, whose effects were not lost', async (t) => {
  const { apply, read } = openHub(t);
  await apply({ table: 'sale', key: { id: 5 }, lost: { product: 1 } });
  assert.deepEqual(read('SELECT sale.id, stock FROM sale JOIN product ON product.id = product'), [[5, 24]]);
});

test('the conflicts of a transaction are applied together, or not at all', async (t) => {
  const { applyAll, read } = openHub(t);
  const conflict = { at: '', member: 'berlin', rule: 'later', kept: null, appliedAt: null, writers: {} };
  const sale = { ...conflict, id: 7, table: 'sale', key: { id: 5 }, lost: { product: 1 } };
  const product = { ...conflict, id: 7, table: 'product', key: { id: 1 }, lost: { stock: 20 } };
  await assert.rejects(applyAll([sale, { ...product, kept: { stock: 25 } }]), { message: /stock 25 → 24/ });
  assert.deepEqual(read('SELECT * FROM sale'), []);
  await applyAll([sale, { ...product, kept: { stock: 24 } }]);
  assert.deepEqual(read('SELECT sale.id, stock FROM sale JOIN product ON product.id = product'), [[5, 20]]);
});

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { QuorateError } from '../../errors/interface.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { buildUpdate } from '../operations/row-changes.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { ParkedChanges } from './parked-changes.ts';

const cause = new QuorateError('CONSTRAINT_VIOLATION', 'FOREIGN KEY constraint failed');
const table = { name: 't', primaryKey: [] } as unknown as TableShape;

test('a long chain of rows that need each other is not tried again for each of them', () => {
  for (const keys of [Array.from({ length: 1000 }, (_, i) => i), Array.from({ length: 1000 }, (_, i) => 999 - i)]) {
    const parked = new ParkedChanges();
    for (const key of keys) {
      const change = { ...buildUpdate({ flags: 0, key: [key], newKey: [] }, []), kind: rowItems.insert };
      parked.add({ table, change, cause });
    }
    const applied = new Set<unknown>([-1]);
    let attempts = 0;
    parked.retry((_table, { key }) => {
      attempts += 1;
      return applied.has(Number(key[0]) - 1) ? void applied.add(key[0]) : cause;
    });
    assert.ok(parked.isEmpty);
    assert.ok(attempts <= 3000, String(attempts));
  }
});

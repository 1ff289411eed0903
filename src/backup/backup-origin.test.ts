import assert from 'node:assert/strict';
import { test } from 'node:test';
import { originFrom, supersedes } from './backup-origin.ts';
import type { BackupReader } from './backup-reader.ts';

function backup(id: number, txId: number, parent?: BackupReader): BackupReader {
  return {
    databaseId: Uint8Array.of(id),
    content: { logs: [], snapshots: [{ position: { txId, term: id } }] },
    origin: parent && originFrom(parent, [parent]),
  } as unknown as BackupReader;
}

test('a backup supersedes its origin only until that grows', () => {
  const restored = backup(2, 12, backup(1, 10));
  assert.equal(supersedes(restored, backup(1, 10)), true);
  assert.equal(supersedes(restored, backup(1, 11)), false);
});

test('a backup supersedes its ancestors without those in between, but not a sibling', () => {
  const first = backup(1, 10);
  const third = backup(3, 14, backup(2, 12, first));
  assert.equal(supersedes(third, first), true);
  assert.equal(supersedes(third, backup(4, 10, first)), false);
});

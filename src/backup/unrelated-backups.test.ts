import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { BackupReader } from './backup-reader.ts';
import { findUnrelated } from './unrelated-backups.ts';

interface Shape {
  readonly firstTxId?: number;
  readonly lastTxId: number;
  readonly term?: number;
  /** Whether it has the first position of the restored database, with the same hash. */
  readonly sharesHash?: boolean;
}

/** The backups with lower numbers have ended before this one begins. */
function backup(number: number, { firstTxId = 1, lastTxId, term = 1, sharesHash = false }: Shape): BackupReader {
  return {
    databaseId: Uint8Array.of(number),
    latestTerm: term,
    content: { snapshots: [{ position: { txId: firstTxId, term } }] },
    restorable: () => [{ fromMs: number * 1000, toMs: number * 1000 + 500, firstTxId, lastTxId }],
    leadsTo: async (position: { term: number }) => sharesHash && position.term === term,
  } as unknown as BackupReader;
}

/** An old backup, one of two transactions from a start with an empty folder, and one of a database that was restored from either. */
async function warnsOfOld(old: Shape, firstTxId: number): Promise<boolean> {
  const restored = backup(3, { firstTxId, lastTxId: firstTxId, term: 2 });
  const doubt = await findUnrelated(restored, [backup(1, old), backup(2, { lastTxId: 2 }), restored], {
    kind: 'latest',
  });
  return doubt?.unrelated.some(({ databaseId }) => databaseId === '01') ?? false;
}

test('the newer backup is the parent if it ends up to 100 transactions before the first snapshot', async () => {
  assert.equal(await warnsOfOld({ lastTxId: 1000 }, 4), true);
  assert.equal(await warnsOfOld({ lastTxId: 1000 }, 102), true);
  assert.equal(await warnsOfOld({ lastTxId: 1000 }, 103), false);
});

test('an old backup that was continued to its end is the parent', async () => {
  assert.equal(await warnsOfOld({ lastTxId: 20 }, 21), false);
});

test('an old backup that has the hash of the first snapshot is the parent', async () => {
  assert.equal(await warnsOfOld({ lastTxId: 1000, term: 2, sharesHash: true }, 10), false);
});

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seedRange } from '../../test/seeds.ts';
import { createSeededRandom, SimulatedFileSystem } from '../runtime/interface.ts';
import { rewriteAndSyncWal } from './writer/recovery.ts';

const wal = '/data/content.sqlite-wal';

test('what SQLite has committed survives a power loss, although an earlier fsync of the WAL has failed', () => {
  for (const seed of seedRange(30)) {
    const files = new SimulatedFileSystem(createSeededRandom(seed));
    files.makeDirectorySync('/data');
    files.syncDirectorySync('/');
    const file = files.openSync(wal, 'create');
    const pages = Buffer.alloc(3_000_000, `page of seed ${seed} `);
    file.writeSync(pages, 0);
    files.planFaults(({ kind }) => (kind === 'sync' ? 'io-error' : undefined));
    assert.throws(() => file.syncSync(), { code: 'IO_ERROR' });
    files.planFaults(() => undefined);
    rewriteAndSyncWal(files, '/data/content.sqlite');
    files.losePower();
    assert.ok(pages.equals(files.readFileSync(wal)));
  }
});

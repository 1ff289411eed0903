import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { exportDatabase } from '../snapshots/snapshot.ts';
import { abandonedFile, committedRows } from '../testing/abandoned-file.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';
import { moveDatabaseFile } from './file-placement.ts';

const countSql = 'SELECT count(*) AS n FROM t';

function countIn(file: string): unknown {
  using db = new DatabaseSync(file);
  return db.prepare(countSql).get()?.['n'];
}

for (const mode of ['wal', 'delete'] as const) {
  test(`an export is never mixed with what an earlier database has left (journal_mode ${mode})`, async () => {
    using pair = new ReplicatedPair();
    pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, a)', "INSERT INTO t VALUES (1, 'new')");
    const target = abandonedFile(path.join(pair.directory, 'app.db'), mode);
    const moved = path.join(pair.directory, 'moved.db');
    fs.renameSync(target, moved);
    await assert.rejects(exportDatabase(pair.primaryFile, target), { code: 'INVALID_ARGUMENT', message: /app\.db-/ });
    fs.renameSync(moved, target);
    const exported = path.join(pair.directory, 'exported.db');
    await exportDatabase(pair.primaryFile, exported);
    moveDatabaseFile(exported, target);
    assert.equal(countIn(target), 1);
    assert.deepEqual(
      fs.readdirSync(pair.directory).filter((name) => name.startsWith('app.db')),
      ['app.db'],
    );
  });
}

test('a database that another program has open is not replaced', () => {
  using pair = new ReplicatedPair();
  const target = abandonedFile(path.join(pair.directory, 'app.db'), 'wal');
  const other = abandonedFile(path.join(pair.directory, 'other.db'), 'wal');
  using app = new DatabaseSync(target);
  assert.equal(app.prepare(countSql).get()?.['n'], committedRows);
  assert.throws(() => moveDatabaseFile(other, target), { code: 'DATABASE_LOCKED' });
  app.exec('INSERT INTO t (a) VALUES (1)');
  app.close();
  assert.equal(countIn(target), committedRows + 1);
  fs.rmSync(`${other}-wal`);
});

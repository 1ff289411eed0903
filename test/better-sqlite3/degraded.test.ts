/** A primary that has degraded keeps its writer, which a connection with functions must not wait for. */

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import process from 'node:process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import Database from 'quorate/better-sqlite3';
import { serverCommand } from '../server-process.ts';

test('a write that calls a function is refused with its reason, and other writes continue', async (t) => {
  const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-degraded-'));
  const file = path.join(folder, 'app.db');
  const passwordFile = path.join(folder, 'password');
  const port = 20_000 + (process.pid % 10_000);
  writeFileSync(passwordFile, 'correct horse', { mode: 0o600 });
  writeFileSync(`${file}-quorate.json`, JSON.stringify({ port, 'admin-password-file': passwordFile }));
  const [program = '', ...flags] = serverCommand;
  const env = { ...process.env, XDG_CONFIG_HOME: folder };
  const command = (...words: string[]) =>
    promisify(execFile)(program, [...flags, ...words, '--host=127.0.0.1', `--port=${port}`], { env });

  const before = new Database(file).exec('CREATE TABLE item (n)');
  try {
    await command('login', 'admin', `--password-file=${passwordFile}`);
    const sync = ['level=sync', 'members=*', 'when-short=degrade', 'degrade-after=200ms'];
    await command('database', 'update', 'app', ...sync.map((option) => `--replication-sync-${option}`));
  } finally {
    before.close();
  }

  // After a restart, the writer is on the thread of the node.
  const db = new Database(file);
  t.after(() => {
    db.close();
    rmSync(folder, { recursive: true });
  });
  await command('query', 'app', 'INSERT INTO item VALUES (0)');
  db.function('twice', (n: number) => 2 * n);
  assert.throws(() => db.exec('INSERT INTO item VALUES (twice(1))'), /no such function: twice in writes/);
  db.transaction(() => db.exec('INSERT INTO item VALUES (1)'))();
  assert.deepEqual(db.prepare('SELECT n FROM item').pluck().all(), [0, 1]);
});

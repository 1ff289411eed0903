// Run with the hook `quorate/sqlite/register` and a folder as the argument.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readdirSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import process, { getBuiltinModule } from 'node:process';
import sqlite, { DatabaseSync } from 'node:sqlite';
import { Worker } from 'node:worker_threads';

const [folder, library = 'quorate'] = process.argv.slice(2);

assert.equal(createRequire(import.meta.url)('node:sqlite'), sqlite);
assert.equal(getBuiltinModule('node:sqlite'), sqlite);

const db = new DatabaseSync(path.join(folder, 'hooked.db'));
db.exec('CREATE TABLE t (a); INSERT INTO t VALUES (1)');
assert.equal(db.prepare('SELECT a FROM t').get().a, 1);
assert.equal(db.health().isHealthy, true);
db.close();

// In this thread, nothing has imported the module before.
const inThread = "process.exit('health' in process.getBuiltinModule('node:sqlite').DatabaseSync.prototype ? 0 : 1)";
assert.deepEqual(await once(new Worker(new URL(`data:text/javascript,${encodeURIComponent(inThread)}`)), 'exit'), [0]);

// A query with a time limit runs in a reader process.
const { Quorate } = await import(library);
const directory = path.join(folder, 'hooked-node');
const node = await Quorate.open({ directory });
const shop = await node.openOrCreate('shop');
assert.deepEqual(await shop.all('SELECT 1 AS a', [], { timeoutMs: 60_000 }), [{ a: 1 }]);
await node.close();
assert.deepEqual(
  readdirSync(directory, { recursive: true }).filter((name) => name.endsWith('-quorate')),
  [],
);

process.stdout.write('replicated\n');

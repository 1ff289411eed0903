/** SQLite can refuse a COMMIT after the record is in the log. The primary then recovers the transaction from there. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { temporaryNode } from './testing/temporary-node.ts';

test('a transaction is kept although FTS3 fails its COMMIT after a rollback to a savepoint', async () => {
  await using opened = await temporaryNode();
  const db = await opened.node.openOrCreate('shop');
  await db.run('CREATE VIRTUAL TABLE search USING fts3(body)');
  await db.transaction(async (tx) => {
    await tx.run("INSERT INTO search VALUES ('green pot')");
    await tx.run('SAVEPOINT merging');
    await tx.run("INSERT INTO search (search) VALUES ('merge=4,2')");
    await tx.run('ROLLBACK TO merging');
  });
  await db.run("INSERT INTO search VALUES ('green tea')");
  const found = await db.all<{ body: string }>("SELECT body FROM search WHERE search MATCH 'green'");
  assert.deepEqual(
    found.map(({ body }) => body),
    ['green pot', 'green tea'],
  );
});

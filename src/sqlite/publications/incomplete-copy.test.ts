import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { ReplicaConnection } from '../connections/replica-connection.ts';
import { MergeNode } from '../merge/testing/merge-node.ts';

test('a subscriber knows that it lacks rows until it has all that the publication copies at first', () => {
  const directory = mkdtempSync(path.join(tmpdir(), 'quorate-incomplete-'));
  using _ = { [Symbol.dispose]: () => rmSync(directory, { recursive: true }) };
  using source = new MergeNode(path.join(directory, 'source'), 0, () => 1);
  // One with slot 2 takes rows in small transactions.
  using publication = new MergeNode(path.join(directory, 'publication'), 2, () => 1);
  const replica = ReplicaConnection.open(path.join(directory, 'replica'));
  using __ = { [Symbol.dispose]: () => replica.close() };
  source.transact(() => {
    source.connection.beginClient();
    source.connection.run({ sql: 'CREATE TABLE customer (id INTEGER PRIMARY KEY, name)' });
    source.connection.run({
      sql: `WITH RECURSIVE number (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM number LIMIT 100)
        INSERT INTO customer SELECT i, printf('%0100d', i) FROM number`,
    });
    return source.connection.endClient();
  });
  publication.pull(source, { source: 'shop', tables: [{ name: 'customer' }] });

  const seen = publication.records(publication.firstTxId).map(({ operations, schemaHash }) => {
    replica.begin();
    replica.apply(operations, schemaHash);
    replica.commit();
    return replica.isIncomplete;
  });
  assert.ok(seen.length > 2, `the copy has only ${seen.length} transactions`);
  assert.deepEqual([seen.indexOf(false), seen.at(-2), replica.isPartial], [seen.length - 1, true, true]);
});

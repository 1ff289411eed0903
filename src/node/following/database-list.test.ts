import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type DatabaseSummary, databaseList } from './database-list.ts';

const shop: DatabaseSummary = {
  name: 'shop',
  state: 'open',
  databaseId: Buffer.alloc(16, 1),
  replicationPath: ['two/shop'],
};

function list(databases: readonly DatabaseSummary[], knownDigest: Uint8Array = new Uint8Array()) {
  return databaseList('one', databases, knownDigest);
}

test('the databases of a node are listed again only when one was added, removed, replaced or redirected', () => {
  const { databases, digest } = list([shop]);
  assert.deepEqual(databases, [
    { database: 'shop', state: 'open', databaseId: shop.databaseId, path: shop.replicationPath },
  ]);
  assert.deepEqual(list([shop], digest), { nodeId: 'one', databases: [], digest });
  // Databases close and open all the time.
  assert.deepEqual(list([{ ...shop, state: 'idle' }], digest).databases, []);
  const changes: DatabaseSummary[][] = [
    [],
    [shop, { ...shop, name: 'blog' }],
    [{ ...shop, state: 'unloaded' }],
    [{ ...shop, databaseId: Buffer.alloc(16, 2) }],
    [{ ...shop, replicationPath: [] }],
    [{ ...shop, settings: { role: 'primary' } }],
  ];
  for (const changed of changes) {
    const answer = list(changed, digest);
    assert.equal(answer.databases.length, changed.length);
    assert.notDeepEqual(answer.digest, digest);
  }
});

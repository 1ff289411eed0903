import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { catalogVersion, DatabaseListCache, type DatabaseSummary, databaseList } from './database-list.ts';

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
  assert.deepEqual(list([shop], digest), { nodeId: 'one', databases: [], deletedIds: [], digest });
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

test('the list is built only for a follower that lacks it, or after a change of the catalog or of an open database', () => {
  const cache = new DatabaseListCache();
  const isBuilt = (changeCount: number, open: DatabaseSummary, knownDigest: Uint8Array) => {
    const build = mock.fn(() => list([open], knownDigest));
    cache.answer(catalogVersion({ changeCount, active: { list: () => [open] } }), knownDigest, build);
    return build.mock.callCount() > 0;
  };
  const { digest } = list([shop]);
  assert.equal(isBuilt(1, shop, digest), true);
  assert.equal(isBuilt(1, shop, digest), false);
  assert.equal(isBuilt(1, shop, new Uint8Array()), true);
  assert.equal(isBuilt(2, shop, digest), true);
  assert.equal(isBuilt(2, { ...shop, settings: { role: 'primary' } }, digest), true);
});

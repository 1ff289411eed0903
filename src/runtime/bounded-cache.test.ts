import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BoundedCache } from './bounded-cache.ts';

/** A full cache with the keys a, b and c, from the oldest to the newest, and the entries that it evicts. */
function fullCache() {
  const evicted: string[] = [];
  const cache = new BoundedCache<string, number>(3, (value, key) => evicted.push(`${key}=${value}`));
  cache.set('a', 0).set('b', 1).set('c', 2);
  return { cache, evicted };
}

test('a full cache evicts the entry that was added first, even if it was read or replaced since', () => {
  const { cache, evicted } = fullCache();
  assert.equal(cache.get('a'), 0);
  cache.set('a', 10);
  assert.deepEqual(evicted, []);
  cache.set('d', 3);
  assert.deepEqual(evicted, ['a=10']);
  assert.deepEqual([...cache.keys()], ['b', 'c', 'd']);
});

test('an entry that is used is evicted last, and a miss changes nothing', () => {
  const { cache, evicted } = fullCache();
  assert.equal(cache.use('a'), 0);
  assert.equal(cache.use('unknown'), undefined);
  cache.set('d', 3);
  assert.deepEqual(evicted, ['b=1']);
  assert.deepEqual([...cache.keys()], ['c', 'a', 'd']);
});

test('setNewest moves a known key to the end, and evicts only for a new one', () => {
  const { cache, evicted } = fullCache();
  cache.setNewest('a', 10);
  assert.deepEqual(evicted, []);
  cache.setNewest('d', 3);
  assert.deepEqual(evicted, ['b=1']);
  assert.deepEqual([...cache.values()], [2, 10, 3]);
});

test('deleted and cleared entries make room, and are not reported as evicted', () => {
  const { cache, evicted } = fullCache();
  cache.delete('b');
  cache.set('d', 3);
  cache.clear();
  cache.evictOldest();
  assert.deepEqual(evicted, []);
});

test('an owner can evict before the cache is full', () => {
  const { cache, evicted } = fullCache();
  cache.evictOldest();
  cache.evictOldest();
  assert.deepEqual(evicted, ['a=0', 'b=1']);
  assert.deepEqual([...cache.keys()], ['c']);
});

test('the limit holds even if disposing of an evicted value fails', () => {
  const cache = new BoundedCache<string, number>(1, () => {
    throw new Error('cannot close');
  });
  cache.set('a', 0);
  assert.throws(() => cache.set('b', 1), /cannot close/);
  assert.deepEqual([...cache.keys()], ['b']);
});

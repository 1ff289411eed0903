import assert from 'node:assert/strict';
import { test } from 'node:test';
import { databaseNameFilter } from './name-patterns.ts';

const names = ['shop', 'shop-eu', 'myshop', 'orders', 'test_1'];

function matching(include?: string, exclude?: string): string[] {
  return names.filter(databaseNameFilter(include, exclude));
}

test('a pattern is a whole name, a star any text, and what is excluded wins', () => {
  assert.deepEqual(matching(), names);
  assert.deepEqual(matching('shop'), ['shop']);
  assert.deepEqual(matching('shop*'), ['shop', 'shop-eu']);
  assert.deepEqual(matching('*shop*, orders'), ['shop', 'shop-eu', 'myshop', 'orders']);
  assert.deepEqual(matching('*', 'test_*,*-eu'), ['shop', 'myshop', 'orders']);
  assert.deepEqual(matching('shop*', '*'), []);
});

test('what cannot be the name of a database is no pattern', () => {
  for (const pattern of ['', ' ', 'shop,', 'Shop', 'a b', 'a?', '[ab]', 'a/b']) {
    assert.throws(() => databaseNameFilter(pattern, undefined), { code: 'INVALID_ARGUMENT' });
    assert.throws(() => databaseNameFilter(undefined, pattern), { code: 'INVALID_ARGUMENT' });
  }
});

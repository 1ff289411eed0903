import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isSameFolder } from './folder-identity.ts';

const original = { inode: '12', createdNs: '1000' };

test('a copy on a new volume is recognized although it has the inode number of the original', () => {
  assert.equal(isSameFolder(original, { inode: '12', createdNs: '2000' }), false);
});

test('a new inode number means a copy only where programs can set the time of creation', () => {
  const remounted = { inode: '13', createdNs: '1000' };
  assert.equal(isSameFolder(original, remounted, 'linux'), true);
  assert.equal(isSameFolder(original, remounted, 'darwin'), false);
});

test('without a time of creation, the inode number decides', () => {
  assert.equal(isSameFolder(original, { inode: '12' }), true);
  assert.equal(isSameFolder(original, { inode: '13' }), false);
});

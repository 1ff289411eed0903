import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { test } from 'node:test';
import type { CurrentFile } from '../database/interface.ts';
import { checkPieceBytes, choosePieceBytes, comparePieces, hashPieces } from './file-pieces.ts';

const page = 4096;

/** Reads at most so many bytes at once, as a file may. */
function fileOf(content: Buffer, mostBytes = Number.POSITIVE_INFINITY): CurrentFile {
  return {
    sizeBytes: content.length,
    read: async (target, offset) => content.copy(target, 0, offset, offset + Math.min(target.length, mostBytes)),
  };
}

async function compare(own: Buffer, other: Buffer, fromByte = 0) {
  const pieceBytes = choosePieceBytes(other.length);
  const hashes = await hashPieces(fileOf(other, 10_000), pieceBytes);
  return await comparePieces(fileOf(own), { pieceBytes, hashes }, fromByte, async () => {});
}

test('the pieces of a file of any size are accepted', () => {
  for (const terabytes of [0, 0.001, 1, 100]) {
    checkPieceBytes(choosePieceBytes(terabytes * 1e12));
  }
});

test('only pages that differ are sent, also when the file has grown or shrunk or a copy continues', async () => {
  const before = randomBytes(600 * page);
  const now = Buffer.concat([before, randomBytes(2 * page)]);
  const changedOffset = 300 * page + 5;
  now.writeUInt8(now.readUInt8(changedOffset) ^ 1, changedOffset);
  assert.deepEqual(await compare(now, before), [
    { offset: 0, sizeBytes: 300 * page, isEqual: true },
    { offset: 300 * page, sizeBytes: page, isEqual: false },
    { offset: 301 * page, sizeBytes: 299 * page, isEqual: true },
    { offset: 600 * page, sizeBytes: 2 * page, isEqual: false },
  ]);
  assert.deepEqual(await compare(before.subarray(0, 5 * page), before), [
    { offset: 0, sizeBytes: 5 * page, isEqual: true },
  ]);
  assert.deepEqual(await compare(now, before, 300 * page + 100), [
    { offset: 300 * page + 100, sizeBytes: page - 100, isEqual: false },
    { offset: 301 * page, sizeBytes: 299 * page, isEqual: true },
    { offset: 600 * page, sizeBytes: 2 * page, isEqual: false },
  ]);
});

test('the hashes of a large file fit one message, and an upstream refuses pieces that would fill its memory', () => {
  assert.equal(choosePieceBytes(100 * page), page);
  for (const fileBytes of [2 ** 30, 2 ** 37, 2 ** 39]) {
    assert.ok((fileBytes / choosePieceBytes(fileBytes)) * 16 <= 512 * 1024);
    checkPieceBytes(choosePieceBytes(fileBytes));
  }
  for (const pieceBytes of [0, 1024, 5000, 2 ** 25, Number.NaN]) {
    assert.throws(() => checkPieceBytes(pieceBytes), { code: 'PROTOCOL_ERROR' });
  }
});

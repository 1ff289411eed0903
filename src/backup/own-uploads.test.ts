import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { RecordedRun, StoredLog } from './objects.ts';
import { OwnUploads } from './own-uploads.ts';

const kibibyte = 1024;

function upload(seq: number, records: Uint8Array): { log: StoredLog; run: RecordedRun } {
  const position = { txId: seq, term: 1, hash: new Uint8Array() };
  const sizeBytes = records.length;
  const run = { seq, after: position, end: position, followsGap: false, firstMs: 0, lastMs: 0, sizeBytes };
  return { log: { key: `log/${seq}`, sizeBytes, firstSeq: seq, lastSeq: seq, runs: [run] }, run: { ...run, records } };
}

test('an upload is given once, and not for another object with its key', () => {
  const uploads = new OwnUploads();
  const buffer = Buffer.from('records');
  const { log, run } = upload(1, buffer);
  uploads.add(log, run);
  buffer.fill(0);
  assert.equal(uploads.take({ ...log }), undefined);
  assert.equal(Buffer.from(uploads.take(log)?.records ?? []).toString(), 'records');
  assert.equal(uploads.take(log), undefined);
});

test('the newest uploads are kept up to 16 MiB, and those that were taken make room', () => {
  const uploads = new OwnUploads();
  for (let round = 0; round < 2; round += 1) {
    const added = Array.from({ length: 1_000 }, (_, seq) => upload(seq, new Uint8Array(63 * kibibyte)));
    for (const { log, run } of added) {
      uploads.add(log, run);
    }
    const kept = added.filter(({ log }) => uploads.take(log) !== undefined);
    assert.deepEqual([kept.length, kept[0]?.run.seq], [256, 744]);
  }
});

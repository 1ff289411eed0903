import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hashSizeBytes, LogReader, TransactionLog, verifyBatch } from './interface.ts';
import { appendFrame, databaseId, directory, simulatedFiles } from './testing/sample-log.ts';

test('the positions and the id that a log gives out keep no other memory alive', async () => {
  const files = simulatedFiles();
  const options = { segmentSizeBytes: 8192 };
  const log = TransactionLog.create(files, directory, databaseId, options);
  const start = log.tip;
  appendFrame(log, [10, 10]);
  const { tip } = log;
  const earlier = log.positionOf(1);
  log.close();
  using reopened = TransactionLog.open(files, directory, options).log;
  using reader = LogReader.open(files, directory);
  const batch = await reader.read(1, 2, 1000);
  const positions = {
    'the tip after a write': tip,
    'an earlier transaction': earlier,
    'the tip after a restart': reopened.tip,
    'the start of a segment': await reader.positionOf(0),
    'the end of a read': batch.end,
    'the end of a verified batch': verifyBatch(batch.bytes, start).end,
  };
  for (const [name, position] of Object.entries(positions)) {
    assert.equal(position?.hash.buffer.byteLength, hashSizeBytes, name);
  }
  assert.equal(reopened.databaseId.buffer.byteLength, databaseId.length);
});

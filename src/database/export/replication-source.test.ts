import assert from 'node:assert/strict';
import { test } from 'node:test';
import { TransactionLog } from '../../log/interface.ts';
import { databaseId, encodeFrame, directory as logDirectory, simulatedFiles } from '../../log/testing/sample-log.ts';
import { AckRelay } from '../primary/ack-relay.ts';
import { SharedPositions } from '../writer/shared-positions.ts';
import { DatabaseSource } from './replication-source.ts';

const demands: boolean[] = [];

/** A primary's source over a log with three records, in front of a writer that has gone on to the fifth. */
function newSource() {
  const files = simulatedFiles();
  const log = TransactionLog.create(files, logDirectory, databaseId);
  const frame = encodeFrame(log, [10, 10, 10]);
  log.append(frame.bytes, frame.count, frame.end);
  log.sync();
  const positions = new SharedPositions();
  positions.set('tip', 5);
  positions.set('commit', 5);
  const source = new DatabaseSource({
    files,
    logDirectory: () => '/data/log',
    isLeaseExpired: () => false,
    databaseBytes: () => 0,
    bytesAt: () => Promise.resolve(0),
    offerDirect: () => Promise.reject(new Error('replicas cannot connect to this writer')),
    holds: () => ({ update: () => {}, keep: () => {} }),
    positions,
    tailCacheBytes: 100_000,
    settings: () => ({ role: 'primary' }),
    acks: new AckRelay(() => {}),
    onDemand: (wanted) => demands.push(wanted),
  });
  return { source, positions, bytes: Uint8Array.from(frame.bytes) };
}

test('records are sent only when the news of them has arrived, so that they come from memory', async () => {
  const { source, bytes } = newSource();
  source.cacheAppendedRecords(bytes, 3);
  source.notifyPositionsMoved({ tip: 3, commit: 3 });
  assert.equal(source.exportableTxId(), 3);
  assert.deepEqual((await source.read(1, 100_000)).lastTxId, 3);
});

test('without news the shared positions count: after a start, a truncation or a change of role', () => {
  const { source } = newSource();
  assert.equal(source.exportableTxId(), 5);
  source.notifyPositionsMoved({ tip: 3, commit: 3 });
  source.resetAfterTruncation();
  assert.equal(source.exportableTxId(), 5);
  source.notifyPositionsMoved({ tip: 3, commit: 3 });
  source.notifyPositionsMoved();
  assert.equal(source.exportableTxId(), 5);
});

test('records that did not come as news are read from the files', async () => {
  const { source } = newSource();
  source.notifyPositionsMoved({ tip: 3, commit: 3 });
  const run = await source.read(2, 100_000);
  assert.deepEqual([run.firstTxId, run.lastTxId], [2, 3]);
});

test('records are kept in memory only for subscribers that read them at once', () => {
  const { source } = newSource();
  let calls = 0;
  const end = source.subscribe(
    () => {
      calls += 1;
    },
    { readsAtOnce: false },
  );
  source.notifyPositionsMoved({ tip: 3, commit: 3 });
  assert.deepEqual([calls, demands], [1, []]);
  const endReading = source.subscribe(() => {});
  end();
  assert.deepEqual(demands, [true]);
  endReading();
  assert.deepEqual(demands, [true, false]);
});

test('a copy of a publication is known as a part, also while it lacks rows', () => {
  const { source, positions } = newSource();
  assert.equal(source.isPartial(), false);
  const content = { termStarts: () => [], isPartial: true };
  for (const isIncomplete of [true, false]) {
    positions.publishOpened(5, { ...content, isIncomplete });
    assert.equal(source.isPartial(), true);
  }
});

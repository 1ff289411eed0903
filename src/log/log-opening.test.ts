import assert from 'node:assert/strict';
import process from 'node:process';
import { type TestContext, test } from 'node:test';
import { seedRange } from '../../test/seeds.ts';
import { fastPathsVariable } from '../runtime/fast-paths.ts';
import { createNodeRuntime, createSeededRandom, type SimulatedFileSystem } from '../runtime/interface.ts';
import { TransactionLog, verifySegment } from './interface.ts';
import {
  appendFrame,
  contentsOf,
  databaseId,
  directory,
  filesWith,
  hashesOf,
  simulatedFiles,
} from './testing/sample-log.ts';

const options = { segmentSizeBytes: 512 * 1024 };
const recordFile = `${directory}/closed.tmp`;
const { timers } = createNodeRuntime();

/** Each segment but the first has 25 frames. */
function writeLog(files: SimulatedFileSystem, frameCount: number, recordBytes = 20_000): TransactionLog {
  const log = TransactionLog.create(files, directory, databaseId, options);
  for (let frame = 0; frame < frameCount; frame += 1) {
    appendFrame(log, [recordBytes]);
  }
  return log;
}

function bytesReadByOpening(t: TestContext, files: SimulatedFileSystem): number {
  const open = files.openSync.bind(files);
  let bytes = 0;
  t.mock.method(files, 'openSync', (...parameters: Parameters<typeof open>) => {
    const handle = open(...parameters);
    const read = handle.readSync.bind(handle);
    handle.readSync = (target, position) => {
      bytes += target.length;
      return read(target, position);
    };
    return handle;
  });
  using log = TransactionLog.open(files, directory, options).log;
  assert.equal([...log.records(log.tip.txId)].length, 1);
  return bytes;
}

test('opening reads only the end of a log after a clean close, and only its last segment after a kill', (t) => {
  const files = simulatedFiles();
  writeLog(files, 105).closeCleanly();
  assert.ok(bytesReadByOpening(t, files) < options.segmentSizeBytes / 4);
  assert.ok(!files.existsSync(recordFile));
  assert.ok(bytesReadByOpening(t, files) < 2 * options.segmentSizeBytes);
});

test('an outdated or damaged record of the end is ignored', () => {
  const changes: Record<string, (log: TransactionLog, record: Uint8Array) => void> = {
    appended: (log) => appendFrame(log, [5]),
    'next segment': (log) => appendFrame(log, [options.segmentSizeBytes]),
    sealed: (log) => log.sealSegment(),
    truncated: (log) => log.truncateAfter(19),
    replaced: (log) => {
      log.truncateAfter(19);
      appendFrame(log, [19_999]);
    },
    damaged: (_log, record) => record.fill(0, 20),
  };
  for (const [name, change] of Object.entries(changes)) {
    const files = simulatedFiles();
    writeLog(files, 20).closeCleanly();
    const record = files.readFileSync(recordFile);
    const { log } = TransactionLog.open(files, directory, options);
    change(log, record);
    files.replaceFileSync(recordFile, record);
    const again = TransactionLog.open(files, directory, options);
    assert.equal(again.scope.wasClosedCleanly, false, name);
    assert.deepEqual(hashesOf(again.log), hashesOf(log), name);
  }
});

/** The records of a log, and the distance of each from its end. */
function describeLog(log: TransactionLog): unknown {
  return hashesOf(log).map((hash, index) => [hash, log.recordBytes - log.recordBytesAt(log.firstTxId + index - 1)]);
}

test('a log is the same after random closes and power failures, with and without the recorded end', (t) => {
  const setting = process.env[fastPathsVariable] ?? '';
  t.after(() => {
    process.env[fastPathsVariable] = setting;
  });
  for (const seed of seedRange(2)) {
    const random = createSeededRandom(seed);
    const files = simulatedFiles(seed);
    let log = writeLog(files, 0);
    for (let round = 0; round < 16; round += 1) {
      appendFrame(log, [Math.floor(random.next() * 150_000), round]);
      if (random.next() < 0.2) {
        log.truncateAfter(log.tip.txId - 1);
      }
      if (random.next() < 0.1) {
        log.sealSegment();
        log.removeSegmentsBefore(log.tip.txId + 1);
      }
      const expected = describeLog(log);
      log.closeCleanly();
      for (const disabled of ['recorded-tail', '']) {
        process.env[fastPathsVariable] = disabled;
        const copy = TransactionLog.open(filesWith(contentsOf(files)), directory, options);
        assert.equal(copy.scope.wasClosedCleanly, disabled === '');
        assert.deepEqual(describeLog(copy.log), expected);
      }
      if (random.next() < 0.3) {
        files.losePower();
      }
      log = TransactionLog.open(files, directory, options).log;
      assert.deepEqual(describeLog(log), expected);
    }
  }
});

test('verification and readers find an old segment that is damaged, missing or from another history', async () => {
  const original = simulatedFiles();
  writeLog(original, 35).closeCleanly();
  const other = simulatedFiles();
  writeLog(other, 35, 20_001);
  const name = original.listSync(directory)[1] as string;
  const bytes = original.readFileSync(`${directory}/${name}`);
  const verify = async (files: SimulatedFileSystem) => {
    for (let txId = 0; txId < 35;) {
      txId = await verifySegment({ files, timers }, directory, { fromTxId: txId + 1, throughTxId: 35 });
    }
  };
  await verify(original);
  const firstTxIdOffset = 4096 + 16;
  const withSkippedFrame = Buffer.from(bytes).fill(0, firstTxIdOffset, firstTxIdOffset + 1);
  const withWrongByte = Buffer.from(bytes).fill(255, 100_000, 100_001);
  for (const replacement of [withWrongByte, withSkippedFrame, contentsOf(other).get(name), undefined]) {
    const files = filesWith(contentsOf(original));
    files.removeSync(`${directory}/${name}`);
    if (replacement !== undefined) {
      files.replaceFileSync(`${directory}/${name}`, replacement);
    }
    const { log, scope } = TransactionLog.open(files, directory, options);
    assert.equal(scope.lastUnverifiedTxId, 31);
    await assert.rejects(verify(files), { code: 'LOG_CORRUPT' });
    assert.throws(() => hashesOf(log), { code: 'LOG_CORRUPT' });
  }
});

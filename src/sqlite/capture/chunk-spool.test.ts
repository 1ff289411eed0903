import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RandomSource } from '../../../test/random-source.ts';
import { firstSeed } from '../../../test/seeds.ts';
import { chunkOf, lastWholeTxId, wholeTransactions } from '../encoding/chunks.ts';
import { markerOperations, operationKinds, rowItems } from '../encoding/operation-format.ts';
import { ReplicatedPair, recordsOf } from '../testing/replicated-pair.ts';
import { CaptureBuffer, type CaptureMark } from './capture-buffer.ts';

const maxTransactionBytes = 2 ** 36;
const inChunks = { chunkThresholdBytes: 2_000, maxTransactionBytes };

const numbers = (count: number) => `WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n LIMIT ${count})`;
const fill = (count: number) => `${numbers(count)} INSERT INTO item (name) SELECT 'item ' || i FROM n`;
const createItems = 'CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT)';

test('a transaction within the threshold has the same bytes as without chunks, whatever was rolled back', () => {
  const tables = ['a', 'b', 'c'].map((name, number) => {
    const columns = { keyColumns: { length: 1 }, valueColumns: { length: 1 } };
    return { number, name, keyedByPrimaryKey: false, kind: 'ordinary' as const, ...columns };
  });
  for (let seed = firstSeed; seed < firstSeed + 300; seed += 1) {
    const random = new RandomSource(seed);
    const chunks = { thresholdBytes: random.pick([4, 200, 4_000]), maxTransactionBytes, replicas: () => [] };
    const buffers = [new CaptureBuffer(1e6), new CaptureBuffer(1e6, { chunks })];
    let marks: CaptureMark[] | undefined;
    for (let step = random.int(0, 120); step > 0; step -= 1) {
      const choice = random.int(0, 19);
      if (choice === 0) {
        marks = undefined;
        buffers.map((buffer) => buffer.append(operationKinds.schema, Buffer.from('DROP TABLE d')));
      } else if (choice === 1) {
        marks = buffers.map((buffer) => buffer.mark());
      } else if (choice === 2) {
        marks?.map((mark, i) => buffers[i]?.rewind(mark));
      } else {
        const table = random.pick(tables);
        const row = { key: [BigInt(step)], values: ['x'.repeat(random.int(0, 60))] };
        buffers.map((buffer) => buffer.addRow(table, rowItems.insert, row));
      }
    }
    const [whole, joined] = buffers.map((buffer) => Buffer.from(buffer.finishOperations()).toString('hex'));
    assert.equal(joined, whole, `seed ${seed}`);
  }
});

test('a rebuild in chunks gives the replica the same rows and the same history of the schema', () => {
  using pair = new ReplicatedPair(inChunks);
  pair.run(createItems, fill(2_000));
  const { captured } = pair.capture(
    'CREATE TABLE new_item (id INTEGER PRIMARY KEY, name TEXT NOT NULL)',
    'INSERT INTO new_item SELECT * FROM item',
    'DROP TABLE item',
    'ALTER TABLE new_item RENAME TO item',
  );
  const records = recordsOf(captured);
  assert.ok(records.length > 20 && records.every(({ operations }) => operations.length < 1_000));
  pair.apply(...records);
  pair.assertEqual();
  const history = 'SELECT number, hex(hash), hex(next_hash), tables FROM _quorate_schema';
  const onReplica = pair.inspectReplica(history);
  pair.swapRoles();
  assert.deepEqual(pair.inspectReplica(history), onReplica);
  assert.match(JSON.stringify(onReplica.at(-1)?.['tables']), /item.*true/);
});

test('a replica commits no part of a transaction, and refuses chunks with a gap', () => {
  using pair = new ReplicatedPair(inChunks);
  pair.run(createItems);
  const records = recordsOf(pair.capture(fill(500)).captured);
  assert.throws(() => pair.apply(...records.slice(0, -1)), /all chunks of a transaction commit together/);
  assert.throws(() => pair.apply(...records.slice(1)), { code: 'PROTOCOL_ERROR' });
  assert.throws(() => pair.apply(...records.toSpliced(2, 1)), { code: 'PROTOCOL_ERROR' });
  assert.deepEqual(pair.queryReplica('SELECT id FROM item'), []);
  pair.apply(...records);
  pair.assertEqual();
});

test('an idempotency key names the last chunk', () => {
  using pair = new ReplicatedPair(inChunks);
  pair.run(createItems);
  pair.primary.begin();
  pair.primary.beginClient();
  pair.primary.run({ sql: fill(500) });
  const { length } = recordsOf(pair.primary.endClient({ key: 'once', txId: 10, term: 1, timeMs: 5 }));
  assert.equal(pair.primary.findByIdempotencyKey('once', 5)?.txId, 10 + length - 1);
  pair.primary.rollback();
});

test('chunks are refused while a replica cannot apply them, and the error names it', () => {
  const replicas = [{ replicaName: 'old', latestOperation: operationKinds.merge as number }];
  using pair = new ReplicatedPair({ ...inChunks, readers: () => replicas });
  pair.run(createItems, fill(100));
  assert.equal(pair.captured.at(-1)?.earlier, undefined);
  assert.throws(() => pair.run(fill(500)), { code: 'TRANSACTION_TOO_LARGE', message: /earlier version.*: old$/ });
  replicas.pop();
  pair.run(fill(500));
  pair.assertEqual();
});

test('a limit that earlier versions accept still means one record', () => {
  using pair = new ReplicatedPair({ ...inChunks, maxTransactionBytes: 100_000 });
  pair.run(createItems, fill(500));
  assert.equal(pair.captured.at(-1)?.earlier, undefined);
  assert.throws(() => pair.run(fill(50_000)), { code: 'TRANSACTION_TOO_LARGE' });
});

test('readers of a log skip abandoned chunks, and stop before an incomplete transaction', () => {
  using pair = new ReplicatedPair(inChunks);
  pair.run(createItems);
  const chunks = recordsOf(pair.capture(fill(200)).captured).map(({ operations }) => operations);
  const marker = markerOperations(new Uint8Array(16));
  const log = [marker, ...chunks.slice(0, 2), marker, ...chunks, ...chunks.slice(0, 3)].map((operations, i) => ({
    txId: i + 1,
    operations,
  }));
  const read = (from: number, through: number) =>
    Array.from(
      wholeTransactions((txId) => log.slice(txId - 1), from, through),
      ({ operations }) => (operations.length === 0 ? 'abandoned' : (chunkOf(operations)?.index ?? 'other')),
    );
  assert.deepEqual(read(1, 3), ['other']);
  assert.deepEqual(read(3, 5), ['abandoned', 'other']);
  assert.deepEqual(read(1, log.length), ['other', 'abandoned', 'abandoned', 'other', ...chunks.keys()]);
  assert.deepEqual(
    [log[0], log[2], log.at(-4), log.at(-1)].map((record) => record && lastWholeTxId(record)),
    [1, 1, log.length - 3, log.length - 3],
  );
});

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../test/fast-check.ts';
import { isQuorateError } from '../errors/interface.ts';
import { binarySize, decodeRead, decodeRows, encodeRead, encodeRows, requestOf } from './binary-read.ts';
import type { SqlValue } from './sql-values.ts';

const id = fc.nat(0xffff_ffff);
const position = fc.record({ txId: fc.maxSafeNat(), term: fc.maxSafeNat() }, { noNullPrototype: true });
const integer = fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n);
const value: fc.Arbitrary<SqlValue> = fc.oneof(
  fc.constant(null),
  integer,
  fc.double(),
  fc.string({ unit: 'grapheme' }),
  fc.uint8Array(),
);
const columns = fc.array(fc.string(), { minLength: 1, maxLength: 5 });

test('a read arrives as it was sent, with safe integers as bigints', async () => {
  const read = fc.record({ requestId: id, streamId: id, sqlId: id, waitMs: id, position, values: fc.array(value) });
  await fc.assert(
    fc.property(read, (sent) => {
      const isInteger = (one: SqlValue) => Number.isSafeInteger(one) && !Object.is(one, -0);
      const values = sent.values.map((one) => (isInteger(one) ? BigInt(one as number) : one));
      const message = encodeRead(sent);
      assert.equal(requestOf(message), sent.requestId);
      assert.deepEqual({ ...decodeRead(message) }, { ...sent, values });
    }),
  );
});

test('an answer arrives as it was sent, and numbers beyond 2^53 only as bigints', async () => {
  const sent = columns.chain((names) =>
    fc.record({
      requestId: id,
      position,
      width: fc.constant(names.length),
      columns: fc.option(fc.constant(names)),
      rows: fc.array(fc.array(value, { minLength: names.length, maxLength: names.length })),
    }),
  );
  await fc.assert(
    fc.property(sent, ({ columns: names, ...answer }) => {
      const rowBytes = answer.rows.reduce((sum, row) => sum + binarySize(row), 0);
      const message = encodeRows({ ...answer, columns: names ?? undefined }, rowBytes);
      const { rows, ...head } = decodeRows(message);
      assert.deepEqual({ ...head, rows: rows(true) }, { ...answer, columns: names ?? undefined });
      const isLarge = (one: SqlValue) => typeof one === 'bigint' && !Number.isSafeInteger(Number(one));
      const numbers = () => decodeRows(message).rows(false);
      if (answer.rows.some((row) => row.some(isLarge))) {
        assert.throws(numbers, { code: 'INTEGER_OUT_OF_RANGE' });
      } else {
        const expected = answer.rows.map((row) => row.map((one) => (typeof one === 'bigint' ? Number(one) : one)));
        assert.deepEqual(numbers(), expected);
      }
    }),
  );
});

/** A message with some bytes replaced, or cut off. */
const damaged = fc
  .record({
    values: fc.array(value, { maxLength: 5 }),
    changes: fc.array(fc.tuple(fc.nat(100), fc.nat(255)), { maxLength: 5 }),
    length: fc.nat(200),
    isRead: fc.boolean(),
  })
  .map(({ values, changes, length, isRead }) => {
    const head = { requestId: 1, position: { txId: 5, term: 1 } };
    const message = isRead
      ? encodeRead({ ...head, streamId: 1, sqlId: 1, waitMs: 0, values })
      : encodeRows({ ...head, width: values.length, columns: undefined, rows: [values] }, binarySize(values));
    for (const [at, byte] of changes) {
      message[at % message.length] = byte;
    }
    return message.subarray(0, length);
  });

test('what is no message is refused, whatever lengths and numbers it claims', async () => {
  const bytes = fc.oneof(
    damaged,
    fc.uint8Array({ maxLength: 100 }).map((content) => Buffer.from(content)),
  );
  const decodes = [decodeRead, (message: Buffer) => decodeRows(message).rows(true)];
  await fc.assert(
    fc.property(bytes, (message) => {
      for (const decode of decodes) {
        try {
          decode(message);
        } catch (error) {
          assert.ok(isQuorateError(error) && error.code === 'PROTOCOL_ERROR', String(error));
        }
      }
    }),
    { numRuns: 2_000 },
  );
  const truncated = encodeRead({
    requestId: 1,
    streamId: 1,
    sqlId: 1,
    waitMs: 0,
    position: { txId: 0, term: 0 },
    values: ['text', 1],
  }).subarray(0, -1);
  assert.throws(() => decodeRead(truncated), { code: 'PROTOCOL_ERROR', message: /too short/ });
});

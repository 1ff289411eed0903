import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/fast-check.ts';
import { ExecuteRequest, QueryService } from '../../proto/interface.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { serviceDefinitions } from '../grpc/services.ts';
import { DecodedRequests } from './decoded-requests.ts';
import { scanJson } from './json-scan.ts';
import { scanProtobuf } from './protobuf-scan.ts';
import { maxDepth } from './request-limits.ts';

const mebibyte = 1024 * 1024;
const generous = { maxValues: 1_000_000, maxFields: 1_000_000 };
const tooLarge = { code: 'MESSAGE_TOO_LARGE' };

function countValues(value: unknown): number {
  const inner = typeof value === 'object' && value !== null ? Object.values(value) : [];
  return inner.reduce((sum: number, each) => sum + countValues(each), 1);
}

test('the scan counts the values that JSON.parse builds, whatever their strings contain', async () => {
  const text = fc.string({ unit: fc.constantFrom(...'"\\[]{},:a1 ā'), maxLength: 200, size: 'max' });
  const { value } = fc.letrec((tie) => ({
    value: fc.oneof(
      { maxDepth: 4 },
      text,
      fc.jsonValue({ maxDepth: 1 }),
      fc.array(tie('value')),
      fc.dictionary(text, tie('value')),
    ),
  }));
  const property = fc.property(value, fc.constantFrom(0, 2), (given, indent) => {
    const json = JSON.stringify([given, given], null, indent);
    const maxValues = countValues(JSON.parse(json));
    scanJson(Buffer.from(json), { ...generous, maxValues });
    assert.throws(() => scanJson(Buffer.from(json), { ...generous, maxValues: maxValues - 1 }), tooLarge);
  });
  await fc.assert(property, { numRuns: 300 });
});

test('JSON may be nested up to the limit', () => {
  const nested = (depth: number) => `${'{"a":'.repeat(depth)}1${'}'.repeat(depth)}`;
  scanJson(Buffer.from(nested(maxDepth)), generous);
  assert.throws(() => scanJson(Buffer.from(nested(maxDepth + 1)), generous), tooLarge);
});

test('objects with the same names count their fields once, unless the names may be numbers', () => {
  const scan = (json: string, maxFields: number) => () => scanJson(Buffer.from(json), { ...generous, maxFields });
  const cases = [
    ['[{"a":1,"b":1},{"a":2,"b":{}},{"a":3,"b":3}]', 2],
    ['[{"a":1,"b":1},{"b":1,"a":1}]', 4],
    ['[{"a":1,"b":1},{"a":1},{"ab":1}]', 4],
    ['[{"1":1},{"1":1},{"\\u0031":1},{"\\u0031":1}]', 4],
  ] as const;
  for (const [json, fields] of cases) {
    scan(json, fields)();
    assert.throws(scan(json, fields - 1), tooLarge, json);
  }
});

test('the scan knows the request of every method', () => {
  for (const { path } of Object.values(serviceDefinitions).flatMap((service) => Object.values(service))) {
    scanProtobuf(path, new Uint8Array(), generous);
  }
});

test('parameters count as values, but not as fields', () => {
  const value = { kind: { $case: 'integer', value: -(2n ** 63n) } } as const;
  const statement = { sql: 'x', positional: [value, value], named: [{ name: 'a', value }], exactNumbers: false };
  const bytes = ExecuteRequest.encode({ ...ExecuteRequest.fromJSON({}), statements: [statement] }).finish();
  const scan = (maxValues: number, maxFields: number) => () =>
    scanProtobuf(QueryService.execute.path, bytes, { maxValues, maxFields });
  scan(10, 2)();
  assert.throws(scan(9, 2), tooLarge);
  assert.throws(scan(10, 1), tooLarge);
});

test('protobuf that the decoder would read in another way than the scan is refused', () => {
  const messages = {
    'a field that ends after its message': '12020a021200',
    'the tag 0, at which the decoder leaves a message': '1203001200',
    'the end of a group, at which it does too': '12030c1200',
    'a length beyond 32 bits': '0a80808080101200',
    'a number that does not end': '18ffffffffffffffffffff1200',
  };
  for (const [name, hex] of Object.entries(messages)) {
    const scan = () => scanProtobuf(QueryService.execute.path, Buffer.from(hex, 'hex'), generous);
    assert.throws(scan, { code: 'PROTOCOL_ERROR' }, name);
  }
});

test('a user who fills the heap leaves room for the small requests of others', () => {
  const decoded = new DecodedRequests(createNodeRuntime(), 3 * 80 * mebibyte);
  assert.throws(() => decoded.hold('eve', 81 * mebibyte), tooLarge);
  const large = decoded.hold('eve', 80 * mebibyte);
  const fill = () => Array.from({ length: 11 }, () => decoded.hold('eve', mebibyte));
  assert.throws(fill, { code: 'OVERLOADED' });
  decoded.hold('ada', mebibyte);
  const release = large.extend();
  large.release();
  large.release();
  assert.throws(() => decoded.hold('ada', 2 * mebibyte), { code: 'OVERLOADED' });
  release();
  decoded.hold('ada', 60 * mebibyte);
});

test('users take turns to decode large requests, with pauses for all others in between', async () => {
  const events: string[] = [];
  let nowMs = 0;
  const sleep = async (delayMs: number) => {
    events.push(`rest ${delayMs}`);
    nowMs += delayMs;
  };
  const runtime = createNodeRuntime();
  const clock = { ...runtime.clock, monotonicMs: () => nowMs };
  const decoded = new DecodedRequests({ clock, timers: { ...runtime.timers, sleep } });
  const turns = ['eve', 'eve', 'eve', 'ada'].map((user) =>
    decoded.inTurn(user, () => {
      events.push(user);
      nowMs += 100;
      assert.equal(user, 'ada');
    }),
  );
  await Promise.allSettled(turns);
  assert.deepEqual(events, ['eve', 'rest 200', 'ada', 'rest 200', 'eve', 'rest 200', 'eve']);
});

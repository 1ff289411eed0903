import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { isTransient } from '../../scripts/testing/failure-kinds.ts';
import { type ErrorCode, QuorateError } from '../../src/errors/interface.ts';
import { assertInTime, FailureContext, TransientError } from '../failures.ts';
import { eventually, until, untilState, within } from '../until.ts';

const coded = (code: ErrorCode, cause?: unknown) => new QuorateError(code, 'no', { cause });
const foreign = (code: string, message = 'no') => Object.assign(new Error(message), { code });
const refusal = (code: ErrorCode) => Promise.reject(coded(code));
const wrongResult = new assert.AssertionError({ actual: 1, expected: 2, operator: 'strictEqual' });

/** Each case throws or returns an error. */
type Cases = Readonly<Record<string, () => unknown>>;

async function transientAmong(cases: Cases): Promise<string[]> {
  const found: string[] = [];
  for (const [name, fail] of Object.entries(cases)) {
    const error = await Promise.try(fail).catch((thrown: unknown) => thrown);
    assert.notEqual(error, undefined, name);
    if (isTransient(error)) {
      found.push(name);
    }
  }
  return found;
}

test('time-outs and unavailability may be repeated', async () => {
  const cases: Cases = {
    'a write in doubt': () => coded('COMMIT_IN_DOUBT', coded('LEASE_LOST')),
    'the same with a seed': () => new FailureContext('seed 1', coded('COMMIT_IN_DOUBT')),
    'the same in a command': () => assert.equal(7, 0, 'error: the lease has ended (COMMIT_IN_DOUBT)\nhint: Check it.'),
    'the same among the failures of writers': () => assert.deepEqual([[], [['COMMIT_IN_DOUBT', 1]]], [[], []]),
    'a busy program': () => assert.equal(1, 0, "SqliteError: database is locked {\n  code: 'SQLITE_BUSY'\n}"),
    'a busy client': () => foreign('SQLITE_BUSY'),
    'a busy file': () => foreign('ERR_SQLITE_ERROR', 'database is locked'),
    'a port that is taken': () => foreign('EADDRINUSE'),
    'a lost connection': () => new TypeError('fetch failed', { cause: foreign('ECONNRESET') }),
    'a refusal for another reason': () => assert.rejects(refusal('UNAVAILABLE'), { code: 'SQL_ERROR' }),
    'a state that does not come': () => untilState('a leader', () => false, 0),
    'a slow program': () => promisify(execFile)('sleep', ['60'], { timeout: 1 }),
    'slow work': () => within(0, new Promise(() => {})),
    'a long pause': () => assertInTime(false, 'too long'),
  };
  assert.deepEqual(await transientAmong(cases), Object.keys(cases));
});

test('wrong results, what may hide one, and unknown errors are final', async () => {
  const cases: Cases = {
    'an assertion': () => wrongResult,
    'an assertion that quotes a code': () => assert.deepEqual([1], [], 'error: no (UNAVAILABLE)'),
    'a count that should be 0': () => assert.equal(3, 0, 'writes are lost; failures: UNAVAILABLE'),
    'a command that finds a difference': () => assert.equal(14, 0, 'error: they differ (DIVERGED)'),
    'a writer with another failure, too': () => assert.deepEqual(['UNAVAILABLE', 'CONSTRAINT_VIOLATION'], []),
    'lost rows beside failures': () => assert.deepEqual([[7], [['UNAVAILABLE', 1]]], [[], []]),
    'a program whose assertion has failed': () =>
      new Error("Command failed: x\ncode: 'UNAVAILABLE'\ncode: 'ERR_ASSERTION'"),
    'a page that does not show a row': () =>
      Object.assign(new Error('locator.waitFor: Timeout'), { name: 'TimeoutError' }),
    'an unknown error': () => new Error('timeout'),
    'no error at all': () => 'UNAVAILABLE',
    'a row that does not come': () => until('the row', () => false, 0),
    'digests that stay different': () =>
      eventually(
        async () => [1n, 2n],
        ([a, b]) => a === b,
        (what, condition) => until(what, condition, 0),
      ),
    'a position that is not reached': () => coded('WAIT_TIMEOUT'),
    'a wrong result with a seed': () => new FailureContext('seed 1', wrongResult),
    'a wrong result in a transient error': () => coded('UNAVAILABLE', new Error('x', { cause: wrongResult })),
    'damage in a transient error': () => coded('UNAVAILABLE', coded('DATABASE_CORRUPT')),
    'a time-out beside a diverged replica': () => new TransientError("found was { state: 'diverged' }"),
    'a time-out while a failed property is shrunk': () => new Error('Property failed', { cause: coded('UNAVAILABLE') }),
    'a write in doubt that is denied': () => assert.rejects(refusal('STEPPED_DOWN'), { code: 'COMMIT_IN_DOUBT' }),
    'a write that is not refused': () => assert.rejects(Promise.resolve(), { code: 'UNAVAILABLE' }),
  };
  assert.deepEqual(await transientAmong(cases), []);
});

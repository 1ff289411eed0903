import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { TransactOptions, Writer } from '../../database/interface.ts';
import { type ErrorCode, QuorateError } from '../../errors/interface.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import type { Statement } from '../../sqlite/interface.ts';
import { SurvivingWriter } from './surviving-writer.ts';

const runtime = createNodeRuntime();
const position = { txId: 7, term: 2 };
const deletion = [{ sql: 'DELETE FROM orders' }];

const resultWith = (columns: string[]) => ({ columns, columnTypes: [], rows: [], changes: 3, lastInsertRowid: 0n });

/** Sends everything to one writer, which counts as ended after the errors of a lost connection. */
function survivingOn(writer: Partial<Writer>): SurvivingWriter {
  const hasEnded = (error: unknown) => /^(UNAVAILABLE|COMMIT_IN_DOUBT)$/.test((error as QuorateError).code);
  return new SurvivingWriter(() => async () => ({ writer: writer as Writer, hasEnded }), runtime);
}

test('a write stays in doubt if any of its attempts was, whatever became of the others', async () => {
  const outcomes: ErrorCode[] = ['UNAVAILABLE', 'COMMIT_IN_DOUBT', 'UNAVAILABLE'];
  const writer = new SurvivingWriter(
    () => async () => {
      const code = outcomes.shift() as ErrorCode;
      const transact = () => Promise.reject(new QuorateError(code, 'the primary is gone'));
      return { writer: { transact } as unknown as Writer, hasEnded: () => outcomes.length > 0 };
    },
    runtime,
  );
  await assert.rejects(writer.transact(deletion), { code: 'COMMIT_IN_DOUBT' });
  assert.equal(outcomes.length, 0);
});

test('a refusal after a lost answer is reported only when the lost attempt can no longer commit', async () => {
  for (const hasCommitted of [false, true]) {
    const errors: ErrorCode[] = ['COMMIT_IN_DOUBT', 'CONSTRAINT_VIOLATION'];
    const keys = new Set<string | undefined>();
    const transact = async ([statement]: readonly Statement[], { key }: TransactOptions = {}) => {
      keys.add(key);
      const code = errors.shift();
      if (code !== undefined) {
        throw new QuorateError(code, 'this attempt has failed');
      }
      // A used key returns the logged result of the write, whatever the statement is.
      const columns = hasCommitted ? [] : [/"(.*)"/.exec(statement?.sql ?? '')?.[1] ?? ''];
      return { results: [resultWith(columns)], position, acks: 0 };
    };
    const write = survivingOn({ transact }).transact(deletion);
    if (hasCommitted) {
      assert.equal((await write).results[0]?.changes, 3);
    } else {
      await assert.rejects(write, { code: 'CONSTRAINT_VIOLATION' });
    }
    assert.equal(keys.size, 1);
  }
});

test('a write that finds no primary within its lock timeout is withdrawn', async () => {
  const limits: (number | undefined)[] = [];
  const transact = async (_: unknown, { lockTimeoutMs }: TransactOptions = {}) => {
    limits.push(lockTimeoutMs);
    throw new QuorateError('UNAVAILABLE', 'the primary is gone');
  };
  await assert.rejects(survivingOn({ transact }).transact(deletion, { lockTimeoutMs: 20 }), {
    code: 'DATABASE_LOCKED',
  });
  assert.ok(limits.every((limitMs, i) => limitMs !== undefined && limitMs <= (limits[i - 1] ?? 20)));

  const never = new SurvivingWriter(() => () => new Promise(() => {}), runtime);
  const keepsAlive = setInterval(() => {}, 1_000);
  await assert
    .rejects(never.begin({ lockTimeoutMs: 20 }), { code: 'DATABASE_LOCKED' })
    .finally(() => clearInterval(keepsAlive));
});

test('a transaction continues on the next primary although its statements take another time there', async () => {
  let runs = 0;
  const run = async () => {
    runs += 1;
    if (runs === 2) {
      throw new QuorateError('UNAVAILABLE', 'the primary is gone');
    }
    return { ...resultWith([]), elapsedMs: runs };
  };
  const begin = async () => ({ position, run, rollback: async () => {} });
  const transaction = await survivingOn({ begin } as unknown as Writer).begin();
  await transaction.run({ sql: 'DELETE FROM orders' });
  assert.equal((await transaction.run({ sql: 'DELETE FROM customers' })).changes, 3);
  assert.equal(runs, 4);
});

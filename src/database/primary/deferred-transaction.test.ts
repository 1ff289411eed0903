import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createNodeRuntime } from '../../runtime/interface.ts';
import type { StatementResult } from '../../sqlite/interface.ts';
import { IdleLimitedSnapshot } from '../readers/snapshot-readers.ts';
import { ManualTimers } from '../testing/manual-timers.ts';
import { DeferredTransaction } from './deferred-transaction.ts';

const idleTimeoutMs = 11;
const totalTimeoutMs = 22;
const read = { sql: 'SELECT value FROM t' };
const write = { sql: 'UPDATE t SET value = 0' };

function result(value: string | number): StatementResult {
  return { columns: ['value'], columnTypes: [null], rows: [[value]], changes: 0, lastInsertRowid: 0n };
}

/** A transaction on a database with one value, which others change through `commit`. */
function setUp() {
  const timers = new ManualTimers();
  const position = { txId: 1, term: 1 };
  let value = 'first';
  let pinned = 0;
  const transaction = new DeferredTransaction({
    pin: async () => {
      const seen = value;
      pinned += 1;
      const snapshot = {
        position: { ...position },
        query: async ({ sql }: { readonly sql: string }) => result(sql === read.sql ? seen : Math.random()),
        describe: async () => result(seen),
        release: () => {
          pinned -= 1;
        },
      };
      return new IdleLimitedSnapshot(snapshot, idleTimeoutMs, timers);
    },
    begin: async () => ({
      position: { ...position },
      run: async ({ sql }) => result(sql === read.sql ? value : Math.random()),
      describe: async () => result(value),
      commit: async () => position,
      rollback: async () => {},
    }),
    runtime: { clock: createNodeRuntime().clock, timers },
    totalTimeoutMs,
    pragmas: undefined,
  });
  const commit = (next: string) => {
    position.txId += 1;
    value = next;
  };
  return { transaction, timers, commit, pinned: () => pinned };
}

test('an idle transaction holds no snapshot, and reads on while what it has read is unchanged', async () => {
  const { transaction, timers, commit, pinned } = setUp();
  await transaction.run(read);
  assert.equal(timers.fire(idleTimeoutMs), 1);
  assert.equal(pinned(), 0);
  commit('first');
  assert.deepEqual((await transaction.run(read)).rows, [['first']]);
  assert.equal(pinned(), 1);
  timers.fire(idleTimeoutMs);
  commit('second');
  await assert.rejects(transaction.run(read), { code: 'TRANSACTION_TIMEOUT', message: /idle time limit/ });
  await transaction.rollback();
  assert.equal(pinned(), 0);
});

test('the total time limit of a transaction counts from its beginning, also when it has read nothing', async () => {
  const { transaction, timers } = setUp();
  await transaction.run({ sql: 'SAVEPOINT a' });
  assert.equal(timers.fire(totalTimeoutMs), 1);
  for (const statement of [{ sql: 'SAVEPOINT b' }, read, write]) {
    await assert.rejects(transaction.run(statement), { code: 'TRANSACTION_TIMEOUT', message: /total time limit/ });
  }
  await assert.rejects(transaction.commit(), { code: 'TRANSACTION_TIMEOUT' });
});

test('what depends on no content never keeps a transaction from writing', async () => {
  const { transaction, commit } = setUp();
  const connection = ['synchronous', 'journal_size_limit', 'wal_autocheckpoint', 'data_version', 'page_count'];
  const functions = ['changes()', 'last_insert_rowid()', 'random()', "datetime('now')"];
  for (const sql of [...connection.map((name) => `PRAGMA ${name}`), ...functions.map((call) => `SELECT ${call}`)]) {
    await transaction.run({ sql });
  }
  commit('second');
  await transaction.run(write);
});

for (const sql of ['PRAGMA user_version', 'PRAGMA table_info(t)', 'SELECT 1 IN t', 'SELECT (SELECT 1 FROM t)']) {
  test(`what ${sql} gave must be unchanged when its transaction writes`, async () => {
    const { transaction, commit } = setUp();
    await transaction.run({ sql });
    commit('second');
    await assert.rejects(transaction.run(write), { code: 'DATABASE_LOCKED', message: /may have changed/ });
  });
}

test('a transaction cannot fill the memory with savepoints', async () => {
  const { transaction } = setUp();
  const long = { sql: `SAVEPOINT "${'x'.repeat(1_001)}"` };
  await assert.rejects(transaction.run(long), { code: 'MESSAGE_TOO_LARGE' });
  for (let open = 0; open < 10_000; open += 1) {
    await transaction.run({ sql: 'SAVEPOINT a' });
  }
  await assert.rejects(transaction.run({ sql: 'SAVEPOINT a' }), { code: 'OVERLOADED' });
  await transaction.run({ sql: 'RELEASE a' });
  await transaction.run({ sql: 'SAVEPOINT a' });
});

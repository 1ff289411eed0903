import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { createNodeRuntime, type Timers } from '../../../runtime/interface.ts';
import { type BudgetedLog, gracePeriodMs, LogBudget, logBudgetBytes } from './log-budget.ts';

const runtime = createNodeRuntime();

/** An open database whose segments have 100 bytes and one record each. */
class FakeDatabase {
  readonly name = 'shop';
  readonly control = {
    refusesWrites: false,
    dropsOnlyAfterWrite: false,
    limitSegments: () => {},
    dropThrough: () => {},
  };
  firstTxId = 1;
  firstRequiredTxId = Number.POSITIVE_INFINITY;
  firstActiveTxId = Number.POSITIVE_INFINITY;
  canCheckpoint = true;
  isReplica = false;
  readonly #budget: LogBudget;
  readonly #timesMs: readonly number[];

  constructor(budget: LogBudget, timesMs: readonly number[]) {
    this.#budget = budget;
    this.#timesMs = timesMs;
    budget.update(this);
  }

  get budgetedLog(): BudgetedLog {
    const { firstTxId, firstRequiredTxId, control } = this;
    const all = this.#timesMs.map((endedAtMs, index) => ({ endedAtMs, lastTxId: index + 1, freedBytes: 100 }));
    const segments = all.slice(firstTxId - 1);
    return {
      firstTxId,
      firstRequiredTxId,
      control,
      firstActiveTxId: this.firstActiveTxId,
      isReplica: this.isReplica,
      sizeBytes: 100 * segments.length,
      removableSegments: () => segments,
      dropThrough: (txId) => {
        if (this.canCheckpoint) {
          this.firstTxId = txId + 1;
          this.#budget.update(this);
        }
      },
    };
  }
}

function setUp(t: TestContext, limitBytes: number) {
  const pending = new Set<{ readonly atMs: number; readonly action: () => void }>();
  let nowMs = 0;
  const timers: Timers = {
    sleep: runtime.timers.sleep,
    after: (delayMs, action) => {
      const timer = { atMs: nowMs + delayMs, action };
      pending.add(timer);
      return { cancel: () => void pending.delete(timer) };
    },
  };
  const advance = async () => {
    for (const endMs = nowMs + 2 * gracePeriodMs; nowMs < endMs; nowMs += 50) {
      for (const timer of [...pending].filter(({ atMs }) => atMs <= nowMs)) {
        pending.delete(timer);
        timer.action();
      }
      await setImmediate();
    }
  };
  const clock = { ...runtime.clock, monotonicMs: () => nowMs };
  const budget = new LogBudget({ runtime: { ...runtime, clock, timers }, limitBytes, openCount: () => 2 });
  t.after(() => budget[Symbol.dispose]());
  return { budget, advance, pending };
}

test('the oldest segments of all databases go first, and no timer runs within the budget', async (t) => {
  const { budget, advance, pending } = setUp(t, 400);
  const one = new FakeDatabase(budget, [1, 3, 7]);
  assert.equal(pending.size, 0);
  const two = new FakeDatabase(budget, [2, 4, 5, 6]);
  await advance();
  assert.deepEqual([one.firstTxId, two.firstTxId, pending.size], [3, 2, 0]);
});

test('newer log makes room for required records, and no write is refused while that is enough', async (t) => {
  const { budget, advance } = setUp(t, 400);
  const held = new FakeDatabase(budget, [1, 2, 3]);
  held.firstRequiredTxId = 2;
  const other = new FakeDatabase(budget, [4, 5, 6]);
  await advance();
  assert.deepEqual([held.firstTxId, other.firstTxId, held.control.refusesWrites], [2, 2, false]);
});

test('log that an active reader needs goes last, and never causes a refusal of writes', async (t) => {
  const { budget, advance } = setUp(t, 200);
  const read = new FakeDatabase(budget, [1, 2, 3]);
  read.firstActiveTxId = 1;
  const other = new FakeDatabase(budget, [4, 5]);
  await advance();
  assert.deepEqual([read.firstTxId, other.firstTxId, read.control.refusesWrites], [2, 3, false]);
});

for (const obstacle of [{ firstRequiredTxId: 1 }, { canCheckpoint: false }]) {
  test(`only a database that holds more than the budget refuses writes: ${JSON.stringify(obstacle)}`, async (t) => {
    const { budget, advance, pending } = setUp(t, 200);
    const held = new FakeDatabase(budget, [1, 2, 3]);
    Object.assign(held, obstacle);
    const other = new FakeDatabase(budget, [4]);
    await advance();
    assert.deepEqual([held.firstTxId, held.control.refusesWrites, other.control.refusesWrites], [1, true, false]);
    held.firstRequiredTxId = 4;
    held.canCheckpoint = true;
    await advance();
    assert.deepEqual([held.firstTxId, held.control.refusesWrites, pending.size], [2, false, 0]);
  });
}

test('a replica that holds more than the budget is not reported as refusing writes', async (t) => {
  const { budget, advance } = setUp(t, 200);
  const held = new FakeDatabase(budget, [1, 2, 3]);
  held.firstRequiredTxId = 1;
  held.isReplica = true;
  await advance();
  assert.equal(held.control.refusesWrites, false);
  held.isReplica = false;
  await advance();
  assert.equal(held.control.refusesWrites, true);
});

test('a log is shortened after a passing disk error, although nothing is written', async (t) => {
  const { budget, advance, pending } = setUp(t, 200);
  const database = new FakeDatabase(budget, [1, 2, 3]);
  const unreadable = { ...database.budgetedLog, removableSegments: () => assert.fail('too many open files') };
  const fault = t.mock.getter(database, 'budgetedLog', () => unreadable);
  await advance();
  fault.mock.restore();
  await advance();
  assert.deepEqual([database.firstTxId, pending.size], [2, 0]);
});

test('the default budget is a quarter of the disk, and unlimited if that has no size', () => {
  const onDisk = (sizeBytes: number, givenBytes: number) =>
    logBudgetBytes({ ...runtime, files: { ...runtime.files, totalBytesSync: () => sizeBytes } }, '/', givenBytes);
  assert.deepEqual([onDisk(1000, 0), onDisk(1000, 900), onDisk(0, 0)], [250, 900, Number.MAX_SAFE_INTEGER]);
});

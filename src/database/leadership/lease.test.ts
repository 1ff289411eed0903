import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { hasCode, primarySettings, shown, TestFolder } from '../../../test/test-database.ts';
import { until } from '../../../test/until.ts';
import type { Clock, FileSystem } from '../../runtime/interface.ts';
import type { Database, DatabaseContext } from '../interface.ts';
import { defaultAckSettings } from '../primary/acks.ts';
import { openOnThisThread } from '../testing/on-this-thread.ts';
import { renewalGraceMs } from './terms.ts';

const insert = [{ sql: "INSERT INTO t (v) VALUES ('a')" }];

interface Stage {
  nowMs: number;
  /** How long the next fsync of the log stops the process, in milliseconds. */
  fsyncMs: number;
  /** The same for its next write, which counts as work of the transaction. */
  writeMs?: number;
}

/** A file system whose fsyncs take as long as the test says. */
function slowFiles(files: FileSystem, stage: Stage): FileSystem {
  return {
    ...files,
    openSync(path, mode) {
      const handle = files.openSync(path, mode);
      const sync = handle.syncSync.bind(handle);
      const write = handle.writeSync.bind(handle);
      return Object.assign(handle, {
        writeSync(...parameters: Parameters<typeof write>) {
          stage.nowMs += stage.writeMs ?? 0;
          stage.writeMs = 0;
          return write(...parameters);
        },
        syncSync() {
          sync();
          stage.nowMs += stage.fsyncMs;
          stage.fsyncMs = 0;
        },
      });
    },
  };
}

/** A primary with one table that leads term 2 until 1000 ms, on a clock that only the test moves. */
async function leading(folder: TestFolder, stage: Stage, acks = defaultAckSettings): Promise<Database> {
  const context = folder.context('shop');
  const clock: Clock = { nowMs: () => 1_800_000_000_000 + stage.nowMs, monotonicMs: () => stage.nowMs };
  const files = slowFiles(context.runtime.files, stage);
  const own: DatabaseContext = { ...context, runtime: { ...context.runtime, clock, files } };
  const database = await openOnThisThread(own, primarySettings);
  await database.writer.transact([{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT)' }]);
  await database.leadership.lead({ term: 2, candidate: 'a', acks, leaseUntilMs: 1000 });
  return database;
}

test('when the lease has ended nothing is begun and no read is linearizable, until it is renewed', async () => {
  using folder = new TestFolder();
  const stage = { nowMs: 10, fsyncMs: 0 };
  await using database = await leading(folder, stage);
  const open = await database.writer.begin();
  await open.run(insert[0] ?? { sql: '' });
  stage.nowMs = 999;
  assert.equal(database.leadership.isLeaseValid(), true);
  stage.nowMs = 1000;
  assert.equal(database.leadership.isLeaseValid(), false);
  await assert.rejects(open.commit(), hasCode('LEASE_LOST'));
  await assert.rejects(database.writer.transact(insert), hasCode('LEASE_LOST'));
  await assert.rejects(database.writer.transact([{ sql: 'SELECT * FROM t' }]), hasCode('LEASE_LOST'));
  await assert.rejects(database.writer.begin(), hasCode('LEASE_LOST'));
  assert.deepEqual([database.positions().tip, shown(database)], [2, 0]);
  database.leadership.setLease(2000);
  assert.equal((await database.writer.transact(insert)).position.txId, 3);
});

test('a write that was in the log when the lease ended is in doubt, and is not shown before the lease is renewed', async () => {
  using folder = new TestFolder();
  const stage = { nowMs: 10, fsyncMs: 0 };
  await using database = await leading(folder, stage);
  stage.fsyncMs = 5000;
  await assert.rejects(database.writer.transact(insert), hasCode('COMMIT_IN_DOUBT'));
  assert.deepEqual([database.positions().tip, database.positions().commit, shown(database)], [3, 2, 0]);
  database.leadership.setLease(9000);
  await database.waitFor(3, 10_000);
  assert.equal(shown(database), 1);
});

test('a long transaction succeeds although its fsync has delayed the renewal beyond the usual grace period', async () => {
  using folder = new TestFolder();
  const stage: Stage = { nowMs: 10, fsyncMs: 0 };
  await using database = await leading(folder, stage);
  database.leadership.setLease(61_000);
  stage.writeMs = 60_000;
  stage.fsyncMs = 10_000;
  const written = database.writer.transact(insert);
  await until('the transaction is durable', () => database.positions().durable === 3);
  assert.deepEqual([stage.nowMs, shown(database)], [70_010, 0]);
  database.leadership.setLease(72_000);
  assert.deepEqual([(await written).position.txId, shown(database)], [3, 1]);
});

/** Starts a write that needs a replica, whose acknowledgement arrives when the lease has just expired. */
async function acknowledgedLate(database: Database, stage: Stage) {
  await database.updateSettings({
    ...database.settings,
    acks: { ...defaultAckSettings, level: { kind: 'sync', acks: 1 } },
  });
  const outcome = database.writer.transact(insert).then(
    ({ position }) => position.txId,
    ({ code }) => code,
  );
  while (database.positions().durable < 3) {
    await new Promise((resolve) => setImmediate(resolve));
  }
  stage.nowMs = 1000;
  database.source.acknowledge([3], [3]);
  // The writer answers this after it has seen the acknowledgement.
  await database.source.bytesAt(3);
  assert.deepEqual([database.positions().commit, shown(database)], [2, 0]);
  return { outcome };
}

test('acknowledgements that come after the end of the lease commit nothing', async () => {
  using folder = new TestFolder();
  const stage = { nowMs: 10, fsyncMs: 0 };
  await using database = await leading(folder, stage);
  const { outcome } = await acknowledgedLate(database, stage);
  stage.nowMs += renewalGraceMs;
  assert.equal(await outcome, 'COMMIT_IN_DOUBT');
  assert.deepEqual([database.positions().commit, shown(database)], [2, 0]);
});

test('a logged write succeeds if the lease is renewed within the grace period', async () => {
  using folder = new TestFolder();
  const stage = { nowMs: 10, fsyncMs: 0 };
  await using database = await leading(folder, stage);
  const { outcome } = await acknowledgedLate(database, stage);
  stage.nowMs += renewalGraceMs - 1;
  database.leadership.setLease(9000);
  assert.deepEqual([await outcome, shown(database)], [3, 1]);
});

test('a logged write does not wait for the grace period when the lease is withdrawn', async () => {
  using folder = new TestFolder();
  const stage = { nowMs: 10, fsyncMs: 0 };
  await using database = await leading(folder, stage);
  const { outcome } = await acknowledgedLate(database, stage);
  database.leadership.setLease(-Infinity);
  assert.equal(await outcome, 'COMMIT_IN_DOUBT');
});

test('a process that is stopped beyond its lease acknowledges nothing when it goes on', {
  timeout: 60_000,
}, async () => {
  using folder = new TestFolder();
  const script = fileURLToPath(new URL('../testing/leased-writer.ts', import.meta.url));
  const leaseMs = 1_500;
  const child = spawn(process.execPath, ['--conditions=quorate-source', script, folder.path, String(leaseMs)], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  try {
    const lines: { answer: string; isLate: boolean }[] = [];
    const reader = createInterface({ input: child.stdout });
    const wait = (condition: () => boolean): Promise<void> =>
      new Promise((resolve) => {
        reader.on('line', () => condition() && resolve());
      });
    reader.on('line', (line) => lines.push(JSON.parse(line)));
    await wait(() => lines.length > 20);
    child.kill('SIGSTOP');
    // A stopped process reports nothing, so only time can pass here. The lease began before the first line, and ends meanwhile.
    await sleep(leaseMs);
    child.kill('SIGCONT');
    await wait(() => lines.filter(({ isLate }) => isLate).length > 20);
    const late = new Set(lines.filter(({ isLate }) => isLate).map(({ answer }) => answer));
    assert.ok(late.has('LEASE_LOST') && !late.has('committed'), [...late].join());
    assert.ok(lines.some(({ answer, isLate }) => answer === 'committed' && !isLate));
  } finally {
    child.kill('SIGKILL');
    await once(child, 'exit');
  }
});

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Database } from '../database/interface.ts';
import { firstUndatedCounter } from '../log/interface.ts';
import { retained } from './backup-content.ts';
import { BackupReader } from './backup-reader.ts';
import { databaseId, SimulatedLog } from './testing/simulated-log.ts';
import { WrittenBackup } from './testing/written-backup.ts';

const hour = 60 * 60 * 1000;
const at = (hours: number) => Date.UTC(2021, 0) + hours * hour;

type Time = number | { readonly undatedAfterMs: number };

/** A backup with a snapshot of transaction 1, at hour 0, and then transactions at these times, in uploads of a size. */
async function backupOf(times: readonly Time[], uploadSize: number) {
  const log = new SimulatedLog();
  const database = { databaseId, source: log, snapshots: log, positions: () => log.positions() } as unknown as Database;
  log.write(1, at(0));
  const backup = await WrittenBackup.of(database);
  for (let first = 0; first < times.length; first += uploadSize) {
    for (const time of times.slice(first, first + uploadSize)) {
      const [timeMs, counter] = typeof time === 'number' ? [time, 0] : [time.undatedAfterMs + 1, firstUndatedCounter];
      log.append(1, timeMs, undefined, counter);
    }
    log.commit();
    await backup.upload(database);
  }
  return await BackupReader.open(backup.store, 'shop');
}

type Outcome = number | 'unknown';

/** Checks the transaction that each hour restores, or one of several, however the transactions are divided into uploads. */
async function assertRestores(times: readonly Time[], expected: Readonly<Record<number, Outcome | Outcome[]>>) {
  for (let uploadSize = 1; uploadSize <= times.length; uploadSize += 1) {
    const reader = await backupOf(times, uploadSize);
    for (const [hours, allowed] of Object.entries(expected)) {
      const found = await reader.plan({ kind: 'time', atMs: at(Number(hours)) }).then(
        ({ end }) => end.txId,
        (error: Error) => (/the clock was wrong/.test(error.message) ? 'unknown' : error),
      );
      assert.ok([allowed].flat().includes(found as Outcome), `hour ${hours} with uploads of ${uploadSize}: ${found}`);
    }
  }
}

test('a time never restores later transactions that were written with the clock at 1970', async () => {
  for (const wrong of [5_000, { undatedAfterMs: at(4) }]) {
    await assertRestores([at(2), at(4), wrong, wrong, at(8), at(10)], { 1: 1, 3: 2, 5: 'unknown', 9: 6, 11: 7 });
    await assertRestores([at(2), at(4), wrong], { 3: 2, 5: 'unknown' });
  }
});

test('a time that the clock has shown twice restores nothing from after the step back', async () => {
  const times = [at(2), at(4), at(6), at(8), at(3), at(9)];
  await assertRestores(times, { 1: 1, 3.5: [2, 'unknown'], 7: [4, 'unknown'], 10: 7 });
});

test('a time is restored after a clock that was far ahead has been corrected', async () => {
  await assertRestores([at(2), at(1_000), at(1_001), at(4), at(6)], { 5: 5, 7: 6 });
});

test('a snapshot that was made with the clock at 1970 does not make earlier ones count as expired', async () => {
  const { logs, snapshots } = (await backupOf([at(2)], 1)).content;
  const made = [at(0), 5_000].flatMap((atMs) => snapshots.map((snapshot) => ({ ...snapshot, atMs })));
  assert.deepEqual(retained({ logs, snapshots: made }, at(1)).snapshots, made);
});

test('a snapshot that was made while the clock was behind does not make recent transactions count as expired', async () => {
  const { logs, snapshots } = (await backupOf([at(20)], 1)).content;
  const [first] = snapshots;
  const { end } = logs.at(-1)?.runs.at(-1) ?? {};
  assert.ok(first !== undefined && end !== undefined);
  const made = [
    { ...first, atMs: at(0) },
    { ...first, position: end, atMs: at(1) },
  ];
  assert.deepEqual(retained({ logs, snapshots: made }, at(10), at(30)).snapshots, made);
});

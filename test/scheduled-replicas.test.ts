/** Replicas that are refreshed at intervals, with real servers. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { type TestContext, test } from 'node:test';
import { compareNodes } from '../src/grpc-client/interface.ts';
import type { DatabaseStatus } from '../src/proto/interface.ts';
import { adminPassword, ServerFixture, type ServerProcess, streams } from './server-process.ts';

/** So seldom that only a test refreshes. */
const seldom = 'every 10d';

const quickRetries = ['--replication-backoff-max=100ms', '--replication-refused-retry=100ms'];

const isScheduled = ({ replicator }: DatabaseStatus) => replicator?.state === 'scheduled';
const transferOf = ({ replicator }: DatabaseStatus) => replicator?.refresh?.transfer;

/** Makes `n` a table of so many rows. */
const count = (rows: number) => `WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${rows})`;

async function follow(replica: ServerProcess, primary: ServerProcess, snapshotSchedule: string): Promise<void> {
  const upstream = { primaryHost: '127.0.0.1', primaryPort: primary.port, primaryDatabase: 'defaultdb' };
  const credentials = { primaryUsername: 'admin', primaryPassword: adminPassword };
  await (await replica.client()).createDatabase({
    database: 'copy',
    role: '',
    replication: { enabled: true, ...upstream, ...credentials, snapshotSchedule },
  });
}

async function startPair(t: TestContext, schedule: string, ...flags: string[]) {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary', ...flags);
  await primary.execute('defaultdb', 'CREATE TABLE page (id INTEGER PRIMARY KEY, round INTEGER, text BLOB)');
  const replica = await fixture.start('replica', ...quickRetries);
  await follow(replica, primary, schedule);
  await replica.until('copy', isScheduled);
  return { fixture, primary, replica };
}

/** One round: each row gets its number in a transaction of its own, so that a state in between has two numbers. */
async function writeRound(primary: ServerProcess, round: number, repetitions = 1): Promise<void> {
  const client = await primary.client();
  for (let repetition = 0; repetition < repetitions; repetition += 1) {
    for (const id of [1, 2, 3]) {
      const sql = `INSERT OR REPLACE INTO page VALUES (${id}, ${round}, randomblob(100000))`;
      await client.execute('defaultdb', [{ sql }]);
    }
  }
}

/** Reads without a pause until it is stopped, and once more for each `read`. `stop` returns the rounds that were seen. */
async function readOn(replica: ServerProcess): Promise<{ read(): Promise<void>; stop(): Promise<number[]> }> {
  const seen = new Set<number>();
  let isOver = false;
  const read = async () => {
    const rows = await replica.query('copy', 'SELECT DISTINCT round FROM page');
    assert.ok(rows.length <= 1, `one state has the rounds ${rows.join()}`);
    seen.add(Number(rows[0]?.[0] ?? 0));
  };
  const readAll = async () => {
    while (!isOver) {
      await read();
    }
    return [...seen];
  };
  await read();
  const reading = readAll();
  reading.catch(() => {});
  return {
    read,
    stop: () => {
      isOver = true;
      return reading;
    },
  };
}

test('readers see only complete states while the log, changed pages or the whole file refresh a replica', async (t) => {
  const { primary, replica } = await startPair(t, seldom);
  const client = await replica.client();
  const reader = await readOn(replica);
  const refresh = async () => {
    const status = await client.refreshDatabase('copy');
    await reader.read();
    return transferOf(status);
  };
  await writeRound(primary, 1);
  assert.equal((await refresh())?.kind, 'log');

  // Most of the file stays the same from here on.
  await primary.execute('defaultdb', 'CREATE TABLE archive (text BLOB)');
  await primary.execute('defaultdb', `${count(2000)} INSERT INTO archive SELECT randomblob(3000) FROM n`);
  await refresh();
  await writeRound(primary, 2, 10);
  const pages = await refresh();
  assert.equal(pages?.kind, 'pages');
  const { logBytes = 0, pagesBytes = 0, fileBytes = 0 } = pages;
  assert.ok(pagesBytes < logBytes && pagesBytes < fileBytes / 2, JSON.stringify(pages));

  await primary.execute('defaultdb', 'UPDATE archive SET text = randomblob(3000)');
  await primary.execute('defaultdb', 'UPDATE archive SET text = randomblob(3000)');
  await writeRound(primary, 3);
  await refresh();
  assert.deepEqual(await reader.stop(), [0, 1, 2, 3]);
  assert.equal(await replica.digest('copy'), await primary.digest('defaultdb'));

  // A comparison refreshes the replica.
  const txId = await primary.execute('defaultdb', 'DELETE FROM archive WHERE rowid > 100');
  const reference = (await primary.client()).verification.database('defaultdb');
  const comparison = await compareNodes({
    here: client.verification.database('copy'),
    reference,
    writer: reference,
    marker: randomBytes(16).toString('hex'),
    maxDifferences: 1,
    content: false,
  });
  assert.deepEqual([comparison.differences, comparison.rows], [[], 103]);
  assert.ok(comparison.txId > txId);
});

test('a replica that is killed during a refresh shows the old or the new state, and then the new one', async (t) => {
  const { fixture, primary, replica } = await startPair(t, seldom);
  await writeRound(primary, 1);
  await (await replica.client()).refreshDatabase('copy');
  let running = replica;
  for (const round of [2, 3]) {
    await writeRound(primary, round, 10);
    const { appliedTxId: before } = await running.database('copy');
    const refreshing = (await running.client()).refreshDatabase('copy').catch(() => {});
    await running.until('copy', (status) => !isScheduled(status) || status.appliedTxId > before);
    await running.stop('SIGKILL');
    await refreshing;
    running = await fixture.start('replica', `--port=${replica.port}`, ...quickRetries);
    await running.until('copy', ({ state }) => state === 'open');
    const [[shown] = [], ...others] = await running.query('copy', 'SELECT DISTINCT round FROM page');
    assert.equal(others.length, 0);
    assert.ok(Number(shown) === round || Number(shown) === round - 1);
    await (await running.client()).refreshDatabase('copy');
    assert.equal(await running.digest('copy'), await primary.digest('defaultdb'));
  }
});

test('a refresh that finds its upstream down is made up when it is back', async (t) => {
  const { fixture, primary, replica } = await startPair(t, 'every 1s');
  const { port } = primary;
  await writeRound(primary, 1);
  await primary.stop();
  // The stop may have interrupted a refresh, whose error is another one.
  const isUnavailable = ({ replicator }: DatabaseStatus) => replicator?.lastError?.code === 'UNAVAILABLE';
  await replica.until('copy', (status) => isUnavailable(status) && status.replicator?.state === 'backing-off');
  const again = await fixture.start('primary', `--port=${port}`);
  await writeRound(again, 2);
  const sinceMs = Date.now();
  const { replicator } = await replica.until('copy', (status) => {
    return isScheduled(status) && (status.replicator?.refresh?.asOfMs ?? 0) >= sinceMs;
  });
  assert.equal(replicator?.lastError, undefined);
  assert.equal(await replica.digest('copy'), await again.digest('defaultdb'));
});

test('a schedule can be changed and ended without a restart', async (t) => {
  const { primary, replica } = await startPair(t, seldom);
  const client = await replica.client();
  const update = (replicationSnapshotSchedule: string) =>
    client.updateDatabase({ database: 'copy', replicationSnapshotSchedule });
  await writeRound(primary, 1);
  await update('every 1s');
  await replica.until('copy', ({ appliedTxId }) => appliedTxId >= 4);
  await assert.rejects(update('sometimes'), { code: 'INVALID_ARGUMENT' });
  await update('off');
  await replica.until('copy', streams);
  await writeRound(primary, 2);
  await replica.until('copy', ({ appliedTxId }) => appliedTxId >= 7);
  await assert.rejects(client.refreshDatabase('copy'), { code: 'WRONG_ROLE' });
});

test('writes never wait for a replica with a schedule, and no log is kept for it', async (t) => {
  const { primary, replica } = await startPair(t, 'every 1s');
  const { storage } = await primary.database('defaultdb');
  assert.deepEqual(storage?.holds, []);
  const acks = { level: 'sync', acks: 1, members: [], whenShort: '', degradeAfterMs: 0, timeoutMs: 300 };
  await (await primary.client()).updateDatabase({ database: 'defaultdb', acks });
  await assert.rejects(writeRound(primary, 1), { code: 'QUORUM_UNAVAILABLE' });
  await replica.until('copy', isScheduled);
});

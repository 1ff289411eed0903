/** Three nodes with default options get far more writes than they can handle. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { closedLoop } from '../../bench/measuring/closed-loop.ts';
import { OpenLoop } from '../../bench/measuring/open-loop.ts';
import { BenchCluster } from '../../bench/nodes/cluster.ts';
import { asQuorateError } from '../../src/errors/interface.ts';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { until } from '../until.ts';

const databases = Array.from({ length: 10 }, (_, index) => `tenant-${index}`);

/** So many writes measure what the cluster can take. */
const warmUpWrites = 3_000;

/** The cluster has recovered when so many writes in a row succeed. */
const steadyWrites = 300;

test('an overloaded cluster refuses writes, tells the truth about each, and recovers', {
  skip: etcdMissing,
}, async (t) => {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-overload-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  await using cluster = await BenchCluster.start({ directory, flags: [], isProfiled: false });
  for (const database of databases) {
    await cluster.node(0).client.createDatabase({ database, role: '' });
    await cluster.node(0).client.execute(database, [{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY)' }]);
  }
  /** What each write was told, by its row. */
  const answers: string[] = [];
  const write = async (signal?: AbortSignal) => {
    const row = answers.push('unanswered') - 1;
    const database = databases[row % databases.length] as string;
    const insert = [{ sql: 'INSERT INTO t VALUES (?)', parameters: [row] }];
    try {
      await cluster.node(row).client.execute(database, insert, { signal });
      answers[row] = 'ok';
    } catch (error) {
      answers[row] = asQuorateError(error).code;
    }
  };
  const capacity = await closedLoop(
    128,
    () => answers.length >= warmUpWrites,
    () => write(),
  );

  const floodStart = answers.length;
  const clients: AbortController[] = [];
  // The nodes become faster while their code is compiled, so the load is far above the first measurement.
  const flood = new OpenLoop(6 * capacity, () => {
    const client = new AbortController();
    clients.push(client);
    return write(client.signal);
  });
  await until('a write is refused', () => answers.includes('OVERLOADED', floodStart)).finally(() => {
    for (const client of clients) {
      client.abort();
    }
    return flood.stop();
  });

  const calmStart = answers.length;
  const usual = new OpenLoop(capacity / 2, () => write());
  const hasRecovered = () => {
    const answered = answers.slice(calmStart).filter((answer) => answer !== 'unanswered');
    return answered.length >= steadyWrites && answered.slice(-steadyWrites).every((answer) => answer === 'ok');
  };
  await until('writes succeed again', hasRecovered).finally(() => usual.stop());

  const rows = new Set<number>();
  for (const database of databases) {
    const { results } = await cluster.node(0).client.execute(database, [{ sql: 'DELETE FROM t RETURNING id' }]);
    for (const [id] of results[0]?.rows ?? []) {
      rows.add(Number(id));
    }
  }
  const untrue = answers.filter((answer, row) => answer !== 'COMMIT_IN_DOUBT' && rows.has(row) !== (answer === 'ok'));
  assert.deepEqual(untrue, []);
  assert.ok(!answers.includes('INTERNAL') && !answers.includes('MESSAGE_TOO_LARGE'));
});

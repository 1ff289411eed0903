/** Servers with more databases than they keep open. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { RandomSource } from './random-source.ts';
import { firstSeed } from './seeds.ts';
import { follow, ServerFixture, type ServerProcess } from './server-process.ts';
import { eventually, until } from './until.ts';

const maxOpen = 5;
const few = `--max-open-databases=${maxOpen}`;
const names = Array.from({ length: 8 }, (_, i) => `tenant-${i}`);

async function all(server: ServerProcess) {
  return (await (await server.client()).status()).databases;
}

/** Waits until a server has closed what it does not need. */
async function untilAtRest(server: ServerProcess): Promise<void> {
  await eventually(
    async () =>
      (await all(server)).map(({ database, state, lastError, replicator }) =>
        [database, state, lastError?.code, replicator?.state, replicator?.reason].join(' '),
      ),
    (found) =>
      found.length === names.length + 2 &&
      found.filter((text) => text.includes(' open ')).length <= maxOpen &&
      !found.some((text) => text.includes('opening')),
  );
}

test('idle databases answer, replicate and acknowledge as if they were open, also after kill -9', async (t) => {
  const fixture = new ServerFixture(t);
  let primary = await fixture.start('primary', few);
  const client = await primary.client();
  const last = new Map<string, number>();
  const write = async (name: string, value: number) => {
    last.set(name, await primary.execute(name, `INSERT INTO t (a) VALUES (${value})`));
  };
  for (const database of names) {
    await client.createDatabase({ database, role: '' });
    await primary.execute(database, 'CREATE TABLE t (a)');
    await write(database, 0);
  }
  const followed = follow(primary, few, '--replication-discovery-interval=50ms');
  let replica = await fixture.start('replica', ...followed);
  await untilAtRest(replica);
  await untilAtRest(primary);
  const name = (await all(replica)).find(({ state }) => state === 'idle')?.database ?? '';
  const resting = await replica.until(name, ({ replicator }) => replicator?.reason === '');
  assert.deepEqual([resting.replicator?.state, resting.tipTxId], ['idle', 2]);
  const { replicas } = await primary.database(name);
  assert.deepEqual(
    replicas.map(({ appliedTxId }) => appliedTxId),
    [2],
  );

  // A write to an idle primary is acknowledged by its idle replica.
  const acks = { level: 'sync', acks: 1 } as const;
  const answer = await client.execute(name, [{ sql: 'INSERT INTO t (a) VALUES (1)' }], { acks });
  assert.equal(answer.acks, 1);

  const random = new RandomSource(firstSeed);
  const rounds = async (count: number) => {
    for (let value = 1; value <= count; value += 1) {
      const one = random.pick(names);
      await write(one, value);
      const count = 'SELECT count(*) FROM t';
      assert.deepEqual(await replica.query(one, count, last.get(one)), await primary.query(one, count));
    }
  };
  await rounds(3);
  const port = `--port=${primary.port}`;
  await untilAtRest(replica);
  await primary.stop('SIGKILL');
  // It closes databases that were only read, although their upstream is gone.
  await Promise.all(names.map((one) => replica.query(one, 'SELECT count(*) FROM t')));
  await untilAtRest(replica);
  await replica.stop('SIGKILL');
  primary = await fixture.start('primary', few, port);
  replica = await fixture.start('replica', ...followed);
  await rounds(3);
  const compare = async (one: string) => {
    const wanted = await primary.digest(one);
    await replica.until(one, ({ appliedTxId }) => appliedTxId >= Number(wanted.split(' ')[0]));
    assert.equal(await replica.digest(one), wanted);
  };
  await Promise.all(names.map(compare));
  await untilAtRest(replica);
  await untilAtRest(primary);
});

test('status says what an idle database would lose with its disk, and its replica outlives it', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary', few);
  const client = await primary.client();
  for (const database of names) {
    await client.createDatabase({ database, role: '' });
    await primary.execute(database, 'CREATE TABLE t (a)');
  }
  const followed = follow(primary, few, '--replication-discovery-interval=50ms');
  let replica = await fixture.start('replica', ...followed);
  await untilAtRest(replica);
  await replica.stop();
  const [one = ''] = names;
  await primary.execute(one, 'INSERT INTO t (a) VALUES (1)');
  const risk = async () => {
    const { state, loss, storage } = await primary.database(one);
    return [state, loss?.transactions, loss?.safeOn, storage?.holds.length];
  };
  assert.deepEqual(await risk(), ['open', 1, [], 1]);
  /** Others take its place among the open ones. */
  const untilIdle = async () => {
    await until(`${one} is idle`, async () => {
      await Promise.all(names.slice(1).map((name) => primary.query(name, 'SELECT count(*) FROM t')));
      return (await risk())[0] === 'idle';
    });
  };
  await untilIdle();
  assert.deepEqual(await risk(), ['idle', 1, [], 1]);

  replica = await fixture.start('replica', ...followed);
  await replica.until(one, ({ appliedTxId }) => appliedTxId === 2);
  await untilIdle();
  const file = path.join(primary.directory, 'databases', one, 'content-1', 'data.sqlite');
  writeFileSync(file, randomBytes(20_000));
  await assert.rejects(primary.query(one, 'SELECT * FROM t'), { code: 'DATABASE_CORRUPT' });
  const explains = /^the copy of the upstream is damaged, this one is not/;
  await replica.until(one, ({ replicator }) => explains.test(replicator?.lastError?.message ?? ''));
  assert.deepEqual(await replica.query(one, 'SELECT a FROM t'), [[1n]]);
});

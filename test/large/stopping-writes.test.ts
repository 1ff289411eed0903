/** A write that runs away is seen with its progress, can be ended in three ways, and leaves nothing behind. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { after, before, describe, test } from 'node:test';
import { createClient } from '@libsql/client';
import { Quorate } from 'quorate';
import { connect } from 'quorate/client';
import { temporaryFolder } from '../../examples/temporary-folder.ts';
import type { RunningStatement } from '../../src/proto/interface.ts';
import { command, createItems, database, GroupFixture } from '../failover/group-fixture.ts';
import { loginToken } from '../hrana-server.ts';
import { adminPassword, ServerFixture, type ServerProcess } from '../server-process.ts';
import { eventually } from '../until.ts';
import { endlessCount, insertRows, manyRows, runawayUpdate, slowIndex, smallChunks } from './workloads.ts';

const compilerMissing = spawnSync('cc', ['--version']).status !== 0 && 'cc is not installed';

describe('on a server', () => {
  const fixture = new ServerFixture({ after });
  let server: ServerProcess;

  before(async () => {
    server = await fixture.start('server', smallChunks);
    await createItems(server);
    await server.execute(database, insertRows(manyRows));
  });

  async function untilRowsAreChanged(): Promise<RunningStatement> {
    const { activity } = await server.client();
    await eventually(
      () => activity.progress(database),
      ([running]) => (running?.changedRows ?? 0) > 100,
    );
    return (await activity.list(database)).statements[0] as RunningStatement;
  }

  async function assertNothingIsLeft(): Promise<void> {
    await server.execute(database, 'DELETE FROM items WHERE id = 0');
    assert.deepEqual(await server.query(database, 'SELECT count(*), min(length(name)) FROM items'), [
      [BigInt(manyRows), 200n],
    ]);
  }

  const connected = () => connect({ nodes: [server.httpUrl], database, user: 'admin', password: adminPassword });

  test('quorate top shows the rows of a write, and stops it with its whole transaction', async () => {
    const stopped = assert.rejects(server.execute(database, "INSERT INTO items VALUES (-1, 'first')", runawayUpdate), {
      code: 'QUERY_STOPPED',
    });
    const { id } = await untilRowsAreChanged();
    assert.match(await command(server, 'top'), /^shop on .*: \d+ rows, .*B in \d+ s$/m);
    await command(server, 'top', '--end', String(id));
    await stopped;
    await assertNothingIsLeft();
  });

  test('a statement of an interactive transaction is stopped, and the transaction ends', async () => {
    await using db = await connected();
    const transaction = db.transaction(async (tx) => {
      await tx.run("INSERT INTO items VALUES (-1, 'first')");
      await tx.run(runawayUpdate);
    });
    const stopped = assert.rejects(transaction, { code: 'QUERY_STOPPED' });
    const { id } = await untilRowsAreChanged();
    await command(server, 'top', '--end', String(id));
    await stopped;
    await assertNothingIsLeft();
  });

  for (const [name, sql] of Object.entries({
    'an index': slowIndex,
    'the query of an insert': endlessCount,
    'the search of a delete':
      'DELETE FROM items WHERE 0 > (SELECT count(*) FROM items AS other WHERE other.name < items.name)',
  })) {
    test(`${name} is stopped although it changes no rows, and the next write succeeds`, {
      skip: compilerMissing,
    }, async () => {
      const stopped = assert.rejects(server.execute(database, "INSERT INTO items VALUES (-1, 'first')", sql), {
        code: 'QUERY_STOPPED',
      });
      const { activity } = await server.client();
      await eventually(
        () => activity.progress(database),
        (running) => running.length > 0,
      );
      const [running] = (await activity.list(database)).statements;
      await command(server, 'top', '--end', String(running?.id));
      await stopped;
      await assertNothingIsLeft();
    });
  }

  test('the signal of a client stops its write, also one that still waits', async () => {
    await using db = await connected();
    const running = new AbortController();
    const waiting = new AbortController();
    const stopped = assert.rejects(db.run(runawayUpdate, [], { signal: running.signal }), { code: 'QUERY_STOPPED' });
    await untilRowsAreChanged();
    const insert = db.run("INSERT INTO items VALUES (-1, 'waits')", [], { signal: waiting.signal });
    const withdrawn = assert.rejects(insert, { code: 'QUERY_STOPPED' });
    const { activity } = await server.client();
    await eventually(
      () => activity.list(database),
      ({ statements }) => statements.length === 2,
    );
    waiting.abort();
    await db.get('SELECT 1');
    running.abort();
    await Promise.all([stopped, withdrawn]);
    await assertNothingIsLeft();
  });
});

test('a write is stopped through the replica that has forwarded it, also inside a transaction', async (t) => {
  const [primary, replica] = await new GroupFixture(t).group(['one', 'two']);
  await primary.execute(database, insertRows(manyRows));
  const client = createClient({ url: `${replica.httpUrl}/${database}/`, authToken: await loginToken(replica) });
  t.after(() => client.close());
  const { activity } = await replica.client();
  for (const write of [
    () => replica.execute(database, runawayUpdate),
    async () => {
      const transaction = await client.transaction('write');
      await transaction.execute("INSERT INTO items VALUES (-1, 'first')");
      await transaction.execute(runawayUpdate);
    },
  ]) {
    const stopped = assert.rejects(write, /stopped on request/);
    const isUpdate = ({ sql }: RunningStatement) => sql.startsWith('UPDATE');
    await eventually(
      async () => (await primary.client()).activity.list(database),
      ({ statements }) => statements.some(isUpdate),
    );
    await command(replica, 'top', '--end', String((await activity.list(database)).statements.find(isUpdate)?.id));
    await stopped;
  }
  assert.deepEqual(await primary.query(database, 'SELECT min(length(name)) FROM items'), [[200n]]);
});

test('in the library, a signal and write-timeout end a write', async () => {
  using folder = temporaryFolder();
  await using quorate = await Quorate.open({ directory: folder.path, limits: { writeTimeoutMs: 5_000 } });
  const db = await quorate.openOrCreate(database);
  await db.run('CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT)');
  await db.run(insertRows(manyRows));
  await assert.rejects(db.run(runawayUpdate, [], { signal: AbortSignal.timeout(50) }), { code: 'QUERY_STOPPED' });
  await assert.rejects(db.run(runawayUpdate, [], { signal: AbortSignal.abort() }), { code: 'QUERY_STOPPED' });
  await assert.rejects(db.run(runawayUpdate), { code: 'QUERY_TIMEOUT', hint: /write-timeout/ });
  await db.run("INSERT INTO items (name) VALUES ('kept')");
  assert.deepEqual(await db.all('SELECT name FROM items WHERE length(name) < 200'), [{ name: 'kept' }]);
});

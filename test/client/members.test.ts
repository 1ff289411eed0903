/** A client of several members. Their content is not merged here, so each answer shows where it comes from. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type ChangedTransaction, connect } from 'quorate/client';
import { adminPassword, ServerFixture } from '../server-process.ts';
import { eventually } from '../until.ts';

const names = 'SELECT name FROM place';

test('a client uses the nearest member, the next one while that is gone, and returns to it', async (t) => {
  const fixture = new ServerFixture(t);
  const zones = ['near', 'far'] as const;
  const [near, far] = await Promise.all(zones.map((zone) => fixture.start(zone, `--zone=${zone}`)));
  assert.ok(near && far);
  await near.execute('defaultdb', 'CREATE TABLE place (name TEXT)', "INSERT INTO place VALUES ('near')");
  await far.execute('defaultdb', 'CREATE TABLE place (name TEXT)', "INSERT INTO place VALUES ('far')");
  await using db = await connect({
    nodes: [far.httpUrl, near.httpUrl],
    database: 'defaultdb',
    user: 'admin',
    password: adminPassword,
    zone: 'near',
    limits: { topologyIntervalMs: 100, timeoutMs: 60_000 },
  });
  const read = async () => (await db.all<{ name: string }>(names)).map(({ name }) => name).join();
  await eventually(read, (found) => found === 'near');
  // The session has now seen a transaction that the other member will not have.
  for (let i = 0; i < 5; i++) {
    await db.run('UPDATE place SET name = name');
  }
  const stream = db.changes<{ name: string }>({ tables: ['place'], rows: true })[Symbol.asyncIterator]();
  const nextNames = async () => {
    const { value }: { value?: ChangedTransaction<{ name: string }> } = await stream.next();
    assert.ok(value);
    return value.changes.map(({ after }) => after?.name);
  };
  assert.deepEqual(await nextNames(), ['near']);

  await near.stop('SIGKILL');
  await db.run("INSERT INTO place VALUES ('new')");
  assert.equal(await read(), 'far,new');

  const again = await fixture.start(
    'near',
    `--port=${near.port}`,
    `--http-port=${new URL(near.httpUrl).port}`,
    '--zone=near',
  );
  await eventually(read, (found) => found === 'near');
  await again.execute('defaultdb', "INSERT INTO place VALUES ('back')");
  assert.deepEqual(await nextNames(), ['back'], 'the changes are still those of the same member');
});

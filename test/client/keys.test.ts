/** Programs that repeat a write or a transaction with an idempotency key of their own, after a crash of the server. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { connect } from 'quorate/client';
import { adminPassword, ServerFixture, type ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';

const order = 'INSERT INTO orders VALUES (7, 1)';

/** A server with orders whose customer does not exist, and a client that soon gives up an attempt. */
async function startShop(t: TestContext) {
  const fixture = new ServerFixture(t);
  const server = await fixture.start('shop');
  await server.execute('defaultdb', 'CREATE TABLE customer (id INTEGER PRIMARY KEY)');
  await server.execute('defaultdb', 'CREATE TABLE orders (id INTEGER, customer INTEGER REFERENCES customer)');
  const db = await connect({
    nodes: [server.httpUrl],
    database: 'defaultdb',
    user: 'admin',
    password: adminPassword,
    limits: { attemptTimeoutMs: 1_000, timeoutMs: 120_000 },
  });
  t.after(() => db.close());
  /** Kills the suspended server, and starts it again on its ports. */
  const restart = async (): Promise<ServerProcess> => {
    await server.stop('SIGKILL');
    return await fixture.start('shop', `--port=${server.port}`, `--http-port=${new URL(server.httpUrl).port}`);
  };
  return { db, server, restart };
}

test('a write whose first attempt is lost and whose second is refused takes effect when the program repeats it', async (t) => {
  const { db, server, restart } = await startShop(t);
  await db.all('SELECT 1', [], { consistency: 'linearizable' });
  const { doubts } = db.status();
  await server.suspend();
  const first = db.run(order, [], { key: 'order-7' });
  first.catch(() => {});
  await until('the first attempt has no answer', () => db.status().doubts > doubts);
  const again = await restart();
  await assert.rejects(first, { code: 'COMMIT_IN_DOUBT', message: /FOREIGN KEY/ });
  await assert.rejects(db.run(order, [], { key: 'order-7' }), { code: 'CONSTRAINT_VIOLATION' });
  await again.execute('defaultdb', 'INSERT INTO customer VALUES (1)');
  assert.equal((await db.run(order, [], { key: 'order-7' })).repeated, false);
  assert.equal((await db.run(order, [], { key: 'order-7' })).repeated, true);
  assert.deepEqual(await again.query('defaultdb', 'SELECT id FROM orders'), [[7n]]);
});

test('a transaction whose commit is lost takes effect when the program repeats it', async (t) => {
  const { db, server, restart } = await startShop(t);
  await server.execute('defaultdb', 'INSERT INTO customer VALUES (1)');
  const transaction = (beforeCommit: () => Promise<void>) =>
    db.transaction(
      async (tx) => {
        await tx.run(order);
        await beforeCommit();
      },
      { key: 'order-7' },
    );
  const first = transaction(() => server.suspend());
  first.catch(() => {});
  await until('the commit has no answer', () => db.status().nodes.some(({ isExcluded }) => isExcluded));
  const again = await restart();
  await assert.rejects(first, { code: 'UNAVAILABLE', message: /rolled back/ });
  await transaction(async () => {});
  await assert.rejects(
    transaction(async () => {}),
    { code: 'TRANSACTION_CLOSED', message: /already used/ },
  );
  assert.deepEqual(await again.query('defaultdb', 'SELECT id FROM orders'), [[7n]]);
});

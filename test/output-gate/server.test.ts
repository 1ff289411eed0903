import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect } from 'quorate/client';
import { adminPassword, follow, ServerFixture } from '../server-process.ts';

test('a client learns of a provisional write neither by a read nor by a transaction that rolls back', async (t) => {
  const fixture = new ServerFixture(t);
  const database = 'defaultdb';
  const primary = await fixture.start('primary', '--output-gate');
  const replica = await fixture.start('replica', ...follow(primary));
  const txId = await primary.execute(database, 'CREATE TABLE t (n)');
  await replica.until(database, ({ appliedTxId }) => appliedTxId >= txId);
  const db = await connect({ nodes: [primary.httpUrl], database, user: 'admin', password: adminPassword });
  t.after(() => db.close());
  await replica.suspend();
  const written = db.run('INSERT INTO t VALUES (1)', [], { acks: { kind: 'sync', acks: 1 } });
  await primary.until(database, ({ appliedTxId }) => appliedTxId > txId);
  const read = primary.query(database, 'SELECT n FROM t');
  const refused = assert.rejects(
    db.transaction(async (tx) => assert.fail(`found ${(await tx.all('SELECT n FROM t')).length}`)),
    /found 1/,
  );
  // This transaction gets the writer when the other one has rolled back.
  await db.transaction(async () => {
    assert.equal(await Promise.race([written, read, refused, 'held']), 'held');
    replica.resume();
  });
  await Promise.all([written, refused]);
  assert.equal((await read).length, 1);
});

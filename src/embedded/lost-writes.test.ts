import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { type EmbeddedDatabase, Quorate } from './interface.ts';
import { temporaryFolder, temporaryNode } from './testing/temporary-node.ts';

const adminPassword = 'a password of this test';
const insert = 'INSERT INTO t (v) VALUES (?)';
const refusal = { code: 'DIVERGED', message: /is not in shop/ };

function follow(node: Quorate) {
  return { host: '127.0.0.1', port: node.address?.port, database: 'shop', username: 'admin', password: adminPassword };
}

/** A primary and a replica of it that has everything, and gets nothing more. */
async function cutOffReplica(one: Quorate, two: Quorate) {
  const former = await one.openOrCreate('shop');
  await former.run('CREATE TABLE t (v)');
  const kept = await former.run(insert, ['kept']);
  const replica = await two.replica('shop', follow(one));
  await replica.waitFor(kept.position);
  await two.updateDatabase('shop', { replicationEnabled: false });
  return { former, replica, kept: kept.position };
}

test('the token of a write that a promotion has lost is refused at once, whatever has its number now', async () => {
  await using one = await temporaryNode({ listen: { port: 0 }, adminPassword });
  await using two = await temporaryNode();
  const { former, replica: promoted, kept } = await cutOffReplica(one.node, two.node);
  const lost = await former.run(insert, ['lost']);
  const far = await former.batch([insert, insert, insert].map((sql) => ({ sql, args: ['lost, too'] })));
  const waiting = promoted.waitFor(lost.position, { timeoutMs: 60_000 });
  await Promise.all([
    assert.rejects(waiting, refusal),
    two.node.updateDatabase('shop', { role: 'primary', force: true }),
  ]);
  const newer = await promoted.run(insert, ['new']);
  for (const { position } of [lost, far]) {
    await assert.rejects(promoted.waitFor(position, { timeoutMs: 60_000 }), refusal);
    await assert.rejects(promoted.all('SELECT 1', [], { consistency: { position } }), refusal);
  }
  for (const position of [kept, newer.position, promoted.position()]) {
    await promoted.waitFor(position, { timeoutMs: 0 });
  }
  // The former primary has that number, too, and has not heard of the term.
  await former.run(insert, ['further']);
  await assert.rejects(former.waitFor(newer.position, { timeoutMs: 50 }), { code: 'WAIT_TIMEOUT' });
  assert.equal((await promoted.digest()).position, promoted.position());
});

test('a lost write is known as lost after a restart, and on a replica that got a snapshot and no log', async () => {
  await using one = await temporaryNode({ listen: { port: 0 }, adminPassword });
  using folder = temporaryFolder();
  const options = { directory: folder.path, listen: { port: 0 }, adminPassword, limits: { snapshotSeedBytes: 1 } };
  let lost: string;
  {
    await using two = await Quorate.open(options);
    const { former, replica } = await cutOffReplica(one.node, two);
    lost = (await former.run(insert, ['lost'])).position;
    await two.updateDatabase('shop', { role: 'primary', force: true });
    await replica.run('CREATE TABLE large (body)');
    await replica.run('INSERT INTO large VALUES (0)');
    for (let round = 0; round < 30; round += 1) {
      await replica.run('UPDATE large SET body = randomblob(100000)');
    }
  }
  await using again = await Quorate.open(options);
  await using three = await temporaryNode();
  const promoted = await again.openOrCreate('shop');
  const seeded = await three.node.replica('shop', follow(again));
  await seeded.waitFor(promoted.position(), { timeoutMs: 60_000 });
  const isRefused = (db: EmbeddedDatabase) => assert.rejects(db.waitFor(lost), refusal);
  await Promise.all([promoted, seeded].map(isRefused));
  const contents = readdirSync(path.join(three.folder, 'databases', 'shop'));
  assert.ok(contents.includes('content-2'), 'the replica was made from a snapshot');
});

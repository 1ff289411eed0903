/** A client whose primary is replaced while its connections stay open. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect } from 'quorate/client';
import { database, GroupFixture, shortLease } from '../failover/group-fixture.ts';
import { adminPassword } from '../server-process.ts';
import { patienceMs, until, within } from '../until.ts';
import { createLog, HandmadeGroup } from './group.ts';

const hour = 3_600_000;

/** No time limit, ping or regular poll helps such a client: only asking other nodes does. */
const limits = {
  timeoutMs: hour,
  attemptTimeoutMs: hour,
  connectTimeoutMs: hour,
  pingIntervalMs: hour,
  topologyIntervalMs: hour,
};

test('writes, reads, transactions and change streams leave a silent primary when another is elected', async (t) => {
  const servers = await new GroupFixture(t).group(['one', 'two', 'three'], shortLease);
  const [one] = servers;
  const follow = async (idempotent: boolean) => {
    const login = { nodes: servers.map(({ httpUrl }) => httpUrl), database, user: 'admin', password: adminPassword };
    const db = await connect({ ...login, limits, idempotent, readPreference: 'primary' });
    t.after(() => db.close());
    return db;
  };
  const db = await follow(true);
  const unconnected = await follow(true);
  const unkeyed = await follow(false);
  const insert = 'INSERT INTO items (name) VALUES (?)';
  await unkeyed.run(insert, ['before']);
  await until('all nodes are known', () =>
    [db, unconnected, unkeyed].every((client) => client.status().nodes.every(({ nodeId }) => nodeId !== undefined)),
  );
  const changes = db.changes({ heartbeats: true })[Symbol.asyncIterator]();
  await changes.next();
  const streamed = async () => {
    for (let name: unknown; name !== 'after';) {
      name = (await changes.next()).value?.changes[0]?.after?.['name'];
    }
  };
  const suspended = Promise.withResolvers<void>();
  const transaction = db.transaction(async (tx) => {
    await tx.run(insert, ['half']);
    await one.suspend();
    t.after(() => one.stop('SIGKILL'));
    suspended.resolve();
    await tx.run(insert, ['whole']);
  });
  await suspended.promise;
  const waiting = Promise.all([
    assert.rejects(transaction, { code: 'UNAVAILABLE' }),
    assert.rejects(unkeyed.run(insert, ['unkeyed']), { code: 'COMMIT_IN_DOUBT' }),
    db.run(insert, ['after']),
    db.all('SELECT 1'),
    unconnected.all('SELECT 1', [], { consistency: 'linearizable' }),
    streamed(),
    // The first address of this client is silent from the beginning.
    follow(true).then((late) => late.all('SELECT 1')),
  ]);
  await within(patienceMs, waiting);
  const rows = await db.all('SELECT name FROM items ORDER BY id', [], { consistency: 'linearizable' });
  assert.deepEqual(rows, [{ name: 'before' }, { name: 'after' }]);
});

test('a slow write stays on a healthy primary, and leaves one that still answers but is replaced', async (t) => {
  const group = await HandmadeGroup.start(t, []);
  const [replica] = group.replicas;
  assert.ok(replica !== undefined);
  const db = await group.connect({ limits: { ...limits, probeIntervalMs: 20 } }, [group.primary, replica]);
  await db.run(createLog);
  await group.caughtUp(replica);
  const locked = Promise.withResolvers<void>();
  const released = Promise.withResolvers<void>();
  const blocker = (await group.connect({ limits })).transaction(async () => {
    locked.resolve();
    await released.promise;
  });
  await locked.promise;
  const write = db.run("INSERT INTO log (entry) VALUES ('waiting')");
  const latencies = new Set<unknown>();
  await until('the replica was asked several times', () => {
    latencies.add(db.status().nodes.find(({ url }) => url === replica.httpUrl)?.latencyMs);
    return latencies.size > 5;
  });
  assert.equal(db.status().failedAttempts, 0);
  await group.promote(replica);
  await within(patienceMs, write);
  assert.deepEqual(await replica.query('defaultdb', 'SELECT entry FROM log'), [['waiting']]);
  released.resolve();
  await blocker.catch(() => {});
});

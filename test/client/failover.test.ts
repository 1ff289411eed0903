/** A client of servers whose primary is killed, and another one is promoted by hand. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect, isQuorateError } from 'quorate/client';
import { adminPassword, ServerFixture } from '../server-process.ts';
import { until } from '../until.ts';
import { createLog, HandmadeGroup } from './group.ts';

test('from one address a client finds all nodes, and who is primary', async (t) => {
  const group = await HandmadeGroup.start(t, [], []);
  for (const first of [group.primary, ...group.replicas]) {
    const db = await group.connect({}, [first]);
    await until('all nodes are found', () => db.topology.members.every(({ httpUrl }) => httpUrl !== null));
    await until('all nodes are asked', () => db.status().nodes.every(({ nodeId }) => nodeId !== undefined));
    assert.equal(db.topology.primary, group.primary.ready.nodeId);
    assert.deepEqual(
      db.topology.members.map(({ nodeId, httpUrl, role }) => [nodeId, httpUrl, role]).sort(),
      [group.primary, ...group.replicas]
        .map((server) => [server.ready.nodeId, server.httpUrl, server === group.primary ? 'primary' : 'replica'])
        .sort(),
    );
  }
});

test('writes go on when the primary is killed, none is lost and none is there twice', async (t) => {
  const group = await HandmadeGroup.start(t, [], []);
  const db = await group.connect();
  await db.run(createLog);
  await group.requireAcks(2);
  const changes: (string | null)[] = [];
  db.onTopologyChange(({ primary }) => changes.push(primary));
  let answered = 0;
  let wanted = Infinity;
  const acknowledged: string[] = [];
  // 64 writers; the table has no constraint that would hide a write that is there twice.
  const writer = async (name: number) => {
    for (let i = 0; answered < wanted; i += 1) {
      const entry = `${name}/${i}`;
      await db.run('INSERT INTO log (entry) VALUES (?)', [entry], { timeoutMs: 60_000 });
      acknowledged.push(entry);
      answered += 1;
    }
  };
  await db.batch(['DROP TABLE log', 'CREATE TABLE log (id INTEGER PRIMARY KEY, entry TEXT)']);
  const writers = Array.from({ length: 64 }, (_, name) => writer(name));
  await until('writes are answered', () => answered >= 200);
  await group.primary.stop('SIGKILL');
  // Both hold what was acknowledged, since both had to acknowledge it; the one that has more becomes primary.
  const [first, second] = await Promise.all(group.replicas.map((replica) => replica.database('defaultdb')));
  const longer = (first?.tipTxId ?? 0) >= (second?.tipTxId ?? 0) ? 0 : 1;
  const promoted = group.replicas[longer];
  assert.ok(promoted !== undefined);
  await group.promote(promoted);
  const before = answered;
  await until('writes are answered again', () => answered > before + 200);
  wanted = 0;
  await Promise.all(writers);
  const rows = await db.all<{ entry: string }>('SELECT entry FROM log', [], { consistency: 'linearizable' });
  const entries = rows.map(({ entry }) => entry);
  assert.equal(new Set(entries).size, entries.length, 'a write is there twice');
  const stored = new Set(entries);
  assert.deepEqual(
    acknowledged.filter((entry) => !stored.has(entry)),
    [],
    'a write that was acknowledged is lost',
  );
  assert.ok(changes.includes(promoted.ready.nodeId));
});

test('a write whose answer was lost is asked for, and told once', async (t) => {
  const group = await HandmadeGroup.start(t, []);
  const db = await group.connect();
  await db.run(createLog);
  await group.requireAcks(1);
  const [replica] = group.replicas;
  assert.ok(replica !== undefined);
  await replica.suspend();
  t.after(() => replica.stop('SIGKILL'));
  const impatient = await group.connect({ limits: { attemptTimeoutMs: 300 } });
  const write = impatient.run("INSERT INTO log (entry) VALUES ('once')", [], { timeoutMs: 60_000 });
  // An earlier attempt may have ended before the primary began with it.
  await group.primary.until('defaultdb', ({ ackStatus }) => ackStatus === 'waiting');
  const { doubts } = impatient.status();
  await until('its answer is missing', () => impatient.status().doubts > doubts);
  replica.resume();
  const { repeated, position } = await write;
  assert.equal(repeated, true);
  assert.match(position, /^q1-/);
  assert.deepEqual(await db.all('SELECT count(*) AS n FROM log', [], { consistency: 'linearizable' }), [{ n: 1 }]);
});

test('a transaction whose commit was not answered is asked for', async (t) => {
  const group = await HandmadeGroup.start(t, []);
  const [replica] = group.replicas;
  assert.ok(replica !== undefined);
  const db = await group.connect({ limits: { attemptTimeoutMs: 2_000 } });
  await db.run(createLog);
  await group.requireAcks(1);
  const transaction = db.transaction(
    async (tx) => {
      await tx.run("INSERT INTO log (entry) VALUES ('commit')");
      await replica.suspend();
      return 'done';
    },
    { timeoutMs: 60_000 },
  );
  let isOver = false;
  const ended = transaction
    .catch((error: unknown) => (isQuorateError(error) ? error.code : error))
    .finally(() => {
      isOver = true;
    });
  await group.primary.until('defaultdb', ({ ackStatus }) => ackStatus === 'waiting');
  await until('the client asks for it', () => isOver || db.status().operations > 0);
  replica.resume();
  // On a busy machine, the claim of its key is not answered in time either.
  const outcome = await ended;
  assert.ok(outcome === 'done' || outcome === 'COMMIT_IN_DOUBT', String(outcome));
  await until('it is committed', async () => (await db.all('SELECT 1 FROM log')).length === 1);
});

test('a write that nobody can answer for in time is in doubt, and one without a key is at once', async (t) => {
  const group = await HandmadeGroup.start(t, []);
  const limits = { attemptTimeoutMs: 300 };
  const db = await group.connect({ limits });
  await db.run(createLog);
  await group.requireAcks(1);
  const [replica] = group.replicas;
  assert.ok(replica !== undefined);
  // It stays connected: without a connection the write would be refused and not begun.
  await replica.suspend();
  t.after(() => replica.stop('SIGKILL'));
  const insert = "INSERT INTO log (entry) VALUES ('perhaps')";
  await assert.rejects(db.run(insert, [], { timeoutMs: 1_500 }), { code: 'COMMIT_IN_DOUBT' });
  const unkeyed = await group.connect({ limits, idempotent: false });
  const startMs = Date.now();
  await assert.rejects(unkeyed.run(insert, [], { timeoutMs: 60_000 }), { code: 'COMMIT_IN_DOUBT' });
  assert.ok(Date.now() - startMs < 30_000, 'it was not sent again');
});

test('operations wait for a free stream, and not longer than their time', async (t) => {
  const group = await HandmadeGroup.start(t);
  const db = await group.connect({ limits: { maxStreams: 1 } });
  await db.run(createLog);
  const all = Array.from({ length: 50 }, (_, i) => db.run('INSERT INTO log (entry) VALUES (?)', [`entry ${i}`]));
  assert.equal(new Set((await Promise.all(all)).map(({ position }) => position)).size, 50);
  const held = Promise.withResolvers<void>();
  const transaction = db.transaction(async (tx) => {
    await tx.all('SELECT 1');
    await assert.rejects(db.all('SELECT 1', [], { timeoutMs: 300 }), { code: 'OVERLOADED' });
    held.resolve();
  });
  await Promise.all([held.promise, transaction]);
  assert.deepEqual(await db.all('SELECT count(*) AS n FROM log'), [{ n: 50 }]);
});

test('an interactive transaction fails cleanly when its primary dies', async (t) => {
  const group = await HandmadeGroup.start(t, []);
  const db = await group.connect();
  await db.run(createLog);
  const [replica] = group.replicas;
  assert.ok(replica !== undefined);
  await group.caughtUp(replica);
  const transaction = db.transaction(async (tx) => {
    await tx.run("INSERT INTO log (entry) VALUES ('half')");
    await group.primary.stop('SIGKILL');
    await tx.run("INSERT INTO log (entry) VALUES ('whole')");
  });
  await assert.rejects(
    transaction,
    (error) => isQuorateError(error) && error.code === 'UNAVAILABLE' && error.retryable,
  );
  await group.promote(replica);
  const value = await db.transaction(async (tx) => {
    await tx.run("INSERT INTO log (entry) VALUES ('again')");
    const [row] = await tx.all<{ n: number }>('SELECT count(*) AS n FROM log');
    return row?.n;
  });
  assert.equal(value, 1);
  assert.deepEqual(await db.all('SELECT entry FROM log'), [{ entry: 'again' }]);
});

test('a client goes on after the server has given up one of its transactions', async (t) => {
  const server = await new ServerFixture(t).start('server', '--transaction-idle-timeout=200ms');
  const user = { user: 'admin', password: adminPassword };
  const options = { nodes: [server.httpUrl], database: 'defaultdb', ...user };
  await using db = await connect(options);
  await using other = await connect(options);
  await db.run(createLog);
  const transaction = db.transaction(async (tx) => {
    await tx.run("INSERT INTO log (entry) VALUES ('half')");
    // Others can write when it was given up.
    await other.run("INSERT INTO log (entry) VALUES ('other')");
    await tx.run("INSERT INTO log (entry) VALUES ('whole')");
  });
  await assert.rejects(transaction, { code: 'TRANSACTION_TIMEOUT' });
  for (const entry of ['one', 'two', 'three']) {
    await db.run('INSERT INTO log (entry) VALUES (?)', [entry]);
  }
  assert.deepEqual(await db.get('SELECT count(*) AS n FROM log', [], { consistency: 'linearizable' }), { n: 4 });
});

test('what a client cannot send disturbs nobody else, and no stream is used again after an error', async (t) => {
  const server = await new ServerFixture(t).start('server', '--hrana-max-request-bytes=1MiB');
  const user = { user: 'admin', password: adminPassword };
  const limits = { attemptTimeoutMs: 300 };
  await using db = await connect({ nodes: [server.httpUrl], database: 'defaultdb', limits, ...user });
  await db.run('CREATE TABLE items (id INTEGER PRIMARY KEY, value)');
  const slow =
    'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3000000) SELECT count(*) FROM n';
  const open = Promise.withResolvers<void>();
  const undisturbed = db.transaction(async (tx) => {
    await tx.run('INSERT INTO items (value) VALUES (1)');
    await open.promise;
    return await tx.get('SELECT count(*) AS n FROM items');
  });
  const get = (value: unknown, options = {}) => db.get('SELECT ? AS v', [value as string], options);
  await assert.rejects(get(2n ** 64n), { code: 'INVALID_ARGUMENT' });
  await assert.rejects(db.all('SELECT ?', new Array(1)), { code: 'INVALID_ARGUMENT' });
  await assert.rejects(db.get(undefined as unknown as string), { code: 'PROTOCOL_ERROR' });
  await assert.rejects(get('x'.repeat(2 ** 20)), { code: 'MESSAGE_TOO_LARGE' });
  assert.deepEqual(await get('one', { consistency: { maxLagMs: 1000.5 } }), { v: 'one' });
  open.resolve();
  assert.deepEqual(await undisturbed, { n: 1 });
  assert.deepEqual(await db.get('SELECT 9e999 AS high, -9e999 AS low'), { high: Infinity, low: -Infinity });

  const late = db.transaction((tx) => Promise.all([1, 2, 3].map(() => tx.all(slow))));
  await assert.rejects(late, { code: 'UNAVAILABLE' });
  await db.run('INSERT INTO items (value) VALUES (2)');
  assert.equal(db.status().nodes[0]?.streams, 0);
});

test('a primary that was killed comes back as one of a lower term, and nobody writes there', async (t) => {
  const group = await HandmadeGroup.start(t, []);
  const [replica] = group.replicas;
  assert.ok(replica !== undefined);
  const db = await group.connect({}, [group.primary, replica]);
  await db.run(createLog);
  await group.caughtUp(replica);
  await group.promote(replica);
  await until('the new primary is known', () => db.topology.primary === replica.ready.nodeId);
  await db.run("INSERT INTO log (entry) VALUES ('new')");
  assert.deepEqual(await group.primary.query('defaultdb', 'SELECT entry FROM log'), []);
  assert.deepEqual(await replica.query('defaultdb', 'SELECT entry FROM log'), [['new']]);
});

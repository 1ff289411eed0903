/** A client of a group whose members elect the primary themselves. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import { type TestContext, test } from 'node:test';
import { type ConnectOptions, connect, isQuorateError, type MemberView } from 'quorate/client';
import { createItems, database, formGroup, GroupFixture, shortLease, untilLeader } from '../failover/group-fixture.ts';
import { LateLinks, lateLinksMissing } from '../failover/late-links.ts';
import { adminPassword, type ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';

const password = { user: 'admin', password: adminPassword };

async function follow(t: TestContext, server: ServerProcess, options: Partial<ConnectOptions> = {}) {
  const db = await connect({ nodes: [server.httpUrl], database, ...password, ...options });
  t.after(() => db.close());
  return db;
}

/** Writers that note what was answered, until they are stopped. */
function writersOf(db: Awaited<ReturnType<typeof follow>>, count: number) {
  const acknowledged: string[] = [];
  let goesOn = true;
  const write = async (writer: number) => {
    for (let i = 0; goesOn; i += 1) {
      await db.run('INSERT INTO items (name) VALUES (?)', [`${writer}/${i}`], { timeoutMs: 60_000 });
      acknowledged.push(`${writer}/${i}`);
    }
  };
  const running = Promise.all(Array.from({ length: count }, (_, writer) => write(writer)));
  return {
    more: async (n: number) => {
      const before = acknowledged.length;
      await until('writes are answered', () => acknowledged.length >= before + n);
    },
    stop: async () => {
      goesOn = false;
      await running;
      return acknowledged;
    },
  };
}

/** Names of all items up to `last`, from a change stream that begins at the current primary. */
async function streamedNames(t: TestContext, server: ServerProcess, last: string): Promise<ReadonlySet<unknown>> {
  const db = await follow(t, server, { readPreference: 'primary' });
  const names = new Set<unknown>();
  for await (const { changes } of db.changes({ rows: true, consumer: server.ready.nodeId, tables: ['items'] })) {
    for (const { after } of changes) {
      names.add(after?.['name']);
    }
    if (names.has(last)) {
      break;
    }
  }
  return names;
}

async function assertOnce(db: Awaited<ReturnType<typeof follow>>, acknowledged: readonly string[]): Promise<void> {
  const rows = await db.all<{ name: string }>('SELECT name FROM items', [], { consistency: 'linearizable' });
  const names = rows.map(({ name }) => name);
  const stored = new Set(names);
  assert.equal(stored.size, names.length, 'a write is there twice');
  const lost = acknowledged.filter((name) => !stored.has(name));
  assert.deepEqual(lost, [], 'a write that was acknowledged is lost');
}

test('writes and change streams go on through a switchover and a killed primary, without loss', async (t) => {
  const fixture = new GroupFixture(t);
  const [one, two, three] = await fixture.group(['one', 'two', 'three']);
  const db = await follow(t, three);
  const writers = writersOf(db, 32);
  await writers.more(100);
  const fromFirst = streamedNames(t, one, 'end');
  await writers.more(1);
  const groups = await three.client().then((client) => client.groups);
  const open = db.transaction(async (tx) => {
    await tx.run("INSERT INTO items (name) VALUES ('half')");
    await groups.switchover({ database, to: 'two', dryRun: false });
    await tx.run("INSERT INTO items (name) VALUES ('whole')");
  });
  await assert.rejects(open, (error) => isQuorateError(error) && error.retryable);
  await until('the new primary is known', () => db.topology.primary === two.ready.nodeId);
  const fromSecond = streamedNames(t, three, 'end');
  await writers.more(100);
  const unchanged = { remove: '', clearMaxLag: false, acks: undefined, maxLag: undefined };
  await (await three.client()).groups.update({ database, ...unchanged, ...shortLease });
  await two.stop('SIGKILL');
  await writers.more(100);
  const acknowledged = await writers.stop();
  await assertOnce(db, acknowledged);
  await db.run("INSERT INTO items (name) VALUES ('end')");
  for (const names of await Promise.all([fromFirst, fromSecond])) {
    const missing = acknowledged.filter((name) => !names.has(name));
    assert.deepEqual(missing, [], 'a change stream has skipped a write');
  }
  await until('the leader is known', async () => {
    const leader = await untilLeader([one, three]);
    return db.topology.primary === leader.ready.nodeId;
  });
});

test('a primary that stood still answers no linearizable read with what was overtaken', async (t) => {
  const fixture = new GroupFixture(t);
  const [one, two, three] = await fixture.group(['one', 'two', 'three'], shortLease);
  const db = await follow(t, one);
  await db.run("INSERT INTO items (name) VALUES ('before')");
  const { token } = await (await one.client()).login('admin', adminPassword);
  await until('all members are known', () => db.topology.members.every(({ httpUrl }) => httpUrl !== null));
  await one.suspend();
  await untilLeader([two, three], (server) => server !== one);
  await db.run("INSERT INTO items (name) VALUES ('after')", [], { timeoutMs: 60_000 });
  // It waits in the buffers of the process that stands still, which takes itself for the primary when it goes on.
  const stmt = { sql: 'SELECT count(*) FROM items', quorate: { consistency: { level: 'linearizable' } } };
  const body = JSON.stringify({ requests: [{ type: 'execute', stmt }, { type: 'close' }] });
  const headers = { authorization: `Bearer ${token}` };
  const request = http.request(`${one.httpUrl}/${database}/v3/pipeline`, { method: 'POST', headers });
  request.end(body);
  await once(request, 'finish');
  one.resume();
  const [response] = (await once(request, 'response')) as [http.IncomingMessage];
  const answer = Buffer.concat(await response.toArray()).toString();
  const { results } = JSON.parse(answer) as { results: { error?: { code: string } }[] };
  const code = results[0]?.error?.code ?? '';
  assert.ok(['LEASE_LOST', 'WRONG_ROLE'].includes(code), JSON.stringify(results[0]));
  assert.deepEqual(await db.all('SELECT count(*) AS n FROM items', [], { consistency: 'linearizable' }), [{ n: 2 }]);
});

test('reads go to the own zone, and elsewhere when nobody is left there', async (t) => {
  const fixture = new GroupFixture(t);
  const servers = await Promise.all(
    [['one', 'a'] as const, ['two', 'b'] as const, ['three', 'b'] as const].map(([name, zone]) =>
      fixture.start(name, `--zone=${zone}`),
    ),
  );
  const [one, two, three] = servers as [ServerProcess, ServerProcess, ServerProcess];
  await createItems(one);
  await formGroup(servers);
  const db = await follow(t, two, { zone: 'b', consistency: 'any' });
  const isReady = ({ state }: MemberView) => state === 'open' || state === 'streaming';
  await until('all members are ready', () => {
    const known = db.status().nodes.filter(({ nodeId }) => nodeId !== undefined);
    return known.length === 3 && db.topology.members.every(isReady);
  });
  const inZone = [two.httpUrl, three.httpUrl];
  for (let i = 0; i < 20; i += 1) {
    await db.all('SELECT 1');
  }
  const connected = () => db.status().nodes.flatMap(({ url, isConnected }) => (isConnected ? [url] : []));
  assert.ok(
    connected().every((url) => inZone.includes(url)),
    connected().join(),
  );
  await Promise.all([two.stop('SIGKILL'), three.stop('SIGKILL')]);
  assert.deepEqual(await db.all('SELECT 1 AS one'), [{ one: 1 }]);
  assert.ok(connected().includes(one.httpUrl));
});

test('clients that were idle during a switchover follow it, and those of other databases keep their transactions', async (t) => {
  const [one, two] = await new GroupFixture(t).group(['one', 'two', 'three']);
  const limits = { topologyIntervalMs: 10 };
  const idle = await follow(t, one, { limits, idempotent: false });
  await idle.run("INSERT INTO items (name) VALUES ('before')");
  const other = await follow(t, one, { limits, database: 'defaultdb' });
  await other.transaction(async (tx) => {
    await tx.run('CREATE TABLE untouched (value)');
    await (await one.client()).groups.switchover({ database, to: 'two', dryRun: false });
    await idle.run("INSERT INTO items (name) VALUES ('after')");
  });
  assert.equal(idle.topology.primary, two.ready.nodeId);
  assert.deepEqual(await idle.all('SELECT name FROM items ORDER BY id'), [{ name: 'before' }, { name: 'after' }]);
});

test('a switchover fails no write if the client learns of the new primary before the old one does', {
  skip: lateLinksMissing,
}, async (t) => {
  const names = ['one', 'two', 'three'] as const;
  const links = await LateLinks.open(t, names);
  const servers = await new GroupFixture(t, undefined, (name) => ({ args: links.flags(name) })).group(names);
  const [one, two] = servers;
  const nodes = servers.map(({ httpUrl }) => httpUrl);
  // A write without a key cannot be repeated, so it fails if the client stops waiting for the old primary.
  const db = await follow(t, one, { nodes, limits: { topologyIntervalMs: 10 }, idempotent: false });
  const writers = writersOf(db, 8);
  await writers.more(8);
  links.delayCallsTo('two', 400);
  await (await one.client()).groups.switchover({ database, to: 'two', dryRun: false });
  links.delayCallsTo('two', 0);
  await until('the new primary is known', () => db.topology.primary === two.ready.nodeId);
  await assertOnce(db, await writers.stop());
});

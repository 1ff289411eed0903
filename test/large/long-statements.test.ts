/** A busy writer keeps its role and its clients, and one whose disk hangs does not. */
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { connect } from 'quorate/client';
import { renewalGraceMs } from '../../src/database/leadership/terms.ts';
import { pingIntervalMs, pingTimeoutMs } from '../../src/server/grpc/keepalive.ts';
import { EtcdCluster, etcdMissing } from '../coordinators/etcd-cluster.ts';
import {
  command,
  createItems,
  database,
  formGroup,
  GroupFixture,
  patientWrites,
  untilEqual,
  untilGroup,
  untilLeader,
} from '../failover/group-fixture.ts';
import { FaultyDisk, faultyDiskMissing } from '../faults/faulty-disk.ts';
import { adminPassword, ServerFixture } from '../server-process.ts';
import { eventually, until } from '../until.ts';
import { insertRowsForIndex, runawayUpdate, slowIndex, uninterruptibleValue } from './workloads.ts';

const leaseMs = 3_000;
const names = ['one', 'two', 'three'] as const;

test('a statement that outlasts the lease and the time limits of writes causes no election and no error', async (t) => {
  const fixture = new GroupFixture(t, undefined, () => ({ args: ['--transaction-total-timeout=3s'] }));
  const servers = await fixture.group(names, { leaseMs });
  const [one, two, three] = servers;
  const acks = { level: 'quorum', acks: 0, whenShort: '', degradeAfterMs: 0, timeoutMs: leaseMs };
  await (await one.client()).groups.update({ database, remove: '', clearMaxLag: false, leaseMs: 0, acks });
  await createItems(one, 'other');
  await one.execute(database, insertRowsForIndex(1.5 * leaseMs));
  const { term } = await untilGroup(one, () => true);

  const indexed = two.execute(database, slowIndex);
  const list = async () => (await (await one.client()).activity.list(database)).statements;
  await eventually(list, ([running]) => (running?.durationMs ?? 0) > leaseMs / 2);
  const waiting = three.execute(database, "INSERT INTO items (name) VALUES ('waits')");
  await one.execute('other', "INSERT INTO items (name) VALUES ('does not wait')");
  assert.equal((await list())[0]?.sql.startsWith('CREATE INDEX'), true);
  await Promise.all([indexed, waiting]);

  await untilEqual(servers);
  const group = await untilGroup(one, () => true);
  assert.deepEqual([group.term, group.leader], [term, one.ready.nodeId]);
  assert.doesNotMatch(one.log + two.log + three.log, /stuck|stalled/);
});

test('the next statement of a long transaction waits for a lease that has expired', {
  skip: etcdMissing,
}, async (t) => {
  const etcd = await EtcdCluster.start({ size: 1 });
  const fixture = new GroupFixture(t, ['--coordinator=etcd', `--etcd-endpoints=${etcd.endpoints}`]);
  t.after(() => etcd.stop());
  const [one, two] = await fixture.group(['one', 'two'], { leaseMs });
  await one.execute(database, insertRowsForIndex(12_000));
  const { activity } = await one.client();
  await using db = await connect({ nodes: [one.httpUrl], database, user: 'admin', password: adminPassword });
  let attempts = 0;
  await db.transaction(async (transaction) => {
    attempts += 1;
    await transaction.run(slowIndex);
    await two.suspend();
    await etcd.suspend(...etcd.members);
    await until('the lease has expired', () => one.log.includes('the lease of this node has expired'));
    const resume = async () => {
      const hasWaited = ({ sql, durationMs }: { sql: string; durationMs: number }) =>
        sql.startsWith('INSERT') && durationMs > renewalGraceMs;
      await eventually(
        () => activity.list(database),
        ({ statements }) => statements.some(hasWaited),
      );
      etcd.signal(etcd.members, 'SIGCONT');
      two.resume();
    };
    await Promise.all([transaction.run("INSERT INTO items (name) VALUES ('waits')"), resume()]);
  });
  assert.equal(attempts, 1);
  await untilEqual([one, two]);
});

test('a replica keeps its connection although it reads nothing while it applies a statement', async (t) => {
  const servers = await new GroupFixture(t, undefined, () => ({ args: ['--unread-timeout=10s'] })).group([
    'one',
    'two',
  ]);
  const [one, two] = servers;
  await one.execute(database, insertRowsForIndex(1.2 * (pingIntervalMs + pingTimeoutMs)));
  const logLength = two.log.length;
  await one.execute(database, slowIndex);
  // This is more than the window of the connection.
  await one.execute(database, 'INSERT INTO items (name) VALUES (randomblob(12000000))');
  await untilEqual(servers);
  assert.doesNotMatch(two.log.slice(logLength), /backing-off/);
});

test('quorate migrate shows how far the primary of a long migration is, also through another node', async (t) => {
  const fixture = new GroupFixture(t);
  const one = await fixture.startCluster('one');
  const two = await fixture.start('two', '--join');
  await createItems(one);
  await untilGroup(two, ({ members }) => members.length === 2 && members.every(({ learner }) => !learner));
  await one.execute(database, insertRowsForIndex(4_000));
  const folder = path.join(fixture.root, 'migrations');
  mkdirSync(folder);
  writeFileSync(path.join(folder, '1_backfill.sql'), runawayUpdate);
  const output = await command(two, 'migrate', folder, `--databases=${database}`, '--baseline=none');
  assert.match(output, /^shop on one: \d+ rows, .*B in \d+ s$/m);
  assert.match(output, /^1 migrated/m);
});

test('a primary whose disk hangs is replaced', { skip: faultyDiskMissing }, async (t) => {
  const place = (name: string) => ({ ...patientWrites(), ...(name === 'one' && { command: disk.serverCommand }) });
  const fixture = new GroupFixture(t, undefined, place);
  const disk: FaultyDisk = new FaultyDisk(fixture.root);
  const servers = await fixture.group(names, { leaseMs });
  const [one, two, three] = servers;
  disk.set({ database, call: 'fdatasyncSync', effect: 'hang' });
  const hanging = one.execute(database, "INSERT INTO items (name) VALUES ('in doubt')").catch(() => {});
  await untilLeader([two, three]);
  await two.execute(database, "INSERT INTO items (name) VALUES ('later')");
  disk.repair();
  await hanging;
  await untilEqual(servers);
});

test('a statement that exceeds write-timeout and cannot be interrupted causes a failover', async (t) => {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const servers = await Promise.all(names.map((name) => fixture.start(name, '--write-timeout=3s')));
  const [one, ...others] = servers;
  assert.ok(one);
  await createItems(one);
  await formGroup(servers, database, [], leaseMs);
  one.execute(database, `INSERT INTO items (name) SELECT ${uninterruptibleValue}`).catch(() => {});
  const successor = await untilLeader(others);
  await successor.execute(database, "INSERT INTO items (name) VALUES ('later')");
  assert.deepEqual(await successor.query(database, 'SELECT name FROM items'), [['later']]);
});

test('with its default time limits, the client waits for a long write and for the one behind it', async (t) => {
  const server = await new ServerFixture(t).start('server');
  await createItems(server);
  // An attempt of the client has 10 s.
  await server.execute(database, insertRowsForIndex(12_000));
  await using db = await connect({ nodes: [server.httpUrl], database, user: 'admin', password: adminPassword });
  const indexed = db.run(slowIndex);
  const { activity } = await server.client();
  await eventually(
    () => activity.list(database),
    ({ statements }) => statements.length === 1,
  );
  const [index, insert] = await Promise.all([indexed, db.run("INSERT INTO items (name) VALUES ('waits')")]);
  assert.deepEqual([index.repeated, insert.repeated, insert.changes], [false, false, 1]);
});

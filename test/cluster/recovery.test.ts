/** Machines of a cluster whose disks were put back or damaged. */
import assert from 'node:assert/strict';
import { cpSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { eventually } from '../until.ts';
import { type MachineName, Machines } from './machines.ts';

const skip = process.platform === 'linux' ? etcdMissing : 'several machines on one need the addresses of Linux';

interface ListedGroup {
  readonly database: string;
  readonly leaseMs: number;
  readonly members: readonly { readonly name: string; readonly learner: boolean }[];
}

async function groupsOn(machines: Machines, name: MachineName): Promise<readonly ListedGroup[]> {
  return JSON.parse(await machines.run(name, 'group', 'list'));
}

async function untilVoters(machines: Machines, name: MachineName, members: number): Promise<void> {
  const votersOf = (group: ListedGroup) => group.members.filter(({ learner }) => !learner).length;
  await eventually(
    () => groupsOn(machines, name),
    (groups) => groups.length === 3 && groups.every((group) => votersOf(group) === members),
  );
}

/** Three machines with the table `orders` in the database `shop`. */
async function threeMachines(t: TestContext): Promise<Machines> {
  const machines = await Machines.onLoopback(t);
  const [second = '', third = ''] = await machines.create('one');
  await machines.join('two', 'one', second);
  await machines.join('three', 'one', third);
  await machines.logIn('one');
  await machines.run('one', 'database', 'create', 'shop');
  await machines.query('one', 'CREATE TABLE orders (id INTEGER PRIMARY KEY)');
  await machines.untilComplete('one', 3);
  await untilVoters(machines, 'one', 3);
  return machines;
}

const countOn = (machines: Machines, name: MachineName) => machines.query(name, 'SELECT count(*) FROM orders');

test('a machine from an old disk image has no vote until it has the writes that it has acknowledged', {
  skip,
}, async (t) => {
  const machines = await threeMachines(t);
  await machines.logIn('two');
  const image = `${machines.folder('two')}-image`;
  await machines.stop('two');
  cpSync(machines.folder('two'), image, { recursive: true });
  await machines.start('two');
  await machines.untilComplete('one', 3);

  // Only the first two machines get this write.
  await machines.stop('three');
  await eventually(
    () =>
      machines.query('one', 'INSERT OR IGNORE INTO orders VALUES (1) RETURNING 1').then(
        () => true,
        () => false,
      ),
    Boolean,
  );
  await machines.stop('two', 'SIGKILL');
  await machines.stop('one', 'SIGKILL');
  machines.loseDisk('two');
  cpSync(image, machines.folder('two'), { recursive: true });

  await Promise.all([machines.start('three'), machines.start('two')]);
  // Together they are a majority of etcd, but must not elect a primary that lacks the write.
  await untilVoters(machines, 'two', 2);
  await assert.rejects(machines.query('two', 'INSERT INTO orders VALUES (2)'));
  await machines.start('one');
  await untilVoters(machines, 'one', 3);
  await machines.untilComplete('one', 3);
  await eventually(
    () => countOn(machines, 'two'),
    (count) => count === 1,
  );
});

test('a cluster whose etcd has lost all data continues with the databases and rules of one machine', {
  skip,
}, async (t) => {
  const machines = await threeMachines(t);
  await machines.run('one', 'group', 'update', 'shop', '--lease', '4s');
  await machines.query('one', 'INSERT INTO orders VALUES (1)');
  const remembered = () => readFileSync(path.join(machines.folder('one'), 'groups.json'), 'utf8');
  await machines.stop('three');
  await machines.stop('two');
  await machines.stop('one');
  assert.match(remembered(), /"leaseMs":4000/);
  for (const name of ['one', 'two', 'three'] as const) {
    rmSync(path.join(machines.folder(name), 'etcd', 'data'), { recursive: true });
  }

  const databases = ['defaultdb', 'shop', 'systemdb'];
  const { unusableEtcd, ...recovery } = JSON.parse(
    await machines.run('one', 'cluster', 'recover', '--dir', machines.folder('one')),
  );
  assert.deepEqual(recovery, { databases, mayLoseWrites: databases, lost: [] });
  assert.match(unusableEtcd, /no data/);
  await machines.start('one');
  await machines.query('one', 'INSERT INTO orders VALUES (2)');
  assert.equal((await groupsOn(machines, 'one')).find(({ database }) => database === 'shop')?.leaseMs, 4_000);

  machines.loseDisk('two');
  await machines.join('two', 'one', await machines.newToken('one'));
  await untilVoters(machines, 'one', 2);
  await machines.logIn('two');
  await eventually(
    () => countOn(machines, 'two'),
    (count) => count === 2,
  );
});

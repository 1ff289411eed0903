/** The simulated etcd cannot diverge silently as the real one does, so this history runs on real servers. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Machines } from '../cluster/machines.ts';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { Chance } from '../simulation/chance.ts';
import { eventually, until } from '../until.ts';
import { Fleet } from './fleet.ts';
import { Ledger, rowText } from './ledger.ts';
import { Operator } from './operator.ts';
import { RealMachines } from './real-machines.ts';

const skip = process.platform === 'linux' ? etcdMissing : 'several machines on one need the addresses of Linux';

/** Each is a few entries in the log of etcd. */
const changesOfGroup = 20;

test('a machine that meets two others from old images follows them, and saves what only it has', {
  skip,
}, async (t) => {
  const machines = await Machines.onLoopback(t);
  const cluster = new RealMachines(machines);
  const fleet = new Fleet(cluster);
  const operator = new Operator(fleet, new Ledger(fleet), new Chance(1, 'advice'));
  const all = ['one', 'two', 'three'] as const;
  const restored = ['two', 'three'] as const;
  const killAll = () => Promise.all(all.map((name) => fleet.stop(name, 'kill')));
  const write = (name: 'one' | 'two', row: number) =>
    until(`${name} takes a write`, () =>
      cluster.run(name, 'query', 'shop', `INSERT OR IGNORE INTO orders VALUES (${row}, '${rowText(row)}')`).then(
        () => true,
        () => false,
      ),
    );
  await fleet.create('one');
  await fleet.join('two', 'one');
  await fleet.join('three', 'one');
  await operator.repair();
  await killAll();
  for (const name of restored) {
    cluster.takeImage(name);
  }
  await fleet.start(all);
  await write('one', 1);
  await killAll();

  for (const name of restored) {
    cluster.restoreImage(name);
  }
  await fleet.start(restored);
  await write('two', 2);
  // The log of the two must become longer than that of the third, which otherwise would not follow them at all.
  for (let count = 1; count <= changesOfGroup; count += 1) {
    await cluster.run('two', 'group', 'pause', 'shop', '--for', `${count}m`);
    await cluster.run('two', 'group', 'resume', 'shop');
  }
  // The history with the later term wins. Terms follow the revisions of etcd, so an election now makes that of the two the later one.
  await until('the two elect a primary again', async () => {
    const switchOver = (to: string) => cluster.run('two', 'switchover', 'shop', '--to', to).then(Boolean, () => false);
    return (await switchOver('two')) || (await switchOver('three'));
  });
  await write('two', 2);
  await fleet.start(['one']);
  await until('one replaces its member of etcd', () =>
    cluster.lines.some((line) => line.includes('one logs') && line.includes('gives up its member')),
  );
  await operator.repair();
  await write('one', 3);
  for (const name of all) {
    await eventually(
      () => cluster.rows(name),
      (rows) => String(rows) === '2,3',
    );
  }
  assert.ok(cluster.savedText('one').includes(rowText(1)));
});

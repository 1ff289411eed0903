/** The random operations never pause failover, so the advice for that state is followed here, word for word, on real servers. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Machines } from '../cluster/machines.ts';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { Chance } from '../simulation/chance.ts';
import { eventually } from '../until.ts';
import { Fleet } from './fleet.ts';
import { Ledger } from './ledger.ts';
import { Operator } from './operator.ts';
import { RealMachines } from './real-machines.ts';

const skip = process.platform === 'linux' ? etcdMissing : 'several machines on one need the addresses of Linux';

test('while failover is paused, status advises a failover that is accepted and loses nothing', { skip }, async (t) => {
  const cluster = new RealMachines(await Machines.onLoopback(t));
  const fleet = new Fleet(cluster);
  const ledger = new Ledger(fleet);
  await fleet.create('one');
  await fleet.join('two', 'one');
  await fleet.join('three', 'one');
  await new Operator(fleet, ledger, new Chance(1, 'advice')).repair();
  await cluster.run('one', 'group', 'pause', 'shop', '--for', '1h');
  assert.ok(await ledger.write(['one']));
  await fleet.stop('one', 'kill');

  const adviceForm = /^Start one again\. Or choose a primary: quorate (failover shop --to \w+)$/;
  const { advice } = await eventually(
    () => cluster.status('two'),
    (status) => adviceForm.test(status.advice),
  );
  await cluster.run('two', ...advice.replace(adviceForm, '$1').split(' '));
  assert.ok(await ledger.write(['two']));
  await ledger.audit();
});

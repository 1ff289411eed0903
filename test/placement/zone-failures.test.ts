import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ZoneFailure } from '../../src/node/status/assess/zone-outlook.ts';
import type { EtcdMember, Finding } from '../../src/proto/interface.ts';
import { type MachineName, Machines } from '../cluster/machines.ts';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { eventually } from '../until.ts';

const skip = process.platform === 'linux' ? etcdMissing : 'several machines on one need the addresses of Linux';

const zones = { a: ['one', 'two'], b: ['three', 'four'], c: ['five', 'six'] } as const;

interface Status {
  readonly outlook: readonly Finding[];
  readonly etcd?: readonly EtcdMember[];
  readonly zoneFailures?: readonly ZoneFailure[];
}

test('machines that have joined zone by zone survive the loss of each zone, as their status says', {
  skip,
}, async (t) => {
  const machines = await Machines.onLoopback(t);
  const join = async (name: MachineName, zone: string) =>
    machines.join(name, 'one', await machines.newToken('one'), '--zone', zone);
  const untilOutlook = (name: MachineName, expected: string) =>
    eventually(
      async () => JSON.parse(await machines.run(name, 'status')) as Status,
      ({ outlook, etcd }) => etcd?.length === 3 && outlook.some(({ text }) => text === expected),
    );
  const untilDone = (name: MachineName, ...args: string[]) =>
    eventually(
      () => machines.run(name, ...args).then(() => '', String),
      (failure) => failure === '',
    );
  await machines.create('one', '--zone', 'a');
  await machines.logIn('one');
  await join('two', 'a');
  await join('three', 'b');
  await machines.logIn('three');
  const { zoneFailures } = await untilOutlook('one', 'writes stop if zone a fails');
  assert.deepEqual(zoneFailures?.[0], { zone: 'a', writesContinue: 'no' });
  await join('four', 'b');
  await join('five', 'c');
  await join('six', 'c');
  // The votes move although the cluster has no settings for placement.
  await untilOutlook('one', 'one zone may fail');
  await machines.run('one', 'database', 'create', 'shop', '--copies', '3');
  await machines.query('one', 'CREATE TABLE lost (zone PRIMARY KEY)');

  for (const [zone, names] of Object.entries(zones)) {
    const survivor = zone === 'a' ? 'three' : 'one';
    await untilOutlook(survivor, 'one zone may fail');
    await Promise.all(names.map((name) => machines.stop(name, 'SIGKILL')));
    await untilDone(survivor, 'query', 'shop', `REPLACE INTO lost VALUES ('${zone}')`);
    await untilDone(survivor, 'user', 'create', `user-${zone}`, '--new-password-file', `${machines.root}/password`);
    await untilOutlook(
      survivor,
      `writes stop if zone ${Object.keys(zones)
        .filter((other) => other !== zone)
        .join(' or ')} fails`,
    );
    await Promise.all(names.map((name) => machines.start(name)));
  }
  assert.equal(await machines.query('one', 'SELECT count(*) FROM lost'), 3);

  await machines.run('one', 'database', 'create', 'local', '--copies', '2', '--zones', 'c');
  await untilOutlook('one', 'writes stop if zone c fails');
});

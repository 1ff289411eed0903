/** Random histories hardly ever start a majority from old disk images, so this one is written by hand. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Fleet } from '../../operations/fleet.ts';
import { Ledger } from '../../operations/ledger.ts';
import type { OperatedCluster } from '../../operations/operated-cluster.ts';
import { Operator } from '../../operations/operator.ts';
import { Chance } from '../chance.ts';
import { simulateHistory } from './operations-simulation.ts';

/** An image must be more than 10 s old to be noticed. */
const imageAgeMs = 15_000;

/** Returns whether a failover had to be forced. */
async function startMajorityFromImages(cluster: OperatedCluster, seed: number): Promise<boolean> {
  const fleet = new Fleet(cluster);
  const ledger = new Ledger(fleet);
  const operator = new Operator(fleet, ledger, new Chance(seed, 'advice'));
  const restored = ['one', 'three'] as const;
  await fleet.create('one');
  await fleet.join('two', 'one');
  await fleet.join('three', 'one');
  await operator.repair();
  for (const name of restored) {
    await fleet.stop(name, 'orderly');
    cluster.takeImage(name);
    await fleet.start([name]);
    await operator.repair();
  }
  await cluster.sleep(imageAgeMs);
  assert.ok(await ledger.write(['two']));
  await ledger.audit();

  await Promise.all(fleet.named('running').map((name) => fleet.stop(name, 'kill')));
  for (const name of restored) {
    cluster.restoreImage(name);
    fleet.restored.add(name);
  }
  await fleet.start(['two']);
  await fleet.start(restored);
  await operator.repair();
  assert.ok(await ledger.write(['one']));
  await ledger.audit();
  return operator.steps['forced failover'] > 0;
}

test('with two of three machines from old images, the advised forced failover keeps the rows of the third', async () => {
  let forced = 0;
  for (const seed of [1, 2, 3]) {
    const { defects, traceTail } = await simulateHistory({ seed }, (cluster) => ({
      run: async () => {
        forced += Number(await startMajorityFromImages(cluster, seed));
      },
    }));
    assert.deepEqual(defects, [], [`seed ${seed}`, ...traceTail].join('\n'));
  }
  assert.ok(forced > 0, 'no seed needed the advice');
});

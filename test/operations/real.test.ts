/** The random operations of README.md, with real servers and the installed etcd. */
import { test } from 'node:test';
import { Machines } from '../cluster/machines.ts';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { RandomOperations, summarizeCounts } from './random-operations.ts';
import { RealMachines } from './real-machines.ts';

const skip = process.platform === 'linux' ? etcdMissing : 'several machines on one need the addresses of Linux';

/** Its history has no wait of a minute. */
const seed = 4;

test('status predicts truly, and its advice repairs a real cluster', { skip }, async (t) => {
  const machines = new RealMachines(await Machines.onLoopback(t));
  const history = new RandomOperations(machines, seed);
  await history.run().catch((cause: unknown) => {
    throw new Error([String(cause), ...machines.lines].join('\n'), { cause });
  });
  t.diagnostic(summarizeCounts(history.counts));
});

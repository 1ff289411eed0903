/**
 * `npm run random-operations`: the random operations of README.md, with real servers and the installed etcd. `--seeds N` runs so many, from
 * `--from` on; `--trace` prints all steps, also of seeds that pass. Ends with exit code 1 when a seed fails.
 */
import { parseArgs } from 'node:util';
import { Machines } from '../cluster/machines.ts';
import { RandomOperations, summarizeCounts } from './random-operations.ts';
import { RealMachines } from './real-machines.ts';

const { values } = parseArgs({
  options: {
    from: { type: 'string', default: '1' },
    seeds: { type: 'string', default: '1' },
    trace: { type: 'boolean', default: false },
  },
});

/** Returns whether all was well. */
async function run(seed: number): Promise<boolean> {
  await using cleanup = new AsyncDisposableStack();
  const scope = { after: (action: () => unknown) => cleanup.defer(async () => void (await action())) };
  const machines = new RealMachines(await Machines.onLoopback(scope));
  const history = new RandomOperations(machines, seed);
  const failure = await history.run().then(
    () => undefined,
    (error: unknown) => String(error),
  );
  if (failure !== undefined || values.trace) {
    console.log([...machines.lines, failure ?? ''].join('\n'));
  }
  console.log(`seed ${seed}: ${failure === undefined ? 'well' : 'FAILED'}; ${summarizeCounts(history.counts)}`);
  return failure === undefined;
}

const first = Number(values.from);
for (let seed = first; seed < first + Number(values.seeds); seed += 1) {
  if (!(await run(seed))) {
    process.exitCode = 1;
  }
}

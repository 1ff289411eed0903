/** Runs the random operations of `test/operations` on simulated machines. */
import type { OperatedCluster } from '../../operations/operated-cluster.ts';
import { type OperationCounts, RandomOperations, summarizeCounts } from '../../operations/random-operations.ts';
import { MemberNode } from '../groups/member-node.ts';
import { OpenReaders } from '../groups/open-readers.ts';
import { faithful } from '../mutation.ts';
import { world } from '../simulated-time.ts';
import { Testbed, type TestbedOptions, type TestbedResult } from '../testbed.ts';
import { foreverMs, SimulatedMachines } from './simulated-machines.ts';

export interface OperationsResult extends TestbedResult {
  readonly counts: OperationCounts;
  readonly simulatedMs: number;
}

interface HistoryResult<History> extends TestbedResult {
  readonly history: History;
  readonly simulatedMs: number;
}

export async function simulateOperations(options: TestbedOptions): Promise<OperationsResult> {
  const { history, ...result } = await simulateHistory(
    options,
    (cluster) => new RandomOperations(cluster, options.seed),
  );
  return { ...result, counts: history.counts };
}

/** What the history throws is a defect in the result. */
export async function simulateHistory<History extends { run(): Promise<void> }>(
  options: TestbedOptions,
  createHistory: (cluster: OperatedCluster) => History,
): Promise<HistoryResult<History>> {
  using _mutated = (options.mutation ?? faithful).install();
  using readers = new OpenReaders();
  const testbed = new Testbed('operations', options, 1);
  const machines = new SimulatedMachines(testbed, options.seed, readers);
  using _watched = MemberNode.watchDatabases(machines.nodes);
  const history = createHistory(machines);
  let isOver = false;
  const run = async () => {
    await history.run().catch((error: unknown) => testbed.defect(String(error)));
    isOver = true;
  };
  try {
    testbed.time.after(0, world, () => void run());
    await testbed.advance(
      foreverMs / 100,
      async () => {},
      () => isOver,
    );
    if (!isOver && testbed.isFlawless) {
      testbed.defect('the simulation does not end');
    }
    return { ...testbed.result(), history, simulatedMs: testbed.time.nowMs };
  } finally {
    await testbed.end(machines.nodes);
  }
}

export function summarizeOperations({ seed, defects, counts, simulatedMs }: OperationsResult): string {
  const outcome = defects.length === 0 ? 'well' : 'FAILED';
  return `seed ${seed}: ${outcome} after ${Math.round(simulatedMs / 1_000)} s; ${summarizeCounts(counts)}`;
}

export function describeOperationsFailure({ seed, defects }: OperationsResult): string {
  return [...defects, `again: npm run simulate -- --operations --seed ${seed} --trace`].join('\n');
}

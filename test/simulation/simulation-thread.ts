import { once } from 'node:events';
import { setFlagsFromString } from 'node:v8';
import { Worker } from 'node:worker_threads';
import type { BucketResult } from './bucket/bucket-simulation.ts';
import type { GroupResult } from './groups/group-simulation.ts';
import type { PredictionResult } from './groups/prediction-simulation.ts';
import type { OperationsResult } from './managed/operations-simulation.ts';
import type { Mutation } from './mutation.ts';
import type { PlacementResult } from './placement/placement-simulation.ts';
import type { SimulationResult } from './simulation.ts';

/** Most memory of a simulation is free again after each seed, so it is collected less often. This saves a tenth of the time. */
const memoryFlags = ['--min-semi-space-size=32', '--max-semi-space-size=32', '--initial-old-space-size=500'];

interface Results {
  readonly cluster: SimulationResult;
  readonly group: GroupResult;
  readonly prediction: PredictionResult;
  readonly placement: PlacementResult;
  readonly bucket: BucketResult;
  readonly operations: OperationsResult;
}

export interface SimulationOrder {
  readonly kind: keyof Results;
  readonly seed: number;
  /** Name of a defect that is put in. */
  readonly mutation?: string | undefined;
}

/**
 * Runs simulations for tests, in a thread: node:test follows every promise of the main thread, and a simulation, which is
 * made of promises, takes twice the time there.
 */
export class SimulationThread<Kind extends keyof Results> {
  readonly #kind: Kind;
  #worker: Worker | undefined;

  constructor(kind: Kind) {
    this.#kind = kind;
    memoryFlags.forEach(setFlagsFromString);
  }

  /** One run at a time. Rejects with what the simulation has thrown, which ends the thread; the next run starts another one. */
  async run(seed: number, mutation?: Mutation): Promise<Results[Kind]> {
    const order: SimulationOrder = { kind: this.#kind, seed, mutation: mutation?.name };
    const worker = this.#worker ?? new Worker(new URL('./simulation-worker.ts', import.meta.url));
    this.#worker = undefined;
    worker.ref();
    worker.postMessage(order);
    const [result] = await once(worker, 'message');
    worker.unref();
    this.#worker = worker;
    return result;
  }
}

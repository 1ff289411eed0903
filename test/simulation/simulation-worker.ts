/** What a SimulationThread runs. */

import { parentPort } from 'node:worker_threads';
import { bucketMutations } from './bucket/bucket-mutations.ts';
import { BucketSimulation } from './bucket/bucket-simulation.ts';
import { gateMutations } from './gate-mutations.ts';
import { falsePredictions } from './groups/false-predictions.ts';
import { forgetful, groupMutations } from './groups/group-mutations.ts';
import { GroupSimulation } from './groups/group-simulation.ts';
import { PredictionSimulation } from './groups/prediction-simulation.ts';
import { operationMutations } from './managed/operation-mutations.ts';
import { simulateOperations } from './managed/operations-simulation.ts';
import { mutations } from './mutations.ts';
import { placementMutations } from './placement/placement-mutations.ts';
import { PlacementSimulation } from './placement/placement-simulation.ts';
import { Simulation } from './simulation.ts';
import type { SimulationOrder } from './simulation-thread.ts';

const simulations = {
  cluster: { run: Simulation.run, mutations: [...mutations, ...gateMutations] },
  group: { run: GroupSimulation.run, mutations: [...groupMutations, forgetful] },
  prediction: { run: PredictionSimulation.run, mutations: falsePredictions },
  placement: { run: PlacementSimulation.run, mutations: placementMutations },
  bucket: { run: BucketSimulation.run, mutations: bucketMutations },
  operations: { run: simulateOperations, mutations: operationMutations },
};

parentPort?.on('message', async ({ kind, seed, mutation: name }: SimulationOrder) => {
  const { run, mutations } = simulations[kind];
  const mutation = mutations.find((each) => each.name === name);
  if (name !== undefined && mutation === undefined) {
    throw new Error(`there is no mutation named ${name}`);
  }
  parentPort?.postMessage(await run({ seed, mutation }));
});

/** The entry of the thread that plans a large cluster. It gets the databases in batches, and answers after the nodes have followed. */
import { type MessagePort, parentPort } from 'node:worker_threads';
import { planPlacement } from './placement-plan.ts';
import type { PlannedDatabase, PlannedNode } from './types.ts';

export type PlannerMessage =
  { readonly databases: readonly PlannedDatabase[] } | { readonly nodes: readonly PlannedNode[] };

const port = parentPort as MessagePort;
const batches: (readonly PlannedDatabase[])[] = [];

port.on('message', (message: PlannerMessage) => {
  if ('databases' in message) {
    batches.push(message.databases);
  } else {
    port.postMessage(planPlacement(message.nodes, batches.flat()));
  }
});

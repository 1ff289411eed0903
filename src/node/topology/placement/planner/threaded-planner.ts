/**
 * Runs the planner without blocking the node. A plan for 100,000 databases takes seconds, and a node that renews no lease for so long loses
 * all its primaries. So a large plan is made on a thread of its own, which gets its input in batches.
 */
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { backgroundWork, siblingModule, type Timers } from '../../../../runtime/interface.ts';
import { planPlacement } from './placement-plan.ts';
import type { PlannerMessage } from './planner-thread.ts';
import type { PlacementPlan, PlannedDatabase, PlannedNode } from './types.ts';

/** Number of databases in one message. Fewer than this are planned on the calling thread, which takes less time than starting another. */
export const databasesPerBatch = 2_000;

const threadEntryUrl = siblingModule('planner-thread', import.meta.url);

/**
 * Returns what `planPlacement` does.
 * @param databases is read in batches, between which other work runs
 */
export async function planWithoutBlocking(
  nodes: readonly PlannedNode[],
  databases: Iterator<PlannedDatabase>,
  timers: Pick<Timers, 'sleep'>,
): Promise<PlacementPlan> {
  let batch = nextBatch(databases);
  if (batch.length < databasesPerBatch) {
    using _job = backgroundWork.begin('plan');
    return planPlacement(nodes, batch);
  }
  using _job = await backgroundWork.acquire('plan');
  const worker = new Worker(threadEntryUrl, { name: 'quorate planner' });
  const send = (message: PlannerMessage) => worker.postMessage(message);
  const sendAll = async () => {
    for (; batch.length > 0; batch = nextBatch(databases)) {
      send({ databases: batch });
      await timers.sleep(0);
    }
    send({ nodes });
  };
  try {
    const [[plan]] = await Promise.all([once(worker, 'message'), sendAll()]);
    return plan as PlacementPlan;
  } finally {
    await worker.terminate();
  }
}

function nextBatch(databases: Iterator<PlannedDatabase>): PlannedDatabase[] {
  const batch: PlannedDatabase[] = [];
  while (batch.length < databasesPerBatch) {
    const { done, value } = databases.next();
    if (done) {
      break;
    }
    batch.push(value);
  }
  return batch;
}

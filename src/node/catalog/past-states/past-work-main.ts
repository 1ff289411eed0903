/**
 * Entry of the child process that lists past transactions and makes copies of databases at earlier points, to keep that work off the
 * node's thread. `PastStates` starts it.
 */
import { createNodeRuntime, lowerThreadPriority } from '../../../runtime/interface.ts';
import { serveWork } from '../../basics/tasks/work-process.ts';
import { makePastCopy } from './past-copy.ts';
import { listChanges, listTransactions } from './past-log.ts';
import type { PastWork } from './types.ts';

// The priority is lowered first, so that threads that start later inherit it.
lowerThreadPriority();
serveWork(async function* (work: PastWork): AsyncGenerator<unknown> {
  const runtime = createNodeRuntime();
  switch (work.kind) {
    case 'transactions':
      return yield await listTransactions(work.source, work.request, runtime);
    case 'changes':
      return yield await listChanges(work.source, work.request, runtime);
    case 'copy':
      return yield* makePastCopy(work, runtime);
    case 'remove':
      return runtime.files.removeSync(work.directory);
  }
});

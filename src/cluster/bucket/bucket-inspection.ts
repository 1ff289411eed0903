/** Reads the coordinator in a bucket without writing or deleting anything, for a node that does not use it. */
import type { ObjectStore } from '../../backup/interface.ts';
import { Schedule } from '../../runtime/interface.ts';
import { groupStateOf, groupsPrefix, splitGroupKey } from '../group-state.ts';
import type { GroupConfig } from '../types.ts';
import { CommitLog, type CommitLogOptions, objectsPrefix } from './commit-log.ts';
import { CoordinatorState } from './coordinator-state.ts';
import { defaultLogLength, LogFollower } from './log-follower.ts';

/** Whether a coordinator has ever committed in a store. This takes one request, and no key. @throws the errors of the store */
export async function hasCommitLog(store: ObjectStore, signal: AbortSignal): Promise<boolean> {
  for await (const _object of store.list(objectsPrefix, { signal })) {
    return true;
  }
  return false;
}

/** Undefined if the database has no group there. @throws the errors of `CommitLog` */
export async function readGroupInBucket(options: CommitLogOptions, database: string): Promise<GroupConfig | undefined> {
  const { runtime } = options;
  const state = new CoordinatorState();
  const schedule = new Schedule(runtime.timers);
  // The follower would otherwise schedule the deletion of old objects.
  schedule[Symbol.dispose]();
  const follower = new LogFollower({ log: new CommitLog(options), length: defaultLogLength, state, runtime, schedule });
  await follower.catchUp({ expectsObjects: true });
  const entries = state.list(`${groupsPrefix}${database}/`);
  return groupStateOf(new Map(entries.map((entry) => [splitGroupKey(entry.key).name, entry]))).config;
}

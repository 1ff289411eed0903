/**
 * Finds what is wrong with a node now: a full disk, failed databases, stuck replicas, copies that differ and missing replicas. The history
 * of the node records when each problem begins and ends.
 */
import { diskSpaceFailure } from '../../database/interface.ts';
import { differenceStatus } from '../databases/difference-status.ts';
import type { ManagedDatabase } from '../databases/managed-database.ts';
import { replicaQuorum } from '../following/follow-settings.ts';
import { withoutDataFolderPath } from '../node-directory.ts';
import { stuckReplicaStates } from '../overview/condition.ts';
import { differingCopyName } from '../overview/status-words.ts';
import type { Problem } from './problem-recorder.ts';

interface DataFolder {
  /** The data folder, which messages must not reveal. */
  readonly directory: string;
  readonly freeBytes: number;
  readonly minFreeBytes: number;
}

/** Lists the current problems of a node that belong in its history. This is cheap even with thousands of databases. */
export function* findNodeProblems(databases: Iterable<ManagedDatabase>, folder: DataFolder): Generator<Problem> {
  const diskFull = diskSpaceFailure(folder, 0);
  if (diskFull !== undefined) {
    yield {
      id: diskFull.code,
      text: diskFull.message,
      hint: diskFull.hint,
      resolvedText: 'there is enough free disk space again',
    };
  }
  for (const managed of databases) {
    const { name: database, failure, replicatorStatus: replicator, openDatabase } = managed;
    if (failure !== undefined && failure.code !== diskFull?.code) {
      yield {
        id: failure.code,
        text: `${failure.code}: ${withoutDataFolderPath(failure.message, folder)}`,
        hint: failure.hint,
        resolvedText: `works again after ${failure.code}`,
        database,
      };
    }
    if (replicator !== undefined && stuckReplicaStates.has(replicator.state)) {
      const { code = '', message = replicator.reason, hint = '' } = replicator.lastError ?? {};
      yield {
        id: `replication ${replicator.state} ${code}`,
        text: `replication is ${replicator.state}: ${withoutDataFolderPath(message, folder)}`,
        resolvedText: 'replicates again',
        hint,
        database,
      };
    }
    const differences = openDatabase && differenceStatus(managed);
    if (differences !== undefined) {
      const names = [...new Set(differences.copies.map(differingCopyName))].join(', ');
      const over = 'no copy is known to differ any more';
      yield {
        id: 'differences',
        text: `copies differ: ${names}`,
        hint: differences.hint,
        resolvedText: over,
        database,
      };
    }
    for (const name of replicaQuorum(openDatabase?.settings, openDatabase?.ackReport().connected)?.missing ?? []) {
      yield {
        id: `missing ${name}`,
        text: `${name} is not connected to the primary`,
        resolvedText: `${name} is connected to the primary again`,
        hint: `Is ${name} running?`,
        database,
      };
    }
  }
}

/**
 * Finds what is wrong with a node now: a full disk, failed databases and backups, stuck replicas, copies that differ, and missing
 * replicas. The history of the node records when each problem begins and ends.
 */
import { diskSpaceFailure } from '../../database/interface.ts';
import { withoutDataFolderPath } from '../data-directory/node-directory.ts';
import type { ManagedDatabase } from '../databases/managed-database.ts';
import { replicaQuorum } from '../settings/follow-settings.ts';
import { stuckReplicaStates } from './condition.ts';
import { differenceStatus } from './difference-status.ts';
import type { Problem } from './problem-recorder.ts';
import { differingCopyName } from './status-words.ts';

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
      code: diskFull.code,
      text: diskFull.message,
      hint: diskFull.hint,
      resolvedText: 'there is enough free disk space again',
    };
  }
  for (const managed of databases) {
    const { name: database, failure, openDatabase } = managed;
    if (failure !== undefined && failure.code !== diskFull?.code) {
      yield {
        id: failure.code,
        code: failure.code,
        text: `${failure.code}: ${withoutDataFolderPath(failure.message, folder)}`,
        hint: failure.hint,
        resolvedText: `works again after ${failure.code}`,
        database,
      };
    }
    yield* findReplicationProblems(managed, folder);
    yield* findBackupProblems(managed);
    const differences = openDatabase && differenceStatus(managed);
    if (differences !== undefined) {
      const names = [...new Set(differences.copies.map(differingCopyName))].join(', ');
      const over = 'no copy is known to differ any more';
      yield {
        id: 'differences',
        code: 'DIVERGED',
        isTolerated: true,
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

function* findReplicationProblems({ name, replicatorStatus }: ManagedDatabase, folder: DataFolder): Generator<Problem> {
  if (replicatorStatus !== undefined && stuckReplicaStates.has(replicatorStatus.state)) {
    const { state, reason, lastError } = replicatorStatus;
    const { code, message = reason, hint = '' } = lastError ?? {};
    yield {
      id: `replication ${state} ${code ?? ''}`,
      code: code ?? 'UNAVAILABLE',
      text: `replication is ${state}: ${withoutDataFolderPath(message, folder)}`,
      resolvedText: 'replicates again',
      hint,
      database: name,
    };
  }
}

function* findBackupProblems({ name: database, openDatabase, backup }: ManagedDatabase): Generator<Problem> {
  for (const { state, target, lastError } of openDatabase === undefined ? [] : backup.status()) {
    if ((state === 'retrying' || state === 'conflict') && lastError !== undefined) {
      const { code, message, hint } = lastError;
      const resolvedText = `the backup to ${target} works again`;
      const text = `the backup fails: ${message}`;
      const isAwaited = openDatabase?.settings.acks?.level.kind === 'bucket' && backup.bucket.isTarget(target);
      yield { id: `backup ${target}`, code, isTolerated: !isAwaited, text, hint, resolvedText, database };
    }
  }
}

/**
 * Finds what is wrong with a node now: a full disk, failed databases and backups, stuck replicas, copies that differ, and missing
 * replicas. The history of the node records when each problem begins and ends.
 */
import { changedCopyHint, diskSpaceFailure } from '../../../database/interface.ts';
import type { ErrorCode } from '../../../errors/interface.ts';
import { withoutDataFolderPath } from '../../basics/data-directory/node-directory.ts';
import { replicaQuorum } from '../../basics/settings/follow-settings.ts';
import { lateBackup } from '../../catalog/backup/late-backup.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import { differenceStatus } from '../collect/difference-status.ts';
import { isReplicationStuck } from './failures.ts';
import { differingCopiesText } from './status-words.ts';

/** Something that is wrong now. */
export interface Problem {
  /** Identifies the problem from one check to the next, for example by an error code. */
  readonly id: string;
  /** Set for a failure of this node, which its health check lists, and which is an alert if it lasts. */
  readonly code?: ErrorCode;
  /** Whether reads and writes work in spite of that failure. Default: false. */
  readonly isTolerated?: boolean;
  readonly text: string;
  /** What to do. */
  readonly hint: string;
  /** The text of the event that is recorded when the problem has ended. */
  readonly resolvedText: string;
  /** The affected database; absent for a problem of the node. */
  readonly database?: string;
}

interface DataFolder {
  /** The data folder, which messages must not reveal. */
  readonly directory: string;
  readonly freeBytes: number;
  readonly minFreeBytes: number;
  /** Whether commands can connect to its node. */
  readonly hasPort: boolean;
}

/** Lists the current problems of a node that belong in its history. */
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
        hint: hintFor(managed, failure, folder),
        resolvedText: `works again after ${failure.code}`,
        database,
      };
    }
    yield* findReplicationProblems(managed, folder);
    yield* findBackupProblems(managed);
    yield* findBlockedConsumers(managed);
    const differences = openDatabase && differenceStatus(managed);
    if (differences !== undefined) {
      const names = differingCopiesText(differences);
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

/** Only the primary reports them, although every copy knows them. */
function* findBlockedConsumers({ name: database, openDatabase }: ManagedDatabase): Generator<Problem> {
  for (const { name, blocked } of openDatabase?.settings.role === 'primary' ? openDatabase.gauges.consumers : []) {
    if (blocked !== undefined) {
      yield {
        id: `blocked ${name}`,
        code: 'UNAVAILABLE',
        isTolerated: true,
        text: `consumer ${name} is blocked, because its receiver does not accept the next changes`,
        hint: `Repair the receiver. See its error: quorate consumer list ${database}`,
        resolvedText: `consumer ${name} is no longer blocked`,
        database,
      };
    }
  }
}

/** Replaces advice that does not apply to a replica in an application file. */
function hintFor(
  { openDatabase, specification }: ManagedDatabase,
  { code, hint }: { readonly code: ErrorCode | undefined; readonly hint: string },
  { hasPort }: DataFolder,
): string {
  if (openDatabase?.applicationFile === undefined || openDatabase.settings.role !== 'replica') {
    return hint;
  }
  if (code === 'FILE_CHANGED') {
    return changedCopyHint;
  }
  const needsNewCopy = code === 'WRONG_DATABASE' || hint.includes('quorate database rejoin');
  return needsNewCopy && !hasPort && !specification.isInGroup
    ? `If the primary is right, stop the program and rename ${openDatabase.filePath}, which keeps the rows that only this replica has. The next start copies the database again.`
    : hint;
}

function* findReplicationProblems(managed: ManagedDatabase, folder: DataFolder): Generator<Problem> {
  const { name, replicatorStatus } = managed;
  if (replicatorStatus !== undefined && isReplicationStuck(replicatorStatus)) {
    const { state, reason, lastError } = replicatorStatus;
    const { code, message = reason, hint = '' } = lastError ?? {};
    yield {
      id: `replication ${state} ${code ?? ''}`,
      code: code ?? 'UNAVAILABLE',
      text: `replication is ${state}: ${withoutDataFolderPath(message, folder)}`,
      resolvedText: 'replicates again',
      hint: hintFor(managed, { code, hint }, folder),
      database: name,
    };
  }
}

function* findBackupProblems({ name: database, openDatabase, backup }: ManagedDatabase): Generator<Problem> {
  for (const status of openDatabase === undefined ? [] : backup.status()) {
    const { state, target, lastError } = status;
    if ((state === 'retrying' || state === 'conflict') && lastError !== undefined) {
      const { code, message, hint } = lastError;
      const resolvedText = `the backup to ${target} works again`;
      const text = `the backup fails: ${message}`;
      const isAwaited = openDatabase?.settings.acks?.level.kind === 'bucket' && backup.bucket.isTarget(target);
      // A short outage ends by itself. So may any outage of the coordinator's bucket, during which a platform must not replace the instances.
      const mayEnd = backup.bucket.isTarget(target) || lateBackup([status]) === undefined;
      const isTolerated = state === 'retrying' && mayEnd && !isAwaited;
      yield { id: `backup ${target}`, code, isTolerated, text, hint, resolvedText, database };
    }
  }
}

/** Judges from the statuses of several nodes whether backups have everything. Nothing here does I/O. */
import { QuorateError } from '../../errors/interface.ts';
import { systemDatabaseName } from '../../node/interface.ts';
import type { DatabaseNodes, DatabaseStatus, StatusResponse } from '../../proto/interface.ts';

/** How far the backups of one database are. */
export interface BackupProgress {
  /** From the member that uploads, if that has answered. */
  readonly status: DatabaseStatus;
  readonly state: 'complete' | 'waiting' | 'unknown';
  /** The nodes because of which the state is unknown. */
  readonly silentNodes?: readonly string[];
}

type Answer = Pick<StatusResponse, 'nodeName' | 'databases'>;

interface Copy {
  readonly nodeName: string;
  readonly status: DatabaseStatus;
}

/**
 * The progress of each database that the asked node lists, with those of other nodes.
 * @throws QuorateError BACKUP_CONFLICT; BACKUP_REFUSED if the asked node, or all copies of a database, lack the settings for the backups of their cluster
 */
export function backupProgress(asked: Answer, others: readonly Answer[]): BackupProgress[] {
  const all = [asked, ...others].flatMap(({ nodeName, databases }) =>
    databases.map((status) => ({ nodeName, status })),
  );
  const copiesByName = Map.groupBy(all, ({ status }) => status.database);
  const listed = new Set(asked.databases.map(({ database }) => database));
  const isCluster = asked.databases.some((status) => status.nodes !== undefined || isSystemGroup(status));
  // Only its own node knows of a database without a group, such as a publication.
  const ungrouped = all.filter(
    ({ status }) => isCluster && !listed.has(status.database) && !status.inGroup && status.backups.length > 0,
  );
  return [...asked.databases, ...ungrouped.map(({ status }) => status)].map((own) => {
    const copies = copiesByName.get(own.database) ?? [];
    refuseMissingBackup(copies.some(({ status }) => hasLocation(status)) ? [own] : copies.map(({ status }) => status));
    if (own.nodes !== undefined) {
      return placedProgress(own, own.nodes, copies);
    }
    return isStandby(own) || isMemberWithoutBackup(own) ? progressOfOthers(own, copies) : progressOf(own);
  });
}

function hasLocation({ backups }: DatabaseStatus): boolean {
  return backups.some(({ state }) => state !== 'missing');
}

function refuseMissingBackup(statuses: readonly DatabaseStatus[]): void {
  const { lastError } = statuses.flatMap(({ backups }) => backups).find(({ state }) => state === 'missing') ?? {};
  if (lastError !== undefined) {
    throw new QuorateError('BACKUP_REFUSED', lastError.message, { hint: lastError.hint });
  }
}

/** The progress of a database that the asked member does not upload. Members that lack the settings for backups say nothing about it. */
function progressOfOthers(own: DatabaseStatus, copies: readonly Copy[]): BackupProgress {
  const statuses = copies.map(({ status }) => status);
  const lastTxId = isWorking(own) ? own.appliedTxId : Math.max(...statuses.map(({ appliedTxId }) => appliedTxId));
  const backedUp = statuses.filter(hasLocation);
  const uploader = backedUp.findLast((status) => !isStandby(status) && status.appliedTxId >= lastTxId);
  if (uploader !== undefined) {
    return progressOf(uploader);
  }
  if (backedUp[0] !== undefined) {
    return { status: backedUp[0], state: 'waiting' };
  }
  const silentNodes = copies.filter(({ status }) => !isWorking(status)).map(({ nodeName }) => nodeName);
  return silentNodes.length === 0 ? { status: own, state: 'complete' } : { status: own, state: 'unknown', silentNodes };
}

/** Any other copy, such as one that is opening or has failed, shows neither its transactions nor its backups. */
function isWorking({ state }: DatabaseStatus): boolean {
  return state === 'open' || state === 'idle';
}

/** Only the primary, or a majority of the members together, knows the last transaction: the member that uploads may lag. */
function placedProgress(
  own: DatabaseStatus,
  { names, primary }: DatabaseNodes,
  copies: readonly Copy[],
): BackupProgress {
  const working = copies.filter(({ nodeName, status }) => names.includes(nodeName) && isWorking(status));
  const silentNodes = names.filter((name) => !working.some(({ nodeName }) => nodeName === name));
  if (!working.some(({ nodeName }) => nodeName === primary) && silentNodes.length * 2 >= names.length) {
    return { status: own, state: 'unknown', silentNodes };
  }
  const statuses = working.map(({ status }) => status);
  const lastTxId = Math.max(...statuses.map(({ commitTxId }) => commitTxId));
  const backedUp = statuses.filter(hasLocation);
  const current = backedUp.filter(({ commitTxId }) => commitTxId === lastTxId);
  const uploader = current.find((status) => !isStandby(status));
  if (uploader !== undefined) {
    return progressOf(uploader);
  }
  // The member that uploaded may have given up its copy. The others become idle only when the backup has their transactions.
  const isComplete = backedUp.length === 0 || (current.length > 0 && current.every(({ state }) => state === 'idle'));
  return { status: current[0] ?? statuses[0] ?? own, state: isComplete ? 'complete' : 'waiting' };
}

function progressOf(status: DatabaseStatus): BackupProgress {
  return { status, state: isWaiting(status) ? 'waiting' : 'complete' };
}

/** Whether this is the users' database of a node in a cluster. */
export function isSystemGroup({ database, inGroup }: DatabaseStatus): boolean {
  return database === systemDatabaseName && inGroup === true;
}

/** Whether only other members of the group can upload the backups. Without a group, `standby` means that they have more than this replica. */
export function isStandby({ backups, inGroup }: DatabaseStatus): boolean {
  return inGroup !== false && backups.length > 0 && backups.every(({ state }) => state === 'standby');
}

/** Whether a member of a group has no location for backups, although others may have one. */
export function isMemberWithoutBackup({ inGroup, backups }: DatabaseStatus): boolean {
  return inGroup === true && backups.length === 0;
}

/** Whether something will be uploaded, maybe by nobody yet. @throws QuorateError BACKUP_CONFLICT if that is impossible */
function isWaiting(status: DatabaseStatus): boolean {
  const { database, backups } = status;
  if (backups.some(({ state }) => state === 'conflict')) {
    throw new QuorateError(
      'BACKUP_CONFLICT',
      `${database} is not backed up: its backup has another history or belongs to other nodes`,
    );
  }
  return isStandby(status) || backups.some(({ state }) => state === 'uploading' || state === 'retrying');
}

/** The findings about durability: what would be lost with the disk of one node, and how current the backup is. */
import type { BackupStatus, DatabaseStatus, Finding } from '../../../proto/interface.ts';
import { backupWithFailedTest, differingBackup } from '../../catalog/backup/late-backup.ts';
import { isLedFromBucket } from '../../topology/peers/group-forecast.ts';
import {
  askNodeHint,
  groupsOf,
  hasUnknownGroup,
  isDerivedDatabase,
  isFollowing,
  type OutlookDatabase,
  type OutlookScope,
} from './availability-outlook.ts';
import { finding } from './findings.ts';
import type { GroupWithForecast } from './group-advice.ts';
import { namesText } from './status-words.ts';

/** A backup is reported as late when its oldest missing transaction is older than this, in milliseconds. */
const lateBackupMs = 60_000;

/** How many acknowledged transactions would be lost with one disk; `all` if no other copy can be reached. */
type Loss = number | 'all' | 'unknown';

function lossOf(subject: OutlookDatabase, scope: OutlookScope): Loss {
  const { status, group } = subject;
  if (isOnlyInBucket(subject, scope)) {
    return 0;
  }
  if (group !== undefined && isLedFromBucket(group)) {
    return bucketGroupLoss(group, status);
  }
  if (group !== undefined) {
    return groupLoss(group, status);
  }
  if (status === undefined || hasUnknownGroup(subject, scope) || !['open', 'idle'].includes(status.state)) {
    return 'unknown';
  }
  if (isDerivedDatabase(status)) {
    return 0;
  }
  return status.role === 'primary' ? primaryLoss(status) : replicaLoss(status);
}

/** Whether a database has yet to be restored from the bucket that is the coordinator, or copied from the other machine. */
function isOnlyInBucket({ status }: OutlookDatabase, scope: OutlookScope): boolean {
  return status?.inGroup === true && status.appliedTxId === 0 && scope.hasBucket === true;
}

/** A successor continues from the bucket. Even at the level `bucket`, single transactions may have asked not to wait for it. */
function bucketGroupLoss({ acks }: GroupWithForecast, status: DatabaseStatus | undefined): Loss {
  const ofPrimary = status?.role === 'primary' ? backupLoss(status) : undefined;
  return ofPrimary ?? (acks?.level === 'async' && status?.state !== 'idle' ? 'unknown' : 0);
}

/** What would be lost with a bucket that is the coordinator; nothing without one. */
export function bucketOutlook(scope: OutlookScope): Finding[] {
  if (!scope.hasBucket) {
    return [];
  }
  const unrestored = scope.databases.filter((subject) => isOnlyInBucket(subject, scope)).length;
  if (unrestored > 0) {
    const which = unrestored === 1 ? 'one database that is' : `${unrestored} databases that are`;
    return [finding('note', `with the bucket, ${which} not on this machine yet could be lost`)];
  }
  const effect = groupsOf(scope).some(isLedFromBucket) ? 'writes would stop' : 'failover would stop';
  return [
    finding('fine', `with the bucket, only earlier states would be lost, and ${effect}`),
    ...quorumOutlook(scope),
  ];
}

/** Containers that overlap during a deployment count as two machines at the level `quorum`, although they often end together. */
function quorumOutlook(scope: OutlookScope): Finding[] {
  const isAtRisk = groupsOf(scope).some(({ acks }) => acks?.hasBucket && acks.level === 'quorum');
  const risk =
    'at the level quorum, the last writes would be lost with two instances at once, also during a deployment';
  return isAtRisk ? [finding('note', `${risk} (to prevent that: quorate group update NAME --acks bucket)`)] : [];
}

function groupLoss({ forecast, holders, health, leader }: GroupWithForecast, status: DatabaseStatus | undefined): Loss {
  const { reachableCopies } = forecast;
  if (reachableCopies === undefined) {
    return 'unknown';
  }
  if (reachableCopies.length < 2) {
    return status?.role === 'primary' ? (backupLoss(status) ?? 'all') : 'unknown';
  }
  if (holders > 1) {
    // `holders` members of the group, here at least two, have each acknowledged write. But with too many unreachable, one of those may be
    // the only one left.
    return forecast.writes === 'yes' ? 0 : 'unknown';
  }
  if (status?.role === 'primary') {
    return primaryLoss(status);
  }
  const replicas = health?.members.filter((one) => one.reachable && one.nodeId !== leader && one.appliedTxId > 0) ?? [];
  return health?.writesProblem === '' && replicas.length > 0
    ? Math.min(...replicas.map(({ lagTransactions }) => lagTransactions))
    : 'unknown';
}

/** What the most complete other copy lacks. A disconnected replica does not count, because it may never return. */
function primaryLoss(status: DatabaseStatus): Loss {
  const { commitTxId, replicas, multi } = status;
  const missing = [
    ...replicas.map(({ durableTxId }) => Math.max(0, commitTxId - durableTxId)),
    ...(multi?.hub && multi.state === 'connected' ? [multi.pendingTransactions] : []),
    ...[backupLoss(status) ?? []].flat(),
  ];
  return commitTxId === 0 ? 0 : missing.length === 0 ? 'all' : Math.min(...missing);
}

/** What this replica lacks of its primary. */
function replicaLoss(status: DatabaseStatus): Loss {
  const { replicator, publication } = status;
  const knowsPrimary = isFollowing(status) && !replicator?.upstreamIsReplica && publication === undefined;
  return knowsPrimary ? (replicator?.receivedLagTransactions ?? 0) : 'unknown';
}

/** Transactions that the best backup lacks; undefined if none is known to be restorable. */
function backupLoss({ backups }: DatabaseStatus): number | undefined {
  // `restorable` is undefined before the first snapshot. A backup is `standby` if another member of the group uploads it.
  const usable = backups.filter(
    ({ state, restorable, lastTest }) =>
      restorable !== undefined && !['standby', 'conflict', 'differs'].includes(state) && !lastTest?.failure,
  );
  return usable.length === 0 ? undefined : Math.min(...usable.map((one) => one.exposureTransactions));
}

export function lossOutlook(scope: OutlookScope): Finding {
  const { databases, otherNodes } = scope;
  if (databases.some(({ status }) => status?.differences !== undefined)) {
    return finding('at-risk', 'rows that only one copy has would be lost');
  }
  const losses = databases.map((subject) => lossOf(subject, scope));
  const unprotected = databases.filter((_, index) => losses[index] === 'all');
  if (unprotected.length > 0) {
    const extent =
      unprotected.length === databases.length ? 'everything' : `${unprotected.length} of ${databases.length} databases`;
    const hadCopies = unprotected.every(({ status, group }) => group !== undefined || status?.loss?.replicaName);
    return hadCopies
      ? finding('at-risk', `${extent} could be lost with this disk: no other copy can be reached`)
      : finding(
          'at-risk',
          `${extent} would be lost with this disk`,
          'Add a replica, or start the server with --backup-to: see docs/backups.md',
        );
  }
  const other = otherNodes.find(mayHaveUnknownDatabases);
  if (other !== undefined) {
    return finding('note', `it is unknown what would be lost with the disk of ${other.name}`, askNodeHint(other.name));
  }
  if (losses.includes('unknown') || scope.placement?.isComplete === false) {
    return finding('note', 'it is unknown what would be lost');
  }
  const lost = losses.reduce<number>((sum, loss) => sum + Number(loss), 0);
  return knownLossOutlook(lost, scope);
}

function knownLossOutlook(lost: number, { databases, otherNodes, hasCoordinator, hasBucket }: OutlookScope): Finding {
  const isUngrouped = hasCoordinator && databases.every(({ group }) => group === undefined);
  const machine = hasBucket ? ` with ${otherNodes.length === 0 ? 'this' : 'one'} machine` : '';
  const where = machine || (isUngrouped ? ' with this disk' : '');
  return lost === 0
    ? finding('fine', `nothing would be lost${where}`)
    : finding('note', `${lost === 1 ? 'one transaction' : `${lost} transactions`} would be lost${machine}`);
}

/** Whether another node has, or may have, databases that this one does not know. */
function mayHaveUnknownDatabases({ unshared }: OutlookScope['otherNodes'][number]): boolean {
  // `unshared` lists the databases of that node that are in no group with this one.
  return unshared === undefined || unshared.ungrouped.length + unshared.inOtherGroups.length > 0;
}

export function backupOutlook(scope: OutlookScope): Finding {
  const all = scope.databases.flatMap(({ status }) => status ?? []);
  const backups = all.flatMap((status) => status.backups);
  // Only this node's own settings are known. The primary of a replica and other members of a group can make backups, too.
  const isOnlyNode = scope.otherNodes.length === 0 && all.every(({ role, inGroup }) => role === 'primary' && !inGroup);
  if (backups.length === 0) {
    return isOnlyNode
      ? finding('note', 'there is no backup', 'Start the server with --backup-to: see docs/backups.md')
      : finding(
          'note',
          'this node makes no backup',
          'Unless another node does, start the servers with --backup-to: see docs/backups.md',
        );
  }
  const risk = backupRisk(all, backups);
  if (risk !== undefined) {
    return risk;
  }
  // An empty database needs no backup. The content of one that is not loaded is unknown.
  const nonEmpty = all.filter(
    (one) => !isDerivedDatabase(one) && (one.commitTxId > 0 || !['open', 'idle'].includes(one.state)),
  );
  const omitted = nonEmpty.filter((status) => status.backups.length === 0).map(({ database }) => database);
  if (omitted.length > 0) {
    return finding('note', `this node makes no backup of ${namesText(omitted)}`, 'quorate backup status');
  }
  return backupProgress(nonEmpty, scope);
}

function backupRisk(all: readonly DatabaseStatus[], backups: readonly BackupStatus[]): Finding | undefined {
  const atRisk = (text: string) => finding('at-risk', text, 'quorate backup status');
  if (differingBackup(backups) !== undefined) {
    return atRisk('the backup differs from the database');
  }
  if (all.some((status) => status.differences !== undefined && status.backups.length > 0)) {
    return finding('at-risk', 'the backup may differ from the database');
  }
  if (backupWithFailedTest(backups) !== undefined) {
    return atRisk('the backup has failed its test restore');
  }
  if (backups.some(({ state }) => state === 'missing')) {
    return atRisk('a node has no settings for backups');
  }
  const exposureMs = largestExposureMs(backups);
  if (exposureMs > lateBackupMs) {
    return atRisk(`the last backup is ${Math.round(exposureMs / lateBackupMs)} min old`);
  }
  return backups.some(({ state }) => state === 'retrying' || state === 'conflict')
    ? atRisk('the backup is failing')
    : undefined;
}

/** Age of the oldest transaction that this node has not uploaded, in milliseconds. */
function largestExposureMs(backups: readonly BackupStatus[]): number {
  return backups.reduce((most, { state, exposureMs }) => (state === 'standby' ? most : Math.max(most, exposureMs)), 0);
}

/** @param nonEmpty databases with data, all of which have a backup that works */
function backupProgress(nonEmpty: readonly DatabaseStatus[], { otherNodes, placement }: OutlookScope): Finding {
  const uploaded = nonEmpty.filter(({ backups }) => backups.some(({ state }) => state !== 'standby'));
  const activeBackups = uploaded.flatMap(({ backups }) => backups).filter(({ state }) => state !== 'standby');
  if (activeBackups.some(({ restorable }) => restorable === undefined)) {
    return finding('note', 'the first backup is not complete yet');
  }
  if (uploaded.length < nonEmpty.length) {
    const share =
      uploaded.length === 0 ? '' : ` of ${nonEmpty.length - uploaded.length} of ${nonEmpty.length} databases`;
    return finding('fine', `another node makes the backup${share}`);
  }
  if (activeBackups.some(({ exposureTransactions }) => exposureTransactions > 0)) {
    return finding(
      'fine',
      `the last backup is ${Math.max(1, Math.ceil(largestExposureMs(activeBackups) / 1_000))} s old`,
    );
  }
  const isCurrent = (status: DatabaseStatus) =>
    status.role === 'primary' || (replicaLoss(status) === 0 && status.replicator?.lagTransactions === 0);
  const hasAllDatabases = placement === undefined || (placement.isComplete && placement.remoteGroups.length === 0);
  return uploaded.every(isCurrent) && hasAllDatabases && !otherNodes.some(mayHaveUnknownDatabases)
    ? finding('fine', 'the backup has everything')
    : finding('note', 'the backup has what this node has');
}

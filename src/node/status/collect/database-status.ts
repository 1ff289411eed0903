/**
 * Builds the status message of one database from its parts: positions in the log, replication, storage, backups, and what a failure of this
 * node would lose. A saved summary answers for an idle database.
 */
import type { DatabaseLimits } from '../../../config/interface.ts';
import {
  type DatabaseFailure,
  type DatabasePositions,
  type DatabaseSettings,
  diskSpaceFailure,
  toDatabaseFailure,
} from '../../../database/interface.ts';
import type {
  DatabaseStatus,
  ErrorInfo,
  LossStatus,
  MultiStatus,
  PublicationStatus,
  ReplicationSettings,
  StorageStatus,
  ScrubStatus as WireScrubStatus,
} from '../../../proto/interface.ts';
import { connectedReplicas, type ReplicatorStatus } from '../../../replication/interface.ts';
import { missingUpgrade } from '../../../sqlite/interface.ts';
import { withoutDataFolderPath } from '../../basics/data-directory/node-directory.ts';
import {
  encodeAckSettings,
  type NodeAddress,
  replicaQuorum,
  resolveUpstream,
} from '../../basics/settings/follow-settings.ts';
import type { NodeOptions } from '../../basics/settings/node-options.ts';
import type { DatabaseSpecification } from '../../basics/settings/specification.ts';
import { consumerStateOf } from '../../catalog/changes/consumer-state.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import type { PublicationState } from '../../catalog/publications/publication-link.ts';
import type { ScrubStatus } from '../../catalog/upstream/scrubber.ts';
import type { MemberStatus } from '../../topology/routing/cluster-view.ts';
import { differenceStatus } from './difference-status.ts';

const emptyPositions: DatabasePositions = { tip: 0, durable: 0, commit: 0, applied: 0, term: 0 };

type ToErrorInfo = (failure: DatabaseFailure | undefined) => ErrorInfo | undefined;

function errorInfoFor(options: Pick<NodeOptions, 'directory'>): ToErrorInfo {
  return (failure) => failure && { ...failure, message: withoutDataFolderPath(failure.message, options) };
}

function positionsOf({ openDatabase, idleSummary }: ManagedDatabase): DatabasePositions {
  return openDatabase?.positions() ?? idleSummary?.positions ?? emptyPositions;
}

/** The part of the status that the polls of clients need. It asks neither the disk nor the backups, because each tenant's client polls. */
export function memberStatus(
  managed: ManagedDatabase,
  options: Pick<NodeOptions, 'directory'>,
  positions = positionsOf(managed),
): MemberStatus {
  const { replicatorStatus } = managed;
  const { settings } = managed.specification;
  return {
    database: managed.name,
    role: settings?.role ?? '',
    state: managed.state,
    commitTxId: positions.commit,
    appliedTxId: positions.applied,
    replicator: replicatorStatus && {
      ...replicatorInfo(replicatorStatus, settings?.replication.delayMs ?? 0),
      lastError: errorInfoFor(options)(replicatorStatus.lastError),
      // The path begins with this database and its upstream, so a third entry is the upstream's own upstream.
      upstreamIsReplica: managed.replicationPath.length > 2,
    },
    replicas: managed.attachedReplicas.map(({ isNode, ...replica }) => replica),
  };
}

/** Status of a database for gRPC, HTTP and metrics. Contains no secrets. */
export function databaseStatus(
  managed: ManagedDatabase,
  localAddress: NodeAddress | undefined,
  options: Pick<NodeOptions, 'databaseLimits' | 'directory'>,
  nowMs: number,
): Omit<DatabaseStatus, 'changeStreams'> {
  const toErrorInfo = errorInfoFor(options);
  const { openDatabase, idleSummary, scrubStatus, failure, specification } = managed;
  const { settings } = specification;
  // Read the positions once, and before the lag: the writer's thread advances them, and no other field may contradict them.
  const positions = positionsOf(managed);
  const member = memberStatus(managed, options, positions);
  const storage = storageStatus(managed, options.databaseLimits);
  const differences = differenceStatus(managed);
  return {
    ...member,
    inGroup: specification.isInGroup,
    databaseId: Buffer.from(managed.databaseId ?? []),
    term: positions.term,
    tipTxId: positions.tip,
    durableTxId: positions.durable,
    logSizeBytes: openDatabase?.gauges.logBytes ?? idleSummary?.logBytes ?? 0,
    lastError: toErrorInfo(failure ?? (storage && diskSpaceFailure(storage, nowMs))),
    ...primaryStatus(managed, positions),
    storage,
    scrub: scrubStatus && scrubInfo(scrubStatus),
    replication: settings && replicationSettings(settings, localAddress),
    publication: publicationStatus(managed, specification, toErrorInfo, nowMs),
    multi: multiPrimaryStatus(managed, specification, toErrorInfo, nowMs),
    differences,
    backups: managed.backups.map((status) => ({
      ...status,
      // The backup is made from the same log as the replicas, so a difference in any copy puts it in doubt, too.
      state: status.state === 'current' && differences !== undefined ? 'differs' : status.state,
      exposureMs: Math.round(status.exposureMs),
      lastError: toErrorInfo(status.lastError),
      lastTest: status.lastTest && {
        atMs: status.lastTest.atMs,
        txId: status.lastTest.txId,
        failure: toErrorInfo(status.lastTest.failure),
        // Absent for a database that an earlier version has left idle.
        differsAtTxId: status.lastTest.differsAtTxId ?? 0,
      },
    })),
  };
}

function publicationStatus(
  { name, following: { publication }, openDatabase }: ManagedDatabase,
  { isPartial, kind, sources }: DatabaseSpecification,
  toErrorInfo: ToErrorInfo,
  nowMs: number,
): PublicationStatus | undefined {
  const statusOf = ({ retry, error, sources = [], ...state }: PublicationState): PublicationStatus => ({
    ...state,
    isIncomplete: false,
    sources: sources.map(statusOf),
    lastError: toErrorInfo(error && toDatabaseFailure(error, nowMs)),
  });
  const isIncomplete = openDatabase?.gauges.isIncomplete ?? false;
  if (publication !== undefined) {
    // A subscriber whose backup was restored can have the name of the source.
    return { ...statusOf(publication.source === name ? { ...publication, source: '' } : publication), isIncomplete };
  }
  if (!isPartial) {
    return undefined;
  }
  // Without a running link, the lag is unknown: this is a replica of a publication, or a closed publication.
  // `takenTxId` is the source's transaction up to which the rows are here; `isIncomplete` means that some are still missing.
  const unknown = { takenTxId: 0, lagTransactions: 0, isIncomplete: false, sources: [] };
  return {
    ...unknown,
    source: kind === 'member' ? '' : sources.filter((source) => source !== name).join(', '),
    isIncomplete,
    sources: kind === 'collection' ? sources.map((source) => ({ source, ...unknown })) : [],
  };
}

type PrimaryStatus = Pick<DatabaseStatus, 'acks' | 'ackStatus' | 'degradations' | 'loss' | 'quorum' | 'upgrade'>;

/** What only the status of a primary has: which replicas it waits for, and which have its transactions. */
function primaryStatus(managed: ManagedDatabase, positions: DatabasePositions): PrimaryStatus {
  const { openDatabase, idleSummary, attachedReplicas, specification } = managed;
  const { settings } = openDatabase ?? idleSummary ?? {};
  if (settings?.role !== 'primary') {
    return { acks: undefined, ackStatus: '', degradations: 0, loss: undefined, quorum: undefined, upgrade: undefined };
  }
  const knownReplicas = openDatabase?.gauges.knownReplicas() ?? idleSummary?.knownReplicas ?? [];
  const missing = missingUpgrade(knownReplicas);
  const { status, degradations, connected } = openDatabase?.ackReport() ?? {
    status: 'reached',
    degradations: 0,
    connected: connectedReplicas(attachedReplicas, settings.acks?.members ?? [], knownReplicas),
  };
  return {
    acks: encodeAckSettings(settings.acks),
    ackStatus: status,
    degradations,
    // A publication or collection has no rows of its own, so it loses nothing that its sources do not have.
    loss: specification.hasOwnRows ? lossStatus(positions, copyHolders(managed, positions), knownReplicas) : undefined,
    quorum: replicaQuorum(settings, connected),
    upgrade: missing && { replicas: [...missing.replicas], refused: [...missing.refused] },
  };
}

/** Who holds copies of a primary's transactions: its replicas, the hub of a connected multi-primary member, and the bucket of its group. */
function copyHolders(managed: ManagedDatabase, { commit }: DatabasePositions): readonly CopyHolder[] {
  const { attachedReplicas, following, backup, openDatabase, idleSummary } = managed;
  const member = following.multiPrimaryStatus;
  const hub = member?.state === 'connected' ? [{ replicaName: 'hub', durableTxId: member.mergedTxId }] : [];
  const hasBucket = (openDatabase ?? idleSummary)?.settings.acks?.hasBucket === true;
  // A database is closed as idle only when its backup has everything.
  const uploadedTxId = () => (openDatabase === undefined ? commit : (backup.bucket.uploader?.savedTxId ?? 0));
  return [...attachedReplicas, ...hub, ...(hasBucket ? [{ replicaName: 'bucket', durableTxId: uploadedTxId() }] : [])];
}

function multiPrimaryStatus(
  { openDatabase, following: { multiPrimaryStatus: member } }: ManagedDatabase,
  { kind, part }: DatabaseSpecification,
  toErrorInfo: ToErrorInfo,
  nowMs: number,
): MultiStatus | undefined {
  if (kind !== 'hub' && kind !== 'member') {
    return undefined;
  }
  const hub = part?.kind === 'member' ? part.hub : '';
  const { state = '', pendingTransactions = 0, pendingSinceMs = 0, takenTxId = 0 } = member ?? {};
  const pendingAgeMs = pendingSinceMs === 0 ? 0 : Math.max(0, Math.round(nowMs - pendingSinceMs));
  const failure = openDatabase?.merging.failure;
  const lastError = toErrorInfo(
    member?.error ? toDatabaseFailure(member.error, nowMs) : failure && { ...failure, atMs: failure.atMs || nowMs },
  );
  return { hub, state, pendingTransactions, pendingAgeMs, takenTxId, lastError };
}

function replicatorInfo({ lastError, snapshot, staleMs, ...status }: ReplicatorStatus, delayMs: number) {
  return { ...status, snapshot: snapshot && { ...snapshot, source: snapshot.source ?? '' }, delayMs };
}

function storageStatus(managed: ManagedDatabase, limits: DatabaseLimits): StorageStatus | undefined {
  const { openDatabase, idleSummary } = managed;
  const report =
    openDatabase?.gauges.storage() ??
    (idleSummary && { ...idleSummary, freeBytes: managed.freeBytes, holds: idleSummary.knownReplicas, consumers: [] });
  if (report === undefined) {
    return undefined;
  }
  const { firstTxId, databaseBytes, freeBytes, holds, consumers } = report;
  return {
    firstTxId,
    databaseSizeBytes: databaseBytes,
    retentionBytes: limits.logRetentionBytes,
    retentionMaxBytes: limits.logRetentionMaxBytes,
    retentionAgeMs: limits.logRetentionAgeMs,
    freeBytes,
    minFreeBytes: limits.minFreeBytes,
    holds: holds.map(({ latestOperation, indirectReplicas, ...hold }) => ({
      ...hold,
      seenAtMs: Math.floor(hold.seenAtMs),
    })),
    consumers: consumers.map(({ session, blocked, ...consumer }) => ({
      ...consumer,
      failure: consumerStateOf(session)?.failure,
      blocked: blocked && { code: 'UNAVAILABLE', message: blocked.error, hint: '', atMs: blocked.sinceMs },
    })),
  };
}

function scrubInfo({ alarm, alarmAtMs, ...status }: ScrubStatus): WireScrubStatus {
  const { finishedAtMs, durationMs, nextAtMs, periodMs } = status;
  return {
    ...status,
    finishedAtMs: Math.floor(finishedAtMs),
    durationMs: Math.round(durationMs),
    nextAtMs: Math.floor(nextAtMs),
    periodMs: Math.round(periodMs),
  };
}

function replicationSettings(
  { replication }: DatabaseSettings,
  localAddress: NodeAddress | undefined,
): ReplicationSettings | undefined {
  const { enabled, upstream, delayMs = 0, forwardWrites = false, followed, snapshotSchedule } = replication;
  if (upstream === undefined) {
    return undefined;
  }
  const { host, port, database, username } =
    localAddress === undefined ? upstream : resolveUpstream(upstream, localAddress);
  return {
    enabled,
    primaryHost: host,
    primaryPort: port,
    primaryDatabase: database,
    primaryUsername: username,
    primaryPassword: '',
    delayMs,
    snapshotSchedule,
    forwardWrites,
    followed: followed !== undefined,
  };
}

interface CopyHolder {
  readonly replicaName: string;
  readonly durableTxId: number;
}

/**
 * What would be lost if a primary and its disk failed now. `transactions` also counts confirmations of disconnected replicas;
 * `safeOn` and `summary` count only connected ones, since a disconnected replica may never return.
 */
function lossStatus(
  { commit }: Pick<DatabasePositions, 'commit'>,
  attached: readonly CopyHolder[],
  knownReplicas: readonly CopyHolder[],
): LossStatus {
  const connected = mostAdvanced(attached);
  const mostAdvancedKnown = mostAdvanced([...(connected === undefined ? [] : [connected]), ...knownReplicas]);
  return {
    transactions: transactionsMissingOn(mostAdvancedKnown, commit),
    replicaName: mostAdvancedKnown?.replicaName ?? '',
    summary: lossSummary(commit, connected, mostAdvancedKnown),
    safeOn: attached.filter(({ durableTxId }) => durableTxId >= commit).map(({ replicaName }) => replicaName),
  };
}

function mostAdvanced(copyHolders: readonly CopyHolder[]): CopyHolder | undefined {
  return copyHolders.reduce<CopyHolder | undefined>(
    (leading, holder) => (leading === undefined || holder.durableTxId > leading.durableTxId ? holder : leading),
    undefined,
  );
}

function transactionsMissingOn(holder: CopyHolder | undefined, commit: number): number {
  return Math.max(0, commit - (holder?.durableTxId ?? 0));
}

function lossSummary(
  commit: number,
  connected: CopyHolder | undefined,
  mostAdvancedKnown: CopyHolder | undefined,
): string {
  if (commit === 0) {
    return 'nothing: the database is empty';
  }
  const transactions = transactionsMissingOn(connected, commit);
  if (transactions === 0) {
    return `nothing: ${connected?.replicaName} has all committed transactions`;
  }
  const lost =
    connected === undefined
      ? `everything (${transactionCountText(transactions)}): no replica is connected`
      : `the last ${transactionCountText(transactions)} (${commit - transactions + 1} to ${commit}): ${connected.replicaName} has only the earlier ones`;
  const missingOnKnown = transactionsMissingOn(mostAdvancedKnown, commit);
  return mostAdvancedKnown === undefined || missingOnKnown === transactions
    ? lost
    : `${lost}; ${mostAdvancedKnown.replicaName}, now disconnected, has all${missingOnKnown === 0 ? '' : ` but the last ${transactionCountText(missingOnKnown)}`}`;
}

function transactionCountText(transactions: number): string {
  return transactions === 1 ? '1 transaction' : `${transactions} transactions`;
}

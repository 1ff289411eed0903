import { type Database, encodePosition } from '../database/interface.ts';
import { consumerStateOf } from '../node/interface.ts';
import type { AttachedReplica, ReplicatorStatus } from '../replication/interface.ts';
import type { BackupStatus, OpenDatabaseStatus, ReplicaStatus, ReplicationStatus } from './types.ts';

/** The node's replication status for one of its databases. */
interface Followers {
  readonly replicatorStatus: ReplicatorStatus | undefined;
  readonly attachedReplicas: readonly AttachedReplica[];
  readonly backup: { status(): readonly BackupStatus[] };
}

/** Status of an open database, without the secrets of its settings. */
export function openDatabaseStatus(followers: Followers, database: Database): OpenDatabaseStatus {
  const { tip, durable, applied } = database.positions();
  const { replicatorStatus } = followers;
  return {
    role: database.settings.role,
    position: encodePosition(database.visiblePosition()),
    tipTxId: tip,
    durableTxId: durable,
    appliedTxId: applied,
    logSizeBytes: database.gauges.logBytes,
    replication: replicatorStatus && replicationStatus(replicatorStatus),
    replicas: followers.attachedReplicas.map(replicaStatus),
    consumers: database.gauges.consumerReports().map(({ name, behind, behindBytes, lost, session }) => ({
      name,
      behindTransactions: behind,
      behindBytes,
      isLost: lost,
      failure: consumerStateOf(session)?.failure,
    })),
    backups: followers.backup
      .status()
      .map(({ target, state, exposureMs, exposureTransactions, lastError, lastTest }) => ({
        target,
        state,
        exposureMs,
        exposureTransactions,
        lastError,
        lastTest: lastTest && { atMs: lastTest.atMs, failure: lastTest.failure },
      })),
  };
}

function replicationStatus({
  state,
  reason,
  upstream,
  lagTransactions,
  lagMs,
  snapshot,
  refresh,
}: ReplicatorStatus): ReplicationStatus {
  const schedule = refresh && { schedule: refresh.schedule, asOfMs: refresh.asOfMs, nextAtMs: refresh.nextAtMs };
  return { state, reason, upstream, lagTransactions, lagMs, snapshot, refresh: schedule };
}

function replicaStatus({ replicaName, durableTxId, appliedTxId }: AttachedReplica): ReplicaStatus {
  return { name: replicaName, durableTxId, appliedTxId };
}

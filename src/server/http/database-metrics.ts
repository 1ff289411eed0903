import { type Database, maxVerifications } from '../../database/interface.ts';
import type { ManagedDatabase, NodeOptions } from '../../node/interface.ts';
import type {
  AttachedReplica,
  BackupStatus,
  DatabaseStatus,
  MultiStatus,
  PublicationStatus,
  ReplicatorStatus,
  ScrubStatus,
  StorageStatus,
} from '../../proto/interface.ts';
import type { HttpContext } from './http-context.ts';
import { type Labels, type MetricsText, type Usage, usageMetrics } from './metrics.ts';

const millisecondsPerSecond = 1_000;

/** All metrics of one database. */
export function databaseMetrics(metrics: MetricsText, context: HttpContext, status: DatabaseStatus): void {
  stateMetrics(metrics, status);
  writerMetrics(metrics, context, status.database);
  databaseUsage(metrics, context.node, context.node.databases.get(status.database));
}

function stateMetrics(metrics: MetricsText, status: DatabaseStatus): void {
  const { database, role, state } = status;
  metrics.gauge('quorate_database_state', 'State and role of a database; always 1.', 1, { database, role, state });
  if (status.lastError !== undefined) {
    const { code } = status.lastError;
    metrics.gauge('quorate_database_error', 'Error that prevents writes or replication; always 1.', 1, {
      database,
      code,
    });
  }
  if (status.otherPrimary !== undefined) {
    const help = 'The followed server is a primary of this database, too; always 1.';
    metrics.gauge('quorate_two_primaries', help, 1, { database });
  }
  if (status.differences !== undefined) {
    const help = 'Copies of the database, including its backup, that are known to differ; absent if there are none.';
    metrics.gauge('quorate_differing_copies', help, status.differences.copies.length, { database });
  }
  for (const backup of status.backups) {
    backupMetrics(metrics, database, backup);
  }
  if (state !== 'open' && state !== 'idle') {
    return;
  }
  const labels = { database };
  metrics.gauge('quorate_tip_tx_id', 'Last transaction in the log.', status.tipTxId, labels);
  metrics.gauge('quorate_durable_tx_id', 'Last transaction fsynced.', status.durableTxId, labels);
  metrics.gauge('quorate_commit_tx_id', 'Last committed transaction.', status.commitTxId, labels);
  metrics.gauge('quorate_applied_tx_id', 'Last transaction visible in SQLite.', status.appliedTxId, labels);
  metrics.gauge('quorate_term', 'Term of the last transaction.', status.term, labels);
  metrics.gauge('quorate_log_size_bytes', 'Size of the log on disk.', status.logSizeBytes, labels);
  if (status.ackStatus !== '') {
    ackMetrics(metrics, status);
  }
  if (status.storage !== undefined) {
    storageMetrics(metrics, labels, status.storage);
  }
  metrics.gauge('quorate_attached_replicas', 'Connected replicas.', status.replicas.length, labels);
  for (const replica of status.replicas) {
    attachedMetrics(metrics, status, replica);
  }
  if (status.replicator !== undefined) {
    replicatorMetrics(metrics, database, status.replicator);
  }
  // Idle replicas are compared too, but thousands of them would multiply the number of series.
  if (status.scrub !== undefined && state === 'open') {
    scrubMetrics(metrics, labels, status.scrub);
  }
  if (status.multi?.hub) {
    memberMetrics(metrics, labels, status.multi);
  }
  if (status.publication?.source) {
    publicationMetrics(metrics, labels, status.publication);
  }
  if (status.loss !== undefined) {
    const help = 'Committed transactions that no replica has confirmed.';
    metrics.gauge('quorate_unreplicated_transactions', help, status.loss.transactions, labels);
  }
}

function memberMetrics(metrics: MetricsText, labels: Labels, multi: MultiStatus): void {
  const { state, pendingTransactions, pendingAgeMs, takenTxId } = multi;
  metrics.gauge('quorate_member_state', 'Connection of a member to its hub; always 1.', 1, { ...labels, state });
  const transactions = 'Transactions of a member that its hub has not merged yet.';
  metrics.gauge('quorate_member_pending_transactions', transactions, pendingTransactions, labels);
  const age = 'Age of the oldest transaction of a member that its hub has not merged yet.';
  metrics.gauge('quorate_member_pending_seconds', age, pendingAgeMs / millisecondsPerSecond, labels);
  metrics.gauge('quorate_member_hub_tx_id', 'Last transaction of the hub that a member contains.', takenTxId, labels);
}

function publicationMetrics(metrics: MetricsText, labels: Labels, publication: PublicationStatus): void {
  const { sources, progress, lastError } = publication;
  const lag = 'Transactions of its source that a publication lacks.';
  for (const { source, lagTransactions } of sources.length === 0 ? [publication] : sources) {
    metrics.gauge('quorate_publication_lag_transactions', lag, lagTransactions, { ...labels, source });
  }
  if (progress !== undefined) {
    const rows = 'Rows that a publication has copied or compared, while it does so.';
    metrics.gauge('quorate_publication_copied_rows', rows, progress.rows, labels);
    const share = 'Estimated part of the source that a publication has copied or compared, from 0 to 1.';
    metrics.gauge('quorate_publication_copied_ratio', share, progress.percent / 100, labels);
  }
  if (lastError !== undefined) {
    const { code } = lastError;
    metrics.gauge('quorate_publication_error', 'Why a publication has stopped; always 1.', 1, { ...labels, code });
  }
}

function ackMetrics(metrics: MetricsText, { database, acks, ackStatus, degradations, quorum }: DatabaseStatus): void {
  if (quorum !== undefined) {
    const { needed, connected } = quorum;
    metrics.gauge('quorate_quorum_needed', 'Replicas that must confirm a write.', needed, { database });
    metrics.gauge('quorate_quorum_connected', 'Connected replicas whose confirmation counts.', connected, { database });
  }
  const labels = { database, level: acks?.level ?? '', status: ackStatus };
  metrics.gauge('quorate_ack_status', 'Acknowledgement level and its status; always 1.', 1, labels);
  metrics.counter(
    'quorate_degradations_total',
    'Times that writes stopped waiting for replicas because too few confirmed in time.',
    degradations,
    {
      database,
    },
  );
}

function storageMetrics(metrics: MetricsText, labels: { readonly database: string }, storage: StorageStatus): void {
  metrics.gauge('quorate_log_first_tx_id', 'Oldest transaction in the log.', storage.firstTxId, labels);
  metrics.gauge('quorate_log_retention_bytes', 'Option log-retention-bytes.', storage.retentionBytes, labels);
  metrics.gauge(
    'quorate_log_retention_max_bytes',
    'Option log-retention-max-bytes.',
    storage.retentionMaxBytes,
    labels,
  );
  metrics.gauge('quorate_database_size_bytes', 'Size of the SQLite file.', storage.databaseSizeBytes, labels);
  metrics.gauge('quorate_disk_free_bytes', 'Free space on the disk.', storage.freeBytes, labels);
  metrics.gauge('quorate_disk_free_bytes_limit', 'Option min-free-bytes.', storage.minFreeBytes, labels);
  for (const { replicaId, replicaName, durableTxId, lost } of storage.holds) {
    const replica = { ...labels, replica: replicaName, replica_id: replicaId };
    metrics.gauge(
      'quorate_replica_hold_tx_id',
      'Last transaction confirmed by a known replica, connected or not.',
      durableTxId,
      replica,
    );
    metrics.gauge('quorate_replica_hold_lost', 'Whether a known replica needs a snapshot.', Number(lost), replica);
  }
  for (const { name, behind, behindBytes, lost, failure, blocked } of storage.consumers) {
    const consumer = { ...labels, consumer: name };
    const help = 'Transactions that a named consumer has not processed.';
    metrics.gauge('quorate_consumer_behind_transactions', help, behind, consumer);
    metrics.gauge('quorate_consumer_behind_bytes', 'Their size in the log.', behindBytes, consumer);
    metrics.gauge('quorate_consumer_lost', 'Whether the log no longer has its changes.', Number(lost), consumer);
    const isBlocked = blocked !== undefined;
    metrics.gauge(
      'quorate_consumer_blocked',
      'Whether its receiver refuses the next changes.',
      Number(isBlocked),
      consumer,
    );
    const hasFailed = failure !== undefined;
    metrics.gauge(
      'quorate_consumer_failed',
      'Whether its stream has ended with an error that would come again.',
      Number(hasFailed),
      consumer,
    );
  }
}

function attachedMetrics(metrics: MetricsText, { database, tipTxId }: DatabaseStatus, replica: AttachedReplica): void {
  const labels = { database, replica: replica.replicaName, replica_id: replica.replicaId };
  metrics.gauge('quorate_replica_sent_tx_id', 'Last transaction sent to a replica.', replica.sentTxId, labels);
  metrics.gauge(
    'quorate_replica_durable_tx_id',
    'Last transaction a replica has fsynced.',
    replica.durableTxId,
    labels,
  );
  metrics.gauge('quorate_replica_applied_tx_id', 'Last transaction visible on a replica.', replica.appliedTxId, labels);
  const lag = Math.max(0, tipTxId - replica.appliedTxId);
  metrics.gauge('quorate_replica_lag_transactions', 'Transactions not visible on a replica yet.', lag, labels);
}

function replicatorMetrics(metrics: MetricsText, database: string, replicator: ReplicatorStatus): void {
  const { upstream, state, lagMs, lagTransactions, lagBytes, retries } = replicator;
  const labels = { database, upstream };
  if (replicator.snapshot !== undefined) {
    const { receivedBytes, sizeBytes, bytesPerSecond } = replicator.snapshot;
    metrics.gauge('quorate_snapshot_bytes_per_second', 'Transfer rate of the snapshot.', bytesPerSecond, labels);
    metrics.gauge('quorate_snapshot_received_bytes', 'Received bytes of the snapshot.', receivedBytes, labels);
    metrics.gauge('quorate_snapshot_size_bytes', 'Size of the snapshot.', sizeBytes, labels);
  }
  metrics.gauge('quorate_replicator_state', 'State of the replicator; always 1.', 1, { ...labels, state });
  const lag = 'Replication lag of the visible state.';
  metrics.gauge('quorate_replication_lag_seconds', lag, lagMs / millisecondsPerSecond, labels);
  // A replica with a schedule knows only the age of what it shows.
  if (replicator.refresh === undefined) {
    metrics.gauge('quorate_replication_lag_transactions', 'Transactions not applied yet.', lagTransactions, labels);
    metrics.gauge('quorate_replication_lag_bytes', 'Bytes of log records not applied yet.', lagBytes, labels);
    receivedMetrics(metrics, labels, replicator);
  }
  metrics.counter('quorate_replication_retries_total', 'Attempts to reconnect to the upstream.', retries, labels);
}

function receivedMetrics(
  metrics: MetricsText,
  labels: Labels,
  { receivedLagTransactions, receivedLagBytes, receivedLagMs }: ReplicatorStatus,
): void {
  const transactions = 'Transactions not received on disk yet.';
  metrics.gauge('quorate_replication_received_lag_transactions', transactions, receivedLagTransactions, labels);
  const bytes = 'Bytes of log records not received on disk yet.';
  metrics.gauge('quorate_replication_received_lag_bytes', bytes, receivedLagBytes, labels);
  const seconds = receivedLagMs / millisecondsPerSecond;
  metrics.gauge('quorate_replication_received_lag_seconds', 'Replication lag of the received log.', seconds, labels);
}

function backupMetrics(metrics: MetricsText, database: string, backup: BackupStatus): void {
  const { target, state, exposureMs, exposureTransactions, restorable, uploadedAtMs, snapshotAtMs, lastTest } = backup;
  const labels = { database, target };
  metrics.gauge('quorate_backup_state', 'State of a continuous backup; always 1.', 1, { ...labels, state });
  const seconds = 'Age of the oldest committed transaction that is not in the backup.';
  metrics.gauge('quorate_backup_exposure_seconds', seconds, exposureMs / millisecondsPerSecond, labels);
  const transactions = 'Committed transactions that are not in the backup.';
  metrics.gauge('quorate_backup_exposure_transactions', transactions, exposureTransactions, labels);
  const failed = 'Whether the last test restore has failed.';
  metrics.gauge('quorate_backup_test_failed', failed, lastTest?.failure === undefined ? 0 : 1, labels);
  const times: readonly (readonly [string, string, number])[] = [
    ['tested', 'Unix time of the last test restore on this node; 0 if none.', lastTest?.atMs ?? 0],
    ['uploaded', 'Unix time of the last upload; 0 if none.', uploadedAtMs],
    ['snapshot', 'Unix time of the last snapshot; 0 if none.', snapshotAtMs],
    ['restorable_from', 'Unix time of the oldest state that can be restored; 0 if none.', restorable?.fromMs ?? 0],
  ];
  for (const [name, help, atMs] of times) {
    metrics.gauge(`quorate_backup_${name}_seconds`, help, atMs / millisecondsPerSecond, labels);
  }
}

function scrubMetrics(metrics: MetricsText, labels: Labels, scrub: ScrubStatus): void {
  const finished = scrub.finishedAtMs / millisecondsPerSecond;
  const duration = scrub.durationMs / millisecondsPerSecond;
  const period = scrub.periodMs / millisecondsPerSecond;
  const differences = 'Differences found between this replica and its upstream.';
  metrics.gauge('quorate_scrub_differences', differences, scrub.differences, labels);
  const rounds = 'Completed comparisons of this replica with its upstream.';
  metrics.counter('quorate_scrub_rounds_total', rounds, scrub.rounds, labels);
  metrics.gauge(
    'quorate_scrub_finished_seconds',
    'Unix time at which the last comparison ended; 0 if none.',
    finished,
    labels,
  );
  metrics.gauge('quorate_scrub_duration_seconds', 'Duration of the last comparison.', duration, labels);
  metrics.gauge('quorate_scrub_period_seconds', 'Expected time between the ends of two comparisons.', period, labels);
}

/** Metrics of the writer of one database. */
function writerMetrics(metrics: MetricsText, { node }: HttpContext, database: string): void {
  const { openDatabase, idleSummary, writerRestarts } = node.databases.get(database);
  if (idleSummary !== undefined) {
    return;
  }
  const restarts = 'Times that the writer crashed and was restarted.';
  metrics.counter('quorate_writer_restarts_total', restarts, writerRestarts.crashCount, { database });
  if (openDatabase === undefined) {
    return;
  }
  const labels = { database };
  timingMetrics(metrics, openDatabase.gauges.timings, labels);
  countMetrics(metrics, openDatabase, labels);
  const { writerStallTimeoutMs } = node.options.limits;
  const silent = 'Time for which the writer has made no progress.';
  metrics.gauge(
    'quorate_writer_silent_seconds',
    silent,
    openDatabase.writerStalledMs() / millisecondsPerSecond,
    labels,
  );
  const stallLimit = writerStallTimeoutMs / millisecondsPerSecond;
  metrics.gauge('quorate_writer_silent_seconds_limit', 'Option writer-stall-timeout.', stallLimit, labels);
  const stalls = 'Times that the writer exceeded writer-stall-timeout.';
  metrics.counter('quorate_writer_stalls_total', stalls, node.writerWatch.stallCount(database), labels);
  const { maxReplicas } = node.options.limits;
  metrics.gauge('quorate_attached_replicas_limit', 'Option max-replicas.', maxReplicas, labels);
}

/** Timings measured by the writer of one database. */
function timingMetrics(metrics: MetricsText, timings: Database['gauges']['timings'], labels: Labels): void {
  const write = 'Duration of write transactions, from arrival at the writer to the answer.';
  metrics.histogram('quorate_write_seconds', write, timings.read('write'), labels);
  metrics.histogram('quorate_fsync_seconds', 'Duration of an fsync of the log.', timings.read('fsync'), labels);
  const group = 'Transactions committed with one fsync.';
  metrics.histogram('quorate_group_transactions', group, timings.read('groupSize'), labels);
  const acks = 'Time that a group commit waits for acknowledgements after its own fsync.';
  metrics.histogram('quorate_ack_wait_seconds', acks, timings.read('ackWait'), labels);
  const apply = 'Duration of a SQLite transaction that applies received records on a replica.';
  metrics.histogram('quorate_apply_seconds', apply, timings.read('apply'), labels);
}

/** Counters of one database since it was opened. */
function countMetrics(metrics: MetricsText, { gauges }: Pick<Database, 'gauges'>, labels: Labels): void {
  const { tooLarge, keysTaken, keysRepeated, tracesNotReported, tracesNotFollowed } = gauges.counts();
  const large = 'Writing statements that failed because of writer-memory-bytes.';
  metrics.counter('quorate_writer_too_large_total', large, tooLarge, labels);
  const keys = 'Writes with a new idempotency key. Keys are remembered for a day.';
  metrics.counter('quorate_idempotency_keys_total', keys, keysTaken, labels);
  const repeats = 'Writes not executed again because their idempotency key was already used.';
  metrics.counter('quorate_idempotency_repeats_total', repeats, keysRepeated, labels);
  const name = 'quorate_replica_traces_dropped_total';
  const traces = 'Traced transactions without spans for a replica, because too many were traced at once.';
  metrics.counter(name, traces, tracesNotReported, { ...labels, reason: 'message' });
  metrics.counter(name, traces, tracesNotFollowed, { ...labels, reason: 'apply' });
}

/** Usage of the queues and buffers of one database. */
function databaseUsage(metrics: MetricsText, { options }: { options: NodeOptions }, managed: ManagedDatabase): void {
  const { openDatabase, exporterUsage } = managed;
  if (openDatabase === undefined || exporterUsage === undefined) {
    return;
  }
  const labels = { database: managed.name };
  usageMetrics(metrics, databaseUsages(openDatabase.gauges.usage(), options), labels);
  const { snapshots, slowReplicas, snapshotBytes } = exporterUsage;
  metrics.gauge('quorate_snapshots_sending', 'Replicas currently receiving a snapshot.', snapshots, labels);
  metrics.counter('quorate_snapshot_sent_bytes_total', 'Bytes of snapshots sent.', snapshotBytes, labels);
  const slow = 'Replicas that read too slowly, so that sending to them is paused.';
  metrics.gauge('quorate_slow_replicas', slow, slowReplicas, labels);
}

function databaseUsages(
  usage: ReturnType<Database['gauges']['usage']>,
  { databaseLimits: limits, replicationLimits }: NodeOptions,
): readonly Usage[] {
  const { tailCacheBytes, maxUnappliedBytes, snapshotWalBytes } = limits;
  const { receiveWindowBytes } = replicationLimits;
  return [
    [
      'writer_queue',
      'Requests waiting for the writer.',
      usage.writerQueue,
      limits.writerQueueLimit,
      'writer-queue-limit',
    ],
    [
      'writer_queue_bytes',
      'Size of the requests waiting for the writer.',
      usage.writerQueueBytes,
      limits.writerQueueBytes,
      'writer-queue-bytes',
    ],
    [
      'tail_cache_bytes',
      'Newest log records cached in memory.',
      usage.tailCacheBytes,
      tailCacheBytes,
      'tail-cache-bytes',
    ],
    [
      'streamed_bytes',
      'Log records being sent from the writer to that cache.',
      usage.streamedBytes,
      tailCacheBytes,
      'tail-cache-bytes',
    ],
    [
      'received_bytes',
      'Received log records that are not durable yet.',
      usage.receivedBytes,
      receiveWindowBytes,
      'receive-window-bytes',
    ],
    [
      'unapplied_bytes',
      'Received log records in memory, waiting for their commit.',
      usage.unappliedBytes,
      maxUnappliedBytes,
      'max-unapplied-bytes',
    ],
    ['wal_bytes', "Size of SQLite's WAL.", usage.walBytes, snapshotWalBytes, 'snapshot-wal-bytes'],
    [
      'snapshots',
      'Snapshots kept or being created for replicas.',
      usage.snapshots,
      limits.maxSnapshots,
      'max-snapshots',
    ],
    ['verifications', 'Running comparisons with other nodes.', usage.verifications, maxVerifications],
  ];
}

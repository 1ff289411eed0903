/** Interface of the `replication` layer: following a database, and serving replicas. */
export { connectedReplicas, type NamedReplica } from './acknowledgements.ts';
export { CoalescedHeartbeats } from './coalesced-heartbeats.ts';
export { type ForkPoint, findForkPoint, type HashedHistory } from './common-position.ts';
export { ConnectionPool, type PooledConnection } from './connection-pool.ts';
export { DirectBudget } from './direct/direct-budget.ts';
export { Exporter, type ExporterOptions } from './exporter.ts';
export { connectionReason, errorFromGrpc, errorToGrpc, isConnected, provesRefusal } from './grpc-connection.ts';
export { GrpcReplicationTransport } from './grpc-transport.ts';
export { ownPath } from './handshake.ts';
export { LagMeter, newLagMeter } from './lag-meter.ts';
export { maxBackups } from './limits.ts';
export { type ReplicaIdentity, ReplicaSession, type ReplicaSessionOptions } from './replica-session.ts';
export { hasContact, Replicator, type ReplicatorOptions } from './replicator.ts';
export { parseSchedule, ScheduledReplicator } from './scheduled-replicator.ts';
export { ProgressMeter, Seeding, type SeedingOptions } from './seeding.ts';
export { sessionFeedModule } from './session-feed.ts';
export { snapshotFormat } from './snapshot-export.ts';
export type {
  AttachedReplica,
  ChangeWait,
  ChannelListener,
  ExportStream,
  HeartbeatSubscription,
  LagReport,
  MessageChannel,
  RefreshStatus,
  ReplicationTransport,
  ReplicatorState,
  ReplicatorStatus,
  SnapshotProgress,
  SnapshotTransport,
  StreamSharing,
  UpstreamDirectory,
} from './types.ts';

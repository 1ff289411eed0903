/**
 * The exports of the `database` layer, which runs one database on one node: its files, its writer, its readers, and its role as primary or
 * replica. Higher layers import only from this file.
 */

export { decodePosition, encodePosition, type Position } from '../position/interface.ts';
export { hasOtherId, removeFileUnderRoot, seemsDeleted } from './application-file/deleted-file.ts';
export { changedCopyHint } from './application-file/file-inspection.ts';
export { type BackupRelation, type EndedLog, Lineage } from './application-file/lineage.ts';
export { checkOtherNames } from './application-file/other-users.ts';
export { createInPlace, type FoundFile, type Takeover, takeOverFile } from './application-file/takeover.ts';
export { readWalMode, writeWalMode } from './application-file/wal-mode.ts';
export type { SnapshotCall, SnapshotCalls } from './background-sessions.ts';
export {
  adoptContent,
  type ContentFilling,
  copyDatabase,
  createFromFile,
  type DatabaseCopy,
  fillContent,
} from './content-filling.ts';
export { Database } from './database.ts';
export type { ApplicationFile, ClosedLog, DatabaseContext } from './database-context.ts';
export {
  contentPath,
  keepContent,
  lastSettings,
  lastSqlitePath,
  logPath,
  makeDatabase,
  makeEmptyDatabase,
  readSettings,
  setContentAside,
  sqlitePath,
  zoneRuleSchema,
} from './database-files.ts';
export type { DirectAddress } from './export/direct-frames.ts';
export {
  DirectPositions,
  decodeDirectAck,
  decodeDirectRecords,
  encodeDirectAck,
  encodeDirectRecords,
  type FrameChannel,
  type FrameListener,
  maxFrameContentBytes,
  SocketFrames,
  secretHalfBytes,
} from './export/direct-frames.ts';
export { ClosedLogControl, type LogControl } from './export/log-control.ts';
export { indirectReplicasToReport, sanitizeIndirectReplicas, sanitizeVersions } from './export/replica-versions.ts';
export { forwardingLogger, type LogEntry, writeLogEntry } from './forwarding-logger.ts';
export { diskSpaceFailure, logBudgetError, requireFreeBytes } from './free-space-guard.ts';
export { Leadership, type UpdateOptions } from './leadership/leadership.ts';
export { firstTerm } from './leadership/terms.ts';
export { ResolverFunction } from './merge/resolver-functions.ts';
export type { LocalRecords, MergeContext, Merging, PullOptions, PullReport } from './merge/types.ts';
export { moveOrigin, type Origin, originSchema, readOrigin, writeOrigin } from './origin.ts';
export { outdatedCopyError, unreachableInstancesHint } from './outdated-copy.ts';
export { maxHoldMs, OutputGate, rethrowIfUnacknowledged, type Ticket } from './output-gate/output-gate.ts';
export { ackRuleOf, checkAckSettings, defaultAckSettings } from './primary/acks.ts';
export { DeferredTransaction } from './primary/deferred-transaction.ts';
export { LockDeadline } from './primary/lock-deadline.ts';
export { excusedMsOf, LoadingAllowance, replayTimeFactor } from './primary/long-work.ts';
export { writeStoppedError } from './primary/running-write.ts';
export {
  lockTimedOut,
  notPrimaryError,
  positionReplaced,
  positionTimeout,
  toDatabaseFailure,
  writeAbandonedError,
} from './primary/write-errors.ts';
export type { ReadOptions, StopRead } from './readers/read-queue.ts';
export type { ReadAnswer } from './readers/reader-messages.ts';
export type { ReaderPoolOptions, ReaderPoolStatus } from './readers/reader-pool.ts';
export { ReaderPool } from './readers/reader-pool.ts';
export type { SnapshotLimits } from './readers/snapshot-readers.ts';
export { IdleLimitedSnapshot, type ReadSnapshot } from './readers/snapshot-readers.ts';
export type { FeedOwner, FeedRunner, Feeds, RunningFeed } from './replica/feed.ts';
export { type EarlierRecords, type NewHistory, RestoredContent, startNewHistory } from './restored-content.ts';
export type { CurrentFile } from './snapshots/snapshot-store.ts';
export type {
  HistorySupplier,
  SnapshotHeader,
  SnapshotInbox,
  SnapshotLease,
  SnapshotSource,
} from './snapshots/types.ts';
export type {
  AckLevel,
  AckSettings,
  AckStatus,
  AwaitedAcks,
  BeginOptions,
  ClientTransaction,
  ConnectedReplicas,
  ConsecutiveRecords,
  DatabaseFailure,
  DatabasePositions,
  DatabaseSettings,
  InteractiveTransaction,
  LeadRequest,
  LogEnds,
  MemberPosition,
  PauseOptions,
  PauseUntil,
  RejoinReport,
  RejoinRequest,
  RepairPhase,
  RepairPoint,
  RepairReport,
  RepairRequest,
  ReplicationSink,
  ReplicationSource,
  Role,
  StorageReport,
  TransactOptions,
  TransactResult,
  UploadAcks,
  Upstream,
  Writer,
  ZoneRule,
} from './types.ts';
export { type KnownReplica, nodeIdOf, type ReplicaHold, type ReplicaUser, replicaIdOf } from './types.ts';
export type { DifferenceReport } from './verify/difference-reports.ts';
export { maxVerifications, type VerificationPurpose, Verifications } from './verify/verifications.ts';
export { type BlockingChannel, BlockingPort } from './writer/blocking-port.ts';
export { BlockingWriter } from './writer/blocking-writer.ts';
export type { DataThreadStart } from './writer/data-thread-messages.ts';
export { DataThreads } from './writer/data-threads.ts';
export { loadWriterHost } from './writer/load-writer-host.ts';
export { ServedWriter } from './writer/served-writer.ts';
export { SharedPositions } from './writer/shared-positions.ts';
export { createPostNotifier, ThreadSignals, type WriterChannel } from './writer/thread-signals.ts';
export type { RecordTrace } from './writer/write-trace.ts';
export { attachWriter, type WriterAttachment } from './writer/writer-client.ts';
export { portChannel, type WriterPort } from './writer/writer-messages.ts';

/**
 * Interface of the `sqlite` layer, the only one that imports `node:sqlite`.
 *
 * `PrimaryConnection` runs SQL and captures the changes; `ReplicaConnection` applies them; `ReadConnection` reads.
 * `src/sqlite/DESIGN.md` explains how changes are captured, and why.
 */

export type { PragmaCall, TransactionCommand } from '../sql-text/interface.ts';
export {
  type CooperativeSplitOptions,
  classifyStatement,
  firstKeyword,
  isPragmaValueOn,
  pragmaOf,
  quoteIdentifier,
  quoteString,
  splitCooperatively,
  splitStatements,
  tokenize,
} from '../sql-text/interface.ts';
export { inverseOperations } from './apply/operation-applier.ts';
export type { OverwrittenRow } from './apply/row-applier.ts';
export type { RepairedRow, RepairOutcome, RowCorrection } from './apply/row-repair.ts';
export type { ChangeFilterOptions } from './changes/change-filter.ts';
export { ChangeReader } from './changes/change-reader.ts';
export { beforeAllRows, type ExistingRowsPosition } from './changes/existing-rows.ts';
export type { RowEvent } from './changes/row-event.ts';
export { imagesJson, rowJson, valueJson } from './changes/row-event.ts';
export {
  hasStreamEvents,
  hasStreamedChanges,
  type RecordChange,
  restartStreamHint,
  type StreamedTable,
} from './changes/streamed-tables.ts';
export { MemoryConnection, type MemoryOptions } from './connections/memory-connection.ts';
export { PrimaryConnection } from './connections/primary-connection.ts';
export type { QueryCost } from './connections/query-cost.ts';
export { type QueryOptions, ReadConnection, type ReadOptions } from './connections/read-connection.ts';
export {
  isContentError,
  type MemberRecord,
  mergeRecords,
  RecordMerger,
  splitIntoMergeRuns,
} from './connections/record-merger.ts';
export { ReplicaConnection } from './connections/replica-connection.ts';
export { forgetBuiltInError } from './driver/built-in-errors.ts';
export { pragmaColumns, requiresTable } from './driver/pragma-columns.ts';
export type { PreparedStatement } from './driver/prepared-statement.ts';
export {
  type AggregateFunction,
  aggregateFunction,
  hasSameSignature,
  noFunctions,
  type ProgramFunction,
  scalarFunction,
} from './driver/program-functions.ts';
export { hasProgressHandler, missingExtension } from './driver/progress-handler.ts';
export {
  leavesTransactionOpen,
  newerSqliteHint,
  sqlError,
  withIoLocation,
  withOpenTransaction,
  withVectorMessage,
} from './driver/sqlite-errors.ts';
export { rowBytes } from './driver/sqlite-statement.ts';
export { createScratchFolder, environmentWithTemporaryFolder, offerTemporaryFolder } from './driver/temporary-files.ts';
export type {
  AppliedPosition,
  AutoVacuumMode,
  CapturedTransaction,
  ConnectionCounters,
  Dialect,
  EarlierChunks,
  SqlParameters,
  SqlValue,
  Statement,
  StatementDescription,
  StatementKind,
  StatementResult,
  TransactionPragmas,
} from './driver/types.ts';
export { acceptsValueCount, boundValues, type ParameterList } from './driver/value-binding.ts';
export { cutsTextAtNul } from './driver/whole-text.ts';
export { RawText } from './encoding/byte-reader.ts';
export {
  type Chunk,
  chunkOf,
  endsTransaction,
  lastWholeTxId,
  outcomeOfChunk,
  wholeTransactions,
} from './encoding/chunks.ts';
export {
  latestOperation,
  type MissingUpgrade,
  missingUpgrade,
  type ReplicaCapabilities,
  requireReplicaSupport,
} from './encoding/later-features.ts';
export { decodeResults, encodeResults } from './encoding/logged-results.ts';
export {
  markerIdBytes,
  markerOf,
  markerOperations,
  operationKinds,
  repairMarker,
  termStartOperations,
} from './encoding/operation-format.ts';
export { autoVacuumModeOf, vacuumMarker } from './files/auto-vacuum.ts';
export { isCompaction } from './files/compaction.ts';
export type { CheckpointMode, CheckpointResult } from './files/database-file.ts';
export {
  checkpointFile,
  contentSizeSql,
  createPrivateFile,
  holdWalOpen,
  lockFile,
  requireNodeFeatures,
} from './files/database-file.ts';
export { isLockedByOthers, moveDatabaseFile, removeDatabaseFile, requireFreePath } from './files/file-placement.ts';
export {
  collectionSourcesOf,
  hubReplicaNameOf,
  isPartial,
  type MultiPart,
  sourceDatabaseNameOf,
} from './files/multi-part.ts';
export type { CaptureProgress, PrimaryOptions } from './files/primary-options.ts';
export { FileLock, SharedFile } from './files/shared-file.ts';
export { type LastWriter, WalObserver } from './files/wal-observer.ts';
export type { WritingConnection } from './files/writing-connection.ts';
export {
  adoptInPlace,
  type InPlaceAdoption,
  positionInFile,
  positionWithoutWal,
  prepareApplicationFile,
  removeWal,
  storedJournalMode,
} from './import/application-file.ts';
export {
  batchByLength,
  DumpLoader,
  dumpStatements,
  streamFileForImport,
  tableInsertStatements,
} from './import/dump.ts';
export { DumpDetector, needsLocalLoad } from './import/dump-statements.ts';
export {
  type AdoptedFile,
  adoptFile,
  autoVacuumModeOfFile,
  type ImportedChunk,
  type ImportOptions,
  type ImportProgress,
  importDatabase,
} from './import/import.ts';
export type { ApplyContinuation, ComparedRows } from './merge/apply-round.ts';
export { ownersTableSql } from './merge/client-rules.ts';
export { provenClockOffsetMs, toHubClock } from './merge/clock-offset.ts';
export { addWritersColumnSql, conflictsTableSql, membersTableSql } from './merge/conflict-log.ts';
export type { CopyProgress } from './merge/hub-change-applier.ts';
export { type ApplyResult, HubChangeApplier, maxUnstoredTransactions } from './merge/hub-change-applier.ts';
export { type AppliedHubPositions, hubPositionsInRecord } from './merge/hub-changes.ts';
export {
  continuesMerged,
  isForkedMemberError,
  isSameTransaction,
  requireOwnTransaction,
  requireSameRecords,
  toMergedTransaction,
} from './merge/member-history.ts';
export {
  clearIdempotencyKeys,
  initializeMemberFile,
  type LastKey,
  readAppliedHubPosition,
  readMergedTransaction,
  readMultiPartOfFile,
  removeMultiPrimaryState,
} from './merge/part.ts';
export type { PlainRow, ResolverCallback, RowConflict } from './merge/row-resolver.ts';
export { resolversTableSql, tablesWithRules } from './merge/row-resolver.ts';
export { type BrokenRule, brokenRuleIn } from './merge/table-rules.ts';
export {
  idempotencyWindowMs,
  type KeyedTransaction,
  keyWithOwner,
  readLoggedResults,
  splitKeyAndOwner,
  validateIdempotencyKey,
} from './operations/idempotency-keys.ts';
export {
  lastMergedTxId,
  type MergedTransaction,
  type MergePosition,
  MergePositions,
  noTransaction,
} from './operations/merge-positions.ts';
export type { RecordHistory } from './operations/row-changes.ts';
export { hasLocalChanges, listOperations, type SourceRecord } from './operations/row-changes.ts';
export { collectionStatements } from './publications/collection.ts';
export type { HubReplica } from './publications/hub-file.ts';
export {
  type CollectedSource,
  type ColumnList,
  type Publication,
  type PublishedTable,
  parseColumnList,
  parsePublishedTable,
  publicationStatements,
} from './publications/publication.ts';
export {
  hasSubscriberTables,
  type SubscriberScope,
  subscriberScope,
  subscriberTables,
  withSubscriberTables,
} from './publications/subscribers.ts';
export { withdrawsData } from './publications/withdrawals.ts';
export { describeRecord } from './recovery/described-record.ts';
export { type PresentNames, renameToPresentNames } from './recovery/present-names.ts';
export {
  type RowChoice,
  RowComparison,
  type RowKind,
  rowKinds,
} from './recovery/row-comparison.ts';
export { rowWrites, triggerPause } from './recovery/row-writes.ts';
export type { ReadableChange, RecordDescriber } from './schema/readable-operations.ts';
export { type RecordSummary, summarizeRecord } from './schema/readable-operations.ts';
export { sqliteVersion } from './schema/sqlite-differences.ts';
export {
  type KeyRange,
  type LogicalDigest,
  logicalDigest,
  PinnedSnapshot,
  type RangeDigest,
  type RangeLimits,
  type RowLimits,
  type RowPage,
  SnapshotConnection,
  type SnapshotOverview,
  type SnapshotRow,
  type SnapshotTable,
} from './snapshots/pinned-snapshot.ts';
export {
  checkIntegrity,
  checkSnapshot,
  compactSnapshot,
  consumerTxIdsOf,
  copySnapshot,
  exportDatabase,
  FrozenFile,
} from './snapshots/snapshot.ts';
export { withLikeSkippingBlobs } from './sql/like-without-blobs.ts';
export {
  ConnectionSettings,
  checkpointAnswerSql,
  checkpointModeOf,
  enforcesForeignKeys,
  isClientScopedPragma,
  isFileMaintenance,
  noOpSql,
} from './sql/pragmas.ts';
export { sqlWithValues } from './sql/sql-with-values.ts';
export { sqlWithoutValues } from './sql/sql-without-values.ts';
export {
  parseSavepoint,
  readStatement,
  readStatements,
  readsContent,
  refuseLoneSavepoint,
  requireSavepointRoom,
  type StatementText,
  savepointsAfter,
} from './sql/statement-text.ts';
export {
  counterFunctions,
  counterNames,
  countersAfter,
  countersAfterFailure,
  initialCounters,
  maySetCounters,
  unknownCounterOf,
  unknownCounters,
} from './statements/connection-counters.ts';
export { functionOnlyInQueriesError } from './statements/writer-functions.ts';
export { lacksInternalTables } from './tables/hidden-tables.ts';
export { isDatabaseEmptySql, suspendedTriggersTable } from './tables/internal-schema.ts';
export type { ConsumerRow, LogRetentionNeeds } from './tables/log-needs.ts';
export { sqlLiteral } from './tables/sql-literal.ts';
export { registerVectorFunctions } from './vectors/vector-functions.ts';
export { hasVectorSyntax, withVectorSyntax } from './vectors/vector-syntax.ts';

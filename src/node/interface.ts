/** What the `node` layer exports to the layers above it: the databases of a node, its users, and its part in groups. */

export { withoutDataFolderPath, workFolderOf } from './basics/data-directory/node-directory.ts';
export { UnusedMark } from './basics/data-directory/unused-mark.ts';
export { toWirePosition } from './basics/group-config/group-wire.ts';
export {
  builtInDatabases,
  defaultDatabaseName,
  refuseSystemDatabase,
  systemDatabaseName,
} from './basics/settings/database-names.ts';
export { notOpenError } from './basics/settings/database-state.ts';
export type { NodeAddress } from './basics/settings/follow-settings.ts';
export { decodeAckLevel, newDatabaseSettings } from './basics/settings/follow-settings.ts';
export type { RoleEvent } from './basics/settings/node-options.ts';
export {
  type FollowRequest,
  type NodeLimits,
  type NodeOptions,
  type NodeReplicationOptions,
  noReplication,
  standalonePrimary,
} from './basics/settings/node-options.ts';
export type { ProcessExit, ReadConsistency, SubscriptionRequest } from './basics/settings/request-types.ts';
export { sourceDatabaseOf } from './basics/settings/specification.ts';
export { commit, version, versions } from './basics/settings/version.ts';
export { SerialQueue } from './basics/tasks/serial-queue.ts';
export { snapshotOnPrimary } from './catalog/backup/backup-peers.ts';
export { backupWithFailedTest, differingBackup, lateBackup } from './catalog/backup/late-backup.ts';
export { NodeBackups } from './catalog/backup/node-backups.ts';
export { findStoredDatabases } from './catalog/backup-checks/stored-databases.ts';
export type { ChangeSubscription } from './catalog/changes/change-subscriptions.ts';
export { consumerStateOf } from './catalog/changes/consumer-state.ts';
export { multiPrimaryRepairError } from './catalog/databases/copy-repair.ts';
export { createFromTemplate } from './catalog/databases/database-catalog.ts';
export { canCopyFileAgain, findFileChange, takeOver } from './catalog/databases/file-takeover.ts';
export type { InboundStream } from './catalog/databases/following.ts';
export { ManagedDatabase } from './catalog/databases/managed-database.ts';
export { maxWaitingReplicas, type Waiter } from './catalog/idle/waiting-replicas.ts';
export { EventLoopWatch, HungWriters } from './catalog/services/writer-watch.ts';
export { LocalComparedNode } from './catalog/upstream/local-compared-node.ts';
export type { Identity, RequestOrigin } from './clients/auth/authenticator.ts';
export { maxLimiterKeys } from './clients/auth/login-limiter.ts';
export { maxConcurrentLogins } from './clients/auth/password-authenticator.ts';
export { checkGrant, everyDatabase, type Permission } from './clients/auth/permissions.ts';
export {
  maxUnauthenticatedPeers,
  UnauthenticatedPeers,
  unauthenticatedTimeoutMs,
} from './clients/auth/unauthenticated-peers.ts';
export type { StoredUser } from './clients/auth/user-directory.ts';
export { addressText, type ConnectionAddresses } from './clients/connections/connections.ts';
export {
  databaseStatusJson,
  decisionJson,
  groupJson,
  pastRowsJson,
  statusJson,
  tokenJson,
  transactionChangesJson,
  userJson,
} from './clients/connections/message-json.ts';
export { type ReceivedRequest, ReceivedRequests } from './clients/connections/received-requests.ts';
export { type Peer, UnreadAnswers } from './clients/connections/unread-answers.ts';
export {
  DatabaseAccess,
  type ExecutionReceipt,
  type OpenTransaction,
  type SqlEndpoint,
  type SqlResults,
} from './requests/access/database-access.ts';
export { openChangeStream, storeConsumerPosition } from './requests/access/open-changes.ts';
export { CooperativeScheduler, checkStatementCount, executeSql } from './requests/access/sql.ts';
export { VisibleActivity } from './requests/access/visible-activity.ts';
export { visibleEvents } from './requests/access/visible-events.ts';
export { discardCopies } from './requests/administration/discard-copies.ts';
export { mergePushed } from './requests/administration/hub.ts';
export { MultiAdministration } from './requests/administration/multi-administration.ts';
export {
  awaitCurrentTemplate,
  checkExistingDatabase,
  checkNewDatabase,
  createsReplica,
  deleteUnreachableDatabase,
  forgetGrantsAsPrimary,
  forgetGrantsInCluster,
  inheritedRule,
  requestedRule,
  requireNodeInZones,
} from './requests/administration/placed-lifecycle.ts';
export { updateDatabase } from './requests/administration/promotion.ts';
export {
  CollectionAdministration,
  notCollectionError,
  PublicationAdministration,
} from './requests/administration/publication-administration.ts';
export { handleSubscribeRequest } from './requests/administration/subscriptions.ts';
export { compareRows } from './requests/restore/compare-rows.ts';
export { recordDeletedFile, restoreIfEmpty, undoUnusedRestore } from './requests/restore/empty-start.ts';
export { type BackupWithTerm, LocalArchive, LocalRestorer } from './requests/restore/local-restorer.ts';
export { RowRecovery } from './requests/restore/past-rows.ts';
export { noteRename } from './requests/restore/rename-notes.ts';
export {
  fileListTable,
  type ListedFile,
  listedFiles,
  placeDatabase,
  placeRestoredFiles,
} from './requests/restore/restored-files.ts';
export { copyRowsBack } from './requests/restore/row-writer.ts';
export { applicationWaitMs } from './startup/bucket/bucket-start.ts';
export { advertisedAddress, checkTlsOptions } from './startup/lifecycle/choose-mode.ts';
export { Node } from './startup/lifecycle/node.ts';
export { admissionRequestSchema } from './startup/managed/admission.ts';
export { recoverCluster } from './startup/managed/cluster-etcd.ts';
export { type NewNode, prepareFirstNode, prepareJoiningNode, requireClusterOf } from './startup/managed/node-folder.ts';
export {
  type Assessment,
  assessCluster,
  type ClusterDescription,
  type RatedDatabase,
} from './status/assess/assessment.ts';
export { type Condition, severities } from './status/assess/condition.ts';
export { extensionProblems } from './status/assess/extension-problems.ts';
export { isBlockedByQuorum } from './status/assess/failures.ts';
export { type RemovalRules, removalCommand } from './status/assess/group-advice.ts';
export {
  bytesText,
  differingCopyName,
  exposureText,
  namesText,
  roleText,
  rowCopyProgressText,
  snapshotTransferText,
} from './status/assess/status-words.ts';
export { versionProblems } from './status/assess/version-problems.ts';
export { GroupSurveyor } from './status/collect/group-survey.ts';
export { type NodeView, nodeViews } from './status/collect/node-views.ts';
export { Summaries } from './status/render/summary.ts';
export { visibleClusterStatus, visibleStatus } from './status/render/visible-status.ts';
export type { GroupsReport } from './topology/groups/groups.ts';
export { checkMemberId } from './topology/membership/export-rule.ts';
export { findUnreachableQuorumMembers, outdatedMembers } from './topology/peers/group-health.ts';
export { checkNodeId, isNotStarted, notStartedError } from './topology/peers/group-peers.ts';
export { placementLimits } from './topology/placement/placement-commands.ts';
export {
  elsewhereState,
  noCopyAnswersError,
  refuseRemoteDatabase,
  refuseReplicaOfRemoteDatabase,
} from './topology/placement/remote-databases.ts';
export { askInTurn } from './topology/routing/retries.ts';
export { requireJoined, writerOf } from './topology/routing/writers.ts';

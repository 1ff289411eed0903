/** What the `node` layer exports to the layers above it: the databases of a node, its users, and its part in failover groups. */

export { VisibleActivity } from './activity/visible-activity.ts';
export { admissionRequestSchema } from './admission/admission.ts';
export { recoverCluster } from './admission/cluster-etcd.ts';
export { type NewNode, prepareFirstNode, prepareJoiningNode, requireClusterOf } from './admission/node-folder.ts';
export { advertisedAddress } from './advertised-address.ts';
export type { Identity, RequestOrigin } from './auth/authenticator.ts';
export { maxLimiterKeys } from './auth/login-limiter.ts';
export { maxConcurrentLogins } from './auth/password-authenticator.ts';
export { checkGrant, everyDatabase, type Permission, systemDatabaseName } from './auth/permissions.ts';
export {
  maxUnauthenticatedPeers,
  UnauthenticatedPeers,
  unauthenticatedTimeoutMs,
} from './auth/unauthenticated-peers.ts';
export type { StoredUser } from './auth/user-directory.ts';
export { snapshotOnPrimary } from './backup/backup-peers.ts';
export { compareRows } from './backup/compare-rows.ts';
export { backupWithFailedTest, differingBackup, lateBackup } from './backup/late-backup.ts';
export { type BackupWithTerm, LocalArchive, LocalRestorer } from './backup/local-restorer.ts';
export { NodeBackups } from './backup/node-backups.ts';
export { copyRowsBack } from './backup/row-writer.ts';
export { unrestoredDatabaseWarnings } from './backup/unrestored-backups.ts';
export { applicationWaitMs } from './bucket/bucket-start.ts';
export type { ChangeSubscription } from './changes/change-subscriptions.ts';
export { consumerStateOf } from './changes/consumer-state.ts';
export { openChangeStream, storeConsumerPosition } from './changes/open-changes.ts';
export { addressText, type ConnectionAddresses } from './connections.ts';
export { multiPrimaryRepairError } from './databases/copy-repair.ts';
export {
  DatabaseAccess,
  type ExecutionReceipt,
  type OpenTransaction,
  type SqlEndpoint,
  type SqlResults,
} from './databases/database-access.ts';
export { createFromTemplate } from './databases/database-catalog.ts';
export { builtInDatabases, defaultDatabaseName, refuseSystemDatabase } from './databases/database-names.ts';
export { ManagedDatabase } from './databases/managed-database.ts';
export { LocalComparedNode } from './databases/scrubber.ts';
export { sourceDatabaseOf } from './databases/specification.ts';
export { CooperativeScheduler, checkStatementCount, executeSql } from './databases/sql.ts';
export { EventLoopWatch, HungWriters } from './databases/writer-watch.ts';
export { requireJoined, writerOf } from './databases/writers.ts';
export { fileListTable, listedFiles, placeDatabase, placeRestoredFiles } from './files/restored-files.ts';
export { UnusedMark } from './files/unused-mark.ts';
export type { NodeAddress } from './following/follow-settings.ts';
export { decodeAckLevel, firstTerm, newDatabaseSettings } from './following/follow-settings.ts';
export type { InboundStream } from './following/following.ts';
export { checkMemberId } from './group/export-rule.ts';
export { findUnreachableQuorumMembers, outdatedMembers } from './group/group-health.ts';
export { checkNodeId, isNotStarted, notStartedError } from './group/group-peers.ts';
export { toWirePosition } from './group/group-wire.ts';
export type { GroupsReport } from './group/groups.ts';
export type { RoleEvent } from './group/role-hooks.ts';
export { visibleEvents } from './history/visible-events.ts';
export { maxWaitingReplicas, type Waiter } from './idle/waiting-replicas.ts';
export {
  databaseStatusJson,
  decisionJson,
  groupJson,
  pastRowsJson,
  statusJson,
  tokenJson,
  transactionChangesJson,
  userJson,
} from './message-json.ts';
export { mergePushed } from './multi-primary/hub.ts';
export { MultiAdministration } from './multi-primary/multi-administration.ts';
export { handleSubscribeRequest } from './multi-primary/subscriptions.ts';
export { Node } from './node.ts';
export { processSocketFolder, withoutDataFolderPath } from './node-directory.ts';
export {
  type FollowRequest,
  type NodeLimits,
  type NodeOptions,
  type NodeReplicationOptions,
  noReplication,
  standalonePrimary,
} from './node-options.ts';
export { type Condition, severities } from './overview/condition.ts';
export { type RemovalRules, removalCommand } from './overview/group-advice.ts';
export { type NodeView, nodeViews } from './overview/node-views.ts';
export { assessCluster, type ClusterDescription, type Prediction, type RatedDatabase } from './overview/prediction.ts';
export {
  bytesText,
  differingCopyName,
  exposureText,
  namesText,
  roleText,
  rowCopyProgressText,
  snapshotTransferText,
} from './overview/status-words.ts';
export { Summaries } from './overview/summary.ts';
export { versionProblems } from './overview/version-problems.ts';
export { discardCopies } from './placement/discard-copies.ts';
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
} from './placement/placed-lifecycle.ts';
export { placementLimits } from './placement/placement-commands.ts';
export {
  elsewhereState,
  noCopyAnswersError,
  refuseRemoteDatabase,
  refuseReplicaOfRemoteDatabase,
} from './placement/remote-databases.ts';
export { CollectionAdministration, PublicationAdministration } from './publications/publication-administration.ts';
export { type ReceivedRequest, ReceivedRequests } from './received-requests.ts';
export { RowRecovery } from './recovery/past-rows.ts';
export type { ProcessExit, ReadConsistency, SubscriptionRequest } from './request-types.ts';
export { SerialQueue } from './serial-queue.ts';
export { type Peer, UnreadAnswers } from './unread-answers.ts';
export { version, versions } from './version.ts';
export { visibleClusterStatus, visibleStatus } from './visible-status.ts';

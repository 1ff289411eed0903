/** What the `node` layer exports to the layers above it: the databases of a node, its users, and its part in groups. */

export {
  DatabaseAccess,
  type ExecutionReceipt,
  type OpenTransaction,
  type SqlEndpoint,
  type SqlResults,
} from './access/database-access.ts';
export { openChangeStream, storeConsumerPosition } from './access/open-changes.ts';
export { CooperativeScheduler, checkStatementCount, executeSql } from './access/sql.ts';
export { VisibleActivity } from './access/visible-activity.ts';
export { visibleEvents } from './access/visible-events.ts';
export { discardCopies } from './administration/discard-copies.ts';
export { mergePushed } from './administration/hub.ts';
export { MultiAdministration } from './administration/multi-administration.ts';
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
} from './administration/placed-lifecycle.ts';
export { CollectionAdministration, PublicationAdministration } from './administration/publication-administration.ts';
export { handleSubscribeRequest } from './administration/subscriptions.ts';
export type { Identity, RequestOrigin } from './auth/authenticator.ts';
export { maxLimiterKeys } from './auth/login-limiter.ts';
export { maxConcurrentLogins } from './auth/password-authenticator.ts';
export { checkGrant, everyDatabase, type Permission } from './auth/permissions.ts';
export {
  maxUnauthenticatedPeers,
  UnauthenticatedPeers,
  unauthenticatedTimeoutMs,
} from './auth/unauthenticated-peers.ts';
export type { StoredUser } from './auth/user-directory.ts';
export { snapshotOnPrimary } from './backup/backup-peers.ts';
export { backupWithFailedTest, differingBackup, lateBackup } from './backup/late-backup.ts';
export { NodeBackups } from './backup/node-backups.ts';
export { unrestoredDatabaseWarnings } from './backup-checks/unrestored-backups.ts';
export { applicationWaitMs } from './bucket/bucket-start.ts';
export type { ChangeSubscription } from './changes/change-subscriptions.ts';
export { consumerStateOf } from './changes/consumer-state.ts';
export { addressText, type ConnectionAddresses } from './connections/connections.ts';
export {
  databaseStatusJson,
  decisionJson,
  groupJson,
  pastRowsJson,
  statusJson,
  tokenJson,
  transactionChangesJson,
  userJson,
} from './connections/message-json.ts';
export { type ReceivedRequest, ReceivedRequests } from './connections/received-requests.ts';
export { type Peer, UnreadAnswers } from './connections/unread-answers.ts';
export { withoutDataFolderPath, workFolderOf } from './data-directory/node-directory.ts';
export { UnusedMark } from './data-directory/unused-mark.ts';
export { multiPrimaryRepairError } from './databases/copy-repair.ts';
export { createFromTemplate } from './databases/database-catalog.ts';
export { canCopyFileAgain, findFileChange, takeOver } from './databases/file-takeover.ts';
export type { InboundStream } from './databases/following.ts';
export { ManagedDatabase } from './databases/managed-database.ts';
export { toWirePosition } from './group-config/group-wire.ts';
export type { GroupsReport } from './groups/groups.ts';
export { maxWaitingReplicas, type Waiter } from './idle/waiting-replicas.ts';
export { advertisedAddress } from './lifecycle/choose-mode.ts';
export { Node } from './lifecycle/node.ts';
export { admissionRequestSchema } from './managed/admission.ts';
export { recoverCluster } from './managed/cluster-etcd.ts';
export { type NewNode, prepareFirstNode, prepareJoiningNode, requireClusterOf } from './managed/node-folder.ts';
export { checkMemberId } from './membership/export-rule.ts';
export { findUnreachableQuorumMembers, outdatedMembers } from './peers/group-health.ts';
export { checkNodeId, isNotStarted, notStartedError } from './peers/group-peers.ts';
export { placementLimits } from './placement/placement-commands.ts';
export {
  elsewhereState,
  noCopyAnswersError,
  refuseRemoteDatabase,
  refuseReplicaOfRemoteDatabase,
} from './placement/remote-databases.ts';
export { compareRows } from './restore/compare-rows.ts';
export { type BackupWithTerm, LocalArchive, LocalRestorer } from './restore/local-restorer.ts';
export { RowRecovery } from './restore/past-rows.ts';
export {
  fileListTable,
  type ListedFile,
  listedFiles,
  placeDatabase,
  placeRestoredFiles,
} from './restore/restored-files.ts';
export { copyRowsBack } from './restore/row-writer.ts';
export { askInTurn } from './routing/retries.ts';
export { requireJoined, writerOf } from './routing/writers.ts';
export { EventLoopWatch, HungWriters } from './services/writer-watch.ts';
export {
  builtInDatabases,
  defaultDatabaseName,
  refuseSystemDatabase,
  systemDatabaseName,
} from './settings/database-names.ts';
export type { NodeAddress } from './settings/follow-settings.ts';
export { decodeAckLevel, firstTerm, newDatabaseSettings } from './settings/follow-settings.ts';
export type { RoleEvent } from './settings/node-options.ts';
export {
  type FollowRequest,
  type NodeLimits,
  type NodeOptions,
  type NodeReplicationOptions,
  noReplication,
  standalonePrimary,
} from './settings/node-options.ts';
export type { ProcessExit, ReadConsistency, SubscriptionRequest } from './settings/request-types.ts';
export { sourceDatabaseOf } from './settings/specification.ts';
export { commit, version, versions } from './settings/version.ts';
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
export { SerialQueue } from './tasks/serial-queue.ts';
export { LocalComparedNode } from './upstream/local-compared-node.ts';

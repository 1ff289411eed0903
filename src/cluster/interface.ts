/** Interface of the `cluster` layer: elections, leases and the coordinator. */
export type { MapChange } from './cluster-map.ts';
export {
  type CommitAnswer,
  type Coordinator,
  type CoordinatorChange,
  type CoordinatorCondition,
  type CoordinatorEntry,
  type CoordinatorSettings,
  type CoordinatorView,
  type MirrorListener,
  type MirrorUpdate,
  maxCoordinatorEntries,
  maxCoordinatorValueBytes,
} from './coordinator.ts';
export { type CoordinatorClient, type CoordinatorUsage, openCoordinator } from './coordinator-client.ts';
export { etcdAddresses } from './etcd-session.ts';
export { continueAlone, moveGroups, type Recovery, withdrawVotes } from './group-recovery.ts';
export { configSchema, type GroupState } from './group-state.ts';
export { GroupStore, groupNames } from './group-store.ts';
export type { KnownLeader } from './leader-tracker.ts';
export { installedEtcd } from './managed-etcd/etcd-process.ts';
export type { EtcdProgram } from './managed-etcd/etcd-program.ts';
export {
  type EtcdMemberStatus,
  ManagedEtcd,
  requireEtcd,
} from './managed-etcd/managed-etcd.ts';
export { type EtcdInvitation, storeBegin } from './managed-etcd/member-file.ts';
export type { ManagedEtcdOptions } from './managed-etcd/member-options.ts';
export { type CloseRule, Membership, type MembershipOptions } from './membership.ts';
export { NodeCoordination } from './node-coordination.ts';
export type { SwitchoverReport, SwitchoverRequest } from './primary-term.ts';
export {
  type Candidate,
  checkConfig,
  compareCandidates,
  countsForAcks,
  type Decision,
  type ElectionKind,
  isHolder,
  leaderAcks,
  mayBeElected,
  memberReplicas,
  type PromotionNumbers,
  promotionNumbers,
  type Rule,
  type Vote,
  withVote,
} from './promotion-rules.ts';
export type {
  AskPurpose,
  FailoverSettings,
  GroupAcks,
  GroupConfig,
  GroupMember,
  GroupPeers,
  LeaderEntry,
  LeaseConfirmation,
  MemberDatabase,
  MemberPosition,
  MemberView,
  NodeContact,
  PlannedSwitch,
} from './types.ts';

/** The points at which a cluster mode changes how a node takes part in its groups. This class is the policy of the plain mode. */
import type {
  CoordinatorClient,
  GroupConfig,
  GroupMember,
  Membership,
  NodeCoordination,
  NodeEntry,
} from '../../../cluster/interface.ts';
import type { Writer } from '../../../database/interface.ts';
import type { QuorateError } from '../../../errors/interface.ts';
import type { CreateGroupRequest } from '../../../proto/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import type { NodeIdentity } from '../../basics/data-directory/node-directory.ts';
import type { NodeHistory } from '../../basics/history/node-history.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import type { LocalMember } from '../membership/local-member.ts';
import type { GrpcGroupPeers } from '../peers/group-peers.ts';

/** What a policy may use of the node and its groups. */
export interface PolicyContext {
  readonly coordinator: CoordinatorClient;
  readonly coordination: NodeCoordination;
  readonly peers: Pick<GrpcGroupPeers, 'prepareTakeOver' | 'takeOver' | 'requestView' | 'sendAddressHint' | 'upstream'>;
  readonly databases: DatabaseCatalog;
  readonly identity: NodeIdentity;
  readonly history: Pick<NodeHistory, 'record'>;
  readonly runtime: Runtime;
  /** By database. */
  readonly memberships: ReadonlyMap<string, Membership>;
  readonly self: () => Pick<GroupMember, 'host' | 'port' | 'httpUrl' | 'zone'>;
  readonly local: (database: string) => LocalMember;
  /** Lets this node join a group before those that nobody waits for. */
  readonly prioritize: (database: string) => void;
  /** Why this node cannot take part in a group, if so. */
  readonly refusalOf: (database: string) => QuorateError | undefined;
  /** Starts to leave a group that has ended, and to delete the copy of its database. */
  readonly deleteCopy: (group: Pick<GroupConfig, 'database' | 'databaseId'>) => void;
}

/** Keeps requests away from a database that this node has yet to get, or that is outdated here. */
export interface RequestGate {
  /** Whether another node has taken over all databases, and this one cannot follow it. */
  readonly isNodeReplaced: boolean;
  isOpen(database: string): boolean;
  /** The reason, if waiting would not help. */
  refusal(database: string): QuorateError | undefined;
  /** @param options.outlastsCopy whether the limit is suspended while a copy arrives @throws QuorateError UNAVAILABLE with the reason */
  wait(database: string, options: { readonly limitMs: number; readonly outlastsCopy?: boolean }): Promise<void>;
}

/** For nodes that each have every database: all databases get groups, and the nodes enter and leave them by themselves. */
export interface AutomaticMembership {
  /** The rules of the group of a new database. */
  requestFor(database: string): CreateGroupRequest;
  /** Returns the configuration to store for a new group. */
  prepareGroup(requested: GroupConfig): Promise<GroupConfig>;
  addAsLearner(database: string): Promise<void>;
  /** The groups whose databases this node does not have yet. */
  missingGroups(): GroupConfig[];
  /** The one of these with this name. */
  missingGroup(database: string): GroupConfig | undefined;
  /** @throws QuorateError INVALID_ARGUMENT */
  refuseLeaving(): void;
}

const openGate: RequestGate = {
  isNodeReplaced: false,
  isOpen: () => true,
  refusal: () => undefined,
  wait: async () => {},
};

/** See the top of this file. */
export class GroupPolicy implements AsyncDisposable {
  readonly gate: RequestGate = openGate;
  readonly automaticMembership: AutomaticMembership | undefined;

  /** @param startCoordination begins leases and elections */
  start(startCoordination: () => void): void {
    startCoordination();
  }

  /** What this node adds to its entry in the coordinator. */
  get announcement(): Partial<NodeEntry> {
    return {};
  }

  get mayVote(): boolean {
    return true;
  }

  /** Whether this node stands in automatic elections. */
  get isCandidate(): boolean {
    return true;
  }

  /** Whether a learner that has caught up may get a vote. */
  mayPromote(_database: string, _nodeId: string): boolean {
    return true;
  }

  /** The last known group of `systemdb`, if that is available before the coordinator answers. */
  rememberedCluster(): GroupConfig | undefined {
    return undefined;
  }

  /** The hosts that other nodes have named as their own, which `rememberedCluster` may lack. */
  get hintedHosts(): readonly string[] {
    return [];
  }

  onAddressHint(_host: string): void {}

  /** Proves before a linearizable read that this node is the primary, where its lease does not. @throws QuorateError LEASE_LOST */
  async confirmTerm(_database: string): Promise<void> {}

  /** Returns a writer whose errors also name the causes that only this policy knows. */
  explainFailures(_database: string, writer: Writer): Writer {
    return writer;
  }

  /** Called when another node is about to hand over all its primaries. Never fails. */
  async prepareTakeOver(): Promise<void> {}

  /** Called before a copy that stays on this node leaves its group. */
  async beforeLeaving(_copy: ManagedDatabase, _config: GroupConfig): Promise<void> {}

  /** Called when the lease or the announcement of a node has changed. */
  onNodeChanged(): void {}

  onGroupsChanged(_databases: Iterable<string>): void {}

  onPrimaryChanged(_database: string): void {}

  /** Called at intervals while this node is the primary of an open database. */
  onLeading(_database: string): void {}

  onDatabaseClosed(_database: string): void {}

  async [Symbol.asyncDispose](): Promise<void> {}
}

/** The data model of groups, and the interfaces through which elections reach other nodes and the local database. */
import type { AckSettings, PauseOptions, PauseUntil, Position } from '../database/interface.ts';

/** A node that belongs to a group. */
export interface GroupMember {
  /** Unique in the group. */
  readonly nodeId: string;
  /** Display name; unique in the group. */
  readonly name: string;
  /** Address of its gRPC endpoint. */
  readonly host: string;
  readonly port: number;
  /** HTTP address for clients. */
  readonly httpUrl: string;
  /** Location of the node, for clients that prefer nearby nodes; may be empty. */
  readonly zone: string;
  /** Of two equally complete members, the one with the higher priority becomes primary. */
  readonly priority: number;
  /** Never becomes primary automatically. */
  readonly nofailover: boolean;
  /** Its acknowledgements do not count, and it cannot become primary. */
  readonly nosync: boolean;
  /** Has no data and only votes. */
  readonly witness: boolean;
  /** Still copying the database; becomes a full member when it has caught up. */
  readonly learner: boolean;
  /** Set for a learner that had a vote, until its folder was rolled back: it may have lost transactions that it has acknowledged. */
  readonly hasForgotten?: boolean | undefined;
}

/** How many members must have a transaction before it is acknowledged; the group determines which members count. */
export type GroupAcks = Omit<AckSettings, 'members'>;

export interface FailoverSettings {
  /** Whether members elect a new primary automatically. */
  readonly automatic: boolean;
  /**
   * Maximum number of transactions that may be lost if it cannot be proved that none is: those in the last heartbeat of the old
   * primary that the new one lacks. Absent: none.
   */
  readonly maxLag?: number | undefined;
  /** Milliseconds after the last heartbeat for which a primary stays in charge. */
  readonly leaseMs: number;
}

/** Configuration that the members of a group share. */
export interface GroupConfig {
  readonly database: string;
  /** Identity of the database, 32 hexadecimal digits. */
  readonly databaseId: string;
  /** Added to a revision of the coordinator to get a term, so that terms also grow for a database that already had some. */
  readonly termBase: number;
  readonly members: readonly GroupMember[];
  readonly acks: GroupAcks;
  readonly failover: FailoverSettings;
  /** Id of the node that has created the database empty, with all members as voters. Absent if they have joined as learners. */
  readonly creator?: string | undefined;
  /** End of a pause of automatic failover, in milliseconds since 1970. */
  readonly pausedUntilMs?: number | undefined;
  /** Only in the group of `systemdb`: whether new databases get a group with the same members and rules. */
  readonly newDatabases?: boolean | undefined;
  /** The database is deleted: each member deletes its copy and leaves. */
  readonly deleted?: boolean | undefined;
  /** The group has ended in this coordinator and continues in another one, with these values. */
  readonly moved?: { readonly automatic: boolean; readonly termBase: number } | undefined;
  /** Only in the group of `systemdb`, whose members are all nodes of the cluster: how databases are spread over them. */
  readonly clusterPlacement?: ClusterPlacement | undefined;
  /** Where this database may and must be, beyond the settings of the cluster. */
  readonly placement?: PlacementRule | undefined;
  /** Ids of the nodes on which this database exchanges rows with another one, so that they need a copy. */
  readonly linkedNodes?: readonly string[] | undefined;
  /** In a cluster that moves databases: where all members back it up, as `--backup-to` of `quorate database update` takes it. */
  readonly backupTo?: string | undefined;
  /** The move that the primary is carrying out. */
  readonly target?: MoveTarget | undefined;
  /** Copies of former members that are to be deleted. Each of these nodes removes its entry when it has done so. */
  readonly released?: readonly ReleasedCopy[] | undefined;
}

export interface ClusterPlacement {
  /** Number of nodes that have each database. Default: all. */
  readonly copies?: number | undefined;
  /** Milliseconds for which a node may be away before its copies are replaced. */
  readonly repairAfterMs?: number | undefined;
  /** Whether no move starts. */
  readonly paused?: boolean | undefined;
  /** What must leave a node, by its id. */
  readonly drains?: Readonly<Record<string, 'primaries' | 'copies'>> | undefined;
}

export interface PlacementRule {
  /** Default: the number of the cluster. */
  readonly copies?: number | undefined;
  /** The only zones in which the database may have copies. */
  readonly zones?: readonly string[] | undefined;
  /** Orders the versions of `zones` in backups, in milliseconds since 1970. Absent until they change. */
  readonly zonesChangedAtMs?: number | undefined;
  /** Ids of the nodes that keep a copy, because an application that embeds them has opened the database. */
  readonly pinnedNodes?: readonly string[] | undefined;
  /** Id of the node to which somebody has switched over. While it is primary, only a drain moves its role. */
  readonly chosenPrimary?: string | undefined;
}

/** A change of the members or the primary of a group, by node ids. The joining nodes are learners until it is made. */
export interface MoveTarget {
  readonly joining: readonly string[];
  readonly leaving: readonly string[];
  readonly primary?: string | undefined;
}

/** The permission for a former member to delete its copy. */
export interface ReleasedCopy {
  readonly member: GroupMember;
  /** Id of the database that the copy belongs to. */
  readonly databaseId: string;
  /** The term in which it was released. */
  readonly term: number;
}

/** Names one epoch of a node's lease: a period in which the lease was never ended. */
export interface LeaseEpoch {
  /** Duration of the lease in milliseconds. A node has one lease for each duration that its groups use. */
  readonly leaseMs: number;
  /** Revision at which the epoch began. */
  readonly epoch: number;
}

/** The entry of a group's primary in the coordinator. It either names the lease of its node, or is rewritten as a heartbeat. */
export interface LeaderEntry {
  readonly nodeId: string;
  readonly term: number;
  /** The primary has its role as long as this epoch lasts. Absent in a heartbeat, and after a resignation. */
  readonly lease?: LeaseEpoch | undefined;
  /** Last transaction of its log when the entry was written. */
  readonly tipTxId: number;
  /** Last transaction of its log before its term, as far as known. Previous releases do not send it. */
  readonly startTxId?: number | undefined;
  /** Milliseconds since 1970. */
  readonly atMs: number;
  /** Grows with every heartbeat; 0 with a node lease. */
  readonly count: number;
  /** The primary has resigned, so the others need not wait for its lease to expire. */
  readonly resigned: boolean;
  /** The last transaction, if the primary has resigned because nobody uses the database. Previous releases elect a primary at once. */
  readonly idleAt?: Position | undefined;
  /** Replaces the position of this entry where that would hide a loss, as it does until the log has a record of this term. */
  readonly predecessor?: LastWriter | undefined;
}

/** The last primary that may have written, and what is known about its log. */
export interface LastWriter extends Pick<LeaderEntry, 'nodeId' | 'term' | 'tipTxId' | 'startTxId'> {
  /** Whether its log ends at `tipTxId`, which only a resignation shows. */
  readonly isFinal: boolean;
}

/** A switchover in progress. */
export interface PlannedSwitch {
  readonly from: string;
  readonly to: string;
  /** Last transaction that the new primary must have. */
  readonly txId: number;
  /** Milliseconds since 1970 until which other members do not start an election, unless the lease of the target's node ends. */
  readonly untilMs: number;
  /** Why the old primary gives up its role, as a sentence without its full stop; absent if somebody has asked for the switchover. */
  readonly reason?: string | undefined;
}

/** Position of a member, as reported to candidates. */
export interface MemberPosition {
  readonly promisedTerm: number;
  /** Last record of its log; number 0 if it has none. */
  readonly durable: Position;
  readonly committedTxId: number;
  readonly appliedTxId: number;
}

/** What a member answers when another one asks about the group: its role, its position, and whether it knows a live primary. */
export interface MemberView {
  readonly nodeId: string;
  readonly role: 'primary' | 'replica' | 'witness';
  /** Undefined on a witness, and while its database is neither open nor idle. */
  readonly position: MemberPosition | undefined;
  /** The oldest record in its log. Previous releases do not send it. */
  readonly firstTxId?: number | undefined;
  /** Term of the primary that it receives data from, and milliseconds since it last did; absent after a longer silence. */
  readonly primaryContact?: { readonly term: number; readonly ageMs: number } | undefined;
  /** Set on a primary with a valid lease. */
  readonly validLeadership?: { readonly term: number } | undefined;
  /** Milliseconds for which nobody has used its database. Previous releases do not send it. */
  readonly unusedMs?: number | undefined;
  /** Set on the last primary if it tries to continue on its next request, even without automatic failover. Only status uses it. */
  readonly mayResume?: true | undefined;
}

/**
 * - `election`: the caller wants a primary. The member opens the database, and runs its own election before those of other groups.
 * - `status`: the member leaves an idle database closed.
 */
export type ViewRequestPurpose = 'election' | 'status';

/** Where a node can be called. */
export type NodeContact = Pick<GroupMember, 'nodeId' | 'host' | 'port'>;

/** The request of a node that cannot renew its lease in the coordinator. */
export interface LeaseConfirmation extends LeaseEpoch {
  readonly nodeId: string;
  /** Whether the lease still holds for all groups of the node. Only then is it worth keeping the epoch. */
  readonly isHeld: boolean;
}

/** Calls between the members of a group. Each has a timeout, and throws UNAVAILABLE if the member does not answer. */
export interface GroupPeers {
  /** Asks a member for its view. Without a purpose, the member opens the database if it is idle. */
  requestView(member: GroupMember, database: string, purpose?: ViewRequestPurpose): Promise<MemberView>;
  /** Makes a member promise a term: from then on it acknowledges no record of a lower one. @throws QuorateError STALE_TERM */
  requestPromise(member: GroupMember, database: string, term: number, candidate: string): Promise<MemberPosition>;
  /** Asks a member not to replace the primary of a term for some time while the coordinator is unreachable. @throws STALE_TERM */
  confirmPrimary(member: GroupMember, database: string, term: number, forMs: number): Promise<void>;
  /**
   * Asks a node not to replace the primaries under a node lease for its duration.
   * @throws QuorateError STALE_TERM if the epoch has ended; COORDINATOR_UNAVAILABLE if the node has not seen any epoch since it started
   */
  confirmLease(node: NodeContact, confirmation: LeaseConfirmation): Promise<void>;
  /** Resolves if a node runs. */
  probe(node: NodeContact, limitMs: number): Promise<void>;
  /** Asks a member to become primary now. Resolves when it is. */
  takeOver(member: GroupMember, database: string): Promise<void>;
}

/** The local database of a group member. */
export interface MemberDatabase {
  /** Undefined while the database is neither open nor idle. */
  position(): MemberPosition | undefined;
  /** An idle database is `primary` only if it will reopen in its term. */
  readonly role: 'primary' | 'replica';
  readonly isOpen: boolean;
  /** Whether it was closed cleanly because nobody used it. */
  readonly isIdle: boolean;
  /** Opens the database if it is idle. */
  wake(): Promise<void>;
  /** Whether it has only a part of another database, and cannot become primary. */
  readonly lacksSource: boolean;
  /** Term of the primary, and milliseconds since its last message on the replication stream; undefined without a stream. */
  lastPrimaryContact(): { readonly term: number; readonly ageMs: number } | undefined;
  /** Milliseconds for which the writer has been stalled; 0 if it works. */
  writerStalledMs(): number;
  /** Milliseconds for which nobody has used the database; undefined while it must stay open. */
  unusedMs(): number | undefined;
  /** Promises a term; resolves when the promise is durable. @throws QuorateError STALE_TERM */
  promise(term: number, candidate: string): Promise<MemberPosition>;
  /**
   * Makes its log contain the end of the log in the bucket; see `catchUpWithBackup`.
   * @param options.isComplete whether this copy may lead even if the bucket has nothing that can be restored
   */
  catchUpWithBucket(databaseId: string, options: { readonly isComplete: boolean }): Promise<void>;
  /** As the primary: uploads its whole log to the bucket. @throws QuorateError BACKUP_UNAVAILABLE */
  uploadLog(limitMs: number): Promise<void>;
  /** Becomes the primary of a term. @throws QuorateError STALE_TERM … */
  lead(term: number, acks: AckSettings): Promise<void>;
  /** Sets the time until which it may commit, in milliseconds of the monotonic clock. */
  setLease(untilMs: number): void;
  /** Sets how many replicas must acknowledge writes. */
  configureAcks(acks: AckSettings): Promise<void>;
  /** Becomes a replica without an upstream. */
  stepDown(): Promise<void>;
  /** Ends the streams to replicas immediately, even if the writer is busy. */
  endStreams(): void;
  /** Follows a member; does nothing if it already does. An idle database stays closed, and waits for changes there. */
  follow(member: GroupMember): Promise<void>;
  /** Stops following. */
  unfollow(): Promise<void>;
  /**
   * Pauses new writes. Resolves with the last transaction: with `committed` when everything up to it is committed, with
   * `logged` when it is durable here, even if it still waits for other members.
   * @throws QuorateError QUORUM_UNAVAILABLE; OVERLOADED if another caller has paused them
   */
  pauseWrites(limitMs: number, until: PauseUntil, options?: PauseOptions): Promise<number>;
  /** Only a caller whose pause has succeeded may call this. A failed pause has ended by itself, or belongs to another caller. */
  resumeWrites(): Promise<void>;
  /** Last transaction that a replica is known to have on disk; 0 if it is not connected. */
  replicaDurableTxId(nodeId: string): number;
  /**
   * Whether this replica has diverged from its upstream. `rejoin` saves the transactions that only it has, and makes it follow
   * again.
   */
  readonly hasDiverged: boolean;
  /**
   * Whether the primary has refused this replica because the group has another database now: it was restored or created again while
   * this member was away. Then `rejoin` keeps the old content aside and copies the new one.
   * @param databaseId that of the group
   */
  isOfReplacedDatabase(databaseId: string): boolean;
  rejoin(): Promise<{ readonly transactions: number; readonly file: string | undefined }>;
}

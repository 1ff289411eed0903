/**
 * The types that the `database` layer shares with higher layers: settings, positions, and the interfaces for writing, for sending the log
 * (`ReplicationSource`) and for receiving it (`ReplicationSink`).
 */
import type { AckLevel } from '../api/interface.ts';
import type { ErrorCode } from '../errors/interface.ts';
import type { LogPosition, RecordBatch, Term, TxId } from '../log/interface.ts';
import type { Position } from '../position/interface.ts';
import type { IndirectReplica, NodeVersions } from '../proto/interface.ts';
import type {
  ConsumerRow,
  RowCorrection,
  Statement,
  StatementDescription,
  StatementResult,
  TransactionPragmas,
} from '../sqlite/interface.ts';
import type { DirectInvitation, DirectRequest } from './export/direct-frames.ts';
import type { RecordTrace } from './writer/write-trace.ts';

export type { AckLevel, Position };

export type Role = 'primary' | 'replica';

/** The node and database that a replica follows. */
export interface Upstream {
  readonly host: string;
  readonly port: number;
  readonly database: string;
  readonly username: string;
  readonly password: string;
}

export interface AckSettings {
  readonly level: AckLevel;
  /** Names or ids of the replicas whose acknowledgements count; all replicas when empty. */
  readonly members: readonly string[];
  /** While too few replicas acknowledge, writes wait (`block`), or the level falls to `async` after a time (`degrade`). */
  readonly whenShort: 'block' | 'degrade';
  /** Waiting time after which a database may degrade, in milliseconds. */
  readonly degradeAfterMs: number;
  /** Waiting time after which a client gets COMMIT_IN_DOUBT, in milliseconds. */
  readonly timeoutMs: number;
  /** Whether every primary continues the log in a bucket. Writes can then wait for it, and the first record of each term does. */
  readonly hasBucket?: boolean | undefined;
}

/** Whether a database gets the acknowledgements that it requires. */
export type AckStatus =
  | 'reached'
  /** A transaction is waiting for acknowledgements. */
  | 'waiting'
  /** Too few arrived for too long: writes do not wait until enough replicas are back. */
  | 'degraded';

/** The connected replicas, among those whose acknowledgements count. */
export interface ConnectedReplicas {
  readonly count: number;
  /** Names of the missing ones, if known. */
  readonly missing: readonly string[];
}

/** Settings of one database on a node, stored in `settings.json` next to the data, readable by its owner only. */
export interface DatabaseSettings {
  readonly role: Role;
  /** Term in which this node last became primary of the database. */
  readonly term: Term;
  readonly replication: {
    /** Whether this node runs a replicator. Otherwise the replica gets its records through `ReplicateTx`. */
    readonly enabled: boolean;
    readonly upstream?: Upstream | undefined;
    /** Delay before a replica applies records, in milliseconds. It logs them without delay. */
    readonly delayMs?: number | undefined;
    /** When this replica is refreshed, see `parseSchedule`. Default: it is replicated continuously. */
    readonly snapshotSchedule?: string | undefined;
    /** Whether this replica forwards writes to its primary. Default: it refuses them. */
    readonly forwardWrites?: boolean | undefined;
    /** Id of the node whose whole server is followed, if that created this replica; absent if a user created it. */
    readonly followed?: string | undefined;
  };
  /** Where this node backs up the database; empty for nowhere. Absent: as in the options of the node. */
  readonly backupTo?: readonly string[] | undefined;
  /** Goes into its backups, and into a group that is created for it. A member of a group takes it from there. */
  readonly zoneRule?: ZoneRule | undefined;
  /** For a primary. Default: `async`. */
  readonly acks?: AckSettings | undefined;
  /** Group of the database. A member of one always opens as a replica without an upstream. */
  readonly group?: { readonly id: string } | undefined;
  /** Whether it has ever left a group. That tells a former member from a replica that an external replicator feeds. */
  readonly hasLeftGroup?: boolean | undefined;
}

/** The position that a member of a group reports when it promises a term. */
export interface MemberPosition {
  readonly promisedTerm: Term;
  /** End of its log; `txId` 0 when it has no log. */
  readonly durable: LogPosition;
  /** Last record that it knows to be committed. */
  readonly committedTxId: TxId;
  /** Last record that it has applied. */
  readonly appliedTxId: TxId;
  /** 16 bytes; undefined for a replica that has never met its upstream. */
  readonly databaseId: Uint8Array | undefined;
}

/** Parameters for becoming the primary of a term. */
export interface LeadRequest {
  /** Higher than the term of any record in its log, and not lower than any promised term. */
  readonly term: Term;
  /** Id of this node, as in the requests for promises. */
  readonly candidate: string;
  readonly acks?: AckSettings | undefined;
  /** End of the lease, by the monotonic clock; undefined for no limit. */
  readonly leaseUntilMs?: number | undefined;
  /** Allows a database without a log to start as a new, empty one. Default: false. */
  readonly startsDatabase?: boolean | undefined;
}

/** Positions of a database; each number is a transaction id. */
export interface DatabasePositions {
  /** Last record in the log. */
  readonly tip: TxId;
  /** Last record fsynced. */
  readonly durable: TxId;
  /** Last record that is committed. */
  readonly commit: TxId;
  /** Last record visible in SQLite. */
  readonly applied: TxId;
  /** Term of the last record, or the current term if that is later. */
  readonly term: Term;
}

export interface TransactOptions {
  /** Integers of results as bigint. Default false. */
  readonly bigint?: boolean | undefined;
  /** Level for this transaction. Default: the level of the database. */
  readonly acks?: AckLevel | undefined;
  /**
   * Idempotency key, 1 to 200 characters. Of all transactions with the same key within 24 hours only one takes effect, even
   * across restarts and failovers. The others get its position, and no results.
   */
  readonly key?: string | undefined;
  /** Whether a repeated transaction gets the same results again, if they are small. They are logged with the key. Default false. */
  readonly keepsResults?: boolean | undefined;
  /** Whether the client holds its own output behind the output gate, so that it may be answered while its transaction is provisional. Default false. */
  readonly isGated?: boolean | undefined;
  /** Pragmas that the client has set on its connection. */
  readonly pragmas?: TransactionPragmas | undefined;
  /** Waiting transactions are served round-robin by user. Default: the application itself. */
  readonly user?: string | undefined;
  /**
   * How long it may wait for the write lock or for a primary, in milliseconds. If it has not begun by then, it is withdrawn, and fails with
   * DATABASE_LOCKED. Default: no limit of its own.
   */
  readonly lockTimeoutMs?: number | undefined;
  /**
   * Called with a function that asks to stop the write, also on another node. Its transaction then fails with
   * QUERY_STOPPED, unless it is already committing.
   */
  readonly onQueued?: ((stop: () => void) => void) | undefined;
  /**
   * Aborts when the client has given up. A write that has not begun then never does, and fails with QUERY_STOPPED. One that has begun
   * is interrupted soon (`abandoned-writes.ts`). If another node has the write, the call to it is cancelled, so
   * the outcome is in doubt on this one.
   */
  readonly signal?: AbortSignal | undefined;
}

export interface TransactResult {
  readonly results: readonly StatementResult[];
  /** Number of replicas that had the transaction on disk when it was answered. */
  readonly acks: number;
  /** Position of the transaction; of the last committed one if nothing changed. */
  readonly position: Position;
}

export interface BeginOptions extends TransactionPragmas, Pick<TransactOptions, 'user' | 'lockTimeoutMs' | 'signal'> {
  /**
   * Whether it stays open when its commit fails on a deferred foreign key. A primary of an earlier version ignores this, so only the error
   * tells whether it has: see `leavesTransactionOpen`. Default false.
   */
  readonly staysOpen?: boolean | undefined;
  /** See `TransactOptions`. */
  readonly isGated?: boolean | undefined;
}

/** An open BEGIN … COMMIT. */
export interface ClientTransaction {
  run(statement: Statement, options?: TransactOptions): Promise<StatementResult>;
  /** Describes the result of a statement without running it. */
  describe(sql: string): Promise<StatementDescription>;
  /** @param key if another transaction has used it, this one is rolled back. @returns undefined when nothing was written */
  commit(key?: string): Promise<Position | undefined>;
  rollback(): Promise<void>;
}

/** An open transaction with exclusive use of the writer. */
export interface InteractiveTransaction extends ClientTransaction {
  /** The last transaction before it. */
  readonly position: Position;
  commit(key?: string): Promise<Position>;
}

/** Runs transactions on the writer thread of a database. */
export interface Writer {
  /**
   * Runs the statements as one transaction.
   * @throws QuorateError SQL_ERROR, CONSTRAINT_VIOLATION, READ_ONLY_REPLICA, TRANSACTION_TOO_LARGE, OVERLOADED, COMMIT_IN_DOUBT,
   * DISK_FULL …; `details.statement` is the index of the failed statement.
   */
  transact(statements: readonly Statement[], options?: TransactOptions): Promise<TransactResult>;
  /** Waits in the queue, then has exclusive use of the writer until it ends or exceeds its idle or total time limit. */
  begin(options?: BeginOptions): Promise<InteractiveTransaction>;
}

export interface DatabaseFailure {
  readonly code: ErrorCode;
  readonly message: string;
  readonly hint: string;
  readonly atMs: number;
}

/** How to make a diverged replica match its upstream again. */
export interface RejoinRequest {
  /** Fork point: the last transaction in common with the upstream; undefined when the logs do not reach back to it. */
  readonly commonTxId: TxId | undefined;
  /** Whether to go back to the fork point; if false, a snapshot replaces the content in any case. */
  readonly mayRewind: boolean;
}

/** Result of making a diverged replica match its upstream again. */
export interface RejoinReport {
  /** Fork point; 0 when it is unknown. */
  readonly commonTxId: TxId;
  /** Number of saved transactions: those after the fork point, or the whole log if it is unknown. */
  readonly transactions: number;
  /** File with the saved transactions; empty if there were none. */
  readonly file: string;
  /** Whether the replica now needs a snapshot and accepts nothing else. */
  readonly snapshot: boolean;
}

/**
 * Phase of a replica's repair after applying stopped: it is running, a comparison found no difference, or it was aborted. While
 * it is running, the replica applies records to rows that differ from the primary's, and records those rows.
 */
export type RepairPhase = 'goes-on' | 'equal' | 'given-up';

/** Rows of one table to overwrite with the upstream's content. */
export interface RepairRequest {
  /** Position at which they were compared; it goes into the repair file. */
  readonly txId: TxId;
  readonly table: string;
  readonly rows: readonly RowCorrection[];
}

export interface RepairReport {
  readonly repaired: number;
  /** Rows that were left alone because they changed after the comparison. */
  readonly skipped: number;
  /** File with the old and the new rows. */
  readonly file: string;
}
/** Consecutive complete records. */
export type ConsecutiveRecords = Omit<RecordBatch, 'end'>;

/** What clients of a primary are waiting for. */
export interface AwaitedAcks {
  /** Whether they wait until replicas have the newest records on disk. */
  readonly durable: boolean;
  /** Whether they wait until replicas have applied committed records. */
  readonly applied: boolean;
}

/** The source of records for the replicas of a database. */
export interface ReplicationSource {
  /** 16 bytes; undefined for a replica that has never met its upstream. */
  readonly databaseId: Uint8Array | undefined;
  readonly role: Role;
  positions(): DatabasePositions;
  /**
   * Highest record that may be sent: the tip of a primary and, for its candidate, of a replica that has promised a term in an
   * election; the commit position of any other replica.
   */
  exportableTxId(): TxId;
  /** Position of a record; undefined when the log lacks it. */
  positionOf(txId: TxId): Promise<LogPosition | undefined>;
  /** Whole records from `fromTxId` on, at most about `maxBytes`, at least one. @throws QuorateError SNAPSHOT_REQUIRED */
  read(fromTxId: TxId, maxBytes: number): Promise<ConsecutiveRecords>;
  /** The known traced transactions from `fromTxId` through `throughTxId`, at most `limit`. */
  traces(fromTxId: TxId, throughTxId: TxId, limit: number): readonly RecordTrace[];
  /**
   * Calls `listener` after records were appended or committed, until the returned function is called.
   * @param options.readsAtOnce whether the listener reads new records at once, so that they should be kept in memory. Default: true
   */
  subscribe(listener: () => void, options?: { readonly readsAtOnce?: boolean }): () => void;
  /** Sends the writer the positions of the counted replicas, highest first. */
  acknowledge(durable: readonly TxId[], applied: readonly TxId[]): void;
  /** Tells the writer which counted replicas are connected: a write that needs more does not start. */
  connected(replicas: ConnectedReplicas): void;
  /** What clients are waiting for, if anything. */
  awaitedAcks(): AwaitedAcks | undefined;
  /** How many replicas must have the newest records on disk before waiting clients are answered. */
  awaitedCount(): number;
  /** How often the end of the log was truncated: records sent before that may no longer be part of it. */
  truncationCount(): number;
  /** Oldest record in the log. */
  firstTxId(): TxId;
  /** Bytes of the log on disk. */
  logBytes(): number;
  /** Bytes of all records up to the tip; only the difference to `bytesAt` is meaningful. */
  tipBytes(): number;
  /** The value of `tipBytes` when this record was the last one. */
  bytesAt(txId: TxId): Promise<number>;
  /** Bytes of the SQLite file. */
  databaseBytes(): number;
  /** Whether the database has only a subset of another one. A new replica must then not see rows that this subset contained earlier. */
  isPartial(): boolean;
  /**
   * Keeps the log after `durableTxId` for a replica.
   * @throws QuorateError PERMISSION_DENIED when its id or its name belongs to another user
   */
  retainLogForReplica(replica: KnownReplica, user: ReplicaUser): void;
  /**
   * Keeps the log from a record on for a reader that is no replica, until this is called with undefined or the database is closed.
   * @param reader unique name
   */
  keep(reader: string, fromTxId: TxId | undefined, options?: KeepOptions): void;
  /** Names or ids of the replicas whose acknowledgements count; all when empty. */
  ackMembers(): readonly string[];
  /** Whether only acknowledgements from nodes of the cluster count, as in a group. */
  countsNodesOnly(): boolean;
  /** Whether the settings require acknowledgements and the database has not degraded. */
  requiresAcks(): boolean;
  /** Whether it is a primary whose lease has ended, so that another one may have later transactions. Absent without leases. */
  isLeaseExpired?(): boolean;
  /** Lets a replica connect to the writer's thread; see `DirectReplicas`. Absent if that is impossible. */
  offerDirect?(request: DirectRequest): Promise<DirectInvitation>;
}

/** Connects the writer of a primary with the uploader of a bucket that writes can wait for. */
export interface UploadAcks {
  /** The last transaction whose upload the writer waits for; 0 if none. Subscribers of the source are called when it grows. */
  awaitedTxId(): TxId;
  /** Reports that the log can be restored from the bucket up to a transaction. */
  confirm(txId: TxId): void;
}

/** A named consumer of change streams, for which log is kept. */
export interface ConsumerHold extends ConsumerRow {
  /** Total size of all records up to `txId`. Its difference to `tipBytes` is the lag of the consumer. */
  readonly cumulativeLogBytes: number;
}

/** How far a named consumer is behind. */
export interface ConsumerReport extends ConsumerRow {
  /** Transactions after its position, and the bytes that they have in the log. */
  readonly behind: number;
  readonly behindBytes: number;
  /** Whether the log no longer has its next transaction. */
  readonly lost: boolean;
}

/** Disk usage of a database, and the replicas and consumers for which it keeps log. */
export interface StorageReport {
  /** Oldest record in the log. */
  readonly firstTxId: TxId;
  readonly logBytes: number;
  /** Bytes of the SQLite file. */
  readonly databaseBytes: number;
  /** Bytes free on the file system. */
  readonly freeBytes: number;
  /** Known replicas, with the records that they still need. */
  readonly holds: readonly ReplicaHold[];
  readonly consumers: readonly ConsumerReport[];
}

/** The end of a replica's log, and positions to find the fork point with its upstream. */
export interface LogEnds {
  /** Last record in the log. */
  readonly durable: LogPosition;
  /** Last record that is known to be committed. */
  readonly committed: LogPosition;
  /** Positions between the two, newest first: every one of the newest records, and fewer of the older ones. */
  readonly between: readonly LogPosition[];
}

/** The receiving side of replication: what the inbound stream of a replica calls to store and apply records. */
export interface ReplicationSink {
  readonly databaseId: Uint8Array | undefined;
  positions(): DatabasePositions;
  /** Size of the logged records that are not yet applied, in bytes. */
  unappliedBytes(): number;
  logEnds(): Promise<LogEnds>;
  /** Creates an empty log. @throws QuorateError WRONG_DATABASE when the replica has the log of another database */
  initialize(databaseId: Uint8Array): Promise<void>;
  /** The highest term promised to a candidate, 0 if none; anything of a lower term is refused. */
  promisedTerm(): Term;
  /**
   * Truncates uncommitted records after `txId`. Here and below, `term` is that of the sender.
   * @throws QuorateError DIVERGED when a committed record would be lost; STALE_TERM
   */
  truncateAfter(txId: TxId, term: Term): Promise<void>;
  /**
   * Appends verified records and applies committed ones; resolves when the records are durable. `awaited` says what is urgent,
   * `traces` which transactions are traced.
   * @throws QuorateError DIVERGED, PROTOCOL_ERROR, STALE_TERM, DISK_FULL, SCHEMA_MISMATCH
   */
  append(
    records: Uint8Array,
    commitTxId: TxId,
    term: Term,
    awaited?: AwaitedAcks,
    traces?: readonly RecordTrace[],
  ): Promise<void>;
  /** Accepts a higher commit position without new records. */
  commitTo(commitTxId: TxId, term: Term): void;
  /**
   * Applies everything that is committed in one SQLite transaction, on a replica with a schedule.
   * @throws QuorateError DIVERGED, SCHEMA_MISMATCH, DISK_FULL …; readers still see the old state then
   */
  applyAllCommitted(): Promise<void>;
  /** Calls `listener` after the durable or applied position moved, a term was promised, or applying failed. */
  subscribe(listener: () => void): () => void;
  /** The error that stopped applying, if any. */
  failure(): DatabaseFailure | undefined;
}

/** State of the log when writes are paused: `logged` records may still wait for replicas. */
export type PauseUntil = 'committed' | 'logged';

export interface PauseOptions {
  /** Whether the pause fails, instead of rolling back an interactive transaction that outlasts its time limit. Default: false. */
  readonly sparesTransaction?: boolean | undefined;
}

/** The replica id of a database on a node. */
export function replicaIdOf(nodeId: string, database: string): string {
  return `${nodeId}/${database}`;
}

/** The node id in a replica id. */
export function nodeIdOf(replicaId: string): string {
  return replicaId.split('/')[0] ?? '';
}

/** The user who has opened the stream of a replica. */
export interface ReplicaUser {
  readonly name: string;
  /** Whether it has authenticated as a node with the cluster secret; only such replicas can be members of a group. */
  readonly isNode: boolean;
  /** Whether it may take over the id and name of a replica of another user. */
  readonly mayReplace: (owner: string) => boolean;
}

/** The last acknowledged position of a replica. */
export interface KnownReplica {
  /** Unique id of the replica. */
  readonly replicaId: string;
  readonly replicaName: string;
  /** Last record that it has acknowledged. */
  readonly durableTxId: TxId;
  /** Whether it connects only at intervals, so that no log is kept for it. Default: false. */
  readonly refreshes?: boolean | undefined;
  /** Highest kind of log operation that it and its own replicas can apply; undefined if it has not reported that to this node yet. */
  readonly latestOperation?: number | undefined;
  /** Undefined if unknown. */
  readonly versions?: NodeVersions | undefined;
  /** Its own replicas with another or an unknown version of SQLite. */
  readonly indirectReplicas?: readonly IndirectReplica[] | undefined;
}

/** A replica for which the log is kept. */
export interface ReplicaHold extends KnownReplica {
  /** Time of its last message, in milliseconds since 1970. */
  readonly seenAtMs: number;
  /** Whether the log no longer has its next record, so that it needs a snapshot. */
  readonly lost: boolean;
}

/**
 * A repair has declared one content of a database to be the right one. The log before it may not lead to that content, so a replica
 * of an earlier generation must copy a snapshot, whatever its position is.
 */
export interface RepairPoint {
  /** Grows with each repair: its time in milliseconds since 1970, unless that is not higher than the generation before. */
  readonly generation: number;
  /** The last transaction of this copy when it got the repaired content. */
  readonly txId: number;
  /** Whether the content is an application file that another program has changed. Replicas then keep theirs only for a while. */
  readonly isTakeover?: boolean | undefined;
}

/** The zones to which the copies of a database are restricted. */
export interface ZoneRule {
  /** Empty after the restriction was lifted. */
  readonly zones: readonly string[];
  /** The database's own number of copies, because its zones may have too few nodes for that of the cluster. */
  readonly copies?: number | undefined;
  /** Orders the rules of one database, in milliseconds since 1970; 0 for the rule with which it was created. */
  readonly changedAtMs: number;
}

/** Why a reader keeps the log. */
export interface KeepOptions {
  /** Whether it uploads the records to a backup, so that the log budget of the node must not delete them. */
  readonly isUpload?: boolean;
  /** Whether its last attempt to upload has failed. Only then does `log-retention-max-bytes` apply to an upload. */
  readonly isFailing?: boolean;
  /** Whether it is a connected change stream, which needs the log only on this node. */
  readonly isStream?: boolean;
}

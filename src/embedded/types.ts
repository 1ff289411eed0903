import type { Row, RowOptions, SqlParameters } from '../api/interface.ts';
import type { Role } from '../database/interface.ts';
import type { ErrorCode } from '../errors/interface.ts';
import type { EarlierReader } from './deprecated-methods.ts';

export type { Role };

/** Options of a synchronous read. */
export interface SyncReadOptions extends RowOptions {
  /**
   * Milliseconds. Checked only between rows, because SQLite cannot be interrupted on the caller's thread; asynchronous reads
   * enforce a hard limit. Default: no limit.
   */
  readonly timeoutMs?: number | undefined;
}

export interface WaitOptions {
  /** Milliseconds. Default 10,000. */
  readonly timeoutMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** Reads that all see the same state. Valid until the function it was passed to returns. */
export interface Snapshot extends EarlierReader {
  /** Returns all rows. @throws QuorateError SQL_ERROR, READ_ONLY_QUERY, INTEGER_OUT_OF_RANGE, INVALID_ARGUMENT, QUERY_TIMEOUT */
  allSync<R extends object = Row>(sql: string, args?: SqlParameters, options?: SyncReadOptions): R[];
  /** Returns the first row, or undefined if there is none. @throws as `allSync` does */
  getSync<R extends object = Row>(sql: string, args?: SqlParameters, options?: SyncReadOptions): R | undefined;
}

/** The upstream database of a replica. */
export interface UpstreamOptions {
  /** Host name or IP address. */
  readonly host: string;
  /** gRPC port. Default 3322. */
  readonly port?: number | undefined;
  /** Default: the database of the same name. */
  readonly database?: string | undefined;
  /**
   * Collects the rows of several upstreams in one database: a name for this one, which is the first key column of its rows. Its own
   * replica is the database NAME-SOURCE.
   */
  readonly source?: string | undefined;
  /** A user with admin permission on the upstream database. */
  readonly username: string;
  readonly password: string;
  /**
   * Refresh the replica at intervals instead of continuously: `every 15m`, or a cron expression in local time, such as
   * `0 3 * * *`; `off` ends it. Default: a new replica is replicated continuously, an existing one keeps its schedule.
   */
  readonly snapshotSchedule?: string | undefined;
  /**
   * Send writes to the primary, and resolve them when this replica shows them. Default: they are refused; an existing replica keeps its
   * setting. Handles that are already open keep to the earlier one.
   */
  readonly forwardWrites?: boolean | undefined;
}

/** Change of a database's role or upstream; absent fields keep their value. */
export interface DatabaseChange {
  /** `primary` promotes a replica: it catches up and makes its upstream read-only, or fails with WRONG_ROLE. */
  readonly role?: Role | undefined;
  /** Promote the replica as it is, without the writes that it has not received, and leave its upstream alone. Default false. */
  readonly force?: boolean | undefined;
  /** Follow this database instead. */
  readonly upstream?: UpstreamOptions | undefined;
  /** Whether a replica connects to its upstream. Without it, something else must feed it, such as `quorate replicate`. */
  readonly replicationEnabled?: boolean | undefined;
  /** See `UpstreamOptions`. */
  readonly snapshotSchedule?: string | undefined;
}

/** The role of this node for a database of its cluster. */
export interface RoleChange {
  readonly database: string;
  /** `none`: no primary is known. */
  readonly role: 'primary' | 'replica' | 'none';
  /** Number of the period with this primary; each is higher than the last. */
  readonly term: number;
  /** Name of the node that is the primary; empty if there is none. */
  readonly primary: string;
}

/** Status of a database on this node. Transactions are numbered 1, 2, 3 … in each database. */
export interface DatabaseStatus {
  readonly name: string;
  /** `idle`: closed until it is used again. */
  readonly state: 'opening' | 'importing' | 'open' | 'idle' | 'unloaded' | 'failed';
  /** Absent unless the state is `open`. */
  readonly open?: OpenDatabaseStatus | undefined;
  /** Why the database is not open, or cannot write or apply. */
  readonly failure?: { readonly code: string; readonly message: string; readonly hint: string } | undefined;
}

export interface OpenDatabaseStatus {
  readonly role: Role;
  /** Position token of the state that reads on this node see. */
  readonly position: string;
  /** Last transaction in the log. */
  readonly tipTxId: number;
  /** Last transaction that is durable on disk. */
  readonly durableTxId: number;
  /** Last transaction that reads see. */
  readonly appliedTxId: number;
  readonly logSizeBytes: number;
  /** Absent for a database without an upstream. */
  readonly replication?: ReplicationStatus | undefined;
  /** Replicas that are connected now. */
  readonly replicas: readonly ReplicaStatus[];
  /** Named consumers of change streams. */
  readonly consumers: readonly ConsumerStatus[];
  /** Continuous backups, one for each place. */
  readonly backups: readonly BackupStatus[];
}

/** A named consumer of change streams, for which log is kept. */
export interface ConsumerStatus {
  readonly name: string;
  /** Number of transactions that it has not processed. */
  readonly behindTransactions: number;
  /** Their size in the log. */
  readonly behindBytes: number;
  /** Whether the log no longer has them, so that the consumer must start again. */
  readonly isLost: boolean;
  /** Why it cannot continue, for example after a migration. Absent again when one of its streams works. */
  readonly failure?: { readonly code: string; readonly message: string; readonly hint: string } | undefined;
}

/** Continuous backup of a database to one place. */
export interface BackupStatus {
  readonly target: string;
  /** `current`: everything is in the backup; otherwise `differs` (says a test restore), `uploading`, `retrying`, `standby` or `conflict`. */
  readonly state: string;
  /** Age of the oldest transaction that is not in the backup; 0 if there is none. */
  readonly exposureMs: number;
  /** Number of these transactions. */
  readonly exposureTransactions: number;
  /** The last test restore: milliseconds since 1970, and why the backup is not usable. */
  readonly lastTest?: { readonly atMs: number; readonly failure?: BackupStatus['lastError'] } | undefined;
  readonly lastError?: { readonly code: string; readonly message: string; readonly hint: string } | undefined;
}

export interface ReplicationStatus {
  /** `streaming` is the normal state; docs/internals/replication-protocol.md describes the others. */
  readonly state: string;
  /** Why it is not streaming, for display; may be empty. */
  readonly reason: string;
  /** `host:port/database`. */
  readonly upstream: string;
  readonly lagTransactions: number;
  readonly lagMs: number;
  /** Present while a snapshot is copied or installed. */
  readonly snapshot?: SeedingProgress | undefined;
  /** Present if the replica has a schedule. */
  readonly refresh?: RefreshReport | undefined;
}

/** Status of a replica that is refreshed at intervals. Times are in milliseconds since 1970. */
export interface RefreshReport {
  readonly schedule: string;
  /** Reads see everything that the upstream had committed then; 0 before the first refresh. */
  readonly asOfMs: number;
  /** Start of the next refresh; 0 while one is running. */
  readonly nextAtMs: number;
}

/** Progress of copying a snapshot. */
export interface SeedingProgress {
  readonly receivedBytes: number;
  readonly sizeBytes: number;
  readonly bytesPerSecond: number;
  /** Estimated seconds until everything is received; 0 if unknown. */
  readonly secondsLeft: number;
  /** The backup that it is copied from; undefined: the upstream. */
  readonly source?: string | undefined;
}

export interface ReplicaStatus {
  readonly name: string;
  /** Last transaction that the replica has on disk. */
  readonly durableTxId: number;
  /** Last transaction that its reads see. */
  readonly appliedTxId: number;
}

/** Whether a node works as it should. */
export interface Health {
  /** False if a problem stops reads or writes, or a backup is missing, refused, another node's, or has failed for a minute. Others are only listed. */
  readonly isHealthy: boolean;
  /** At most 100. */
  readonly problems: readonly HealthProblem[];
  /** Limitations of this installation, such as a missing extension. Absent if there are none. */
  readonly warnings?: readonly Pick<HealthProblem, 'message' | 'hint'>[];
}

/** Something that is wrong with a node now. */
export interface HealthProblem {
  readonly code: ErrorCode;
  readonly message: string;
  /** What to do. */
  readonly hint: string;
  /** Undefined for a problem of the whole node. */
  readonly database: string | undefined;
}

import { defaultValues, defineOptions, type OptionValues, option } from './option.ts';
import { kibibyte, mebibyte, minute, second } from './units.ts';

/** Default of `max-groups`. */
export const defaultMaxGroups = 250;

/** Leaves room for several buffers in the memory of one process. */
const maxBufferBytes = 1024 * mebibyte;

/** SQLite's own limit for one value. */
const maxSqliteValueBytes = 1_000_000_000;

/** Limits of each database on a node: writer, log and replica. */
export const databaseLimitOptions = defineOptions('Limits of a database', {
  outputGate: option.boolean(
    { default: false },
    'Let writes continue while earlier ones wait for replicas or the bucket, and hold answers and reads instead. With quorate/better-sqlite3 and quorate/sqlite, hold the network output of the process.',
  ),
  maxGroupTransactions: option.integer(
    { default: 512, min: 1, max: 100_000 },
    'Maximum number of client transactions in one group commit.',
  ),
  maxGroupBytes: option.bytes(
    { default: 8 * mebibyte, min: 64 * kibibyte, max: maxBufferBytes },
    'Size of log records at which a group commit takes no more transactions.',
  ),
  maxGroupMs: option.duration(
    { flag: 'max-group-time', default: 50, min: 1, max: 10 * second },
    'Time after which a group commit takes no more transactions.',
  ),
  writerQueueLimit: option.integer(
    { default: 10_000, min: 1, max: 10_000_000 },
    'Maximum number of requests waiting for the writer; more are refused with OVERLOADED.',
  ),
  writerQueueBytes: option.bytes(
    { default: 256 * mebibyte, min: mebibyte },
    'Maximum total size of the requests waiting for the writer.',
  ),
  maxTransactionBytes: option.bytes(
    { default: 64 * 1024 * mebibyte, min: 64 * kibibyte },
    'Maximum size of the changes of one transaction in the log. With a limit of up to 1GiB, each transaction is one record.',
  ),
  chunkThresholdBytes: option.bytes(
    { default: 128 * mebibyte, min: 4 * kibibyte, max: maxBufferBytes },
    'Size above which a transaction is logged in chunks instead of one record, which each node must hold in memory.',
  ),
  maxDatabaseBytes: option.bytes(
    { default: 0 },
    'Size of the SQLite file beyond which writes that need more space are refused with DATABASE_FULL; 0 for no limit.',
  ),
  maxValueBytes: option.bytes(
    { default: 256 * mebibyte, min: mebibyte, max: maxSqliteValueBytes },
    'Maximum size of a text, blob or row.',
  ),
  writerMemoryBytes: option.bytes(
    { default: 1024 * mebibyte, min: 64 * mebibyte },
    'Memory for the texts, blobs and rows that a writing statement holds at the same time. If it can hold many, each must be smaller.',
  ),
  maxResultBytes: option.bytes(
    { default: 64 * mebibyte, min: kibibyte, max: maxBufferBytes },
    'Maximum size of the result of one statement. Each row counts 64 bytes, and each value 32, besides text and blobs.',
  ),
  transactionIdleTimeoutMs: option.duration(
    { default: 10 * second, min: 1 },
    'How long an open transaction may wait for its next statement before it is rolled back.',
  ),
  transactionTotalTimeoutMs: option.duration(
    { default: minute, min: 1 },
    'How long a transaction may stay open before it is rolled back. Statements that take a second or longer do not count.',
  ),
  queryTimeoutMs: option.duration({ default: 30 * second, min: 1 }, 'How long a query may run.'),
  writeTimeoutMs: option.duration(
    { default: 0 },
    'How long a statement that writes may run before its transaction is rolled back; 0 for no limit.',
  ),
  logSegmentBytes: option.bytes(
    { default: 16 * mebibyte, min: 64 * kibibyte, max: 1024 * mebibyte },
    'Size of each transaction log file.',
  ),
  logRetentionBytes: option.bytes(
    { default: 1024 * mebibyte, min: 64 * kibibyte },
    'How much log to keep when no replica needs more.',
  ),
  logRetentionAgeMs: option.duration(
    { default: 0 },
    'Age at which log records are deleted even if there is room for them; 0 for never.',
  ),
  logRetentionMinBytes: option.bytes(
    { default: 16 * mebibyte },
    'How much log to keep regardless of its age and of free disk space.',
  ),
  logRetentionMaxBytes: option.bytes(
    { default: 8 * 1024 * mebibyte, min: 64 * kibibyte },
    'How much log to keep for replicas and change streams that are behind, besides one large transaction. A replica that is further behind needs a new snapshot.',
  ),
  replicaRetentionAgeMs: option.duration(
    { default: 7 * 24 * 60 * minute, min: second },
    'How long to keep log for a replica that does not connect. After that, the replica is forgotten.',
  ),
  minFreeBytes: option.bytes(
    { default: 256 * mebibyte },
    'Free disk space below which writes are refused with DISK_FULL; 0 for no limit.',
  ),
  maxSnapshots: option.integer(
    { default: 2, min: 1, max: 100 },
    'Maximum number of snapshots per database that are kept for new replicas.',
  ),
  snapshotTtlMs: option.duration(
    { flag: 'snapshot-ttl', default: 10 * minute, min: second },
    'How long to keep a snapshot after a replica last read from it, so that an interrupted copy can resume.',
  ),
  snapshotCopyBytes: option.bytes(
    { default: 16 * mebibyte },
    'Size up to which a database is copied for a snapshot. Larger ones are sent directly from their file.',
  ),
  snapshotWalBytes: option.bytes(
    { default: 1024 * mebibyte, min: mebibyte },
    "Maximum size of SQLite's WAL. At half of it, reads pause briefly so that the WAL can restart. A snapshot that is being sent from the database file continues from a copy.",
  ),
  tailCacheBytes: option.bytes(
    { default: 8 * mebibyte, max: maxBufferBytes },
    'Memory for the newest log records, for replicas that are up to date.',
  ),
  maxUnappliedBytes: option.bytes(
    { default: 32 * mebibyte, min: 64 * kibibyte, max: maxBufferBytes },
    'Memory for received records that cannot be applied yet. Beyond it, they are read from the log again.',
  ),
  maxApplyRecords: option.integer(
    { default: 2_000, min: 1, max: 1_000_000 },
    'Maximum number of records that a replica applies in one SQLite transaction.',
  ),
  maxApplyBytes: option.bytes(
    { default: 8 * mebibyte, min: 64 * kibibyte, max: maxBufferBytes },
    'Maximum size of the records that a replica applies in one SQLite transaction.',
  ),
});

export type DatabaseLimits = OptionValues<typeof databaseLimitOptions>;

export const defaultDatabaseLimits: DatabaseLimits = defaultValues(databaseLimitOptions);

/** Limits that the databases of a node share. */
export const nodeLimitOptions = defineOptions('Limits of a node', {
  maxDatabases: option.integer({ default: 1000, min: 2, max: 100_000 }, 'Maximum number of databases on this node.'),
  dataThreads: option.integer(
    { default: 0, max: 256 },
    'Number of threads that run the writes of all databases; 0 for one per processor core, at least 2. More start while statements take long.',
  ),
  maxMessageBytes: option.bytes(
    { default: 16 * mebibyte, min: 64 * kibibyte, max: maxBufferBytes },
    'Maximum size of a gRPC message; larger records are split.',
  ),
  grpcMaxConnections: option.integer(
    { default: 10_000, min: 1, max: 1_000_000 },
    'Maximum number of gRPC connections from clients and replicas; further ones are closed immediately.',
  ),
  grpcMaxConnectionCalls: option.integer(
    { default: 1_000, min: 1, max: 1_000_000 },
    'Maximum number of open calls per gRPC connection, including streams. Clients delay further calls until one ends.',
  ),
  readerProcesses: option.integer(
    { default: 2, min: 1, max: 256 },
    'Maximum number of processes running queries of the same user. One more starts when other users are waiting.',
  ),
  readerMemoryBytes: option.bytes(
    { default: 1024 * mebibyte, min: 128 * mebibyte },
    'Memory limit of each reader process. A query that needs more, or twice as much for temporary files, fails with QUERY_TOO_LARGE.',
  ),
  readerIdleTimeoutMs: option.duration(
    { default: minute, min: second },
    'Idle time after which a reader process ends. The last one stays while the server answers reads, and always on a server with a coordinator.',
  ),
  readerQueueLimit: option.integer(
    { default: 10_000, min: 1, max: 10_000_000 },
    'Maximum number of queries waiting for a reader process. Beyond it, the user with the most waiting queries gets OVERLOADED.',
  ),
  maxReadTransactions: option.integer(
    { default: 256, min: 1, max: 100_000 },
    'Maximum number of open read transactions; more are refused with OVERLOADED.',
  ),
  maxUserReadTransactions: option.integer(
    { default: 128, min: 1, max: 100_000 },
    'Maximum number of open read transactions per user.',
  ),
  writerStallTimeoutMs: option.duration(
    { default: 30 * second },
    'Time without progress, as with a hung disk, after which a writer is reported as stalled in status, metrics and health checks; 0 for never.',
  ),
  writerStallLiveness: option.boolean(
    { default: false },
    'Return 503 on /liveness while a writer is stalled, so that the orchestrator restarts the server.',
  ),
  drainDelayMs: option.duration(
    { default: 0, max: 10 * minute },
    'How long a stopping server keeps serving after its health checks return 503, so that load balancers notice.',
  ),
  drainTimeoutMs: option.duration(
    { default: 5 * second, max: 10 * minute },
    'How long running requests may then take to finish.',
  ),
  maxGroups: option.integer(
    { default: defaultMaxGroups, min: 1, max: 900 },
    'Idle databases close sooner while more than half this number of groups send their own heartbeats; below the default value, all groups are counted. Databases in use are not limited.',
  ),
  groupWriteWaitMs: option.duration(
    { default: 10 * second, max: 10 * minute },
    'How long a write waits while its replication group has no primary, or for a connection to it. With --coordinator bucket, the default is two leases and 8s.',
  ),
  scrubIntervalMs: option.duration(
    { default: 20 * second },
    'Pause between two background comparisons of a replica with its upstream, longer on servers with more than 8 changed or 2 unchanged replicas; 0 turns them off.',
  ),
  scrubRateBytes: option.bytes(
    { flag: 'scrub-bytes-per-second', default: 4 * mebibyte, min: 64 * kibibyte },
    'Maximum bytes of rows that the background comparisons of all replicas read per second.',
  ),
  maxReplicas: option.integer(
    { default: 1000, min: 1, max: 100_000 },
    'Maximum number of connected replicas per database; more are refused with OVERLOADED. Members of its group are counted separately.',
  ),
  logBudgetBytes: option.bytes(
    { default: 0 },
    'How much log to keep for all databases together; beyond it, the oldest is deleted first. 0 for a quarter of the disk.',
  ),
  maxOpenDatabases: option.integer(
    { default: 500, min: 1, max: 100_000 },
    'Number of open databases above which the least recently used are closed until their next request.',
  ),
  minOpenDatabases: option.integer(
    { default: 10, min: 1, max: 100_000 },
    'Minimum number of databases kept open while idle. Others close after a minute and reopen on the next request.',
  ),
  maxChangeStreams: option.integer(
    { default: 1000, min: 1, max: 100_000 },
    'Maximum number of open change streams. Beyond it, only users with few streams can open more.',
  ),
  maxUserRequestBytes: option.bytes(
    { default: 256 * mebibyte, min: mebibyte },
    'Maximum size of the requests of one user that are incomplete or not answered yet; more are refused with OVERLOADED.',
  ),
  unreadTimeoutMs: option.duration(
    { default: 30 * second, min: second },
    'Time after which a client or replica that does not read what it was sent is disconnected.',
  ),
  maxUserUnreadBytes: option.bytes(
    { default: 256 * mebibyte, min: mebibyte },
    'Maximum size of responses that one user has not read; beyond it, new requests of the user are refused with OVERLOADED.',
  ),
  maxUnreadBytes: option.bytes(
    { default: 512 * mebibyte, min: mebibyte },
    'Maximum size of unread responses across all users; beyond it, requests of the users with the most unread data are refused.',
  ),
});

/** Limits of replication, for each upstream and each replica of a node. */
export const replicationLimitOptions = defineOptions('Limits of replication', {
  exportBatchBytes: option.bytes(
    { default: 256 * kibibyte, min: 4 * kibibyte, max: 64 * mebibyte },
    'Size of the record batches that are read and sent to a replica.',
  ),
  exportMessageBytes: option.bytes(
    { default: mebibyte, min: 4 * kibibyte, max: 64 * mebibyte },
    'Maximum size of a message with records; larger records are split.',
  ),
  snapshotChunkBytes: option.bytes(
    { default: mebibyte, min: 4 * kibibyte, max: 4 * mebibyte },
    'Snapshot bytes per message.',
  ),
  maxSnapshotCopies: option.integer(
    { default: 4, min: 1, max: 100 },
    'Maximum number of replicas on this server that copy a snapshot at the same time; others wait.',
  ),
  snapshotRateBytes: option.bytes(
    { default: 0 },
    'Maximum snapshot bytes per second sent to one replica; 0 for no limit.',
  ),
  snapshotWriteLossPercent: option.integer(
    { default: 10, min: 1, max: 100 },
    'How much sending a snapshot may slow down writes to its database, in percent; 100 for no limit.',
  ),
  snapshotSeedBytes: option.bytes(
    { default: 64 * mebibyte },
    'Log size from which a new replica gets a snapshot instead of the log, if the database is smaller than the log.',
  ),
  receiveWindowBytes: option.bytes(
    { default: 16 * mebibyte, min: 64 * kibibyte, max: maxBufferBytes },
    'Amount of received records not yet on disk at which a replica stops reading.',
  ),
  maxRecordBytes: option.bytes(
    { default: 1024 * mebibyte, min: 64 * kibibyte, max: maxBufferBytes },
    'Maximum size of a record that a replica accepts.',
  ),
  heartbeatIntervalMs: option.duration(
    { default: 500, min: 10, max: minute },
    'How often an upstream reports its position while it has no records to send.',
  ),
  dedicatedStreams: option.integer(
    { flag: 'replication-dedicated-streams', default: 0, max: 1_000_000 },
    'Number of replicas per upstream server that get a dedicated connection and heartbeats. Additional replicas share them.',
  ),
  upstreamTimeoutMs: option.duration(
    { default: 10 * second, min: 100 },
    'Time without a message after which a replica reconnects to its upstream.',
  ),
  backoffInitialMs: option.duration(
    { flag: 'replication-backoff-initial', default: 100, min: 1, max: minute },
    'Delay before a replica reconnects; doubles each time, with jitter.',
  ),
  backoffMaxMs: option.duration(
    { flag: 'replication-backoff-max', default: 10 * second, min: 1, max: 60 * minute },
    'Longest delay before a replica reconnects.',
  ),
  refusedRetryMs: option.duration(
    { flag: 'replication-refused-retry', default: 30 * second, min: 1 },
    'Delay before a replica retries after an error that needs an administrator, such as a wrong password.',
  ),
  directConnections: option.boolean(
    { default: true },
    'Use a faster, dedicated connection to one replica for records that await acknowledgement. It is secured like gRPC, and falls back to gRPC if a firewall blocks it.',
  ),
  directPort: option.integer(
    { default: 0, max: 65_535 },
    'Port for direct connections, open only while a replica connects; 0 picks a free one each time.',
  ),
});

export type ReplicationLimits = OptionValues<typeof replicationLimitOptions>;

export const defaultReplicationLimits: ReplicationLimits = defaultValues(replicationLimitOptions);

/** Limits of the Hrana protocol, over HTTP and WebSocket. */
export const hranaOptions = defineOptions('Limits of Hrana', {
  hranaMaxRequestBytes: option.bytes(
    { default: 16 * mebibyte, min: kibibyte, max: 512 * mebibyte },
    'Maximum size of an HTTP body or WebSocket message from a client.',
  ),
  hranaMaxResponseBytes: option.bytes(
    { default: 32 * mebibyte, min: kibibyte, max: 256 * mebibyte },
    'Maximum size of all rows in one response; a cursor sends its rows in several responses.',
  ),
  hranaMaxSqlBytes: option.bytes(
    { default: mebibyte, min: kibibyte, max: 512 * mebibyte },
    'Maximum length of an SQL statement.',
  ),
  hranaMaxPipeline: option.integer(
    { default: 1_000, min: 1, max: 1_000_000 },
    'Maximum number of requests in one HTTP body.',
  ),
  hranaMaxBatchSteps: option.integer(
    { default: 10_000, min: 1, max: 1_000_000 },
    'Maximum number of steps in a batch, and of statements in a sequence.',
  ),
  hranaMaxHttpRequests: option.integer(
    { default: 1_000, min: 1, max: 1_000_000 },
    'Maximum number of concurrent HTTP requests; more are refused with OVERLOADED.',
  ),
  hranaMaxHttpStreams: option.integer(
    { default: 1_000, min: 1, max: 1_000_000 },
    'Maximum number of HTTP streams with state between requests, such as an open transaction.',
  ),
  hranaMaxConnections: option.integer(
    { default: 1_000, min: 1, max: 1_000_000 },
    'Maximum number of WebSocket connections.',
  ),
  hranaMaxConnectionStreams: option.integer(
    { default: 256, min: 1, max: 1_000_000 },
    'Maximum number of open streams per WebSocket connection. Up to 16 times as many wait for their turn, each for at most hrana-write-wait.',
  ),
  hranaMaxConnectionRequests: option.integer(
    { default: 1_024, min: 1, max: 1_000_000 },
    'Maximum number of unanswered requests per WebSocket connection. Until some are answered, the server reads no more from it.',
  ),
  hranaMaxStoredSql: option.integer(
    { default: 150, min: 1, max: 100_000 },
    'Maximum number of stored SQL texts per WebSocket connection or HTTP stream.',
  ),
  hranaMaxStoredSqlBytes: option.bytes(
    { default: 4 * mebibyte, min: kibibyte, max: 512 * mebibyte },
    'Maximum total length of the stored SQL texts per WebSocket connection or HTTP stream.',
  ),
  hranaStreamIdleTimeoutMs: option.duration(
    { default: 60 * second, min: 10 },
    'Idle time after which an HTTP stream is closed and its transaction rolled back.',
  ),
  hranaWriteWaitMs: option.duration(
    { flag: 'hrana-write-wait', default: 30 * second, min: 1 },
    'How long a transaction waits for the writer before it fails with SQLITE_BUSY.',
  ),
  hranaPositionWaitMs: option.duration(
    { flag: 'hrana-position-wait', default: 10 * second, min: 1 },
    'How long a request waits for this node to reach the position that it names.',
  ),
});

/** Limits for Hrana clients; each is an option of the server (docs/options.md). */
export type HranaLimits = OptionValues<typeof hranaOptions>;

/** Whether and where the same request can succeed without any change. */
type Retry =
  /** Here or on another node. */
  | 'soon'
  /** Here, once its cause is gone; that can take long. */
  | 'later'
  /** On the next primary, which may be this node. */
  | 'after a failover'
  | 'on the primary'
  | 'on another node';

/** What else an error means. */
interface Consequences {
  /** Default: it never succeeds. */
  readonly retry?: Retry;
  /** `unknown`: a write may have been committed. Default: it was not. */
  readonly outcome?: 'unknown';
  /** What happens to an interactive transaction in which a statement fails. Default: it depends on the cause. */
  readonly transaction?: 'continues' | 'ends';
  /** State of a replica whose replication ends with this error. Default: it reconnects at once, with backoff. */
  readonly replica?: 'diverged' | 'refused' | 'snapshot-needed' | 'idle';
  /** Hint of errors that have no other one. */
  readonly remedy?: string;
}

/**
 * What is known about a code.
 *
 * `grpc` is a status number of https://grpc.io/docs/guides/status-codes/, `http` an HTTP status, `exit` the exit code of
 * the command line.
 */
interface CodeEntry extends Consequences {
  readonly grpc: number;
  readonly http: number;
  readonly exit: number;
  /** Whether the same request may succeed later on the same node. */
  readonly retryable: boolean;
  /** When this code is used, for docs/errors.md. */
  readonly meaning: string;
}

const grpc = {
  invalidArgument: 3,
  deadlineExceeded: 4,
  notFound: 5,
  alreadyExists: 6,
  permissionDenied: 7,
  resourceExhausted: 8,
  failedPrecondition: 9,
  aborted: 10,
  outOfRange: 11,
  unimplemented: 12,
  internal: 13,
  unavailable: 14,
  dataLoss: 15,
  unauthenticated: 16,
} as const;

const retryable: ReadonlySet<Retry | undefined> = new Set(['soon', 'later', 'after a failover']);

function entry(
  grpcStatus: number,
  http: number,
  exit: number,
  meaning: string,
  consequences: Consequences = {},
): CodeEntry {
  return { grpc: grpcStatus, http, exit, meaning, retryable: retryable.has(consequences.retry), ...consequences };
}

/** All error codes, and everything that depends on a code alone. `docs/errors.md` is generated from this table. */
// biome-ignore format: a table with one line per code
export const errorCodes = {
  INVALID_ARGUMENT: entry(grpc.invalidArgument, 400, 2, 'An option, parameter or request is invalid.', { transaction: 'continues' }),
  SQL_ERROR: entry(grpc.invalidArgument, 400, 3, 'SQLite rejected the statement (syntax, unknown table, type).', { transaction: 'continues', replica: 'diverged' }),
  CONSTRAINT_VIOLATION: entry(grpc.failedPrecondition, 409, 3, 'A UNIQUE, NOT NULL, CHECK or FOREIGN KEY constraint failed, or a subscriber has written a row that its publication does not contain.', { transaction: 'continues', replica: 'diverged' }),
  UNSUPPORTED_STATEMENT: entry(grpc.unimplemented, 400, 3, 'The statement cannot be replicated, or would break replication.', { transaction: 'continues' }),
  INTEGER_OUT_OF_RANGE: entry(grpc.outOfRange, 400, 3, 'An integer beyond 2^53 was read without the bigint option.', { transaction: 'continues' }),
  READ_ONLY_REPLICA: entry(grpc.failedPrecondition, 409, 4, 'A write was sent to a replica; the message names the primary.', { retry: 'on the primary' }),
  READ_ONLY_QUERY: entry(grpc.failedPrecondition, 400, 4, 'A write was sent where only reads are allowed.', { transaction: 'continues' }),
  SQL_NO_STATEMENT: entry(grpc.invalidArgument, 400, 3, 'The SQL text contains no statement.', { transaction: 'continues' }),
  SQL_MANY_STATEMENTS: entry(grpc.invalidArgument, 400, 3, 'The SQL text contains several statements where one is expected.', { transaction: 'continues' }),
  SQL_NOT_STORED: entry(grpc.invalidArgument, 400, 3, 'A request refers to SQL that was not stored before.', { transaction: 'continues' }),
  SQL_STORE_TOO_MANY: entry(grpc.resourceExhausted, 413, 5, 'A stream or connection stores too many SQL texts.'),
  SQL_STORE_TOO_LARGE: entry(grpc.resourceExhausted, 413, 5, 'The SQL texts that a stream or connection stores are too large in total.'),
  ARGS_INVALID: entry(grpc.invalidArgument, 400, 3, 'The values of a statement do not match its parameters.', { transaction: 'continues' }),
  ARGS_BOTH_POSITIONAL_AND_NAMED: entry(grpc.invalidArgument, 400, 3, 'A statement has both positional and named values.', { transaction: 'continues' }),
  STREAM_EXPIRED: entry(grpc.notFound, 404, 6, 'The stream was closed because it was idle too long, its request was interrupted, or the server restarted.', { retry: 'later' }),
  STREAM_NOT_OPEN: entry(grpc.failedPrecondition, 400, 6, 'The connection has no open stream or cursor with that number.'),
  TRANSACTION_TOO_LARGE: entry(grpc.resourceExhausted, 413, 5, 'The changes of the transaction exceed their size limit.', { transaction: 'continues', remedy: 'Split it into several transactions, or raise max-transaction-bytes.' }),
  RESULT_TOO_LARGE: entry(grpc.resourceExhausted, 413, 5, 'The result of a query exceeds its size limit.', { transaction: 'continues' }),
  QUERY_TOO_LARGE: entry(grpc.resourceExhausted, 413, 5, 'A query needs more memory or temporary disk space than it is allowed.'),
  MESSAGE_TOO_LARGE: entry(grpc.resourceExhausted, 413, 5, 'A message or a statement exceeds its size limit.', { transaction: 'continues' }),
  OVERLOADED: entry(grpc.resourceExhausted, 503, 5, 'A queue is full, or another limit is reached.', { retry: 'soon', transaction: 'continues' }),
  QUERY_TIMEOUT: entry(grpc.deadlineExceeded, 504, 6, 'The query or write exceeded its time limit and was stopped.'),
  QUERY_STOPPED: entry(grpc.aborted, 409, 6, 'The query or write was stopped by an administrator or by the user who sent it.'),
  TRANSACTION_TIMEOUT: entry(grpc.aborted, 408, 6, 'An interactive transaction exceeded its idle or total time limit and was rolled back.', { retry: 'later', transaction: 'ends' }),
  WAIT_TIMEOUT: entry(grpc.deadlineExceeded, 504, 6, 'The node did not reach the requested position in time.', { retry: 'soon' }),
  TOO_STALE: entry(grpc.unavailable, 503, 6, 'The data on this node is older than the read allows. Another node may have newer data.', { retry: 'soon' }),
  TRANSACTION_CLOSED: entry(grpc.failedPrecondition, 409, 6, 'The interactive transaction has already ended.', { transaction: 'ends' }),
  QUORUM_UNAVAILABLE: entry(grpc.unavailable, 503, 7, 'Too few replicas are connected or acknowledge in time. The write was not started.', { retry: 'soon' }),
  NOT_IN_GROUP: entry(grpc.failedPrecondition, 409, 9, 'This node belongs to no replication group of the database.', { retry: 'on another node' }),
  GROUP_EXISTS: entry(grpc.alreadyExists, 409, 8, 'The database already has a replication group.'),
  NODE_ID_IN_USE: entry(grpc.failedPrecondition, 409, 9, 'Another node of a group has the same ID, for example because a data directory was copied.'),
  COORDINATOR_UNAVAILABLE: entry(grpc.unavailable, 503, 11, 'The coordinator cannot be reached or has no majority.', { retry: 'soon' }),
  MEMBER_NOT_FOUND: entry(grpc.notFound, 404, 8, 'The managed etcd has no member with that name, or this node has lost its etcd data.', { remedy: 'If this node has lost its disk, let it join the cluster again.' }),
  MEMBER_EXISTS: entry(grpc.alreadyExists, 409, 8, 'The managed etcd already has a running member with that name.', { remedy: 'Stop that node first, or use another name.' }),
  STEPPED_DOWN: entry(grpc.unavailable, 503, 7, 'The database stopped being the primary before the write started. Nothing was written.', { retry: 'after a failover' }),
  LEASE_LOST: entry(grpc.failedPrecondition, 409, 4, 'A lease has expired or was revoked. Another node may be primary.', { retry: 'after a failover' }),
  COMMIT_IN_DOUBT: entry(grpc.aborted, 500, 7, 'It is unknown whether the transaction was committed. Check it with `quorate outcome`.', { outcome: 'unknown' }),
  DATABASE_NOT_FOUND: entry(grpc.notFound, 404, 8, 'This node has no database with that name.', { retry: 'on another node', replica: 'refused' }),
  DATABASE_EXISTS: entry(grpc.alreadyExists, 409, 8, 'A database with that name already exists.'),
  FILE_CHANGED: entry(grpc.failedPrecondition, 409, 8, 'Another program has changed or deleted the SQLite file of an application. Reopen the file in the application.'),
  DATABASE_UNLOADED: entry(grpc.failedPrecondition, 409, 8, 'The database is unloaded. Open it with `quorate database load`.', { retry: 'on another node' }),
  DATABASE_IDLE: entry(grpc.unavailable, 503, 11, 'The upstream has closed an unused database. Its replicas connect again when it changes.', { retry: 'soon', replica: 'idle' }),
  DATABASE_LOCKED: entry(grpc.unavailable, 503, 8, 'Another process or transaction has locked the database or the data directory, or has changed data that a transaction read.', { retry: 'soon' }),
  USER_NOT_FOUND: entry(grpc.notFound, 404, 8, 'No user has that name.'),
  TOKEN_NOT_FOUND: entry(grpc.notFound, 404, 8, 'No token with that id is known. The id was revoked all the same.'),
  USER_EXISTS: entry(grpc.alreadyExists, 409, 8, 'A user with that name already exists.'),
  WRONG_ROLE: entry(grpc.failedPrecondition, 409, 9, 'The request is not valid for the role of this database.', { retry: 'on the primary' }),
  UNAUTHENTICATED: entry(grpc.unauthenticated, 401, 10, 'Credentials are missing, wrong or expired.', { transaction: 'ends', replica: 'refused' }),
  PERMISSION_DENIED: entry(grpc.permissionDenied, 403, 10, 'The user does not have the required permission.', { transaction: 'ends', replica: 'refused' }),
  UNAVAILABLE: entry(grpc.unavailable, 503, 11, 'The node or the database cannot be reached.', { retry: 'soon', transaction: 'ends' }),
  WRITER_STALLED: entry(grpc.unavailable, 503, 11, 'The writer of the database makes no progress, for example because its disk hangs. Reads still work.', { retry: 'after a failover' }),
  TLS_FAILED: entry(grpc.failedPrecondition, 502, 20, 'No secure connection: a certificate is missing, expired, not trusted or issued for another name.', { replica: 'refused' }),
  PROTOCOL_ERROR: entry(grpc.invalidArgument, 400, 12, 'A peer sent something that the protocol does not allow.', { transaction: 'ends' }),
  PROTOCOL_VERSION: entry(grpc.failedPrecondition, 400, 12, 'The peer and this node have no protocol version in common, or a replica is too old for the log.', { replica: 'refused' }),
  WRONG_DATABASE: entry(grpc.failedPrecondition, 409, 13, 'The upstream is not the database that this replica was created from.', { replica: 'refused' }),
  REPLICATION_LOOP: entry(grpc.failedPrecondition, 409, 13, 'The upstream follows this replica, directly or through others, or the chain of replicas is too long.', { replica: 'refused' }),
  STALE_TERM: entry(grpc.failedPrecondition, 409, 13, 'The peer has a lower term than this node has promised to follow.', { retry: 'on the primary' }),
  DIVERGED: entry(grpc.dataLoss, 409, 14, 'Two copies of a database have diverged. A diverged replica applies no further changes.', { replica: 'diverged' }),
  SCHEMA_MISMATCH: entry(grpc.dataLoss, 409, 14, 'A record was written with a different schema than this database has.', { replica: 'diverged', remedy: 'Copy the database from its upstream again: quorate database rejoin DATABASE' }),
  SNAPSHOT_REQUIRED: entry(grpc.outOfRange, 409, 14, 'The upstream no longer has the log records that this replica needs.', { replica: 'snapshot-needed' }),
  CHANGES_EXPIRED: entry(grpc.outOfRange, 410, 14, 'The log no longer has the changes after the token of a change stream.', { retry: 'on another node' }),
  CONSUMER_REPLACED: entry(grpc.aborted, 409, 9, 'Another change stream has taken over this named consumer.'),
  LOG_CORRUPT: entry(grpc.dataLoss, 500, 15, 'The transaction log is damaged, so these records cannot be read, or the database cannot open.'),
  DATABASE_CORRUPT: entry(grpc.dataLoss, 500, 15, 'The SQLite file is damaged or does not match its log.', { replica: 'diverged' }),
  BACKUP_UNAVAILABLE: entry(grpc.unavailable, 503, 11, 'The backup directory or bucket is unreachable or responds too slowly.', { retry: 'soon', remedy: 'Check the address, the network and the storage server.' }),
  BACKUP_REFUSED: entry(grpc.failedPrecondition, 502, 10, 'The backup storage rejected a request: wrong credentials, no such bucket, or a missing permission.', { remedy: 'Check the bucket, the credentials (AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY) and their permissions.' }),
  BACKUP_CONFLICT: entry(grpc.failedPrecondition, 409, 13, 'The backup target holds a different history of this database, the backups of the folder from which this one was copied, or a coordinator that this node does not use; or an empty node cannot tell which backup to restore. Nothing was overwritten.', { remedy: 'Is an old copy of the database running? Stop it. Otherwise, back up to another folder or prefix.' }),
  BACKUP_CORRUPT: entry(grpc.dataLoss, 500, 15, 'A part of a backup is damaged or missing.', { remedy: 'Find all damaged parts with `quorate backup verify`, and restore to a moment that does not need them.' }),
  BACKUP_NOT_FOUND: entry(grpc.notFound, 404, 8, 'There is no backup of this database, or none for the requested point in time.', { remedy: 'List what can be restored with `quorate backup list`.' }),
  BACKUP_KEY_REQUIRED: entry(grpc.failedPrecondition, 400, 10, 'The backup is encrypted, and the key is missing or wrong.', { remedy: 'Give the key file that the backup was made with: --backup-key-file FILE, or QUORATE_BACKUP_KEY_FILE' }),
  DATABASE_FULL: entry(grpc.resourceExhausted, 507, 16, 'A database has reached its size limit. Statements that need no more space still work.', { remedy: 'Delete rows, or raise max-database-bytes.' }),
  DISK_FULL: entry(grpc.resourceExhausted, 507, 16, 'No disk space is left for the log or the database. Reads still work.', { retry: 'later' }),
  FORMAT_VERSION: entry(grpc.failedPrecondition, 409, 15, 'This version of Quorate cannot read the format of a file.'),
  IO_ERROR: entry(grpc.internal, 500, 16, 'A file operation failed.'),
  ADDRESS_IN_USE: entry(grpc.failedPrecondition, 409, 17, 'Another process is listening on the address.'),
  NOT_IMPLEMENTED: entry(grpc.unimplemented, 501, 18, 'The peer does not support this request.'),
  CANCELLED: entry(1, 499, 19, 'The caller cancelled the request, or the node is shutting down.', { retry: 'later', outcome: 'unknown', transaction: 'ends' }),
  MIGRATION_CONFLICT: entry(grpc.failedPrecondition, 409, 21, 'The migration history of a database does not match the migrations directory.'),
  PARTIAL_FAILURE: entry(grpc.aborted, 409, 22, 'A command on multiple databases failed for some or all of them. Its output lists the failures.'),
  INTERNAL: entry(grpc.internal, 500, 70, 'A bug in Quorate; please report it.'),
} as const satisfies Record<string, CodeEntry>;

export type ErrorCode = keyof typeof errorCodes;

/** Whether this version knows the code. */
export function isErrorCode(code: unknown): code is ErrorCode {
  return typeof code === 'string' && Object.hasOwn(errorCodes, code);
}

/** The gRPC status number of a code. */
export function grpcStatusOf(code: ErrorCode): number {
  return errorCodes[code].grpc;
}

/** The HTTP status of a code. */
export function httpStatusOf(code: ErrorCode): number {
  return errorCodes[code].http;
}

/** The exit code of the command line. 0 is success; 1 is unused. */
export function exitCodeOf(code: ErrorCode): number {
  return errorCodes[code].exit;
}

import type { ChangedTransaction, ChangeOptions } from './changes.ts';
import type { EarlierTransaction, IntegerOptions, Statement } from './deprecated-names.ts';
import type { Row, SqlParameters } from './sql-values.ts';

/** A statement of a batch. */
export interface BatchStatement extends Statement {
  readonly args?: SqlParameters | undefined;
}

/** How rows are returned. */
export interface RowOptions extends IntegerOptions {
  /**
   * Return integers as `bigint`. Default false: as `number`; a value that a number cannot hold exactly fails with
   * INTEGER_OUT_OF_RANGE.
   */
  readonly readBigInts?: boolean | undefined;
  /** Return each row as an array of values, for joins with several columns of one name. Default false: as a plain object. */
  readonly returnArrays?: boolean | undefined;
}

export interface ReadOptions extends RowOptions {
  /** How fresh the result must be. Default `session`. */
  readonly consistency?: Consistency | undefined;
  /** Milliseconds after which the read fails. Default: the limits of the node or client. */
  readonly timeoutMs?: number | undefined;
}

/** How fresh a read must be; docs/following-client.md describes the guarantees. */
export type Consistency =
  /** The current state of the node that answers. */
  | 'any'
  /** Everything that was written or read through the same database or session. */
  | 'session'
  /** Everything committed before the read began; only on a primary. */
  | 'linearizable'
  /** At most this far behind the primary. */
  | { readonly maxLagMs?: number | undefined; readonly maxLagTransactions?: number | undefined }
  /** At least the transaction with this `position`, which may come from any node. */
  | { readonly position: string };

/** How many replicas must have a transaction before its client gets the answer. */
export type AckLevel =
  /** Only the primary has it on disk. */
  | { readonly kind: 'async' }
  /** So many replicas hold it durably. */
  | { readonly kind: 'sync'; readonly acks: number }
  /** A majority of the primary and the named replicas has it on disk. */
  | { readonly kind: 'quorum' }
  /** The bucket has it, so that it survives the loss of the machine. Needs the coordinator `bucket`. */
  | { readonly kind: 'bucket' }
  /** `acks` replicas have it on disk and have applied it. */
  | { readonly kind: 'applied'; readonly acks: number };

export interface WriteOptions extends RowOptions {
  /**
   * How many replicas must have this transaction before the call resolves. Default: the level of the database. If they do not
   * confirm in time, the call fails with COMMIT_IN_DOUBT.
   */
  readonly acks?: AckLevel | undefined;
  /**
   * Idempotency key, 1 to 200 characters. Of all writes with the same key within 24 hours only one takes effect, even across
   * restarts and failovers. The others return its position and `repeated`.
   */
  readonly key?: string | undefined;
  /**
   * Asks to stop the write, which then fails with QUERY_STOPPED and has no effect. The call still waits for the outcome: it succeeds if
   * the write was already committing, or was forwarded to another node.
   */
  readonly signal?: AbortSignal | undefined;
}

export interface TransactionOptions {
  /**
   * Take the write lock only at the first write, like `BEGIN DEFERRED` in SQLite. Until then, reads see a snapshot and others
   * can write. The first write fails with DATABASE_LOCKED if others have changed what the transaction has read. Default false:
   * the lock is taken at once, and this cannot happen.
   */
  readonly deferred?: boolean | undefined;
  /** Idempotency key. If another write has used it, the transaction is rolled back and fails with TRANSACTION_CLOSED. */
  readonly key?: string | undefined;
}

/** Result of one statement. */
export interface StatementOutcome<R extends object = Row> {
  /** Rows inserted, updated or deleted by the statement itself, not by triggers. */
  readonly changes: number;
  /** Rowid of the last inserted row; 0 if there is none. A `bigint` with `readBigInts`, or if a number cannot hold it exactly. */
  readonly lastInsertRowid: number | bigint;
  /** Rows returned by SELECT or `RETURNING`; otherwise empty. */
  readonly rows: R[];
}

/** Result of a committed transaction. */
export interface WriteResult {
  /** Token of the transaction, for reads with `{ consistency: { position } }` on any node. */
  readonly position: string;
  /** Replicas that held the transaction durably when it was answered. */
  readonly acks: number;
  /** Whether an earlier write with the same key took effect instead. Its changes, rowid and rows are unknown. */
  readonly repeated: boolean;
}

export interface RunResult<R extends object = Row> extends StatementOutcome<R>, WriteResult {}

export interface BatchResult extends WriteResult {
  readonly results: readonly StatementOutcome[];
}

/**
 * A transaction that spans several calls. Other writes to the database wait for it, so keep it short: it fails with
 * TRANSACTION_TIMEOUT after the limits `transactionIdleTimeoutMs` and `transactionTotalTimeoutMs`. Its reads see its own
 * writes. A failed statement has no effect; if you catch the error, the transaction continues.
 *
 * A `QuorateDatabase` has these methods, too, so a function that takes a `Transaction` also works without one.
 */
export interface Transaction extends EarlierTransaction {
  /** Returns all rows of a query. @throws QuorateError SQL_ERROR, TRANSACTION_CLOSED, TRANSACTION_TIMEOUT, INTEGER_OUT_OF_RANGE … */
  all<R extends object = Row>(sql: string, args?: SqlParameters, options?: RowOptions): Promise<R[]>;
  /** Returns the first row, or undefined if there is none. @throws as `all` does */
  get<R extends object = Row>(sql: string, args?: SqlParameters, options?: RowOptions): Promise<R | undefined>;
  /** Runs one statement. @throws as `all` does; CONSTRAINT_VIOLATION */
  run<R extends object = Row>(sql: string, args?: SqlParameters, options?: RowOptions): Promise<StatementOutcome<R>>;
}

/**
 * A SQLite database with replicas: in this process (`quorate`), or on servers (`quorate/client`). Code that uses this interface
 * works with both.
 */
export interface QuorateDatabase extends Transaction, AsyncDisposable {
  /**
   * Returns all rows of a query.
   * @throws QuorateError SQL_ERROR, READ_ONLY_QUERY, TOO_STALE, WAIT_TIMEOUT, QUERY_TIMEOUT, INTEGER_OUT_OF_RANGE …
   */
  all<R extends object = Row>(sql: string, args?: SqlParameters, options?: ReadOptions): Promise<R[]>;
  /** Returns the first row, or undefined if there is none. @throws as `all` does */
  get<R extends object = Row>(sql: string, args?: SqlParameters, options?: ReadOptions): Promise<R | undefined>;
  /**
   * Runs one statement in its own transaction. Resolves when it is durable and visible to reads.
   * @throws QuorateError SQL_ERROR, CONSTRAINT_VIOLATION, UNSUPPORTED_STATEMENT, OVERLOADED, COMMIT_IN_DOUBT …
   */
  run<R extends object = Row>(sql: string, args?: SqlParameters, options?: WriteOptions): Promise<RunResult<R>>;
  /** Runs several statements as one transaction: all or none take effect. @throws as `run` does */
  batch(statements: readonly (string | BatchStatement)[], options?: WriteOptions): Promise<BatchResult>;
  /** Runs a script of several statements, such as a schema, as one transaction. @throws as `run` does */
  exec(script: string, options?: WriteOptions): Promise<WriteResult>;
  /**
   * Runs `action` in a transaction: commits when it resolves, rolls back when it throws. Resolves to its result when the
   * transaction is durable and visible to reads. Inside `action`, write only with `tx`.
   * @throws what `action` throws; QuorateError TRANSACTION_TIMEOUT, COMMIT_IN_DOUBT …
   */
  transaction<T>(action: (tx: Transaction) => Promise<T>, options?: TransactionOptions): Promise<T>;
  /**
   * Returns the committed transactions with their changed rows, in order and as they happen. Leave the loop to end it. After a
   * restart, continue with the last `token`, or let the database remember it (`consumer`). Some changes may then come again.
   * @throws QuorateError CHANGES_EXPIRED if the log no longer has the changes after the token; DIVERGED if a copy of the rows cannot follow; CONSUMER_REPLACED …
   */
  changes<R extends object = Row>(options?: ChangeOptions): AsyncIterable<ChangedTransaction<R>>;
  /** Closes the database; `await using` does the same. */
  close(): Promise<void>;
}

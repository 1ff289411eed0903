import type { Row } from './sql-values.ts';

/** Which changes a stream has, and where it begins. */
export interface ChangeOptions {
  /** Continue after this token, which may come from any node. Default: from now on, or at the position of `consumer`. */
  readonly after?: string | undefined;
  /** Only changes of these tables. Default: all. */
  readonly tables?: readonly string[] | undefined;
  /**
   * Only rows that match this SQL condition on their own columns, such as `region = 'eu'`: one for all tables, or one for each
   * table by its name. A change is included if the row matches before or after it.
   */
  readonly where?: string | Readonly<Record<string, string>> | undefined;
  /**
   * First all existing rows, then the changes, without gaps or duplicates. The consumer then counts as one that keeps a copy, which its
   * tokens and its name remember. With `after`, no rows come again. Default false.
   */
  readonly rows?: boolean | undefined;
  /**
   * What happens when a table was dropped, renamed or rebuilt, for which the log has no rows. True: nothing. False: the stream ends with an
   * error. Default: it ends if the consumer keeps a copy (see `rows`), and otherwise has a change whose `op` is `t`.
   */
  readonly ignoreDrops?: boolean | undefined;
  /**
   * Name of this consumer, 1 to 100 characters. The database stores its position each time it asks for the next transaction, at
   * most once per second, and keeps the log that it still needs. Its next stream continues there, on any node.
   */
  readonly consumer?: string | undefined;
  /**
   * For consumers that process several transactions at once: returns the token up to which everything is processed, or undefined
   * for nothing yet. Default: each transaction counts as processed when the next one is requested.
   */
  readonly processed?: (() => string | undefined) | undefined;
  /** Also return a token without changes every few seconds while nothing happens. Store it, so that yours never expires. Default false. */
  readonly heartbeats?: boolean | undefined;
  /** Return all integers as `bigint`. Default false: as `number`, except those that a number cannot hold exactly. */
  readonly readBigInts?: boolean | undefined;
  /** Ends the stream with the signal's reason as the error, after the position of `consumer` was stored. */
  readonly signal?: AbortSignal | undefined;
}

/** Where a change comes from. */
export interface ChangeSource {
  /** Version of Quorate. */
  readonly version: string;
  readonly connector: 'quorate';
  /** Name of the database, like `db`. */
  readonly name: string;
  readonly db: string;
  /** On a member of a multi-primary database: its `databaseId`. Other members have the same tokens for different transactions. */
  readonly member?: string;
  readonly table: string;
  /** When the transaction was committed, in milliseconds since 1970. */
  readonly ts_ms: number;
  /** Whether this is an existing row instead of a change. */
  readonly snapshot: boolean;
  /** Number of the transaction in the log. */
  readonly txId: number;
}

/**
 * A change of one row, in the format of Debezium.
 *
 * Values have the types that `all()` returns. Text that is not valid UTF-8 is a `Uint8Array`, so that no byte is lost.
 */
export interface Change<R extends object = Row> {
  /**
   * Created, updated, deleted, or read: an existing row of a stream with `rows`. `t` is about the whole table: any of its rows may have
   * changed, see `reason`.
   */
  readonly op: 'c' | 'u' | 'd' | 'r' | 't';
  /** Only with `t`: what has happened to the table. A rebuild drops it. */
  readonly reason?: 'dropped' | 'renamed' | 'repaired';
  /** Only if the table was renamed: its new name. */
  readonly renamedTo?: string;
  /** The complete row before the change; null if it was created or read, and with `t`. */
  readonly before: R | null;
  /** The complete row after the change; null if it was deleted, and with `t`. */
  readonly after: R | null;
  readonly source: ChangeSource;
  /** When this event was made, in milliseconds since 1970. */
  readonly ts_ms: number;
  /** Null for existing rows. `id` and `total_order` together identify the change on every node. */
  readonly transaction: {
    readonly id: string;
    /** Number of the change in its transaction, from 1. */
    readonly total_order: number;
    /** Number of the change among those of its table in the transaction, from 1. */
    readonly data_collection_order: number;
  } | null;
}

/** The changes of one committed transaction, or some of the existing rows. */
export interface ChangedTransaction<R extends object = Row> {
  /** Continue after this transaction with `changes({ after: token })`, on any node. */
  readonly token: string;
  /** In the order in which they were made. Empty only for heartbeats. */
  readonly changes: readonly Change<R>[];
}

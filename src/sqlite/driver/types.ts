/** The types that the `sqlite` layer shares with its users: statements, their results, and transactions as they go into the log. */
import type { SqlParameters, SqlValue } from '../../api/interface.ts';

export type { SqlParameters, SqlValue };

/** The JavaScript type of the integers in a result. */
export type IntegerType = 'bigint' | 'number';

export interface Statement {
  /** Exactly one SQL statement; a trailing semicolon and comments are allowed. */
  readonly sql: string;
  readonly parameters?: SqlParameters | undefined;
  /** Whether to store every `number` as REAL, even integers. Default false. */
  readonly exactNumbers?: boolean | undefined;
  /** The counters of the client's connection. Default: as the earlier statements of the transaction have left them; unknown until one sets them. */
  readonly counters?: ConnectionCounters | undefined;
  /** For a reader that clients share: whether this one has set `PRAGMA trusted_schema = OFF`. Default false. */
  readonly distrustsSchema?: boolean | undefined;
}

/** What `changes()`, `total_changes()` and `last_insert_rowid()` return on the connection of one client. */
export interface ConnectionCounters {
  readonly changes: number;
  readonly totalChanges: number;
  readonly lastInsertRowid: bigint;
  /** Those that a statement must not read, because the client may have set them elsewhere. Their values count from 0. Default: none. */
  readonly unknown?: readonly CounterName[] | undefined;
}

/** The SQL function that returns a counter. */
export type CounterName = 'changes' | 'total_changes' | 'last_insert_rowid';

/** What drivers choose when they build or open SQLite, and no pragma can change. */
export interface Dialect {
  /** False: a name in double quotes that matches no column is an error instead of a string. Default true. */
  readonly doubleQuotedStrings?: boolean | undefined;
}

/** Pragmas of a client that affect its transactions. */
export interface TransactionPragmas extends Dialect {
  /** False: foreign keys are not enforced, and their actions do not run. Default true. */
  readonly foreignKeys?: boolean | undefined;
  /** `PRAGMA legacy_alter_table`. Default false. */
  readonly legacyAlterTable?: boolean | undefined;
  /** `PRAGMA defer_foreign_keys`. Default false. */
  readonly deferForeignKeys?: boolean | undefined;
  /** `PRAGMA trusted_schema`. Default true. */
  readonly trustedSchema?: boolean | undefined;
  /** `PRAGMA max_page_count`. Default: only the limit of the database. */
  readonly maxPageCount?: number | undefined;
  /** `PRAGMA journal_size_limit`, in bytes. Default: that of the writer. */
  readonly journalSizeLimit?: number | undefined;
  /** The mode that a VACUUM gives the file, after `PRAGMA auto_vacuum`. Default: the one that it has. */
  readonly autoVacuum?: AutoVacuumMode | undefined;
}

/** The value of `PRAGMA auto_vacuum`: NONE, FULL or INCREMENTAL. */
export type AutoVacuumMode = 0 | 1 | 2;

/** The columns of a result. */
export interface StatementDescription {
  /** Names of the columns that it returns, in order; empty if it returns no rows. */
  readonly columns: readonly string[];
  /** Declared type of each column, or null for an expression. */
  readonly columnTypes: readonly (string | null)[];
}

export interface StatementResult extends StatementDescription {
  /** Integers are bigint if requested, otherwise number. */
  readonly rows: readonly (readonly SqlValue[])[];
  /** Rows inserted, updated or deleted by this statement itself. */
  readonly changes: number;
  /** The rowid of the last row that this statement itself has inserted; 0 if there is none, or if its table has no rowids. */
  readonly lastInsertRowid: bigint;
  /** The client's counters after the statement, if it or an earlier one of its transaction has passed `counters`. See `countersAfter`. */
  readonly counters?: ConnectionCounters | undefined;
  /** How long the statement ran, in milliseconds. Only the node that ran it knows. */
  elapsedMs?: number | undefined;
}

/** The changes of one transaction, ready for the log. */
export interface CapturedTransaction {
  /** Encoded operations; empty (length 0) if no record is needed. */
  readonly operations: Uint8Array;
  /** Hash of the schema after the transaction. */
  readonly schemaHash: bigint;
  /** Only for a transaction in chunks, of which `operations` is then the last. Whoever gets them must dispose of them. */
  readonly earlier?: { readonly chunks: EarlierChunks; readonly schemaHash: bigint };
}

/** The operations of the records of a large transaction before its last one. They have the hash of the schema before the transaction. */
export interface EarlierChunks extends Iterable<Uint8Array>, Disposable {
  readonly count: number;
  /** Approximate size of all, in bytes. */
  readonly sizeBytes: number;
  /** Approximate size of each, in bytes. */
  readonly chunkBytes: number;
}

/** The last log record that a database contains. Its content is exactly the result of the log up to this record (invariant I4). */
export interface AppliedPosition {
  readonly txId: number;
  readonly term: number;
  /** The hash of that record, which also covers all records before it; 32 bytes. */
  readonly hash: Uint8Array;
}

export type { StatementKind } from '../../sql-text/interface.ts';

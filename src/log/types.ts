/**
 * The types of the transaction log: positions, records and options. Each record is one transaction, and ends with a chain hash that covers
 * all records before it. The log is stored in segment files, which consist of frames: checksummed batches of records.
 */
/** Number of a transaction in one log: 1, 2, 3 … without gaps. 0 is the position before the first one. */
export type TxId = number;

/** Term of a primary: a number that grows with every promotion. */
export type Term = number;

/**
 * A position in a log. `hash` is the chain hash of the record `txId`, 32 bytes; before the first record it is `genesisHash`.
 * Backups keep thousands of positions, so the hash must not be a view of a larger buffer (see `unpooledCopy`).
 */
export interface LogPosition {
  readonly txId: TxId;
  readonly term: Term;
  readonly hash: Uint8Array;
}

/** Content of the record for one committed transaction. */
export interface RecordFields {
  readonly txId: TxId;
  readonly term: Term;
  /** Wall clock of the primary, milliseconds since 1970 (at most 48 bits). */
  readonly timeMs: number;
  /** Orders records within a millisecond (16 bits): the logical part of a hybrid logical clock. */
  readonly timeCounter: number;
  /** The id of the node that created the transaction. */
  readonly origin: bigint;
  /** Hash of the schema *after* this transaction. */
  readonly schemaHash: bigint;
  /** Encoded operations; their format belongs to the `sqlite` layer. */
  readonly operations: Uint8Array;
}

/** A stored log record. */
export interface LogRecord extends RecordFields {
  /** SHA-256(previous hash ‖ record without its hash), 32 bytes. */
  readonly hash: Uint8Array;
  /** Size of the whole record, in bytes. */
  readonly sizeBytes: number;
}

/** Consecutive complete records, exactly as they are stored and sent. */
export interface RecordBatch {
  readonly bytes: Uint8Array;
  readonly firstTxId: TxId;
  readonly lastTxId: TxId;
  /** Position after the last record. */
  readonly end: LogPosition;
}

export interface LogOptions {
  /**
   * Maximum size of a preallocated segment file, in bytes. The first one has at most 128 KiB, and each further one twice the size of its
   * predecessor, but at least 1 MiB. A larger frame gets a segment of its own size. Default 16 MiB.
   */
  readonly segmentSizeBytes: number;
}

export interface NewLogOptions extends Partial<LogOptions> {
  /** The position that the log continues, for a database that started from a snapshot. Default: before transaction 1. */
  readonly after?: LogPosition | undefined;
}

/** The end of a log, which another thread needs to continue writing without reading the files. */
export interface LogTail {
  /** The last record. */
  readonly tip: LogPosition;
  /** Where the next frame starts in the last segment, in bytes. */
  readonly offset: number;
  /** A byte position of the tip, which grows by the size of each record. Only distances are meaningful. */
  readonly recordBytes: number;
}

export interface SegmentInfo {
  readonly firstTxId: TxId;
  /** Size on disk, including unused space. */
  readonly sizeBytes: number;
}

/** Result of `TransactionLog.open`. */
export interface RecoveryReport {
  /** Size of an incomplete last frame that was removed, in bytes; 0 after a clean stop. */
  readonly cutBytes: number;
  /** Number of records in the log. */
  readonly records: number;
}

/** How much of a log `TransactionLog.open` has read. */
export interface OpeningScope {
  /** Whether the log ends where `closeCleanly` has recorded. */
  readonly wasClosedCleanly: boolean;
  /** The records up to this one were not verified; see `verifySegment`. */
  readonly lastUnverifiedTxId: TxId;
}

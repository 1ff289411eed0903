/** The options of the connection that runs a primary's writes and captures their changes for the log, with their defaults. */
import { getHeapStatistics } from 'node:v8';
import type { QuorateError } from '../../errors/interface.ts';
import type { ReplicaCapabilities } from '../encoding/later-features.ts';
import type { MultiPart } from './multi-part.ts';

export interface DatabaseIdentity {
  /** Name on this node. */
  readonly name: string;
  /** 16 bytes. */
  readonly databaseId: Uint8Array;
}

/** What a transaction has changed so far. */
export interface CaptureProgress {
  readonly rows: number;
  /** Size of the changes in the log. */
  readonly bytes: number;
}

/** Limits and settings of a `PrimaryConnection`. */
export interface PrimaryOptions {
  /** Identifies the database, so that it can look up its multi-primary role in its content. */
  readonly identity?: DatabaseIdentity | undefined;
  /** The role in multi-primary or partial replication: hub, member, publication or collection. Default: the one that the content has. */
  readonly multi?: MultiPart | undefined;
  /** Returns the known replicas, which are the readers of the log. A statement that one of them could not apply is refused. */
  readonly readers?: (() => readonly ReplicaCapabilities[]) | undefined;
  /** Maximum size of the changes of one client transaction, in bytes. Default 64 MiB. */
  readonly maxTransactionBytes?: number | undefined;
  /** Size above which a transaction is logged in chunks, in bytes, if `maxTransactionBytes` exceeds that of any record. Default: never. */
  readonly chunkThresholdBytes?: number | undefined;
  /** Maximum memory for captured values of one statement before it uses the disk, in bytes. Default: see `heldBytesLimitsOf`. */
  readonly maxHeldBytes?: number | undefined;
  /** Number of changed rows after which a statement uses the `NativeEncoder`. Default 256. */
  readonly minNativeRows?: number | undefined;
  /** Maximum size of one text, blob or row, in bytes. Default: SQLite's limit, 1 GB. */
  readonly maxValueBytes?: number | undefined;
  /** Maximum memory for the texts, blobs and rows that one statement holds at the same time, in bytes. Default: no limit. */
  readonly writerMemoryBytes?: number | undefined;
  /** Called regularly during a long statement. If it throws, the statement fails. */
  readonly onProgress?: ((progress: CaptureProgress) => void) | undefined;
  /** Called when a statement fails because of `writerMemoryBytes`. */
  readonly onTooLarge?: (() => void) | undefined;
  /** Called when a transaction is refused because fewer rows were captured than SQLite has changed. */
  readonly onShortfall?: ((error: QuorateError) => void) | undefined;
  /**
   * Switches on or off the check that replays each record on a copy in memory. Default: on if the environment has
   * `QUORATE_REPLAY_REPORTS`.
   */
  readonly replay?: { readonly onDifference: (difference: QuorateError) => void } | false | undefined;
  /** Maximum size of the rows of one result, in bytes. Default: no limit. */
  readonly maxResultBytes?: number | undefined;
  /** Size of the file beyond which statements that need more space fail, in bytes. Default: no limit. */
  readonly maxDatabaseBytes?: number | undefined;
  /** Maximum number of cached prepared statements. Default 500. */
  readonly maxCachedStatements?: number | undefined;
  /** Time limit for waiting for a lock, in milliseconds. Default 5000. */
  readonly busyTimeoutMs?: number | undefined;
}

export const defaultMaxTransactionBytes = 64 * 1024 * 1024;

/** The size of the largest record that a log can have, and that of the largest one that every node is prepared for, in bytes. */
const recordLimitBytes = { highest: 1024 * 1024 * 1024, usual: 128 * 1024 * 1024 } as const;

/** Whether large transactions are logged in chunks. A limit that earlier versions accept keeps its meaning: that of one record. */
export function allowsChunks({ maxTransactionBytes = 0, chunkThresholdBytes }: PrimaryOptions): boolean {
  return chunkThresholdBytes !== undefined && maxTransactionBytes > recordLimitBytes.highest;
}

/** The maximum size of the operations of one record, in bytes. */
export function maxRecordBytesOf(options: PrimaryOptions): number {
  const { maxTransactionBytes = defaultMaxTransactionBytes, chunkThresholdBytes = 0 } = options;
  return allowsChunks(options) ? Math.max(chunkThresholdBytes, recordLimitBytes.usual) : maxTransactionBytes;
}

/** The memory for the captured values of one statement, in bytes. */
export interface HeldBytesLimits {
  /** Beyond this, a statement runs again and uses the disk. */
  readonly usual: number;
  /** For statements that cannot or should not run again. */
  readonly highest: number;
}

const usualHeldBytes = 32 * 1024 * 1024;
const highestHeldBytes = Math.max(usualHeldBytes, getHeapStatistics().heap_size_limit / 16);

export function heldBytesLimitsOf({ maxHeldBytes }: PrimaryOptions): HeldBytesLimits {
  return { usual: maxHeldBytes ?? usualHeldBytes, highest: maxHeldBytes ?? highestHeldBytes };
}

export const defaultMinNativeRows = 256;
export const defaultMaxCachedStatements = 500;
export const defaultBusyTimeoutMs = 5000;

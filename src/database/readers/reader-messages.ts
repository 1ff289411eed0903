/**
 * The messages between a node and its reader processes, the child processes that run its queries, and the errors of reads. A pinned
 * snapshot stays open over several requests.
 */
import { QuorateError, type SerializedError } from '../../errors/interface.ts';
import type { Statement, StatementResult } from '../../sqlite/interface.ts';

/** Statements to run in one snapshot. */
export interface ReaderQuery {
  readonly filePath: string;
  readonly statements: readonly Statement[];
  readonly bigint: boolean;
  readonly maxBytes: number;
  readonly maxValueBytes: number | undefined;
  /** Return only the columns, without running the statements. */
  readonly describe: boolean;
  /** The pinned snapshot to read. Default: the latest content. */
  readonly snapshot?: number | undefined;
}

/** Requests from a node to a reader process. */
export type ReaderRequest =
  /** Runs queries one after the other; one answer for all. */
  | { readonly kind: 'queries'; readonly queries: readonly ReaderQuery[] }
  /** Pins the current content. The answer has no results. */
  | {
      readonly kind: 'pin';
      readonly filePath: string;
      readonly snapshot: number;
      readonly maxValueBytes: number | undefined;
    }
  /** Releases a pinned snapshot; no answer. */
  | { readonly kind: 'unpin'; readonly snapshot: number }
  /** Closes the connection to a file; no answer. */
  | { readonly kind: 'release'; readonly filePath: string };

/** Requests with an answer; a process handles one at a time. */
export type ReaderTask = Extract<ReaderRequest, { readonly kind: 'queries' | 'pin' }>;

/** Results of several reads in one snapshot. */
export interface ReadAnswer {
  readonly results: readonly StatementResult[];
  /** Last transaction in the snapshot. */
  readonly appliedTxId: number;
  /** Its term. */
  readonly appliedTerm: number;
}

export type QueryOutcome =
  | { readonly kind: 'answer'; readonly answer: ReadAnswer }
  | { readonly kind: 'error'; readonly error: SerializedError };

export type ReaderReply =
  | { readonly kind: 'ready' }
  | {
      readonly kind: 'done';
      /** One for each query, in order. If the answers are large, the last queries were not run and are missing. */
      readonly outcomes: readonly QueryOutcome[];
      /** Whether all queries were quick and small, so that they can be sent in a batch. */
      readonly wasQuick: boolean;
    };

/** Parameters of the watchdog thread of a reader process. */
export interface WatchdogOptions {
  readonly nodeProcessId: number;
  /** Memory limit of the process, in bytes. */
  readonly maxBytes: number;
}

/**
 * A reader process kills itself with this signal when a query needs too much memory or temporary disk space. Node.js does not use this
 * signal, and it leaves no core file.
 */
export const tooLargeSignal = 'SIGUSR2';

export function queryTimeout(timeoutMs: number): QuorateError {
  return new QuorateError('QUERY_TIMEOUT', `the query ran longer than ${timeoutMs} ms and was stopped`, {
    hint: 'Add an index or a LIMIT, or raise the time limit of the query or the option query-timeout.',
    details: { timeoutMs },
  });
}

export function queryTooLarge(maxBytes: number): QuorateError {
  return new QuorateError(
    'QUERY_TOO_LARGE',
    `the query needed more than ${maxBytes} bytes of memory, or too much temporary disk space, and was stopped`,
    {
      hint: 'Select fewer or smaller rows, sort by an indexed column, or raise the option reader-memory-bytes.',
      details: { maxBytes },
    },
  );
}

export function readerCrashedError(reason: string): QuorateError {
  return new QuorateError('INTERNAL', `the reader process crashed during the query: ${reason}`, {
    hint: 'The machine may be out of memory. Try the query with a LIMIT.',
  });
}

export function nodeStoppingError(): QuorateError {
  return new QuorateError('CANCELLED', 'the node is stopping');
}

/** The process that held the snapshot of a transaction has ended. */
export function snapshotLost(reason: string): QuorateError {
  return new QuorateError('TRANSACTION_CLOSED', `the snapshot of this transaction was lost: ${reason}`, {
    hint: 'Retry the whole transaction.',
  });
}

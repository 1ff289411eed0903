/**
 * One client transaction on its way through a primary, and how it runs inside a commit batch: the transactions that share one SQLite commit
 * and one fsync of the log. Running it captures the changed rows, from which its log record is made.
 */

import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import type { LogRecord } from '../../log/interface.ts';
import type { Clock } from '../../runtime/interface.ts';
import {
  type CapturedTransaction,
  decodeResults,
  encodeResults,
  type KeyedTransaction,
  type PrimaryConnection,
  type ProgramFunction,
  type ReplicaCapabilities,
  readLoggedResults,
  refuseLoneSavepoint,
  type Statement,
  type StatementResult,
  type TransactionPragmas,
} from '../../sqlite/interface.ts';
import type { AckLevel } from '../types.ts';
import type { TimedWriteStep, WriteTrace } from '../writer/write-trace.ts';
import { type CompactResult, compactResult, expandResult } from '../writer/writer-messages.ts';
import type { AckRule } from './acks.ts';
import type { RunningWrite } from './running-write.ts';

/** A client's transaction that waits for its commit batch. Exactly one of `succeed` and `fail` is called, once. */
export interface PendingTransaction {
  readonly statements: readonly Statement[];
  /** Makes the changes instead of `statements`, as one client transaction. `nextRecord` describes the record that it will write. */
  readonly run?:
    | ((
        connection: PrimaryConnection,
        nextRecord: Omit<KeyedTransaction, 'key'>,
        options: Pick<RunOptions, 'isFirst'>,
      ) => CapturedTransaction)
    | undefined;
  readonly bigint: boolean;
  /** False: foreign keys are not enforced, and their actions do not run. */
  readonly foreignKeys: boolean;
  readonly pragmas?: TransactionPragmas | undefined;
  /** SQL functions that its client has defined. Default: none. */
  readonly functions?: readonly ProgramFunction[] | undefined;
  /** Deadline by the monotonic clock: if the transaction has not begun by then, it is withdrawn. Default: none. */
  readonly lockDeadlineMs?: number | undefined;
  /** False for the node's own work, such as a marker or an import, which is never provisional. Default false. */
  readonly isOfClient?: boolean | undefined;
  /** See `TransactOptions`. */
  readonly isGated?: boolean | undefined;
  /** Idempotency key, if any. */
  readonly key?: string | undefined;
  /** Whether the results are logged with the key, so that a retry gets them, too. Default false. */
  readonly keepsResults?: boolean | undefined;
  /** Name of the user, if any. */
  readonly user?: string | undefined;
  /** Number of the client's request, if any. */
  readonly request?: number | undefined;
  /** The level that its client has asked for. Default: that of the database. */
  readonly ackLevel?: AckLevel | undefined;
  /** Acknowledgements that it needs. */
  readonly acks: AckRule;
  /** When the client's transaction arrived, by the monotonic clock; absent if no client waits. */
  readonly sinceMs?: number | undefined;
  /** Only for traced transactions. */
  readonly trace?: WriteTrace | undefined;
  /** `acks`: replicas that had it on disk when it was answered. `steps`: only for traced transactions. */
  succeed(
    term: number,
    txId: number,
    results: readonly CompactResult[],
    acks: number,
    steps?: readonly TimedWriteStep[],
  ): void;
  fail(error: QuorateError): void;
}

/** The result of a client transaction, or the earlier transaction with the same idempotency key. */
export type TransactionRun =
  | { readonly results: CompactResult[]; readonly captured: CapturedTransaction }
  | { readonly repeats: KeyedTransaction };

interface RunOptions {
  readonly clock: Clock;
  readonly running: RunningWrite;
  /** Whether it is the first transaction of its batch. */
  readonly isFirst: boolean;
  /** The replicas of other versions, which may be unable to decode newer record formats. */
  readonly earlierVersionReplicas: readonly ReplicaCapabilities[];
}

/**
 * Runs one client transaction inside the open batch. When it throws, its changes are undone; a statement may also have rolled back the
 * whole batch. `nextRecord` describes the record that it will write, if any.
 */
export function runTransaction(
  connection: PrimaryConnection,
  pending: PendingTransaction,
  nextRecord: Omit<KeyedTransaction, 'key'>,
  { clock, running, isFirst, earlierVersionReplicas }: RunOptions,
): TransactionRun {
  const { key } = pending;
  const earlier = key === undefined ? undefined : connection.findByIdempotencyKey(key, nextRecord.timeMs);
  if (earlier !== undefined) {
    return { repeats: earlier };
  }
  try {
    if (pending.run !== undefined) {
      return { results: [], captured: pending.run(connection, nextRecord, { isFirst }) };
    }
    // A SAVEPOINT that is the only statement is refused, because it would end at once with its transaction.
    refuseLoneSavepoint(pending.statements);
    // The first transaction needs no savepoint: if it fails, the whole batch is rolled back, which has nothing else yet.
    connection.beginClient({ pragmas: pending.pragmas, mayUndoBatch: isFirst });
    const results: CompactResult[] = [];
    let sinceMs = clock.monotonicMs();
    for (const statement of pending.statements) {
      const run = () => connection.run(statement, { bigint: pending.bigint });
      const result = withStatementIndex(results.length, () => running.run(pending.request ?? 0, run));
      const nowMs = clock.monotonicMs();
      result.elapsedMs = nowMs - sinceMs;
      sinceMs = nowMs;
      results.push(compactResult(result));
    }
    const outcome =
      pending.keepsResults === true ? encodeResults(results.map(expandResult), earlierVersionReplicas) : undefined;
    return { results, captured: connection.endClient(key === undefined ? undefined : { key, ...nextRecord, outcome }) };
  } catch (error) {
    connection.abortClient(error);
    throw error;
  }
}

/** The results of an earlier transaction, from its record; none if they were not logged. */
export function loggedResultsOf(record: Pick<LogRecord, 'operations'> | undefined): readonly CompactResult[] {
  const outcome = record && readLoggedResults(record.operations);
  return outcome === undefined ? [] : decodeResults(outcome).map(compactResult);
}

/** Runs a statement, and adds its index in the transaction to its error. */
function withStatementIndex(index: number, statement: () => StatementResult): StatementResult {
  try {
    return statement();
  } catch (thrown) {
    const { code, message, hint, details } = asQuorateError(thrown);
    throw new QuorateError(code, message, { hint, details: { ...details, statement: index }, cause: thrown });
  }
}

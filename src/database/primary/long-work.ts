/**
 * Time limits detect failures and careless clients, and should not end a migration of a large table. So the time of long statements is
 * not counted against them. `write-timeout` is the one limit for such statements.
 */
import { classifyStatement, type Statement } from '../../sqlite/interface.ts';

/** Milliseconds from which a statement or transaction counts as long. */
export const longWorkMs = 1_000;

/** Replicas may need this many times as long for a transaction as their primary: they may be slower, or have other work. */
export const replayTimeFactor = 3;

/** The part of a statement's duration by which the total time limit of its transaction is extended, in milliseconds. */
export function excusedMsOf(statementMs: number): number {
  return statementMs >= longWorkMs ? statementMs : 0;
}

/** Bytes of values for which a transaction gets one more millisecond. A client that sends them faster, such as an import, is not timed out. */
const bytesPerExcusedMs = 256;

/** How many times its total time limit a transaction can earn, so that an endless loop of writes does not keep the write lock. */
const maxEarnedFactor = 60;

/** The time that one transaction earns with the values that it writes. */
export class LoadingAllowance {
  #remainingMs: number;

  constructor(totalTimeoutMs: number) {
    this.#remainingMs = maxEarnedFactor * totalTimeoutMs;
  }

  /**
   * The milliseconds that a successful statement earns.
   * @param usedMs how much of its limit the transaction has used. It gets no more back than that
   */
  earn(statement: Statement, usedMs: number): number {
    const worthMs = valueBytesOf(statement) / bytesPerExcusedMs;
    const earnedMs = Math.min(worthMs, usedMs, this.#remainingMs);
    if (earnedMs <= 0 || classifyStatement(statement.sql) !== 'write') {
      return 0;
    }
    this.#remainingMs -= earnedMs;
    return earnedMs;
  }
}

function valueBytesOf({ parameters = [] }: Statement): number {
  let sizeBytes = 0;
  for (const value of Array.isArray(parameters) ? parameters : Object.values(parameters)) {
    sizeBytes += 8 + (typeof value === 'string' || value instanceof Uint8Array ? value.length : 0);
  }
  return sizeBytes;
}

/** How far a writer is with a long transaction; see `LongTransaction` in activity.proto. */
export interface TransactionProgress {
  readonly isReplica: boolean;
  readonly durationMs: number;
  readonly changedRows: number;
  readonly changedBytes: number;
  readonly appliedPercent: number;
}

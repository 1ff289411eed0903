/**
 * Decides whether a failed request may be sent again, and what its caller is told. Every loop that repeats writes asks this function, so that
 * a failure means the same in a group, in another process and in the client.
 *
 * The obvious rule, to report the error of the last attempt, is wrong: an earlier attempt whose answer was lost may have committed, or may still
 * be on its way. A caller that was told "nothing was written" would repeat the write, and have it twice (I8, I9). So the doubt of an attempt
 * lasts until another one succeeds, or until its key is claimed.
 */
import { errorCodes } from './error-codes.ts';
import type { QuorateError } from './quorate-error.ts';

/** What protects a request from taking effect twice. */
export type Idempotency =
  /** It commits nothing: a read, or the beginning of a transaction. */
  | 'no-effect'
  /** A key that the retry loop has made for it. */
  | 'own-key'
  /** A key of the caller, who may use it again later. */
  | 'caller-key'
  | 'none';

export interface FailedAttempt {
  readonly idempotency: Idempotency;
  readonly error: QuorateError;
  /** Whether the connection broke before the answer. The error then says nothing about the outcome. Default false. */
  readonly isAnswerLost?: boolean | undefined;
  /** Whether another attempt may succeed. That depends on which nodes the loop can reach; see `endsWithFailover`. */
  readonly isTransient: boolean;
  /** Whether the time limit of the request allows another attempt. */
  readonly hasTime: boolean;
  /** The `doubt` of the decision after the attempt before. */
  readonly doubt: QuorateError | undefined;
}

/** `doubt` is the error of the first attempt that may have committed. */
export type RetryDecision =
  | { readonly action: 'repeat'; readonly doubt: QuorateError | undefined }
  /** Nothing was written, and nothing will be: report the error of this attempt. */
  | { readonly action: 'fail'; readonly doubt: undefined }
  /**
   * Commit an empty transaction with the same key. If the key was used, the write is committed. Otherwise it never will be, and the error of
   * this attempt is true.
   */
  | { readonly action: 'claim-key'; readonly doubt: QuorateError }
  /** Report that the write may have been committed. */
  | { readonly action: 'in-doubt'; readonly doubt: QuorateError };

/** See the top of this file. */
export function decideRetry(attempt: FailedAttempt): RetryDecision {
  const { idempotency, error, isAnswerLost = false, isTransient, hasTime } = attempt;
  const mayHaveCommitted = idempotency !== 'no-effect' && (isAnswerLost || hasUnknownOutcome(error));
  const doubt = attempt.doubt ?? (mayHaveCommitted ? error : undefined);
  const isSafe = doubt === undefined || idempotency !== 'none';
  if (isSafe && isTransient && hasTime) {
    return { action: 'repeat', doubt };
  }
  if (doubt === undefined) {
    return { action: 'fail', doubt };
  }
  const isRefused = !mayHaveCommitted && !isTransient;
  return { action: idempotency === 'own-key' && isRefused && hasTime ? 'claim-key' : 'in-doubt', doubt };
}

/** Whether a write that has failed with this error may have been committed. */
export function hasUnknownOutcome({ code }: QuorateError): boolean {
  return errorCodes[code].outcome === 'unknown';
}

/**
 * Whether the next primary may accept a write, or knows its outcome. A failover does not help a member of a multi-primary database whose hub is
 * unreachable.
 */
export function endsWithFailover({ code, details }: QuorateError): boolean {
  if (code === 'COMMIT_IN_DOUBT') {
    return true;
  }
  return details?.['hub'] === undefined && (code === 'UNAVAILABLE' || errorCodes[code].retry === 'after a failover');
}

import type { ServiceError } from '@grpc/grpc-js';
import { QuorateError } from '../errors/interface.ts';
import type { ExecuteRequest } from '../proto/interface.ts';
import { errorFromGrpc, isExcessiveLoad, provesNotExecuted } from '../replication/interface.ts';

/** Matches a single read-only statement; anything else may write. */
const readOnly = /^\s*(SELECT|VALUES|EXPLAIN|WITH(?!.*\b(INSERT|REPLACE|UPDATE|DELETE)\b))\b[^;]*;?\s*$/is;

type SentRequest = Pick<ExecuteRequest, 'statements' | 'idempotencyKey' | 'read'>;

/** Whether SQL may write, judging by its text. */
export function sqlMayWrite({ sql }: { readonly sql: string }): boolean {
  return !readOnly.test(sql);
}

/** Whether a request may write, judging by its text. */
export function mayWrite({ statements, idempotencyKey, read }: SentRequest): boolean {
  return read === undefined && (idempotencyKey !== '' || statements.some(sqlMayWrite));
}

/**
 * Error of a call: COMMIT_IN_DOUBT if it may have written, unless the error proves that the write never started.
 *
 * Node.js counts a cancelled call until its next tick, so a server resets calls that follow cancelled ones at the limit of the connection,
 * before it reads them. The same error ends running calls when their whole connection is closed for excessive load. So it proves that
 * nothing was written only if the connection has outlived the call.
 */
export function executeError(
  error: ServiceError,
  request: SentRequest,
  { isConnected }: { readonly isConnected: boolean },
): QuorateError {
  if (isConnected && isExcessiveLoad(error)) {
    return new QuorateError('OVERLOADED', 'the connection has too many calls; nothing was written', {
      cause: error,
      hint: 'Retry in a moment. Send fewer requests at once, or raise grpc-max-connection-calls.',
    });
  }
  return mayWrite(request) ? writeError(error, request.idempotencyKey) : errorFromGrpc(error);
}

/** Error of a writing call: COMMIT_IN_DOUBT, unless the error proves that the write never started. */
export function writeError(error: ServiceError, idempotencyKey = ''): QuorateError {
  const known = errorFromGrpc(error);
  return provesNotExecuted(error) ? known : commitInDoubt(known, idempotencyKey);
}

/** Error for a write or COMMIT whose answer was lost. */
export function commitInDoubt(cause: QuorateError, key = ''): QuorateError {
  const message = `the connection broke before the answer, so the write may have been committed: ${cause.message}`;
  const hint =
    key === ''
      ? 'Check the data before you retry. Writes with an idempotency key can be retried safely.'
      : 'Retry with the same idempotency key: the write takes effect only once.';
  return new QuorateError('COMMIT_IN_DOUBT', message, { cause, hint });
}

import type { ServiceError } from '@grpc/grpc-js';
import { QuorateError } from '../errors/interface.ts';
import type { ExecuteRequest } from '../proto/interface.ts';
import { errorFromGrpc, provesNotExecuted } from '../replication/interface.ts';

/** Matches a single read-only statement; anything else may write. */
const readOnly = /^\s*(SELECT|VALUES|EXPLAIN|WITH(?!.*\b(INSERT|REPLACE|UPDATE|DELETE)\b))\b[^;]*;?\s*$/is;

/** Error of a call: COMMIT_IN_DOUBT if it may have written, unless the error proves that the write never started. */
export function executeError(
  error: ServiceError,
  { statements, idempotencyKey }: Pick<ExecuteRequest, 'statements' | 'idempotencyKey'>,
): QuorateError {
  const mayWrite = idempotencyKey !== '' || statements.some(({ sql }) => !readOnly.test(sql));
  return mayWrite ? writeError(error, idempotencyKey) : errorFromGrpc(error);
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

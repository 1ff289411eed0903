/** Public interface of the `errors` layer: error codes and the error class. */
export { type ErrorCode, errorCodes, exitCodeOf, grpcStatusOf, httpStatusOf, isErrorCode } from './error-codes.ts';
export {
  asQuorateError,
  assertInvariant,
  type ErrorDetails,
  FatalError,
  isQuorateError,
  QuorateError,
  rethrowIfFatal,
  type SerializedError,
  withCaller,
} from './quorate-error.ts';
export {
  decideRetry,
  endsWithFailover,
  type FailedAttempt,
  hasUnknownOutcome,
  type Idempotency,
} from './retry-decision.ts';

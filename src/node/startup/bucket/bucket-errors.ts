/** Adds the failure of the bucket to the errors that it causes. The writer only sees that an upload is missing, or that its lease has ended. */
import type { InteractiveTransaction, Writer } from '../../../database/interface.ts';
import { type ErrorCode, isQuorateError, QuorateError } from '../../../errors/interface.ts';

/** The last error of the bucket, while requests to it fail. */
type BucketFailure = () => QuorateError | undefined;

const consequenceCodes: ReadonlySet<ErrorCode> = new Set([
  'COMMIT_IN_DOUBT',
  'LEASE_LOST',
  'QUORUM_UNAVAILABLE',
  'STEPPED_DOWN',
  'UNAVAILABLE',
]);

/** Returns an error with the same code and details, and with the failure of the bucket if that can be its cause. */
function withBucketFailure(error: unknown, failure: QuorateError | undefined): unknown {
  if (failure === undefined || !isQuorateError(error)) {
    return error;
  }
  const { code, message, hint, details, cause } = error;
  // With a cause, DATABASE_LOCKED says that no primary has accepted the write.
  if (!consequenceCodes.has(code) && !(code === 'DATABASE_LOCKED' && cause !== undefined)) {
    return error;
  }
  const hints = [failure.hint, hint].filter((text) => text !== undefined);
  return new QuorateError(code, `${message}; ${failure.message}`, { cause: failure, hint: hints.join(' '), details });
}

/** Returns a writer whose errors name the failure of the bucket. */
export function reportingBucketFailures(writer: Writer, failure: BucketFailure): Writer {
  const rethrow = (error: unknown): never => {
    throw withBucketFailure(error, failure());
  };
  const wrap = (transaction: InteractiveTransaction): InteractiveTransaction => ({
    position: transaction.position,
    run: (statement, options) => transaction.run(statement, options).catch(rethrow),
    describe: (sql) => transaction.describe(sql),
    commit: (key) => transaction.commit(key).catch(rethrow),
    rollback: () => transaction.rollback(),
  });
  return {
    transact: (statements, options) => writer.transact(statements, options).catch(rethrow),
    begin: (options) => writer.begin(options).then(wrap, rethrow),
  };
}

/** How tests tell the runner whether a failure may be repeated. scripts/testing/failure-kinds.ts decides. */
import { errorCodes } from '../src/errors/interface.ts';

/** Something was late or could not be reached, and the test has seen no wrong data. CI runs such a test once more. */
export class TransientError extends Error {
  override readonly name = 'TransientError';
}

/** Adds a seed or a history to a failure. Unlike other wrappers, it leaves the decision about a repeat to its cause. */
export class FailureContext extends Error {
  override readonly name = 'FailureContext';

  constructor(message: string, cause: unknown) {
    super(message, { cause });
  }
}

/** Asserts a bound on a duration, which a busy machine can break. */
export function assertInTime(isInTime: boolean, message: string): void {
  if (!isInTime) {
    throw new TransientError(message);
  }
}

/** Whether `spawnSync` has ended a program at its time limit. */
export function hasTimedOut({ error }: { readonly error?: NodeJS.ErrnoException | undefined }): boolean {
  return error?.code === 'ETIMEDOUT';
}

/** DATA_LOSS, see https://grpc.io/docs/guides/status-codes/ */
const dataLossStatus = 15;

const dataLossCodes = Object.entries(errorCodes).flatMap(([code, { grpc }]) => (grpc === dataLossStatus ? [code] : []));

const damage = new RegExp(`\\b(${[...dataLossCodes, 'diverged', 'invariant broken'].join('|')})\\b`);

/** Whether a message, a status or a log line says that data differs or is damaged. */
export function mentionsDamage(text: string): boolean {
  return damage.test(text);
}

/** For tests that try again by themselves: throws an error that tells of damage, which another attempt must not hide. */
export function rethrowDamage(error: { readonly code?: unknown; readonly message?: string }): void {
  if (mentionsDamage(`${String(error.code)} ${error.message}`)) {
    throw error;
  }
}

/** Begins the lines of standard error with which a test process passes such log lines of its servers to the runner. */
export const damagePrefix = '[damage] ';

/** Tells the runner if a server has logged damage: a time-out of the test may then be a consequence of it. */
export function reportDamage(logLine: string): void {
  if (process.env['QUORATE_TEST_RUNNER'] !== undefined && mentionsDamage(logLine)) {
    process.stderr.write(`\n${damagePrefix}${logLine}\n`);
  }
}

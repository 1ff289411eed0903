/** Decides which failures of tests CI may repeat. This is an allow-list: an error of an unknown kind is final. */
import type { ErrorCode } from '../../src/errors/interface.ts';
import { mentionsDamage } from '../../test/failures.ts';

/**
 * Codes with which Quorate says that it cannot serve a request now. WAIT_TIMEOUT is missing on purpose: a node that has lost a
 * transaction, or has stopped applying them, never reaches the position either.
 */
const quorateCodes: readonly ErrorCode[] = [
  'ADDRESS_IN_USE',
  'BACKUP_UNAVAILABLE',
  'COMMIT_IN_DOUBT',
  'COORDINATOR_UNAVAILABLE',
  'DATABASE_LOCKED',
  'LEASE_LOST',
  'OVERLOADED',
  'QUERY_TIMEOUT',
  'QUORUM_UNAVAILABLE',
  'STEPPED_DOWN',
  'STREAM_EXPIRED',
  'TOO_STALE',
  'TRANSACTION_TIMEOUT',
  'UNAVAILABLE',
  'WRITER_STALLED',
];

const systemCodes = ['EADDRINUSE', 'ECONNREFUSED', 'ECONNRESET', 'EPIPE', 'ETIMEDOUT'];

const fetchCodes = ['UND_ERR_CONNECT_TIMEOUT', 'UND_ERR_HEADERS_TIMEOUT', 'UND_ERR_SOCKET'];

const transientCodes: ReadonlySet<unknown> = new Set([...quorateCodes, ...systemCodes, ...fetchCodes, 'SQLITE_BUSY']);

/** The parts of an error that survive its way from the process of a test to the runner. */
interface ReportedError {
  readonly name?: string;
  readonly code?: unknown;
  readonly message?: string;
  readonly cause?: unknown;
  readonly actual?: unknown;
  readonly expected?: unknown;
  readonly operator?: string;
}

/** Whether an error is only a time-out or unavailability, and neither it nor one of its causes tells of a wrong result. */
export function isTransient(thrown: unknown): boolean {
  const error = asReported(thrown);
  if (error.name === 'FailureContext' || (error.name === 'TypeError' && error.message === 'fetch failed')) {
    return isTransient(error.cause);
  }
  if (tellsOfDamage(error)) {
    return false;
  }
  if (error.code === 'ERR_ASSERTION') {
    return hasMetUnavailability(error);
  }
  const isLocked = error.code === 'ERR_SQLITE_ERROR' && error.message === 'database is locked';
  return error.name === 'TransientError' || transientCodes.has(error.code) || isLocked;
}

function asReported(thrown: unknown): ReportedError {
  return typeof thrown === 'object' && thrown !== null ? thrown : {};
}

function tellsOfDamage({ code, message, cause }: ReportedError): boolean {
  if (mentionsDamage(`${String(code)} ${message}`)) {
    return true;
  }
  return cause !== undefined && (asReported(cause).code === 'ERR_ASSERTION' || tellsOfDamage(asReported(cause)));
}

/**
 * Whether an assertion has only found that a request was not served: a command that should have succeeded, or a request that should
 * have been refused for another reason.
 */
function hasMetUnavailability({ actual, expected, operator, message = '' }: ReportedError): boolean {
  if (operator === 'strictEqual' && expected === 0 && typeof actual === 'number') {
    return transientCodes.has(/^error: .* \(([A-Z_]+)\)$/m.exec(message)?.[1]);
  }
  // The code of `actual` is lost on the way, but the message shows it.
  const code = operator === 'rejects' || operator === 'throws' ? /^\+ +code: '(\w+)'/m.exec(message)?.[1] : undefined;
  // Where the outcome is unknown, an answer that denies the write is a wrong result. So is doubt about a write that must be refused.
  return transientCodes.has(code) && !message.includes('COMMIT_IN_DOUBT');
}

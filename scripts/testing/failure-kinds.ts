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
  /** Whether `execFile` has ended the program at its time limit. */
  readonly killed?: boolean;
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
  return error.name === 'TransientError' || transientCodes.has(error.code) || isTransientElsewhere(error);
}

/** Errors of SQLite, child processes and the browser that have no code of their own. */
function isTransientElsewhere({ name, code, killed, message = '' }: ReportedError): boolean {
  const hasRunOutOfTime = killed === true && !message.includes('ERR_ASSERTION');
  return (
    (code === 'ERR_SQLITE_ERROR' && message === 'database is locked') ||
    (message.startsWith('Command failed: ') && (hasRunOutOfTime || printsOnlyTransientCodes(message))) ||
    // Not the waits for what a page shows, which may be data.
    (name === 'TimeoutError' &&
      /^(browserType\.launch|page\.(goto|reload)|locator\.(click|fill|press)): /.test(message))
  );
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

/** Whether an assertion has only found that requests were not served. */
function hasMetUnavailability({ actual, expected, operator, message = '' }: ReportedError): boolean {
  // Where the outcome of a write is unknown, an answer that denies the write is a wrong result.
  if (expected === 'COMMIT_IN_DOUBT' || asReported(expected).code === 'COMMIT_IN_DOUBT') {
    return false;
  }
  switch (operator) {
    case 'strictEqual':
      // An exit code with the output as its message, or the code of an error.
      return expected === 0 && typeof actual === 'number'
        ? printsOnlyTransientCodes(message)
        : transientCodes.has(actual);
    case 'deepStrictEqual':
      return Array.isArray(expected) && expected.flat().length === 0 && listsOnlyTransientCodes(actual);
    case 'rejects':
    case 'throws':
      // The code of `actual` is lost on the way, but the message shows it.
      return transientCodes.has(/^\+ +code: '(\w+)'/m.exec(message)?.[1]);
    default:
      return false;
  }
}

/** Looks at the output of a process that has failed: the errors of the command line, and uncaught errors of a program. */
function printsOnlyTransientCodes(output: string): boolean {
  const found = [...output.matchAll(/^error: .* \((\w+)\)$|\bcode"?: ?['"](\w+)['"]/gm)];
  return found.length > 0 && found.every((match) => transientCodes.has(match[1] ?? match[2]));
}

/** Looks at the failures of writers that should have had none: codes, each perhaps followed by its count. */
function listsOnlyTransientCodes(failures: unknown): boolean {
  const items: unknown[] = Array.isArray(failures) ? failures.flat(2) : [];
  const isCount = (item: unknown, index: number) => typeof item === 'number' && transientCodes.has(items[index - 1]);
  return items.length > 0 && items.every((item, index) => transientCodes.has(item) || isCount(item, index));
}

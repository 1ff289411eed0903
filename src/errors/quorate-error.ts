import { type ErrorCode, errorCodes, isErrorCode } from './error-codes.ts';

/** Machine-readable facts about an error, such as limits, positions and names. */
export type ErrorDetails = Readonly<Record<string, string | number | boolean>>;

/** An error as it is sent to other threads, processes and nodes. */
export interface SerializedError {
  readonly code: ErrorCode;
  readonly message: string;
  readonly hint?: string | undefined;
  readonly details?: ErrorDetails | undefined;
}

interface ErrorOptions {
  /** What to do about it. Default: the remedy for all errors of this code, if there is one. */
  readonly hint?: string | undefined;
  readonly details?: ErrorDetails | undefined;
  readonly cause?: unknown;
}

/** Every error of Quorate. `message` says what happened, `hint` what to do about it. */
export class QuorateError extends Error {
  override readonly name = 'QuorateError';
  readonly code: ErrorCode;
  readonly hint: string | undefined;
  readonly details: ErrorDetails | undefined;

  constructor(code: ErrorCode, message: string, options: ErrorOptions = {}) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    this.code = code;
    this.hint = options.hint ?? errorCodes[code].remedy;
    this.details = options.details;
  }

  /** Whether the same request may succeed later without any change. */
  get retryable(): boolean {
    return errorCodes[this.code].retryable;
  }

  /** For other threads, processes and nodes; leaves out the cause. */
  serialize(): SerializedError {
    return { code: this.code, message: this.message, hint: this.hint, details: this.details };
  }

  /** Replaces the code of a newer version. */
  static deserialize(error: SerializedError): QuorateError {
    return deserialized(error);
  }
}

/** Outside the class: a bundler renames a class that refers to itself, and stack traces would show that name. */
function deserialized({ code, message, hint, details }: SerializedError): QuorateError {
  return new QuorateError(isErrorCode(code) ? code : 'PROTOCOL_ERROR', message, { hint, details });
}

export function isQuorateError(error: unknown): error is QuorateError {
  return error instanceof QuorateError;
}

/**
 * Errors of other threads and processes know nothing of the program here. Gives them the stack of those who wait for the result, which is
 * cheaper than to record it for each request.
 */
export async function withCaller<Result>(result: Promise<Result>): Promise<Result> {
  try {
    return await result;
  } catch (error) {
    if (isQuorateError(error)) {
      Error.captureStackTrace(error, withCaller);
    }
    throw error;
  }
}

/** Returns a `QuorateError` as it is, and wraps anything else in one with the code `fallback`. */
export function asQuorateError(error: unknown, fallback: ErrorCode = 'INTERNAL'): QuorateError {
  if (isQuorateError(error)) {
    return error;
  }
  const message = error instanceof Error ? error.message : String(error);
  return new QuorateError(fallback, message, { cause: error });
}

/** An error after which the state of a database in memory cannot be trusted. It ends its writer, which then recovers from the log. */
export class FatalError extends QuorateError {}

/** Call this first where a writer turns errors into answers, so that it does not continue after a `FatalError`. */
export function rethrowIfFatal(error: unknown): void {
  if (error instanceof FatalError) {
    throw error;
  }
}

/**
 * Throws if an assumption inside Quorate is wrong. Code that catches this must discard its state.
 * @param message if it begins with the number of an invariant in ARCHITECTURE.md, such as "I2: ", the error is a `FatalError`
 */
export function assertInvariant(condition: unknown, message: string): asserts condition {
  if (!condition) {
    const ErrorClass = /^I\d+: /.test(message) ? FatalError : QuorateError;
    throw new ErrorClass('INTERNAL', `invariant broken: ${message}`);
  }
}

import { asQuorateError, type ErrorCode, isErrorCode, QuorateError } from '../errors/interface.ts';

/** A Hrana error. */
export interface WireError {
  readonly message: string;
  readonly code?: string | null | undefined;
  readonly extended_code?: string | undefined;
  /** The end of the message, if it says what to do. */
  readonly hint?: string | undefined;
}

/** Codes of Hrana and SQLite for which an embedded database has another one. */
const embeddedCodes: Readonly<Record<string, ErrorCode>> = {
  ARGS_BOTH_POSITIONAL_AND_NAMED: 'INVALID_ARGUMENT',
  ARGS_INVALID: 'INVALID_ARGUMENT',
  SQL_MANY_STATEMENTS: 'INVALID_ARGUMENT',
  SQL_NO_STATEMENT: 'INVALID_ARGUMENT',
  SQLITE_BUSY: 'DATABASE_LOCKED',
  SQLITE_CONSTRAINT: 'CONSTRAINT_VIOLATION',
};

/** Converts a node's error to the one that an embedded database throws. */
export function errorFromWire({ message, code, extended_code: sqliteCode, hint }: WireError): QuorateError {
  const known = code ?? '';
  const ours = embeddedCodes[known] ?? (isErrorCode(known) ? known : undefined);
  const details = sqliteCode === undefined ? undefined : { sqliteCode };
  const text = hint !== undefined && message.endsWith(`. ${hint}`) ? message.slice(0, -hint.length - 2) : message;
  return new QuorateError(ours ?? (known.startsWith('SQLITE_') ? 'SQL_ERROR' : 'INTERNAL'), text, { details, hint });
}

/** A request was sent but not answered, so it may or may not have taken effect. All other errors of an attempt are conclusive. */
export class AnswerLost extends Error {
  readonly reason: QuorateError;

  constructor(reason: QuorateError) {
    super(reason.message, { cause: reason });
    this.reason = reason;
  }
}

/** The error to report for a failed attempt. */
export function reasonOf(thrown: unknown): QuorateError {
  return thrown instanceof AnswerLost ? thrown.reason : asQuorateError(thrown);
}

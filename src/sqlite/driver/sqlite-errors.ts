/** Converts errors of SQLite and node:sqlite to `QuorateError`s with codes and hints, and classifies them. */
import type { DatabaseSync } from 'node:sqlite';
import { type ErrorCode, FatalError, isQuorateError, QuorateError } from '../../errors/interface.ts';
import { temporaryFolder, temporaryFolders } from './temporary-files.ts';

/** The error that node:sqlite throws for an error of SQLite; `errcode` is the extended result code. */
interface SqliteError extends Error {
  readonly errcode: number;
  readonly errstr: string;
}

/** Names of the extended codes of SQLITE_CONSTRAINT, https://www.sqlite.org/rescode.html. */
const constraintNames: Readonly<Record<number, string>> = {
  275: 'SQLITE_CONSTRAINT_CHECK',
  531: 'SQLITE_CONSTRAINT_COMMITHOOK',
  787: 'SQLITE_CONSTRAINT_FOREIGNKEY',
  1043: 'SQLITE_CONSTRAINT_FUNCTION',
  1299: 'SQLITE_CONSTRAINT_NOTNULL',
  1555: 'SQLITE_CONSTRAINT_PRIMARYKEY',
  1811: 'SQLITE_CONSTRAINT_TRIGGER',
  2067: 'SQLITE_CONSTRAINT_UNIQUE',
  2323: 'SQLITE_CONSTRAINT_VTAB',
  2579: 'SQLITE_CONSTRAINT_ROWID',
  2835: 'SQLITE_CONSTRAINT_PINNED',
  3091: 'SQLITE_CONSTRAINT_DATATYPE',
};

/** Quorate's error codes by SQLite's primary result code. All others become SQL_ERROR. */
const errorCodesByResultCode: Readonly<Record<number, ErrorCode>> = {
  5: 'DATABASE_LOCKED',
  6: 'DATABASE_LOCKED',
  7: 'QUERY_TOO_LARGE',
  8: 'READ_ONLY_QUERY',
  10: 'IO_ERROR',
  11: 'DATABASE_CORRUPT',
  13: 'DISK_FULL',
  14: 'IO_ERROR',
  18: 'MESSAGE_TOO_LARGE',
  19: 'CONSTRAINT_VIOLATION',
  26: 'DATABASE_CORRUPT',
};

/** SQLITE_IOERR_SHMSIZE: there was no disk space for the file with the shared memory of the connections. */
const sqliteIoerrShmsize = 4874;

/** SQLITE_LOCKED_VTAB: a statement writes to an R-Tree while it reads it. Unlike other locks, waiting does not help. */
const sqliteLockedVtab = 518;

/** Error codes by extended result code, where the primary result code would give a misleading one. */
const errorCodesByExtendedCode: Readonly<Record<number, ErrorCode>> = {
  [sqliteIoerrShmsize]: 'DISK_FULL',
  [sqliteLockedVtab]: 'SQL_ERROR',
};

const hints: Partial<Record<ErrorCode, string>> = {
  DATABASE_LOCKED: 'Another process has opened the file for writing. Only Quorate may write to it.',
  DISK_FULL:
    'Free some space on this file system, and in the folder for temporary files. If there is enough, an AUTOINCREMENT table has reached its maximum id.',
  QUERY_TOO_LARGE: 'Split the statement, so that it needs less memory.',
  DATABASE_CORRUPT: 'Copy the database from a healthy node again, or restore a backup.',
  MESSAGE_TOO_LARGE: 'The option max-value-bytes limits the size of a text, blob or row. Its maximum is 1 GB.',
};

/** The error of SQLite for a row without a parent. */
export function foreignKeyViolationError(hint?: string): QuorateError {
  return new QuorateError('CONSTRAINT_VIOLATION', 'FOREIGN KEY constraint failed', {
    hint,
    details: { sqliteCode: 'SQLITE_CONSTRAINT_FOREIGNKEY', sqliteErrorNumber: 787 },
  });
}

/** An SQL_ERROR that looks to clients as if SQLite had reported it. */
export function sqlError(message: string, sqliteErrorNumber = 1): QuorateError {
  return new QuorateError('SQL_ERROR', message, { details: { sqliteErrorNumber } });
}

/** The error of a COMMIT after which its transaction is still open, as in SQLite when a deferred foreign key is violated. */
export function withOpenTransaction({ code, message, hint, details }: QuorateError): QuorateError {
  return new QuorateError(code, message, { hint, details: { ...details, transactionOpen: true } });
}

/** Whether a failed COMMIT has left its transaction open. Its client must then commit again or roll back. */
export function leavesTransactionOpen(error: unknown): boolean {
  return isQuorateError(error) && error.details?.['transactionOpen'] === true;
}

function isSqliteError(error: unknown): error is SqliteError {
  return error instanceof Error && typeof (error as Partial<SqliteError>).errcode === 'number';
}

/** The primary result code of an error of node:sqlite, https://www.sqlite.org/rescode.html. */
export function resultCodeOf(error: unknown): number | undefined {
  return isSqliteError(error) ? error.errcode & 0xff : undefined;
}

/** SQLITE_ERROR and SQLITE_TOOBIG, https://www.sqlite.org/rescode.html */
const valueErrorCodes: ReadonlySet<number | undefined> = new Set([1, 18]);

/** Whether an expression has failed because of the values of a row. Other errors, such as a failing disk, say nothing about the row. */
export function isValueError(error: unknown): boolean {
  return valueErrorCodes.has(resultCodeOf(error));
}

/** https://www.sqlite.org/rescode.html#cantopen */
const sqliteCantOpen = 14;

/** Whether SQLite could not create the shared-memory file for WAL mode; then reads need a special mode. */
export function lacksSharedMemory(error: unknown): boolean {
  return isCannotOpen(error) || (isSqliteError(error) && error.errcode === sqliteIoerrShmsize);
}

/** Whether a file could not be opened: it does not exist, or its WAL is just being created or removed. */
export function isCannotOpen(error: unknown): boolean {
  return resultCodeOf(error) === sqliteCantOpen;
}

/**
 * What a failed action has used, because SQLite's I/O errors do not say that: a connection, the path of one file, or the paths of an
 * action that may also have used temporary files.
 */
type ErrorSource = DatabaseSync | string | string[];

/** Runs an action on a database, and converts errors of node:sqlite to `QuorateError`s. */
export function withErrorsOf<Result>(source: ErrorSource, action: () => Result): Result {
  try {
    return action();
  } catch (error) {
    // An inner call may have converted the error without knowing the file.
    const isBare =
      isQuorateError(error) &&
      error.code === 'IO_ERROR' &&
      isSqliteError(error.cause) &&
      error.message === error.cause.message;
    throw mapSqliteError(isBare && !(error instanceof FatalError) ? error.cause : error, source);
  }
}

/** SQLITE_IOERR_GETTEMPPATH: SQLite has found no folder for a temporary file. */
const sqliteIoerrGettemppath = 6410;

/** The message of an error of SQLite. That of an I/O error also says where it may have happened. */
export function withIoLocation(
  { errcode, message }: Pick<SqliteError, 'errcode' | 'message'>,
  source?: ErrorSource,
): string {
  if (errcode === sqliteIoerrGettemppath) {
    return `${message}: no folder for temporary files is writable (${temporaryFolders().join(', ')}); set SQLITE_TMPDIR to one that is`;
  }
  if (source === undefined || errorCodesByResultCode[errcode & 0xff] !== 'IO_ERROR') {
    return message;
  }
  if (typeof source === 'string') {
    return `${message}: ${source}`;
  }
  const files = Array.isArray(source) ? source : filesOf(source);
  const temporary = `a temporary file in ${temporaryFolder() ?? 'the working directory'}`;
  return `${message}: ${[...files, temporary].join(', or ')}`;
}

function filesOf(db: DatabaseSync): string[] {
  const file = db.isOpen ? db.location() : null;
  return file === null ? [] : [file];
}

/** Converts errors of node:sqlite to `QuorateError`s; a `QuorateError` is returned unchanged. */
export function mapSqliteError(error: unknown, source?: ErrorSource): QuorateError {
  if (isQuorateError(error)) {
    return error;
  }
  if (isSqliteError(error)) {
    return fromResultCode(error, source);
  }
  return fromNodeError(error);
}

/** Whether an error, of SQLite or converted, means that there was no room on the disk. */
export function isDiskFull(error: unknown): boolean {
  const code = isSqliteError(error)
    ? errorCodesByResultCode[error.errcode & 0xff]
    : isQuorateError(error)
      ? error.code
      : undefined;
  return code === 'DISK_FULL';
}

/**
 * SQLite's error for a function that Quorate defines in JavaScript, which node:sqlite cannot declare innocuous. If an index or a column
 * calls it, SQLite reports a malformed schema, although the file is intact.
 */
const distrustedFunctionPattern =
  /unsafe use of (soundex|changes|total_changes|_quorate_total|last_insert_rowid|vector(?:32|64|_\w+)?)\(\)/;

function distrustedFunctionError(name: string, cause: SqliteError): QuorateError {
  const shown = name === '_quorate_total' ? 'total_changes' : name;
  return new QuorateError(
    'UNSUPPORTED_STATEMENT',
    `the schema cannot call ${shown}() with PRAGMA trusted_schema = OFF`,
    {
      cause,
      hint: 'Leave it on, and define your functions with directOnly, which keeps them out of the schema, too.',
    },
  );
}

function fromResultCode(error: SqliteError, source: ErrorSource | undefined): QuorateError {
  const distrusted = distrustedFunctionPattern.exec(error.message)?.[1];
  if (distrusted !== undefined) {
    return distrustedFunctionError(distrusted, error);
  }
  const code = errorCodesByExtendedCode[error.errcode] ?? errorCodesByResultCode[error.errcode & 0xff] ?? 'SQL_ERROR';
  const sqliteCode = constraintNames[error.errcode] ?? error.errstr;
  return new QuorateError(code, withVectorMessage(withIoLocation(error, source)), {
    cause: error,
    hint: hintFor(code, error),
    details: { sqliteCode, sqliteErrorNumber: error.errcode },
  });
}

/** A vector index raises its errors as invalid JSON paths; see `vector-index.ts`. */
export function withVectorMessage(message: string): string {
  return message
    .replace(/^bad JSON path: '(vector index\(insert\): .*)'$/, '$1')
    .replace(
      /^no such function: vector(8|b?16|1bit)$/i,
      '$&: the element type float$1 is not supported; use vector32()',
    );
}

function hintFor(code: ErrorCode, error: SqliteError): string | undefined {
  if (error.errcode === sqliteLockedVtab) {
    return 'The statement or one of its triggers writes to an R-Tree that it reads. Read the rows with a statement of their own.';
  }
  return (code === 'DATABASE_CORRUPT' ? newerSqliteHint(error) : undefined) ?? hints[code];
}

/** A hint if SQLite does not know the syntax or a function in a schema that another node has accepted. */
export function newerSqliteHint({ message }: Pick<Error, 'message'>): string | undefined {
  return /syntax error|no such function/.test(message)
    ? `A newer version of SQLite than ${process.versions.sqlite} has probably written this schema. Run this node with the version of Node.js that the primary has.`
    : undefined;
}

/** Errors of node:sqlite itself, identified by their `code`. */
function fromNodeError(error: unknown): QuorateError {
  const code = (error as NodeJS.ErrnoException).code ?? '';
  const message = error instanceof Error ? error.message : String(error);
  if (code === 'ERR_OUT_OF_RANGE') {
    return new QuorateError('INTEGER_OUT_OF_RANGE', message, {
      cause: error,
      hint: 'Pass { readBigInts: true } to get integers as bigint.',
    });
  }
  const isInvalidArgument =
    code === 'ERR_INVALID_STATE' || code === 'ERR_INVALID_ARG_TYPE' || code === 'ERR_INVALID_ARG_VALUE';
  return new QuorateError(isInvalidArgument ? 'INVALID_ARGUMENT' : 'INTERNAL', message, { cause: error });
}

/**
 * Call this before trying something else after an error. `ON CONFLICT ROLLBACK`, `RAISE(ROLLBACK)`, a full disk and some other errors end
 * the whole transaction (https://www.sqlite.org/lang_transaction.html). Whatever ran next would then be committed at once, without a record
 * in the log.
 * @throws the error, if it has ended the transaction
 */
export function rethrowIfTransactionEnded(db: DatabaseSync, error: unknown): void {
  if (!db.isTransaction) {
    throw error;
  }
}

import { QuorateError } from '../errors/interface.ts';
import { decodePosition, encodePosition, type Position } from '../position/interface.ts';
import { beforeAllRows, type ExistingRowsPosition, restartStreamHint } from '../sqlite/interface.ts';
import type { ChangeRequest } from './types.ts';

/** Where a stream continues. */
interface StreamPosition {
  /** After the last transaction that was delivered. */
  readonly log: Position;
  /** How far existing rows were delivered; undefined for all. */
  readonly rows: ExistingRowsPosition | undefined;
}

/**
 * The tokens of a consumer that keeps a copy have a zero before their term: `q1-01-5` instead of `q1-1-5`. Every version reads both as the
 * same position, so they also work with `waitFor`, with earlier clients, and on nodes that are not upgraded yet.
 */
const copyMark = /^q1-0(?=[0-9a-z])/;

/** The position of the log, then a dot and how far the rows are, as JSON in base64url: `[table, key or null, tables]`. */
export function encodeToken({ log, rows }: StreamPosition): string {
  const token = encodePosition(log);
  if (rows === undefined) {
    return token;
  }
  const key = rows.key && Buffer.from(rows.key).toString('base64url');
  const parts = rows.only ? [rows.table, key ?? null, rows.only] : key === undefined ? [rows.table] : [rows.table, key];
  return `${token}.${Buffer.from(JSON.stringify(parts)).toString('base64url')}`;
}

/** @throws QuorateError INVALID_ARGUMENT */
export function decodeToken(token: string): StreamPosition {
  const [log = '', rows, ...others] = token.split('.');
  if (others.length > 0) {
    throw invalidToken();
  }
  return { log: decodePosition(log), rows: rows === undefined ? undefined : decodeRows(rows) };
}

function decodeRows(text: string): ExistingRowsPosition {
  let parts: unknown;
  try {
    parts = JSON.parse(Buffer.from(text, 'base64url').toString());
  } catch {
    throw invalidToken();
  }
  const [table, key = null, only = [], ...others]: unknown[] = Array.isArray(parts) ? parts : [];
  if (
    !isText(table) ||
    !(key === null || isText(key)) ||
    !Array.isArray(only) ||
    !only.every(isText) ||
    others.length > 0
  ) {
    throw invalidToken();
  }
  return {
    table,
    key: key === null ? undefined : Buffer.from(key, 'base64url'),
    only: only.length === 0 ? undefined : only,
  };
}

function isText(value: unknown): value is string {
  return typeof value === 'string';
}

/**
 * The token of a consumer that is at the same position, but lacks the existing rows of some tables.
 * @param tables undefined for all
 */
export function withoutRows(token: string, tables: readonly string[] | undefined): string {
  const { log, rows } = decodeToken(token);
  // Its remaining rows are in an order in which these tables may have been passed.
  return encodeToken({ log, rows: { ...beforeAllRows, only: rows === undefined ? tables : undefined } });
}

/**
 * Whether a consumer keeps a copy of the rows: it asks for the existing ones, or its token is from a stream that did.
 * @throws QuorateError INVALID_ARGUMENT for an invalid token
 */
export function keepsCopy({ after, rows }: ChangeRequest): boolean {
  return rows === true || (after !== undefined && (copyMark.test(after) || lacksRows(after)));
}

/** The token of a consumer that keeps a copy, at the same position. @throws QuorateError INVALID_ARGUMENT for an invalid token */
export function withCopyMark(token: string): string {
  return keepsCopy({ after: token }) ? token : token.replace('q1-', 'q1-0');
}

/** The token as ids of messages have it, which are the same for all consumers. */
export function withoutCopyMark(token: string): string {
  return token.replace(copyMark, 'q1-');
}

function invalidToken(): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', 'this is not a token of a change stream', {
    hint: 'Pass a token exactly as the stream returned it.',
  });
}

/**
 * The position in the log that a token of a change stream needs: all later transactions must be in the log.
 * @throws QuorateError INVALID_ARGUMENT for an invalid token
 */
export function positionOf(token: string): Position {
  return decodeToken(token).log;
}

/** Whether existing rows follow after a token. @throws QuorateError INVALID_ARGUMENT for an invalid token */
export function lacksRows(token: string): boolean {
  return decodeToken(token).rows !== undefined;
}

/** The error for a token whose next changes are no longer in the log. @param oldest token that can still be continued */
export function expired(name: string, txId: number, oldest: string): QuorateError {
  const message = `the log of ${name} no longer has the changes after transaction ${txId}; the oldest token is ${oldest}`;
  return new QuorateError('CHANGES_EXPIRED', message, { hint: restartStreamHint, details: { txId, oldest } });
}

/** The error for a stream that would show what a publication has withdrawn in a transaction. */
export function withdrawn(name: string, { txId, term }: Position): QuorateError {
  const after = encodePosition({ txId, term });
  const message = `the changes of ${name} up to the token ${after} are no longer shown, because a publication has withdrawn data`;
  return new QuorateError('DIVERGED', message, { hint: restartStreamHint, details: { txId, after } });
}

/** The error for a token whose transaction is not in the history of the database, and never will be. */
export function missing(name: string, { txId, term }: Position): QuorateError {
  const reasons = 'a restore has undone it, a failover has lost it, or the token is from another database';
  const message = `transaction ${txId} of term ${term} is not in ${name}: ${reasons}`;
  return new QuorateError('DIVERGED', message, { hint: restartStreamHint, details: { txId, term, replaced: true } });
}

/** The errors of the write path. They tell a client whether its write was certainly not made, or is in doubt and may still commit. */
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import type { Position } from '../../position/interface.ts';
import type { DatabaseFailure } from '../types.ts';

/** Too few replicas have a transaction that is in the log. */
export function notAcknowledgedError({ txId, term }: Position, limitMs: number): QuorateError {
  return new QuorateError('COMMIT_IN_DOUBT', `too few replicas acknowledged transaction ${txId} within ${limitMs} ms`, {
    hint: `It is in the log and commits when enough replicas are back. Check later: quorate outcome DATABASE ${txId} --term ${term}`,
    details: { txId, term, limitMs },
  });
}

/** The bucket does not have a transaction that is in the log. */
export function notUploadedError({ txId, term }: Position, limitMs: number): QuorateError {
  return new QuorateError('COMMIT_IN_DOUBT', `the bucket did not confirm transaction ${txId} within ${limitMs} ms`, {
    hint: `It is in the log and commits when the bucket is back. Check later: quorate outcome DATABASE ${txId} --term ${term}`,
    details: { txId, term, limitMs },
  });
}

/** Too few replicas have applied a committed transaction. */
export function notAppliedError({ txId, term }: Position, limitMs: number): QuorateError {
  return new QuorateError(
    'COMMIT_IN_DOUBT',
    `transaction ${txId} is committed, but too few replicas applied it within ${limitMs} ms`,
    {
      hint: 'The write is safe. Read from the primary, or wait for its position on a replica.',
      details: { txId, term, limitMs, committed: true },
    },
  );
}

/** It is unknown whether a transaction is on disk. */
export function inDoubt({ txId, term }: Position, cause: unknown): QuorateError {
  const reason = asQuorateError(cause);
  return new QuorateError('COMMIT_IN_DOUBT', `it is unknown whether the transaction was committed: ${reason.message}`, {
    cause,
    hint: 'Reload the database or restart the node, which recovers it from the log. Then check the data before you retry.',
    details: { txId, term },
  });
}

/** The lease ended after the transaction was logged, and before the client was answered. */
export function leaseEnded({ txId, term }: Position): QuorateError {
  return new QuorateError('COMMIT_IN_DOUBT', `the lease of this primary ended while it committed transaction ${txId}`, {
    hint: `It may or may not survive the failover. Check on the new primary: quorate outcome DATABASE ${txId} --term ${term}`,
    details: { txId, term },
  });
}

/** A write needs more replicas than are connected. */
export function quorumUnreachable({
  needed,
  connected,
  missing,
}: {
  readonly needed: number;
  readonly connected: number;
  readonly missing: readonly string[];
}): QuorateError {
  const names = missing.length === 0 ? '' : `; missing: ${missing.join(', ')}`;
  const message = `nothing was written: writes need ${needed} connected ${needed === 1 ? 'replica' : 'replicas'}, but ${connected} ${connected === 1 ? 'is' : 'are'} connected${names}`;
  return new QuorateError('QUORUM_UNAVAILABLE', message, {
    hint: 'Start the missing nodes; writes then resume automatically. If they are gone for good, replace them or require fewer acknowledgements (docs/acknowledgements.md).',
    details: { needed, connected, missing: missing.join(', ') },
  });
}

/** A write has waited too long, because too few replicas acknowledge or writes are paused. */
export function writeNotStartedError(limitMs: number, reason: 'too-few-acks' | 'no-upload' | 'paused'): QuorateError {
  if (reason === 'no-upload') {
    const message = `earlier writes wait for the bucket; the write was not started within ${limitMs} ms`;
    return new QuorateError('QUORUM_UNAVAILABLE', message, {
      hint: 'See why the uploads fail: quorate backup status',
      details: { limitMs },
    });
  }
  const lacksAcks = reason === 'too-few-acks';
  const why = lacksAcks ? 'too few replicas acknowledge' : 'writes are paused while the primary changes';
  return new QuorateError('QUORUM_UNAVAILABLE', `${why}; the write was not started within ${limitMs} ms`, {
    hint: lacksAcks
      ? 'Check the replicas with quorate status DATABASE. Start the missing ones, or lower the level with quorate database update.'
      : 'Retry in a moment.',
    details: { limitMs },
  });
}

/**
 * A write was withdrawn, because it could not begin in time. Clients recognize SQLite's error number, and may repeat it.
 * @param cause why it has not reached a primary; absent if it has waited for the lock there
 */
export function lockTimedOut(limitMs: number, cause?: unknown): QuorateError {
  const reason = cause === undefined ? '' : `: no primary has accepted the write within ${limitMs} ms`;
  return new QuorateError('DATABASE_LOCKED', `database is locked${reason}`, {
    cause,
    hint: 'Nothing was written: another client has an open transaction, or the primary is not ready. Retry, or raise the option timeout.',
    details: { sqliteErrorNumber: 5, timeoutMs: limitMs },
  });
}

/** A write was not started, because nobody waits for its answer any more. */
export function writeAbandonedError(): QuorateError {
  return new QuorateError('QUERY_STOPPED', 'nothing was written: the client gave up before the write began', {
    hint: 'Run it again if it is still needed.',
  });
}

/** A write was not started, because the database is closing. */
export function databaseClosingError(): QuorateError {
  return new QuorateError('CANCELLED', 'the database is closing', {
    hint: 'Nothing was written. Retry when the database is open again.',
  });
}

/** The error for a transaction that was open or idle for too long. */
export function transactionTimeout(limit: 'idle' | 'total', limitMs: number): QuorateError {
  const message = `the transaction exceeded its ${limit} time limit of ${limitMs} ms and was rolled back`;
  const slip =
    "Inside an ORM's db.transaction(), write with tx: a write with db waits until the transaction times out.";
  return new QuorateError('TRANSACTION_TIMEOUT', message, {
    hint: `${slip} Otherwise keep transactions short, or raise transaction-${limit}-timeout.`,
    details: { limitMs },
  });
}

/** A client waits for a transaction that was lost in a failover. */
export function positionReplaced(name: string, { txId, term }: Position): QuorateError {
  const message = `transaction ${txId} of term ${term} is not in ${name}: it was lost in a failover`;
  return new QuorateError('DIVERGED', message, {
    hint: 'Check the data, and repeat the write if it is still needed.',
    details: { txId, term, replaced: true },
  });
}

interface PositionWait {
  readonly name: string;
  readonly position: Position;
  readonly appliedTxId: number;
  readonly timeoutMs: number;
}

/** A client has waited too long until a database has applied a position. */
export function positionTimeout({ name, position, appliedTxId, timeoutMs }: PositionWait): QuorateError {
  const { txId } = position;
  const message = `${name} did not reach transaction ${txId} within ${timeoutMs} ms; it is at ${appliedTxId}`;
  return new QuorateError('WAIT_TIMEOUT', message, {
    hint: `The replica lags, or the position belongs to another database. Check: quorate status ${name}`,
    details: { txId, appliedTxId, timeoutMs },
  });
}

/** Converts an error for the status. @param atMs milliseconds since 1970 */
export function toDatabaseFailure({ code, message, hint = '' }: QuorateError, atMs: number): DatabaseFailure {
  return { code, message, hint, atMs };
}

/** A read needs the primary, and this node cannot prove that it is. */
export function notPrimaryError(name: string): QuorateError {
  return new QuorateError('LEASE_LOST', `this node is not the primary of database ${name} now`, {
    hint: 'Retry on the primary.',
  });
}

import { QuorateError } from '../../errors/interface.ts';
import type { Clock } from '../../runtime/interface.ts';
import type { Statement, StatementDescription, StatementResult } from '../../sqlite/interface.ts';
import type { BeginOptions, Position, TransactOptions } from '../types.ts';
import type { BlockingChannel } from './blocking-port.ts';
import type { SharedPositions } from './shared-positions.ts';
import {
  type BeginReplyValue,
  type CompactResult,
  expandResult,
  type TransactReplyValue,
  type WriterReply,
  type WriterRequest,
} from './writer-messages.ts';

/** How often a waiting client checks whether the writer is busy, in milliseconds. */
const busyCheckIntervalMs = 50;

/** Minimum time to wait for a reply, in milliseconds, even if the lock timeout is shorter. */
const minTimeoutMs = 5_000;

/** How long the answer of a writer that has withdrawn a request may take to arrive, in milliseconds. */
const replyGraceMs = 1_000;

/** The field `bigint` of a request: results have their integers as `bigint`. */
const integersAsBigint = true;

export interface BlockingWriterOptions {
  readonly port: BlockingChannel;
  readonly positions: SharedPositions;
  readonly clock: Clock;
  /** The present lock timeout of its client, in milliseconds. */
  readonly timeoutMs: () => number;
}

/**
 * The synchronous client of a database's writer, the component that runs all its writes. Each method blocks this thread until the writer
 * has answered. Integers of results are `bigint`.
 *
 * Only the writer knows whether a request has begun, so it is the writer that enforces `lockTimeoutMs`. This client gives up later, when
 * even that answer is missing, and then cannot tell whether a write will commit.
 */
export class BlockingWriter {
  readonly #options: BlockingWriterOptions;
  /** Its ids are negative, so that a request to stop one of another client never names one of these. */
  #lastRequestId = 0;
  /** Ids of `begin` requests that have timed out. A transaction that one of them still begins is rolled back. */
  readonly #abandonedBeginIds = new Set<number>();

  constructor(options: BlockingWriterOptions) {
    this.#options = options;
  }

  /** Runs a statement in its own transaction. @throws QuorateError DATABASE_LOCKED; COMMIT_IN_DOUBT without an answer */
  transact(
    statement: Statement,
    extras: Pick<TransactOptions, 'pragmas' | 'lockTimeoutMs' | 'isGated'>,
  ): StatementResult {
    const [, , results] = this.#request<TransactReplyValue>(
      (id) => ['transact', id, [statement], integersAsBigint, extras],
      inDoubtError,
    );
    return expandResult(results[0] as CompactResult);
  }

  /** Begins a transaction, which has the writer to itself. @throws QuorateError DATABASE_LOCKED if others keep it for too long */
  begin(options: Omit<BeginOptions, 'user'>): { readonly transaction: number; readonly position: Position } {
    const [transaction, position] = this.#request<BeginReplyValue>((id) => ['begin', id, options], lockedError);
    return { transaction, position };
  }

  run(transaction: number, statement: Statement): StatementResult {
    const result = this.#options.port.runOnThisThread?.(transaction, statement);
    if (result !== undefined && 'code' in result) {
      throw QuorateError.deserialize(result);
    }
    return result ?? this.#runByMessage(transaction, statement);
  }

  #runByMessage(transaction: number, statement: Statement): StatementResult {
    return expandResult(
      this.#request<CompactResult>((id) => ['run', id, transaction, statement, integersAsBigint], rolledBackError),
    );
  }

  describe(transaction: number, sql: string): StatementDescription {
    return this.#request((id) => ['describe', id, transaction, sql], rolledBackError);
  }

  /** Returns when the transaction is committed, or with `isGated` provisional. @throws QuorateError COMMIT_IN_DOUBT without an answer */
  commit(transaction: number): void {
    this.#request((id) => ['commit', id, transaction], inDoubtError);
  }

  rollback(transaction: number): void {
    this.#request((id) => ['rollback', id, transaction], rolledBackError);
  }

  close(): void {
    this.#options.port.close();
  }

  get #isClosed(): boolean {
    return this.#options.positions.get('isClosed') === 1;
  }

  get #replyTimeoutMs(): number {
    return Math.max(this.#options.timeoutMs(), minTimeoutMs) + replyGraceMs;
  }

  #request<T>(buildRequest: (id: number) => WriterRequest, timeoutError: (timeoutMs: number) => QuorateError): T {
    if (this.#isClosed) {
      throw closedError();
    }
    this.#lastRequestId -= 1;
    const id = this.#lastRequestId;
    const request = buildRequest(id);
    this.#options.port.post([request]);
    const reply = this.#waitForReply(id);
    if (reply === undefined) {
      this.#abandon(request);
      throw timeoutError(this.#replyTimeoutMs);
    }
    const [, error, value] = reply;
    if (error !== null) {
      throw QuorateError.deserialize(error);
    }
    return value as T;
  }

  /** A statement that was reported as failed may still run, so its transaction must not commit. */
  #abandon(request: WriterRequest): void {
    if (request[0] === 'begin') {
      this.#abandonedBeginIds.add(request[1]);
    } else if (request[0] === 'run' || request[0] === 'describe') {
      this.#rollBackWithoutAnswer(request[2]);
    }
  }

  #rollBackWithoutAnswer(transaction: number): void {
    this.#lastRequestId -= 1;
    this.#options.port.post([['rollback', this.#lastRequestId, transaction]]);
  }

  /**
   * Blocks until the reply arrives. A statement may take any time, so only the time in which the writer is idle counts toward the limit:
   * then another client has a transaction open, replicas are missing, or the writer has ended.
   */
  #waitForReply(id: number): WriterReply | undefined {
    const { port, positions, clock } = this.#options;
    let idleMs = 0;
    let sinceMs = clock.monotonicMs();
    while (idleMs <= this.#replyTimeoutMs) {
      const replies = port.receive(busyCheckIntervalMs) as readonly WriterReply[] | undefined;
      const reply = replies && this.#findReply(id, replies);
      if (reply !== undefined) {
        return reply;
      }
      const nowMs = clock.monotonicMs();
      // The thread of a closed writer can end before it has released its lock.
      idleMs += positions.isWriterBusy && !this.#isClosed ? 0 : nowMs - sinceMs;
      sinceMs = nowMs;
    }
    return undefined;
  }

  #findReply(id: number, replies: readonly WriterReply[]): WriterReply | undefined {
    for (const [repliedId, error, value] of replies) {
      if (this.#abandonedBeginIds.delete(repliedId) && error === null) {
        const [transaction] = value as BeginReplyValue;
        this.#rollBackWithoutAnswer(transaction);
      }
    }
    return replies.find(([repliedId]) => repliedId === id);
  }
}

function closedError(): QuorateError {
  return new QuorateError('DATABASE_LOCKED', 'database is locked: it was closed or replaced', {
    hint: 'Nothing was written. Try again, or else close all connections to it and open it again.',
    details: { sqliteErrorNumber: 5 },
  });
}

function lockedError(timeoutMs: number): QuorateError {
  return new QuorateError('DATABASE_LOCKED', `database is locked: its writer was not free within ${timeoutMs} ms`, {
    hint: 'Another client has an open transaction, or replicas are missing. Retry, or raise the option timeout.',
    details: { sqliteErrorNumber: 5, timeoutMs },
  });
}

function rolledBackError(timeoutMs: number): QuorateError {
  const message = `database is locked: its writer has not answered within ${timeoutMs} ms, so the transaction is rolled back`;
  return new QuorateError('DATABASE_LOCKED', message, {
    hint: 'Run the transaction again. If one of its statements takes this long on the primary, raise the option timeout.',
    details: { sqliteErrorNumber: 5, timeoutMs },
  });
}

function inDoubtError(timeoutMs: number): QuorateError {
  const message = `the writer has not answered within ${timeoutMs} ms; the write may still be committed`;
  return new QuorateError('COMMIT_IN_DOUBT', message, { hint: 'Check the data before you repeat the write.' });
}

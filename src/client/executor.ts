import {
  type BatchResult,
  type BatchStatement,
  type Consistency,
  checkOptions,
  type ReadOptions,
  type Row,
  type RunResult,
  requireNotStopped,
  type Transaction,
  unknownOutcome,
  type WriteResult,
} from '../api/interface.ts';
import { isQuorateError, QuorateError, withCaller } from '../errors/interface.ts';
import { decodePosition, encodePosition, type Position } from '../position/interface.ts';
import { newOrderedId, type Runtime } from '../runtime/interface.ts';
import type { LinkedStream, NodeLink, WriteWait } from './node-link.ts';
import { RemoteTransaction } from './remote-transaction.ts';
import { type Receipt, sendBatch, sendRead, sendScript, sendWrite, type WriteRequest } from './requests.ts';
import { isUnclear, type Operations, requireSameDatabase } from './retries.ts';
import type { SessionPosition } from './session-position.ts';
import type { ClientLimits, ReadPreference, TimeLimit, TransactionOptions, WriteOptions } from './types.ts';
import { decodeResult, type WireResult } from './values.ts';
import { reasonOf } from './wire-error.ts';

export interface ExecutorOptions {
  readonly operations: Operations;
  readonly limits: ClientLimits;
  readonly runtime: Runtime;
  readonly readPreference: ReadPreference;
  readonly consistency: Consistency;
  readonly idempotent: boolean;
  /** Whether the program has left the time limits of the client at their defaults. Writes then wait for long transactions. */
  readonly hasDefaultTimeouts: boolean;
}

/** Runs the reads, writes and transactions of all sessions of a client. */
export class Executor {
  readonly #options: ExecutorOptions;

  constructor(options: ExecutorOptions) {
    this.#options = options;
  }

  /** @param session what it has seen; it is updated, as in all operations */
  async query<R extends object = Row>(
    { sql, args }: BatchStatement,
    options: ReadOptions = {},
    session: SessionPosition,
  ): Promise<R[]> {
    const rowOptions = checkOptions(options);
    const { consistency = this.#options.consistency, timeoutMs } = rowOptions;
    const { operations, limits, readPreference } = this.#options;
    const attempt = (link: NodeLink, limitMs: number) =>
      onStream(link, limitMs, async (stream) => {
        const { databaseId } = link;
        const after = positionFor(consistency, session.in(databaseId));
        try {
          const request = { sql, args, consistency, after, waitMs: limits.sessionWaitMs };
          const { rows, position } = await sendRead(stream, request, limitMs);
          checkTerm(position, after, link);
          session.saw(position, databaseId);
          return rows;
        } catch (error) {
          if (isQuorateError(error) && error.code === 'DIVERGED') {
            session.forget(after);
          }
          throw error;
        }
      });
    const decode =
      consistency === 'linearizable'
        ? await withCaller(operations.onPrimary({ attempt, idempotency: 'no-effect', timeoutMs }))
        : await withCaller(operations.onAny(attempt, readPreference, timeoutMs));
    return decode<R>(rowOptions);
  }

  async run<R extends object = Row>(
    statement: BatchStatement,
    options: WriteOptions = {},
    session: SessionPosition,
  ): Promise<RunResult<R>> {
    const { results, ...written } = await this.#write<R>(options, session, async (stream, request, limitMs) => {
      const { result, receipt } = await sendWrite(stream, statement, request, limitMs);
      return { results: [result], receipt };
    });
    return { ...(results[0] ?? unknownOutcome), ...written };
  }

  async batch(
    statements: readonly BatchStatement[],
    options: WriteOptions = {},
    session: SessionPosition,
  ): Promise<BatchResult> {
    if (statements.length === 0) {
      return { ...(await this.exec('', options, session)), results: [] };
    }
    return await this.#write(options, session, (stream, request, limitMs) =>
      sendBatch(stream, statements, request, limitMs),
    );
  }

  async exec(script: string, options: WriteOptions = {}, session: SessionPosition): Promise<WriteResult> {
    const { position, acks, repeated } = await this.#write(options, session, (stream, request, limitMs) =>
      sendScript(stream, script, request, limitMs),
    );
    return { position, acks, repeated };
  }

  async #write<R extends object>(
    given: WriteOptions,
    session: SessionPosition,
    send: (stream: LinkedStream, request: WriteRequest, limitMs: number) => Promise<Written>,
  ) {
    const options = checkOptions(given);
    const { key = this.#newKey(), acks, timeoutMs, signal } = options;
    requireNotStopped(signal);
    const outlastsLongWork = this.#options.hasDefaultTimeouts && timeoutMs === undefined;
    const written = this.#options.operations.onPrimary<Written>({
      timeoutMs,
      outlastsLongWork,
      idempotency: key === undefined ? 'none' : options.key === undefined ? 'own-key' : 'caller-key',
      attempt: (link, limitMs) => {
        requireNotStopped(signal);
        const write = (stream: LinkedStream) => send(stream, { key, acks }, limitMs);
        return noting(session, link, () => onStream(link, limitMs, write, { outlastsLongWork, signal }));
      },
      claimKey:
        key === undefined ? undefined : (link, limitMs) => noting(session, link, () => claim(key, link, limitMs)),
    });
    const { results, receipt } = await withCaller(written);
    return { results: results.map((result) => decodeResult<R>(result, options)), ...committed(receipt) };
  }

  #newKey(): string | undefined {
    const { idempotent, runtime } = this.#options;
    return idempotent ? newOrderedId(runtime) : undefined;
  }

  async transaction<T>(
    action: (tx: Transaction) => Promise<T>,
    options: TransactionOptions & TimeLimit = {},
    session: SessionPosition,
  ): Promise<T> {
    checkOptions(options);
    const { deferred = false, key = this.#newKey(), timeoutMs, bigint: readBigInts } = options;
    const { operations, limits, hasDefaultTimeouts } = this.#options;
    const outlastsLongWork = hasDefaultTimeouts && timeoutMs === undefined;
    const tx = await operations.onPrimary({
      timeoutMs,
      outlastsLongWork,
      idempotency: 'no-effect',
      attempt: (link, limitMs) =>
        RemoteTransaction.begin(link, { deferred, limitMs, limits, readBigInts, outlastsLongWork }),
    });
    let value: T;
    try {
      value = await action(tx);
    } catch (error) {
      await tx.rollback();
      throw error;
    }
    session.saw(await this.#commit(tx, key, timeoutMs), tx.databaseId);
    return value;
  }

  async #commit(
    tx: RemoteTransaction,
    key: string | undefined,
    timeoutMs: number | undefined,
  ): Promise<Position | undefined> {
    try {
      return await tx.commit(key);
    } catch (thrown) {
      if (!isUnclear(thrown)) {
        throw thrown;
      }
      return await this.#settle(reasonOf(thrown), tx, key, timeoutMs);
    }
  }

  /** Finds out whether a transaction committed whose COMMIT got no answer. @throws UNAVAILABLE if it did not; COMMIT_IN_DOUBT */
  async #settle(
    doubt: QuorateError,
    { databaseId }: RemoteTransaction,
    key: string | undefined,
    timeoutMs: number | undefined,
  ): Promise<Position | undefined> {
    if (key === undefined) {
      throw new QuorateError('COMMIT_IN_DOUBT', `the commit got no answer: ${doubt.message}`, { cause: doubt });
    }
    const { taken } = await this.#options.operations
      .onPrimary({
        timeoutMs,
        idempotency: 'none',
        attempt: async (link, limitMs) => {
          requireSameDatabase(link, databaseId);
          return { taken: await lookUp(key, link, limitMs) };
        },
      })
      .catch((cause: unknown) => {
        const message = `no node could confirm whether the transaction was committed: ${doubt.message}`;
        throw new QuorateError('COMMIT_IN_DOUBT', message, {
          cause,
          hint: 'It may have been committed. Check before you retry.',
        });
      });
    if (taken === undefined) {
      throw new QuorateError('UNAVAILABLE', `the transaction was rolled back: ${doubt.message}`, {
        cause: doubt,
        hint: 'Retry the transaction.',
      });
    }
    return taken.receipt.position;
  }
}

interface Written {
  readonly results: readonly WireResult[];
  readonly receipt: Receipt;
}

/** Fails when it runs, not when it is prepared. */
const failing = 'SELECT abs(-9223372036854775808)';

/**
 * Looks for a transaction whose COMMIT got no answer, without using up its key: a primary looks for the key before it runs a
 * statement, and this one always fails. Writes wait for open transactions, so if the key is not found, it was rolled back.
 */
async function lookUp(key: string, link: NodeLink, limitMs: number): Promise<Written | undefined> {
  try {
    const request = { key, acks: undefined };
    return await onStream(link, limitMs, (stream) => sendBatch(stream, [{ sql: failing }], request, limitMs));
  } catch (error) {
    if (isQuorateError(error) && error.code === 'SQL_ERROR' && error.details?.['statement'] === 0) {
      return undefined;
    }
    throw error;
  }
}

/**
 * Claims the idempotency key of a write with an empty transaction. If the key was already used, the write is committed;
 * otherwise it can no longer be committed.
 */
async function claim(key: string, link: NodeLink, limitMs: number): Promise<Written | undefined> {
  const request = { key, acks: undefined };
  const { receipt } = await onStream(link, limitMs, (stream) =>
    sendBatch(stream, [{ sql: 'SELECT 1' }], request, limitMs),
  );
  return receipt.repeated ? { results: [], receipt } : undefined;
}

/** Runs a write, and adds its position to those that the session has seen. */
async function noting<Result extends Written | undefined>(
  session: SessionPosition,
  { databaseId }: NodeLink,
  write: () => Promise<Result>,
): Promise<Result> {
  const written = await write();
  session.saw(written?.receipt.position, databaseId);
  return written;
}

async function onStream<T>(
  link: NodeLink,
  limitMs: number,
  action: (stream: LinkedStream) => Promise<T>,
  wait?: WriteWait,
): Promise<T> {
  const stream = await link.stream(limitMs, wait);
  try {
    const result = await action(stream);
    stream.end(true);
    return result;
  } finally {
    // A broken stream would fail all later operations.
    stream.end(false);
  }
}

/** The position that a node must have reached before it answers. */
function positionFor(consistency: Consistency, session: Position | undefined): Position | undefined {
  if (typeof consistency === 'object' && 'position' in consistency) {
    return decodePosition(consistency.position);
  }
  return consistency === 'session' ? session : undefined;
}

/** A node that does not know the term of the session may hold a different transaction under the same number. */
function checkTerm(position: Position | undefined, after: Position | undefined, { url }: NodeLink): void {
  if (after !== undefined && position !== undefined && position.term < after.term) {
    throw new QuorateError('TOO_STALE', `${url} does not know term ${after.term} yet`);
  }
}

function committed({ position, acks, repeated }: Receipt): WriteResult {
  return { position: position === undefined ? '' : encodePosition(position), acks, repeated };
}

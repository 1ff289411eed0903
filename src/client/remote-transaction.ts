import {
  checkOptions,
  OpenTransaction,
  type Row,
  type RowOptions,
  type SqlParameters,
  type StatementOutcome,
} from '../api/interface.ts';
import { isQuorateError, QuorateError, withCaller } from '../errors/interface.ts';
import type { Position } from '../position/interface.ts';
import { BoundedQueue } from '../runtime/interface.ts';
import type { LinkedStream, NodeLink, WriteWait } from './node-link.ts';
import { sendInside } from './requests.ts';
import type { ClientLimits } from './types.ts';
import { decodeResult } from './values.ts';
import { AnswerLost } from './wire-error.ts';

interface BeginOptions extends Pick<WriteWait, 'outlastsLongWork'> {
  readonly deferred: boolean;
  readonly limitMs: number;
  readonly limits: ClientLimits;
  /** Default of its calls. */
  readonly readBigInts: boolean | undefined;
}

/** Maximum number of unanswered statements of a transaction. By default, a node stops reading a connection at 1,024, for all its clients. */
const maxSentStatements = 128;

/** Maximum number of further statements that wait in the client. */
const maxWaitingStatements = 1_000_000;

/**
 * Returns a stream that holds requests back, in their order, while `maxSentStatements` are unanswered. On a crowded connection it sends one at
 * a time: otherwise the statements of a few transactions that wait for a lock would keep the node from reading the commit that frees it.
 */
function withBackpressure(stream: LinkedStream): LinkedStream {
  const waiting = new BoundedQueue<() => void>("the transaction's queue of statements", maxWaitingStatements);
  let sentCount = 0;
  const maySend = () => sentCount === 0 || (sentCount < maxSentStatements && !stream.isCrowded());
  const onAnswer = () => {
    sentCount -= 1;
    while (waiting.size > 0 && maySend()) {
      waiting.shift()?.();
    }
  };
  const send = <Response>(request: object, timeoutMs: number) => {
    sentCount += 1;
    const answer = stream.request<Response>(request, timeoutMs);
    answer.then(onAnswer, onAnswer);
    return answer;
  };
  return {
    ...stream,
    request: <Response>(request: object, timeoutMs: number) =>
      waiting.size === 0 && maySend()
        ? send<Response>(request, timeoutMs)
        : new Promise<Response>((resolve) => waiting.push(() => resolve(send<Response>(request, timeoutMs)))),
  };
}

/** An interactive transaction on its own stream. */
export class RemoteTransaction extends OpenTransaction {
  readonly #stream: LinkedStream;
  readonly #options: BeginOptions;
  /** Id of its database, if known. */
  readonly databaseId: string | undefined;
  #hasEnded = false;
  #hasOutputGate = false;
  /** Why it has ended, unless the program has ended it. */
  #loss: QuorateError | undefined;

  private constructor(stream: LinkedStream, options: BeginOptions, databaseId: string | undefined) {
    super(undefined);
    this.#stream = withBackpressure(stream);
    this.#options = options;
    this.databaseId = databaseId;
  }

  /** @throws AnswerLost; QuorateError READ_ONLY_REPLICA, DATABASE_LOCKED … No transaction is left open then. */
  static async begin(link: NodeLink, options: BeginOptions): Promise<RemoteTransaction> {
    const { deferred, limitMs, outlastsLongWork } = options;
    const stream = await link.stream(limitMs, { outlastsLongWork });
    try {
      const { result } = await sendInside(stream, { sql: deferred ? 'BEGIN' : 'BEGIN IMMEDIATE' }, limitMs);
      const transaction = new RemoteTransaction(stream, options, link.databaseId);
      transaction.#hasOutputGate = result.quorate?.output_gate === true;
      return transaction;
    } catch (error) {
      stream.end(false);
      throw error;
    }
  }

  async run<R extends object = Row>(
    sql: string,
    args?: SqlParameters,
    given?: RowOptions,
  ): Promise<StatementOutcome<R>> {
    this.#requireOpen();
    const { limits, readBigInts } = this.#options;
    const options = { readBigInts, ...checkOptions(given) };
    try {
      const { result } = await withCaller(sendInside(this.#stream, { sql, args }, limits.attemptTimeoutMs, {}));
      return decodeResult<R>(result, options);
    } catch (error) {
      // The transaction can end while a statement is held back.
      if (isQuorateError(error) && error.code === 'STREAM_NOT_OPEN') {
        this.#requireOpen();
      }
      throw error instanceof AnswerLost ? this.#lose(error) : error;
    }
  }

  /** @throws AnswerLost if it may or may not have committed; otherwise QuorateError */
  async commit(key: string | undefined): Promise<Position | undefined> {
    this.#requireOpen();
    this.#hasEnded = true;
    let isClean = false;
    try {
      const { attemptTimeoutMs } = this.#options.limits;
      const quorate = key === undefined ? undefined : { key };
      const answer = await sendInside(this.#stream, { sql: 'COMMIT' }, attemptTimeoutMs, quorate);
      isClean = true;
      return answer.receipt.position;
    } finally {
      this.#stream.end(isClean);
    }
  }

  /**
   * Closes the stream, which rolls back. If the server had done that by itself before, it would refuse all later requests on it.
   * @throws QuorateError UNAVAILABLE with the output gate, unless the server confirms what the transaction has read
   */
  async rollback(): Promise<void> {
    if (this.#hasEnded) {
      return;
    }
    this.#hasEnded = true;
    try {
      if (this.#hasOutputGate) {
        await sendInside(this.#stream, { sql: 'ROLLBACK' }, this.#options.limits.attemptTimeoutMs);
      }
    } catch (cause) {
      if (!isQuorateError(cause) || cause.code === 'UNAVAILABLE') {
        const message = 'the transaction was rolled back, and has read writes that may not be acknowledged';
        throw new QuorateError('UNAVAILABLE', message, { cause, hint: 'Retry the transaction.' });
      }
    } finally {
      this.#stream.end(false);
    }
  }

  #lose({ reason }: AnswerLost): QuorateError {
    if (!this.#hasEnded) {
      this.#hasEnded = true;
      this.#loss = new QuorateError('UNAVAILABLE', `the transaction was rolled back: ${reason.message}`, {
        cause: reason,
        hint: 'Retry the transaction.',
      });
    }
    this.#stream.end(false);
    return this.#endError();
  }

  #requireOpen(): void {
    if (this.#hasEnded) {
      throw this.#endError();
    }
  }

  /** Creates the error only when it is needed, because its stack trace takes as long as half a request. */
  #endError(): QuorateError {
    return this.#loss ?? new QuorateError('TRANSACTION_CLOSED', 'the transaction has ended');
  }
}

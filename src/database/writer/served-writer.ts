import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { leavesTransactionOpen } from '../../sqlite/interface.ts';
import type { InteractiveTransaction, Position, Writer } from '../types.ts';
import {
  type BeginReplyValue,
  type ClientRequest,
  compactResult,
  type TransactReplyValue,
  type WriterPort,
  type WriterReply,
  type WriterRequest,
} from './writer-messages.ts';

interface RunningRequest {
  stop?: () => void;
  isWithdrawn?: boolean;
}

/**
 * A proxy that speaks the message protocol of a database's writer to clients on other threads. It passes their requests to a `Writer` of
 * this thread, which may forward them to another node. SQL functions that the clients have defined are not available there.
 */
export class ServedWriter {
  readonly #getWriter: () => Writer;
  readonly #port: WriterPort;
  readonly #transactions = new Map<number, InteractiveTransaction>();
  /** The unanswered requests, by id. A request can be stopped only once it has reached a writer. */
  readonly #running = new Map<number, RunningRequest>();
  #lastTransactionId = 0;
  #isClosed = false;

  private constructor(port: WriterPort, writer: () => Writer) {
    this.#port = port;
    this.#getWriter = writer;
    port.onMessage((message) => {
      for (const request of message as readonly WriterRequest[]) {
        void this.#answer(request);
      }
    });
    port.onClose(() => this.#rollBackAll());
  }

  /** @param writer finds the writer for each request */
  static serve(port: WriterPort, writer: () => Writer): void {
    new ServedWriter(port, writer);
  }

  async #answer(request: WriterRequest): Promise<void> {
    this.#running.set(request[1], {});
    const reply = await this.#run(request).then(
      (value): WriterReply => [request[1], null, value],
      (error: unknown): WriterReply => [request[1], asQuorateError(error).serialize()],
    );
    this.#running.delete(request[1]);
    this.#port.post([reply]);
  }

  async #run(request: WriterRequest): Promise<unknown> {
    const onQueued = (stop: () => void) => this.#update(request[1], { stop });
    switch (request[0]) {
      case 'transact': {
        // `extras` has the options that only some transactions use; the trace context is left out.
        const [, , statements, bigint, { trace: _, ...extras } = {}, user] = request;
        const { results, position, acks } = await this.#getWriter().transact(statements, {
          ...extras,
          bigint,
          user,
          onQueued,
        });
        return [position.term, position.txId, results.map(compactResult), acks] satisfies TransactReplyValue;
      }
      case 'begin':
        return await this.#begin(request);
      case 'run': {
        const [, , transaction, statement, bigint] = request;
        return compactResult(await this.#requireTransaction(transaction).run(statement, { bigint, onQueued }));
      }
      case 'describe': {
        const [, , transaction, sql] = request;
        return await this.#requireTransaction(transaction).describe(sql);
      }
      case 'commit': {
        const [, , transaction, extras] = request;
        const { term, txId } = await this.#commit(transaction, extras?.key);
        const acks = 0;
        return [term, txId, [], acks] satisfies TransactReplyValue;
      }
      case 'rollback':
        return await this.#removeTransaction(request[2]).rollback();
      case 'call':
        return request[2] === 'withdraw' ? this.#update(request[3] as number, { isWithdrawn: true }) : undefined;
      default:
        return undefined;
    }
  }

  #update(id: number, change: RunningRequest): void {
    const running = this.#running.get(id);
    if (running !== undefined && Object.assign(running, change).isWithdrawn === true) {
      // The request may still be on its way into the queue of the writer.
      queueMicrotask(() => running.stop?.());
    }
  }

  async #begin([, , options, user]: Extract<
    ClientRequest,
    readonly ['begin', ...unknown[]]
  >): Promise<BeginReplyValue> {
    const transaction = await this.#getWriter().begin({ ...options, user });
    if (this.#isClosed) {
      await transaction.rollback();
    }
    this.#lastTransactionId += 1;
    this.#transactions.set(this.#lastTransactionId, transaction);
    return [this.#lastTransactionId, transaction.position];
  }

  /** A commit that fails on a deferred foreign key can leave the transaction open. It is then kept, unless its client has disconnected. */
  async #commit(id: number, key: string | undefined): Promise<Position> {
    const transaction = this.#removeTransaction(id);
    try {
      return await transaction.commit(key);
    } catch (error) {
      if (leavesTransactionOpen(error)) {
        this.#transactions.set(id, transaction);
      }
      if (this.#isClosed) {
        this.#rollBackAll();
      }
      throw error;
    }
  }

  #requireTransaction(id: number): InteractiveTransaction {
    const transaction = this.#transactions.get(id);
    if (transaction === undefined) {
      throw new QuorateError('TRANSACTION_CLOSED', 'the transaction has already ended', { hint: 'Start a new one.' });
    }
    return transaction;
  }

  #removeTransaction(id: number): InteractiveTransaction {
    const transaction = this.#requireTransaction(id);
    this.#transactions.delete(id);
    return transaction;
  }

  #rollBackAll(): void {
    this.#isClosed = true;
    for (const transaction of this.#transactions.values()) {
      transaction.rollback().catch(() => {});
    }
    this.#transactions.clear();
  }
}

import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { leavesTransactionOpen } from '../../sqlite/interface.ts';
import type { InteractiveTransaction, Position, Writer } from '../types.ts';
import {
  type BegunValue,
  type ClientRequest,
  compactResult,
  type TransactValue,
  type WriterPort,
  type WriterReply,
  type WriterRequest,
} from './writer-messages.ts';

/**
 * Answers clients on other threads like the writer of a database, but writes with a `Writer` of this thread, which may send the writes to
 * another node. Functions of the clients are not known there.
 */
export class ServedWriter {
  readonly #writer: () => Writer;
  readonly #port: WriterPort;
  readonly #transactions = new Map<number, InteractiveTransaction>();
  #lastTransaction = 0;
  #isClosed = false;

  private constructor(port: WriterPort, writer: () => Writer) {
    this.#port = port;
    this.#writer = writer;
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
    const reply = await this.#run(request).then(
      (value): WriterReply => [request[1], null, value],
      (error: unknown): WriterReply => [request[1], asQuorateError(error).serialize()],
    );
    this.#port.post([reply]);
  }

  async #run(request: WriterRequest): Promise<unknown> {
    switch (request[0]) {
      case 'transact': {
        const [, , statements, bigint, { trace: _, ...extras } = {}, user] = request;
        const { results, position, acks } = await this.#writer().transact(statements, { ...extras, bigint, user });
        return [position.term, position.txId, results.map(compactResult), acks] satisfies TransactValue;
      }
      case 'begin':
        return await this.#begin(request);
      case 'run': {
        const [, , transaction, statement, bigint] = request;
        return compactResult(await this.#find(transaction).run(statement, { bigint }));
      }
      case 'describe': {
        const [, , transaction, sql] = request;
        return await this.#find(transaction).describe(sql);
      }
      case 'commit': {
        const [, , transaction, extras] = request;
        const { term, txId } = await this.#commit(transaction, extras?.key);
        return [term, txId, [], 0] satisfies TransactValue;
      }
      case 'rollback':
        return await this.#remove(request[2]).rollback();
      default:
        return undefined;
    }
  }

  async #begin([, , options, user]: Extract<ClientRequest, readonly ['begin', ...unknown[]]>): Promise<BegunValue> {
    const transaction = await this.#writer().begin({ ...options, user });
    if (this.#isClosed) {
      await transaction.rollback();
    }
    this.#lastTransaction += 1;
    this.#transactions.set(this.#lastTransaction, transaction);
    return [this.#lastTransaction, transaction.position];
  }

  /** A transaction that stays open is rolled back if its client has left meanwhile. */
  async #commit(number: number, key: string | undefined): Promise<Position> {
    const transaction = this.#remove(number);
    try {
      return await transaction.commit(key);
    } catch (error) {
      if (leavesTransactionOpen(error)) {
        this.#transactions.set(number, transaction);
      }
      if (this.#isClosed) {
        this.#rollBackAll();
      }
      throw error;
    }
  }

  #find(number: number): InteractiveTransaction {
    const transaction = this.#transactions.get(number);
    if (transaction === undefined) {
      throw new QuorateError('TRANSACTION_CLOSED', 'the transaction has already ended', { hint: 'Start a new one.' });
    }
    return transaction;
  }

  #remove(number: number): InteractiveTransaction {
    const transaction = this.#find(number);
    this.#transactions.delete(number);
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

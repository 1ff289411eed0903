import { addAbortListener } from 'node:events';
import type { ClientDuplexStream, ServiceError } from '@grpc/grpc-js';
import {
  type BeginOptions,
  type InteractiveTransaction,
  type Position,
  type TransactOptions,
  writeAbandonedError,
} from '../database/interface.ts';
import { QuorateError, type SerializedError } from '../errors/interface.ts';
import type { ProxiedRead, TransactionRequest, TransactionResponse } from '../proto/interface.ts';
import { errorFromGrpc } from '../replication/interface.ts';
import {
  leavesTransactionOpen,
  type Statement,
  type StatementDescription,
  type StatementResult,
  splitKeyAndOwner,
} from '../sqlite/interface.ts';
import type { NodeClient } from './node-client.ts';
import { fromWireStatementResult, toWirePragmas, toWireStatement } from './value-codec.ts';
import { commitInDoubt } from './write-errors.ts';

type Answer = NonNullable<TransactionResponse['response']>;

type ToLost = (error: QuorateError) => QuorateError;

interface Waiting {
  readonly resolve: (answer: Answer) => void;
  readonly reject: (error: QuorateError) => void;
}

export interface TransactionConnection {
  readonly client: NodeClient;
  /** Aborted when the primary can no longer answer. */
  readonly gone?: AbortSignal | undefined;
  /** Called once, when the transaction no longer needs the client. */
  readonly onEnd?: () => void;
}

export interface RemoteBeginOptions extends BeginOptions {
  /** Take the write lock only at the first write. Default false. */
  readonly deferred?: boolean | undefined;
  /** Pin a snapshot, and never write. Only for nodes of the same cluster. */
  readonly snapshot?: ProxiedRead | undefined;
  /** For `RemoteActivity.stop`. */
  readonly stopToken?: string | undefined;
}

/** An interactive transaction on another node. Answers arrive in the order of the requests. */
export class RemoteTransaction implements InteractiveTransaction, Disposable {
  readonly #call: ClientDuplexStream<TransactionRequest, TransactionResponse>;
  readonly #waiting: Waiting[] = [];
  #failure: QuorateError | undefined;
  /** 0 for a deferred transaction. */
  position: Position = { txId: 0, term: 0 };

  private constructor({ client, gone, onEnd }: TransactionConnection, user: string | undefined) {
    this.#call = client.openTransaction(user);
    const cancel = () => this.#call.cancel();
    gone?.addEventListener('abort', cancel, { once: true });
    this.#call.on('data', (response: TransactionResponse) => this.#receive(response));
    this.#call.on('error', (error) => this.#fail(errorFromGrpc(error as ServiceError)));
    this.#call.on('end', () => this.#fail(new QuorateError('TRANSACTION_CLOSED', 'the transaction has ended')));
    this.#call.once('close', () => {
      gone?.removeEventListener('abort', cancel);
      onEnd?.();
    });
  }

  static async begin(
    connection: TransactionConnection,
    database: string,
    {
      deferred = false,
      user,
      lockTimeoutMs,
      staysOpen,
      snapshot,
      stopToken,
      signal,
      ...pragmas
    }: RemoteBeginOptions = {},
  ): Promise<RemoteTransaction> {
    const transaction = new RemoteTransaction(connection, user);
    const begin = { database, deferred, lockTimeoutMs, staysOpen, snapshot, stopToken, ...toWirePragmas(pragmas) };
    const cancel = () => transaction.#call.cancel();
    signal?.addEventListener('abort', cancel);
    try {
      signal?.throwIfAborted();
      transaction.position = positionOf(await transaction.#ask({ request: { $case: 'begin', value: begin } }));
      if (begin.legacyAlterTable) {
        await transaction.#requireLegacyAlterTable();
      }
      return transaction;
    } catch (error) {
      cancel();
      // A transaction that has not begun is never in doubt.
      throw signal?.aborted ? writeAbandonedError() : error;
    } finally {
      signal?.removeEventListener('abort', cancel);
    }
  }

  /** @throws QuorateError NOT_IMPLEMENTED from a server of the first version, which ignores the pragma */
  async #requireLegacyAlterTable(): Promise<void> {
    const { rows } = await this.run({ sql: 'PRAGMA legacy_alter_table' });
    if (Number(rows[0]?.[0]) !== 1) {
      throw new QuorateError('NOT_IMPLEMENTED', 'the server has an earlier version that ignores pragmas of clients', {
        hint: 'Upgrade it, then try again.',
      });
    }
  }

  /** Integers of the result are bigint, unless the option `bigint` is false. The signal cancels the whole transaction. */
  async run(statement: Statement, { bigint = true, signal }: TransactOptions = {}): Promise<StatementResult> {
    const request = { $case: 'run', value: toWireStatement(statement) } as const;
    const result = this.#result({ request, integersAsReals: !bigint });
    using _listener = signal && addAbortListener(signal, () => this.#call.cancel());
    return await result;
  }

  async describe(sql: string): Promise<StatementDescription> {
    return await this.#result({ request: { $case: 'describe', value: sql } });
  }

  async commit(key?: string): Promise<Position> {
    const request = key === undefined ? ({ $case: 'commit', value: true } as const) : keyedCommit(key);
    return positionOf(await this.#askLast(request, (error) => commitInDoubt(error, key)));
  }

  async rollback(): Promise<void> {
    await this.#askLast({ $case: 'rollback', value: true });
  }

  /** Cancels without waiting; the server interrupts the running statement and rolls back. */
  [Symbol.dispose](): void {
    this.#call.cancel();
  }

  async #result(request: TransactionRequest): Promise<StatementResult> {
    const answer = await this.#ask(request);
    return answer.$case === 'result' ? fromWireStatementResult(answer.value) : unexpected(answer);
  }

  /** Sends a request that ends the transaction, unless its error says otherwise. */
  async #askLast(request: NonNullable<TransactionRequest['request']>, toLost?: ToLost): Promise<Answer> {
    let isOpen = false;
    try {
      return await this.#ask({ request }, toLost);
    } catch (error) {
      isOpen = leavesTransactionOpen(error);
      throw error;
    } finally {
      if (!isOpen) {
        this.#call.end();
      }
    }
  }

  /** @param toLost converts the connection's error if the answer is lost, where it would say too little */
  #ask(request: TransactionRequest, toLost: ToLost = (error) => error): Promise<Answer> {
    if (this.#failure !== undefined) {
      return Promise.reject(this.#failure);
    }
    return new Promise((resolve, reject) => {
      this.#waiting.push({
        resolve: (answer) => (answer.$case === 'errorJson' ? reject(sentError(answer.value)) : resolve(answer)),
        reject: (error) => reject(toLost(error)),
      });
      this.#call.write(request);
    });
  }

  #receive({ response }: TransactionResponse): void {
    if (response !== undefined) {
      this.#waiting.shift()?.resolve(response);
    }
  }

  #fail(error: QuorateError): void {
    this.#failure ??= error;
    for (const { reject } of this.#waiting.splice(0)) {
      reject(error);
    }
  }
}

function positionOf(answer: Answer): Position {
  return answer.$case === 'done'
    ? { txId: Number(answer.value.txId), term: Number(answer.value.term) }
    : unexpected(answer);
}

function keyedCommit(key: string) {
  return { $case: 'keyedCommit', value: splitKeyAndOwner(key)[0] } as const;
}

function sentError(json: string): QuorateError {
  return QuorateError.deserialize(JSON.parse(json) as SerializedError);
}

function unexpected({ $case }: Answer): never {
  throw new QuorateError('PROTOCOL_ERROR', `unexpected answer from the primary: ${$case}`);
}

import type { ServerDuplexStream } from '@grpc/grpc-js';
import type { ClientTransaction, Position, TransactOptions } from '../../database/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { fromWirePragmas, fromWireStatement, toWireResult } from '../../grpc-client/interface.ts';
import { DatabaseAccess, decodeAckLevel, executeSql } from '../../node/interface.ts';
import type { QueryServer, TransactionBegin, TransactionRequest, TransactionResponse } from '../../proto/interface.ts';
import { type Span, tracing } from '../../tracing/interface.ts';
import { forwardRpc } from './forwarded-requests.ts';
import { answerProxiedRead, proxiedAccess } from './proxied-reads.ts';
import { type Methods, noteFailure, onDatabase, type RpcContext, rpcSpan } from './rpc.ts';
import { memoryOf, type ReceivedMessage } from './served-calls.ts';
import { ServerChannel, serveStream } from './server-channel.ts';

/** The Query service: SQL over gRPC. */
export function queryService(context: RpcContext): Methods<QueryServer> {
  const execute = executeOperation(context);
  return { transaction: transactionRpc(context), execute, forward: forwardRpc(context, execute) };
}

function executeOperation(context: RpcContext): Methods<QueryServer>['execute'] {
  return {
    may: onDatabase('read'),
    tracedDatabase: ({ database }) => database,
    async run(request, { signal, identity, address: remoteAddress, port: remotePort }) {
      const client = { remoteAddress, remotePort };
      if (request.read !== undefined) {
        const access = proxiedAccess(context, request.database, { identity, client }, request.read);
        return await answerProxiedRead(access, request, signal);
      }
      const access = new DatabaseAccess(context.sql, request.database, identity, client);
      access.stopToken = request.stopToken;
      const answer = await executeSql(access, {
        statements: request.statements.map(fromWireStatement),
        waitFor: { txId: Number(request.waitForTxId), term: Number(request.waitForTerm ?? 0) },
        timeoutMs: request.timeoutMs,
        signal,
        scheduler: context.longWork,
        acks: decodeAckLevel(request.acks),
        key: request.idempotencyKey || undefined,
        keepsResults: request.keepResults,
        pragmas: fromWirePragmas(request),
        lockTimeoutMs: request.lockTimeoutMs,
        bigint: request.integersAsReals !== true,
      });
      return {
        results: answer.results.map(toWireResult),
        txId: BigInt(answer.position.txId),
        term: BigInt(answer.position.term),
        acks: answer.acks,
      };
    },
  };
}

type Request = NonNullable<TransactionRequest['request']>;
type Response = NonNullable<TransactionResponse['response']>;

type Channel = ServerChannel<Response, TransactionResponse>;

/** Maximum number of queued requests of a transaction; a client that sends more does not wait for responses. */
const maxWaiting = 100;

/** One interactive transaction over gRPC. */
class TransactionStream {
  readonly #context: RpcContext;
  readonly #channel: Channel;
  readonly #span: Span | undefined;
  #transaction: ClientTransaction | undefined;
  #tail: Promise<void> = Promise.resolve();
  #waiting = 0;
  /** Whether a commit has arrived. */
  #hasCommit = false;
  /** Ends the wait for the write lock, and a running write. */
  readonly #abandoned = new AbortController();

  /** @param span of the whole transaction */
  constructor(context: RpcContext, channel: Channel, span: Span | undefined) {
    this.#context = context;
    this.#channel = channel;
    this.#span = span;
  }

  /** @throws QuorateError OVERLOADED, PERMISSION_DENIED */
  accept({ request, integersAsReals = false }: TransactionRequest, { sizeBytes, hold }: ReceivedMessage): void {
    if (request === undefined) {
      return;
    }
    if (this.#waiting >= maxWaiting) {
      throw new QuorateError('OVERLOADED', `this transaction already has ${maxWaiting} queued requests`);
    }
    if (request.$case === 'begin') {
      const { database, deferred } = request.value;
      this.#channel.require(database, deferred ? 'read' : 'write');
      this.#span?.set({ 'db.namespace': database });
    }
    const endReceived = this.#context.received.reserve(this.#channel.identity.user, sizeBytes);
    const release = hold.extend();
    this.#waiting += 1;
    this.#hasCommit ||= request.$case === 'commit' || request.$case === 'keyedCommit';
    const answer = () => this.#answer(request, { bigint: !integersAsReals }).finally(endReceived).finally(release);
    this.#tail = this.#tail.then(() => this.#span?.run(answer) ?? answer());
  }

  /** The next request runs only after the response is sent; otherwise, results for a slow caller would pile up in memory. */
  async #answer(request: Request, options: TransactOptions): Promise<void> {
    try {
      await this.#channel.deliver(await this.#run(request, options));
    } catch (error) {
      await this.#channel.deliver({
        $case: 'errorJson',
        value: JSON.stringify(noteFailure(this.#context, error).serialize()),
      });
    } finally {
      this.#waiting -= 1;
    }
  }

  async #run(request: Request, options: TransactOptions): Promise<Response> {
    if (request.$case === 'begin') {
      return done(await this.#begin(request.value));
    }
    const transaction = this.#transaction;
    if (transaction === undefined) {
      throw new QuorateError('PROTOCOL_ERROR', 'the first request of a transaction must be begin');
    }
    switch (request.$case) {
      case 'run': {
        const result = await transaction.run(fromWireStatement(request.value), options);
        return { $case: 'result', value: toWireResult(result) };
      }
      case 'describe': {
        const described = await transaction.describe(request.value);
        return { $case: 'result', value: toWireResult({ ...described, rows: [], changes: 0, lastInsertRowid: 0n }) };
      }
      case 'commit':
        return done(await transaction.commit());
      case 'keyedCommit':
        return done(await transaction.commit(request.value));
      case 'rollback':
        await transaction.rollback();
        return done();
    }
  }

  /** @returns the position before the transaction, if known */
  async #begin({
    database,
    deferred,
    lockTimeoutMs,
    staysOpen,
    snapshot,
    stopToken,
    ...wire
  }: TransactionBegin): Promise<Position | undefined> {
    if (this.#transaction !== undefined) {
      throw new QuorateError('PROTOCOL_ERROR', 'a stream can have only one transaction');
    }
    if (snapshot !== undefined) {
      const pinned = await proxiedAccess(this.#context, database, this.#channel, snapshot).beginSnapshot();
      this.#transaction = pinned;
      return pinned.position;
    }
    const access = new DatabaseAccess(this.#context.sql, database, this.#channel.identity, this.#channel.client);
    access.stopToken = stopToken;
    const options = { ...fromWirePragmas(wire), lockTimeoutMs, staysOpen };
    if (deferred) {
      this.#transaction = access.beginDeferred(options, this.#abandoned.signal);
      return undefined;
    }
    const transaction = await access.begin(options, this.#abandoned.signal);
    this.#transaction = transaction;
    return transaction.position;
  }

  /** Rolls back an open transaction after the running request. A client may end its stream right after a commit, which must then run. */
  close({ isCancelled }: { readonly isCancelled: boolean }): void {
    if (this.#waiting > 0 && (isCancelled || !this.#hasCommit)) {
      this.#abandoned.abort();
    }
    this.#tail = this.#tail
      .then(() => this.#transaction?.rollback())
      // The transaction has already ended.
      .catch(() => {})
      .finally(() => this.#span?.end());
  }
}

function done(position: { readonly txId: number; readonly term: number } = { txId: 0, term: 0 }): Response {
  return { $case: 'done', value: { txId: BigInt(position.txId), term: BigInt(position.term) } };
}

/** An interactive transaction of an authorized caller. */
function transactionRpc(context: RpcContext): QueryServer['transaction'] {
  return (call: ServerDuplexStream<TransactionRequest, TransactionResponse>) => {
    const channel: Channel = new ServerChannel(context, call, (response) => ({ response }));
    const stream = new TransactionStream(context, channel, tracing()?.begin(rpcSpan(call)));
    serveStream<TransactionRequest, TransactionResponse>(call, channel, {
      onMessage: (message) => stream.accept(message, memoryOf(message)),
      onDrain: () => {},
      onEnd: () => stream.close({ isCancelled: call.cancelled }),
    });
  };
}

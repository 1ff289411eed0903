import type { MessagePort, Transferable } from 'node:worker_threads';
import type { DatabaseLimits } from '../../config/interface.ts';
import { assertInvariant, QuorateError } from '../../errors/interface.ts';
import { exceedsShare, type Timers } from '../../runtime/interface.ts';
import type { SqlValue, Statement, StatementResult } from '../../sqlite/interface.ts';
import { inSpan, type Span } from '../../tracing/interface.ts';
import type { AnswerLease } from '../leadership/answer-lease.ts';
import { leaseEnded, writeAbandonedError } from '../primary/write-errors.ts';
import type {
  BeginOptions,
  InteractiveTransaction,
  Position,
  TransactOptions,
  TransactResult,
  Writer,
} from '../types.ts';
import { AbandonedWrites } from './abandoned-writes.ts';
import type { SharedPositions } from './shared-positions.ts';
import { describeWrite, traceOf, writeSpan } from './write-trace.ts';
import {
  type AppendRequest,
  type BeginReplyValue,
  type CompactResult,
  expandResult,
  noReply,
  type TransactReplyValue,
  type WriterCall,
  type WriterCalls,
  type WriterPort,
  type WriterReply,
  type WriterRequest,
} from './writer-messages.ts';
import { UserLanes } from './writer-queue.ts';

/** A request that has no answer yet. */
interface UnansweredRequest {
  readonly resolve: (value: never) => void;
  readonly reject: (error: QuorateError) => void;
  readonly user: string;
  readonly sizeBytes: number;
  /** See `LargeRequests`. */
  readonly isLarge: boolean;
  readonly request: WriterRequest;
  isSent: boolean;
  isWithdrawn?: boolean;
  /** Stops listening to the signal of the request. */
  unwatch: (() => void) | undefined;
}

type Answer<K extends WriterCall> = Awaited<ReturnType<WriterCalls[K]>>;

interface RequestOptions {
  /** Approximate memory of the request. */
  readonly sizeBytes?: number | undefined;
  /** Name of the user, if any. */
  readonly user?: string | undefined;
  readonly onQueued?: TransactOptions['onQueued'];
  readonly signal?: TransactOptions['signal'];
}

/** The writer names the running request by its id alone, so each client has a range of its own. Together, they are safe integers. */
const idsPerClient = 2 ** 38;
const maxClients = 2 ** 15;

/** Approximate memory of a waiting statement. */
function statementBytes(statement: Statement): number {
  let size = statement.sql.length + 64;
  const values: readonly SqlValue[] = Array.isArray(statement.parameters)
    ? statement.parameters
    : Object.values(statement.parameters ?? {});
  for (const value of values) {
    size += typeof value === 'string' || value instanceof Uint8Array ? value.length : 8;
  }
  return size;
}

/**
 * Whether a request opens a feed, the inbound replication stream of a replica. It stays unanswered until the stream ends, so it does not
 * count as waiting work.
 */
function opensFeed(request: WriterRequest): boolean {
  return request[0] === 'call' && request[2] === 'openFeed';
}

/**
 * The calls that change the role of a writer, end what another call has begun, or connect a replica (`bytesAt`). Their callers send only a
 * few at a time.
 */
const controlCalls: ReadonlySet<WriterCall> = new Set([
  'bytesAt',
  'close',
  'closeFeed',
  'pauseWrites',
  'promise',
  'releaseFile',
  'releaseMarker',
  'repairPrimary',
  'resumeCheckpoints',
  'resumeWrites',
  'setAcks',
  'setContent',
  'setRepairPhase',
  'setRole',
  'thaw',
  'withdraw',
]);

/** Whether a request is never refused for overload, because the queue may be waiting for it. */
function isAlwaysAdmitted(request: WriterRequest): boolean {
  return request[0] === 'call' ? controlCalls.has(request[2]) : request[0] === 'commit' || request[0] === 'rollback';
}

/** Whether a request may commit something even if no answer arrives. */
export function mayCommit([kind]: WriterRequest): boolean {
  return kind === 'transact' || kind === 'commit';
}

/** The part of a request that moves to the writer's thread instead of being copied. */
function transferableOf([kind, , name, parameter]: WriterRequest): Transferable | undefined {
  if (kind === 'call' && name === 'append') {
    return (parameter as AppendRequest).records.buffer as ArrayBuffer;
  }
  return kind === 'call' && name === 'attach' ? (parameter as MessagePort) : undefined;
}

/** The error for a request that may commit, if its writer has ended without answering it. */
export function inDoubt(cause: QuorateError): QuorateError {
  return new QuorateError(
    'COMMIT_IN_DOUBT',
    'the writer stopped before it answered; the write may still have been committed',
    {
      cause,
      hint: 'Check the data before you retry, once the database is open again.',
    },
  );
}

/**
 * The asynchronous client of a database's writer, which usually runs on another thread. Requests made in one tick are sent in one message.
 * Unanswered requests are limited by number and by size; at a limit, users with few of them are still admitted while the heaviest are
 * refused.
 */
export class WriterClient implements Writer {
  readonly #port: WriterPort;
  readonly #database: string;
  readonly #unanswered = new Map<number, UnansweredRequest>();
  readonly #userShares: QueueShares;
  /** Applies backpressure to large `transact` requests. Those of an open transaction are exempt, because all others wait for its end. */
  readonly #largeRequests = new LargeRequests();
  #outgoing: WriterRequest[] = [];
  readonly #positions: SharedPositions | undefined;
  #nextId: number;
  /** The latest one-way message of each kind that sets lasting state. They are sent again when the writer moves to another thread. */
  readonly #stickyRequests = new Map<string, WriterRequest>();
  #failure: QuorateError | undefined;
  #lease: AnswerLease | undefined;
  #abandonedWrites: AbandonedWrites | undefined;

  /**
   * @param database its name, for spans
   * @param positions without them, only requests that have not begun can be stopped
   */
  constructor(port: WriterPort, limits: QueueLimits, database: string, positions?: SharedPositions) {
    this.#port = port;
    this.#positions = positions;
    this.#nextId = 1 + (((positions?.add('attachedClients', 1) ?? 1) - 1) % maxClients) * idsPerClient;
    this.#userShares = new QueueShares(limits);
    this.#database = database;
    port.onClose(() => this.fail(new QuorateError('CANCELLED', 'the writer of this database has stopped')));
  }

  /**
   * Successful writes are answered only under this lease, because this thread may have been suspended since the writer answered. If it is
   * not renewed, they are reported as in doubt.
   */
  answerOnlyUnder(lease: AnswerLease): void {
    this.#lease = lease;
  }

  /** From now on, a write that has begun is interrupted when its signal aborts. */
  interruptAbandonedWrites(timers: Timers): void {
    this.#abandonedWrites = this.#positions && new AbandonedWrites(this.#unanswered, this.#positions, timers);
  }

  /** Whether this client waits for the answer to a request. */
  awaits(id: number): boolean {
    return this.#unanswered.has(id);
  }

  /** Number of requests that wait for an answer. */
  get waitingCount(): number {
    return this.#unanswered.size;
  }

  /** The statements of a request that waits for its answer, as they were given to `transact`. */
  statementsOf(id: number): readonly Statement[] | undefined {
    const request = this.#unanswered.get(id)?.request;
    return request?.[0] === 'transact' ? request[2] : undefined;
  }

  /** Approximate memory of the requests that wait for an answer. */
  get waitingBytes(): number {
    return this.#userShares.total.bytes;
  }

  /** Whether all unanswered requests can be sent to another thread. One whose buffer or port was transferred cannot. */
  get canResend(): boolean {
    return ![...this.#unanswered.values()].some(({ request }) => transferableOf(request) !== undefined);
  }

  /** Whether any request waits for its answer, apart from those that keep a feed open. */
  get hasUnansweredRequests(): boolean {
    return [...this.#unanswered.values()].some(({ request }) => !opensFeed(request));
  }

  /** Whether an inbound replication stream runs on the writer's thread. */
  get hasFeed(): boolean {
    return [...this.#unanswered.values()].some(({ request }) => opensFeed(request));
  }

  /** Whether the writer has ended or was abandoned. */
  get hasFailed(): boolean {
    return this.#failure !== undefined;
  }

  transact(statements: readonly Statement[], options: TransactOptions = {}): Promise<TransactResult> {
    return inSpan(
      () => writeSpan(this.#database),
      (span) => this.#transact(statements, options, span),
    );
  }

  async #transact(
    statements: readonly Statement[],
    {
      bigint = false,
      acks: level,
      key,
      keepsResults,
      isGated,
      pragmas,
      user,
      lockTimeoutMs,
      onQueued,
      signal,
    }: TransactOptions,
    span: Span | undefined,
  ): Promise<TransactResult> {
    let size = 0;
    for (const statement of statements) {
      size += statementBytes(statement);
    }
    const trace = traceOf(span);
    const hasNoExtras = (level ?? key ?? isGated ?? pragmas ?? lockTimeoutMs ?? trace) === undefined;
    const extras = hasNoExtras ? undefined : { acks: level, key, keepsResults, isGated, pragmas, lockTimeoutMs, trace };
    // `parts` are the timed steps of a traced transaction.
    const [term, txId, results, acks, parts = []] = await this.#request<TransactReplyValue>(
      (id) =>
        extras === undefined && user === undefined
          ? ['transact', id, statements, bigint]
          : ['transact', id, statements, bigint, extras, user],
      { sizeBytes: size, user, onQueued, signal },
    );
    if (span !== undefined) {
      describeWrite(span, { term, txId, acks, parts });
    }
    return { results: results.map(expandResult), position: { term, txId }, acks };
  }

  async begin({ user, signal, ...options }: BeginOptions = {}): Promise<InteractiveTransaction> {
    const begin = (id: number) => ['begin', id, options, user] as const;
    const [transaction, position] = await this.#request<BeginReplyValue>(begin, { user, signal });
    return {
      position,
      run: (statement, runOptions = {}) => this.#run(transaction, statement, { ...runOptions, user }),
      describe: (sql) => this.#request((id) => ['describe', id, transaction, sql], { sizeBytes: sql.length, user }),
      commit: (key) =>
        inSpan(
          () => writeSpan(this.#database),
          (span) => this.#commit(transaction, key, span),
        ),
      rollback: () => this.#request((id) => ['rollback', id, transaction]),
    };
  }

  async #run(transaction: number, statement: Statement, options: TransactOptions): Promise<StatementResult> {
    const compact = await this.#request<CompactResult>(
      (id) => ['run', id, transaction, statement, options.bigint ?? false],
      { sizeBytes: statementBytes(statement), user: options.user, onQueued: options.onQueued, signal: options.signal },
    );
    return expandResult(compact);
  }

  async #commit(transaction: number, key: string | undefined, span: Span | undefined): Promise<Position> {
    const trace = traceOf(span);
    const [term, txId, , acks, parts = []] = await this.#request<TransactReplyValue>((id) =>
      trace === undefined && key === undefined
        ? ['commit', id, transaction]
        : ['commit', id, transaction, { key, trace }],
    );
    if (span !== undefined) {
      describeWrite(span, { term, txId, acks, parts });
    }
    return { term, txId };
  }

  /** Sends a request of the node or of an inbound stream. */
  call<K extends WriterCall>(name: K, ...parameters: Parameters<WriterCalls[K]>): Promise<Answer<K>> {
    return this.#request((id) => ['call', id, name, ...parameters]);
  }

  /** Like `call`, without an answer; the message is lost if the writer has stopped. */
  send<K extends WriterCall>(name: K, ...parameters: Parameters<WriterCalls[K]>): void {
    const request = ['call', noReply, name, ...parameters] as const;
    const [value] = parameters;
    // Messages with positions are not kept for resending. They are repeated anyway, and old ones may be from another history, in which they
    // would count as committed.
    if (typeof value !== 'object' || 'connected' in value) {
      this.#stickyRequests.set(name, request);
    }
    this.#enqueue(request);
  }

  /**
   * The requests to resend after the writer was fenced and has moved: the sticky ones, and all that were sent but not answered. None of
   * those was begun.
   */
  get requestsToResend(): readonly WriterRequest[] {
    const outgoing = new Set(this.#outgoing);
    const unanswered = [...this.#unanswered.values()].filter(({ isSent, request }) => isSent && !outgoing.has(request));
    return [...this.#stickyRequests.values(), ...unanswered.map(({ request }) => request)];
  }

  #request<T>(
    buildRequest: (id: number) => WriterRequest,
    { sizeBytes = 0, user = '', onQueued, signal }: RequestOptions = {},
  ): Promise<T> {
    const id = this.#nextId;
    this.#nextId += 1;
    const request = buildRequest(id);
    // Skipping a statement would let a commit that is already on its way store the rest of the transaction. An interruption ends all of it.
    if (signal?.aborted && request[0] !== 'run') {
      return Promise.reject(writeAbandonedError());
    }
    const refusal = this.#failure ?? (isAlwaysAdmitted(request) ? undefined : this.#overloadError(user, sizeBytes));
    if (refusal !== undefined) {
      return Promise.reject(refusal);
    }
    this.#userShares.add(user, sizeBytes);
    const isLarge = request[0] === 'transact' && sizeBytes > largeRequestBytes;
    return new Promise<T>((resolve, reject) => {
      const waiting: UnansweredRequest = {
        resolve: resolve as (value: never) => void,
        reject,
        user,
        sizeBytes,
        isLarge,
        request,
        isSent: !isLarge,
        unwatch: signal && this.#withdrawOnAbort(id, signal),
      };
      this.#unanswered.set(id, waiting);
      onQueued?.(() => this.#stop(id));
      if (signal?.aborted) {
        this.#withdraw(id);
      }
      if (!isLarge) {
        this.#enqueue(request);
        return;
      }
      const send = () => {
        waiting.isSent = true;
        this.#enqueue(request);
        if (waiting.isWithdrawn === true) {
          this.#sendWithdrawal(id);
        }
      };
      this.#largeRequests.add(user, { sizeBytes, send });
    });
  }

  /** A writer that runs a statement reads no messages, but looks at the shared memory. */
  #stop(id: number): void {
    if (this.#unanswered.has(id)) {
      this.#positions?.stopRequest(id);
      this.#withdraw(id);
    }
  }

  /** Returns a function that stops listening. */
  #withdrawOnAbort(id: number, signal: AbortSignal): () => void {
    const withdraw = () => this.#withdraw(id);
    signal.addEventListener('abort', withdraw);
    return () => signal.removeEventListener('abort', withdraw);
  }

  /** Asks the writer to fail a request unless it has begun. A large request that is held back is withdrawn in the message that carries it. */
  #withdraw(id: number): void {
    const waiting = this.#unanswered.get(id);
    if (waiting === undefined || waiting.isWithdrawn === true) {
      return;
    }
    waiting.isWithdrawn = true;
    this.#abandonedWrites?.watch();
    if (waiting.isSent) {
      this.#sendWithdrawal(id);
    }
  }

  #sendWithdrawal(id: number): void {
    // A writer in a process of an earlier version does not know this call.
    this.call('withdraw', id).catch(() => {});
  }

  #overloadError(user: string, sizeBytes: number): QuorateError | undefined {
    const limit = this.#userShares.exceededLimit(user, sizeBytes);
    if (limit === undefined) {
      return undefined;
    }
    return new QuorateError('OVERLOADED', `the writer queue is full (${limit})`, {
      hint: 'Send fewer writes at once, or raise writer-queue-limit or writer-queue-bytes.',
    });
  }

  #enqueue(request: WriterRequest): void {
    this.#outgoing.push(request);
    if (this.#outgoing.length === 1) {
      queueMicrotask(() => this.#flush());
    }
  }

  #flush(): void {
    this.#port.beforePost?.(this.#outgoing);
    const requests = this.#outgoing;
    this.#outgoing = [];
    if (this.#failure === undefined) {
      const transferables = requests.map(transferableOf).filter((part) => part !== undefined);
      this.#port.post(requests, transferables);
    }
  }

  /** Call this with every reply from the port. */
  receive(replies: readonly WriterReply[]): void {
    if (this.#failure !== undefined) {
      return;
    }
    for (const [id, error, result] of replies) {
      const waiting = this.#unanswered.get(id);
      assertInvariant(waiting !== undefined, `the writer answered unknown request ${id}`);
      this.#unanswered.delete(id);
      waiting.unwatch?.();
      this.#userShares.remove(waiting.user, waiting.sizeBytes);
      if (waiting.isLarge) {
        this.#largeRequests.releaseBytes(waiting.sizeBytes);
      }
      if (error === null && mayCommit(waiting.request) && this.#lease?.isValid === false) {
        const value = result as TransactReplyValue;
        const [term, txId] = value;
        this.#lease.afterRenewal((isRenewed) =>
          isRenewed ? waiting.resolve(value as never) : waiting.reject(leaseEnded({ txId, term })),
        );
      } else if (error === null) {
        waiting.resolve(result as never);
      } else {
        waiting.reject(QuorateError.deserialize(error));
      }
    }
  }

  /** Fails all waiting and future requests. An unanswered write is in doubt. */
  fail(error: QuorateError): void {
    if (this.#failure !== undefined) {
      return;
    }
    this.#failure = error;
    for (const waiting of this.#unanswered.values()) {
      waiting.unwatch?.();
      waiting.reject(mayCommit(waiting.request) ? inDoubt(error) : error);
    }
    this.#unanswered.clear();
  }
}

/** What another thread needs to write to a database of this node. */
export interface WriterAttachment {
  /** Name of the database. */
  readonly name: string;
  readonly port: WriterPort;
  readonly limits: QueueLimits;
  /** Absent if the writer is in another process. */
  readonly positions?: SharedPositions;
}

/** Client of a writer through a channel made by `Database.connectWriter`. */
export function attachWriter(attachment: WriterAttachment): WriterClient {
  const client = new WriterClient(attachment.port, attachment.limits, attachment.name, attachment.positions);
  attachment.port.onMessage((message) => client.receive(message as WriterReply[]));
  return client;
}

type QueueLimits = Pick<DatabaseLimits, 'writerQueueLimit' | 'writerQueueBytes'>;

interface Share {
  requests: number;
  bytes: number;
}

/** Number and size of the requests that wait for a writer, by user. */
class QueueShares {
  readonly #limits: QueueLimits;
  readonly #userShares = new Map<string, Share>();
  readonly #total: Share = { requests: 0, bytes: 0 };

  constructor(limits: QueueLimits) {
    this.#limits = limits;
  }

  get total(): Readonly<Share> {
    return this.#total;
  }

  add(user: string, bytes: number): void {
    this.#adjustShare(user, 1, bytes);
  }

  remove(user: string, bytes: number): void {
    this.#adjustShare(user, -1, -bytes);
  }

  #adjustShare(user: string, requests: number, bytes: number): void {
    let share = this.#userShares.get(user);
    if (share === undefined) {
      share = { requests: 0, bytes: 0 };
      this.#userShares.set(user, share);
    }
    share.requests += requests;
    share.bytes += bytes;
    this.#total.requests += requests;
    this.#total.bytes += bytes;
    // The only entry is kept for reuse, because most databases have a single user.
    if (share.requests === 0 && this.#userShares.size > 1) {
      this.#userShares.delete(user);
    }
  }

  /** The limit that a further request of this user would exceed. A full queue still admits users who have less than their fair share. */
  exceededLimit(user: string, bytes: number): string | undefined {
    const { requests: waiting, bytes: waitingBytes } = this.#total;
    const { writerQueueLimit, writerQueueBytes } = this.#limits;
    // An empty queue accepts a request of any size.
    const isFull = waiting >= writerQueueLimit || (waitingBytes > 0 && waitingBytes + bytes > writerQueueBytes);
    if (!isFull) {
      return undefined;
    }
    const fractionOf = (share: Share) => Math.max(share.requests / writerQueueLimit, share.bytes / writerQueueBytes);
    const fractions = new Map([...this.#userShares].map(([name, share]) => [name, fractionOf(share)]));
    const total = Math.max(1, fractionOf({ requests: waiting, bytes: waitingBytes + bytes }));
    // A user with less than half as much as the heaviest one is still admitted, up to a hard limit.
    if (!exceedsShare(user, fractions, total, 1)) {
      return undefined;
    }
    return waiting >= writerQueueLimit ? `${writerQueueLimit} requests` : `${writerQueueBytes} bytes`;
  }
}

/** Size in bytes above which a request is large. */
const largeRequestBytes = 64 * 1024;

/** Maximum size of the large requests that the writer has at the same time, in bytes. */
const maxSentBytes = 32 * 1024 * 1024;

interface DeferredRequest {
  readonly sizeBytes: number;
  readonly send: () => void;
}

/** Backpressure for large requests. Sending copies a request to the writer's thread, so holding it back saves memory. */
export class LargeRequests {
  readonly #deferred = new UserLanes<DeferredRequest>();
  #sentBytes = 0;

  /** Sends a request now or later. */
  add(user: string, request: DeferredRequest): void {
    this.#deferred.push(user, request);
    this.#sendMore();
  }

  /** Call this when a sent request is answered. */
  releaseBytes(sizeBytes: number): void {
    this.#sentBytes -= sizeBytes;
    this.#sendMore();
  }

  #sendMore(): void {
    for (let next = this.#deferred.first; next !== undefined; next = this.#deferred.first) {
      if (this.#sentBytes > 0 && this.#sentBytes + next.sizeBytes > maxSentBytes) {
        return;
      }
      this.#deferred.shift();
      this.#sentBytes += next.sizeBytes;
      next.send();
    }
  }
}

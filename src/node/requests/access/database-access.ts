/**
 * The one path by which every protocol runs the SQL of a client: reads go to a reader process, writes to the writer of the primary. In a
 * cluster that spreads its databases, `SqlProxy` may send either to another node. A position names a transaction by its number and term;
 * acks are the acknowledgements of replicas.
 */
import {
  type AckLevel,
  type BeginOptions,
  type ClientTransaction,
  DeferredTransaction,
  type InteractiveTransaction,
  type Position,
  type ReadOptions,
  type ReadSnapshot,
  type StopRead,
  type Writer,
  writeAbandonedError,
} from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { isInContactWithUpstream } from '../../../replication/interface.ts';
import { ForeignKeysPragmaChecker } from '../../../sql-script/interface.ts';
import {
  keyWithOwner,
  leavesTransactionOpen,
  type Statement,
  type StatementDescription,
  type StatementResult,
  type TransactionPragmas,
} from '../../../sqlite/interface.ts';
import { refuseSystemDatabase } from '../../basics/settings/database-names.ts';
import type { ReadConsistency } from '../../basics/settings/request-types.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import { type RunningSql, stopFunctionOf, stoppedOnRequestError } from '../../clients/activity/running-sql.ts';
import type { TrackedTransaction } from '../../clients/activity/tracked-transaction.ts';
import type { Identity } from '../../clients/auth/authenticator.ts';
import type { ConnectionAddresses } from '../../clients/connections/connections.ts';
import { type Node, requestedDatabase } from '../../startup/lifecycle/node.ts';
import type { ProxyTarget, RoutedRequest } from '../../topology/routing/sql-proxy.ts';
import { writerOf } from '../../topology/routing/writers.ts';

/** What an endpoint sets for the SQL of all of its clients. */
export interface SqlEndpoint {
  readonly node: Node;
  /**
   * Called before a request, and again before its rows are returned.
   * @throws QuorateError OVERLOADED if the user has too many unread responses
   */
  readonly admit: (user: string) => void;
  /** Maximum size of a result in bytes; the limit of the node applies, too. Default: only that one. */
  readonly maxResultBytes?: number | undefined;
  /** Maximum time limit that a read can request, in milliseconds. Default: the node's limit for queries. */
  readonly maxTimeoutMs?: number | undefined;
  /** How long a transaction may wait for the write lock, in milliseconds. Default: no limit. */
  readonly writeWaitMs?: number | undefined;
  /** How long a request may wait for a position, in milliseconds. */
  readonly positionWaitMs: number;
}

/** An open transaction. A deferred one can also tell whether it stays open after an error. */
export type OpenTransaction = ClientTransaction & Partial<Pick<DeferredTransaction, 'survives'>>;

/** The position and the durability of executed statements. */
export interface ExecutionReceipt {
  /** Position of the database that the results reflect. */
  readonly position: Position;
  /** Replicas that held the write durably when it was answered. */
  readonly acks: number;
  /** Whether an earlier write with the same key took effect instead of this one. */
  readonly repeated: boolean;
}

export interface SqlResults extends ExecutionReceipt {
  readonly results: readonly StatementResult[];
}

interface SqlReadOptions {
  readonly signal?: AbortSignal | undefined;
  readonly consistency?: ReadConsistency | undefined;
  /** Milliseconds, up to `maxTimeoutMs`. Default: the node's limit. */
  readonly timeoutMs?: number | undefined;
  /** Return integers as bigint. Default true. */
  readonly bigint?: boolean | undefined;
}

export interface SqlWriteOptions extends Pick<BeginOptions, 'lockTimeoutMs' | 'signal'> {
  /** Return integers as bigint. Default true. */
  readonly bigint?: boolean | undefined;
  /** Idempotency key. */
  readonly key?: string | undefined;
  /** Whether a repeated write gets the same results again, if they are small. Default false. */
  readonly keepsResults?: boolean | undefined;
  /** Default: the level of the database. */
  readonly acks?: AckLevel | undefined;
  /** Pragmas that the client has set on its connection. */
  readonly pragmas?: TransactionPragmas | undefined;
}

/** Permissions that SQL can need. */
const sqlPermissions = ['read', 'write'] as const;

type SqlPermission = (typeof sqlPermissions)[number];

const needsWriteLock = { writes: true } as const;

interface DeferOptions extends BeginOptions {
  /** The transaction can never write. Default false. */
  readonly readonly?: boolean | undefined;
}

/** A transaction that has the write lock. */
interface WriteLock {
  readonly locked: InteractiveTransaction;
  /** Call this at its end. */
  readonly release: () => void;
  /** The node on which it runs, if it does not use this node's copy. */
  readonly remoteNodeId?: string;
}

type TransactionHandle<Outcome> = Pick<ClientTransaction, 'run' | 'describe' | 'rollback'> & {
  commit(key?: string): Promise<Outcome>;
};

/**
 * SQL of one user on one database, for every protocol. Checks permissions each time, applies limits and consistency levels, and
 * finds the reader or writer.
 */
export class DatabaseAccess {
  readonly #endpoint: SqlEndpoint;
  readonly name: string;
  readonly identity: Identity;
  readonly client: ConnectionAddresses;
  /** The position that the current request has waited for. Its read may run on another node than that wait, and must show it there, too. */
  #awaitedPosition: Position | undefined;
  /** See `SqlSource`. */
  stopToken: string | undefined;

  /** @param client of the request, or of the first one of a session */
  constructor(endpoint: SqlEndpoint, name: string, identity: Identity, client: ConnectionAddresses = {}) {
    this.#endpoint = endpoint;
    this.name = name;
    this.identity = identity;
    this.client = client;
  }

  /** Whether this access has the same user and database as another one, and at least its permissions. */
  hasPermissionsOf({ name, identity }: DatabaseAccess): boolean {
    return (
      this.name === name &&
      this.identity.user === identity.user &&
      sqlPermissions.every((permission) => this.identity.may(name, permission) || !identity.may(name, permission))
    );
  }

  /** @throws QuorateError PERMISSION_DENIED, DATABASE_NOT_FOUND, DATABASE_UNLOADED … */
  async checkAccess(permission: SqlPermission): Promise<void> {
    await this.#route(permission, {
      idempotency: 'no-effect',
      local: async () => this.#localCopy.requireOpenOrIdle(),
      remote: async () => {},
    });
  }

  #authorize(permission: SqlPermission): void {
    refuseSystemDatabase(this.name);
    this.identity.require(this.name, permission);
    this.#endpoint.admit(this.identity.user);
  }

  get #localCopy(): ManagedDatabase {
    return requestedDatabase(this.#endpoint.node, this.name);
  }

  /** Whether the cluster spreads its databases, so that this one may be elsewhere. */
  get #isPlaced(): boolean {
    return this.#endpoint.node.groups?.placement?.isEnabled === true;
  }

  /** Checks the permission, and runs a request on the node that can answer it now. */
  #route<Result>(permission: SqlPermission, request: RoutedRequest<Result>): Promise<Result> {
    this.#authorize(permission);
    const { node } = this.#endpoint;
    return node.awaitsContent(this.name)
      ? node.awaitContent(this.name).then(() => this.#dispatch(request))
      : this.#dispatch(request);
  }

  #dispatch<Result>(request: RoutedRequest<Result>): Promise<Result> {
    return this.#isPlaced
      ? this.#endpoint.node.sqlProxy.run(this.name, this.identity, request)
      : request.local(request.lockTimeoutMs);
  }

  /** Like `#route`, for a read. It sees the awaited position and the writes of this node's clients, wherever they ran. */
  #routeRead<Result>(request: Omit<RoutedRequest<Result>, 'idempotency'>): Promise<Result> {
    const { node, positionWaitMs } = this.#endpoint;
    const { signal } = request;
    const awaited = this.#awaitedPosition;
    const catchUp = async (target: ProxyTarget | undefined) => {
      const wait = async (position: Position, timeoutMs: number) =>
        await this.#waitOn(target, position, timeoutMs, signal);
      await node.sqlProxy.awaitLastWrite(this.name, target?.nodeId ?? node.identity.nodeId, wait);
      if (awaited) {
        await wait(awaited, positionWaitMs);
      }
    };
    const local = () =>
      this.#localCopy.use(async () => {
        await catchUp(undefined);
        return await request.local(undefined);
      });
    return this.#route('read', {
      ...request,
      idempotency: 'no-effect',
      local: this.#isPlaced ? local : request.local,
      remote: (target) => catchUp(target).then(() => request.remote(target, undefined)),
    });
  }

  /** Runs an action with the writer of this node's copy, which stays open meanwhile. */
  #withLocalWriter<Result>(action: (writer: Writer) => Promise<Result>): Promise<Result> {
    const { node } = this.#endpoint;
    return this.#localCopy.use((database) => {
      // Replicas that wait without a stream must connect now, because the write may need their acknowledgements.
      node.waitingReplicas.wakeAll(this.name);
      return action(writerOf(node, database, this.identity.isNode ? 'forwarded' : 'client'));
    });
  }

  /** Whether writes wait for a long transaction that makes progress. */
  get isAtLongWork(): boolean {
    return this.#endpoint.node.databases.find(this.name)?.openDatabase?.isAtLongWork === true;
  }

  /** Asks to stop the statements that run through this access. */
  stopStatements(): void {
    for (const running of this.#endpoint.node.activity.statements.filter(({ source }) => source === this)) {
      stopFunctionOf(running)?.(stoppedOnRequestError());
    }
  }

  /** Logs a warning for the operator if the protocol has no way to report it to the client. */
  warn(message: string): void {
    this.#endpoint.node.runtime.logger.warn({ database: this.name, user: this.identity.user }, message);
  }

  /** Runs read-only statements in one snapshot. @throws QuorateError READ_ONLY_QUERY if one writes */
  async read(statements: readonly Statement[], options: SqlReadOptions = {}): Promise<SqlResults> {
    const { admit, maxTimeoutMs } = this.#endpoint;
    const { signal, consistency, bigint } = options;
    const { timeoutMs: limitMs, maxBytes: maxResultBytes } = this.#readLimits;
    const timeoutMs = Math.min(options.timeoutMs ?? limitMs, maxTimeoutMs ?? limitMs);
    const { user } = this.identity;
    return await this.#routeRead({
      signal,
      needsPrimary: consistency?.level === 'linearizable',
      local: () => this.#readLocally(statements, options, timeoutMs),
      remote: async ({ database }) => {
        const answer = await database.read(statements, {
          ...consistency,
          user,
          timeoutMs,
          maxResultBytes,
          bigint,
          signal,
        });
        admit(user);
        return { ...answer, acks: 0, repeated: false };
      },
    });
  }

  async #readLocally(
    statements: readonly Statement[],
    { signal, consistency, bigint = true }: SqlReadOptions,
    timeoutMs: number,
  ): Promise<SqlResults> {
    const { node, admit } = this.#endpoint;
    const limits = this.#readLimits;
    const managed = this.#localCopy;
    let running: RunningSql | undefined;
    const onQueued = (stop: StopRead) => {
      running = node.activity.beginStatement(this, statements, { stop });
    };
    try {
      const { results, appliedTxId, appliedTerm } = await managed.use(() =>
        readAtConsistency(node, this.name, consistency, async () => {
          // `require` throws if the database was closed meanwhile: a reader must not open its file again.
          const writer = node.databases.require(this.name);
          const options = { ...limits, timeoutMs, bigint, signal, writer, onQueued };
          writer.requireComplete();
          const answer = await writer.gate.pass(() => node.readers.query(writer.filePath, statements, options));
          // The first rows of a new subscriber may have arrived while the read was waiting.
          writer.requireComplete();
          return answer;
        }),
      );
      node.activity.counts.reads += 1;
      if (running === undefined) {
        node.activity.statistics.recordResults(this, statements, results);
      } else {
        node.activity.recordAnswer(running, results);
      }
      admit(this.identity.user);
      return { results, position: { txId: appliedTxId, term: appliedTerm }, acks: 0, repeated: false };
    } catch (error) {
      if (running !== undefined) {
        node.activity.recordFailure(running, error);
      }
      throw error;
    }
  }

  /** Runs statements as one transaction. @throws QuorateError READ_ONLY_REPLICA; QUERY_STOPPED if the signal has ended them … */
  async transact(statements: readonly Statement[], options: SqlWriteOptions = {}): Promise<SqlResults> {
    if (options.signal?.aborted) {
      throw writeAbandonedError();
    }
    const transactOn = (writer: Writer, lockTimeoutMs: number | undefined) =>
      this.#transact(writer, statements, { ...options, lockTimeoutMs });
    return await this.#route('write', {
      idempotency: options.key === undefined ? 'none' : 'caller-key',
      lockTimeoutMs: options.lockTimeoutMs,
      signal: options.signal,
      local: (lockTimeoutMs) => this.#withLocalWriter((writer) => transactOn(writer, lockTimeoutMs)),
      remote: async ({ nodeId, database }, lockTimeoutMs) => {
        const answer = await transactOn(database, lockTimeoutMs);
        this.#endpoint.node.sqlProxy.recordWrite(this.name, nodeId, answer.position);
        return answer;
      },
    });
  }

  /**
   * Runs a script as one transaction. Pragmas at its start apply to all of it.
   * @throws QuorateError INVALID_ARGUMENT if a statement relies on a pragma that has no effect inside a transaction
   */
  async transactScript(statements: readonly Statement[], options?: SqlWriteOptions): Promise<SqlResults> {
    this.#authorize('write');
    const foreignKeys = new ForeignKeysPragmaChecker();
    for (const { sql } of statements) {
      foreignKeys.check(sql);
    }
    return await this.transact(statements, options);
  }

  async #transact(
    writer: Writer,
    statements: readonly Statement[],
    { bigint = true, key: clientKey, keepsResults, acks: level, pragmas, lockTimeoutMs, signal }: SqlWriteOptions,
  ): Promise<SqlResults> {
    const { node } = this.#endpoint;
    const { user, idempotencyKeyOwner } = this.identity;
    // The idempotency key is bound to its user, so that the keys of different users cannot collide.
    const key = keyWithOwner(clientKey, idempotencyKeyOwner);
    const running = node.activity.beginStatement(this, statements, needsWriteLock);
    const onQueued = (stop: () => void) => {
      running.stop = stop;
    };
    const options = { bigint, key, keepsResults, acks: level, pragmas, user, lockTimeoutMs, onQueued, signal };
    try {
      const { results, position, acks } = await writer.transact(statements, options);
      node.activity.recordAnswer(running, results);
      // Count only writes that ran here: the primary counts the forwarded ones.
      node.activity.counts.writes += results[0]?.elapsedMs === undefined ? 0 : 1;
      return { results, position, acks, repeated: results.length < statements.length };
    } catch (error) {
      node.activity.recordFailure(running, error);
      throw error;
    }
  }

  /** Waits for the write lock. @throws QuorateError DATABASE_LOCKED, CANCELLED … */
  async begin(options: BeginOptions | undefined, signal?: AbortSignal): Promise<InteractiveTransaction> {
    const tracked = this.#endpoint.node.activity.trackTransaction(this);
    try {
      const { transaction, release } = await this.#acquireWriteLock(options, tracked, signal);
      return { ...this.#trackInActivity('write', transaction, tracked, release), position: transaction.position };
    } catch (error) {
      tracked.unregister();
      throw error;
    }
  }

  /** Takes the write lock for a transaction. Call `release` at its end. */
  async #acquireWriteLock(
    options: BeginOptions | undefined,
    tracked: TrackedTransaction,
    signal: AbortSignal | undefined,
  ) {
    const { user, idempotencyKeyOwner } = this.identity;
    const { node } = this.#endpoint;
    const beginOn = (writer: Writer, lockTimeoutMs: number | undefined) => {
      tracked.requireOpen();
      const begin = (givenUp: AbortSignal) => writer.begin({ ...options, user, lockTimeoutMs, signal: givenUp });
      return this.#limitLockWait(begin, signal, tracked);
    };
    const { locked, release, remoteNodeId } = await tracked.acquireWriteLock(() =>
      this.#route<WriteLock>('write', {
        idempotency: 'no-effect',
        lockTimeoutMs: options?.lockTimeoutMs,
        signal,
        local: (lockTimeoutMs) => {
          const managed = this.#localCopy;
          return this.#withLocalWriter(async (writer) => ({
            locked: await beginOn(writer, lockTimeoutMs),
            release: managed.keepOpen(),
          }));
        },
        remote: async ({ nodeId, database }, lockTimeoutMs) => ({
          locked: await beginOn(database, lockTimeoutMs),
          release: () => {},
          remoteNodeId: nodeId,
        }),
      }),
    );
    const onQueued = (stop: () => void) => {
      tracked.stopWrite = stop;
    };
    const transaction: InteractiveTransaction = {
      position: locked.position,
      run: (statement, runOptions) => locked.run(statement, { ...runOptions, onQueued, signal }),
      describe: (sql) => locked.describe(sql),
      commit: async (key) => {
        const position = await locked.commit(keyWithOwner(key, idempotencyKeyOwner));
        if (remoteNodeId !== undefined) {
          node.sqlProxy.recordWrite(this.name, remoteNodeId, position);
        }
        return position;
      },
      rollback: () => locked.rollback(),
    };
    return { transaction, release };
  }

  /**
   * Starts a transaction that reads a snapshot; its first write takes the write lock as `begin` does. With the option
   * `transaction-mode immediate`, its first statement does, if it may write.
   */
  beginDeferred({ readonly = false, ...options }: DeferOptions, signal?: AbortSignal): OpenTransaction {
    this.#authorize('read');
    const { node } = this.#endpoint;
    const mayBeElsewhere =
      this.#isPlaced &&
      (!node.databases.has(this.name) || node.requirePlacement().remoteMembers(this.name) !== undefined);
    const managed = mayBeElsewhere || node.awaitsContent(this.name) ? undefined : this.#localCopy;
    managed?.requireOpenOrIdle();
    const tracked = node.activity.trackTransaction(this);
    const begin = async () => {
      const { transaction, release } = await this.#acquireWriteLock(options, tracked, signal);
      return { ...this.#guardPermission('write', transaction, release), position: transaction.position };
    };
    const transaction = new DeferredTransaction({
      pin: () => this.#pinSnapshot(tracked),
      begin: readonly ? undefined : begin,
      isImmediate: !readonly && node.options.transactionMode === 'immediate' && this.#mayWrite(managed),
      runtime: node.runtime,
      totalTimeoutMs: node.options.databaseLimits.transactionTotalTimeoutMs,
      pragmas: options,
    });
    return {
      ...this.#trackInActivity('read', transaction, tracked, managed?.keepOpen() ?? (() => {})),
      survives: (error) => transaction.survives(error),
    };
  }

  /** Whether a write would be tried, here or on the primary. */
  #mayWrite(managed: ManagedDatabase | undefined): boolean {
    return this.identity.may(this.name, 'write') && (managed?.specification.acceptsWrites ?? true);
  }

  /** Pins the current state of the database. @throws QuorateError OVERLOADED, IO_ERROR, CANCELLED */
  async #pinSnapshot(tracked: TrackedTransaction): Promise<ReadSnapshot> {
    const { node } = this.#endpoint;
    const { transactionIdleTimeoutMs: idleTimeoutMs } = node.options.databaseLimits;
    const limits = this.#readLimits;
    tracked.snapshot = await this.#routeRead<ReadSnapshot>({
      local: async () => {
        const database = await this.#localCopy.wake();
        const { gate, filePath } = database;
        database.requireComplete();
        return await gate.passSnapshot(() => node.readers.pin(filePath, { ...limits, idleTimeoutMs }));
      },
      remote: ({ database }) => database.pin({ user: this.identity.user, maxResultBytes: limits.maxBytes }),
    });
    return tracked.snapshot;
  }

  /** Pins a snapshot of this node's copy, for a deferred transaction that runs on another node. It can never write. */
  async beginSnapshot(): Promise<ClientTransaction & { readonly position: Position }> {
    const { activity, databases } = this.#endpoint.node;
    const tracked = activity.trackTransaction(this);
    const snapshot = await this.#pinSnapshot(tracked).catch((error: unknown) => {
      tracked.unregister();
      throw error;
    });
    const end = async () => void snapshot.release();
    const reads: ClientTransaction = {
      run: (statement, { bigint = false } = {}) => snapshot.query(statement, { bigint }),
      describe: (sql) => snapshot.describe(sql),
      commit: end,
      rollback: end,
    };
    const release = databases.find(this.name)?.keepOpen() ?? (() => {});
    return { ...this.#trackInActivity('read', reads, tracked, release), position: snapshot.position };
  }

  /** Registers a transaction in the node's activity, where other users can see it and roll it back. */
  #trackInActivity<Outcome extends Position | undefined>(
    permission: SqlPermission,
    transaction: TransactionHandle<Outcome>,
    tracked: TrackedTransaction,
    release: () => void,
  ): TransactionHandle<Outcome> {
    const guarded = this.#guardPermission(permission, transaction, () => {
      tracked.unregister();
      release();
    });
    const { counts } = this.#endpoint.node.activity;
    tracked.rollBack = () => void transaction.rollback().catch(() => {});
    return {
      async run(statement, options) {
        tracked.requireOpen();
        return await tracked.run(statement, () => guarded.run(statement, options));
      },
      async describe(sql) {
        tracked.requireOpen();
        return await guarded.describe(sql);
      },
      async commit(key) {
        tracked.requireOpen();
        const outcome = await tracked.commit(() => guarded.commit(key));
        counts.writes += tracked.hasWrittenOnThisNode ? 1 : 0;
        return outcome;
      },
      rollback: () => guarded.rollback(),
    };
  }

  /** Makes a transaction end as soon as its user loses the permission. @param release called at its end */
  #guardPermission<Outcome extends Position | undefined>(
    permission: SqlPermission,
    transaction: TransactionHandle<Outcome>,
    release: () => void,
  ): TransactionHandle<Outcome> {
    const check = () => this.identity.require(this.name, permission);
    const end = () => void transaction.rollback().catch(() => {});
    const watch = () => this.#endpoint.node.security.permissionWatch.add({ check, end });
    let unwatch = watch();
    return {
      async run(statement, options) {
        check();
        return await transaction.run(statement, options);
      },
      async describe(sql) {
        check();
        return await transaction.describe(sql);
      },
      async commit(key) {
        check();
        unwatch();
        try {
          const outcome = await transaction.commit(key);
          release();
          return outcome;
        } catch (error) {
          if (leavesTransactionOpen(error)) {
            unwatch = watch();
          } else {
            release();
          }
          throw error;
        }
      },
      async rollback() {
        unwatch();
        await transaction.rollback().finally(release);
      },
    };
  }

  /**
   * Waits for the write lock until the timeout or a cancellation. The request is then withdrawn. A transaction that begins all the same is
   * rolled back, so that it does not keep the lock.
   */
  #limitLockWait(
    begin: (givenUp: AbortSignal) => Promise<InteractiveTransaction>,
    signal: AbortSignal | undefined,
    tracked: TrackedTransaction,
  ): Promise<InteractiveTransaction> {
    if (signal?.aborted) {
      throw streamClosedError();
    }
    const { node, writeWaitMs: limitMs } = this.#endpoint;
    const { promise, resolve, reject } = Promise.withResolvers<InteractiveTransaction>();
    const waiting = new AbortController();
    const pendingTransaction = begin(waiting.signal);
    const abandon = (error: QuorateError) => {
      reject(error);
      waiting.abort(error);
    };
    const timer =
      limitMs === undefined ? undefined : node.runtime.timers.after(limitMs, () => abandon(lockTimeoutError(limitMs)));
    const cancel = () => abandon(streamClosedError());
    tracked.abandonLockWait = abandon;
    signal?.addEventListener('abort', cancel, { once: true });
    pendingTransaction
      .then((transaction) => (waiting.signal.aborted ? transaction.rollback() : resolve(transaction)))
      .catch(reject)
      .finally(() => {
        timer?.cancel();
        signal?.removeEventListener('abort', cancel);
      });
    return promise;
  }

  /** Describes the result of a statement. @throws QuorateError SQL_ERROR … */
  async describe(sql: string): Promise<StatementDescription> {
    const { readers } = this.#endpoint.node;
    return await this.#routeRead({
      local: () =>
        this.#localCopy.use(({ gate, filePath }) => gate.pass(() => readers.describe(filePath, sql, this.#readLimits))),
      remote: ({ database }) => database.describe(sql, this.identity.user),
    });
  }

  /**
   * Waits until a transaction is visible to reads.
   * @throws QuorateError WAIT_TIMEOUT; DIVERGED if it was lost in a failover
   */
  async waitForPosition(position: Position, signal: AbortSignal, waitMs = Infinity): Promise<void> {
    this.#awaitedPosition = undefined;
    if (position.txId <= 0) {
      return;
    }
    const limitMs = Math.min(waitMs, this.#endpoint.positionWaitMs);
    await this.#route('read', {
      idempotency: 'no-effect',
      signal,
      local: () => this.#waitOn(undefined, position, limitMs, signal),
      remote: (target) => this.#waitOn(target, position, limitMs, signal),
    });
    this.#awaitedPosition = position;
  }

  /** @param target undefined for this node */
  async #waitOn(
    target: ProxyTarget | undefined,
    position: Position,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<void> {
    if (target !== undefined) {
      await target.database.read([], { user: this.identity.user, waitFor: position, timeoutMs, signal });
    } else if (!this.#localCopy.openDatabase?.isVisible(position)) {
      await this.#localCopy.use((database) => database.waitFor(position, timeoutMs, signal));
    }
  }

  /** Whether the results inside a write transaction can be provisional. */
  get hasOutputGate(): boolean {
    return this.#endpoint.node.options.databaseLimits.outputGate;
  }

  get #readLimits(): Pick<ReadOptions, 'timeoutMs' | 'maxBytes' | 'maxValueBytes' | 'user'> {
    const { node, maxResultBytes: maxBytes = Infinity } = this.#endpoint;
    const { maxResultBytes, maxValueBytes, queryTimeoutMs } = node.options.databaseLimits;
    return {
      timeoutMs: queryTimeoutMs,
      maxBytes: Math.min(maxResultBytes, maxBytes),
      maxValueBytes,
      user: this.identity.user,
    };
  }
}

function streamClosedError(): QuorateError {
  return new QuorateError('CANCELLED', 'the stream was closed');
}

/** Clients recognize this SQLite error code and retry. */
function lockTimeoutError(limitMs: number): QuorateError {
  return new QuorateError('DATABASE_LOCKED', `database is locked: waited ${limitMs} ms for other writers`, {
    hint: 'Retry, keep transactions short, or raise hrana-write-wait.',
    details: { sqliteErrorNumber: 5, limitMs },
  });
}

/** Longest replication path with a known lag: a replica does not know how far its upstream itself lags. */
const maxPathLengthWithKnownLag = 2;

/**
 * Runs a read at a consistency level.
 * @throws QuorateError TOO_STALE; WRONG_ROLE for a linearizable read on a replica; LEASE_LOST if the node cannot confirm that
 * it is primary; errors of `read`
 */
async function readAtConsistency<T>(
  node: Node,
  database: string,
  consistency: ReadConsistency | undefined,
  read: () => Promise<T>,
): Promise<T> {
  if (consistency === undefined) {
    return await read();
  }
  const managed = node.databases.get(database);
  if (consistency.level === 'linearizable') {
    // An idle group whose primary has failed elects one after its database was opened.
    await node.groups?.awaitPrimary(database);
  }
  const isPrimary = managed.require().settings.role === 'primary';
  if (!isPrimary && consistency.level === 'bounded') {
    checkLag(managed, consistency, node.groups?.find(database)?.leaseSilentMs ?? 0);
    return await read();
  }
  if (!isPrimary) {
    throw new QuorateError('WRONG_ROLE', `database ${database} is a replica; linearizable reads need the primary`, {
      hint: 'Send the read to the primary.',
    });
  }
  await node.groups?.policy.confirmTerm(database);
  // The result is up to date if this node was primary before the read and still is afterwards.
  await node.clusterView.confirmLeadership(database);
  const answer = await read();
  await node.clusterView.confirmLeadership(database);
  return answer;
}

function checkLag(
  { name, replicatorStatus, replicationPath }: ManagedDatabase,
  { maxLagMs = Infinity, maxLagTransactions = Infinity }: Extract<ReadConsistency, { level: 'bounded' }>,
  leaseSilentMs: number,
): void {
  const isConnected = replicatorStatus !== undefined && isInContactWithUpstream(replicatorStatus);
  if (!isConnected && maxLagTransactions !== Infinity) {
    throw tooStaleError(`replica ${name} is not connected to its primary, so its lag is unknown`);
  }
  if (replicationPath.length > maxPathLengthWithKnownLag) {
    throw tooStaleError(`replica ${name} follows another replica, so its lag is unknown`);
  }
  const { state, staleMs: streamStaleMs = Infinity, lagTransactions = Infinity } = replicatorStatus ?? {};
  // An idle primary keeps confirming to its waiting replicas that nothing has changed, even after it has lost its lease. So the time since
  // the last renewal of that lease also counts as staleness.
  const staleMs = Math.max(streamStaleMs, state === 'idle' ? leaseSilentMs : 0);
  if (staleMs > maxLagMs || lagTransactions > maxLagTransactions) {
    const age = Number.isFinite(staleMs) ? `${Math.ceil(staleMs)} ms` : 'an unknown time';
    throw tooStaleError(`replica ${name} may lag by ${age} and ${lagTransactions} transactions`);
  }
}

function tooStaleError(message: string): QuorateError {
  return new QuorateError('TOO_STALE', message, { hint: 'Read on another node, or allow a greater lag.' });
}

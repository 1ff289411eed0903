import path from 'node:path';
import {
  type BatchResult,
  type BatchStatement,
  type ChangedTransaction,
  type ChangeOptions,
  type Consistency,
  checkOptions,
  iterateChanges,
  outcomeOf,
  type QuorateDatabase,
  type ReadOptions,
  type Row,
  type RunResult,
  requireNotStopped,
  rowsOf,
  runBatch,
  type SqlParameters,
  stoppedBySignal,
  type Transaction,
  type TransactionOptions,
  TransactionScope,
  unknownOutcome,
  type WriteOptions,
} from '../api/interface.ts';
import {
  attachWriter,
  createPostNotifier,
  DeferredTransaction,
  decodePosition,
  encodePosition,
  IdleLimitedSnapshot,
  OutputGate,
  SharedPositions,
  type Writer,
} from '../database/interface.ts';
import { isQuorateError, QuorateError, withCaller } from '../errors/interface.ts';
import type { ReadConsistency } from '../node/interface.ts';
import type { Runtime } from '../runtime/interface.ts';
import { requireReleasedSavepoints } from '../sql-script/interface.ts';
import { ConnectionSettings, keyWithOwner, pragmaOf, splitStatements } from '../sqlite/interface.ts';
import { processGate } from './better-sqlite3/process-gate.ts';
import { EarlierDatabase } from './deprecated-methods.ts';
import { EmbeddedTransaction } from './embedded-transaction.ts';
import { HandleCounters } from './handle-counters.ts';
import { HandleWriter } from './handle-writer.ts';
import type { HostClient } from './host-client.ts';
import { HostFeed } from './host-feed.ts';
import type { Attachment } from './host-messages.ts';
import { handleClosed, LocalReader } from './local-reader.ts';
import { parametersNow, statementNow } from './parameters-now.ts';
import { waitForPosition } from './position-wait.ts';
import type { DatabaseStatus, Snapshot, SyncReadOptions, WaitOptions } from './types.ts';
import { CountingWriterPort } from './writer-port.ts';

/** Default timeout of `waitFor`, in milliseconds. */
const defaultWaitMs = 10_000;

/** Owner of the application's idempotency keys; never a user. */
const application = '';

/** What a handle needs to open a database. */
export interface DatabaseParts {
  readonly attachment: Attachment;
  readonly host: HostClient;
  readonly runtime: Pick<Runtime, 'clock' | 'timers'>;
  readonly onClose: (database: EmbeddedDatabase) => void;
}

/**
 * A handle to a database of this node, primary or replica. Reads run on the calling thread over their own connection. Writes go
 * to the writer thread and resolve when they are durable.
 */
export class EmbeddedDatabase extends EarlierDatabase implements QuorateDatabase {
  readonly name: string;
  readonly #host: HostClient;
  readonly #runtime: DatabaseParts['runtime'];
  readonly #limits: Attachment['limits'];
  readonly #onClose: (database: EmbeddedDatabase) => void;
  readonly #port: CountingWriterPort;
  readonly #writer: Writer;
  readonly #reader: LocalReader;
  readonly #settings: ConnectionSettings;
  readonly #counters = new HandleCounters();
  readonly #positions: SharedPositions;
  readonly #gate: OutputGate;
  readonly #isJoined: boolean;
  readonly #scope = new TransactionScope();
  readonly #transactions = new Set<EmbeddedTransaction>();
  readonly #feeds = new Set<HostFeed>();
  readonly #counted: Disposable;
  #closing: Promise<void> | undefined;

  /** @throws QuorateError IO_ERROR, DATABASE_CORRUPT when the file cannot be read */
  constructor({ attachment, host, runtime, onClose }: DatabaseParts) {
    const { name, directory, port, signals, limits, positions, isJoined = false } = attachment;
    super(limits.queryTimeoutMs);
    const settings = new ConnectionSettings((message) => process.emitWarning(message));
    this.name = name;
    this.#settings = settings;
    this.#host = host;
    this.#runtime = runtime;
    this.#limits = limits;
    this.#isJoined = isJoined;
    this.#onClose = onClose;
    this.#port = new CountingWriterPort(port, host.liveness, signals && createPostNotifier(signals));
    this.#port.onClose(() => this.#lose());
    this.#positions = new SharedPositions(positions);
    this.#gate = new OutputGate({
      positions: this.#positions,
      clock: runtime.clock,
      awaitChange: (txId, limitMs) => host.liveness.during(this.#positions.awaitCommitAfter(txId, limitMs)),
    });
    this.#writer = new HandleWriter(
      attachWriter({ name, port: this.#port, limits, positions: this.#positions }),
      settings,
    );
    this.#reader = new LocalReader({
      name,
      directory,
      positions: this.#positions,
      clock: runtime.clock,
      settings,
      counters: this.#counters,
    });
    this.#counted = processGate().countDatabase();
  }

  /**
   * Returns all rows of a query, which runs on this thread, like `allSync`. With `timeoutMs`, or a consistency level that the node
   * must check, it runs in another process instead, which does not block this thread and is stopped at the time limit.
   * @throws QuorateError SQL_ERROR, READ_ONLY_QUERY, INTEGER_OUT_OF_RANGE, QUERY_TIMEOUT, TOO_STALE, LEASE_LOST, WRONG_ROLE,
   * WAIT_TIMEOUT, RESULT_TOO_LARGE, OVERLOADED …
   */
  async all<R extends object = Row>(sql: string, args?: SqlParameters, options: ReadOptions = {}): Promise<R[]> {
    return await (isPlain(options)
      ? this.#gate.pass(() => this.#reader.allSync<R>(sql, args, options))
      : this.#readWith<R>(sql, args, options));
  }

  /** Returns the first row, or undefined if there is none. @throws as `all` does */
  async get<R extends object = Row>(
    sql: string,
    args?: SqlParameters,
    options: ReadOptions = {},
  ): Promise<R | undefined> {
    return isPlain(options)
      ? await this.#gate.pass(() => this.#reader.getSync<R>(sql, args, options))
      : (await this.#readWith<R>(sql, args, options))[0];
  }

  async #readWith<R extends object>(sql: string, args: SqlParameters | undefined, options: ReadOptions): Promise<R[]> {
    this.#requireOpen();
    const { consistency = 'session', timeoutMs, readBigInts = false, returnArrays } = checkOptions(options);
    const statement = { sql, parameters: parametersNow(args), counters: this.#counters.current };
    if (typeof consistency === 'object' && 'position' in consistency) {
      await this.waitFor(consistency.position, { timeoutMs });
      if (timeoutMs === undefined) {
        return await this.#gate.pass(() =>
          this.#reader.allSync<R>(sql, statement.parameters, { readBigInts, returnArrays }),
        );
      }
    }
    const request = { name: this.name, statement, bigint: readBigInts, timeoutMs, consistency: nodeLevel(consistency) };
    return rowsOf<R>(await this.#host.request('query', request), returnArrays);
  }

  /**
   * Reads the latest committed state without a promise. Prepared statements are cached by their SQL text.
   * @throws QuorateError SQL_ERROR, READ_ONLY_QUERY, INTEGER_OUT_OF_RANGE, INVALID_ARGUMENT, QUERY_TIMEOUT
   */
  allSync<R extends object = Row>(sql: string, args?: SqlParameters, options?: SyncReadOptions): R[] {
    return this.#gate.passSync(() => this.#reader.allSync<R>(sql, args, options));
  }

  /** Returns the first row, or undefined if there is none. @throws as `allSync` does */
  getSync<R extends object = Row>(sql: string, args?: SqlParameters, options?: SyncReadOptions): R | undefined {
    return this.#gate.passSync(() => this.#reader.getSync<R>(sql, args, options));
  }

  /**
   * Runs several reads against the same state, regardless of concurrent writes.
   * @param read must be synchronous
   * @throws QuorateError INVALID_ARGUMENT if `read` returns a promise; otherwise as `allSync` does
   */
  snapshot<T>(read: (snapshot: Snapshot) => T): T {
    return this.#reader.snapshot(read, this.#gate);
  }

  /**
   * Runs one statement in its own transaction. Resolves when it is durable and visible to reads.
   * @throws QuorateError SQL_ERROR, CONSTRAINT_VIOLATION, READ_ONLY_REPLICA, UNSUPPORTED_STATEMENT, OVERLOADED,
   * TRANSACTION_TOO_LARGE, DISK_FULL, COMMIT_IN_DOUBT …
   */
  async run<R extends object = Row>(sql: string, args?: SqlParameters, options?: WriteOptions): Promise<RunResult<R>> {
    this.#requireWritable();
    const rows =
      pragmaOf(sql) === undefined ? undefined : this.#gate.passSync(() => this.#reader.pragma<R>(sql, options));
    if (rows !== undefined) {
      return { rows, changes: 0, lastInsertRowid: 0, position: this.position(), acks: 0, repeated: false };
    }
    const { results, ...written } = await this.#transact<R>([{ sql, args }], options);
    return { ...(results[0] ?? unknownOutcome), ...written };
  }

  /** Runs several statements as one transaction: all or none take effect. @throws as `run` does */
  async batch(statements: readonly (string | BatchStatement)[], options?: WriteOptions): Promise<BatchResult> {
    this.#requireWritable();
    return await runBatch(statements, 0n, (current) => this.#transact(current, options));
  }

  /** Runs a script of several statements, such as a schema, as one transaction. @throws as `run` does */
  async exec(script: string, options?: WriteOptions): Promise<BatchResult> {
    const statements = splitStatements(script);
    requireReleasedSavepoints(statements);
    return await this.batch(statements, options);
  }

  async #transact<R extends object>(statements: readonly BatchStatement[], given: WriteOptions = {}) {
    const options = checkOptions(given);
    const { readBigInts: bigint, acks: level, key, signal } = options;
    requireNotStopped(signal);
    let stop = () => {};
    const onQueued = (stopWrite: () => void) => {
      stop = stopWrite;
    };
    const counted = statements.map((statement) => this.#counters.attachTo(statementNow(statement)));
    const written = this.#writer.transact(counted, {
      bigint,
      acks: level,
      key: keyWithOwner(key, application),
      onQueued: signal && onQueued,
    });
    const answer = signal && stoppedBySignal(written, { signal, timers: this.#runtime.timers, stop: () => stop() });
    const { results, position, acks } = await withCaller(answer ?? written);
    return {
      results: results.map((result) => outcomeOf<R>(result, options)),
      position: encodePosition(position),
      acks,
      repeated: results.length < statements.length,
    };
  }

  /**
   * Runs `action` in a transaction: commits when it resolves, rolls back when it throws. Other writes wait from the start of
   * the transaction, or from its first write if it is `deferred`. Resolves to the result of `action` when the transaction is
   * durable and visible to reads.
   * @throws what `action` throws; QuorateError TRANSACTION_TIMEOUT, READ_ONLY_REPLICA, COMMIT_IN_DOUBT …
   */
  async transaction<T>(action: (tx: Transaction) => Promise<T>, options: TransactionOptions = {}): Promise<T> {
    this.#requireWritable();
    checkOptions(options);
    const { deferred = false, key } = options;
    const session = deferred ? this.#deferred() : await withCaller(this.#writer.begin());
    const transaction = new EmbeddedTransaction(session, this.#counters);
    this.#transactions.add(transaction);
    try {
      const value = await this.#scope.run(() => action(transaction));
      await transaction.commit(keyWithOwner(key, application));
      return value;
    } catch (error) {
      await transaction.rollback();
      throw error;
    } finally {
      this.#transactions.delete(transaction);
    }
  }

  #deferred(): DeferredTransaction {
    const { transactionIdleTimeoutMs, transactionTotalTimeoutMs: totalTimeoutMs } = this.#limits;
    return new DeferredTransaction({
      pin: async () =>
        new IdleLimitedSnapshot(
          await this.#gate.passSnapshot(() => this.#reader.pin()),
          transactionIdleTimeoutMs,
          this.#runtime.timers,
        ),
      begin: () => this.#writer.begin(),
      runtime: this.#runtime,
      totalTimeoutMs,
      pragmas: this.#settings.pragmas,
    });
  }

  /** Returns the committed transactions with their changed rows, in order and as they happen. See `QuorateDatabase`. */
  changes<R extends object = Row>(options: ChangeOptions = {}): AsyncIterable<ChangedTransaction<R>> {
    this.#requireOpen();
    checkOptions(options);
    const { after, tables, where, rows, ignoreDrops, consumer } = options;
    const isFromNow = consumer === undefined && rows !== true;
    const start = after ?? (isFromNow ? this.position() : undefined);
    const wanted = { after: start, tables, where, rows, ignoreDrops, consumer };
    const open = () => {
      this.#requireOpen();
      const feed = new HostFeed(this.#host, { name: this.name, wanted }, () => this.#feeds.delete(feed));
      this.#feeds.add(feed);
      return feed;
    };
    return iterateChanges<R>(open, options);
  }

  /**
   * Returns a token for the state that reads on this node see now. Pass it to `waitFor` on a replica to read your own writes
   * there.
   */
  position(): string {
    return encodePosition(this.#isJoined ? this.#reader.position() : this.#positions.visiblePosition());
  }

  /**
   * Resolves when reads on this node see the transaction of a token. The token may come from any node.
   * @throws QuorateError WAIT_TIMEOUT, CANCELLED; INVALID_ARGUMENT for an invalid token; DIVERGED if the transaction was lost
   * in a failover
   */
  async waitFor(token: string, options: WaitOptions = {}): Promise<void> {
    this.#requireOpen();
    checkOptions(options);
    const { timeoutMs = defaultWaitMs, signal } = options;
    const position = decodePosition(token);
    const wait = waitForPosition(this.#positions, {
      name: this.name,
      position,
      timeoutMs,
      signal,
      clock: this.#runtime.clock,
    });
    await this.#host.liveness.during(wait).catch(async (error: unknown) => {
      throw await this.#explained(error);
    });
  }

  /** Adds why a replica gets nothing. */
  async #explained(error: unknown): Promise<unknown> {
    if (!isQuorateError(error) || error.code !== 'WAIT_TIMEOUT') {
      return error;
    }
    const { replication } = (await this.status().catch(() => undefined))?.open ?? {};
    return replication === undefined || replication.reason === ''
      ? error
      : new QuorateError(
          'WAIT_TIMEOUT',
          `${error.message}. Its upstream ${replication.upstream}: ${replication.reason}`,
          {
            cause: error,
            hint: 'Check the options with which the replica was opened, and that its upstream is running.',
            details: error.details,
          },
        );
  }

  /** Role, positions, replication lag and connected replicas. */
  async status(): Promise<DatabaseStatus> {
    this.#requireOpen();
    const [status] = await this.#host.request('status', { name: this.name });
    return status as DatabaseStatus;
  }

  /**
   * Exports a consistent copy as a plain SQLite file, without blocking reads or writes.
   * @returns the position token of the copy
   * @throws QuorateError IO_ERROR, DISK_FULL
   */
  async exportTo(file: string): Promise<string> {
    this.#requireOpen();
    return await this.#host.request('export', { name: this.name, path: path.resolve(file) });
  }

  /**
   * SHA-256 (hexadecimal) of the whole content: equal digests at equal positions mean equal data. Reads the entire database on
   * a separate thread.
   */
  async digest(): Promise<{ readonly position: string; readonly digest: string }> {
    this.#requireOpen();
    return await this.#host.request('digest', { name: this.name });
  }

  /** Ends change streams, rolls back open transactions, waits for pending writes and closes this handle. The database stays open in the node. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(): Promise<void> {
    await Promise.all([...this.#feeds].map((feed) => feed[Symbol.asyncDispose]()));
    await Promise.allSettled([...this.#transactions].map((transaction) => transaction.abort(this.#runtime.timers)));
    await this.#port.drained();
    this.#port.close();
    this.#lose();
    await this.#host.request('detach', { name: this.name }).catch(() => {});
  }

  /** The writer has ended because the database was closed or deleted, so its file must not be read any more. */
  #lose(): void {
    this.#reader.close();
    this.#counted[Symbol.dispose]();
    this.#onClose(this);
  }

  #requireOpen(): void {
    if (this.#closing !== undefined) {
      throw handleClosed(this.name);
    }
    this.#reader.requireOpen();
  }

  #requireWritable(): void {
    this.#requireOpen();
    this.#scope.refuseInside();
  }
}

/** Whether a read needs nothing but the current state of this node, which has everything written through a handle. */
function isPlain(options: ReadOptions): boolean {
  const { consistency = 'session', timeoutMs } = options ?? {};
  return timeoutMs === undefined && (consistency === 'session' || consistency === 'any');
}

/** The part of a consistency level that the node must enforce; undefined if there is none. */
function nodeLevel(consistency: Consistency): ReadConsistency | undefined {
  if (typeof consistency === 'object') {
    return 'position' in consistency ? undefined : { level: 'bounded', ...consistency };
  }
  return consistency === 'linearizable' ? { level: 'linearizable' } : undefined;
}

import { createHash } from 'node:crypto';
import { asQuorateError, assertInvariant, isQuorateError, QuorateError } from '../../errors/interface.ts';
import type { Clock, Runtime, Timer } from '../../runtime/interface.ts';
import {
  ConnectionSettings,
  classifyStatement,
  leavesTransactionOpen,
  type PragmaCall,
  parseSavepoint,
  quoteIdentifier,
  readStatement,
  readsContent,
  requireSavepointRoom,
  type Statement,
  type StatementDescription,
  type StatementResult,
  splitStatements,
  sqlError,
  type TransactionPragmas,
} from '../../sqlite/interface.ts';
import type { ReadSnapshot } from '../readers/snapshot-readers.ts';
import type { ClientTransaction, InteractiveTransaction, Position, TransactOptions } from '../types.ts';
import { transactionTimeout } from './write-errors.ts';

interface ResultFormat {
  /** Whether integers are returned as `bigint`. */
  readonly bigint: boolean;
}

interface DeferredOptions {
  /** Pins the latest committed state for reading. */
  readonly pin: () => Promise<ReadSnapshot>;
  /** Acquires the writer; undefined for a read-only transaction. */
  readonly begin: (() => Promise<InteractiveTransaction>) | undefined;
  /** Whether the first statement acquires the writer even if it only reads. Default false. */
  readonly isImmediate?: boolean | undefined;
  readonly runtime: Pick<Runtime, 'clock' | 'timers'>;
  /** Time limit for the part before the first write, in milliseconds. */
  readonly totalTimeoutMs: number;
  /** Pragmas of the transaction; `begin` sets them on the writer. */
  readonly pragmas: TransactionPragmas | undefined;
}

/**
 * A transaction that starts like SQLite's plain `BEGIN`: the first read pins a snapshot, the first write acquires the writer, and a
 * read-only transaction never does.
 *
 * SQLite refuses that first write if anything was committed since the snapshot. Here the reads are repeated on the writer instead. If the
 * results are the same, the transaction continues on the latest state, and the client cannot tell the difference. A snapshot that was lost,
 * because its process ended or the transaction was idle, is replaced in the same way.
 */
export class DeferredTransaction implements ClientTransaction {
  readonly #options: DeferredOptions;
  readonly #readHistory: ReadHistory;
  readonly #totalTimeoutTimer: Timer;
  readonly #settings: ConnectionSettings;
  /** Pragmas set before the first write, by name; they are repeated on the writer's connection. */
  readonly #pragmas = new Map<string, Statement>();
  /** Savepoints set before the first write, the outermost first. */
  readonly #savepoints: string[] = [];
  #snapshot: ReadSnapshot | undefined;
  #writer: InteractiveTransaction | undefined;
  /** Set when a repeated read had another result. All later writes fail with it. */
  #conflict: QuorateError | undefined;
  #acquireError: QuorateError | undefined;
  /** `by-client` stands for an error that few need, and that is slow to create. */
  #endReason: QuorateError | 'by-client' | undefined;
  #lastRequest: Promise<unknown> = Promise.resolve();

  constructor(options: DeferredOptions) {
    this.#options = options;
    const { runtime, totalTimeoutMs } = options;
    this.#readHistory = new ReadHistory(runtime.clock);
    this.#settings = new ConnectionSettings(() => {}, options.pragmas);
    const expire = () => this.#end(transactionTimeout('total', totalTimeoutMs));
    this.#totalTimeoutTimer = runtime.timers.after(totalTimeoutMs, expire);
  }

  /** Whether the transaction is still usable after this error, which is so if it only failed to acquire the writer. */
  survives(error: QuorateError): boolean {
    return error === this.#acquireError && this.#endReason === undefined;
  }

  run(statement: Statement, options: TransactOptions = {}): Promise<StatementResult> {
    return this.#serialize(async () => {
      this.#requireOpen();
      return this.#writer?.run(statement, options) ?? (await this.#runDeferred(statement, options));
    });
  }

  describe(sql: string): Promise<StatementDescription> {
    return this.#serialize(async () => {
      this.#requireOpen();
      return await (this.#writer?.describe(sql) ?? this.#readMetadata((snapshot) => snapshot.describe(sql)));
    });
  }

  /** @returns undefined when nothing was written */
  commit(key?: string): Promise<Position | undefined> {
    return this.#serialize(async () => {
      this.#requireOpen();
      this.#end();
      try {
        return await this.#writer?.commit(key);
      } catch (error) {
        this.#endReason = leavesTransactionOpen(error) ? undefined : this.#endReason;
        throw error;
      }
    });
  }

  rollback(): Promise<void> {
    return this.#serialize(async () => {
      this.#end();
      await this.#writer?.rollback();
    });
  }

  /** Runs requests in order, even if the caller does not wait for the answers. */
  #serialize<T>(action: () => Promise<T>): Promise<T> {
    const result = this.#lastRequest.then(action);
    this.#lastRequest = result.catch(() => {});
    return result;
  }

  #requireOpen(): void {
    if (this.#endReason === 'by-client') {
      throw new QuorateError('TRANSACTION_CLOSED', 'the transaction has already ended');
    }
    if (this.#endReason !== undefined) {
      throw this.#endReason;
    }
  }

  #end(reason: QuorateError | 'by-client' = 'by-client'): void {
    this.#endReason ??= reason;
    this.#totalTimeoutTimer.cancel();
    this.#releaseSnapshot();
  }

  #releaseSnapshot(): void {
    this.#snapshot?.release();
    this.#snapshot = undefined;
  }

  async #runDeferred(statement: Statement, options: TransactOptions): Promise<StatementResult> {
    const kind = classifyStatement(statement.sql);
    if (kind === 'transaction-control') {
      return this.#runSavepoint(statement.sql);
    }
    const setting = kind === 'pragma' ? transactionPragmaOf(statement.sql) : undefined;
    const bigint = options.bigint ?? false;
    if (setting !== undefined) {
      return this.#runPragma(setting, { bigint });
    }
    const { begin, isImmediate = false } = this.#options;
    const mayWrite = begin !== undefined;
    if (!isImmediate && (kind === 'read' || kind === 'pragma' || !mayWrite)) {
      try {
        return await this.#read(statement, { bigint });
      } catch (error) {
        if (!mayWrite || asQuorateError(error).code !== 'READ_ONLY_QUERY') {
          throw error;
        }
      }
    }
    const writer = await this.#acquireWriter();
    return await writer.run(statement, options);
  }

  async #read(statement: Statement, { bigint }: ResultFormat): Promise<StatementResult> {
    this.#snapshot ??= await this.#options.pin();
    return await this.#readSnapshot((snapshot) => {
      const query = () => snapshot.query(this.#settings.forSharedReader(statement), { bigint });
      // A read that depends only on the connection or the time, such as `SELECT random()`, is not repeated for validation.
      return readsContent(statement.sql) ? this.#readHistory.add({ statement, bigint }, query) : query();
    });
  }

  /** Sets or answers a transaction pragma without a connection. */
  #runPragma(setting: PragmaCall, { bigint }: ResultFormat): StatementResult {
    // SQLite ignores foreign_keys inside a transaction.
    if (setting.argument !== null && setting.name !== 'foreign_keys') {
      this.#settings.set(setting, { inTransaction: false });
      this.#pragmas.set(setting.name, { sql: `PRAGMA ${setting.name} = ${this.#settings.valueOf(setting.name)}` });
    }
    const answer = this.#settings.resultOfPragma(setting);
    return bigint ? answer : { ...answer, rows: answer.rows.map((row) => row.map(Number)) };
  }

  /** Reads metadata without keeping a snapshot pinned, so the next read may see a newer state. */
  async #readMetadata<Result>(action: (snapshot: ReadSnapshot) => Promise<Result>): Promise<Result> {
    if (this.#snapshot !== undefined) {
      return await this.#readSnapshot(action);
    }
    const snapshot = await this.#options.pin();
    return await action(snapshot).finally(() => snapshot.release());
  }

  /** Reads the pinned snapshot; if it is lost, pins another one that shows the same data. */
  async #readSnapshot<Result>(action: (snapshot: ReadSnapshot) => Promise<Result>): Promise<Result> {
    const snapshot = this.#snapshot;
    assertInvariant(snapshot !== undefined, 'a snapshot is pinned before it is read');
    try {
      return await action(snapshot);
    } catch (error) {
      if (!isSnapshotLost(error)) {
        throw error;
      }
      const next = await this.#pinAgain(snapshot, error);
      this.#snapshot = next;
      return await action(next);
    }
  }

  /** @throws QuorateError `reason` when the data that was read may have changed */
  async #pinAgain(lost: ReadSnapshot, reason: unknown): Promise<ReadSnapshot> {
    lost.release();
    const next = await this.#options.pin();
    const run = (statement: Statement, { bigint = false }: TransactOptions = {}) => next.query(statement, { bigint });
    const isSame = await this.#validateReads({ position: next.position, run });
    if (isSame && this.#endReason === undefined) {
      return next;
    }
    next.release();
    this.#requireOpen();
    throw reason;
  }

  async #acquireWriter(): Promise<InteractiveTransaction> {
    try {
      this.#writer = await this.#beginOnWriter();
    } catch (error) {
      this.#acquireError = asQuorateError(error);
      throw this.#acquireError;
    }
    this.#totalTimeoutTimer.cancel();
    this.#releaseSnapshot();
    return this.#writer;
  }

  async #beginOnWriter(): Promise<InteractiveTransaction> {
    if (this.#options.begin === undefined || this.#conflict !== undefined) {
      throw this.#conflict ?? new QuorateError('READ_ONLY_QUERY', 'the transaction is read-only');
    }
    const writer = await this.#options.begin();
    try {
      if (!(await this.#validateReads(writer))) {
        // Later writes must fail, too: without this one they would commit half of the transaction.
        this.#conflict = readConflictError();
        throw this.#conflict;
      }
      this.#requireOpen();
      const savepoints = this.#savepoints.map((name) => ({ sql: `SAVEPOINT ${quoteIdentifier(name)}` }));
      for (const statement of [...this.#pragmas.values(), ...savepoints]) {
        await writer.run(statement);
      }
      return writer;
    } catch (error) {
      await writer.rollback().catch(() => {});
      throw error;
    }
  }

  /** Whether the earlier reads of this transaction give the same results in `target`, as in optimistic concurrency control. */
  async #validateReads(target: Pick<InteractiveTransaction, 'position' | 'run'>): Promise<boolean> {
    const pinned = this.#snapshot?.position;
    const { txId, term } = target.position;
    const isLatest = pinned?.txId === txId && pinned.term === term;
    return isLatest || this.#readHistory.isEmpty || (await this.#readHistory.hasSameResultsIn(target));
  }

  /** Runs SAVEPOINT, RELEASE or ROLLBACK TO before the first write, when only the names of the savepoints need to be tracked. */
  #runSavepoint(sql: string): StatementResult {
    const { action, name } = parseSavepoint(sql);
    const at = this.#savepoints.lastIndexOf(name);
    if (action === 'savepoint') {
      requireSavepointRoom(this.#savepoints.length);
      this.#savepoints.push(name);
    } else if (at < 0) {
      throw sqlError(`no such savepoint: ${name}`);
    } else {
      this.#savepoints.length = action === 'release' ? at : at + 1;
    }
    return { columns: [], columnTypes: [], rows: [], changes: 0, lastInsertRowid: 0n };
  }
}

/** The transaction pragma in a statement, if it is one. */
function transactionPragmaOf(sql: string): PragmaCall | undefined {
  // Reading every statement of a long text would take as much memory as a client wants.
  const [first, second] = splitStatements(sql, 1);
  // A client-scoped pragma, such as `foreign_keys`, is stored for one client instead of being set for all.
  return first !== undefined && second === undefined ? readStatement(first).clientScopedPragma : undefined;
}

/** The error for a failed validation of reads. Clients know SQLite's code for it: https://www.sqlite.org/rescode.html#busy_snapshot */
function readConflictError(): QuorateError {
  return new QuorateError(
    'DATABASE_LOCKED',
    'database is locked: data that this transaction has read may have changed',
    {
      hint: 'Roll back and retry the whole transaction. Use BEGIN IMMEDIATE if it reads before it writes.',
      details: { sqliteErrorNumber: 517, sqliteCode: 'SQLITE_BUSY_SNAPSHOT' },
    },
  );
}

/** Limits for repeating reads: their number, and the milliseconds that they took together. */
const maxReads = 100;
const maxReadMs = 1_000;

/** Maximum number of values in one result, and of bytes in all statements. */
const maxValues = 100_000;
const maxStatementBytes = 1024 * 1024;

interface Read extends ResultFormat {
  readonly statement: Statement;
}

interface RecordedRead extends Read {
  readonly digest: string;
}

/** The reads of a transaction, kept as long as they can be repeated without delaying other writes. */
class ReadHistory {
  readonly #clock: Clock;
  readonly #reads: RecordedRead[] = [];
  #statementBytes = 0;
  #readMs = 0;
  #canValidate = true;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get isEmpty(): boolean {
    return this.#canValidate && this.#reads.length === 0;
  }

  /** Runs a read and stores a digest of its result. */
  async add({ statement, bigint }: Read, run: () => Promise<StatementResult>): Promise<StatementResult> {
    const startMs = this.#clock.monotonicMs();
    const result = await run().catch((error: unknown) => {
      // After READ_ONLY_QUERY or a lost snapshot, the statement runs again. Any other error may reveal data to the client, and has no
      // digest, so the reads can no longer be validated.
      this.#canValidate &&= isSnapshotLost(error) || (isQuorateError(error) && error.code === 'READ_ONLY_QUERY');
      throw error;
    });
    this.#readMs += this.#clock.monotonicMs() - startMs;
    this.#statementBytes += statementSizeBytes(statement);
    this.#canValidate &&=
      this.#reads.length < maxReads &&
      this.#readMs <= maxReadMs &&
      this.#statementBytes <= maxStatementBytes &&
      result.rows.length * result.columns.length <= maxValues;
    if (this.#canValidate) {
      this.#reads.push({ statement, bigint, digest: digestOf(result) });
    } else {
      this.#reads.length = 0;
    }
    return result;
  }

  /** Whether all reads give the same results again. */
  async hasSameResultsIn(transaction: Pick<InteractiveTransaction, 'run'>): Promise<boolean> {
    if (!this.#canValidate) {
      return false;
    }
    const repeated = this.#reads.map(async ({ statement, bigint, digest }) => {
      return digestOf(await transaction.run(statement, { bigint })) === digest;
    });
    // A statement that now fails, for example because its table is gone, counts as a different result.
    const outcomes = await Promise.allSettled(repeated);
    return outcomes.every((outcome) => outcome.status === 'fulfilled' && outcome.value);
  }
}

/** Whether a read failed because its snapshot was lost: its process ended, or the transaction was idle for too long. */
function isSnapshotLost(error: unknown): boolean {
  return isQuorateError(error) && (error.code === 'TRANSACTION_CLOSED' || error.code === 'TRANSACTION_TIMEOUT');
}

/** Approximate size of a statement with its values. */
export function statementSizeBytes({ sql, parameters = [] }: Statement): number {
  const values = Array.isArray(parameters) ? parameters : Object.values(parameters);
  const bytes = (value: unknown) => (typeof value === 'string' || value instanceof Uint8Array ? value.length : 0);
  return values.reduce<number>((sum, value) => sum + bytes(value), sql.length);
}

/** SHA-256 of the column names and all values, each with its type and length. */
function digestOf({ columns, rows }: StatementResult): string {
  const hash = createHash('sha256').update(`${columns.length};`);
  for (const row of [columns, ...rows]) {
    for (const value of row) {
      const content = value instanceof Uint8Array ? value : Buffer.from(String(value));
      hash.update(`${value === null ? 'null' : typeof value}:${content.length}:`);
      hash.update(content);
    }
  }
  return hash.digest('base64');
}

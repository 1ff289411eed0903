import type { Position } from '../../position/interface.ts';
import { BoundedCache, isFastPathOn, type Runtime, type Timer, type Timers } from '../../runtime/interface.ts';
import {
  type QueryCost,
  ReadConnection,
  rowBytes,
  type Statement,
  type StatementResult,
} from '../../sqlite/interface.ts';
import type { ReadOptions, ReadRequest, WriterSeqlock } from './read-queue.ts';
import type { QueryOutcome, ReadAnswer } from './reader-messages.ts';

/** Maximum number of open files; the least recently used one is closed first. */
const maxFiles = 64;

/** Maximum number of statements in one request. */
const maxStatements = 10;

/** How long reads may run before the event loop continues with other work, in milliseconds. */
const maxTickMs = 5;

/**
 * Runs short reads on the node's thread, which costs a fraction of sending them to a reader process (a child process that runs queries).
 * A statement must have run quickly in a reader process. It must also look up rows by unique keys only, or be one that a time limit can
 * interrupt; a reader process then runs it again. A read can still be slow, on a slow disk or if it skips a large value in the row; the
 * average time for each file is therefore limited.
 */
export class ShortReads implements Disposable {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>;
  /** An LRU cache of the open files, by path. */
  readonly #files = new BoundedCache<string, ShortReadFile>(maxFiles, (file) => file.close());
  #lastUsedFile: ShortReadFile | undefined;
  readonly #pausedFiles: ReadonlySet<string>;
  /** Resolves when the event loop has continued. */
  #nextTick: Promise<void> | undefined;
  /** Time that reads have taken in this tick, in milliseconds. */
  #tickMs = 0;
  #answeredCount = 0;
  /** When the last short read ended, by the monotonic clock in milliseconds. */
  lastAnsweredAtMs = 0;
  /** Fast paths are on unless the environment variable QUORATE_FAST_PATHS_OFF names them. */
  readonly #isEnabled = isFastPathOn('node-lookups');
  #isClosed = false;

  /** @param pausedFiles files that must not be read now */
  constructor(runtime: Pick<Runtime, 'clock' | 'timers'>, pausedFiles: ReadonlySet<string>) {
    this.#runtime = runtime;
    this.#pausedFiles = pausedFiles;
  }

  get status(): { readonly answered: number; readonly files: number; readonly maxFiles: number } {
    return { answered: this.#answeredCount, files: this.#files.size, maxFiles };
  }

  /** Records that a reader process has run these requests quickly, which makes their statements candidates for short reads. */
  recordQuickRuns(requests: readonly ReadRequest[], outcomes: readonly QueryOutcome[]): void {
    for (const [index, { filePath, statements, options }] of requests.entries()) {
      const outcome = outcomes[index];
      const [first] = statements;
      if (
        first !== undefined &&
        this.#isEnabled &&
        !this.#isClosed &&
        statements.length === 1 &&
        !options.describe &&
        outcome?.kind === 'answer'
      ) {
        const file = this.#files.get(filePath) ?? new ShortReadFile(filePath, this.#runtime.timers);
        this.#markRecentlyUsed(filePath, file);
        file.record(first.sql, outcome.answer);
      }
    }
  }

  /**
   * Runs statements in one snapshot; undefined if a reader process must run them, also to report an error.
   * @param sinceMs the present time by the monotonic clock, in milliseconds
   */
  async answer(
    filePath: string,
    statements: readonly Statement[],
    options: ReadOptions,
    sinceMs = this.#runtime.clock.monotonicMs(),
  ): Promise<ReadAnswer | undefined> {
    const { clock } = this.#runtime;
    let startMs = sinceMs;
    while (this.#tickMs > maxTickMs) {
      await this.#nextTick;
      startMs = clock.monotonicMs();
    }
    const file = this.#pausedFiles.has(filePath) ? undefined : this.#files.get(filePath);
    const isEligible = !options.describe && !options.signal?.aborted && statements.length <= maxStatements;
    if (!isEligible || !file?.mayAnswer(statements, startMs)) {
      return undefined;
    }
    this.#markRecentlyUsed(filePath, file);
    const answer = file.answer(statements, options, startMs);
    const endMs = clock.monotonicMs();
    this.lastAnsweredAtMs = endMs;
    file.chargeTime(endMs - startMs, endMs);
    this.#chargeTickTime(endMs - startMs);
    if (answer !== undefined) {
      this.#answeredCount += 1;
      for (const result of answer.results) {
        result.elapsedMs = (endMs - startMs) / answer.results.length;
      }
    }
    return answer;
  }

  #chargeTickTime(elapsedMs: number): void {
    this.#tickMs += elapsedMs;
    if (this.#tickMs > maxTickMs / 2) {
      this.#nextTick ??= this.#runtime.timers.sleep(0).then(() => {
        this.#nextTick = undefined;
        this.#tickMs = 0;
      });
    }
  }

  #markRecentlyUsed(filePath: string, file: ShortReadFile): void {
    if (file === this.#lastUsedFile) {
      return;
    }
    this.#lastUsedFile = file;
    this.#files.setNewest(filePath, file);
  }

  /** Closes the connection to a file. */
  release(filePath: string): void {
    this.#files.get(filePath)?.close();
    this.#files.delete(filePath);
    this.#lastUsedFile = undefined;
  }

  [Symbol.dispose](): void {
    this.#isClosed = true;
    for (const filePath of this.#files.keys()) {
      this.release(filePath);
    }
  }
}

/** Maximum number of statements for which a verdict is kept, and of prepared ones. */
const maxVerdicts = 100;

/** Maximum size of one value. When a statement finds a larger one, a reader process runs it again. */
const maxValueBytes = 64 * 1024;

/** A lookup never waits for a lock: the node's thread would miss the renewal of its lease meanwhile. A reader process waits instead. */
const connectionOptions = { maxValueBytes, maxCachedStatements: maxVerdicts, busyTimeoutMs: 0 };

/** The time budget of a read, and by how much all reads together may exceed their budgets, in milliseconds. */
const budgetPerReadMs = 0.5;
const maxExcessMs = 30;

/**
 * A query that is no key lookup runs here only if it took a reader process less than `qualifyingMs`, about what passing it on costs. It is
 * interrupted after `limitMs`.
 */
const queryTimes = { qualifyingMs: 0.25, limitMs: 2 } as const;

/** When reads exceed their budget, short reads of the file are suspended for this many times the excess. */
const pauseFactor = 50;

/** How long short reads are suspended for a file that cannot be opened normally, in milliseconds. */
const unreadablePauseMs = 10_000;

/** After so many reads without a write in between, the next ones share a snapshot. */
const readsBeforeSharing = 8;

/** How long they share it, in milliseconds: SQLite cannot shorten its WAL meanwhile. */
const maxSharedMs = 10;

/** A statement that a reader process has run quickly. */
interface Candidate extends Position {
  readonly elapsedMs: number;
}

/**
 * A candidate, or the cost of a statement whose bytecode was examined. Preparing a statement can be slow, too, so only candidates are
 * examined. A `slow` one is interruptible, but has not been quick enough yet.
 */
type StatementVerdict = Candidate | QueryCost | 'slow';

function isQualified(verdict: StatementVerdict | undefined): boolean {
  return verdict === 'lookup' || verdict === 'interruptible';
}

/** The position of the content, which stays valid while the writer's seqlock has this version. */
interface CachedPosition {
  readonly writer: WriterSeqlock;
  readonly version: number;
  readonly position: Position;
}

/** Undefined if the results are too large. */
function answerOf(
  results: readonly StatementResult[],
  { txId, term }: Position,
  maxBytes: number,
): ReadAnswer | undefined {
  let bytes = 0;
  for (const { rows } of results) {
    bytes = rows.reduce((sum, row) => sum + rowBytes(row), bytes);
  }
  return bytes > maxBytes ? undefined : { results, appliedTxId: txId, appliedTerm: term };
}

/** The short reads of one file, over a connection of their own. */
class ShortReadFile {
  readonly #filePath: string;
  readonly #verdicts = new BoundedCache<string, StatementVerdict>(maxVerdicts);
  #connection: ReadConnection | undefined;
  /** The first position at which this connection saw the current schema. */
  #schemaSince: Position | undefined;
  #schemaVersion: number | undefined;
  #cachedPosition: CachedPosition | undefined;
  /** Number of reads that have used the cached position. */
  #readsAtCachedPosition = 0;
  readonly #timers: Timers;
  readonly #wantsTimeLimits = isFastPathOn('node-queries');
  readonly #mayShareSnapshot = isFastPathOn('shared-snapshots');
  /** Set while reads share a snapshot; it ends that snapshot. */
  #sharedSnapshotTimer: Timer | undefined;
  #excessMs = 0;
  #pausedUntilMs = 0;

  constructor(filePath: string, timers: Timers) {
    this.#timers = timers;
    this.#filePath = filePath;
  }

  /** Records that a reader process has run a statement quickly. */
  record(sql: string, { appliedTxId: txId, appliedTerm: term, results }: ReadAnswer): void {
    const verdict = this.#verdicts.get(sql);
    const elapsedMs = results[0]?.elapsedMs ?? 0;
    if (typeof verdict !== 'string' || (verdict === 'slow' && elapsedMs <= queryTimes.qualifyingMs)) {
      this.#verdicts.set(sql, { txId, term, elapsedMs });
    }
  }

  mayAnswer(statements: readonly Statement[], nowMs: number): boolean {
    const isPossible = ({ sql }: Statement) => {
      const verdict = this.#verdicts.get(sql);
      return typeof verdict === 'object' || isQualified(verdict);
    };
    return nowMs >= this.#pausedUntilMs && statements.every(isPossible);
  }

  /** Runs statements in one snapshot; undefined if a reader process must run them, also to report an error. */
  answer(statements: readonly Statement[], options: ReadOptions, nowMs: number): ReadAnswer | undefined {
    try {
      const connection = this.#open(nowMs);
      return (
        connection &&
        (this.#readAtCachedPosition(connection, statements, options) ??
          this.#readInSnapshot(connection, statements, options))
      );
    } catch {
      // One of the statements may have found a large value or taken too long, so all must qualify in a reader process again.
      for (const { sql } of statements) {
        this.#verdicts.delete(sql);
      }
      return undefined;
    }
  }

  /** Pauses the short reads of this file if they take too long on average, for example because its disk is slow. */
  chargeTime(elapsedMs: number, nowMs: number): void {
    this.#excessMs = Math.max(0, this.#excessMs + elapsedMs - budgetPerReadMs);
    if (this.#excessMs > maxExcessMs) {
      this.#pausedUntilMs = nowMs + this.#excessMs * pauseFactor;
      this.#excessMs = 0;
      // The cause may also be a query whose tables have grown, so those with loops must qualify again.
      for (const sql of [...this.#verdicts.keys()].filter((sql) => this.#verdicts.get(sql) === 'interruptible')) {
        this.#verdicts.set(sql, 'slow');
      }
    }
  }

  close(): void {
    this.#endSharedSnapshot();
    this.#connection?.close();
    this.#connection = undefined;
  }

  /** Undefined if the disk is full or read-only: then each read needs its own connection. */
  #open(nowMs: number): ReadConnection | undefined {
    if (this.#connection === undefined) {
      this.#pausedUntilMs = nowMs + unreadablePauseMs;
      const options = { ...connectionOptions, wantsTimeLimits: this.#wantsTimeLimits };
      const connection = ReadConnection.open(this.#filePath, options);
      if (connection.isSingleUse) {
        connection.close();
        return undefined;
      }
      this.#connection = connection;
      this.#pausedUntilMs = 0;
    }
    return this.#connection;
  }

  /**
   * Runs a single statement without reading the position and the schema, which would take four more statements. The cached ones are valid
   * if the writer's seqlock is unchanged before and after the statement. Otherwise this returns undefined, because the result may include a
   * later transaction.
   */
  #readAtCachedPosition(
    connection: ReadConnection,
    statements: readonly Statement[],
    { bigint, maxBytes, writer }: ReadOptions,
  ): ReadAnswer | undefined {
    const [statement] = statements;
    const cached = this.#cachedPosition;
    if (cached === undefined || cached.writer !== writer || cached.version !== writer.seqlockVersion) {
      return undefined;
    }
    if (statement === undefined || statements.length > 1 || !isQualified(this.#verdicts.get(statement.sql))) {
      return undefined;
    }
    this.#shareSnapshotIfQuiet(connection);
    const results = [this.#query(connection, statement, bigint)];
    return cached.version === writer.seqlockVersion ? answerOf(results, cached.position, maxBytes) : undefined;
  }

  /** Runs a statement whose cost is known to be bounded. */
  #query(connection: ReadConnection, statement: Statement, bigint: boolean | undefined): StatementResult {
    const run = () => connection.query(statement, { bigint });
    return connection.withTimeLimit === undefined || this.#verdicts.get(statement.sql) === 'lookup'
      ? run()
      : connection.withTimeLimit(queryTimes.limitMs, run);
  }

  /** While the writer does nothing, reads share a snapshot: SQLite then needs no locks, which take half of the time of a lookup. */
  #shareSnapshotIfQuiet(connection: ReadConnection): void {
    this.#readsAtCachedPosition += 1;
    if (
      this.#mayShareSnapshot &&
      this.#readsAtCachedPosition > readsBeforeSharing &&
      this.#sharedSnapshotTimer === undefined
    ) {
      connection.pin();
      this.#sharedSnapshotTimer = this.#timers.after(maxSharedMs, () => this.#endSharedSnapshot());
    }
  }

  #endSharedSnapshot(): void {
    if (this.#sharedSnapshotTimer !== undefined) {
      this.#sharedSnapshotTimer.cancel();
      this.#sharedSnapshotTimer = undefined;
      this.#connection?.unpin();
    }
  }

  /** Runs statements in one snapshot, with its position. */
  #readInSnapshot(
    connection: ReadConnection,
    statements: readonly Statement[],
    { bigint, maxBytes, writer }: ReadOptions,
  ): ReadAnswer | undefined {
    this.#endSharedSnapshot();
    this.#readsAtCachedPosition = 0;
    const version = writer?.seqlockVersion ?? 1;
    return connection.snapshot(() => {
      const position = connection.visiblePosition();
      this.#checkSchema(connection, position);
      const isUnchanged = writer !== undefined && version % 2 === 0 && writer.seqlockVersion === version;
      this.#cachedPosition = isUnchanged ? { writer, version, position } : undefined;
      if (!statements.every(({ sql }) => this.#qualifies(connection, sql))) {
        return undefined;
      }
      const results = statements.map((statement) => this.#query(connection, statement, bigint));
      return answerOf(results, position, maxBytes);
    });
  }

  /** Forgets all verdicts when the schema has changed: a key lookup may have become a scan. */
  #checkSchema(connection: ReadConnection, position: Position): void {
    const version = connection.schemaVersion();
    if (version !== this.#schemaVersion) {
      this.#verdicts.clear();
      this.#schemaVersion = version;
      this.#schemaSince = position;
    }
  }

  #qualifies(connection: ReadConnection, sql: string): boolean {
    const candidate = this.#verdicts.get(sql);
    if (typeof candidate === 'object') {
      const { txId, term } = this.#schemaSince ?? candidate;
      const ranUnderCurrentSchema = candidate.term === term && candidate.txId >= txId;
      if (ranUnderCurrentSchema) {
        this.#verdicts.set(sql, verdictOf(connection, sql, candidate));
      } else {
        this.#verdicts.delete(sql);
      }
    }
    return isQualified(this.#verdicts.get(sql));
  }
}

function verdictOf(connection: ReadConnection, sql: string, { elapsedMs }: Candidate): StatementVerdict {
  const cost = connection.costOf(sql);
  if (cost !== 'interruptible') {
    return cost;
  }
  if (connection.withTimeLimit === undefined) {
    return 'unbounded';
  }
  return elapsedMs <= queryTimes.qualifyingMs ? cost : 'slow';
}

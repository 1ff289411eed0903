import assert from 'node:assert/strict';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { inspect, isDeepStrictEqual } from 'node:util';
import { type ErrorCode, isQuorateError, type QuorateError } from '../../errors/interface.ts';
import { identifierOf, tokenize } from '../../sql-text/interface.ts';
import type { CapturedTransaction, Statement, TransactionPragmas } from '../driver/types.ts';
import { findDamage } from '../files/database-file.ts';
import { allowsChunks, type PrimaryOptions } from '../files/primary-options.ts';
import type { SchemaSnapshot } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { assertLoggedValues } from './logged-values.ts';
import { contentOf, foreignKeyErrorMessage, noChanges, type Outcome, PlainSqlite } from './plain-sqlite.ts';
import { ReplicatedPair, recordsOf } from './replicated-pair.ts';

/** What was compared when a difference was found. */
export type Check = 'primary' | 'outcome' | 'content' | 'logged values' | 'replay' | 'replica' | 'restore' | 'export';

export class Difference extends Error {
  readonly check: Check;

  constructor(check: Check, cause: unknown) {
    super(`${check}: ${String(cause)}`, { cause });
    this.check = check;
  }
}

export interface ComparisonOptions {
  readonly limits?: PrimaryOptions;
  /** The folder in which the databases get their own. */
  readonly parent?: string | undefined;
}

export interface ClientOptions {
  /** `foreignKeys` counts only for the first client of a commit batch. */
  readonly pragmas?: TransactionPragmas;
  /** The first client of a commit batch runs without a savepoint, so that aborting it rolls back the batch. */
  readonly undoesBatch?: boolean;
}

/** Errors that SQLite alone has, too. */
const sqliteErrors: readonly ErrorCode[] = ['SQL_ERROR', 'CONSTRAINT_VIOLATION', 'DISK_FULL'];

const limitErrors: Partial<Record<keyof PrimaryOptions, ErrorCode>> = {
  maxTransactionBytes: 'TRANSACTION_TOO_LARGE',
  maxResultBytes: 'RESULT_TOO_LARGE',
  maxDatabaseBytes: 'DATABASE_FULL',
};

/**
 * A primary, its replica and a database of SQLite alone, which are given the same statements and must do the same. The methods can be
 * called in any order: they begin the client transaction and the commit batch that they need. They throw a `Difference`.
 */
export class SqliteComparison implements Disposable {
  readonly pair: ReplicatedPair;
  /** Errors with which the primary may refuse what SQLite alone would do. */
  readonly #allowedRefusals: ReadonlySet<ErrorCode | undefined>;
  #plainSqlite: PlainSqlite | undefined;
  /** The records of each transaction of the open commit batch. */
  #batch: CapturedTransaction[][] = [];
  #foreignKeys = true;
  #inClient = false;
  #replayDifference: QuorateError | undefined;
  /**
   * What became of the last ANALYZE. SQLite plans with statistics that were rolled back until it reloads the schema. A primary does that
   * at other times than SQLite alone, because the clients of a commit batch share one transaction.
   */
  #statistics: 'committed' | 'uncommitted' | 'rolled back' = 'committed';

  constructor({ limits = {}, parent }: ComparisonOptions = {}) {
    const onDifference = (difference: QuorateError) => {
      this.#replayDifference ??= difference;
    };
    // `replay` makes the primary apply each of its records to a copy in memory, and report where the contents differ.
    this.pair = new ReplicatedPair({ ...limits, replay: { onDifference } }, parent);
    this.#plainSqlite = new PlainSqlite(path.join(this.pair.directory, 'plain.sqlite'));
    // With chunks, `maxTransactionBytes` is far above what a test writes.
    const reachable = Object.keys(limits).filter((limit) => limit !== 'maxTransactionBytes' || !allowsChunks(limits));
    const limitErrorCodes = reachable.map((limit) => limitErrors[limit as keyof PrimaryOptions]);
    this.#allowedRefusals = new Set(['UNSUPPORTED_STATEMENT', ...limitErrorCodes]);
  }

  get inBatch(): boolean {
    return this.pair.primary.inTransaction;
  }

  get inClient(): boolean {
    return this.#inClient;
  }

  get comparesWithPlainSqlite(): boolean {
    return this.#plainSqlite !== undefined;
  }

  /** SQLite damages its file when a trigger deletes the row that an upsert is about to update. Nothing can be compared after that. */
  get isDamaged(): boolean {
    return findDamage(this.pair.primary.mergeConnection.db, 'integrity') !== undefined;
  }

  /** Runs one transaction in which nothing may fail, and compares. */
  runAndCompare(...transaction: string[]): void {
    const failed = this.run(transaction).filter((outcome) => typeof outcome === 'string');
    assert.deepEqual(failed, [], transaction.join('; '));
    this.assertEqual();
  }

  /**
   * Runs and commits one transaction. Statements that fail are left out, as in an interactive transaction, until one ends it.
   * @returns for each statement, and for the end of the transaction, the number of changed rows or the message of the error
   */
  run(transaction: readonly string[]): (number | string)[] {
    const outcomes: Outcome[] = [];
    this.beginClient();
    for (const sql of transaction) {
      if (this.#inClient) {
        outcomes.push(this.execute({ sql }));
      }
    }
    if (this.#inClient) {
      outcomes.push(this.endClient());
    }
    this.commit();
    assert.ok(this.comparesWithPlainSqlite, 'SQLite alone has done the same');
    return outcomes.map((outcome) => (typeof outcome === 'string' ? outcome : outcome.changes));
  }

  beginClient({ pragmas = {}, undoesBatch = false }: ClientOptions = {}): void {
    if (this.#inClient) {
      return;
    }
    const { primary } = this.pair;
    const isFirst = !this.inBatch;
    if (isFirst) {
      this.#foreignKeys = pragmas.foreignKeys ?? true;
      primary.begin({ foreignKeys: this.#foreignKeys });
    }
    primary.beginClient({ pragmas, mayUndoBatch: isFirst && undoesBatch });
    this.#plainSqlite?.begin({ ...pragmas, foreignKeys: this.#foreignKeys });
    this.#inClient = true;
  }

  execute(statement: Statement): Outcome {
    this.beginClient();
    const schema = this.pair.primary.mergeConnection.catalogue.current;
    const result = this.#catchClientError(() => this.pair.primary.run(statement, { bigint: true }));
    const outcome = isQuorateError(result) ? result.message : result;
    if (this.#plainSqlite !== undefined && !this.#isRefusal(result)) {
      const onPlainSqlite = this.#plainSqlite.run(statement, outcome);
      if (onPlainSqlite === 'database or disk is full' && this.inBatch && !this.#plainSqlite.inTransaction) {
        // SQLITE_FULL undoes only the statement if that has a journal, which the capture triggers of a primary can cause.
        // https://sqlite.org/lang_transaction.html allows both outcomes.
        this.#plainSqlite.repeatTransaction();
      }
      if (
        typeof outcome !== 'string' ||
        typeof onPlainSqlite !== 'string' ||
        !this.#mayReportEitherError(outcome, onPlainSqlite, schema)
      ) {
        this.#compare(this.#plainSqlite, this.#ordered(statement, outcome), this.#ordered(statement, onPlainSqlite));
      }
      expectEqual(
        'outcome',
        { inTransaction: this.inBatch },
        { inTransaction: this.#plainSqlite?.inTransaction ?? this.inBatch },
      );
    }
    if (/^ANALYZE/.test(statement.sql)) {
      this.#statistics = 'uncommitted';
    } else if (/^ROLLBACK/.test(statement.sql)) {
      this.#settleStatistics('rolled back');
    }
    if (!this.inBatch) {
      this.rollback();
    }
    return outcome;
  }

  /** Prepares a statement without running it, as drivers do to learn its columns. */
  describe(sql: string): void {
    this.#catchClientError(() => this.pair.primary.describe(sql));
  }

  /** Completes the client transaction, or aborts it if the primary refuses that. */
  endClient(): Outcome {
    if (!this.#inClient) {
      return noChanges;
    }
    const result = this.#catchClientError(() => this.pair.primary.endClient());
    const outcome = isQuorateError(result) ? result.message : noChanges;
    if (this.#plainSqlite !== undefined && !this.#isRefusal(result)) {
      const onPlainSqlite = this.#plainSqlite.commit();
      if (this.#isFailedFts3Commit(onPlainSqlite)) {
        this.stopComparingWithPlainSqlite();
      } else {
        this.#compare(this.#plainSqlite, outcome, onPlainSqlite);
      }
    }
    if (isQuorateError(result)) {
      this.abortClient();
    } else {
      this.#inClient = false;
      const records = recordsOf(result);
      const operations = Buffer.concat(records.map((record) => record.operations));
      this.#batch.push(operations.length === 0 ? [] : records);
      runCheck('logged values', () => assertLoggedValues(this.pair.primary, operations));
    }
    return outcome;
  }

  abortClient(): void {
    this.pair.primary.abortClient();
    this.#settleStatistics('rolled back');
    this.#plainSqlite?.rollback();
    this.#inClient = false;
    if (!this.inBatch) {
      this.rollback();
    }
  }

  /** Commits the batch, and applies it to the replica. Its records would be in the log by now, so nothing may refuse it any more. */
  commit(): void {
    this.endClient();
    if (this.inBatch) {
      runCheck('primary', () => this.#commitPrimary());
      this.#plainSqlite?.keepBatch();
      this.#settleStatistics('committed');
      for (const records of this.#batch.splice(0).filter(({ length }) => length > 0)) {
        this.pair.captured.push(...records);
        runCheck('replica', () => this.pair.apply(...records));
      }
    }
    if (this.#replayDifference !== undefined) {
      throw new Difference('replay', this.#replayDifference);
    }
  }

  #settleStatistics(state: 'committed' | 'rolled back'): void {
    if (this.#statistics === 'uncommitted') {
      this.#statistics = state;
    }
  }

  #commitPrimary(): void {
    try {
      this.pair.primary.commit();
    } catch (error) {
      if (!isQuorateError(error) || !this.#isFailedFts3Commit(error.message)) {
        throw error;
      }
      this.stopComparingWithPlainSqlite();
      this.pair.recover(this.#batch.flat());
    }
  }

  /**
   * FTS3 fails the COMMIT of SQLite, also without Quorate, if a rollback to a savepoint has removed the `…_stat` table that it had just
   * created. A primary then recovers the transaction from its log.
   */
  #isFailedFts3Commit(outcome: Outcome): boolean {
    const { tables } = this.pair.primary.mergeConnection.catalogue.current;
    const lacksTable = ({ name, sql }: TableShape) => /USING fts3/i.test(sql) && !tables.has(`${name}_stat`);
    return outcome === 'SQL logic error' && tables.values().some(lacksTable);
  }

  /** Rolls back the batch with its completed client transactions, as after a failed write to the log. */
  rollback(): void {
    this.pair.primary.rollback();
    this.#settleStatistics('rolled back');
    this.#plainSqlite?.undoBatch();
    this.#batch = [];
    this.#inClient = false;
  }

  /** Commits, and runs VACUUM. */
  compact(): void {
    this.commit();
    this.pair.compact();
    this.#plainSqlite?.compact();
  }

  /** From now on, only the primary and its replica are compared. */
  stopComparingWithPlainSqlite(): void {
    this.#plainSqlite?.[Symbol.dispose]();
    this.#plainSqlite = undefined;
  }

  /** Commits, and compares the contents. */
  assertEqual(): void {
    this.commit();
    if (this.#plainSqlite !== undefined) {
      using primary = new DatabaseSync(this.pair.primaryFile, { readOnly: true });
      const content = contentOf(primary);
      for (const [name, rows] of Object.entries(this.#plainSqlite.content())) {
        expectEqual('content', { [name]: content[name] }, { [name]: rows });
      }
    }
    runCheck('replica', () => this.pair.assertEqual());
  }

  [Symbol.dispose](): void {
    this.stopComparingWithPlainSqlite();
    this.pair[Symbol.dispose]();
  }

  /** Returns the errors that a client can cause. Any other, such as INTERNAL, is a fault of the primary. */
  #catchClientError<Result>(action: () => Result): Result | QuorateError {
    try {
      return action();
    } catch (error) {
      if (isQuorateError(error) && (sqliteErrors.includes(error.code) || this.#isRefusal(error))) {
        return error;
      }
      throw new Difference('primary', error);
    }
  }

  #isRefusal(result: unknown): boolean {
    return isQuorateError(result) && this.#allowedRefusals.has(result.code);
  }

  /** Sorts the rows of a query without ORDER BY, if the two databases may have planned it with different statistics. */
  #ordered({ sql }: Statement, outcome: Outcome): Outcome {
    const isUnordered = this.#statistics === 'rolled back' && /^SELECT/.test(sql) && !/ORDER BY/.test(sql);
    if (typeof outcome === 'string' || !isUnordered) {
      return outcome;
    }
    return { ...outcome, rows: outcome.rows.toSorted((a, b) => inspect(a).localeCompare(inspect(b))) };
  }

  #compare(plain: PlainSqlite, onPrimary: Outcome, onPlainSqlite: Outcome): void {
    if (plain.choosesRandomRowids) {
      return this.stopComparingWithPlainSqlite();
    }
    if (
      (onPrimary === foreignKeyErrorMessage) !== (onPlainSqlite === foreignKeyErrorMessage) &&
      (plain.hasSelfReferencingSetNull || plain.hasOrphans)
    ) {
      // SQLite has miscounted the rows without a parent (see `PlainSqlite.run`), so it is no model any more.
      return this.stopComparingWithPlainSqlite();
    }
    if (typeof onPrimary === 'string' || typeof onPlainSqlite === 'string') {
      return expectEqual('outcome', onPrimary, onPlainSqlite);
    }
    const { changes, rows, lastInsertRowid } = onPrimary;
    expectEqual('outcome', { changes, rows }, { changes: onPlainSqlite.changes, rows: onPlainSqlite.rows });
    expectEqual('outcome', { lastInsertRowid }, { lastInsertRowid: onPlainSqlite.lastInsertRowid ?? lastInsertRowid });
  }

  /** Whether a statement has two faults, and SQLite reports the one that comes first in an order that it does not specify. */
  #mayReportEitherError(onPrimary: string, onPlainSqlite: string, before: SchemaSnapshot): boolean {
    const messages = [onPrimary, onPlainSqlite];
    // ALTER TABLE checks the rows of sqlite_schema one by one. VACUUM and a change of roles sort them by their type.
    const [type, otherType] = messages.map((message) => /^error in (index|view|trigger) /.exec(message)?.[1]);
    if (type !== undefined && otherType !== undefined) {
      return type !== otherType;
    }
    // An UPDATE inside a trigger cannot be repeated in SQLite's order after its violation has ended the transaction (DESIGN.md).
    const [table, otherTable] = messages.map((message) => /^(?:UNIQUE|NOT NULL) .*?: (.*?)\./.exec(message)?.[1]);
    if (this.inBatch || table === undefined || table !== otherTable) {
      return false;
    }
    return before.rows.triggers.some(({ sql }) => updatedTables(sql ?? '').includes(table));
  }
}

/** The names in `UPDATE [OR …] name SET`. */
function updatedTables(sql: string): string[] {
  const tokens = tokenize(sql);
  return tokens.flatMap((token, i) => (tokens[i + 1]?.text === 'SET' ? [identifierOf(sql, token)] : []));
}

function expectEqual(check: Check, onPrimary: unknown, onPlainSqlite: unknown): void {
  if (!isDeepStrictEqual(onPrimary, onPlainSqlite)) {
    const format = (value: unknown) => inspect(value, { depth: 4, breakLength: 160, maxStringLength: 200 });
    throw new Difference(check, `the primary has ${format(onPrimary)}, but SQLite alone has ${format(onPlainSqlite)}`);
  }
}

function runCheck(check: Check, action: () => void): void {
  try {
    action();
  } catch (error) {
    throw new Difference(check, error);
  }
}

/** Brings one database up to date with a folder of migrations. */
import { isDeepStrictEqual } from 'node:util';
import { type HistoryRow, readSchemaState, type SchemaState } from '../admin/interface.ts';
import { checkOptions, flag, milliseconds, type OptionRules, text } from '../api/interface.ts';
import { asQuorateError, decideRetry, endsWithFailover, QuorateError } from '../errors/interface.ts';
import { createBackoff, createNodeRuntime, type Runtime } from '../runtime/interface.ts';
import { RequestConnection, Script, ScriptRunner } from '../sql-script/interface.ts';
import { foldCase } from '../sql-text/interface.ts';
import { earlierFaultyTable, needsForeignKeysOff } from './foreign-key-check.ts';
import { migrationError } from './migration-errors.ts';
import { type FolderOptions, type Migration, type MigrationFolder, readMigrationFolder } from './migration-folder.ts';
import { type MigrationPlan, planMigrations, refuseSimilarNames } from './migration-plan.ts';
import {
  baselineTransaction,
  isHistoryChanged,
  mayKeepSchema,
  migrationTransaction,
  multiPrimarySql,
} from './migration-transaction.ts';
import { SchemaCheck } from './schema-check.ts';
import { referencedTables } from './schema-outline.ts';

/** The methods of a database that migrations use. Those of `quorate` and `quorate/client` have them. */
export interface MigrationTarget {
  all(sql: string): Promise<readonly HistoryRow[]>;
  batch(statements: readonly string[]): Promise<unknown>;
}

export interface MigrateOptions extends FolderOptions {
  /** The last migration that the database has although its history lacks it; `none` to trust the history whatever the schema is. */
  readonly baseline?: string | undefined;
  /** Only warn about a file that was edited after it ran. Default false: that fails with MIGRATION_CONFLICT. */
  readonly allowEdited?: boolean | undefined;
  /** Milliseconds for which a migration is repeated during a failover or an overload. Default 60,000. */
  readonly retryMs?: number | undefined;
}

export const migrateRules: OptionRules<MigrateOptions> = {
  table: text,
  ignoreFiles: text,
  baseline: text,
  allowEdited: flag,
  retryMs: milliseconds,
};

export interface MigrationResult {
  /** The names of the migrations that this call has applied. */
  readonly applied: readonly string[];
  /** Where the history and the folder disagree without harm. */
  readonly warnings: readonly string[];
}

const defaultRetryMs = 60_000;
const backoffMs = { initial: 20, max: 1_000 };

/**
 * Applies the migrations of a folder that a database lacks, each in one transaction with its entry in the history. Several processes may do
 * this at the same time.
 * @param folder of Drizzle or Prisma, or with numbered SQL files
 * @throws QuorateError MIGRATION_CONFLICT; the error of the failed migration, which has left no trace; COMMIT_IN_DOUBT, after which the call can be repeated
 */
export async function migrate(
  database: MigrationTarget,
  folder: string | URL,
  options: MigrateOptions = {},
): Promise<MigrationResult> {
  checkOptions(options, migrateRules);
  const runtime = createNodeRuntime();
  return await new Migrator(runtime, readMigrationFolder(runtime.files, folder, options), options).run(database);
}

/** How often the state of a database is read until it stays the same. */
const maxStateReads = 10;

interface DatabasePlan extends MigrationPlan {
  /** The migrations of the baseline that the history lacks. */
  readonly unrecorded: readonly Migration[];
}

/** The state of one call of `Migrator.run` across its attempts. */
interface Progress {
  readonly applied: string[];
  readonly warnings: Set<string>;
  /** See `foreignKeyCheck`. */
  readonly faultyTables: string[];
  /** Rows of the history with which the baseline is recorded; at least one. */
  baselineRows: number;
  /** The migration whose transaction was sent last, unless that has succeeded. */
  current: Migration | undefined;
  /** The statements of that transaction. */
  statements?: readonly string[];
  /** The error of an attempt that may have committed it. */
  doubt: QuorateError | undefined;
  /** Undefined until an attempt has failed, and again after each success. */
  retryUntilMs: number | undefined;
}

/** Applies one folder to any number of databases. */
export class Migrator {
  readonly folder: MigrationFolder;
  readonly #runtime: Runtime;
  readonly #options: MigrateOptions;
  readonly #check: SchemaCheck;

  /** @throws QuorateError INVALID_ARGUMENT if the baseline is not in the folder */
  constructor(runtime: Runtime, folder: MigrationFolder, options: MigrateOptions) {
    this.#runtime = runtime;
    this.folder = folder;
    this.#options = options;
    this.#check = new SchemaCheck(folder, options.baseline);
  }

  /** Schema and history take two queries, between which another client may migrate. So they are read again if they seem to disagree. */
  async readState(database: MigrationTarget): Promise<SchemaState> {
    const { tool, table } = this.folder;
    let previous: SchemaState | undefined;
    for (let reads = 1; ; reads += 1) {
      const state = await readSchemaState((sql) => database.all(sql), { [tool]: table });
      const agree = Object.keys(this.#check.judge(state)).length === 0;
      if (agree || isDeepStrictEqual(state, previous) || reads === maxStateReads) {
        return state;
      }
      previous = state;
    }
  }

  /**
   * @param options.hasBegun whether this client has already sent a migration, so that the history is its own work
   * @throws QuorateError MIGRATION_CONFLICT
   */
  plan(state: SchemaState, { hasBegun = false } = {}): DatabasePlan {
    const { unrecorded = [], warning, conflict } = hasBegun ? {} : this.#check.judge(state);
    const { pending, warnings } = planMigrations(this.folder, state.history?.rows ?? [], {
      ...this.#options,
      unrecorded,
    });
    if (conflict !== undefined) {
      throw conflict;
    }
    if (!this.#check.trustsHistory) {
      refuseSimilarNames(this.folder, state.history?.rows ?? [], pending);
    }
    return { pending, unrecorded, warnings: warning === undefined ? warnings : [warning, ...warnings] };
  }

  /** @param around wraps the transaction of each migration @throws as `migrate` does */
  async run(database: MigrationTarget, around: Around = (_, apply) => apply()): Promise<MigrationResult> {
    const { clock, random, timers } = this.#runtime;
    const backoff = createBackoff(random, backoffMs.initial, backoffMs.max);
    const progress: Progress = {
      applied: [],
      warnings: new Set(),
      faultyTables: [],
      baselineRows: 1,
      current: undefined,
      doubt: undefined,
      retryUntilMs: undefined,
    };
    for (;;) {
      try {
        return await this.#attempt(database, progress, around);
      } catch (thrown) {
        const error = asQuorateError(thrown);
        if (noteFaultyTable(progress, error)) {
          continue;
        }
        const isTransient = isHistoryChanged(error) || error.retryable || endsWithFailover(error);
        progress.retryUntilMs ??= clock.monotonicMs() + (this.#options.retryMs ?? defaultRetryMs);
        const hasTime = clock.monotonicMs() < progress.retryUntilMs;
        // The check of the history protects a transaction as a key would.
        const idempotency = progress.current === undefined ? 'no-effect' : 'caller-key';
        const { action, doubt } = decideRetry({ idempotency, error, isTransient, hasTime, doubt: progress.doubt });
        progress.doubt = doubt;
        if (action !== 'repeat') {
          throw finalError(progress, error, { isTransient });
        }
      }
      await timers.sleep(backoff.nextDelayMs());
    }
  }

  async #attempt(database: MigrationTarget, progress: Progress, around: Around): Promise<MigrationResult> {
    const { folder } = this;
    const state = await this.readState(database);
    const rows = state.history?.rows ?? [];
    // A failover can lose the record of the baseline.
    const hasBegun = progress.statements !== undefined && rows.length >= progress.baselineRows;
    const { pending, unrecorded, warnings } = this.plan(state, { hasBegun });
    for (const warning of warnings) {
      progress.warnings.add(warning);
    }
    const rowCount = rows.length + unrecorded.length;
    if (unrecorded.length > 0) {
      progress.baselineRows = rowCount;
      await database.batch(baselineTransaction(folder, unrecorded, { rowCount: rows.length, sample: rows[0] }));
    }
    if (progress.current !== undefined && !pending.includes(progress.current)) {
      noteEnd(progress, { isOwn: progress.doubt !== undefined });
    }
    const needsHub = pending.some(mayKeepSchema) && (await database.all(multiPrimarySql)).length > 0;
    const hasDrop = pending.some(({ changes }) => changes.some(({ kind }) => kind === 'drop'));
    const parents = hasDrop ? referencedTables([...state.objects.values()]) : [];
    for (const [index, migration] of pending.entries()) {
      progress.current = migration;
      const history = { rowCount: rowCount + index, sample: rows[0] };
      const hasKeysOff = needsForeignKeysOff(parents, pending.slice(0, index + 1));
      const statements = migrationTransaction(folder, migration, history, {
        needsHub,
        hasKeysOff,
        faultyTables: progress.faultyTables,
      });
      await around(migration, () => runAsOneRequest(database, statements, progress));
      noteEnd(progress, { isOwn: true });
    }
    return { applied: [...new Set(progress.applied)], warnings: [...progress.warnings] };
  }
}

async function runAsOneRequest(
  database: MigrationTarget,
  script: readonly string[],
  progress: Progress,
): Promise<void> {
  const connection = new RequestConnection((statements) => {
    // An error names its statement by the index in the request.
    progress.statements = statements;
    return database.batch(statements);
  });
  // A migration is stopped through its request.
  const { signal } = new AbortController();
  await new Script(new ScriptRunner(connection), { isAtomicFrom: () => true }).runStatements(script, signal);
}

function failedStatement({ statements = [] }: Progress, error: QuorateError): string | undefined {
  return statements[Number(error.details?.['statement'])];
}

/** Returns whether the transaction has failed on a foreign key that was already faulty, which the next attempt leaves out. */
function noteFaultyTable(progress: Progress, error: QuorateError): boolean {
  const table = earlierFaultyTable(failedStatement(progress, error), error.message);
  if (table === undefined || progress.faultyTables.includes(foldCase(table))) {
    return false;
  }
  progress.faultyTables.push(foldCase(table));
  progress.warnings.add(`the foreign keys of ${table} were not checked, because one of them refers to no unique key`);
  return true;
}

type Around = (migration: Migration, apply: () => Promise<void>) => Promise<void>;

/** Notes that the current migration is in the history. @param isOwn false if another client has applied it */
function noteEnd(progress: Progress, { isOwn }: { readonly isOwn: boolean }): void {
  if (isOwn && progress.current !== undefined) {
    progress.applied.push(progress.current.name);
  }
  progress.current = undefined;
  progress.doubt = undefined;
  progress.retryUntilMs = undefined;
}

/** An error of the SQL ends all doubt: the check of the history came before it, and has shown that no earlier attempt committed. */
function finalError(
  progress: Progress,
  error: QuorateError,
  { isTransient }: { readonly isTransient: boolean },
): QuorateError {
  const { current, doubt } = progress;
  if (current === undefined) {
    return error;
  }
  const isRefused = !isTransient && ['SQL_ERROR', 'CONSTRAINT_VIOLATION'].includes(error.code);
  if (doubt !== undefined && !isRefused) {
    return new QuorateError('COMMIT_IN_DOUBT', `${current.name} may have been applied: ${error.message}`, {
      cause: error,
      hint: 'Run the migration again. It applies nothing twice.',
    });
  }
  if (isHistoryChanged(error)) {
    return new QuorateError('TOO_STALE', `${current.name}: this node shows another history than the primary has`, {
      hint: 'Run the migration again, or on the primary.',
    });
  }
  return migrationError(current, error, failedStatement(progress, error));
}

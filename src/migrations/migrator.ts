/** Brings one database up to date with a folder of migrations. */
import { type HistoryRow, historySql, readSchemaState } from '../admin/interface.ts';
import { checkOptions, flag, milliseconds, type OptionRules, text } from '../api/interface.ts';
import { asQuorateError, decideRetry, endsWithFailover, QuorateError } from '../errors/interface.ts';
import { createBackoff, createNodeRuntime, type Runtime } from '../runtime/interface.ts';
import { type Migration, type MigrationFolder, readMigrationFolder } from './migration-folder.ts';
import { planMigrations } from './migration-plan.ts';
import {
  baselineTransaction,
  isHistoryChanged,
  mayKeepSchema,
  migrationError,
  migrationTransaction,
  multiPrimarySql,
} from './migration-transaction.ts';

/** The methods of a database that migrations use. Those of `quorate` and `quorate/client` have them. */
export interface MigrationTarget {
  all(sql: string): Promise<readonly HistoryRow[]>;
  batch(statements: readonly string[]): Promise<unknown>;
}

export interface MigrateOptions {
  /** The table with the history. Default: that of the tool which has written the folder. */
  readonly table?: string | undefined;
  /** For a database that has tables but no history: the name of the last migration that it already has. */
  readonly baseline?: string | undefined;
  /** Only warn about a file that was edited after it ran. Default false: that fails with MIGRATION_CONFLICT. */
  readonly allowEdited?: boolean | undefined;
  /** Milliseconds for which a migration is repeated during a failover or an overload. Default 60,000. */
  readonly retryMs?: number | undefined;
}

export const migrateRules: OptionRules<MigrateOptions> = {
  table: text,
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
  return await new Migrator(runtime, readMigrationFolder(runtime.files, folder, options.table), options).run(database);
}

/** The rows of the history; none if its table does not exist. */
export async function readHistory(
  database: MigrationTarget,
  { table }: MigrationFolder,
): Promise<readonly HistoryRow[]> {
  try {
    return await database.all(historySql(table));
  } catch (thrown) {
    const { code, message } = asQuorateError(thrown);
    if (code === 'SQL_ERROR' && message.includes('no such table')) {
      return [];
    }
    throw thrown;
  }
}

/** The state of one call of `Migrator.run` across its attempts. */
interface Progress {
  readonly applied: string[];
  readonly warnings: string[];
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
  readonly #baseline: readonly Migration[];

  /** @throws QuorateError INVALID_ARGUMENT if the baseline is not in the folder */
  constructor(runtime: Runtime, folder: MigrationFolder, options: MigrateOptions) {
    this.#runtime = runtime;
    this.folder = folder;
    this.#options = options;
    const { migrations } = folder;
    this.#baseline = migrations.slice(
      0,
      migrations.findIndex(({ name }) => [name, `${name}.sql`].includes(options.baseline ?? '')) + 1,
    );
    if (options.baseline !== undefined && this.#baseline.length === 0) {
      throw new QuorateError('INVALID_ARGUMENT', `the folder has no migration ${options.baseline}`, {
        hint: 'Use the name of the file or subfolder of the last migration that the databases already have.',
      });
    }
  }

  /** @param around wraps the transaction of each migration @throws as `migrate` does */
  async run(database: MigrationTarget, around: Around = (_, apply) => apply()): Promise<MigrationResult> {
    const { clock, random, timers } = this.#runtime;
    const backoff = createBackoff(random, backoffMs.initial, backoffMs.max);
    const progress: Progress = {
      applied: [],
      warnings: [],
      current: undefined,
      doubt: undefined,
      retryUntilMs: undefined,
    };
    for (;;) {
      try {
        return await this.#attempt(database, progress, around);
      } catch (thrown) {
        const error = asQuorateError(thrown);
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
    const rows = await this.#historyWithBaseline(database, progress);
    const { pending, warnings } = planMigrations(folder, rows, this.#options);
    if (progress.current !== undefined && !pending.includes(progress.current)) {
      noteEnd(progress, { isOwn: progress.doubt !== undefined });
    }
    const needsHub = pending.some(mayKeepSchema) && (await database.all(multiPrimarySql)).length > 0;
    for (const [index, migration] of pending.entries()) {
      progress.current = migration;
      const history = { rowCount: rows.length + index, sample: rows[0] };
      const statements = migrationTransaction(folder, migration, history, { needsHub });
      progress.statements = statements;
      await around(migration, async () => void (await database.batch(statements)));
      noteEnd(progress, { isOwn: true });
    }
    return { applied: [...new Set(progress.applied)], warnings: [...progress.warnings, ...warnings] };
  }

  async #historyWithBaseline(database: MigrationTarget, { warnings }: Progress): Promise<readonly HistoryRow[]> {
    const { folder } = this;
    const rows = await readHistory(database, folder);
    if (rows.length > 0 || this.#baseline.length === 0) {
      return rows;
    }
    // A new database has none of these migrations.
    const { objects } = await readSchemaState((sql) => database.all(sql), { [folder.tool]: folder.table });
    if (objects.size > 0) {
      await database.batch(baselineTransaction(folder, this.#baseline));
      warnings.push(
        `the migrations up to ${this.#baseline.at(-1)?.name} were recorded as the baseline, and did not run`,
      );
    }
    return await readHistory(database, folder);
  }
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
  { current, doubt, statements = [] }: Progress,
  error: QuorateError,
  { isTransient }: { readonly isTransient: boolean },
): QuorateError {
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
  return migrationError(current.name, error, statements[Number(error.details?.['statement'])]);
}

/** Migrates many databases: first the templates and some canaries, then the rest, then those that have appeared meanwhile. */
import {
  type DatabaseStatusJson,
  databaseNameFilter,
  type SelectedDatabase,
  selectDatabases,
} from '../admin/interface.ts';
import { checkOptions, type OptionRule, type OptionRules, object, text } from '../api/interface.ts';
import { limitValues, type OptionValues, rolloutOptions } from '../config/interface.ts';
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import type { Runtime } from '../runtime/interface.ts';
import {
  type DatabaseFailures,
  type DatabaseNotes,
  forEachDatabase,
  groupFailures,
  groupNotes,
  NodeCircuitBreaker,
} from './many-databases.ts';
import { readMigrationFolder } from './migration-folder.ts';
import { type MigrateOptions, type MigrationResult, type MigrationTarget, Migrator, migrateRules } from './migrator.ts';

/** The databases of a server or a cluster. */
export interface DatabaseSource {
  /** All that the user may read. */
  list(): Promise<readonly DatabaseStatusJson[]>;
  use<Result>(name: string, action: (database: MigrationTarget) => Promise<Result>): Promise<Result>;
}

export interface RolloutOptions extends MigrateOptions {
  /** Names, comma-separated; `*` matches any text. */
  readonly databases: string;
  /** Names that are left out, in the same format. */
  readonly exclude?: string | undefined;
  /** Databases from which others are created, in the same format. They go first. Default: the selected ones with `template` in their name. */
  readonly templates?: string | undefined;
  /** Number of databases that go next, one after the other. The run stops if one of them or a template fails. Default 3. */
  readonly canaries?: number | undefined;
  /** Number of databases that are migrated at the same time for each node. Default 4. */
  readonly concurrency?: number | undefined;
  /** Called after each database. */
  readonly onProgress?: ((progress: RolloutProgress) => void) | undefined;
  /** Ends the run after the databases that are being migrated. */
  readonly signal?: AbortSignal | undefined;
}

export interface RolloutProgress {
  /** Databases that have succeeded or failed. */
  readonly done: number;
  readonly failed: number;
  /** It grows when databases appear. */
  readonly total: number;
}

export interface RolloutReport {
  /** Whether every selected database has every migration. */
  readonly complete: boolean;
  /** Number of databases that this run has changed. */
  readonly migrated: number;
  /** Number of those that had everything. */
  readonly current: number;
  readonly failures: readonly DatabaseFailures[];
  /** Why the run has ended early, if it has. */
  readonly stopped: string | undefined;
  /** The databases that it has not reached. */
  readonly remaining: readonly string[];
  /** Selected databases that get their schema from another one. */
  readonly skipped: readonly DatabaseNotes[];
  readonly warnings: readonly DatabaseNotes[];
}

/** The error PARTIAL_FAILURE of a run over many databases. */
export class IncompleteMigrationError extends QuorateError {
  readonly report: RolloutReport;

  constructor(report: RolloutReport) {
    const { failures, remaining, migrated, current, stopped } = report;
    const missing = failures.reduce((sum, { databases }) => sum + databases.length, remaining.length);
    const cause = stopped ?? failures[0]?.message;
    super('PARTIAL_FAILURE', `${missing} of ${missing + migrated + current} databases are not up to date: ${cause}`, {
      hint: 'Remove the cause, and run the migration again. It continues where it has ended.',
    });
    this.report = report;
  }
}

/** Lists that one run works through. Further databases would have to appear outdated faster than it migrates them. */
const maxRounds = 10;

const checkedElsewhere: OptionRule = { accepts: () => true, hint: '' };

const rolloutRules: OptionRules<RolloutOptions> = {
  ...migrateRules,
  databases: text,
  exclude: text,
  templates: text,
  canaries: checkedElsewhere,
  concurrency: checkedElsewhere,
  onProgress: { accepts: (value) => typeof value === 'function', hint: 'Use a function.' },
  signal: object,
};

/** @throws IncompleteMigrationError unless all databases have all migrations; QuorateError DATABASE_NOT_FOUND, INVALID_ARGUMENT … */
export async function migrateDatabases(
  { source, runtime }: { readonly source: DatabaseSource; readonly runtime: Runtime },
  folder: string | URL,
  options: RolloutOptions,
): Promise<RolloutReport> {
  checkOptions(options, rolloutRules, ['databases']);
  const migrator = new Migrator(runtime, readMigrationFolder(runtime.files, folder, options), options);
  const report = await new Rollout(source, migrator, options).run();
  if (!report.complete) {
    throw new IncompleteMigrationError(report);
  }
  return report;
}

type Patterns = Pick<RolloutOptions, 'databases' | 'exclude' | 'templates'>;

/** The databases that the patterns select, with the templates. */
function selected(statuses: readonly DatabaseStatusJson[], patterns: Patterns): SelectedDatabase[] {
  const { databases, exclude, templates } = patterns;
  const included = templates === undefined ? databases : `${databases},${templates}`;
  return selectDatabases(statuses, databaseNameFilter(included, exclude));
}

/** @throws QuorateError DATABASE_NOT_FOUND if patterns select nothing, or a name without `*` is unknown: that is probably a typing error */
export function requireSelection(statuses: readonly DatabaseStatusJson[], patterns: Patterns): SelectedDatabase[] {
  const { databases, templates, exclude } = patterns;
  const selection = selected(statuses, patterns);
  const lists = templates === undefined ? [databases] : [databases, templates];
  const known = new Set(statuses.map(({ database }) => database));
  const names = lists.flatMap((list) => list.split(',').map((name) => name.trim()));
  const unmatched =
    names.find((name) => !name.includes('*') && !known.has(name)) ??
    lists.find((list) => selected(statuses, { databases: list, exclude }).length === 0);
  if (unmatched !== undefined) {
    throw new QuorateError('DATABASE_NOT_FOUND', `no database matches ${unmatched}`, {
      hint: 'Put a pattern in quotes. To see the databases that you may read: quorate database list',
    });
  }
  const mistyped = exclude
    ?.split(',')
    .map((name) => name.trim())
    .find((name) => !name.includes('*') && !known.has(name));
  if (mistyped !== undefined) {
    throw new QuorateError('DATABASE_NOT_FOUND', `no database matches the excluded name ${mistyped}`, {
      hint: `Correct the name. For a database that need not exist, use a pattern, such as '${mistyped}*'.`,
    });
  }
  return selection;
}

/** The databases that get their schema from no other one. @throws QuorateError WRONG_ROLE if there are none */
export function requireMigratable(databases: readonly SelectedDatabase[]): SelectedDatabase[] {
  const own = databases.filter(({ follows }) => follows === undefined);
  if (own.length === 0) {
    const [first] = databases;
    throw new QuorateError(
      'WRONG_ROLE',
      `no selected database can be migrated here, such as ${first?.name}: ${first?.follows}`,
    );
  }
  return own;
}

/** What has become of a database with a certain id. */
type Outcome = { readonly id: string } & ({ readonly result: MigrationResult } | { readonly error: QuorateError });

class Rollout {
  readonly #source: DatabaseSource;
  readonly #migrator: Migrator;
  readonly #options: RolloutOptions;
  readonly #limits: OptionValues<typeof rolloutOptions>;
  readonly #outcomes = new Map<string, Outcome>();
  readonly #breaker = new NodeCircuitBreaker();
  readonly #stop = new AbortController();
  readonly #signal: AbortSignal;
  /** The selection of the last list. */
  #databases: readonly SelectedDatabase[] = [];
  #total = 0;
  #failed = 0;

  constructor(source: DatabaseSource, migrator: Migrator, options: RolloutOptions) {
    const { canaries, concurrency, signal } = options;
    this.#source = source;
    this.#migrator = migrator;
    this.#options = options;
    this.#limits = limitValues(rolloutOptions, { canaries, concurrency });
    this.#signal = AbortSignal.any(signal === undefined ? [this.#stop.signal] : [this.#stop.signal, signal]);
  }

  async run(): Promise<RolloutReport> {
    this.#setDatabases(requireSelection(await this.#source.list(), this.#options));
    requireMigratable(this.#databases);
    await this.#migrateCanaries();
    for (let round = 1; round <= maxRounds && !this.#signal.aborted; round += 1) {
      const remaining = this.#remaining();
      await forEachDatabase(remaining, { ...this.#limits, signal: this.#signal }, (one) => this.#migrate(one));
      // In a busy system, each list has new databases. The run ends when those were up to date, or cannot be made so.
      if (round > 1 && !remaining.some(({ name }) => hasChanged(this.#outcomes.get(name)))) {
        break;
      }
      await this.#listAgain();
    }
    return this.#report();
  }

  async #migrateCanaries(): Promise<void> {
    const isTemplate = databaseNameFilter(this.#options.templates ?? '*template*', undefined);
    const { templates = [], others = [] } = Object.groupBy(this.#remaining(), ({ name }) =>
      isTemplate(name) ? 'templates' : 'others',
    );
    for (const database of [...templates, ...others.slice(0, this.#limits.canaries)]) {
      if (!this.#signal.aborted) {
        await this.#migrate(database);
      }
      if (this.#failed > 0) {
        const kind = templates.includes(database) ? 'template' : 'canary';
        return this.#stop.abort(`the ${kind} ${database.name} has failed, so the run has stopped`);
      }
    }
  }

  async #migrate({ name, id, node }: SelectedDatabase): Promise<void> {
    try {
      const result = await this.#breaker.run(node, () =>
        this.#source.use(name, (database) => this.#migrator.run(database)),
      );
      this.#outcomes.set(name, { id, result });
    } catch (thrown) {
      const error = asQuorateError(thrown);
      this.#outcomes.set(name, { id, error });
      this.#failed += 1;
      if (['UNAVAILABLE', 'COMMIT_IN_DOUBT', 'UNAUTHENTICATED'].includes(error.code) && !this.#breaker.isOpen(node)) {
        // If the server is gone, each further database would wait for it in vain.
        await this.#listOrStop();
      }
    }
    this.#options.onProgress?.({ done: this.#outcomes.size, failed: this.#failed, total: this.#total });
  }

  async #listOrStop(): Promise<readonly DatabaseStatusJson[] | undefined> {
    try {
      return this.#signal.aborted ? undefined : await this.#source.list();
    } catch (error) {
      this.#stop.abort(`the databases could not be listed again: ${asQuorateError(error).message}`);
      return undefined;
    }
  }

  async #listAgain(): Promise<void> {
    const statuses = await this.#listOrStop();
    if (statuses !== undefined) {
      this.#setDatabases(selected(statuses, this.#options));
    }
  }

  /** Forgets the outcomes of databases that were deleted, or replaced by a restore. */
  #setDatabases(databases: readonly SelectedDatabase[]): void {
    const ids = new Map(databases.flatMap(({ name, id, follows }) => (follows === undefined ? [[name, id]] : [])));
    for (const [name, { id }] of this.#outcomes) {
      if (ids.get(name) !== id) {
        this.#outcomes.delete(name);
      }
    }
    this.#databases = databases;
    this.#total = ids.size;
    this.#failed = [...this.#outcomes.values()].filter((outcome) => 'error' in outcome).length;
  }

  #remaining(): SelectedDatabase[] {
    return this.#databases.filter(({ name, follows }) => follows === undefined && !this.#outcomes.has(name));
  }

  #report(): RolloutReport {
    const outcomes = [...this.#outcomes];
    const results = outcomes.flatMap(([name, one]) => ('result' in one ? [{ name, ...one.result }] : []));
    const migrated = results.filter(({ applied }) => applied.length > 0).length;
    const remaining = this.#remaining().map(({ name }) => name);
    const stopped = this.#stopReason(remaining);
    return {
      complete: this.#failed === 0 && stopped === undefined,
      migrated,
      current: results.length - migrated,
      failures: groupFailures(outcomes.flatMap(([name, one]) => ('error' in one ? [[name, one.error] as const] : []))),
      stopped,
      remaining,
      skipped: groupNotes(this.#databases.flatMap(({ name, follows }) => (follows ? [[name, follows] as const] : []))),
      warnings: groupNotes(results.flatMap(({ name, warnings }) => warnings.map((one) => [name, one] as const))),
    };
  }

  #stopReason(remaining: readonly string[]): string | undefined {
    if (this.#signal.aborted) {
      return this.#stop.signal.aborted ? String(this.#stop.signal.reason) : 'the run was interrupted';
    }
    return remaining.length === 0 ? undefined : 'outdated databases keep appearing; is their template migrated?';
  }
}

function hasChanged(outcome: Outcome | undefined): boolean {
  return outcome !== undefined && 'result' in outcome && outcome.result.applied.length > 0;
}

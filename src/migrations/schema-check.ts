/**
 * Compares the schema of a database with its history. A database from another service has tables but no history, and running its migrations
 * again could change or drop its rows. Only the user knows which of them it has, and says so with a baseline.
 */
import type { SchemaState } from '../admin/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { BoundedCache } from '../runtime/interface.ts';
import { foldCase } from '../sql-text/interface.ts';
import type { Migration, MigrationFolder } from './migration-folder.ts';
import { matchHistory, overtakenError } from './migration-plan.ts';
import { mentionedNames, outlineAfter, schemaChangesOf } from './schema-outline.ts';

export interface SchemaVerdict {
  /** Migrations that the database has, and that must be added to its history. */
  readonly unrecorded?: readonly Migration[];
  readonly warning?: string;
  readonly conflict?: QuorateError;
}

/** The baseline which says that the history is right, whatever the schema is. */
const noBaseline = 'none';

export const baselineHint =
  'If the database has migrations that its history lacks, name the last migration that it has with --baseline.';

/** Most databases of a run have the same few histories. */
const maxCachedOutlines = 32;

export class SchemaCheck {
  readonly #folder: MigrationFolder;
  /** The migrations up to the baseline. */
  readonly #baseline: readonly Migration[];
  readonly #trustsHistory: boolean;
  readonly #outlines = new BoundedCache<string, ReadonlySet<string>>(maxCachedOutlines);
  #mentioned: ReadonlySet<string> | undefined;

  /** @throws QuorateError INVALID_ARGUMENT if the baseline is not in the folder */
  constructor(folder: MigrationFolder, baseline: string | undefined) {
    const { migrations } = folder;
    const index = migrations.findIndex(({ name }) => [name, `${name}.sql`].includes(baseline ?? ''));
    this.#folder = folder;
    this.#baseline = migrations.slice(0, index + 1);
    this.#trustsHistory = index < 0 && baseline === noBaseline;
    if (baseline !== undefined && index < 0 && !this.#trustsHistory) {
      throw new QuorateError('INVALID_ARGUMENT', `the folder has no migration ${baseline}`, {
        hint: 'Use the name of the file or subfolder of the last migration that the databases already have.',
      });
    }
  }

  /** Whether the user has said that the history is right. */
  get trustsHistory(): boolean {
    return this.#trustsHistory;
  }

  /** The verdict is empty if schema and history agree. */
  judge(state: SchemaState): SchemaVerdict {
    const { entries, unknown, assumed } = matchHistory(this.#folder, state.history?.rows ?? []);
    const applied = this.#folder.migrations.filter((one) => entries.has(one) || assumed.includes(one));
    const unrecorded = this.#baseline.filter((one) => !applied.includes(one));
    // A new database has none of the migrations of the baseline.
    const ofBaseline =
      unrecorded.length > 0 && state.objects.size > 0 ? this.#judgeBaseline(state, applied, unrecorded) : {};
    if (ofBaseline.unrecorded !== undefined || ofBaseline.conflict !== undefined || this.#trustsHistory) {
      return ofBaseline;
    }
    if (assumed[0] !== undefined && this.#lacksAll(state, assumed, applied)) {
      return { conflict: overtakenError(assumed[0]) };
    }
    const labels = new Set([...state.objects.keys()].map(foldCase));
    // Entries that Prisma has marked as rolled back show that somebody wants them to run again.
    if (applied.length === 0 && unknown.length === (state.history?.rows.length ?? 0)) {
      return { ...ofBaseline, ...this.#judgeWithoutHistory(labels, { hasOtherEntries: unknown.length > 0 }) };
    }
    // A migration that is not in the folder may have dropped any table.
    return { ...ofBaseline, ...(unknown.length === 0 && this.#judgeTables(labels, applied)) };
  }

  #outlineOf(migrations: readonly Migration[]): ReadonlySet<string> {
    const key = migrations.map(({ name }) => name).join('/');
    const outline = this.#outlines.get(key) ?? outlineAfter(migrations.flatMap(({ changes }) => changes));
    this.#outlines.setNewest(key, outline);
    return outline;
  }

  /** The objects that further migrations add, and those of them that the database lacks. */
  #signsOf(
    state: SchemaState,
    migrations: Record<'without' | 'with', readonly Migration[]>,
  ): Record<'signs' | 'missing', string[]> {
    const earlier = this.#outlineOf(migrations.without);
    const actual = outlineAfter(schemaChangesOf([...state.objects.values()]));
    const signs = [...this.#outlineOf(migrations.with)].filter((label) => !earlier.has(label));
    return { signs, missing: signs.filter((label) => !actual.has(label)) };
  }

  /** Whether the schema shows that migrations before the first entry of the history have not run. */
  #lacksAll(state: SchemaState, assumed: readonly Migration[], applied: readonly Migration[]): boolean {
    const { signs, missing } = this.#signsOf(state, {
      without: applied.filter((one) => !assumed.includes(one)),
      with: applied,
    });
    return signs.length > 0 && missing.length === signs.length;
  }

  /** One baseline is given for many databases, of which some may merely be behind. So it counts only where the schema does not refute it. */
  #judgeBaseline(state: SchemaState, applied: readonly Migration[], unrecorded: readonly Migration[]): SchemaVerdict {
    const { migrations, table } = this.#folder;
    const last = this.#baseline.at(-1)?.name;
    const claimed = migrations.filter((one) => applied.includes(one) || unrecorded.includes(one));
    const { signs, missing } = this.#signsOf(state, { without: applied, with: claimed });
    if (missing.length > 0 && missing.length === signs.length) {
      return { warning: `the baseline ${last} does not apply, because the database lacks the ${missing[0]}` };
    }
    const mayBeBehind = applied.length > 0 && !applied.includes(claimed.at(-1) as Migration);
    const doubt = missing.length > 0 ? `the database lacks the ${missing[0]}` : undefined;
    // After a squash, the history has only former names, and the schema alone shows that a database had not reached the last of them.
    const isSquashed = applied.length === 0 && (state.history?.rows.length ?? 0) > 0;
    if (isSquashed && doubt !== undefined) {
      const hint = `First migrate it with the files from before the squash. If the baseline is right, delete all rows of ${table}, and pass it again.`;
      return { conflict: new QuorateError('MIGRATION_CONFLICT', `${doubt} of the baseline ${last}`, { hint }) };
    }
    if (mayBeBehind && (signs.length === 0 || doubt !== undefined)) {
      const message = `the history ends before the baseline ${last}, and ${doubt ?? 'the schema does not show which is right'}`;
      const hint = `Omit the baseline, or name an earlier one. If it is right, delete all rows of ${table}, and pass it again.`;
      return { conflict: new QuorateError('MIGRATION_CONFLICT', message, { hint }) };
    }
    const recorded = `the migrations up to ${last} were recorded as the baseline, and did not run`;
    return { unrecorded, warning: doubt === undefined ? recorded : `${recorded}; but ${doubt}` };
  }

  /** @param options.hasOtherEntries whether the history has migrations that were squashed, or whose files were merely deleted */
  #judgeWithoutHistory(
    labels: ReadonlySet<string>,
    { hasOtherEntries }: { readonly hasOtherEntries: boolean },
  ): SchemaVerdict {
    const { migrations, tool } = this.#folder;
    // `drizzle-kit pull` describes the existing tables in a first migration that is one comment.
    if (labels.size === 0 || (tool === 'drizzle' && migrations[0]?.statements.length === 0)) {
      return {};
    }
    this.#mentioned ??= mentionedNames(migrations.flatMap(({ statements }) => statements));
    const created = migrations.flatMap(({ changes }) =>
      changes.filter(({ kind }) => kind === 'create').map(({ name }) => name),
    );
    const existing = [...(hasOtherEntries ? created : this.#mentioned)].find((name) => labels.has(`table ${name}`));
    if (existing === undefined) {
      return {};
    }
    const message = `table ${existing} already exists, but the database has no history of these migrations`;
    const hint = `${baselineHint} To run all of them, pass --baseline ${noBaseline}.`;
    return { conflict: new QuorateError('MIGRATION_CONFLICT', message, { hint }) };
  }

  #judgeTables(labels: ReadonlySet<string>, applied: readonly Migration[]): SchemaVerdict {
    const { table } = this.#folder;
    const tables = [...this.#outlineOf(applied)].filter(
      (label) => label.startsWith('table ') && label !== `table ${foldCase(table)}`,
    );
    const missing = tables.filter((label) => !labels.has(label));
    const message = `the ${missing[0]} is missing, although a migration in the history creates it`;
    if (missing.length === 0 || missing.length < tables.length) {
      return missing.length === 0 ? {} : { warning: message };
    }
    const hint = `To run all migrations again, delete all rows of ${table}. If the history is right, pass --baseline ${noBaseline}.`;
    return { conflict: new QuorateError('MIGRATION_CONFLICT', message, { hint }) };
  }
}

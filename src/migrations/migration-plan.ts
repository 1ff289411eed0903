/** Compares the history of a database with a folder of migrations. */
import { type HistoryEntry, type HistoryRow, historyOf, versionOf } from '../admin/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { fewPathsText, type Migration, type MigrationFolder } from './migration-folder.ts';

export interface MigrationPlan {
  readonly pending: readonly Migration[];
  readonly warnings: readonly string[];
}

interface PlanOptions {
  readonly allowEdited?: boolean | undefined;
  /** Migrations that the database has, although its history lacks them. */
  readonly unrecorded?: readonly Migration[] | undefined;
}

interface MatchedHistory {
  readonly entries: ReadonlyMap<Migration, HistoryEntry>;
  /** Entries without a file. */
  readonly unknown: readonly HistoryEntry[];
  /** Migrations before the first entry. Drizzle skips them, and people rely on that when they record only the last one as a baseline. */
  readonly assumed: readonly Migration[];
  /** Migrations between entries, which Drizzle would skip, too. */
  readonly overtaken: readonly Migration[];
}

/** @throws QuorateError MIGRATION_CONFLICT if the history cannot be continued at all */
export function matchHistory(folder: MigrationFolder, rows: readonly HistoryRow[]): MatchedHistory {
  refuseForeignTable(folder, rows);
  const history = historyOf(folder.tool, rows);
  refuseUnfinished(history);
  const entries = entriesByMigration(folder, history);
  const known = new Set(entries.values());
  const unknown = history.filter((entry) => !known.has(entry));
  const { migrations, hasJournal } = folder;
  const passed = hasJournal
    ? migrations.filter((one) => !entries.has(one) && isPassed(folder, one, entries, unknown))
    : [];
  const followsEntry = (migration: Migration) =>
    migrations.slice(0, migrations.indexOf(migration)).some((earlier) => entries.has(earlier)) ||
    unknown.some(({ generatedAtMs = 0 }) => generatedAtMs < (migration.generatedAtMs ?? 0));
  const { assumed = [], overtaken = [] } = Object.groupBy(passed, (one) =>
    followsEntry(one) ? 'overtaken' : 'assumed',
  );
  return { entries, unknown, assumed, overtaken };
}

/** @throws QuorateError MIGRATION_CONFLICT */
export function planMigrations(
  folder: MigrationFolder,
  rows: readonly HistoryRow[],
  { allowEdited = false, unrecorded = [] }: PlanOptions = {},
): MigrationPlan {
  const { entries, unknown, assumed, overtaken } = matchHistory(folder, rows);
  const edited = [...entries]
    .filter(([migration, { checksum }]) => checksum !== '' && !migration.equivalentChecksums.has(checksum))
    .map(([{ name }]) => `${name} was edited after it ran`);
  if (edited[0] !== undefined && !allowEdited) {
    throw new QuorateError('MIGRATION_CONFLICT', edited[0], {
      hint: 'Restore the file, and put the change into a new migration. If the edit is harmless, pass --allow-edited.',
    });
  }
  const pending = folder.migrations.filter(
    (one) => !entries.has(one) && !assumed.includes(one) && !unrecorded.includes(one),
  );
  refuseRenamed(folder, pending, unknown);
  const skipped = overtaken.find((one) => pending.includes(one));
  if (skipped !== undefined) {
    throw overtakenError(skipped);
  }
  refuseUnsupported(pending);
  refuseUnclear(pending);
  const others = [...folder.roles].flatMap(([file, role]) => (role === 'other' ? [file] : []));
  return {
    pending,
    warnings: [
      ...edited,
      ...(others.length > 0 ? [`these files are no migrations, and do not run: ${fewPathsText(others)}`] : []),
      ...unknown.map(({ name }) => `the migration ${name} has run, but is not in the folder`),
      ...assumed.map(({ name }) => `${name} has not run, and Drizzle skips it because a later migration has`),
    ],
  };
}

/** The name of the last migration that a database has, as the folder calls it; null if it has none. */
export function lastMigrationOf(folder: MigrationFolder, rows: readonly HistoryRow[]): string | null {
  const history = historyOf(folder.tool, rows).filter(({ isFinished }) => isFinished);
  const last = history.at(-1);
  const named = [...entriesByMigration(folder, history)].find(([, entry]) => entry === last);
  return named?.[0].name ?? last?.name ?? null;
}

function refuseForeignTable({ tool, table }: MigrationFolder, [row]: readonly HistoryRow[]): void {
  if (row !== undefined && !((tool === 'drizzle' ? 'hash' : 'checksum') in row)) {
    throw new QuorateError(
      'MIGRATION_CONFLICT',
      `${table} is the history of another tool, which Quorate cannot continue`,
      {
        hint: 'Omit --table, and name the last migration in that table with --baseline.',
      },
    );
  }
}

export function overtakenError({ name }: Migration): QuorateError {
  return new QuorateError(
    'MIGRATION_CONFLICT',
    `${name} has not run, and Drizzle skips it because a later migration has`,
    {
      hint: `To run it, move it to the end of meta/_journal.json, and set its "when" to the current time. If the database has it, pass --baseline ${name}. To skip it, pass --ignore-files ${name}.sql.`,
    },
  );
}

function refuseUnsupported(pending: readonly Migration[]): void {
  for (const { name, refusal } of pending) {
    if (refusal !== undefined) {
      throw new QuorateError('MIGRATION_CONFLICT', `${name}: ${refusal.problem}`, { hint: refusal.hint });
    }
  }
}

function refuseUnclear(pending: readonly Migration[]): void {
  const { name, unclearComment } = pending.find((one) => one.unclearComment !== undefined) ?? {};
  if (unclearComment !== undefined) {
    throw new QuorateError(
      'MIGRATION_CONFLICT',
      `${name}: the statements after "${unclearComment}" may undo the migration`,
      {
        hint: 'If they do, delete them or mark them as an undo section. If they must run, add the line "-- migrate:down" at the end of the file.',
      },
    );
  }
}

function refuseUnfinished(history: readonly HistoryEntry[]): void {
  const name = history.find(({ isFinished }) => !isFinished)?.name;
  if (name !== undefined) {
    throw new QuorateError(
      'MIGRATION_CONFLICT',
      `Prisma has begun ${name} and not finished it, so it may be half applied`,
      {
        hint: 'Undo or complete it by hand. Then set rolled_back_at or finished_at of its row in _prisma_migrations, as "prisma migrate resolve" does.',
      },
    );
  }
}

/** A file that got another name or number after it ran would run a second time. */
function refuseRenamed(
  { table }: MigrationFolder,
  pending: readonly Migration[],
  unknown: readonly HistoryEntry[],
): void {
  for (const { name, checksum } of unknown) {
    const renamed = pending.find((one) => one.statements.length > 0 && one.equivalentChecksums.has(checksum));
    if (renamed !== undefined) {
      throw new QuorateError('MIGRATION_CONFLICT', `${renamed.name} has already run as ${name}`, {
        hint: `Undo the renaming, or change its row in ${table}. If it should run again, add a comment to the file, and pass --baseline none.`,
      });
    }
  }
}

/**
 * The checksum does not identify a file that was both renamed and edited, but it usually keeps its number or its title.
 * @throws QuorateError MIGRATION_CONFLICT
 */
export function refuseSimilarNames(
  folder: MigrationFolder,
  rows: readonly HistoryRow[],
  pending: readonly Migration[],
): void {
  const history = matchHistory(folder, rows);
  const { entries, unknown } = history;
  const squashed = squashedEntries(folder, rows, history, pending);
  for (const { name } of unknown.filter((entry) => !squashed.includes(entry))) {
    const version = versionOf(name).join();
    const title = titleOf(name);
    const sameTitle = pending.find((one) => title !== '' && titleOf(one.name) === title);
    // A title that other applied migrations have too, such as "update", identifies none.
    const isCommon = sameTitle !== undefined && [...entries.keys()].some((one) => titleOf(one.name) === title);
    const sameVersion = pending.find((one) => version !== '' && versionOf(one.name).join() === version);
    const similar = isCommon ? sameVersion : (sameTitle ?? sameVersion);
    if (similar !== undefined) {
      throw new QuorateError(
        'MIGRATION_CONFLICT',
        `${similar.name} may have already run as ${name}, whose file is missing`,
        {
          hint: `Restore ${name}, and put the change into a new migration. If ${similar.name} is new and must run, pass --baseline none.`,
        },
      );
    }
  }
}

/** The entries that the first file has replaced. Their numbers and titles can be used again. */
function squashedEntries(
  { migrations: [first, ...later], tool }: MigrationFolder,
  rows: readonly HistoryRow[],
  { entries, unknown }: MatchedHistory,
  pending: readonly Migration[],
): readonly HistoryEntry[] {
  if (first === undefined || pending.includes(first)) {
    return [];
  }
  const entry = entries.get(first);
  if (entry === undefined) {
    // This run records the squash as its baseline.
    return unknown;
  }
  // The rows are in the order of their insertion.
  const names = rows.map((row) => historyOf(tool, [row])[0]?.name);
  const ranBefore = (a: HistoryEntry, b: HistoryEntry) => names.indexOf(a.name) < names.indexOf(b.name);
  if (entry.checksum !== '' && !first.equivalentChecksums.has(entry.checksum)) {
    // A squash that keeps the name of the first file is an edit of it.
    const next = later.map((one) => entries.get(one)).find((one) => one !== undefined);
    return unknown.filter((one) => next === undefined || ranBefore(one, next));
  }
  // A single missing file is more likely to have got a later number.
  const earlier = unknown.filter((one) => ranBefore(one, entry));
  return earlier.length > 1 ? earlier : [];
}

/** A name without its number, direction, case and punctuation. */
function titleOf(name: string): string {
  return name.toLowerCase().replace(/^v?\d[\d._-]*(do(\.|$))?|(?<=\.)up$|[^\p{L}\d]/gu, '');
}

function entriesByMigration(folder: MigrationFolder, history: readonly HistoryEntry[]): Map<Migration, HistoryEntry> {
  const byName = new Map(history.map((entry) => [entry.name, entry]));
  const names = new Set(folder.migrations.map(({ name }) => name));
  // Drizzle has recorded only times before version 1, whose folders then drop the milliseconds.
  const timeOf = ({ generatedAtMs: ms }: Migration | HistoryEntry) =>
    folder.hasJournal || ms === undefined ? ms : Math.floor(ms / 1_000);
  const unnamed = Map.groupBy(
    history.filter(({ name, generatedAtMs }) => !names.has(name) && generatedAtMs !== undefined),
    timeOf,
  );
  const entries = new Map<Migration, HistoryEntry>();
  for (const migration of folder.migrations) {
    const entry = byName.get(migration.name) ?? unnamed.get(timeOf(migration))?.shift();
    if (entry !== undefined) {
      entries.set(migration, entry);
    }
  }
  return entries;
}

/** Drizzle runs only what is newer than the last entry. */
function isPassed(
  { migrations }: MigrationFolder,
  migration: Migration,
  entries: ReadonlyMap<Migration, HistoryEntry>,
  unknown: readonly HistoryEntry[],
): boolean {
  return (
    migrations.slice(migrations.indexOf(migration) + 1).some((later) => entries.has(later)) ||
    unknown.some(({ generatedAtMs = 0 }) => generatedAtMs > (migration.generatedAtMs ?? 0))
  );
}

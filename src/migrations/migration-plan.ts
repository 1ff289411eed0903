/** Compares the history of a database with a folder of migrations. */
import { type HistoryEntry, type HistoryRow, historyOf } from '../admin/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import type { Migration, MigrationFolder } from './migration-folder.ts';

export interface MigrationPlan {
  readonly pending: readonly Migration[];
  readonly warnings: readonly string[];
}

/** @throws QuorateError MIGRATION_CONFLICT */
export function planMigrations(
  folder: MigrationFolder,
  rows: readonly HistoryRow[],
  { allowEdited = false }: { readonly allowEdited?: boolean | undefined } = {},
): MigrationPlan {
  const history = historyOf(folder.tool, rows);
  refuseUnfinished(history);
  const entries = entriesByMigration(folder, history);
  const edited = [...entries]
    .filter(([migration, { checksum }]) => checksum !== '' && !migration.equivalentChecksums.has(checksum))
    .map(([{ name }]) => `${name} was edited after it ran`);
  if (edited[0] !== undefined && !allowEdited) {
    throw new QuorateError('MIGRATION_CONFLICT', edited[0], {
      hint: 'Restore the file, and put the change into a new migration. If the edit is harmless, pass --allow-edited.',
    });
  }
  const known = new Set(entries.values());
  const unknown = history.filter((entry) => !known.has(entry));
  const missing = folder.migrations.filter((migration) => !entries.has(migration));
  const passed = folder.hasJournal ? missing.filter((one) => isPassed(folder, one, entries, unknown)) : [];
  const pending = missing.filter((migration) => !passed.includes(migration));
  refuseRenamed(folder, pending, unknown);
  return {
    pending,
    warnings: [
      ...edited,
      ...folder.unlisted.map((file) => `${file} does not run, because meta/_journal.json does not list it`),
      ...unknown.map(({ name }) => `the migration ${name} has run, but is not in the folder`),
      ...passed.map(({ name }) => `${name} has not run, and Drizzle skips it because a later migration has`),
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
        hint: `Undo the renaming, or change its row in ${table}. If it should run again, add a comment to the file.`,
      });
    }
  }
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

/** Drizzle runs only what is newer than the last entry, and people rely on that when they record just the last migration as a baseline. */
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

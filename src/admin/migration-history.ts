/** Reads the tables in which Drizzle, Prisma and Quorate record the migrations of a database. */
import { quoteIdentifier } from '../formats/interface.ts';

/** `plain` is a folder of numbered SQL files. */
export type MigrationTool = 'drizzle' | 'prisma' | 'plain';

export const historyTables: Readonly<Record<MigrationTool, string>> = {
  drizzle: '__drizzle_migrations',
  prisma: '_prisma_migrations',
  plain: 'quorate_migrations',
};

/** A row by the names of its columns. Integers may be numbers, bigints or texts. */
export type HistoryRow = Readonly<Record<string, unknown>>;

export interface HistoryEntry {
  /** Before version 1, Drizzle records no name. This is then the time at which the migration was generated. */
  readonly name: string;
  /** That time in milliseconds since 1970; only for Drizzle. */
  readonly generatedAtMs?: number | undefined;
  readonly checksum: string;
  /** Prisma leaves an unfinished entry when a migration fails. */
  readonly isFinished: boolean;
}

/** The columns differ between the versions of a tool. */
export function historySql(table: string): string {
  return `SELECT * FROM ${quoteIdentifier(table)}`;
}

/** The entries of a history, in the order of their names. */
export function historyOf(tool: MigrationTool, rows: readonly HistoryRow[]): HistoryEntry[] {
  return rows.flatMap(readers[tool]).sort(compareMigrations);
}

function compareMigrations(a: HistoryEntry, b: HistoryEntry): number {
  return (a.generatedAtMs ?? 0) - (b.generatedAtMs ?? 0) || compareMigrationNames(a.name, b.name);
}

/** The numbers with which a name begins: 1 and 2 for both `V1_2__a` and `1.2-a`. */
export function versionOf(name: string): string[] {
  const version = /^v?(\d+(?:[._-]\d+(?![a-z\d]))*)/i.exec(name)?.[1];
  return version?.split(/[._-]/).map((digits) => digits.replace(/^0+(?=\d)/, '')) ?? [];
}

/** The order of numbered files. */
export function compareMigrationNames(a: string, b: string): number {
  const compare = (one: string, other: string) => one.localeCompare(other, 'en', { numeric: true });
  return compare(versionOf(a).join('.'), versionOf(b).join('.')) || compare(a, b);
}

const readers: Readonly<Record<MigrationTool, (row: HistoryRow) => HistoryEntry[]>> = {
  drizzle(row) {
    const generatedAtMs = Number(row['created_at']);
    const name = String(row['name'] ?? timeText(generatedAtMs));
    return [{ name, generatedAtMs, checksum: String(row['hash']), isFinished: true }];
  },
  prisma(row) {
    const entry = { name: String(row['migration_name']), checksum: String(row['checksum']) };
    return row['rolled_back_at'] === null ? [{ ...entry, isFinished: row['finished_at'] !== null }] : [];
  },
  plain: (row) => [{ name: String(row['name']), checksum: String(row['checksum']), isFinished: true }],
};

function timeText(ms: number): string {
  // biome-ignore lint/style/noRestrictedGlobals: this formats a stored time, and does not read the clock.
  return new Date(ms).toJSON() ?? 'without a time';
}

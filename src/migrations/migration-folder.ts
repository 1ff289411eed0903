/** Reads the folders of Drizzle and Prisma, and those with numbered SQL files. */
import { createHash } from 'node:crypto';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { historyTables, type MigrationTool } from '../admin/interface.ts';
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import { decodeText } from '../formats/interface.ts';
import type { FileSystem } from '../runtime/interface.ts';
import { splitStatements } from '../sql-text/interface.ts';

export interface Migration {
  readonly name: string;
  /** When Drizzle has generated it, in milliseconds since 1970. */
  readonly generatedAtMs?: number | undefined;
  /** The SHA-256 of the file, as Drizzle and Prisma record it. */
  readonly checksum: string;
  /** Those of the same text with other line ends, or without a byte order mark: Git and editors change these. */
  readonly equivalentChecksums: ReadonlySet<string>;
  readonly statements: readonly string[];
}

export interface MigrationFolder {
  readonly tool: MigrationTool;
  /** Whether it has the layout of Drizzle before version 1, whose history has no names. */
  readonly hasJournal: boolean;
  /** The table with the history. */
  readonly table: string;
  /** In the order in which they run. */
  readonly migrations: readonly Migration[];
  /** SQL files that never run, because Drizzle's journal does not list them. */
  readonly unlisted: readonly string[];
}

/** Drizzle sends the parts between these comments separately, so they need no semicolon. */
const breakpoint = '--> statement-breakpoint';

/** Begins the part of a file that undoes the migration, for dbmate, goose, sql-migrate and node-sqlite. */
const downSection = /^--[ \t]*(?:migrate:down\b|\+goose down\b|\+migrate down\b|down(?: migration)?[ \t]*\r?$)/im;

/** @throws QuorateError INVALID_ARGUMENT, IO_ERROR */
export function readMigrationFolder(files: FileSystem, given: string | URL, table?: string): MigrationFolder {
  const folder = given instanceof URL ? fileURLToPath(given) : given;
  if (typeof folder !== 'string') {
    throw new QuorateError('INVALID_ARGUMENT', 'the folder of migrations must be a path or a URL');
  }
  if (!files.existsSync(`${folder}/`)) {
    throw new QuorateError('INVALID_ARGUMENT', `${folder} is no folder`, {
      hint: 'Name the folder that has all migrations.',
    });
  }
  const hasJournal = files.existsSync(path.join(folder, 'meta', '_journal.json'));
  const { tool, migrations } = hasJournal ? readJournal(files, folder) : readListing(files, folder);
  if (migrations.length === 0) {
    throw new QuorateError('INVALID_ARGUMENT', `${folder} has no migrations`, {
      hint: 'Name the folder that Drizzle or Prisma writes, such as ./drizzle or ./prisma/migrations, or one with files like 001_init.sql.',
    });
  }
  const listed = new Set(migrations.map(({ name }) => `${name}.sql`));
  const unlisted = hasJournal
    ? files.listSync(folder).filter((name) => /^[^.].*\.sql$/i.test(name) && !listed.has(name))
    : [];
  return { tool, hasJournal, table: table ?? historyTables[tool], migrations, unlisted };
}

type Content = Pick<MigrationFolder, 'tool' | 'migrations'>;

function readJournal(files: FileSystem, folder: string): Content {
  const file = path.join(folder, 'meta', '_journal.json');
  const entries = inFile(file, () => journalEntries(decodeText(files.readFileSync(file))));
  const migrations = entries.map(({ tag, when }) => ({
    ...readMigration(files, path.join(folder, `${tag}.sql`), 'drizzle'),
    name: tag,
    generatedAtMs: when,
  }));
  return { tool: 'drizzle', migrations };
}

function journalEntries(text: string): readonly { readonly tag: string; readonly when: number }[] {
  const entries: unknown = JSON.parse(text)?.entries;
  if (
    !Array.isArray(entries) ||
    !entries.every((one) => typeof one?.tag === 'string' && Number.isSafeInteger(one.when))
  ) {
    throw new QuorateError('INVALID_ARGUMENT', 'expected "entries", each with "tag" and "when"');
  }
  return entries;
}

function readListing(files: FileSystem, folder: string): Content {
  const names = files.listSync(folder).filter((name) => !name.startsWith('.'));
  const has = (name: string, file: string) => files.existsSync(path.join(folder, name, file));
  const subfolders = names.filter((name) => has(name, 'migration.sql')).sort();
  if (subfolders.length === 0) {
    return readNumberedFiles(files, folder, names);
  }
  const isDrizzle = !names.includes('migration_lock.toml') && subfolders.some((name) => has(name, 'snapshot.json'));
  const tool = isDrizzle ? 'drizzle' : 'prisma';
  const migrations = subfolders.map((name) => ({
    ...readMigration(files, path.join(folder, name, 'migration.sql'), tool),
    name,
    generatedAtMs: isDrizzle ? timeOfName(name) : undefined,
  }));
  return { tool, migrations };
}

/** Drizzle 1 begins a name with the time in UTC: `20260131235959_name`. */
function timeOfName(name: string): number {
  // biome-ignore lint/style/noRestrictedGlobals: this parses a given time, and does not read the clock.
  const ms = Date.parse(name.replace(/^(\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d).*/s, '$1-$2-$3T$4:$5:$6Z'));
  if (Number.isNaN(ms)) {
    throw new QuorateError('INVALID_ARGUMENT', `the name of the migration ${name} does not begin with its time`);
  }
  return ms;
}

function readNumberedFiles(files: FileSystem, folder: string, names: readonly string[]): Content {
  const sqlFiles = names.filter((name) => /\.sql$/i.test(name));
  const scripts = sqlFiles.filter((name) => !isUndoFile(name, sqlFiles));
  const unnumbered = scripts.find((name) => !/^v?\d/i.test(name));
  if (unnumbered !== undefined) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `${path.join(folder, unnumbered)} has no number, so its turn is unknown`,
      {
        hint: 'Rename it, such as to 002_orders.sql, or move it out of the folder.',
      },
    );
  }
  const migrations = scripts
    .map((file) => ({ ...readMigration(files, path.join(folder, file), 'plain'), name: file.slice(0, -'.sql'.length) }))
    .sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
  return { tool: 'plain', migrations };
}

/** `1_a_down.sql` undoes another file with its number. Without one, `2_thumbs_down.sql` is a migration. */
function isUndoFile(name: string, names: readonly string[]): boolean {
  const separator = /([._-])(?:down|undo)\.sql$/i.exec(name)?.[1];
  const numberOf = (file: string) => /^v?\d+(?:[._-]\d+)*/i.exec(file)?.[0];
  const isPartner = (other: string) => other !== name && numberOf(other) === numberOf(name);
  return separator === '.' || (separator !== undefined && (numberOf(name) === undefined || names.some(isPartner)));
}

function readMigration(files: FileSystem, file: string, tool: MigrationTool): Omit<Migration, 'name'> {
  const bytes = files.readFileSync(file);
  const text = inFile(file, () => decodeText(bytes));
  const withLineFeeds = text.replaceAll('\r\n', '\n');
  const texts = [text, withLineFeeds, withLineFeeds.replaceAll('\n', '\r\n')];
  const checksum = sha256(bytes);
  const parts = tool === 'plain' ? text.split(downSection, 1) : text.split(breakpoint);
  return {
    checksum,
    equivalentChecksums: new Set([checksum, ...texts.flatMap((one) => [sha256(one), sha256(`\ufeff${one}`)])]),
    statements: parts.flatMap((part) => splitStatements(part)),
  };
}

function sha256(content: Uint8Array | string): string {
  return createHash('sha256').update(content).digest('hex');
}

/** Names the file in the error of its parser. */
function inFile<Result>(file: string, parse: () => Result): Result {
  try {
    return parse();
  } catch (cause) {
    const { message, hint } = asQuorateError(cause, 'INVALID_ARGUMENT');
    throw new QuorateError('INVALID_ARGUMENT', `${file}: ${message}`, { cause, hint });
  }
}

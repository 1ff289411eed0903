/** Reads a folder of migrations. It accounts for every file, and refuses the folder rather than leave out a possible migration. */

import { createHash } from 'node:crypto';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { isDeepStrictEqual } from 'node:util';
import { compareMigrationNames, historyTables, type MigrationTool, versionOf } from '../admin/interface.ts';
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import { decodeText } from '../formats/interface.ts';
import type { FileSystem } from '../runtime/interface.ts';
import { type FlywaySettings, flywayRefusal, flywaySettingsOf, isSwitchedOff } from './flyway-settings.ts';
import {
  type FileRole,
  flyway,
  isNumberedSql,
  journalPath,
  type Layout,
  originOf,
  recognizeLayout,
  rolesOf,
} from './folder-layouts.ts';
import { type FileOrigin, type MigrationText, parseMigration, type Refusal } from './migration-text.ts';
import { transactionRefusal } from './own-transactions.ts';
import { referencedTables, type SchemaChange, schemaChangesOf } from './schema-outline.ts';

export interface Migration extends MigrationText {
  readonly name: string;
  /** When Drizzle has generated it, in milliseconds since 1970. */
  readonly generatedAtMs?: number | undefined;
  /** The SHA-256 of the file, as Drizzle and Prisma record it. */
  readonly checksum: string;
  /** Those of the same text with other line ends, or without a byte order mark: Git and editors change these. */
  readonly equivalentChecksums: ReadonlySet<string>;
  readonly changes: readonly SchemaChange[];
  /** The tables that its foreign keys refer to. */
  readonly parents: readonly string[];
}

export interface MigrationFolder {
  readonly tool: MigrationTool;
  /** Whether it has the layout of Drizzle before version 1, whose history has no names. */
  readonly hasJournal: boolean;
  /** The table with the history. */
  readonly table: string;
  /** In the order in which they run. */
  readonly migrations: readonly Migration[];
  /** The name of the tool whose layout it has. */
  readonly layout: string;
  /** By relative path. */
  readonly roles: ReadonlyMap<string, FileRole>;
}

export interface FolderOptions {
  /** The table with the history. Default: that of the tool which has written the folder. */
  readonly table?: string | undefined;
  /** Paths of files and subfolders that are no migrations, relative to the folder and comma-separated; `*` matches any text. */
  readonly ignoreFiles?: string | undefined;
}

/** Deeper subfolders count as files, which also ends a cycle of links. */
const maxDepth = 4;

/** @throws QuorateError INVALID_ARGUMENT, IO_ERROR */
export function readMigrationFolder(
  files: FileSystem,
  given: string | URL,
  options: FolderOptions = {},
): MigrationFolder {
  const folder = given instanceof URL ? fileURLToPath(given) : given;
  if (typeof folder !== 'string') {
    throw new QuorateError('INVALID_ARGUMENT', 'the folder of migrations must be a path or a URL');
  }
  if (!files.existsSync(`${folder}/`)) {
    throw new QuorateError('INVALID_ARGUMENT', `${folder} is no folder`, {
      hint: 'Name the folder that has all migrations.',
    });
  }
  const isIgnored = pathFilter(options.ignoreFiles);
  const { ignored = [], paths = [] } = Object.groupBy(listPaths(files, folder), (one) =>
    isIgnored(one) ? 'ignored' : 'paths',
  );
  const bytesOf = (file: string) => files.readFileSync(path.join(folder, file));
  const hasText = (pattern: RegExp) =>
    paths.filter(isNumberedSql).some((file) => pattern.test(new TextDecoder().decode(bytesOf(file))));
  const layout = recognizeLayout({ paths, hasText });
  const { tool, structure } = layout;
  const hasJournal = structure === 'journal';
  const journal = hasJournal
    ? inFile(path.join(folder, journalPath), () => journalEntries(decodeText(bytesOf(journalPath))))
    : [];
  const listed = journal.map(({ tag, when }) => ({ file: `${tag}.sql`, name: tag, generatedAtMs: when }));
  const roles = rolesOf(layout, paths, new Set(listed.map(({ file }) => file)));
  const pathsWith = (role: FileRole) => paths.filter((one) => roles.get(one) === role);
  const entries = hasJournal
    ? listed.filter(({ file }) => !isIgnored(file))
    : entriesOf(layout, pathsWith('migration'));
  // In a folder above the right one, all migrations are unexplained.
  refuseUnexplained(
    folder,
    layout,
    pathsWith('unexplained').filter((one) => entries.length > 0 || !one.includes('/')),
  );
  if (entries.length === 0) {
    throw new QuorateError('INVALID_ARGUMENT', `${folder} has no migrations`, {
      hint: 'Name the folder that Drizzle or Prisma writes, such as ./drizzle or ./prisma/migrations, or one with files like 001_init.sql.',
    });
  }
  const { migrations, switchedOff } = readMigrations(files, { folder, layout, paths }, entries);
  refuseCopies(folder, migrations);
  const allRoles = new Map([...roles, ...[...ignored, ...switchedOff].map((one) => [one, 'ignored'] as const)]);
  return {
    tool,
    hasJournal,
    table: options.table ?? historyTables[tool],
    migrations,
    layout: layout.name,
    roles: allRoles,
  };
}

/** The relative paths of all files that are not hidden. */
function listPaths(files: FileSystem, folder: string, depth = 0): string[] {
  const names = files.listSync(folder).filter((name) => !name.startsWith('.') && name !== 'node_modules');
  return names.sort().flatMap((name) => {
    const inner = path.join(folder, name);
    const isFolder = depth < maxDepth && files.existsSync(`${inner}/`);
    return isFolder ? listPaths(files, inner, depth + 1).map((one) => `${name}/${one}`) : [name];
  });
}

function pathFilter(patterns: string | undefined): (file: string) => boolean {
  const expressions = (patterns?.split(',') ?? []).map((pattern) => {
    const literal = pattern
      .trim()
      .replace(/^\.\/|\/$/g, '')
      .replace(/[.+?^${}()|[\]\\]/g, '\\$&');
    return new RegExp(`^${literal.replace(/\*+/g, '.*')}(/|$)`);
  });
  return (file) => expressions.some((one) => one.test(file));
}

type FolderEntry = Pick<Migration, 'name' | 'generatedAtMs'> & { readonly file: string };

/** Drizzle and Prisma run subfolders in the order of their characters. */
function entriesOf({ structure, tool }: Layout, paths: readonly string[]): FolderEntry[] {
  if (structure === 'files') {
    return paths
      .map((file) => ({ file, name: file.slice(0, -'.sql'.length) }))
      .sort((a, b) => compareMigrationNames(a.name, b.name));
  }
  return paths.map((file) => {
    const name = path.dirname(file);
    return { file, name, generatedAtMs: tool === 'drizzle' ? timeOfName(name) : undefined };
  });
}

function refuseUnexplained(folder: string, layout: Layout, [file, ...others]: readonly string[]): void {
  if (file === undefined) {
    return;
  }
  const [problem, remedy] = explanationOf(layout, file);
  const more = others.length === 0 ? '' : `; also unexplained: ${fewPathsText(others)}`;
  throw new QuorateError('INVALID_ARGUMENT', `${path.join(folder, file)} ${problem}${more}`, {
    hint: `${remedy} If it must not run, move it out of the folder, or pass --ignore-files '${file}'.`,
  });
}

const maxNamedPaths = 5;

export function fewPathsText(paths: readonly string[]): string {
  const rest = paths.length > maxNamedPaths ? ` and ${paths.length - maxNamedPaths} more` : '';
  return paths.slice(0, maxNamedPaths).join(', ') + rest;
}

function explanationOf(
  { structure, name, unsupported }: Layout,
  file: string,
): readonly [problem: string, remedy: string] {
  if (!/\.sql$/i.test(file)) {
    return ['may be a migration, but only .sql files can run', 'Write it as a .sql file.'];
  }
  if (unsupported?.test(file)) {
    return [
      `would run in ${name}, but only versioned migrations are supported`,
      'Rename it, such as to V2__views.sql.',
    ];
  }
  if (structure === 'journal') {
    return [
      `would not run, because ${journalPath} does not list it`,
      'Add it there, as "drizzle-kit generate --custom" does.',
    ];
  }
  if (structure === 'subfolders') {
    return [`would not run in a folder of ${name}`, 'Move it to a subfolder of its own, as migration.sql.'];
  }
  if (file.includes('/')) {
    return ['would not run, because it is in a subfolder', 'Move it to the other migrations.'];
  }
  return isNumberedSql(file)
    ? ['may undo another file with its number', 'If it is a migration, give it a number of its own.']
    : ['has no number, so its turn is unknown', 'Rename it, such as to 002_orders.sql.'];
}

/** What file managers, editors and merge tools append to the name of a copy. */
const copySuffix = /^(?:[ (]|[._-](?:copy|old|orig|bak|backup|base|local|remote|sync-conflict)(?:[\d._-]*$|-\d))/i;

/** Different migrations may share a number, as after two branches were merged. */
function refuseCopies(folder: string, migrations: readonly Migration[]): void {
  const isCopyOf = (original: Migration, { name, statements }: Migration) =>
    (name.startsWith(original.name) && copySuffix.test(name.slice(original.name.length))) ||
    (statements.length > 0 && isDeepStrictEqual(statements, original.statements));
  for (const group of Map.groupBy(migrations, ({ name }) => versionOf(name).join() || name).values()) {
    for (const [index, copy] of group.entries()) {
      const original = group.slice(0, index).find((earlier) => isCopyOf(earlier, copy));
      if (original !== undefined) {
        throw new QuorateError(
          'INVALID_ARGUMENT',
          `${path.join(folder, copy.name)} seems to be a copy of ${original.name}`,
          {
            hint: 'Delete the copy. If both must run, give it a number of its own.',
          },
        );
      }
    }
  }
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

/** Drizzle 1 begins a name with the time in UTC: `20260131235959_name`. */
function timeOfName(name: string): number {
  // biome-ignore lint/style/noRestrictedGlobals: this parses a given time, and does not read the clock.
  const ms = Date.parse(name.replace(/^(\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d).*/s, '$1-$2-$3T$4:$5:$6Z'));
  if (Number.isNaN(ms)) {
    throw new QuorateError('INVALID_ARGUMENT', `the name of the migration ${name} does not begin with its time`);
  }
  return ms;
}

/** @returns also the paths of the entries that their settings exclude */
function readMigrations(
  files: FileSystem,
  { folder, layout, paths }: { readonly folder: string; readonly layout: Layout; readonly paths: readonly string[] },
  entries: readonly FolderEntry[],
): { readonly migrations: readonly Migration[]; readonly switchedOff: readonly string[] } {
  const textOf = (file: string) =>
    paths.includes(file) ? new TextDecoder().decode(files.readFileSync(path.join(folder, file))) : '';
  const migrations: Migration[] = [];
  const switchedOff: string[] = [];
  const ofFolder = layout.tool === 'prisma' ? providerRefusal(textOf(prismaLockPath)) : undefined;
  for (const { file, ...entry } of entries) {
    const settings = layout === flyway ? flywaySettingsOf(file, textOf) : undefined;
    if (settings !== undefined && isSwitchedOff(settings)) {
      switchedOff.push(file);
    } else {
      const dialect = { tool: layout.tool, origin: originOf(layout, file), settings };
      const migration = readMigration(files, path.join(folder, file), dialect);
      migrations.push({ ...entry, ...migration, refusal: ofFolder ?? migration.refusal });
    }
  }
  return { migrations, switchedOff };
}

const prismaLockPath = 'migration_lock.toml';

/** Prisma refuses the migrations of another provider. SQLite would accept some of them, and leave a SERIAL key null, for example. */
function providerRefusal(lock: string): Refusal | undefined {
  const provider = /^\s*provider\s*=\s*["'](\w+)["']/m.exec(lock)?.[1];
  if (provider === undefined || provider === 'sqlite') {
    return undefined;
  }
  return {
    problem: `${prismaLockPath} says that it was written for ${provider}`,
    hint: `Generate the migrations for SQLite. If they are meant for it, set provider = "sqlite" in ${prismaLockPath}.`,
  };
}

/** What decides how the text of a file is understood. */
interface Dialect {
  readonly tool: MigrationTool;
  readonly origin: FileOrigin;
  readonly settings: FlywaySettings | undefined;
}

function readMigration(files: FileSystem, file: string, { tool, origin, settings }: Dialect): Omit<Migration, 'name'> {
  const bytes = files.readFileSync(file);
  const text = inFile(file, () => decodeText(bytes));
  const withLineFeeds = text.replace(/\r\n?/g, '\n');
  const texts = [text, withLineFeeds, ...['\r\n', '\r'].map((end) => withLineFeeds.replaceAll('\n', end))];
  const checksum = sha256(bytes);
  const parsed = parseMigration(text, tool, origin);
  return {
    checksum,
    equivalentChecksums: new Set([checksum, ...texts.flatMap((one) => [sha256(one), sha256(`\ufeff${one}`)])]),
    ...parsed,
    refusal:
      parsed.refusal ??
      (settings && flywayRefusal(settings, parsed.statements)) ??
      transactionRefusal(parsed.statements),
    changes: schemaChangesOf(parsed.statements),
    parents: referencedTables(parsed.statements),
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

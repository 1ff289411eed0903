/** Recognizes the tool that has written a folder of migrations, and gives each of its files a role. Nothing here does I/O. */
import { type MigrationTool, versionOf } from '../admin/interface.ts';
import type { FileOrigin } from './migration-text.ts';

/**
 * - `companion`: a file that belongs in such a folder, but has no SQL to run.
 * - `unexplained`: it could be a migration, but not in this layout, so nothing may run.
 * - `ignored`: by the option `ignoreFiles`, or by Flyway's setting `shouldExecute`.
 */
export type FileRole = 'migration' | 'undo' | 'companion' | 'unexplained' | 'other' | 'ignored';

export interface FolderListing {
  /** Relative paths with `/`. */
  readonly paths: readonly string[];
  /** Whether the text of a numbered SQL file matches. */
  readonly hasText: (pattern: RegExp) => boolean;
}

export interface Layout {
  readonly name: string;
  /** Whose table has the history. */
  readonly tool: MigrationTool;
  /** Whether the migrations are listed in a journal, have a subfolder each, or are numbered files. */
  readonly structure: 'journal' | 'subfolders' | 'files';
  /** It is recognized if a path matches, or the text of a file. */
  readonly path?: RegExp;
  readonly text?: RegExp;
  readonly companions?: RegExp;
  /** Files without a number that the tool would run. */
  readonly unsupported?: RegExp;
}

export const journalPath = 'meta/_journal.json';

const subfolderMigration = /^[^/]+\/migration\.sql$/;
const drizzleCompanions = /^meta\/.*\.json$|^[^/]+\/snapshot\.json$|^(migrations|schema|relations)\.[jt]s$/;
const prisma = {
  name: 'Prisma',
  tool: 'prisma',
  structure: 'subfolders',
  companions: /^migration_lock\.toml$|(^|\/)(schema\.prisma|steps\.json)$/,
} as const;
const numbered = { tool: 'plain', structure: 'files' } as const;

const flywayMigration = /^V[\d._]+__[^/]*\.sql$/;

/** Flyway also runs repeatable migrations, baseline migrations and callbacks, and finds them in subfolders. */
export const flyway: Layout = {
  ...numbered,
  name: 'Flyway',
  path: flywayMigration,
  companions: /^flyway\.(conf|(user\.)?toml)$|\.sql\.conf$/,
  unsupported: /(^|\/)(R__|B[\d._]+__|(before|after)(Each)?(Migrate|Connect|Versioned|Repeatables))[^/]*$/,
};

/** The first one that matches applies. */
const layouts: readonly Layout[] = [
  {
    name: 'Drizzle',
    tool: 'drizzle',
    structure: 'journal',
    path: /^meta\/_journal\.json$/,
    companions: drizzleCompanions,
  },
  { ...prisma, path: /^migration_lock\.toml$/ },
  {
    name: 'Drizzle',
    tool: 'drizzle',
    structure: 'subfolders',
    path: /^[^/]+\/snapshot\.json$/,
    companions: drizzleCompanions,
  },
  { ...prisma, path: subfolderMigration },
  flyway,
  { ...numbered, name: 'Postgrator', path: /^\d+\.do\.([^/]*\.)?sql$/, companions: /^postgrator\./ },
  { ...numbered, name: 'golang-migrate', path: /^\d[^/]*\.up\.sql$/, companions: /^\D[^/]*\.go$/ },
  { ...numbered, name: 'goose', text: /^--\s*\+goose up\b/im, companions: /^\D[^/]*\.go$/ },
  { ...numbered, name: 'dbmate', text: /^--\s*migrate:up\b/im, companions: /^schema\.sql$/ },
  { ...numbered, name: 'wrangler', text: /^-- Migration number:/ },
];

const plainNumbers: Layout = { ...numbered, name: 'numbered files' };

const commonCompanions = /(^|\/)(readme|license|thumbs\.db|desktop\.ini|atlas\.sum|__init__\.py)(\.txt)?$|\.md$/i;

/** Files that no tool runs, whatever their number. */
const inertFile = /(\.(bak|orig|swp|tmp|map|d\.ts|csv|json|png|svg|pdf|log)|(?<!\.sql)\.txt|~)$/i;

export function recognizeLayout({ paths, hasText }: FolderListing): Layout {
  const hasPath = (pattern: RegExp) => paths.some((one) => pattern.test(one));
  const possible = layouts.filter(({ structure }) => structure !== 'subfolders' || hasPath(subfolderMigration));
  return possible.find(({ path, text }) => (path && hasPath(path)) || (text && hasText(text))) ?? plainNumbers;
}

export function isNumberedSql(path: string): boolean {
  return /^v?\d[^/]*\.sql$/i.test(path);
}

/** A folder may have the files of several tools, so the name of a file counts before the layout. */
export function originOf(layout: Layout, path: string): FileOrigin {
  if (certainForward.test(path) || flywayMigration.test(path)) {
    return 'forward';
  }
  return layout === plainNumbers ? 'unknown' : 'tool';
}

/** @param journal the paths that Drizzle's journal lists */
export function rolesOf(layout: Layout, paths: readonly string[], journal: ReadonlySet<string>): Map<string, FileRole> {
  const byVersion = Map.groupBy(paths.filter(isNumberedSql), (path) => versionOf(path).join());
  const roleOf = (path: string): FileRole => {
    if (journal.has(path) || (layout.structure === 'subfolders' && subfolderMigration.test(path))) {
      return 'migration';
    }
    if (layout.companions?.test(path) || commonCompanions.test(path)) {
      return 'companion';
    }
    const partners = byVersion.get(versionOf(path).join())?.filter((other) => other !== path) ?? [];
    return undoRoleOf(path, partners) ?? leftoverRoleOf(layout, path);
  };
  return new Map(paths.map((path) => [path, roleOf(path)]));
}

function leftoverRoleOf({ structure, unsupported }: Layout, path: string): FileRole {
  if (structure === 'files' && /^[^/]+\.sql$/i.test(path)) {
    return isNumberedSql(path) ? 'migration' : 'unexplained';
  }
  const isNumbered = path.split('/').some((name) => /^v?\d/i.test(name));
  return (isNumbered || unsupported?.test(path)) && !inertFile.test(path) ? 'unexplained' : 'other';
}

const undoWord = '(?:down|downgrade|undo|rollback|revert|reverse)';

/** Such as `1_a.down.sql`, `1.undo.a.sql`, `1_a/down.sql`, `rollback/1_a.sql`, `undo_1.sql`, and Flyway's `U1__a.sql`. */
const certainUndo = new RegExp(`\\.${undoWord}\\.|(^|/)${undoWord}s?[/._-]|^U[\\d._]+__`, 'i');
/** In `1.do.revert.sql` and `1_scale.down.up.sql`, the other word is part of the title. */
const certainForward = /^\d+\.do\.[^/]*$|^\d[^/]*\.up\.sql$/i;
const undoPrefix = new RegExp(`^v?[\\d._-]+${undoWord}[ _-]`, 'i');
const undoSuffix = new RegExp(`[ _-]${undoWord}\\.sql$`, 'i');
const directionWords = new RegExp(`[ ._-](?:${undoWord}|up|upgrade|do)(?=[ ._-])`, 'gi');
const undoInfix = new RegExp(`[ _-]${undoWord}(?=[ ._-])`, 'i');

/**
 * `1_a_down.sql` undoes `1_a.sql`. Without another file of its number, `2_thumbs_down.sql` is a migration.
 * @param partners the other files with its number
 */
function undoRoleOf(path: string, partners: readonly string[]): 'undo' | 'unexplained' | undefined {
  if (certainForward.test(path)) {
    return undefined;
  }
  if (certainUndo.test(path) || (undoSuffix.test(path) && !isNumberedSql(path))) {
    return 'undo';
  }
  const subjectOf = (name: string) => name.replace(/\.sql$/i, '.').replace(directionWords, '');
  const isUndoneBy = (partner: string, undo: string) => partner.split(undoInfix).length < undo.split(undoInfix).length;
  const undone = partners.filter((partner) => !certainUndo.test(partner) && isUndoneBy(partner, path));
  const hasNoSubject = /^v?[\d._-]+$/i.test(subjectOf(path));
  if (undone.some((partner) => hasNoSubject || subjectOf(partner) === subjectOf(path))) {
    return 'undo';
  }
  const forward = partners.filter((partner) => !certainUndo.test(partner) && !isUndoneBy(path, partner));
  if (!undoSuffix.test(path) || forward.length === 0) {
    return undoPrefix.test(path) && undone.length > 0 ? 'unexplained' : undefined;
  }
  const isPair = forward.some(
    (partner) => /[._-]up\.sql$/i.test(partner) || partner === path.replace(undoSuffix, '.sql'),
  );
  return isPair ? 'undo' : 'unexplained';
}

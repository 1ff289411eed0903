/**
 * The names of the built-in databases with the rules that protect them, and the patterns that select which databases of a server to
 * replicate.
 */
import { QuorateError } from '../../errors/interface.ts';
import { systemDatabaseName } from '../auth/permissions.ts';

/**
 * Returns a test for names by comma-separated patterns, in which `*` matches any text, including none.
 * @param include undefined for all names
 * @throws QuorateError INVALID_ARGUMENT
 */
export function databaseNameFilter(
  include: string | undefined,
  exclude: string | undefined,
): (name: string) => boolean {
  const included = parsePatterns(include ?? '*');
  const excluded = exclude === undefined ? [] : parsePatterns(exclude);
  return (name) => included.some((pattern) => pattern.test(name)) && !excluded.some((pattern) => pattern.test(name));
}

function parsePatterns(text: string): RegExp[] {
  return text.split(',').map((pattern) => parsePattern(pattern.trim()));
}

function parsePattern(pattern: string): RegExp {
  if (!/^[a-z0-9_*-]{1,100}$/.test(pattern)) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid database name pattern: ${JSON.stringify(pattern)}`, {
      hint: 'Use database names with * as a wildcard, separated by commas, such as shop*,orders.',
    });
  }
  return new RegExp(`^${pattern.replaceAll(/\*+/g, '.*')}$`);
}

export const defaultDatabaseName = 'defaultdb';

/** Databases that every node has. */
export const builtInDatabases: ReadonlySet<string> = new Set([systemDatabaseName, defaultDatabaseName]);

/** @throws QuorateError PERMISSION_DENIED for `systemdb`, which accepts no SQL */
export function refuseSystemDatabase(name: string): void {
  if (name === systemDatabaseName) {
    throw new QuorateError('PERMISSION_DENIED', `${name} holds the users of this server and does not accept SQL`, {
      hint: `Use ${defaultDatabaseName} or another database.`,
    });
  }
}

/** @throws QuorateError INVALID_ARGUMENT */
export function refuseBuiltIn(name: string): void {
  if (builtInDatabases.has(name)) {
    throw new QuorateError('INVALID_ARGUMENT', `${name} is a built-in database and cannot be deleted`);
  }
}

import { QuorateError } from '../errors/interface.ts';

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

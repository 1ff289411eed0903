import { nextToken } from '../../sql-text/interface.ts';
import type { SqlValue } from '../driver/types.ts';
import type { ParameterList } from '../driver/value-binding.ts';
import { sqlLiteral } from '../tables/sql-literal.ts';

/**
 * The text of a statement with its bound values in place of the parameters, for display, like sqlite3_expanded_sql. `values` are in the
 * order of SQLite's parameter numbers.
 */
export function sqlWithValues(sql: string, { names }: ParameterList, values: readonly SqlValue[]): string {
  const parts: string[] = [];
  let copiedUpTo = 0;
  let highestIndex = -1;
  for (let token = nextToken(sql, 0); token !== undefined; token = nextToken(sql, token.end)) {
    if (token.kind === 'parameter') {
      const namedIndex = token.text === '?' ? -1 : names.indexOf(token.text);
      const index = namedIndex < 0 ? highestIndex + 1 : namedIndex;
      highestIndex = Math.max(highestIndex, index);
      // SQLite binds NaN as NULL.
      const value = Number.isNaN(values[index]) ? null : values[index];
      parts.push(sql.slice(copiedUpTo, token.start), sqlLiteral(value ?? null));
      copiedUpTo = token.end;
    }
  }
  return [...parts, sql.slice(copiedUpTo)].join('');
}

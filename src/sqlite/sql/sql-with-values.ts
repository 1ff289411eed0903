import type { ParameterList } from '../statements/value-binding.ts';
import type { SqlValue } from '../types.ts';
import { sqlLiteral } from './sql-literal.ts';
import { nextToken } from './tokenizer.ts';

/** The text of a statement with its values instead of the parameters, for people. `values` are in SQLite's numbering. */
export function sqlWithValues(sql: string, { names }: ParameterList, values: readonly SqlValue[]): string {
  const parts: string[] = [];
  let end = 0;
  let last = -1;
  for (let token = nextToken(sql, 0); token !== undefined; token = nextToken(sql, token.end)) {
    if (token.kind === 'parameter') {
      const known = token.text === '?' ? -1 : names.indexOf(token.text);
      const index = known < 0 ? last + 1 : known;
      last = Math.max(last, index);
      // SQLite binds NaN as NULL.
      const value = Number.isNaN(values[index]) ? null : values[index];
      parts.push(sql.slice(end, token.start), sqlLiteral(value ?? null));
      end = token.end;
    }
  }
  return [...parts, sql.slice(end)].join('');
}

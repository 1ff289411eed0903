import { nextToken, type Token } from '../../sql-text/interface.ts';

/** How many characters of a statement are read, and how many the result can have. */
const maxReadLength = 16 * 1024;
const maxResultLength = 1_000;

const valueTokenKinds: ReadonlySet<string> = new Set(['string', 'number', 'blob', 'parameter']);
const tokensBeforeValue: ReadonlySet<string> = new Set(['=', '<', '>', '|', 'LIKE', 'GLOB', 'IN', 'VALUES']);

/**
 * A statement with `?` instead of each value, and without comments, so that texts which differ only in these become the same and can
 * be shown to others. Lists of values and repeated rows are shortened: `IN (1, 2, 3)` becomes `IN (?, …)`.
 */
export function sqlWithoutValues(sql: string): string {
  const scannedSql = sql.slice(0, maxReadLength);
  const parts: string[] = [];
  let end = 0;
  /** The last token that was no value, comma or bracket. */
  let previousToken = '';
  for (let token = nextToken(scannedSql, 0); token !== undefined; token = nextToken(scannedSql, token.end)) {
    const spacing = token.start > end && parts.length > 0 ? ' ' : '';
    end = token.end;
    if (valueTokenKinds.has(token.kind) || isDoubleQuotedString(token, previousToken, scannedSql)) {
      addValue(parts, spacing);
    } else {
      parts.push(spacing + scannedSql.slice(token.start, token.end));
      previousToken = ',()'.includes(token.text) ? previousToken : token.text;
    }
  }
  const text = parts.join('').replace(/(\([^()]*\))(?:\s*,\s*\1)+/g, '$1, …');
  return text.length > maxResultLength || sql.length > maxReadLength ? `${text.slice(0, maxResultLength)}…` : text;
}

/** SQLite takes a name in double quotes as text if no column has it: what does not look like a column counts as text. */
function isDoubleQuotedString({ text, end }: Token, previousToken: string, sql: string): boolean {
  return text.startsWith('"') && (!/^"\w+"$/.test(text) || (tokensBeforeValue.has(previousToken) && sql[end] !== '.'));
}

/** Adds a value to the parts, or to the list of values at their end. */
function addValue(parts: string[], spacing: string): void {
  const followsComma = parts.at(-1)?.trim() === ',';
  const last = parts.at(-2);
  if (followsComma && last === ', …') {
    parts.pop();
  } else if (followsComma && last?.trim() === '?') {
    parts.splice(-1, 1, ', …');
  } else {
    parts.push(`${spacing}?`);
  }
}

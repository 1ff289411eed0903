import { nextToken, type Token } from './tokenizer.ts';

/** How many characters of a statement are read, and how many the result can have. */
const maxReadLength = 16 * 1024;
const maxLength = 1_000;

const values: ReadonlySet<string> = new Set(['string', 'number', 'blob', 'parameter']);
const comparisons: ReadonlySet<string> = new Set(['=', '<', '>', '|', 'LIKE', 'GLOB', 'IN', 'VALUES']);

/**
 * A statement with `?` instead of each value, and without comments, so that texts which differ only in these become the same and can
 * be shown to others. Lists of values and repeated rows are shortened: `IN (1, 2, 3)` becomes `IN (?, …)`.
 */
export function sqlWithoutValues(sql: string): string {
  const read = sql.slice(0, maxReadLength);
  const parts: string[] = [];
  let end = 0;
  /** The last token that was no value, comma or bracket. */
  let before = '';
  for (let token = nextToken(read, 0); token !== undefined; token = nextToken(read, token.end)) {
    const gap = token.start > end && parts.length > 0 ? ' ' : '';
    end = token.end;
    if (values.has(token.kind) || isText(token, before, read)) {
      addValue(parts, gap);
    } else {
      parts.push(gap + read.slice(token.start, token.end));
      before = ',()'.includes(token.text) ? before : token.text;
    }
  }
  const text = parts.join('').replace(/(\([^()]*\))(?:\s*,\s*\1)+/g, '$1, …');
  return text.length > maxLength || sql.length > maxReadLength ? `${text.slice(0, maxLength)}…` : text;
}

/** SQLite takes a name in double quotes as text if no column has it: what does not look like a column counts as text. */
function isText({ text, end }: Token, before: string, sql: string): boolean {
  return text.startsWith('"') && (!/^"\w+"$/.test(text) || (comparisons.has(before) && sql[end] !== '.'));
}

/** Adds a value to the parts, or to the list of values at their end. */
function addValue(parts: string[], gap: string): void {
  const follows = parts.at(-1)?.trim() === ',';
  const last = parts.at(-2);
  if (follows && last === ', …') {
    parts.pop();
  } else if (follows && last?.trim() === '?') {
    parts.splice(-1, 1, ', …');
  } else {
    parts.push(`${gap}?`);
  }
}

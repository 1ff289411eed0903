/** A tokenizer for SQLite's dialect of SQL, with helpers to read and edit statements token by token. */
import { foldCase } from '../formats/interface.ts';

/** Kinds of SQL tokens. Comments and whitespace are not tokens. */
export type TokenKind =
  /** A keyword or an unquoted identifier. */
  | 'word'
  /** "a", `a` or [a]. */
  | 'quoted'
  | 'string'
  | 'blob'
  | 'number'
  /** ?, ?1, :a, @a, $a. */
  | 'parameter'
  /** An operator or another single character. */
  | 'symbol';

export interface Token {
  readonly kind: TokenKind;
  /** The original text; words in upper case. */
  readonly text: string;
  readonly start: number;
  readonly end: number;
}

/** SQLite treats a vertical tab as whitespace only after another whitespace character. */
const whitespacePattern = /(?:[ \t\n\f\r][ \t\n\v\f\r]*|\uFEFF)+/y;
const wordStartPattern = /[A-Za-z_\u0080-\uFFFF]/;
const wordPattern = /[A-Za-z0-9_$\u0080-\uFFFF]+/y;
const numberPattern = /0[xX][0-9a-fA-F]+|(?:[0-9][0-9_]*\.?[0-9_]*|\.[0-9][0-9_]*)(?:[eE][+-]?[0-9]+)?/y;
const questionParameter = /\?[0-9]*/y;
/**
 * `:a`, `@a`, `$a`, and Tcl forms such as `:a::b(c)`. SQLite refuses an unclosed bracket; accepting it here avoids searching the
 * rest of the text for each one.
 */
const namedParameter = /[:@#$](?:::)*[A-Za-z0-9_$\u0080-\uFFFF](?:[A-Za-z0-9_$\u0080-\uFFFF]|::)*(?:\([^)\s]*\)?)?/y;
const digitPattern = /[0-9]/;
/** Clears the bit that distinguishes lower case from upper case in ASCII. */
const upperCaseMask = 0xdf;

/** The end of the match of a sticky pattern at `offset`, or `offset` if there is none. */
function matchEnd(pattern: RegExp, sql: string, offset: number): number {
  pattern.lastIndex = offset;
  return pattern.test(sql) ? pattern.lastIndex : offset;
}

function skipBlanksAndComments(sql: string, offset: number): number {
  let at = offset;
  for (;;) {
    const start = at;
    at = matchEnd(whitespacePattern, sql, at);
    if (sql.startsWith('--', at)) {
      const lineEnd = sql.indexOf('\n', at);
      at = lineEnd < 0 ? sql.length : lineEnd + 1;
    } else if (sql.startsWith('/*', at) && at + 2 < sql.length) {
      // At the very end of a text, SQLite takes these two characters for operators, and so refuses a statement that was cut off there.
      const close = sql.indexOf('*/', at + 2);
      at = close < 0 ? sql.length : close + 2;
    }
    if (at === start) {
      return at;
    }
  }
}

/** The end of a quoted token; a doubled closing quote is an escaped one. An unclosed quote extends to the end. */
function quotedEnd(sql: string, offset: number): number {
  const open = sql[offset] as string;
  const close = open === '[' ? ']' : open;
  let at = sql.indexOf(close, offset + 1);
  while (at >= 0 && open !== '[' && sql[at + 1] === close) {
    at = sql.indexOf(close, at + 2);
  }
  return at < 0 ? sql.length : at + 1;
}

function quotedToken(kind: TokenKind, sql: string, start: number, quote = start): Token {
  const end = quotedEnd(sql, quote);
  return { kind, text: sql.slice(start, end), start, end };
}

function wordToken(sql: string, start: number): Token {
  const end = matchEnd(wordPattern, sql, start);
  return { kind: 'word', text: sql.slice(start, end).toUpperCase(), start, end };
}

function patternToken(kind: TokenKind, pattern: RegExp, sql: string, start: number): Token {
  const end = matchEnd(pattern, sql, start);
  return end > start
    ? { kind, text: sql.slice(start, end), start, end }
    : { kind: 'symbol', text: sql[start] as string, start, end: start + 1 };
}

/** The token at or after `offset`, or undefined at the end. */
export function nextToken(sql: string, offset: number): Token | undefined {
  const start = skipBlanksAndComments(sql, offset);
  const first = sql[start];
  if (first === undefined) {
    return undefined;
  }
  if ((first === 'x' || first === 'X') && sql[start + 1] === "'") {
    return quotedToken('blob', sql, start, start + 1);
  }
  if (wordStartPattern.test(first)) {
    return wordToken(sql, start);
  }
  switch (first) {
    case "'":
      return quotedToken('string', sql, start);
    case '"':
    case '`':
    case '[':
      return quotedToken('quoted', sql, start);
    case '?':
      return patternToken('parameter', questionParameter, sql, start);
    case ':':
    case '@':
    case '#':
    case '$':
      return patternToken('parameter', namedParameter, sql, start);
    default:
      return digitPattern.test(first) || first === '.'
        ? patternToken('number', numberPattern, sql, start)
        : { kind: 'symbol', text: first, start, end: start + 1 };
  }
}

/** All tokens of a text, without comments. */
export function tokenize(sql: string): Token[] {
  const tokens: Token[] = [];
  for (let token = nextToken(sql, 0); token !== undefined; token = nextToken(sql, token.end)) {
    tokens.push(token);
  }
  return tokens;
}

/** The first tokens of a text, up to this number. */
export function leadingTokens(sql: string, count: number): Token[] {
  const tokens: Token[] = [];
  for (let token = nextToken(sql, 0); token !== undefined; token = nextToken(sql, token.end)) {
    if (tokens.push(token) === count) {
      break;
    }
  }
  return tokens;
}

/** The first word of a statement in upper case, or '' if it does not start with a word. */
export function firstKeyword(sql: string): string {
  const token = nextToken(sql, 0);
  return token?.kind === 'word' ? token.text : '';
}

/** Whether a statement starts with this keyword, given in upper case. The first letter is enough to exclude most statements. */
export function startsWithKeyword(sql: string, keyword: string): boolean {
  const letter = sql.charCodeAt(0) & upperCaseMask;
  const startsWithOtherLetter = letter >= 0x41 && letter <= 0x5a && letter !== keyword.charCodeAt(0);
  return !startsWithOtherLetter && firstKeyword(sql) === keyword;
}

/** The identifier in a word, quoted or string token; other tokens unchanged. */
export function identifierOf(sql: string, token: Token): string {
  if (token.kind !== 'quoted' && token.kind !== 'string') {
    return sql.slice(token.start, token.end);
  }
  const quote = token.text[0] as string;
  const inner = token.text.slice(1, -1);
  return quote === '[' ? inner : inner.replaceAll(quote + quote, quote);
}

/** Replaces a part of a text. */
export interface TextEdit {
  readonly start: number;
  readonly end: number;
  readonly text: string;
}

/** @param edits in the order of the text */
export function withEdits(sql: string, edits: readonly TextEdit[]): string {
  const ends = [0, ...edits.map(({ end }) => end)];
  return edits.map(({ start, text }, i) => sql.slice(ends[i], start) + text).join('') + sql.slice(ends.at(-1));
}

/** Positions of the tokens outside of brackets, with the brackets themselves. */
export function topLevelTokenIndexes(tokens: readonly Token[], from = 0, to = tokens.length): number[] {
  let depth = 0;
  const found: number[] = [];
  for (let i = from; i < to; i++) {
    const text = tokens[i]?.text;
    depth -= Number(text === ')');
    if (depth === 0) {
      found.push(i);
    }
    depth += Number(text === '(');
  }
  return found;
}

export { quoteIdentifier, quoteString, rowidNames } from '../formats/interface.ts';

export { foldCase };

/** The words of a statement in upper case, without the names of functions. Names that are not quoted count, too. */
export function keywordsOf(sql: string): ReadonlySet<string> {
  const tokens = tokenize(sql);
  // replace(a, b, c) is a function; the keyword is never followed by a parenthesis.
  const words = tokens.filter((token, i) => token.kind === 'word' && tokens[i + 1]?.text !== '(');
  return new Set(words.map((token) => token.text));
}

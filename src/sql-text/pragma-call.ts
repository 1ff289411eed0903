import { identifierOf, startsWithKeyword, type Token, tokenize } from './tokenizer.ts';

/** `PRAGMA [schema.]name [= argument]`. */
export interface PragmaCall {
  /** In lower case. */
  readonly name: string;
  /** In lower case, if the statement names one. */
  readonly schema?: string | undefined;
  readonly argument: string | null;
}

/** Parses a PRAGMA statement. Undefined if it is malformed, which SQLite then reports. */
export function parsePragma(sql: string): PragmaCall | undefined {
  const tokens = tokenize(sql);
  const at = tokens[2]?.text === '.' ? 3 : 1;
  const nameToken = tokens[at];
  if (nameToken === undefined) {
    return undefined;
  }
  const hasArgument = tokens[at + 1]?.text === '=' || tokens[at + 1]?.text === '(';
  const words = tokens.slice(at + 2).filter(({ text }) => text !== ')' && text !== ';' && text !== '+');
  const isQuoted = (token: Token) => token.kind === 'string' || token.kind === 'quoted';
  const argument = words.map((token) =>
    isQuoted(token) ? identifierOf(sql, token) : sql.slice(token.start, token.end),
  );
  const schema = at === 3 ? identifierOf(sql, tokens[1] as Token).toLowerCase() : undefined;
  return { schema, name: identifierOf(sql, nameToken).toLowerCase(), argument: hasArgument ? argument.join('') : null };
}

/** The parsed pragma if the statement is one, otherwise undefined. */
export function pragmaOf(sql: string): PragmaCall | undefined {
  return startsWithKeyword(sql, 'PRAGMA') ? parsePragma(sql) : undefined;
}

/** Whether SQLite interprets the argument of a pragma as "on". Of a number, it keeps only the lowest byte of the leading integer. */
export function isPragmaValueOn(argument: string): boolean {
  const number = Number(/^(0x[\da-f]+|\d+)/i.exec(argument)?.[0] ?? 0);
  return /^(on|yes|true)$/i.test(argument) || (number < 2 ** 31 && number % 256 !== 0);
}

/** Parses the statements that begin and end transactions and savepoints: https://sqlite.org/lang_transaction.html */
import { firstKeyword, foldCase, identifierOf, leadingTokens, type Token } from './tokenizer.ts';

/** A parsed BEGIN, COMMIT, ROLLBACK or savepoint statement. */
export type TransactionCommand =
  | { readonly action: 'begin'; readonly mode: 'deferred' | 'immediate' | 'readonly' }
  | { readonly action: 'commit' | 'rollback' }
  /** `name` is in lower case, as SQLite compares it. */
  | { readonly action: 'savepoint' | 'release' | 'rollback-to'; readonly name: string };

const verbs: ReadonlySet<string> = new Set(['BEGIN', 'COMMIT', 'END', 'ROLLBACK', 'SAVEPOINT', 'RELEASE']);

/** Enough for `ROLLBACK TRANSACTION name TO SAVEPOINT name`, and a token after it. */
const maxTokens = 7;

/** READONLY and CONCURRENT come from libSQL. */
const modes = new Map<string, 'deferred' | 'immediate' | 'readonly'>([
  ['DEFERRED', 'deferred'],
  ['CONCURRENT', 'deferred'],
  ['IMMEDIATE', 'immediate'],
  ['EXCLUSIVE', 'immediate'],
  ['READONLY', 'readonly'],
]);

/** Undefined for other statements, and for malformed ones, which SQLite then reports. */
export function transactionCommandOf(sql: string): TransactionCommand | undefined {
  const verb = firstKeyword(sql);
  if (!verbs.has(verb)) {
    return undefined;
  }
  const tokens = leadingTokens(sql, maxTokens).slice(1);
  switch (verb) {
    case 'BEGIN':
      return parseBegin(tokens);
    case 'SAVEPOINT':
      return savepointCommand('savepoint', sql, tokens);
    case 'RELEASE':
      return savepointCommand('release', sql, afterSavepointKeyword(tokens));
    case 'ROLLBACK':
      return parseRollback(sql, afterTransactionClause(tokens));
    default:
      return afterTransactionClause(tokens).length === 0 ? { action: 'commit' } : undefined;
  }
}

/** Some clients send `BEGIN TRANSACTION READONLY` for read-only transactions; for SQLite, READONLY is a name. */
function parseBegin(tokens: readonly Token[]): TransactionCommand | undefined {
  const at = tokens[0]?.text === 'TRANSACTION' && tokens.length === 2 ? 1 : 0;
  const mode = modes.get(tokens[at]?.text ?? '');
  const rest = afterTransactionClause(mode === undefined ? tokens : tokens.slice(at + 1));
  return rest.length === 0 ? { action: 'begin', mode: mode ?? 'deferred' } : undefined;
}

function parseRollback(sql: string, [first, ...rest]: readonly Token[]): TransactionCommand | undefined {
  if (first === undefined) {
    return { action: 'rollback' };
  }
  return first.text === 'TO' ? savepointCommand('rollback-to', sql, afterSavepointKeyword(rest)) : undefined;
}

/** Skips `TRANSACTION [name]`. SQLite ignores the name. */
function afterTransactionClause(tokens: readonly Token[]): readonly Token[] {
  const [keyword, name] = tokens;
  if (keyword?.text !== 'TRANSACTION') {
    return tokens;
  }
  const hasName = name !== undefined && isName(name) && name.text !== 'TO';
  return tokens.slice(hasName ? 2 : 1);
}

function afterSavepointKeyword(tokens: readonly Token[]): readonly Token[] {
  return tokens[0]?.text === 'SAVEPOINT' && tokens.length > 1 ? tokens.slice(1) : tokens;
}

function savepointCommand(
  action: 'savepoint' | 'release' | 'rollback-to',
  sql: string,
  [name, ...rest]: readonly Token[],
): TransactionCommand | undefined {
  return name === undefined || rest.length > 0 || !isName(name)
    ? undefined
    : { action, name: foldCase(identifierOf(sql, name)) };
}

/** False for a name that lacks its closing quote. Otherwise `RELEASE "ab`, the end of a truncated script, would release `a`. */
function isName({ kind, text }: Token): boolean {
  return kind === 'word' || /^(?:\[[^\]]*\]|(?:"[^"]*")+|(?:'[^']*')+|(?:`[^`]*`)+)$/.test(text);
}

/**
 * Derives from the text of a CREATE TRIGGER statement what the trigger can do. The primary needs this to choose how it records changed rows
 * for the log.
 */
import { foldCase, identifierOf, type Token, tokenize } from '../../sql-text/interface.ts';

/** Effects of a trigger, derived from its text. Conservative: a trait may be set unnecessarily. */
export interface TriggerTraits {
  /** It uses OR REPLACE or REPLACE INTO. */
  readonly usesReplace: boolean;
  /** It uses OR FAIL or RAISE(FAIL). */
  readonly usesFail: boolean;
  /** When it runs, relative to the change of the row. */
  readonly time: 'before' | 'after' | 'instead';
  /** Names, in lower case, of the tables and views that it writes to. */
  readonly writtenTables: ReadonlySet<string>;
  /** It runs before an update or delete, and writes to the same table. */
  readonly writesOwnTableBefore: boolean;
}

const statementKeywords = new Set(['SELECT', 'VALUES', 'WITH', 'INSERT', 'REPLACE', 'UPDATE', 'DELETE']);

/** When a trigger runs, and the position of the BEGIN of its statements. */
export function triggerParts(tokens: readonly Token[]): Pick<TriggerTraits, 'time'> & { readonly body: number } {
  const words = wordsOf(tokens);
  // A column may also be named begin: UPDATE OF begin ON t.
  const body = words.findIndex((word, i) => word === 'BEGIN' && statementKeywords.has(words[i + 1] ?? ''));
  // The time follows the name, which may be qualified: CREATE TRIGGER [main .] name [time].
  const word = words[tokens[3]?.text === '.' ? 5 : 3];
  return { time: word === 'AFTER' ? 'after' : word === 'INSTEAD' ? 'instead' : 'before', body };
}

function wordsOf(tokens: readonly Token[]): string[] {
  return tokens.map((token) => (token.kind === 'word' ? token.text : ''));
}

/** Reads the traits of a trigger from its `CREATE TRIGGER` text. */
export function triggerTraits(sql: string): TriggerTraits {
  const tokens = tokenize(sql);
  const words = wordsOf(tokens);
  const { time, body } = triggerParts(tokens);
  const targets = new Set(
    tokens.flatMap((token, i) => (i > body && isWriteTarget(tokens, i) ? [foldCase(identifierOf(sql, token))] : [])),
  );
  const onIndex = tokens.findIndex((token, i) => i < body && token.text === 'ON');
  const triggerTable = tokens[onIndex + 1];
  return {
    usesReplace: words.some((text, i) => text === 'REPLACE' && tokens[i + 1]?.text !== '('),
    usesFail: words.includes('FAIL'),
    time,
    writtenTables: targets,
    writesOwnTableBefore:
      time === 'before' &&
      !words.slice(0, body).includes('INSERT') &&
      triggerTable !== undefined &&
      targets.has(foldCase(identifierOf(sql, triggerTable))),
  };
}

/** UPDATE [OR …] name, DELETE FROM name, INTO name. */
function isWriteTarget(tokens: readonly Token[], at: number): boolean {
  const [third, second, first] = [at - 3, at - 2, at - 1].map((i) => tokens[i]?.text);
  return (
    first === 'UPDATE' ||
    first === 'INTO' ||
    (first === 'FROM' && second === 'DELETE') ||
    (second === 'OR' && third === 'UPDATE')
  );
}

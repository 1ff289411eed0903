/** Splits SQL text into statements, and classifies a statement by its verb, without a connection. */
import { QuorateError } from '../errors/interface.ts';
import { nextToken, type Token } from './tokenizer.ts';

/** The kind of a statement. */
export type StatementKind =
  /** Changes nothing. */
  | 'read'
  /** May change rows. */
  | 'write'
  /** Changes the schema. */
  | 'schema'
  /** A supported pragma, logged or local; others are refused. */
  | 'pragma'
  /** BEGIN, COMMIT, END, ROLLBACK, SAVEPOINT, RELEASE. */
  | 'transaction-control';

/** EXPLAIN QUERY PLAN CREATE TEMP TRIGGER: TRIGGER is at most the sixth word. */
const maxWordsUpToTrigger = 6;

const wordsBeforeTrigger = new Set(['TEMP', 'TEMPORARY', 'EXPLAIN', 'QUERY', 'PLAN']);

/**
 * Tracks the tokens of one statement and reports whether a semicolon ends it. The body of a trigger ends with `; END`, as in
 * sqlite3_complete (https://sqlite.org/c3ref/complete.html): BEGIN and END can also be column names, and END also closes CASE.
 */
class StatementBoundary {
  #tokenCount = 0;
  #followsCreate = false;
  #isTrigger = false;
  #hasSeenBegin = false;
  /** The relevant part of the last two tokens: `;` or `; END`. */
  #tail: '' | ';' | '; END' = '';

  get isInsideTriggerBody(): boolean {
    return this.#hasSeenBegin && this.#tail !== '; END';
  }

  feed(token: Token): void {
    this.#tokenCount++;
    const word = token.kind === 'word' ? token.text : '';
    if (this.#isTrigger) {
      this.#hasSeenBegin ||= word === 'BEGIN';
      this.#tail = this.#tail === ';' && word === 'END' ? '; END' : token.text === ';' ? ';' : '';
    } else if (this.#tokenCount <= maxWordsUpToTrigger) {
      this.#isTrigger = this.#followsCreate && word === 'TRIGGER';
      this.#followsCreate = word === 'CREATE' || (this.#followsCreate && wordsBeforeTrigger.has(word));
    }
  }
}

/** The statements of a possibly incomplete text, such as one that is being typed. */
export interface SplitScript {
  /** Statements that end with a semicolon, without it and surrounding whitespace. */
  readonly statements: readonly string[];
  /** Everything after the last of them: an incomplete statement, whitespace, comments. */
  readonly rest: string;
}

/** Finds the complete statements of a text. Omits empty statements and separate comments. */
export function splitScript(sql: string): SplitScript {
  const { statements, restStart } = scan(sql);
  return { statements, rest: sql.slice(restStart) };
}

/**
 * Splits a text into its statements, without semicolons and surrounding whitespace. Omits empty statements and separate comments;
 * the last statement needs no semicolon.
 *
 * @param maxStatements stops after this many; returns one more if there are more
 */
export function splitStatements(sql: string, maxStatements = Number.POSITIVE_INFINITY): string[] {
  const { statements, last } = scan(sql, maxStatements);
  if (last !== '') {
    statements.push(last);
  }
  return statements;
}

/** Options for splitting a long text without blocking the event loop. */
export interface CooperativeSplitOptions {
  /** Stops after this many statements. */
  readonly maxStatements: number;
  /** Yields to other work, and resolves when splitting may continue. */
  readonly yieldToOtherWork: () => Promise<void>;
}

/** Like `splitStatements`, but lets other work run meanwhile. Returns one statement more than the maximum if there are more. */
export async function splitCooperatively(
  sql: string,
  { maxStatements, yieldToOtherWork }: CooperativeSplitOptions,
): Promise<string[]> {
  const scanner = scanInSlices(sql, maxStatements);
  let progress = scanner.next();
  while (progress.done !== true) {
    await yieldToOtherWork();
    progress = scanner.next();
  }
  const { statements, last } = progress.value;
  return last === '' ? statements : [...statements, last];
}

interface ScanResult {
  readonly statements: string[];
  /** Offset after the last semicolon. */
  readonly restStart: number;
  /** The statement after it, or ''. */
  readonly last: string;
}

function scan(sql: string, maxStatements = Number.POSITIVE_INFINITY): ScanResult {
  const scanner = scanInSlices(sql, maxStatements);
  let progress = scanner.next();
  while (progress.done !== true) {
    progress = scanner.next();
  }
  return progress.value;
}

/** Number of tokens that are scanned between two pauses; they take a few milliseconds. */
const tokensPerSlice = 20_000;

/** Scans a text, and yields after every `tokensPerSlice` tokens. Stops when there are more statements than the maximum. */
function* scanInSlices(sql: string, maxStatements: number): Generator<void, ScanResult> {
  let tokens = 0;
  const statements: string[] = [];
  let start = -1;
  let end = 0;
  let restStart = 0;
  let boundary = new StatementBoundary();
  for (let token = nextToken(sql, 0); token !== undefined; token = nextToken(sql, token.end)) {
    tokens += 1;
    if (tokens % tokensPerSlice === 0) {
      yield;
    }
    if (token.text === ';' && token.kind === 'symbol' && !boundary.isInsideTriggerBody) {
      if (start >= 0) {
        statements.push(sql.slice(start, end));
      }
      start = -1;
      restStart = token.end;
      if (statements.length > maxStatements) {
        break;
      }
      boundary = new StatementBoundary();
      continue;
    }
    boundary.feed(token);
    start = start < 0 ? token.start : start;
    end = token.end;
  }
  return { statements, restStart, last: start < 0 ? '' : sql.slice(start, end) };
}

const kindsByKeyword: Readonly<Record<string, StatementKind>> = {
  SELECT: 'read',
  VALUES: 'read',
  EXPLAIN: 'read',
  INSERT: 'write',
  REPLACE: 'write',
  UPDATE: 'write',
  DELETE: 'write',
  ANALYZE: 'write',
  REINDEX: 'write',
  VACUUM: 'write',
  ATTACH: 'write',
  DETACH: 'write',
  CREATE: 'schema',
  DROP: 'schema',
  ALTER: 'schema',
  PRAGMA: 'pragma',
  BEGIN: 'transaction-control',
  COMMIT: 'transaction-control',
  END: 'transaction-control',
  ROLLBACK: 'transaction-control',
  SAVEPOINT: 'transaction-control',
  RELEASE: 'transaction-control',
};

/** The verb of `WITH a (b) AS (…), … verb`: the first word after a closing parenthesis that is not AS. */
function verbAfterWith(sql: string, first: Token): string {
  let depth = 0;
  let followsClosingBracket = false;
  for (let token = nextToken(sql, first.end); token !== undefined; token = nextToken(sql, token.end)) {
    if (followsClosingBracket && depth === 0 && token.kind === 'word' && token.text !== 'AS') {
      return token.text;
    }
    followsClosingBracket = token.text === ')';
    depth += token.text === '(' ? 1 : followsClosingBracket ? -1 : 0;
  }
  return '';
}

/** FTS3 and FTS4 rewrite their index when a SELECT calls this function. */
const optimizeCall = /\boptimize[\s"'`\]]*\(/i;

/** The first keyword of a statement in upper case, or the one after its WITH clause; '' if there is none. */
export function verbOf(sql: string): string {
  const first = nextToken(sql, 0);
  return first?.text === 'WITH' ? verbAfterWith(sql, first) : (first?.text ?? '');
}

/** The kind of a statement, based on its text only. Unknown statements count as reads, so that a reader reports the error. */
export function classifyStatement(sql: string): StatementKind {
  const verb = verbOf(sql);
  if (verb === 'SELECT' && optimizeCall.test(sql)) {
    return 'write';
  }
  return Object.hasOwn(kindsByKeyword, verb) ? (kindsByKeyword[verb] as StatementKind) : 'read';
}

/**
 * The single statement in a text, without its semicolon.
 *
 * @throws QuorateError INVALID_ARGUMENT if there is none, or more than one
 */
export function singleStatement(sql: string): string {
  if (typeof sql !== 'string' || sql.includes('\0')) {
    throw new QuorateError('INVALID_ARGUMENT', 'a statement must be a string without NUL characters');
  }
  const [statement, ...others] = splitStatements(sql);
  if (statement === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', 'the statement is empty');
  }
  if (others.length > 0) {
    throw new QuorateError('INVALID_ARGUMENT', `expected one statement, got ${others.length + 1}`, {
      hint: 'Send them separately, or as a batch.',
    });
  }
  return statement;
}

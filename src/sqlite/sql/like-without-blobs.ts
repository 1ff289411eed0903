/**
 * Makes LIKE and GLOB false for blobs, as in a SQLite built with SQLITE_LIKE_DOESNT_MATCH_BLOBS. That of Node.js reads a blob as a text.
 *
 * `a LIKE b` becomes `(a LIKE b AND typeof(a) <> 'blob' AND typeof(b) <> 'blob')`. A function in place of SQLite's would be slower, and
 * could not use an index.
 */
import { cachedByText } from '../../runtime/interface.ts';
import {
  classifyStatement,
  quoteIdentifier,
  type Token,
  tokenize,
  topLevelTokenIndexes,
} from '../../sql-text/interface.ts';

/** A range of tokens, without `to`. */
interface Operand {
  readonly from: number;
  readonly to: number;
  readonly mayBeBlob: boolean;
}

const wordsOf = (text: string): ReadonlySet<string> => new Set(text.split(' '));

/** Keywords that cannot be names, and occur between the operands of one clause. */
const connectives = wordsOf('ALL AND AS DISTINCT ELSE NOT OR THEN WHEN');

/** The others that can precede or follow an expression. */
const clauseKeywords = wordsOf(
  'EXCEPT FROM GROUP HAVING INTERSECT INTO JOIN LIMIT ON ORDER RETURNING SELECT SET UNION UPDATE USING VALUES WHERE',
);

/** These bind more tightly than LIKE, and never return a blob. Each character of an operator is a token. */
const tighterOperatorPattern = /^(\|\||->>?|<<|>>|<=|>=|<(?!>)|[-+*/%&|>])/;

/** The operators that bind as tightly as LIKE, and have one more operand. */
const equalityPattern = /^(= = |= |! = |< > |IS (NOT )?(DISTINCT FROM )?|(NOT )?(IN|MATCH|REGEXP) )/;

/** Common functions that never return a blob, so that they need not be called twice. */
const textFunctions = wordsOf('CONCAT FORMAT HEX LOWER LTRIM PRINTF RTRIM TRIM UPPER');

/** Definitions stay as they are: their text is stored, and replicas and other programs evaluate it. */
export function withLikeSkippingBlobs(sql: string): string {
  return /\b(like|glob)\b/i.test(sql) ? rewritten(sql) : sql;
}

const rewritten = cachedByText((sql) => (runsItsExpressions(sql) ? new LikeRewriter(sql).rewrite() : sql));

function runsItsExpressions(sql: string): boolean {
  const kind = classifyStatement(sql);
  const start = kind === 'schema' ? tokenize(sql).map(({ text }) => text) : [];
  const isCreateAs = start.slice(0, 3).includes('TABLE') && start.find((text) => /^(AS|\()$/.test(text)) === 'AS';
  return kind === 'read' || kind === 'write' || isCreateAs;
}

/** Parses only as much as it takes to find the operands of LIKE. Other words, such as the names of tables, count as operands, too. */
class LikeRewriter {
  readonly #sql: string;
  readonly #tokens: readonly Token[];
  /** The text that is inserted before and after each token. */
  readonly #before: string[] = [];
  readonly #after: string[] = [];
  readonly #parameterNumbers: ReadonlyMap<Token, number>;
  #at = 0;
  #rewrittenCount = 0;

  constructor(sql: string) {
    this.#sql = sql;
    this.#tokens = tokenize(sql);
    this.#parameterNumbers = numberAnonymousParameters(this.#tokens);
  }

  rewrite(): string {
    this.#clauses();
    const isComplete = this.#at >= this.#tokens.length;
    return isComplete && this.#rewrittenCount > 0 ? this.#render(0, this.#tokens.length, new Map()) : this.#sql;
  }

  #peek(offset = 0): string {
    return this.#tokens[this.#at + offset]?.text ?? '';
  }

  #skip(text: string): boolean {
    const isNext = this.#peek() === text;
    this.#at += Number(isNext);
    return isNext;
  }

  /** Skips the tokens that a pattern matches, in which each ends with a space. */
  #skipWords(pattern: RegExp): boolean {
    const [match] = pattern.exec([0, 1, 2, 3].map((offset) => `${this.#peek(offset)} `).join('')) ?? [];
    this.#at += match === undefined ? 0 : match.split(' ').length - 1;
    return match !== undefined;
  }

  /** Reads up to a closing bracket or the end. */
  #clauses(): void {
    let clause = '';
    while (this.#peek() !== '' && this.#peek() !== ')') {
      if (clauseKeywords.has(this.#peek())) {
        clause = this.#peek();
        this.#at += 1;
      }
      this.#skipWords(/^(PARTITION BY |DISTINCT |ALL )/);
      if (clause === 'ORDER' || clause === 'GROUP') {
        this.#skip('BY');
      } else if (clause === 'SET') {
        this.#operand();
        this.#skip('=');
      }
      this.#item({ isResult: clause === 'SELECT' || clause === 'RETURNING' });
      this.#skip(',');
    }
  }

  /** Reads one item of a clause. A column of the result without an alias is named after its text, so it gets the original one as alias. */
  #item({ isResult }: { readonly isResult: boolean }): void {
    const start = this.#tokens[this.#at]?.start;
    const countBefore = this.#rewrittenCount;
    let hasAlias = false;
    let followsOperand = false;
    while (!/^[,)]?$/.test(this.#peek()) && !clauseKeywords.has(this.#peek())) {
      hasAlias = followsOperand || this.#peek(-1) === 'AS';
      followsOperand = this.#comparisonOrToken();
    }
    if (isResult && !hasAlias && this.#rewrittenCount > countBefore) {
      const name = this.#sql.slice(start, this.#tokens[this.#at]?.start).trim();
      this.#append(` AS ${quoteIdentifier(name)} `);
    }
  }

  /** Always advances. Returns whether it has read an operand. */
  #comparisonOrToken(): boolean {
    const isOperand = this.#startsOperand();
    if (isOperand) {
      this.#comparison();
    } else {
      this.#at += 1;
    }
    return isOperand;
  }

  #startsOperand(offset = 0): boolean {
    const token = this.#tokens[this.#at + offset];
    if (token?.kind === 'symbol') {
      return /^[-+~(]$/.test(token.text);
    }
    return token !== undefined && !connectives.has(token.text) && !clauseKeywords.has(token.text);
  }

  /** Reads operands that are joined by operators with the precedence of LIKE. */
  #comparison(): void {
    let left = this.#operand();
    while (this.#like(left) || this.#otherComparison()) {
      left = { from: left.from, to: this.#at, mayBeBlob: false };
    }
  }

  #like(left: Operand): boolean {
    const isNegated = this.#peek() === 'NOT';
    const next = isNegated ? 2 : 1;
    const hasPattern = this.#startsOperand(next) || this.#peek(next) === 'NOT';
    if (!hasPattern || !this.#skipWords(/^(NOT )?(LIKE|GLOB) /)) {
      return false;
    }
    const pattern = this.#operand();
    if (this.#skip('ESCAPE')) {
      this.#operand();
    }
    this.#guard(left.from, [left, pattern], { isNegated });
    return true;
  }

  #otherComparison(): boolean {
    if (this.#skipWords(/^(NOT )?BETWEEN /)) {
      this.#comparison();
      this.#skip('AND');
    } else if (!this.#skipWords(equalityPattern)) {
      return this.#skipWords(/^(ISNULL|NOTNULL|NOT NULL) /);
    }
    this.#operand();
    return true;
  }

  #operand(): Operand {
    const from = this.#at;
    let mayBeBlob = this.#term();
    while (this.#skipTighterOperator()) {
      this.#term();
      mayBeBlob = false;
    }
    return { from, to: this.#at, mayBeBlob };
  }

  #skipTighterOperator(): boolean {
    const start = this.#tokens[this.#at]?.start ?? this.#sql.length;
    const [operator = ''] = tighterOperatorPattern.exec(this.#sql.slice(start, start + 3)) ?? [];
    this.#at += operator.length;
    return operator !== '';
  }

  /** Reads a value with its signs and collations. Returns whether it may be a blob. */
  #term(): boolean {
    while (/^[-+~]$/.test(this.#peek())) {
      this.#at += 1;
    }
    if (this.#skip('NOT')) {
      this.#comparison();
      return false;
    }
    const mayBeBlob = this.#startsOperand() && this.#value();
    while (this.#skip('COLLATE')) {
      this.#at += 1;
    }
    return mayBeBlob;
  }

  #value(): boolean {
    const from = this.#at;
    const { kind, text } = this.#tokens[from] as Token;
    if (this.#brackets() || this.#case()) {
      return true;
    }
    this.#at += 1;
    while (this.#skip('.')) {
      this.#at += 1;
    }
    const isSingleToken = this.#at === from + 1;
    if (this.#peek() === '(') {
      this.#call(from);
      return !textFunctions.has(text);
    }
    return !isSingleToken || (kind !== 'string' && kind !== 'number');
  }

  #brackets(): boolean {
    if (!this.#skip('(')) {
      return false;
    }
    this.#clauses();
    this.#skip(')');
    return true;
  }

  #case(): boolean {
    if (!this.#skip('CASE')) {
      return false;
    }
    // A column can be named `end`, but does not follow another operand.
    let followsOperand = false;
    while (this.#peek() !== '' && !(followsOperand && this.#skip('END'))) {
      followsOperand = this.#comparisonOrToken();
    }
    return true;
  }

  /** Reads the arguments and the window of a function. `like(pattern, text)` is the same as the operator. */
  #call(from: number): void {
    const isLike = /^(LIKE|GLOB)$/.test(this.#peek(-1)) && !/^(INTO|\.|AS|WITH|RECURSIVE)$/.test(this.#peek(-2));
    const first = this.#at + 1;
    this.#brackets();
    if (isLike) {
      const end = this.#at - 1;
      const commas = topLevelTokenIndexes(this.#tokens, first, end).filter((i) => this.#tokens[i]?.text === ',');
      const [comma = end, second = end] = commas;
      const pattern = { from: first, to: comma, mayBeBlob: true };
      this.#guard(from, [pattern, { from: comma + 1, to: second, mayBeBlob: true }], { isNegated: false });
    }
    if (this.#peek(1) === '(' && this.#skip('FILTER')) {
      this.#brackets();
    }
    if (this.#startsOperand(1) && this.#skip('OVER') && !this.#brackets()) {
      this.#at += 1;
    }
  }

  /** Adds the conditions on the operands to the comparison that has just ended. */
  #guard(from: number, operands: readonly Operand[], { isNegated }: { readonly isNegated: boolean }): void {
    const conditions = operands
      .filter(({ mayBeBlob }) => mayBeBlob)
      .map((operand) => `typeof(${this.#render(operand.from, operand.to, this.#parameterNumbers)})`)
      .map((type) => (isNegated ? ` OR ${type} = 'blob'` : ` AND ${type} <> 'blob'`));
    if (conditions.length > 0) {
      this.#before[from] = `(${this.#before[from] ?? ''}`;
      this.#append(`${conditions.join('')})`);
      this.#rewrittenCount += 1;
    }
  }

  #append(text: string): void {
    this.#after[this.#at - 1] = (this.#after[this.#at - 1] ?? '') + text;
  }

  /** @param numbers for a copy, whose `?` must refer to the parameter of the original */
  #render(from: number, to: number, numbers: ReadonlyMap<Token, number>): string {
    const pieces = this.#tokens.slice(from, to).map((token, offset) => {
      const i = from + offset;
      const gap = offset === 0 ? '' : this.#sql.slice(this.#tokens[i - 1]?.end, token.start);
      const text = `${this.#sql.slice(token.start, token.end)}${numbers.get(token) ?? ''}`;
      return `${gap}${this.#before[i] ?? ''}${text}${this.#after[i] ?? ''}`;
    });
    return pieces.join('');
  }
}

/** SQLite gives each `?` and each new name the number after the highest one so far. */
function numberAnonymousParameters(tokens: readonly Token[]): ReadonlyMap<Token, number> {
  const numbers = new Map<Token, number>();
  const names = new Set<string>();
  let highest = 0;
  for (const token of tokens.filter(({ kind }) => kind === 'parameter')) {
    if (token.text === '?') {
      highest += 1;
      numbers.set(token, highest);
    } else if (token.text.startsWith('?')) {
      highest = Math.max(highest, Number(token.text.slice(1)));
    } else if (!names.has(token.text)) {
      names.add(token.text);
      highest += 1;
    }
  }
  return numbers;
}

import { QuorateError } from '../../errors/interface.ts';
import type { CooperativeScheduler } from '../../node/interface.ts';
import { BoundedCache, unslicedCopy } from '../../runtime/interface.ts';
import {
  acceptsValueCount,
  readStatement,
  type SqlValue,
  type Statement,
  type StatementText,
  splitCooperatively,
  splitStatements,
} from '../../sqlite/interface.ts';
import type { WireStatement } from './request-decoder.ts';

/** Size of the cache of analysed SQL texts; the oldest is dropped first. */
const maxKnownTexts = 1_000;

/** Maximum total length of the texts in the cache. */
const maxKnownLength = 8 * 1024 * 1024;

/** Analyses SQL texts, with a cache for frequent ones. */
export class SqlTexts {
  readonly #maxSqlBytes: number;
  readonly #longWork: CooperativeScheduler;
  readonly #known = new BoundedCache<string, StatementText>(maxKnownTexts, (statement, sql) => {
    this.#knownLength -= cachedLength(sql, statement);
  });
  #knownLength = 0;

  constructor(maxSqlBytes: number, longWork: CooperativeScheduler) {
    this.#maxSqlBytes = maxSqlBytes;
    this.#longWork = longWork;
  }

  /** Returns a function to call before `one`, for each text of a request: long texts wait for their turn. */
  reading(): (sql: string) => Promise<void> | undefined {
    const reading = this.#longWork.newParseThrottle();
    return (sql) => (this.#known.has(sql) ? undefined : reading(sql));
  }

  /** The same for the only text of a request. */
  read(sql: string): Promise<void> | undefined {
    return this.#known.has(sql) ? undefined : this.#longWork.newParseThrottle()(sql);
  }

  /** Analyses a text with exactly one statement. @throws QuorateError SQL_NO_STATEMENT, SQL_MANY_STATEMENTS, MESSAGE_TOO_LARGE */
  one(sql: string): StatementText {
    const known = this.#known.get(sql);
    if (known !== undefined) {
      return known;
    }
    this.#checkLength(sql);
    const [first, ...others] = splitStatements(sql, 1);
    if (first === undefined) {
      throw new QuorateError('SQL_NO_STATEMENT', 'SQL string does not contain any statement');
    }
    if (others.length > 0) {
      // Clients look for this message, which other servers use.
      throw new QuorateError('SQL_MANY_STATEMENTS', 'SQL string contains more than one statement', {
        hint: 'Send them as a batch or as a sequence.',
      });
    }
    const statement = readStatement(first);
    this.#remember(sql, statement);
    return statement;
  }

  /**
   * Analyses a text with several statements.
   * @param count called with each statement; may throw
   * @throws QuorateError MESSAGE_TOO_LARGE
   */
  async all(
    sql: string,
    maxStatements: number,
    count: (text: StatementText) => void = () => {},
  ): Promise<readonly StatementText[]> {
    refuseNul(sql);
    const statements = await splitCooperatively(sql, {
      maxStatements,
      yieldToOtherWork: () => this.#longWork.yieldToEventLoop(),
    });
    if (statements.length > maxStatements) {
      throw new QuorateError('MESSAGE_TOO_LARGE', `the text exceeds the limit of ${maxStatements} statements`, {
        hint: 'Split it into several requests, or raise hrana-max-batch-steps.',
        details: { limit: maxStatements },
      });
    }
    const texts: StatementText[] = [];
    const reading = this.#longWork.newParseThrottle();
    for (const statement of statements) {
      this.#checkLength(statement);
      await reading(statement);
      // Statements become keys of caches, where a slice would keep all of the script in memory.
      const text = readStatement(unslicedCopy(statement));
      count(text);
      texts.push(text);
    }
    return texts;
  }

  #remember(sql: string, statement: StatementText): void {
    this.#known.set(sql, statement);
    this.#knownLength += cachedLength(sql, statement);
    while (this.#knownLength > maxKnownLength) {
      this.#known.evictOldest();
    }
  }

  #checkLength(sql: string): void {
    refuseNul(sql);
    const limit = this.#maxSqlBytes;
    // A UTF-16 unit needs at most three bytes in UTF-8.
    if (sql.length * 3 > limit && Buffer.byteLength(sql) > limit) {
      throw new QuorateError('MESSAGE_TOO_LARGE', `the statement exceeds ${limit} bytes`, {
        hint: 'Send large values as arguments, or raise hrana-max-sql-bytes.',
        details: { limitBytes: limit },
      });
    }
  }
}

/** A short text can have many parameters, such as `SELECT ?32766`. */
function cachedLength(sql: string, { parameters }: StatementText): number {
  return Math.max(sql.length, parameters.names.length);
}

function refuseNul(sql: string): void {
  if (sql.includes('\0')) {
    throw new QuorateError('INVALID_ARGUMENT', 'a statement must not contain NUL characters');
  }
}

/**
 * Binds the values of a request in the order of the statement's parameters.
 * @throws QuorateError ARGS_INVALID, ARGS_BOTH_POSITIONAL_AND_NAMED
 */
export function bound(text: StatementText, { values, namedValues }: WireStatement): Statement {
  const { names, allowsMissingValues } = text.parameters;
  if (values.length > 0 && namedValues.length > 0) {
    throw new QuorateError('ARGS_BOTH_POSITIONAL_AND_NAMED', 'the statement has both positional and named values');
  }
  if (namedValues.length > 0) {
    // If a name occurs twice, the first value counts.
    const byName = new Map(namedValues.toReversed().map(({ name, value }) => [name, value]));
    return {
      sql: text.sql,
      parameters: names.map((name) => namedValueOf(name, byName, allowsMissingValues)),
      exactNumbers: true,
    };
  }
  if (!acceptsValueCount(text.parameters, values.length)) {
    throw new QuorateError(
      'ARGS_INVALID',
      `the statement has ${names.length} parameters, but the request has ${values.length} values`,
      { details: { expected: names.length, given: values.length } },
    );
  }
  return { sql: text.sql, parameters: values, exactNumbers: true };
}

/** Finds a value by name, with or without prefix. Unused values are ignored. */
function namedValueOf(parameter: string | null, values: ReadonlyMap<string, SqlValue>, optional: boolean): SqlValue {
  const name = parameter !== null && !values.has(parameter) ? parameter.slice(1) : parameter;
  const value = name === null ? undefined : values.get(name);
  if (value === undefined && optional) {
    return null;
  }
  if (value === undefined) {
    throw new QuorateError('ARGS_INVALID', `missing value for parameter ${parameter ?? '?'}`);
  }
  return value;
}

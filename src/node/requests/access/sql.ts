/**
 * Runs the SQL of one request: splits scripts into statements without blocking the event loop, and sends them to a reader or to the writer.
 */
import type { Position } from '../../../database/interface.ts';
import { isQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { Timers } from '../../../runtime/interface.ts';
import { requireReleasedSavepoints } from '../../../sql-script/interface.ts';
import { type Statement, splitCooperatively } from '../../../sqlite/interface.ts';
import type { DatabaseAccess, SqlResults, SqlWriteOptions } from './database-access.ts';

/** Maximum number of statements per request, after splitting scripts. */
const maxStatements = 10_000;

/** Keywords that a read-only statement may start with; the reader process verifies that it only reads. */
const readKeyword = /^(SELECT|VALUES|WITH|EXPLAIN|PRAGMA)\b/i;

interface SqlRequest extends SqlWriteOptions {
  /** Run as one transaction. A text without parameters may contain several statements. */
  readonly statements: readonly Statement[];
  /** Wait until at least this transaction is visible on this node. `txId` 0: no wait. `term` 0: unknown. */
  readonly waitFor: Position;
  /** Milliseconds, up to the node's limit; 0 for that limit. */
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
  /** Yields to other requests while this one parses long SQL texts. */
  readonly scheduler: CooperativeScheduler;
}

/**
 * Runs statements as one transaction. Read-only statements run in a reader process, on any role; all others go to the writer of
 * the primary.
 * @throws QuorateError SQL_ERROR, PERMISSION_DENIED, READ_ONLY_REPLICA, QUERY_TIMEOUT, WAIT_TIMEOUT, CONSTRAINT_VIOLATION …
 */
export async function executeSql(access: DatabaseAccess, request: SqlRequest): Promise<SqlResults> {
  await access.checkAccess('read');
  const statements = await splitAll(request.statements, request.scheduler);
  const timeoutMs = request.timeoutMs || undefined;
  await access.waitForPosition(request.waitFor, request.signal, timeoutMs);
  if (statements.every(({ sql }) => readKeyword.test(sql))) {
    try {
      const distrustsSchema = request.pragmas?.trustedSchema === false;
      const reads = distrustsSchema ? statements.map((statement) => ({ ...statement, distrustsSchema })) : statements;
      return await access.read(reads, { signal: request.signal, timeoutMs, bigint: request.bigint });
    } catch (error) {
      // A statement writes after all, such as WITH … INSERT.
      if (!isQuorateError(error) || error.code !== 'READ_ONLY_QUERY') {
        throw error;
      }
    }
  }
  return await access.transactScript(statements, request);
}

async function splitAll(statements: readonly Statement[], scheduler: CooperativeScheduler): Promise<Statement[]> {
  const split: Statement[] = [];
  const throttleParsing = scheduler.newParseThrottle();
  for (const statement of statements) {
    await throttleParsing(statement.sql);
    const texts = await splitCooperatively(statement.sql, {
      maxStatements,
      yieldToOtherWork: () => scheduler.yieldToEventLoop(),
    });
    if (texts.length > 1 && statement.parameters !== undefined) {
      throw new QuorateError('INVALID_ARGUMENT', 'parameters cannot be used with several statements in one text', {
        hint: 'Send each statement with its own parameters.',
      });
    }
    split.push(...texts.map((sql) => (texts.length === 1 ? { ...statement, sql } : { sql })));
    checkStatementCount(split.length);
    if (texts.length > 1) {
      requireReleasedSavepoints(texts);
    }
  }
  if (split.length === 0) {
    throw new QuorateError('INVALID_ARGUMENT', 'the request contains no SQL statement');
  }
  return split;
}

/** @throws QuorateError MESSAGE_TOO_LARGE if a request cannot have this many statements */
export function checkStatementCount(count: number): void {
  if (count > maxStatements) {
    throw new QuorateError('MESSAGE_TOO_LARGE', `the request exceeds the limit of ${maxStatements} statements`, {
      hint: 'Split them into several requests.',
    });
  }
}

/** Characters of SQL that a request may parse before it yields to the event loop; they take a few milliseconds. */
const charactersPerTick = 64 * 1024;

/**
 * Cooperative scheduling for long computations, such as parsing an SQL text of many megabytes. Only one of them continues in each tick of
 * the event loop, so other requests are served in between, however many long ones there are.
 */
export class CooperativeScheduler {
  readonly #timers: Timers;
  #lastQueued: Promise<void> = Promise.resolve();

  constructor(timers: Timers) {
    this.#timers = timers;
  }

  /** Resolves when the computation may continue for a few milliseconds. */
  yieldToEventLoop(): Promise<void> {
    this.#lastQueued = this.#lastQueued.then(() => this.#timers.sleep(0));
    return this.#lastQueued;
  }

  /**
   * Returns a function for one request to call before it parses each SQL text. It yields to the event loop whenever the texts add up to
   * more than `charactersPerTick`.
   */
  newParseThrottle(): (sql: string) => Promise<void> {
    let length = 0;
    return async (sql) => {
      length += sql.length;
      if (length > charactersPerTick) {
        length = 0;
        await this.yieldToEventLoop();
      }
    };
  }
}

import { createHash } from 'node:crypto';
import { serialize } from 'node:v8';
import {
  type BeginOptions,
  type InteractiveTransaction,
  LockDeadline,
  lockTimedOut,
  type Position,
  type TransactOptions,
  type TransactResult,
  type Writer,
} from '../../database/interface.ts';
import { asQuorateError, decideRetry, type Idempotency, isQuorateError, QuorateError } from '../../errors/interface.ts';
import { inTime, newOrderedId, type Runtime } from '../../runtime/interface.ts';
import { keyWithOwner, type Statement, type StatementResult } from '../../sqlite/interface.ts';

/** The writer of a database in the process, or on the server, that is its primary now. */
export interface PresentWriter {
  readonly writer: Writer;
  /** Whether an error means that another one will be the primary. */
  hasEnded(error: unknown): boolean;
}

/**
 * Waits for a primary. A request calls its function again for each one that has ended meanwhile.
 * @param continues whether a transaction continues that was open when its primary ended. Others should write after it
 */
export type FindWriter = (continues: boolean) => Promise<PresentWriter>;

/** Owner of the keys that this file makes; never a user. */
const application = '';

/** Size of the statements of one transaction that can be repeated, in bytes. */
const maxRepeatedBytes = 16 * 1024 * 1024;

/** Always fails, but only after the primary has looked for the key. */
const failing = 'SELECT abs(-9223372036854775808)';

/** The only column of a transaction that claims a key. Its result is logged with the key, and tells a repeated claim from the write itself. */
const claimColumn = 'quorate claimed key';

/** One request, with all of its attempts. */
interface Request<Options, Result> {
  readonly idempotency: Idempotency;
  readonly options: Options;
  /** See `FindWriter`. */
  readonly continues: boolean;
  readonly attempt: (present: PresentWriter, options: Options) => Promise<Result>;
}

/**
 * Writes to a primary that may end at any time. Then its successor gets what was not answered. Each write has an idempotency key, so nothing
 * takes effect twice.
 */
export class SurvivingWriter implements Writer {
  readonly #search: () => FindWriter;
  readonly #runtime: Pick<Runtime, 'clock' | 'random' | 'timers'>;

  /** @param search called for each request */
  constructor(search: () => FindWriter, runtime: Pick<Runtime, 'clock' | 'random' | 'timers'>) {
    this.#search = search;
    this.#runtime = runtime;
  }

  async transact(statements: readonly Statement[], options: TransactOptions = {}): Promise<TransactResult> {
    const hasOwnKey = options.key === undefined;
    const result = await this.#retried({
      idempotency: hasOwnKey ? 'own-key' : 'caller-key',
      options: {
        ...options,
        key: options.key ?? newKey(this.#runtime),
        keepsResults: hasOwnKey || options.keepsResults,
      },
      continues: false,
      attempt: ({ writer }, keyed) => writer.transact(statements, keyed),
    });
    if (hasOwnKey && result.results.length < statements.length) {
      throw withoutResult(result.position);
    }
    return result;
  }

  async begin(options: BeginOptions = {}): Promise<InteractiveTransaction> {
    const begin = (continues: boolean) =>
      this.#retried({
        idempotency: 'no-effect',
        options,
        continues,
        attempt: async (present, limited) => ({ present, transaction: await present.writer.begin(limited) }),
      });
    const transaction = new SurvivingTransaction(begin, (key) => this.#find(key), this.#runtime);
    return await transaction.begin();
  }

  async #retried<Options extends TransactOptions, Result>(request: Request<Options, Result>): Promise<Result> {
    const { idempotency, options, continues, attempt } = request;
    const find = this.#search();
    const deadline = new LockDeadline(this.#runtime.clock, options.lockTimeoutMs);
    let doubt: QuorateError | undefined;
    for (;;) {
      let present: PresentWriter | undefined;
      try {
        present = await this.#beforeDeadline(find(continues), deadline);
        return await attempt(present, deadline.withRemainingTimeout(options));
      } catch (thrown) {
        const isTransient = present?.hasEnded(thrown) === true;
        const failed = {
          idempotency,
          error: asQuorateError(thrown),
          isTransient,
          hasTime: deadline.remainingMs > 0,
          doubt,
        };
        const decision = decideRetry(failed);
        doubt = decision.doubt;
        switch (decision.action) {
          case 'fail':
            throw deadline.finalError(failed);
          case 'in-doubt':
            throw doubt;
          case 'claim-key':
            if (await claimKey(present, deadline.withRemainingTimeout(options), decision.doubt)) {
              throw failed.error;
            }
        }
      }
    }
  }

  /** A write that waits for a primary has not begun, so it is withdrawn like one that waits for the lock. */
  #beforeDeadline(found: Promise<PresentWriter>, { remainingMs, timeoutMs }: LockDeadline): Promise<PresentWriter> {
    const late = () =>
      lockTimedOut(timeoutMs ?? remainingMs, new QuorateError('UNAVAILABLE', 'its primary is changing'));
    return Number.isFinite(remainingMs) ? inTime(this.#runtime.timers, remainingMs, found, late) : found;
  }

  /** The position of the transaction with this key, if it was committed. */
  async #find(key: string): Promise<Position | undefined> {
    try {
      const { position } = await this.#retried({
        idempotency: 'no-effect',
        options: { key },
        continues: true,
        attempt: ({ writer }, options) => writer.transact([{ sql: failing }], options),
      });
      return position;
    } catch (error) {
      if (isQuorateError(error) && error.code === 'SQL_ERROR') {
        return undefined;
      }
      throw error;
    }
  }
}

/**
 * Makes sure that no earlier attempt with this key can commit any more. Returns false if one has committed; repeating it gets its result.
 * @throws the doubt, if it remains
 */
async function claimKey(
  present: PresentWriter | undefined,
  options: TransactOptions,
  doubt: QuorateError,
): Promise<boolean> {
  const claim = present?.writer.transact([{ sql: `SELECT 1 AS "${claimColumn}"` }], options);
  const [result] = (await claim?.catch(() => undefined))?.results ?? [];
  if (result === undefined) {
    throw doubt;
  }
  return result.columns[0] === claimColumn;
}

interface PresentTransaction {
  readonly present: PresentWriter;
  readonly transaction: InteractiveTransaction;
}

interface Step {
  readonly statement: Statement;
  readonly options: TransactOptions | undefined;
  /** Hash of its result. */
  readonly result: string;
}

/**
 * A transaction that runs again on the next primary if the present one ends. That fails if another client has written meanwhile, or if a
 * statement has another result than before, because the program may have used that.
 */
class SurvivingTransaction {
  readonly #begin: (continues: boolean) => Promise<PresentTransaction>;
  readonly #find: (key: string) => Promise<Position | undefined>;
  readonly #runtime: Pick<Runtime, 'clock' | 'random'>;
  readonly #steps: Step[] = [];
  #stepsBytes = 0;
  #current: PresentTransaction | undefined;
  #repeating: Promise<PresentTransaction> | undefined;

  constructor(
    begin: (continues: boolean) => Promise<PresentTransaction>,
    find: (key: string) => Promise<Position | undefined>,
    runtime: Pick<Runtime, 'clock' | 'random'>,
  ) {
    this.#begin = begin;
    this.#find = find;
    this.#runtime = runtime;
  }

  async begin(): Promise<InteractiveTransaction> {
    this.#current = await this.#begin(false);
    return {
      position: this.#current.transaction.position,
      run: (statement, options) => this.#run(statement, options),
      describe: (sql) => this.#within((transaction) => transaction.describe(sql)),
      commit: (key = newKey(this.#runtime)) => this.#commit(key),
      rollback: () => this.#rollback(),
    };
  }

  async #run(statement: Statement, options: TransactOptions | undefined): Promise<StatementResult> {
    const result = await this.#within((transaction) => transaction.run(statement, options));
    this.#stepsBytes += serialize(statement).length;
    if (this.#stepsBytes <= maxRepeatedBytes) {
      this.#steps.push({ statement, options, result: hashOf(result) });
    }
    return result;
  }

  async #commit(key: string): Promise<Position> {
    const current = this.#current as PresentTransaction;
    try {
      return await current.transaction.commit(key);
    } catch (error) {
      if (!current.present.hasEnded(error)) {
        throw error;
      }
      const found = await this.#find(key).catch(() => {
        throw error;
      });
      if (found !== undefined) {
        return found;
      }
      await this.#replace(current, error);
      return await this.#commit(key);
    }
  }

  /** Runs an action in the transaction, and again in the repeated one if the primary has ended. */
  async #within<T>(action: (transaction: InteractiveTransaction) => Promise<T>): Promise<T> {
    for (;;) {
      const current = this.#current as PresentTransaction;
      try {
        return await action(current.transaction);
      } catch (error) {
        if (!current.present.hasEnded(error)) {
          throw error;
        }
        await this.#replace(current, error);
      }
    }
  }

  async #replace(ended: PresentTransaction, cause: unknown): Promise<void> {
    if (this.#current === ended) {
      // A transaction that could not be repeated stays lost.
      this.#repeating ??= this.#repeat(ended.transaction.position, cause);
      this.#current = await this.#repeating;
      this.#repeating = undefined;
    }
  }

  async #rollback(): Promise<void> {
    const { present, transaction } = this.#current as PresentTransaction;
    await transaction.rollback().catch((error: unknown) => {
      if (!present.hasEnded(error)) {
        throw error;
      }
    });
  }

  async #repeat(position: Position, cause: unknown): Promise<PresentTransaction> {
    const next = await this.#begin(true);
    const { transaction } = next;
    const isUnchanged = transaction.position.txId === position.txId && transaction.position.term === position.term;
    const isRepeatable = isUnchanged && this.#stepsBytes <= maxRepeatedBytes;
    // A statement that fails now had another result before.
    if (!isRepeatable || !(await this.#hasSameResults(transaction).catch(() => false))) {
      await transaction.rollback().catch(() => undefined);
      throw new QuorateError('DATABASE_LOCKED', 'the transaction was rolled back, because its primary has ended', {
        cause,
        hint: 'Run the transaction again.',
      });
    }
    return next;
  }

  async #hasSameResults(transaction: InteractiveTransaction): Promise<boolean> {
    for (const { statement, options, result } of this.#steps) {
      if (hashOf(await transaction.run(statement, options)) !== result) {
        return false;
      }
    }
    return true;
  }
}

function newKey(runtime: Pick<Runtime, 'clock' | 'random'>): string {
  return keyWithOwner(newOrderedId(runtime), application) as string;
}

/** The time that a statement took is no part of its result. */
function hashOf({ elapsedMs: _, ...result }: StatementResult): string {
  return createHash('sha256').update(serialize(result)).digest('base64');
}

function withoutResult({ txId, term }: Position): QuorateError {
  const message = 'the write is committed, but the primary ended before it returned the result';
  return new QuorateError('COMMIT_IN_DOUBT', message, {
    hint: 'Nothing is lost. Read the rows if you need them.',
    details: { txId, term, committed: true },
  });
}

/** Runs the statements of scripts on one connection, and reports what has become of each. */
import { errorCodes, QuorateError } from '../errors/interface.ts';
import { type TransactionCommand, transactionCommandOf } from '../sql-text/interface.ts';
import { SentStatements } from './sent-statements.ts';
import type { SessionTransaction } from './session-transaction.ts';
import { type Level, type ScriptStatement, TransactionStack } from './transaction-stack.ts';

export interface BeginOptions {
  /** Whether to acquire the writer only at the first write. */
  readonly deferred: boolean;
  /** Ends the wait for the write lock. */
  readonly signal: AbortSignal;
}

/** What a runner needs of a shell or a console. */
export interface ScriptConnection<Result> {
  readonly transaction: Pick<SessionTransaction<never, Result>, 'state' | 'sendsAhead' | 'rollback' | 'abandon'>;
  /** Opens `transaction`. */
  begin(options: BeginOptions): Promise<void>;
  /** Ends `transaction`, also when it fails. */
  commit(signal: AbortSignal): Promise<void>;
  /**
   * Runs a statement in `transaction` if that is open, and otherwise as a transaction of its own.
   * @throws QuorateError after an abort, CANCELLED only if the statement had no effect
   */
  query(sql: string, signal: AbortSignal): Promise<Result>;
}

/** Whether a statement was kept. Only `committed` says that it was, and only `in doubt` that it may have been. */
export type Outcome = 'committed' | 'rolled back' | 'failed' | 'in doubt' | 'not run';

/** The numbers of consecutive statements, both inclusive. */
export interface StatementRange {
  readonly first: number;
  readonly last: number;
}

export interface ScriptListener<Result> {
  /** A statement has run, which does not mean that it is kept. Those that begin or end a transaction have no result. */
  onResult?(statement: ScriptStatement, result?: Result): Promise<void> | void;
  /**
   * Gives an outcome to the statements of a range that have none yet. Those of an open transaction get it when that ends, which may be in
   * a later script. Ranges spare the runner from remembering the statements of a long transaction.
   */
  onOutcome?(outcome: Outcome, range: StatementRange): void;
}

/** The state that outlasts a script: its transaction and savepoints. `Script` feeds it. */
export class ScriptRunner<Result> {
  readonly #connection: ScriptConnection<Result>;
  readonly #listener: ScriptListener<Result>;
  readonly #stack = new TransactionStack();
  #sent = new SentStatements<ScriptStatement>();
  #count = 0;
  /** The number of the last statement that was sent, or that never will be. */
  #lastStarted = 0;
  /** Whether the last statement that was sent commits what it or its transaction has done. */
  #isCommitting = false;

  constructor(connection: ScriptConnection<Result>, listener: ScriptListener<Result> = {}) {
    this.#connection = connection;
    this.#listener = listener;
  }

  /** What has opened the transaction; undefined if there is none. */
  get outermost(): Level | undefined {
    return this.#stack.levels[0];
  }

  /** Gives the next number to a statement. */
  add(sql: string, line?: number): ScriptStatement {
    this.#count += 1;
    return { sql, line, number: this.#count };
  }

  /** Runs a statement, or sends it ahead. After an error, call `stop`. @throws QuorateError its error, or that of an earlier one */
  async run(statement: ScriptStatement, signal: AbortSignal): Promise<void> {
    const command = transactionCommandOf(statement.sql);
    const isAhead = command === undefined && this.#connection.transaction.sendsAhead(statement.sql);
    await this.#sent.run(isAhead, () => this.#execute(statement, command, signal), statement);
  }

  /** Waits for the statements that were sent ahead. @throws as `run` does */
  async settle(): Promise<void> {
    await this.#sent.settle();
  }

  /** Reports the outcomes after an error has stopped a script. @returns the statement that has failed, if the error came from one */
  stop(error: QuorateError, signal: AbortSignal): ScriptStatement | undefined {
    const { failed, isSettled } = this.#sent;
    this.#sent = new SentStatements();
    const wasStopped = error.code === 'CANCELLED' && signal.aborted && this.outermost === undefined;
    if (failed !== undefined && this.#isCommitting && errorCodes[error.code].outcome === 'unknown' && !wasStopped) {
      this.#report('in doubt', (this.outermost?.statement ?? failed).number, failed.number);
    } else if (failed !== undefined && failed.isImplicit !== true) {
      this.#report('failed', failed.number, failed.number);
    }
    this.#report('not run', this.#lastStarted + 1, this.#count);
    this.#lastStarted = this.#count;
    // Statements that were sent ahead have run after the failed one, so their transaction must not be committed.
    if (!isSettled || this.#connection.transaction.state === 'none' || this.outermost === undefined) {
      this.abandon();
    } else if (this.#connection.transaction.state === 'lost') {
      this.#report('rolled back', this.outermost.statement.number, this.#count);
    }
    return failed;
  }

  /** For the end of the last script. @throws QuorateError TRANSACTION_CLOSED if a transaction is open, which the caller must abandon */
  requireEnded(): void {
    this.#stack.requireEnded();
  }

  /** Rolls back the open transaction, if there is one, without waiting for the server. */
  abandon(): void {
    this.#connection.transaction.abandon();
    if (this.outermost !== undefined) {
      this.#report('rolled back', this.outermost.statement.number, this.#count);
    }
    this.#stack.clear();
  }

  async #execute(statement: ScriptStatement, command: TransactionCommand | undefined, signal: AbortSignal) {
    const { sql, number, isImplicit = false } = statement;
    const isAlone = command === undefined && this.outermost === undefined;
    this.#isCommitting = isAlone;
    this.#lastStarted = isImplicit ? this.#lastStarted : number;
    let result: Result | undefined;
    if (command === undefined) {
      result = await this.#connection.query(sql, signal);
    } else {
      await this.#runCommand(command, statement, signal);
    }
    if (isImplicit) {
      return;
    }
    if (isAlone) {
      this.#report('committed', number, number);
    }
    await this.#listener.onResult?.(statement, result);
  }

  async #runCommand(command: TransactionCommand, statement: ScriptStatement, signal: AbortSignal): Promise<void> {
    if (signal.aborted) {
      const hint = statement.isImplicit === true ? 'It was rolled back and has no effect.' : 'It was not started.';
      throw new QuorateError('CANCELLED', 'the statement was cancelled', { hint });
    }
    const { action } = command;
    const depth = this.#stack.depthOf(command);
    const opened = (this.#stack.levels[depth]?.statement ?? statement).number;
    if (this.outermost === undefined) {
      await this.#connection.begin({ deferred: !(action === 'begin' && command.mode === 'immediate'), signal });
    }
    if (action === 'commit' || (action === 'release' && depth === 0)) {
      this.#isCommitting = true;
      await this.#connection.commit(signal);
      this.#report('committed', opened, statement.number);
    } else if (action === 'rollback') {
      await this.#connection.transaction.rollback();
      this.#report('rolled back', opened, statement.number);
    } else if (action !== 'begin') {
      await this.#connection.query(statement.sql, signal);
    }
    if (action === 'rollback-to') {
      this.#report('rolled back', opened + 1, statement.number - 1);
    }
    this.#stack.apply(command, statement);
  }

  #report(outcome: Outcome, first: number, last: number): void {
    if (first <= last) {
      this.#listener.onOutcome?.(outcome, { first, last });
    }
  }
}

/** One script, from a pipe, a file, an argument or a prompt. */
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import { transactionCommandOf } from '../sql-text/interface.ts';
import { AtomicScript } from './atomic-script.ts';
import type { ScriptRunner } from './script-runner.ts';
import { StatementBuffer } from './statement-buffer.ts';
import { type Level, type ScriptStatement, unfinishedError } from './transaction-stack.ts';

/** The lines of a script, without their line feeds. */
export type Lines = AsyncIterable<string> | Iterable<string>;

export interface ScriptOptions {
  /** Whether a transaction that the script begins stays open for the next one, as in a console. Default: the script then fails. */
  readonly keepsTransaction?: boolean;
  /** Asked before each statement outside a transaction: whether it and the rest of the script run as one transaction. */
  readonly isAtomicFrom?: (sql: string) => boolean;
  /** Called when a statement was read, before it runs. */
  readonly onStatement?: (statement: ScriptStatement) => void;
  /** Runs a line that begins with a dot. Without it, such a line is SQL. */
  readonly runCommand?: (line: string, signal: AbortSignal) => Promise<'continue' | 'quit'>;
}

/** Splits a script into statements while it is read, and passes them to a runner. It stops at the first error. */
export class Script<Result> {
  readonly #runner: ScriptRunner<Result>;
  readonly #options: ScriptOptions;
  readonly #buffer = new StatementBuffer();
  /** The transaction that was open before this script. */
  readonly #outer: Level | undefined;
  #atomic: AtomicScript | undefined;
  /** The line of the statement that was last passed on, until the next line is read. */
  #line: number | undefined;

  constructor(runner: ScriptRunner<Result>, options: ScriptOptions = {}) {
    this.#runner = runner;
    this.#options = options;
    this.#outer = runner.outermost;
  }

  /** Whether a statement is incomplete. */
  get isInStatement(): boolean {
    return !this.#buffer.isEmpty;
  }

  /** Discards an incomplete statement. */
  clear(): void {
    this.#buffer.clear();
  }

  /** For a prompt: adds a line and runs what it completes. @throws QuorateError the first error; skips the rest of the line */
  async take(line: string, signal: AbortSignal): Promise<void> {
    try {
      await this.#take(line, signal);
    } catch (error) {
      this.#runner.stop(asQuorateError(error), signal);
      throw error;
    }
  }

  /**
   * Runs lines as they arrive, with bounded memory. As in SQLite, the last statement needs no semicolon.
   * @throws QuorateError the first error, with its line; TRANSACTION_CLOSED if the script leaves its transaction open
   */
  async runLines(lines: Lines, signal: AbortSignal): Promise<void> {
    await this.#runToEnd(signal, async () => {
      for await (const line of lines) {
        if ((await this.#take(line, signal)) === 'quit') {
          return [];
        }
      }
      return this.#numbered(this.#buffer.takeRest());
    });
  }

  /** Like `runLines`, but reads all statements first, so that those after an error are reported as not run. It has no commands. */
  async runText(text: string, signal: AbortSignal): Promise<void> {
    await this.#runToEnd(signal, async () => {
      const statements = text.split('\n').flatMap((line) => {
        this.#buffer.nextLine();
        return this.#numbered(this.#buffer.add(line));
      });
      const rest = this.#numbered(this.#buffer.takeRest());
      await this.#run(statements, signal);
      return rest;
    });
  }

  /** Like `runText`, for statements that are split already. Their errors name no line. */
  async runStatements(texts: readonly string[], signal: AbortSignal): Promise<void> {
    await this.#runToEnd(signal, async () => {
      await this.#run(
        texts.map((sql) => this.#runner.add(sql)),
        signal,
      );
      return [];
    });
  }

  /** @param runComplete runs the statements that have a semicolon, and returns the one that lacks it */
  async #runToEnd(signal: AbortSignal, runComplete: () => Promise<readonly ScriptStatement[]>): Promise<void> {
    try {
      const rest = await runComplete();
      // Unless it ends the transaction, the last statement cannot be kept. Its syntax error would hide that the script was cut off.
      if (this.#unfinished === undefined || rest.some(({ sql }) => transactionCommandOf(sql) !== undefined)) {
        await this.#run(rest, signal);
      }
      await this.#runner.settle();
      if (this.#unfinished !== undefined) {
        throw signal.aborted ? cancelledError() : unfinishedError(this.#unfinished);
      }
      for (const step of this.#atomic?.end() ?? []) {
        await this.#runner.run(step, signal);
      }
    } catch (thrown) {
      const error = asQuorateError(thrown);
      const failed = this.#runner.stop(error, signal);
      if (this.#atomic !== undefined || this.#unfinished !== undefined) {
        this.#runner.abandon();
      }
      throw atLine(error, failed?.line ?? this.#line ?? this.#buffer.lineOfError);
    }
  }

  /** The transaction that this script has begun and must end. */
  get #unfinished(): Level | undefined {
    if (this.#atomic !== undefined) {
      return this.#atomic.stack.levels[0];
    }
    const { outermost } = this.#runner;
    return this.#options.keepsTransaction === true || outermost === this.#outer ? undefined : outermost;
  }

  async #take(line: string, signal: AbortSignal): Promise<'continue' | 'quit'> {
    const { runCommand } = this.#options;
    this.#line = undefined;
    this.#buffer.nextLine();
    if (runCommand !== undefined && this.#buffer.isEmpty && line.trimStart().startsWith('.')) {
      await this.#runner.settle();
      return await runCommand(line, signal);
    }
    await this.#run(this.#numbered(this.#buffer.add(line)), signal);
    return 'continue';
  }

  #numbered(texts: readonly string[]): readonly ScriptStatement[] {
    return texts.map((sql) => {
      const statement = this.#runner.add(sql, this.#buffer.firstLine);
      this.#options.onStatement?.(statement);
      return statement;
    });
  }

  async #run(statements: readonly ScriptStatement[], signal: AbortSignal): Promise<void> {
    for (const statement of statements) {
      this.#line = statement.line;
      const mayBegin = this.#atomic === undefined && this.#runner.outermost === undefined;
      if (mayBegin && this.#options.isAtomicFrom?.(statement.sql) === true) {
        this.#atomic = new AtomicScript();
      }
      for (const step of this.#atomic?.take(statement) ?? [statement]) {
        await this.#runner.run(step, signal);
      }
    }
  }
}

function cancelledError(): QuorateError {
  return new QuorateError('CANCELLED', 'the script was cancelled', {
    hint: 'Its transaction was rolled back and has no effect.',
  });
}

/** Adds the line on which the failed statement begins, unless the error already names one. */
function atLine(error: QuorateError, line: number | undefined): QuorateError {
  const { code, message, hint, details } = error;
  return line !== undefined && details?.['line'] === undefined
    ? new QuorateError(code, `line ${line}: ${message}`, { cause: error, hint, details })
    : error;
}

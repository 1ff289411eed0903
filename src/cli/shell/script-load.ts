import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import type { Clock } from '../../runtime/interface.ts';
import {
  ConnectionSettings,
  DumpDetector,
  ForeignKeysPragmaChecker,
  firstKeyword,
  readStatements,
} from '../../sqlite/interface.ts';
import type { Streams } from '../terminal/output.ts';
import { ProgressLine } from '../terminal/progress-line.ts';
import { SentStatements } from './bulk-load.ts';
import { atLine, StatementBuffer } from './script-runner.ts';
import { ShellTransaction, shellCommand } from './shell-transaction.ts';

interface ScriptLoadOptions {
  readonly client: NodeClient;
  readonly database: string;
  readonly signal: AbortSignal;
}

interface LoadedScript {
  /** Number of statements, not counting BEGIN and COMMIT. */
  readonly statements: number;
  /** Number of changed rows. */
  readonly changes: number;
}

/**
 * Runs a script of any length as one transaction. BEGIN and COMMIT in it, such as around a dump, are ignored.
 * @throws QuorateError the first error, with its line; the script then has no effect
 */
export async function loadScript(lines: AsyncIterable<string>, options: ScriptLoadOptions): Promise<LoadedScript> {
  const load = new ScriptLoad(options);
  const buffer = new StatementBuffer();
  try {
    for await (const line of lines) {
      buffer.nextLine();
      for (const sql of buffer.add(line)) {
        await load.run(sql, buffer.firstLine);
      }
    }
    for (const sql of buffer.takeRest()) {
      await load.run(sql, buffer.firstLine);
    }
    return await load.commit();
  } catch (thrown) {
    load.abandon();
    throw atLine(load.dump.withDumpHint(asQuorateError(thrown)), load.failedLine ?? buffer.firstLine);
  }
}

class ScriptLoad {
  readonly dump = new DumpDetector();
  readonly #options: ScriptLoadOptions;
  readonly #transaction = new ShellTransaction();
  readonly #sent = new SentStatements();
  readonly #settings = new ConnectionSettings(() => {});
  readonly #foreignKeys = new ForeignKeysPragmaChecker();
  /** Pragmas at the beginning. They wait for the transaction, because one of them may set `foreign_keys` for it. */
  #pragmas: string[] = [];
  #statements = 0;
  #changes = 0;

  constructor(options: ScriptLoadOptions) {
    this.#options = options;
  }

  /** The line of the statement that has failed, if it is not the last one. */
  get failedLine(): number | undefined {
    return this.#sent.failedLine;
  }

  async run(sql: string, line: number): Promise<void> {
    const action = shellCommand(sql)?.action;
    const isVacuum = firstKeyword(sql) === 'VACUUM';
    if (action === 'rollback' || isVacuum) {
      const statement = isVacuum ? 'VACUUM' : 'ROLLBACK';
      throw new QuorateError(
        'INVALID_ARGUMENT',
        `${statement} is not allowed in a script that runs as one transaction`,
        {
          hint: 'Run the script with: quorate shell DATABASE < FILE',
        },
      );
    }
    if (action === undefined) {
      this.dump.observeStatement(sql);
      this.#foreignKeys.check(sql);
    }
    const setting = firstKeyword(sql) === 'PRAGMA' ? readStatements(sql)[0]?.clientScopedPragma : undefined;
    const isBegun = this.#transaction.state !== 'none';
    if (setting !== undefined && !isBegun) {
      this.#settings.set(setting, { inTransaction: false });
    }
    if (action !== undefined || (setting !== undefined && (!isBegun || setting.name === 'foreign_keys'))) {
      return;
    }
    if (this.#transaction.state === 'none' && firstKeyword(sql) === 'PRAGMA') {
      this.#pragmas.push(sql);
      return;
    }
    await this.#runPragmas();
    await this.#runContent(sql, line);
  }

  async #runPragmas(): Promise<void> {
    for (const sql of this.#pragmas.splice(0)) {
      await this.#runContent(sql);
    }
  }

  async #runContent(sql: string, line?: number): Promise<void> {
    const { client, database, signal } = this.#options;
    this.#requireNotCancelled();
    if (this.#transaction.state === 'none') {
      await this.#transaction.begin(client, database, {
        settings: this.#settings,
        deferred: false,
        loads: true,
        signal,
      });
    }
    const run = async () => {
      const { changes } = await this.#transaction.run({ sql }, signal);
      this.#statements += 1;
      this.#changes += changes;
    };
    await this.#sent.run(this.#transaction.sendsAhead(sql), run, line);
  }

  async commit(): Promise<LoadedScript> {
    await this.#runPragmas();
    await this.#sent.settle();
    this.#requireNotCancelled();
    if (this.#transaction.state !== 'none') {
      await this.#transaction.commit();
    }
    return { statements: this.#statements, changes: this.#changes };
  }

  #requireNotCancelled(): void {
    if (this.#options.signal.aborted) {
      throw new QuorateError('CANCELLED', 'the script was cancelled', {
        hint: 'It was rolled back and has no effect.',
      });
    }
  }

  abandon(): void {
    this.#transaction.abandon();
  }
}

/** Milliseconds until progress is shown, and between two updates. */
const initialDelayMs = 1_000;
const intervalMs = 250;

/** Lines between two checks of the clock. */
const linesPerUpdate = 1_000;

/** Shows in a terminal how many lines of a long input have run. */
export class LoadProgress implements Disposable {
  readonly #line: ProgressLine | undefined;
  readonly #clock: Clock;
  #lines = 0;
  #nextMs: number;

  constructor(streams: Streams, clock: Clock) {
    this.#line = streams.terminal === undefined ? undefined : new ProgressLine(streams, clock);
    this.#clock = clock;
    this.#nextMs = clock.monotonicMs() + initialDelayMs;
  }

  /** Passes the lines through and counts them. */
  async *count(lines: AsyncIterable<string> | Iterable<string>): AsyncGenerator<string> {
    for await (const line of lines) {
      this.#lines += 1;
      if (this.#line !== undefined && this.#lines % linesPerUpdate === 0) {
        this.#update();
      }
      yield line;
    }
    if (this.#lines >= linesPerUpdate) {
      this.#update();
    }
  }

  /** Ends the progress line, so that further output begins on a new one. */
  end(): void {
    this.#line?.end();
  }

  [Symbol.dispose](): void {
    this.end();
  }

  #update(): void {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs >= this.#nextMs) {
      this.#nextMs = nowMs + intervalMs;
      this.#line?.show('load', `${this.#lines.toLocaleString('en')} lines`);
    }
  }
}

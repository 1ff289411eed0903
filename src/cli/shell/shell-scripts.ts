/** What the command line adds to scripts: dot commands, files, and its knowledge of dumps. */
import { createReadStream } from 'node:fs';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import {
  controlsTransaction,
  type Lines,
  Script,
  type ScriptOptions,
  ScriptRunner,
} from '../../sql-script/interface.ts';
import { DumpDetector, firstKeyword, isPragmaValueOn, pragmaOf } from '../../sqlite/interface.ts';
import { runDotCommand } from './dot-commands.ts';
import { linesOf } from './script-lines.ts';
import type { Rows, ShellSession } from './shell-session.ts';

/** Limit for nested `.read` commands, so that a file that reads itself ends. */
const maxDepth = 8;

/** The scripts of one shell. They share its transaction. */
export class ShellScripts {
  readonly #session: ShellSession;
  readonly #runner: ScriptRunner<Rows>;
  #hasQuit = false;

  constructor(session: ShellSession) {
    this.#session = session;
    this.#runner = new ScriptRunner(session, { onResult: (_, result) => session.show(result) });
  }

  /** Whether `.quit` was run. */
  get hasQuit(): boolean {
    return this.#hasQuit;
  }

  /** The script that is typed. */
  prompt(): Script<Rows> {
    return new Script(this.#runner, { runCommand: (line, signal) => this.#runDot(line, signal, 0) });
  }

  /**
   * Runs standard input or the arguments. A transaction may span the parts.
   * @throws QuorateError the first error; TRANSACTION_CLOSED if they leave a transaction open
   */
  async runInput(parts: readonly Lines[], signal: AbortSignal): Promise<void> {
    for (const lines of parts) {
      if (!this.#hasQuit) {
        await runWithDumpHint(this.#runner, lines, {
          ...this.#optionsAt(0),
          keepsTransaction: parts.length > 1,
          signal,
        });
      }
    }
    if (signal.aborted) {
      throw new QuorateError('CANCELLED', 'the shell was stopped');
    }
    this.#runner.requireEnded();
  }

  #optionsAt(depth: number): ScriptOptions {
    return { isAtomicFrom: d1DumpDetector(), runCommand: (line, signal) => this.#runDot(line, signal, depth) };
  }

  async #runDot(line: string, signal: AbortSignal, depth: number): Promise<'continue' | 'quit'> {
    await runDotCommand(line, {
      session: this.#session,
      signal,
      readFile: (file) => this.#runFile(file, signal, depth + 1),
      quit: () => {
        this.#hasQuit = true;
      },
    });
    return this.#hasQuit ? 'quit' : 'continue';
  }

  async #runFile(file: string, signal: AbortSignal, depth: number): Promise<void> {
    if (depth > maxDepth) {
      throw new QuorateError('INVALID_ARGUMENT', `too many nested .read commands (limit: ${maxDepth})`, {
        hint: 'Check for a file that reads itself.',
      });
    }
    try {
      await runWithDumpHint(this.#runner, linesOf(createReadStream(file)), { ...this.#optionsAt(depth), signal });
    } catch (thrown) {
      const error = asQuorateError(thrown, 'IO_ERROR');
      const { code, message, hint, details } = error;
      throw new QuorateError(code, `${file}: ${message}`, { cause: error, hint, details });
    }
  }
}

/** Runs a script. @throws QuorateError its first error; if it looks like a dump, with a hint how to load one */
export async function runWithDumpHint(
  runner: ScriptRunner<Rows>,
  lines: Lines,
  { signal, ...options }: ScriptOptions & { readonly signal: AbortSignal },
): Promise<void> {
  const dump = new DumpDetector();
  const script = new Script(runner, {
    ...options,
    onStatement: ({ sql }) => {
      if (!controlsTransaction(sql)) {
        dump.observeStatement(sql);
      }
    },
  });
  try {
    await script.runLines(lines, signal);
  } catch (thrown) {
    throw dump.withDumpHint(asQuorateError(thrown));
  }
}

/**
 * Returns a function that takes each statement of a script, and is true at the first content of a dump of Cloudflare D1. Such a dump
 * begins with `PRAGMA defer_foreign_keys` and has no BEGIN, because D1 runs it as one transaction. One by one, its statements would fail
 * at the first row whose parent comes later, and leave the tables before it.
 */
function d1DumpDetector(): (sql: string) => boolean {
  let isHead = true;
  let defersKeys = false;
  return (sql) => {
    const pragma = pragmaOf(sql);
    const isFirstContent = isHead && ['CREATE', 'INSERT'].includes(firstKeyword(sql));
    isHead &&= pragma !== undefined;
    if (pragma?.name === 'defer_foreign_keys') {
      defersKeys = isPragmaValueOn(pragma.argument ?? '');
    }
    return isFirstContent && defersKeys;
  };
}

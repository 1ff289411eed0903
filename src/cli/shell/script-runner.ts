import { createReadStream } from 'node:fs';
import type { Readable } from 'node:stream';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { textOf } from '../../formats/interface.ts';
import { DumpDetector, splitScript, splitStatements } from '../../sqlite/interface.ts';
import { SentStatements } from './bulk-load.ts';
import { runDotCommand } from './dot-commands.ts';
import { fileError } from './file-error.ts';
import type { ShellSession } from './shell-session.ts';
import { shellCommand } from './shell-transaction.ts';

/** Limit for nested `.read` commands, so that a file that reads itself ends. */
const maxDepth = 8;

/** Runs statements and dot commands line by line: from a pipe, a file, an argument or the prompt. */
export class ScriptRunner {
  readonly #session: ShellSession;
  readonly #depth: number;
  readonly #buffer = new StatementBuffer();
  readonly #sent = new SentStatements();
  readonly #dump = new DumpDetector();
  #hasQuit = false;

  constructor(session: ShellSession, depth = 0) {
    this.#session = session;
    this.#depth = depth;
  }

  /** Whether `.quit` was run. */
  get hasQuit(): boolean {
    return this.#hasQuit;
  }

  /** Whether a statement is incomplete. */
  get isInStatement(): boolean {
    return !this.#buffer.isEmpty;
  }

  /** Discards an incomplete statement. */
  clear(): void {
    this.#buffer.clear();
  }

  /** Adds a line and runs the statements that it completes. @throws QuorateError the first error; skips the rest of the line */
  async take(line: string, signal: AbortSignal): Promise<void> {
    this.#buffer.nextLine();
    if (this.#buffer.isEmpty && line.trimStart().startsWith('.')) {
      await this.#sent.settle();
      return await this.#runDot(line, signal);
    }
    await this.#runStatements(this.#buffer.add(line), signal);
  }

  /** Runs all lines, including a last statement without a semicolon. @throws QuorateError the first error, with its line */
  async runAll(lines: AsyncIterable<string> | Iterable<string>, signal: AbortSignal): Promise<void> {
    try {
      for await (const line of lines) {
        await this.take(line, signal);
        if (this.#hasQuit) {
          return;
        }
      }
      await this.#runStatements(this.#buffer.takeRest(), signal);
      await this.#sent.settle();
    } catch (thrown) {
      throw atLine(this.#dump.withDumpHint(asQuorateError(thrown)), this.#sent.failedLine ?? this.#buffer.firstLine);
    }
  }

  async #runStatements(statements: readonly string[], signal: AbortSignal): Promise<void> {
    for (const sql of statements) {
      if (shellCommand(sql) === undefined) {
        this.#dump.observeStatement(sql);
      }
      const isAhead = this.#session.transaction.sendsAhead(sql);
      await this.#sent.run(isAhead, () => this.#session.run(sql, signal), this.#buffer.firstLine);
    }
  }

  async #runDot(line: string, signal: AbortSignal): Promise<void> {
    await runDotCommand(line, {
      session: this.#session,
      signal,
      readFile: (file) => this.#runFile(file, signal),
      quit: () => {
        this.#hasQuit = true;
      },
    });
  }

  async #runFile(file: string, signal: AbortSignal): Promise<void> {
    if (this.#depth === maxDepth) {
      throw new QuorateError('INVALID_ARGUMENT', `too many nested .read commands (limit: ${maxDepth})`, {
        hint: 'Check for a file that reads itself.',
      });
    }
    const runner = new ScriptRunner(this.#session, this.#depth + 1);
    try {
      await runner.runAll(linesOf(createReadStream(file)), signal);
    } catch (thrown) {
      const error = asQuorateError(thrown, 'IO_ERROR');
      throw new QuorateError(error.code, `${file}: ${error.message}`, {
        cause: error,
        hint: error.hint,
        details: error.details,
      });
    }
    this.#hasQuit = runner.hasQuit;
  }
}

/**
 * The lines of a script, read on demand. Only LF ends a line, because other line separators may be part of a text.
 * @throws QuorateError IO_ERROR; INVALID_ARGUMENT if it is not UTF-8; UNSUPPORTED_STATEMENT for a dump of another system
 */
export function linesOf(input: Readable): AsyncGenerator<string> {
  return withoutForeignDump(allLines(input));
}

async function* allLines(input: Readable): AsyncGenerator<string> {
  let rest = '';
  try {
    for await (const text of textOf(input)) {
      const lines = (rest + text).split('\n');
      rest = lines.pop() ?? '';
      yield* lines;
    }
  } catch (cause) {
    if (!isClosed(cause)) {
      throw fileError(cause);
    }
  }
  if (rest !== '') {
    yield rest;
  }
}

/** Whether a stream ended because this process destroyed it. */
function isClosed(cause: unknown): boolean {
  return (cause as NodeJS.ErrnoException).code === 'ERR_STREAM_PREMATURE_CLOSE';
}

/** Adds the line on which the failed statement begins. */
export function atLine(error: QuorateError, line: number): QuorateError {
  const { code, message, hint, details } = error;
  // Encoding errors already name their line.
  return details?.['line'] === undefined
    ? new QuorateError(code, `line ${line}: ${message}`, { cause: error, hint, details })
    : error;
}

interface ForeignSystem {
  readonly name: string;
  /** A line of its dumps before the first table. SQLite takes none of them for a statement. */
  readonly line: RegExp;
  /** A program that copies its databases to SQLite files. */
  readonly converter: string;
}

const systems: readonly ForeignSystem[] = [
  {
    name: 'PostgreSQL',
    line: /^(?:\\(?:restrict|connect)\b|SET (?:statement_timeout|default_transaction_read_only|client_encoding)\b|SELECT pg_catalog\.)/,
    converter: 'db-to-sqlite',
  },
  { name: 'SQL Server', line: /^(?:USE \[|SET ANSI_NULLS\b|\/\*{6} Object:)/, converter: 'db-to-sqlite' },
  { name: 'MySQL or MariaDB', line: /^(?:\/\*M?!\d|SET\b)/i, converter: 'mysql-to-sqlite3' },
];

const blankOrComment = /^\s*(?:$|--|#|\/\*)/;

/**
 * Passes the lines of a script through, unless it begins like a dump of another database system. SQLite would refuse some of its
 * statements, and understand others differently.
 * @throws QuorateError UNSUPPORTED_STATEMENT before the first statement
 */
async function* withoutForeignDump(lines: AsyncIterable<string>): AsyncGenerator<string> {
  let isHead = true;
  for await (const line of lines) {
    const system = isHead ? systems.find((one) => one.line.test(line)) : undefined;
    if (system !== undefined) {
      throw new QuorateError('UNSUPPORTED_STATEMENT', `this is a dump of ${system.name}; nothing of it was stored`, {
        hint: `Copy the database to a SQLite file, for example with ${system.converter}, then: quorate database import DATABASE FILE`,
      });
    }
    isHead &&= blankOrComment.test(line);
    yield line;
  }
}

/** Maximum length of a statement, in characters. Larger than a server accepts in one message. */
const maxLength = 64 * 1024 * 1024;

/** Collects lines until statements are complete. */
export class StatementBuffer {
  #text = '';
  #line = 0;
  #firstLine = 1;

  /** Whether the next line begins a statement or may be a dot command. */
  get isEmpty(): boolean {
    return this.#text === '';
  }

  /** The line on which the current statement or dot command begins. */
  get firstLine(): number {
    return this.#firstLine;
  }

  /** Call this before each line, also those of dot commands. */
  nextLine(): void {
    this.#line += 1;
    this.#firstLine = this.isEmpty ? this.#line : this.#firstLine;
  }

  /** Adds a line and returns the statements that it completes. @throws QuorateError MESSAGE_TOO_LARGE */
  add(line: string): readonly string[] {
    this.#text += `${line}\n`;
    if (this.#text.length > maxLength) {
      this.clear();
      throw new QuorateError('MESSAGE_TOO_LARGE', `a statement has more than ${maxLength} characters`, {
        hint: 'End each statement with a semicolon.',
      });
    }
    // Only a semicolon ends a statement. This avoids parsing a long one again for each line.
    if (!line.includes(';')) {
      this.#dropBlanks(this.#text);
      return [];
    }
    const { statements, rest } = splitScript(this.#text);
    this.#dropBlanks(rest);
    return statements;
  }

  /** At the end of the input, returns statements without a semicolon. */
  takeRest(): readonly string[] {
    const statements = splitStatements(this.#text);
    this.#firstLine = this.isEmpty ? this.#line : this.#firstLine;
    this.clear();
    return statements;
  }

  clear(): void {
    this.#text = '';
  }

  #dropBlanks(text: string): void {
    this.#text = text.trim() === '' || /^\s*--[^\n]*\n$/.test(text) ? '' : text;
  }
}

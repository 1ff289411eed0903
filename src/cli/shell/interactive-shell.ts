import { on } from 'node:events';
import { appendFileSync, chmodSync, existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import process from 'node:process';
import { createInterface, type Interface } from 'node:readline/promises';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import type { Script } from '../../sql-script/interface.ts';
import { writeError } from '../terminal/output.ts';
import { complete } from './completion.ts';
import { commandsOnTables, dotCommandWords } from './dot-commands.ts';
import { ShellScripts } from './shell-scripts.ts';
import type { Rows, ShellSession } from './shell-session.ts';

/** The state of the transaction, as shown in the prompt. */
const marks = { none: '', open: '*', lost: '!' } as const;

/** Maximum number of lines, such as pasted ones, that wait while a statement runs. Beyond it, the terminal is not read. */
const maxWaitingLines = 1_000;

/** Reads statements from a terminal until Ctrl-D or `.quit`. */
export class InteractiveShell {
  readonly #session: ShellSession;
  readonly #history: ShellHistory;
  readonly #scripts: ShellScripts;
  readonly #typed: Script<Rows>;
  readonly #lines: Interface;
  /** Cancels the running statement. */
  #running: AbortController | undefined;

  constructor(session: ShellSession, history: ShellHistory) {
    this.#session = session;
    this.#history = history;
    this.#scripts = new ShellScripts(session);
    this.#typed = this.#scripts.prompt();
    this.#lines = createInterface({
      input: process.stdin,
      output: process.stdout,
      terminal: true,
      history: [...history.lines].reverse(),
      historySize: Math.max(history.maxLines, 1),
      removeHistoryDuplicates: true,
      completer: (line: string) => this.#complete(line),
    });
  }

  async run(): Promise<void> {
    using lines = this.#lines;
    lines.on('SIGINT', () => this.#interrupt());
    const typed = on(lines, 'line', { close: ['close'], highWaterMark: maxWaitingLines });
    this.#prompt();
    for await (const [line] of typed as AsyncIterable<[string]>) {
      this.#history.add(line);
      await this.#run(line);
      if (this.#scripts.hasQuit) {
        return;
      }
      this.#prompt();
    }
    this.#session.print('\n');
  }

  async #run(line: string): Promise<void> {
    this.#running = new AbortController();
    try {
      await this.#typed.take(line, this.#running.signal);
    } catch (thrown) {
      this.#typed.clear();
      writeError(this.#session.streams, asQuorateError(thrown), false);
    } finally {
      this.#running = undefined;
    }
  }

  /** Ctrl-C cancels the running statement, or clears the typed text. */
  #interrupt(): void {
    if (this.#running !== undefined) {
      this.#running.abort();
      return;
    }
    this.#typed.clear();
    // Ctrl-E and Ctrl-U clear the line.
    this.#lines.write(null, { ctrl: true, name: 'e' });
    this.#lines.write(null, { ctrl: true, name: 'u' });
    this.#session.print('^C\n');
    this.#prompt();
  }

  #prompt(): void {
    const { database, transaction } = this.#session;
    const name = `${database}${marks[transaction.state]}`;
    this.#lines.setPrompt(this.#typed.isInStatement ? `${' '.repeat(Math.max(0, name.length - 3))}...> ` : `${name}> `);
    this.#lines.prompt();
  }

  /** Completes only keywords if the names cannot be read. */
  async #complete(line: string): Promise<[string[], string]> {
    const schema = await this.#session.names().catch(() => new Map<string, string[]>());
    const commands = new Map(dotCommandWords);
    for (const name of commandsOnTables) {
      commands.set(name, [...schema.keys()]);
    }
    return complete(this.#typed.isInStatement ? ` ${line}` : line, { commands, schema });
  }
}

/** Only the user can read the history. */
const fileMode = 0o600;

/** Longer lines are not saved. */
const maxLineLength = 64 * 1024;

/** The lines typed by the user, in a file that several shells can share. */
export class ShellHistory {
  readonly #file: string;
  readonly maxLines: number;
  /** Oldest first. */
  readonly lines: readonly string[];
  #last: string | undefined;

  /** @param maxLines 0 turns the history off. @throws QuorateError IO_ERROR if the file cannot be read or written */
  constructor(file: string, maxLines: number) {
    this.#file = file;
    this.maxLines = maxLines;
    this.lines = maxLines === 0 ? [] : this.#access(() => this.#load());
    this.#last = this.lines.at(-1);
  }

  add(line: string): void {
    if (this.maxLines === 0 || line.trim() === '' || line === this.#last || line.length > maxLineLength) {
      return;
    }
    this.#last = line;
    this.#access(() => appendFileSync(this.#file, `${line}\n`, { mode: fileMode }));
  }

  /** Reads the file and shortens it to `maxLines`, because it grows while shells run. */
  #load(): string[] {
    mkdirSync(path.dirname(this.#file), { recursive: true, mode: 0o700 });
    if (!existsSync(this.#file)) {
      return [];
    }
    chmodSync(this.#file, fileMode);
    const all = readFileSync(this.#file, 'utf8').split('\n').slice(0, -1);
    const kept = all.slice(-this.maxLines);
    if (kept.length < all.length) {
      const next = `${this.#file}.${process.pid}`;
      writeFileSync(next, kept.map((line) => `${line}\n`).join(''), { mode: fileMode });
      renameSync(next, this.#file);
    }
    return kept;
  }

  #access<T>(action: () => T): T {
    try {
      return action();
    } catch (cause) {
      throw new QuorateError('IO_ERROR', `cannot use the history file ${this.#file}: ${(cause as Error).message}`, {
        cause,
        hint: 'Use another file with --history-file, or turn the history off with --history-lines 0.',
      });
    }
  }
}

/** The default history file, in the user's state folder (XDG Base Directory Specification). */
export function defaultHistoryFile(env: Readonly<Record<string, string | undefined>>): string {
  const folder = env['XDG_STATE_HOME'] || path.join(os.homedir(), '.local', 'state');
  return path.join(folder, 'quorate', 'shell-history');
}

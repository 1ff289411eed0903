import { QuorateError } from '../errors/interface.ts';
import { splitScript, splitStatements } from '../sql-text/interface.ts';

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

  /** Like `firstLine`, but undefined before any line was read. */
  get lineOfError(): number | undefined {
    return this.#line === 0 ? undefined : this.#firstLine;
  }

  /** Call this before each line, also those of dot commands. */
  nextLine(): void {
    this.#line += 1;
    this.#firstLine = this.isEmpty ? this.#line : this.#firstLine;
  }

  /** Adds a line and returns the statements that it completes. @throws QuorateError MESSAGE_TOO_LARGE */
  add(line: string): readonly string[] {
    // A script that was cut off must not gain a line end, which would change how SQLite reads a comment that has just begun.
    this.#text += this.isEmpty ? line : `\n${line}`;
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
    this.#text = text.trim() === '' || /^\s*--[^\n]*$/.test(text) ? '' : text;
  }
}

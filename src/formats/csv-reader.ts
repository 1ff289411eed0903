/**
 * The CSV parser. It is not a library's, because an import needs the line of each row, and whether each value had quotes: Papa Parse
 * reports neither, and csv-parse needs the streams and buffers of Node.js, which the dashboard does not have.
 */
import { QuorateError } from '../errors/interface.ts';
import type { Field, FileRecord } from './file-record.ts';

/** Maximum length of a field. An unclosed quote would otherwise read the rest of the file. */
const maxFieldLength = 16 * 1024 * 1024;

export interface CsvDialect {
  /** The character between two values. */
  readonly separator: string;
  /** The last character of each line. Before LF, there may be a CR. */
  readonly lineEnd: '\n' | '\r';
  /** Whether a space follows each separator, which is not part of the value. */
  readonly isSpaced?: boolean;
}

/**
 * Parses comma-separated values (RFC 4180, https://www.rfc-editor.org/rfc/rfc4180), or those with another separator. Fields in
 * double quotes may contain separators, line ends and doubled quotes. A blank line, and one that has only separators, gives a record
 * without fields.
 */
export class CsvReader {
  readonly #dialect: CsvDialect;
  /** Character codes. */
  readonly #separator: number;
  readonly #lineEnd: number;
  #row: Field[] = [];
  #field = '';
  #state: 'start' | 'plain' | 'quoted' | 'quote' = 'start';
  /** The length of the field at its closing quote; undefined if it has no quotes. */
  #quotedLength: number | undefined;
  #line: number;
  #rowLine: number;

  constructor(dialect: CsvDialect, firstLine = 1) {
    this.#dialect = dialect;
    this.#separator = dialect.separator.charCodeAt(0);
    this.#lineEnd = dialect.lineEnd.charCodeAt(0);
    this.#line = firstLine;
    this.#rowLine = firstLine;
  }

  /** Adds text and returns the rows that it completes. @throws QuorateError INVALID_ARGUMENT */
  *add(text: string): Generator<FileRecord> {
    for (let at = 0; at < text.length;) {
      if (this.#state === 'quoted') {
        at = this.#takeQuoted(text, at);
      } else if (this.#takeMark(text[at])) {
        at += 1;
      } else {
        at = this.#takePlain(text, at) + 1;
        if (text.charCodeAt(at - 1) === this.#lineEnd) {
          this.#line += 1;
          yield this.#endRow();
        } else if (at <= text.length) {
          this.#endField();
        }
      }
    }
  }

  /** Returns the last row if it has no line end. @throws QuorateError INVALID_ARGUMENT if a quote is open */
  *end(): Generator<FileRecord> {
    if (this.#state === 'quoted') {
      throw this.#unclosed('a double quote is not closed');
    }
    if (this.#row.length > 0 || this.#state !== 'start') {
      yield this.#endRow();
    }
  }

  /** Takes text up to the next separator or line end, and returns where that is. */
  #takePlain(text: string, start: number): number {
    let end = start;
    for (; end < text.length; end++) {
      const code = text.charCodeAt(end);
      if (code === this.#separator || code === this.#lineEnd) {
        break;
      }
    }
    if (end > start) {
      this.#append(text.slice(start, end));
      this.#state = 'plain';
    }
    return end;
  }

  /** Takes text up to the next quote, and returns what follows that. */
  #takeQuoted(text: string, start: number): number {
    const quote = text.indexOf('"', start);
    const end = quote < 0 ? text.length : quote;
    const part = text.slice(start, end);
    this.#append(part);
    this.#line += part.split(this.#dialect.lineEnd).length - 1;
    this.#state = quote < 0 ? 'quoted' : 'quote';
    this.#quotedLength = this.#field.length;
    return end + 1;
  }

  /** Takes a space before a value, or a quote that opens one or is the second of two inside it. Returns whether it was one of these. */
  #takeMark(character: string | undefined): boolean {
    if (character === ' ' && this.#state === 'start') {
      return this.#dialect.isSpaced === true;
    }
    if (character !== '"' || this.#state === 'plain') {
      return false;
    }
    if (this.#state === 'quote') {
      this.#append('"');
    }
    this.#state = 'quoted';
    return true;
  }

  #append(text: string): void {
    this.#field += text;
    if (this.#field.length > maxFieldLength) {
      throw this.#unclosed(`a value has more than ${maxFieldLength} characters`);
    }
  }

  #unclosed(what: string): QuorateError {
    return new QuorateError('INVALID_ARGUMENT', `line ${this.#rowLine}: ${what}`, {
      hint: 'End the value with a double quote. Write a double quote inside it twice.',
      details: { line: this.#rowLine },
    });
  }

  #endField(): void {
    const isQuoted = this.#quotedLength !== undefined;
    // After a missing quote, the opening quote of a later value looks like the closing one, and the lines between them like one value.
    if (isQuoted && this.#field.slice(this.#quotedLength).trim() !== '') {
      throw this.#unclosed('a double quote is not closed, or text follows the closing one');
    }
    this.#row.push({ text: this.#field, syntax: isQuoted ? 'quoted' : 'bare' });
    this.#quotedLength = undefined;
    this.#field = '';
    this.#state = 'start';
  }

  #endRow(): FileRecord {
    if (this.#state === 'plain' && this.#dialect.lineEnd === '\n' && this.#field.endsWith('\r')) {
      this.#field = this.#field.slice(0, -1);
    }
    this.#endField();
    const isBlank = this.#row.every(({ text, syntax }) => syntax === 'bare' && text.trim() === '');
    const row = { line: this.#rowLine, fields: isBlank ? [] : this.#row };
    this.#row = [];
    this.#rowLine = this.#line;
    return row;
  }
}

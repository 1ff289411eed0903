/**
 * Reads rows from JSON: an array of rows, one row after the other (JSON Lines), or an object that wraps such an array.
 *
 * `JSON.parse` alone would need the whole file in memory, round large numbers, drop repeated keys and know no lines. So this file finds
 * where each row and each of its values ends, and leaves only the syntax check and the escapes to `JSON.parse`.
 */
import { type Field, type FileRecord, invalidAt, shown } from './file-record.ts';

/** Maximum length of a row, and of an object that wraps all rows. */
const maxValueLength = 100_000_000;

const usualRowKeys = /^(?:data|rows|results?|records|items|value)$/i;

const rowHint = 'Write an array of objects, or one object on each line, such as: {"id": 1, "name": "Tea"}';

/** A JSON object or array, and the line on which it begins. */
interface Source {
  readonly line: number;
  readonly text: string;
}

interface Member extends Source {
  /** Undefined in an array. */
  readonly key: string | undefined;
}

/** Follows JSON text character by character, and knows how deeply it is nested. */
class Nesting {
  depth = 0;
  #isInString = false;
  #isEscaped = false;

  /** Returns whether the character is outside of all strings. */
  advance(character: string | undefined): boolean {
    if (this.#isInString) {
      this.#isInString = this.#isEscaped || character !== '"';
      this.#isEscaped = !this.#isEscaped && character === '\\';
      return false;
    }
    if (character === '{' || character === '[') {
      this.depth += 1;
    } else if (character === '}' || character === ']') {
      this.depth -= 1;
    }
    this.#isInString = character === '"';
    return !this.#isInString;
  }
}

/** Cuts a stream of text into its objects, and into the elements of its arrays. */
class RowSplitter {
  readonly #nesting = new Nesting();
  #isInArray = false;
  #line: number;
  #rowLine = 0;
  /** The beginning of the incomplete row. */
  #row = '';
  hasArray = false;

  constructor(firstLine: number) {
    this.#line = firstLine;
  }

  *add(text: string): Generator<Source> {
    let start = 0;
    for (let at = 0; at < text.length; at++) {
      const character = text.charAt(at);
      if (character === '\n') {
        this.#line += 1;
      } else if (this.#nesting.depth > 0) {
        this.#nesting.advance(character);
        if (this.#nesting.depth === 0) {
          yield { line: this.#rowLine, text: this.#row + text.slice(start, at + 1) };
          this.#row = '';
        }
      } else {
        start = at;
        this.#readBetweenRows(character);
      }
    }
    this.#row += this.#nesting.depth > 0 ? text.slice(start) : '';
    if (this.#row.length > maxValueLength) {
      const problem = `an object has more than ${maxValueLength} characters, or is not closed`;
      throw invalidAt({ line: this.#rowLine }, problem, rowHint);
    }
  }

  #readBetweenRows(character: string): void {
    if (character === (this.#isInArray ? ']' : '[')) {
      this.#isInArray = !this.#isInArray;
      this.hasArray = true;
    } else if (character === '{' || character === '[') {
      this.#nesting.advance(character);
      this.#rowLine = this.#line;
    } else if (!/[\s,]/.test(character)) {
      throw invalidAt({ line: this.#line }, `JSON has ${shown(character)} where a row should begin`, rowHint);
    }
  }

  end(): void {
    if (this.#nesting.depth > 0 || this.#isInArray) {
      const isInRow = this.#nesting.depth > 0;
      throw invalidAt(
        { line: isInRow ? this.#rowLine : this.#line },
        isInRow ? 'a JSON object or text is not closed' : 'the JSON array is not closed',
        'Check the quotes and brackets, and that the file is complete.',
      );
    }
  }
}

/** See the top of this file. */
export class JsonReader {
  readonly #splitter = new RowSplitter(1);
  readonly #table: string;
  readonly #columns: ReadonlySet<string>;
  /** The first object, as long as it is the only value of the file and so may wrap the rows. */
  #first: Source | undefined;
  #rows = 0;
  #lastLine = 0;
  /** The key of the array that had the rows. */
  wrapperKey: string | undefined;

  constructor(table: string, columns: readonly string[]) {
    this.#table = table.toLowerCase();
    this.#columns = new Set(columns.map((name) => name.toLowerCase()));
  }

  /** Adds text and returns the rows that it completes. @throws QuorateError INVALID_ARGUMENT */
  *add(text: string): Generator<FileRecord> {
    for (const source of this.#splitter.add(text)) {
      if (this.#rows === 0 && this.#first === undefined && !this.#splitter.hasArray) {
        this.#first = source;
        continue;
      }
      if (this.#first !== undefined) {
        yield this.#recordOf(this.#first);
        this.#first = undefined;
      }
      yield this.#recordOf(source);
    }
  }

  /** Returns the remaining rows. @throws QuorateError INVALID_ARGUMENT */
  *end(): Generator<FileRecord> {
    this.#splitter.end();
    if (this.#first === undefined) {
      return;
    }
    const array = this.#wrappedArray(this.#first);
    this.wrapperKey = array?.key;
    for (const source of array === undefined ? [this.#first] : new RowSplitter(array.line).add(array.text)) {
      yield this.#recordOf(source);
    }
  }

  /** The array of rows in an object such as `{"data": […]}`; undefined if the object is a row itself. */
  #wrappedArray(object: Source): Member | undefined {
    const members = membersOf(object);
    const isColumn = ({ key = '' }: Member) => this.#columns.has(key.toLowerCase());
    const arrays = members.filter((member) => this.#mayHaveRows(member, members.length));
    const withColumns = arrays.filter((array) => {
      const [row] = new RowSplitter(array.line).add(array.text);
      return row !== undefined && membersOf(row).some(isColumn);
    });
    if (members.some(isColumn) && withColumns.length === 0) {
      return undefined;
    }
    const candidates = withColumns.length > 0 ? withColumns : arrays;
    const named = candidates.filter(({ key }) => key?.toLowerCase() === this.#table);
    const [chosen, ...others] = named.length > 0 ? named : candidates;
    const mayBeRow = members.some(isColumn);
    if (chosen !== undefined && (others.length > 0 || mayBeRow)) {
      const keys = [chosen, ...others].map(({ key = '' }) => shown(key)).join(' or ');
      const problem = `the rows may be in ${keys}${mayBeRow ? ', or the whole object may be one row' : ''}`;
      throw invalidAt(object, problem, 'Save only the rows, as an array: [{…}, {…}]');
    }
    return chosen;
  }

  /** Without columns to compare, only the key tells the rows from a list inside one row. */
  #mayHaveRows({ key = '', text }: Member, members: number): boolean {
    if (members === 1) {
      return /^\[\s*[[{\]]/.test(text);
    }
    const isForRows = this.#columns.size > 0 || usualRowKeys.test(key) || key.toLowerCase() === this.#table;
    return isForRows && /^\[\s*[{\]]/.test(text);
  }

  #recordOf(source: Source): FileRecord {
    const { line, text } = source;
    this.#rows += 1;
    const ordinal = line === this.#lastLine ? this.#rows : undefined;
    this.#lastLine = line;
    const members = membersOf(source);
    const record = { line, ordinal, fields: members.map(fieldOf) };
    return text.startsWith('{') ? { ...record, keys: members.map(({ key = '' }) => key) } : record;
  }
}

/** The values of an object or array, as they are written. @throws QuorateError INVALID_ARGUMENT if it is not valid JSON */
function membersOf(source: Source): Member[] {
  checkSyntax(source);
  const { text } = source;
  const members: Member[] = [];
  const nesting = new Nesting();
  let key: string | undefined;
  let start = 1;
  let line = source.line;
  for (let at = 0; at < text.length; at++) {
    const character = text[at];
    const isSyntax = nesting.advance(character);
    const endsPart = nesting.depth === 0 || (nesting.depth === 1 && (character === ',' || character === ':'));
    if (!isSyntax || !endsPart) {
      continue;
    }
    const part = text.slice(start, at);
    const value = part.trim();
    if (character === ':') {
      key = JSON.parse(value) as string;
    } else if (value !== '') {
      members.push({ key, text: value, line: line + lineEndsIn(part.slice(0, part.search(/\S/))) });
    }
    line += lineEndsIn(part);
    start = at + 1;
  }
  return members;
}

function checkSyntax({ line, text }: Source): void {
  try {
    JSON.parse(text);
  } catch (error) {
    // Not every browser tells the position. Where it is told, it counts from the beginning of the row.
    const [, reason = (error as Error).message, position = '0'] =
      /^(.*) in JSON at position (\d+)/.exec((error as Error).message) ?? [];
    throw invalidAt(
      { line: line + lineEndsIn(text.slice(0, Number(position))) },
      `invalid JSON: ${reason.replace(/\p{Cc}+/gu, ' ')}`,
      'JSON needs double quotes around keys and texts, and has no comments, no NaN, and no comma after the last value.',
    );
  }
}

function lineEndsIn(text: string): number {
  let count = 0;
  for (let at = text.indexOf('\n'); at >= 0; at = text.indexOf('\n', at + 1)) {
    count += 1;
  }
  return count;
}

function fieldOf({ text }: Member): Field {
  switch (text[0]) {
    case '"':
      return { text: JSON.parse(text) as string, syntax: 'string' };
    case '{':
    case '[':
      return { text, syntax: 'nested' };
    case 't':
    case 'f':
      return { text, syntax: 'boolean' };
    case 'n':
      return { text: '', syntax: 'null' };
    default:
      return { text, syntax: 'number' };
  }
}

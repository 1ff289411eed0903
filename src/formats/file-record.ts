import { QuorateError } from '../errors/interface.ts';

/** One value as a file has it. */
export interface Field {
  /** Without quotes and escapes. For a JSON number, object or array, it is the source text. */
  readonly text: string;
  /** `bare` and `quoted` are those of CSV, the others those of JSON. */
  readonly syntax: 'bare' | 'quoted' | 'string' | 'number' | 'boolean' | 'null' | 'nested';
}

/** Where a row is in its file. */
export interface Place {
  /** The line on which it begins. */
  readonly line: number;
  /** Its number, if other rows begin on the same line, as in minified JSON. */
  readonly ordinal?: number | undefined;
}

/** One row as a file has it. */
export interface FileRecord extends Place {
  readonly fields: readonly Field[];
  /** The keys of a JSON object, one for each field. */
  readonly keys?: readonly string[];
}

/** Such as `line 3`. */
export function placeText({ line, ordinal }: Place): string {
  return ordinal === undefined ? `line ${line}` : `line ${line}, row ${ordinal}`;
}

/** The error for a problem at one place of a file. */
export function invalidAt(place: Place, problem: string, hint: string): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', `${placeText(place)}: ${problem}`, {
    hint,
    details: { line: place.line },
  });
}

/** Characters of a value that a message shows. */
const shownLength = 60;

/** A user's text for a message: in quotes, cut short, and without control characters. */
export function shown(text: string): string {
  const quoted = JSON.stringify(text.length > shownLength ? `${text.slice(0, shownLength)}…` : text);
  return quoted.replace(/\p{Cc}/gu, '\ufffd');
}

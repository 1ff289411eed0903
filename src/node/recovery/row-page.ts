/** Maximum length of the rows in an answer, in characters; it has one row at least. */
const maxLength = 4 * 1024 * 1024;

/** Values are truncated to this many characters. */
const shownLength = 1_000;

/** Collects rows as JSON until a page of results is full, by their number or their total length. */
export class RowPage {
  readonly rows: string[] = [];
  readonly #maxRows: number;
  #length = 0;
  /** Whether there are more rows. */
  more = false;

  constructor(maxRows: number) {
    this.#maxRows = maxRows;
  }

  /** Returns false if there is no room for the row. */
  add(json: string): boolean {
    this.more ||= this.rows.length >= this.#maxRows || this.#length > maxLength;
    if (!this.more) {
      this.rows.push(json);
      this.#length += json.length;
    }
    return !this.more;
  }
}

/** A row as JSON, with only the start of long values. @param sides fields that have the values by column; keys stay complete */
export function shownJson<Row extends object>(row: Row, sides: readonly (keyof Row)[]): string {
  return JSON.stringify({ ...row, ...Object.fromEntries(sides.map((side) => [side, shortened(row[side])])) });
}

/** Truncates strings recursively, because some values are objects that wrap a string with its type. */
function shortened(value: unknown): unknown {
  if (typeof value === 'string') {
    return value.length > shownLength ? `${value.slice(0, shownLength)}…` : value;
  }
  return typeof value === 'object' && value !== null
    ? Object.fromEntries(Object.entries(value).map(([name, field]) => [name, shortened(field)]))
    : value;
}

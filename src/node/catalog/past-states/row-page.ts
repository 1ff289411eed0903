/** Limits the size of answers that list rows, by paging them and by truncating long values. */

/** Maximum length of the rows in an answer, in characters; it has one row at least. */
const maxPageCharacters = 4 * 1024 * 1024;

/** Values are truncated to this many characters. */
const maxValueCharacters = 1_000;

/** Collects rows as JSON until a page of results is full, by their number or their total length. */
export class RowPage {
  readonly rows: string[] = [];
  readonly #maxRows: number;
  #totalCharacters = 0;
  /** Whether there are more rows. */
  hasMore = false;

  constructor(maxRows: number) {
    this.#maxRows = maxRows;
  }

  /** Returns false if there is no room for the row. */
  add(json: string): boolean {
    this.hasMore ||= this.rows.length >= this.#maxRows || this.#totalCharacters > maxPageCharacters;
    if (!this.hasMore) {
      this.rows.push(json);
      this.#totalCharacters += json.length;
    }
    return !this.hasMore;
  }
}

/** A row as JSON, with only the start of long values. @param valueFields the fields with column values; keys stay complete */
export function truncatedRowJson<Row extends object>(row: Row, valueFields: readonly (keyof Row)[]): string {
  return JSON.stringify({
    ...row,
    ...Object.fromEntries(valueFields.map((field) => [field, truncateStrings(row[field])])),
  });
}

/** Truncates strings recursively, because some values are objects that wrap a string with its type. */
function truncateStrings(value: unknown): unknown {
  if (typeof value === 'string') {
    return value.length > maxValueCharacters ? `${value.slice(0, maxValueCharacters)}…` : value;
  }
  return typeof value === 'object' && value !== null
    ? Object.fromEntries(Object.entries(value).map(([name, field]) => [name, truncateStrings(field)]))
    : value;
}

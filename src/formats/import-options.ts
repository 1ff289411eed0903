/** What happens to a row of a file whose key the table has already. */
export const conflictRules = ['fail', 'keep', 'update'] as const;

export type ConflictRule = (typeof conflictRules)[number];

/** See `values` of `ImportOptions`. */
export const valueModes = ['text', 'typed'] as const;

/** What a user can say about a file. What is undefined is detected, or has its usual value. */
export interface ImportOptions {
  /** Reads the file as CSV even if it begins like JSON. */
  readonly isCsv?: boolean | undefined;
  readonly encoding?: string | undefined;
  /** One character, or `tab`. */
  readonly separator?: string | undefined;
  /** The number of rows to leave out at the beginning, with blank ones. If it is given, the rest is not searched for a header. */
  readonly skip?: number | undefined;
  /**
   * How CSV values without quotes are read. `text`: as texts, like `sqlite3` does. `typed`, the default: an empty one is NULL, and a
   * number is a number also in a column without a type.
   */
  readonly values?: (typeof valueModes)[number] | undefined;
  /** Whether numbers are written like 1.234,5. */
  readonly hasDecimalComma?: boolean | undefined;
  /** Whether numbers that change and dates that SQLite cannot read are stored instead of refused. */
  readonly isLenient?: boolean | undefined;
  /** Whether columns that the table lacks are left out instead of refused. */
  readonly ignoresExtraColumns?: boolean | undefined;
  readonly onConflict?: ConflictRule | undefined;
}

/** How the user of a front end sets an option, for hints: "leave it out with …". */
export interface Remedies {
  readonly skip: (lines: number) => string;
  readonly encoding: string;
  readonly separator: string;
  readonly decimalComma: string;
  readonly lenient: string;
  readonly extraColumns: string;
  /** Without it, a row whose key exists is refused with the message of SQLite alone. */
  readonly onConflict?: string;
}

/** What the first line of a CSV file was taken for. */
export interface FirstLine {
  readonly line: number;
  readonly content: 'names' | 'row';
  /** Whether it may be the other. */
  readonly isUnclear: boolean;
}

/** Reads the rows of a CSV or JSON file, as the spreadsheets and programs of all countries and systems write it. */
import { isQuorateError, QuorateError } from '../errors/interface.ts';
import type { ColumnSpellings } from './column-spellings.ts';
import { detectDialect, separatorLine, tellsNullApart } from './csv-dialect.ts';
import { CsvReader } from './csv-reader.ts';
import type { FileRecord } from './file-record.ts';
import type { ImportOptions, Remedies } from './import-options.ts';
import { JsonReader } from './json-reader.ts';
import type { TargetTable } from './target-table.ts';
import { ExactTextDecoder, textOf } from './text-decoder.ts';

/** Characters at the beginning of a file that show its format. */
const sampleLength = 64 * 1024;

/** A file and the table that its rows are for. */
export interface ImportJob {
  readonly fileName: string;
  /** Reads the file from its beginning. */
  readonly open: () => AsyncIterable<Uint8Array>;
  readonly table: TargetTable;
  readonly options: ImportOptions;
  readonly remedies: Remedies;
  /** From `surveyColumns`. Without it, each value must be clear by itself. */
  readonly spellings?: ColumnSpellings;
}

/** How a file was read. */
export interface FileLayout {
  readonly format: 'csv' | 'json';
  readonly encoding: string;
  /** Only for CSV. */
  readonly separator?: string;
  /** See `values` of `ImportOptions`. */
  readonly isTyped: boolean;
  /** Whether NULL has a spelling of its own, so that `""` is an empty text in any column. */
  readonly tellsNullApart: boolean;
  /** Whether `1.234` may mean 1234. Spreadsheets write semicolons in the countries where a dot separates thousands. */
  readonly mayGroupWithDots?: boolean;
  /** Whether it looks like a CSV file that `TableWriter` has written for spreadsheets. */
  readonly escapesFormulas: boolean;
  /** The key of the JSON array that had the rows. */
  readonly wrapperKey?: string | undefined;
}

/**
 * Yields the rows of a file in chunks, without blank lines and those to skip. `onLayout` is called before the first.
 * @throws QuorateError INVALID_ARGUMENT with the line of an error; what reading the file throws
 */
export async function* readRecords(
  job: ImportJob,
  onLayout: (layout: FileLayout) => void,
): AsyncGenerator<Iterable<FileRecord>> {
  const decoder = new ExactTextDecoder(job.options.encoding);
  const texts = textOf(job.open(), decoder);
  try {
    let start = '';
    let next = await texts.next();
    for (; next.done !== true && start.length < sampleLength; next = await texts.next()) {
      start += next.value;
    }
    const { reader, layout, offset } = openReader(job, start.slice(0, sampleLength), decoder);
    const filter = new RecordFilter(job.options.skip ?? 0);
    onLayout(layout);
    yield filter.apply(reader.add(start.slice(offset)));
    for (; next.done !== true; next = await texts.next()) {
      yield filter.apply(reader.add(next.value));
    }
    yield filter.apply(reader.end());
    if (reader instanceof JsonReader) {
      onLayout({ ...layout, wrapperKey: reader.wrapperKey });
    }
  } catch (error) {
    throw withEncodingRemedy(error, job.remedies);
  } finally {
    // This closes the file if it was not read to its end.
    await texts.return(undefined);
  }
}

interface OpenReader {
  readonly reader: CsvReader | JsonReader;
  readonly layout: FileLayout;
  /** The number of characters before the first row. */
  readonly offset: number;
}

function openReader(job: ImportJob, sample: string, { encoding, hasUtf8Mark }: ExactTextDecoder): OpenReader {
  const { table, options, remedies } = job;
  const columns = table.columns.map(({ name }) => name);
  if (options.isCsv !== true && isJson(job.fileName, sample)) {
    const layout = { format: 'json', encoding, isTyped: true, tellsNullApart: true, escapesFormulas: false } as const;
    return { reader: new JsonReader(table.name, columns), layout, offset: 0 };
  }
  const named = separatorLine.exec(sample);
  const dialect = detectDialect(sample, { separator: separatorOf(options) ?? named?.[1], columns, remedies });
  // A program on the way may have dropped the byte order mark, or changed the line ends.
  const headerEnd = /^(?:"[^"]*")+(?:,(?:"[^"]*")+)*(\r?\n)/.exec(sample)?.[1];
  const escapesFormulas = (headerEnd === '\r\n' || (headerEnd === '\n' && hasUtf8Mark)) && options.values !== 'text';
  return {
    reader: new CsvReader(dialect, named === null ? 1 : 2),
    layout: {
      format: 'csv',
      encoding,
      separator: dialect.separator,
      isTyped: options.values !== 'text',
      tellsNullApart: tellsNullApart(sample, dialect),
      mayGroupWithDots: dialect.separator === ';',
      escapesFormulas,
    },
    offset: named?.[0].length ?? 0,
  };
}

function separatorOf({ separator }: ImportOptions): string | undefined {
  if (separator === 'tab' || separator === '\\t') {
    return '\t';
  }
  if (separator !== undefined && !/^[^"\r\n]$/.test(separator)) {
    throw new QuorateError('INVALID_ARGUMENT', 'the separator must be one character, and no quote or line end', {
      hint: 'Use a separator such as ";". For a tab, write "tab".',
    });
  }
  return separator;
}

/** A bracket alone proves nothing: SQL Server writes headers such as `[id],[name]`. */
function isJson(fileName: string, sample: string): boolean {
  const isNamedJson = /\.(?:json|jsonl|ndjson)$/i.test(fileName);
  return isNamedJson ? /^\s*[[{/]/.test(sample) : /^\s*(?:\{\s*["}]|\[\s*(?:[[{]|\]\s*$))/.test(sample);
}

function withEncodingRemedy(error: unknown, remedies: Remedies): unknown {
  if (!isQuorateError(error) || error.details?.['byte'] === undefined) {
    return error;
  }
  const hint = `${error.hint}. Or name its encoding with ${remedies.encoding}.`;
  return new QuorateError(error.code, error.message, { cause: error, hint, details: error.details });
}

/** Drops the rows to skip, and blank lines. */
class RecordFilter {
  #toSkip: number;
  #blankLines = 0;
  #width = 0;

  constructor(skip: number) {
    this.#toSkip = skip;
  }

  *apply(records: Iterable<FileRecord>): Generator<FileRecord> {
    for (const record of records) {
      if (this.#toSkip > 0) {
        this.#toSkip -= 1;
      } else if (record.fields.length === 0 && record.keys === undefined) {
        this.#blankLines += 1;
      } else {
        if (this.#blankLines > 0) {
          yield* this.#blankValuesBefore(record);
        }
        this.#width = record.fields.length;
        yield record;
      }
    }
  }

  /** Between the rows of a file with one column, blank lines are empty values. */
  #blankValuesBefore({ line }: FileRecord): FileRecord[] {
    const length = this.#width === 1 ? this.#blankLines : 0;
    this.#blankLines = 0;
    return Array.from({ length }, (_, i) => ({ line: line - length + i, fields: [{ text: '', syntax: 'bare' }] }));
  }
}

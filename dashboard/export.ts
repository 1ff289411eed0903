/** Saves rows as files, with the writer that the shell has. */
import { affinityOf, type TableFormat, TableWriter } from '../src/formats/interface.ts';
import type { ServerError } from './server.ts';
import { cellValueOf, type SqlResult, SqlTransaction, type SqlValue } from './sql.ts';
import { type Filter, nextRows, type Table } from './tables.ts';

interface Format {
  readonly label: string;
  readonly extension: string;
  readonly type: string;
}

/** The kinds of files. */
export const formats = {
  csv: { label: 'CSV', extension: 'csv', type: 'text/csv' },
  'exact-csv': { label: 'exact CSV', extension: 'csv', type: 'text/csv' },
  json: { label: 'JSON', extension: 'json', type: 'application/json' },
} as const satisfies Readonly<Record<TableFormat, Format>>;

export type FileFormat = keyof typeof formats;

/** Rows that are read at once. */
const batchRows = 1_000;

/** Saves all rows that fit as they are at one moment. @param onProgress gets the number of rows so far */
export async function saveTable(
  database: string,
  { table, filters }: { readonly table: Table; readonly filters: readonly Filter[] },
  format: FileFormat,
  onProgress: (rows: number) => void,
): Promise<void> {
  await using transaction = await SqlTransaction.begin(database, 'DEFERRED');
  const columns = table.columns.map(({ name, affinity }) => ({ name, isUntyped: affinity === 'BLOB' }));
  const writer = new TableWriter(format, columns);
  const parts = [writer.head()];
  let count = 0;
  let limit = batchRows;
  let last: readonly SqlValue[] | undefined;
  for (;;) {
    const statement = nextRows(table, filters, { after: last, offset: count, limit });
    const result = await transaction.run(statement).catch((error: ServerError) => {
      if (error.code !== 'RESULT_TOO_LARGE' || limit === 1) {
        throw error;
      }
      return undefined;
    });
    if (result === undefined) {
      limit = Math.ceil(limit / 10);
      continue;
    }
    parts.push(writer.rows(result.rows.map((row) => row.slice(0, columns.length).map(cellValueOf))));
    count += result.rows.length;
    onProgress(count);
    if (result.rows.length < limit) {
      return saveParts(table.name, format, [...parts, writer.tail()]);
    }
    last = result.rows.at(-1)?.slice(columns.length);
  }
}

/** Saves the result of a query. */
export function saveResult(name: string, { cols, rows }: Pick<SqlResult, 'cols' | 'rows'>, format: FileFormat): void {
  const columns = cols.map((column) => ({
    name: column.name ?? '',
    isUntyped: affinityOf(column.decltype ?? '', true) === 'BLOB',
  }));
  const writer = new TableWriter(format, columns);
  saveParts(name, format, [writer.head(), writer.rows(rows.map((row) => row.map(cellValueOf))), writer.tail()]);
}

function saveParts(name: string, format: FileFormat, parts: string[]): void {
  const { extension, type } = formats[format];
  download(`${name}.${extension}`, new Blob(parts, { type }));
}

function download(name: string, content: Blob): void {
  const url = URL.createObjectURL(content);
  const link = Object.assign(document.createElement('a'), { href: url, download: name });
  link.click();
  URL.revokeObjectURL(url);
}

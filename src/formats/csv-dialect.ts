/** Finds out how a CSV file was written, from its beginning. */
import type { CsvDialect } from './csv-reader.ts';
import { invalidAt } from './file-record.ts';
import type { Remedies } from './import-options.ts';

const separators = [',', ';', '\t', '|'];

/** The first line of a file for Excel, which names the separator. */
export const separatorLine = /^"?sep=([^\r\n])"?(?:\r\n|\r|\n|$)/i;

interface DialectClues {
  /** The separator, if the user or the file names it. */
  readonly separator: string | undefined;
  /** The columns of the table; none if it does not exist. */
  readonly columns: readonly string[];
  readonly remedies: Remedies;
}

/** @throws QuorateError INVALID_ARGUMENT if several separators are possible */
export function detectDialect(sample: string, clues: DialectClues): CsvDialect {
  const unquoted = sample.replace(/"[^"]*"/g, '');
  // Old programs for the Mac end lines with CR only.
  const lineEnd = /\r\n|\r|\n/.exec(unquoted)?.[0] === '\r' ? '\r' : '\n';
  const lines = unquoted.split(lineEnd).filter((line) => line.trim() !== '');
  const separator = clues.separator ?? detectSeparator(lines, clues);
  const following = unquoted.split(separator).slice(1);
  const isSpaced =
    following.some((part) => part.startsWith(' ')) && following.every((part) => /^(?:[ \r\n]|$)/.test(part));
  return { separator, lineEnd, isSpaced };
}

/** Whether the file has both empty fields and `""`. Spreadsheets write only the first, and programs that quote everything only the second. */
export function tellsNullApart(sample: string, { separator }: CsvDialect): boolean {
  const marked = sample.replace(/(?:"[^"]*")+/g, (value) => (value === '""' ? value : 'text'));
  const fields = marked.split(/[\r\n]+/).flatMap((line) => (line === '' ? [] : line.split(separator)));
  return fields.includes('""') && fields.includes('');
}

/** The separator with which the most lines have the same number of values. */
function detectSeparator(lines: readonly string[], { columns, remedies }: DialectClues): string {
  const header = lines[0]?.trim().toLowerCase();
  // Below a header with one column, semicolons and the like are part of the values.
  if (columns.some((name) => name.toLowerCase() === header)) {
    return ',';
  }
  const fits = separators.map((separator) => ({ separator, ...usualWidth(lines, separator) }));
  const most = Math.max(...fits.map((fit) => fit.lines));
  const best = fits.filter((fit) => fit.lines === most && most > 0);
  const forTable = best.filter(({ width }) => width === columns.length);
  const [chosen, ...others] = forTable.length > 0 ? forTable : best;
  if (chosen !== undefined && others.length > 0) {
    const names = [chosen, ...others].map(({ separator }) => JSON.stringify(separator)).join(' or ');
    const hint = `Name it with ${remedies.separator}, or in a line before the first one, such as: sep=;`;
    throw invalidAt({ line: 1 }, `the separator may be ${names}`, hint);
  }
  // If the lines differ too much, that of the header makes the error name the line that does not fit.
  return chosen?.separator ?? separators.find((one) => namesColumns(header?.split(one) ?? [], columns)) ?? ',';
}

function namesColumns(names: readonly string[], columns: readonly string[]): boolean {
  return names.some((name) => columns.some((column) => column.toLowerCase() === name.trim()));
}

/** The number of values in more than half of the lines, and the number of these lines; 0 lines if that is one value. */
function usualWidth(lines: readonly string[], separator: string): { readonly width: number; readonly lines: number } {
  const widths = lines.map((line) => line.split(separator).length).sort((a, b) => a - b);
  const width = widths[widths.length >> 1] ?? 0;
  const count = widths.filter((one) => one === width).length;
  return { width, lines: width > 1 && count * 2 > lines.length ? count : 0 };
}

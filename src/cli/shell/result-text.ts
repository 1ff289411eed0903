import { formatNames, TableWriter } from '../../formats/interface.ts';
import type { SqlValue } from '../../sqlite/interface.ts';
import { sqlCell } from '../terminal/sql-values.ts';
import { type Cell, displayWidth, renderTable, truncateToWidth } from '../terminal/text-table.ts';

export const resultModes = ['table', 'line', 'list', ...formatNames] as const;

/** Output as a table, one line per value, values separated by `|`, or in a `TableFormat`. */
export type ResultMode = (typeof resultModes)[number];

export interface ShownResult {
  readonly columns: readonly string[];
  readonly rows: readonly (readonly SqlValue[])[];
}

/** Minimum width of a column that was cut to fit, in cells. */
const minColumnWidth = 4;

/** Spaces between two columns of a table. */
const gapWidth = 2;

/** Formats a result. @param terminalWidth in cells; undefined for no limit */
export function resultText(result: ShownResult, mode: ResultMode, terminalWidth: number | undefined): string {
  switch (mode) {
    case 'table':
      return tableText(result, terminalWidth);
    case 'line':
      return lineText(result);
    case 'list':
      return [result.columns, ...result.rows].map((row) => `${row.map(listField).join('|')}\n`).join('');
    default:
      return fileText(result, mode);
  }
}

/** A table with long values cut off, or one line per value if there are too many columns. */
function tableText({ columns, rows }: ShownResult, terminalWidth = Number.POSITIVE_INFINITY): string {
  const heading = columns.map((name) => sqlCell(name).text);
  const cells = rows.map((row) => row.map(sqlCell));
  const room = terminalWidth - gapWidth * (columns.length - 1);
  const widths = heading.map((title, column) =>
    cells.reduce((width, row) => Math.max(width, displayWidth(row[column]?.text ?? '')), displayWidth(title)),
  );
  if (widths.reduce((sum, width) => sum + width, 0) <= room) {
    return renderTable(heading, cells);
  }
  if (columns.length * minColumnWidth > room) {
    return lineText({ columns, rows });
  }
  const limit = widthLimit(widths, room);
  const cut = (cell: Cell): Cell => ({ ...cell, text: truncateToWidth(cell.text, limit) });
  return renderTable(
    heading.map((title) => truncateToWidth(title, limit)),
    cells.map((row) => row.map(cut)),
  );
}

/** The maximum width of a column at which all columns fit. Space that narrow columns do not need goes to the others. */
function widthLimit(widths: readonly number[], room: number): number {
  let left = room;
  let others = widths.length;
  for (const width of [...widths].sort((a, b) => a - b)) {
    if (width * others > left) {
      break;
    }
    left -= width;
    others -= 1;
  }
  return Math.floor(left / Math.max(1, others));
}

function lineText({ columns, rows }: ShownResult): string {
  const names = columns.map((name) => sqlCell(name).text);
  const width = Math.max(0, ...names.map(displayWidth));
  const lines = rows.map((row) =>
    row.map((value, i) => {
      const name = names[i] ?? '';
      return `${' '.repeat(width - displayWidth(name))}${name} = ${sqlCell(value).text}\n`;
    }),
  );
  return lines.map((block) => block.join('')).join('\n');
}

function fileText({ columns, rows }: ShownResult, format: (typeof formatNames)[number]): string {
  const writer = new TableWriter(
    format,
    columns.map((name) => ({ name })),
  );
  return writer.head() + writer.rows(rows) + writer.tail();
}

function listField(value: SqlValue): string {
  return value === null ? '' : sqlCell(value).text;
}

import { type CellValue, type ImportPreview, type ImportReport, valueText } from '../src/formats/interface.ts';
import { countText, numberText } from './texts.ts';

/** Characters of a value that are shown. */
const shownLength = 80;

interface PreviewProps {
  readonly preview: ImportPreview;
  readonly onTryAll: () => void;
}

/** How a file was read, and what importing it would do. */
export function Preview({ preview, onTryAll }: PreviewProps) {
  const { report, counts, invalidRows, violations, isComplete } = preview;
  const { used, leftOut } = report.columnTexts();
  const figures = {
    New: counts.inserted,
    Changed: counts.updated,
    'As before': counts.unchanged,
    Refused: invalidRows + violations,
  };
  return (
    <section class="preview" aria-label="Preview">
      <dl>
        {Object.entries(figures).map(([name, count]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{numberText(count)}</dd>
          </div>
        ))}
      </dl>
      {!isComplete && (
        <p class="hint">
          Only {numberText(counts.total + violations)} of {countText(report.rows, 'row')} were checked against keys and
          constraints.{' '}
          {violations === 0 && (
            <button type="button" onClick={onTryAll}>
              Check all rows (blocks other writes)
            </button>
          )}
        </p>
      )}
      <Refusals reasons={preview.reasons} />
      <Warnings report={report} />
      <p>{report.layoutText()}</p>
      <p>
        Columns: {used.join(', ')}
        {leftOut.length > 0 &&
          `. Left out, because the table does not have them or computes them: ${leftOut.join(', ')}`}
      </p>
      {report.rows === 0 ? (
        invalidRows === 0 && <p role="status">The file has no rows.</p>
      ) : (
        <FirstRows report={report} />
      )}
    </section>
  );
}

function Refusals({ reasons }: Pick<ImportPreview, 'reasons'>) {
  const hints = new Set(reasons.flatMap(({ hint }) => hint || []));
  return reasons.length === 0 ? null : (
    <div class="notice broken" role="status">
      <strong>Nothing is imported while a row is refused:</strong>
      <ul>
        {reasons.map(({ message }) => (
          <li key={message}>{message}</li>
        ))}
      </ul>
      {[...hints].slice(0, 2).map((hint) => (
        <p key={hint} class="hint">
          {hint}
        </p>
      ))}
    </div>
  );
}

function Warnings({ report }: { readonly report: ImportReport }) {
  const { firstLine } = report;
  const isHeadless = firstLine?.content === 'row';
  const texts = [
    ...(isHeadless ? [`line ${firstLine.line} names no column, so it counts as a row; skip it if it is a header`] : []),
    ...report.alterationTexts(),
  ];
  return texts.length === 0 ? null : (
    <div class="notice at-risk" role="status">
      <ul>
        {texts.map((text) => (
          <li key={text}>{text}</li>
        ))}
      </ul>
    </div>
  );
}

function FirstRows({ report }: { readonly report: ImportReport }) {
  const { names, rows } = report.firstRowsTable();
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: a region that scrolls must be reachable with the keyboard
    <section class="first-rows" aria-label="First rows" tabIndex={0}>
      <table>
        <caption>The first rows, as they will be stored</caption>
        <thead>
          <tr>
            {names.map((name) => (
              <th key={name}>{name}</th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, index) => (
            <tr key={index}>
              {row.map((value, column) => (
                <Value key={names[column]} value={value} />
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}

function Value({ value }: { readonly value: CellValue | undefined }) {
  if (value === undefined || value === null || value === '') {
    return <td class="special">{value === undefined ? 'not set' : value === null ? 'NULL' : 'empty'}</td>;
  }
  const text = valueText(value instanceof Uint8Array ? value.subarray(0, shownLength) : value);
  return (
    <td class={typeof value === 'string' ? undefined : 'number'}>
      {text.length > shownLength ? `${text.slice(0, shownLength)}…` : text}
    </td>
  );
}

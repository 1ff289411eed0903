import { useState } from 'preact/hooks';
import { tableSizesSql } from '../src/admin/interface.ts';
import { routeTo } from './hooks.ts';
import { Command, Failure, List } from './parts.tsx';
import type { ServerError } from './server.ts';
import { type PlainRow, plainRows } from './sql.ts';
import { numberText, sizeText } from './texts.ts';

interface TableSizesProps {
  readonly database: string;
  readonly sizeBytes: number;
}

/** Which tables take the room. Only reads the file when somebody asks. */
export function TableSizes({ database, sizeBytes }: TableSizesProps) {
  const [sizes, setSizes] = useState<readonly PlainRow[]>();
  const [error, setError] = useState<ServerError>();
  const [isBusy, setBusy] = useState(false);
  const measure = () => {
    setBusy(true);
    setError(undefined);
    plainRows(database, tableSizesSql)
      .then(setSizes, setError)
      .finally(() => setBusy(false));
  };
  return (
    <section aria-labelledby="sizes">
      <h2 id="sizes">Largest tables</h2>
      {error !== undefined && <Failure error={error} />}
      {sizes === undefined ? (
        <p class="actions">
          <button type="button" disabled={isBusy} onClick={measure}>
            {isBusy ? 'Measuring …' : 'Measure'}
          </button>
          <span class="hint">This reads the whole file, {sizeText(sizeBytes)}, without blocking other requests.</span>
        </p>
      ) : (
        <>
          <List heading={['Table', 'Size', { number: 'Of that, indexes' }, { number: 'Rows, about' }]}>
            {sizes.map(([table, ...numbers]) => {
              const [bytes = 0, indexBytes = 0, rows = 0] = numbers.map(Number);
              return (
                <tr key={table}>
                  <th scope="row">
                    <a href={routeTo('data', database, String(table))}>{table}</a>
                  </th>
                  <td class="short">
                    <meter value={bytes / Number(sizes[0]?.[1])} aria-label="Beside the largest" /> {sizeText(bytes)}
                  </td>
                  <td class="number">{indexBytes === 0 ? '' : sizeText(indexBytes)}</td>
                  <td class="number">{numberText(rows)}</td>
                </tr>
              );
            })}
          </List>
          <p class="hint">
            Equivalent command: <Command text={`quorate database tables ${database}`} />
          </p>
        </>
      )}
    </section>
  );
}

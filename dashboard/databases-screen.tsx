import { useState } from 'preact/hooks';
import type { DatabaseSummary } from '../src/proto/interface.ts';
import { routeTo, usePolled } from './hooks.ts';
import { DatabaseName, Failure, Hint, Level, List } from './parts.tsx';
import { countText, durationText, numberText, sentence, sizeText } from './texts.ts';

/** Databases in the list; a search finds the others. */
const listed = 200;

/** Milliseconds between two looks. */
const lookMs = 2_000;

const orders = { condition: 'Problems first', name: 'Name', size: 'Largest first', lag: 'Most behind first' } as const;

const heading = [
  'Name',
  'This node',
  { number: 'Size' },
  { number: 'Log' },
  { number: 'Behind' },
  'Backup',
  'Condition',
];

export function DatabasesScreen({ mayCreate }: { readonly mayCreate: boolean }) {
  const [search, setSearch] = useState('');
  const [sort, setSort] = useState('condition');
  const { answer, error } = usePolled('admin/summary', { search, sort, limit: listed }, lookMs);
  return (
    <section>
      <div class="toolbar">
        <h1>Databases</h1>
        <input
          type="search"
          aria-label="Search by name"
          placeholder="Search"
          value={search}
          onInput={(event) => setSearch(event.currentTarget.value)}
        />
        <select aria-label="Order" value={sort} onChange={(event) => setSort(event.currentTarget.value)}>
          {Object.entries(orders).map(([value, text]) => (
            <option key={value} value={value}>
              {text}
            </option>
          ))}
        </select>
        <span class="hint" role="status">
          {answer !== undefined && countText(answer.found, 'database')}
          {(answer?.found ?? 0) > listed && `, the first ${listed} are shown`}
        </span>
        <a class="action" href={routeTo('migrations')}>
          Migrations
        </a>
        {mayCreate && (
          <a class="action main" href={routeTo('new-database')}>
            New database
          </a>
        )}
      </div>
      {error !== undefined && error.code !== 'UNREACHABLE' && <Failure error={error} />}
      <List heading={heading}>
        {answer?.databases.map((database) => (
          <DatabaseLine key={database.database} database={database} />
        ))}
      </List>
    </section>
  );
}

function DatabaseLine({ database: one }: { readonly database: DatabaseSummary }) {
  const {
    database,
    role,
    state,
    sizeBytes,
    logSizeBytes,
    lagTransactions,
    backupExposureMs: exposureMs,
    condition,
  } = one;
  return (
    <tr>
      <th scope="row">
        <Level level={condition?.level ?? 'fine'} />
        <DatabaseName name={database} />
      </th>
      <td>{state === 'idle' ? `${role}, idle` : role}</td>
      <td class="number">{sizeText(sizeBytes)}</td>
      <td class="number">{sizeText(logSizeBytes)}</td>
      <td class="number">{lagTransactions === 0 ? '' : numberText(lagTransactions)}</td>
      <td>{exposureMs === undefined ? '' : exposureMs === 0 ? 'complete' : `${durationText(exposureMs)} old`}</td>
      <td class="condition">
        {condition !== undefined && !['ok', 'idle'].includes(condition.text) && (
          <>
            {sentence(condition.text)}
            <Hint text={condition.hint} />
          </>
        )}
      </td>
    </tr>
  );
}

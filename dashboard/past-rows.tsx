import type { ComponentChildren } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { type ChangeJson, readableLiteral } from '../src/admin/interface.ts';
import type { ReadableRow, ReadableValue } from '../src/formats/interface.ts';
import { Failure, List } from './parts.tsx';
import { call, type ServerError } from './server.ts';
import { quoted } from './sql.ts';
import { countText } from './texts.ts';

const pageLength = 50;

/** Characters of a value that are shown. */
const shownLength = 500;

/** The rows that a transaction has changed, before and after it. */
export function ChangedRows({ database, txId }: { readonly database: string; readonly txId: number }) {
  const [changes, setChanges] = useState<readonly ChangeJson[]>([]);
  const [hasMore, setMore] = useState(true);
  const [error, setError] = useState<ServerError>();
  const ask = () => {
    const fields = { database, txId, skipRows: changes.length, maxRows: pageLength };
    call('recovery/changes', fields).then((answer) => {
      setChanges([...changes, ...answer.changes]);
      setMore(answer.more);
    }, setError);
  };
  useEffect(ask, [database, txId]);
  return (
    <>
      {error !== undefined && <Failure error={error} />}
      <List heading={['Table', 'Row', 'Before', 'After']} isComparison>
        {changes.map(({ table, key, before, after }) => (
          <tr key={`${table} ${JSON.stringify(key)}`}>
            <td>{table}</td>
            <td>{rowText(key)}</td>
            <Version row={before} other={after} />
            <Version row={after} other={before} />
          </tr>
        ))}
      </List>
      {hasMore && changes.length > 0 && (
        <button type="button" onClick={ask}>
          More rows
        </button>
      )}
    </>
  );
}

interface VersionProps {
  readonly row: ReadableRow | null | undefined;
  /** The row on the other side, if there is one. */
  readonly other: ReadableRow | null | undefined;
  /** Shown if there is no row. */
  readonly absent?: string;
  readonly children?: ComponentChildren;
}

/** One side of a comparison. */
export function Version({ row, other, absent = 'no such row', children }: VersionProps) {
  return (
    <td class={other ? 'changed' : ''}>
      {row ? (
        Object.entries(row).map(([column, value]) => (
          <span key={column} class="value">
            <small>{column}</small>{' '}
            {value === null ? <i class="special">NULL</i> : shortText(valueText(value)) || <i class="special">empty</i>}
          </span>
        ))
      ) : (
        <i class="special">{absent}</i>
      )}
      {children}
    </td>
  );
}

function valueText(value: ReadableValue): string {
  if (typeof value !== 'object' || value === null) {
    return String(value);
  }
  const { sum, integer, real } = value;
  return sum === undefined ? (integer ?? real ?? readableLiteral(value)) : `changed by ${sum}`;
}

/** Cuts long texts and blobs, of which a page can have hundreds. */
function shortText(text: string): string {
  return text.length > shownLength ? `${text.slice(0, shownLength)} … (${countText(text.length, 'character')})` : text;
}

/** `id 7`, or several columns. */
export function rowText(key: ReadableRow): string {
  return Object.entries(key)
    .map(([column, value]) => `${column} ${value === null ? 'NULL' : valueText(value)}`)
    .join(', ');
}

/** A condition for these rows. */
export function whereOf(keys: readonly ReadableRow[]): string {
  const names = Object.keys(keys[0] ?? {});
  if (names.length === 1 && keys.every((key) => key[names[0] as string] !== null)) {
    return `${quoted(names[0] as string)} IN (${keys.map((key) => readableLiteral(key[names[0] as string] ?? null)).join(', ')})`;
  }
  return keys
    .map((key) => Object.entries(key).map(([column, value]) => `${quoted(column)} IS ${readableLiteral(value)}`))
    .map((conditions) => `(${conditions.join(' AND ')})`)
    .join(' OR ');
}

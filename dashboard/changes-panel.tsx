import { useEffect, useRef, useState } from 'preact/hooks';
import { type Change, type ChangedValue, followChanges } from './changes.ts';
import { Failure } from './parts.tsx';
import type { ServerError } from './server.ts';
import type { Table } from './tables.ts';
import { timeText } from './texts.ts';

/** Changes that are listed. */
const maxListed = 100;

/** Milliseconds between two times that the rows beside the list are read again. */
const reloadMs = 1_000;

interface ChangesProps {
  readonly database: string;
  readonly table: Table;
  readonly onClose: () => void;
  /** Reads the rows again. */
  readonly onChanged: () => void;
}

/** The changes of a table as they arrive, the newest first. */
export function ChangesPanel({ database, table, onClose, onChanged }: ChangesProps) {
  const [changes, setChanges] = useState<readonly Change[]>([]);
  const [error, setError] = useState<ServerError>();
  const reload = useRef(onChanged);
  reload.current = onChanged;
  useEffect(() => {
    const stop = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    const add = (more: readonly Change[]) => {
      setChanges((before) => [...more.toReversed(), ...before].slice(0, maxListed));
      timer ??= setTimeout(() => {
        timer = undefined;
        reload.current();
      }, reloadMs);
    };
    followChanges(database, table.name, add, stop.signal).catch(setError);
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [database, table.name]);
  return (
    <aside class="panel" aria-label="Changes">
      <header>
        <h2>Changes as they arrive</h2>
        <button type="button" class="quiet" onClick={onClose}>
          Close
        </button>
      </header>
      {error !== undefined && <Failure error={error} />}
      {changes.length === 0 && error === undefined && <p class="hint">Waiting for changes …</p>}
      <ul class="changes">
        {changes.map((change) => (
          <li key={`${change.transaction.id} ${change.transaction.total_order}`}>
            <ChangeText change={change} table={table} />
          </li>
        ))}
      </ul>
    </aside>
  );
}

const verbs: Readonly<Record<string, string>> = { c: 'new', u: 'changed', d: 'deleted' };

function ChangeText({
  change: { op, reason, before, after, ts_ms: atMs },
  table,
}: {
  readonly change: Change;
  readonly table: Table;
}) {
  if (op === 't') {
    return (
      <p>
        <small>{timeText(atMs)}</small> <strong>table {reason}</strong>
      </p>
    );
  }
  const row = after ?? before ?? {};
  const keys = table.columns.filter(({ isKey }) => isKey).map(({ name }) => `${name} ${shown(row[name])}`);
  const names = Object.keys(row).filter((name) =>
    op === 'u'
      ? shown(before?.[name]) !== shown(after?.[name])
      : !table.columns.some((one) => one.isKey && one.name === name),
  );
  return (
    <>
      <p>
        <small>{timeText(atMs)}</small> <strong>{verbs[op] ?? op}</strong> {keys.join(', ')}
      </p>
      {names.map((name) => (
        <p key={name} class="hint">
          {name}: {op === 'u' && `${shown(before?.[name])} → `}
          {shown(row[name])}
        </p>
      ))}
    </>
  );
}

/** Characters of a value. */
const shownLength = 80;

function shown(value: ChangedValue | undefined): string {
  const text =
    value === null || value === undefined
      ? 'NULL'
      : typeof value === 'object'
        ? Object.values(value).join('')
        : value === ''
          ? 'empty'
          : String(value);
  return text.length > shownLength ? `${text.slice(0, shownLength)} …` : text;
}

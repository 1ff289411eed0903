import { useEffect, useRef, useState } from 'preact/hooks';
import type { BackupLogEntry } from '../src/proto/interface.ts';
import { largest, routeTo, useDatabases } from './hooks.ts';
import { Command, DatabaseChoice, Failure } from './parts.tsx';
import { ChangedRows } from './past-rows.tsx';
import { PastScreen, type PastState } from './past-screen.tsx';
import { call, type ServerError } from './server.ts';
import { type ListedTable, listTables } from './tables.ts';
import { countText, momentText } from './texts.ts';

const pageLength = 50;

/** Earlier transactions of a database, and what to do about them. @param route the database, and the earlier state to compare it with */
export function RestoreScreen({ route: [database = '', kind, value] }: { readonly route: readonly string[] }) {
  const databases = useDatabases()?.filter(({ permission }) => permission === 'admin');
  const chosen = database || largest(databases)?.database;
  const state = stateOf(kind, Number(value));
  if (chosen === undefined) {
    return databases === undefined ? (
      <p class="hint">Loading …</p>
    ) : (
      <p class="hint">There are no databases that you can restore.</p>
    );
  }
  return state === undefined ? (
    <TimeLine key={chosen} database={chosen} databases={(databases ?? []).map((one) => one.database)} />
  ) : (
    <PastScreen key={`${chosen} ${kind} ${value}`} database={chosen} state={state} />
  );
}

function stateOf(kind: string | undefined, value: number): PastState | undefined {
  const isKnown = (kind === 'undo' || kind === 'before' || kind === 'time') && Number.isSafeInteger(value);
  return isKnown ? { kind, value } : undefined;
}

interface TimeLineProps {
  readonly database: string;
  readonly databases: readonly string[];
}

function TimeLine({ database, databases }: TimeLineProps) {
  const [until, setUntil] = useState('');
  const [table, setTable] = useState('');
  const [tables, setTables] = useState<readonly ListedTable[]>([]);
  const [deletions, setDeletions] = useState(false);
  const { found, error, isSearching, more } = useTransactions(database, until, { table, deletions });
  useEffect(() => {
    listTables(database).then(setTables, () => {});
  }, [database]);
  const untilMs = new Date(until).getTime();
  return (
    <section>
      <div class="toolbar">
        <h1>Restore</h1>
        <DatabaseChoice screen="restore" database={database} databases={databases} />
        <select aria-label="Table" value={table} onChange={(event) => setTable(event.currentTarget.value)}>
          <option value="">All tables</option>
          {tables
            .filter(({ type }) => type !== 'view')
            .map(({ name }) => (
              <option key={name}>{name}</option>
            ))}
        </select>
        <label class="check">
          <input type="checkbox" checked={deletions} onChange={() => setDeletions(!deletions)} />
          Only deletions
        </label>
        <label class="check">
          Until
          <input
            type="datetime-local"
            step="1"
            value={until}
            onChange={(event) => setUntil(event.currentTarget.value)}
          />
        </label>
        {Number.isFinite(untilMs) && (
          <a class="button" href={routeTo('restore', database, 'time', String(untilMs))}>
            Compare with this time
          </a>
        )}
      </div>
      <p class="hint">
        Find the mistake, and undo it. Later changes are kept. Or compare with an earlier time, and restore tables or
        rows.
      </p>
      {error !== undefined && <Failure error={error} />}
      <ol class="transactions">
        {found.map((one) => (
          <Transaction key={`${one.txId} ${one.term}`} database={database} transaction={one} />
        ))}
      </ol>
      {isSearching && <p class="hint">Searching …</p>}
      {!isSearching && error === undefined && found.length === 0 && <p class="hint">No transactions</p>}
      {more !== undefined && (
        <button type="button" onClick={more}>
          Older transactions
        </button>
      )}
      <p class="hint">
        Equivalent command: <Command text={`quorate transactions ${database}`} />
      </p>
    </section>
  );
}

interface TransactionFilter {
  readonly table: string;
  readonly deletions: boolean;
}

/** Reads the newest transactions, and older ones when `more` is called. The server answers a long search in parts. */
function useTransactions(database: string, until: string, { table, deletions }: TransactionFilter) {
  const [found, setFound] = useState<readonly BackupLogEntry[]>([]);
  // Undefined while it searches, 0 at the end.
  const [next, setNext] = useState<number>();
  const [error, setError] = useState<ServerError>();
  const search = useRef(new AbortController());
  const ask = async (before: readonly BackupLogEntry[], fromTxId: number, { signal } = search.current) => {
    // A time with seconds includes all of this second.
    const untilMs = until === '' ? 0 : new Date(until).getTime() + 999;
    const fields = { database, table, deletions, untilMs };
    let all = before;
    let beforeTxId = fromTxId;
    setNext(undefined);
    setError(undefined);
    try {
      do {
        const limit = before.length + pageLength - all.length;
        const request = { ...fields, beforeTxId, limit };
        const answer = await call('recovery/transactions', request, { signal });
        all = [...all, ...answer.transactions];
        beforeTxId = answer.nextTxId;
        setFound(all);
      } while (beforeTxId > 0 && all.length < before.length + pageLength);
      setNext(beforeTxId);
    } catch (thrown) {
      signal.aborted || setError(thrown as ServerError);
    }
  };
  useEffect(() => {
    search.current = new AbortController();
    setFound([]);
    void ask([], 0);
    return () => search.current.abort();
  }, [database, until, table, deletions]);
  return {
    found,
    error,
    isSearching: next === undefined && error === undefined,
    more: next ? () => void ask(found, next) : undefined,
  };
}

function Transaction({ database, transaction }: { readonly database: string; readonly transaction: BackupLogEntry }) {
  const [isOpen, setOpen] = useState(false);
  const { txId, atMs, tables, schemaChanges, lost, unreadable } = transaction;
  return (
    <li>
      <time dateTime={new Date(atMs).toISOString()}>{momentText(atMs)}</time>
      <div>
        <p>
          {tables.map(({ name, ...counts }) => (
            <span key={name} class="change">
              <strong>{name}</strong> {countsText(counts)}
            </span>
          ))}
          {schemaChanges.map((sql) => (
            <code key={sql} class="change">
              {sql.length > 100 ? `${sql.slice(0, 100)}…` : sql}
            </code>
          ))}
          {unreadable && <small>cannot be read</small>}
          {lost && <small>lost in a failover</small>}
        </p>
        <p class="actions">
          <small>Transaction {txId}</small>
          {tables.length > 0 && (
            <button type="button" class="quiet" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
              {isOpen ? 'Hide rows' : 'Show rows'}
            </button>
          )}
          {!lost && (
            <>
              {(tables.length > 0 || schemaChanges.some((sql) => /^DROP TABLE/i.test(sql))) && (
                <a href={routeTo('restore', database, 'undo', String(txId))}>Undo …</a>
              )}
              <a href={routeTo('restore', database, 'before', String(txId))}>Compare with the state before</a>
            </>
          )}
        </p>
        {isOpen && <ChangedRows database={database} txId={txId} />}
      </div>
    </li>
  );
}

function countsText({ inserted, updated, deleted }: { inserted: number; updated: number; deleted: number }): string {
  const counts = { deleted, changed: updated, added: inserted };
  return Object.entries(counts)
    .filter(([, count]) => count > 0)
    .map(([what, count]) => `${countText(count, 'row')} ${what}`)
    .join(', ');
}

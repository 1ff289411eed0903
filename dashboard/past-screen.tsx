import { useEffect, useLayoutEffect, useState } from 'preact/hooks';
import type { DifferentRow, ExactRequest, PastRowsJson, RequestOf } from '../src/admin/interface.ts';
import type { TableDifferences } from '../src/proto/interface.ts';
import { routeTo } from './hooks.ts';
import { Command, Failure, List, Notice } from './parts.tsx';
import { rowText, Version, whereOf } from './past-rows.tsx';
import { call, type ServerError } from './server.ts';
import { countText, momentText, shellQuoted } from './texts.ts';

const pageLength = 50;

/** An earlier state: before a transaction, or at a time in milliseconds. `undo` means only what the transaction has changed. */
export interface PastState {
  readonly kind: 'undo' | 'before' | 'time';
  readonly value: number;
}

type RowKind = DifferentRow['kind'];

type PastRequest = RequestOf<'recovery/compareRows'>;

const kinds: Readonly<Record<RowKind, { readonly found: string; readonly effect: string }>> = {
  changed: { found: 'Changed', effect: 'Changed rows are reverted' },
  missing: { found: 'Deleted', effect: 'Deleted rows are restored, including dependent rows' },
  new: { found: 'Added', effect: 'Added rows are deleted' },
};

const kindNames = Object.keys(kinds) as RowKind[];

function fieldsOf({ kind, value }: PastState): Pick<PastRequest, 'timeMs' | 'undoneTxId' | 'txId'> {
  return kind === 'time' ? { timeMs: value } : kind === 'undo' ? { undoneTxId: value } : { txId: value - 1 };
}

function flagsOf({ kind, value }: PastState): string {
  return kind === 'time' ? `--to-time ${new Date(value).toISOString()}` : `--${kind}-tx ${value}`;
}

function titleOf({ kind, value }: PastState): string {
  return kind === 'time'
    ? `Differences from ${momentText(value)}`
    : kind === 'undo'
      ? `Undo transaction ${value}`
      : `Differences from before transaction ${value}`;
}

function verbOf({ kind }: PastState): string {
  return kind === 'undo' ? 'Undo' : 'Restore';
}

interface PastProps {
  readonly database: string;
  readonly state: PastState;
}

/** What differs from an earlier state, and bringing it back. */
export function PastScreen({ database, state }: PastProps) {
  const [restored, setRestored] = useState<PastRowsJson>();
  const { answer, error, progress } = usePast({ database, ...fieldsOf(state) }, String(restored?.restoredTxId));
  const [table, setTable] = useState<string>();
  // The result is at the top, and the button can be pressed anywhere on a long page.
  useLayoutEffect(() => void scrollTo(0, 0), [restored]);
  const shown = table ?? answer?.tables.find(differs)?.table;
  return (
    <section>
      <p>
        <a href={routeTo('restore', database)}>All transactions of {database}</a>
      </p>
      <h1 class="sentence">{titleOf(state)}</h1>
      {restored !== undefined && <Restored database={database} answer={restored} />}
      {error !== undefined && <Failure error={error} />}
      {progress !== undefined && <Preparing fraction={progress.fraction} />}
      {answer !== undefined && (
        <>
          <Tables tables={answer.tables} chosen={shown} onChoose={setTable} />
          {shown !== undefined && (
            <Rows
              key={shown}
              database={database}
              state={state}
              table={shown}
              tables={answer.tables}
              onRestored={setRestored}
            />
          )}
        </>
      )}
    </section>
  );
}

function differs({ changed, missing, new: added, conflicts, isDropped }: TableDifferences): boolean {
  return changed + missing + added + conflicts > 0 || isDropped;
}

/** Compares, and asks again while the server prepares the earlier state. @param version asks anew when it changes */
function usePast<Fields extends PastRequest>(fields: ExactRequest<'recovery/compareRows', Fields>, version = '') {
  const [state, setState] = useState<{
    readonly answer?: PastRowsJson;
    readonly error?: ServerError;
    readonly progress?: PastRowsJson['progress'];
  }>({});
  const key = JSON.stringify(fields);
  useEffect(() => {
    const stop = new AbortController();
    const ask = async () => {
      while (!stop.signal.aborted) {
        const answer = await call<'recovery/compareRows', Fields>('recovery/compareRows', fields, {
          signal: stop.signal,
        });
        setState(answer.progress === undefined ? { answer } : { progress: answer.progress });
        if (answer.progress === undefined) {
          return;
        }
      }
    };
    ask().catch((error: ServerError) => stop.signal.aborted || setState({ error }));
    return () => stop.abort();
  }, [key, version]);
  const isWaiting = state.answer === undefined && state.error === undefined;
  return { ...state, progress: state.progress ?? (isWaiting ? { fraction: 0 } : undefined) };
}

function Preparing({ fraction }: { readonly fraction: number }) {
  return (
    <p role="status">
      Preparing the earlier state … <progress aria-label="Prepared" {...(fraction > 0 && { value: fraction })} />
    </p>
  );
}

function Restored({
  database,
  answer: { restoredTxId, tables },
}: {
  readonly database: string;
  readonly answer: PastRowsJson;
}) {
  const conflicts = tables.reduce((sum, one) => sum + one.conflicts + one.kept, 0);
  return (
    <Notice>
      {restoredTxId === 0 ? 'There was nothing to restore.' : `Done, in transaction ${restoredTxId}. `}
      {restoredTxId > 0 && <a href={routeTo('restore', database, 'undo', String(restoredTxId))}>Undo this</a>}
      {conflicts > 0 && ` ${countText(conflicts, 'row')} skipped because of later changes.`}
    </Notice>
  );
}

interface TablesProps {
  readonly tables: readonly TableDifferences[];
  readonly chosen: string | undefined;
  readonly onChoose: (table: string) => void;
}

function Tables({ tables, chosen, onChoose }: TablesProps) {
  const different = tables.filter(differs);
  if (different.length === 0) {
    return <p>Nothing differs.</p>;
  }
  const hasConflicts = different.some(({ conflicts }) => conflicts > 0);
  return (
    <List
      heading={[
        'Table',
        ...kindNames.map((kind) => ({ number: kinds[kind].found })),
        ...(hasConflicts ? [{ number: 'Changed again since' }] : []),
      ]}
    >
      {different.map((one) => (
        <tr key={one.table} class={one.table === chosen ? 'chosen' : ''}>
          <th scope="row">
            <button type="button" class="quiet" aria-pressed={one.table === chosen} onClick={() => onChoose(one.table)}>
              {one.table}
            </button>
            {one.isDropped && <small> was dropped</small>}
          </th>
          {kindNames.map((kind) => (
            <td key={kind} class="number">
              {one[kind] || ''}
            </td>
          ))}
          {hasConflicts && <td class="number">{one.conflicts || ''}</td>}
        </tr>
      ))}
    </List>
  );
}

interface RowsProps extends PastProps {
  readonly table: string;
  readonly tables: readonly TableDifferences[];
  readonly onRestored: (answer: PastRowsJson) => void;
}

/** The rows of one table on both sides, and what to bring back. */
function Rows({ database, state, table, tables, onRestored }: RowsProps) {
  const [skipRows, setSkip] = useState(0);
  const [chosen, setChosen] = useState<ReadonlyMap<string, DifferentRow>>(new Map());
  const fields = { database, ...fieldsOf(state), tables: [table], skipRows, maxRows: pageLength };
  const { answer, error, progress } = usePast(fields);
  const toggle = (row: DifferentRow) => {
    const next = new Map(chosen);
    next.delete(idOf(row)) || next.set(idOf(row), row);
    setChosen(next);
  };
  if (answer === undefined) {
    return error === undefined ? <Preparing fraction={progress?.fraction ?? 0} /> : <Failure error={error} />;
  }
  const rows = answer.rows.filter((row) => row.table === table);
  return (
    <>
      <h2>{table}</h2>
      <List heading={['', 'Row', 'Now', 'Then', '']} isComparison>
        {rows.map((row) => (
          <tr key={idOf(row)}>
            <td>
              <input
                type="checkbox"
                aria-label={`Choose ${rowText(row.key)}`}
                checked={chosen.has(idOf(row))}
                onChange={() => toggle(row)}
              />
            </td>
            <td>{rowText(row.key)}</td>
            <Version row={row.live} other={row.copy} />
            <Version row={row.copy} other={row.live} />
            <td>{row.changedBy !== undefined && <small>changed again by transaction {row.changedBy}</small>}</td>
          </tr>
        ))}
      </List>
      {(skipRows > 0 || answer.more) && (
        <p class="actions">
          <button type="button" disabled={skipRows === 0} onClick={() => setSkip(skipRows - pageLength)}>
            Back
          </button>
          <button type="button" disabled={!answer.more} onClick={() => setSkip(skipRows + pageLength)}>
            More rows
          </button>
        </p>
      )}
      <BringBack
        database={database}
        state={state}
        table={table}
        tables={tables}
        onRestored={onRestored}
        rows={[...chosen.values()]}
        liveTxId={answer.liveTxId}
      />
    </>
  );
}

/** A later row can have the key of a deleted one. */
function idOf({ kind, key }: DifferentRow): string {
  return `${kind} ${JSON.stringify(key)}`;
}

interface BringBackProps extends RowsProps {
  /** Empty for all of the table or, to undo a transaction, of all tables. */
  readonly rows: readonly DifferentRow[];
  readonly liveTxId: number;
}

/** Chooses what to copy back, shows what this would do, and does it. */
function BringBack(props: BringBackProps) {
  const { database, state, table, tables, rows } = props;
  const isUndo = state.kind === 'undo';
  const isWhole = isUndo && rows.length === 0;
  const [left, setLeft] = useState<readonly RowKind[]>(isUndo ? [] : ['new']);
  const [overwrites, setOverwriting] = useState(false);
  const concerned = isWhole ? tables : tables.filter((one) => one.table === table);
  const conflicts = concerned.reduce((sum, one) => sum + one.conflicts, 0);
  const offered = kindNames.filter((kind) => overwrites || concerned.some((one) => has(one, kind)));
  const choice = {
    kinds: offered.filter((kind) => !left.includes(kind)),
    tables: isWhole ? [] : [table],
    where: rows.length === 0 ? '' : whereOf(rows.map(({ key }) => key)),
  };
  const what = isWhole ? 'the whole transaction' : `all of ${table}`;
  return (
    <fieldset class="bring-back pinned">
      <legend>
        {verbOf(state)} {rows.length === 0 ? what : countText(rows.length, 'chosen row')}
      </legend>
      {offered.map((kind) => (
        <label key={kind} class="check">
          <input
            type="checkbox"
            checked={!left.includes(kind)}
            onChange={() => setLeft(left.includes(kind) ? left.filter((one) => one !== kind) : [...left, kind])}
          />
          {kinds[kind].effect}
        </label>
      ))}
      {conflicts > 0 && (
        <label class="check">
          <input type="checkbox" checked={overwrites} onChange={() => setOverwriting(!overwrites)} />
          Also {countText(conflicts, 'row')} that others have changed since: their changes are lost
        </label>
      )}
      <Confirmation {...props} choice={choice} overwrites={overwrites} />
      <details>
        <summary>Equivalent command</summary>
        <Command text={commandOf(database, state, choice, overwrites)} />
      </details>
    </fieldset>
  );
}

function has(table: TableDifferences, kind: RowKind): boolean {
  return table[kind] > 0 || (kind === 'missing' && table.isDropped);
}

interface ConfirmationProps extends BringBackProps {
  readonly choice: Choice;
  readonly overwrites: boolean;
}

/** Says what would happen before it does. */
function Confirmation({ database, state, choice, overwrites, liveTxId, onRestored }: ConfirmationProps) {
  const [plan, setPlan] = useState<readonly TableDifferences[]>();
  const [error, setError] = useState<ServerError>();
  const [isBusy, setBusy] = useState(false);
  // What changes after this was shown is not overwritten.
  const unchangedSince = state.kind === 'undo' && !overwrites ? 0 : liveTxId;
  const fields = { database, ...fieldsOf(state), ...choice, unchangedSince };
  const key = JSON.stringify(fields);
  useEffect(() => setPlan(undefined), [key]);
  const run = async (
    method: 'recovery/compareRows' | 'recovery/restoreRows',
    onAnswer: (answer: PastRowsJson) => void,
  ) => {
    setBusy(true);
    setError(undefined);
    try {
      let answer = await call(method, fields);
      while (answer.progress !== undefined) {
        answer = await call(method, fields);
      }
      onAnswer(answer);
    } catch (thrown) {
      setError(thrown as ServerError);
    }
    setBusy(false);
  };
  return (
    <>
      {error !== undefined && <Failure error={error} />}
      {plan !== undefined && <p role="status">{planText(plan)}</p>}
      <p class="actions">
        {plan === undefined ? (
          <button
            type="button"
            class="main"
            disabled={isBusy || choice.kinds.length === 0}
            onClick={() => void run('recovery/compareRows', ({ tables }) => setPlan(tables))}
          >
            {verbOf(state)} …
          </button>
        ) : (
          <>
            <button
              type="button"
              class="main"
              disabled={isBusy}
              onClick={() => void run('recovery/restoreRows', onRestored)}
            >
              {verbOf(state)}
            </button>
            <button type="button" onClick={() => setPlan(undefined)}>
              Cancel
            </button>
          </>
        )}
      </p>
    </>
  );
}

function planText(plan: readonly TableDifferences[]): string {
  const parts = plan.flatMap(({ table, changed, missing, new: added }) => [
    ...(changed > 0 ? [`${countText(changed, 'row')} of ${table} ${changed === 1 ? 'gets' : 'get'} old values`] : []),
    ...(missing > 0 ? [`${countText(missing, 'row')} of ${table} ${missing === 1 ? 'is' : 'are'} restored`] : []),
    ...(added > 0 ? [`${countText(added, 'row')} of ${table} ${added === 1 ? 'is' : 'are'} deleted`] : []),
  ]);
  return parts.length === 0 ? 'Nothing would change.' : `${parts.join('; ')}.`;
}

interface Choice {
  readonly tables: readonly string[];
  readonly where: string;
  readonly kinds: readonly string[];
}

function commandOf(
  database: string,
  state: PastState,
  { tables, where, kinds: some }: Choice,
  overwrites: boolean,
): string {
  const parts = [
    `quorate restore-rows ${database} ${flagsOf(state)}`,
    ...tables.map((table) => `--table ${shellQuoted(table)}`),
    ...(where === '' ? [] : [`--where ${shellQuoted(where)}`]),
    `--apply ${some.join(',')}`,
    ...(overwrites ? ['--overwrite'] : []),
  ];
  return parts.join(' ');
}

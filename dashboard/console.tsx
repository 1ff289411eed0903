import { useEffect, useRef, useState } from 'preact/hooks';
import type { SqlEditor } from './editor.ts';
import { type FileFormat, formats, saveResult } from './export.ts';
import { Grid } from './grid.tsx';
import { rememberStatement, statementHistory } from './history.ts';
import { Failure } from './parts.tsx';
import type { ServerError } from './server.ts';
import {
  plainText,
  query,
  runScript,
  runStoppableScript,
  type ScriptOutcome,
  type SqlResult,
  type SqlValue,
} from './sql.ts';
import type { ListedTable } from './tables.ts';
import { countText, durationText } from './texts.ts';

interface ConsoleProps {
  readonly database: string;
  readonly tables: readonly ListedTable[];
  /** Called when the tables may have changed. */
  readonly onSchemaChange: () => void;
}

interface Run extends ScriptOutcome {
  readonly tookMs: number;
  /** Whether the results are plans. */
  readonly isPlan: boolean;
}

const explain = 'EXPLAIN QUERY PLAN ';

const writeKeyword = /\b(insert|update|delete|replace\s+into|create|drop|alter|vacuum|reindex|analyze)\b/i;

/** Runs SQL, as much of it as is selected. */
export function Console(props: ConsoleProps) {
  const { place, editor, outcome, error, isRunning, run, stop } = useConsole(props);
  const past = statementHistory(props.database);
  return (
    <>
      <div class="toolbar">
        <h1>SQL console</h1>
        <button type="button" class="main" onClick={() => run()} disabled={isRunning} title="Ctrl+Enter">
          Run
        </button>
        <button type="button" onClick={() => run(explain)} disabled={isRunning}>
          Explain
        </button>
        {isRunning && (
          <button type="button" onClick={stop} title="A statement that writes is rolled back">
            Stop
          </button>
        )}
        {past.length > 0 && (
          <select
            aria-label="History"
            value=""
            onChange={(event) => editor.current?.replace(past[Number(event.currentTarget.value)] ?? '')}
          >
            <option value="">History</option>
            {past.map((text, index) => (
              <option key={text} value={index}>
                {text.replaceAll(/\s+/g, ' ').slice(0, 80)}
              </option>
            ))}
          </select>
        )}
      </div>
      <div ref={place} class="editor" />
      {error !== undefined && <Failure error={error} />}
      {outcome !== undefined && <Outcome outcome={outcome} name={props.database} />}
    </>
  );
}

/** Connects the editor with the server. */
function useConsole({ database, tables, onSchemaChange }: ConsoleProps) {
  const place = useRef<HTMLDivElement>(null);
  const editor = useRef<SqlEditor>(null);
  const running = useRef<{ readonly abort: AbortController; readonly mayWrite: boolean }>(null);
  const [outcome, setOutcome] = useState<Run>();
  const [error, setError] = useState<ServerError>();
  const [isRunning, setRunning] = useState(false);

  const run = async (prefix = '') => {
    const statements = editor.current?.statements() ?? [];
    if (statements.length === 0 || running.current !== null) {
      return;
    }
    rememberStatement(database, editor.current?.text() ?? '');
    const abort = new AbortController();
    const mayWrite = statements.some((text) => writeKeyword.test(text));
    running.current = { abort, mayWrite };
    setRunning(true);
    setError(undefined);
    const startMs = performance.now();
    try {
      const script = statements.map((text) => ({ sql: prefix + text }));
      const done = await (mayWrite ? runStoppableScript : runScript)(database, script, abort.signal);
      setOutcome({ ...done, tookMs: performance.now() - startMs, isPlan: prefix === explain });
      if (statements.some((text) => /\b(create|drop|alter)\b/i.test(text))) {
        onSchemaChange();
      }
    } catch (thrown) {
      setOutcome(undefined);
      setError(abort.signal.aborted && !mayWrite ? undefined : (thrown as ServerError));
    }
    running.current = null;
    setRunning(false);
  };
  const latest = useRef(run);
  latest.current = run;

  useEffect(() => {
    let isGone = false;
    import('./editor.ts').then(({ openEditor }) => {
      if (!isGone && place.current !== null) {
        editor.current = openEditor(place.current, statementHistory(database)[0] ?? '', () => void latest.current());
        void complete(database, editor.current);
      }
    }, setError);
    return () => {
      isGone = true;
      // A write continues, so that its user can watch it on another screen.
      if (running.current?.mayWrite === false) {
        running.current.abort.abort();
      }
      editor.current?.close();
    };
  }, [database]);
  useEffect(() => {
    if (editor.current !== null) {
      void complete(database, editor.current);
    }
  }, [database, tables]);
  return { place, editor, outcome, error, isRunning, run, stop: () => running.current?.abort.abort() };
}

/** Names of tables and columns. */
async function complete(database: string, editor: SqlEditor): Promise<void> {
  const { rows } = await query(
    database,
    // A view whose table was dropped has an `ncol` of 0, and `pragma_table_xinfo` would fail on it.
    `SELECT t.name, c.name FROM pragma_table_list t, pragma_table_xinfo(t.name) c
      WHERE t.schema = 'main' AND t.type <> 'shadow' AND t.ncol > 0 LIMIT 5000`,
  ).catch(() => ({ rows: [] }));
  const schema: Record<string, string[]> = {};
  for (const [table, column] of rows) {
    if (table?.type === 'text' && column?.type === 'text') {
      schema[table.value] = [...(schema[table.value] ?? []), column.value];
    }
  }
  editor.complete(schema);
}

function Outcome({
  outcome: { results, error, tookMs, isPlan },
  name,
}: {
  readonly outcome: Run;
  readonly name: string;
}) {
  const note = results.length === 1 ? `, ${durationText(tookMs)}` : '';
  return (
    <div class="results">
      {results.map((result, index) =>
        isPlan ? <Plan key={index} plan={result} /> : <Result key={index} result={result} name={name} note={note} />,
      )}
      {error !== undefined && <Failure error={error} />}
    </div>
  );
}

/** How a statement runs: each step with the steps that it needs below it. */
function Plan({ plan: { rows } }: { readonly plan: SqlResult }) {
  const depths = new Map<string, number>();
  return (
    <ol class="plan" aria-label="Plan">
      {rows.map(([id, parent, , detail], index) => {
        const depth = (depths.get(textOf(parent)) ?? -1) + 1;
        depths.set(textOf(id), depth);
        return (
          <li key={index} style={{ paddingLeft: `${2 * depth}ch` }}>
            {textOf(detail)}
          </li>
        );
      })}
    </ol>
  );
}

function textOf(value: SqlValue | undefined): string {
  return value === undefined ? '' : plainText(value);
}

function Result({ result, name, note }: { readonly result: SqlResult; readonly name: string; readonly note: string }) {
  const { cols, rows, affected_row_count: changed } = result;
  if (cols.length === 0) {
    return (
      <p role="status">
        {countText(changed, 'row')} changed{note}
      </p>
    );
  }
  return (
    <section>
      <p class="toolbar">
        <span role="status">
          {countText(rows.length, 'row')}
          {note}
        </span>
        {Object.entries(formats).map(([format, { label }]) => (
          <button
            key={format}
            type="button"
            class="quiet"
            onClick={() => saveResult(name, result, format as FileFormat)}
          >
            {label}
          </button>
        ))}
      </p>
      <div class="result">
        <Grid
          label="Result"
          // Results can have several columns of one name.
          columns={cols.map((column, index) => ({ name: column.name ?? `column ${index + 1}` }))}
          count={rows.length}
          rowAt={(index) => rows[index]}
        />
      </div>
    </section>
  );
}

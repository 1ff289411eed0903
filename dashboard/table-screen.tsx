import { useCallback, useEffect, useRef, useState } from 'preact/hooks';
import { ChangesPanel } from './changes-panel.tsx';
import { type FileFormat, formats, saveTable } from './export.ts';
import { Grid, maxRows } from './grid.tsx';
import { ImportPanel } from './import-panel.tsx';
import { Failure } from './parts.tsx';
import { RowPanel } from './row-panel.tsx';
import type { ServerError } from './server.ts';
import {
  countRows,
  describeTable,
  type Filter,
  filteredRoute,
  type Order,
  operators,
  type Row,
  readRows,
  type Table,
} from './tables.ts';
import { countText, numberText } from './texts.ts';

/** Rows that are read at once, and how many such parts are kept. */
const partSize = 100;
const maxParts = 30;

interface TableProps {
  readonly database: string;
  readonly name: string;
  readonly mayWrite: boolean;
  readonly filters: readonly Filter[];
}

/** The rows of a table or view, to browse, filter, sort and change. */
export function TableScreen({ database, name, mayWrite, filters }: TableProps) {
  const [table, setTable] = useState<Table>();
  const [error, setError] = useState<ServerError>();
  useEffect(() => {
    describeTable(database, name).then(setTable, setError);
  }, [database, name]);
  if (error !== undefined) {
    return <Failure error={error} />;
  }
  return table === undefined ? (
    <p class="hint">Loading …</p>
  ) : (
    <Rows database={database} table={table} mayWrite={mayWrite} filters={filters} />
  );
}

interface RowsProps extends Omit<TableProps, 'name'> {
  readonly table: Table;
}

/** What the panel beside the rows shows: a row, a new one, a file to import, or changes as they arrive. */
type Opened = { readonly index: number; readonly column: number } | 'new' | 'import' | 'changes' | undefined;

function Rows({ database, table, mayWrite, filters }: RowsProps) {
  const [order, setOrder] = useState<Order>();
  const [opened, setOpened] = useState<Opened>();
  const rows = useRows(database, table, filters, order);
  const sort = (column: string) => {
    setOpened(undefined);
    setOrder((before) =>
      before?.column === column
        ? before.isDescending
          ? undefined
          : { column, isDescending: true }
        : { column, isDescending: false },
    );
  };
  const canChange = mayWrite && table.identity.length > 0;
  const row = typeof opened === 'object' ? rows.at(opened.index) : undefined;
  return (
    <>
      <div class="toolbar">
        <h1>{table.name}</h1>
        <span class="hint" role="status">
          {rows.count === undefined ? '…' : countText(rows.count, 'row')}
          {(rows.count ?? 0) > maxRows && `, the first ${numberText(maxRows)} are shown`}
        </span>
        <FilterBar database={database} table={table} filters={filters} />
        <button type="button" onClick={rows.reload}>
          Reload
        </button>
        {table.kind === 'table' && (
          <button type="button" onClick={() => setOpened('changes')}>
            Watch
          </button>
        )}
        <FileMenu
          database={database}
          table={table}
          filters={filters}
          onImport={canChange ? () => setOpened('import') : undefined}
        />
        {canChange && (
          <button type="button" onClick={() => setOpened('new')}>
            New row
          </button>
        )}
      </div>
      {rows.error !== undefined && <Failure error={rows.error} />}
      <div class={`beside ${rows.isLate ? 'late' : ''}`}>
        <Grid
          label={`Rows of ${table.name}`}
          columns={table.columns.map(({ name, type }) => ({
            name,
            note: type.toLowerCase(),
            sorted: order?.column === name ? (order.isDescending ? 'descending' : 'ascending') : undefined,
          }))}
          count={rows.count ?? 0}
          rowAt={(index) => rows.at(index)?.values}
          lengthAt={(index, column) => rows.at(index)?.lengths[column]}
          onView={rows.show}
          onSort={sort}
          onOpen={(index, column) => setOpened({ index, column })}
          opened={typeof opened === 'object' ? opened.index : undefined}
        />
        <SidePanel
          database={database}
          table={table}
          opened={opened}
          row={row}
          canChange={canChange}
          onClose={() => setOpened(undefined)}
          onChanged={rows.reload}
        />
      </div>
    </>
  );
}

interface SideProps extends Pick<RowsProps, 'database' | 'table'> {
  readonly opened: Opened;
  readonly row: Row | undefined;
  readonly canChange: boolean;
  readonly onClose: () => void;
  readonly onChanged: () => void;
}

/** What is open beside the rows. */
function SidePanel({ opened, row, canChange, ...common }: SideProps) {
  switch (opened) {
    case undefined:
      return null;
    case 'import':
      return <ImportPanel {...common} />;
    case 'changes':
      return <ChangesPanel {...common} />;
    case 'new':
      return <RowPanel key="new" {...common} row={undefined} canChange={canChange} column={0} />;
    default:
      return row === undefined ? null : (
        <RowPanel
          key={JSON.stringify(row.identity)}
          {...common}
          row={row}
          canChange={canChange}
          column={opened.column}
        />
      );
  }
}

interface FileProps extends Pick<RowsProps, 'database' | 'table' | 'filters'> {
  /** Undefined if the user may not change rows. */
  readonly onImport: (() => void) | undefined;
}

/** Writes the rows that fit the filters to a file, or reads others from one. */
function FileMenu({ database, table, filters, onImport }: FileProps) {
  const [progress, setProgress] = useState<string>();
  const [error, setError] = useState<ServerError>();
  const save = async (format: FileFormat) => {
    setError(undefined);
    try {
      const show = (count: number) => setProgress(countText(count, 'row'));
      show(0);
      await saveTable(database, { table, filters }, format, show);
    } catch (thrown) {
      setError(thrown as ServerError);
    }
    setProgress(undefined);
  };
  return (
    <>
      <select
        aria-label="File"
        value=""
        disabled={progress !== undefined}
        onChange={(event) => {
          const { value } = event.currentTarget;
          event.currentTarget.value = '';
          void (value === 'import' ? onImport?.() : save(value as FileFormat));
        }}
      >
        <option value="">{progress ?? 'File'}</option>
        {Object.entries(formats).map(([format, { label }]) => (
          <option key={format} value={format}>
            Save as {label}
          </option>
        ))}
        {onImport !== undefined && <option value="import">Import …</option>}
      </select>
      {error !== undefined && <Failure error={error} />}
    </>
  );
}

interface LoadedRows {
  /** Undefined until it is known. */
  readonly count: number | undefined;
  readonly at: (index: number) => Row | undefined;
  /** Loads the rows in view. */
  readonly show: (first: number, last: number) => void;
  readonly reload: () => void;
  readonly error: ServerError | undefined;
  /** Whether the rows are still those of the previous order. */
  readonly isLate: boolean;
}

function useRows(database: string, table: Table, filters: readonly Filter[], order: Order | undefined): LoadedRows {
  const [count, setCount] = useState<number>();
  const [error, setError] = useState<ServerError>();
  const [version, setVersion] = useState(0);
  const [isLate, setLate] = useState(false);
  const [, redraw] = useState(0);
  const parts = useRef(new Map<number, readonly Row[] | undefined>());
  // Rows that are being replaced stay visible until then.
  const replaced = useRef(new Map<number, readonly Row[] | undefined>());
  const view = useRef({ first: 0, last: 0 });
  const shownVersion = useRef(version);
  const key = JSON.stringify([filters, order, version]);

  const load = useCallback(
    (part: number) => {
      const known = parts.current;
      if (known.has(part)) {
        return;
      }
      known.set(part, undefined);
      readRows(database, table, { filters, order, offset: part * partSize, limit: partSize }).then((found) => {
        known.set(part, found);
        replaced.current = new Map();
        setLate(false);
        const [oldest] = known.keys();
        if (known.size > maxParts && oldest !== undefined) {
          known.delete(oldest);
        }
        redraw((times) => times + 1);
      }, setError);
    },
    [database, table, key],
  );
  const show = useCallback(
    (first: number, last: number) => {
      view.current = { first, last };
      for (let part = Math.floor(first / partSize); part <= Math.floor(last / partSize); part += 1) {
        load(part);
      }
    },
    [load],
  );
  useEffect(() => {
    replaced.current = parts.current;
    // Rows that are only read again look the same meanwhile.
    setLate(parts.current.size > 0 && shownVersion.current === version);
    shownVersion.current = version;
    parts.current = new Map();
    setError(undefined);
    show(view.current.first, view.current.last);
    countRows(database, table, filters).then(setCount, setError);
  }, [show]);
  return {
    count,
    error,
    show,
    isLate: isLate && error === undefined,
    at(index) {
      const part = Math.floor(index / partSize);
      return (parts.current.get(part) ?? replaced.current.get(part))?.[index % partSize];
    },
    reload: useCallback(() => setVersion((before) => before + 1), []),
  };
}

interface FilterBarProps {
  readonly database: string;
  readonly table: Table;
  readonly filters: readonly Filter[];
}

function FilterBar({ database, table, filters }: FilterBarProps) {
  const [operator, setOperator] = useState<Filter['operator']>('=');
  const needsValue = !operator.startsWith('is ');
  const add = (event: SubmitEvent) => {
    event.preventDefault();
    const fields = new FormData(event.currentTarget as HTMLFormElement);
    const filter = { column: String(fields.get('column')), operator, value: String(fields.get('value') ?? '') };
    location.hash = filteredRoute(database, table.name, [...filters, filter]);
  };
  return (
    <>
      {filters.map((filter) => (
        <a
          key={JSON.stringify(filter)}
          class="chip"
          href={filteredRoute(
            database,
            table.name,
            filters.filter((other) => other !== filter),
          )}
          aria-label={`Remove the filter ${filter.column} ${operators[filter.operator]} ${filter.value}`}
        >
          {filter.column} {operators[filter.operator]} {filter.operator.startsWith('is ') ? '' : filter.value} ×
        </a>
      ))}
      <form class="filter" onSubmit={add}>
        <select name="column" aria-label="Column">
          {table.columns.map(({ name }) => (
            <option key={name}>{name}</option>
          ))}
        </select>
        <select
          aria-label="Comparison"
          value={operator}
          onChange={(event) => setOperator(event.currentTarget.value as Filter['operator'])}
        >
          {Object.entries(operators).map(([value, text]) => (
            <option key={value} value={value}>
              {text}
            </option>
          ))}
        </select>
        {needsValue && <input name="value" aria-label="Value" placeholder="value" />}
        <button type="submit">Filter</button>
      </form>
    </>
  );
}

import { useEffect, useState } from 'preact/hooks';
import { Console } from './console.tsx';
import { routeTo, useSummary } from './hooks.ts';
import { NewTableForm } from './new-table-form.tsx';
import { Failure } from './parts.tsx';
import type { ServerError } from './server.ts';
import { StatusScreen } from './status-screen.tsx';
import { TableScreen } from './table-screen.tsx';
import { type Filter, type ListedTable, listTables } from './tables.ts';

interface DatabaseProps {
  readonly database: string;
  /** The table, and its filters as JSON. Nothing for the status, an empty name for the console. */
  readonly route: readonly string[];
  /** Shows the form for a new table instead of the status. */
  readonly isAddingTable?: boolean;
}

/** The data of one database: its tables, and a console for SQL. */
export function DatabaseScreen({ database, route: [table, filters = '[]'], isAddingTable = false }: DatabaseProps) {
  const [tables, setTables] = useState<readonly ListedTable[]>();
  const [error, setError] = useState<ServerError>();
  const [version, setVersion] = useState(0);
  const { permission, grouped } = useSummary(database);
  useEffect(() => {
    listTables(database).then(setTables, setError);
  }, [database, version]);
  const link = (name: string | undefined, text: string) => (
    <a
      href={name === undefined ? routeTo('data', database) : routeTo('data', database, name)}
      aria-current={name === table && !isAddingTable ? 'page' : undefined}
    >
      {text}
    </a>
  );
  return (
    <div class="database">
      <nav aria-label={`Tables of ${database}`} class="tables">
        <p class="title">{database}</p>
        {link(undefined, 'Status')}
        {link('', 'SQL console')}
        <a href={routeTo('connect', database)}>Connect</a>
        {permission === 'admin' && <a href={routeTo('restore', database)}>Restore</a>}
        <a href={routeTo('streams', database)}>Conflicts and streams</a>
        <ul>
          {permission !== 'read' && (
            <li>
              <a href={routeTo('new-table', database)} aria-current={isAddingTable ? 'page' : undefined}>
                + New table
              </a>
            </li>
          )}
          {tables?.map(({ name, type }) => (
            <li key={name}>
              {link(name, name)} {type !== 'table' && <small>{type}</small>}
            </li>
          ))}
        </ul>
        {tables?.length === 0 && permission === 'read' && <p class="hint">No tables yet</p>}
      </nav>
      <div class="content">
        {/* The status says it itself. */}
        {error !== undefined && table !== undefined && <Failure error={error} />}
        {isAddingTable && <NewTableForm database={database} />}
        {table === undefined && !isAddingTable && (
          <StatusScreen database={database} hasGroup={grouped} mayManage={permission === 'admin'}>
            {tables?.length === 0 && permission !== 'read' && <FirstTable database={database} />}
          </StatusScreen>
        )}
        {table === '' && (
          <Console
            database={database}
            tables={tables ?? []}
            onSchemaChange={() => setVersion((before) => before + 1)}
          />
        )}
        {table && (
          <TableScreen
            key={table + filters}
            database={database}
            mayWrite={permission !== 'read'}
            name={table}
            filters={filtersOf(filters)}
          />
        )}
      </div>
    </div>
  );
}

function FirstTable({ database }: { readonly database: string }) {
  return (
    <div class="next-step">
      <p>This database is empty. Create a table here, or connect a program that creates its own.</p>
      <a class="action main" href={routeTo('new-table', database)}>
        Create a table
      </a>
      <a class="action" href={routeTo('connect', database)}>
        Connect a program
      </a>
    </div>
  );
}

/** The address can be typed by hand. */
function filtersOf(text: string): readonly Filter[] {
  try {
    return JSON.parse(text) as readonly Filter[];
  } catch {
    return [];
  }
}

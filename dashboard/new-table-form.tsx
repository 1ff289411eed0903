import { useState } from 'preact/hooks';
import { takeFocus, useForm } from './forms.ts';
import { routeTo, useAnswer } from './hooks.ts';
import { CodeBlock, Failure } from './parts.tsx';
import { plainRows, transact } from './sql.ts';
import { columnTypes, createTableSql, type NewColumn, type TableKey } from './table-definition.ts';

/** Tables whose primary key is one column; the first 200. */
const keysSql = `SELECT t.name, c.name, c.type FROM pragma_table_list t, pragma_table_info(t.name) c
  WHERE t.schema = 'main' AND t.type = 'table' AND t.name NOT GLOB 'quorate_*' AND c.pk > 0
  GROUP BY t.name HAVING count(*) = 1 ORDER BY t.name LIMIT 200`;

const blankColumn: NewColumn = { name: '', type: 'TEXT', defaultText: '', isRequired: false, isUnique: false };

async function listKeys(database: string): Promise<readonly TableKey[]> {
  const rows = await plainRows(database, keysSql);
  return rows.map(([table, column, type]) => ({ table: String(table), column: String(column), type: String(type) }));
}

/** Creates a table, and continues on its page. */
export function NewTableForm({ database }: { readonly database: string }) {
  const [name, setName] = useState('');
  const [columns, setColumns] = useState<readonly NewColumn[]>([blankColumn]);
  const { answer: keys = [] } = useAnswer(() => listKeys(database), [database]);
  const table = name.trim();
  const { submit, error, isBusy } = useForm(async () => {
    await transact(database, [createTableSql(table, columns)]);
    location.hash = routeTo('data', database, table);
  });
  return (
    <form class="form wide" aria-labelledby="new-table" onSubmit={submit}>
      <h1 id="new-table">New table</h1>
      <label>
        Table name
        <input
          value={name}
          onInput={(event) => setName(event.currentTarget.value)}
          required
          pattern=".*\S.*"
          ref={takeFocus}
        />
      </label>
      <p class="hint">
        The table gets the primary key <code>id</code>, which numbers its rows. For other keys and for indexes, use the{' '}
        <a href={routeTo('data', database, '')}>SQL console</a>.
      </p>
      {columns.map((column, index) => (
        <ColumnFields
          key={index}
          number={index + 1}
          column={column}
          keys={keys}
          onChange={(change) => setColumns(columns.with(index, { ...column, ...change }))}
          onRemove={() => setColumns(columns.toSpliced(index, 1))}
        />
      ))}
      <p>
        <button type="button" onClick={() => setColumns([...columns, blankColumn])}>
          Add column
        </button>
      </p>
      <Preview table={table} columns={columns} />
      <div class="pinned">
        {error !== undefined && <Failure error={error} />}
        <p class="actions">
          <button type="submit" class="main" disabled={isBusy}>
            Create table
          </button>
          <a href={routeTo('data', database)}>Cancel</a>
        </p>
      </div>
    </form>
  );
}

interface ColumnProps {
  readonly number: number;
  readonly column: NewColumn;
  readonly keys: readonly TableKey[];
  readonly onChange: (change: Partial<NewColumn>) => void;
  readonly onRemove: () => void;
}

function typeText(type: NewColumn['type']): string {
  return typeof type === 'string' ? columnTypes[type] : `Refers to ${type.table}`;
}

function ColumnFields({ number, column, keys, onChange, onRemove }: ColumnProps) {
  const types = [...(Object.keys(columnTypes) as (keyof typeof columnTypes)[]), ...keys];
  return (
    <fieldset class="fields column" aria-label={`Column ${number}`}>
      <label>
        Column name
        <input
          ref={number > 1 ? takeFocus : null}
          value={column.name}
          onInput={(event) => onChange({ name: event.currentTarget.value })}
        />
      </label>
      <label>
        Type
        <select
          value={types.map(typeText).indexOf(typeText(column.type))}
          onChange={(event) => onChange({ type: types[Number(event.currentTarget.value)] ?? 'TEXT' })}
        >
          {types.map((type, index) => (
            <option key={index} value={index}>
              {typeText(type)}
            </option>
          ))}
        </select>
      </label>
      <label>
        Default
        <input
          value={column.defaultText}
          placeholder={column.type === 'DATETIME' ? 'none, or: now' : 'none'}
          onInput={(event) => onChange({ defaultText: event.currentTarget.value })}
        />
      </label>
      <label class="check">
        <input
          type="checkbox"
          checked={column.isRequired}
          onChange={() => onChange({ isRequired: !column.isRequired })}
        />
        Required
      </label>
      <label class="check">
        <input type="checkbox" checked={column.isUnique} onChange={() => onChange({ isUnique: !column.isUnique })} />
        Unique
      </label>
      <button type="button" class="quiet" onClick={onRemove}>
        Remove
      </button>
    </fieldset>
  );
}

function Preview({ table, columns }: { readonly table: string; readonly columns: readonly NewColumn[] }) {
  try {
    return table === '' ? null : <CodeBlock title="What this runs" text={createTableSql(table, columns)} />;
  } catch {
    // Half-typed values are no mistakes yet. Submitting the form says what is wrong.
    return null;
  }
}

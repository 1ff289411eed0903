import { useEffect, useRef, useState } from 'preact/hooks';
import { applyEdit, type Draft, type DraftValue, draftOf, isHexField, valueOfDraft } from './field-edits.ts';
import { Command, Failure } from './parts.tsx';
import { ServerError } from './server.ts';
import { literal, plainText, query, type SqlStatement, type SqlValue } from './sql.ts';
import {
  type Changes,
  type Column,
  deleteOf,
  editableLength,
  filteredRoute,
  insertOf,
  type Row,
  readWhole,
  type Table,
  updateOf,
} from './tables.ts';
import { countText, shellQuoted } from './texts.ts';

interface PanelProps {
  readonly database: string;
  readonly table: Table;
  /** Undefined for a new row. */
  readonly row: Row | undefined;
  /** The column whose field gets the focus. */
  readonly column: number;
  readonly canChange: boolean;
  readonly onClose: () => void;
  readonly onChanged: () => void;
}

/** One row as a form. */
export function RowPanel(props: PanelProps) {
  const { database, table, row, column, canChange, onClose } = props;
  const { before, drafts, edited, change, statement, isDeleting, setDeleting, run, error } = useRow(props);
  const form = useRef<HTMLFormElement>(null);
  const isLoaded = row === undefined || before !== undefined;
  useEffect(() => {
    form.current?.querySelectorAll<HTMLElement>('textarea')[column]?.focus();
  }, [column, isLoaded]);
  const title = row === undefined ? `New row in ${table.name}` : 'Row';
  return (
    <form
      ref={form}
      class="panel"
      aria-label={title}
      onSubmit={run}
      onKeyDown={(event) => event.key === 'Escape' && onClose()}
    >
      <header>
        <h2>{title}</h2>
        <button type="button" class="quiet" onClick={onClose}>
          Close
        </button>
      </header>
      {isLoaded &&
        table.columns.map((one, index) => (
          <Field
            key={one.name}
            database={database}
            column={one}
            canChange={canChange}
            before={before?.[index]}
            draft={drafts.get(one.name)}
            edited={edited.get(one.name)}
            length={row?.lengths[index]}
            onChange={(draft) => change(one.name, draft)}
          />
        ))}
      {error !== undefined && <Failure error={error} />}
      {canChange && statement !== undefined && <Sql database={database} statement={statement} />}
      {canChange && (
        <Buttons
          isNew={row === undefined}
          isReady={statement !== undefined}
          isDeleting={isDeleting}
          setDeleting={setDeleting}
        />
      )}
    </form>
  );
}

/** A row as it is in the database, and what has been typed. */
function useRow({ database, table, row, onClose, onChanged }: PanelProps) {
  const [before, setBefore] = useState<readonly SqlValue[]>();
  const [drafts, setDrafts] = useState<ReadonlyMap<string, Draft>>(new Map());
  const [isDeleting, setDeleting] = useState(false);
  const [error, setError] = useState<ServerError>();
  useEffect(() => {
    if (row !== undefined && table.identity.length === 0) {
      setBefore(row.values);
    } else if (row !== undefined) {
      readWhole(database, table, row).then(
        (values) => (values === undefined ? setError(rowGone()) : setBefore(values)),
        setError,
      );
    }
  }, [database, table, row]);
  const edited = editedValues(table, before, drafts);
  const statement = statementOf({ table, row, before, edited, isDeleting });
  const change = (name: string, draft: Draft) => setDrafts(new Map(drafts).set(name, draft));
  const run = async (event: SubmitEvent) => {
    event.preventDefault();
    if (statement === undefined) {
      return;
    }
    try {
      const { affected_row_count: count } = await query(database, statement.sql, statement.args);
      if (count === 0) {
        throw rowGone();
      }
      onChanged();
      onClose();
    } catch (thrown) {
      setError(thrown as ServerError);
    }
  };
  return { before, drafts, edited, change, statement, isDeleting, setDeleting, run, error };
}

/** The values of the fields that show something else than before, by column. */
function editedValues(
  { columns }: Table,
  before: readonly SqlValue[] | undefined,
  drafts: ReadonlyMap<string, Draft>,
): ReadonlyMap<string, DraftValue> {
  const entries = columns.flatMap((column, index) => {
    const draft = drafts.get(column.name);
    const old = before?.[index];
    const isUnchanged = draft === undefined || (old !== undefined && draft === draftOf(old));
    return isUnchanged ? [] : [[column.name, valueOfDraft(draft, column, old)] as const];
  });
  return new Map(entries);
}

interface Edit extends Pick<PanelProps, 'table' | 'row'> {
  readonly before: readonly SqlValue[] | undefined;
  readonly edited: ReadonlyMap<string, DraftValue>;
  readonly isDeleting: boolean;
}

/** What the form would run now; undefined if nothing has changed, or a value does not fit its column. */
function statementOf({ table, row, before, edited, isDeleting }: Edit): Required<SqlStatement> | undefined {
  if (row !== undefined && isDeleting) {
    return deleteOf(table, row);
  }
  const changes: Changes = new Map([...edited].flatMap(([name, one]) => ('value' in one ? [[name, one.value]] : [])));
  if (changes.size < edited.size) {
    return undefined;
  }
  if (row === undefined) {
    return insertOf(table, changes);
  }
  return changes.size === 0 || before === undefined ? undefined : updateOf(table, row, before, changes);
}

interface ButtonsProps {
  readonly isNew: boolean;
  readonly isReady: boolean;
  readonly isDeleting: boolean;
  readonly setDeleting: (isDeleting: boolean) => void;
}

function Buttons({ isNew, isReady, isDeleting, setDeleting }: ButtonsProps) {
  return isDeleting ? (
    <footer>
      <span>Delete this row?</span>
      <button type="submit" class="main danger">
        Delete
      </button>
      <button type="button" onClick={() => setDeleting(false)}>
        Keep it
      </button>
    </footer>
  ) : (
    <footer>
      <button type="submit" class="main" disabled={!isReady}>
        {isNew ? 'Insert' : 'Save'}
      </button>
      {!isNew && (
        <button type="button" onClick={() => setDeleting(true)}>
          Delete …
        </button>
      )}
    </footer>
  );
}

function rowGone(): ServerError {
  return new ServerError(
    'CHANGED',
    'somebody has changed or deleted this row meanwhile',
    'Reload the rows, and try again.',
  );
}

interface FieldProps {
  readonly database: string;
  readonly column: Column;
  /** Undefined in a new row. */
  readonly before: SqlValue | undefined;
  /** Undefined until the field is edited. */
  readonly draft: Draft | undefined;
  /** Undefined while the field shows what it did before. */
  readonly edited: DraftValue | undefined;
  /** Full length of a long value. */
  readonly length: number | undefined;
  readonly canChange: boolean;
  readonly onChange: (draft: Draft) => void;
}

function Field({ database, column, before, draft, edited, length = 0, canChange, onChange }: FieldProps) {
  const isFixed = !canChange || column.isGenerated || length > editableLength;
  const shown = draft === undefined && before !== undefined ? draftOf(before) : draft;
  const text = shown ?? '';
  const placeholder = shown === undefined ? omittedText(column) : shown === null ? 'NULL' : 'empty';
  const rows = Math.max(Math.ceil(text.length / 40), text.split('\n').length);
  return (
    <div class="field">
      <label>
        <span>
          <strong>{column.name}</strong> <small>{notesOf(column, before, length)}</small>
        </span>
        <textarea
          rows={Math.min(12, Math.max(1, rows))}
          value={text.replace(/\r\n?/g, '\n')}
          aria-invalid={edited !== undefined && 'problem' in edited}
          readOnly={isFixed}
          spellcheck={false}
          placeholder={placeholder}
          onInput={(event) => onChange(applyEdit(text, event.currentTarget.value))}
        />
      </label>
      <Remark edited={edited} />
      <span class="aside">
        <ReferenceLink
          database={database}
          column={column}
          value={edited && 'value' in edited ? edited.value : before}
        />
        {!isFixed && (!column.isRequired || shown === null) && (
          <label class="check">
            <input
              type="checkbox"
              checked={shown === null}
              onChange={(event) => onChange(event.currentTarget.checked ? null : '')}
            />
            NULL
          </label>
        )}
      </span>
    </div>
  );
}

/** Says why a value cannot be stored, or that it will read differently. */
function Remark({ edited }: Pick<FieldProps, 'edited'>) {
  if (edited !== undefined && 'problem' in edited) {
    return (
      <p class="notice broken" role="alert">
        {edited.problem}
      </p>
    );
  }
  return edited?.remark === undefined ? null : (
    <p class="hint" role="status">
      {edited.remark}
    </p>
  );
}

/** What a new row gets if nothing is typed. */
function omittedText({ defaultSql, isGenerated, isKey, isRequired, type }: Column): string {
  if (isGenerated || (isKey && type.toUpperCase() === 'INTEGER')) {
    return 'automatic';
  }
  return defaultSql || (isRequired ? 'required' : 'NULL');
}

function notesOf(column: Column, value: SqlValue | undefined, length: number): string {
  const { type, isKey, isGenerated } = column;
  const notes = [
    type.toLowerCase(),
    isKey && 'key',
    isGenerated && 'generated',
    isHexField(column, value) && 'hexadecimal',
    length > editableLength && `the start of ${countText(length, 'character')}`,
  ];
  return notes.filter(Boolean).join(', ');
}

interface ReferenceProps extends Pick<FieldProps, 'database' | 'column'> {
  readonly value: SqlValue | undefined;
}

/** Leads to the row that a value refers to. */
function ReferenceLink({ database, column: { reference }, value }: ReferenceProps) {
  if (reference === undefined || value === undefined || value.type === 'null') {
    return null;
  }
  const { table, column } = reference;
  const filter = { column: column || 'rowid', operator: '=', value: plainText(value) } as const;
  return <a href={filteredRoute(database, table, [filter])}>Open in {table}</a>;
}

const tokens = /"(?:[^"]|"")*"|'(?:[^']|'')*'|\?/g;

/** What a button does, as SQL and as a command. */
function Sql({
  database,
  statement: { sql, args = [] },
}: {
  readonly database: string;
  readonly statement: SqlStatement;
}) {
  const values = args.map(literal);
  const text = sql.replaceAll(tokens, (token) => (token === '?' ? (values.shift() ?? '?') : token));
  return (
    <details>
      <summary>What this runs</summary>
      <Command text={`quorate query ${database} ${shellQuoted(text)}`} />
    </details>
  );
}

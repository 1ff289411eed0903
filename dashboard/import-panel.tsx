import { useEffect, useMemo, useState } from 'preact/hooks';
import type { ConflictRule, ImportOptions, ImportPreview, RowCounts } from '../src/formats/interface.ts';
import { ReadingOptions } from './import-options.tsx';
import { Preview } from './import-preview.tsx';
import { Failure } from './parts.tsx';
import type { ServerError } from './server.ts';
import type { Table } from './tables.ts';
import { countText, numberText } from './texts.ts';
import { type FileImport, importFile, previewFile, usualTrialRows } from './transfer.ts';

interface ImportProps {
  readonly database: string;
  readonly table: Table;
  readonly onClose: () => void;
  readonly onChanged: () => void;
}

/** What to do with a row whose key or unique value exists already. */
const conflictChoices: readonly { readonly value: string; readonly rule: ConflictRule; readonly text: string }[] = [
  { value: 'ABORT', rule: 'fail', text: 'import nothing' },
  { value: 'IGNORE', rule: 'keep', text: 'keep the old row' },
  { value: 'REPLACE', rule: 'update', text: 'update the old row' },
];

const defaultOptions: ImportOptions = { onConflict: 'fail' };

/** Imports the rows of a CSV or JSON file, after a preview. */
export function ImportPanel({ database, table, onClose, onChanged }: ImportProps) {
  const [file, setFile] = useState<File>();
  const [options, setOptions] = useState(defaultOptions);
  const chosen = useMemo(
    () => file && { database, table: table.name, file, options },
    [database, table.name, file, options],
  );
  const { preview, error: fileError, tryAll } = usePreview(chosen);
  const { progress, error, isRunning, start, reset } = useImport(() => {
    setFile(undefined);
    onChanged();
  });
  const rows = preview?.invalidRows === 0 ? preview.report.rows : 0;
  const change = (changed: ImportOptions) => {
    reset();
    setOptions({ ...options, ...changed });
  };
  const choose = (next: File | undefined) => {
    reset();
    setFile(next);
    // The encoding or the lines to skip of one file would damage the next.
    setOptions(defaultOptions);
  };
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    void (chosen && start(chosen, rows));
  };
  const verb = options.onConflict === 'fail' ? 'Insert' : 'Import';
  return (
    <form
      class="panel import"
      aria-label="Import"
      onSubmit={submit}
      onKeyDown={({ key }) => key === 'Escape' && onClose()}
    >
      <header>
        <h2>Import into {table.name}</h2>
        <button type="button" class="quiet" onClick={onClose}>
          Close
        </button>
      </header>
      <fieldset disabled={isRunning}>
        <FileChoice onChoose={choose} />
        {file !== undefined && <ConflictChoice rule={options.onConflict} onChange={change} />}
        {file !== undefined && (
          <ReadingOptions key={file} options={options} isOpen={fileError !== undefined} onChange={change} />
        )}
      </fieldset>
      {progress !== undefined && <p role="status">{progress}</p>}
      {error !== undefined && <Failure error={error} />}
      {fileError !== undefined && <Failure error={fileError} />}
      {file !== undefined && preview === undefined && fileError === undefined && <p class="hint">Reading the file …</p>}
      {preview !== undefined && <Preview preview={preview} onTryAll={tryAll} />}
      <footer>
        <button type="submit" class="main" disabled={isRunning || rows === 0}>
          {rows === 0 ? verb : `${verb} ${countText(rows, 'row')}`}
        </button>
      </footer>
    </form>
  );
}

/** The field is emptied before each choice, because browsers report no change if a corrected file is chosen again. */
function FileChoice({ onChoose }: { readonly onChoose: (file: File | undefined) => void }) {
  return (
    <label>
      CSV or JSON file
      <input
        type="file"
        accept=".csv,.tsv,.txt,.json,.jsonl,.ndjson"
        onClick={({ currentTarget }) => {
          currentTarget.value = '';
          onChoose(undefined);
        }}
        onChange={(event) => onChoose(event.currentTarget.files?.[0])}
      />
    </label>
  );
}

interface ConflictProps {
  readonly rule: ConflictRule | undefined;
  readonly onChange: (changed: ImportOptions) => void;
}

function ConflictChoice({ rule, onChange }: ConflictProps) {
  return (
    <label>
      If a row exists already
      <select
        value={conflictChoices.find((choice) => choice.rule === rule)?.value}
        onChange={(event) => onChange({ onConflict: conflictChoices[event.currentTarget.selectedIndex]?.rule })}
      >
        {conflictChoices.map(({ value, text }) => (
          <option key={value} value={value}>
            {text}
          </option>
        ))}
      </select>
    </label>
  );
}

interface PreviewOutcome {
  readonly chosen: FileImport;
  readonly maxRows: number;
  readonly preview?: ImportPreview;
  readonly error?: ServerError;
}

/** The preview of what is chosen now, and never that of an earlier choice. */
function usePreview(chosen: FileImport | undefined) {
  const [outcome, setOutcome] = useState<PreviewOutcome>();
  const [triedWhole, setTriedWhole] = useState<FileImport>();
  const maxRows = triedWhole === chosen ? Number.POSITIVE_INFINITY : usualTrialRows;
  useEffect(() => {
    let isCurrent = true;
    if (chosen !== undefined) {
      previewFile(chosen, maxRows).then(
        (preview) => isCurrent && setOutcome({ chosen, maxRows, preview }),
        (error: ServerError) => isCurrent && setOutcome({ chosen, maxRows, error }),
      );
    }
    return () => {
      isCurrent = false;
    };
  }, [chosen, maxRows]);
  const current = outcome?.chosen === chosen && outcome?.maxRows === maxRows ? outcome : undefined;
  return { preview: current?.preview, error: current?.error, tryAll: () => setTriedWhole(chosen) };
}

function useImport(onDone: () => void) {
  const [progress, setProgress] = useState<string>();
  const [error, setError] = useState<ServerError>();
  const [isRunning, setRunning] = useState(false);
  const reset = () => {
    setProgress(undefined);
    setError(undefined);
  };
  const start = async (chosen: FileImport, rows: number) => {
    reset();
    setRunning(true);
    setProgress('Importing …');
    try {
      const counts = await importFile(chosen, (done) =>
        setProgress(`${numberText(done)} of ${countText(rows, 'row')}`),
      );
      setProgress(resultText(counts));
      onDone();
    } catch (thrown) {
      setProgress(undefined);
      setError(thrown as ServerError);
    }
    setRunning(false);
  };
  return { progress, error, isRunning, start, reset };
}

function resultText({ inserted, updated, unchanged }: RowCounts): string {
  const parts = [
    `${countText(inserted, 'row')} inserted`,
    updated > 0 && `${numberText(updated)} changed`,
    unchanged > 0 && `${numberText(unchanged)} left as before`,
  ];
  return `${parts.filter(Boolean).join(', ')}.`;
}

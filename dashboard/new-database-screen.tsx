import { useEffect, useRef, useState } from 'preact/hooks';
import type { SummaryResponse } from '../src/proto/interface.ts';
import { fieldText, takeFocus, useForm } from './forms.ts';
import { routeTo, useAnswer, useDatabases } from './hooks.ts';
import { Command, DatabaseInput, Failure, Notice } from './parts.tsx';
import { call, ServerError, upload } from './server.ts';
import { shellQuoted, sizeText } from './texts.ts';

/** Bytes of the largest file. An upload must arrive within five minutes; the command line has no such limit. */
const maxFileBytes = 1_000_000_000;

/** How every SQLite file begins, and the byte that is 2 in WAL mode: https://www.sqlite.org/fileformat.html#the_database_header */
const sqliteMark = 'SQLite format 3\0';
const walModeOffset = 18;

const sources = {
  empty: { title: 'Empty', text: 'You create the tables.' },
  template: { title: 'From a template', text: 'A copy of another database, with its tables and rows.' },
  file: { title: 'From a SQLite file', text: `Upload a file of up to ${sizeText(maxFileBytes)}.` },
} as const;

type Source = keyof typeof sources;

/** Creates a database, and continues on its page. */
export function NewDatabaseScreen({ summary }: { readonly summary: SummaryResponse }) {
  const [name, setName] = useState('');
  const [source, setSource] = useState<Source>('empty');
  const databases = useDatabases()?.map(({ database }) => database);
  const { submit, error, isBusy, uploaded } = useCreation(source);
  return (
    <form class="form" aria-labelledby="new-database" onSubmit={submit}>
      <h1 id="new-database">New database</h1>
      {summary.sysadmin && <FollowerNotice />}
      <label>
        Name
        <input
          name="database"
          value={name}
          onInput={(event) => setName(event.currentTarget.value)}
          required
          ref={takeFocus}
          autocomplete="off"
          autocapitalize="none"
          aria-describedby="name-rule"
        />
      </label>
      <small id="name-rule" class="rule">
        Lower-case letters, digits, - and _. The name is part of the URL.
      </small>
      <SourceChoice source={source} onChoose={setSource} />
      {source === 'template' && <DatabaseInput name="template" label="Template" databases={databases ?? []} />}
      {source === 'file' && <FileField onChoose={(file) => setName(name || nameOf(file))} />}
      {error !== undefined && <Failure error={error} />}
      <p class="actions">
        <button type="submit" class="main" disabled={isBusy}>
          Create database
        </button>
        <a href={routeTo('data')}>Cancel</a>
        {isBusy && source === 'file' && <UploadProgress fraction={uploaded} />}
      </p>
    </form>
  );
}

/** Sends the form. Leaving the screen cancels an upload. */
function useCreation(source: Source) {
  const [uploaded, setUploaded] = useState(0);
  const left = useRef(new AbortController());
  useEffect(() => () => left.current.abort(), []);
  const form = useForm(async (fields) => {
    const database = fieldText(fields, 'database');
    const { signal } = left.current;
    if (source === 'file') {
      const file = fields.get('file') as File;
      await checkFile(file, database);
      setUploaded(0);
      await upload(`v1/databases/${encodeURIComponent(database)}`, file, setUploaded, signal);
    } else {
      const template = source === 'template' ? fieldText(fields, 'template') : undefined;
      await call('admin/createDatabase', { database, template });
    }
    if (!signal.aborted) {
      location.hash = routeTo('data', database);
    }
  });
  return { ...form, uploaded };
}

function SourceChoice({ source, onChoose }: { readonly source: Source; readonly onChoose: (source: Source) => void }) {
  return (
    <fieldset class="cards">
      <legend>Content</legend>
      {(Object.keys(sources) as Source[]).map((one) => (
        <label key={one}>
          <input type="radio" name="source" checked={one === source} onChange={() => onChoose(one)} />
          <strong>{sources[one].title}</strong>
          <small>{sources[one].text}</small>
        </label>
      ))}
    </fieldset>
  );
}

function FileField({ onChoose }: { readonly onChoose: (file: File) => void }) {
  const [isInWalMode, setWalMode] = useState(false);
  const choose = async (file: File | undefined) => {
    setWalMode(false);
    if (file !== undefined) {
      onChoose(file);
      const header = await headerOf(file);
      setWalMode(header.startsWith(sqliteMark) && header.charCodeAt(walModeOffset) === 2);
    }
  };
  return (
    <>
      <label>
        File
        <input type="file" name="file" required onChange={(event) => void choose(event.currentTarget.files?.[0])} />
      </label>
      {isInWalMode && (
        <Notice level="at-risk">
          This database is in WAL mode. If a file ending in <code>-wal</code> is next to it, its newest changes are
          there and would be missing. Close the programs that use it first, or upload a copy:{' '}
          <Command text={`sqlite3 FILE "VACUUM INTO 'copy.db'"`} />
        </Notice>
      )}
      {isInWalMode && (
        <label class="check">
          <input type="checkbox" required />
          No file ending in -wal is next to it
        </label>
      )}
    </>
  );
}

function UploadProgress({ fraction }: { readonly fraction: number }) {
  return fraction < 1 ? (
    <span role="status">
      Uploading … <progress aria-label="Uploaded" value={fraction} />
    </span>
  ) : (
    <span role="status">Importing …</span>
  );
}

/** A replica of a whole server can have databases of its own, but few who create one there mean that. */
function FollowerNotice() {
  const { answer } = useAnswer(() => call('admin/status', { database: 'systemdb' }), []);
  const upstream = answer?.following?.upstream ?? '';
  return upstream === '' || answer?.databases[0]?.inGroup ? null : (
    <Notice level="at-risk">
      This server is a replica of {upstream}. A database that you create here exists only here. Create it on that server
      to have it on both.
    </Notice>
  );
}

/** `My Shop.sqlite` becomes `my-shop`. */
function nameOf({ name }: File): string {
  const words = name.replace(/\.[^.]*$/, '').toLowerCase();
  return (words.match(/[a-z0-9]+/g) ?? []).join('-').slice(0, 63);
}

async function headerOf(file: File): Promise<string> {
  const bytes = await file.slice(0, walModeOffset + 1).arrayBuffer();
  return String.fromCharCode(...new Uint8Array(bytes));
}

/** Saves the wait for an upload that cannot succeed. @throws ServerError */
async function checkFile(file: File, database: string): Promise<void> {
  if (!(await headerOf(file)).startsWith(sqliteMark)) {
    throw new ServerError(
      'INVALID_ARGUMENT',
      `the file ${file.name} is not a SQLite database, or it is encrypted`,
      'For CSV or JSON, create an empty database and a table, and import the file there. To load an SQL dump: quorate shell DATABASE < FILE',
    );
  }
  if (file.size > maxFileBytes) {
    throw new ServerError(
      'MESSAGE_TOO_LARGE',
      `the file has ${sizeText(file.size)}, and this page uploads up to ${sizeText(maxFileBytes)}`,
      `Import it in a terminal: quorate database import ${shellQuoted(database)} ${shellQuoted(file.name)}`,
    );
  }
}

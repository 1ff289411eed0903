import { useEffect, useRef, useState } from 'preact/hooks';
import {
  databaseNameFilter,
  historyOf,
  readSchemaState,
  SchemaSurvey,
  type SurveyResult,
  selectDatabases,
} from '../src/admin/interface.ts';
import { Command, DatabaseName, Failure, List, Notice } from './parts.tsx';
import { call, type ServerError } from './server.ts';
import { rowObjects } from './sql.ts';
import { countText, numberText, shellQuoted } from './texts.ts';

/** Databases that are read at the same time. */
const concurrency = 4;

/** Databases that one cell names. */
const maxNames = 20;

interface Survey extends SurveyResult {
  readonly patterns: string;
  readonly total: number;
  /** The databases that could not be read, by the message of their error. */
  readonly failures: ReadonlyMap<string, readonly string[]>;
}

/** How many databases are at each migration. It opens each of them, so it only does that when somebody asks. */
export function MigrationsScreen() {
  const [patterns, setPatterns] = useState('*');
  const [progress, setProgress] = useState<string>();
  const [survey, setSurvey] = useState<Survey>();
  const [error, setError] = useState<ServerError>();
  const left = useRef(new AbortController());
  useEffect(() => () => left.current.abort(), []);
  const check = (event: Event) => {
    event.preventDefault();
    setError(undefined);
    setSurvey(undefined);
    setProgress('Listing the databases …');
    readSurvey(patterns, setProgress, left.current.signal)
      .then(setSurvey, setError)
      .finally(() => setProgress(undefined));
  };
  return (
    <section>
      <form class="toolbar" onSubmit={check}>
        <h1>Migrations</h1>
        <input
          type="search"
          aria-label="Databases"
          placeholder="tenant-*"
          required
          value={patterns}
          onInput={(event) => setPatterns(event.currentTarget.value)}
        />
        <button type="submit" class="main" disabled={progress !== undefined}>
          Check
        </button>
        <span class="hint" role="status">
          {progress ??
            (survey === undefined
              ? 'Reads the history and the schema of each database that matches.'
              : countText(survey.total, 'database'))}
        </span>
      </form>
      {error !== undefined && <Failure error={error} />}
      {survey !== undefined && survey.total > 0 && <SurveyLists survey={survey} />}
    </section>
  );
}

function SurveyLists({ survey: { migrations, drift, failures, patterns } }: { readonly survey: Survey }) {
  return (
    <>
      {[...failures].map(([message, databases]) => (
        <Notice key={message} level="broken">
          Not counted: <Names databases={databases} />. {message}
        </Notice>
      ))}
      <List heading={['Last migration', { number: 'Databases' }, 'Names']} label="Databases at each migration">
        {migrations.map(({ migration, databases }) => (
          <tr key={migration}>
            <th scope="row">{migration ?? 'None'}</th>
            <td class="number">{numberText(databases.length)}</td>
            <td class="condition">
              <Names databases={databases} />
            </td>
          </tr>
        ))}
      </List>
      <h2>Different schemas</h2>
      {drift.length === 0 ? (
        <p>The counted databases at the same migration have the same schema.</p>
      ) : (
        <List heading={['Databases', 'Last migration', 'Schema differences']} label="Different schemas">
          {drift.map(({ migration, databases, differences }) => (
            <tr key={databases[0]}>
              <td class="condition">
                <Names databases={databases} />
              </td>
              <td>{migration ?? 'None'}</td>
              <td class="condition">{differences.join(', ')}</td>
            </tr>
          ))}
        </List>
      )}
      <p class="hint">
        To compare them with your migrations directory:{' '}
        <Command text={`quorate migrate FOLDER --databases ${shellQuoted(patterns)} --status`} />
      </p>
    </>
  );
}

function Names({ databases }: { readonly databases: readonly string[] }) {
  return (
    <>
      {databases.slice(0, maxNames).map((name, index) => (
        <span key={name}>
          {index > 0 && ', '}
          <DatabaseName name={name} />
        </span>
      ))}
      {databases.length > maxNames && ` and ${numberText(databases.length - maxNames)} more`}
    </>
  );
}

async function readSurvey(patterns: string, onProgress: (text: string) => void, signal: AbortSignal): Promise<Survey> {
  const isSelected = databaseNameFilter(patterns, undefined);
  const status = await call('admin/status', { everywhere: true }, { signal });
  const databases = selectDatabases(status.databases, isSelected).filter(({ isPartial }) => !isPartial);
  const survey = new SchemaSurvey();
  const failures = new Map<string, string[]>();
  const waiting = databases.values();
  let done = 0;
  const work = async () => {
    for (const { name } of waiting) {
      signal.throwIfAborted();
      await addDatabase(survey, name).catch(({ message }: ServerError) => {
        const general = message.replaceAll(name, 'DATABASE');
        const names = failures.get(general) ?? [];
        names.push(name);
        failures.set(general, names);
      });
      done += 1;
      onProgress(`${numberText(done)} of ${countText(databases.length, 'database')} …`);
    }
  };
  await Promise.all(Array.from({ length: concurrency }, work));
  return { ...survey.result(), patterns, total: databases.length, failures };
}

async function addDatabase(survey: SchemaSurvey, name: string): Promise<void> {
  const state = await readSchemaState((sql) => rowObjects(name, sql));
  const entries = state.history === undefined ? [] : historyOf(state.history.tool, state.history.rows);
  survey.add(name, entries.findLast(({ isFinished }) => isFinished)?.name ?? null, state);
}

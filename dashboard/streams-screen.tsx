import { type DatabaseStatusJson, endedSession, forgetConsumerSql } from '../src/admin/interface.ts';
import type { ConsumerHold } from '../src/proto/interface.ts';
import { Conflicts, type PartProps } from './conflicts.tsx';
import { largest, useAnswer, useDatabases, usePolled, useSummary } from './hooks.ts';
import { Command, ConfirmedButton, DatabaseChoice, Failure, List } from './parts.tsx';
import { rowsIfCreated, transact } from './sql.ts';
import { countText, momentText, sentence, shellQuoted, sizeText } from './texts.ts';

/** Milliseconds between two looks. */
const lookMs = 2_000;

/** The oldest messages; later ones follow when these are gone. */
const listed = 100;

/** Characters of a refused message that are shown. */
const shownLength = 2_000;

const sendQuestion = 'The running quorate changes does this within 10 seconds.';

/** What a database exchanges with other servers and programs. @param route the database */
export function StreamsScreen({ route: [given = ''] }: { readonly route: readonly string[] }) {
  const databases = useDatabases();
  // Others have no conflicts.
  const merged = databases?.find(({ role }) => role === 'hub' || role === 'member');
  const database = given || (merged ?? largest(databases))?.database;
  if (database === undefined) {
    return <p class="hint">{databases === undefined ? 'Loading …' : 'There are no databases that you can read.'}</p>;
  }
  return (
    <>
      <div class="toolbar">
        <h1>Conflicts and streams</h1>
        <DatabaseChoice screen="streams" database={database} databases={(databases ?? []).map((one) => one.database)} />
      </div>
      <Exchange key={database} database={database} />
    </>
  );
}

function Exchange({ database }: { readonly database: string }) {
  const mayWrite = useSummary(database).permission !== 'read';
  const { answer, error, refresh } = usePolled('admin/status', { database }, lookMs);
  const status = answer?.databases[0];
  const part = { database, version: `${status?.term} ${status?.appliedTxId}`, mayWrite, onWrite: refresh };
  return (
    <>
      {error !== undefined && <Failure error={error} />}
      {status !== undefined && (
        <>
          <Conflicts {...part} />
          <Consumers {...part} status={status} />
          <Refused {...part} />
        </>
      )}
    </>
  );
}

/** Who follows the changes, how far each one is, and why it is not further. */
function Consumers({
  database,
  version,
  mayWrite,
  onWrite,
  status: { databaseId, storage },
}: PartProps & { readonly status: DatabaseStatusJson }) {
  const { answer: problems = [] } = useAnswer(async () => {
    // Other ids are from before a restore, or of other servers that write to this database.
    const ended = `SELECT name, 'nobody reads its changes now' FROM quorate_consumers
      WHERE database_id = x'${databaseId}' AND session LIKE '${endedSession}%'`;
    const [readers = [], errors = []] = await Promise.all([
      rowsIfCreated(database, ended),
      rowsIfCreated(
        database,
        `SELECT consumer, error, since FROM quorate_delivery_problems WHERE database_id IN (x'${databaseId}', x'')`,
      ),
    ]);
    return [...readers, ...errors];
  }, [database, version]);
  const consumers = storage?.consumers ?? [];
  return (
    <section aria-labelledby="consumers">
      <h2 id="consumers">Consumers of changes</h2>
      {consumers.length === 0 ? (
        <p class="hint">
          None. To send changes to a webhook or NATS: <Command text="quorate changes --help" />
        </p>
      ) : (
        <List heading={['Name', 'Behind', 'Last progress', 'Problem', '']}>
          {consumers.map((consumer) => (
            <tr key={consumer.name}>
              <th scope="row">{consumer.name}</th>
              <td>{behindText(consumer)}</td>
              <td class="short">{momentText(Date.parse(consumer.storedAt))}</td>
              <td class="answer">
                {consumer.lost && 'It has lost changes, and must start again. '}
                {consumer.failure !== undefined && (
                  <p>
                    It cannot continue: {consumer.failure.message}
                    <small> since {momentText(consumer.failure.atMs)}</small>
                    <br />
                    {consumer.failure.hint}
                  </p>
                )}
                {problems
                  .filter(([name]) => name === consumer.name)
                  .map(([, text, since]) => (
                    <p key={text}>
                      {sentence(String(text))}
                      {since !== undefined && <small> since {momentText(Date.parse(String(since)))}</small>}
                    </p>
                  ))}
              </td>
              <td>
                {mayWrite && (
                  <ConfirmedButton
                    text="Forget"
                    question="It cannot resume from its position."
                    command={`quorate consumer forget ${database} ${shellQuoted(consumer.name)}`}
                    run={() => transact(database, [{ q: forgetConsumerSql, params: [consumer.name, databaseId] }])}
                    onDone={onWrite}
                  />
                )}
              </td>
            </tr>
          ))}
        </List>
      )}
    </section>
  );
}

function behindText({ behind, behindBytes }: ConsumerHold): string {
  return behind === 0 ? '' : `${countText(behind, 'transaction')}, ${sizeText(behindBytes)}`;
}

/** Messages that a receiver has not accepted in time. */
function Refused({ database, version, mayWrite, onWrite }: PartProps) {
  const { answer } = useAnswer(
    () =>
      rowsIfCreated(
        database,
        `SELECT number, consumer, at, error, substr(json, 1, ${shownLength}), count(*) OVER ()
        FROM quorate_dead_letters ORDER BY number LIMIT ${listed}`,
      ),
    [database, version],
  );
  if (answer === undefined || answer.length === 0) {
    return null;
  }
  return (
    <section aria-labelledby="refused">
      <h2 id="refused">Dead letters</h2>
      <p class="hint">
        {countText(Number(answer[0]?.[5]), 'message')}. To send them in a terminal:{' '}
        <Command text={`quorate dead-letters send ${database}`} />
      </p>
      {mayWrite && (
        <p class="actions">
          <ConfirmedButton
            text="Send all again"
            question={sendQuestion}
            isHarmless
            run={() => transact(database, ["UPDATE quorate_dead_letters SET error = ''"])}
            onDone={onWrite}
          />
        </p>
      )}
      <List heading={['Message', 'Consumer', 'Since', 'Answer', '']}>
        {answer.map(([number, consumer, at, error, json]) => (
          <tr key={number}>
            <td>
              <details>
                <summary>{number}</summary>
                <code>{json}</code>
              </details>
            </td>
            <td>{consumer}</td>
            <td class="short">{momentText(Date.parse(String(at)))}</td>
            <td class="answer">{error || 'Queued for redelivery'}</td>
            <td class="permissions">
              {mayWrite && <LetterButtons database={database} number={Number(number)} onDone={onWrite} />}
            </td>
          </tr>
        ))}
      </List>
    </section>
  );
}

interface LetterProps {
  readonly database: string;
  readonly number: number;
  readonly onDone: () => void;
}

function LetterButtons({ database, number, onDone }: LetterProps) {
  return (
    <>
      <ConfirmedButton
        text="Send again"
        question={sendQuestion}
        command={`quorate dead-letters send ${database} ${number}`}
        isHarmless
        run={() => transact(database, [`UPDATE quorate_dead_letters SET error = '' WHERE number = ${number}`])}
        onDone={onDone}
      />
      <ConfirmedButton
        text="Delete"
        question="The message is permanently deleted."
        command={`quorate dead-letters delete ${database} ${number}`}
        run={() => transact(database, [`DELETE FROM quorate_dead_letters WHERE number = ${number}`])}
        onDone={onDone}
      />
    </>
  );
}

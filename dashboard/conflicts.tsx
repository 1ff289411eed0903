import { Fragment } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import {
  byTransaction,
  type Conflict,
  conflictOf,
  conflictsSql,
  isConcurrentChangeError,
  type Obstacle,
  restorationOf,
  type Writer,
} from '../src/admin/interface.ts';
import { useAnswer } from './hooks.ts';
import { Command, Failure, Hint, List, Notice } from './parts.tsx';
import { rowText, Version } from './past-rows.tsx';
import type { ServerError } from './server.ts';
import { plainRows, rowsIfCreated, transact } from './sql.ts';
import { countText, momentText, sentence } from './texts.ts';

/** The newest conflicts; `quorate conflicts list` shows more. */
const listed = 200;

/** Of each part of the screen. */
export interface PartProps {
  readonly database: string;
  /** Changes with each transaction. */
  readonly version: string;
  readonly mayWrite: boolean;
  /** Called when something was written. */
  readonly onWrite: () => void;
}

/** What was lost when several servers have changed the same data, and how to restore it. */
export function Conflicts({ database, version, mayWrite, onWrite }: PartProps) {
  const { answer, error } = useAnswer(
    async () => (await rowsIfCreated(database, `${conflictsSql} ORDER BY id DESC LIMIT ${listed}`)) ?? 'ordinary',
    [database, version],
  );
  const conflicts = Array.isArray(answer) ? answer.map(conflictOf) : [];
  return (
    <section aria-labelledby="conflicts">
      <h2 id="conflicts">Conflicts</h2>
      {error !== undefined && <Failure error={error} />}
      {answer === 'ordinary' && <p class="hint">None: only one server at a time writes to this database.</p>}
      {answer?.length === 0 && <p class="hint">None: no change was lost.</p>}
      <ol class="transactions">
        {byTransaction(conflicts).map((found) => (
          <Transaction
            key={found[0]?.id}
            database={database}
            mayWrite={mayWrite}
            onWrite={onWrite}
            conflicts={found.toReversed()}
            isCut={conflicts.length === listed && found.at(-1) === conflicts.at(-1)}
          />
        ))}
      </ol>
      {conflicts.length > 0 && (
        <p class="hint">
          Equivalent command: <Command text={`quorate conflicts list ${database}`} />
        </p>
      )}
    </section>
  );
}

interface TransactionProps extends Omit<PartProps, 'version'> {
  /** Of one transaction. */
  readonly conflicts: readonly Conflict[];
  /** Whether it may have more. */
  readonly isCut: boolean;
}

function Transaction({ database, mayWrite, conflicts, isCut, onWrite }: TransactionProps) {
  const [chosen, setChosen] = useState<readonly Conflict[]>();
  const open = conflicts.filter(({ appliedAt }) => appliedAt === null);
  const { at = '', member = '' } = conflicts[0] ?? {};
  return (
    <li>
      <time dateTime={at}>{momentText(Date.parse(at))}</time>
      <section>
        <p>
          {countText(conflicts.length, 'change')} {conflicts.length === 1 ? 'was' : 'were'} lost when the hub merged a
          transaction of <strong>{member}</strong>.
        </p>
        <List heading={['Table', 'Row', 'Kept', 'Lost', 'Reason', '']} isComparison>
          {conflicts.map((conflict) => (
            <tr key={conflict.id}>
              <td>{conflict.table}</td>
              <td>{rowText(conflict.key)}</td>
              {/* The hub does not show what is not published. */}
              <Version
                row={Object.keys(conflict.kept ?? {}).length === 0 ? null : conflict.kept}
                other={conflict.lost}
                absent={absenceOf(conflict)}
              >
                <By writer={conflict.writers.kept} />
              </Version>
              <Version row={conflict.lost} other={conflict.kept} absent="deleted">
                <By writer={conflict.writers.lost} />
              </Version>
              <td>{conflict.rule}</td>
              <td class="short">
                {conflict.appliedAt !== null && `applied ${momentText(Date.parse(conflict.appliedAt))}`}
                {mayWrite && conflict.appliedAt === null && (
                  <button type="button" onClick={() => setChosen([conflict])}>
                    Apply …
                  </button>
                )}
              </td>
            </tr>
          ))}
        </List>
        {mayWrite && open.length > 1 && !isCut && (
          <p class="actions">
            <button type="button" onClick={() => setChosen(open)}>
              Apply all {open.length} …
            </button>
          </p>
        )}
        {chosen !== undefined && (
          <Application
            key={chosen.map(({ id }) => id).join()}
            database={database}
            conflicts={chosen}
            onWrite={onWrite}
            onEnd={() => setChosen(undefined)}
          />
        )}
      </section>
    </li>
  );
}

function By({ writer }: { readonly writer: Writer | undefined }) {
  return writer === undefined ? null : (
    <p>
      <small title={`Transaction ${writer.tx} of the hub`}>
        {writer.name === 'hub' ? 'the hub' : writer.name}, {momentText(Date.parse(writer.at))}
      </small>
    </p>
  );
}

interface ApplicationProps extends Omit<TransactionProps, 'mayWrite' | 'isCut'> {
  readonly onEnd: () => void;
}

interface Plan {
  readonly isForced: boolean;
  readonly statements: readonly string[];
  readonly obstacles: readonly Obstacle[];
}

/** Says whether rows have changed since, before lost values are written again. */
function Application({ database, conflicts, onWrite, onEnd }: ApplicationProps) {
  const [plan, setPlan] = useState<Plan>();
  const [error, setError] = useState<ServerError>();
  const prepare = (isForced: boolean) =>
    restorationOf((sql) => plainRows(database, sql), database, conflicts, isForced).then((found) => {
      setError(undefined);
      setPlan({ isForced, ...found });
    }, setError);
  useEffect(() => void prepare(false), []);
  const apply = async (statements: readonly string[]) => {
    try {
      await transact(database, statements);
      onWrite();
      onEnd();
    } catch (thrown) {
      await (isConcurrentChangeError(thrown as ServerError) ? prepare(false) : setError(thrown as ServerError));
    }
  };
  if (plan === undefined) {
    return error === undefined ? null : <Failure error={error} />;
  }
  const { isForced, statements, obstacles } = plan;
  const canForce = obstacles.every(({ yieldsToForce }) => yieldsToForce);
  const flags = `${conflicts.length > 1 ? ' --transaction' : ''}${isForced ? ' --force' : ''}`;
  return (
    <Notice>
      <section>
        {error !== undefined && <Failure error={error} />}
        {obstacles.map(({ message, hint, yieldsToForce }) => (
          <Fragment key={message}>
            <p>{sentence(message)}.</p>
            {!yieldsToForce && <Hint text={hint} />}
          </Fragment>
        ))}
        {obstacles.length === 0 && (
          <p>
            {isForced ? 'Later changes are overwritten.' : 'The data has not changed since.'} All servers get the lost
            values.
          </p>
        )}
        <p class="actions">
          {obstacles.length === 0 ? (
            <button type="button" class={`main ${isForced ? 'danger' : ''}`} onClick={() => void apply(statements)}>
              Apply
            </button>
          ) : (
            canForce && (
              <button type="button" onClick={() => void prepare(true)}>
                Overwrite later changes …
              </button>
            )
          )}
          <button type="button" onClick={onEnd}>
            Cancel
          </button>
        </p>
        {canForce && (
          <p class="hint">
            Equivalent command: <Command text={`quorate conflicts apply ${database} ${conflicts[0]?.id}${flags}`} />
          </p>
        )}
      </section>
    </Notice>
  );
}

/** Why a conflict has no kept row. After a migration, the hub may not have been able to look for it. */
function absenceOf({ kept, rule }: { readonly kept: unknown; readonly rule: string }): string {
  if (kept !== null) {
    return 'not published';
  }
  return rule === 'schema' || rule === 'rebuilt' ? 'unknown' : 'deleted';
}

import type { ComponentChildren } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { DatabaseStatusJson, DecisionJson, GroupJson } from '../src/admin/interface.ts';
import type { BackupStatus, GroupMember } from '../src/proto/interface.ts';
import { usePolled } from './hooks.ts';
import { Command, ConfirmedButton, Failure, Hint, Level, List } from './parts.tsx';
import { call } from './server.ts';
import { transact } from './sql.ts';
import { TableSizes } from './table-sizes.tsx';
import { countText, durationText, lagText, momentText, numberText, sentence, shellQuoted, sizeText } from './texts.ts';

/** Milliseconds between two looks. */
const lookMs = 2_000;

/** Failover history that are shown at first; more would push the buttons below them far down. */
const shownElections = 3;

interface StatusProps {
  readonly database: string;
  readonly hasGroup: boolean;
  readonly mayManage: boolean;
  /** Shown below the title. */
  readonly children?: ComponentChildren;
}

/** One database on this node, or on one that has a copy: its size, its backup, the members of its group, and how these have elected primaries. */
export function StatusScreen({ database, hasGroup, mayManage, children }: StatusProps) {
  const { answer, error } = usePolled('admin/status', { database }, lookMs);
  const status = answer?.databases[0];
  return (
    <>
      <div class="toolbar">
        <h1>{database}</h1>
      </div>
      {children}
      {error !== undefined && <Failure error={error} />}
      {status?.lastError !== undefined && (
        <div class="notice broken">
          {sentence(status.lastError.message)}
          <Hint text={status.lastError.hint} />
        </div>
      )}
      {status !== undefined && <Facts status={status} nodeName={answer?.nodeName ?? ''} />}
      {hasGroup && <GroupPart database={database} mayManage={mayManage} />}
      {(status?.state === 'open' || status?.state === 'idle') && (
        <TableSizes database={database} sizeBytes={status.storage?.databaseSizeBytes ?? 0} />
      )}
      {mayManage && <Maintenance database={database} hasBackup={(status?.backups.length ?? 0) > 0} />}
    </>
  );
}

function Maintenance({ database, hasBackup }: { readonly database: string; readonly hasBackup: boolean }) {
  const [isDone, setDone] = useState(false);
  return (
    <section aria-labelledby="maintenance">
      <h2 id="maintenance">Maintenance</h2>
      <dl class="facts wide">
        <div>
          <dt>Reclaim disk space from deleted rows</dt>
          <dd>
            {isDone ? (
              'Done.'
            ) : (
              <ConfirmedButton
                text="Compact"
                question="Writes wait until the file is copied."
                command={`quorate query ${database} VACUUM`}
                isHarmless
                run={() => transact(database, ['VACUUM'])}
                onDone={() => setDone(true)}
              />
            )}
          </dd>
        </div>
        <div>
          <dt>Export as an SQLite file</dt>
          <dd>
            <Command text={`quorate database export ${database} ${database}.sqlite`} />
          </dd>
        </div>
        {hasBackup && (
          <div>
            <dt>Run a test restore and compare the result</dt>
            <dd>
              <Command text={`quorate backup test ${database}`} />
            </dd>
          </div>
        )}
      </dl>
    </section>
  );
}

function GroupPart({ database, mayManage }: Pick<StatusProps, 'database' | 'mayManage'>) {
  const { answer, refresh } = usePolled('groups/list', { database, health: true }, lookMs);
  const group = answer?.groups[0];
  return group === undefined ? null : (
    <>
      <Members group={group} mayManage={mayManage} onChange={refresh} />
      <Elections database={database} term={group.term} />
    </>
  );
}

/** @param nodeName of the node whose copy is described. That is another one if the node that serves the page has none. */
function Facts({ status, nodeName }: { readonly status: DatabaseStatusJson; readonly nodeName: string }) {
  const { role, state, storage, logSizeBytes, tipTxId, loss, backups, replicator, lastError } = status;
  const range = `transactions ${numberText(storage?.firstTxId ?? 0)} to ${numberText(tipTxId)}`;
  const isAlone = role === 'primary' && !status.inGroup && status.replicas.length + (storage?.holds.length ?? 0) === 0;
  const facts: readonly (readonly [string, string])[] = [
    [`On ${nodeName}`, state === 'open' || lastError !== undefined ? role : `${role}, ${state}`],
    ['Replicas', isAlone && state === 'open' ? 'none: only this node has the database' : ''],
    ['Follows', replicator === undefined ? '' : `${replicator.upstream}, ${replicator.state}`],
    ['Behind', replicator?.lagTransactions ? countText(replicator.lagTransactions, 'transaction') : ''],
    ['Size', sizeText(storage?.databaseSizeBytes ?? 0)],
    ['Log', `${sizeText(logSizeBytes)}, ${tipTxId === 0 ? 'no transactions yet' : range}`],
    [
      'Log is kept for',
      (storage?.holds ?? [])
        .filter(({ lost }) => !lost)
        .map(({ replicaName }) => replicaName)
        .join(', '),
    ],
    [`If the disk of ${nodeName} fails now, you lose`, loss?.summary ?? ''],
    ['Backup', backups.length === 0 ? 'none' : backups.map(backupText).join('; ')],
  ];
  return (
    <dl class="facts">
      {facts
        .filter(([, text]) => text !== '')
        .map(([name, text]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{text}</dd>
          </div>
        ))}
    </dl>
  );
}

function backupText({ state, exposureMs, restorable }: BackupStatus): string {
  if (state === 'standby') {
    return 'made by another node';
  }
  const range = restorable === undefined ? 'not complete yet' : `back to ${momentText(restorable.fromMs)}`;
  return exposureMs === 0 ? `complete, ${range}` : `${durationText(exposureMs)} old, ${range}`;
}

interface MembersProps {
  readonly group: GroupJson;
  readonly mayManage: boolean;
  readonly onChange: () => void;
}

function Members({ group, mayManage, onChange }: MembersProps) {
  const { members, leader, holders, dataMembers, health, idle } = group;
  const problems = [health?.writesProblem, health?.failoverProblem].filter((text) => text);
  return (
    <section aria-labelledby="members">
      <h2 id="members">Members</h2>
      <p class="hint">
        Each write is on {holders} of {dataMembers} members before it is acknowledged.
        {idle && ' The database is idle.'}
      </p>
      {problems.map((text) => (
        <p key={text}>
          <Level level="at-risk" /> {sentence(text ?? '')}
        </p>
      ))}
      <List heading={['Name', 'Role', { number: 'Behind' }, 'Version', 'Node.js', 'SQLite', '']}>
        {members.map((member) => (
          <Member
            key={member.nodeId}
            group={group}
            member={member}
            onChange={onChange}
            mayLead={mayManage && member.nodeId !== leader}
          />
        ))}
      </List>
    </section>
  );
}

interface MemberProps {
  readonly group: GroupJson;
  readonly member: GroupMember;
  readonly mayLead: boolean;
  readonly onChange: () => void;
}

function Member({ group, member: { nodeId, name, witness, learner }, mayLead, onChange }: MemberProps) {
  const { database, leader, health } = group;
  const state = health?.members.find((one) => one.nodeId === nodeId);
  const role = witness ? 'witness' : nodeId === leader ? 'primary' : learner ? 'replica, still copying' : 'replica';
  return (
    <tr>
      <th scope="row">
        <Level level={state?.reachable === false ? 'broken' : 'fine'} />
        {name}
      </th>
      <td>{state?.reachable === false ? `${role}, cannot be reached` : role}</td>
      <td class="number">{state === undefined ? '' : lagText(state).replace(' behind', '')}</td>
      <td>{state?.version}</td>
      <td>{state?.versions?.node}</td>
      <td>{state?.versions?.sqlite}</td>
      <td>
        {mayLead && !witness && state?.reachable && (
          <ConfirmedButton
            text="Make primary"
            question="Writes pause briefly."
            isHarmless
            command={`quorate switchover ${database} --to ${shellQuoted(name)}`}
            run={() => call('groups/switchover', { database, to: name, dryRun: false })}
            onDone={onChange}
          />
        )}
      </td>
    </tr>
  );
}

/** @param term changes with each primary */
function Elections({ database, term }: { readonly database: string; readonly term: number }) {
  const [decisions, setDecisions] = useState<readonly DecisionJson[]>([]);
  useEffect(() => {
    call('groups/explain', { database }).then(
      (answer) => setDecisions(answer.decisions),
      () => {},
    );
  }, [database, term]);
  const list = (some: readonly DecisionJson[]) => (
    <ul class="problems">
      {some.map((decision) => (
        <Election key={`${decision.atMs} ${decision.candidate}`} decision={decision} />
      ))}
    </ul>
  );
  const refused = decisions.filter(({ refusal }) => refusal !== undefined);
  const elected = decisions.filter(({ refusal }) => refusal === undefined);
  return decisions.length === 0 ? null : (
    <section aria-labelledby="elections">
      <h2 id="elections">Failover history</h2>
      {elected.length === 0 ? <p class="hint">None</p> : list(elected.slice(0, shownElections))}
      {elected.length > shownElections && (
        <details>
          <summary>{countText(elected.length - shownElections, 'more change')}</summary>
          {list(elected.slice(shownElections))}
        </details>
      )}
      {refused.length > 0 && (
        <details>
          <summary>{countText(refused.length, 'refused attempt')}</summary>
          {list(refused)}
        </details>
      )}
    </section>
  );
}

const reasons: Readonly<Record<string, string>> = {
  automatic: 'The old primary was silent for',
  switchover: 'Requested manually. Last heartbeat of the old primary:',
  failover: 'Requested manually. Last heartbeat of the old primary:',
  forced: 'Forced manually. Last heartbeat of the old primary:',
};

function Election({ decision }: { readonly decision: DecisionJson }) {
  const { atMs, candidate, term, refusal, kind, reason, silentMs, previousTerm, mayLose, votes, timings } = decision;
  const tookMs = Object.values(timings).reduce((sum, ms) => sum + ms, 0);
  return (
    <li>
      <Level level={refusal !== undefined ? 'note' : mayLose > 0 ? 'at-risk' : 'fine'} />
      <div>
        <p>
          <small>{momentText(atMs)}</small>{' '}
          {refusal === undefined ? (
            <>
              <strong>{candidate} became primary</strong> of term {term} in {durationText(tookMs)}
            </>
          ) : (
            <>
              {candidate} did not become primary: {refusal.message}
            </>
          )}
        </p>
        <p class="hint">
          {previousTerm > 0 &&
            (reason === undefined ? `${reasons[kind] ?? kind} ${durationText(silentMs)}. ` : `${reason}. `)}
          {refusal === undefined &&
            (mayLose === 0 ? 'Nothing was lost.' : `Up to ${countText(mayLose, 'transaction')} may be lost.`)}
        </p>
        {votes.length > 0 && (
          <details>
            <summary>Who voted what</summary>
            <ul>
              {votes.map(({ nodeId, name, answer, promised }) => (
                <li key={nodeId} class="vote">
                  {name}: {promised === undefined ? '' : promised ? 'yes, ' : 'no, '}
                  {answer}
                </li>
              ))}
            </ul>
          </details>
        )}
      </div>
    </li>
  );
}

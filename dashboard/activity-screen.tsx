import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import type {
  ClientConnection,
  ListActivityResponse,
  NodeSummary,
  RunningStatement,
  RunningTransaction,
  StatementsRequest,
} from '../src/proto/interface.ts';
import { type AskedNode, askable, type NodeAnswer, usePolledNodes } from './hooks.ts';
import { LongTransactions } from './long-transactions.tsx';
import { ConfirmedButton, DatabaseName, Failure, Level, List, OtherNodes } from './parts.tsx';
import { call } from './server.ts';
import { countText, durationText, numberText } from './texts.ts';

/** Milliseconds between two looks. */
const lookMs = 1_000;
const costsMs = 5_000;

/** Something on one of the nodes, whose ids are its own. */
type On<Kind> = Kind & { readonly node: AskedNode };

/** What runs on all nodes now, who waits for whom, and what can be ended. */
export function ActivityScreen({ nodes }: { readonly nodes: readonly NodeSummary[] }) {
  const asked = askable(nodes);
  const { answer, refresh } = usePolledNodes(asked, 'activity/list', {}, lookMs);
  if (answer === undefined) {
    return <p class="hint">Loading …</p>;
  }
  const answers = answer.flatMap(({ node, answer: one }) => (one === undefined ? [] : [{ node, ...one }]));
  const all = <Kind extends object>(of: (one: ListActivityResponse) => readonly Kind[]) =>
    answers.flatMap((one) => of(one).map((item): On<Kind> => ({ ...item, node: one.node })));
  const transactions = all((one) => one.transactions);
  const statements = all((one) => one.statements);
  const connections = all((one) => one.connections);
  const hasNodes = answers.length > 1;
  return (
    <>
      <Blockers statements={statements} transactions={transactions} onEnd={refresh}>
        <Places answers={answer} nodes={nodes} />
      </Blockers>
      <section aria-labelledby="transactions">
        <h2 id="transactions">Open transactions</h2>
        <Transactions transactions={transactions} hasNodes={hasNodes} onEnd={refresh} />
      </section>
      <section aria-labelledby="statements">
        <h2 id="statements">Running statements</h2>
        <Statements statements={statements} hasNodes={hasNodes} onEnd={refresh} />
        <LongTransactions />
      </section>
      <Costs nodes={answers.map(({ node }) => node)} />
      <details>
        <summary>{countText(connections.length, 'connection')}</summary>
        <Connections connections={connections} hasNodes={hasNodes} onEnd={refresh} />
      </details>
    </>
  );
}

/** Which nodes this is about, and why others are missing. */
function Places({
  answers,
  nodes,
}: {
  readonly answers: readonly NodeAnswer<unknown>[];
  readonly nodes: readonly NodeSummary[];
}) {
  const known = answers.filter(({ error }) => error === undefined).map(({ node }) => node.name);
  return (
    <>
      <p class="hint">On {known.join(', ')}</p>
      <OtherNodes nodes={nodes} />
      {answers.map(({ node, error }) => error && <Failure key={node.nodeId} error={error} />)}
    </>
  );
}

interface Listed {
  /** Whether to name the node of each line. */
  readonly hasNodes: boolean;
  /** Called when something has ended. */
  readonly onEnd: () => void;
}

interface BlockersProps extends Pick<Listed, 'onEnd'> {
  readonly statements: readonly On<RunningStatement>[];
  readonly transactions: readonly On<RunningTransaction>[];
  readonly children: ComponentChildren;
}

/** Transactions that keep others from writing. */
function Blockers({ statements, transactions, children, onEnd }: BlockersProps) {
  const blockers = transactions.filter(({ blocked }) => blocked > 0).toSorted((a, b) => b.blocked - a.blocked);
  const waitingFor = (blocker: On<RunningTransaction>) =>
    [...statements, ...transactions].filter(
      ({ waitsFor, node }) => waitsFor === blocker.id && node.nodeId === blocker.node.nodeId,
    );
  return (
    <section>
      <h1 class="sentence" aria-live="polite">
        {blockers.length === 0
          ? 'Nobody is blocked.'
          : blockers.length === 1
            ? 'A transaction blocks others.'
            : `${blockers.length} transactions block others.`}
      </h1>
      {children}
      {blockers.length > 0 && (
        <ul class="problems">
          {blockers.map((blocker) => (
            <li key={`${blocker.node.nodeId} ${blocker.id}`}>
              <Level level="at-risk" />
              <div>
                <p>
                  <strong>{countText(blocker.blocked, 'write')}</strong> to {blocker.database}{' '}
                  {blocker.blocked === 1 ? 'waits' : 'wait'} for a transaction of{' '}
                  <strong>{blocker.user || 'another user'}</strong>
                  {blocker.idleMs > 0 && `, in which nothing has run for ${durationText(blocker.idleMs)}`}.
                </p>
                <p class="hint">Waiting: {usersText(waitingFor(blocker))}</p>
                <EndTransaction transaction={blocker} onEnd={onEnd} />
              </div>
            </li>
          ))}
        </ul>
      )}
    </section>
  );
}

/** `ada, 12 × bob` */
function usersText(waiting: readonly { readonly user: string }[]): string {
  return [...Map.groupBy(waiting, ({ user }) => user || 'another user')]
    .map(([user, those]) => (those.length === 1 ? user : `${those.length} × ${user}`))
    .join(', ');
}

function EndTransaction({
  transaction: { id, node },
  onEnd,
}: Pick<Listed, 'onEnd'> & { readonly transaction: On<RunningTransaction> }) {
  return (
    <ConfirmedButton
      text="Roll back"
      question="Its changes are lost."
      run={() => call('activity/endTransaction', { transaction: id }, { node: node.nodeId })}
      onDone={onEnd}
    />
  );
}

/** One line; all of it after a click. */
function Sql({ sql }: { readonly sql: string }) {
  const [isWhole, setWhole] = useState(false);
  return (
    <td class="sql">
      <button type="button" aria-expanded={isWhole} onClick={() => setWhole(!isWhole)}>
        <code>{sql}</code>
      </button>
    </td>
  );
}

/** An empty user means that the caller may not see whose it is. */
function Owner({
  user,
  address,
  forwarded,
}: {
  readonly user: string;
  readonly address: string;
  readonly forwarded: boolean;
}) {
  return (
    <td>
      {user || <i class="special">hidden</i>} <small>{forwarded ? `through ${address}` : address}</small>
    </td>
  );
}

const states: Readonly<Record<string, string>> = {
  write: 'has the write lock',
  waiting: 'waits to write',
  read: 'reads',
};

function Transactions({
  transactions,
  hasNodes,
  onEnd,
}: Listed & { readonly transactions: readonly On<RunningTransaction>[] }) {
  return (
    <List
      heading={[...nodeHeading(hasNodes), 'Database', 'User', 'Open for', 'State', 'Last statement', '']}
      isEmpty={transactions.length === 0}
    >
      {transactions.map((one) => (
        <tr key={`${one.node.nodeId} ${one.id}`}>
          {hasNodes && <td class="short">{one.node.name}</td>}
          <td>
            <DatabaseName name={one.database} />
          </td>
          <Owner {...one} />
          <td>{durationText(one.durationMs)}</td>
          <td>
            {states[one.state] ?? one.state}
            {one.idleMs > 0 && <small> idle for {durationText(one.idleMs)}</small>}
          </td>
          <Sql sql={one.sql} />
          <td>
            <EndTransaction transaction={one} onEnd={onEnd} />
          </td>
        </tr>
      ))}
    </List>
  );
}

function Statements({
  statements,
  hasNodes,
  onEnd,
}: Listed & { readonly statements: readonly On<RunningStatement>[] }) {
  return (
    <List
      heading={[...nodeHeading(hasNodes), 'Database', 'User', 'Runs for', 'Kind', 'Statement', '']}
      isEmpty={statements.length === 0}
    >
      {statements.map((one) => (
        <tr key={`${one.node.nodeId} ${one.id}`}>
          {hasNodes && <td class="short">{one.node.name}</td>}
          <td>
            <DatabaseName name={one.database} />
          </td>
          <Owner {...one} />
          <td>{durationText(one.durationMs)}</td>
          <td>{one.waitsFor > 0 ? 'waits to write' : one.kind}</td>
          <Sql sql={one.sql} />
          <td>
            {one.stoppable ? (
              <ConfirmedButton
                text="Stop"
                question="Its client gets an error."
                run={() => call('activity/stop', { statement: one.id }, { node: one.node.nodeId })}
                onDone={onEnd}
              />
            ) : (
              <small title="This node cannot interrupt it. If it was forwarded, stop it on the primary.">
                runs to completion
              </small>
            )}
          </td>
        </tr>
      ))}
    </List>
  );
}

/** Statements in the list of those that take the most time. */
const listedCosts = 30;

/** Which statements take the most time. */
function Costs({ nodes }: { readonly nodes: readonly AskedNode[] }) {
  const [withoutDashboard, setWithoutDashboard] = useState(true);
  const request: StatementsRequest = { database: '', limit: listedCosts, withoutDashboard };
  const { answer } = usePolledNodes(nodes, 'activity/statements', request, costsMs);
  if (answer === undefined) {
    return null;
  }
  const hasNodes = nodes.length > 1;
  const all = answer
    .flatMap(({ node, answer: one }) => (one?.statements ?? []).map((cost) => ({ ...cost, node })))
    .toSorted((a, b) => b.totalMs - a.totalMs)
    .slice(0, listedCosts);
  const most = Math.max(1, ...all.map(({ totalMs }) => totalMs));
  return (
    <section aria-labelledby="costs">
      <h2 id="costs">Most expensive statements</h2>
      <label class="check">
        <input type="checkbox" checked={!withoutDashboard} onChange={() => setWithoutDashboard(!withoutDashboard)} />
        Include the dashboard's own queries
      </label>
      <List
        heading={[
          ...['Statement', 'Time in total', { number: 'Slowest 1 %' }, { number: 'Times' }, { number: 'Rows' }],
          ...[...nodeHeading(hasNodes), 'Database', 'User'],
        ]}
        isEmpty={all.length === 0}
      >
        {all.map(({ node, sql, database, user, totalMs, p99Ms, waitedMs, count, rows }) => (
          <tr key={`${node.nodeId} ${database} ${user} ${sql}`}>
            <Sql sql={sql} />
            <td class="short" title={`Waited for ${durationText(waitedMs)}`}>
              <meter value={totalMs / most} aria-label="Share" /> {durationText(totalMs)}
            </td>
            <td class="number">over {durationText(p99Ms)}</td>
            <td class="number">{numberText(count)}</td>
            <td class="number">{numberText(rows)}</td>
            {hasNodes && <td class="short">{node.name}</td>}
            <td>
              <DatabaseName name={database} />
            </td>
            <td>{user}</td>
          </tr>
        ))}
      </List>
    </section>
  );
}

function Connections({
  connections,
  hasNodes,
  onEnd,
}: Listed & { readonly connections: readonly On<ClientConnection>[] }) {
  return (
    <List
      heading={[...nodeHeading(hasNodes), 'User', 'Address', 'Protocol', 'Open for', '']}
      isEmpty={connections.length === 0}
    >
      {connections.map(({ node, id, user, address, protocol, durationMs }) => (
        <tr key={`${node.nodeId} ${id}`}>
          {hasNodes && <td class="short">{node.name}</td>}
          <td>{user || <i class="special">not logged in</i>}</td>
          <td>{address}</td>
          <td>{protocol}</td>
          <td>{durationText(durationMs)}</td>
          <td>
            <ConfirmedButton
              text="Disconnect"
              question="Its transactions are rolled back."
              run={() => call('activity/disconnect', { connection: id }, { node: node.nodeId })}
              onDone={onEnd}
            />
          </td>
        </tr>
      ))}
    </List>
  );
}

function nodeHeading(hasNodes: boolean): readonly string[] {
  return hasNodes ? ['Node'] : [];
}

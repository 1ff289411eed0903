import { useEffect, useState } from 'preact/hooks';
import type { SummaryResponse } from '../src/proto/interface.ts';
import { AccessScreen } from './access-screen.tsx';
import { ActivityScreen } from './activity-screen.tsx';
import { ConnectScreen } from './connect-screen.tsx';
import { DatabaseScreen } from './database-screen.tsx';
import { DatabasesScreen } from './databases-screen.tsx';
import { EventsScreen } from './events-screen.tsx';
import { mayCreateDatabases, type Polled, routeTo, usePolled, useRoute } from './hooks.ts';
import { LoginScreen } from './login.tsx';
import { MigrationsScreen } from './migrations-screen.tsx';
import { NewDatabaseScreen } from './new-database-screen.tsx';
import { OverviewScreen } from './overview.tsx';
import { Notice } from './parts.tsx';
import { RestoreScreen } from './restore-screen.tsx';
import { isLoggedIn, logOut, watchLogin } from './server.ts';
import { StreamsScreen } from './streams-screen.tsx';
import { timeText } from './texts.ts';

/** Milliseconds between two looks at the state of the node, which makes a new one at most once a second. */
const lookMs = 1_000;

interface Screen {
  readonly name: string;
  readonly title: string;
  readonly isForSysadmins?: boolean;
  /** A screen without a link of its own in the header belongs to this one. */
  readonly parent?: string;
  readonly show: (summary: SummaryResponse, route: readonly string[]) => preact.JSX.Element;
}

const screens: readonly [Screen, ...Screen[]] = [
  { name: 'overview', title: 'Overview', show: (summary) => <OverviewScreen summary={summary} /> },
  { name: 'activity', title: 'Activity', show: ({ nodes }) => <ActivityScreen nodes={nodes} /> },
  { name: 'events', title: 'What happened', show: ({ nodes }) => <EventsScreen nodes={nodes} /> },
  { name: 'data', title: 'Databases', show: (summary, route) => <DataScreen summary={summary} route={route} /> },
  {
    name: 'new-database',
    title: 'New database',
    parent: 'data',
    show: (summary) => <NewDatabaseScreen summary={summary} />,
  },
  {
    name: 'new-table',
    title: 'New table',
    parent: 'data',
    show: (_, [database = '']) => <DatabaseScreen key={database} database={database} route={[]} isAddingTable />,
  },
  { name: 'migrations', title: 'Migrations', parent: 'data', show: () => <MigrationsScreen /> },
  { name: 'connect', title: 'Connect', show: (summary, route) => <ConnectScreen summary={summary} route={route} /> },
  { name: 'restore', title: 'Restore', show: (_, route) => <RestoreScreen route={route} /> },
  { name: 'streams', title: 'Conflicts and streams', show: (_, route) => <StreamsScreen route={route} /> },
  {
    name: 'access',
    title: 'Access',
    isForSysadmins: true,
    show: ({ nodes, user }) => <AccessScreen nodes={nodes} self={user} />,
  },
];

/** Screens about one database. The links between them keep it. */
const ofDatabase = ['data', 'new-table', 'connect', 'restore', 'streams'];

/** @param reason why a link did not log in; empty if there is nothing to say */
export function App({ reason: first }: { readonly reason: string }) {
  const [hasLogin, setLogin] = useState(isLoggedIn());
  const [reason, setReason] = useState(first);
  useEffect(
    () =>
      watchLogin((why) => {
        setReason(why);
        setLogin(false);
      }),
    [],
  );
  return hasLogin ? <Shell /> : <LoginScreen reason={reason} onLogin={() => setLogin(true)} />;
}

/** All databases, or the data of one. */
function DataScreen({
  summary,
  route: [database = '', ...rest],
}: {
  readonly summary: SummaryResponse;
  readonly route: readonly string[];
}) {
  return database === '' ? (
    <DatabasesScreen mayCreate={mayCreateDatabases(summary)} />
  ) : (
    <DatabaseScreen key={database} database={database} route={rest} />
  );
}

function Shell() {
  const route = useRoute();
  const polled = usePolled('admin/summary', {}, lookMs);
  const { answer, error } = polled;
  const screen = screens.find(({ name }) => name === route[0]) ?? screens[0];
  const [, database = ''] = ofDatabase.includes(screen.name) ? route : [];
  const linkTo = (name: string) =>
    database !== '' && name !== 'data' && ofDatabase.includes(name) ? routeTo(name, database) : routeTo(name);
  useEffect(() => {
    document.title = `${screen.title} · ${answer?.nodeName ?? 'Quorate'}`;
  }, [screen, answer?.nodeName]);
  return (
    <div class="shell">
      <button type="button" class="skip" onClick={() => document.querySelector<HTMLElement>('#main')?.focus()}>
        Skip to content
      </button>
      <header>
        <a class="brand" href={routeTo('overview')}>
          <img src="dashboard/icon.svg" alt="Quorate" width="24" height="24" />
          <span title="The node that serves this page">{answer?.nodeName}</span>
        </a>
        <nav aria-label="Screens">
          {screens
            .filter(({ isForSysadmins, parent }) => parent === undefined && (!isForSysadmins || answer?.sysadmin))
            .map(({ name, title }) => (
              <a
                key={name}
                href={linkTo(name)}
                aria-current={name === (screen.parent ?? screen.name) ? 'page' : undefined}
              >
                {title}
              </a>
            ))}
        </nav>
        <div class="account">
          <span>{answer?.user}</span>
          <button type="button" class="quiet" onClick={logOut}>
            Log out
          </button>
        </div>
      </header>
      <main id="main" tabIndex={-1}>
        {error !== undefined && <Silence polled={polled} />}
        {answer === undefined && error === undefined && <p class="hint">Loading …</p>}
        {answer !== undefined && screen.show(answer, route.slice(1))}
      </main>
    </div>
  );
}

/** The node does not answer: others still do. */
function Silence({ polled: { answer, error, atMs } }: { readonly polled: Polled<SummaryResponse> }) {
  const others =
    answer?.nodes.filter(({ nodeId, httpUrl }) => nodeId !== answer.nodeId && /^https?:/.test(httpUrl)) ?? [];
  return (
    <Notice level="broken">
      <strong>{answer?.nodeName ?? 'The server'} does not answer</strong>
      {error?.code === 'UNREACHABLE' ? '' : `: ${error?.message}`}.{' '}
      {answer !== undefined && `Showing its state as of ${timeText(atMs)}. `}
      {others.length > 0 && (
        <>
          Continue on{' '}
          {others.map(({ nodeId, name, httpUrl }) => (
            <a key={nodeId} href={httpUrl} rel="noreferrer">
              {name}
            </a>
          ))}
        </>
      )}
    </Notice>
  );
}

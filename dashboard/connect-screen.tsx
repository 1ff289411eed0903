import { useState } from 'preact/hooks';
import type { DatabaseSummary, SummaryResponse } from '../src/proto/interface.ts';
import {
  type ConnectionTarget,
  drizzleProgram,
  type ExampleProgram,
  libsqlProgram,
  prismaProgram,
  quorateProgram,
  tokenVariable,
} from './client-code.ts';
import { fieldText, useForm } from './forms.ts';
import { largest, routeTo, useAnswer, useDatabaseSummary, useDatabases } from './hooks.ts';
import { CodeBlock, Command, DatabaseChoice, Failure, Notice } from './parts.tsx';
import { base } from './server.ts';
import { describeTable, listTables } from './tables.ts';
import { createToken, LifetimeField, type NewToken, ShownOnce } from './tokens.tsx';

interface Client {
  readonly name: string;
  readonly about: string;
  /** Absent for a tool that is set up in a dialog. */
  readonly program?: (target: ConnectionTarget) => ExampleProgram;
}

const clients: readonly [Client, ...Client[]] = [
  {
    name: 'quorate/client',
    about:
      'Finds the primary, and retries safely during a failover. Install Quorate in your project from its release archive; it is not published on npm.',
    program: quorateProgram,
  },
  {
    name: '@libsql/client',
    about: 'The client of libSQL and Turso. It talks to this node only.',
    program: libsqlProgram,
  },
  { name: 'Drizzle', about: 'Drizzle connects through @libsql/client.', program: drizzleProgram },
  { name: 'Prisma', about: 'Prisma 7 connects through its adapter for libSQL.', program: prismaProgram },
  { name: 'DBeaver', about: 'Create a connection with the driver LibSQL. Keep the slash at the end of the URL.' },
];

/** What a program needs to use a database: a URL, a token, and code to copy. @param route the database */
export function ConnectScreen({
  summary,
  route: [database = ''],
}: {
  readonly summary: SummaryResponse;
  readonly route: readonly string[];
}) {
  const databases = useDatabases();
  const chosen = database || largest(databases)?.database;
  if (chosen === undefined) {
    return <p class="hint">{databases === undefined ? 'Loading …' : 'There are no databases that you can read.'}</p>;
  }
  return (
    <div class="form wide">
      <div class="toolbar">
        <h1>Connect</h1>
        <DatabaseChoice screen="connect" database={chosen} databases={(databases ?? []).map((one) => one.database)} />
      </div>
      <Steps key={chosen} database={chosen} summary={summary} />
    </div>
  );
}

function Steps({ database, summary }: { readonly database: string; readonly summary: SummaryResponse }) {
  const [token, setToken] = useState<NewToken>();
  const [client, setClient] = useState(clients[0]);
  const found = useDatabaseSummary(database);
  const { answer, error } = useAnswer(() => exampleTable(database), [database]);
  if (answer === undefined || found === undefined) {
    return error === undefined ? <p class="hint">Loading …</p> : <Failure error={error} />;
  }
  const url = new URL(`${database}/`, base).href;
  const target = { database, url, nodes: nodeUrls(summary, found), table: answer.table };
  return (
    <>
      <CodeBlock title="URL" text={url} />
      <section aria-labelledby="token">
        <h2 id="token">1. Create a token</h2>
        {token === undefined ? (
          <TokenForm database={database} mayWrite={found.permission !== 'read'} onCreated={setToken} />
        ) : (
          <ShownOnce token={token} onClose={() => setToken(undefined)} />
        )}
      </section>
      <section aria-labelledby="code">
        <h2 id="code">2. Copy the code</h2>
        <div class="tabs">
          {clients.map((one) => (
            <button key={one.name} type="button" aria-pressed={one === client} onClick={() => setClient(one)}>
              {one.name}
            </button>
          ))}
        </div>
        <p class="hint">{client.about}</p>
        <Caveats client={client} />
        {client.program === undefined ? (
          <DBeaver url={url} />
        ) : (
          <Program key={client.name} program={client.program(target)} token={token?.token} />
        )}
        {answer.table === undefined && found.permission !== 'read' && (
          <p class="hint">
            {database} has no user tables yet: <a href={routeTo('new-table', database)}>create one</a>.
          </p>
        )}
      </section>
    </>
  );
}

async function exampleTable(database: string): Promise<Pick<ConnectionTarget, 'table'>> {
  const tables = (await listTables(database)).filter(({ type }) => type === 'table');
  // The tables in which ORMs record their migrations begin with an underscore.
  const first = tables.find(({ name }) => !name.startsWith('_'));
  return { table: first === undefined ? undefined : await describeTable(database, first.name) };
}

/** This node as the browser reaches it, and the others that have the database and accept the same tokens. */
function nodeUrls({ nodes, nodeId: own }: SummaryResponse, { placements }: DatabaseSummary): readonly string[] {
  const others = nodes
    .filter(({ nodeId, sharesUsers, httpUrl }) => nodeId !== own && sharesUsers && /^https?:/.test(httpUrl))
    .filter(({ nodeId }) => placements.some((placement) => placement.nodeId === nodeId));
  return [base.origin, ...others.map(({ httpUrl }) => httpUrl)];
}

interface TokenFormProps {
  readonly database: string;
  readonly mayWrite: boolean;
  readonly onCreated: (token: NewToken) => void;
}

function TokenForm({ database, mayWrite, onCreated }: TokenFormProps) {
  const { submit, error, isBusy } = useForm(async (fields) => {
    onCreated(await createToken(fields, { database, permission: fieldText(fields, 'permission') }));
  });
  return (
    <>
      <form class="fields" aria-label="New token" onSubmit={submit}>
        <label>
          Name
          <input name="name" defaultValue={`${database} app`} maxLength={100} required autocomplete="off" />
        </label>
        <label>
          Permission on {database}
          <select name="permission">
            <option value="read">Read</option>
            {mayWrite && <option value="write">Read and write</option>}
          </select>
        </label>
        <LifetimeField />
        <button type="submit" class="main" disabled={isBusy}>
          Create token
        </button>
      </form>
      {error !== undefined && <Failure error={error} />}
    </>
  );
}

/** What the address of this page says about the way from a program to the server. */
function Caveats({ client }: { readonly client: Client }) {
  return (
    <>
      {client.program === quorateProgram && base.pathname !== '/' && (
        <Notice level="at-risk">
          This client cannot use the path {base.pathname} of your proxy. Put the addresses of the nodes themselves into{' '}
          <code>nodes</code>.
        </Notice>
      )}
      {client.program !== undefined && base.protocol === 'https:' && (
        <p class="hint">
          If a private CA signed the server certificate, set <code>NODE_EXTRA_CA_CERTS</code> to the file with its
          certificate before you start Node.js.
        </p>
      )}
    </>
  );
}

function Program({ program, token }: { readonly program: ExampleProgram; readonly token: string | undefined }) {
  return (
    <>
      {program.install !== undefined && <CodeBlock title="Install" text={program.install} />}
      <CodeBlock title=".env" text={`${tokenVariable}=${token ?? 'YOUR_TOKEN'}\n`} />
      {Object.entries(program.files).map(([name, text]) => (
        <CodeBlock key={name} title={name} text={text} />
      ))}
      <CodeBlock title="Run" text={program.run} />
    </>
  );
}

function DBeaver({ url }: { readonly url: string }) {
  return (
    <dl class="facts wide">
      <div>
        <dt>Server URL</dt>
        <dd>
          <Command text={url} />
        </dd>
      </div>
      <div>
        <dt>Token</dt>
        <dd>Use the token from step 1 as the password, and leave the user name empty.</dd>
      </div>
      <div>
        <dt>JDBC URL, for other programs with this driver</dt>
        <dd>
          <Command text={`jdbc:dbeaver:libsql:${url}`} />
        </dd>
      </div>
    </dl>
  );
}

import { useState } from 'preact/hooks';
import type { TokenJson } from '../src/admin/interface.ts';
import type { CreateTokenRequest, DatabasePermission, NodeSummary, TokenUse } from '../src/proto/interface.ts';
import { fieldText, takeFocus } from './forms.ts';
import { askable, usePolledNodes } from './hooks.ts';
import { CodeBlock, ConfirmedButton, List, OtherNodes } from './parts.tsx';
import { PermissionFields, usePermissionForm } from './permission-form.tsx';
import { call, ownTokenId } from './server.ts';
import { durationText, momentText } from './texts.ts';

/** Milliseconds between two looks. */
const lookMs = 5_000;

const dayMs = 86_400_000;

export type NewToken = TokenJson & DatabasePermission;

/** Creates a token with one permission, from a form with a name, a `LifetimeField` and optionally a user. @throws ServerError */
export async function createToken(fields: FormData, permission: DatabasePermission): Promise<NewToken> {
  const request: CreateTokenRequest = {
    user: fieldText(fields, 'user'),
    name: fieldText(fields, 'name'),
    scope: [permission],
    ttlMs: Number(fieldText(fields, 'days')) * dayMs,
  };
  return { ...(await call('users/createToken', request)), ...permission };
}

export function LifetimeField() {
  return (
    <label>
      Valid for
      <select name="days">
        <option value="30">30 days</option>
        <option value="365">1 year</option>
        <option value="0">As long as a login</option>
      </select>
    </label>
  );
}

/** The page keeps a new token only while it shows it. */
export function ShownOnce({ token, onClose }: { readonly token: NewToken; readonly onClose: () => void }) {
  const { permission, database, expiresAt } = token;
  return (
    <>
      <CodeBlock title="Token" text={token.token} />
      <p role="status">
        <strong>Copy it now: it is not shown again.</strong> It has {permission} permission on{' '}
        {database === '*' ? 'all databases' : database} until {momentText(Date.parse(expiresAt))}, or until the password
        of its user changes.{' '}
        <button type="button" onClick={onClose}>
          Hide token
        </button>
      </p>
    </>
  );
}

interface NewTokenProps {
  /** The first one is chosen. */
  readonly users: readonly string[];
  readonly databases: readonly string[] | undefined;
}

/** Creates a token for any user. */
export function NewTokenForm({ users, databases }: NewTokenProps) {
  const [token, setToken] = useState<NewToken>();
  const { submit, isBusy, anyway, messages } = usePermissionForm(databases, async (permission, fields) =>
    setToken(await createToken(fields, permission)),
  );
  return token !== undefined ? (
    <ShownOnce token={token} onClose={() => setToken(undefined)} />
  ) : (
    <form class="fields" aria-label="New token" onSubmit={submit}>
      <label>
        Name
        <input name="name" placeholder="what it is for" maxLength={100} required ref={takeFocus} autocomplete="off" />
      </label>
      <label>
        User
        <select name="user">
          {users.map((user) => (
            <option key={user}>{user}</option>
          ))}
        </select>
      </label>
      <PermissionFields databases={databases} />
      <LifetimeField />
      <button type="submit" class="main" disabled={isBusy}>
        Create token{anyway}
      </button>
      <p class="hint">A token can never do more than its user.</p>
      {messages}
    </form>
  );
}

/** `node` is the name of the node that knows of this use; empty if there is only one. Other nodes may not know a login at all. */
type NodeUse = TokenUse & { readonly node: string; readonly nodeId: string };

/** A token as all nodes together know it. The order does not depend on use, so that no line moves under the pointer. */
function merged(uses: readonly NodeUse[]): readonly NodeUse[] {
  const latest = new Map<string, NodeUse>();
  for (const use of uses) {
    if ((latest.get(use.id)?.lastUsedAtMs ?? -1) < use.lastUsedAtMs) {
      latest.set(use.id, use);
    }
  }
  return [...latest.values()].sort((a, b) => b.issuedAtMs - a.issuedAtMs);
}

/** A page that is open uses its token all the time. */
function agoText(agoMs: number, lastUsedAtMs: number): string {
  return lastUsedAtMs === 0 ? 'not seen' : agoMs < 2 * lookMs ? 'now' : `${durationText(agoMs)} ago`;
}

/** Parts of a `user-agent` header, and what they mean. Browsers also name those after them in these lists. */
const browsers = { 'Edg/': 'Edge', 'Firefox/': 'Firefox', 'Chrome/': 'Chrome', 'Safari/': 'Safari' };
const systems = { Android: 'Android', iPhone: 'iOS', Windows: 'Windows', Macintosh: 'macOS', Linux: 'Linux' };

/** `Firefox on Linux`, `gRPC`, `curl/8.5.0` */
function programText(userAgent: string): string {
  const nameIn = (names: Record<string, string>) =>
    Object.entries(names).find(([part]) => userAgent.includes(part))?.[1];
  const browser = nameIn(browsers);
  if (browser !== undefined) {
    return `${browser} on ${nameIn(systems) ?? 'another system'}`;
  }
  return userAgent.includes('grpc') ? 'gRPC' : (userAgent.split(' ')[0] ?? '').slice(0, 40);
}

export function TokenList({ nodes }: { readonly nodes: readonly NodeSummary[] }) {
  const { answer = [], refresh } = usePolledNodes(askable(nodes), 'users/listTokens', {}, lookMs);
  const tokens = merged(
    answer.flatMap(({ node, answer: one }) =>
      (one?.tokens ?? []).map((use) => ({ ...use, node: answer.length > 1 ? node.name : '', nodeId: node.nodeId })),
    ),
  );
  return (
    <section aria-labelledby="tokens">
      <h2 id="tokens">Logins and tokens</h2>
      <p class="hint">Logins and uses are known since the nodes started</p>
      <OtherNodes nodes={nodes} />
      <List heading={['Name', 'User', 'May use', 'Created', 'Last used', 'Expires', '']} label="Logins and tokens">
        {tokens.map((token) => (
          <TokenRow key={token.id} token={token} onRevoked={refresh} />
        ))}
      </List>
    </section>
  );
}

function TokenRow({ token, onRevoked }: { readonly token: NodeUse; readonly onRevoked: () => void }) {
  const { id, name, user, scope, issuedAtMs, lastUsedAtMs, expiresAtMs, address, userAgent, node, nodeId } = token;
  return (
    <tr>
      <th scope="row" class="token">
        {name || 'unnamed'} {id === ownTokenId() && <span class="chip">this page</span>}
        <small title={id}>{id.slice(0, 8)}</small>
      </th>
      <td>{user}</td>
      <td>
        {scope.length === 0
          ? 'all permissions'
          : scope.map(({ permission, database }) => `${permission} ${database}`).join(', ')}
      </td>
      <td class="short">{momentText(issuedAtMs)}</td>
      <td class="short token">
        {agoText(Date.now() - lastUsedAtMs, lastUsedAtMs)}
        {lastUsedAtMs > 0 && node !== '' && ` on ${node}`}
        <small title={userAgent}>{[programText(userAgent), address].filter((text) => text !== '').join(', ')}</small>
      </td>
      <td class="short">{momentText(expiresAtMs)}</td>
      <td>
        <ConfirmedButton
          text="Revoke"
          question={id === ownTokenId() ? 'This logs you out.' : 'Clients that use it lose access.'}
          command={`quorate token revoke ${id}`}
          run={() => call('users/revokeToken', { id }, { node: nodeId })}
          onDone={onRevoked}
        />
      </td>
    </tr>
  );
}

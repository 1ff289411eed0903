import { useState } from 'preact/hooks';
import type { UserJson } from '../src/admin/interface.ts';
import type { NodeSummary } from '../src/proto/interface.ts';
import { fieldText, takeFocus } from './forms.ts';
import { useAnswer, usePolled } from './hooks.ts';
import { ConfirmedButton, Failure, Level, List } from './parts.tsx';
import { isMissing, PermissionFields, usePermissionForm } from './permission-form.tsx';
import { call } from './server.ts';
import { byName, countText, momentText, shellQuoted } from './texts.ts';
import { NewTokenForm, TokenList } from './tokens.tsx';
import { endsSoon, useVitals } from './vitals.ts';

/** Milliseconds between two looks. */
const lookMs = 5_000;

/** Who may do what, and with which tokens and certificates. Only for super-admins. */
export function AccessScreen({ nodes, self }: { readonly nodes: readonly NodeSummary[]; readonly self: string }) {
  const { answer, error, refresh } = usePolled('users/listUsers', {}, lookMs);
  const listed = useAnswer(() => call('admin/listDatabases', {}), []);
  const databases = listed.answer?.databases.map(({ database }) => database);
  const [adding, setAdding] = useState<'user' | 'token'>();
  const toggle = (what: 'user' | 'token') => setAdding(adding === what ? undefined : what);
  const done = () => {
    setAdding(undefined);
    refresh();
  };
  const others = (answer?.users ?? []).filter(({ user, active }) => active && user !== self).map(({ user }) => user);
  return (
    <>
      <section>
        <div class="toolbar">
          <h1>Access</h1>
          <span class="hint">{answer !== undefined && countText(answer.users.length, 'user')}</span>
          <button type="button" onClick={() => toggle('user')} aria-expanded={adding === 'user'}>
            New user
          </button>
          <button type="button" onClick={() => toggle('token')} aria-expanded={adding === 'token'}>
            New token
          </button>
        </div>
        {adding === 'user' && <NewUser databases={databases} onDone={done} />}
        {adding === 'token' && <NewTokenForm users={[self, ...others]} databases={databases} />}
        {error !== undefined && <Failure error={error} />}
        <List heading={['User', 'Permissions', 'Created', '']} label="Users">
          {answer?.users.map((user) => (
            <UserRow key={user.user} user={user} isSelf={user.user === self} databases={databases} onChange={refresh} />
          ))}
        </List>
      </section>
      <TokenList nodes={nodes} />
      <Certificates nodes={nodes} />
    </>
  );
}

interface UserRowProps {
  readonly user: UserJson;
  readonly isSelf: boolean;
  /** Names of all databases; undefined while they are unknown. */
  readonly databases: readonly string[] | undefined;
  readonly onChange: () => void;
}

function UserRow({ user: listed, isSelf, databases, onChange }: UserRowProps) {
  const { user, sysadmin, active, createdAt, permissions: granted } = listed;
  const placeText = (database: string) =>
    database === '*' ? 'all databases' : isMissing(database, databases) ? `${database} (no such database)` : database;
  return (
    <tr>
      <th scope="row">
        {user} {!active && <small>cannot log in</small>}
      </th>
      <td class="permissions">
        {sysadmin && <span class="chip">everything</span>}
        {granted.map(({ permission, database }) => (
          <ConfirmedButton
            key={`${permission} ${database}`}
            label={`${permission} ${placeText(database)} ×`}
            text="Take away"
            question={`${permission} on ${database}?`}
            command={`quorate user revoke ${shellQuoted(user)} ${permission} ${shellQuoted(database)}`}
            run={() => call('users/revoke', { user, permission, database })}
            onDone={onChange}
          />
        ))}
        {!sysadmin && <Grant user={user} databases={databases} onDone={onChange} />}
      </td>
      <td>{momentText(Date.parse(createdAt))}</td>
      <td class="permissions">
        {!isSelf && (
          <>
            <ConfirmedButton
              text={active ? 'Deactivate' : 'Activate'}
              question={active ? 'Revokes all tokens and closes all streams.' : 'The old password is valid again.'}
              isHarmless={!active}
              command={`quorate user ${active ? 'deactivate' : 'activate'} ${shellQuoted(user)}`}
              run={() => call('users/setActive', { user, active: !active })}
              onDone={onChange}
            />
            <ConfirmedButton
              text="Delete"
              question="Also revokes all permissions and tokens."
              command={`quorate user delete ${shellQuoted(user)}`}
              run={() => call('users/deleteUser', { user })}
              onDone={onChange}
            />
          </>
        )}
      </td>
    </tr>
  );
}

interface FormProps extends Pick<UserRowProps, 'databases'> {
  readonly onDone: () => void;
}

function Grant({ user, databases, onDone }: FormProps & { readonly user: string }) {
  const [isOpen, setOpen] = useState(false);
  const { submit, isBusy, anyway, messages } = usePermissionForm(databases, async (permission) => {
    await call('users/grant', { user, ...permission });
    setOpen(false);
    onDone();
  });
  return isOpen ? (
    <form class="fields" onSubmit={submit}>
      <PermissionFields databases={databases} />
      <button type="submit" class="main" disabled={isBusy}>
        Allow{anyway}
      </button>
      <button type="button" onClick={() => setOpen(false)}>
        Cancel
      </button>
      {messages}
    </form>
  ) : (
    <button type="button" class="quiet" onClick={() => setOpen(true)} title={`Allow ${user} more`}>
      Allow more …
    </button>
  );
}

function NewUser({ databases, onDone }: FormProps) {
  const { submit, isBusy, anyway, messages } = usePermissionForm(databases, async (permission, fields) => {
    const password = String(fields.get('password'));
    await call('users/createUser', { user: fieldText(fields, 'user'), password, permissions: [permission] });
    onDone();
  });
  return (
    <form class="fields" aria-label="New user" onSubmit={submit}>
      <label>
        Name
        <input name="user" required ref={takeFocus} autocomplete="off" />
      </label>
      <label>
        Password
        <input name="password" type="password" required autocomplete="new-password" />
      </label>
      <PermissionFields databases={databases} />
      <button type="submit" class="main" disabled={isBusy}>
        Create{anyway}
      </button>
      {messages}
    </form>
  );
}

function Certificates({ nodes }: { readonly nodes: readonly NodeSummary[] }) {
  const vitals = useVitals(nodes);
  const known = byName(nodes).flatMap(({ nodeId, name }) => {
    const expiresAtMs = vitals.get(nodeId)?.certificateExpiresAtMs;
    return expiresAtMs === undefined ? [] : [{ name, expiresAtMs }];
  });
  return (
    <section aria-labelledby="certificates">
      <h2 id="certificates">Certificates</h2>
      {known.length === 0 ? (
        <p class="hint">None: connections are not encrypted, and only local connections are allowed by default.</p>
      ) : (
        <ul>
          {known.map(({ name, expiresAtMs }) => (
            <li key={name}>
              <Level level={endsSoon(expiresAtMs) ? 'at-risk' : 'fine'} /> {name}: valid until {momentText(expiresAtMs)}
            </li>
          ))}
        </ul>
      )}
    </section>
  );
}

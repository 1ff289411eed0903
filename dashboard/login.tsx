import { useState } from 'preact/hooks';
import { Hint } from './parts.tsx';
import { logIn, type ServerError } from './server.ts';
import { sentence } from './texts.ts';

/** @param reason why the user has to log in again; empty at the first time */
export function LoginScreen({ reason, onLogin }: { readonly reason: string; readonly onLogin: () => void }) {
  const [error, setError] = useState<ServerError>();
  const [isBusy, setBusy] = useState(false);
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    const fields = new FormData(event.currentTarget as HTMLFormElement);
    setBusy(true);
    try {
      await logIn({ user: String(fields.get('user')), password: String(fields.get('password')) });
      onLogin();
    } catch (thrown) {
      setError(thrown as ServerError);
      setBusy(false);
    }
  };
  return (
    <main class="login">
      <img src="dashboard/icon.svg" alt="" width="44" height="44" />
      <h1>Log in to Quorate</h1>
      {error === undefined && reason !== '' && <p class="hint">{reason}</p>}
      <form onSubmit={submit}>
        <label>
          User
          <input name="user" autocomplete="username" required autofocus />
        </label>
        <label>
          Password
          <input name="password" type="password" autocomplete="current-password" required />
        </label>
        {error !== undefined && (
          <div role="alert" class="error">
            {sentence(error.message)}
            <Hint text={error.code === 'UNAUTHENTICATED' ? '' : error.hint} />
          </div>
        )}
        <button type="submit" class="main" disabled={isBusy}>
          Log in
        </button>
      </form>
      <p class="hint">
        Or get a login link: <code>quorate dashboard</code>
      </p>
    </main>
  );
}

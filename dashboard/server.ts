/** Requests to the node that serves this page. Its token is sent in a header, because other pages could use a cookie. */

import type { AdminMethod, AnswerOf, ExactRequest } from '../src/admin/interface.ts';
import { forgetStatements } from './history.ts';

/** An error that the server has answered, or that it has not answered at all. */
export class ServerError extends Error {
  /** One of docs/errors.md; `UNREACHABLE` without an answer. */
  readonly code: string;
  readonly hint: string;

  constructor(code: string, message: string, hint = '') {
    super(message);
    this.code = code;
    this.hint = hint;
  }
}

interface Login {
  readonly token: string;
  readonly id: string;
  readonly expiresAtMs: number;
}

const loginKey = 'quorate-login';

/** The address of the server; below a path if a proxy serves the page there. */
export const base = new URL('.', document.baseURI);

/** Called when the server no longer accepts the token. */
let onLoggedOut: (reason: string) => void = () => {};

export function watchLogin(listener: typeof onLoggedOut): void {
  onLoggedOut = listener;
}

function savedLogin(): Login | undefined {
  const saved = sessionStorage.getItem(loginKey);
  return saved === null ? undefined : (JSON.parse(saved) as Login);
}

/** Id of the token of this page. */
export function ownTokenId(): string {
  return savedLogin()?.id ?? '';
}

export function isLoggedIn(): boolean {
  return savedLogin() !== undefined;
}

/** @throws ServerError */
export async function logIn(
  credentials: { readonly user: string; readonly password: string } | { readonly code: string },
): Promise<void> {
  const login = (await send('v1/login', credentials)) as Login;
  sessionStorage.setItem(loginKey, JSON.stringify(login));
}

export async function logOut(): Promise<void> {
  const login = savedLogin();
  await call('users/revokeToken', { id: login?.id ?? '' }).catch(() => {});
  sessionStorage.removeItem(loginKey);
  forgetStatements();
  onLoggedOut('');
}

export interface CallPlace {
  /** Id of another node of the cluster, to which this one passes the call. */
  readonly node?: string | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** Calls a method for administrators; docs/http.md lists them. @throws ServerError */
export async function call<Method extends AdminMethod, Fields extends object>(
  method: Method,
  fields: ExactRequest<Method, Fields>,
  place: CallPlace = {},
): Promise<AnswerOf<Method>> {
  const { node = '', signal } = place;
  const query = node === '' ? '' : `?node=${encodeURIComponent(node)}`;
  return (await request(`v1/${method}${query}`, fields, signal)) as AnswerOf<Method>;
}

/** Sends a request with the token. @throws ServerError */
export async function request(
  path: string,
  body: object,
  signal?: AbortSignal,
  headers: Readonly<Record<string, string>> = {},
): Promise<unknown> {
  return await withToken((authorization) => send(path, body, { ...headers, authorization }, signal));
}

/** Milliseconds for an upload and for what the server does with the file. */
const uploadTimeoutMs = 30 * 60_000;

/** Sends a file with the token. `fetch` cannot report progress. @param onProgress gets a fraction from 0 to 1 @throws ServerError */
export async function upload(
  path: string,
  file: Blob,
  onProgress: (fraction: number) => void,
  signal: AbortSignal,
): Promise<void> {
  await withToken(async (authorization) => {
    const put = new XMLHttpRequest();
    put.open('PUT', new URL(path, base));
    put.setRequestHeader('authorization', authorization);
    put.responseType = 'json';
    put.timeout = uploadTimeoutMs;
    put.upload.onprogress = ({ loaded, total }) => onProgress(loaded / total);
    signal.addEventListener('abort', () => put.abort());
    await new Promise((resolve) => {
      put.onloadend = resolve;
      put.send(file);
    });
    if (put.status !== 200) {
      throw put.response === null ? interruptedUpload(put.status) : errorOf(put.response as ErrorBody, put.status);
    }
  });
}

/** @param status 0 without an answer */
function interruptedUpload(status: number): ServerError {
  return new ServerError(
    'UNREACHABLE',
    status === 0 ? 'the upload was interrupted' : `the upload ended with the HTTP status ${status}`,
    'An upload can take five minutes, and a proxy can limit its size. Try again, or use: quorate database import NAME FILE',
  );
}

/** Ends the login of this page if the server refuses its token. */
async function withToken<Answer>(action: (authorization: string) => Promise<Answer>): Promise<Answer> {
  const { token = '' } = savedLogin() ?? {};
  try {
    return await action(`Bearer ${token}`);
  } catch (error) {
    if (error instanceof ServerError && error.code === 'UNAUTHENTICATED') {
      sessionStorage.removeItem(loginKey);
      onLoggedOut('Your login has ended.');
    }
    throw error;
  }
}

async function send(
  path: string,
  body: object,
  headers: Readonly<Record<string, string>> = {},
  signal: AbortSignal | null = null,
): Promise<unknown> {
  const options = { method: 'POST', headers, body: JSON.stringify(body), credentials: 'omit', signal } as const;
  let response: Response;
  try {
    response = await fetch(new URL(path, base), options);
  } catch (error) {
    if (signal?.aborted) {
      throw error;
    }
    throw new ServerError('UNREACHABLE', 'the server does not answer');
  }
  const answer = (await response.json().catch(() => ({}))) as ErrorBody;
  if (!response.ok) {
    throw errorOf(answer, response.status);
  }
  return answer;
}

type ErrorBody = { readonly error?: ServerError | string } & Partial<ServerError>;

/** Hrana has the fields of the error at the top. */
function errorOf(answer: ErrorBody, status: number): ServerError {
  const {
    code = 'UNREACHABLE',
    message = `the server answers ${status}`,
    hint = '',
  } = typeof answer.error === 'object' ? answer.error : answer;
  return new ServerError(code, message, hint);
}

/** Reads server-sent events: the fields of each event, by name. @throws ServerError */
export async function* openStream(path: string, signal: AbortSignal): AsyncGenerator<Readonly<Record<string, string>>> {
  const { token = '' } = savedLogin() ?? {};
  const headers = { authorization: `Bearer ${token}` };
  const unreachable = () => new ServerError('UNREACHABLE', 'the server does not answer');
  const response = await fetch(new URL(path, base), { headers, credentials: 'omit', signal }).catch(() => undefined);
  if (response?.body == null) {
    throw unreachable();
  }
  if (!response.ok) {
    throw errorOf(await response.json().catch(() => ({})), response.status);
  }
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let text = '';
  for (;;) {
    const { done, value } = await reader.read().catch(() => {
      throw unreachable();
    });
    if (done) {
      return;
    }
    const events = (text + value).split('\n\n');
    text = events.pop() ?? '';
    for (const event of events) {
      yield Object.fromEntries(event.split('\n').map((line) => splitField(line)));
    }
  }
}

function splitField(line: string): [string, string] {
  const at = line.indexOf(':');
  return [line.slice(0, at), line.slice(at + 1).trimStart()];
}

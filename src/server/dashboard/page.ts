import { createHash } from 'node:crypto';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { fileURLToPath } from 'node:url';
import { brotliDecompressSync } from 'node:zlib';
import { nodeFileSystem, siblingModule } from '../../runtime/interface.ts';

/**
 * Nothing from other hosts, no inline scripts, and no other page around this one: names and values of users can never become code, and
 * nobody can be led to click here by accident.
 */
const headers = {
  'content-security-policy':
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
  'x-frame-options': 'DENY',
  'x-content-type-options': 'nosniff',
  'referrer-policy': 'no-referrer',
  'cross-origin-opener-policy': 'same-origin',
  'cross-origin-resource-policy': 'same-origin',
  // The browser asks whether its copy is still valid.
  'cache-control': 'no-cache',
  vary: 'accept, accept-encoding',
};

const readMethods: ReadonlySet<string> = new Set(['GET', 'HEAD']);

const types: Readonly<Record<string, string>> = {
  html: 'text/html; charset=utf-8',
  js: 'text/javascript; charset=utf-8',
  css: 'text/css; charset=utf-8',
  svg: 'image/svg+xml',
  txt: 'text/plain; charset=utf-8',
};

const notBuilt = `<!doctype html><title>Quorate</title>
<p>The dashboard is missing. Install the package again; in a clone, run <code>npm run build</code>. Then reload the page.`;

/** Serves the dashboard. Returns false for other requests: programs that ask for `/` do not ask for HTML. */
export function servePage(request: IncomingMessage, response: ServerResponse): boolean {
  const { method = '', url = '' } = request;
  const name = readMethods.has(method) ? fileOf(url.split('?')[0] ?? '', request.headers.accept) : undefined;
  if (name === undefined) {
    return false;
  }
  // Browsers accept it over TLS only. On one machine and in its network, the page is small enough without.
  const isPacked = /\bbr\b/.test(request.headers['accept-encoding']?.toString() ?? '');
  const body = read(name, isPacked);
  if (body === undefined) {
    const isPage = name === 'index.html';
    response.writeHead(isPage ? 503 : 404, { ...headers, 'content-type': types['html'] });
    response.end(isPage ? notBuilt : '');
    return true;
  }
  const etag = `"${createHash('sha256').update(body).digest('base64url')}"`;
  if (request.headers['if-none-match'] === etag) {
    response.writeHead(304, { ...headers, etag }).end();
    return true;
  }
  const type = types[name.slice(name.lastIndexOf('.') + 1)];
  response.writeHead(200, {
    ...headers,
    etag,
    'content-type': type,
    'content-length': body.length,
    ...(isPacked && { 'content-encoding': 'br' }),
  });
  response.end(method === 'HEAD' ? undefined : body);
  return true;
}

/** The file that a path means; undefined if it is not one of the dashboard. */
function fileOf(path: string, accept = ''): string | undefined {
  if (path === '/') {
    return accept.includes('text/html') ? 'index.html' : undefined;
  }
  return /^\/dashboard\/([a-z-]+\.(?:js|css|svg|txt))$/.exec(path)?.[1];
}

/** Undefined if the file is missing or damaged, as while the package is replaced: that must not end the server. */
function read(name: string, isPacked: boolean): Uint8Array | undefined {
  try {
    const packed = nodeFileSystem.readFileSync(fileURLToPath(new URL(`${name}.br`, folder())));
    return isPacked ? packed : brotliDecompressSync(packed);
  } catch {
    return undefined;
  }
}

/** Beside the program; in a clone that runs its sources, where `npm run build` writes it. */
function folder(): URL {
  const beside = siblingModule('dashboard/app', import.meta.url);
  return beside.pathname.endsWith('.ts') ? new URL('../../../dist/dashboard/', import.meta.url) : new URL('.', beside);
}

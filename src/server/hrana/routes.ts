import { QuorateError } from '../../errors/interface.ts';
import type { Node } from '../../node/interface.ts';
import { defaultDatabaseName } from '../../node/interface.ts';

/** What a request over HTTP asks for. */
type Endpoint =
  | 'pipeline'
  | 'cursor'
  | 'v1-execute'
  | 'v1-batch'
  /** `POST /` with a list of statements, the protocol before Hrana. */
  | 'statements'
  /** Asks whether the server supports a protocol version. */
  | 'version-probe';

export interface HranaRoute {
  readonly endpoint: Endpoint;
  /** undefined if the request names no database. */
  readonly database: string | undefined;
}

const endpoints: readonly { readonly method: string; readonly pattern: RegExp; readonly endpoint: Endpoint }[] = [
  { method: 'POST', pattern: /^v[23]\/pipeline$/, endpoint: 'pipeline' },
  { method: 'POST', pattern: /^v3\/cursor$/, endpoint: 'cursor' },
  { method: 'POST', pattern: /^v1\/execute$/, endpoint: 'v1-execute' },
  { method: 'POST', pattern: /^v1\/batch$/, endpoint: 'v1-batch' },
  { method: 'POST', pattern: /^$/, endpoint: 'statements' },
  { method: 'GET', pattern: /^v[123]$/, endpoint: 'version-probe' },
];

/**
 * `/v2/pipeline`, `/NAME/v2/pipeline`, or `/dev/NAME/v2/pipeline` as in sqld. Invalid names are accepted here and reported
 * later as unknown databases.
 */
const path = /^\/(?:(?:dev\/)?([^/]+)\/)?((?:v\d[a-z-]*)(?:\/[a-z]+)?|)$/;

/**
 * Returns the endpoint and the database of a request. The database is the one in the path, or else in the header `x-namespace`.
 * Returns undefined for other paths.
 */
export function routeOf(method: string, url: string, namespace: string | undefined): HranaRoute | undefined {
  const [, named, rest = ''] = path.exec(pathOf(url)) ?? [];
  const matches = path.test(pathOf(url));
  const found = endpoints.find((entry) => entry.method === method && entry.pattern.test(rest));
  return matches && found !== undefined
    ? { endpoint: found.endpoint, database: named ?? (namespace || undefined) }
    : undefined;
}

/** Returns the database of a WebSocket by the same rules, or else defaultdb. Returns undefined for other paths. */
export function routedSocket(url: string, namespace: string | undefined): string | undefined {
  const match = /^\/(?:(?:dev\/)?([a-z0-9][a-z0-9_-]{0,62})\/?)?$/.exec(pathOf(url));
  return match === null ? undefined : (match[1] ?? (namespace || defaultDatabaseName));
}

/** Whether the address of a WebSocket could have this name. */
export function isDatabaseName(name: string): boolean {
  return routedSocket(`/${name}`, undefined) === name;
}

/**
 * Returns the database for an HTTP request that names none. Several clients drop the last part of a URL without a trailing
 * slash, so `http://HOST/shop` arrives as `http://HOST/`. WebSockets do not have this problem.
 * @throws QuorateError INVALID_ARGUMENT if the request may have meant another database
 */
export function unnamedDatabase(
  { options, databases, groups }: Pick<Node, 'options' | 'databases' | 'groups'>,
  host = 'HOST',
): string {
  const hasOthersElsewhere = groups?.placement?.mayHaveDatabases === true;
  if (options.httpDatabase === undefined && (!databases.hasOnlyBuiltIn || hasOthersElsewhere)) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      'the URL contains no database name, and this server has several databases',
      {
        hint:
          `Add the name and a trailing slash to the URL, such as http://${host}/${defaultDatabaseName}/ (without the slash, ` +
          'clients drop the name). Or start the server with --http-database.',
      },
    );
  }
  return options.httpDatabase ?? defaultDatabaseName;
}

function pathOf(url: string): string {
  return url.split('?')[0] ?? '';
}

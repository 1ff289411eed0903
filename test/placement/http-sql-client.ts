import http from 'node:http';
import https from 'node:https';
import { text } from 'node:stream/consumers';
import { errorFromWire, type WireError } from '../../src/client/wire-error.ts';
import { asQuorateError, QuorateError } from '../../src/errors/interface.ts';

/** A statement whose parameters are integers and texts. */
export interface HttpStatement {
  readonly sql: string;
  readonly parameters?: readonly (number | string)[];
}

/** The rows of each statement. Integers are decimal strings, as Hrana sends them. */
export type RowsOfStatements = readonly (readonly unknown[][])[];

interface HttpSqlOptions {
  readonly url: string;
  readonly token: string;
  /** The trusted certificates, for an `https:` address. */
  readonly ca?: Buffer;
  /** A request without an answer after this time has failed. */
  readonly timeoutMs: number;
}

interface BatchResult {
  readonly step_results: readonly ({ readonly rows: readonly (readonly { readonly value?: unknown }[])[] } | null)[];
  readonly step_errors: readonly (WireError | null)[];
}

type PipelineResult =
  | { readonly type: 'ok'; readonly response: { readonly result: BatchResult } }
  | { readonly type: 'error'; readonly error: WireError };

/** An unused connection is closed before the server would close it, which could break a request that is just being sent. */
const idleTimeoutMs = 2_000;

/** Sends SQL to one node over HTTP, as libSQL clients do. It never retries and never goes to another node, so each failure is visible. */
export class HttpSqlClient implements Disposable {
  readonly #options: HttpSqlOptions;
  readonly #protocol: typeof http | typeof https;
  readonly #agent: http.Agent;

  constructor(options: HttpSqlOptions) {
    this.#options = options;
    this.#protocol = options.url.startsWith('https:') ? https : http;
    this.#agent = new this.#protocol.Agent({ keepAlive: true, timeout: idleTimeoutMs, ca: options.ca });
  }

  /** Runs statements as one transaction. @throws QuorateError the error of the node, or UNAVAILABLE if there is no answer */
  async execute(database: string, statements: readonly HttpStatement[]): Promise<RowsOfStatements> {
    const requests = [{ type: 'batch', batch: { steps: transactionSteps(statements) } }, { type: 'close' }];
    const { status, body } = await this.#post(`/${database}/v2/pipeline`, { requests }).catch((error: unknown) => {
      throw asQuorateError(error, 'UNAVAILABLE');
    });
    if (status !== 200) {
      throw body.startsWith('{') ? errorFromWire(JSON.parse(body)) : new QuorateError('INTERNAL', `${status} ${body}`);
    }
    const [result] = (JSON.parse(body) as { results: [PipelineResult] }).results;
    if (result.type === 'error') {
      throw errorFromWire(result.error);
    }
    const { step_results: results, step_errors: errors } = result.response.result;
    const error = errors.find((one) => one !== null);
    if (error !== undefined) {
      throw errorFromWire(error);
    }
    const afterBegin = results.slice(1, 1 + statements.length);
    return afterBegin.map((step) => step?.rows.map((row) => row.map(({ value = null }) => value)) ?? []);
  }

  #post(route: string, content: object): Promise<{ readonly status: number | undefined; readonly body: string }> {
    const { url, token, timeoutMs } = this.#options;
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
    const options = { method: 'POST', headers, agent: this.#agent, signal: AbortSignal.timeout(timeoutMs) };
    return new Promise((resolve, reject) => {
      const request = this.#protocol.request(`${url}${route}`, options, (response) => {
        text(response).then((body) => resolve({ status: response.statusCode, body }), reject);
      });
      request.on('error', reject).end(JSON.stringify(content));
    });
  }

  [Symbol.dispose](): void {
    this.#agent.destroy();
  }
}

/** The steps of a Hrana batch: each runs if the one before has succeeded, and the last rolls back unless `COMMIT` has. */
function transactionSteps(statements: readonly HttpStatement[]): object[] {
  const succeeded = (step: number) => ({ type: 'ok', step });
  const all: HttpStatement[] = [{ sql: 'BEGIN' }, ...statements, { sql: 'COMMIT' }];
  const steps = all.map(({ sql, parameters = [] }, index) => {
    const args = parameters.map((one) => ({ type: typeof one === 'number' ? 'integer' : 'text', value: String(one) }));
    return { stmt: { sql, args, want_rows: true }, condition: index === 0 ? undefined : succeeded(index - 1) };
  });
  return [...steps, { stmt: { sql: 'ROLLBACK' }, condition: { type: 'not', cond: succeeded(steps.length - 1) } }];
}

import { withDashboardComment } from '../src/admin/interface.ts';
import { base64Of, bytesOfBase64, type CellValue, hexOf as hexOfBytes, quoteString } from '../src/formats/interface.ts';
import { call, request, ServerError } from './server.ts';

/** A value as Hrana sends it: integers have 64 bits, so they are texts. */
export type SqlValue =
  | { readonly type: 'null' }
  | { readonly type: 'integer'; readonly value: string }
  // JSON has no infinite numbers, so `value` is null for them, and `text` has them.
  | { readonly type: 'float'; readonly value: number; readonly text?: string }
  | { readonly type: 'text'; readonly value: string }
  | { readonly type: 'blob'; readonly base64: string };

export interface SqlResult {
  readonly cols: readonly { readonly name: string | null; readonly decltype?: string | null }[];
  readonly rows: readonly (readonly SqlValue[])[];
  readonly affected_row_count: number;
}

export interface SqlStatement {
  readonly sql: string;
  readonly args?: readonly SqlValue[];
}

interface BatchResult {
  readonly step_results: readonly (SqlResult | null)[];
  readonly step_errors: readonly ({ readonly code?: string; readonly message: string } | null)[];
}

interface PipelineAnswer<Result> {
  readonly baton: string | null;
  readonly results: readonly {
    readonly error?: { readonly code?: string; readonly message: string };
    readonly response?: { readonly result?: Result };
  }[];
}

/** The statements that have run, and why the next one has not. */
export interface ScriptOutcome {
  readonly results: readonly SqlResult[];
  readonly error: ServerError | undefined;
}

/** Runs statements one after the other until one fails. @throws ServerError if none of them could begin */
export async function runScript(
  database: string,
  statements: readonly SqlStatement[],
  signal?: AbortSignal,
  headers?: Readonly<Record<string, string>>,
): Promise<ScriptOutcome> {
  const requests = [batchOf(statements), { type: 'close' }];
  const path = `${encodeURIComponent(database)}/v2/pipeline`;
  return outcomeOf(firstResult((await request(path, { requests }, signal, headers)) as PipelineAnswer<BatchResult>));
}

/** How often the server is asked to stop a script, and how long the outcome may take, in milliseconds. */
const stopIntervalMs = 500;
const outcomeWaitMs = 5_000;

/**
 * Like `runScript`, but the signal asks the server to stop the script, whose answer then tells what was written.
 * @throws ServerError COMMIT_IN_DOUBT if that answer is late
 */
export async function runStoppableScript(
  database: string,
  statements: readonly SqlStatement[],
  signal: AbortSignal,
): Promise<ScriptOutcome> {
  const stopToken = hexOfBytes(crypto.getRandomValues(new Uint8Array(12)));
  const connection = new AbortController();
  let waitedMs = 0;
  const timer = setInterval(() => {
    if (waitedMs >= outcomeWaitMs) {
      const message = 'the server has not confirmed the stop; the write may still be committed';
      connection.abort(new ServerError('COMMIT_IN_DOUBT', message, 'Check the data before you retry.'));
    } else if (signal.aborted) {
      waitedMs += stopIntervalMs;
      call('activity/stop', { stopToken }).catch(() => {});
    }
  }, stopIntervalMs);
  try {
    return await runScript(database, statements, connection.signal, { 'quorate-stop-token': stopToken });
  } finally {
    clearInterval(timer);
  }
}

/** Each step runs only if the one before it has succeeded. */
function batchOf(statements: readonly SqlStatement[]): object {
  const steps = statements.map((stmt, index) => ({
    stmt: { ...stmt, want_rows: true },
    ...(index > 0 && { condition: { type: 'ok', step: index - 1 } }),
  }));
  return { type: 'batch', batch: { steps } };
}

function firstResult<Result>({ results: [first] }: PipelineAnswer<Result>): Result {
  if (first?.error !== undefined) {
    throw errorOf(first.error);
  }
  return first?.response?.result as Result;
}

function outcomeOf({ step_results: done, step_errors: errors }: BatchResult): ScriptOutcome {
  const failed = errors.find((error) => error !== null);
  return { results: done.filter((result) => result !== null), error: failed && errorOf(failed) };
}

function errorOf({ code = '', message }: { readonly code?: string; readonly message: string }): ServerError {
  return new ServerError(code, message);
}

/** Runs one statement of the dashboard itself. @throws ServerError */
export async function query(database: string, sql: string, args: readonly SqlValue[] = []): Promise<SqlResult> {
  const { results, error } = await runScript(database, [{ sql: withDashboardComment(sql), args }]);
  if (error !== undefined || results[0] === undefined) {
    throw error ?? new ServerError('INTERNAL', 'the statement has no result');
  }
  return results[0];
}

/** Values as JSON has them; integers are texts. */
export type PlainRow = readonly (string | number | null)[];

/** Runs a query without blobs. @throws ServerError */
export async function plainRows(database: string, sql: string): Promise<readonly PlainRow[]> {
  const { rows } = await query(database, sql);
  return rows.map((row) => row.map(plainValue));
}

/** Runs a query without blobs, and returns each row by the names of its columns. @throws ServerError */
export async function rowObjects(database: string, sql: string): Promise<readonly Record<string, PlainRow[number]>[]> {
  const { cols, rows } = await query(database, sql);
  return rows.map((row) => Object.fromEntries(row.map((value, index) => [cols[index]?.name, plainValue(value)])));
}

function plainValue(value: SqlValue): PlainRow[number] {
  return 'value' in value ? value.value : null;
}

/** Runs a query on a table that exists once it is needed; undefined before. @throws ServerError */
export async function rowsIfCreated(database: string, sql: string): Promise<readonly PlainRow[] | undefined> {
  try {
    return await plainRows(database, sql);
  } catch (error) {
    if ((error as ServerError).message.includes('no such table')) {
      return undefined;
    }
    throw error;
  }
}

/** Runs statements as one transaction. @throws ServerError if nothing has changed */
export async function transact(database: string, statements: readonly (string | object)[]): Promise<void> {
  await request(`${encodeURIComponent(database)}/`, { statements });
}

/** A transaction of several requests. It is rolled back unless it was committed. */
export class SqlTransaction implements AsyncDisposable {
  readonly #path: string;
  #baton: string | null = null;
  #isOpen = true;

  private constructor(database: string) {
    this.#path = `${encodeURIComponent(database)}/v2/pipeline`;
  }

  /** @throws ServerError */
  static async begin(database: string, kind: 'DEFERRED' | 'IMMEDIATE'): Promise<SqlTransaction> {
    const transaction = new SqlTransaction(database);
    await transaction.run({ sql: `BEGIN ${kind}` });
    return transaction;
  }

  /** @throws ServerError */
  async run(stmt: SqlStatement): Promise<SqlResult> {
    return await this.#send({ type: 'execute', stmt: { ...stmt, want_rows: true } });
  }

  /** Runs statements in one request, until one fails. @throws ServerError if none of them could begin */
  async runAll(statements: readonly SqlStatement[]): Promise<ScriptOutcome> {
    return outcomeOf(await this.#send<BatchResult>(batchOf(statements)));
  }

  async commit(): Promise<void> {
    await this.run({ sql: 'COMMIT' });
    await this[Symbol.asyncDispose]();
  }

  async #send<Result>(action: object): Promise<Result> {
    const answer = (await request(this.#path, { baton: this.#baton, requests: [action] })) as PipelineAnswer<Result>;
    this.#baton = answer.baton;
    return firstResult(answer);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#isOpen) {
      this.#isOpen = false;
      // Closing rolls back. A server that does not answer does so by itself.
      await this.#send({ type: 'close' }).catch(() => {});
    }
  }
}

export function textValue(value: string): SqlValue {
  return { type: 'text', value };
}

export { quoteIdentifier as quoted } from '../src/formats/interface.ts';

/** A value as a literal in SQL, to show what a button does. */
export function literal(value: SqlValue): string {
  switch (value.type) {
    case 'null':
      return 'NULL';
    case 'text':
      return quoteString(value.value);
    case 'blob':
      return `x'${hexOf(value.base64)}'`;
    default:
      return plainText(value).replace('Infinity', '9e999');
  }
}

export function hexOf(base64: string): string {
  return hexOfBytes(bytesOfBase64(base64));
}

/** Decodes a value of Hrana. */
export function cellValueOf(value: SqlValue): CellValue {
  switch (value.type) {
    case 'null':
      return null;
    case 'integer':
      return BigInt(value.value);
    case 'float':
      return Number(value.text ?? value.value);
    case 'text':
      return value.value;
    case 'blob':
      return bytesOfBase64(value.base64);
  }
}

/** Encodes a value for Hrana. */
export function sqlValueOf(value: CellValue): SqlValue {
  switch (typeof value) {
    case 'bigint':
      return { type: 'integer', value: String(value) };
    case 'number':
      return Number.isFinite(value) ? { type: 'float', value } : { type: 'float', value, text: String(value) };
    case 'string':
      return textValue(value);
    default:
      return value === null ? { type: 'null' } : { type: 'blob', base64: base64Of(value) };
  }
}

/** A value as a text that people can read; NULL is an empty one. */
export function plainText(value: SqlValue): string {
  if (value.type === 'null' || value.type === 'blob') {
    return value.type === 'null' ? '' : `x'${hexOf(value.base64)}'`;
  }
  return String(value.type === 'float' ? cellValueOf(value) : value.value);
}

import { type Json, RawHttp, RawSocket } from '../hrana/raw-client.ts';
import type { HranaServer, Transport } from '../hrana-server.ts';
import { type Connection, type ConnectionStep, type Outcome, type SqlStep, sqlStepOf, type Value } from './program.ts';

/** Sends requests in order, and returns for each its response, or an object with `error`. */
type Send = (requests: readonly object[]) => Promise<Json[]>;

/** A stream of Hrana, whose values are converted as better-sqlite3 converts those of SQLite. */
export class HranaConnection implements Connection {
  readonly #send: Send;
  readonly close: () => Promise<void>;

  private constructor(send: Send, close: () => Promise<void>) {
    this.#send = send;
    this.close = close;
  }

  static async open(server: HranaServer, database: string, transport: Transport): Promise<HranaConnection> {
    const connection =
      transport === 'http'
        ? HranaConnection.#overHttp(new RawHttp(server), database)
        : HranaConnection.#overSocket(await RawSocket.ready(server, database));
    // A stream that begins with a transaction may be one call of a pooling client, so its counters would be unknown.
    await connection.#send([{ type: 'execute', stmt: { sql: 'PRAGMA foreign_keys' } }]);
    return connection;
  }

  static #overHttp(http: RawHttp, database: string): HranaConnection {
    let baton: string | null = null;
    const send: Send = async (requests) => {
      const answer = await http.pipeline(requests, baton, `/${database}/v3/pipeline`);
      baton = answer.baton;
      return answer.results.map((result: Json) => result.response ?? result);
    };
    return new HranaConnection(send, async () => void (await send([{ type: 'close' }])));
  }

  static #overSocket(socket: RawSocket): HranaConnection {
    const send: Send = async (requests) => {
      const answers: Json[] = [];
      for (const request of requests) {
        answers.push(await socket.ask({ ...request, stream_id: 0 }));
      }
      return answers;
    };
    return new HranaConnection(send, async () => {
      await send([{ type: 'close_stream' }]);
      socket.close();
    });
  }

  async take(given: Exclude<ConnectionStep, { kind: 'reopen' }>): Promise<Outcome> {
    if (given.kind === 'define') {
      return { code: 'this interface has no functions' };
    }
    const step = sqlStepOf(given);
    const stmt = { sql: step.sql, args: (step.args ?? []).map(encode) };
    const [{ result, error }, state] = await this.#send([{ type: 'execute', stmt }, { type: 'get_autocommit' }]);
    const outcome = error
      ? { code: error.extended_code ?? error.code, message: error.message }
      : outcomeOf(result, step);
    return { ...outcome, inTransaction: !state.is_autocommit };
  }
}

function outcomeOf(result: Json, { kind, bigints = false }: SqlStep): Outcome {
  const columns: string[] = result.cols.map(({ name }: Json) => name);
  const rowOf = (values: Json[]) =>
    Object.fromEntries(values.map((value, at) => [columns[at], decode(value, bigints)]));
  const rows = result.rows.slice(0, kind === 'get' ? 1 : undefined).map(rowOf);
  const lastInsertRowid = decode({ type: 'integer', value: result.last_insert_rowid ?? '0' }, bigints);
  return kind === 'write' ? { rows, columns, changes: result.affected_row_count, lastInsertRowid } : { rows, columns };
}

function encode(value: Value): object {
  switch (typeof value) {
    case 'bigint':
      return { type: 'integer', value: String(value) };
    case 'number':
      // JSON has no such numbers.
      return Number.isFinite(value) && !Object.is(value, -0)
        ? { type: 'float', value }
        : { type: 'float', value: null, text: value === 0 ? '-0' : String(value) };
    case 'string':
      return { type: 'text', value };
    default:
      return value === null ? { type: 'null' } : { type: 'blob', base64: Buffer.from(value).toString('base64') };
  }
}

function decode({ type, value = null, text, base64 }: Json, bigints: boolean): Value {
  switch (type) {
    case 'integer':
      return bigints ? BigInt(value) : Number(value);
    case 'float':
      return value ?? Number(text);
    case 'blob':
      return Buffer.from(base64, 'base64');
    default:
      return value;
  }
}

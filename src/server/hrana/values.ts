import { encodePosition } from '../../database/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import type { ExecutionReceipt } from '../../node/interface.ts';
import type { SqlValue, StatementDescription, StatementResult, StatementText } from '../../sqlite/interface.ts';
import { type JsonObject, malformed, objectOf, textOf } from '../http/http-messages.ts';

export interface Execution {
  readonly result: StatementResult;
  /** The last transaction that the result shows; undefined inside a transaction. */
  readonly txId: number | undefined;
  /** Only for clients that request it. */
  readonly receipt?: ExecutionReceipt | undefined;
  /** For BEGIN: whether the results of the transaction are provisional until its end is answered. */
  readonly hasOutputGate?: boolean;
}

const integerDigits = /^[+-]?\d{1,19}$/;
const minimumInteger = -(2n ** 63n);
const maximumInteger = 2n ** 63n - 1n;
const base64 = /^[A-Za-z0-9+/]*={0,2}$/;

/** Decodes a value. An `integer` becomes a bigint, a `float` a number. @throws QuorateError PROTOCOL_ERROR */
export function decodeValue(json: unknown): SqlValue {
  const value = objectOf(json, 'a value');
  switch (value.type) {
    case 'null':
      return null;
    case 'integer':
      return decodeInteger(value.value);
    case 'float':
      return decodeFloat(value);
    case 'text':
      return textOf(value.value, 'the value of a text');
    case 'blob':
      return decodeBlob(value);
    default:
      return malformed(`unknown value type: ${JSON.stringify(value.type)}`);
  }
}

/** Numbers that `JSON.stringify` loses. They are sent in the field `text`, as in results. */
const specialFloats: ReadonlySet<unknown> = new Set(['Infinity', '-Infinity', 'NaN', '-0']);

function decodeFloat({ value, text }: JsonObject): number {
  if (specialFloats.has(text)) {
    return Number(text);
  }
  return typeof value === 'number' ? value : malformed('the value of a float must be a number');
}

function decodeInteger(value: unknown): bigint {
  const isSafe = typeof value === 'number' && Number.isSafeInteger(value);
  if (!isSafe && !(typeof value === 'string' && integerDigits.test(value))) {
    malformed('the value of an integer must be a string of digits');
  }
  const integer = BigInt(value as string | number);
  return integer >= minimumInteger && integer <= maximumInteger
    ? integer
    : malformed(`${value} does not fit into 64 bits`);
}

/** Decodes a blob, with or without padding. @throws QuorateError PROTOCOL_ERROR */
export function decodeBlob(value: JsonObject): Uint8Array {
  const text = textOf(value.base64, 'the base64 of a blob');
  const padding = text.indexOf('=');
  const digits = padding < 0 ? text.length : padding;
  // A single base64 digit cannot encode a byte.
  return base64.test(text) && digits % 4 !== 1
    ? Buffer.from(text, 'base64')
    : malformed('the value of a blob must be base64');
}

/** Encodes a value as JSON: integers as strings, blobs in base64 without padding, because some clients accept only that. */
function encodeValue(value: SqlValue): string {
  switch (typeof value) {
    case 'bigint':
      return `{"type":"integer","value":"${value}"}`;
    case 'string':
      return `{"type":"text","value":${JSON.stringify(value)}}`;
    case 'number':
      return `{"type":"float","value":${encodeFloat(value)}}`;
    default:
      return value === null ? '{"type":"null"}' : encodeBlob(value);
  }
}

/** JSON cannot represent infinite numbers, so `quorate/client` reads another field. */
function encodeFloat(value: number): string {
  if (!Number.isFinite(value)) {
    return `null,"text":"${value}"`;
  }
  return Object.is(value, -0) ? '-0.0' : String(value);
}

function encodeBlob(value: Uint8Array): string {
  const text = Buffer.from(value.buffer, value.byteOffset, value.byteLength).toString('base64');
  return `{"type":"blob","base64":"${text.replace(/=+$/, '')}"}`;
}

export function encodeRow(row: readonly SqlValue[]): string {
  return `[${row.map(encodeValue).join(',')}]`;
}

export function encodeColumns({ columns, columnTypes }: Pick<StatementResult, 'columns' | 'columnTypes'>): string {
  const encoded = columns.map((name, i) => {
    const type = columnTypes[i] ?? null;
    return `{"name":${JSON.stringify(name)},"decltype":${type === null ? 'null' : JSON.stringify(type)}}`;
  });
  return `[${encoded.join(',')}]`;
}

/** Encodes rows within the budget. @throws QuorateError RESULT_TOO_LARGE */
function encodeRows(rows: StatementResult['rows'], budget: ResponseBudget): string {
  let text = '';
  for (const row of rows) {
    const encoded = encodeRow(row);
    budget.take(encoded.length);
    text += text === '' ? encoded : `,${encoded}`;
  }
  return `[${text}]`;
}

/** Remaining size of a response, in characters of its rows. */
export class ResponseBudget {
  readonly #limit: number;
  #left: number;

  constructor(limit: number) {
    this.#limit = limit;
    this.#left = limit;
  }

  /** Remaining bytes for the next result. */
  get left(): number {
    return Math.max(1, this.#left);
  }

  /** @throws QuorateError RESULT_TOO_LARGE */
  take(size: number): void {
    this.#left -= size;
    if (this.#left < 0) {
      throw new QuorateError('RESULT_TOO_LARGE', `the rows of the response exceed ${this.#limit} bytes`, {
        hint: 'Select fewer rows or columns, use a cursor, or raise hrana-max-response-bytes.',
        details: { limitBytes: this.#limit },
      });
    }
  }
}

/** Encodes the number of changed rows and, for inserts, the last rowid. */
export function encodeChanges({ result }: Execution, text: StatementText): string {
  const { changes, lastInsertRowid } = result;
  const rowid = text.isInsert && changes > 0 ? `"${lastInsertRowid}"` : 'null';
  return `"affected_row_count":${changes},"last_insert_rowid":${rowid}`;
}

function encodeIndex({ txId }: Execution): string {
  return txId === undefined ? 'null' : `"${txId}"`;
}

/** Only if the request had the field `quorate`. */
export function encodeReceipt(receipt: ExecutionReceipt | undefined): string {
  if (receipt === undefined) {
    return '';
  }
  const { position, acks, repeated } = receipt;
  return `,"quorate":${JSON.stringify({ position: encodePosition(position), acks, repeated })}`;
}

/** Length up to which the columns of a result do not count towards the size of its response. */
const maxFreeColumnsLength = 256;

/** Encodes a result as JSON. @throws QuorateError RESULT_TOO_LARGE */
export function encodeResult(
  execution: Execution,
  text: StatementText,
  { wantRows, budget }: { readonly wantRows: boolean; readonly budget: ResponseBudget },
): string {
  const { result } = execution;
  const columns = encodeColumns(result);
  if (columns.length > maxFreeColumnsLength) {
    budget.take(columns.length);
  }
  const rows = `"cols":${columns},"rows":${wantRows ? encodeRows(result.rows, budget) : '[]'}`;
  const counts = `"rows_read":0,"rows_written":${result.changes},"query_duration_ms":0`;
  const extension = execution.hasOutputGate ? ',"quorate":{"output_gate":true}' : encodeReceipt(execution.receipt);
  return `{${rows},${encodeChanges(execution, text)},${counts},"replication_index":${encodeIndex(execution)}${extension}}`;
}

export function encodeDescription(description: StatementDescription, text: StatementText): string {
  const parameters = text.parameters.names.map((name) => ({ name }));
  const { isExplain, isReadOnly } = text;
  return `{"params":${JSON.stringify(parameters)},"cols":${encodeColumns(description)},"is_explain":${isExplain},"is_readonly":${isReadOnly}}`;
}

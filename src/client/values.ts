import {
  outcomeOf,
  type Row,
  type RowOptions,
  type SqlParameters,
  type SqlValue,
  type StatementOutcome,
  safeInteger,
  unsupportedValue,
} from '../api/interface.ts';

/** A binary read has their number in two bytes. */
const maxBinaryValues = 0xffff;

/** Hrana values; see docs/hrana.md. */
export type WireValue =
  | { readonly type: 'null' }
  | { readonly type: 'integer'; readonly value: string }
  /** `text`: a number that JSON cannot hold. */
  | { readonly type: 'float'; readonly value: number | null; readonly text?: string }
  | { readonly type: 'text'; readonly value: string }
  | { readonly type: 'blob'; readonly base64: string };

export interface WireResult {
  readonly cols: readonly { readonly name: string | null }[];
  readonly rows: readonly (readonly WireValue[])[];
  readonly affected_row_count: number;
  readonly last_insert_rowid: string | null;
  readonly quorate?:
    | {
        readonly position?: string;
        readonly acks?: number;
        readonly repeated?: boolean;
        readonly output_gate?: boolean;
      }
    | undefined;
}

/** The fields of a statement that carry its parameters. */
export function encodeParameters(parameters: SqlParameters | undefined): object {
  if (parameters === undefined) {
    return {};
  }
  return isList(parameters)
    ? { args: Array.from(parameters, encodeValue) }
    : { named_args: Object.entries(parameters).map(([name, value]) => ({ name, value: encodeValue(value) })) };
}

function isList(parameters: SqlParameters): parameters is readonly SqlValue[] {
  return Array.isArray(parameters);
}

const none: readonly SqlValue[] = [];

/** The values of a binary read; undefined if the statement needs JSON, which also reports unsupported values. */
export function binaryValues(parameters: SqlParameters = none): readonly SqlValue[] | undefined {
  if (!isList(parameters) || parameters.length > maxBinaryValues) {
    return undefined;
  }
  for (const value of parameters) {
    if (!isBinary(value)) {
      return undefined;
    }
  }
  return parameters;
}

function isBinary(value: SqlValue): boolean {
  switch (typeof value) {
    case 'string':
      return true;
    case 'number':
      // An earlier server treats these numbers differently in JSON, and a repeated read must give the same.
      return Number.isFinite(value) && !Object.is(value, -0);
    case 'bigint':
      return BigInt.asIntN(64, value) === value;
    default:
      return value === null || value instanceof Uint8Array;
  }
}

/** @throws QuorateError INVALID_ARGUMENT */
export function encodeValue(value: SqlValue): WireValue {
  switch (typeof value) {
    case 'bigint':
      if (BigInt.asIntN(64, value) !== value) {
        throw unsupportedValue(value);
      }
      return { type: 'integer', value: String(value) };
    case 'number':
      return encodeNumber(value);
    case 'string':
      return { type: 'text', value };
    default:
      break;
  }
  if (value === null) {
    return { type: 'null' };
  }
  if (value instanceof Uint8Array) {
    const base64 = Buffer.from(value.buffer, value.byteOffset, value.byteLength).toString('base64');
    return { type: 'blob', base64 };
  }
  throw unsupportedValue(value);
}

function encodeNumber(value: number): WireValue {
  // JSON has no such numbers. An earlier server refuses the first kind, and reads 0 for the second.
  if (!Number.isFinite(value)) {
    return { type: 'float', value: null, text: String(value) };
  }
  if (Object.is(value, -0)) {
    return { type: 'float', value: 0, text: '-0' };
  }
  return Number.isSafeInteger(value) ? { type: 'integer', value: String(value) } : { type: 'float', value };
}

/** @throws QuorateError INTEGER_OUT_OF_RANGE */
function decodeValue(value: WireValue, bigint: boolean): SqlValue {
  switch (value.type) {
    case 'null':
      return null;
    case 'integer':
      return bigint ? BigInt(value.value) : safeInteger(value.value);
    case 'float':
      return value.text === undefined ? value.value : Number(value.text);
    case 'text':
      return value.value;
    case 'blob':
      return new Uint8Array(Buffer.from(value.base64, 'base64'));
  }
}

/** Converts a result for the caller. @throws QuorateError INTEGER_OUT_OF_RANGE */
export function decodeResult<R extends object = Row>(
  { cols, rows, affected_row_count: changes, last_insert_rowid: rowid }: WireResult,
  options: RowOptions = {},
): StatementOutcome<R> {
  const result = {
    columns: cols.map(({ name }) => name ?? ''),
    rows: rows.map((row) => row.map((value) => decodeValue(value, options.readBigInts === true))),
    changes,
    lastInsertRowid: BigInt(rowid ?? 0),
  };
  return outcomeOf<R>(result, options);
}

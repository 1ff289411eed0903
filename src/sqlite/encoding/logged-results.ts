/**
 * Encodes the results of a transaction that are logged with its idempotency key, so that a client which repeats the write gets the same
 * answer. `docs/internals/operations-format.md` describes the bytes.
 */
import { deserialize, serialize } from 'node:v8';
import type { SqlValue, StatementResult } from '../driver/types.ts';
import { ByteReader, RawText } from './byte-reader.ts';
import { ByteWriter } from './byte-writer.ts';
import type { ReplicaCapabilities } from './later-features.ts';

/**
 * An empty array in the format of `v8.serialize`, which ignores the bytes after it. Earlier versions of Quorate that get such a record
 * therefore find no results in it, instead of failing.
 */
const emptyV8ArrayPrefix = Uint8Array.of(0xff, 0x0f, 0x41, 0x00, 0x24, 0x00, 0x00);

const formatVersion = 1;

/** Earlier versions of Quorate log an array of these with `v8.serialize`. */
type V8Result =
  | readonly [changes: number, lastInsertRowid: bigint, unused: undefined]
  | readonly [
      changes: number,
      lastInsertRowid: bigint,
      columns: StatementResult['columns'],
      columnTypes: StatementResult['columnTypes'],
      rows: StatementResult['rows'],
      unused: undefined,
    ];

/**
 * Encodes results in Quorate's own format, or with `v8.serialize` while a known replica may not read that. Every replica that reports its
 * versions reads Quorate's format.
 */
export function encodeResults(
  results: readonly StatementResult[],
  replicas: readonly ReplicaCapabilities[],
): Uint8Array {
  if (replicas.some(({ versions }) => versions === undefined)) {
    return serialize(results.map(toV8));
  }
  const writer = new ByteWriter(Number.POSITIVE_INFINITY);
  writer.raw(emptyV8ArrayPrefix);
  writer.byte(formatVersion);
  for (const result of results) {
    writeResult(writer, result);
  }
  return writer.bytes.subarray(0, writer.length);
}

/** Returns no results if a later version of Quorate or of V8 has written them. The client still learns that its write is committed. */
export function decodeResults(bytes: Uint8Array): StatementResult[] {
  const reader = new ByteReader(bytes);
  if (!reader.skipIfEqual(emptyV8ArrayPrefix)) {
    return decodeV8(bytes);
  }
  const results: StatementResult[] = [];
  const isReadable = !reader.isAtEnd && reader.byte() === formatVersion;
  while (isReadable && !reader.isAtEnd) {
    results.push(readResult(reader));
  }
  return results;
}

function writeResult(
  writer: ByteWriter,
  { changes, lastInsertRowid, columns, columnTypes, rows }: StatementResult,
): void {
  writer.varint(changes);
  writer.integer(lastInsertRowid);
  writer.varint(columns.length);
  for (const [i, name] of columns.entries()) {
    writer.name(name);
    writer.value(columnTypes[i] ?? null);
  }
  writer.varint(rows.length);
  for (const row of rows) {
    for (const value of row) {
      writer.value(value);
    }
  }
}

function readResult(reader: ByteReader): StatementResult {
  const changes = reader.varint();
  const lastInsertRowid = reader.value() as bigint;
  const columns: string[] = [];
  const columnTypes: (string | null)[] = [];
  for (let remaining = reader.varint(); remaining > 0; remaining--) {
    columns.push(reader.name());
    columnTypes.push(readValue(reader) as string | null);
  }
  const rows = Array.from({ length: reader.varint() }, () => columns.map(() => readValue(reader)));
  return { changes, lastInsertRowid, columns, columnTypes, rows };
}

/** The value as node:sqlite returns it: a string, or bytes that do not share the memory of the record. */
function readValue(reader: ByteReader): SqlValue {
  const value = reader.value();
  if (value instanceof RawText) {
    return Buffer.from(value.bytes).toString();
  }
  return value instanceof Uint8Array ? Uint8Array.from(value) : value;
}

function toV8({ changes, lastInsertRowid, columns, columnTypes, rows }: StatementResult): V8Result {
  return columns.length === 0
    ? [changes, lastInsertRowid, undefined]
    : [changes, lastInsertRowid, columns, columnTypes, rows, undefined];
}

function decodeV8(bytes: Uint8Array): StatementResult[] {
  let results: readonly V8Result[];
  try {
    results = deserialize(bytes);
  } catch {
    return [];
  }
  return results.map(([changes, lastInsertRowid, columns = [], columnTypes = [], rows = []]) => {
    return { changes, lastInsertRowid, columns, columnTypes, rows };
  });
}

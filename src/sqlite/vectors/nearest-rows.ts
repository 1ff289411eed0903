/**
 * The exact search behind `vector_top_k`. Passing a blob from SQLite to JavaScript costs ten times as much as its distance, so SQLite
 * concatenates the vectors of many rows into one.
 */
import type { DatabaseSync } from 'node:sqlite';
import { rowidNames } from '../../sql-text/interface.ts';
import { sqlError } from '../driver/sqlite-errors.ts';
import { closeStatement } from '../driver/sqlite-statement.ts';
import type { SqlValue } from '../driver/types.ts';
import { distancesTo } from './distances.ts';
import { arrayOf, blobSize, parseVector, typeOf, type Vector } from './vector-format.ts';
import { readVectorIndex, type VectorIndex } from './vector-index.ts';

/** Larger blocks of memory are slower to allocate. */
const maxBatch = { bytes: 96 * 1024, rows: 1_000 } as const;

/** The rows of a result are kept in memory, which no limit of SQLite covers. */
const maxResultRows = 100_000;

interface Batch {
  readonly count: number;
  readonly rows: Vector;
  /** One line of JSON for each row. */
  readonly keys: string;
}

interface Candidate {
  readonly key: string;
  readonly distance: number;
}

/**
 * The keys of the nearest rows as a JSON array, the nearest first. A blob is an array with its hexadecimal digits.
 * @throws QuorateError SQL_ERROR
 */
export function nearestRows(db: DatabaseSync, [name, vector = null, k = null]: readonly SqlValue[]): string {
  const query = parseVector(vector);
  const wanted = parseCount(k);
  const index = readVectorIndex(db, String(name));
  if (query.length !== index.dimensions) {
    throw searchError(`dimensions are different: ${query.length} != ${index.dimensions}`);
  }
  if (typeOf(query) !== index.type) {
    throw searchError(`vector type differs from column type: ${typeOf(query)} != ${index.type}`);
  }
  const nearest = wanted === 0 ? [] : search(batchesOf(db, index), index, query, Math.min(wanted, maxResultRows + 1));
  if (nearest.length > maxResultRows) {
    throw searchError(`the result has more than ${maxResultRows} rows; use ORDER BY with a distance instead`);
  }
  return `[${nearest.map(({ key }) => key).join(',')}]`;
}

export function searchError(message: string): Error {
  return sqlError(`vector index(search): ${message}`);
}

function parseCount(k: SqlValue): number {
  if (typeof k !== 'bigint' && !Number.isInteger(k)) {
    const kind = typeof k === 'number' ? 'float' : 'unexpected type of';
    throw searchError(`third parameter (k) must be an integer, but ${kind} value were provided`);
  }
  if (Number(k) < 0) {
    throw searchError('third parameter (k) must be a non-negative integer, but negative value were provided');
  }
  return Number(k);
}

/** Rows at the same distance stay in the order of their keys, and those without a distance come last. */
function search(batches: Iterable<Batch>, { metric }: VectorIndex, query: Vector, wanted: number): Candidate[] {
  const nearestOf = (all: Candidate[]) => all.sort((a, b) => a.distance - b.distance).slice(0, wanted);
  let candidates: Candidate[] = [];
  let limit = Number.POSITIVE_INFINITY;
  for (const batch of batches) {
    let keys: string[] | undefined;
    for (const [row, measured] of distancesTo(metric, query, batch).entries()) {
      const distance = Number.isFinite(measured) ? measured : Number.MAX_VALUE;
      if (distance < limit) {
        keys ??= batch.keys.split('\n');
        candidates.push({ key: keys[row] as string, distance });
      }
    }
    if (candidates.length >= 2 * wanted) {
      candidates = nearestOf(candidates);
      limit = (candidates.at(-1) as Candidate).distance;
    }
  }
  return nearestOf(candidates);
}

function* batchesOf(db: DatabaseSync, index: VectorIndex): Generator<Batch> {
  const { type, dimensions } = index;
  const rowBytes = blobSize(type, dimensions) - blobSize(type, 0);
  const fitting = Math.floor(Math.min(maxBatch.bytes, db.limits.length / 2) / rowBytes);
  const size = Math.max(1, Math.min(maxBatch.rows, fitting));
  const options = { returnArrays: true, readBigInts: true };
  const first = db.prepare(batchSql(index, { rowBytes, size, range: '1' }), options);
  const next = db.prepare(batchSql(index, { rowBytes, size, range: `${index.key} > ?` }), options);
  try {
    let row = first.get() as unknown as BatchRow;
    for (; row[0] > 0; row = next.get(row[1]) as unknown as BatchRow) {
      const [count, , keys, { buffer, byteOffset, length }] = row;
      if (length !== Number(count) * rowBytes) {
        throw searchError('a row has a value that does not fit its column');
      }
      const Elements = arrayOf(type);
      yield {
        count: Number(count),
        keys,
        rows: new Elements(buffer as ArrayBuffer, byteOffset, Number(count) * dimensions),
      };
    }
  } finally {
    closeStatement(first);
    closeStatement(next);
  }
}

type BatchRow = readonly [count: bigint, lastKey: SqlValue, keys: string, elements: Uint8Array];

function batchSql(
  { table, column, key, condition }: VectorIndex,
  { rowBytes, size, range }: { readonly rowBytes: number; readonly size: number; readonly range: string },
): string {
  const keyJson = rowidNames.includes(key) ? 'k' : "iif(typeof(k) = 'blob', json_array(hex(k)), json_quote(k))";
  const elements = `CASE WHEN typeof(${column}) = 'text' THEN vector32(${column})
    WHEN length(${column}) = ${rowBytes} THEN ${column} ELSE substr(${column}, 1, ${rowBytes}) END`;
  return `SELECT count(*), max(k), group_concat(${keyJson}, char(10)), CAST(group_concat(v, '') AS BLOB)
    FROM (SELECT ${key} AS k, ${elements} AS v FROM ${table}
      WHERE ${range} AND ${condition} AND ${column} IS NOT NULL ORDER BY 1 LIMIT ${size})`;
}

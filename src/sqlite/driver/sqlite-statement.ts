/** Helpers for the prepared statements of node:sqlite: an LRU cache, and reading rows within limits. */
import type { StatementSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { BoundedCache } from '../../runtime/interface.ts';
import { firstKeyword } from '../../sql-text/interface.ts';
import type { SqlValue, StatementDescription } from './types.ts';
import type { BoundParameters } from './value-binding.ts';

interface Closable {
  readonly statement: StatementSync;
}

/** Frees a statement immediately if node:sqlite supports it; otherwise the garbage collector does so later. */
export function closeStatement(statement: StatementSync): void {
  const closable = statement as StatementSync & { close?: () => void };
  try {
    closable.close?.();
  } catch (error) {
    // A connection that was closed first has freed its statements already.
    if ((error as NodeJS.ErrnoException).code !== 'ERR_INVALID_STATE') {
      throw error;
    }
  }
}

export function descriptionOf(statement: StatementSync): StatementDescription {
  const columns = statement.columns();
  return { columns: columns.map(({ name }) => name), columnTypes: columns.map(({ type }) => type) };
}

/** An LRU cache of prepared statements by their SQL. An evicted statement is closed. */
export class StatementCache<Entry extends Closable> {
  readonly #entries: BoundedCache<string, Entry>;
  /** The last statement, so that running the same text again needs no lookup. */
  #lastSql = '';
  #lastEntry: Entry | undefined;

  constructor(limit: number) {
    this.#entries = new BoundedCache(limit, (entry, sql) => this.#close(sql, entry));
  }

  get(sql: string): Entry | undefined {
    if (this.#lastEntry !== undefined && this.#lastSql === sql) {
      return this.#lastEntry;
    }
    const entry = this.#entries.use(sql);
    if (entry !== undefined) {
      this.#lastSql = sql;
      this.#lastEntry = entry;
    }
    return entry;
  }

  /** Removes a statement from the cache for a longer use; `set` puts it back. */
  checkOut(sql: string): Entry | undefined {
    const entry = this.#entries.get(sql);
    this.#entries.delete(sql);
    this.#invalidateLast(sql);
    return entry;
  }

  set(sql: string, entry: Entry): void {
    if (firstKeyword(sql) === 'EXPLAIN') {
      // An EXPLAIN is not cached: it runs nothing, so SQLite would not detect a changed schema or changed statistics.
      return;
    }
    const previous = this.#entries.get(sql);
    if (previous !== undefined) {
      this.#close(sql, previous);
    }
    this.#entries.set(sql, entry);
  }

  clear(): void {
    for (const { statement } of this.#entries.values()) {
      closeStatement(statement);
    }
    this.#entries.clear();
    this.#lastEntry = undefined;
  }

  #close(sql: string, { statement }: Entry): void {
    this.#invalidateLast(sql);
    closeStatement(statement);
  }

  #invalidateLast(sql: string): void {
    if (this.#lastSql === sql) {
      this.#lastEntry = undefined;
    }
  }
}

/** Limits on the result of one statement. */
export interface ResultLimits {
  /** Maximum number of rows. Default: no limit. */
  readonly maxRows?: number | undefined;
  /** Maximum total size of the rows, see `rowBytes`. Default: no limit. */
  readonly maxBytes?: number | undefined;
}

/** Collects the rows of a statement as arrays. @throws QuorateError RESULT_TOO_LARGE */
export function collectRows(
  statement: StatementSync,
  bound: BoundParameters,
  { maxRows = Number.POSITIVE_INFINITY, maxBytes = Number.POSITIVE_INFINITY }: ResultLimits,
): (readonly SqlValue[])[] {
  const values = bound as SqlValue[];
  if (Math.min(maxRows, maxBytes) === Number.POSITIVE_INFINITY) {
    return statement.all(...values) as unknown as (readonly SqlValue[])[];
  }
  const rows: (readonly SqlValue[])[] = [];
  let bytes = 0;
  for (const row of iterateStatement(statement, values) as Iterable<readonly SqlValue[]>) {
    rows.push(row);
    bytes += rowBytes(row);
    if (rows.length > maxRows || bytes > maxBytes) {
      const limit = rows.length > maxRows ? `${maxRows} rows` : `${maxBytes} bytes`;
      throw new QuorateError('RESULT_TOO_LARGE', `the result has more than ${limit}`, {
        hint: 'Select fewer rows or columns, or use LIMIT to read page by page.',
      });
    }
  }
  return rows;
}

/**
 * Steps through the rows of a statement. If a value cannot be read (an integer beyond 2^53 as a number), node:sqlite leaves the
 * statement open, and with it a snapshot or a savepoint that cannot be released; so it is closed here.
 */
export function* iterateStatement(statement: StatementSync, values: readonly SqlValue[]): Generator<unknown> {
  const rows = statement.iterate(...values);
  try {
    yield* rows as Iterable<unknown>;
  } catch (error) {
    closeIteratorIgnoringErrors(rows);
    throw error;
  }
}

/** Ends an iteration and ignores errors, because closing a failed statement reports its error again. */
export function closeIteratorIgnoringErrors(rows: { return?(): unknown } | undefined): void {
  try {
    rows?.return?.();
  } catch {
    // The caller gets the first error.
  }
}

/** Bytes that a row and each of its values count besides text and blobs: what they take in memory and in a response. */
const emptyRowBytes = 64;
const emptyValueBytes = 32;

/** Approximate size of a row. */
export function rowBytes(values: readonly SqlValue[]): number {
  let bytes = emptyRowBytes + values.length * emptyValueBytes;
  for (const value of values) {
    bytes += typeof value === 'string' || value instanceof Uint8Array ? value.length : 0;
  }
  return bytes;
}

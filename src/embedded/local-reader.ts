import { checkOptions, type Row, type SqlParameters } from '../api/interface.ts';
import {
  contentPath,
  type OutputGate,
  type Position,
  type ReadSnapshot,
  type SharedPositions,
  sqlitePath,
} from '../database/interface.ts';
import { isQuorateError, QuorateError } from '../errors/interface.ts';
import type { Clock } from '../runtime/interface.ts';
import { type ConnectionSettings, counterFunctions, ReadConnection } from '../sqlite/interface.ts';
import { EarlierReader } from './deprecated-methods.ts';
import type { HandleCounters } from './handle-counters.ts';
import type { Snapshot, SyncReadOptions } from './types.ts';

export interface LocalReaderOptions {
  readonly name: string;
  /** Folder of the database. */
  readonly directory: string;
  readonly positions: SharedPositions;
  readonly clock: Clock;
  /** Pragmas of the handle. */
  readonly settings: ConnectionSettings;
  readonly counters: HandleCounters;
}

/** Reads on the caller's thread, over its own read-only connection. */
export class LocalReader extends EarlierReader implements Snapshot {
  readonly #name: string;
  readonly #clock: Clock;
  readonly #positions: SharedPositions;
  readonly #directory: string;
  readonly #settings: ConnectionSettings;
  readonly #counters: HandleCounters;
  #content: number;
  #opened: ReadConnection;
  #closed = false;
  #inSnapshot = false;

  /** @throws QuorateError IO_ERROR, DATABASE_CORRUPT */
  constructor({ name, directory, positions, clock, settings, counters }: LocalReaderOptions) {
    super();
    this.#name = name;
    this.#clock = clock;
    this.#directory = directory;
    this.#settings = settings;
    this.#counters = counters;
    this.#positions = positions;
    this.#content = positions.get('content');
    this.#opened = this.#open();
  }

  #open(): ReadConnection {
    const connection = ReadConnection.open(this.#path, { settings: this.#settings });
    connection.define(functionsOf(this.#counters));
    return connection;
  }

  get #path(): string {
    return sqlitePath(contentPath(this.#directory, this.#positions.get('content')));
  }

  /**
   * Reopens the connection after a snapshot has replaced the file, or when a full disk has room again, but never inside a
   * snapshot.
   */
  get #connection(): ReadConnection {
    this.#positions.requireCurrent();
    const content = this.#positions.get('content');
    if ((content !== this.#content || this.#opened.isSingleUse) && !this.#inSnapshot) {
      this.#opened.close();
      this.#content = content;
      this.#opened = this.#open();
    }
    return this.#opened;
  }

  allSync<R extends object = Row>(sql: string, args?: SqlParameters, given?: SyncReadOptions): R[] {
    this.requireOpen();
    const options = checkOptions(given);
    return options?.timeoutMs === undefined
      ? (this.#connection.all(sql, args, options) as R[])
      : this.#within<R>(options.timeoutMs, this.#connection.each(sql, args, options));
  }

  getSync<R extends object = Row>(sql: string, args?: SqlParameters, given?: SyncReadOptions): R | undefined {
    this.requireOpen();
    const options = checkOptions(given);
    return options?.timeoutMs === undefined
      ? (this.#connection.get(sql, args, options) as R | undefined)
      : this.#within<R>(options.timeoutMs, this.#connection.each(sql, args, options), 1)[0];
  }

  /** Rows that a pragma returns; undefined for a pragma that writes. */
  pragma<R extends object = Row>(sql: string, options?: SyncReadOptions): R[] | undefined {
    try {
      return this.allSync<R>(sql, undefined, options);
    } catch (error) {
      if (isQuorateError(error) && error.code === 'READ_ONLY_QUERY') {
        return undefined;
      }
      throw error;
    }
  }

  /** The position of the state that reads see. */
  position(): Position {
    return this.#connection.visiblePosition();
  }

  /** Runs `read` in one read transaction. Nested snapshots share it. */
  snapshot<T>(read: (snapshot: Snapshot) => T, gate: OutputGate): T {
    this.requireOpen();
    if (this.#inSnapshot) {
      return synchronous(read(this));
    }
    const connection = this.#connection;
    this.#inSnapshot = true;
    try {
      return connection.snapshot(() => {
        // The first read fixes the state, which must be committed before the program sees any of it.
        gate.passSync(() => connection.visiblePosition());
        return synchronous(read(this));
      });
    } finally {
      this.#inSnapshot = false;
    }
  }

  /** Pins the current committed state on a separate connection. */
  pin(): ReadSnapshot {
    this.requireOpen();
    this.#positions.requireCurrent();
    const connection = ReadConnection.open(this.#path);
    const { txId, term } = connection.pin();
    return {
      position: { txId, term },
      query: async (statement, options) => connection.query(statement, options),
      describe: async (sql) => connection.describe(sql),
      release: () => connection.close(),
    };
  }

  /** Idempotent. */
  close(): void {
    if (!this.#closed) {
      this.#closed = true;
      this.#opened.close();
    }
  }

  /** @throws QuorateError DATABASE_UNLOADED */
  requireOpen(): void {
    if (this.#closed) {
      throw handleClosed(this.#name);
    }
  }

  /** SQLite cannot be interrupted on this thread, so the deadline is checked after every row. */
  #within<R extends object>(timeoutMs: number, found: Iterable<Row>, maxRows = Number.POSITIVE_INFINITY): R[] {
    const deadline = this.#clock.monotonicMs() + timeoutMs;
    const rows: R[] = [];
    for (const row of found) {
      rows.push(row as R);
      if (rows.length >= maxRows) {
        break;
      }
      if (this.#clock.monotonicMs() > deadline) {
        throw new QuorateError('QUERY_TIMEOUT', `the query exceeded its time limit of ${timeoutMs} ms`, {
          hint: 'Speed it up (add an index or a LIMIT), or raise timeoutMs.',
          details: { timeoutMs },
        });
      }
    }
    return rows;
  }
}

/** Outside the class, so that the functions of a connection do not refer to the connection. */
function functionsOf(counters: HandleCounters) {
  return counterFunctions(() => counters.current);
}

/** Error for a closed handle or database. */
export function handleClosed(name: string): QuorateError {
  return new QuorateError('DATABASE_UNLOADED', `database ${name} or this handle to it is closed`, {
    hint: 'Open it again: await node.database(name).',
  });
}

/** An asynchronous function would still be running after the snapshot has ended. */
function synchronous<T>(value: T): T {
  if (value instanceof Promise) {
    value.catch(() => {});
    throw new QuorateError('INVALID_ARGUMENT', 'the function given to snapshot() must be synchronous', {
      hint: 'Only read inside it: return the rows, and await other work afterwards.',
    });
  }
  return value;
}

import native from 'node:sqlite';
import { readStatements, type SqlValue, type StatementKind, sqlWithValues, tokenize } from '../../sqlite/interface.ts';
import type { EngineStatement, ResultColumn } from '../better-sqlite3/engine.ts';
import { nodeError, requireType, unsupported } from './errors.ts';
import { type Cursor, FileConnection } from './file-connection.ts';
import { Binder, programValue, type ValueOptions } from './values.ts';

type Values = readonly SqlValue[];

/** How many rows an iteration keeps in memory when its connection writes. */
const maxBufferedRows = 1_000_000;

/** A prepared statement of a replicated database, with the methods of `node:sqlite`. */
export class StatementSync {
  readonly #connection: FileConnection;
  readonly #statement: EngineStatement;
  readonly #kind: StatementKind;
  readonly #source: string;
  readonly #binder: Binder;
  readonly #options: ValueOptions;
  /** Those of the last execution. */
  #values: Values = [];
  #iterator: StatementSyncIterator | undefined;
  #isClosed = false;

  constructor(connection: FileConnection, source: string, options: ValueOptions) {
    if (!(connection instanceof FileConnection)) {
      throw nodeError('ERR_ILLEGAL_CONSTRUCTOR', 'Illegal constructor');
    }
    const [text] = readStatements(source);
    if (text === undefined) {
      throw nodeError('ERR_INVALID_ARG_VALUE', 'The SQL query contains no statements.');
    }
    this.#connection = connection;
    this.#statement = connection.use((engine) => engine.prepare(text.sql));
    this.#kind = text.kind;
    this.#source = source;
    this.#binder = new Binder(this.#statement.parameters);
    this.#options = options;
  }

  /** Databases in memory return the statements of Node.js. */
  static [Symbol.hasInstance](value: unknown): boolean {
    return #statement in Object(value) || value instanceof native.StatementSync;
  }

  /** The text up to the end of its first statement; the rest is ignored. */
  get sourceSQL(): string {
    this.#requireOpen();
    const tokens = tokenize(this.#source);
    const start = tokens.find(({ text }) => text !== ';')?.start ?? 0;
    const end = start + (readStatements(this.#source)[0]?.sql.length ?? 0);
    return this.#source.slice(0, tokens.find((token) => token.text === ';' && token.start >= end)?.end);
  }

  get expandedSQL(): string {
    return sqlWithValues(this.sourceSQL, this.#statement.parameters, this.#values);
  }

  run(...args: unknown[]): object {
    const values = this.#bind(args);
    const own = this.#connection.execute(this.#kind, () => this.#statement.run(values));
    // A statement that cannot change rows reports the number of the last one that could.
    const { changes, lastInsertRowid } = this.#connection.engine.lastChange ?? own;
    return {
      changes: programValue(BigInt(changes), this.#options),
      lastInsertRowid: programValue(lastInsertRowid, this.#options),
    };
  }

  get(...args: unknown[]): object | undefined {
    const values = this.#bind(args);
    return this.#query(values, () => {
      const row = this.#statement.get(values, true);
      return row && this.#shape(row, this.#statement.columns);
    });
  }

  all(...args: unknown[]): object[] {
    const values = this.#bind(args);
    const shaped = this.#query(values, () => {
      const rows = this.#statement.all(values, true);
      const { columns } = this.#statement;
      return rows.map((row) => this.#shape(row, columns));
    });
    return shaped ?? [];
  }

  iterate(...args: unknown[]): IterableIterator<object> {
    // The statement runs at the first `next`, when the program may have changed its buffers.
    const values = this.#bind(args).map((value) => (value instanceof Uint8Array ? value.slice() : value));
    const iterator = new StatementSyncIterator(this.#connection, this.#rows(values), () => {
      this.#requireOpen();
      if (this.#iterator !== iterator) {
        throw nodeError('ERR_INVALID_STATE', 'iterator was invalidated');
      }
    });
    this.#iterator = iterator;
    return iterator;
  }

  *#rows(values: Values): Generator<object, undefined> {
    const rows = this.#query(values, () => this.#statement.iterate(values, true));
    const next = () => this.#connection.use(() => rows?.next().value as Values | undefined);
    let columns: readonly string[] | undefined;
    try {
      for (let row = next(); row !== undefined; row = next()) {
        columns ??= this.#statement.columns;
        yield this.#shape(row, columns);
      }
    } finally {
      rows?.return?.();
    }
    return undefined;
  }

  columns(): ResultColumn[] {
    this.#requireOpen();
    const columns = this.#statement.isReader ? this.#connection.use(() => this.#statement.describe()) : [];
    return columns.map(({ column, database, name, table, type }) =>
      withoutPrototype({ column, database, name, table, type }),
    );
  }

  setAllowBareNamedParameters(enabled: boolean): void {
    this.#options.allowBareNamedParameters = this.#checked(enabled, 'allowBareNamedParameters');
  }

  setAllowUnknownNamedParameters(enabled: boolean): void {
    this.#options.allowUnknownNamedParameters = this.#checked(enabled, 'enabled');
  }

  setReadBigInts(enabled: boolean): void {
    this.#options.readBigInts = this.#checked(enabled, 'readBigInts');
  }

  setReturnArrays(enabled: boolean): void {
    this.#options.returnArrays = this.#checked(enabled, 'returnArrays');
  }

  stat(): never {
    throw unsupported('the counters of a statement', 'Use EXPLAIN QUERY PLAN.');
  }

  resetStats(): never {
    return this.stat();
  }

  close(): void {
    this.#reset();
    this.#isClosed = true;
  }

  [Symbol.dispose](): void {
    if (!this.#isClosed && this.#connection.isOpen) {
      this.close();
    }
  }

  #checked(enabled: boolean, name: string): boolean {
    this.#requireOpen();
    requireType(enabled, 'boolean', name);
    return enabled;
  }

  #requireOpen(): void {
    if (this.#isClosed || !this.#connection.isOpen) {
      throw nodeError('ERR_INVALID_STATE', 'statement has been finalized');
    }
  }

  #reset(): void {
    this.#requireOpen();
    this.#connection.requireFree();
    this.#iterator?.release();
    this.#iterator = undefined;
  }

  #bind(args: readonly unknown[]): Values {
    this.#reset();
    this.#values = this.#binder.bind(args, this.#options);
    return this.#values;
  }

  /** Programs also ask for the rows of statements that have none, such as BEGIN, which the engine can only run. */
  #query<Result>(values: Values, read: () => Result): Result | undefined {
    return this.#connection.execute(
      this.#kind,
      this.#statement.isReader ? read : () => void this.#statement.run(values),
    );
  }

  #shape(values: Values, columns: readonly string[]): object {
    if (this.#options.returnArrays) {
      return values.map((value) => programValue(value, this.#options));
    }
    const row: Record<string, SqlValue> = Object.create(null);
    for (let index = 0; index < columns.length; index += 1) {
      row[columns[index] as string] = programValue(values[index] as SqlValue, this.#options);
    }
    return row;
  }
}

function withoutPrototype<const Properties extends object>(properties: Properties): Properties {
  return Object.assign(Object.create(null), properties);
}

/** The rows of one execution, one by one. */
class StatementSyncIterator extends Iterator<object, null> implements Cursor {
  readonly #connection: FileConnection;
  readonly #requireValid: () => void;
  #rows: Generator<object, undefined>;
  #hasStarted = false;

  constructor(connection: FileConnection, rows: Generator<object, undefined>, requireValid: () => void) {
    super();
    this.#connection = connection;
    this.#rows = rows;
    this.#requireValid = requireValid;
  }

  next(): IteratorResult<object, null> {
    this.#requireValid();
    this.#connection.requireFree();
    const { done, value } = this.#rows.next();
    if (!this.#hasStarted) {
      this.#hasStarted = true;
      this.#connection.cursors.add(this);
    }
    return done ? this.return() : withoutPrototype({ done: false, value });
  }

  override return(): IteratorResult<object, null> {
    this.release();
    return withoutPrototype({ done: true, value: null });
  }

  buffer(): void {
    this.#connection.cursors.delete(this);
    const rows: object[] = [];
    try {
      for (const row of this.#rows) {
        if (rows.push(row) > maxBufferedRows) {
          throw unsupported(
            `writing while an iteration has over ${maxBufferedRows} rows left`,
            'Read with a second connection.',
          );
        }
      }
      this.#rows = replay(rows);
    } catch (error) {
      // The error belongs to the iteration, not to the write that interrupts it.
      this.#rows = replay(rows.length > maxBufferedRows ? [] : rows, { error });
    }
  }

  release(): void {
    this.#connection.cursors.delete(this);
    this.#rows.return(undefined);
  }
}

function* replay(rows: readonly object[], failure?: { readonly error: unknown }): Generator<object, undefined> {
  yield* rows;
  if (failure !== undefined) {
    throw failure.error;
  }
  return undefined;
}

import path from 'node:path';
import { inspect } from 'node:util';
import { nodeFileSystem } from '../../runtime/interface.ts';
import { readStatements, requireNodeFeatures } from '../../sqlite/interface.ts';
import type { Health } from '../types.ts';
import { Connection } from './connection.ts';
import { PendingCopy, requireReplaceable } from './database-copies.ts';
import type { Engine } from './engine.ts';
import { openFile } from './file-node.ts';
import {
  type AggregateOptions,
  booleanOption,
  type FunctionOptions,
  programAggregate,
  programFunction,
} from './functions.ts';
import { MemoryEngine } from './memory-engine.ts';
import { usualTimeoutMs } from './node-settings.ts';
import { processGate } from './process-gate.ts';
import { converted, SqliteError, sqliteError } from './sqlite-error.ts';
import { type BindParameters, isOn, Statement } from './statement.ts';
import { makeTransaction, type TransactionFunction } from './transaction.ts';

export interface DatabaseOptions {
  /** Refuse writes. */
  readonly readonly?: boolean | undefined;
  /** Fail instead of creating a database. */
  readonly fileMustExist?: boolean | undefined;
  /** How long a statement waits for others that have locked the database, in milliseconds. Default 5000; with a bucket, longer than a failover. */
  readonly timeout?: number | undefined;
  /** Called with the SQL of each statement. */
  readonly verbose?: ((message?: unknown, ...additional: unknown[]) => void) | null | undefined;
  /** Accepted for compatibility: there is no binary to load. */
  readonly nativeBinding?: string | object | null | undefined;
}

export interface BackupProgress {
  readonly totalPages: number;
  readonly remainingPages: number;
}

export interface BackupOptions {
  readonly attached?: string;
  readonly progress?: ((progress: BackupProgress) => number | undefined) | null;
}

/** A database with the interface of better-sqlite3, whose writes are replicated. */
export class Database {
  /** The path as it was given. */
  declare readonly name: string;
  declare readonly open: boolean;
  declare readonly inTransaction: boolean;
  declare readonly readonly: boolean;
  /** Whether it is in memory, so that nothing is replicated. */
  declare readonly memory: boolean;
  readonly #connection: Connection;

  constructor(filename?: string | Uint8Array, options?: DatabaseOptions) {
    const { engine, log, ...properties } = openEngine(filename ?? '', options ?? {});
    const file = properties.memory ? undefined : path.resolve(properties.name.trim());
    const connection = new Connection(engine, log, file);
    this.#connection = connection;
    const getters = {
      name: () => properties.name,
      open: () => connection.isOpen,
      inTransaction: () => connection.inTransaction,
      readonly: () => properties.readonly,
      memory: () => properties.memory,
    };
    for (const [name, get] of Object.entries(getters)) {
      Object.defineProperty(this, name, { get, enumerable: true });
    }
  }

  prepare<Bound extends BindParameters = unknown[], Row = unknown>(source: string): Statement<Bound, Row> {
    return this.#prepare(source) as Statement<never, Row> as Statement<Bound, Row>;
  }

  #prepare(source: string, kind?: 'pragma' | 'explain'): Statement {
    requireText(source, 'first');
    const connection = this.#connection;
    connection.requireOpen();
    connection.requireFree();
    const [text, ...others] = readStatements(source);
    if (text === undefined) {
      throw new RangeError('The supplied SQL string contains no statements');
    }
    if (others.length > 0) {
      throw new RangeError('The supplied SQL string contains more than one statement');
    }
    const statement = converted(() => connection.prepare(text.sql));
    return new Statement({ connection, database: this, source, statement, parameters: text.parameters, kind });
  }

  exec(source: string): this {
    requireText(source, 'first');
    const connection = this.#connection;
    connection.requireOpen();
    connection.requireFree();
    connection.requireNoIteratorsUnlessUnsafe();
    for (const { sql, parameters } of readStatements(source)) {
      const statement = converted(() => connection.prepare(sql));
      connection.run(sql, () => statement.run(new Array<null>(parameters.names.length).fill(null)));
    }
    return this;
  }

  /** Returns a function that runs `action` in a transaction, or inside one in a savepoint. */
  transaction<F extends (...args: never[]) => unknown>(action: F): TransactionFunction<F> {
    return makeTransaction(this, action);
  }

  pragma(source: string, options?: { readonly simple?: boolean | undefined } | null): unknown {
    requireText(source, 'first');
    const given = requireOptions(options, 'second argument to be an options object');
    const isSimple = booleanOption(given, 'simple');
    this.#connection.requireNoIteratorsUnlessUnsafe();
    const statement = this.#prepare(`PRAGMA ${source}`, 'pragma');
    return isSimple ? statement.pluck().get() : statement.all();
  }

  explain(source: string): unknown[] {
    requireText(source, 'first');
    return this.#prepare(`EXPLAIN ${source}`, 'explain').all();
  }

  function(name: string, call: (...values: never[]) => unknown): this;
  function(name: string, options: FunctionOptions | null, call: (...values: never[]) => unknown): this;
  function(...args: unknown[]): this {
    const defined = programFunction(args, this.#connection);
    return this.#whenIdle(() => this.#connection.define(defined));
  }

  aggregate(name: string, options: AggregateOptions): this {
    const defined = programAggregate(name, options, this.#connection);
    return this.#whenIdle(() => this.#connection.define(defined));
  }

  /** @throws TypeError always: Node.js offers no virtual tables */
  table(): never {
    throw new TypeError('quorate/better-sqlite3 has no virtual tables of the program. Insert the rows into a table');
  }

  /** @throws TypeError always: replicas may not have the extension */
  loadExtension(): never {
    throw new TypeError('quorate/better-sqlite3 cannot load extensions, because replicas may not have them');
  }

  /** Copies the database to a SQLite file while it is in use. */
  async backup(filename: string, options?: BackupOptions | null): Promise<BackupProgress> {
    requireText(filename, 'first');
    const { progress, attached = 'main' } = requireOptions(options, 'second argument to be an options object');
    const file = filename.trim();
    if (file === '' || file === ':memory:') {
      throw new TypeError(
        file === '' ? 'Backup filename cannot be an empty string' : 'Invalid backup filename ":memory:"',
      );
    }
    requireMain(attached);
    if (progress !== undefined && progress !== null && typeof progress !== 'function') {
      throw new TypeError('Expected the "progress" option to be a function');
    }
    if (!nodeFileSystem.existsSync(path.dirname(file))) {
      throw new TypeError('Cannot save backup because the directory does not exist');
    }
    try {
      return await this.#copyTo(file, progress ?? undefined);
    } catch (error) {
      throw sqliteError(error);
    }
  }

  async #copyTo(file: string, progress: NonNullable<BackupOptions['progress']> | undefined): Promise<BackupProgress> {
    const connection = this.#connection;
    if (connection.isBusy) {
      // The caller is a function of a running statement.
      await Promise.resolve();
    }
    connection.requireOpen();
    requireReplaceable(file);
    const totalPages = Number(connection.engine.prepare('PRAGMA page_count').get([], false)?.[0]);
    progress?.({ totalPages, remainingPages: totalPages });
    connection.requireOpen();
    using copy = new PendingCopy(file);
    await connection.engine.exportTo(copy.path);
    copy.place();
    return { totalPages, remainingPages: 0 };
  }

  /** The database as the content of a SQLite file. */
  serialize(options?: { readonly attached?: string } | null): Buffer {
    const { attached = 'main' } = requireOptions(options, 'first argument to be an options object');
    requireMain(attached);
    let content: Uint8Array = new Uint8Array();
    this.#whenIdle(() => {
      content = this.#connection.engine.serialize();
    });
    return Buffer.from(content.buffer, content.byteOffset, content.byteLength);
  }

  /** Whether statements that are prepared from now on return integers as `bigint`. */
  defaultSafeIntegers(...toggle: [toggle?: boolean]): this {
    this.#connection.safeIntegers = isOn(toggle);
    return this;
  }

  /** Allows writes during an iteration. */
  unsafeMode(...toggle: [toggle?: boolean]): this {
    this.#connection.requireOpen();
    this.#connection.isUnsafe = isOn(toggle);
    this.#connection.engine.allowUnsafe(this.#connection.isUnsafe);
    return this;
  }

  /** What is wrong with the node of this file now, for a health check. better-sqlite3 has no such method. */
  health(): Health {
    this.#connection.requireOpen();
    return converted(() => this.#connection.engine.health());
  }

  /**
   * With `output-gate`, resolves when all that this process has written or read is acknowledged; otherwise at once. Call it before output
   * that the gate cannot hold, such as a file. Rejects after 30 s.
   */
  durable(): Promise<void> {
    return processGate().durable();
  }

  /** Rolls back an open transaction. After the last connection to a file, other programs can copy or change it. */
  close(): this {
    if (this.#connection.isOpen) {
      this.#connection.requireFree();
      this.#connection.requireNoIterators();
      this.#connection.isOpen = false;
      converted(() => this.#connection.engine.close());
    }
    return this;
  }

  [inspect.custom](): object {
    return Object.assign(Object.create(Object.getPrototypeOf(this), { [inspect.custom]: { value: undefined } }), this);
  }

  #whenIdle(action: () => void): this {
    this.#connection.requireOpen();
    this.#connection.requireFree();
    this.#connection.requireNoIterators();
    converted(action);
    return this;
  }
}

interface OpenedEngine {
  readonly engine: Engine;
  readonly log: ((sql: string) => void) | undefined;
  readonly name: string;
  readonly readonly: boolean;
  readonly memory: boolean;
}

function openEngine(given: string | Uint8Array, options: DatabaseOptions): OpenedEngine {
  const content = typeof given === 'string' ? undefined : given;
  if (content !== undefined && !(content instanceof Uint8Array)) {
    throw new TypeError('Expected first argument to be a string');
  }
  const name = typeof given === 'string' ? given : ':memory:';
  const settings = readOptions(options);
  const { readonly, fileMustExist, timeout: timeoutMs, verbose } = settings;
  const file = name.trim();
  const memory = file === '' || file === ':memory:';
  if (readonly && memory && content === undefined) {
    throw new TypeError('In-memory/temporary databases cannot be readonly');
  }
  if (!memory && !nodeFileSystem.existsSync(path.dirname(file))) {
    throw new TypeError('Cannot open database because the directory does not exist');
  }
  const engine = converted(() => {
    requireNodeFeatures();
    return memory
      ? new MemoryEngine({ content, readonly, timeoutMs: timeoutMs ?? usualTimeoutMs, doubleQuotedStrings: false })
      : openFile(file, { readonly, fileMustExist, timeoutMs, doubleQuotedStrings: false });
  });
  return { engine, log: verbose ?? undefined, name, readonly, memory };
}

function readOptions(options: DatabaseOptions) {
  if (typeof options !== 'object') {
    throw new TypeError('Expected second argument to be an options object');
  }
  if ('readOnly' in options) {
    throw new TypeError('Misspelled option "readOnly" should be "readonly"');
  }
  if ('memory' in options) {
    throw new TypeError('Option "memory" was removed in v7.0.0 (use ":memory:" filename instead)');
  }
  const { timeout, verbose } = options;
  const readonly = booleanOption(options, 'readonly');
  const fileMustExist = booleanOption(options, 'fileMustExist');
  if (timeout !== undefined && (!Number.isInteger(timeout) || timeout < 0)) {
    throw new TypeError('Expected the "timeout" option to be a positive integer');
  }
  if (timeout !== undefined && timeout > 0x7fffffff) {
    throw new RangeError('Option "timeout" cannot be greater than 2147483647');
  }
  if (verbose !== undefined && verbose !== null && typeof verbose !== 'function') {
    throw new TypeError('Expected the "verbose" option to be a function');
  }
  return { readonly, fileMustExist, timeout, verbose };
}

function requireText(value: unknown, position: string): void {
  if (typeof value !== 'string') {
    throw new TypeError(`Expected ${position} argument to be a string`);
  }
}

function requireOptions<Options extends object>(options: Options | null | undefined, what: string): Partial<Options> {
  if (options !== undefined && options !== null && typeof options !== 'object') {
    throw new TypeError(`Expected ${what}`);
  }
  return options ?? {};
}

/** Other databases cannot be attached. */
function requireMain(attached: unknown): void {
  if (typeof attached !== 'string') {
    throw new TypeError('Expected the "attached" option to be a string');
  }
  if (attached === '') {
    throw new TypeError('The "attached" option cannot be an empty string');
  }
  if (attached !== 'main') {
    throw new SqliteError(`unknown database ${attached}`, 'SQLITE_ERROR');
  }
}

import native from 'node:sqlite';
import { hasVectorSyntax, readStatements, registerVectorFunctions, withVectorSyntax } from '../../sqlite/interface.ts';
import {
  PendingCopy,
  prepareNativeCopy,
  requireReplaceable,
  targetQueryOf,
} from '../better-sqlite3/database-copies.ts';
import { processGate } from '../better-sqlite3/process-gate.ts';
import type { Health } from '../types.ts';
import { engineError, nodeError, requireType, resultError, unsupported } from './errors.ts';
import { FileConnection, type FileLocation, locate, requireFolderOf } from './file-connection.ts';
import { StatementSync } from './statement.ts';
import { TagStore } from './tag-store.ts';
import { type Callback, programAggregate, programFunction, type ValueOptions } from './values.ts';

type PathLike = string | Buffer | URL;
type Native = native.DatabaseSync;

const defaultValueOptions: Readonly<ValueOptions> = {
  readBigInts: false,
  returnArrays: false,
  allowBareNamedParameters: true,
  allowUnknownNamedParameters: false,
};

const limitsHint = 'All connections share one writer; set its limits in the settings of the file.';

/** Gives `backup` the database behind a connection. */
let sourceOf: (db: DatabaseSync) => FileConnection | Native;

/** A connection with the interface of `node:sqlite`. Writes to a file are replicated. */
export class DatabaseSync {
  /** The database itself if it is in memory. For a file, an empty one, with which Node.js checks arguments and whether it is open. */
  readonly #native: Native;
  readonly #location: FileLocation | undefined;
  readonly #options: native.DatabaseSyncOptions;
  /** Present while a file is open. */
  #file: FileConnection | undefined;
  #openings = 0;

  static {
    sourceOf = (db) => {
      db.#requireOpen();
      return db.#file ?? db.#native;
    };
  }

  constructor(path: PathLike, ...options: [options?: native.DatabaseSyncOptions]) {
    this.#location = locate(checkedPath(path));
    this.#native = new native.DatabaseSync(this.#location === undefined ? path : ':memory:', ...options);
    this.#options = { ...options[0] };
    Object.defineProperty(this, Symbol.for('sqlite-type'), { value: 'node:sqlite', enumerable: true });
    if (this.#native.isOpen) {
      this.#openFile();
    }
  }

  get isOpen(): boolean {
    return this.#native.isOpen;
  }

  get isTransaction(): boolean {
    return this.#file?.engine.inTransaction ?? this.#native.isTransaction;
  }

  get limits(): native.DatabaseLimits {
    const set = () => {
      throw unsupported('setting limits', limitsHint);
    };
    return this.#location === undefined ? this.#native.limits : new Proxy({ ...this.#native.limits }, { set });
  }

  open(): void {
    this.#native.open();
    this.#openings += 1;
    this.#openFile();
  }

  #openFile(): void {
    try {
      if (Object.values(this.#options.limits ?? {}).some((limit) => limit !== undefined)) {
        this.#inMemory('setting limits', limitsHint);
      }
      if (this.#location === undefined) {
        registerVectorFunctions(this.#native);
      } else {
        this.#file = FileConnection.open(this.#location, this.#options);
      }
    } catch (error) {
      this.#native.close();
      throw error;
    }
  }

  close(): void {
    const file = this.#file;
    file?.requireFree();
    this.#native.close();
    this.#file = undefined;
    file?.close();
  }

  [Symbol.dispose](): void {
    if (this.isOpen) {
      this.close();
    }
  }

  prepare(sql: string, options: native.PrepareOptions = {}): native.StatementSync {
    if (this.#file === undefined) {
      return this.#prepareInMemory(sql, options);
    }
    requireType(sql, 'string', 'sql');
    requireType(options, 'object', 'options');
    const chosen = { ...defaultValueOptions };
    for (const name of Object.keys(chosen) as (keyof ValueOptions)[]) {
      chosen[name] = options[name] ?? this.#options[name] ?? chosen[name];
      requireType(chosen[name], 'boolean', `options.${name}`);
    }
    return new StatementSync(this.#file, sql, chosen) as unknown as native.StatementSync;
  }

  exec(source: string): void {
    if (this.#file === undefined) {
      this.#execInMemory(source);
      return;
    }
    requireType(source, 'string', 'sql');
    for (const { sql, kind, parameters } of readStatements(source)) {
      const values = parameters.names.map(() => null);
      this.#file.execute(kind, (engine) => {
        const statement = engine.prepare(sql);
        // `run` would stop a query at its first row, and miss the errors and function calls of later ones.
        return kind === 'read' ? statement.all(values, true) : statement.run(values);
      });
    }
  }

  #prepareInMemory(sql: string, options: native.PrepareOptions): native.StatementSync {
    const statement = this.#native.prepare(hasVectorSyntax(sql) ? withVectorSyntax(this.#native, sql) : sql, options);
    const targetQuery = targetQueryOf(sql.trimStart());
    if (targetQuery !== undefined) {
      const target = this.#native.prepare(targetQuery, { ...options, returnArrays: true });
      for (const method of ['run', 'get', 'all'] as const) {
        const copy: (...values: never[]) => unknown = statement[method].bind(statement);
        const value = (...values: never[]) => {
          prepareNativeCopy(target.get(...values)?.[0]);
          return copy(...values);
        };
        Object.defineProperty(statement, method, { value });
      }
    }
    return statement;
  }

  #execInMemory(source: string): void {
    if (!hasVectorSyntax(source) && !/\bVACUUM\b/i.test(source)) {
      this.#native.exec(source);
      return;
    }
    // A vector index is rewritten for its table, which an earlier statement may create.
    for (const { sql } of readStatements(source)) {
      if (targetQueryOf(sql) === undefined) {
        this.#native.exec(withVectorSyntax(this.#native, sql));
      } else {
        this.#prepareInMemory(sql, {}).run();
      }
    }
  }

  function(name: string, ...args: [Callback] | [native.FunctionOptions, Callback]): void {
    this.#native.function(name, ...(args as [never]));
    const [options, call] = args.length === 1 ? [{}, args[0]] : args;
    const file = this.#file;
    file?.use((engine) => engine.define(programFunction(name, options, call, file.functionErrors)));
  }

  aggregate(name: string, options: native.AggregateOptions): void {
    this.#native.aggregate(name, options);
    const file = this.#file;
    file?.use((engine) => engine.define(programAggregate(name, options, file.functionErrors)));
  }

  createTagStore(...maxSize: [maxSize?: number]): TagStore {
    return new TagStore(this, this.#native.createTagStore(...maxSize).capacity, () => {
      this.#requireOpen();
      return this.#openings;
    });
  }

  location(name = 'main'): string | null {
    return this.#file !== undefined && name === 'main' ? this.#file.file : this.#native.location(name);
  }

  serialize(name = 'main'): Uint8Array {
    return this.#file !== undefined && name === 'main'
      ? new Uint8Array(this.#file.use((engine) => engine.serialize()))
      : this.#native.serialize(name);
  }

  /** What is wrong with the node of this file now. */
  health(): Health {
    this.#requireOpen();
    return this.#file?.use((engine) => engine.health()) ?? { isHealthy: true, problems: [] };
  }

  durable(): Promise<void> {
    return processGate().durable();
  }

  enableDefensive(active: boolean): void {
    this.#native.enableDefensive(active);
  }

  enableLoadExtension(allow: boolean): void {
    this.#native.enableLoadExtension(allow);
  }

  loadExtension(...args: Parameters<Native['loadExtension']>): void {
    this.#inMemory('loadExtension()', 'Replicas may not have the extension.').loadExtension(...args);
  }

  createSession(...args: Parameters<Native['createSession']>): native.Session {
    return this.#inMemory('createSession()', 'Use a change stream.').createSession(...args);
  }

  applyChangeset(...args: Parameters<Native['applyChangeset']>): boolean {
    return this.#inMemory('applyChangeset()', 'Write the rows with SQL.').applyChangeset(...args);
  }

  deserialize(...args: Parameters<Native['deserialize']>): void {
    this.#inMemory('deserialize()', 'Use a database in memory.').deserialize(...args);
  }

  createModule(...args: unknown[]): void {
    const db = this.#inMemory('createModule()', 'Use a database in memory, or pass the rows to json_each().');
    // The types of Node.js do not have this method yet.
    (db as Native & { createModule(...args: unknown[]): void }).createModule(...args);
  }

  setAuthorizer(callback: Parameters<Native['setAuthorizer']>[0]): void {
    const db = callback === null ? this.#native : this.#inMemory('setAuthorizer()', 'Use readOnly to prevent writes.');
    db.setAuthorizer(callback);
  }

  /** @throws Error for a file */
  #inMemory(feature: string, hint: string): Native {
    if (this.#location !== undefined) {
      throw unsupported(feature, hint);
    }
    return this.#native;
  }

  #requireOpen(): void {
    if (!this.isOpen) {
      throw nodeError('ERR_INVALID_STATE', 'database is not open');
    }
  }
}

/** Lets Node.js refuse what is no path. */
function checkedPath(path: PathLike): PathLike {
  void new native.DatabaseSync(path, { open: false });
  return path;
}

/** Copies a database to a SQLite file while it is in use, and returns the number of its pages. */
export function backup(sourceDb: DatabaseSync, path: PathLike, options: native.BackupOptions = {}): Promise<number> {
  if (!(sourceDb instanceof DatabaseSync)) {
    throw nodeError('ERR_INVALID_ARG_TYPE', 'The "sourceDb" argument must be an object.');
  }
  const source = sourceOf(sourceDb);
  const target = locate(checkedPath(path));
  if (!(source instanceof FileConnection)) {
    prepareNativeCopy(target?.file);
    return native.backup(source, path, options);
  }
  requireType(options, 'object', 'options');
  if (options.rate !== undefined && !Number.isInteger(options.rate)) {
    throw nodeError('ERR_INVALID_ARG_TYPE', 'The "options.rate" argument must be an integer.');
  }
  if (options.progress !== undefined) {
    requireType(options.progress, 'function', 'options.progress');
  }
  return copy(source, target?.file, options).catch((error) => Promise.reject(engineError(error)));
}

/** @param file undefined for a target in memory, which nobody could read */
async function copy(source: FileConnection, file: string | undefined, options: native.BackupOptions): Promise<number> {
  const unknown = [options.source, options.target].find((name) => name !== undefined && name !== 'main');
  if (unknown !== undefined) {
    throw resultError('SQLITE_ERROR', `unknown database ${unknown}`);
  }
  const totalPages = Number(source.use((engine) => engine.prepare('PRAGMA page_count').get([], false)?.[0]));
  if (file !== undefined) {
    requireFolderOf(file);
    requireReplaceable(file);
    options.progress?.({ totalPages, remainingPages: totalPages });
    using pending = new PendingCopy(file);
    await source.engine.exportTo(pending.path);
    pending.place();
  }
  return totalPages;
}

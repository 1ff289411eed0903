import path from 'node:path';
import type { DatabaseSyncOptions } from 'node:sqlite';
import { nodeFileSystem } from '../../runtime/interface.ts';
import { requireNodeFeatures, type StatementKind } from '../../sqlite/interface.ts';
import type { Engine } from '../better-sqlite3/engine.ts';
import { openFile } from '../better-sqlite3/file-node.ts';
import { FunctionErrors } from '../better-sqlite3/function-errors.ts';
import { engineError, resultError, unsupported } from './errors.ts';

/** A database file, with the `mode` of its URI. */
export interface FileLocation {
  readonly file: string;
  readonly mode?: string | undefined;
}

/** The file that a path or a URI names (https://www.sqlite.org/uri.html); undefined for a database in memory or a temporary one. */
export function locate(given: string | Uint8Array | URL): FileLocation | undefined {
  const text = ArrayBuffer.isView(given) ? Buffer.from(given).toString() : String(given);
  const [, encoded, query] = /^file:(?:\/\/(?:localhost)?(?=\/))?([^?#]*)(?:\?([^#]*))?/.exec(text) ?? [];
  const file = encoded?.replaceAll(/(%[\da-f]{2})+/gi, (escaped) => decodeURIComponent(escaped)) ?? text;
  const parameters = new URLSearchParams(query);
  const mode = parameters.get('mode') ?? undefined;
  if (file === '' || file === ':memory:' || mode === 'memory' || parameters.get('vfs') === 'memdb') {
    return undefined;
  }
  const other = parameters.keys().find((name) => name !== 'mode');
  if (other !== undefined) {
    throw unsupported(`the URI parameter "${other}"`, 'Leave it out.');
  }
  if (mode !== undefined && !['ro', 'rw', 'rwc'].includes(mode)) {
    throw resultError('SQLITE_ERROR', `no such access mode: ${mode}`);
  }
  return { file, mode };
}

/** @throws Error as SQLite does if the folder of a file is missing */
export function requireFolderOf(file: string): void {
  if (!nodeFileSystem.existsSync(path.dirname(file))) {
    throw resultError('SQLITE_CANTOPEN');
  }
}

/** An iteration that still reads from the database. */
export interface Cursor {
  /** Reads the remaining rows into memory. */
  buffer(): void;
  release(): void;
}

/** One period in which a `DatabaseSync` has its file open. Its statements end with it. */
export class FileConnection {
  /** The absolute path. */
  readonly file: string;
  readonly functionErrors = new FunctionErrors();
  readonly cursors = new Set<Cursor>();
  readonly engine: Engine;
  #isOpen = true;
  #isBusy = false;

  private constructor(file: string, engine: Engine) {
    this.file = file;
    this.engine = engine;
  }

  static open({ file, mode }: FileLocation, options: DatabaseSyncOptions): FileConnection {
    requireFolderOf(file);
    try {
      requireNodeFeatures();
      const engine = openFile(file, {
        readonly: options.readOnly === true || mode === 'ro',
        fileMustExist: mode === 'rw',
        doubleQuotedStrings: options.enableDoubleQuotedStringLiterals === true,
        timeoutMs: options.timeout === undefined ? undefined : Math.max(0, options.timeout),
      });
      if (options.enableForeignKeyConstraints === false) {
        engine.prepare('PRAGMA foreign_keys = OFF').run([]);
      }
      return new FileConnection(path.resolve(file), engine);
    } catch (error) {
      throw engineError(error);
    }
  }

  get isOpen(): boolean {
    return this.#isOpen;
  }

  /** @throws Error inside a function of the program: the writer cannot run one statement within another */
  requireFree(): void {
    if (this.#isBusy) {
      throw unsupported('using a connection inside its own function', 'Pass the values as arguments of the function.');
    }
  }

  /** Calls the engine, and converts its errors. */
  use<Result>(action: (engine: Engine) => Result): Result {
    this.requireFree();
    this.#isBusy = true;
    this.functionErrors.clear();
    try {
      return action(this.engine);
    } catch (error) {
      this.functionErrors.rethrow();
      throw engineError(error, [this.file]);
    } finally {
      this.#isBusy = false;
    }
  }

  /** The same for running a statement. An open cursor keeps its snapshot, which would hide a write from later reads of this connection. */
  execute<Result>(kind: StatementKind, action: (engine: Engine) => Result): Result {
    if (kind !== 'read') {
      this.requireFree();
      for (const cursor of this.cursors) {
        cursor.buffer();
      }
    }
    return this.use(action);
  }

  close(): void {
    this.use((engine) => {
      for (const cursor of this.cursors) {
        cursor.release();
      }
      this.#isOpen = false;
      engine.close();
    });
  }
}

/** Copies of a database in SQLite files: `backup()` and `VACUUM INTO`. */
import { randomUUID } from 'node:crypto';
import path from 'node:path';
import { nodeFileSystem as files } from '../../runtime/interface.ts';
import {
  createPrivateFile,
  moveDatabaseFile,
  type ParameterList,
  removeDatabaseFile,
  type SqlValue,
} from '../../sqlite/interface.ts';
import type { Changes, EngineStatement } from './engine.ts';
import { SqliteError } from './sqlite-error.ts';

/** The first bytes of every SQLite file: https://www.sqlite.org/fileformat.html#the_database_header */
const header = Buffer.from('SQLite format 3\0');

/** A new file beside its target. It gets the name of the target only when it is complete, and is removed otherwise. */
export class PendingCopy implements Disposable {
  readonly path: string;
  readonly #target: string;

  constructor(target: string) {
    this.#target = path.resolve(target);
    this.path = `${this.#target}.${randomUUID()}`;
  }

  /** Replaces the target. @throws SqliteError as `requireReplaceable` does */
  place(): void {
    requireReplaceable(this.#target);
    moveDatabaseFile(this.path, this.#target);
  }

  [Symbol.dispose](): void {
    removeDatabaseFile(this.path);
  }
}

/** A copy replaces only a database or an empty file, so that a mistyped name destroys nothing. @throws SqliteError as SQLite does */
export function requireReplaceable(file: string): void {
  if (!files.existsSync(file)) {
    return;
  }
  const start = Buffer.alloc(header.length);
  let size: number;
  try {
    using handle = files.openSync(file, 'read');
    size = handle.readSync(start, 0);
  } catch (cause) {
    throw new SqliteError('unable to open database file', 'SQLITE_CANTOPEN', { cause });
  }
  if (size > 0 && !start.equals(header)) {
    throw new SqliteError('file is not a database', 'SQLITE_NOTADB');
  }
}

/** Call this before SQLite itself copies a database in memory to a file, so that only its owner can read a new one. */
export function prepareNativeCopy(target: unknown): void {
  if (typeof target !== 'string' || target === '' || target === ':memory:') {
    return;
  }
  try {
    createPrivateFile(target);
  } catch {
    // SQLite fails for the same reason, with the error that programs expect.
  }
}

const vacuumInto = /^VACUUM\s+(?:["'`[]?main["'`\]]?\s+)?INTO\b/i;

/** The query for the file name of a `VACUUM INTO`; undefined for other statements. */
export function targetQueryOf(sql: string): string | undefined {
  return vacuumInto.test(sql) ? sql.replace(vacuumInto, 'SELECT ') : undefined;
}

/** The connection that a `VACUUM INTO` belongs to. */
export interface CopyOwner {
  readonly inTransaction: boolean;
  readonly lastChange: Changes;
  /** Writes the content to a new SQLite file, while this thread waits. */
  exportNow(file: string): void;
}

/** `VACUUM INTO` writes a file of this program, so it never goes to the writer, which may be on another machine. */
export class VacuumIntoStatement implements EngineStatement {
  readonly isReader = false;
  readonly isReadOnly = false;
  readonly columns = [];
  readonly #owner: CopyOwner;
  readonly #target: EngineStatement;

  /** @param target the prepared result of `targetQueryOf` */
  constructor(owner: CopyOwner, target: EngineStatement) {
    this.#owner = owner;
    this.#target = target;
  }

  get parameters(): ParameterList {
    return this.#target.parameters;
  }

  describe(): [] {
    return [];
  }

  run(values: readonly SqlValue[]): Changes {
    if (this.#owner.inTransaction) {
      throw new SqliteError('cannot VACUUM from within a transaction', 'SQLITE_ERROR');
    }
    using copy = new PendingCopy(requireNewFile(this.#target.get(values, true)?.[0]));
    this.#owner.exportNow(copy.path);
    copy.place();
    return { changes: 0, lastInsertRowid: this.#owner.lastChange.lastInsertRowid };
  }

  get(values: readonly SqlValue[]): undefined {
    this.run(values);
    return undefined;
  }

  all(values: readonly SqlValue[]): [] {
    this.run(values);
    return [];
  }

  iterate(values: readonly SqlValue[]): Iterator<never> {
    return this.all(values)[Symbol.iterator]();
  }
}

function requireNewFile(file: SqlValue | undefined): string {
  if (typeof file !== 'string') {
    throw new SqliteError('non-text filename', 'SQLITE_ERROR');
  }
  if (file === '' || !files.existsSync(path.dirname(file))) {
    throw new SqliteError(`unable to open database: ${file}`, 'SQLITE_CANTOPEN');
  }
  requireReplaceable(file);
  if (files.fileSizeSync(file) > 0) {
    throw new SqliteError('output file already exists', 'SQLITE_ERROR');
  }
  return file;
}

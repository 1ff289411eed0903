import { DatabaseSync, constants as sqlite } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { nodeFileSystem } from '../../runtime/interface.ts';
import { PreparedStatement } from '../driver/prepared-statement.ts';
import type { ProgramFunction } from '../driver/program-functions.ts';
import { registerSoundex } from '../driver/soundex.ts';
import { createScratchFolder } from '../driver/temporary-files.ts';
import type { Dialect } from '../driver/types.ts';
import { openDatabaseFile } from '../files/database-file.ts';
import { withLimitAsSubquery } from '../sql/limited-write.ts';
import { registerVectorFunctions } from '../vectors/vector-functions.ts';
import { withVectorSyntax } from '../vectors/vector-syntax.ts';

export interface MemoryOptions extends Dialect {
  /** The bytes of a SQLite file to start with. By default, the database is empty. */
  readonly content?: Uint8Array | undefined;
  /** A file to read instead, which is never changed. */
  readonly file?: string | undefined;
  /** Whether statements that write are refused. Default false. */
  readonly readonly?: boolean | undefined;
  /** The value of `PRAGMA busy_timeout`, in milliseconds. Default 0. */
  readonly timeoutMs?: number | undefined;
}

/**
 * A connection to a database in memory, with the same prepared statements as a replicated database. SQLite itself runs everything, and
 * nothing is logged or replicated.
 */
export class MemoryConnection implements Disposable {
  readonly #db: DatabaseSync;

  private constructor(db: DatabaseSync) {
    this.#db = db;
  }

  static open(options: MemoryOptions = {}): MemoryConnection {
    const { content, file, readonly = false, timeoutMs: timeout = 0, doubleQuotedStrings = true } = options;
    const settings = { timeout, enableDoubleQuotedStringLiterals: doubleQuotedStrings };
    if (file !== undefined) {
      return new MemoryConnection(openDatabaseFile(file, { readOnly: true, ...settings }));
    }
    const db = new DatabaseSync(':memory:', { defensive: true, allowBareNamedParameters: false, ...settings });
    registerVectorFunctions(db);
    registerSoundex(db);
    if (content !== undefined && content.length > 0) {
      requireSerialization(db);
      db.deserialize(withoutWalMode(content));
    }
    if (readonly) {
      refuseWrites(db);
    }
    return new MemoryConnection(db);
  }

  get inTransaction(): boolean {
    return this.#db.isTransaction;
  }

  prepare(sql: string): PreparedStatement {
    // node:sqlite lacks `ORDER BY` and `LIMIT` on UPDATE and DELETE, so `withLimitAsSubquery` moves them into a subquery.
    return new PreparedStatement(this.#db.prepare(withLimitAsSubquery(this.#db, withVectorSyntax(this.#db, sql))), sql);
  }

  /** Registers SQL functions that the application has written in JavaScript. */
  registerFunctions(functions: Iterable<ProgramFunction>): void {
    for (const sqlFunction of functions) {
      sqlFunction.register(this.#db);
    }
  }

  /** The content as a SQLite file. @throws QuorateError NOT_IMPLEMENTED on a Node that cannot do this */
  serialize(): Uint8Array {
    if (this.#db.location() !== null) {
      using folder = createScratchFolder();
      this.#db.prepare('VACUUM INTO ?').run(folder.file('copy'));
      return nodeFileSystem.readFileSync(folder.file('copy'));
    }
    requireSerialization(this.#db);
    return this.#db.serialize();
  }

  /** Switches SQLite's defensive mode (SQLITE_DBCONFIG_DEFENSIVE), which forbids SQL that can corrupt the file. */
  set isDefensive(value: boolean) {
    this.#db.enableDefensive(value);
  }

  close(): void {
    this.#db.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }
}

/** The two bytes of the header that are 2 in WAL mode, and otherwise 1: https://www.sqlite.org/fileformat.html#file_format_version_numbers */
const formatVersionOffset = 18;

/** SQLite cannot use WAL mode in memory, and application files are in that mode also if their program has not chosen it. */
function withoutWalMode(content: Uint8Array): Uint8Array {
  const isWal = content[formatVersionOffset] === 2;
  return isWal ? new Uint8Array(content).fill(1, formatVersionOffset, formatVersionOffset + 2) : content;
}

/** node:sqlite cannot deserialize a database as read-only. So it gets the pragma `query_only`, which no statement can change. */
function refuseWrites(db: DatabaseSync): void {
  db.exec('PRAGMA query_only = ON');
  db.setAuthorizer((code, name, argument) =>
    code === sqlite.SQLITE_PRAGMA && name?.toLowerCase() === 'query_only' && argument !== null
      ? sqlite.SQLITE_IGNORE
      : sqlite.SQLITE_OK,
  );
}

function requireSerialization(db: Partial<Pick<DatabaseSync, 'serialize'>>): void {
  if (db.serialize === undefined) {
    throw new QuorateError('NOT_IMPLEMENTED', 'databases in memory can be serialized only with Node 26.1 or newer');
  }
}

import { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { withLimitAsSubquery } from '../statements/limited-write.ts';
import { PreparedStatement } from '../statements/prepared-statement.ts';
import type { ProgramFunction } from '../statements/program-functions.ts';

/** A database in memory, or in a temporary file. SQLite itself runs everything, and nothing is replicated. */
export class MemoryConnection implements Disposable {
  readonly #db: DatabaseSync;

  private constructor(db: DatabaseSync) {
    this.#db = db;
  }

  /** @param content of a SQLite file; default: none */
  static open(content?: Uint8Array): MemoryConnection {
    const db = new DatabaseSync(':memory:', { defensive: true, allowBareNamedParameters: false });
    if (content !== undefined) {
      requireSerialization(db);
      db.deserialize(content);
    }
    return new MemoryConnection(db);
  }

  get inTransaction(): boolean {
    return this.#db.isTransaction;
  }

  prepare(sql: string): PreparedStatement {
    return new PreparedStatement(this.#db.prepare(withLimitAsSubquery(this.#db, sql)), sql);
  }

  define(functions: Iterable<ProgramFunction>): void {
    for (const defined of functions) {
      defined.register(this.#db);
    }
  }

  /** The content as a SQLite file. @throws QuorateError NOT_IMPLEMENTED on a Node that cannot do this */
  serialize(): Uint8Array {
    requireSerialization(this.#db);
    return this.#db.serialize();
  }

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

function requireSerialization(db: Partial<Pick<DatabaseSync, 'serialize'>>): void {
  if (db.serialize === undefined) {
    throw new QuorateError('NOT_IMPLEMENTED', 'databases in memory can be serialized only with Node 26.1 or newer');
  }
}

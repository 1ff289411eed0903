import path from 'node:path';
import { nodeFileSystem } from '../../runtime/interface.ts';
import {
  MemoryConnection,
  type PreparedStatement,
  type ProgramFunction,
  readStatement,
  type SqlValue,
} from '../../sqlite/interface.ts';
import type { Changes, Engine, EngineStatement } from './engine.ts';
import { LocalStatement } from './local-statement.ts';

/** A database in memory, which SQLite runs in this thread. */
export class MemoryEngine implements Engine {
  readonly #connection: MemoryConnection;
  readonly #totalChanges: LocalStatement;

  /** @param content of a SQLite file; default: none */
  constructor(content?: Uint8Array) {
    this.#connection = MemoryConnection.open(content);
    this.#totalChanges = new LocalStatement(this.#connection.prepare('SELECT total_changes()'));
  }

  get inTransaction(): boolean {
    return this.#connection.inTransaction;
  }

  prepare(sql: string): EngineStatement {
    return new MemoryStatement(this.#connection.prepare(sql), sql, this.#totalChanges);
  }

  define(defined: ProgramFunction): void {
    this.#connection.define([defined]);
  }

  serialize(): Uint8Array {
    return this.#connection.serialize();
  }

  async backup(file: string): Promise<void> {
    nodeFileSystem.writeFileAtomicSync(path.resolve(file), this.serialize());
  }

  allowUnsafe(isAllowed: boolean): void {
    this.#connection.isDefensive = !isAllowed;
  }

  close(): void {
    this.#connection.close();
  }
}

class MemoryStatement extends LocalStatement implements EngineStatement {
  readonly isReader: boolean;
  readonly isReadOnly: boolean;
  readonly #totalChanges: LocalStatement;

  constructor(prepared: PreparedStatement, sql: string, totalChanges: LocalStatement) {
    super(prepared);
    this.isReader = this.describe().length > 0;
    const { isReadOnly, setting } = readStatement(sql);
    this.isReadOnly = isReadOnly || setting !== undefined;
    this.#totalChanges = totalChanges;
  }

  override run(values: readonly SqlValue[]): Changes {
    const total = () => this.#totalChanges.get([], false)?.[0];
    const before = total();
    const { changes, lastInsertRowid } = super.run(values);
    // SQLite keeps the number of the statement before if this one changes nothing.
    return { changes: total() === before ? 0 : Number(changes), lastInsertRowid: BigInt(lastInsertRowid) };
  }
}

import { nodeFileSystem } from '../../runtime/interface.ts';
import {
  MemoryConnection,
  type MemoryOptions,
  type PreparedStatement,
  type ProgramFunction,
  readStatement,
  type SqlValue,
} from '../../sqlite/interface.ts';
import type { Health, HealthProblem } from '../types.ts';
import { prepareNativeCopy, targetQueryOf } from './database-copies.ts';
import type { Changes, Engine, EngineStatement } from './engine.ts';
import { LocalStatement } from './local-statement.ts';

/** A database in memory, or a plain file that is only read, which SQLite runs in this thread. */
export class MemoryEngine implements Engine {
  readonly #connection: MemoryConnection;
  readonly #totalChanges: LocalStatement;
  readonly #findProblems: () => readonly HealthProblem[];
  #hasFunctions = false;

  constructor(options: MemoryOptions, findProblems: () => readonly HealthProblem[] = () => []) {
    this.#findProblems = findProblems;
    this.#connection = MemoryConnection.open(options);
    this.#totalChanges = new LocalStatement(this.#connection.prepare('SELECT total_changes()'), () => true);
  }

  get inTransaction(): boolean {
    return this.#connection.inTransaction;
  }

  prepare(sql: string): EngineStatement {
    const prepared = this.#connection.prepare(sql);
    const targetQuery = targetQueryOf(sql);
    return new MemoryStatement(prepared, sql, {
      copyTarget: targetQuery === undefined ? undefined : this.prepare(targetQuery),
      totalChanges: this.#totalChanges,
      hasFunctions: () => this.#hasFunctions,
    });
  }

  define(defined: ProgramFunction): void {
    this.#connection.registerFunctions([defined]);
    this.#hasFunctions = true;
  }

  serialize(): Uint8Array {
    return this.#connection.serialize();
  }

  async exportTo(file: string): Promise<void> {
    nodeFileSystem.writeFileAtomicSync(file, this.serialize());
  }

  allowUnsafe(isAllowed: boolean): void {
    this.#connection.isDefensive = !isAllowed;
  }

  health(): Health {
    return { isHealthy: true, problems: this.#findProblems() };
  }

  close(): void {
    this.#connection.close();
  }
}

interface MemoryParts {
  readonly totalChanges: LocalStatement;
  readonly hasFunctions: () => boolean;
  /** For a `VACUUM INTO`, the query for the name of its file. */
  readonly copyTarget: EngineStatement | undefined;
}

class MemoryStatement extends LocalStatement implements EngineStatement {
  readonly isReader: boolean;
  readonly isReadOnly: boolean;
  readonly #totalChanges: LocalStatement;
  readonly #copyTarget: EngineStatement | undefined;

  constructor(prepared: PreparedStatement, sql: string, { totalChanges, hasFunctions, copyTarget }: MemoryParts) {
    const { isReadOnly, clientScopedPragma } = readStatement(sql);
    super(prepared, () => isReadOnly && !hasFunctions());
    this.isReader = this.describe().length > 0;
    this.isReadOnly = isReadOnly || clientScopedPragma !== undefined;
    this.#totalChanges = totalChanges;
    this.#copyTarget = copyTarget;
  }

  override run(values: readonly SqlValue[]): Changes {
    prepareNativeCopy(this.#copyTarget?.get(values, true)?.[0]);
    const total = () => this.#totalChanges.get([], false)?.[0];
    const before = total();
    const { changes, lastInsertRowid } = super.run(values);
    // SQLite keeps the number of the statement before if this one changes nothing.
    return { changes: total() === before ? 0 : Number(changes), lastInsertRowid: BigInt(lastInsertRowid) };
  }
}

import type {
  BeginOptions,
  InteractiveTransaction,
  TransactOptions,
  TransactResult,
  Writer,
} from '../database/interface.ts';
import { type ConnectionSettings, pragmaOf, type Statement } from '../sqlite/interface.ts';
import { processGate } from './better-sqlite3/process-gate.ts';

/** Writes with the pragmas set on one handle, so that the handle behaves like a SQLite connection. */
export class HandleWriter implements Writer {
  readonly #writer: Writer;
  readonly #settings: ConnectionSettings;

  constructor(writer: Writer, settings: ConnectionSettings) {
    this.#writer = writer;
    this.#settings = settings;
  }

  transact(statements: readonly Statement[], options?: TransactOptions): Promise<TransactResult> {
    // The program may also have files open through a drop-in.
    processGate().awaitEarlierWrites();
    const pragmas = this.#settings.takePragmasFor(statements);
    return this.#writer.transact(statements, pragmas === undefined ? options : { ...options, pragmas });
  }

  async begin(options?: BeginOptions): Promise<InteractiveTransaction> {
    const { pragmas } = this.#settings;
    this.#settings.transactionEnded();
    const transaction = await this.#writer.begin({ ...pragmas, ...options });
    return {
      ...transaction,
      run: (statement, runOptions) => {
        const pragma = pragmaOf(statement.sql);
        if (pragma !== undefined) {
          this.#settings.set(pragma, { inTransaction: true });
        }
        return transaction.run(statement, runOptions);
      },
      commit: async (key) => {
        try {
          processGate().awaitEarlierWrites();
        } catch (error) {
          await transaction.rollback();
          throw error;
        }
        return await transaction.commit(key);
      },
    };
  }
}

import type { QuorateDatabase, QuorateError, Transaction } from 'quorate';
import type { Connection, ConnectionStep, Outcome, SqlStep } from './program.ts';

/** A call of `transaction()` whose function waits for the next steps. */
interface OpenTransaction {
  readonly tx: Transaction;
  readonly end: (commits: boolean) => Promise<void>;
}

type Database = Pick<QuorateDatabase, 'all' | 'get' | 'run' | 'transaction'>;

/** A connection with the interface that the library and `quorate/client` share. */
export class ApiConnection implements Connection {
  readonly #db: Database;
  readonly #onClose: () => Promise<void>;
  #transaction: OpenTransaction | undefined;

  constructor(db: Database, onClose = async () => {}) {
    this.#db = db;
    this.#onClose = onClose;
  }

  async take(step: Exclude<ConnectionStep, { kind: 'reopen' }>): Promise<Outcome> {
    try {
      switch (step.kind) {
        case 'begin':
          this.#transaction = await begin(this.#db, step.mode === 'DEFERRED');
          return {};
        case 'commit':
        case 'rollback':
          await this.#end(step.kind === 'commit');
          return {};
        case 'define':
          return { code: 'this interface has no functions' };
        default:
          return await execute(this.#transaction?.tx ?? this.#db, step);
      }
    } catch (error) {
      const { code, message, details } = error as QuorateError;
      return { code: code === 'CONSTRAINT_VIOLATION' ? `${code} ${details?.['sqliteCode']}` : code, message };
    }
  }

  async #end(commits: boolean): Promise<void> {
    const transaction = this.#transaction;
    this.#transaction = undefined;
    await transaction?.end(commits);
  }

  async close(): Promise<void> {
    await this.#end(false);
    await this.#onClose();
  }
}

async function execute(
  db: Pick<Transaction, 'all' | 'get' | 'run'>,
  { kind, sql, args = [], bigints = false }: SqlStep,
): Promise<Outcome> {
  const options = { readBigInts: bigints };
  if (kind === 'write') {
    const { rows, changes, lastInsertRowid } = await db.run(sql, args, options);
    return { rows, changes, lastInsertRowid };
  }
  return {
    rows: kind === 'all' ? await db.all(sql, args, options) : [await db.get(sql, args, options)].filter(Boolean),
  };
}

const rolledBack = new Error('the program rolls back');

function begin(db: Database, deferred: boolean): Promise<OpenTransaction> {
  return new Promise((resolve, reject) => {
    const decided = Promise.withResolvers<void>();
    const end = async (commits: boolean) => {
      commits ? decided.resolve() : decided.reject(rolledBack);
      await ended.catch((error: unknown) => (error === rolledBack ? undefined : Promise.reject(error)));
    };
    const action = (tx: Transaction) => {
      resolve({ tx, end });
      return decided.promise;
    };
    const ended = db.transaction(action, { deferred });
    ended.catch(reject);
  });
}

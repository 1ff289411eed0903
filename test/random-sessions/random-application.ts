import type { TransactionPragmas } from '../../src/sqlite/driver/types.ts';
import type { PrimaryOptions } from '../../src/sqlite/files/primary-options.ts';
import { RandomSource } from '../random-source.ts';
import { RandomSql, type RandomStatement } from '../random-sql.ts';
import { RandomPrepared } from './random-parameters.ts';
import { RandomRelations } from './random-relations.ts';
import type { Session, Upkeep } from './session.ts';

/** The number of statements after which a session ends. Short sessions keep the tables small and the schemas varied. */
const sessionStatements = 400;

/** The number of prepared statements that the application keeps. */
const keptStatements = 8;

const upkeep: readonly Upkeep[] = ['compare', 'compare', 'compare', 'swap roles', 'swap roles', 'snapshot', 'compact'];

interface SqlGenerator {
  transaction(): RandomStatement[];
  checkpoint(): () => void;
}

/** Most sessions have no limits. In the others, limits are so small that statements reach them at every possible point. */
export function randomLimits(seed: number): PrimaryOptions {
  const source = new RandomSource(-1 - seed);
  const limits = {
    ...(seed % 2 === 0 && { minNativeRows: 1 }),
    ...(source.chance(0.3) && { maxTransactionBytes: source.int(400, 2000) }),
    ...(source.chance(0.25) && { maxHeldBytes: source.pick([200, 600, 2000]) }),
    ...(source.chance(0.25) && { maxCachedStatements: source.int(1, 4) }),
    ...(source.chance(0.1) && { maxResultBytes: source.int(20, 200) }),
    ...(source.chance(0.05) && { maxDatabaseBytes: source.int(20, 40) * 4096 }),
  };
  const chunks = { chunkThresholdBytes: source.pick([4, 60, 400]), maxTransactionBytes: Number.MAX_SAFE_INTEGER };
  return limits.maxTransactionBytes === undefined && source.chance(0.6) ? { ...limits, ...chunks } : limits;
}

/**
 * Uses a database as applications do: it binds parameters, keeps prepared statements, catches errors and continues, nests transactions
 * and gives up on them. Its SQL comes from `RandomRelations` or, for every fourth seed, from `RandomSql`. The same seed gives the same steps.
 */
export class RandomApplication {
  readonly #source: RandomSource;
  readonly #session: Session;
  readonly #sql: SqlGenerator;
  readonly #prepared: RandomPrepared[] = [];
  /** The share of the statements that are run again. */
  readonly #reuse: number;

  constructor(seed: number, session: Session) {
    this.#source = new RandomSource(seed + 0x4000_0000);
    this.#session = session;
    this.#sql = seed % 4 === 3 ? new RandomSql(seed, { rollbacks: true }) : new RandomRelations(seed);
    this.#reuse = this.#source.pick([0.3, 0.5, 0.7]);
  }

  run(): void {
    while (this.#session.statements < sessionStatements) {
      this.#batch();
      if (this.#source.chance(0.12)) {
        this.#session.take({ kind: this.#source.pick(upkeep) });
      }
    }
  }

  #batch(): void {
    const { comparison } = this.#session;
    const forget = this.#sql.checkpoint();
    let clients = this.#source.pick([1, 1, 1, 2, 3]);
    do {
      this.#client();
    } while (--clients > 0 && comparison.inBatch);
    if (comparison.inBatch && this.#source.chance(0.93)) {
      this.#session.take({ kind: 'commit batch' });
    } else {
      this.#session.take({ kind: 'roll back batch' });
      forget();
    }
  }

  #client(): void {
    const forget = this.#sql.checkpoint();
    this.#session.take({ kind: 'begin client', pragmas: this.#pragmas(), undoesBatch: this.#source.chance(0.5) });
    if (this.#source.chance(0.25)) {
      this.#nested();
      this.#nested();
    } else {
      this.#statements();
    }
    const isAborted = this.#source.chance(0.08);
    const outcome = this.#session.take({ kind: isAborted ? 'abort client' : 'end client' });
    if (isAborted || typeof outcome === 'string') {
      forget();
    }
  }

  #pragmas(): TransactionPragmas {
    return {
      ...(this.#source.chance(0.04) && { foreignKeys: false }),
      ...(this.#source.chance(0.04) && { deferForeignKeys: true }),
      ...(this.#source.chance(0.02) && { legacyAlterTable: true }),
    };
  }

  /** A nested transaction, as `db.transaction()` of better-sqlite3 makes one. */
  #nested(): void {
    const name = this.#source.pick(['nest', 'Nest', '"_bs3. "', 'fail']);
    const forget = this.#sql.checkpoint();
    if (!this.#send(`SAVEPOINT ${name}`)) {
      return;
    }
    this.#statements();
    if (this.#source.chance(0.2)) {
      this.#nested();
    }
    if (this.#source.chance(0.4) && this.#send(`ROLLBACK TO ${name}`)) {
      forget();
    }
    if (this.#source.chance(0.8)) {
      this.#send(`RELEASE ${name}`);
    }
  }

  #statements(): void {
    for (const { sql, succeeded } of this.#sql.transaction()) {
      if (this.#send(sql)) {
        succeeded();
      }
      while (this.#prepared.length > 0 && this.#source.chance(this.#reuse)) {
        const isLatest = this.#source.chance(0.4);
        this.#execute(isLatest ? (this.#prepared.at(-1) as RandomPrepared) : this.#source.pick(this.#prepared), 0.5);
      }
    }
  }

  /** Runs a new statement, and returns whether it succeeded. */
  #send(sql: string): boolean {
    if (!this.#session.comparison.inClient) {
      return false;
    }
    if (hasUndefinedEffect(sql)) {
      this.#session.take({ kind: 'drop plain' });
    }
    if (!/^(INSERT|REPLACE|UPDATE|DELETE|WITH|SELECT)/.test(sql)) {
      return typeof this.#session.take({ kind: 'run', sql }) !== 'string';
    }
    const prepared = new RandomPrepared(this.#source, sql);
    if (this.#prepared.push(prepared) > keptStatements) {
      this.#prepared.splice(this.#source.int(0, keptStatements - 1), 1);
    }
    if (this.#source.chance(0.03)) {
      this.#session.take({ kind: 'describe', sql: prepared.sql });
    }
    if (this.#source.chance(0.06)) {
      this.#import(prepared);
    }
    return this.#execute(prepared, this.#source.pick([0, 0.1, 0.3]));
  }

  /** A loop over many rows, sometimes with a nested transaction for each. */
  #import(prepared: RandomPrepared): void {
    const isNested = this.#source.chance(0.3);
    for (let rows = this.#source.int(5, isNested ? 12 : 25); rows > 0; rows--) {
      if (!isNested) {
        this.#execute(prepared, 0.7);
      } else if (this.#send('SAVEPOINT one_row')) {
        if (!this.#execute(prepared, 0.3)) {
          this.#send('ROLLBACK TO one_row');
        }
        this.#send('RELEASE one_row');
      }
    }
  }

  #execute(prepared: RandomPrepared, variation: number): boolean {
    const { inClient } = this.#session.comparison;
    return inClient && typeof this.#session.take({ kind: 'run', ...prepared.bind(variation) }) !== 'string';
  }
}

/**
 * What SQLite does when a BEFORE trigger changes the row that is about to change is undefined (https://sqlite.org/lang_createtrigger.html,
 * "Cautions On The Use Of BEFORE triggers"). No trigger or foreign key leads from `log`, `audit` and `search` to other tables.
 */
function hasUndefinedEffect(sql: string): boolean {
  const [, body = ''] = /^CREATE TRIGGER \S+ BEFORE .*? BEGIN (.*)/.exec(sql) ?? [];
  return /(INTO|DELETE FROM|UPDATE(?: OR \w+)?) (?!log |audit |search |OR )/.test(body);
}

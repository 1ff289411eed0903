import { existsSync } from 'node:fs';
import type { Statement } from '../../src/sqlite/driver/types.ts';
import type { PrimaryOptions } from '../../src/sqlite/files/primary-options.ts';
import { noChanges, type Outcome } from '../../src/sqlite/testing/plain-sqlite.ts';
import { type ClientOptions, Difference, SqliteComparison } from '../../src/sqlite/testing/sqlite-comparison.ts';
import { assertRoundTrips } from './round-trips.ts';
import { SessionBackup } from './session-backup.ts';

/** One thing that happens to a primary. Any list of steps can run, so a failing one can be shrunk by leaving steps out. */
export type Step =
  | ({ readonly kind: 'run' } & Statement)
  | { readonly kind: 'describe'; readonly sql: string }
  | ({ readonly kind: 'begin client' } & ClientOptions)
  | { readonly kind: 'end client' | 'abort client' | 'commit batch' | 'roll back batch' | 'drop plain' | Upkeep };

/** What happens between two commit batches. */
export type Upkeep = 'compare' | 'compact' | 'swap roles' | 'snapshot';

/** Sessions commit thousands of times per second, which is faster in memory. */
const parent = existsSync('/dev/shm') ? '/dev/shm' : undefined;

/** Runs steps on SQLite alone, a primary and its replica, and in the end on a restored backup. Its methods throw a `Difference`. */
export class Session implements Disposable {
  readonly limits: PrimaryOptions;
  readonly comparison: SqliteComparison;
  readonly steps: Step[] = [];
  statements = 0;
  /** Statements that failed with an error that a client can cause. */
  failedStatements = 0;
  /** Statements that also ran on SQLite alone. */
  comparedStatements = 0;
  readonly #backup: SessionBackup;

  constructor(limits: PrimaryOptions) {
    this.limits = limits;
    this.comparison = new SqliteComparison({ limits, parent });
    this.#backup = new SessionBackup(this.comparison.pair);
  }

  take(step: Step): Outcome {
    this.steps.push(step);
    try {
      return this.#take(step) ?? noChanges;
    } catch (error) {
      throw error instanceof Difference ? error : new Difference('primary', error);
    }
  }

  /** Call this after a step `compare`. */
  async restore(): Promise<void> {
    await this.#backup.assertRestorable().catch((error) => {
      throw new Difference('restore', error);
    });
  }

  /** Call this after a step `compare`. */
  async exportAndImport(): Promise<void> {
    await assertRoundTrips(this.comparison.pair).catch((error) => {
      throw new Difference('export', error);
    });
  }

  [Symbol.dispose](): void {
    this.comparison[Symbol.dispose]();
  }

  // biome-ignore lint/suspicious/noConfusingVoidType: most steps have no outcome.
  #take(step: Step): Outcome | void {
    const { comparison } = this;
    switch (step.kind) {
      case 'run':
        return this.#run(step);
      case 'describe':
        return comparison.describe(step.sql);
      case 'begin client':
        return comparison.beginClient(step);
      case 'end client':
        return comparison.endClient();
      case 'abort client':
        return comparison.abortClient();
      case 'commit batch':
        return comparison.commit();
      case 'roll back batch':
        return comparison.rollback();
      case 'drop plain':
        return comparison.stopComparingWithPlainSqlite();
      default:
        comparison.commit();
        return this.#maintain(step.kind);
    }
  }

  #run(statement: Statement): Outcome {
    const outcome = this.comparison.execute(statement);
    this.statements += 1;
    this.failedStatements += Number(typeof outcome === 'string');
    this.comparedStatements += Number(this.comparison.comparesWithPlainSqlite);
    return outcome;
  }

  #maintain(upkeep: Upkeep): void {
    switch (upkeep) {
      case 'compare':
        return this.comparison.assertEqual();
      case 'compact':
        return this.comparison.compact();
      case 'swap roles':
        return this.comparison.pair.swapRoles();
      case 'snapshot':
        return this.#backup.replaceSnapshot();
    }
  }
}

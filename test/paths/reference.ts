/** Plain SQLite, which gives the outcomes that a path must have. */
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type Database from 'quorate/better-sqlite3';
import { AdapterConnection } from './adapter-connection.ts';
import type { FunctionName } from './functions.ts';
import { createMemoryFolder } from './memory-folder.ts';
import { Original } from './packages.ts';
import type { ConnectionStep, Outcome, Side, SqlStep } from './program.ts';

/** A step with its outcome. */
export interface Taken {
  readonly step: ConnectionStep;
  readonly outcome: Outcome;
}

/** The values of `changes()` and `last_insert_rowid()`. */
export interface Counters {
  readonly changes: bigint;
  readonly rowid: bigint;
}

interface SideState {
  readonly db: Database;
  readonly connection: AdapterConnection;
  readonly defined: Set<FunctionName>;
  /** The steps of the open transaction. */
  transaction: Taken[];
}

/** The schema and all rows, as a connection sees them. */
function contentsOf(db: Database): unknown[] {
  const query = 'SELECT type, name, sql FROM sqlite_schema ORDER BY name';
  const schema = db.prepare<[], { type: string; name: string }>(query).all();
  const rowsOf = (table: string) => db.prepare(`SELECT * FROM main."${table}"`).safeIntegers().all();
  return [schema, ...schema.filter(({ type }) => type === 'table').map(({ name }) => rowsOf(name))];
}

/** Two connections of better-sqlite3 to one database. Neither waits for a lock. */
export class Reference implements Disposable {
  readonly #folder = createMemoryFolder();
  readonly #file = path.join(this.#folder.path, 'plain.db');
  /** Finds out whether the database is locked. */
  readonly #probe = new Original(this.#file, { timeout: 0 });
  readonly #sides: [SideState, SideState];
  #writer: Side | undefined;

  constructor() {
    this.#probe.pragma('journal_mode = WAL');
    this.#sides = [this.#open(), this.#open()];
  }

  #open(): SideState {
    const db = new Original(this.#file, { timeout: 0 });
    db.exec('CREATE TEMP TABLE set_rowid (a); CREATE TEMP TABLE set_changes (a PRIMARY KEY) WITHOUT ROWID');
    return { db, connection: new AdapterConnection(db), defined: new Set(), transaction: [] };
  }

  /** The connection whose transaction has the write lock. */
  get writer(): Side | undefined {
    return this.#writer;
  }

  inTransaction(side: Side): boolean {
    return this.#sides[side].db.inTransaction;
  }

  /** The steps of the open transaction of a connection. */
  transaction(side: Side): readonly Taken[] {
    return this.#sides[side].transaction;
  }

  defined(side: Side): ReadonlySet<FunctionName> {
    return this.#sides[side].defined;
  }

  counters(side: Side): Counters {
    const query = 'SELECT changes() AS changes, last_insert_rowid() AS rowid';
    return this.#sides[side].db.prepare<[], Counters>(query).safeIntegers().get() as Counters;
  }

  /** Writes to TEMP tables, which takes neither a lock nor a snapshot of the database. */
  setCounters(side: Side, { changes, rowid }: Counters): void {
    this.#sides[side].db.exec(`
      REPLACE INTO temp.set_rowid (rowid) VALUES (${rowid});
      WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${changes}) REPLACE INTO temp.set_changes SELECT i FROM n`);
  }

  /** Runs a statement, and undoes all that it has done. */
  tryOut(step: SqlStep): Outcome {
    const { db, connection } = this.#sides[step.on];
    const counters = this.counters(step.on);
    db.exec('SAVEPOINT trial');
    const outcome = connection.take(step);
    db.exec('ROLLBACK TO trial; RELEASE trial');
    this.setCounters(step.on, counters);
    return outcome;
  }

  canPrepare({ on, sql }: SqlStep): boolean {
    this.#refreshSchema(on);
    try {
      this.#sides[on].db.prepare(sql);
      return true;
    } catch {
      return false;
    }
  }

  /** Whether the committed schema or rows differ from the snapshot of a transaction that has not written yet. */
  hasMissedChanges(side: Side): boolean {
    return !isDeepStrictEqual(contentsOf(this.#sides[side].db), contentsOf(this.#probe));
  }

  /** The committed tables. */
  tables(): string[] {
    const query = "SELECT name FROM sqlite_schema WHERE type = 'table' ORDER BY name";
    return this.#probe.prepare<[], string>(query).pluck().all();
  }

  take(step: ConnectionStep): Outcome {
    const side = this.#sides[step.on];
    if (step.kind === 'reopen') {
      side.db.close();
      this.#sides[step.on] = this.#open();
      this.#note({ step, outcome: {} });
      return {};
    }
    if (step.kind === 'define') {
      side.defined.add(step.name);
    }
    this.#refreshSchema(step.on);
    const outcome = side.connection.take(step);
    this.#note({ step, outcome });
    return outcome;
  }

  #note(taken: Taken): void {
    const { on } = taken.step;
    const side = this.#sides[on];
    if (side.db.inTransaction) {
      side.transaction = [...side.transaction, taken];
      this.#writer ??= this.#isLocked() ? on : undefined;
    } else {
      side.transaction = [];
      this.#writer = this.#writer === on ? undefined : this.#writer;
    }
  }

  /** Otherwise the error of a statement could depend on the schema that the connection has last seen. */
  #refreshSchema(side: Side): void {
    const { db } = this.#sides[side];
    if (!db.inTransaction) {
      db.exec('SELECT 1 FROM sqlite_schema LIMIT 1');
    }
  }

  #isLocked(): boolean {
    try {
      this.#probe.exec('BEGIN IMMEDIATE; ROLLBACK');
      return false;
    } catch {
      return true;
    }
  }

  [Symbol.dispose](): void {
    for (const { db } of this.#sides) {
      db.close();
    }
    this.#probe.close();
    this.#folder[Symbol.dispose]();
  }
}

/**
 * Limits what a client's statement may use on the connection that writes: memory for values, and the size of the database file. No client
 * may exhaust memory or disk for others (invariant I11).
 */

import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { BoundedCache, isFastPathOn } from '../../runtime/interface.ts';
import { firstKeyword, quoteIdentifier } from '../../sql-text/interface.ts';
import { resultCodeOf } from '../driver/sqlite-errors.ts';
import type { StatementKind } from '../driver/types.ts';
import { highestPageCount } from '../files/database-file.ts';
import type { PrimaryOptions } from '../files/primary-options.ts';
import type { TableCatalogue } from '../tables/table-catalogue.ts';
import { internalFunctionNames } from './internal-functions.ts';
import type { StatementEffects } from './statement-authorizer.ts';

/** Runs a statement with a lower limit for its values. */
export type LimitedRunner = <Result>(action: () => Result) => Result;

/** https://www.sqlite.org/rescode.html#toobig */
const sqliteTooBig = 18;

/** Whether a statement may compute or copy more values than the authorizer reports. */
const computingSqlPattern = /\|\||\b(cast|select)\b/i;

const maxCountedTables = 2_000;

/** How many values a new row takes with its defaults, constraints and indexes. Thousands of databases may share a schema. */
const rowValueCountsOfThread = new BoundedCache<string, number>(maxCountedTables);

/**
 * Limits the memory for the texts, blobs and rows that one statement holds at the same time.
 *
 * SQLite in Node.js has no memory limit, and nothing can interrupt a statement. But its limit for a single value can change
 * between statements. So a statement that can hold many values gets a lower one.
 */
export class StatementMemoryLimit {
  readonly #db: DatabaseSync;
  readonly #maxValueBytes: number;
  readonly #writerMemoryBytes: number;
  readonly #onTooLarge: (() => void) | undefined;
  readonly #catalogue: TableCatalogue;
  readonly #rowValueCounts = isFastPathOn('thread-caches')
    ? rowValueCountsOfThread
    : new BoundedCache<string, number>(maxCountedTables);
  /** Identifies the schema and the settings of the connection, until `clear`. */
  #schemaKey: string | undefined;

  constructor(
    db: DatabaseSync,
    catalogue: TableCatalogue,
    { maxValueBytes, writerMemoryBytes, onTooLarge }: PrimaryOptions,
  ) {
    this.#db = db;
    this.#catalogue = catalogue;
    this.#maxValueBytes = maxValueBytes ?? db.limits.length;
    this.#writerMemoryBytes = writerMemoryBytes ?? Number.POSITIVE_INFINITY;
    this.#onTooLarge = onTooLarge;
  }

  /** Undefined if the statement needs no lower limit. Call this when its capture triggers are installed. */
  createLimitedRunner(sql: string, kind: StatementKind, effects: StatementEffects): LimitedRunner | undefined {
    const isUnlimited = this.#writerMemoryBytes === Number.POSITIVE_INFINITY;
    if (isUnlimited || kind === 'pragma' || kind === 'transaction-control' || firstKeyword(sql) === 'EXPLAIN') {
      return undefined;
    }
    const estimate = kind === 'write' ? this.#estimateForSimpleWrite(sql, effects) : undefined;
    const count = estimate ?? countValuesInMemory(this.#db, sql);
    const limitBytes = Math.floor(this.#writerMemoryBytes / Math.max(1, count));
    return limitBytes < this.#maxValueBytes
      ? (action) => this.#runWithValueLimit(action, count, limitBytes)
      : undefined;
  }

  /** Call this when the schema has changed. */
  clear(): void {
    this.#schemaKey = undefined;
  }

  /** An upper bound for statements that change rows of one table with given values: they are frequent, and EXPLAIN takes time. */
  #estimateForSimpleWrite(sql: string, effects: StatementEffects): number | undefined {
    const { writtenTables, firesTriggers, mayInsert, hasSelect, columnAndFunctionMentions } = effects;
    const [table = 'sqlite_'] = writtenTables;
    // For SQLite, VALUES is a SELECT.
    const mayCompute = firesTriggers || (hasSelect && !mayInsert) || computingSqlPattern.test(sql);
    if (writtenTables.size > 1 || table.startsWith('sqlite_') || mayCompute) {
      return undefined;
    }
    const valuesPerRow = this.#countValuesOfNewRow(table);
    return valuesPerRow === undefined ? undefined : valuesPerRow + columnAndFunctionMentions;
  }

  /** Undefined if SQLite refuses new rows because of an unusable foreign key; other statements may still work. */
  #countValuesOfNewRow(table: string): number | undefined {
    const key = this.#keyOf(table);
    if (!this.#rowValueCounts.has(key)) {
      try {
        const insert = `INSERT INTO main.${quoteIdentifier(table)} DEFAULT VALUES`;
        this.#rowValueCounts.set(key, countValuesInMemory(this.#db, insert));
      } catch {
        return undefined;
      }
    }
    return this.#rowValueCounts.get(key);
  }

  /** Names everything on which the bytecode of an insert into a table depends. */
  #keyOf(table: string): string {
    const { rows, netTables, replacedTables } = this.#catalogue.current;
    this.#schemaKey ??= [
      rows.hash,
      // A database with several primaries runs rewritten triggers.
      rows.triggers.length > 0 && this.#db.location(),
      this.#db.prepare('PRAGMA foreign_keys').get()?.['foreign_keys'],
    ].join();
    return [this.#schemaKey, netTables.has(table), replacedTables.has(table), table].join();
  }

  #runWithValueLimit<Result>(action: () => Result, count: number, limitBytes: number): Result {
    const { limits } = this.#db;
    limits.length = limitBytes;
    try {
      return action();
    } catch (error) {
      if (resultCodeOf(error) !== sqliteTooBig) {
        throw error;
      }
      this.#onTooLarge?.();
      throw valueTooLargeError(error, count, limitBytes);
    } finally {
      limits.length = this.#maxValueBytes;
    }
  }
}

function valueTooLargeError(cause: unknown, count: number, limitBytes: number): QuorateError {
  const message = `a text, blob or row exceeds ${limitBytes} bytes, the limit for a statement that can hold ${count} of them in memory`;
  return new QuorateError('MESSAGE_TOO_LARGE', message, {
    hint: 'Split the statement, or raise writer-memory-bytes.',
    cause,
    details: { limitBytes },
  });
}

/** A row of EXPLAIN. The meaning of the operands depends on the opcode: https://www.sqlite.org/opcode.html */
type Instruction = readonly [address: number, opcode: string, p1: number, p2: number, p3: number, p4: string | null];

/** The JSON functions of a statement share a cache of four texts and their binary forms. */
const jsonCacheValues = 8;

/** A sorter merges up to 16 sorted runs at a time, and keeps a row of each in memory. */
const sorterRows = 16;

/**
 * How many large texts, blobs and rows a statement can hold in memory at the same time, based on its bytecode and that of its
 * triggers. Parameters and literals do not count, since the size of the request limits them.
 *
 * SQLite evaluates a statement in registers, and a register keeps its memory until the statement ends. So this counts the
 * registers that get a value of their own. It ignores the capture triggers, which only copy the changed row for the log.
 */
function countValuesInMemory(db: DatabaseSync, sql: string): number {
  const rows = db.prepare(`EXPLAIN ${sql}`, { readBigInts: false, returnArrays: true }).all();
  const programs: Instruction[][] = [];
  for (const row of rows as unknown as Instruction[]) {
    // The programs of the triggers follow that of the statement, each with its own addresses.
    if (row[0] === 0) {
      programs.push([]);
    }
    programs.at(-1)?.push(row);
  }
  return programs.reduce(
    (sum, program) => sum + (program.some(callsCaptureFunction) ? 0 : countValuesOfProgram(program)),
    0,
  );
}

/**
 * Whether an instruction calls a capture function, which identifies a capture trigger: clients cannot call these. EXPLAIN shows the number
 * of arguments in brackets after the name.
 */
function callsCaptureFunction([, opcode, , , , p4]: Instruction): boolean {
  return /^(Pure)?Func/.test(opcode) && internalFunctionNames.has(p4?.replace(/\(.*/, '') ?? '');
}

function countValuesOfProgram(program: readonly Instruction[]): number {
  const values = new ValuesInMemory();
  for (const instruction of program) {
    values.add(instruction);
  }
  return values.count;
}

/** Counts the values that one bytecode program can hold in memory at the same time. */
class ValuesInMemory {
  readonly #occupiedRegisters = new Set<string>();
  /** Cursors on tables. Their large values are shared by all registers that load them one after another. */
  readonly #tableCursors = new Set<number>();
  readonly #loadCountsByColumn = new Map<string, number>();
  #otherValueCount = 0;
  #usesJson = false;

  get count(): number {
    return this.#occupiedRegisters.size + this.#otherValueCount + (this.#usesJson ? jsonCacheValues : 0);
  }

  add([, opcode, p1, p2, p3, p4]: Instruction): void {
    this.#usesJson ||= p4?.startsWith('json') === true;
    if (opcode === 'Column' && this.#tableCursors.has(p1)) {
      this.#addColumnLoad(p1, p2);
    } else if (opcode === 'SorterOpen') {
      this.#otherValueCount += sorterRows;
    } else if (opcode === 'Copy') {
      this.#otherValueCount += p3 + 1;
    } else if (/^Open(Read|Write|Ephemeral)$/.test(opcode) && p4?.startsWith('k(') !== true) {
      this.#tableCursors.add(p1);
    } else if (Object.hasOwn(resultOperandByOpcode, opcode)) {
      this.#occupiedRegisters.add(`${[p1, p2, p3][resultOperandByOpcode[opcode] as number]}`);
    }
  }

  /** The columns of a row fit into one value together, unless one of them is loaded repeatedly. */
  #addColumnLoad(cursor: number, column: number): void {
    const key = `${cursor}.${column}`;
    const earlierLoads = this.#loadCountsByColumn.get(key) ?? 0;
    this.#loadCountsByColumn.set(key, earlierLoads + 1);
    this.#occupiedRegisters.add(`row ${cursor} ${earlierLoads}`);
  }
}

/** Instructions that allocate memory for their result, with the index of the operand that names its register. */
const resultOperandByOpcode: Readonly<Record<string, 0 | 1 | 2>> = {
  AggFinal: 0,
  Cast: 0,
  RowData: 1,
  SorterData: 1,
  AggStep: 2,
  AggValue: 2,
  Column: 2,
  Concat: 2,
  Function: 2,
  MakeRecord: 2,
  PureFunc: 2,
  VColumn: 2,
};

/** https://www.sqlite.org/rescode.html#full */
const sqliteFull = 13;

/**
 * Limits the size of the file for statements of clients, by the limit of the database and their own `max_page_count`. Those that need no
 * new pages still work, such as DELETE. What Quorate itself writes is not limited: without it, no transaction could commit after it was
 * logged, and no replica could be promoted.
 */
export class DatabaseSizeLimit {
  readonly #db: DatabaseSync;
  readonly #maxBytes: number | undefined;
  readonly #pagesOfDatabase: number;
  /** The limit that SQLite has now. */
  #pages = highestPageCount;

  /** @param maxBytes the limit of the database; 0 or undefined for none */
  constructor(db: DatabaseSync, maxBytes: number | undefined) {
    this.#db = db;
    this.#maxBytes = maxBytes;
    const pageBytes = () => Number(db.prepare('PRAGMA page_size').get()?.['page_size']);
    this.#pagesOfDatabase = maxBytes ? Math.max(1, Math.floor(maxBytes / pageBytes())) : highestPageCount;
  }

  /** Call this before statements of a client. */
  enable(pagesOfClient = highestPageCount): void {
    this.#set(Math.min(this.#pagesOfDatabase, pagesOfClient));
  }

  /** Call this before other writes. */
  disable(): void {
    this.#set(highestPageCount);
  }

  #set(pages: number): void {
    if (pages !== this.#pages) {
      this.#db.exec(`PRAGMA main.max_page_count = ${pages}`);
      this.#pages = pages;
    }
  }

  /**
   * Converts SQLITE_FULL to DATABASE_FULL while a limit is set. A full disk gives the same code, but the check of free disk
   * space notices it earlier.
   */
  translateError(error: unknown): unknown {
    if (this.#pages === highestPageCount || resultCodeOf(error) !== sqliteFull) {
      return error;
    }
    if (this.#pages < this.#pagesOfDatabase) {
      return new QuorateError('DATABASE_FULL', 'database or disk is full', {
        cause: error,
        hint: `This connection has set PRAGMA max_page_count = ${this.#pages}. Delete rows, or raise it.`,
        details: { sqliteErrorNumber: sqliteFull, limitPages: this.#pages },
      });
    }
    return new QuorateError('DATABASE_FULL', `the database has reached its maximum size of ${this.#maxBytes} bytes`, {
      cause: error,
      details: { limitBytes: this.#maxBytes ?? 0 },
    });
  }
}

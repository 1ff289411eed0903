import type { ParameterList, ProgramFunction, SqlValue } from '../../sqlite/interface.ts';
import type { Health } from '../types.ts';

/** A column of a result, with the table column that it shows; null for an expression. */
export interface ResultColumn {
  readonly name: string;
  readonly column: string | null;
  readonly table: string | null;
  readonly database: string | null;
  readonly type: string | null;
}

export interface Changes {
  /** Rows that the statement itself has changed. */
  readonly changes: number;
  /** Of the last row that this connection has inserted. */
  readonly lastInsertRowid: bigint;
}

/**
 * A prepared statement. Values are in SQLite's numbering, rows are arrays. With `bigints`, integers are `bigint`; otherwise those that a
 * number cannot hold are rounded.
 */
export interface EngineStatement {
  /** Whether it returns rows. */
  readonly isReader: boolean;
  readonly isReadOnly: boolean;
  readonly parameters: ParameterList;
  /** Names of the columns at the last execution. */
  readonly columns: readonly string[];
  describe(): readonly ResultColumn[];
  run(values: readonly SqlValue[]): Changes;
  get(values: readonly SqlValue[], bigints: boolean): readonly SqlValue[] | undefined;
  all(values: readonly SqlValue[], bigints: boolean): readonly (readonly SqlValue[])[];
  iterate(values: readonly SqlValue[], bigints: boolean): Iterator<readonly SqlValue[]>;
}

/** Runs the statements of one connection. All errors are those of Quorate or SQLite. */
export interface Engine {
  readonly inTransaction: boolean;
  /** The values of `changes()` and `last_insert_rowid()`, if the engine keeps them itself. */
  readonly lastChange?: Changes;
  /** @param sql exactly one statement */
  prepare(sql: string): EngineStatement;
  define(defined: ProgramFunction): void;
  /** The content as a SQLite file. */
  serialize(): Uint8Array;
  /** Writes the content to a new SQLite file. */
  exportTo(file: string): Promise<void>;
  /** Whether statements may change internal tables of SQLite. */
  allowUnsafe(isAllowed: boolean): void;
  health(): Health;
  close(): void;
}

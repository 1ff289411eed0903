/** Public interface of `quorate/sqlite`: replicated databases with the interface and the types of `node:sqlite`. */
import native from 'node:sqlite';
import type { Health } from '../types.ts';
import { backup as backUp, DatabaseSync as OwnDatabase } from './database.ts';
import { StatementSync as OwnStatement } from './statement.ts';

export type * from 'node:sqlite';

/** A connection. Writes to a file are replicated; a database in memory is one of Node.js. */
export interface DatabaseSync extends native.DatabaseSync {
  /** What is wrong with the node of this file now, for a health check. `node:sqlite` has no such method. */
  health(): Health;
  /**
   * With `output-gate`, resolves when all that this process has written or read is acknowledged; otherwise at once. Call it before output
   * that the gate cannot hold, such as a file. Rejects after 30 s.
   */
  durable(): Promise<void>;
}
export const DatabaseSync = OwnDatabase as unknown as new (
  ...args: ConstructorParameters<typeof native.DatabaseSync>
) => DatabaseSync;

/** A prepared statement. */
export type StatementSync = native.StatementSync;
export const StatementSync = OwnStatement as unknown as typeof native.StatementSync;

/** The newer name of `DatabaseSync` in `node:sqlite`. */
export type Database = DatabaseSync;
export const Database: typeof DatabaseSync = DatabaseSync;

/** The newer name of `StatementSync` in `node:sqlite`. */
export type Statement = StatementSync;
export const Statement: typeof StatementSync = StatementSync;

/** A session of a database in memory. */
export type Session = native.Session;
export const Session: unknown = Reflect.get(native, 'Session');

/** Copies a database to a SQLite file while it is in use, and returns the number of its pages. */
export const backup = backUp as unknown as typeof native.backup;

/** The constants of `node:sqlite`. */
export const constants: typeof native.constants = native.constants;

const sqlite = { Database, DatabaseSync, Statement, StatementSync, Session, constants, backup };

export { sqlite as default, sqlite as 'module.exports' };

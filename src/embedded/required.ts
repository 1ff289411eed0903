import { errorCodes, isQuorateError, QuorateError } from '../errors/interface.ts';
import { IncompleteMigrationError, migrate } from '../migrations/interface.ts';
import Database from './better-sqlite3/entry.ts';
import { Quorate } from './quorate.ts';

/** What `require` returns: the class that programs expect from better-sqlite3, with what they expect from Quorate. */
export const required: typeof Database = Object.assign(Database, {
  Quorate,
  errorCodes,
  isQuorateError,
  QuorateError,
  migrate,
  IncompleteMigrationError,
});

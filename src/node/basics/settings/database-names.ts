/** The names of the built-in databases, with the rules that protect them. */
import { QuorateError } from '../../../errors/interface.ts';

/** The database that contains the users; replicated like any other. */
export const systemDatabaseName = 'systemdb';

export const defaultDatabaseName = 'defaultdb';

/** Databases that every node has. */
export const builtInDatabases: ReadonlySet<string> = new Set([systemDatabaseName, defaultDatabaseName]);

/** @throws QuorateError PERMISSION_DENIED for `systemdb`, which accepts no SQL */
export function refuseSystemDatabase(name: string): void {
  if (name === systemDatabaseName) {
    throw new QuorateError('PERMISSION_DENIED', `${name} holds the users of this server and does not accept SQL`, {
      hint: `Use ${defaultDatabaseName} or another database.`,
    });
  }
}

/** @throws QuorateError INVALID_ARGUMENT */
export function refuseBuiltIn(name: string): void {
  if (builtInDatabases.has(name)) {
    throw new QuorateError('INVALID_ARGUMENT', `${name} is a built-in database and cannot be deleted`);
  }
}

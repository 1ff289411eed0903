import type { Database } from '../../../database/interface.ts';
import { type ErrorCode, isQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';

/** What a reader reports when files disappear or are replaced. */
const fileErrorCodes: ReadonlySet<ErrorCode> = new Set(['IO_ERROR', 'LOG_CORRUPT', 'DATABASE_CORRUPT']);

/**
 * Uses a database for an action in which a child process reads its files. A deletion or an import does not wait for that process, whose
 * error would then wrongly suggest a damaged disk.
 * @throws QuorateError UNAVAILABLE in that case
 */
export function readFiles<Result>(
  managedDatabase: ManagedDatabase,
  action: (database: Database) => Promise<Result>,
): Promise<Result> {
  return managedDatabase.use(async (database) => {
    try {
      return await action(database);
    } catch (cause) {
      if (managedDatabase.openDatabase !== database && isQuorateError(cause) && fileErrorCodes.has(cause.code)) {
        throw new QuorateError('UNAVAILABLE', `database ${database.name} was closed or deleted during the request`, {
          cause,
          hint: 'Try again if it still exists.',
        });
      }
      throw cause;
    }
  });
}

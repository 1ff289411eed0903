/**
 * Gives an existing database new content, from an imported SQLite file or a restored backup, and keeps interrupted restores for the next
 * attempt.
 */
import path from 'node:path';
import { ownFileOf } from '../../../config/interface.ts';
import {
  adoptContent,
  type Database,
  type DatabaseContext,
  fillContent,
  keepContent,
  moveOrigin,
  type Origin,
} from '../../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import { type Runtime, Schedule } from '../../../runtime/interface.ts';
import { hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import { databaseContext, type NodeServices } from '../services/node-services.ts';
import type { ManagedDatabase } from './managed-database.ts';

/**
 * Fills an empty database from a SQLite file, in one transaction. If the file is too large for the log, it replaces the whole
 * content instead: the database is closed meanwhile, and must never have been written to.
 * @param workDirectory for temporary files; it does not exist before and after
 * @throws QuorateError DATABASE_EXISTS if the database is not empty; TRANSACTION_TOO_LARGE …
 */
export async function fillDatabase(managed: ManagedDatabase, sqlitePath: string, workDirectory: string): Promise<void> {
  try {
    await managed.use((database) => database.importFrom(sqlitePath));
  } catch (thrown) {
    const error = asQuorateError(thrown);
    if (error.code !== 'TRANSACTION_TOO_LARGE') {
      throw error;
    }
    requireNeverWritten(managed, await managed.wake(), error);
    await managed.replaceContent(async (closed, context) => {
      await fillContent(context, {
        sqlitePath,
        workDirectory,
        databaseId: requireNeverWritten(managed, closed, error),
      });
    });
  }
}

/** Returns the id of a database that has no transactions, is in no group and waits for no replicas. */
function requireNeverWritten(
  { specification: { isInGroup, settings } }: ManagedDatabase,
  database: Database | undefined,
  tooLarge: QuorateError,
): Uint8Array {
  const { databaseId } = database ?? {};
  const isUnused = database?.positions().tip === 0 && !isInGroup && settings?.acks === undefined;
  if (!isUnused || databaseId === undefined) {
    throw new QuorateError(tooLarge.code, tooLarge.message, {
      hint: 'Import it into a new database, where this limit does not apply, or raise max-transaction-bytes.',
      cause: tooLarge,
    });
  }
  return databaseId;
}

interface Replacement {
  /** Makes the new database in the folder of the context. */
  readonly fill: (context: DatabaseContext) => Promise<void>;
  /** Throws if the database must not be replaced; its settings may change while the new one is made. */
  readonly check: () => void;
  /** Runs the step that replaces the content. */
  readonly swapIn?: ((swap: () => Promise<void>) => Promise<void>) | undefined;
}

/**
 * Builds new content in a temporary folder and swaps it in. The database stays usable until then.
 * @returns for the database of an application file, the folder that keeps the former content, which may have writes that no backup has
 * @throws QuorateError WRONG_ROLE for a replica without a group
 */
export async function replaceDatabase(
  services: NodeServices,
  database: ManagedDatabase,
  { fill, check, swapIn = (swap) => swap() }: Replacement,
): Promise<string | undefined> {
  const { name } = database;
  const requireReplaceable = () => {
    check();
    if (!database.specification.isOriginal) {
      throw new QuorateError('WRONG_ROLE', `${name} is a replica, so a backup cannot replace it`, {
        hint: 'Restore on its primary, or to another name.',
      });
    }
  };
  // A replica is refused before it is opened, because it would connect to its upstream.
  requireReplaceable();
  await database.openIfPending();
  if (database.state !== 'failed') {
    await database.wake();
  }
  const isOfFile =
    database.applicationFile !== undefined || ownFileOf(path.resolve(services.options.directory)) !== undefined;
  let findKept: (() => string) | undefined;
  const workPath = services.directory.newWorkPath();
  try {
    await fill({ ...databaseContext(services, name), directory: workPath });
    const replace = async (closed: Database | undefined, context: DatabaseContext) => {
      requireReplaceable();
      findKept = isOfFile ? keepContent(context) : undefined;
      moveOrigin({ ...context, directory: workPath }, context, endOf(closed));
      adoptContent(context, workPath);
    };
    await swapIn(() => database.replaceContent(replace));
    return findKept?.();
  } finally {
    services.runtime.files.removeSync(workPath);
  }
}

/** Where a closed database has ended; nothing if it could not be opened. */
function endOf(closed: Database | undefined): Origin['supersedes'] {
  if (closed === undefined) {
    return [];
  }
  const { term, tip } = closed.positions();
  return [{ databaseId: hexDatabaseId(closed), term, txId: tip }];
}

/** How long an interrupted restore can be continued, in milliseconds. */
const unfinishedRestoreTtlMs = 7 * 24 * 60 * 60 * 1000;

/**
 * Manages the working folders of restores. The folder of an interrupted restore is kept for the next attempt, but expires after `unfinishedRestoreTtlMs`,
 * because it is as large as the database. A restart of the node restarts that period.
 */
export class UnfinishedRestores implements Disposable {
  readonly #parentDirectory: string;
  readonly #runtime: Runtime;
  readonly #schedule: Schedule;

  constructor(parent: string, runtime: Runtime) {
    this.#parentDirectory = parent;
    this.#runtime = runtime;
    this.#schedule = new Schedule(runtime.timers);
    for (const name of runtime.files.existsSync(parent) ? runtime.files.listSync(parent) : []) {
      this.#removeLater(name);
    }
  }

  /** Runs a restore to this name; there must not be two at a time. A successful `restore` moves its folder away. */
  async run(name: string, restore: (directory: string) => Promise<void>): Promise<void> {
    const { files } = this.#runtime;
    const directory = path.join(this.#parentDirectory, name);
    this.#schedule.cancel(name);
    files.makeDirectorySync(this.#parentDirectory);
    try {
      await restore(directory);
    } finally {
      if (files.existsSync(directory)) {
        this.#removeLater(name);
      }
    }
  }

  #removeLater(name: string): void {
    const { files, logger } = this.#runtime;
    const remove = () => {
      try {
        files.removeSync(path.join(this.#parentDirectory, name));
        logger.info({ database: name }, 'removed what an interrupted restore had left');
      } catch (error) {
        logger.warn({ database: name, error: asQuorateError(error).message }, 'cannot remove an interrupted restore');
      }
    };
    this.#schedule.after(unfinishedRestoreTtlMs, remove, name);
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}

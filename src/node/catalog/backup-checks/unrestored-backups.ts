/** Notices that a node or a database begins anew although its data is in the backups, as after a move to another machine. */
import { deletionsFolder, type ObjectStore } from '../../../backup/interface.ts';
import { coordinatorFolder } from '../../../cluster/interface.ts';
import { asQuorateError } from '../../../errors/interface.ts';
import { answerInTime } from '../../../runtime/interface.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { NodeBackups } from '../backup/node-backups.ts';
import type { DatabaseCatalog } from '../databases/database-catalog.ts';

/** How long a start waits for the object stores of the backups, in milliseconds. */
const lookupTimeoutMs = 3_000;

/** Number of databases that a warning names. */
const maxListedDatabases = 5;

/** Warnings for a node with a new data folder. Call this before it uploads anything. */
export function unrestoredNodeWarnings(backups: NodeBackups, databases: DatabaseCatalog): Promise<string[]> {
  return collectWarnings(backups, async (store, signal) => {
    const names = await store.folders('', signal);
    // Nodes that are about to join a cluster upload users of their own.
    const missing = names.filter(
      (name) => ![systemDatabaseName, coordinatorFolder, deletionsFolder].includes(name) && !databases.has(name),
    );
    if (missing.length === 0) {
      return undefined;
    }
    const listed = [
      ...missing.slice(0, maxListedDatabases),
      ...(missing.length > maxListedDatabases ? ['…'] : []),
    ].join(', ');
    return `this node starts with a new data folder, but ${store.name} has backups of ${listed}. To get that data back, stop the node and restore into an empty folder: quorate restore --all --from URL --data-dir DIR`;
  });
}

/** Warnings for a database that is about to be created. */
export function unrestoredDatabaseWarnings(
  backups: NodeBackups,
  database: string,
  directory: string,
): Promise<string[]> {
  return collectWarnings(backups, async (store, signal) => {
    const ids = await store.folders(`${database}/`, signal);
    if (ids.length === 0) {
      return undefined;
    }
    const id = ids.length === 1 ? ids[0] : 'ID';
    const command = `quorate restore ${database} --from URL --database-id ${id} --data-dir ${directory} --as ${database} --yes`;
    return `${database} starts as a new database, but ${store.name} has a backup of an earlier one. To get that data back, stop the program and run: ${command}`;
  });
}

/** Collects the warnings of all targets. A target that cannot be read causes one, too, and does not prevent the start. */
async function collectWarnings(
  { defaultTargets, targetStores, runtime }: NodeBackups,
  warningOf: (store: ObjectStore, signal: AbortSignal) => Promise<string | undefined>,
): Promise<string[]> {
  const lookups = new AbortController();
  const warnings = await Promise.all(
    defaultTargets.map(async (target) => {
      const store = await targetStores.open(target);
      const warning = answerInTime(runtime.timers, lookupTimeoutMs, 'the request', warningOf(store, lookups.signal));
      return await warning.catch(
        (error: unknown) => `cannot check ${store.name} for earlier backups: ${asQuorateError(error).message}`,
      );
    }),
  );
  lookups.abort();
  return warnings.filter((warning) => warning !== undefined);
}

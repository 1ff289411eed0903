/**
 * Restores the databases of a node that starts without data and without a coordinator, as on a new disk. If it began empty, it would take
 * writes that no restore can merge with the earlier ones.
 */
import path from 'node:path';
import { type BackupId, type CurrentBackup, DeletionRecords } from '../../../backup/interface.ts';
import { isRootDirectory, ownFileOf } from '../../../config/interface.ts';
import { readOrigin } from '../../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import { shellWord } from '../../../formats/interface.ts';
import type { RestoreResponse } from '../../../proto/interface.ts';
import { mapConcurrently } from '../../../runtime/interface.ts';
import { hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import { builtInDatabases, defaultDatabaseName, systemDatabaseName } from '../../basics/settings/database-names.ts';
import { hasCoordinator } from '../../basics/settings/node-options.ts';
import { findStoredDatabases } from '../../catalog/backup-checks/stored-databases.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import type { Node } from '../../startup/lifecycle/node.ts';
import { databaseIdOptionsText } from './backup-choice.ts';
import { LocalArchive, LocalRestorer } from './local-restorer.ts';
import { refuseRenamedFile } from './rename-notes.ts';
import { listedFiles, placeRestoredFiles } from './restored-files.ts';

/** How long the start waits for the first snapshots of all restored databases, in milliseconds. Those that take longer follow later. */
const firstUploadMs = 60_000;

/** Number of deletions that are recorded at the same time. */
const maxConcurrentRecords = 16;

interface EmptyStartOptions {
  readonly signal?: AbortSignal | undefined;
  /** Set for a single application file, whose backup location may also have the databases of other files. */
  readonly onlyDatabase?: string | undefined;
  /** Runs when `onlyDatabase` has a backup, and throws if that may belong to another file. */
  readonly checkOwner?: ((database: string) => Promise<void>) | undefined;
}

/** The id of the backup for each name. */
type Choice = Map<string, string>;

/** The last transaction with which each database has come from its backup, in this process. */
const restoredTxIds = new WeakMap<ManagedDatabase, number>();

/**
 * Call this before `Node.start`. An interrupted restore continues at the next start.
 * @throws QuorateError BACKUP_CONFLICT if it is uncertain what to restore; DATABASE_NOT_FOUND if a required database has no backup; the
 *   errors of `findStoredDatabases` and of a restore
 */
export async function restoreIfEmpty(node: Node, options: EmptyStartOptions = {}): Promise<void> {
  const { signal, onlyDatabase } = options;
  if (!needsRestore(node)) {
    return;
  }
  const choice = await (onlyDatabase === undefined ? chooseAll(node, signal) : chooseOne(node, onlyDatabase, options));
  if (choice.size === 0 && !node.startRestore.isUnfinished) {
    const { requiredDatabase } = node.options;
    if (requiredDatabase !== undefined) {
      // A node that started would upload its users, and never look for a backup again.
      throw new QuorateError('DATABASE_NOT_FOUND', `there is no backup of ${requiredDatabase}`);
    }
    return;
  }
  node.startRestore.begin();
  await restoreChosen(node, choice, [systemDatabaseName, defaultDatabaseName], signal);
  if (isRootDirectory(node.options.directory)) {
    await checkFilesOfRoot(node, choice, signal);
  }
  await restoreChosen(node, choice, choice.keys(), signal);
  await placeRestoredFiles(node, { isWholeNode: true });
  node.startRestore.finish();
  // Until its new backup has a snapshot, no write to a database can be restored. The uploaders report their own failures.
  await Promise.all(node.databases.list().map(({ backup }) => backup.flush(firstUploadMs)));
}

/** @throws QuorateError INVALID_ARGUMENT if the node has only a part of its databases, and cannot get the others */
function needsRestore({ options, databases, backups, startRestore }: Node): boolean {
  const { replication, hasOnlyReplicas, directory } = options;
  const isReplica = hasOnlyReplicas === true || replication.enabled !== undefined || replication.host !== undefined;
  const mayRestore = backups.defaultTargets.length > 0 && !isReplica && !hasCoordinator(options);
  if (startRestore.isUnfinished && !mayRestore) {
    throw new QuorateError('INVALID_ARGUMENT', `${directory} has only a part of the databases of its backups`, {
      hint: 'Start once with the earlier settings to complete the restore, or delete that folder.',
    });
  }
  // A program would create the files of a root that a restore of single ones has left out.
  const isNew = isRootDirectory(directory) ? !databases.has(systemDatabaseName) : databases.size === 0;
  return mayRestore && (isNew || startRestore.isUnfinished);
}

/** Chooses the users of one server, and all databases that belong to no other. The id of a server is that of its users. */
async function chooseAll(node: Node, signal: AbortSignal | undefined): Promise<Choice> {
  const isWanted = (name: string) => builtInDatabases.has(name) || !node.databases.has(name);
  const stored = await findStoredDatabases(node.backups, isWanted, signal);
  const servers = stored.get(systemDatabaseName) ?? [];
  // Files outside of a root can share its location, but only the root has a list of files.
  const hasList = ({ ancestry }: CurrentBackup) =>
    stored.get(defaultDatabaseName)?.some(({ serverId = '' }) => serverId === '' || ancestry.has(serverId)) === true;
  const candidates = isRootDirectory(node.options.directory) ? servers.filter(hasList) : servers;
  const users = onlyBackup(node, systemDatabaseName, withoutMereReplicas(node, candidates, stored));
  const isOwn = ({ serverId = '' }: CurrentBackup) =>
    users?.ancestry.has(serverId) ||
    !(users?.displacedIds.has(serverId) || servers.some(({ ancestry }) => ancestry.has(serverId)));
  // A replica of this node would come back as a second primary. The backups of a whole follower are meant to replace its upstream.
  // A former primary is refused instead of left out, because its program would create it again, empty.
  const wasPrimary = ({ isOfReplica, isDemoted }: CurrentBackup): boolean =>
    !isOfReplica || isDemoted || users?.isOfReplica === true;
  const choice: Choice = new Map();
  for (const [name, backups] of stored) {
    const backup =
      name === systemDatabaseName ? users : onlyBackup(node, name, backups.filter(isOwn).filter(wasPrimary));
    if (backup !== undefined) {
      choice.set(name, backup.databaseId);
    }
  }
  return choice;
}

/**
 * Leaves out the users of nodes that have no database of their own, if another has one. A program that only follows has such users, and
 * often the location of its primary.
 */
function withoutMereReplicas(
  { backups }: Node,
  servers: readonly CurrentBackup[],
  stored: ReadonlyMap<string, readonly CurrentBackup[]>,
): readonly CurrentBackup[] {
  const data = [...stored].flatMap(([name, found]) => (name === systemDatabaseName ? [] : found));
  const originals = data.filter(({ isOfReplica, isDemoted }) => !isOfReplica || isDemoted);
  const ownerIds = new Set(originals.map(({ serverId }) => serverId));
  // The backups of earlier versions name no server, so they can belong to any.
  if (ownerIds.has(undefined)) {
    return servers;
  }
  // An interrupted restore has chosen already, and a whole follower is meant to replace its upstream.
  const owners = servers.filter(
    ({ databaseId, isOfReplica }) => ownerIds.has(databaseId) || databaseId === backups.serverId || isOfReplica,
  );
  return owners.length > 0 ? owners : servers;
}

/** Chooses the database of a single file, and the users of the node that has backed it up. */
async function chooseOne(node: Node, name: string, { signal, checkOwner }: EmptyStartOptions): Promise<Choice> {
  const isWanted = (other: string) => other === name && !node.databases.has(name);
  const backup = onlyBackup(node, name, (await findStoredDatabases(node.backups, isWanted, signal)).get(name) ?? []);
  if (!node.databases.has(name)) {
    await refuseRenamedFile(node, name, backup, signal);
  }
  if (backup === undefined) {
    return new Map();
  }
  await checkOwner?.(name);
  refuseOtherContent(node, name, ownFileOf(node.options.directory) ?? '');
  const choice: Choice = new Map([[name, backup.databaseId]]);
  if (backup.serverId !== undefined) {
    const reference = { target: '', database: systemDatabaseName, databaseId: backup.serverId };
    const users = await new LocalArchive(node.backups).open(reference, { point: { kind: 'latest' }, signal });
    if (users.backup.restorable().length > 0) {
      choice.set(systemDatabaseName, backup.serverId);
    }
  }
  return choice;
}

/** @throws QuorateError BACKUP_CONFLICT if the database has gone on without this backup */
function refuseLeftBehind(directory: string, name: string, { movedTo, isDemoted }: CurrentBackup): void {
  const restore = (what: string, from: string) =>
    `quorate restore ${what} --from ${from} --data-dir ${shellWord(directory)}`;
  if (isDemoted) {
    throw new QuorateError(
      'BACKUP_CONFLICT',
      `this node has no data, and ${name} would come back as a second primary, because it was demoted`,
      {
        hint: `Start this node as a replica of the new primary, or run ${restore('--all', 'URL')} for its other databases. If the new primary is lost, restore ${name} by its name first.`,
      },
    );
  }
  if (movedTo === undefined) {
    return;
  }
  const [location] = movedTo;
  const change = location === undefined ? 'was turned off' : `has moved to ${movedTo.join(', ')}`;
  throw new QuorateError(
    'BACKUP_CONFLICT',
    `this node has no data, and its backup of ${name} is outdated, because that backup ${change}`,
    {
      hint:
        location === undefined
          ? `To accept the outdated state, run ${restore('--all', 'URL')}`
          : `Run ${restore(name, shellWord(location))}, then ${restore('--all', 'URL')} with the location of this node.`,
    },
  );
}

/** @throws QuorateError BACKUP_CONFLICT if there are several, and as `refuseLeftBehind` does */
function onlyBackup({ options }: Node, name: string, backups: readonly CurrentBackup[]): CurrentBackup | undefined {
  for (const backup of backups) {
    refuseLeftBehind(options.directory, name, backup);
  }
  if (backups.length <= 1) {
    return backups[0];
  }
  const what = name === systemDatabaseName ? '--all' : name;
  const isComplete = name === systemDatabaseName || ownFileOf(options.directory) !== undefined;
  const rest = isComplete ? '' : ', then with --all and the id that it lists for the same server';
  const command = `quorate restore ${what} --from URL --data-dir ${shellWord(options.directory)}`;
  const subject = name === systemDatabaseName ? 'several servers' : `several databases with the name ${name}`;
  throw new QuorateError(
    'BACKUP_CONFLICT',
    `this node has no data, and its backup location has ${subject}, none of which has all that the others have written`,
    {
      hint: `To start a new node, use another backup-to. Otherwise run ${command} with ${databaseIdOptionsText(backups)}${rest}`,
    },
  );
}

/** Leaves out the files that the program has deleted. @throws QuorateError as `refuseOtherContent` and `recordDeletions` do */
async function checkFilesOfRoot(node: Node, choice: Choice, signal: AbortSignal | undefined): Promise<void> {
  const deleted: BackupId[] = [];
  for (const [name, { relativePath, isDeleted }] of await listedFiles(node)) {
    const databaseId = choice.get(name);
    if (databaseId === undefined) {
      continue;
    }
    if (isDeleted) {
      choice.delete(name);
      deleted.push({ database: name, databaseId });
    } else {
      refuseOtherContent(node, name, path.join(node.options.directory, '..', relativePath));
    }
  }
  await recordDeletions(node, deleted, signal);
}

/** The list forgets a deletion when the name is used again, and the old backup would then compete with the new one. @throws the errors of the stores */
async function recordDeletions(
  { backups, runtime }: Node,
  deleted: readonly BackupId[],
  signal: AbortSignal | undefined,
): Promise<void> {
  for (const target of backups.defaultTargets) {
    const records = new DeletionRecords(await backups.targetStores.open(target), backups.seal, signal);
    await mapConcurrently(deleted, maxConcurrentRecords, (backup) =>
      records.addWithoutExpiry(backup, runtime.clock.nowMs()),
    );
  }
}

/**
 * Call this before a root uses the name of a deleted file again, whose database a restore has left out. `restore --all` has not recorded
 * that deletion, because it writes nothing to its source.
 * @throws the errors of `findStoredDatabases` and of the stores
 */
export async function recordDeletedFile(node: Node, database: string): Promise<void> {
  const { databases, backups, runtime } = node;
  if (backups.defaultTargets.length === 0 || hasCoordinator(node.options)) {
    return;
  }
  const { directory, databaseId } = await databases.wake(systemDatabaseName);
  const predecessors = readOrigin({ runtime, directory }, databaseId)?.supersedes ?? [];
  const stored = (await findStoredDatabases(backups, (name) => name === database, undefined)).get(database) ?? [];
  const deleted = stored
    .filter(({ serverId }) => predecessors.some((server) => server.databaseId === serverId))
    .map((backup) => ({ database, databaseId: backup.databaseId }));
  await recordDeletions(node, deleted, undefined);
}

/** A migration tool or an image can leave a file on a new disk, but it can also be newer than the backup. @throws QuorateError BACKUP_CONFLICT */
function refuseOtherContent({ runtime }: Node, name: string, file: string): void {
  if (runtime.files.fileSizeSync(file) > 0) {
    throw new QuorateError('BACKUP_CONFLICT', `${file} is new to this node, but ${name} has a backup already`, {
      hint: 'To continue the backup, move the file away. To keep the file, use another backup-to.',
    });
  }
}

/** Restores those of the names that were chosen and are missing. `systemdb` comes first, because the other backups name its id. */
async function restoreChosen(
  node: Node,
  choice: Choice,
  names: Iterable<string>,
  signal: AbortSignal | undefined,
): Promise<void> {
  const { databases, backups, runtime } = node;
  const restorer = new LocalRestorer({ archive: new LocalArchive(backups), node, isWholeServer: true });
  for (const database of names) {
    const databaseId = choice.get(database);
    if (databaseId === undefined || databases.has(database)) {
      continue;
    }
    runtime.logger.info({ database, databaseId }, 'restoring from the backup, because this node has no data');
    const logProblems = ({ message }: RestoreResponse) => {
      for (const problem of message?.$case === 'plan' ? message.value.problems : []) {
        runtime.logger.warn({ database }, problem);
      }
    };
    const request = { target: '', database, databaseId, newName: '', replace: false, dryRun: false };
    await restorer.restore(request, logProblems, signal);
    restoredTxIds.set(databases.get(database), (await databases.wake(database)).positions().tip);
  }
}

/**
 * Removes a database that this start has restored, with its new backup, unless it has been written to. A program says only after the start
 * that a database is a replica, which must get its content from its upstream.
 */
export async function undoUnusedRestore({ databases, backups, runtime }: Node, database: string): Promise<void> {
  const managed = builtInDatabases.has(database) ? undefined : databases.find(database);
  const restoredTxId = managed && restoredTxIds.get(managed);
  if (managed === undefined || restoredTxId === undefined || (await managed.wake()).positions().tip !== restoredTxId) {
    return;
  }
  const databaseId = hexDatabaseId(managed);
  await databases.delete(database);
  for (const target of backups.defaultTargets) {
    const records = new DeletionRecords(await backups.targetStores.open(target), backups.seal);
    await records.eraseBackup({ database, databaseId }).catch((error: unknown) => {
      const fields = { database, databaseId, error: asQuorateError(error).message };
      runtime.logger.warn(fields, 'cannot delete an unused backup');
    });
  }
}

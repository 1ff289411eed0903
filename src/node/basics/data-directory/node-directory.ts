/**
 * The layout of the data folder of a node: its lock, the identity of the node, one folder for each database, and the markers that make
 * creating and deleting a database safe against crashes.
 */

import os from 'node:os';
import path from 'node:path';
import * as v from 'valibot';
import { ownFileOf } from '../../../config/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import {
  type FileSystem,
  latestVersion,
  type Runtime,
  refusesWrites,
  type StoredFormat,
  upgradeStored,
  withInheritedOwner,
} from '../../../runtime/interface.ts';
import { FileLock, offerTemporaryFolder } from '../../../sqlite/interface.ts';
import { DeletedDatabases } from './deleted-databases.ts';
import { FileRegistry, formatWithFiles } from './file-registry.ts';

/**
 * The format of the data folder as a whole. Its upgrade steps get the folder's path; files with a version of their own are upgraded
 * separately.
 */
const dataFolderFormat: StoredFormat<(root: string) => void> = { name: 'data folder', first: 1, steps: [] };

/**
 * Marker file in `work` that says that the `idle` files of databases are valid. Versions without idle databases open all databases without
 * removing those files, but they also empty `work` at startup, which removes this marker.
 */
const idleMarker = 'idle';

const identitySchema = v.object({ nodeId: v.pipe(v.string(), v.regex(/^[0-9a-f]{16}$/)), nodeName: v.string() });

/** Identity of a node, assigned on its first start. */
export interface NodeIdentity {
  /** 16 hexadecimal digits. */
  readonly nodeId: string;
  readonly nodeName: string;
}

/** The files of a node:
 *
 *     quorate.json      options, if `quorate cluster` has prepared the folder
 *     cluster/          the secrets and certificates named there
 *     etcd/             data of the managed etcd
 *     lock              held while the node runs
 *     format            version of the folder; missing in folders of Quorate 0.1.0
 *     node.json         its identity
 *     token-keys.json   sign the tokens it issues
 *     ended-grants.json databases that it has deleted while it had the users of another server
 *     admin-password    hash of the administrator password that the options had last
 *     initial-admin-password   the administrator password, if `quorate server` has generated one
 *     audit/            the audit log of administrative actions
 *     events.json       what happened, for people who ask later
 *     audit.reserve     disk space reserved for the audit log
 *     backup-clock.json for how long the node has seen its backups age
 *     backup-tests      time of the last scheduled test of all backups
 *     backup-owner.json tells this folder from its copies, and names the locations of its backups
 *     deletions.json    deletions of databases that their backups have yet to record, and the locations that have such records
 *     deleted-ids.json  the ids of deleted databases, for servers that follow this one
 *     databases/NAME/   one database
 *     databases/NAME/unloaded   marks a database that a user has unloaded
 *     databases/NAME/leaving    marks the replica of a source that is being removed from its collection
 *     databases/NAME/idle       what is known about a database that was closed cleanly
 *     restoring/NAME/   an unfinished restore
 *     unrestored        marks a node that has begun to restore all its databases at its start, and lacks some
 *     released/         the files of databases that have moved to other nodes, for a day, and of copies that were set aside
 *     placed            marks a node whose cluster spreads its databases
 *     creating/NAME     marks a database whose creation is not complete
 *     files/NAME        marks a database whose SQLite file is an application file
 *     replaced/         files that were in the place of an application file
 *     unused            marks a node that stops when another process needs the folder
 *     work/             unfinished imports, exports and deletions, and temporary files that have no other place; emptied at each start
 *     processes/        the socket for other processes that use the folder
 */
export class NodeDirectory implements Disposable {
  readonly #root: string;
  readonly #runtime: Runtime;
  readonly #lock: FileLock;
  readonly creations: CreationMarks;
  readonly applicationFiles: FileRegistry;
  readonly deletedDatabases: DeletedDatabases;
  readonly startRestore: StartRestoreMark;
  #nextWorkNumber = 1;
  #areDatabasesSynced = false;
  #freeSpaceCache = { bytes: 0, untilMs: Number.NEGATIVE_INFINITY };

  private constructor(root: string, runtime: Runtime, lock: FileLock) {
    this.#root = root;
    this.#runtime = runtime;
    this.#lock = lock;
    this.creations = new CreationMarks(path.join(root, 'creating'), runtime.files);
    this.startRestore = new StartRestoreMark(root, runtime.files);
    this.applicationFiles = new FileRegistry(root, runtime.files);
    this.deletedDatabases = new DeletedDatabases(path.join(root, 'deleted-ids.json'), runtime);
  }

  /**
   * Creates or opens the folder and locks it against other processes.
   * @throws QuorateError DATABASE_LOCKED, IO_ERROR; FORMAT_VERSION if a newer version of Quorate has changed the folder
   */
  static open(directory: string, runtime: Runtime): NodeDirectory {
    const root = path.resolve(directory);
    // The log has the rows of an application file, so it belongs to the owner of that file, whoever owns the folder around both.
    withInheritedOwner(root, () => runtime.files.makeDirectorySync(root), ownFileOf(root));
    const folder = new NodeDirectory(root, runtime, FileLock.acquire(path.join(root, 'lock')));
    try {
      folder.#upgrade();
      folder.#emptyWorkFolder();
      runtime.files.makeDirectorySync(folder.#workPath);
      runtime.files.makeDirectorySync(folder.databasesPath);
      offerTemporaryFolder(folder.#workPath);
      return folder;
    } catch (error) {
      folder[Symbol.dispose]();
      throw error;
    }
  }

  /** The version is not in `node.json`, because administrators delete that file in copied folders. */
  #upgrade(): void {
    const { files } = this.#runtime;
    const file = path.join(this.#root, 'format');
    const save = (version: number) => files.writeFileAtomicSync(file, Buffer.from(`${version}\n`));
    if (!files.existsSync(this.databasesPath)) {
      return save(latestVersion(dataFolderFormat));
    }
    const version = files.existsSync(file)
      ? Number(Buffer.from(files.readFileSync(file)).toString())
      : dataFolderFormat.first;
    if (version === formatWithFiles && this.applicationFiles.exists) {
      return;
    }
    upgradeStored(dataFolderFormat, { version, place: this.#root, target: this.#root, save });
  }

  /** Removes temporary files but keeps the folder, because a full disk may have no room to create it again. */
  #emptyWorkFolder(): void {
    const { files, logger } = this.#runtime;
    try {
      for (const name of files.listSync(this.#workPath).filter((one) => one !== idleMarker)) {
        files.removeSync(path.join(this.#workPath, name));
      }
    } catch (error) {
      if (!refusesWrites(error)) {
        throw error;
      }
      logger.warn({ error: asQuorateError(error).message }, 'could not remove temporary files of an earlier run');
    }
  }

  get #workPath(): string {
    return workFolderOf(this.#root);
  }

  /** Parent folder of all databases. */
  get databasesPath(): string {
    return path.join(this.#root, 'databases');
  }

  get tokenKeyPath(): string {
    return path.join(this.#root, 'token-keys.json');
  }

  get localDeletionsPath(): string {
    return path.join(this.#root, 'ended-grants.json');
  }

  get adminPasswordPath(): string {
    return path.join(this.#root, 'admin-password');
  }

  get auditPath(): string {
    return path.join(this.#root, 'audit');
  }

  get historyPath(): string {
    return path.join(this.#root, 'events.json');
  }

  get deletionsPath(): string {
    return path.join(this.#root, 'deletions.json');
  }

  get backupOwnerPath(): string {
    return path.join(this.#root, 'backup-owner.json');
  }

  get backupClockPath(): string {
    return path.join(this.#root, 'backup-clock.json');
  }

  get backupTestsPath(): string {
    return path.join(this.#root, 'backup-tests');
  }

  /** The identity of this node; created on the first start. `name` renames the node. */
  loadIdentity(name: string | undefined): NodeIdentity {
    const file = path.join(this.#root, 'node.json');
    const stored = this.#runtime.files.existsSync(file) ? this.#readIdentity(file) : undefined;
    const identity = {
      nodeId: stored?.nodeId ?? Buffer.from(this.#runtime.random.bytes(8)).toString('hex'),
      nodeName: name ?? stored?.nodeName ?? os.hostname(),
    };
    if (identity.nodeName !== stored?.nodeName) {
      this.#runtime.files.writeFileAtomicSync(file, Buffer.from(`${JSON.stringify(identity, null, 2)}\n`));
    }
    return identity;
  }

  #readIdentity(file: string): NodeIdentity {
    try {
      return v.parse(identitySchema, JSON.parse(Buffer.from(this.#runtime.files.readFileSync(file)).toString()));
    } catch (cause) {
      throw new QuorateError('INVALID_ARGUMENT', `${file} is damaged`, {
        cause,
        hint: 'Restore it from a backup: other nodes identify this node by the id in it.',
      });
    }
  }

  /** Deletes all databases, which must be closed, and the identity and secrets of the node. Failures are logged. */
  reset(): void {
    const { files, logger } = this.#runtime;
    try {
      for (const name of this.databaseNames()) {
        this.deleteDatabase(name);
      }
      for (const file of [path.join(this.#root, 'node.json'), this.tokenKeyPath, this.adminPasswordPath]) {
        files.removeSync(file);
      }
    } catch (error) {
      logger.warn({ error: asQuorateError(error).message }, 'could not remove the files of a start that has failed');
    }
  }

  databaseNames(): string[] {
    return this.#runtime.files.listSync(this.databasesPath);
  }

  databasePath(name: string): string {
    return path.join(this.databasesPath, name);
  }

  /** Free space for databases, at most a second old. */
  freeBytes(): number {
    const { files, clock } = this.#runtime;
    const nowMs = clock.monotonicMs();
    if (nowMs >= this.#freeSpaceCache.untilMs) {
      this.#freeSpaceCache = { bytes: files.freeBytesSync(this.databasesPath), untilMs: nowMs + 1_000 };
    }
    return this.#freeSpaceCache.bytes;
  }

  /** Syncs the folder of the databases, which a killed process may have changed without doing so. Returns whether that has succeeded. */
  syncDatabasesOnce(): boolean {
    if (!this.#areDatabasesSynced) {
      try {
        this.#runtime.files.syncDirectorySync(this.databasesPath);
        this.#areDatabasesSynced = true;
      } catch {
        // The writer of each database then tries it, and reports the error.
      }
    }
    return this.#areDatabasesSynced;
  }

  isUnloaded(name: string): boolean {
    return (
      this.creations.stateOf(name) !== undefined ||
      this.#runtime.files.existsSync(path.join(this.databasePath(name), 'unloaded'))
    );
  }

  setUnloaded(name: string, { unloaded }: { readonly unloaded: boolean }): void {
    this.creations.delete(name);
    const marker = path.join(this.databasePath(name), 'unloaded');
    if (unloaded) {
      this.#runtime.files.writeFileAtomicSync(marker, new Uint8Array(0));
    } else {
      this.#runtime.files.removeSync(marker);
      this.#runtime.files.syncDirectorySync(this.databasePath(name));
    }
  }

  /** The collection from which a replica is being removed as a source, if any. */
  collectionLeftBy(name: string): string | undefined {
    const { files } = this.#runtime;
    const marker = path.join(this.databasePath(name), 'leaving');
    return files.existsSync(marker) ? Buffer.from(files.readFileSync(marker)).toString() : undefined;
  }

  /** @param collection undefined removes the marker @throws QuorateError DISK_FULL, IO_ERROR */
  markLeaving(name: string, collection: string | undefined): void {
    const { files } = this.#runtime;
    const marker = path.join(this.databasePath(name), 'leaving');
    if (collection !== undefined) {
      files.writeFileAtomicSync(marker, Buffer.from(collection));
    } else if (files.existsSync(marker)) {
      files.removeSync(marker);
      files.syncDirectorySync(this.databasePath(name));
    }
  }

  /** Whether the `idle` files of databases can be trusted; see `idleMarker`. */
  get hasIdleMarker(): boolean {
    return this.#runtime.files.existsSync(path.join(this.#workPath, idleMarker));
  }

  /** Call this before an `idle` file is written. */
  writeIdleMarker(): void {
    if (!this.hasIdleMarker) {
      this.#runtime.files.writeFileAtomicSync(path.join(this.#workPath, idleMarker), new Uint8Array(0));
    }
  }

  /** Returns a new path for temporary files; the caller removes them. */
  newWorkPath(): string {
    const name = String(this.#nextWorkNumber);
    this.#nextWorkNumber += 1;
    return path.join(this.#workPath, name);
  }

  /** Parent folder of unfinished restores. */
  get restoringPath(): string {
    return path.join(this.#root, 'restoring');
  }

  /** Parent folder of the copies that have moved to other nodes. */
  get releasedPath(): string {
    return path.join(this.#root, 'released');
  }

  /** Whether the cluster of this node spread its databases when the node last heard from it. */
  get isPlaced(): boolean {
    return this.#runtime.files.existsSync(path.join(this.#root, 'placed'));
  }

  /** @throws QuorateError DISK_FULL, IO_ERROR */
  markPlaced(isPlaced: boolean): void {
    const { files } = this.#runtime;
    const mark = path.join(this.#root, 'placed');
    if (isPlaced) {
      files.writeFileAtomicSync(mark, new Uint8Array());
    } else {
      files.removeSync(mark);
    }
  }

  /** Whether a repair or a rejoin has left data in the folder of a database that a person has not deleted yet. */
  hasSavedData(name: string): boolean {
    const { files } = this.#runtime;
    const folder = path.join(this.databasePath(name), 'saved');
    return files.existsSync(folder) && files.listSync(folder).length > 0;
  }

  /** Takes the folder of a database out of those that this node opens. */
  moveDatabaseAway(name: string, targetPath: string): void {
    this.#runtime.files.renameSync(this.databasePath(name), targetPath);
    this.#runtime.files.syncDirectorySync(path.dirname(targetPath));
    this.#runtime.files.syncDirectorySync(this.databasesPath);
  }

  /** Moves a completed database folder to its final place. */
  adoptDatabase(from: string, name: string): void {
    if (this.creations.stateOf(name) === 'interrupted') {
      // The marker is left from an earlier, interrupted creation with the same name.
      this.creations.delete(name);
    }
    this.#runtime.files.renameSync(from, this.databasePath(name));
    this.#runtime.files.syncDirectorySync(this.databasesPath);
  }

  /** Deletes atomically: after a crash, the database exists or not, but is never half deleted. */
  deleteDatabase(name: string): void {
    const trashPath = this.newWorkPath();
    this.#runtime.files.renameSync(this.databasePath(name), trashPath);
    this.#runtime.files.syncDirectorySync(this.databasesPath);
    this.creations.delete(name);
    this.#runtime.files.removeSync(trashPath);
  }

  /** Removes the remains of a failed creation. */
  discardDatabase(name: string): void {
    this.#runtime.files.removeSync(this.databasePath(name));
  }

  [Symbol.dispose](): void {
    this.#lock[Symbol.dispose]();
  }
}

/** Keeps a node from serving a part of its databases after the restore at its start was interrupted. */
export class StartRestoreMark {
  readonly #path: string;
  readonly #files: FileSystem;
  #isUnfinished: boolean;

  constructor(root: string, files: FileSystem) {
    this.#path = path.join(root, 'unrestored');
    this.#files = files;
    this.#isUnfinished = files.existsSync(this.#path);
  }

  get isUnfinished(): boolean {
    return this.#isUnfinished;
  }

  /** @throws QuorateError DISK_FULL, IO_ERROR */
  begin(): void {
    this.#files.writeFileAtomicSync(this.#path, new Uint8Array());
    this.#isUnfinished = true;
  }

  /** @throws QuorateError IO_ERROR */
  finish(): void {
    this.#files.removeSync(this.#path);
    this.#files.syncDirectorySync(path.dirname(this.#path));
    this.#isUnfinished = false;
  }
}

/** The folder for temporary files in a data folder. */
export function workFolderOf(directory: string): string {
  return path.resolve(directory, 'work');
}

/** A creation that a request is running, or that has ended without a known outcome, as in a crash. */
export type CreationState = 'running' | 'interrupted';

export function beingCreatedError(name: string): QuorateError {
  return new QuorateError('UNAVAILABLE', `database ${name} is being created`, { hint: 'Try again in a moment.' });
}

/**
 * Markers on disk for new databases that may still lack their group. After a crash, no user was told that such a database exists, and
 * another member may have created one with the same name. So this node keeps it closed until it knows the groups.
 */
export class CreationMarks {
  readonly #directory: string;
  readonly #files: FileSystem;
  readonly #marks: Map<string, CreationState>;
  /** Running creations whose group the coordinator may have stored. */
  readonly #mayHaveGroup = new Set<string>();
  #isDirectoryDurable = false;
  /** Called when `interrupt` has left a creation to be completed or undone. */
  onInterrupted: (name: string) => void = () => {};

  constructor(directory: string, files: FileSystem) {
    this.#directory = directory;
    this.#files = files;
    const names = files.existsSync(directory) ? files.listSync(directory) : [];
    this.#marks = new Map(names.map((name) => [name, 'interrupted']));
  }

  /** Undefined if the creation is complete. */
  stateOf(name: string): CreationState | undefined {
    return this.#marks.get(name);
  }

  get interruptedNames(): readonly string[] {
    return [...this.#marks.keys()].filter((name) => this.stateOf(name) === 'interrupted');
  }

  /** @throws QuorateError UNAVAILABLE while a request is creating the database */
  requireNotRunning(name: string): void {
    if (this.stateOf(name) === 'running') {
      throw beingCreatedError(name);
    }
  }

  /** @param name a valid name of a database @throws QuorateError DISK_FULL, IO_ERROR; UNAVAILABLE as `requireNotRunning` does */
  add(name: string): void {
    this.requireNotRunning(name);
    if (!this.#isDirectoryDurable) {
      this.#files.makeDirectorySync(this.#directory);
      this.#files.syncDirectorySync(path.dirname(this.#directory));
      this.#isDirectoryDurable = true;
    }
    this.#files.writeFileAtomicSync(path.join(this.#directory, name), new Uint8Array(0));
    this.#marks.set(name, 'running');
  }

  /** Whether a running creation must keep its marker and its files after an error, because its group may exist. */
  mayHaveGroup(name: string): boolean {
    return this.#mayHaveGroup.has(name);
  }

  /** Has no effect unless the creation is running. */
  setMayHaveGroup(name: string, { mayHaveGroup }: { readonly mayHaveGroup: boolean }): void {
    if (mayHaveGroup && this.stateOf(name) === 'running') {
      this.#mayHaveGroup.add(name);
    } else {
      this.#mayHaveGroup.delete(name);
    }
  }

  /** Ends a running creation, and keeps its marker as a crash would. */
  interrupt(name: string): void {
    if (this.#mayHaveGroup.delete(name)) {
      this.#marks.set(name, 'interrupted');
      this.onInterrupted(name);
    }
  }

  delete(name: string): void {
    this.#mayHaveGroup.delete(name);
    if (this.#marks.delete(name)) {
      this.#files.removeSync(path.join(this.#directory, name));
      this.#files.syncDirectorySync(this.#directory);
    }
  }
}

/**
 * Removes the path of the data folder from a text for remote users, who should not learn the server's disk layout. The
 * remaining relative path still identifies the file.
 */
export function withoutDataFolderPath(text: string, { directory }: { readonly directory: string }): string {
  return text.replaceAll(`${path.resolve(directory)}${path.sep}`, '');
}

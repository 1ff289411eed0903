import { isDeepStrictEqual } from 'node:util';
import {
  copyDatabase,
  createFromFile,
  type Database,
  type DatabaseContext,
  type DatabaseCopy,
  type DatabaseSettings,
  makeDatabase,
  removeFileUnderRoot,
  requireFreeBytes,
} from '../../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { UpdateDatabaseRequest } from '../../../proto/interface.ts';
import { type Runtime, refusesWrites } from '../../../runtime/interface.ts';
import {
  clearIdempotencyKeys,
  contentSizeSql,
  hubReplicaNameOf,
  isDatabaseEmptySql,
} from '../../../sqlite/interface.ts';
import type { CreationMarks } from '../../basics/data-directory/node-directory.ts';
import { restrictionOf, zoneRuleOf } from '../../basics/group-config/zone-rules.ts';
import {
  builtInDatabases,
  refuseBuiltIn,
  refuseSystemDatabase,
  systemDatabaseName,
} from '../../basics/settings/database-names.ts';
import {
  changedSettings,
  checkDatabaseName,
  type NodeAddress,
  newDatabaseSettings,
  thisNodeHost,
} from '../../basics/settings/follow-settings.ts';
import type { FollowRequest } from '../../basics/settings/node-options.ts';
import { parseBackupSetting } from '../backup/node-backups.ts';
import { readIdleFile } from '../idle/idle-database.ts';
import { hasMultiPrimaryRole, partialCopyCannotLeadError } from '../publications/source-check.ts';
import { databaseContext, type NodeServices } from '../services/node-services.ts';
import { fillDatabase, replaceDatabase, UnfinishedRestores } from './database-filling.ts';
import { type CatalogListener, DatabaseSubset } from './database-subset.ts';
import { ManagedDatabase } from './managed-database.ts';

/**
 * The databases of a node, by name. Creates, imports, restores, loads, unloads and deletes them, and checks the rules that involve several
 * databases.
 *
 * A publication, a collection and a multi-primary member take their rows from other databases of this node.
 */
export class DatabaseCatalog {
  readonly #services: NodeServices;
  readonly #beingAdded = new Set<string>();
  readonly #databases = new Map<string, ManagedDatabase>();
  /** Cache of `list`; undefined after a change. */
  #sortedCache: readonly ManagedDatabase[] | undefined;
  /** Databases that a restore will replace. */
  readonly #beingReplaced = new Set<string>();
  readonly #restores: UnfinishedRestores;
  readonly #listeners: CatalogListener[] = [];
  /** The databases that are not idle. Work on a timer uses these instead of `list`. */
  readonly active = new DatabaseSubset(this, () => false);
  /** The size of each idle database, and their sum. */
  readonly #idleSizes = new Map<string, number>();
  #idleBytes = 0;
  #changeCount = 0;

  constructor(services: NodeServices) {
    this.#services = services;
    this.#restores = new UnfinishedRestores(services.directory.restoringPath, services.runtime);
    const names = services.directory.databaseNames();
    // The marker says that the saved summaries of idle databases can be trusted. Up to `minOpen` databases always stay open.
    const mayStayIdle = services.directory.hasIdleMarker && names.length > services.openDatabases.limits.minOpen;
    for (const name of names) {
      this.#setOrDelete(name, existingDatabase(name, services, { mayStayIdle }));
    }
  }

  /** Databases whose creation is not complete. */
  get creations(): CreationMarks {
    return this.#services.directory.creations;
  }

  /** All databases, sorted by name. */
  list(): readonly ManagedDatabase[] {
    this.#sortedCache ??= [...this.#databases.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
    return this.#sortedCache;
  }

  /** Number of all databases. */
  get size(): number {
    return this.#databases.size;
  }

  /** Size of the SQLite files of all databases that are open or idle. */
  get totalBytes(): number {
    return this.active.list().reduce((sum, { sizeBytes }) => sum + sizeBytes, this.#idleBytes);
  }

  /** Counts the changes that `watch` reports. While it stays the same, only the `active` databases can have changed. */
  get changeCount(): number {
    return this.#changeCount;
  }

  /** Calls a listener with each database now, and after each change for as long as the node runs. */
  watch(listener: CatalogListener): void {
    this.#listeners.push(listener);
    for (const [name, database] of this.#databases) {
      listener(name, database);
    }
  }

  /** Calls a listener whenever a database has left this node. */
  onRemoved(listener: (name: string) => void): void {
    this.watch((name, database) => {
      if (database === undefined) {
        listener(name);
      }
    });
  }

  #onChanged(name: string): void {
    const database = this.find(name);
    this.#changeCount += 1;
    this.#idleBytes -= this.#idleSizes.get(name) ?? 0;
    this.#idleSizes.delete(name);
    if (database?.state === 'idle') {
      this.#idleBytes += database.sizeBytes;
      this.#idleSizes.set(name, database.sizeBytes);
    }
    for (const listener of this.#listeners) {
      listener(name, database);
    }
  }

  /** @throws QuorateError DATABASE_NOT_FOUND */
  get(name: string): ManagedDatabase {
    const database = this.#databases.get(name);
    if (database === undefined) {
      throw new QuorateError('DATABASE_NOT_FOUND', `database ${JSON.stringify(name)} does not exist on this server`, {
        hint: 'List the databases with: quorate database list',
      });
    }
    return database;
  }

  /** Whether there are only the built-in databases. */
  get hasOnlyBuiltIn(): boolean {
    return this.#databases.size <= builtInDatabases.size;
  }

  find(name: string): ManagedDatabase | undefined {
    return this.#databases.get(name);
  }

  /** Like `find`, and starts to open the database if it is idle, because another database depends on it. */
  findAndWake(name: string): ManagedDatabase | undefined {
    const database = this.find(name);
    if (database?.idleSummary !== undefined) {
      // A failure to open appears in the status of the database.
      database.wake().catch(() => {});
    }
    return database;
  }

  /** Whether this node has the database as a member of a group. */
  isInGroup(name: string): boolean {
    return this.find(name)?.specification.isInGroup === true;
  }

  has(name: string): boolean {
    return this.#databases.has(name);
  }

  /** Returns an open database. @throws QuorateError DATABASE_NOT_FOUND, DATABASE_UNLOADED, UNAVAILABLE … */
  require(name: string): Database {
    return this.get(name).require();
  }

  /** Like `require`, but opens the database first if it is idle. */
  async wake(name: string): Promise<Database> {
    return await this.get(name).wake();
  }

  /**
   * Opens all databases that are neither unloaded nor idle. Resolves when each is open or has failed.
   * @throws QuorateError CANCELLED
   */
  async openAll(): Promise<void> {
    const { signal, openDatabases, threads } = this.#services;
    for (const database of this.list()) {
      database.watchUpstreamWhileIdle();
    }
    if (this.list().some(({ idleSummary }) => idleSummary !== undefined)) {
      threads.prepare();
    }
    const waiting = this.list().filter((database) => database.state === 'opening');
    const openNext = async (next: ManagedDatabase) => (signal?.aborted ? undefined : await next.open());
    await Promise.all(waiting.map((database) => openDatabases.withOpenSlot(() => openNext(database))));
    if (signal?.aborted) {
      throw new QuorateError('CANCELLED', 'the server was stopped during startup');
    }
    for (const { name } of this.list()) {
      await this.#recoverSourceRemoval(name).catch((error: unknown) => {
        const fields = { database: name, error: asQuorateError(error).message };
        this.#services.runtime.logger.warn(fields, 'could not delete the replica of a removed source');
      });
    }
  }

  /** Completes or cancels a `deleteSourceReplica` that a crash has interrupted. */
  async #recoverSourceRemoval(name: string): Promise<void> {
    const { directory } = this.#services;
    const collectionName = directory.collectionLeftBy(name);
    if (collectionName === undefined) {
      return;
    }
    const collection = this.find(collectionName);
    // Only an open collection tells its sources. In doubt, the replica stays.
    const isRemoved =
      collection === undefined ||
      (collection.specification.kind === 'collection' && !collection.specification.sources.includes(name));
    try {
      if (isRemoved) {
        await this.#deleteIfReplica(name);
      }
    } finally {
      directory.markLeaving(name, undefined);
    }
  }

  /** @throws QuorateError DATABASE_EXISTS, INVALID_ARGUMENT; OVERLOADED at the limit of databases */
  async create(name: string, request: FollowRequest): Promise<ManagedDatabase> {
    const settings = this.#requireNoLoop(name, newDatabaseSettings(name, request, this.#services.address()));
    return await this.add(name, 'opening', async (context) => makeDatabase(context, settings));
  }

  /**
   * Creates a database from a SQLite file on this machine, or fills an existing empty one, in one transaction. The file is left
   * unchanged.
   * @throws QuorateError DATABASE_EXISTS if the database is not empty; errors of the import
   */
  async import(name: string, request: FollowRequest, sqlitePath: string): Promise<ManagedDatabase> {
    const settings = newDatabaseSettings(name, request, this.#services.address());
    if (settings.role !== 'primary') {
      throw new QuorateError('INVALID_ARGUMENT', 'files can only be imported into a primary', {
        hint: 'Omit the replication options: a replica copies its content from its primary.',
      });
    }
    if (this.has(name)) {
      await this.checkImport(name);
      await fillDatabase(this.get(name), sqlitePath, this.#services.directory.newWorkPath());
      return this.get(name);
    }
    const databaseId = this.#services.runtime.random.bytes(16);
    return await this.add(name, 'importing', (context) =>
      createFromFile(context, { sqlitePath, databaseId, settings }),
    );
  }

  /**
   * Creates a database from a backup. With `replace`, it replaces a primary of the same name, which stays usable until the restore is
   * complete.
   * @param fill restores the backup into the folder of the context; `unfinishedPath` keeps an interrupted restore for the next attempt
   * @param swapIn wraps the step that replaces the content; required for a database in a group
   * @returns the folder that keeps the replaced content, if any
   * @throws QuorateError DATABASE_EXISTS, WRONG_ROLE, OVERLOADED; errors of `fill`
   */
  async restore(
    name: string,
    { replace }: { readonly replace: boolean },
    fill: (context: DatabaseContext, unfinishedPath: string) => Promise<void>,
    swapIn?: (swap: () => Promise<void>) => Promise<void>,
  ): Promise<string | undefined> {
    const restore = (context: DatabaseContext) =>
      this.#restores.run(name, (unfinishedPath) => fill(context, unfinishedPath));
    if (!replace || !this.has(name)) {
      await this.add(name, 'importing', restore);
      return undefined;
    }
    if (this.#beingReplaced.has(name)) {
      throw new QuorateError('OVERLOADED', `${name} is being replaced already`, {
        hint: 'Wait until the other restore has ended.',
      });
    }
    this.#beingReplaced.add(name);
    try {
      const hint = `quorate restore ${name} --as ${name}, while its server is running`;
      const check = () => swapIn ?? this.#refuseForGroup(name, 'replaced', hint);
      return await replaceDatabase(this.#services, this.get(name), { fill: restore, check, swapIn });
    } finally {
      this.#beingReplaced.delete(name);
    }
  }

  /** Checks the name before a large file is uploaded for it. @throws QuorateError as `import` does */
  async checkImport(name: string): Promise<void> {
    if (!this.has(name) || name === systemDatabaseName || !(await this.isEmpty(name))) {
      this.checkNewName(name);
    }
  }

  /** Whether a database has no tables. @throws QuorateError as `require` does */
  async isEmpty(name: string): Promise<boolean> {
    return (await this.#readNumber(name, isDatabaseEmptySql)) === 1;
  }

  async #readNumber(name: string, sql: string): Promise<number> {
    const { readers, options } = this.#services;
    const { queryTimeoutMs: timeoutMs, maxResultBytes: maxBytes, maxValueBytes } = options.databaseLimits;
    const limits = { bigint: false, timeoutMs, maxBytes, maxValueBytes };
    const { results } = await this.get(name).use(({ filePath }) => readers.query(filePath, [{ sql }], limits));
    return Number(results[0]?.rows[0]?.[0]);
  }

  /**
   * Runs `create`, which creates a database and its group, under a marker on disk. If this node is killed meanwhile, its next start finds
   * the marker and completes or undoes the creation. The marker also stays after an error if the group may exist without this node's copy.
   */
  async createWithCrashMarker(name: string, create: () => Promise<void>): Promise<void> {
    this.checkNewName(name);
    this.creations.add(name);
    try {
      await create();
    } catch (error) {
      if (this.creations.mayHaveGroup(name) && !this.isInGroup(name)) {
        await this.#interruptCreation(name);
      } else {
        // A database that has its group stays after an error, and needs its backups too.
        this.#completeCreation(name);
      }
      throw error;
    }
    this.#completeCreation(name);
  }

  #completeCreation(name: string): void {
    this.creations.delete(name);
    this.find(name)?.onCreated();
  }

  /** Closes the database until its group is known, because another member may create one with the same name. */
  async #interruptCreation(name: string): Promise<void> {
    try {
      await this.find(name)?.close('unloaded');
    } finally {
      this.creations.interrupt(name);
    }
  }

  /** The databases whose groups a starting node may create. `GroupReconciler` completes or undoes those with a crash marker instead. */
  namesThatMayGetGroup(): string[] {
    return this.list()
      .filter(({ name, specification }) => specification.mayCreateGroup && this.creations.stateOf(name) === undefined)
      .map(({ name }) => name);
  }

  /** Checks that a name is valid and free. @throws QuorateError as `create` does */
  checkNewName(name: string): void {
    checkDatabaseName(name);
    if (this.#databases.has(name)) {
      throw new QuorateError('DATABASE_EXISTS', `database ${name} already exists`, {
        hint: 'Use another name. Only an import can use an existing database, and only an empty one.',
      });
    }
    const { maxDatabases } = this.#services.options.limits;
    if (this.#databases.size >= maxDatabases) {
      throw new QuorateError('OVERLOADED', `this server has reached its limit of ${maxDatabases} databases`, {
        hint: 'Delete one, or raise max-databases.',
      });
    }
  }

  /** @throws QuorateError DISK_FULL if there is too little free space for any write */
  checkDisk(): void {
    this.#requireFreeBytes(0);
  }

  /**
   * Checks that a new file of this size leaves `minFreeBytes` free beyond the usual minimum, so that it does not stop the writes of other
   * users.
   * @throws QuorateError DISK_FULL
   */
  checkDiskForFile(sizeBytes: number): void {
    this.#requireFreeBytes(sizeBytes + this.#services.options.databaseLimits.minFreeBytes);
  }

  /** Checks the disk for a copy of a database. It asks SQLite for the size, because the file lacks content that is still in the WAL. */
  async checkDiskForCopy(name: string): Promise<void> {
    this.checkDiskForFile(await this.#readNumber(name, contentSizeSql));
  }

  #requireFreeBytes(neededBytes: number): void {
    const { directory, options, runtime } = this.#services;
    requireFreeBytes(runtime.files, directory.databasesPath, neededBytes, options.databaseLimits.minFreeBytes);
  }

  /**
   * Creates a database.
   * @param make fills its folder
   * @throws QuorateError as `create` does
   */
  async add(
    name: string,
    state: 'opening' | 'importing',
    make: (context: DatabaseContext) => Promise<void>,
  ): Promise<ManagedDatabase> {
    this.checkNewName(name);
    const database = new ManagedDatabase(name, this.#services, state);
    this.#beingAdded.add(name);
    this.#setOrDelete(name, database);
    try {
      await database.create(make);
      return database;
    } catch (error) {
      this.#setOrDelete(name, undefined);
      this.#services.directory.discardDatabase(name);
      throw asQuorateError(error);
    } finally {
      this.#beingAdded.delete(name);
    }
  }

  /** Whether this node is making the files of a new database, or its group. */
  isCreating(name: string): boolean {
    return this.#beingAdded.has(name) || this.creations.stateOf(name) === 'running';
  }

  #setOrDelete(name: string, database: ManagedDatabase | undefined): void {
    this.#sortedCache = undefined;
    if (database === undefined) {
      this.#databases.delete(name);
    } else {
      this.#databases.set(name, database);
      database.onStateChanged = () => this.#onChanged(name);
    }
    this.#onChanged(name);
  }

  /** Promotes a replica as it is. The requests of users go through `updateDatabase`, which first takes over from its upstream. */
  async update(request: UpdateDatabaseRequest): Promise<ManagedDatabase> {
    const { database: name, backupTo, ...otherChanges } = request;
    if (backupTo !== undefined) {
      await this.#services.backups.validateTargets(backupTo);
      await this.changeSettings(name, (_name, current) => ({ ...current, backupTo: parseBackupSetting(backupTo) }));
      await this.get(name).backup.marks.settle();
      if (Object.values(otherChanges).every((value) => value === undefined)) {
        return this.get(name);
      }
    }
    this.#refuseForGroup(name, 'changed', `quorate group update ${name}`);
    if (request.role === 'primary') {
      await this.checkPromotion(name);
    }
    const changed = await this.changeSettings(name, (_name, current) =>
      changedSettings(name, current, request, this.#services.address()),
    );
    // A successor with the same backup location must find the mark of a demotion when it is promoted.
    await changed.backup.marks.settle();
    return changed;
  }

  /**
   * A replica of a publication has only a part of the data, so unlike a replica of a hub it cannot replace its upstream.
   * @throws QuorateError WRONG_ROLE
   */
  async checkPromotion(name: string): Promise<void> {
    const { kind, isPartial } = this.get(name).specification;
    if (kind === 'replica' && isPartial) {
      refuseIfDependedOn(name, this.list());
      await this.wake(name);
      if (this.get(name).lacksSource) {
        throw partialCopyCannotLeadError(name);
      }
    }
  }

  /** Changes the settings of a database. @throws QuorateError REPLICATION_LOOP, DATABASE_NOT_FOUND, DATABASE_UNLOADED … */
  async changeSettings(
    name: string,
    change: (name: string, current: DatabaseSettings) => DatabaseSettings,
  ): Promise<ManagedDatabase> {
    const database = this.get(name);
    await database.update((current) => this.#requireNoLoop(name, change(name, current)));
    return database;
  }

  /** @throws QuorateError WRONG_ROLE for a database whose role and upstream are managed by its group */
  #refuseForGroup(name: string, refusedAction: string, remedy: string): void {
    if (this.get(name).specification.isInGroup) {
      throw new QuorateError('WRONG_ROLE', `${name} belongs to a group, so it cannot be ${refusedAction} directly`, {
        hint: `Use: ${remedy}`,
      });
    }
  }

  #requireNoLoop(name: string, settings: DatabaseSettings): DatabaseSettings {
    checkLocalLoop(
      name,
      settings,
      (otherDatabase) => this.#databases.get(otherDatabase)?.settings,
      this.#services.address(),
    );
    return settings;
  }

  async load(name: string): Promise<ManagedDatabase> {
    const database = this.get(name);
    await database.open(() => this.#services.directory.setUnloaded(name, { unloaded: false }));
    database.require();
    return database;
  }

  async unload(name: string): Promise<ManagedDatabase> {
    const database = this.get(name);
    if (name === systemDatabaseName) {
      throw new QuorateError('INVALID_ARGUMENT', `${name} holds the users of this server and cannot be unloaded`);
    }
    await database.close('unloaded', () => this.#services.directory.setUnloaded(name, { unloaded: true }));
    return database;
  }

  /** @throws QuorateError INVALID_ARGUMENT for a built-in database, or one that others need */
  checkDeletion(name: string): void {
    refuseBuiltIn(name);
    refuseIfDependedOn(name, this.list());
  }

  /** @param check throws to prevent the deletion; called while nothing else can change the database */
  async delete(name: string, check: (database: ManagedDatabase) => void = () => {}): Promise<void> {
    await this.#remove(name, { check });
  }

  /** Like `delete`, for a replica whose upstream has a record of the deletion. The followers of this node then delete theirs. */
  async deleteWithUpstream(name: string, check?: (database: ManagedDatabase) => void): Promise<void> {
    await this.#remove(name, { check, isDeletedByUpstream: true });
  }

  /** Like `delete`, for a copy of a database that its group has deleted. The next open would adopt its file again, so that goes too. */
  async deleteWithFile(name: string): Promise<void> {
    await this.#remove(name, { isDeletedByGroup: true });
  }

  /** Whether the folder of a database has transactions, rows or content that a repair or a rejoin has replaced. */
  hasSavedData(name: string): boolean {
    return this.#services.directory.hasSavedData(name);
  }

  /** Like `delete`, but renames the folder of the database instead of deleting it. */
  async moveAway(
    name: string,
    targetPath: string,
    check: (database: ManagedDatabase) => void = () => {},
  ): Promise<void> {
    await this.#remove(name, { check, targetPath });
  }

  async #remove(name: string, removal: Removal): Promise<void> {
    const { check = () => {}, targetPath, isDeletedByGroup = false, isDeletedByUpstream = false } = removal;
    const { directory } = this.#services;
    const database = this.get(name);
    const { databaseId, specification } = database;
    // The original of a mere replica lives on, so the followers of this node must keep their copies and their backups.
    const isOriginalGone = specification.isOriginal || isDeletedByGroup || isDeletedByUpstream;
    this.checkDeletion(name);
    // A copy that cannot open cannot leave its group either.
    if (!isDeletedByGroup || database.state !== 'failed') {
      this.#refuseForGroup(name, 'deleted', `quorate database delete ${name}`);
    }
    const remove = () => {
      if (isDeletedByGroup) {
        removeFileUnderRoot({ ...databaseContext(this.#services, name), applicationFile: database.applicationFile });
      }
      if (targetPath === undefined) {
        directory.deleteDatabase(name);
      } else {
        directory.moveDatabaseAway(name, targetPath);
      }
      if (databaseId !== undefined) {
        directory.deletedDatabases.record(databaseId, { isDeleted: isOriginalGone && targetPath === undefined });
      }
      this.#setOrDelete(name, undefined);
      database.onDeleted();
    };
    await database.close('unloaded', remove, () => check(database));
  }

  /**
   * Deletes the replica of the hub that a member of a multi-primary database kept on this node, unless it has replaced a lost hub.
   * Otherwise a node that has left the member's group could later write in the member's name.
   */
  async deleteHubReplica(member: string): Promise<void> {
    const { name, specification } = this.find(hubReplicaNameOf(member)) ?? {};
    if (name !== undefined && specification?.kind === 'replica' && !specification.isInGroup) {
      await this.delete(name);
    }
  }

  /**
   * Deletes the replica of a source after `removeSource` has taken it out of its collection. If the node crashes in between, its next
   * start deletes the replica, which would otherwise follow its upstream forever.
   */
  async deleteSourceReplica(name: string, collection: string, removeSource: () => Promise<void>): Promise<void> {
    const { directory } = this.#services;
    // A request that names no source of the collection must not mark an unrelated database.
    const isSource = this.has(name) && this.get(collection).specification.sources.includes(name);
    try {
      if (isSource) {
        directory.markLeaving(name, collection);
      }
    } catch (error) {
      // Deleting must work on a full disk, because it makes room.
      if (!refusesWrites(error)) {
        throw error;
      }
    }
    try {
      await removeSource();
      await this.#deleteIfReplica(name);
    } finally {
      if (isSource) {
        directory.markLeaving(name, undefined);
      }
    }
  }

  async #deleteIfReplica(name: string): Promise<void> {
    if (this.find(name)?.specification.kind === 'replica') {
      await this.delete(name);
    }
  }

  async closeAll(): Promise<void> {
    this.#restores[Symbol.dispose]();
    const mayStayIdle = this.#databases.size > this.#services.openDatabases.limits.minOpen;
    try {
      await Promise.all(this.list().map((database) => database.shutDown({ mayStayIdle })));
    } finally {
      await this.#services.threads[Symbol.asyncDispose]();
    }
  }
}

interface Removal {
  /** Throws to prevent it. */
  readonly check?: ((database: ManagedDatabase) => void) | undefined;
  /** Where its folder is kept. Default: it is deleted. */
  readonly targetPath?: string;
  readonly isDeletedByGroup?: boolean;
  readonly isDeletedByUpstream?: boolean;
}

/** A database that a node finds in its folder when it starts. @param mayStayIdle whether it stays closed if it was closed cleanly */
function existingDatabase(
  name: string,
  services: NodeServices,
  { mayStayIdle }: { readonly mayStayIdle: boolean },
): ManagedDatabase {
  if (services.directory.isUnloaded(name)) {
    return new ManagedDatabase(name, services, 'unloaded');
  }
  const idle = mayStayIdle ? readIdleFile(databaseContext(services, name)) : undefined;
  if (idle !== undefined) {
    const database = new ManagedDatabase(name, services, 'idle', idle);
    // Stay idle only if the backup targets are unchanged: a new target needs the database open for its first upload.
    const storedTargets = idle.backups.map(({ target }) => target);
    if (isDeepStrictEqual(database.backup.targets, storedTargets)) {
      services.logBudget.update(database);
      return database;
    }
  }
  return new ManagedDatabase(name, services, 'opening');
}

/**
 * Refuses to delete or change a database that others on this node take their rows from.
 * @throws QuorateError WRONG_ROLE
 */
export function refuseIfDependedOn(name: string, databases: readonly ManagedDatabase[]): void {
  const otherDatabase = databases.find((one) => one.name !== name && one.specification.sources.includes(name));
  if (otherDatabase === undefined) {
    return;
  }
  const { kind } = otherDatabase.specification;
  if (kind === 'collection') {
    throw new QuorateError('WRONG_ROLE', `${otherDatabase.name} collects the rows of ${name}`, {
      hint: `Remove both: quorate subscription delete ${otherDatabase.name} --source ${name.slice(otherDatabase.name.length + 1)}`,
    });
  }
  if (kind === 'publication') {
    throw new QuorateError('WRONG_ROLE', `${otherDatabase.name} is a publication of ${name}`, {
      hint: `Delete it first: quorate database delete ${otherDatabase.name}`,
    });
  }
  throw new QuorateError('WRONG_ROLE', `${otherDatabase.name} needs ${name} to exchange changes with its hub`, {
    hint: `To end that: quorate multi leave ${otherDatabase.name}. To copy ${name} again: quorate database rejoin ${name} --snapshot`,
  });
}

/**
 * Rejects settings that would make databases of this node follow each other in a circle.
 * @throws QuorateError REPLICATION_LOOP
 */
export function checkLocalLoop(
  name: string,
  settings: DatabaseSettings,
  settingsOf: (name: string) => DatabaseSettings | undefined,
  localAddress: NodeAddress | undefined,
): void {
  const path = [name];
  let next = localUpstream(settings, localAddress);
  while (next !== undefined && !path.includes(next)) {
    path.push(next);
    next = localUpstream(settingsOf(next), localAddress);
  }
  if (next === name) {
    throw new QuorateError(
      'REPLICATION_LOOP',
      `the databases would replicate in a loop: ${[...path, name].join(' → ')}`,
      {
        hint: 'Make one of them a primary, or let it follow a database outside the loop.',
      },
    );
  }
}

/** The followed database if it is on this node. */
function localUpstream(
  settings: DatabaseSettings | undefined,
  localAddress: NodeAddress | undefined,
): string | undefined {
  const { enabled, upstream } = settings?.replication ?? { enabled: false };
  if (!enabled || upstream === undefined) {
    return undefined;
  }
  const isOnThisNode =
    upstream.host === thisNodeHost || (upstream.host === localAddress?.host && upstream.port === localAddress.port);
  return isOnThisNode ? upstream.database : undefined;
}

type CopiedDatabase = Awaited<ReturnType<typeof copyDatabase>>;

/**
 * Adds a copy of a database of this node.
 * @param finish completes its closed file
 * @throws QuorateError DATABASE_EXISTS, DISK_FULL, OVERLOADED …
 */
export async function addCopy(
  databases: DatabaseCatalog,
  name: string,
  copy: DatabaseCopy,
  finish: (copied: CopiedDatabase) => void = () => {},
): Promise<void> {
  await databases.checkDiskForCopy(copy.source.name);
  await databases.add(name, 'importing', async (context) => finish(await copyDatabase(context, copy)));
}

interface TemplateNode {
  readonly databases: DatabaseCatalog;
  readonly runtime: Runtime;
  readonly address: NodeAddress | undefined;
}

/**
 * Creates a primary with the content of another database of this node, which may be a replica.
 * @throws QuorateError DATABASE_NOT_FOUND without the template, DATABASE_EXISTS, DISK_FULL, OVERLOADED; WRONG_ROLE for a template
 * that takes part in multi-primary replication; INVALID_ARGUMENT for a request for a replica
 */
export async function createFromTemplate(
  { databases, runtime, address }: TemplateNode,
  name: string,
  template: string,
  { erasesDeletedRows, ...request }: FollowRequest & Pick<DatabaseCopy, 'erasesDeletedRows'>,
): Promise<void> {
  databases.checkNewName(name);
  refuseSystemDatabase(template);
  const settings = newDatabaseSettings(name, request, address);
  if (settings.role !== 'primary') {
    throw new QuorateError('INVALID_ARGUMENT', 'only a primary can be created from a template', {
      hint: 'Omit the template or the replication options: a replica copies its content from its primary.',
    });
  }
  await databases.get(template).use(async (source) => {
    // Refuses a replica that has not received its content yet.
    source.requireContent();
    // A copy would inherit the role that is stored in the content, and act as a publication or multi-primary database under another name.
    if (hasMultiPrimaryRole(source)) {
      throw new QuorateError('WRONG_ROLE', `the template ${template} is a multi-primary database or a publication`, {
        hint: `Use an ordinary database. To make one: quorate database export ${template} FILE, then quorate database import`,
      });
    }
    // In a cluster, the rule of the new group takes the place of this one.
    const zoneRule = zoneRuleOf(restrictionOf(source.settings.zoneRule));
    const copy = {
      source,
      databaseId: runtime.random.bytes(16),
      settings: { ...settings, ...(zoneRule && { zoneRule }) },
      erasesDeletedRows,
    };
    await addCopy(databases, name, copy, ({ file }) => clearIdempotencyKeys(file));
  });
}

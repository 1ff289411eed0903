import { isRootDirectory, rootDatabaseName } from '../../config/interface.ts';
import { type ApplicationFile, checkOtherNames, createInPlace } from '../../database/interface.ts';
import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import {
  canCopyFileAgain,
  findFileChange,
  type ManagedDatabase,
  type Node,
  newDatabaseSettings,
  noteRename,
  placeDatabase,
  recordDeletedFile,
  SerialQueue,
  standalonePrimary,
  takeOver,
} from '../../node/interface.ts';
import { answerInTime, isMountPoint, isWritable, resolveLinks, Schedule } from '../../runtime/interface.ts';
import { createInGroup } from '../../server/interface.ts';
import { type CheckpointResult, checkpointFile } from '../../sqlite/interface.ts';
import type { FileRequest, HostCalls, HostHandler, OpenedFile } from '../host-messages.ts';
import { awaitRestored } from '../pinned-copy.ts';
import type { HealthProblem } from '../types.ts';
import { AdoptedFile } from './adopted-file.ts';
import { claimBackupName, renewBackupClaim, sharedBackupError } from './backup-owner.ts';
import { FileList } from './file-list.ts';
import {
  changedCopyProblem,
  ignoredBackupProblem,
  incompleteFileWarning,
  outsideRootProblem,
  unadoptedChangeProblem,
  unusedFileProblem,
  warningOf,
} from './file-problems.ts';
import { refuseRootChange } from './root-change.ts';

/** How often files are released that something other than a program has opened, such as a replica's write, in milliseconds. */
const releaseIntervalMs = 1_000;

/** How often the open files of replicas are checked for changes by other programs, in milliseconds. */
const replicaCheckIntervalMs = 1_000;

/** How long a program waits for a checkpoint behind the statements of others, and for the upload at a close, in milliseconds. */
const checkpointWaitMs = 5_000;
const uploadWaitMs = 5_000;

/** How long an open waits for a note in the backup locations, in milliseconds. */
const noteWaitMs = 3_000;

/** How long a report of problems waits for a busy writer, and the first one for the object store, in milliseconds. */
const inspectionWaitMs = 1_000;

/** Opens and closes the application files of a node, for the programs of all its processes. */
export class ApplicationFiles implements Disposable {
  readonly #node: Node;
  readonly #host: HostHandler;
  /** Present for a root. */
  readonly #list: FileList | undefined;
  readonly #queue = new SerialQueue();
  readonly #schedule: Schedule;
  /** Databases whose backups need a snapshot, which cannot be made any more once the closed file was changed. */
  readonly #needingSnapshot = new Set<string>();
  /** What the opens have found wrong with the setup: at most three problems for each file, by their messages. */
  readonly #problems = new Map<string, HealthProblem>();
  #firstUploadAttempts: Promise<unknown> | undefined;
  #isStarted = false;

  constructor(node: Node, host: HostHandler) {
    this.#node = node;
    this.#host = host;
    this.#list = isRootDirectory(node.options.directory) ? new FileList(node, host) : undefined;
    this.#schedule = new Schedule(node.runtime.timers);
  }

  /** Makes the database of a file ready for connections: creates it, or takes over what other programs have done to the file. */
  open(request: FileRequest): Promise<OpenedFile> {
    return this.#queue.run(async () => {
      const { applicationFiles, databases } = this.#node;
      const { relativePath } = request;
      const name = relativePath === '' ? applicationFiles.ownName : rootDatabaseName(relativePath);
      await this.#start(name, request);
      await this.#list?.deleteIfFileIsGone(name);
      await awaitRestored(this.#node, name);
      await this.#node.groups?.creator.settleInterruptedCreation(name);
      const warnings = databases.has(name) ? await this.#reopen(name, request) : await this.#create(name, request);
      if (warnings === 'unadopted') {
        const problems = this.#hasCopies(databases.get(name)) ? [unadoptedChangeProblem(name, request.file)] : [];
        return { name, warnings: [], isInPlace: true, isUnadopted: true, problems };
      }
      await this.#list?.add(name, relativePath);
      if (request.upstream !== undefined) {
        await this.#host.handle('follow', { name, upstream: request.upstream });
      }
      return { name, warnings, isInPlace: applicationFiles.has(name), problems: this.#checkSetup(name, request) };
    });
  }

  #checkSetup(name: string, { file, backupTo, missedRoot }: FileRequest): readonly HealthProblem[] {
    const { applicationFiles, backups, options } = this.#node;
    const problems: HealthProblem[] = [];
    if (!applicationFiles.has(name)) {
      problems.push(unusedFileProblem(name, file, options.directory));
    }
    if (backupTo !== undefined && !backups.hasTargets(backupTo)) {
      problems.push(ignoredBackupProblem(name, file));
    }
    if (missedRoot !== undefined) {
      problems.push(outsideRootProblem(name, file, missedRoot));
    }
    for (const problem of problems) {
      this.#problems.set(problem.message, problem);
    }
    return problems;
  }

  /** The problems that only application files have. The first call waits for the backups, because a short program may ask only once. */
  async findProblems(): Promise<readonly HealthProblem[]> {
    if (!this.#isStarted) {
      return [];
    }
    const used = this.#node.databases.list().filter(({ isInUse }) => isInUse);
    this.#firstUploadAttempts ??= this.#inTime(
      Promise.all(used.map(({ backup }) => backup.awaitFirstAttempts())),
      inspectionWaitMs,
    );
    const [changes] = await Promise.all([this.#unadoptedChanges(used), this.#firstUploadAttempts]);
    return [...this.#problems.values(), ...changes];
  }

  /** Finds the files that differ from their other copies. Otherwise only the next write would notice that. */
  async #unadoptedChanges(databases: readonly ManagedDatabase[]): Promise<readonly HealthProblem[]> {
    const inspect = async (managed: ManagedDatabase) => {
      const { name, openDatabase } = managed;
      const file = openDatabase?.applicationFile;
      try {
        await (file?.isReleased ? file.checkIfTouched() : file?.check());
        return [];
      } catch (error) {
        const isChanged = openDatabase !== undefined && isQuorateError(error) && error.code === 'FILE_CHANGED';
        const problemOf = isCopy(managed) ? changedCopyProblem : unadoptedChangeProblem;
        return isChanged ? [problemOf(name, openDatabase.filePath)] : [];
      }
    };
    const copied = databases.filter(
      (managed) =>
        managed.openDatabase !== undefined &&
        (isCopy(managed) ? managed.failure?.code !== 'FILE_CHANGED' : this.#hasCopies(managed)),
    );
    const found = await Promise.all(copied.map((managed) => this.#inTime(inspect(managed), inspectionWaitMs)));
    return found.flatMap((problems) => problems ?? []);
  }

  #hasCopies({ backup }: ManagedDatabase): boolean {
    return backup.targets.length > 0 || this.#node.address !== undefined;
  }

  async #start(name: string, { sharesBackupTarget }: FileRequest): Promise<void> {
    if (this.#isStarted) {
      return;
    }
    await this.#list?.load();
    await this.#releaseUnused({ except: name });
    if (sharesBackupTarget && this.#node.databases.has(name)) {
      void renewBackupClaim(this.#node, name);
    }
    // The backup reports a store that fails, and the next start tries again.
    await this.#inTime(noteRename(this.#node), noteWaitMs);
    this.#isStarted = true;
    void this.#releasePeriodically();
    void this.#watchReplicas();
  }

  async #create(name: string, request: FileRequest): Promise<readonly string[]> {
    const node = this.#node;
    const { file, relativePath, upstream, mustExist } = request;
    const hasContent = node.runtime.files.fileSizeSync(file) > 0;
    if (mustExist && upstream === undefined && (request.readonly || !node.runtime.files.existsSync(file))) {
      throw missingFileError(file);
    }
    if (upstream !== undefined && hasContent) {
      throw new QuorateError('WRONG_ROLE', `${file} has content of its own, so it cannot become a replica`, {
        hint: 'Move the file away, or remove the settings of the primary.',
      });
    }
    const ofNames = hasContent ? checkOtherNames(file) : [];
    if (upstream === undefined) {
      await this.#claimBackup(name, request, { hasContent });
    }
    if (this.#list?.isDeleted(name)) {
      // If this fails, the name has two backups, between which a start without data refuses to choose.
      await this.#inTime(recordDeletedFile(node, name), noteWaitMs);
    }
    const isInPlace = node.applicationFiles.add(name, relativePath);
    if (!isInPlace) {
      this.#refuseMountedFile(request);
      // Before the import: if that is interrupted, it begins again.
      this.#noteCopy(request);
    }
    this.#needingSnapshot.add(name);
    if (hasContent) {
      await (isInPlace ? this.#adopt(name) : this.#host.handle('import', { name, path: file }));
    } else if (upstream === undefined) {
      await this.#host.handle('ensure', { name });
    }
    return ofNames;
  }

  /** If only the file is a volume, a database in the data directory would end with its container. @throws QuorateError INVALID_ARGUMENT */
  #refuseMountedFile({ file, upstream }: FileRequest): void {
    const { options, groups } = this.#node;
    const { directory } = options;
    const isKept =
      upstream !== undefined ||
      groups !== undefined ||
      resolveLinks(directory) !== directory ||
      isMountPoint(directory);
    if (!isKept && isMountPoint(file) && isWritable(file)) {
      throw new QuorateError(
        'INVALID_ARGUMENT',
        `${file} is mounted without ${directory}, so writes would not reach its volume`,
        {
          hint: 'Mount the directory that contains the file instead.',
        },
      );
    }
  }

  /** @throws QuorateError INVALID_ARGUMENT if another file on this machine is backed up under that name; as `refuseRootChange` does */
  async #claimBackup(
    name: string,
    request: FileRequest,
    { hasContent }: { readonly hasContent: boolean },
  ): Promise<void> {
    const { options, runtime } = this.#node;
    if (!hasContent) {
      await refuseRootChange(this.#node, request);
    }
    const owner = request.sharesBackupTarget ? await claimBackupName(this.#node, name) : undefined;
    if (owner !== undefined && runtime.files.existsSync(owner)) {
      throw sharedBackupError(name, [owner, options.directory]);
    }
  }

  async #adopt(name: string): Promise<void> {
    const node = this.#node;
    const applicationFile = node.applicationFiles.find(name) as ApplicationFile;
    const settings = newDatabaseSettings(name, standalonePrimary, node.address);
    await createInGroup({ node }, name, async () => {
      await node.databases.add(name, 'importing', (context) =>
        createInPlace({ ...context, applicationFile }, settings),
      );
    });
  }

  /** Handles a file that cannot hold its database, which therefore stays in the data directory. */
  #noteCopy({ file, relativePath }: FileRequest): void {
    const { options, runtime } = this.#node;
    const reason = `${file} cannot be written, or is not on the same volume as ${options.directory}`;
    if (relativePath !== '') {
      throw new QuorateError('INVALID_ARGUMENT', reason, { hint: 'Give each volume a root of its own.' });
    }
    if (runtime.files.fileSizeSync(file) > 0 && runtime.files.existsSync(`${file}-wal`)) {
      // Otherwise the next program that opens the file would do this, and the file would look changed.
      checkpointFile(file);
    }
    new AdoptedFile(file, options.directory, runtime.clock).note();
  }

  /** Returns warnings, or `unadopted` if a change is left for the next open that may write. */
  async #reopen(name: string, request: FileRequest): Promise<readonly string[] | 'unadopted'> {
    const { applicationFiles, databases, options, runtime } = this.#node;
    const managed = databases.get(name);
    if (!applicationFiles.has(name)) {
      await placeDatabase(this.#node, name, request.relativePath);
      const isReady =
        applicationFiles.has(name) || new AdoptedFile(request.file, options.directory, runtime.clock).isNoted;
      if (!isReady) {
        this.#noteCopy(request);
      }
      return [];
    }
    const change = await findFileChange(managed, request);
    return change === undefined ? [] : await this.#handleChange(managed, request, change);
  }

  async #handleChange(
    managed: ManagedDatabase,
    request: FileRequest,
    change: QuorateError,
  ): Promise<readonly string[] | 'unadopted'> {
    const { runtime } = this.#node;
    const { fileChange, wasComplete } = change.details ?? {};
    const isLonePrimary = !isCopy(managed);
    const needsClose =
      fileChange === 'moved' || fileChange === 'deleted' || (fileChange === 'lost WAL' && !request.hasClosedReaders);
    const isReplaceable = !isLonePrimary && this.#hasDirectory;
    if (managed.isInUse && !isReplaceable && (needsClose || wasComplete === false)) {
      throw change;
    }
    if (request.mustExist && isLonePrimary && !runtime.files.existsSync(request.file)) {
      throw missingFileError(request.file);
    }
    // A file that may lack transactions of the log is never read as it is.
    if (request.readonly && isLonePrimary && wasComplete === true) {
      return 'unadopted';
    }
    const warning = await takeOver(managed, this.#node);
    this.#needingSnapshot.add(managed.name);
    return warning === undefined ? [] : [warning];
  }

  /** Undefined if the writer has not answered in time. */
  async checkpoint({ name, mode }: HostCalls['checkpointFile']['request']): Promise<CheckpointResult | undefined> {
    const file = this.#node.databases.find(name)?.openDatabase?.applicationFile;
    return file === undefined
      ? { complete: true, walPages: 0, checkpointedPages: 0 }
      : await this.#inTime(file.checkpoint(mode));
  }

  /** Only gives up: the commits are safe in the log, and the writer and the backups report their own failures. */
  #inTime<Result>(work: Promise<Result>, limitMs = checkpointWaitMs): Promise<Result | undefined> {
    return answerInTime(this.#node.runtime.timers, limitMs, 'the file', work).catch(() => undefined);
  }

  /** Call this when a process has closed its last connection to a file. Returns warnings. @throws QuorateError IO_ERROR, DISK_FULL */
  async close({ name, hasWritten }: HostCalls['closeFile']['request']): Promise<readonly string[]> {
    const managed = this.#node.databases.find(name);
    // A reader must not wait for the transaction of another process.
    if (managed === undefined || (managed.isInUse && !hasWritten)) {
      return [];
    }
    this.#list?.noteClosed(name);
    const ofRoot = this.#needingSnapshot.delete(name) ? [managed] : [];
    const uploaded = this.#list === undefined ? this.#node.databases.list() : ofRoot;
    const warnings = await Promise.all(uploaded.map(({ backup }) => backup.flush(uploadWaitMs)));
    const released = this.#release(managed, { isFinal: false });
    const ofRelease = (await (managed.isInUse ? this.#inTime(released) : released)) ?? [];
    return [...warnings.flat(), ...ofRelease, ...(await this.#unadoptedChanges([managed])).map(warningOf)];
  }

  /** Returns warnings. */
  async #release(managed: ManagedDatabase, options: { readonly isFinal: boolean }): Promise<readonly string[]> {
    const { openDatabase } = managed;
    if (openDatabase?.applicationFile === undefined) {
      return [];
    }
    this.#node.readers.closeConnections(openDatabase.filePath);
    const { isIncomplete } = await openDatabase.applicationFile.release(options);
    // While other programs of this node have the file open, a reader is no surprise.
    return isIncomplete && (options.isFinal || !managed.isInUse) ? [incompleteFileWarning(openDatabase.filePath)] : [];
  }

  /** Call this when the process is about to end without closing the node. Returns warnings. */
  async releaseAll(): Promise<readonly string[]> {
    const all = this.#node.databases.list();
    const used = all.filter(({ isInUse }) => isInUse);
    const released = await Promise.all(all.map((managed) => this.#release(managed, { isFinal: true }).catch(() => [])));
    return [...released.flat(), ...(await this.#unadoptedChanges(used)).map(warningOf)];
  }

  /** Finds the files under a root that the program has deleted, so that neither a restore nor a bucket brings them back. */
  async updateList(names = this.#node.applicationFiles.names): Promise<void> {
    const list = this.#list;
    if (list === undefined) {
      return;
    }
    await this.#queue.run(() => list.update(names));
    for (const name of names) {
      // A deletion takes several requests to the bucket, so opens get their turns in between.
      await this.#queue.run(async () => (this.#schedule.hasEnded ? undefined : await list.deleteIfFileIsGone(name)));
    }
  }

  /** Opens the databases again whose files could not be replaced while another program had them open. */
  async #retryLocked(): Promise<void> {
    const locked = this.#node.databases
      .list()
      .filter((managed) => managed.state === 'failed' && managed.failure?.code === 'DATABASE_LOCKED');
    await Promise.allSettled(locked.map((managed) => managed.open()));
  }

  /** False while the whole data directory is moved away, so that no database could open again. */
  get #hasDirectory(): boolean {
    return this.#node.runtime.files.existsSync(this.#node.options.directory);
  }

  /** A replica cannot apply records to a changed file, and its program may never write or open it again. */
  async #copyChangedReplicas(): Promise<void> {
    const { openDatabases, databases } = this.#node;
    const replicas = [...openDatabases]
      .flatMap(({ name }) => databases.find(name) ?? [])
      .filter((managed) => canCopyFileAgain(managed) && (managed.isInUse || managed.failure?.code === 'FILE_CHANGED'));
    const isChanged = async (managed: ManagedDatabase) =>
      (await findFileChange(managed, { isKnownChanged: true })) !== undefined;
    const copyIfChanged = async (managed: ManagedDatabase) => {
      if (await isChanged(managed)) {
        // The file is checked again, because an open or a snapshot may have replaced it meanwhile.
        await this.#queue.run(async () => {
          if (!this.#schedule.hasEnded && this.#hasDirectory && (await isChanged(managed))) {
            await takeOver(managed, this.#node);
          }
        });
      }
    };
    // A failure shows in the status of its database.
    await Promise.allSettled(replicas.map(copyIfChanged));
  }

  async #watchReplicas(): Promise<void> {
    while (await this.#schedule.pause(replicaCheckIntervalMs)) {
      await this.#copyChangedReplicas();
    }
  }

  async #releasePeriodically(): Promise<void> {
    while (await this.#schedule.pause(releaseIntervalMs)) {
      await this.#retryLocked();
      await this.#releaseUnused();
      // A failure shows in the status of the list's database, and a later round tries again.
      await this.updateList(this.#list?.nextRound()).catch(() => {});
      await this.#placeNewFiles().catch(() => {});
    }
  }

  /** Otherwise a standby would lack these files after a failover, and its program would wait for one move after the other. */
  async #placeNewFiles(): Promise<void> {
    const names = await this.#queue.run(async () => await this.#list?.findNewFiles());
    for (const name of names ?? []) {
      await this.#queue.run(async () => {
        if (!this.#schedule.hasEnded) {
          await this.#list?.placeNewFile(name);
        }
      });
    }
  }

  async #releaseUnused({ except = '' } = {}): Promise<void> {
    const { openDatabases, databases } = this.#node;
    const held = [...openDatabases].filter(
      ({ name, applicationFile, settings }) =>
        name !== except && applicationFile?.isReleased === false && settings.role === 'primary',
    );
    const unused = held.flatMap(({ name }) => databases.find(name) ?? []).filter(({ isInUse }) => !isInUse);
    await Promise.allSettled(unused.map((managed) => this.#release(managed, { isFinal: false })));
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}

/** Whether the content comes from a primary or a bucket, so that a changed file is never taken over. */
function isCopy({ settings, specification }: ManagedDatabase): boolean {
  return settings?.role !== 'primary' || specification.isInGroup;
}

function missingFileError(file: string): QuorateError {
  return new QuorateError('DATABASE_NOT_FOUND', `${file} does not exist`);
}

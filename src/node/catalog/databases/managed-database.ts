/** One database of a node through its whole life, whether it is open or not. */
import type { CloseRule } from '../../../cluster/interface.ts';
import {
  Database,
  type DatabaseContext,
  type DatabaseFailure,
  type DatabaseSettings,
  lastSqlitePath,
  logBudgetError,
  type RejoinReport,
  type RepairPhase,
  type RepairReport,
  type RepairRequest,
  seemsDeleted,
  setContentAside,
  toDatabaseFailure,
  type Upstream,
  Verifications,
} from '../../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import {
  type AttachedReplica,
  Exporter,
  type ForkPoint,
  type ReplicatorStatus,
} from '../../../replication/interface.ts';
import type { MultiPart } from '../../../sqlite/interface.ts';
import { builtInDatabases } from '../../basics/settings/database-names.ts';
import { creationInDoubtError, type DatabaseState, notOpenError } from '../../basics/settings/database-state.ts';
import { DatabaseSpecification } from '../../basics/settings/specification.ts';
import { versions } from '../../basics/settings/version.ts';
import { SerialQueue } from '../../basics/tasks/serial-queue.ts';
import { retryIfDiskRefusesWrites } from '../../basics/tasks/storage-retry.ts';
import { DatabaseBackup, type TestedBackupStatus } from '../backup/database-backup.ts';
import { DatabaseUse } from '../idle/database-use.ts';
import { type IdleDatabase, removeIdleFile, writeIdleFile } from '../idle/idle-database.ts';
import { budgetedIdleLog, budgetedOpenLog } from '../logs/budgeted-logs.ts';
import type { BudgetedLog } from '../logs/log-budget.ts';
import { lacksSource } from '../publications/source-check.ts';
import { databaseContext, type NodeServices } from '../services/node-services.ts';
import { findForkPointOf, planRejoin } from '../upstream/rejoining.ts';
import { type CompletedScrub, Scrubber, type ScrubStatus } from '../upstream/scrubber.ts';
import { CopyRepair } from './copy-repair.ts';
import { DatabaseFollower, type InboundStream } from './following.ts';
import { isScrubbed, ScrubbedDatabase } from './scrubbed-database.ts';
import { WriterRestarts } from './writer-restarts.ts';

/** Failures of a disk that refuses writes. */
const diskFailureCodes: ReadonlySet<string | undefined> = new Set(['DISK_FULL', 'IO_ERROR']);

/** An open database with the exporter that serves its replicas. */
interface OpenParts {
  readonly database: Database;
  readonly exporter: Exporter;
}

/**
 * The lifecycle of one database on a node, with its exporter (which streams the log to replicas), its backup, and its replication from
 * others.
 *
 * This object outlives the `Database` in it, which is opened at startup, closed while it is idle, opened again by the next request, and
 * reopened after its writer has crashed. Opening, closing and reconfiguring run one at a time in a queue, so that none of them sees another
 * half done. Requests bypass that queue; `use` and `keepOpen` keep the database from being closed as idle.
 */
export class ManagedDatabase {
  readonly name: string;
  readonly backup: DatabaseBackup;
  readonly following: DatabaseFollower;
  readonly copyRepair: CopyRepair;
  readonly writerRestarts: WriterRestarts;
  /** Serializes changes to the definition of a publication, because each builds on the previous definition. */
  readonly publicationChangeQueue = new SerialQueue();
  /** Set by the catalog. Called when the database begins to open, has closed, or has got other settings while it is idle. */
  onStateChanged: () => void = () => {};
  readonly #services: NodeServices;
  readonly #lifecycleQueue = new SerialQueue();
  readonly #usage: DatabaseUse;
  #state: DatabaseState;
  #openParts: OpenParts | undefined;
  #idleSummary: IdleDatabase | undefined;
  /** Comparisons that read the file of the idle database. They end before anything else uses it. */
  #idleVerifications: Verifications | undefined;
  #isClosing = false;
  #scrubber: Scrubber | undefined;
  #keepsTerm = false;
  #rejoinCount = 0;
  /**
   * The role in multi-primary replication or publications that is stored in the content, as read when the database last became a primary.
   */
  #exchangeRole: MultiPart | undefined;
  /** Why it could not be opened, or does not replicate. */
  #failure: DatabaseFailure | undefined;
  /** Settled when the idle database is open again. */
  #waking: Promise<unknown> | undefined;

  /** @param idle what is known about it; only in the state `idle` */
  constructor(name: string, services: NodeServices, state: DatabaseState, idle?: IdleDatabase) {
    this.name = name;
    this.#services = services;
    this.#state = state;
    this.#idleSummary = idle;
    this.#scrubber = idle?.scrub && this.#newScrubber(idle.scrub);
    this.#usage = new DatabaseUse(services.runtime.clock);
    this.writerRestarts = new WriterRestarts(services.runtime);
    this.following = new DatabaseFollower({
      name,
      services,
      upstreamPath: idle?.upstreamPath,
      onPathChanged: () => this.#openParts?.exporter.broadcastUpstreamPath(),
      // An empty reconfiguration reconnects the replica. If that fails, the answer to its next report offers the repair again.
      onRepairOffered: () => void this.reconfigure(async () => {}).catch(() => {}),
      onRepaired: () => this.#openParts?.exporter.close(new QuorateError('UNAVAILABLE', 'this upstream was repaired')),
    });
    this.copyRepair = new CopyRepair(this, services.runtime);
    this.backup = new DatabaseBackup({
      specification: () => this.specification,
      node: services.backups,
      isStreaming: () => this.replicatorStatus?.state === 'streaming',
      isCreationPending: () => services.directory.creations.stateOf(name) !== undefined,
      // Nodes have reported their versions for as long as they have checked their log.
      isUpstreamAudited: () => this.replicatorStatus?.upstreamVersions !== undefined,
      uploadReporter: () => services.backupPeers.uploadReports,
      reloadOnOtherMembers: () => services.backupPeers.reloadOnOtherMembers(name),
    });
  }

  /** The kind of the database and the rules that follow from it; also available while it is not open. */
  get specification(): DatabaseSpecification {
    const { isPartial } = this.openDatabase?.gauges ?? this.#idleSummary ?? {};
    return new DatabaseSpecification({ name: this.name, settings: this.settings, part: this.#exchangeRole, isPartial });
  }

  /** Settings, even while the database is not open; undefined if they cannot be read. */
  get settings(): DatabaseSettings | undefined {
    const openOrIdle = this.openDatabase ?? this.#idleSummary;
    if (openOrIdle !== undefined) {
      return openOrIdle.settings;
    }
    try {
      return Database.settingsOf(this.#context());
    } catch {
      // The reason is in `failure`.
      return undefined;
    }
  }

  get state(): DatabaseState {
    return this.#state;
  }

  /** The database if it is open, for status. */
  get openDatabase(): Database | undefined {
    return this.#openParts?.database;
  }

  /** What is known about the database while it is idle. */
  get idleSummary(): IdleDatabase | undefined {
    return this.#idleSummary;
  }

  /**
   * Whether it is the idle primary of a group, and will reopen in the same term. This is never stored. Replicas get records before they are
   * durable here, so after any failure the log may lack some. Continuing in the same term would then give two different records the same
   * number and term.
   */
  get keepsTerm(): boolean {
    return this.#keepsTerm;
  }

  /** 16 bytes; undefined if unknown. */
  get databaseId(): Uint8Array | undefined {
    return (this.openDatabase ?? this.#idleSummary)?.databaseId;
  }

  /** Present if its SQLite file is at a path that a program has chosen. */
  get applicationFile(): DatabaseContext['applicationFile'] {
    return this.#services.directory.applicationFiles.find(this.name);
  }

  /** Whether the program seems to have deleted that file. */
  get seemsFileDeleted(): boolean {
    return seemsDeleted(this.#context());
  }

  /** Size of its SQLite file; 0 while it is neither open nor idle. */
  get sizeBytes(): number {
    return this.#idleSummary?.databaseBytes ?? this.openDatabase?.source.databaseBytes() ?? 0;
  }

  /** Whether a request, a transaction or a stream of changes is using it now. */
  get isInUse(): boolean {
    return this.#usage.isActive;
  }

  /** Free space on the disk, at most a second old. */
  get freeBytes(): number {
    return this.#services.directory.freeBytes();
  }

  /** Status of its backups, also while it is idle. */
  get backups(): readonly TestedBackupStatus[] {
    const backups = this.#idleSummary?.backups ?? this.backup.status();
    return backups.length > 0 ? backups : this.backup.missingStatus();
  }

  /** Why the database is not open, or cannot write or apply. */
  get failure(): DatabaseFailure | undefined {
    return this.#ownFailure ?? this.#logBudgetFailure;
  }

  get #logBudgetFailure(): DatabaseFailure | undefined {
    return this.openDatabase?.log.refusesWrites
      ? toDatabaseFailure(logBudgetError(this.name), this.#services.runtime.clock.nowMs())
      : undefined;
  }

  get #ownFailure(): DatabaseFailure | undefined {
    const { alarm, alarmAtMs = 0 } = (isScrubbed(this) && this.#scrubber?.currentAlarm) || {};
    const crash = this.#state === 'opening' ? this.writerRestarts.failure : undefined;
    const stalled = crash ?? this.#services.writerWatch.failureOf(this.name);
    return this.#failure ?? this.openDatabase?.failure() ?? stalled ?? (alarm && toDatabaseFailure(alarm, alarmAtMs));
  }

  /**
   * Whether writes fail because the disk is full or refuses them, which makes a primary hand over. The log budget does not count: a
   * successor may have deleted the records that this node keeps for its backup.
   */
  get isDiskFull(): boolean {
    const { minFreeBytes } = this.#services.options.databaseLimits;
    return this.freeBytes < minFreeBytes || diskFailureCodes.has(this.#ownFailure?.code);
  }

  /** Compares the replica with its upstream; undefined if that is turned off or impossible. */
  get scrubber(): Scrubber | undefined {
    if (this.#services.options.limits.scrubIntervalMs === 0 || !isScrubbed(this)) {
      return undefined;
    }
    this.#scrubber ??= this.#newScrubber(undefined);
    return this.#scrubber;
  }

  #newScrubber(lastScrub: CompletedScrub | undefined): Scrubber {
    const { runtime, options } = this.#services;
    const replica = new ScrubbedDatabase(this, this.#services);
    return new Scrubber({ runtime, replica, bytesPerSecond: options.limits.scrubRateBytes, lastScrub });
  }

  get scrubStatus(): ScrubStatus | undefined {
    const { scrubber } = this;
    return scrubber && this.#services.scrubs.statusOf(scrubber);
  }

  /** Stores the last scrub of an idle database, so that a restart of the node does not begin the round again. */
  saveScrub(scrub: CompletedScrub): void {
    if (this.#idleSummary !== undefined && this.#isAtRest) {
      this.#idleSummary = { ...this.#idleSummary, scrub };
      this.#saveIdleFile(this.#idleSummary);
    }
  }

  /** Its log, unless it is neither open nor idle. Use the result at once, before the state can change. */
  get budgetedLog(): BudgetedLog | undefined {
    if (this.#idleSummary === undefined || !this.#isAtRest) {
      return this.openDatabase && budgetedOpenLog(this.openDatabase);
    }
    return budgetedIdleLog(this.#idleSummary, {
      context: () => this.#context(),
      // A failure to open appears in the status of the database.
      wake: () => void this.wake().catch(() => {}),
      onShortened: (summary) => {
        this.#idleSummary = summary;
        this.#saveIdleFile(summary);
        this.#services.logBudget.update(this);
      },
    });
  }

  /** Whether it is idle, and nothing is closing or opening its files. */
  get #isAtRest(): boolean {
    return this.#state === 'idle' && this.#idleSummary !== undefined && !this.#isClosing;
  }

  /** The comparisons of the open database, or of the file of an idle one; undefined in any other state. */
  get verifications(): Verifications | undefined {
    if (!this.#isAtRest) {
      return this.openDatabase?.verifications;
    }
    this.#idleVerifications ??= new Verifications({
      runtime: this.#services.runtime,
      name: this.name,
      file: () => lastSqlitePath(this.#context()),
      failure: () => undefined,
    });
    return this.#idleVerifications;
  }

  /** Call this when the database has left the state `idle`. */
  async #endIdleVerifications(): Promise<void> {
    const verifications = this.#idleVerifications;
    this.#idleVerifications = undefined;
    await verifications?.[Symbol.asyncDispose]();
  }

  get replicatorStatus(): ReplicatorStatus | undefined {
    return this.following.status;
  }

  /** Resolves when a new replica follows its upstream, or its first attempt has failed. */
  get firstFollowAttempt(): Promise<void> | undefined {
    return this.following.firstAttemptSettled;
  }

  get attachedReplicas(): readonly AttachedReplica[] {
    return [
      ...(this.#openParts?.exporter.status() ?? []),
      ...this.#services.waitingReplicas.attachedReplicasOf(this.name),
    ];
  }

  /** Whether a replica is receiving a snapshot of this database. */
  isCopyingTo(replicaId: string): boolean {
    return this.#openParts?.exporter.isSendingSnapshotTo(replicaId) === true;
  }

  /** Usage of the streams to replicas; undefined while the database is not open. */
  get exporterUsage(): ReturnType<Exporter['usage']> | undefined {
    return this.#openParts?.exporter.usage();
  }

  /** Replica ids of this database, its upstream, and so on, as far as known. */
  get replicationPath(): readonly string[] {
    return this.following.path;
  }

  /** Whether this is a replica with only a part of a database that is not on this node, so that it must not become primary. */
  get lacksSource(): boolean {
    return this.openDatabase !== undefined && lacksSource(this.openDatabase, this.#services.findDatabase);
  }

  /** Returns the open database. @throws QuorateError DATABASE_UNLOADED, UNAVAILABLE, or why it could not be opened */
  require(): Database {
    return this.#requireOpenParts().database;
  }

  requireExporter(): Exporter {
    return this.#requireOpenParts().exporter;
  }

  #requireOpenParts(): OpenParts {
    this.#usage.touch();
    if (this.#openParts === undefined) {
      const { creations } = this.#services.directory;
      const isInDoubt = this.#state === 'unloaded' && creations.stateOf(this.name) === 'interrupted';
      throw isInDoubt ? creationInDoubtError(this.name) : notOpenError(this.name, this.#state, this.#failure);
    }
    return this.#openParts;
  }

  /** Checks that the database is open, or will be opened for a request. @throws QuorateError as `require` does */
  requireOpenOrIdle(): void {
    if (this.#idleSummary === undefined) {
      this.#requireOpenParts();
    }
  }

  /** Returns the database, which is opened first if it is idle. @throws QuorateError as `require` does */
  async wake(): Promise<Database> {
    if (this.#idleSummary !== undefined) {
      this.#waking ??= this.#lifecycleQueue
        .run(() => this.#wake())
        .finally(() => {
          this.#waking = undefined;
        });
      await this.#waking;
    }
    return this.require();
  }

  /** Opens the database if it is idle. Call this only from within the lifecycle queue. */
  async #wake(): Promise<OpenParts> {
    if (this.#state === 'idle') {
      await this.#services.openDatabases.withOpenSlot(() => this.#open());
      if (this.#openParts === undefined) {
        // Retry: the database has opened before, so the cause may be temporary, such as too many open files.
        this.writerRestarts.schedule(() => this.#reopen());
      }
    }
    return this.#requireOpenParts();
  }

  /** Runs a request. The database is opened for it if it is idle, and stays open. @throws QuorateError as `require` does */
  async use<T>(request: (database: Database) => Promise<T> | T): Promise<T> {
    const release = this.keepOpen();
    try {
      return await request(this.openDatabase ?? (await this.wake()));
    } finally {
      release();
    }
  }

  /** Keeps the database open until the returned function is called. It need not be open yet. */
  keepOpen(): () => void {
    return this.#usage.begin();
  }

  /** Runs an action in the lifecycle queue. The database counts as in use until the action has ended. */
  #enqueue<T>(action: () => Promise<T>): Promise<T> {
    const release = this.keepOpen();
    return this.#lifecycleQueue.run(action).finally(release);
  }

  /** Like `#enqueue`, but opens an idle database first. @throws QuorateError as `require` does */
  #enqueueWhenOpen<T>(action: (opened: OpenParts) => Promise<T>): Promise<T> {
    return this.#enqueue(async () => await action(await this.#wake()));
  }

  /** Applies new settings without a restart. */
  update(change: (current: DatabaseSettings) => DatabaseSettings): Promise<void> {
    return this.reconfigure(async (database) => {
      const { name, settings } = database;
      await database.updateSettings(change(settings));
      await this.following.handOverReplicaId({ name, settings }, database.settings);
    });
  }

  /**
   * Changes the settings of an idle member of a group in memory, without opening it; a primary gives up its term. Returns false if the
   * database is not idle.
   */
  updateIdleSettings(change: (current: DatabaseSettings) => DatabaseSettings): Promise<boolean> {
    return this.#lifecycleQueue.run(async () => {
      if (this.#idleSummary !== undefined) {
        this.#idleSummary = { ...this.#idleSummary, settings: change(this.#idleSummary.settings) };
        this.#keepsTerm = false;
        this.onStateChanged();
        this.watchUpstreamWhileIdle();
      }
      return this.#idleSummary !== undefined;
    });
  }

  /**
   * Runs an action that may change the role or the upstream. Replication stops before it and restarts afterwards, and the acknowledgements
   * of replicas are reset, so that those of earlier members do not count for new ones.
   */
  reconfigure<T>(action: (database: Database) => Promise<T>): Promise<T> {
    return this.#enqueueWhenOpen(async ({ database, exporter }) => {
      await this.following.stop('the settings of this database were changed');
      exporter.suspendCountingAcks();
      try {
        return await action(database);
      } finally {
        exporter.resumeCountingAcks();
        this.#startFollowing(database);
        this.backup.update(database);
      }
    });
  }

  #startFollowing(database: Database): void {
    this.#failure = undefined;
    try {
      this.#exchangeRole = database.settings.role === 'primary' ? database.merging.part() : undefined;
      this.following.start(database, this.specification);
    } catch (error) {
      // The database itself works; its status shows why it does not replicate.
      this.#failure = toDatabaseFailure(asQuorateError(error), this.#services.runtime.clock.nowMs());
    }
  }

  /**
   * Lets a diverged replica follow its upstream again: rewinds it to the last common transaction or, if that is impossible,
   * copies a snapshot. Transactions that only this replica has are saved to a file.
   * @param forceSnapshot copy a snapshot in any case
   * @throws QuorateError WRONG_ROLE if it has not diverged; UNAVAILABLE, DISK_FULL …
   */
  rejoin({ forceSnapshot }: { readonly forceSnapshot: boolean }): Promise<RejoinReport> {
    return this.#enqueue(async () => {
      const { replicatorStatus: replicator, specification } = this;
      // Start from an empty replica if the database cannot be opened, or a user wants to replace a different database with that of the
      // upstream.
      const isUnusable =
        this.#state === 'failed' || (forceSnapshot && replicator?.lastError?.code === 'WRONG_DATABASE');
      if (isUnusable && specification.upstream !== undefined) {
        return await this.#resetContent();
      }
      const { database, exporter } = await this.#wake();
      const { upstreams } = this.#services;
      const { isInGroup } = specification;
      const request = await planRejoin({ database, isInGroup, replicator, snapshot: forceSnapshot, upstreams });
      const reason = 'this database is rejoining its upstream';
      await this.following.stop(reason);
      this.#rejoinCount += 1;
      try {
        return await database.rejoin(request);
      } finally {
        // Disconnect the replicas of this replica: they may have transactions that it has just discarded.
        exporter.close(new QuorateError('UNAVAILABLE', reason));
        this.#startFollowing(database);
      }
    });
  }

  /** Saves the transactions of this replica that another copy lacks to a file, and changes nothing else. @throws as `rejoin` does */
  saveDivergence(other: Upstream): Promise<Pick<RejoinReport, 'transactions' | 'file'>> {
    return this.use(async (database) => {
      if (database.positions().tip === 0) {
        return { transactions: 0, file: '' };
      }
      const { commonTxId, certain } = await findForkPointOf(database, this.#services.upstreams, other);
      return await database.saveRecords(certain ? commonTxId : undefined);
    });
  }

  /** Finds the last transaction that this copy has in common with another one. @throws QuorateError UNAVAILABLE … */
  findForkPointWith(other: Upstream): Promise<ForkPoint> {
    return this.use((database) => findForkPointOf(database, this.#services.upstreams, other));
  }

  /** How often this replica was rewound or copied again to follow its upstream, since this node started. */
  get rejoinCount(): number {
    return this.#rejoinCount;
  }

  /** Becomes a new replica of another database. The old content is kept in a separate folder. */
  async becomeReplica(settings: (current: DatabaseSettings) => DatabaseSettings): Promise<void> {
    await this.update(settings);
    await this.#enqueue(() => this.#resetContent());
  }

  /** Moves the content to a separate folder and reopens the database empty, so that it copies everything like a new replica. */
  async #resetContent(): Promise<RejoinReport> {
    let file = '';
    await this.#reopenAfter('opening', () => {
      this.#rejoinCount += 1;
      file = setContentAside(this.#context());
    });
    this.require().differences.clearOwnReport();
    return { commonTxId: 0, transactions: 0, file, snapshot: true };
  }

  /** Brings a replica that is refreshed on a schedule up to date now. */
  refresh(): Promise<void> {
    return this.use((database) => this.following.refresh(database));
  }

  async repair(request: RepairRequest): Promise<RepairReport> {
    const report = await this.use((database) => database.repair(request));
    const { scrubber } = this;
    if (scrubber !== undefined) {
      this.#services.scrubs.restart(scrubber);
    }
    return report;
  }

  /** Lets a replica that stopped at a wrong row continue during its repair, or ends that. @throws QuorateError WRONG_ROLE */
  setRepairPhase(phase: RepairPhase): Promise<void> {
    return this.#enqueueWhenOpen(async ({ database }) => {
      await database.setRepairPhase(phase);
      // `goes-on` is the phase in which the repair is running, and the replica applies records even to rows that differ.
      if (phase === 'goes-on' && this.replicatorStatus?.state === 'diverged') {
        await this.following.stop('this database is being repaired');
        this.#startFollowing(database);
      }
    });
  }

  /** Registers an inbound stream for this replica, and returns a function that removes it. @throws as `DatabaseFollower.acceptInboundStream` */
  acceptStream(stream: InboundStream): () => void {
    this.require();
    return this.following.acceptInboundStream(this.specification, stream);
  }

  /** Ends the streams to its replicas and from an external replicator. */
  endStreams(reason: QuorateError): void {
    this.#openParts?.exporter.close(reason);
    this.following.endInboundStream(reason);
  }

  /** Call this when the set of replicas that wait without a stream has changed, so that the writer knows how many are connected. */
  reportConnectedReplicas(): void {
    this.#openParts?.exporter.reportConnected();
  }

  /** Call this when its creation is complete. */
  onCreated(): void {
    if (this.openDatabase) {
      this.backup.update(this.openDatabase);
    }
  }

  /** Whether the database has work of its own, or others depend on it, so that it must not be closed however long it is unused. */
  get #mustStayOpen(): boolean {
    if (this.openDatabase === undefined || builtInDatabases.has(this.name) || this.specification.isAlwaysActive) {
      return true;
    }
    const { gauges, differences } = this.openDatabase;
    const { tip, commit, applied } = this.openDatabase.positions();
    const isWorking = gauges.consumers.length > 0 || gauges.isBusy || Math.min(applied, commit) < tip;
    // `isKnownUpstream`: the upstream may still have reports that this copy differs, and must be told when they have ended.
    const hasReports =
      !differences.isEmpty || (differences.isKnownUpstream && this.specification.upstream !== undefined);
    return isWorking || hasReports || this.failure !== undefined || this.backup.needsOpenDatabase;
  }

  /** When it was last used, by the monotonic clock; undefined if that was after `latestMs`, and while it must stay open. */
  #lastUseMs(latestMs = Number.POSITIVE_INFINITY): number | undefined {
    const usedAtMs = this.openDatabase && this.#usage.lastUsedAtMs(this.openDatabase.positions());
    // `#mustStayOpen` is checked last, because it is expensive and most databases were used recently.
    return usedAtMs !== undefined && usedAtMs <= latestMs && !this.#mustStayOpen ? usedAtMs : undefined;
  }

  /** Milliseconds since the last use, even if its group decides when it closes; undefined while it is in use or must stay open. */
  get unusedMs(): number | undefined {
    const usedAtMs = this.#lastUseMs();
    return usedAtMs === undefined ? undefined : this.#services.runtime.clock.monotonicMs() - usedAtMs;
  }

  /** When it was last used, by the monotonic clock; undefined if that was after `latestMs`, or if it may not be closed now. */
  unusedSinceMs(latestMs?: number): number | undefined {
    const usedAtMs = this.#lastUseMs(latestMs);
    if (usedAtMs === undefined || this.#openParts?.exporter.canEndUntilNextWrite === false) {
      return undefined;
    }
    // A database without a primary may close although it has no upstream at which to wait for changes.
    const rule = this.#closeRule;
    return rule === 'without a primary' || (rule !== 'not now' && this.following.canCloseAsIdle) ? usedAtMs : undefined;
  }

  get #closeRule(): CloseRule {
    // `alone` closes like a database without a group; `with the group` closes on all members, and the primary resigns.
    return this.#services.groups()?.closeRule(this.name) ?? 'alone';
  }

  /** Whether its group sends heartbeats of its own, instead of sharing the lease of the node. */
  get hasHeartbeat(): boolean {
    return this.#services.groups()?.hasHeartbeat(this.name) === true;
  }

  /** Closes the database until it is used again, unless something has used it after `sinceMs`. */
  async closeUnused(sinceMs: number): Promise<void> {
    if (this.#closeRule !== 'with the group') {
      const mayClose = () => this.unusedSinceMs() === sinceMs && this.#closeRule !== 'with the group';
      return await this.#lifecycleQueue.run(async () => (mayClose() ? await this.#closeWithoutGroup() : undefined));
    }
    const unusedMs = this.#services.runtime.clock.monotonicMs() - sinceMs;
    // Require only half the time from the other members, which may have opened the database a moment later.
    if ((await this.#services.groups()?.becomeIdle(this.name, unusedMs / 2)) !== true) {
      this.#usage.touch();
    }
  }

  /**
   * Closes the database without involving its group. A primary keeps its term only if it closes cleanly, with no new transaction, so that
   * it never gives two records the same number in one term.
   */
  async #closeWithoutGroup(): Promise<void> {
    const database = this.openDatabase;
    const { tip } = database?.positions() ?? {};
    let isClean = false;
    this.#keepsTerm = this.specification.isInGroup && database?.settings.role === 'primary';
    try {
      await this.#close('idle');
      isClean = database?.positions().tip === tip && database?.hasClosedCleanly === true;
    } finally {
      this.#keepsTerm &&= isClean;
      this.#services.groups()?.onDatabaseClosed(this.name);
    }
  }

  /**
   * Closes the database as idle and opens it again, so that a primary keeps its term. Does nothing if it is in use. Its membership must not
   * act meanwhile. @throws QuorateError as `require` does
   */
  reopenIfUnused(): Promise<void> {
    return this.#lifecycleQueue.run(async () => {
      if (this.unusedMs !== undefined) {
        await this.#closeWithoutGroup();
        await this.#wake();
      }
    });
  }

  /** Closes the database because no member of its group uses it. Returns false if it is used here after all. */
  closeWithGroup(): Promise<boolean> {
    return this.#lifecycleQueue.run(async () => {
      const mayClose = this.unusedMs !== undefined;
      if (mayClose) {
        await this.#close('idle');
      }
      return mayClose;
    });
  }

  /** Closes the database when the node stops. @param mayStayIdle whether the next start may leave it closed */
  shutDown({ mayStayIdle }: { readonly mayStayIdle: boolean }): Promise<void> {
    const { isInGroup } = this.specification;
    return this.#lifecycleQueue.run(() =>
      this.#close(mayStayIdle && !isInGroup && !this.#mustStayOpen ? 'idle' : 'unloaded'),
    );
  }

  /** Creates the database on disk and opens it. @param make fills a folder outside that of the databases until it is complete */
  create(make: (context: DatabaseContext) => Promise<void>): Promise<void> {
    return this.#lifecycleQueue.run(async () => {
      const { directory, runtime } = this.#services;
      const workPath = directory.newWorkPath();
      try {
        await make({ ...this.#context(), directory: workPath });
        directory.adoptDatabase(workPath, this.name);
        this.#activate(await this.#openDatabase(this.#context()));
      } catch (error) {
        this.onDeleted();
        runtime.files.removeSync(workPath);
        throw error;
      }
    });
  }

  /** Closes the database while its content is replaced. @param replace gets no database if it could not be opened */
  replaceContent(replace: (closed: Database | undefined, context: DatabaseContext) => Promise<void>): Promise<void> {
    return this.#enqueue(async () => {
      const closed = this.#state === 'failed' ? undefined : (await this.#wake()).database;
      await this.#reopenAfter('importing', () => replace(closed, this.#context()));
    });
  }

  /** Closes the database, runs an action that replaces its content, and opens it again. Call this only from within the lifecycle queue. */
  async #reopenAfter(state: DatabaseState, action: () => Promise<void> | void): Promise<void> {
    this.openDatabase?.markReplaced();
    await this.#close(state);
    try {
      await action();
    } finally {
      await this.#open();
    }
  }

  /** Opens the database, after `beforeOpen`. A failure becomes its state, so that other databases keep working. */
  open(beforeOpen: () => void = () => {}): Promise<void> {
    return this.#lifecycleQueue.run(() => {
      beforeOpen();
      return this.#open();
    });
  }

  /** Opens the database if it is still in the state `opening`, as all are in a node that was not started. */
  async openIfPending(): Promise<void> {
    await this.#lifecycleQueue.run(async () => (this.#state === 'opening' ? await this.#open() : undefined));
  }

  async #open(): Promise<void> {
    if (this.#openParts !== undefined) {
      return;
    }
    this.#state = 'opening';
    this.onStateChanged();
    this.#failure = undefined;
    try {
      await this.#endIdleVerifications();
      const { settings } = this.#idleSummary ?? {};
      // With `resumes`, the settings from its clean close, a member of a group continues without an election.
      const resumes = settings?.role === 'replica' || this.#keepsTerm ? settings : undefined;
      // `awaitsReader` keeps the whole log until the backup has said which part it needs.
      const context = { ...this.#context(), awaitsReader: this.backup.targets.length > 0, resumes };
      this.#removeIdleFile(context);
      const isParentSynced = this.#services.directory.syncDatabasesOnce();
      this.#activate(await this.#openDatabase({ ...context, isParentSynced }));
    } catch (error) {
      this.#fail(asQuorateError(error));
    }
  }

  /**
   * Removes the idle file. On a full or read-only disk, the removal is retried later, so that the database can still be opened for reads.
   */
  #removeIdleFile(context: DatabaseContext): void {
    try {
      removeIdleFile(context);
    } catch (error) {
      if (retryIfDiskRefusesWrites(error, context.runtime, async () => this.#removeIdleFile(context)) === undefined) {
        throw error;
      }
    }
  }

  /** Reopens the database after its writer has crashed: the log contains all acknowledged transactions. */
  async #restartAfterCrash(crashed: AsyncDisposable, reason: QuorateError): Promise<void> {
    this.writerRestarts.recordCrash(reason);
    // Even if closing fails, the database is closed afterwards.
    await this.#lifecycleQueue
      .run(async () => (this.openDatabase === crashed ? await this.#close('opening') : undefined))
      .catch(() => {});
    this.writerRestarts.schedule(() => this.#reopen());
  }

  /** Returns whether the database is open, or was unloaded or deleted by other means. */
  async #reopen(): Promise<boolean> {
    const isClosed = () => this.#openParts === undefined && (this.#state === 'opening' || this.#state === 'failed');
    await this.#lifecycleQueue.run(async () => (isClosed() ? await this.#open() : undefined)).catch(() => {});
    return !isClosed();
  }

  /**
   * Closes the database.
   * @param afterClose runs before anything can open it again
   * @param check runs first, and throws to keep the database open
   * @throws QuorateError DATABASE_NOT_FOUND if it was deleted meanwhile
   */
  close(state: DatabaseState, afterClose: () => void = () => {}, check: () => void = () => {}): Promise<void> {
    return this.#lifecycleQueue.run(async () => {
      check();
      await this.#close(state);
      afterClose();
    });
  }

  /** Rejects pending and future requests, because a new database may get the same name. */
  onDeleted(): void {
    this.#lifecycleQueue.end(new QuorateError('DATABASE_NOT_FOUND', `database ${this.name} was deleted`));
  }

  #context(): DatabaseContext {
    const onWriterEnded = (database: AsyncDisposable, reason: QuorateError) =>
      void this.#restartAfterCrash(database, reason);
    return { ...databaseContext(this.#services, this.name), onWriterEnded };
  }

  /** Only this context names the application file, because others are also used to build content in temporary folders. */
  #openDatabase(context: DatabaseContext): Promise<Database> {
    return Database.open({
      ...context,
      applicationFile: this.applicationFile,
      onLogResized: () => this.#services.logBudget.update(this),
      uploadLog: (log) => this.backup.bucket.uploadClosedLog(this.name, log),
    });
  }

  #activate(database: Database): void {
    const services = this.#services;
    this.#openParts = { database, exporter: newExporter(database, services, () => this.replicationPath) };
    this.#state = 'open';
    this.#idleSummary = undefined;
    this.#keepsTerm = false;
    services.openDatabases.add(this);
    services.logBudget.update(this);
    services.logVerifier.add(this);
    this.#startFollowing(database);
    this.backup.update(database);
    if (this.specification.isInGroup) {
      services.groups()?.onDatabaseOpened(this.name);
    }
    services.waitingReplicas.recheckWaiters(this.name);
  }

  #fail(error: QuorateError): void {
    const { runtime } = this.#services;
    this.#state = 'failed';
    this.#idleSummary = undefined;
    this.#keepsTerm = false;
    this.#failure = toDatabaseFailure(error, runtime.clock.nowMs());
    const level = error.code === 'CANCELLED' ? 'info' : 'error';
    runtime.logger[level]({ database: this.name, code: error.code }, `could not open the database: ${error.message}`);
    this.#onClosed();
    retryIfDiskRefusesWrites(error, runtime, async () => (this.#state === 'failed' ? await this.open() : undefined));
  }

  async #close(state: DatabaseState): Promise<void> {
    const opened = this.#openParts;
    this.#state = state;
    this.#keepsTerm &&= state === 'idle';
    if (opened === undefined) {
      this.#idleSummary = undefined;
      await this.#endIdleVerifications();
      return this.#onClosed();
    }
    const { database, exporter } = opened;
    const isIdle = state === 'idle';
    const idle = isIdle ? this.following.describeAsIdle(database, this.backup.status()) : undefined;
    this.#openParts = undefined;
    this.#isClosing = true;
    this.#idleSummary = idle;
    this.#services.openDatabases.delete(this);
    const reason = new QuorateError('DATABASE_UNLOADED', `database ${this.name} was closed on this node`);
    try {
      await this.following.stop(reason.message, { isIdle });
      exporter.close(isIdle ? new QuorateError('DATABASE_IDLE', `database ${this.name} is not used now`) : reason);
      // A database that is about to reopen resumes its backup then, so it must not wait for a slow upload. Replaced content cannot resume.
      await this.backup.close({ flushes: state !== 'opening' });
      await this.#services.endReads(database, reason);
      await database[Symbol.asyncDispose]();
      if (idle !== undefined) {
        // Measure the size again, because closing has checkpointed the WAL into the file.
        this.#idleSummary = {
          ...idle,
          databaseBytes: database.source.databaseBytes(),
          firstTxId: database.source.firstTxId(),
          logBytes: database.gauges.logBytes,
          firstUnmergedTxId: database.log.firstUnmergedTxId,
          scrub: this.#scrubber?.lastScrub,
        };
        this.#saveIdleFile(this.#idleSummary);
      }
    } finally {
      this.#isClosing = false;
      // Also after an error: an idle replica must learn when its upstream changes.
      this.#onClosed();
    }
  }

  /** Saves the state of an idle database. A failure is harmless: without the file, the next start opens the database. */
  #saveIdleFile(idle: IdleDatabase): void {
    const { directory, runtime } = this.#services;
    try {
      directory.writeIdleMarker();
      writeIdleFile(this.#context(), idle);
    } catch (error) {
      runtime.logger.warn({ database: this.name, error: String(error) }, 'cannot remember that a database is idle');
    }
  }

  #onClosed(): void {
    this.#services.logBudget.update(this);
    this.onStateChanged();
    this.watchUpstreamWhileIdle();
    this.#services.waitingReplicas.recheckWaiters(this.name);
    this.#services.groups()?.onDatabaseClosed(this.name);
  }

  /** Lets the upstream of an idle replica open it when there is something new. Call this once this node has an address. */
  watchUpstreamWhileIdle(): void {
    this.following.endWaiting();
    const upstream = this.#idleSummary && this.specification.upstream;
    if (this.#idleSummary !== undefined && upstream !== undefined) {
      // A failure to open appears in the status of the database.
      this.following.waitWhileIdle(upstream, this.#idleSummary, () => void this.wake().catch(() => {}));
    }
  }
}

/** Serves the replicas of a database. @param path its replica id, that of its upstream, and so on */
function newExporter(database: Database, services: NodeServices, path: () => readonly string[]): Exporter {
  const { runtime, options } = services;
  const exporter = new Exporter({
    source: database.source,
    snapshots: database.snapshots,
    firstNeededTxId: () => database.firstNeededTxId,
    hasUnmergedLog: () => database.merging.part()?.kind === 'member',
    limits: options.replicationLimits,
    runtime,
    maxReplicas: options.limits.maxReplicas,
    path,
    versions,
    heartbeats: services.heartbeats,
    directBudget: services.directBudget,
    lastRepair: () => database.lastRepair,
    onSnapshotSent: (replicaId) => database.differences.replaceReportsFrom(replicaId, '', []),
    idleReplicas: () => services.waitingReplicas.attachedReplicasOf(database.name),
    knownReplicas: () => [...services.groupReplicas(database.name), ...database.gauges.knownReplicas()],
  });
  exporter.resumeCountingAcks();
  return exporter;
}

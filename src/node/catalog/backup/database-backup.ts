import {
  addZoneRule,
  awaitUpload,
  type BackupAccess,
  type BackupStatus,
  type BackupTest,
  type BackupUploader,
} from '../../../backup/interface.ts';
import { type Database, toDatabaseFailure, type ZoneRule } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { AddedSnapshot } from '../../../proto/interface.ts';
import type { DatabaseSpecification } from '../../basics/settings/specification.ts';
import { BackupMarks } from './backup-marks.ts';
import { BackupTasks } from './backup-tasks.ts';
import { BaselineSnapshots } from './baseline-snapshots.ts';
import { BucketBackup } from './bucket-backup.ts';
import type { NodeBackups } from './node-backups.ts';
import { TargetBackup } from './target-backup.ts';
import { type TestOutcome, TestResults } from './test-results.ts';
import { UploadDuty } from './upload-duty.ts';
import type { UploadReporter } from './upload-reports.ts';

export interface TestedBackupStatus extends BackupStatus {
  /** Known to the primary and to the node that uploads. Undefined if the backup was never tested, or was repaired since. */
  readonly lastTest: BackupTest | undefined;
}

interface DatabaseBackupOptions {
  readonly specification: () => DatabaseSpecification;
  readonly node: NodeBackups;
  /** Whether this database is a replica that has a stream from its upstream. */
  readonly isStreaming: () => boolean;
  /**
   * Whether the creation of the database may still be undone. It is not backed up until then, because a later restore would mistake that
   * backup for the latest one.
   */
  readonly isCreationPending: () => boolean;
  /** Whether the upstream runs a version that checks that each transaction is logged completely, so that its log has every change. */
  readonly isUpstreamAudited?: () => boolean;
  /** Used only if the database has a group and a backup. */
  readonly uploadReporter?: () => UploadReporter;
  /** Calls `reload` on the other members of its group that can be reached. */
  readonly reloadOnOtherMembers?: () => Promise<void>;
}

/** What exists while the database is open, whichever member uploads. */
interface OpenState {
  readonly database: Database;
  readonly tasks: BackupTasks;
  readonly tests: TestResults;
  readonly baselines: BaselineSnapshots;
}

/** How long a test restore waits for the uploader of this node, and how long `reload` does, in milliseconds. */
const uploadTimeoutMs = 60_000;
const reloadTimeoutMs = 2_000;

/** How long the uploads of a replica may fail before it leaves them to another member, in milliseconds. */
const maxFailingMs = 30_000;

/**
 * Backs up one database of this node while it is open, to each of its targets (the URLs of backup locations). A primary or a replica is
 * uploaded by its node; if both have the same target, each continues after the uploads of the other. In a group, one member uploads, and the others stand by. If the coordinator is a
 * bucket, that member is the primary.
 *
 * It also keeps the results of test restores, and adds baseline snapshots: complete snapshots with which later restores begin.
 */
export class DatabaseBackup {
  readonly #options: DatabaseBackupOptions;
  readonly #backupsByTarget = new Map<string, TargetBackup>();
  /** By target: the `zoneRuleId` that its backup is known to have. It outlives the open database, which saves a request at each opening. */
  readonly #storedZoneRules = new Map<string, string>();
  /** Resolves when all backups that were stopped so far have ended. */
  #stoppedBackups: Promise<unknown> = Promise.resolve();
  #openState: OpenState | undefined;
  /** Decides whether this member of a group is the one that uploads. */
  readonly uploadDuty: UploadDuty;
  /** The node's `UploadReporter` while `uploadDuty` is registered with them. */
  #reporter: UploadReporter | undefined;
  /** The backup in the bucket that is the coordinator of the node. */
  readonly bucket: BucketBackup;
  readonly marks: BackupMarks;

  constructor(options: DatabaseBackupOptions) {
    this.#options = options;
    const copy = {
      name: () => this.name,
      upstream: () => options.specification().upstream,
      commitTxId: () => this.#openState?.database.positions().commit ?? 0,
      savedTxId: () => this.#savedTxId,
      isStreaming: options.isStreaming,
      isFailing: () => this.#isFailing,
      differs: () => this.#openState?.database.differences.ownReport !== undefined,
      onChange: () => this.#openState && this.update(this.#openState.database),
    };
    this.uploadDuty = new UploadDuty(copy, options.node.runtime.clock);
    this.bucket = new BucketBackup(options.node, this);
    this.marks = new BackupMarks({
      node: options.node,
      accessBackup: this.#accessBackup.bind(this),
      reloadUploaders: () => this.#reloadUploaders(),
    });
  }

  get name(): string {
    return this.#options.specification().name;
  }

  /** Starts and ends backups as needed. Call this when the database was opened, and after each change of its role or settings. */
  update(database: Database): void {
    if (this.#openState?.database !== database) {
      this.#openState = this.#createOpenState(database);
    }
    const { node, isUpstreamAudited = () => false } = this.#options;
    const { acks } = database.settings;
    const { targets } = this;
    const uploads = this.#updateUploadDuty(database);
    const acknowledges = (target: string) => uploads && target === node.bucketTarget && acks?.hasBucket === true;
    // A node with a bucket steps down before it closes its databases, and its disk may then be gone. So its other backups end here.
    const isHandingOver = node.bucketTarget !== undefined && node.downloadSignal.aborted;
    for (const [target, backup] of this.#backupsByTarget) {
      if (!targets.includes(target) || backup.isUploading !== uploads || backup.acknowledges !== acknowledges(target)) {
        this.#stopBackup(target, { flushes: isHandingOver && !backup.acknowledges });
      }
    }
    for (const target of targets.filter((candidate) => !this.#backupsByTarget.has(candidate))) {
      const backup = new TargetBackup({
        node,
        database,
        target,
        uploads,
        acknowledges: acknowledges(target),
        knownContent: acknowledges(target) ? this.bucket.takeKnownContent(database) : undefined,
        isLogAudited: () => database.settings.role === 'primary' || isUpstreamAudited(),
        beforeUpload: (signal) =>
          this.#missingZoneRule(database, target)
            ? this.#storeZoneRule(database, target, signal)
            : node.guard.admit(target, signal),
        previousBackupsEnded: this.#stoppedBackups,
      });
      this.#backupsByTarget.set(target, backup);
    }
    this.#updateTasks(targets);
  }

  /** Returns whether this node uploads the database. */
  #updateUploadDuty({ settings: { role } }: Database): boolean {
    const { specification, node, uploadReporter } = this.#options;
    const { isInGroup } = specification();
    const hasDuty = isInGroup && node.bucketTarget === undefined;
    if (hasDuty) {
      this.uploadDuty.open(role);
    } else {
      this.uploadDuty.close();
    }
    this.#registerWithReporter(hasDuty && this.targets.length > 0 ? uploadReporter?.() : undefined);
    return hasDuty ? this.uploadDuty.isUploading : !isInGroup || role === 'primary';
  }

  #registerWithReporter(reports: UploadReporter | undefined): void {
    if (reports !== this.#reporter) {
      this.#reporter?.delete(this.uploadDuty);
      this.#reporter = reports;
      reports?.add(this.uploadDuty);
    }
  }

  #createOpenState(database: Database): OpenState {
    const { node, reloadOnOtherMembers = async () => {} } = this.#options;
    const { runtime } = node;
    const access = (target: string, signal: AbortSignal) => this.#accessBackup(database, target, signal);
    const reloadUploaders = async () => {
      await Promise.all([this.#reloadUploaders(), reloadOnOtherMembers()]);
    };
    return {
      database,
      tasks: new BackupTasks(runtime, database.name),
      tests: new TestResults({ runtime, database, accessBackup: access, onStored: reloadOnOtherMembers }),
      baselines: new BaselineSnapshots({ node, database, accessBackup: access, reloadUploaders }),
    };
  }

  /** @throws QuorateError CANCELLED */
  #requireOpenState(): OpenState {
    if (this.#openState === undefined) {
      throw new QuorateError('CANCELLED', `database ${this.name} was closed`);
    }
    return this.#openState;
  }

  async #accessBackup(database: Database, target: string, signal: AbortSignal): Promise<BackupAccess> {
    const { node } = this.#options;
    await node.guard.admit(target, signal);
    return { ...node.uploaderOptions(database, await node.targetStores.open(target)), signal };
  }

  #updateTasks(targets: readonly string[]): void {
    const { database, tasks, baselines } = this.#requireOpenState();
    const isPrimary = database.settings.role === 'primary';
    tasks.cancelIf(
      ({ kind, target }) =>
        (kind !== 'departure' && !targets.includes(target)) || (kind === 'baseline snapshot' && !isPrimary),
    );
    this.marks.update(database, targets, tasks);
    for (const target of targets) {
      this.#readTestResult(target);
      if (this.#owesZoneRule(target)) {
        tasks.startWithRetries({ kind: 'zones', target }, (signal) => this.#storeZoneRule(database, target, signal));
      }
      if (isPrimary && !this.#backupsByTarget.get(target)?.hasKnownBaseline) {
        tasks.startWithRetries({ kind: 'baseline snapshot', target }, (signal) =>
          baselines.addIfMissing(target, signal),
        );
      }
    }
  }

  /** The zones of the database, unless a backup is known to have them. */
  #missingZoneRule(database: Database, target: string): ZoneRule | undefined {
    const rule = database.databaseId && database.settings.zoneRule;
    return rule && this.#storedZoneRules.get(target) !== zoneRuleId(database, rule) ? rule : undefined;
  }

  /** The primary stores the zones, too, because the member that uploads may be away. */
  #owesZoneRule(target: string): boolean {
    const database = this.#reportsTestResults(target) ? this.#openState?.database : undefined;
    return database !== undefined && this.#missingZoneRule(database, target) !== undefined;
  }

  /** Also stores a rule that is set meanwhile. */
  async #storeZoneRule(database: Database, target: string, signal: AbortSignal): Promise<void> {
    const access = await this.#accessBackup(database, target, signal);
    for (let rule = this.#missingZoneRule(database, target); rule; rule = this.#missingZoneRule(database, target)) {
      const id = zoneRuleId(database, rule);
      await addZoneRule(access, rule);
      this.#storedZoneRules.set(target, id);
    }
  }

  #readTestResult(target: string): void {
    if (this.#reportsTestResults(target)) {
      const { tasks, tests } = this.#requireOpenState();
      tasks.startWithRetries({ kind: 'test result', target }, (signal) => tests.synchronize(target, signal));
    }
  }

  #reportsTestResults(target: string): boolean {
    return (
      this.#openState?.database.settings.role === 'primary' || this.#backupsByTarget.get(target)?.isUploading === true
    );
  }

  /** Where the database is backed up, according to its settings and those of the node. */
  get targets(): readonly string[] {
    const { specification, node, isCreationPending } = this.#options;
    const { settings, isOriginal, hasBackupOfNode } = specification();
    const chosen = isCreationPending() ? [] : (settings?.backupTo ?? (hasBackupOfNode ? node.defaultTargets : []));
    const needsBucket = isOriginal && (this.bucket.isSeeded || !isCreationPending());
    const bucket = needsBucket ? node.bucketTarget : undefined;
    return bucket === undefined || chosen.includes(bucket) ? chosen : [bucket, ...chosen];
  }

  #stopBackup(target: string, { flushes = false } = {}): void {
    const ending = this.#backupsByTarget.get(target)?.end({ flushes });
    this.#backupsByTarget.delete(target);
    this.#stoppedBackups = Promise.all([this.#stoppedBackups, ending]);
  }

  get #savedTxId(): number {
    const saved = [...this.#backupsByTarget.values()].map(({ uploader }) => uploader?.savedTxId ?? 0);
    return saved.length === 0 ? 0 : Math.min(...saved);
  }

  get #isFailing(): boolean {
    const statuses = this.status();
    const isLate = ({ state, exposureMs }: BackupStatus) => state === 'retrying' && exposureMs > maxFailingMs;
    return statuses.length > 0 && statuses.every(isLate);
  }

  /** Resolves when the uploaders of all targets were started, after the database was opened. */
  async awaitUploadersStarted(): Promise<void> {
    await Promise.all([...this.#backupsByTarget.values()].map(({ opening }) => opening));
  }

  /** Uploads what the backups of this node lack, for at most `limitMs`. Returns a warning for each one that is still behind. */
  async flush(limitMs: number): Promise<readonly string[]> {
    const errors = await Promise.all([...this.#backupsByTarget.values()].map((backup) => backup.flush(limitMs)));
    return errors
      .filter((error) => error !== undefined)
      .map(({ code, message, hint }) =>
        code === 'BACKUP_CONFLICT'
          ? `the writes to ${this.name} are not backed up: ${message}. ${hint}`
          : `the backup of ${this.name} lacks its last writes until the next start: ${message}`,
      );
  }

  /** Resolves when the status of each backup shows whether it works. The caller must limit the wait. */
  async awaitFirstAttempts(): Promise<void> {
    await this.awaitUploadersStarted();
    await Promise.all(this.uploadersByTarget.values().map(({ firstAttempt }) => firstAttempt));
  }

  /** The backups that this node uploads, by target. */
  get uploadersByTarget(): ReadonlyMap<string, BackupUploader> {
    return new Map(
      [...this.#backupsByTarget].flatMap(([target, { uploader }]) => (uploader ? [[target, uploader]] : [])),
    );
  }

  /**
   * Waits until a backup has everything that is committed now, whichever member uploads it.
   * @throws QuorateError BACKUP_UNAVAILABLE, BACKUP_CONFLICT, CANCELLED
   */
  async awaitUpload(target: string, signal: AbortSignal): Promise<void> {
    const uploader = this.uploadersByTarget.get(target);
    if (uploader !== undefined) {
      return await uploader.flush(uploadTimeoutMs);
    }
    const { database, tasks } = this.#requireOpenState();
    const { commit } = database.positions();
    await this.#options.reloadOnOtherMembers?.();
    await tasks.run(
      signal,
      async (taskSignal) => await awaitUpload(await this.#accessBackup(database, target, taskSignal), commit),
    );
  }

  /**
   * Adds a baseline snapshot to each backup, and ends the report of a failed test restore. An empty database has no backup.
   * @throws QuorateError BACKUP_UNAVAILABLE, BACKUP_REFUSED, BACKUP_CONFLICT, CANCELLED, and the errors of a write
   */
  async takeSnapshot(signal: AbortSignal): Promise<AddedSnapshot[]> {
    const { database, tasks, baselines, tests } = this.#requireOpenState();
    await this.awaitUploadersStarted();
    const added: AddedSnapshot[] = [];
    for (const target of database.positions().commit === 0 ? [] : this.targets) {
      await tasks.run(signal, async (taskSignal) => {
        const txId = await baselines.add(target, taskSignal);
        await tests.recordRepair(target, txId, taskSignal);
        added.push({ target, txId });
      });
    }
    return added;
  }

  /** Adds a baseline snapshot in the background, because parts of a backup are damaged or missing. The failed test stays reported. */
  replaceSnapshot(target: string): void {
    const { tasks, baselines } = this.#requireOpenState();
    tasks.startWithRetries({ kind: 'replacement snapshot', target }, (signal) => baselines.addQueued(target, signal));
  }

  /** Call this when another member of the group has changed the backups, or waits for an upload. */
  async reload(): Promise<void> {
    const targets = [...this.#backupsByTarget.keys()].filter((target) => this.#reportsTestResults(target));
    const reading = targets.map(async (target) => {
      const { tasks, tests } = this.#requireOpenState();
      await tasks
        .run(undefined, (signal) => tests.synchronize(target, signal))
        .catch(() => this.#readTestResult(target));
    });
    await Promise.all([...reading, this.#reloadUploaders()]);
  }

  async #reloadUploaders(): Promise<void> {
    // Errors are ignored here, because each uploader reports its own failures and retries.
    await Promise.allSettled([...this.uploadersByTarget.values()].map((uploader) => uploader.reload(reloadTimeoutMs)));
  }

  /** Stores the outcome of a test restore, unless the database was replaced meanwhile. Returns the result that the status now reports. */
  async recordTest(database: Database, target: string, outcome: TestOutcome): Promise<BackupTest | undefined> {
    if (this.#openState?.database !== database) {
      return undefined;
    }
    const { tasks, tests } = this.#openState;
    // If the result cannot be stored in the backup now, a background task retries.
    await tasks
      .run(undefined, (signal) => tests.recordTest(target, outcome, signal))
      .catch(() => this.#readTestResult(target));
    return tests.lastResult(target);
  }

  /** One status for each target. */
  status(): TestedBackupStatus[] {
    return [...this.#backupsByTarget].map(([target, backup]) => {
      const status = backup.status();
      const lastTest = this.#reportsTestResults(target) ? this.#openState?.tests.lastResult(target) : undefined;
      if (status.state === 'current' && this.#owesZoneRule(target)) {
        return { ...status, state: 'uploading', lastTest };
      }
      const differs = status.state === 'current' && (lastTest?.differsAtTxId ?? 0) > 0;
      return { ...status, state: differs ? 'differs' : status.state, lastTest };
    });
  }

  /** The status of the backup that the cluster has, and for which this node lacks the settings; empty if there is none. */
  missingStatus(): TestedBackupStatus[] {
    const { node, specification } = this.#options;
    const missing = node.missingBackup();
    if (missing === undefined || !specification().isInGroup || specification().settings?.backupTo !== undefined) {
      return [];
    }
    const lastError = toDatabaseFailure(missing.error, node.runtime.clock.nowMs());
    const nothing = { exposureMs: 0, exposureTransactions: 0, uploadedAtMs: 0, snapshotAtMs: 0, lastTest: undefined };
    return [{ ...nothing, state: 'missing', target: missing.target, lastError }];
  }

  /**
   * Whether the database must stay open for its backup: transactions, zones or marks are not known to be in it, a baseline snapshot is on its way,
   * or the last test has failed, which only the metrics of open databases show.
   */
  get needsOpenDatabase(): boolean {
    const isBackedUp = ({ state, exposureTransactions }: BackupStatus) =>
      state === 'standby'
        ? !this.#options.specification().isInGroup ||
          this.#options.node.bucketTarget !== undefined ||
          (this.#reporter !== undefined && this.uploadDuty.isBackedUp)
        : state === 'current' && exposureTransactions === 0;
    const needsWork = (status: TestedBackupStatus) => status.lastTest?.failure !== undefined || !isBackedUp(status);
    const owesZones = this.#backupsByTarget.keys().some((target) => this.#owesZoneRule(target));
    return (
      owesZones ||
      this.marks.isOwing ||
      this.#openState?.baselines.needsOpenDatabase === true ||
      this.status().some(needsWork)
    );
  }

  /**
   * Call this before the database is closed.
   * @param flushes whether to upload what is missing first, for a limited time
   */
  async close({ flushes }: { readonly flushes: boolean }): Promise<void> {
    this.uploadDuty.close();
    this.bucket.forgetContent();
    this.#registerWithReporter(undefined);
    for (const target of this.#backupsByTarget.keys()) {
      this.#stopBackup(target, { flushes });
    }
    const tasks = this.#openState?.tasks;
    this.#openState = undefined;
    await Promise.all([this.#stoppedBackups, tasks?.[Symbol.asyncDispose]()]);
  }
}

/** A restore gives a database another id, and with it a backup that needs the same rule again. */
function zoneRuleId({ databaseId }: Database, { changedAtMs }: ZoneRule): string {
  return `${databaseId?.join()}/${changedAtMs}`;
}

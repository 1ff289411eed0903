import * as v from 'valibot';
import type { SealOptions } from '../../../backup/interface.ts';
import type { DatabaseLimits } from '../../../config/interface.ts';
import type { Database } from '../../../database/interface.ts';
import { asQuorateError, type ErrorCode, isQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { TestBackupResponse } from '../../../proto/interface.ts';
import { parseSchedule } from '../../../replication/interface.ts';
import { backgroundWork, OptionalFile, type Runtime, Schedule } from '../../../runtime/interface.ts';
import type { LogicalDigest } from '../../../sqlite/interface.ts';
import { SerialQueue } from '../../basics/tasks/serial-queue.ts';
import type { BackupPeers } from '../backup/backup-peers.ts';
import { type RestoredState, restoreForTest, type TestRestoreRequest } from '../backup/test-restore.ts';
import type { TestVerdict } from '../backup/test-results.ts';
import type { ManagedDatabase } from '../databases/managed-database.ts';

/** Errors of a restore for which a new snapshot is the remedy. */
const damagedBackupCodes: ReadonlySet<ErrorCode> = new Set(['BACKUP_CORRUPT', 'BACKUP_NOT_FOUND']);

export interface BackupTesterOptions {
  readonly runtime: Runtime;
  readonly databases: { list(): readonly ManagedDatabase[]; get(name: string): ManagedDatabase };
  readonly nodeId: string;
  readonly peers: Pick<BackupPeers, 'forward'>;
  /** The key with which the backups are encrypted. */
  readonly seal: SealOptions;
  readonly limits: DatabaseLimits;
  /** When all backups are tested, see `parseSchedule`; never if absent. */
  readonly schedule: string | undefined;
  /** File with the time of the last scheduled run, in milliseconds since 1970. */
  readonly lastRunPath: string;
  /** Returns a new path for temporary files. */
  readonly newWorkPath: () => string;
}

/**
 * Tests backups, on a schedule or on request: restores them one at a time, and compares each with the live database at the same
 * transaction. In a group, the primary does so. The result is part of the status of the backup.
 */
export class BackupTester implements AsyncDisposable {
  readonly #options: BackupTesterOptions;
  readonly #testTimes: ReturnType<typeof parseSchedule> | undefined;
  readonly #timer: Schedule;
  readonly #queue = new SerialQueue();
  /** Time of the last scheduled run, in milliseconds since 1970. */
  readonly #lastRunFile: OptionalFile<number>;

  /** @throws QuorateError INVALID_ARGUMENT for an invalid schedule */
  constructor(options: BackupTesterOptions) {
    this.#options = options;
    this.#testTimes = options.schedule === undefined ? undefined : parseSchedule(options.schedule);
    this.#timer = new Schedule(options.runtime.timers);
    this.#lastRunFile = new OptionalFile({
      runtime: options.runtime,
      path: options.lastRunPath,
      subject: 'when all backups were tested',
      parse: (value) => v.parse(v.number(), value),
    });
  }

  /** Starts the scheduled tests. If runs were missed while the node was down, one run makes up for them. */
  start(): void {
    const { clock, random } = this.#options.runtime;
    if (this.#testTimes !== undefined) {
      const nowMs = clock.nowMs();
      const dueMs = this.#testTimes.nextAtMs(this.#lastRunFile.read() ?? this.#saveLastRunTime(nowMs), random);
      this.#scheduleRunAt(dueMs < nowMs ? this.#testTimes.catchUpAtMs(nowMs, random) : dueMs);
    }
  }

  #scheduleRunAt(atMs: number): void {
    this.#timer.at(this.#options.runtime.clock, atMs, () => void this.#testAll());
  }

  async #testAll(): Promise<void> {
    const { databases, runtime } = this.#options;
    const startMs = runtime.clock.nowMs();
    for (const managed of databases.list()) {
      if (!this.#timer.hasEnded && managed.backups.length > 0) {
        // A failed test is already in the server log and the status, and must not stop the tests of other databases.
        await this.#testInTurn(managed).catch(() => {});
      }
    }
    if (this.#testTimes !== undefined && !this.#timer.hasEnded) {
      this.#scheduleRunAt(this.#testTimes.nextAtMs(this.#saveLastRunTime(startMs), runtime.random));
    }
  }

  /** Nobody waits for a scheduled test, so it is routine work, including the opening of its database. */
  async #testInTurn(managed: ManagedDatabase): Promise<void> {
    using _job = await backgroundWork.awaitTurn('test-restore', this.#timer.signal);
    await this.#testIfUploading(managed);
  }

  /** All members of a group have the schedule, so only the one that uploads starts the test. */
  async #testIfUploading(managed: ManagedDatabase): Promise<void> {
    // After a restart, only the saved status of an idle database shows whether this member was its uploader.
    // A backup is in the state `standby` on the members that leave its uploads to another one.
    const hasUploaded = managed.idleSummary?.backups.some(({ state }) => state !== 'standby') === true;
    await managed.use(async () => {
      await managed.backup.awaitUploadersStarted();
      if (hasUploaded || managed.backup.uploadersByTarget.size > 0) {
        await this.test(managed.name, () => {}, this.#timer.signal);
      }
    });
  }

  #saveLastRunTime(atMs: number): number {
    this.#lastRunFile.write(atMs);
    return atMs;
  }

  /**
   * Tests the backups of a database now, after tests that are running. An idle database is opened for it.
   * @throws QuorateError BACKUP_CORRUPT when one differs, and the errors of a restore; INVALID_ARGUMENT if it has no backup
   */
  async test(
    database: string,
    onTested: (backup: TestBackupResponse) => void,
    callerSignal: AbortSignal,
  ): Promise<void> {
    const managed = this.#options.databases.get(database);
    const signal = AbortSignal.any([callerSignal, this.#timer.signal]);
    const failures: unknown[] = [];
    await managed.use(async () => {
      const testedOnPrimary = await this.#testOnPrimary(managed, onTested, signal);
      await managed.backup.awaitUploadersStarted();
      const targets = testableTargets(managed).filter((target) => !testedOnPrimary.includes(target));
      if (targets.length + testedOnPrimary.length === 0) {
        throw noBackupError(database);
      }
      for (const target of targets) {
        await this.#testTarget(managed, target, signal).then(onTested, (error: unknown) => failures.push(error));
      }
    });
    if (failures.length > 0) {
      throw failures[0];
    }
  }

  /**
   * Forwards the test to the primary of the group, and returns the targets that were tested there. A replica and the backup are both built
   * from the log, so comparing them would miss changes that never reached the log.
   */
  async #testOnPrimary(
    managed: ManagedDatabase,
    onTested: (backup: TestBackupResponse) => void,
    signal: AbortSignal,
  ): Promise<readonly string[]> {
    const targets: string[] = [];
    const receive = (backup: TestBackupResponse) => {
      targets.push(backup.target);
      onTested(backup);
    };
    try {
      await this.#options.peers.forward(managed, (backups) =>
        backups.test({ database: managed.name }, receive, signal),
      );
    } catch (error) {
      // A primary of an earlier version tests only what it uploads itself.
      if (asQuorateError(error).code !== 'INVALID_ARGUMENT') {
        throw error;
      }
    }
    return targets;
  }

  #testTarget(managed: ManagedDatabase, target: string, signal: AbortSignal): Promise<TestBackupResponse> {
    const { logger, clock } = this.#options.runtime;
    return this.#queue.run(async () => {
      const startMs = clock.monotonicMs();
      const fields = { database: managed.name, target };
      try {
        const tested = await this.#restoreAndCompare(managed, target, signal);
        const seconds = Math.round((clock.monotonicMs() - startMs) / 1000);
        logger.info({ ...fields, txId: tested.txId, seconds }, 'a test restore of the backup matches the database');
        return tested;
      } catch (thrown) {
        const { code, message: error, retryable } = asQuorateError(thrown);
        const [level, message] = retryable
          ? (['warn', 'could not test the backup'] as const)
          : (['error', 'a test restore of the backup has failed'] as const);
        if (!signal.aborted) {
          logger[level]({ ...fields, code, error }, message);
        }
        throw thrown;
      }
    });
  }

  async #restoreAndCompare(managed: ManagedDatabase, target: string, signal: AbortSignal): Promise<TestBackupResponse> {
    const { runtime, nodeId } = this.#options;
    const { backup } = managed;
    const database = managed.require();
    const truncationCount = database.source.truncationCount();
    // Wait for the first upload before choosing a transaction: one that precedes the backup's first snapshot cannot be restored.
    await backup.awaitUpload(target, signal);
    const { txId, digest } = await database.verifications.digest();
    await backup.awaitUpload(target, signal);
    const restored = await this.#restore(database, { target, txId }, signal).catch(asQuorateError);
    if (database.source.truncationCount() !== truncationCount) {
      throw new QuorateError('UNAVAILABLE', `${managed.name} has lost transactions in a failover during the test`);
    }
    // A temporary error, such as a full disk or a lost connection, says nothing about the backup, so no result is recorded.
    if (isQuorateError(restored) && restored.retryable) {
      throw restored;
    }
    const verdict = verdictOf(database.name, { txId, digest }, restored);
    const recorded = await backup.recordTest(database, target, { atMs: runtime.clock.nowMs(), txId, nodeId, verdict });
    if (verdict.kind === 'failed' && damagedBackupCodes.has(verdict.error.code)) {
      backup.replaceSnapshot(target);
    }
    if (verdict.kind !== 'matches') {
      throw verdict.error;
    }
    return { target, txId, differsAtTxId: recorded?.differsAtTxId ?? 0 };
  }

  async #restore(
    { name, databaseId = new Uint8Array() }: Database,
    backup: Pick<TestRestoreRequest, 'target' | 'txId'>,
    signal: AbortSignal,
  ): Promise<RestoredState> {
    const { runtime, seal, limits, newWorkPath } = this.#options;
    using _job = await backgroundWork.acquire('file', signal);
    const directory = newWorkPath();
    runtime.files.makeDirectorySync(directory);
    const id = Buffer.from(databaseId).toString('hex');
    const request = { ...backup, database: name, databaseId: id, key: seal.key, directory, limits };
    try {
      return await restoreForTest(request, signal);
    } finally {
      runtime.files.removeSync(directory);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#timer[Symbol.dispose]();
    const ended = this.#queue.run(async () => {});
    this.#queue.end(new QuorateError('CANCELLED', 'the node is stopping'));
    await ended.catch(() => {});
  }
}

/** The targets that this node can test: all on a primary, otherwise those that it uploads. An empty database has no backup. */
function testableTargets({ openDatabase, backup }: ManagedDatabase): readonly string[] {
  if (openDatabase === undefined || openDatabase.positions().commit === 0) {
    return [];
  }
  return openDatabase.settings.role === 'primary' ? backup.targets : [...backup.uploadersByTarget.keys()];
}

function verdictOf(database: string, live: LogicalDigest, restored: RestoredState | QuorateError): TestVerdict {
  const hint = differenceHint(database);
  if (!isQuorateError(restored)) {
    const message = `the backup of ${database} differs from the database at transaction ${live.txId}`;
    return Buffer.compare(restored.digest, live.digest) === 0
      ? { kind: 'matches', snapshot: restored.snapshot }
      : { kind: 'differs', error: new QuorateError('BACKUP_CORRUPT', message, { hint }) };
  }
  const { code, message, details } = restored;
  // `failedTxId` is the transaction of the backup that the restore could not apply.
  if (details?.['failedTxId'] !== undefined) {
    return { kind: 'differs', error: new QuorateError(code, message, { cause: restored, hint }) };
  }
  if (!damagedBackupCodes.has(code)) {
    return { kind: 'failed', error: restored };
  }
  const retestHint = `The server uploads a new snapshot now. Then test the backup again: quorate backup test ${database}`;
  return { kind: 'failed', error: new QuorateError(code, message, { cause: restored, hint: retestHint }) };
}

function differenceHint(database: string): string {
  return `Either side may be right, so nothing is repaired automatically. Choose the right copy: quorate repair ${database} --trust NODE. If only the backup is wrong: quorate backup snapshot ${database}`;
}

function noBackupError(database: string): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', `this server uploads no backup of ${database}`, {
    hint: 'Test the backup on the primary of the database. If there is none, start the server with --backup-to.',
  });
}

import path from 'node:path';
import {
  Database,
  type DatabaseContext,
  type EarlierRecords,
  type HistorySupplier,
  type Origin,
  RestoredContent,
  requireFreeBytes,
  type SnapshotInbox,
  startNewHistory,
  writeOrigin,
  type ZoneRule,
} from '../database/interface.ts';
import { asQuorateError, isQuorateError, QuorateError } from '../errors/interface.ts';
import type { LogPosition, RecordBatch } from '../log/interface.ts';
import type { Clock } from '../runtime/interface.ts';
import type { Statement } from '../sqlite/interface.ts';
import type { BackupReader } from './backup-reader.ts';
import type { RestorePlan, RestorePoint } from './types.ts';

/** Size of the records in one SQLite transaction: nobody reads meanwhile, and larger transactions are faster. */
const applyBytes = 8 * 1024 * 1024;

/** Maximum size of the records that the log of the restored database starts with. They are kept in memory until the end. */
const keptLogBytes = 64 * 1024 * 1024;

export interface RestoreOptions {
  readonly backup: BackupReader;
  readonly point: RestorePoint;
  /** Of the new database; its folder must not exist. `signal` cancels the restore. */
  readonly context: DatabaseContext;
  /** Folder on the same disk for the unfinished database. The next restore with this folder continues an interrupted one. */
  readonly workDirectory: string;
  /** Run as one transaction before the database becomes visible. */
  readonly statements?: readonly Statement[] | undefined;
  /** Whether it stays a hub, a member or a publication, if it is one. Otherwise it becomes an ordinary database. Default: yes. */
  readonly keepsPart?: ((restored: Database) => Promise<boolean>) | undefined;
  /** What the backup of the new database will say about its origin. */
  readonly origin?: Origin | undefined;
  /** Becomes part of its settings. */
  readonly zoneRule?: ZoneRule | undefined;
  /** Runs when the content is complete, before it becomes visible. */
  readonly onComplete?: ((restored: Database) => Promise<void>) | undefined;
  readonly onProgress?: ((progress: RestoreProgress) => void) | undefined;
}

export interface RestoreReport extends RestorePlan {
  /** Id of the restored database, 16 bytes; `databaseId` is that of the original. */
  readonly newDatabaseId: Uint8Array;
  /** The term with which its log begins. */
  readonly newTerm: number;
}

/**
 * Restores a database as a primary with an id and a history of its own, so that replicas of the original refuse it. It is built in
 * a separate folder; one atomic step makes it visible.
 * @throws QuorateError DATABASE_EXISTS, DISK_FULL, BACKUP_UNAVAILABLE, CANCELLED; BACKUP_NOT_FOUND, BACKUP_CORRUPT, DIVERGED … with the
 * states that can be restored instead
 */
export async function restoreDatabase(options: RestoreOptions): Promise<RestoreReport> {
  const { backup, context, workDirectory, statements = [], keepsPart, zoneRule } = options;
  const { files, random } = context.runtime;
  if (files.existsSync(context.directory)) {
    throw new QuorateError('DATABASE_EXISTS', `database ${context.name} already exists`);
  }
  const work = { ...context, directory: workDirectory, onWriterEnded: undefined, applicationFile: undefined };
  const newDatabaseId = random.bytes(16);
  const plan = await fillFromBackup(work, options, newDatabaseId).catch((error) => {
    // The other databases need the space to accept writes again, and a damaged file must not be continued.
    if (isQuorateError(error) && (error.code === 'DISK_FULL' || error.code === 'DATABASE_CORRUPT')) {
      files.removeSync(workDirectory);
    }
    throw error;
  });
  if (options.origin !== undefined) {
    writeOrigin(work, newDatabaseId, options.origin);
  }
  {
    await using restored = await Database.open(work);
    if (statements.length > 0) {
      await restored.writer.transact(statements);
    }
    if ((await keepsPart?.(restored)) === false) {
      await restored.merging.endMultiPrimary();
    }
    if (zoneRule !== undefined) {
      await restored.updateSettings({ ...restored.settings, zoneRule });
    }
    await options.onComplete?.(restored);
  }
  files.renameSync(workDirectory, context.directory);
  files.syncDirectorySync(path.dirname(context.directory));
  return { ...plan, newDatabaseId, newTerm: backup.latestTerm + 1 };
}

/** Makes the database in the work folder. If objects are deleted from the backup meanwhile, it continues with others. */
async function fillFromBackup(
  work: DatabaseContext,
  { backup, point, onProgress }: RestoreOptions,
  databaseId: Uint8Array,
): Promise<RestorePlan> {
  for (;;) {
    const plan = await backup.plan(point);
    try {
      const earlier = await fill(work, { backup, plan, onProgress });
      const term = backup.latestTerm + 1;
      const end = new RestoredContent(work).position() ?? plan.end;
      if (end.txId < plan.end.txId) {
        // The plan ends among the chunks of a transaction, so the state is the one before that.
        startNewHistory(work, { databaseId, after: end, term });
        return { ...plan, end };
      }
      startNewHistory(work, { databaseId, after: plan.end, earlier, term });
      return plan;
    } catch (error) {
      // The backup may no longer lead from the snapshot to the end, but from a newer one.
      if (!isQuorateError(error) || error.code !== 'BACKUP_NOT_FOUND') {
        await backup.findAgain(error).catch((failure: unknown) => {
          throw backup.explain(failure, plan.snapshot);
        });
      }
    }
  }
}

type Filling = Pick<BackupCopy, 'backup' | 'plan' | 'onProgress'>;

/**
 * Copies the snapshot of the plan, and applies the transactions after it. Continues an interrupted restore if it can. Returns the last
 * transactions that it has applied.
 */
async function fill(work: DatabaseContext, { backup, plan, onProgress }: Filling): Promise<EarlierRecords> {
  const { files, clock } = work.runtime;
  const copy = { backup, plan, clock, onProgress, signal: work.signal };
  const content = new RestoredContent(work);
  const earlier = content.position();
  // Content from before the snapshot of the plan may lack what that snapshot has corrected.
  const isOutdated = earlier === undefined || earlier.txId < plan.snapshot.position.txId;
  if (isOutdated || !(await backup.leadsTo(earlier, plan.end))) {
    if (Database.exists(work)) {
      files.removeSync(work.directory);
    }
    if (content.inbox.resumePoint().bytes === 0) {
      files.makeDirectorySync(work.directory);
      requireFreeBytes(files, work.directory, plan.snapshot.sizeBytes + plan.recordBytes, work.limits.minFreeBytes);
    }
    await copySnapshot(copy, content.inbox);
  }
  const latest = new LatestRecords(content.position() ?? plan.snapshot.position);
  const damage: { error?: QuorateError } = {};
  await content.apply(
    joinedRecords(copy, latest, (error) => {
      damage.error = error;
    }),
  );
  if (damage.error !== undefined) {
    throw damage.error;
  }
  return latest;
}

/**
 * The records after the position of `latest`, joined to pieces that are worth a SQLite transaction. Adds them there, too. They end
 * before a damaged object instead of throwing, so that all earlier ones are applied, and the error names the first break in the chain.
 */
async function* joinedRecords(
  copy: BackupCopy,
  latest: LatestRecords,
  onDamage: (error: QuorateError) => void,
): AsyncGenerator<Uint8Array, void, undefined> {
  const { after } = latest;
  const { end } = copy.plan;
  const report = progressOf(copy, 'transactions');
  let waiting: Uint8Array[] = [];
  let waitingBytes = 0;
  let bytes = 0;
  try {
    for await (const run of copy.backup.records(after, end)) {
      checkSignal(copy.signal);
      waiting.push(run.bytes);
      waitingBytes += run.bytes.length;
      bytes += run.bytes.length;
      report(bytes, (run.lastTxId - after.txId) / (end.txId - after.txId));
      if (waitingBytes >= applyBytes || run.lastTxId === end.txId) {
        const joined = Buffer.concat(waiting);
        latest.add(joined, run.end);
        yield joined;
        waiting = [];
        waitingBytes = 0;
      }
    }
  } catch (error) {
    if (!isQuorateError(error) || error.code !== 'BACKUP_CORRUPT') {
      throw error;
    }
    onDamage(error);
    yield Buffer.concat(waiting);
  }
}

/** The last records of those that were added, up to a size. */
class LatestRecords implements EarlierRecords {
  after: LogPosition;
  readonly records: Pick<RecordBatch, 'bytes' | 'end'>[] = [];
  #sizeBytes = 0;

  constructor(after: LogPosition) {
    this.after = after;
  }

  add(bytes: Uint8Array, end: LogPosition): void {
    this.records.push({ bytes, end });
    this.#sizeBytes += bytes.length;
    // The hash of transaction 1 depends on the id of the original, so the new log cannot start with it.
    while (this.#sizeBytes > keptLogBytes || this.after.txId === 0) {
      const oldest = this.records.shift() as (typeof this.records)[0];
      this.#sizeBytes -= oldest.bytes.length;
      this.after = oldest.end;
    }
  }
}

/**
 * Size from which the memory of a copied part is given back at once. Left to garbage collection, a large snapshot makes the collector
 * run all the time. Smaller parts may share their memory.
 */
const releasedBytes = 1024 * 1024;

export interface RestoreProgress {
  readonly phase: 'snapshot' | 'transactions';
  /** From 0 to 1. */
  readonly fraction: number;
  /** Bytes of this phase so far, without compression. */
  readonly bytes: number;
  /** Since this attempt began. */
  readonly bytesPerSecond: number;
}

/** What a restore copies, and from where. */
interface BackupCopy {
  readonly backup: BackupReader;
  readonly plan: RestorePlan;
  readonly clock: Clock;
  readonly addHistory?: HistorySupplier | undefined;
  readonly onProgress?: ((progress: RestoreProgress) => void) | undefined;
  readonly signal?: AbortSignal | undefined;
}

/**
 * Copies the snapshot of the plan; continues if the inbox has a part of it.
 * @param promisedTerm the last vote of a member of a group
 * @throws QuorateError DISK_FULL, BACKUP_CORRUPT, BACKUP_UNAVAILABLE, CANCELLED …
 */
export async function copySnapshot(copy: BackupCopy, inbox: SnapshotInbox, promisedTerm = 0): Promise<void> {
  const { backup, plan, signal } = copy;
  const { id: snapshotId, sizeBytes, position, sha256 } = plan.snapshot;
  const received = inbox.resumePoint();
  let offset = received.snapshotId === snapshotId ? received.bytes : 0;
  const report = progressOf(copy, 'snapshot', offset);
  try {
    await inbox.begin({ snapshotId, sizeBytes, databaseId: plan.databaseId, position }, offset, promisedTerm);
    for await (const content of backup.snapshotContent(plan.snapshot, offset)) {
      checkSignal(signal);
      const { length, buffer } = content;
      await inbox.write(offset, content);
      if (length >= releasedBytes && buffer instanceof ArrayBuffer) {
        buffer.transfer(0);
      }
      offset += length;
      report(offset, offset / sizeBytes);
    }
    await inbox.install(sha256, copy.addHistory);
  } finally {
    await inbox.pause();
  }
}

/** Returns a function that reports the progress of a phase, which starts at `fromBytes`. */
function progressOf({ clock, onProgress }: BackupCopy, phase: RestoreProgress['phase'], fromBytes = 0) {
  const beganMs = clock.monotonicMs();
  return (bytes: number, fraction: number) => {
    const seconds = Math.max(clock.monotonicMs() - beganMs, 1) / 1000;
    onProgress?.({ phase, fraction, bytes, bytesPerSecond: (bytes - fromBytes) / seconds });
  };
}

function checkSignal(signal: AbortSignal | undefined): void {
  if (signal?.aborted) {
    throw asQuorateError(signal.reason, 'CANCELLED');
  }
}

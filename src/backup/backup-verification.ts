import { createHash } from 'node:crypto';
import { asQuorateError, type ErrorCode, QuorateError } from '../errors/interface.ts';
import { verifyBatch } from '../log/interface.ts';
import { isCurrent, isSamePosition } from './backup-content.ts';
import { readAhead } from './backup-folder.ts';
import type { BackupReader } from './backup-reader.ts';
import {
  type DamagedObject,
  partKeys,
  type RecordedRun,
  type StoredLog,
  type StoredSnapshot,
  snapshotPartBytes,
} from './objects.ts';

export interface VerifyProgress {
  /** Number of objects that were read, and of all that are known. */
  readonly objects: number;
  readonly totalObjects: number;
}

export interface VerifyReport {
  readonly objects: number;
  readonly transactions: number;
  readonly damaged: readonly DamagedObject[];
}

interface ReadObject<T> {
  readonly key: string;
  readonly content?: T;
  readonly error?: QuorateError;
}

const damageCodes: ReadonlySet<ErrorCode> = new Set(['BACKUP_CORRUPT', 'DIVERGED', 'PROTOCOL_ERROR']);

/**
 * Reads a whole backup: checks every object, the hash chain of all transactions, that the snapshots belong to the history, and the
 * checksum of the newest one.
 * @throws QuorateError BACKUP_UNAVAILABLE, BACKUP_REFUSED, CANCELLED
 */
export async function verifyBackup(
  backup: BackupReader,
  onProgress: (progress: VerifyProgress) => void = () => {},
): Promise<VerifyReport> {
  const verification = new BackupVerification(backup, onProgress);
  await verification.checkLogs();
  await verification.checkSnapshots();
  return verification.report;
}

class BackupVerification {
  readonly #backup: BackupReader;
  readonly #onProgress: (progress: VerifyProgress) => void;
  /** Keys of the objects that were read. */
  readonly #seen = new Set<string>();
  readonly #damaged: DamagedObject[];
  readonly #knownObjects: number;
  #transactions = 0;

  constructor(backup: BackupReader, onProgress: (progress: VerifyProgress) => void) {
    const { folder, content, damaged } = backup;
    const parts = content.snapshots.flatMap((snapshot) => [...partKeys(folder.path, snapshot)]);
    this.#backup = backup;
    this.#onProgress = onProgress;
    this.#damaged = [...damaged];
    this.#knownObjects = content.logs.length + new Set(parts).size;
  }

  get report(): VerifyReport {
    return { objects: this.#seen.size, transactions: this.#transactions, damaged: this.#damaged };
  }

  /** Logs that are merged meanwhile are checked in their new form. */
  async checkLogs(): Promise<void> {
    const { folder } = this.#backup;
    const unseen = () => this.#backup.content.logs.filter(({ key }) => !this.#seen.has(key));
    const read = ({ key }: StoredLog) => attempt(key, async () => countVerified((await folder.readLog(key)).runs));
    for (let logs = unseen(); logs.length > 0; logs = unseen()) {
      for await (const { key, content = 0, error } of readAhead(logs, read)) {
        this.#transactions += content;
        await this.#note(key, error, () => this.#backup.content.logs.some((log) => log.key === key));
      }
    }
  }

  async checkSnapshots(): Promise<void> {
    const { logs, snapshots } = this.#backup.content;
    for (const snapshot of snapshots.toReversed()) {
      const { id, position } = snapshot;
      if (isCurrent(snapshot, logs) && !(await this.#backup.leadsTo(position, position))) {
        this.#damaged.push({ key: id, message: `snapshot ${id} does not belong to the history` });
      }
      await this.#checkParts(snapshot, snapshot === snapshots.at(-1));
    }
  }

  /** Snapshots share the parts that are the same. */
  async #checkParts(snapshot: StoredSnapshot, isNewest: boolean): Promise<void> {
    const { folder } = this.#backup;
    const hash = createHash('sha256');
    const keys = [...partKeys(folder.path, snapshot)].filter((key) => isNewest || !this.#seen.has(key));
    const parts = keys.map((key) => ({ key, sizeBytes: snapshotPartBytes }));
    const read = ({ key }: { readonly key: string }) => attempt(key, () => this.#backup.readPart(key));
    let isIntact = true;
    for await (const { key, content, error } of readAhead(parts, read)) {
      hash.update(content ?? '');
      isIntact &&= error === undefined;
      await this.#note(key, error, () => this.#backup.content.snapshots.some(({ id }) => id === snapshot.id));
    }
    if (isNewest && isIntact && Buffer.compare(hash.digest(), snapshot.sha256) !== 0) {
      this.#damaged.push({ key: snapshot.id, message: `snapshot ${snapshot.id} does not match its checksum` });
    }
  }

  /** An object that the backup no longer needs may be missing. */
  async #note(key: string, error: QuorateError | undefined, isNeeded: () => boolean): Promise<void> {
    this.#seen.add(key);
    this.#onProgress({ objects: this.#seen.size, totalObjects: Math.max(this.#seen.size, this.#knownObjects) });
    if (error !== undefined) {
      await this.#backup.refresh();
      if (isNeeded()) {
        this.#damaged.push({ key, message: error.message });
      }
    }
  }
}

async function attempt<T>(key: string, read: () => Promise<T>): Promise<ReadObject<T>> {
  try {
    return { key, content: await read() };
  } catch (thrown) {
    const error = asQuorateError(thrown);
    if (damageCodes.has(error.code)) {
      return { key, error };
    }
    throw error;
  }
}

/** The number of records. @throws QuorateError DIVERGED, PROTOCOL_ERROR when a run is not what its header says */
function countVerified(runs: readonly RecordedRun[]): number {
  let count = 0;
  for (const { records, after, end } of runs) {
    const batch = verifyBatch(records, after);
    if (!isSamePosition(batch.end, end)) {
      throw new QuorateError('BACKUP_CORRUPT', `its transactions end at ${batch.end.txId}, not at ${end.txId}`);
    }
    count += end.txId - after.txId;
  }
  return count;
}

import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import * as v from 'valibot';
import {
  addTestRecord,
  type BackupAccess,
  type BackupTest,
  readTestRecord,
  type TestRecord,
  testRecordSchema,
} from '../../../backup/interface.ts';
import { type Database, toDatabaseFailure } from '../../../database/interface.ts';
import { type ErrorCode, QuorateError } from '../../../errors/interface.ts';
import { OptionalFile, type Runtime } from '../../../runtime/interface.ts';
import { SerialQueue } from '../../basics/tasks/serial-queue.ts';
import type { RestoredState } from './test-restore.ts';

export type TestVerdict =
  | { readonly kind: 'matches'; readonly snapshot: RestoredState['snapshot'] }
  /** The backup has other content than the database, or a record that cannot be applied. */
  | { readonly kind: 'differs'; readonly error: QuorateError }
  /** The restore has failed for another reason, such as a damaged object. */
  | { readonly kind: 'failed'; readonly error: QuorateError };

/** What one test restore has found. */
export interface TestOutcome {
  /** When it ended, in milliseconds since 1970. */
  readonly atMs: number;
  readonly txId: number;
  /** The node whose content was compared. */
  readonly nodeId: string;
  readonly verdict: TestVerdict;
}

/**
 * Combines the previous result with the outcome of a new test. A known difference is cleared only by a matching test on the same node from
 * an equally old snapshot. A test that begins with a newer snapshot, or compares another node after a switchover, can succeed although
 * earlier states are still wrong and the former primary has the only copy of some rows.
 */
function resultAfterTest(previous: BackupTest | undefined, { atMs, txId, nodeId, verdict }: TestOutcome): BackupTest {
  if (previous === undefined || previous.differsAtTxId === 0) {
    const failure = verdict.kind === 'matches' ? undefined : toDatabaseFailure(verdict.error, atMs);
    return verdict.kind === 'differs'
      ? { atMs, txId, failure, differsAtTxId: txId, differsFromNodeId: nodeId }
      : { atMs, txId, failure, differsAtTxId: 0 };
  }
  const isDisproved =
    verdict.kind === 'matches' &&
    nodeId === previous.differsFromNodeId &&
    verdict.snapshot.txId <= previous.differsAtTxId &&
    verdict.snapshot.atMs <= (previous.failure?.atMs ?? 0);
  return isDisproved ? { atMs, txId, differsAtTxId: 0 } : { ...previous, atMs, txId };
}

const fileSchema = v.object({
  /** The id of the database, in hexadecimal. The results are ignored after the database was replaced. */
  databaseId: v.string(),
  /** By target. Earlier versions read and write only this list. */
  tests: v.array(v.tuple([v.string(), v.unwrap(testRecordSchema.entries.test)])),
  /** The sequence number of each target's record. */
  seqs: v.optional(v.array(v.tuple([v.string(), v.number()]))),
});

type StoredResults = v.InferOutput<typeof fileSchema>;

interface TestResultsOptions {
  readonly runtime: Runtime;
  readonly database: Pick<Database, 'directory' | 'databaseId'>;
  readonly accessBackup: (target: string, signal: AbortSignal) => Promise<BackupAccess>;
  /** Called after a record was added to a backup. */
  readonly onStored: () => Promise<void>;
}

/**
 * The results of the test restores of an open database. A test restore restores the backup at one target (URL), and compares it with the
 * live database. Each result is stored in its backup for the other nodes, and in the folder of the database, so that it is known at once
 * after a restart and while the backup is unreachable. Of these two records, the one with the higher sequence number counts.
 */
export class TestResults {
  readonly #options: TestResultsOptions;
  readonly #file: OptionalFile<StoredResults>;
  readonly #queue = new SerialQueue();
  /** The transaction of the last repair, by target. A test of an earlier transaction ran during the repair, and its outcome is ignored. */
  readonly #repairedTxIds = new Map<string, number>();
  #cachedRecords: Map<string, TestRecord> | undefined;

  constructor(options: TestResultsOptions) {
    this.#options = options;
    this.#file = new OptionalFile({
      runtime: options.runtime,
      path: path.join(options.database.directory, 'backup-tests.json'),
      subject: 'when backups were tested',
      parse: (value) => v.parse(fileSchema, value),
    });
  }

  lastResult(target: string): BackupTest | undefined {
    return this.#records.get(target)?.test;
  }

  /** Adopts the record in the backup, or stores the one of this node there if it is newer. @throws the errors of the store */
  synchronize(target: string, signal: AbortSignal): Promise<void> {
    return this.#queue.run(async () => {
      const access = await this.#options.accessBackup(target, signal);
      const storedSeq = await this.#adoptStoredRecord(target, access);
      const localRecord = this.#records.get(target);
      if (localRecord !== undefined && localRecord.seq > storedSeq) {
        await this.#storeInBackup(target, localRecord, access);
      }
    });
  }

  /** @throws the errors of the store; the result is kept on this node, and `synchronize` stores it later */
  recordTest(target: string, outcome: TestOutcome, signal: AbortSignal): Promise<void> {
    const isObsolete = () => outcome.txId < (this.#repairedTxIds.get(target) ?? 0);
    return this.#updateResult(
      target,
      (previous) => (isObsolete() ? previous : resultAfterTest(previous, outcome)),
      signal,
    );
  }

  /** Ends the report of a failed test, because the backup has a requested snapshot at `txId`. @throws as `recordTest` does */
  recordRepair(target: string, txId: number, signal: AbortSignal): Promise<void> {
    this.#repairedTxIds.set(target, txId);
    return this.#updateResult(target, (previous) => (previous?.failure === undefined ? previous : undefined), signal);
  }

  #updateResult(
    target: string,
    change: (previous: BackupTest | undefined) => BackupTest | undefined,
    signal: AbortSignal,
  ): Promise<void> {
    return this.#queue.run(async () => {
      const access = await this.#options.accessBackup(target, signal);
      // The change must not be lost if the backup cannot be read. Storing it then fails, too, and reports the error.
      const storedSeq = await this.#adoptStoredRecord(target, access).catch(() => 0);
      const previous = this.#records.get(target);
      const test = change(previous?.test);
      if (test !== previous?.test) {
        this.#saveLocally(target, { seq: Math.max(storedSeq, previous?.seq ?? 0) + 1, test });
      }
      const localRecord = this.#records.get(target);
      if (localRecord !== undefined && localRecord.seq > storedSeq) {
        await this.#storeInBackup(target, localRecord, access);
      }
    });
  }

  /** Adopts the record in the backup unless the local one is newer. Returns the highest sequence number in the backup. */
  async #adoptStoredRecord(target: string, access: BackupAccess): Promise<number> {
    const { seq, record } = await readTestRecord(access);
    const localRecord = this.#records.get(target);
    if (record !== undefined && seq >= (localRecord?.seq ?? 0) && !isDeepStrictEqual(record, localRecord)) {
      this.#saveLocally(target, record);
    }
    return seq;
  }

  async #storeInBackup(target: string, record: TestRecord, access: BackupAccess): Promise<void> {
    if (!(await addTestRecord(access, record))) {
      this.#saveLocally(target, { ...record, seq: record.seq + 1 });
      throw new QuorateError('BACKUP_UNAVAILABLE', 'another node has stored the result of a test at the same time');
    }
    await this.#options.onStored();
  }

  get #databaseId(): string {
    return Buffer.from(this.#options.database.databaseId ?? []).toString('hex');
  }

  get #records(): Map<string, TestRecord> {
    if (this.#cachedRecords === undefined) {
      const stored = this.#file.read();
      this.#cachedRecords = stored?.databaseId === this.#databaseId ? recordsOf(stored) : new Map();
    }
    return this.#cachedRecords;
  }

  #saveLocally(target: string, record: TestRecord): void {
    const records = [...this.#records.set(target, record)];
    this.#file.write({
      databaseId: this.#databaseId,
      tests: records.flatMap(([url, { test }]): StoredResults['tests'] => (test === undefined ? [] : [[url, test]])),
      seqs: records.map(([url, { seq }]) => [url, seq]),
    });
  }
}

function recordsOf({ tests, seqs }: StoredResults): Map<string, TestRecord> {
  if (seqs === undefined) {
    return new Map(tests.map(([target, test]) => [target, legacyRecord(test)]));
  }
  const byTarget = new Map(tests);
  return new Map(seqs.map(([target, seq]) => [target, { seq, test: byTarget.get(target) }]));
}

const replayFailureCodes: ReadonlySet<ErrorCode> = new Set(['DIVERGED', 'SCHEMA_MISMATCH', 'PROTOCOL_ERROR']);

/** Converts a result that an earlier version stored only on this node. A failure gets sequence number 1, so that it is uploaded. */
function legacyRecord(test: BackupTest): TestRecord {
  const { failure, txId } = test;
  if (failure === undefined) {
    return { seq: 0, test };
  }
  const differs = replayFailureCodes.has(failure.code) || failure.message.includes('differs from the database');
  return { seq: 1, test: differs ? { ...test, differsAtTxId: txId } : test };
}

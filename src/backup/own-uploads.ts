import { BoundedCache } from '../runtime/interface.ts';
import type { RecordedRun, StoredLog } from './objects.ts';

/** Memory for the uploads of all databases to one store, in bytes. */
const maxTotalBytes = 16 * 1024 * 1024;

/** The request for a larger upload costs little beside its transactions. */
const maxRecordBytes = 64 * 1024;

/** What an upload takes in memory apart from its records, in bytes. */
const overheadBytes = 1024;

/**
 * Keeps the records of this node's small uploads until they are merged. Reading them back would double the requests to the store. The oldest
 * ones are evicted first.
 */
export class OwnUploads {
  /** The keys are the objects of a chain, not their names: another backup can later have other content under the same name. */
  readonly #runs = new BoundedCache<StoredLog, RecordedRun>(Infinity, (run) => this.#release(run));
  #totalBytes = 0;

  add(log: StoredLog, run: RecordedRun): void {
    if (run.records.length > maxRecordBytes) {
      return;
    }
    // The records can be a part of a much larger buffer.
    this.#runs.set(log, { ...run, records: new Uint8Array(run.records) });
    this.#totalBytes += memoryOf(run);
    while (this.#totalBytes > maxTotalBytes) {
      this.#runs.evictOldest();
    }
  }

  /** Returns the content of an upload and forgets it; undefined if it must be read from the store. */
  take(log: StoredLog): RecordedRun | undefined {
    const run = this.#runs.get(log);
    if (run !== undefined) {
      this.#runs.delete(log);
      this.#release(run);
    }
    return run;
  }

  #release(run: RecordedRun): void {
    this.#totalBytes -= memoryOf(run);
  }
}

function memoryOf({ records }: RecordedRun): number {
  return records.length + overheadBytes;
}

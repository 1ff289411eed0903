/** Lists a transaction that was logged in chunks as one entry. */
import type { BackupLogEntry } from '../../../proto/interface.ts';
import type { Chunk } from '../../../sqlite/interface.ts';

/** What one record of the log has changed. */
export interface RecordEntry {
  readonly entry: BackupLogEntry;
  readonly chunk: Chunk | undefined;
}

/** Joins the entries of records that it gets newest first. */
export class ChunkEntries {
  /** The later chunks of the present transaction. */
  #joined: BackupLogEntry | undefined;

  /** Returns the entry of a transaction at its first record. Chunks without their last one have never taken effect, and are left out. */
  add({ entry, chunk }: RecordEntry): BackupLogEntry | undefined {
    if (chunk === undefined) {
      return entry;
    }
    const joined = chunk.index === chunk.count - 1 ? entry : this.#joined && joinEntries(entry, this.#joined);
    this.#joined = chunk.index === 0 ? undefined : joined;
    return chunk.index === 0 ? joined : undefined;
  }
}

function joinEntries(earlier: BackupLogEntry, later: BackupLogEntry): BackupLogEntry {
  const tables = Array.from(
    Map.groupBy([...earlier.tables, ...later.tables], ({ name }) => name),
    ([name, parts]) => {
      const sum = (count: 'inserted' | 'updated' | 'deleted') => parts.reduce((total, part) => total + part[count], 0);
      return { name, inserted: sum('inserted'), updated: sum('updated'), deleted: sum('deleted') };
    },
  );
  return {
    ...later,
    sizeBytes: earlier.sizeBytes + later.sizeBytes,
    tables,
    schemaChanges: [...earlier.schemaChanges, ...later.schemaChanges],
    unreadable: earlier.unreadable || later.unreadable,
  };
}

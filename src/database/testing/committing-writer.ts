/**
 * A worker thread for tests of concurrent reads. It commits to a SQLite file without end, under the writer lock, and sometimes changes the
 * schema.
 */
import { workerData } from 'node:worker_threads';
import { PrimaryConnection } from '../../sqlite/interface.ts';
import { SharedPositions } from '../writer/shared-positions.ts';
import { WriterLock } from '../writer/writer-lock.ts';

/** The `workerData` of this thread. */
export interface CommittingWriter {
  /** Has a table `latest` with the columns `id`, `tx` and `since_0`. */
  readonly file: string;
  readonly positions: SharedArrayBuffer;
  /** Id of the last transaction that is already in the file. */
  readonly txId: number;
  /** Every so many transactions, one renames the last column to `since_` followed by its own id. */
  readonly schemaInterval: number;
}

const { file, positions, txId: initialTxId, schemaInterval } = workerData as CommittingWriter;
const primary = PrimaryConnection.open(file);
const lock = new WriterLock(new SharedPositions(positions));

function commit(txId: number): void {
  primary.begin();
  // `beginClient` and `endClient` enclose one client's transaction inside the SQLite transaction.
  primary.beginClient();
  primary.run({ sql: `UPDATE latest SET tx = ${txId}` });
  if (txId % schemaInterval === 0) {
    primary.run({ sql: `ALTER TABLE latest RENAME COLUMN since_${txId - schemaInterval} TO since_${txId}` });
  }
  primary.endClient();
  primary.writePosition({ txId, term: 1, hash: new Uint8Array(32) });
  primary.commit();
}

const sleepCell = new Int32Array(new SharedArrayBuffer(4));
for (let txId = initialTxId + 1; ; txId += 1) {
  lock.run(() => commit(txId));
  Atomics.wait(sleepCell, 0, 0, txId % 3);
}

import { workerData } from 'node:worker_threads';
import { PrimaryConnection } from '../../sqlite/interface.ts';
import { SharedPositions } from '../writer/shared-positions.ts';
import { WriterLock } from '../writer/writer-pulse.ts';

/** Data of a thread that commits all the time, with short pauses. */
export interface CommittingWriter {
  /** Has a table `latest` with the columns `id`, `tx` and `since_0`. */
  readonly file: string;
  readonly positions: SharedArrayBuffer;
  /** Of the transaction that is already in the file. */
  readonly txId: number;
  /** So many transactions have one that gives the last column the number of the transaction. */
  readonly schemaInterval: number;
}

const { file, positions, txId: first, schemaInterval } = workerData as CommittingWriter;
const primary = PrimaryConnection.open(file);
const lock = new WriterLock(new SharedPositions(positions));

function commit(txId: number): void {
  primary.begin();
  primary.beginClient();
  primary.run({ sql: `UPDATE latest SET tx = ${txId}` });
  if (txId % schemaInterval === 0) {
    primary.run({ sql: `ALTER TABLE latest RENAME COLUMN since_${txId - schemaInterval} TO since_${txId}` });
  }
  primary.endClient();
  primary.writePosition({ txId, term: 1, hash: new Uint8Array(32) });
  primary.commit();
}

const pause = new Int32Array(new SharedArrayBuffer(4));
for (let txId = first + 1; ; txId += 1) {
  lock.run(() => commit(txId));
  Atomics.wait(pause, 0, 0, txId % 3);
}

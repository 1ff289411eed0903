/**
 * Keeps the log of a publication from subscribers once it has data that is no longer published. They get a snapshot instead. The position
 * that a subscriber reports proves nothing about what it has seen, so even the record that deletes the data stays here.
 */
import type { ReplicationLimits } from '../config/interface.ts';
import type { ReplicationSource, ReplicaUser } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { decodeRecords } from '../log/interface.ts';
import { withdrawsData } from '../sqlite/interface.ts';

interface ExportedLog {
  readonly source: ReplicationSource;
  readonly user: ReplicaUser;
  readonly limits: Pick<ReplicationLimits, 'exportBatchBytes'>;
}

/** Whether a replica may only get what is published now. The nodes of a group need the whole log for their elections. */
export function isSubscriber({ source, user }: ExportedLog): boolean {
  return source.isPartial() && !user.isNode;
}

/**
 * Whether a subscriber must not get the log after a transaction. A withdrawal counts once it is applied: until then, a snapshot would
 * lack it, and its commit may need the acknowledgement of this very subscriber.
 * @param onBatch called between the batches of a long log; throws to end the search
 */
export async function hasWithdrawalAfter(txId: number, log: ExportedLog, onBatch: () => void): Promise<boolean> {
  const { source, limits } = log;
  if (!isSubscriber(log)) {
    return false;
  }
  let searchedTxId = txId;
  while (searchedTxId < lastAppliedTxId(source)) {
    if (searchedTxId > txId) {
      onBatch();
    }
    const { bytes, lastTxId } = await source.read(searchedTxId + 1, limits.exportBatchBytes);
    searchedTxId = Math.min(lastTxId, lastAppliedTxId(source));
    for (const record of decodeRecords(bytes)) {
      if (record.txId <= searchedTxId && withdrawsData(record.operations)) {
        return true;
      }
    }
  }
  return false;
}

function lastAppliedTxId(source: ReplicationSource): number {
  return Math.min(source.positions().applied, source.exportableTxId());
}

/** The error for a subscriber that has missed a withdrawal. */
export function withdrawnHistoryError(txId: number): QuorateError {
  const message = `the log after transaction ${txId} has data that is no longer published`;
  return new QuorateError('SNAPSHOT_REQUIRED', message, {
    hint: 'A replica that runs its own replicator now copies a snapshot automatically.',
  });
}

/**
 * Compares two logs by their hash chains, to find where a replica can continue and where two histories have diverged. `source` is the log
 * of the upstream; `ends` are the positions that a replica reports: its last durable record, its last committed one, and samples between.
 */
import type { LogEnds, ReplicationSource } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { genesisHash, type LogPosition } from '../log/interface.ts';

/**
 * Finds the fork point from which a replica can follow, or throws.
 *
 * Two logs with the same hash at the same transaction have the same history up to there (the hash chain). So if the end of the
 * replica's log is found here, the replica simply continues. Otherwise its last records may have been sent before they were
 * committed, and this primary may have lost or never committed them. Only those may be dropped, since clients may have been told
 * that the replica has the others. Everything that the replica knows to be committed must be found here; otherwise the two have
 * diverged, which is always an error.
 */
export async function findCommonPosition(source: ReplicationSource, ends: LogEnds): Promise<LogPosition> {
  if (source.role !== 'primary') {
    await requireRecordsOfTerm(source, ends.durable.term);
  }
  requireInLog(source, ends.durable.txId);
  if (await hasPosition(source, ends.durable)) {
    return ends.durable;
  }
  if (await maySourceBeBehind(source, ends.durable)) {
    throw sourceBehindError(`it is at transaction ${source.exportableTxId()}, the replica at ${ends.durable.txId}`);
  }
  requireInLog(source, ends.committed.txId);
  if (!(await hasPosition(source, ends.committed))) {
    throw divergenceError(source, ends.committed);
  }
  return findNewestCommonPosition(source, [...ends.between, ends.committed]);
}

/**
 * A fenced primary, or a candidate that has not caught up, reports the term that it has promised, and so passes the check of terms. However
 * long its log is, it must not replace records of a later term than its own, because those may be acknowledged.
 * @throws QuorateError UNAVAILABLE
 */
async function requireRecordsOfTerm(source: ReplicationSource, term: number): Promise<void> {
  const end = await source.positionOf(source.exportableTxId());
  if (end !== undefined && end.term < term && term <= source.positions().term) {
    throw sourceBehindError(`its log ends in term ${end.term}, that of the replica in term ${term}`);
  }
}

function sourceBehindError(positions: string): QuorateError {
  return new QuorateError('UNAVAILABLE', `this upstream is itself a replica and is behind: ${positions}`, {
    hint: 'It catches up automatically. If that takes too long, follow the primary directly.',
  });
}

/**
 * Whether a replica may be ahead of this source, which is itself a replica. Records of an older term than the source's last one
 * do not count.
 */
async function maySourceBeBehind(source: ReplicationSource, durable: LogPosition): Promise<boolean> {
  // The exportable transaction is the last one that the source may send: normally the tip of a primary, or the commit position of a
  // replica.
  const endTxId = source.exportableTxId();
  if (source.role === 'primary' || durable.txId <= endTxId) {
    return false;
  }
  const end = await source.positionOf(endTxId);
  return durable.term >= (end?.term ?? 0);
}

/** @throws QuorateError SNAPSHOT_REQUIRED when records after `txId` are no longer in the log */
function requireInLog(source: ReplicationSource, txId: number): void {
  const firstTxId = source.firstTxId();
  if (txId + 1 < firstTxId) {
    throw new QuorateError(
      'SNAPSHOT_REQUIRED',
      `the replica is at transaction ${txId}, but the log of this upstream starts at ${firstTxId}`,
      {
        hint: 'A replica that runs its own replicator now copies a snapshot automatically.',
        details: { txId, firstTxId },
      },
    );
  }
}

/**
 * Binary search for the newest position that this source has, too. The last one in the list is known to be common, and so is everything
 * older than a common position.
 */
async function findNewestCommonPosition(
  source: ReplicationSource,
  newestFirst: readonly LogPosition[],
): Promise<LogPosition> {
  let low = 0;
  let high = newestFirst.length - 1;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (await hasPosition(source, newestFirst[middle] as LogPosition)) {
      high = middle;
    } else {
      low = middle + 1;
    }
  }
  return newestFirst[low] as LogPosition;
}

/** Whether the log of this source has a position, or begins directly after it. */
export async function hasPosition(source: ReplicationSource, position: LogPosition): Promise<boolean> {
  if (position.txId === 0) {
    return true;
  }
  // A snapshot of a primary can contain records that its writer has not yet handed over for sending.
  const endTxId = source.role === 'primary' ? source.positions().tip : source.exportableTxId();
  if (position.txId > endTxId) {
    return false;
  }
  const logged = await source.positionOf(position.txId);
  return logged !== undefined && Buffer.compare(logged.hash, position.hash) === 0;
}

function divergenceError(source: ReplicationSource, committed: LogPosition): QuorateError {
  const { tip } = source.positions();
  const message =
    committed.txId > tip
      ? `the replica has committed transaction ${committed.txId}, but this upstream ends at ${tip}`
      : `transaction ${committed.txId} differs between this upstream and the replica`;
  return new QuorateError('DIVERGED', message, {
    hint: 'Both nodes accepted writes, or one was restored. To adopt the history of the upstream: quorate database rejoin DATABASE',
    details: { replicaTxId: committed.txId, upstreamTxId: tip },
  });
}

/** The position before the first record of a database. */
export function genesisPosition(databaseId: Uint8Array): LogPosition {
  return { txId: 0, term: 0, hash: genesisHash(databaseId) };
}

/** Number of positions requested at once: few network round trips without large answers. */
const probesPerRound = 16;

/** The transactions of a log with their hashes. */
export interface HashedHistory {
  readonly tipTxId: number;
  /** Hashes of these transactions, without those that are not in the log. */
  hashes(txIds: readonly number[]): Promise<ReadonlyMap<number, Uint8Array>>;
}

/** The fork point of two histories of a database. */
export interface ForkPoint {
  /** Last transaction in common; 0 when there is none. */
  readonly commonTxId: number;
  /** Whether both logs still have the common transaction, so that it is certain. */
  readonly certain: boolean;
  /** The first transaction that differs; undefined if one log simply ends. */
  readonly firstDifferentTxId: number | undefined;
}

/**
 * Finds the fork point of two histories in a few rounds. If a transaction has the same hash on both sides, everything before it
 * is the same, so a search by division works. Transactions that one side has dropped may be the same or not.
 */
export async function findForkPoint(local: HashedHistory, remote: HashedHistory): Promise<ForkPoint> {
  const shorterTipTxId = Math.min(local.tipTxId, remote.tipTxId);
  let low = 0;
  let high = shorterTipTxId;
  let certain = true;
  while (low < high) {
    const probes = probesBetween(low, high);
    const [localHashes, remoteHashes] = await Promise.all([local.hashes(probes), remote.hashes(probes)]);
    for (const txId of probes) {
      const a = localHashes.get(txId);
      const b = remoteHashes.get(txId);
      const isInBothLogs = a !== undefined && b !== undefined;
      if (isInBothLogs && Buffer.compare(a, b) !== 0) {
        high = txId - 1;
        break;
      }
      low = txId;
      certain = isInBothLogs;
    }
  }
  return { commonTxId: low, certain, firstDifferentTxId: low < shorterTipTxId ? low + 1 : undefined };
}

/** Transaction numbers to compare: evenly spread above `low`, ascending, and ending with `high`. */
function probesBetween(low: number, high: number): number[] {
  const count = Math.min(probesPerRound, high - low);
  return Array.from({ length: count }, (_, i) => low + Math.ceil(((high - low) * (i + 1)) / count));
}

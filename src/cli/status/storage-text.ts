import { bytesText, snapshotTransferText } from '../../node/interface.ts';
import type { ConsumerHold, DatabaseStatus, SnapshotProgress } from '../../proto/interface.ts';

const defaultBarWidth = 30;

/** A progress bar with percentage. @param share from 0 to 1 */
export function barText(share: number, width = defaultBarWidth): string {
  const filled = Math.round(share * width);
  return `[${'#'.repeat(filled)}${'.'.repeat(width - filled)}] ${Math.floor(share * 100)} %`;
}

/** A progress bar with percentage, bytes, rate and time left. */
export function progressText(
  { receivedBytes, sizeBytes, bytesPerSecond, secondsLeft }: Omit<SnapshotProgress, 'source'>,
  barWidth?: number,
): string {
  const share = sizeBytes === 0 ? 1 : receivedBytes / sizeBytes;
  const left = bytesPerSecond > 0 ? `, ${Math.ceil(secondsLeft)} s left` : '';
  return `${barText(share, barWidth)}  ${bytesText(receivedBytes)} of ${bytesText(sizeBytes)}, ${bytesText(bytesPerSecond)}/s${left}`;
}

/** One line for each snapshot that is being received. */
export function seedingText(databases: readonly DatabaseStatus[]): string {
  return databases
    .flatMap(({ database, replicator }) =>
      replicator?.snapshot === undefined
        ? []
        : [`${database}: ${snapshotTransferText(replicator)}  ${progressText(replicator.snapshot)}\n`],
    )
    .join('');
}

/** Disk usage of a database, and why its log is kept. */
export function storageText({ role, storage, logSizeBytes, tipTxId }: DatabaseStatus): string {
  if (storage === undefined) {
    return '';
  }
  const { firstTxId, retentionBytes, retentionMaxBytes, freeBytes, minFreeBytes, holds } = storage;
  const refused = freeBytes < minFreeBytes ? ' (WRITES ARE REFUSED NOW)' : '';
  const lines = [
    `database file  ${bytesText(storage.databaseSizeBytes)}`,
    `log            ${bytesText(logSizeBytes)}, transactions ${firstTxId} to ${tipTxId}`,
    `log is kept    up to ${bytesText(retentionBytes)}, for replicas and consumers up to ${bytesText(retentionMaxBytes)}`,
    `disk           ${bytesText(freeBytes)} free, writes are refused below ${bytesText(minFreeBytes)}${refused}`,
    // Those that a former primary no longer keeps the log for follow its successor.
    ...holds
      .filter(({ lost }) => !lost || role === 'primary')
      .map(({ replicaName, durableTxId, lost }) =>
        lost
          ? `${replicaName} is at ${durableTxId}, too far behind: it needs a new snapshot`
          : `${replicaName} is at ${durableTxId}; the log after that is kept for it`,
      ),
    ...storage.consumers.map((consumer) => consumerText(consumer, retentionMaxBytes)),
  ];
  return lines.map((line) => `${line}\n`).join('');
}

/** How far a named consumer of change streams is behind. */
function consumerText(consumer: ConsumerHold, retentionMaxBytes: number): string {
  const { name, txId, behind, behindBytes, lost, storedAt, failure, blocked } = consumer;
  if (failure !== undefined && !lost) {
    return `consumer ${name} is at ${txId} and cannot continue: ${failure.message}. ${failure.hint}`;
  }
  if (blocked !== undefined && !lost) {
    return `consumer ${name} is at ${txId}, ${behind} tx behind, and is blocked: ${blocked.message}`;
  }
  return lost
    ? `consumer ${name} is at ${txId}: it has lost changes, and must start again`
    : `consumer ${name} is at ${txId} since ${storedAt}, ${behind} tx behind; ${bytesText(behindBytes)} of the log are kept for it, at most ${bytesText(retentionMaxBytes)}`;
}

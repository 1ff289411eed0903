import { QuorateError } from '../errors/interface.ts';
import {
  decodeRecord,
  decodeRecords,
  type LogPosition,
  offsetAfterTxId,
  type TxId,
  verifyBatchInSteps,
} from '../log/interface.ts';
import type { Timers } from '../runtime/interface.ts';
import { type BackupContent, currentHistory, endOf, type HistoryPiece, isSamePosition } from './backup-content.ts';
import type { BackupFolder } from './backup-folder.ts';
import type { RecordedRun } from './objects.ts';
import type { BackupSource } from './types.ts';

/** Maximum size of the records that are read and checked in one step. */
const pieceBytes = 1024 * 1024;

/** The last record that is committed, durable on this node, and readable. */
export function committedTxId(source: BackupSource): TxId {
  const { commit, durable } = source.positions();
  return Math.min(commit, durable, source.exportableTxId());
}

/** The same log, in which every durable record counts as committed. Writes that wait for a backup are uploaded before their commit. */
export function wholeLogOf(source: BackupSource): BackupSource {
  return {
    get databaseId() {
      return source.databaseId;
    },
    get role() {
      return source.role;
    },
    positions: () => {
      const positions = source.positions();
      return { ...positions, commit: positions.durable };
    },
    exportableTxId: () => (source.role === 'primary' ? source.exportableTxId() : source.positions().durable),
    positionOf: (txId) => source.positionOf(txId),
    read: async (fromTxId, maxBytes) => {
      if (fromTxId > source.exportableTxId()) {
        throw new QuorateError(
          'CANCELLED',
          `transaction ${fromTxId} is not committed, and this node is no longer the primary`,
        );
      }
      return await source.read(fromTxId, maxBytes);
    },
    subscribe: (listener, options) => source.subscribe(listener, options),
    truncationCount: () => source.truncationCount(),
    firstTxId: () => source.firstTxId(),
    tipBytes: () => source.tipBytes(),
    databaseBytes: () => source.databaseBytes(),
    keep: (reader, fromTxId, options) => source.keep(reader, fromTxId, options),
  };
}

/** Records as they are in the log. */
export type LogSection = Omit<RecordedRun, 'seq' | 'followsGap'>;

/**
 * Reads committed records after a position, at most about `maxBytes`; undefined if there are none.
 * @throws QuorateError SNAPSHOT_REQUIRED when they were deleted, DIVERGED when the log was replaced
 */
export function readCommitted(
  source: BackupSource,
  after: LogPosition,
  maxBytes: number,
  timers: Timers,
): Promise<LogSection | undefined> {
  return readSection(source, { after, throughTxId: committedTxId(source), maxBytes }, timers);
}

/** Like `readCommitted`, for any log, up to a transaction. */
export async function readSection(
  source: Pick<BackupSource, 'read'>,
  {
    after,
    throughTxId,
    maxBytes,
  }: { readonly after: LogPosition; readonly throughTxId: TxId; readonly maxBytes: number },
  timers: Timers,
): Promise<LogSection | undefined> {
  const pieces: Uint8Array[] = [];
  let end = after;
  let sizeBytes = 0;
  while (end.txId < throughTxId && sizeBytes < maxBytes) {
    const { bytes, lastTxId } = await source.read(end.txId + 1, Math.min(pieceBytes, maxBytes - sizeBytes));
    const piece = lastTxId <= throughTxId ? bytes : bytes.subarray(0, offsetAfterTxId(bytes, throughTxId));
    end = (await verifyBatchInSteps(piece, end, timers)).end;
    pieces.push(piece);
    sizeBytes += piece.length;
  }
  const [first] = pieces;
  const last = pieces.at(-1);
  if (first === undefined || last === undefined) {
    return undefined;
  }
  const records = pieces.length === 1 ? first : Buffer.concat(pieces, sizeBytes);
  const [lastMs = 0] = Array.from(decodeRecords(last), ({ timeMs }) => timeMs).slice(-1);
  return { after, end, firstMs: decodeRecord(first).timeMs, lastMs, sizeBytes, records };
}

/** Where this node's log continues a backup. */
export type Continuation =
  | { readonly kind: 'continues'; readonly after: LogPosition; readonly followsGap: boolean }
  /** The log no longer has the next record: a new snapshot is needed. */
  | { readonly kind: 'gap' }
  /** The backup has more transactions than this replica. */
  | { readonly kind: 'behind' }
  /** The backup has another history, which is not older than this one. */
  | { readonly kind: 'conflict' };

/**
 * Compares the end of a backup with this node's log. If they differ, the later term is right, as between nodes: a failover has
 * dropped the end of the other one. With the same term, both belong to copies of one database that were both written to.
 * @param options.mayReplace false if writes were acknowledged because the backup had them, so that its history is always right
 */
export async function continuationOf(
  source: BackupSource,
  folder: BackupFolder,
  { logs, snapshots }: BackupContent,
  { mayReplace = true } = {},
): Promise<Continuation> {
  const logEnd = endOf(logs)?.end;
  const end = newestPosition({ logs, snapshots });
  if (end === undefined) {
    return { kind: 'gap' };
  }
  // After a restart with provisional transactions, the commit position is only a lower bound.
  const { applied, commit } = source.positions();
  if (commit < applied && commit < end.txId) {
    return { kind: 'behind' };
  }
  if (logEnd !== undefined && (await contains(source, logEnd))) {
    return await afterLogEnd(source, logEnd, end);
  }
  if (end !== logEnd && (await contains(source, end))) {
    return { kind: 'continues', after: end, followsGap: true };
  }
  if (await isOutdated(source, end, endOf(logs)?.lastMs)) {
    return { kind: source.role === 'replica' && end.txId > committedTxId(source) ? 'behind' : 'conflict' };
  }
  if (!mayReplace && end.txId + 1 >= source.firstTxId()) {
    return { kind: 'conflict' };
  }
  const after = await forkPoint(source, folder, currentHistory(logs));
  return after === undefined ? { kind: 'gap' } : { kind: 'continues', after, followsGap: false };
}

/** Continues the uploaded log, unless a primary lacks a later snapshot of its own term: another copy has made that after a takeover. */
async function afterLogEnd(source: BackupSource, logEnd: LogPosition, end: LogPosition): Promise<Continuation> {
  const mustHaveEnd = end !== logEnd && source.role === 'primary' && source.positions().term === end.term;
  const isOvertaken = mustHaveEnd && !(await contains(source, end));
  return isOvertaken ? { kind: 'conflict' } : { kind: 'continues', after: logEnd, followsGap: false };
}

/** Where a backup ends; undefined if it is empty. After a gap, a snapshot is ahead of the log. */
export function newestPosition({ logs, snapshots }: BackupContent): LogPosition | undefined {
  const logEnd = endOf(logs)?.end;
  const snapshotEnd = snapshots.at(-1)?.position;
  return snapshotEnd !== undefined && isLater(snapshotEnd, logEnd) ? snapshotEnd : logEnd;
}

/** Compares by term first. */
export function isLater(one: LogPosition, other: LogPosition | undefined): boolean {
  return other === undefined || one.term > other.term || (one.term === other.term && one.txId > other.txId);
}

/**
 * Whether this node's log, which lacks `end`, is not of a later term. The same term can also mean that `end` was deleted from the
 * log; then everything that is left in it is later than the backup.
 */
async function isOutdated(source: BackupSource, end: LogPosition, endMs = 0): Promise<boolean> {
  // A new primary has a term before its first record of it is committed.
  const own = source.role === 'primary' ? source.positions() : await source.positionOf(committedTxId(source));
  const term = own?.term ?? 0;
  const isKept = end.txId + 1 >= source.firstTxId();
  return term < end.term || (term === end.term && (isKept || endMs > (await firstMs(source))));
}

/** Time of the oldest record in the log. */
async function firstMs(source: BackupSource): Promise<number> {
  const firstTxId = source.firstTxId();
  return firstTxId > committedTxId(source) ? Infinity : decodeRecord((await source.read(firstTxId, 1)).bytes).timeMs;
}

/** Whether a committed position is in this node's log, or directly before it. */
export async function contains(source: BackupSource, position: LogPosition): Promise<boolean> {
  const own = position.txId <= committedTxId(source) ? await source.positionOf(position.txId) : undefined;
  return own !== undefined && isSamePosition(own, position);
}

/** Whether a backup ends in a transaction that this node does not have. An end before the log cannot be compared, and counts as its own. */
export async function endsInOtherHistory(source: BackupSource, content: BackupContent): Promise<boolean> {
  const end = newestPosition(content);
  return end !== undefined && end.txId >= source.firstTxId() && !(await contains(source, end));
}

/** The last position in common; undefined when it is no longer in this node's log. */
export async function forkPoint(
  source: BackupSource,
  folder: BackupFolder,
  history: readonly HistoryPiece[],
): Promise<LogPosition | undefined> {
  const firstTxId = source.firstTxId();
  for (const { log, run, end } of history.toReversed()) {
    if (run.after.txId < firstTxId || (await contains(source, run.after))) {
      const { runs } = await folder.readLog(log.key);
      const records = runs.find(({ seq }) => seq === run.seq)?.records ?? new Uint8Array();
      const positions = [run.after, ...decodeRecords(records)].filter(
        ({ txId }) => txId >= firstTxId - 1 && txId <= end.txId,
      );
      return await newestCommon(source, positions);
    }
  }
  return undefined;
}

/** Binary search: everything before a common position is common, too. */
async function newestCommon(
  source: BackupSource,
  oldestFirst: readonly LogPosition[],
): Promise<LogPosition | undefined> {
  let low = 0;
  let high = oldestFirst.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (await contains(source, oldestFirst[middle] as LogPosition)) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  const found = oldestFirst[low - 1];
  return found && { txId: found.txId, term: found.term, hash: Uint8Array.from(found.hash) };
}

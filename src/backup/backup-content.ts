import { isFromUnsetClock, type LogPosition } from '../log/interface.ts';
import type { LogRun, StoredLog, StoredSnapshot } from './objects.ts';
import type { RestorableRange, RestorePoint } from './types.ts';

/** What a backup consists of; `logs` in the order in which they were uploaded. */
export interface BackupContent {
  readonly logs: readonly StoredLog[];
  readonly snapshots: readonly StoredSnapshot[];
}

/** The end of the uploaded log. */
export function endOf(logs: readonly StoredLog[]): LogRun | undefined {
  return logs.findLast(({ runs }) => runs.length > 0)?.runs.at(-1);
}

/**
 * Whether the current history contains a snapshot, so that later runs can be applied to it. Each term has only one history. In an
 * earlier term, a run that was uploaded later and starts before the snapshot has dropped its content.
 */
export function isCurrent({ position, seq }: StoredSnapshot, logs: readonly StoredLog[]): boolean {
  if (position.term >= (endOf(logs)?.end.term ?? 0)) {
    return true;
  }
  const keeps = ({ after }: LogRun) => after.txId > position.txId || isSamePosition(after, position);
  return logs.every(({ runs }) => runs.every((run) => run.seq <= seq || keeps(run)));
}

/** The newest snapshot from which the end of the log can be reached. */
export function newestUsable({ logs, snapshots }: BackupContent): StoredSnapshot | undefined {
  const firstTxId = stretchesOf(currentHistory(logs)).at(-1)?.after.txId ?? 0;
  return snapshots.findLast((snapshot) => snapshot.position.txId >= firstTxId && isCurrent(snapshot, logs));
}

/** The moments that can be restored, apart from gaps; undefined without a snapshot. */
export function restorableRange({ logs, snapshots }: BackupContent): RestorableRange | undefined {
  // Each status and each poll of a client gets here, and checking a snapshot of an earlier term visits every run.
  const first = snapshots.find((snapshot) => isCurrent(snapshot, logs));
  const newest = snapshots.findLast((snapshot) => snapshot === first || isCurrent(snapshot, logs));
  const end = endOf(logs);
  return (
    first &&
    newest && {
      fromMs: first.atMs,
      toMs: Math.max(newest.atMs, end?.lastMs ?? 0),
      firstTxId: first.position.txId,
      // After a gap, a snapshot can be ahead of the log.
      lastTxId: Math.max(newest.position.txId, end?.end.txId ?? 0),
    }
  );
}

/**
 * Leaves out what no moment since `sinceMs` needs: everything before the last snapshot of that time. Dropped transactions also
 * stay until they are older.
 */
export function retained({ logs, snapshots }: BackupContent, sinceMs: number, nowMs = sinceMs): BackupContent {
  // A snapshot that looks old but has a recent transaction was made while a clock was behind.
  const isRecent = (timeMs: number): boolean => timeMs > sinceMs && timeMs <= nowMs;
  const recent = logs.flatMap(({ runs }) => runs).find(({ firstMs, lastMs }) => isRecent(firstMs) || isRecent(lastMs));
  const recentTxId =
    recent === undefined ? Infinity : isRecent(recent.firstMs) ? recent.after.txId + 1 : recent.end.txId;
  const isOld = ({ atMs, position }: StoredSnapshot): boolean => isKnownBy(atMs, sinceMs) && position.txId < recentTxId;
  const base = snapshots.findLast((snapshot) => isOld(snapshot) && isCurrent(snapshot, logs));
  if (base === undefined) {
    return { logs, snapshots };
  }
  const isNeeded = ({ lastMs, end }: LogRun) => lastMs >= sinceMs || end.txId > base.position.txId;
  const first = logs.findIndex(({ runs }) => runs.some(isNeeded));
  // The last one has the end of the history.
  return { logs: logs.slice(first), snapshots: snapshots.slice(snapshots.indexOf(base)) };
}

/** Whether something happened up to a time. What has a time from a clock that was not set may have happened later. */
export function isKnownBy(timeMs: number, atMs: number): boolean {
  return timeMs <= atMs && !isFromUnsetClock(timeMs, atMs);
}

/** Consecutive transactions with the snapshots in between. */
export interface RestorableStretch extends Stretch {
  /** Oldest first. What comes before the first one cannot be restored. */
  readonly snapshots: readonly StoredSnapshot[];
}

const unknownPosition: LogPosition = { txId: Infinity, term: 0, hash: new Uint8Array() };

/** The newest transactions when they cannot be read: then nobody gets an older state instead of the newest one. */
export const unreadableEnd: RestorableStretch = {
  after: unknownPosition,
  end: unknownPosition,
  pieces: [],
  snapshots: [],
};

/** The current history between its gaps, oldest first. */
export function restorableStretches({ logs, snapshots }: BackupContent): RestorableStretch[] {
  const current = snapshots.filter((snapshot) => isCurrent(snapshot, logs));
  const stretches = stretchesOf(currentHistory(logs)).map((stretch) => ({
    ...stretch,
    snapshots: current.filter(({ position }) => contains(stretch, position)),
  }));
  const alone = current
    .filter(({ position: { txId } }) => stretches.every(({ after, end }) => txId < after.txId || txId > end.txId))
    .map((snapshot) => ({ after: snapshot.position, end: snapshot.position, pieces: [], snapshots: [snapshot] }));
  return [...stretches, ...alone].sort((a, b) => a.after.txId - b.after.txId);
}

function contains({ after, end }: Stretch, position: LogPosition): boolean {
  const isInside = after.txId < position.txId && position.txId < end.txId;
  return isInside || isSamePosition(position, after) || isSamePosition(position, end);
}

/** The moments of a stretch that can be restored; undefined if there are none. */
export function rangeOf({ snapshots, pieces, end }: RestorableStretch): RestorableRange | undefined {
  const [first] = snapshots;
  return (
    first && {
      fromMs: first.atMs,
      toMs: Math.max(first.atMs, pieces.at(-1)?.run.lastMs ?? 0),
      firstTxId: first.position.txId,
      lastTxId: end.txId,
    }
  );
}

/** The stretch with a moment; undefined when it is in a gap, or before or after the whole history. */
export function stretchAt(stretches: readonly RestorableStretch[], point: RestorePoint): RestorableStretch | undefined {
  const last = stretches.at(-1);
  switch (point.kind) {
    case 'latest':
      return last;
    case 'transaction':
      // Of several snapshots of the same transaction, the last one: it may have replaced a damaged one.
      return stretches.findLast(({ snapshots: [first], end }) => {
        return first !== undefined && first.position.txId <= point.txId && point.txId <= end.txId;
      });
    case 'time': {
      const stretch = stretches.findLast(({ snapshots, pieces }) => {
        const isReal = (timeMs: number) => !isFromUnsetClock(timeMs, point.atMs);
        const firstSnapshotMs = snapshots.map(({ atMs }) => atMs).find(isReal);
        const firstRecordMs = pieces.flatMap(({ run }) => [run.firstMs, run.lastMs]).find(isReal);
        return Math.min(firstSnapshotMs ?? Infinity, firstRecordMs ?? Infinity) <= point.atMs;
      });
      // Nothing was committed after the last transaction, but it is unknown when a gap begins.
      const isInGap = stretch !== last && point.atMs > ((stretch && rangeOf(stretch)?.toMs) ?? 0);
      return isInGap ? undefined : stretch;
    }
  }
}

/** The part of a run that belongs to the current history. */
export interface HistoryPiece {
  readonly log: StoredLog;
  readonly run: LogRun;
  /** The end of the run, or where a failover dropped the transactions after it. */
  readonly end: LogPosition;
}

/** Consecutive transactions without a gap. */
interface Stretch {
  readonly after: LogPosition;
  readonly end: LogPosition;
  readonly pieces: readonly HistoryPiece[];
}

/**
 * The current history of a backup, from its logs in the order of their uploads. A run that starts before the end of the previous
 * ones replaces what follows its start: a failover dropped those transactions.
 */
export function currentHistory(logs: readonly StoredLog[]): HistoryPiece[] {
  const pieces: HistoryPiece[] = [];
  for (const log of logs) {
    for (const run of log.runs) {
      cut(pieces, run.after);
      pieces.push({ log, run, end: run.end });
    }
  }
  return pieces;
}

function cut(pieces: HistoryPiece[], end: LogPosition): void {
  while ((pieces.at(-1)?.run.after.txId ?? -1) >= end.txId) {
    pieces.pop();
  }
  const last = pieces.at(-1);
  if (last !== undefined && last.end.txId > end.txId) {
    pieces[pieces.length - 1] = { ...last, end };
  }
}

/** Splits a history at its gaps. */
export function stretchesOf(pieces: readonly HistoryPiece[]): Stretch[] {
  return groupConsecutive(pieces, ({ run }) => run).map((group) => ({
    after: group[0].run.after,
    end: (group.at(-1) ?? group[0]).end,
    pieces: group,
  }));
}

/** Groups items whose runs continue each other without a gap. */
export function groupConsecutive<Item extends { readonly end: LogPosition }>(
  items: readonly Item[],
  runOf: (item: Item) => LogRun,
): [Item, ...Item[]][] {
  const groups: [Item, ...Item[]][] = [];
  for (const item of items) {
    const group = groups.at(-1);
    const end = group?.at(-1)?.end;
    const { followsGap, after } = runOf(item);
    if (group !== undefined && end !== undefined && !followsGap && isSamePosition(end, after)) {
      group.push(item);
    } else {
      groups.push([item]);
    }
  }
  return groups;
}

export function isSamePosition(a: LogPosition, b: LogPosition): boolean {
  return a.txId === b.txId && Buffer.compare(a.hash, b.hash) === 0;
}

import { QuorateError } from '../errors/interface.ts';
import { isFromUnsetClock, isUndated, type LogRecord, type TxId } from '../log/interface.ts';
import { isoTime } from '../runtime/interface.ts';
import type { HistoryPiece } from './backup-content.ts';

/** A clock that goes back by at most this much, in milliseconds, is only being adjusted. */
const toleratedMs = 60_000;

/** The error for a time that does not tell which transactions are meant, because the clock of the primary was wrong. */
export function unknownTime(atMs: number, txId: TxId): QuorateError {
  const message = `the state at ${isoTime(atMs)} is unknown: the clock was wrong when transaction ${txId} was written`;
  return new QuorateError('BACKUP_NOT_FOUND', message, {
    hint: 'Choose a transaction instead, with --to-tx or --before-tx. quorate transactions and quorate backup log list them.',
    details: { txId },
  });
}

/** Returns the records of a piece. */
type PieceReader = (piece: HistoryPiece) => Promise<readonly LogRecord[]>;

/**
 * The last transaction of consecutive pieces up to a time, in milliseconds since 1970; undefined if all are later. Their times can go back.
 * @throws QuorateError BACKUP_NOT_FOUND if the answer depends on transactions whose time is wrong
 */
export async function lastRecordUntil(
  pieces: readonly HistoryPiece[],
  atMs: number,
  read: PieceReader,
): Promise<LogRecord | undefined> {
  /** The oldest transaction that was passed, if it is undated and so may belong to the state. */
  let undated: TxId | undefined;
  for (const [index, piece] of [...pieces.entries()].reverse()) {
    const { firstMs, lastMs } = piece.run;
    const records = firstMs > atMs && lastMs >= firstMs ? undefined : await read(piece);
    const place = records?.findLastIndex((record) => record.timeMs <= atMs && !isUndated(record, atMs)) ?? -1;
    const found = records?.[place];
    const next = records?.[place + 1];
    if (records === undefined || next !== undefined) {
      undated = next !== undefined && next.timeMs <= atMs ? next.txId : undefined;
    }
    if (records !== undefined && found !== undefined) {
      requireDated(atMs, undated);
      await requireNotBehind(found, { atMs, pieces: pieces.slice(0, index), records: records.slice(0, place) }, read);
      return found;
    }
  }
  requireDated(atMs, undated);
  return undefined;
}

function requireDated(atMs: number, undated: TxId | undefined): void {
  if (undated !== undefined) {
    throw unknownTime(atMs, undated);
  }
}

/** What precedes the transaction that was found for a time: whole pieces, and then the records of its own piece. */
interface EarlierHistory {
  readonly atMs: number;
  readonly pieces: readonly HistoryPiece[];
  readonly records: readonly LogRecord[];
}

/**
 * If a transaction has a lower time than earlier ones, the clock was either ahead then or is behind now. It counts as having been ahead
 * if it had jumped over that time by at least as much as it went back.
 * @throws QuorateError BACKUP_NOT_FOUND otherwise
 */
async function requireNotBehind(
  found: LogRecord,
  { atMs, pieces, records }: EarlierHistory,
  read: PieceReader,
): Promise<void> {
  const isAhead = (timeMs: number) => timeMs > found.timeMs + toleratedMs;
  const timesOf = (all: readonly LogRecord[]) => all.map(({ timeMs }) => timeMs);
  const jumped = pieces.find((piece) => knownTimes(piece).some(isAhead));
  const ofJumped = jumped === undefined ? [] : timesOf(await read(jumped));
  const earlier = [
    ...pieces.flatMap((piece) => (piece === jumped ? ofJumped : knownTimes(piece))),
    ...timesOf(records),
  ];
  const times = earlier.filter((timeMs) => !isFromUnsetClock(timeMs, atMs));
  const jump = times.findIndex(isAhead);
  const fromMs = times[jump - 1];
  const toMs = times[jump];
  const backMs = times.reduce((latest, timeMs) => Math.max(latest, timeMs), 0) - found.timeMs;
  if (toMs !== undefined && (fromMs === undefined || toMs - fromMs < backMs)) {
    throw unknownTime(atMs, found.txId);
  }
}

/** The times of a piece that are known without reading it. The last one of a run that a failover has cut was dropped. */
function knownTimes({ run, end }: HistoryPiece): number[] {
  return end === run.end ? [run.firstMs, run.lastMs] : [run.firstMs];
}

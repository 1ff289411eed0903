/** Errors for states that a backup cannot restore. They name the nearest states that it can, each with its command. */
import { type ErrorCode, isQuorateError, QuorateError } from '../errors/interface.ts';
import { isoTime } from '../runtime/interface.ts';
import type { RestorableStretch } from './backup-content.ts';
import type { BackupFolder } from './backup-folder.ts';
import { partKeys, type StoredSnapshot } from './objects.ts';
import type { RestorableRange, RestorePoint } from './types.ts';

/** Transactions, including both ends. */
type TxRange = Pick<RestorableRange, 'firstTxId' | 'lastTxId'>;

/** What a restore has found unusable. */
interface ChainBreak {
  readonly records?: TxRange;
  readonly snapshots?: readonly StoredSnapshot[];
}

/** A restore that has failed. */
export interface FailedRestore {
  readonly folder: BackupFolder;
  readonly stretches: readonly RestorableStretch[];
  /** Where it has begun; undefined if it has failed before that was known. */
  readonly snapshot?: StoredSnapshot | undefined;
}

/** Errors that blame the snapshot, unless they name a record or an object: it fails its checksum or SQLite's checks. */
const snapshotFailures: ReadonlySet<ErrorCode> = new Set(['BACKUP_CORRUPT', 'DATABASE_CORRUPT', 'PROTOCOL_ERROR']);

/** Adds to the error of a restore which states do not need the broken part. Returns other errors as they are. */
export function explainBreak(error: unknown, restore: FailedRestore): unknown {
  if (!isQuorateError(error) || error.details?.['restoreCommand'] !== undefined) {
    return error;
  }
  const broken = breakOf(error, restore);
  const brokenTxId = broken?.records?.firstTxId ?? broken?.snapshots?.[0]?.position.txId;
  if (broken === undefined || brokenTxId === undefined) {
    return error;
  }
  const ranges = intactRanges(restore.stretches, broken);
  const before = ranges.findLast(({ lastTxId }) => lastTxId < brokenTxId);
  const after = ranges.find(({ firstTxId }) => firstTxId >= brokenTxId);
  const { code, message, details } = error;
  const { hint, facts } = choices(restore.folder, before, after);
  return new QuorateError(
    code,
    `the backup of ${restore.folder.database} is broken at transaction ${brokenTxId}: ${message}`,
    {
      cause: error,
      hint,
      details: { ...details, ...facts },
    },
  );
}

function breakOf(
  { code, details }: QuorateError,
  { folder, stretches, snapshot }: FailedRestore,
): ChainBreak | undefined {
  const { failedTxId, object } = details ?? {};
  if (typeof failedTxId === 'number') {
    return { records: { firstTxId: failedTxId, lastTxId: failedTxId } };
  }
  if (typeof object !== 'string') {
    return snapshot !== undefined && snapshotFailures.has(code) ? { snapshots: [snapshot] } : undefined;
  }
  const pieces = stretches.flatMap((stretch) => stretch.pieces).filter(({ log }) => log.key === object);
  const first = pieces[0];
  if (first !== undefined) {
    return { records: { firstTxId: first.run.after.txId + 1, lastTxId: (pieces.at(-1) ?? first).end.txId } };
  }
  // Snapshots share the parts that have not changed.
  const needsObject = (one: StoredSnapshot) => partKeys(folder.path, one).some((key) => key === object);
  return { snapshots: stretches.flatMap((stretch) => stretch.snapshots).filter(needsObject) };
}

/** The states that can be restored without the broken part. Each one is restored from the last snapshot up to it. */
function intactRanges(stretches: readonly RestorableStretch[], { records, snapshots = [] }: ChainBreak): TxRange[] {
  const starts = stretches.flatMap((stretch) => stretch.snapshots.map((snapshot) => ({ snapshot, end: stretch.end })));
  const ranges: TxRange[] = [];
  for (const [index, { snapshot, end }] of starts.entries()) {
    const firstTxId = snapshot.position.txId;
    const nextTxId = starts[index + 1]?.snapshot.position.txId ?? Infinity;
    const brokenTxId = records !== undefined && firstTxId < records.lastTxId ? records.firstTxId : Infinity;
    const lastTxId = Math.min(end.txId, nextTxId - 1, brokenTxId - 1);
    if (lastTxId < firstTxId || snapshots.some(({ id }) => id === snapshot.id)) {
      continue;
    }
    const previous = ranges.at(-1);
    // A range that begins at a broken record is kept apart, because it is the first one after the break.
    if (previous?.lastTxId === firstTxId - 1 && firstTxId !== records?.firstTxId) {
      ranges[ranges.length - 1] = { firstTxId: previous.firstTxId, lastTxId };
    } else {
      ranges.push({ firstTxId, lastTxId });
    }
  }
  return ranges;
}

/** The error for a moment in a gap of a backup, or before or after all that it has. */
export function notRestorable(
  folder: BackupFolder,
  ranges: readonly RestorableRange[],
  point: RestorePoint,
): QuorateError {
  const message = `the backup cannot restore ${nameOf(point)}`;
  if (ranges.length === 0) {
    return new QuorateError('BACKUP_NOT_FOUND', message, { hint: 'It has no complete snapshot yet.' });
  }
  const isBefore = ({ toMs, lastTxId }: RestorableRange) =>
    point.kind === 'latest' || (point.kind === 'time' ? toMs < point.atMs : lastTxId < point.txId);
  const before = ranges.findLast(isBefore);
  const after = ranges.find((range) => !isBefore(range));
  const nearest = [
    ...(before === undefined ? [] : [`transaction ${before.lastTxId} of ${isoTime(before.toMs)}`]),
    ...(after === undefined
      ? []
      : [`transaction ${after.firstTxId}, which was the last one at ${isoTime(after.fromMs)}`]),
  ];
  const { hint, facts } = choices(folder, before, after);
  return new QuorateError('BACKUP_NOT_FOUND', message, {
    hint: [
      `The nearest moments that it can restore: ${nearest.join('; ')}.`,
      hint,
      'An older backup needs another --database-id: quorate backup list',
    ].join('\n'),
    details: facts,
  });
}

function nameOf(point: RestorePoint): string {
  switch (point.kind) {
    case 'latest':
      return 'the newest transactions';
    case 'time':
      return `the state of ${isoTime(point.atMs)}`;
    case 'transaction':
      return `the state after transaction ${point.txId}`;
  }
}

/** One line for the states before a break and one for those after it, and the same for programs. */
function choices({ database, databaseId }: BackupFolder, before: TxRange | undefined, after: TxRange | undefined) {
  const restoreCommand = `quorate restore ${database} --database-id ${Buffer.from(databaseId).toString('hex')}`;
  const earlier =
    before === undefined
      ? 'No earlier state can be restored.'
      : `Earlier states can be restored, ${rangeText(before)}. The last one: ${restoreCommand} --to-tx ${before.lastTxId}`;
  const later =
    after === undefined
      ? `No later state can be restored. If the database still exists, this adds its present state: quorate backup snapshot ${database}`
      : `Later states can be restored from a snapshot on, ${rangeText(after)}. The first one: ${restoreCommand} --to-tx ${after.firstTxId}`;
  const facts = {
    restoreCommand,
    ...(before && { earlierTxId: before.lastTxId }),
    ...(after && { laterTxId: after.firstTxId }),
  };
  return { hint: `${earlier}\n${later}`, facts };
}

function rangeText({ firstTxId, lastTxId }: TxRange): string {
  return firstTxId === lastTxId ? `transaction ${firstTxId}` : `transactions ${firstTxId} to ${lastTxId}`;
}

/**
 * Adapts the commands in the hint of such an error to the way in which the restore was started. Returns other errors as they are.
 * @param adapt gets the command without its `--to-tx`
 */
export function withRestoreCommand(error: unknown, adapt: (command: string) => string): unknown {
  const command = isQuorateError(error) ? error.details?.['restoreCommand'] : undefined;
  if (!isQuorateError(error) || typeof command !== 'string') {
    return error;
  }
  const restoreCommand = adapt(command);
  return new QuorateError(error.code, error.message, {
    cause: error,
    hint: error.hint?.replaceAll(command, () => restoreCommand),
    details: { ...error.details, restoreCommand },
  });
}

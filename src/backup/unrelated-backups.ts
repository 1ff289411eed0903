/*
 * A place can have several backups of one name. A restored database continues the history of the original under a new id, so its backup
 * supersedes the original's. A database that was created anew, for example on a new machine, continues nothing, however new its backup is.
 * A backup records its origin (`backup-origin.ts`). Only for one without that record is it guessed here.
 */
import { isQuorateError } from '../errors/interface.ts';
import type { LogPosition } from '../log/interface.ts';
import { idOf, supersedes } from './backup-origin.ts';
import type { BackupReader } from './backup-reader.ts';
import type { RestorableRange, RestorePoint } from './types.ts';

/** Number of transactions that a restored database is assumed to write at most before its backup has the first snapshot. */
const maxTransactionsBeforeSnapshot = 100;

/** A backup, with the span from its oldest to its newest state. */
export interface BackupSpan extends RestorableRange {
  /** 32 hexadecimal digits. */
  readonly databaseId: string;
  /** See `BackupUploaderOptions`; undefined if an earlier version has written the backup. */
  readonly serverId: string | undefined;
}

interface History {
  readonly reader: BackupReader;
  readonly span: BackupSpan;
  /** Position of the oldest snapshot. */
  readonly first: LogPosition;
}

/** A backup that was chosen by its name, and those that may have been meant instead. */
export interface BackupDoubt {
  readonly chosen: BackupSpan;
  /** The newest first; at least one. */
  readonly unrelated: readonly BackupSpan[];
}

/**
 * Finds the backups that the chosen one does not continue, although they began before its history or were written at the same time.
 * @param all the backups of this name in all places
 * @returns undefined if there are none
 */
export async function findUnrelated(
  backup: BackupReader,
  all: readonly BackupReader[],
  point: RestorePoint,
): Promise<BackupDoubt | undefined> {
  const histories = historiesOf(all);
  const chosen = histories.find(({ span }) => span.databaseId === idOf(backup));
  if (chosen === undefined) {
    return undefined;
  }
  const lineage = await lineageOf(chosen, histories);
  const beganMs = Math.min(...[...lineage].map(({ span }) => span.fromMs));
  const overlaps = ({ fromMs, toMs }: BackupSpan) => fromMs < chosen.span.toMs && toMs > chosen.span.fromMs;
  const unrelated = histories
    .filter((other) => !lineage.has(other) && (point.kind !== 'time' || other.reader.reaches(point)))
    .map(({ span }) => span)
    .filter((span) => span.fromMs < beganMs || overlaps(span))
    .sort((a, b) => b.toMs - a.toMs);
  return unrelated.length === 0 ? undefined : { chosen: chosen.span, unrelated };
}

/** The backups that one without a recorded origin seems to continue, and that had ended when it began. */
export async function guessSuperseded(all: readonly BackupReader[]): Promise<ReadonlySet<BackupReader>> {
  const histories = historiesOf(all);
  const superseded = new Set<BackupReader>();
  for (const later of histories.filter(({ reader }) => reader.origin === undefined)) {
    const others = histories.filter((other) => other !== later);
    const parent = await guessParent(later, others);
    if (parent !== undefined && parent.span.toMs <= later.span.fromMs) {
      superseded.add(parent.reader);
    }
  }
  return superseded;
}

/** Undefined if nothing can be restored from the backup. */
export function spanOf(reader: BackupReader): BackupSpan | undefined {
  return historyOf(reader)?.span;
}

/** One for each database, from the place where it goes back furthest. */
function historiesOf(readers: readonly BackupReader[]): History[] {
  const histories = readers.flatMap((reader) => historyOf(reader) ?? []);
  const latestFirst = histories.sort((a, b) => b.span.fromMs - a.span.fromMs);
  return [...new Map(latestFirst.map((history) => [history.span.databaseId, history])).values()];
}

function historyOf(reader: BackupReader): History | undefined {
  const ranges = reader.restorable();
  const oldest = ranges[0];
  const newest = ranges.at(-1);
  const first = reader.content.snapshots[0]?.position;
  if (oldest === undefined || newest === undefined || first === undefined) {
    return undefined;
  }
  const { toMs, lastTxId } = newest;
  return { reader, first, span: { ...oldest, toMs, lastTxId, databaseId: idOf(reader), serverId: reader.serverId } };
}

/** A history, the one from which it was restored, and so on. */
async function lineageOf(history: History, all: readonly History[]): Promise<ReadonlySet<History>> {
  const lineage = new Set([history]);
  // The loop also visits what it adds.
  for (const later of lineage) {
    const others = all.filter((other) => !lineage.has(other));
    for (const parent of await parentsOf(later, others)) {
      lineage.add(parent);
    }
  }
  return lineage;
}

async function parentsOf(later: History, others: readonly History[]): Promise<History[]> {
  const { origin, serverId } = later.reader;
  if (origin === undefined) {
    const parent = await guessParent(later, others);
    return parent === undefined ? [] : [parent];
  }
  // A group can write a little more while one member replaces its database, but it never continues both.
  const isReplaced = ({ span }: History) => span.databaseId === origin.databaseId && span.serverId === serverId;
  return others.filter((other) => supersedes(later.reader, other.reader) || isReplaced(other));
}

/**
 * Terms and numbers can fit several backups, but a database has one parent. The newest one that has enough transactions is assumed, so
 * that an older one counts as unrelated, and causes a warning, unless that parent continues it. If that would mean that the restore has
 * dropped transactions, a newer backup is preferred whose missing transactions may have been written before the first snapshot.
 */
async function guessParent(later: History, others: readonly History[]): Promise<History | undefined> {
  const earlier = others.filter(({ span }) => span.fromMs <= later.span.fromMs);
  const possible: History[] = [];
  for (const history of earlier.toSorted((a, b) => b.span.fromMs - a.span.fromMs)) {
    if (await continues(later, history)) {
      possible.push(history);
    }
  }
  const newestWithin = (transactions: number) =>
    possible.find(({ span }) => later.first.txId <= span.lastTxId + transactions);
  const longEnough = newestWithin(1);
  if (longEnough === undefined) {
    return possible[0];
  }
  const dropsTransactions = later.first.txId <= longEnough.span.lastTxId;
  const sharesHash = later.first.term <= longEnough.reader.latestTerm;
  return dropsTransactions && !sharesHash ? newestWithin(maxTransactionsBeforeSnapshot) : longEnough;
}

/**
 * Whether a database was restored from a backup. A restore keeps the numbers and hashes of the transactions,
 * and begins the term after the last one of the backup. A new database starts with transaction 1.
 */
async function continues({ first }: History, { reader, span }: History): Promise<boolean> {
  if (first.term > reader.latestTerm) {
    // After an election, the term says less, so the numbers must show that the whole backup was continued.
    return first.txId > (first.term === reader.latestTerm + 1 ? span.firstTxId : span.lastTxId);
  }
  try {
    return await reader.leadsTo(first, first);
  } catch (error) {
    // Damage in another backup must not prevent a restore.
    if (isQuorateError(error) && error.code === 'BACKUP_CORRUPT') {
      return false;
    }
    throw error;
  }
}

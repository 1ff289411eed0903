/** Decides whether an application file is still the result of its log (I4). DESIGN.md has the cases and their reasons. */
import path from 'node:path';
import { QuorateError } from '../../errors/interface.ts';
import type { TransactionLog } from '../../log/interface.ts';
import { type FileState, fileState, nodeFileSystem as files, machine } from '../../runtime/interface.ts';
import { type AppliedPosition, positionInFile, positionWithoutWal, WalObserver } from '../../sqlite/interface.ts';
import { type CheckpointRecord, hashOf, hasRecordedState, isUntouched, readRecord } from './checkpoint-record.ts';

/** What another program has done to a file. While the writer has it open, it can be `moved` (deleted, renamed or replaced), or lose its WAL. */
export interface FileChange {
  readonly kind: 'changed' | 'deleted' | 'moved' | 'lost WAL';
  /** Whether the file had all transactions of the log before the change, so that a takeover loses none. */
  readonly wasComplete: boolean;
  /** Present if the file belongs to the log and lacks only its end, as after a kill between the two commits of a transaction. */
  readonly isBehind?: boolean;
}

export interface InspectedFile {
  readonly file: string;
  readonly contentDirectory: string;
  /** Undefined until a new database has one. */
  readonly log: TransactionLog | undefined;
  /** Present if the writer has the file open. */
  readonly observer?: WalObserver | undefined;
}

/** Returns undefined if only Quorate has changed the file. @throws QuorateError IO_ERROR, DISK_FULL, DATABASE_LOCKED */
export function inspectFile(inspected: InspectedFile): FileChange | undefined {
  const { file, contentDirectory, log } = inspected;
  if (isUntouched(contentDirectory, file)) {
    return undefined;
  }
  const record = readRecord(contentDirectory);
  const isClean = record.isClosed && record.txId === (log?.tip.txId ?? 0);
  const state = fileState(file);
  if (state === undefined) {
    return { kind: 'deleted', wasComplete: isClean };
  }
  if (isClean && record.state === undefined) {
    return { kind: 'changed', wasComplete: true };
  }
  const evidence = { ...inspected, record, state, isClean };
  if (record.isReplaying) {
    const position = positionInFile(file);
    return changeAt(typeof position === 'string' ? undefined : position, evidence);
  }
  return files.fileSizeSync(`${file}-wal`) === 0 ? inspectWithoutWal(evidence) : inspectWithWal(evidence);
}

interface Evidence extends InspectedFile {
  readonly record: CheckpointRecord;
  readonly state: FileState;
  /** Whether the file was closed at the end of the log. */
  readonly isClean: boolean;
}

/**
 * Whether the content is as recorded, judging by the metadata. Programs can set the time of modification back, so a new time of the status
 * change needs another explanation: new permissions, or a connection that is still open, as in a program that calls `chmod` at each start.
 */
function hasSameMetadata({ file, record: { state: recorded }, state }: Evidence): boolean {
  if (recorded === undefined) {
    return false;
  }
  const hasNewPermissions = (['owner', 'group', 'mode'] as const).some((name) => state[name] !== recorded[name]);
  const isExplained = hasNewPermissions || files.existsSync(`${file}-wal`);
  return hasRecordedState({ state: isExplained ? { ...recorded, changedMs: undefined } : recorded }, state);
}

function inspectWithoutWal(evidence: Evidence): FileChange | undefined {
  const { file, log, observer, record, state, isClean } = evidence;
  const hasSameSize = state.sizeBytes === record.state?.sizeBytes;
  const comparesHash = record.sha256 !== undefined && observer === undefined;
  if (comparesHash ? hasSameSize && hashOf(file) === record.sha256 : hasSameMetadata(evidence)) {
    return undefined;
  }
  if (isClean) {
    return { kind: 'changed', wasComplete: true };
  }
  const position = positionWithoutWal(file);
  if (typeof position === 'string' || !isInLog(position, log)) {
    return { kind: 'changed', wasComplete: false };
  }
  const wasComplete = position.txId === (log?.tip.txId ?? 0);
  // A power failure can take a new WAL away and set the timestamps back, and some platforms change the owner at each start.
  const isAsRecorded =
    hasSameSize && position.txId === record.txId && state.modifiedMs <= (record.state?.modifiedMs ?? 0);
  return isAsRecorded && !wasComplete && !comparesHash ? undefined : changeAt(position, evidence);
}

/** The change of a file that was not closed, judging by the position in it. */
function changeAt(position: AppliedPosition | undefined, { log, record, state }: Evidence): FileChange {
  if (position === undefined || !isInLog(position, log)) {
    return { kind: 'changed', wasComplete: false };
  }
  const wasComplete = position.txId === (log?.tip.txId ?? 0);
  const isSameFile = state.inode === record.state?.inode && position.txId >= record.txId;
  return { kind: 'changed', wasComplete, isBehind: !wasComplete && isSameFile };
}

/** SQLite would apply the WAL to any file at this path, and corrupt it. So the file is opened only if it is known to belong to the WAL. */
function inspectWithWal(evidence: Evidence): FileChange | undefined {
  const { file, isClean } = evidence;
  const isOpen = evidence.observer !== undefined;
  if (!hasSameMetadata(evidence) && !isExplainedByCheckpoint(evidence)) {
    return { kind: 'changed', wasComplete: isClean || (isOpen && checkpointedTxId(evidence) !== undefined) };
  }
  using opened = isOpen ? undefined : WalObserver.open(file);
  const observer = (evidence.observer ?? opened) as WalObserver;
  if (isWalOurs(observer, evidence)) {
    return undefined;
  }
  return isClean || isOpen ? { kind: 'changed', wasComplete: true } : changeAt(observer.position(), evidence);
}

function isWalOurs(observer: WalObserver, evidence: Evidence): boolean {
  switch (observer.lastWriter()) {
    case 'other':
      return false;
    case 'nobody':
      // If another program has checkpointed the open file and begun the WAL again, nothing shows what it has written before.
      return evidence.observer === undefined || hasSameMetadata(evidence);
    case 'quorate': {
      const position = observer.position();
      return position !== undefined && isInLog(position, evidence.log);
    }
  }
}

/** Whether the file differs from its record because of a checkpoint that is not recorded, or because it was copied with its WAL. */
function isExplainedByCheckpoint(evidence: Evidence): boolean {
  const { file, observer, record, state, isClean } = evidence;
  const txId = isClean ? undefined : checkpointedTxId(evidence);
  if (txId === undefined || observer !== undefined) {
    return txId !== undefined && txId > record.txId;
  }
  const { use } = record;
  return state.inode === record.state?.inode
    ? use?.isCheckpointing === true || use?.bootId !== machine.bootId || machine.bootId === ''
    : fileState(`${file}-wal`)?.inode !== use?.walInode;
}

/** The last transaction in the file without its WAL; undefined if that is from another history, or from before the record. */
function checkpointedTxId({ file, log, record }: Evidence): number | undefined {
  const position = positionWithoutWal(file);
  if (typeof position === 'string') {
    return position === 'unreadable' ? record.txId : undefined;
  }
  return position.txId >= record.txId && isInLog(position, log) ? position.txId : undefined;
}

/** Whether a file at this position belongs to the history of the log. A tool that empties all tables leaves no hash. */
export function isInLog({ txId, hash }: AppliedPosition, log: TransactionLog | undefined): boolean {
  const logged = log?.positionOf(txId);
  return txId === 0 || (logged !== undefined && hash !== undefined && Buffer.compare(logged.hash, hash) === 0);
}

/** What becomes of a changed file whose content comes from a primary or a bucket. */
export const changedCopyHint =
  'The change is not adopted: the file moves to saved and is copied again, at the next write or open at the latest. Change this database only through Quorate.';

/** The error with which a changed file is refused. Its details are the fields of the change. */
export function changedFileError(
  { file, contentDirectory }: Pick<InspectedFile, 'file' | 'contentDirectory'>,
  { kind, wasComplete }: FileChange,
): QuorateError {
  const details = { fileChange: kind, wasComplete };
  if (kind === 'moved') {
    const hint = 'Nothing was written. Close all connections to it, and open it again.';
    return new QuorateError('FILE_CHANGED', `${file} was deleted or replaced while it was open`, {
      hint,
      details,
    });
  }
  const what = kind === 'deleted' ? `${file} was deleted` : `another program has written to ${file}`;
  if (wasComplete) {
    const hint = 'Nothing was written. Try again, or else close all connections to it and open it again.';
    return new QuorateError('FILE_CHANGED', what, { hint, details });
  }
  const goal = kind === 'deleted' ? 'start with an empty database' : 'continue with the file as it is';
  return new QuorateError(
    'FILE_CHANGED',
    `${what} before it was closed, so its log may have transactions that it lacks`,
    {
      hint: `Stop all programs that have the file open, and try again. Otherwise, to keep those transactions, put the original file back. If it is lost, restore a backup, which may lack the last ones; the restore keeps the log. To ${goal}, delete ${path.dirname(contentDirectory)}, and ${file}-wal if it belongs to the original file.`,
      details,
    },
  );
}

/**
 * Makes whatever is in an application file the content of a lone primary. The new log begins after a transaction that stands for the whole
 * file and is in no log, so replicas and backups need a snapshot to continue.
 */
import path from 'node:path';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { TransactionLog } from '../../log/interface.ts';
import { fileState, hasHardLinks, refusesWrites, withInheritedOwner } from '../../runtime/interface.ts';
import {
  adoptInPlace,
  positionInFile,
  prepareApplicationFile,
  ReplicaConnection,
  readMultiPartOfFile,
} from '../../sqlite/interface.ts';
import { createFromFile } from '../content-filling.ts';
import {
  buildContent,
  contentPath,
  firstContent,
  logPath,
  type NewContent,
  readSettings,
  writeSettings,
} from '../database-files.ts';
import { runMaintenance, smallFileBytes } from '../file-work.ts';
import type { DatabaseSettings } from '../types.ts';
import { applyRecords, transactionsOf } from '../writer/recovery.ts';
import { readRecord, writeRecord } from './checkpoint-record.ts';
import { openLogOf } from './closed-file.ts';
import { changedFileError, inspectFile, isInLog } from './file-inspection.ts';
import { innerFilePath, linkedFile, writeLink } from './file-link.ts';
import { isLonePrimary } from './file-opening.ts';
import type { FileContext } from './file-placement.ts';
import { Lineage } from './lineage.ts';
import { requireClosedElsewhere, requireNoConnection, requireNoOtherWriter } from './other-users.ts';
import { isWalChosenFor, writeWalMode } from './wal-mode.ts';

/** What a takeover has found at the path. Only a `continued` file is known to descend from the newest state. */
export type FoundFile = 'continued' | 'behind' | 'deleted' | 'empty' | 'older' | 'unrelated';

export interface Takeover {
  readonly found: FoundFile;
  /** The last transaction of the state before the takeover. */
  readonly formerTxId: number;
}

/** Creates a closed primary from its application file. @throws QuorateError as `adoptInPlace` does */
export async function createInPlace(context: FileContext, settings: DatabaseSettings): Promise<void> {
  const { files, random } = context.runtime;
  const position = { txId: 1, term: settings.term, hash: random.bytes(32) };
  const isWal = isWalChosenFor(context.applicationFile.path);
  await buildFromFile(context, firstContent, { databaseId: random.bytes(16), position });
  writeWalMode(contentPath(context.directory, firstContent), { isWal });
  writeSettings(files, context.directory, { settings, content: firstContent });
}

/**
 * Continues a closed database with its changed application file, or with an empty one if that was deleted. Returns undefined if
 * the file is unchanged, or the database is no lone primary.
 * @throws QuorateError FILE_CHANGED if transactions could be lost; as `adoptInPlace` does
 */
export async function takeOverFile(context: FileContext): Promise<Takeover | undefined> {
  const { runtime, directory, name, applicationFile } = context;
  const { files, random, clock } = runtime;
  const { path: file } = applicationFile;
  const stored = readSettings(files, directory);
  const contentDirectory = contentPath(directory, stored.content);
  if (!isLonePrimary(stored.settings) || linkedFile(contentDirectory) === undefined) {
    return undefined;
  }
  // The check would apply a WAL, which may belong to another file.
  if (hasHardLinks(file) && !files.existsSync(`${file}-wal`)) {
    requireClosedElsewhere(file);
  }
  const { found, tipTxId, databaseId } = inspect(context, contentDirectory);
  if (found === undefined) {
    return undefined;
  }
  if (files.fileSizeSync(file) > 0 && readMultiPartOfFile(file, { name, databaseId }) !== undefined) {
    throw new QuorateError(
      'FILE_CHANGED',
      `another program has written to ${file}, which exchanges rows with other primaries`,
      {
        hint: 'Put the original file back, or restore a backup.',
      },
    );
  }
  const isWal = isWalChosenFor(file, contentDirectory);
  // The takeover changes the position in the file, so this record lets it begin again after a crash.
  writeRecord(contentDirectory, { txId: tipTxId, isClosed: true });
  const position = { txId: tipTxId + 1, term: stored.settings.term, hash: random.bytes(32) };
  const content = stored.content + 1;
  new Lineage(context, databaseId).markEnded(logPath(contentDirectory), tipTxId);
  await buildFromFile(context, content, { databaseId, position });
  writeWalMode(contentPath(directory, content), { isWal });
  // The change may be a mistake. Replicas keep their former content if they take the snapshot for a repair.
  const generation = Math.max(Math.floor(clock.nowMs()), (stored.repair?.generation ?? 0) + 1);
  const isLost = found === 'deleted' || found === 'empty';
  const repair = isLost ? { generation, txId: position.txId } : { generation, txId: tipTxId, isTakeover: true };
  writeSettings(files, directory, { ...stored, content, repair });
  Lineage.saveEndedLog(context, logPath(contentDirectory));
  return { found, formerTxId: tipTxId };
}

/** @throws QuorateError FILE_CHANGED if the file may lack transactions of the log */
function inspect(
  context: FileContext,
  contentDirectory: string,
): { readonly found: FoundFile | undefined; readonly tipTxId: number; readonly databaseId: Uint8Array } {
  const { path: file } = context.applicationFile;
  using log = openLogOf(context, contentDirectory);
  const ofLog = { tipTxId: log?.tip.txId ?? 0, databaseId: log?.databaseId ?? context.runtime.random.bytes(16) };
  const change = inspectFile({ file, contentDirectory, log });
  if (change === undefined || change.wasComplete) {
    return { ...ofLog, found: change && classify(file, log) };
  }
  if (change.isBehind && log !== undefined) {
    // The commits of the replay hide those of the other program in the WAL, so the record must show the change.
    writeRecord(contentDirectory, { ...readRecord(contentDirectory), isReplaying: true });
    const found = replayEnd(file, log);
    if (found !== undefined) {
      return { ...ofLog, found };
    }
  }
  throw changedFileError({ file, contentDirectory }, change);
}

function classify(file: string, log: TransactionLog | undefined): FoundFile {
  const state = fileState(file);
  if (state === undefined || state.sizeBytes === 0) {
    return state === undefined ? 'deleted' : 'empty';
  }
  // A file with a rollback journal is not in WAL mode, and only a writing connection could read it.
  const position = fileState(`${file}-journal`) === undefined ? positionInFile(file) : 'none';
  if (typeof position === 'string' || !isInLog(position, log)) {
    return 'unrelated';
  }
  return position.txId === (log?.tip.txId ?? 0) ? 'continued' : 'older';
}

/** Applies the transactions that a file lacks, all or none. Returns undefined if another program has changed the same rows, or the schema. */
function replayEnd(file: string, log: TransactionLog): FoundFile | undefined {
  using connection = ReplicaConnection.open(file);
  try {
    const last = applyRecords(connection, transactionsOf(log, connection.readPosition().txId, log.tip.txId));
    // The log can end with the first chunks of a transaction, which change nothing.
    return last === undefined ? 'continued' : 'behind';
  } catch (error) {
    if (refusesWrites(error) || asQuorateError(error).code === 'DATABASE_LOCKED') {
      throw error;
    }
    return undefined;
  } finally {
    connection.restoreTriggersBeforeClose();
  }
}

/** Durably creates a content folder for the application file. It is unused until the settings refer to it. */
async function buildFromFile(
  context: FileContext,
  content: number,
  start: Omit<NewContent, 'filePath'>,
): Promise<void> {
  const { runtime, directory, limits, applicationFile } = context;
  const { files } = runtime;
  const { path: file } = applicationFile;
  const { databaseId, position } = start;
  const adoption = { file, position, maxValueBytes: limits.maxValueBytes };
  const isSmall = files.fileSizeSync(file) <= smallFileBytes;
  const adoptHere = () => withInheritedOwner(file, () => adoptInPlace(adoption), directory);
  if (!(isSmall ? adoptHere() : await runMaintenance<boolean>({ task: 'adopt in place', ...adoption }))) {
    return await buildFromRows(context, content, start);
  }
  const state = fileState(file);
  const contentDirectory = contentPath(directory, content);
  files.syncDirectorySync(path.dirname(file));
  files.removeSync(contentDirectory);
  files.makeDirectorySync(contentDirectory);
  const options = { after: position, segmentSizeBytes: limits.logSegmentBytes };
  TransactionLog.createFiles(files, logPath(contentDirectory), databaseId, options);
  writeRecord(contentDirectory, { txId: position.txId, isClosed: true, state });
  writeLink(contentDirectory, file);
  files.syncDirectorySync(directory);
}

/** Imports a file that cannot be used as it is. The result takes its place when the database opens. */
async function buildFromRows(
  context: FileContext,
  content: number,
  start: Omit<NewContent, 'filePath'>,
): Promise<void> {
  const { files } = context.runtime;
  const directory = path.join(context.directory, 'import');
  const settings = { role: 'primary', term: start.position.term, replication: { enabled: false } } as const;
  const imported = { sqlitePath: context.applicationFile.path, databaseId: start.databaseId, settings };
  const requireMovable = content === firstContent ? requireNoConnection : requireNoOtherWriter;
  requireMovable(imported.sqlitePath);
  files.removeSync(directory);
  try {
    await createFromFile({ ...context, directory, applicationFile: undefined }, imported);
    const filePath = innerFilePath(contentPath(directory, firstContent));
    prepareApplicationFile(filePath, start.position);
    buildContent(context, content, { ...start, filePath });
  } finally {
    files.removeSync(directory);
  }
}

/**
 * Makes whatever is in an application file the content of a lone primary. The new log begins after a transaction that stands for the whole
 * file and is in no log, so replicas and backups need a snapshot to continue.
 */
import path from 'node:path';
import { QuorateError } from '../../errors/interface.ts';
import { TransactionLog } from '../../log/interface.ts';
import { fileState } from '../../runtime/interface.ts';
import { adoptInPlace, prepareApplicationFile, readMultiPartOfFile } from '../../sqlite/interface.ts';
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
import { writeRecord } from './checkpoint-record.ts';
import { changedFileError, type FileChange, inspectFile } from './file-inspection.ts';
import { innerFilePath, linkedFile, writeLink } from './file-link.ts';
import { isLonePrimary, openLogOf } from './file-opening.ts';
import type { FileContext } from './file-placement.ts';
import { Lineage } from './lineage.ts';

/** Creates a closed primary from its application file. @throws QuorateError as `adoptInPlace` does */
export async function createInPlace(context: FileContext, settings: DatabaseSettings): Promise<void> {
  const { files, random } = context.runtime;
  const position = { txId: 1, term: settings.term, hash: random.bytes(32) };
  await buildFromFile(context, firstContent, { databaseId: random.bytes(16), position });
  writeSettings(files, context.directory, { settings, content: firstContent });
}

/**
 * Continues a closed database with its changed application file, or with an empty one if that was deleted. Returns the change; undefined if
 * there is none, or the database is no lone primary.
 * @throws QuorateError FILE_CHANGED if transactions could be lost; as `adoptInPlace` does
 */
export async function takeOverFile(context: FileContext): Promise<FileChange | undefined> {
  const { runtime, directory, name, applicationFile } = context;
  const { files, random, clock } = runtime;
  const { path: file } = applicationFile;
  const stored = readSettings(files, directory);
  const contentDirectory = contentPath(directory, stored.content);
  if (!isLonePrimary(stored.settings) || linkedFile(contentDirectory) === undefined) {
    return undefined;
  }
  const { change, tipTxId, databaseId } = inspect(context, contentDirectory);
  if (change === undefined) {
    return undefined;
  }
  if (!change.wasComplete) {
    throw changedFileError({ file, contentDirectory }, change);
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
  // The takeover changes the position in the file, so this record lets it begin again after a crash.
  writeRecord(contentDirectory, { txId: tipTxId, isClosed: true });
  const position = { txId: tipTxId + 1, term: stored.settings.term, hash: random.bytes(32) };
  const content = stored.content + 1;
  new Lineage(context, databaseId).markEnded(logPath(contentDirectory), tipTxId);
  await buildFromFile(context, content, { databaseId, position });
  // A deletion may be a mistake. Replicas keep their former content if they take the snapshot for a repair.
  const generation = Math.max(Math.floor(clock.nowMs()), (stored.repair?.generation ?? 0) + 1);
  const repair = change.kind === 'deleted' ? { generation, txId: position.txId } : stored.repair;
  writeSettings(files, directory, { ...stored, content, repair });
  Lineage.saveEndedLog(context, logPath(contentDirectory));
  return change;
}

function inspect(
  context: FileContext,
  contentDirectory: string,
): { readonly change: FileChange | undefined; readonly tipTxId: number; readonly databaseId: Uint8Array } {
  using log = openLogOf(context, contentDirectory);
  return {
    change: inspectFile({ file: context.applicationFile.path, contentDirectory, log }),
    tipTxId: log?.tip.txId ?? 0,
    databaseId: log?.databaseId ?? context.runtime.random.bytes(16),
  };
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
  if (!(isSmall ? adoptInPlace(adoption) : await runMaintenance<boolean>({ task: 'adopt in place', ...adoption }))) {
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

/** Puts the files of restored databases where their application expects them, because programs check whether a file exists. */
import path from 'node:path';
import { isRootDirectory, ownFileOf, rootDatabaseName } from '../../../config/interface.ts';
import { holdsInTime, makeSharedDirectory } from '../../../runtime/interface.ts';
import { ReadConnection } from '../../../sqlite/interface.ts';
import { defaultDatabaseName } from '../../basics/settings/database-names.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import type { Node } from '../../startup/lifecycle/node.ts';

/** The table in `defaultdb` with the relative paths of the files under a root. It is backed up with them. */
export const fileListTable = 'files';

/** How long the move of a primary's file waits for running requests and uploads, and how often it checks, in milliseconds. */
const unusedPolling = { limitMs: 2_000, tickMs: 5 } as const;

export interface ListedFile {
  readonly relativePath: string;
  /** Whether the program has deleted the file. Its backup remains. */
  readonly isDeleted: boolean;
}

/** The files under the root of a node, by the names of their databases. */
export async function listedFiles({ databases }: Node): Promise<Map<string, ListedFile>> {
  const list = databases.find(defaultDatabaseName);
  if (list === undefined) {
    return new Map();
  }
  await list.openIfPending();
  using connection = ReadConnection.open((await list.wake()).filePath);
  const exists = connection.get('SELECT 1 FROM sqlite_schema WHERE name = ?', [fileListTable]) !== undefined;
  const rows = exists ? connection.all(`SELECT path, is_deleted FROM ${fileListTable}`) : [];
  const listed = rows.map((row) => ({ relativePath: String(row['path']), isDeleted: row['is_deleted'] === 1 }));
  return new Map(listed.filter(isBelowRoot).map((file) => [rootDatabaseName(file.relativePath), file]));
}

/** Whoever can write to the list must not be able to replace files outside of the root. */
function isBelowRoot({ relativePath }: ListedFile): boolean {
  return relativePath.split(/[\\/]/).every((part) => part !== '' && part !== '..');
}

/**
 * Moves the content of an existing database to its application file, unless it is there.
 * @param relativePath see `FileRegistry`
 * @throws QuorateError why the database cannot be opened
 */
export async function placeDatabase(node: Node, name: string, relativePath: string): Promise<void> {
  const managed = node.databases.get(name);
  makeSharedDirectory(path.join(node.options.directory, '..', path.dirname(relativePath)));
  if (node.applicationFiles.add(name, relativePath)) {
    await managed.openIfPending();
    if ((await managed.wake()).applicationFile === undefined) {
      await moveToFile(node, managed);
    }
  }
}

/** The content moves when its database opens. The primary of a group needs another election afterwards, unless it was unused. */
async function moveToFile({ groups, runtime }: Node, managed: ManagedDatabase): Promise<void> {
  const membership = groups?.find(managed.name);
  // A running election may make this copy the primary.
  await membership?.runExclusive(async () => {});
  // This wait precedes the lock, because whoever uses the database may need that lock to finish.
  await holdsInTime(runtime, unusedPolling, () => !membership?.isLeading || managed.unusedMs !== undefined);
  const move = async () => {
    if (membership?.isLeading) {
      await managed.reopenIfUnused();
    }
    if ((await managed.wake()).applicationFile === undefined) {
      await managed.replaceContent(async () => {});
      managed.require();
    }
  };
  await (membership?.runExclusive(move) ?? move());
}

/**
 * Call this after a restore into a data directory. It does nothing in that of a server.
 * @param options.isWholeNode whether all backups were restored, which include those of deleted files
 * @returns a warning for each of these
 */
export async function placeRestoredFiles(
  node: Node,
  { isWholeNode }: { readonly isWholeNode: boolean },
): Promise<readonly string[]> {
  const directory = path.resolve(node.options.directory);
  const { applicationFiles, databases, runtime } = node;
  const ownFile = ownFileOf(directory);
  // The directory of a server can end with the same suffix, but hardly after the extension of a file.
  const hasOwnFile =
    ownFile !== undefined && (path.extname(ownFile) !== '' || runtime.files.existsSync(`${directory}.json`));
  const ofOwnFile = new Map(hasOwnFile ? [[applicationFiles.ownName, { relativePath: '', isDeleted: false }]] : []);
  const warnings: string[] = [];
  const { ownName } = applicationFiles;
  if (hasOwnFile && !databases.has(ownName)) {
    warnings.push(
      `${ownFile} was not restored, because its database is named ${ownName}. If the file had another name before, restore that database with --as ${ownName}`,
    );
  }
  for (const [name, { relativePath, isDeleted }] of isRootDirectory(directory) ? await listedFiles(node) : ofOwnFile) {
    if (!databases.has(name) || applicationFiles.has(name)) {
      continue;
    }
    if (isDeleted && isWholeNode) {
      await databases.delete(name);
      warnings.push(
        `${relativePath} is left out, because it was deleted or renamed. To get it: quorate restore ${name}`,
      );
    } else {
      await placeDatabase(node, name, relativePath);
    }
  }
  return warnings;
}

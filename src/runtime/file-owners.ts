/**
 * Gives what root creates to the owner of its folder, as SQLite gives a WAL to the owner of its database. A command that runs with `sudo` or
 * `docker exec` would otherwise lock the application's user out of its own data. For other users, no function here changes an owner.
 *
 * A change of the owner that fails is ignored, as in SQLite: some file systems and containers allow none, and the file is usable without it.
 */
import fs from 'node:fs';
import path from 'node:path';
import process from 'node:process';

const rootId = 0;

/** On Linux, a path below this folder reaches an open folder, whatever has happened to its name. */
const descriptorFolder = '/proc/self/fd';

/** Whether this process has the permissions of root. */
export function isRoot(): boolean {
  return process.geteuid?.() === rootId;
}

/**
 * Gives an entry that this process has created to the user and group of its folder. Never follows a symbolic link at `created`.
 * @param model a file or folder whose owner counts instead of the folder's. If it is missing, nothing changes
 */
export function inheritOwner(created: string, model?: string): void {
  try {
    if (isRoot() && (model !== undefined || fs.statSync(path.dirname(created)).uid !== rootId)) {
      changeOwner(created, model);
    }
  } catch {
    // The entry keeps its owner.
  }
}

/** The folder stays open, so that its owner cannot redirect the change by replacing it with a link after the check. */
function changeOwner(created: string, model: string | undefined): void {
  const folder = fs.openSync(path.dirname(created), fs.constants.O_RDONLY | fs.constants.O_DIRECTORY);
  try {
    const { uid, gid } = model === undefined ? fs.fstatSync(folder) : fs.statSync(model);
    const entry = fs.existsSync(descriptorFolder) ? `${descriptorFolder}/${folder}/${path.basename(created)}` : created;
    const stats = fs.lstatSync(entry);
    // A file with a second name is not new, and may also be in a folder of somebody else.
    const hasOneName = stats.isDirectory() || stats.nlink === 1;
    if (hasOneName && stats.uid !== uid) {
      fs.lchownSync(entry, uid, gid);
    }
  } finally {
    fs.closeSync(folder);
  }
}

/**
 * Like `inheritOwnerRecursively`, but blocks the thread only if an owner must change. The content of a new folder is included, because
 * a concurrent caller may have created it while the folder still belonged to root, and has then left it unchanged.
 */
export async function inheritOwnerAsync(created: string): Promise<void> {
  if (isRoot() && (await fs.promises.stat(path.dirname(created))).uid !== rootId) {
    inheritOwnerRecursively(created);
  }
}

/** Runs an action that creates a file or folder if it is missing, as SQLite's `open` does. An existing one keeps its owner. */
export function withInheritedOwner<Result>(file: string, open: () => Result, model?: string): Result {
  const isNew = isRoot() && !fs.existsSync(file);
  const result = open();
  if (isNew) {
    inheritOwner(file, model);
  }
  return result;
}

/** Applies `inheritOwner` to a new folder that a child process or a concurrent caller has filled, and to everything in it. */
export function inheritOwnerRecursively(created: string): void {
  if (!isRoot()) {
    return;
  }
  inheritOwner(created);
  try {
    const stats = fs.lstatSync(created);
    if (stats.isDirectory() && stats.uid !== rootId) {
      for (const name of fs.readdirSync(created)) {
        inheritOwnerRecursively(path.join(created, name));
      }
    }
  } catch {
    // The entry has been removed, or was never created.
  }
}

/** The folders that a recursive `mkdir` has created, the outermost first. @param first what it has returned */
function createdFolders(first: string | undefined, folder: string): string[] {
  const isCreated = first !== undefined && folder.length >= path.resolve(first).length;
  return isCreated ? [...createdFolders(first, path.dirname(folder)), folder] : [];
}

/** Creates a folder and its parents, each with the owner of the one above. Throws the errors of `node:fs`. */
export function makeOwnedFolder(folder: string, mode: number): void {
  const absolute = path.resolve(folder);
  const first = fs.mkdirSync(absolute, { recursive: true, mode });
  for (const created of createdFolders(first, absolute)) {
    inheritOwner(created);
  }
}

/** Tells a folder from its copies. A rename, a new owner and another mount of its volume change nothing. */
import fs from 'node:fs';

/** The numbers are decimal texts, because they can have 64 bits. */
export interface FolderIdentity {
  readonly inode: string;
  /** Nanoseconds since 1970; absent if the file system does not tell. */
  readonly createdNs?: string | undefined;
}

/** Undefined if there is no such folder. */
export function folderIdentity(path: string): FolderIdentity | undefined {
  const before = fs.statSync(path, { bigint: true, throwIfNoEntry: false });
  if (before === undefined) {
    return undefined;
  }
  // Where there is no time of creation, Node.js gives 0 or the time of the last change. A quick copy has equal times too, until it changes.
  const found = before.birthtimeNs === before.ctimeNs ? afterChange(path, before) : before;
  const isKnown = found.birthtimeNs > 0n && found.birthtimeNs !== found.ctimeNs;
  return { inode: String(found.ino), ...(isKnown && { createdNs: String(found.birthtimeNs) }) };
}

function afterChange(path: string, before: fs.BigIntStats): fs.BigIntStats {
  try {
    fs.utimesSync(path, before.atime, before.mtime);
    return fs.statSync(path, { bigint: true });
  } catch {
    // The folder is read-only, or belongs to another user.
    return before;
  }
}

/**
 * Two new volumes give out the same inode numbers, and some network file systems give new ones at each mount, so the time of creation
 * comes first. Only on Linux is it enough, because elsewhere a program that copies a folder can set it.
 */
export function isSameFolder(one: FolderIdentity, other: FolderIdentity, platform = process.platform): boolean {
  if (one.createdNs === undefined || other.createdNs === undefined) {
    return one.inode === other.inode;
  }
  return one.createdNs === other.createdNs && (platform === 'linux' || one.inode === other.inode);
}

/** Other ways to a file than its path: hard links, mounts and open descriptors. Only Linux lists the last two; see proc(5). */
import fs from 'node:fs';
import { ifPossible } from './machine.ts';

export function hasHardLinks(filePath: string): boolean {
  return (ifPossible(() => fs.statSync(filePath).nlink) ?? 0) > 1;
}

/** Index of the mount point in a line of `mountinfo`. */
const mountPointField = 4;

/** @param realPath without symbolic links */
export function isMountPoint(realPath: string): boolean {
  const escaped = realPath.replaceAll(/[ \t\n\\]/g, (blank) => `\\${blank.charCodeAt(0).toString(8).padStart(3, '0')}`);
  const lines = ifPossible(() => fs.readFileSync('/proc/self/mountinfo', 'utf8').split('\n')) ?? [];
  return lines.some((line) => line.split(' ')[mountPointField] === escaped);
}

/** An open descriptor of a file. */
export interface FileUser {
  readonly processId: number;
  readonly mayWrite: boolean;
}

/** Finds who has a file open, as `fuser` does. Processes of other users and containers may be invisible. */
export function* usersOfFile(realPath: string): Generator<FileUser, undefined> {
  const list = (directory: string) => ifPossible(() => fs.readdirSync(directory)) ?? [];
  const inode = ifPossible(() => fs.statSync(realPath).ino);
  for (const processId of inode === undefined ? [] : list('/proc').map(Number).filter(Number.isInteger)) {
    for (const descriptor of list(`/proc/${processId}/fd`)) {
      const link = `/proc/${processId}/fd/${descriptor}`;
      // The path is compared first, because `stat` can hang on the file of an unreachable NFS server.
      if (ifPossible(() => fs.readlinkSync(link) === realPath && fs.statSync(link).ino === inode)) {
        const mode = ifPossible(() => fs.lstatSync(link).mode) ?? 0;
        yield { processId, mayWrite: (mode & fs.constants.S_IWUSR) !== 0 };
      }
    }
  }
}

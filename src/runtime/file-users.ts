/** Other ways to a file than its path: hard links, mounts and open descriptors. Only Linux lists the last two; see proc(5). */
import fs from 'node:fs';
import path from 'node:path';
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

/**
 * The mount point at or above a path that the machine is configured to have, but where nothing is mounted now.
 * @param realPath without symbolic links
 * @param table a file in the format of fstab(5)
 */
export function findAbsentMount(realPath: string, table = '/etc/fstab'): string | undefined {
  const lines = ifPossible(() => fs.readFileSync(table, 'utf8').split('\n')) ?? [];
  const unescaped = (field: string) =>
    field.replaceAll(/\\([0-7]{3})/g, (_escape, octal) => String.fromCharCode(Number.parseInt(octal, 8)));
  // The pattern leaves out `/`, which is not listed as mounted in a chroot.
  return lines
    .flatMap((line) => /^\s*[^#\s]\S*\s+(\/\S+)/.exec(line)?.[1] ?? [])
    .map((field) => path.resolve(unescaped(field)))
    .find((point) => `${realPath}/`.startsWith(`${point}/`) && !isMountPoint(point));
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

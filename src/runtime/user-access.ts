/** Decides what another user may do with a path, by the permission bits. Access control lists and directory services are not read. */
import fs from 'node:fs';
import path from 'node:path';
import { ifPossible } from './machine.ts';

const { R_OK, W_OK, X_OK } = fs.constants;

/** The fields of each line of passwd(5) or group(5). */
function entriesOf(file: string): string[][] {
  const text = ifPossible(() => fs.readFileSync(file, 'utf8')) ?? '';
  return text.split('\n').map((line) => line.split(':'));
}

function isMember(userId: number, groupId: number): boolean {
  const [name, , , primary] = entriesOf('/etc/passwd').find(([, , id]) => id === `${userId}`) ?? [];
  const [, , , members = ''] = entriesOf('/etc/group').find(([, , id]) => id === `${groupId}`) ?? [];
  return name !== undefined && (primary === `${groupId}` || members.split(',').includes(name));
}

/** A missing entry permits everything, so its folder decides. A symbolic link permits nothing. */
function permits(userId: number, entry: string, wanted: number): boolean {
  const stats = fs.lstatSync(entry, { throwIfNoEntry: false });
  if (stats === undefined) {
    return true;
  }
  const ofOthers = () => (isMember(userId, stats.gid) ? stats.mode >> 3 : stats.mode);
  const granted = stats.uid === userId ? stats.mode >> 6 : ofOthers();
  return !stats.isSymbolicLink() && (granted & wanted) === wanted;
}

function mayReach(userId: number, entry: string): boolean {
  const folder = path.dirname(entry);
  return folder === entry || (mayReach(userId, folder) && permits(userId, folder, X_OK));
}

/** @param realPath absolute, and without symbolic links */
export function mayUserRead(userId: number, realPath: string): boolean {
  return mayReach(userId, realPath) && permits(userId, realPath, R_OK);
}

/** Whether a user may read and write a file, and create files beside it. @param realPath as for `mayUserRead` */
export function mayUserWrite(userId: number, realPath: string): boolean {
  const folder = path.dirname(realPath);
  const mayCreate = fs.existsSync(folder) && permits(userId, folder, W_OK);
  return mayCreate && mayReach(userId, realPath) && permits(userId, realPath, R_OK | W_OK);
}

/** Finds the data directory of an application file: its own, or that of a root above it. */
import path from 'node:path';
import process from 'node:process';
import { ownDirectorySuffix, reservedDatabaseNames, rootDirectoryName } from '../../config/interface.ts';
import { fileState, nodeFileSystem as files, resolveLinks } from '../../runtime/interface.ts';

export interface FileLocation {
  /** Absolute, and without symbolic links. */
  readonly file: string;
  /** The data directory. The settings are in the file with the same name and `.json`. */
  readonly directory: string;
  /** The path below the root, with slashes; empty for a file with a directory of its own. */
  readonly relativePath: string;
}

/** @throws QuorateError IO_ERROR */
export function locateFile(given: string): FileLocation {
  const absolute = path.resolve(given);
  const file = resolveLinks(absolute);
  // Earlier versions have put the directory beside a symbolic link to the file.
  const link = file === absolute ? [] : [path.join(resolveLinks(path.dirname(absolute)), path.basename(absolute))];
  const own = [...link, file].map((one) => `${one}${ownDirectorySuffix}`).find(isOwnDirectoryUsed);
  const root = own === undefined ? findRoot(file) : undefined;
  if (root === undefined) {
    return { file, directory: own ?? `${file}${ownDirectorySuffix}`, relativePath: '' };
  }
  const relativePath = path.relative(root, file).split(path.sep).join('/');
  return { file, directory: path.join(root, rootDirectoryName), relativePath };
}

/** A refused first start leaves a directory with only the two built-in databases, which must not keep its file out of a root. */
function isOwnDirectoryUsed(directory: string): boolean {
  const isBuiltIn = (name: string) => reservedDatabaseNames.has(name);
  return files.existsSync(`${directory}.json`) || !files.listSync(path.join(directory, 'databases')).every(isBuiltIn);
}

/** The nearest directory above a file that is a root. Its data directory marks it also for processes that lack the variable. */
function findRoot(file: string): string | undefined {
  const variable = process.env['QUORATE_ROOT'];
  const configured = variable ? resolveLinks(path.resolve(variable)) : undefined;
  // Another user could otherwise redirect the backups, with settings in a directory such as /tmp.
  const trusted = [0, process.geteuid?.(), fileState(path.dirname(file))?.owner];
  const isMark = (mark: string) => trusted.includes(fileState(mark)?.owner ?? -1);
  for (let child = file; child !== path.dirname(child); child = path.dirname(child)) {
    const root = path.dirname(child);
    const directory = path.join(root, rootDirectoryName);
    if (
      root === configured ||
      isMark(`${directory}.json`) ||
      (isMark(directory) && files.existsSync(path.join(directory, 'node.json')))
    ) {
      return root;
    }
  }
  return undefined;
}

/** The names that connect an application file with its data directory and its database. */
import { createHash } from 'node:crypto';
import path from 'node:path';

/** The names of the databases that every node has, which no file gets. */
export const reservedDatabaseNames: ReadonlySet<string> = new Set(['systemdb', 'defaultdb']);

/** Ends the name of the data directory of a single file. */
export const ownDirectorySuffix = '-quorate';

/** The name of the data directory that all files under a root share. */
export const rootDirectoryName = 'quorate-files';

export function isRootDirectory(directory: string): boolean {
  return path.basename(directory) === rootDirectoryName;
}

/** The file that a data directory is named after, if any. */
export function ownFileOf(directory: string): string | undefined {
  return directory.endsWith(ownDirectorySuffix) ? directory.slice(0, -ownDirectorySuffix.length) : undefined;
}

/** Folder for the socket through which other processes of the same user reach the node of a data folder. */
export function processSocketFolder(directory: string): string {
  return path.join(directory, 'processes');
}

function withAllowedCharacters(text: string): string {
  return text.toLowerCase().replaceAll(/[^a-z0-9_-]+/g, '-');
}

/** The database of a file with a directory of its own: the name of the file without its extension, as far as that is allowed. */
export function ownDatabaseName(file: string): string {
  const name = withAllowedCharacters(path.parse(file).name).slice(0, 60);
  return /^[a-z0-9]/.test(name) && !reservedDatabaseNames.has(name) ? name : `file-${name}`.slice(0, 60);
}

/** The database of a file under a root: the readable end of its relative path, and a hash that tells similar paths apart. */
export function rootDatabaseName(relativePath: string): string {
  const hash = createHash('sha256').update(relativePath).digest('hex').slice(0, 20);
  return `${withAllowedCharacters(relativePath).slice(-42)}-${hash}`.replace(/^[_-]+/, '');
}

/** The link from a content folder to the application file that it has instead of `data.sqlite`. */
import path from 'node:path';
import { nodeFileSystem as files } from '../../runtime/interface.ts';

function linkPath(contentDirectory: string): string {
  return path.join(contentDirectory, 'application-file');
}

/** Where the SQLite file of a content is unless it is an application file. */
export function innerFilePath(contentDirectory: string): string {
  return path.join(contentDirectory, 'data.sqlite');
}

/** The application file of a content, if it has one. The link is written before the file is moved, so it counts only after that. */
export function linkedFile(contentDirectory: string): string | undefined {
  if (!files.existsSync(linkPath(contentDirectory)) || files.existsSync(innerFilePath(contentDirectory))) {
    return undefined;
  }
  return path.resolve(contentDirectory, Buffer.from(files.readFileSync(linkPath(contentDirectory))).toString());
}

/** Durably links a content to a file. @throws QuorateError IO_ERROR, DISK_FULL */
export function writeLink(contentDirectory: string, file: string): void {
  files.writeFileAtomicSync(linkPath(contentDirectory), Buffer.from(path.relative(contentDirectory, file)));
}

/** Durably moves a SQLite file, if it exists, and its journal and WAL. After a crash, none of these is left beside another file. */
export function moveWithWal(from: string, to: string): void {
  for (const suffix of ['', '-journal', '-wal', '-shm']) {
    if (files.existsSync(`${from}${suffix}`)) {
      files.renameSync(`${from}${suffix}`, `${to}${suffix}`);
    }
  }
  files.syncDirectorySync(path.dirname(to));
  files.syncDirectorySync(path.dirname(from));
}

/** Finds the data directory of an application file: its own, or that of a root above it. */
import path from 'node:path';
import process from 'node:process';
import {
  ownDatabaseName,
  ownDirectorySuffix,
  processSocketFolder,
  reservedDatabaseNames,
  rootDatabaseName,
  rootDirectoryName,
} from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import {
  fileState,
  nodeFileSystem as files,
  isWritable,
  refusesWrites,
  resolveLinks,
} from '../../runtime/interface.ts';
import { outsideRootProblem } from '../files/file-problems.ts';

export interface FileLocation {
  /** Absolute, and without symbolic links. */
  readonly file: string;
  /** The data directory. */
  readonly directory: string;
  /** Need not exist. */
  readonly settingsFile: string;
  /** The path below the root, with slashes; empty for a file with a directory of its own. */
  readonly relativePath: string;
  /** The name of a new database for a file with a directory of its own. */
  readonly ownName?: string;
  /** The symbolic link beside which the directory or the settings are, if any. */
  readonly link?: string | undefined;
  /** The root that the given path is under, although the file is not. */
  readonly missedRoot?: string | undefined;
}

const directoryOf = (name: string) => `${name}${ownDirectorySuffix}`;
const settingsOf = (name: string) => `${directoryOf(name)}.json`;
const linkNoteOf = (file: string) => `${directoryOf(file)}.link`;

/** All symbolic links to a file lead to the same directory. @throws QuorateError IO_ERROR */
export function locateFile(given: string): FileLocation {
  const absolute = path.resolve(given);
  const file = resolveLinks(absolute);
  const opened = file === absolute ? file : path.join(resolveLinks(path.dirname(absolute)), path.basename(absolute));
  const remembered = rememberedLink(file) ?? opened;
  const configured = [...new Set([opened, file, remembered])].find((name) => files.existsSync(settingsOf(name)));
  const used = nameWithDatabase(new Set([remembered, opened, file]));
  const inRoot = used === undefined && configured !== file ? rootLocation(file) : undefined;
  if (configured === undefined) {
    return inRoot ?? { ...ownLocation(file, used ?? file, undefined), missedRoot: missedRoot(absolute, file) };
  }
  if (inRoot && files.existsSync(path.join(inRoot.directory, 'databases', rootDatabaseName(inRoot.relativePath)))) {
    return inRoot;
  }
  const staysAtLink = files.existsSync(directoryOf(configured)) || !isWritable(path.dirname(file));
  return ownLocation(file, used ?? (staysAtLink ? configured : file), configured);
}

/** Earlier versions have put the directory beside a link, and a second one beside its target. A node that runs decides between them. */
function nameWithDatabase(names: ReadonlySet<string>): string | undefined {
  const used = [...names].filter((name) => hasDatabase(directoryOf(name)));
  const isRunning = (name: string) => files.listSync(processSocketFolder(directoryOf(name))).length > 0;
  // A database that is not in the file has rows that the other directory lacks.
  const isInPlace = (name: string) => files.existsSync(path.join(directoryOf(name), 'files'));
  return (used.length > 1 && used.every(isInPlace) ? used.find(isRunning) : undefined) ?? used[0];
}

/** @param home and `configured` are the names of the file beside which its directory and its settings are */
function ownLocation(file: string, home: string, configured: string | undefined): FileLocation {
  const directory = directoryOf(home);
  const isNamed = files.existsSync(path.join(directory, 'databases', ownDatabaseName(home)));
  return {
    file,
    directory,
    settingsFile: settingsOf(configured ?? home),
    relativePath: '',
    // A bucket or a primary knows the database by the name that has the settings.
    ownName: ownDatabaseName(isNamed ? home : (configured ?? home)),
    link: [home, configured].find((name) => name !== file),
  };
}

function missedRoot(given: string, file: string): string | undefined {
  return given !== file && findRoot(file) === undefined ? findRoot(given) : undefined;
}

/**
 * A file that a link leads to outside of a root would lack the backup or the primary in the settings file of that root. Variables apply to
 * it anyway.
 * @throws QuorateError INVALID_ARGUMENT
 */
export function refuseMissedSettings({ file, missedRoot: root }: FileLocation): void {
  if (root !== undefined && files.existsSync(path.join(root, `${rootDirectoryName}.json`))) {
    const { code, message, hint } = outsideRootProblem(ownDatabaseName(file), file, root);
    throw new QuorateError(code, message, { hint });
  }
}

function rootLocation(file: string): FileLocation | undefined {
  const root = findRoot(file);
  if (root === undefined) {
    return undefined;
  }
  const directory = path.join(root, rootDirectoryName);
  const relativePath = path.relative(root, file).split(path.sep).join('/');
  return { file, directory, settingsFile: `${directory}.json`, relativePath };
}

/** A refused first start leaves a directory with only the two built-in databases, which must not keep its file out of a root. */
export function hasDatabase(directory: string): boolean {
  return files.listSync(path.join(directory, 'databases')).some((name) => !reservedDatabaseNames.has(name));
}

/** Lets programs that use another path find the directory and the settings beside a link. @throws QuorateError IO_ERROR */
export function rememberLink({ file, link }: FileLocation): void {
  const parent = path.dirname(file);
  if (link === undefined || link === rememberedLink(file) || !isWritable(parent)) {
    return;
  }
  try {
    files.writeFileAtomicSync(linkNoteOf(file), Buffer.from(path.relative(parent, link)), 0o644);
  } catch (error) {
    // A full disk must not prevent reads, and another process may have written the note at the same time.
    if (!refusesWrites(error) && rememberedLink(file) === undefined) {
      throw error;
    }
  }
}

/** Undefined also if that link is gone, or leads to another file now. */
function rememberedLink(file: string): string | undefined {
  if (!files.existsSync(linkNoteOf(file))) {
    return undefined;
  }
  const link = path.resolve(path.dirname(file), Buffer.from(files.readFileSync(linkNoteOf(file))).toString());
  return files.existsSync(path.dirname(link)) && resolveLinks(link) === file ? link : undefined;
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

import path from 'node:path';
import { ownDatabaseName, ownFileOf } from '../../../config/interface.ts';
import type { ApplicationFile } from '../../../database/interface.ts';
import { type FileSystem, fileState, isWritable, resolveLinks } from '../../../runtime/interface.ts';

/** The version of a data directory with application files. Earlier versions would not find the content of their databases. */
export const formatWithFiles = 2;

/**
 * Which databases of a data directory have application files. `files/NAME` has the path of one, relative to the root; it is empty for the
 * file that the directory is named after, so that both can be renamed together.
 */
export class FileRegistry {
  readonly #directory: string;
  readonly #files: FileSystem;
  readonly #paths = new Map<string, string>();
  /** The name that `ownName` has until the file is registered. */
  defaultOwnName: string;

  constructor(directory: string, files: FileSystem) {
    this.#directory = directory;
    this.#files = files;
    this.defaultOwnName = ownDatabaseName(ownFileOf(directory) ?? '');
    // A name with a dot is left from an interrupted write.
    const names = this.exists ? files.listSync(this.#folder).filter((name) => !name.includes('.')) : [];
    for (const name of names) {
      this.#paths.set(name, Buffer.from(files.readFileSync(path.join(this.#folder, name))).toString());
    }
  }

  get #folder(): string {
    return path.join(this.#directory, 'files');
  }

  get exists(): boolean {
    return this.#files.existsSync(this.#folder);
  }

  get names(): readonly string[] {
    return [...this.#paths.keys()];
  }

  /** The database of the file that the directory is named after. It keeps its name when that file is renamed. */
  get ownName(): string {
    return this.names[0] ?? this.defaultOwnName;
  }

  /** Whether the directory belongs to a single file, and that is registered. */
  get hasOwnFile(): boolean {
    return this.#paths.get(this.ownName) === '';
  }

  /** Durably gives that file another database. Its present one must not exist. @throws QuorateError IO_ERROR */
  changeOwnName(name: string): void {
    this.#files.renameSync(path.join(this.#folder, this.ownName), path.join(this.#folder, name));
    this.#files.syncDirectorySync(this.#folder);
    this.#paths.delete(this.ownName);
    this.#paths.set(name, '');
  }

  has(name: string): boolean {
    return this.#paths.has(name);
  }

  find(name: string): ApplicationFile | undefined {
    const relativePath = this.#paths.get(name);
    const file = relativePath === undefined ? undefined : this.#resolve(relativePath);
    const replacedDirectory = path.join(this.#directory, 'replaced');
    return file === undefined ? undefined : { path: file, replacedDirectory, isUnderRoot: relativePath !== '' };
  }

  #resolve(relativePath: string): string | undefined {
    const file = relativePath === '' ? ownFileOf(this.#directory) : path.join(this.#directory, '..', relativePath);
    return file && resolveLinks(file);
  }

  /**
   * Durably gives a database an application file, to which its content moves when it is next opened. Returns false if that path is not
   * suitable. @throws QuorateError IO_ERROR, DISK_FULL
   */
  add(name: string, relativePath: string): boolean {
    if (this.has(name)) {
      return true;
    }
    const file = this.#resolve(relativePath);
    if (file === undefined || !this.#isOnSameVolume(file)) {
      return false;
    }
    const files = this.#files;
    if (this.#paths.size === 0) {
      files.makeDirectorySync(this.#folder);
      files.writeFileAtomicSync(path.join(this.#directory, 'format'), Buffer.from(`${formatWithFiles}\n`));
    }
    files.writeFileAtomicSync(path.join(this.#folder, name), Buffer.from(relativePath));
    this.#paths.set(name, relativePath);
    return true;
  }

  /**
   * Whether the file is writable, and as durable as the data directory. If only the directory is a volume, or a link to a shared place, the
   * next container or release would not have the file. Two mounts of one device differ only in that nothing can be renamed between them.
   */
  #isOnSameVolume(file: string): boolean {
    const files = this.#files;
    const directory = this.#directory;
    const realParent = path.dirname(resolveLinks(directory));
    if (realParent !== resolveLinks(path.dirname(directory)) && realParent !== path.dirname(file)) {
      return false;
    }
    const probe = path.join(directory, 'work', 'probe');
    const moved = `${file}-probe.quorate`;
    try {
      files.replaceFileSync(probe, Buffer.from('\n'));
      const device = fileState(probe)?.device;
      files.renameSync(probe, moved);
      files.removeSync(moved);
      return !files.existsSync(file) || (fileState(file)?.device === device && isWritable(file));
    } catch {
      return false;
    }
  }
}

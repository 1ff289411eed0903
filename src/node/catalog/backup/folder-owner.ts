/**
 * Keeps a copy of a data folder away from the backups of the original. Both have the same ids and the same history, so whichever uploaded
 * first would continue a backup, and end the uploads of the other.
 *
 * A folder is recognized by what its file system says about it. Host names, paths and device numbers say nothing, because they change
 * when a container restarts with its volume, and can be equal on two machines.
 */
import * as v from 'valibot';
import type { ObjectStore } from '../../../backup/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { folderIdentity, isSameFolder, OptionalFile, type Runtime } from '../../../runtime/interface.ts';
import type { NodeDirectory } from '../../basics/data-directory/node-directory.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';

/** Maximum length of each list of stores. The oldest entries beyond it are dropped. */
const maxStores = 1_000;

const recordSchema = v.object({
  folder: v.object({ inode: v.string(), createdNs: v.optional(v.string()) }),
  /** Names of the stores that this folder has written to. */
  stores: v.array(v.string()),
  /** Only in a copy: those of the folders from which it descends. */
  storesOfOriginal: v.optional(v.array(v.string())),
});

type OwnerRecord = v.InferOutput<typeof recordSchema>;

interface FolderOwnerOptions {
  readonly directory: Pick<NodeDirectory, 'databasesPath' | 'backupOwnerPath'>;
  readonly runtime: Runtime;
  /** Resolves with the id of `systemdb` when that is open. */
  readonly readServerId: () => Promise<string | undefined>;
}

/** See the top of this file. */
export class FolderOwner {
  readonly #options: FolderOwnerOptions;
  readonly #file: OptionalFile<OwnerRecord>;
  #record: OwnerRecord;

  private constructor(options: FolderOwnerOptions, file: OptionalFile<OwnerRecord>, record: OwnerRecord) {
    this.#options = options;
    this.#file = file;
    this.#record = record;
  }

  /** A folder without a record is an original. Returns undefined if the folder is in no real file system, as in a simulation. */
  static open(options: FolderOwnerOptions): FolderOwner | undefined {
    const { directory, runtime } = options;
    const { databasesPath, backupOwnerPath: path } = directory;
    // The data folder itself can be a mount point, and files can be hard links to those of the original.
    const folder = folderIdentity(databasesPath);
    if (folder === undefined) {
      return undefined;
    }
    const parse = (value: unknown) => v.parse(recordSchema, value);
    const file = new OptionalFile({ runtime, path, subject: 'which backups belong to this folder', parse });
    const stored = file.read();
    if (stored === undefined) {
      const first = { folder, stores: [] };
      file.write(first);
      return new FolderOwner(options, file, first);
    }
    if (isSameFolder(stored.folder, folder)) {
      return new FolderOwner(options, file, { ...stored, folder });
    }
    const storesOfOriginal = [...(stored.storesOfOriginal ?? []), ...stored.stores].slice(-maxStores);
    return new FolderOwner(options, file, { folder, stores: [], storesOfOriginal });
  }

  /**
   * Notes that this folder writes to a store. Returns an error instead if it is a copy, and the original uses that store.
   * @throws the errors of the store
   */
  async claim(store: ObjectStore, signal: AbortSignal): Promise<QuorateError | undefined> {
    if (this.#record.stores.includes(store.name)) {
      return undefined;
    }
    if (await this.#isOfOriginal(store, signal)) {
      const message = `this data folder is a copy, and the backups in ${store.name} belong to the original`;
      return new QuorateError('BACKUP_CONFLICT', message, {
        hint: `Give the copy another backup-to. If it replaces the original, which will not run again, delete ${this.#options.directory.backupOwnerPath} and restart.`,
      });
    }
    // The time of creation is known only once a folder has changed, which a new one had not when it was opened.
    const folder = folderIdentity(this.#options.directory.databasesPath) ?? this.#record.folder;
    this.#record = { ...this.#record, folder, stores: [...this.#record.stores, store.name].slice(-maxStores) };
    this.#file.write(this.#record);
    return undefined;
  }

  async #isOfOriginal(store: ObjectStore, signal: AbortSignal): Promise<boolean> {
    const { storesOfOriginal } = this.#record;
    if (storesOfOriginal === undefined) {
      return false;
    }
    if (storesOfOriginal.includes(store.name)) {
      return true;
    }
    // The original may use the store under another URL, or only since it was copied.
    const serverIds = await store.folders(`${systemDatabaseName}/`, signal);
    return serverIds.includes((await this.#options.readServerId()) ?? '');
  }
}

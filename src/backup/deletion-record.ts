/*
 * The record that a user has deleted a database, without which its backup never expires. All records of a store are in one folder, and
 * their keys say everything, so one listing finds those that are due. Earlier versions ignore them.
 */
import * as v from 'valibot';
import { readAhead } from './backup-folder.ts';
import { BackupReader } from './backup-reader.ts';
import { seal, unseal } from './sealed-object.ts';
import type { ObjectStore, SealOptions } from './types.ts';

/** No database can have this name. */
export const deletionsFolder = 'quorate.deleted';

/** What identifies a backup in a store. */
export interface BackupId {
  readonly database: string;
  /** 32 hexadecimal digits. */
  readonly databaseId: string;
}

/** The times are milliseconds since 1970. */
export const deletionSchema = v.object({
  database: v.string(),
  databaseId: v.string(),
  deletedAtMs: v.number(),
  expiresAtMs: v.number(),
});

/** The deletion of a database. */
export type Deletion = v.InferOutput<typeof deletionSchema>;

const keyPattern = /^[^/]+\/([\w-]+)\.([0-9a-f]{32})\.([1-9]\d{0,14})\.([1-9]\d{0,14})$/;

function keyOf({ database, databaseId, deletedAtMs, expiresAtMs }: Deletion): string {
  return `${deletionsFolder}/${database}.${databaseId}.${deletedAtMs}.${expiresAtMs}`;
}

/** The deletions in one store. The methods throw the errors of the store. */
export class DeletionRecords {
  readonly #store: ObjectStore;
  readonly #seal: SealOptions;
  readonly #signal: AbortSignal | undefined;

  constructor(store: ObjectStore, sealOptions: SealOptions, signal?: AbortSignal) {
    this.#store = store;
    this.#seal = sealOptions;
    this.#signal = signal;
  }

  async add(deletion: Deletion): Promise<void> {
    const key = keyOf(deletion);
    await this.#store.create(key, await seal(key, { kind: 'deletion' }, new Uint8Array(), this.#seal), this.#signal);
  }

  /** All records, or those of one backup. */
  async list(backup?: BackupId): Promise<Deletion[]> {
    const found: Deletion[] = [];
    for await (const { key } of this.#store.list(`${deletionsFolder}/`, { signal: this.#signal })) {
      const [, database, databaseId = '', deletedAt, expiresAt] = keyPattern.exec(key) ?? [];
      const isWanted = backup === undefined || (backup.database === database && backup.databaseId === databaseId);
      if (database !== undefined && isWanted) {
        found.push({ database, databaseId, deletedAtMs: Number(deletedAt), expiresAtMs: Number(expiresAt) });
      }
    }
    return found;
  }

  async remove(deletion: Deletion): Promise<void> {
    await this.#store.delete(keyOf(deletion), this.#signal);
  }

  /**
   * Whether a record still exists, and its backup has no later transaction. A promoted replica has the id of its deleted primary, and
   * continues that backup.
   * @throws QuorateError BACKUP_CORRUPT, BACKUP_KEY_REQUIRED if the record was not made with the key of this node
   */
  async isFinal(deletion: Deletion): Promise<boolean> {
    const { database, databaseId, deletedAtMs } = deletion;
    const signal = this.#signal;
    const object = await this.#store.read(keyOf(deletion), signal);
    if (object === undefined) {
      return false;
    }
    await unseal(keyOf(deletion), object, this.#seal);
    const { newestMs } = await BackupReader.open(this.#store, database, { ...this.#seal, databaseId, signal });
    return newestMs <= deletedAtMs;
  }

  /** Deletes all objects of a backup, and returns their size in bytes. It can be repeated after an interruption. */
  async eraseBackup({ database, databaseId }: BackupId): Promise<number> {
    const signal = this.#signal;
    const folder = `${database}/${databaseId}/`;
    let erasedBytes = 0;
    // The manifests go first, so that a partly deleted backup is not offered for restores.
    for (const prefix of [`${folder}manifest/`, folder]) {
      const objects = await Array.fromAsync(this.#store.list(prefix, { signal }));
      await Array.fromAsync(readAhead(objects, ({ key }) => this.#store.delete(key, signal)));
      erasedBytes += objects.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
    }
    await this.#store.deleteFolder?.(folder, signal);
    return erasedBytes;
  }
}

/*
 * The record that a user has deleted a database, without which its backup never expires. All records of a store are in one folder, and
 * their keys say everything, so one listing finds those that are due. Earlier versions ignore them.
 */
import * as v from 'valibot';
import { readAhead } from './backup-folder.ts';
import { BackupReader } from './backup-reader.ts';
import { readDeparture } from './departure-record.ts';
import { seal, unseal } from './sealed-object.ts';
import type { ObjectStore, SealOptions } from './types.ts';

/** No database can have this name. */
export const deletionsFolder = 'quorate.deleted';

/** The expiry of a record that only keeps a database from being restored. */
export const neverMs = 999_999_999_999_999;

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
  /** How far the deleted copy had come. Absent for a group, all of whose copies are deleted. */
  end: v.optional(v.object({ term: v.number(), txId: v.number() })),
});

/** The deletion of a database. */
export type Deletion = v.InferOutput<typeof deletionSchema>;

const keyPattern = /^[^/]+\/([\w-]+)\.([0-9a-f]{32})\.([1-9]\d{0,14})\.([1-9]\d{0,14})(?:\.(\d+)\.(\d+))?$/;

function keyOf({ database, databaseId, deletedAtMs, expiresAtMs, end }: Deletion): string {
  const suffix = end === undefined ? '' : `.${end.term}.${end.txId}`;
  return `${deletionsFolder}/${database}.${databaseId}.${deletedAtMs}.${expiresAtMs}${suffix}`;
}

function lastTxIdOf({ content: { logs, snapshots } }: BackupReader): number {
  return Math.max(snapshots.at(-1)?.position.txId ?? 0, logs.at(-1)?.runs.at(-1)?.end.txId ?? 0);
}

/** Whether a backup has only transactions that were deleted. A promoted replica has the id of its former primary, and continues that backup. */
export function coversBackup({ deletedAtMs, end }: Deletion, reader: BackupReader): boolean {
  const { newestMs, latestTerm } = reader;
  return newestMs <= deletedAtMs && (end === undefined || (latestTerm <= end.term && lastTxIdOf(reader) <= end.txId));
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

  /**
   * Records the deletion of a backup as far as it goes now, if this store has it. The record never expires, so nothing is erased.
   * @param options.needsDeparture whether only a backup counts that its database has left; any other may be in use by another server
   */
  async addWithoutExpiry(
    { database, databaseId }: BackupId,
    nowMs: number,
    { needsDeparture = false } = {},
  ): Promise<void> {
    const reader = await BackupReader.open(this.#store, database, { ...this.#seal, databaseId, signal: this.#signal });
    if (needsDeparture ? (await readDeparture(reader)) !== undefined : reader.restorable().length > 0) {
      const deletedAtMs = Math.ceil(Math.max(nowMs, reader.newestMs));
      const end = { term: reader.latestTerm, txId: lastTxIdOf(reader) };
      await this.add({ database, databaseId, deletedAtMs, expiresAtMs: neverMs, end });
    }
  }

  /** All records, or those of one backup. */
  async list(backup?: BackupId): Promise<Deletion[]> {
    const found: Deletion[] = [];
    for await (const { key } of this.#store.list(`${deletionsFolder}/`, { signal: this.#signal })) {
      const [, database, databaseId = '', deletedAt, expiresAt, term, txId] = keyPattern.exec(key) ?? [];
      const isWanted = backup === undefined || (backup.database === database && backup.databaseId === databaseId);
      if (database !== undefined && isWanted) {
        const end = term === undefined ? undefined : { term: Number(term), txId: Number(txId) };
        found.push({ database, databaseId, deletedAtMs: Number(deletedAt), expiresAtMs: Number(expiresAt), end });
      }
    }
    return found;
  }

  async remove(deletion: Deletion): Promise<void> {
    await this.#store.delete(keyOf(deletion), this.#signal);
  }

  /**
   * Whether a record still exists, and covers its backup.
   * @throws QuorateError BACKUP_CORRUPT, BACKUP_KEY_REQUIRED if the record was not made with the key of this node
   */
  async isFinal(deletion: Deletion): Promise<boolean> {
    const { database, databaseId } = deletion;
    const signal = this.#signal;
    const object = await this.#store.read(keyOf(deletion), signal);
    if (object === undefined) {
      return false;
    }
    await unseal(keyOf(deletion), object, this.#seal);
    const reader = await BackupReader.open(this.#store, database, { ...this.#seal, databaseId, signal });
    return coversBackup(deletion, reader);
  }

  /** Deletes all objects of a backup, and returns their size in bytes. It can be repeated after an interruption. */
  async eraseBackup({ database, databaseId }: BackupId): Promise<number> {
    await this.#passOnToAncestors({ database, databaseId });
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

  /** Without the backup of a deleted database, those that it has superseded would look current again. They are marked, but never expire. */
  async #passOnToAncestors({ database, databaseId }: BackupId): Promise<void> {
    const signal = this.#signal;
    const ids = await this.#store.folders(`${database}/`, signal);
    const deletion = ids.length > 1 ? (await this.list({ database, databaseId })).at(-1) : undefined;
    if (deletion === undefined) {
      return;
    }
    const { origin } = await BackupReader.open(this.#store, database, { ...this.#seal, databaseId, signal });
    for (const { databaseId: ancestorId, ...end } of origin?.supersedes ?? []) {
      if (ids.includes(ancestorId)) {
        await this.add({ ...deletion, databaseId: ancestorId, expiresAtMs: neverMs, end });
      }
    }
  }
}

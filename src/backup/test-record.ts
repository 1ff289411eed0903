/*
 * The result of the last test restore is stored in the backup itself, so that every node that becomes the primary or the uploader finds
 * it. Records are numbered and never overwritten; the highest number counts. Earlier versions neither read nor delete them.
 */
import * as v from 'valibot';
import { type ErrorCode, isErrorCode } from '../errors/interface.ts';
import { folderFor, unlessDamaged } from './backup-folder.ts';
import { numberOf, testKey } from './objects.ts';
import type { BackupAccess } from './types.ts';

/** A later version may have written a code that this one does not know. */
const errorCode = v.pipe(
  v.string(),
  v.transform((code): ErrorCode => (isErrorCode(code) ? code : 'BACKUP_CORRUPT')),
);

const testSchema = v.object({
  /** When it ended, in milliseconds since 1970. */
  atMs: v.number(),
  /** The transaction at which the restored database was compared with the live one. */
  txId: v.number(),
  /** Why the backup cannot be trusted. */
  failure: v.optional(v.object({ code: errorCode, message: v.string(), hint: v.string(), atMs: v.number() })),
  /** Where a test first found that the backup differs from the database, as opposed to being damaged; 0 if none has. */
  differsAtTxId: v.optional(v.number(), 0),
  /** The node whose content that test compared. */
  differsFromNodeId: v.optional(v.string()),
});

/** The last test restore of a backup. */
export type BackupTest = v.InferOutput<typeof testSchema>;

/** Validates a `TestRecord`. */
export const testRecordSchema = v.object({
  seq: v.number(),
  /** Absent after a repair, which makes the earlier results obsolete. */
  test: v.optional(testSchema),
});

/** One version of what is known about the test restores of a backup. */
export type TestRecord = v.InferOutput<typeof testRecordSchema>;

/** The highest number in a backup, 0 without any, and that record unless it is damaged. @throws the errors of the store */
export async function readTestRecord(
  access: BackupAccess,
): Promise<{ readonly seq: number; readonly record: TestRecord | undefined }> {
  const folder = folderFor(access);
  const key = (await Array.fromAsync(folder.keys('test/'))).at(-1);
  if (key === undefined) {
    return { seq: 0, record: undefined };
  }
  const object = await unlessDamaged(key, () => folder.read(key));
  const parsed = v.safeParse(testRecordSchema, object?.header);
  return { seq: numberOf(key), record: parsed.success ? parsed.output : undefined };
}

/** Stores a record, unless its number is taken; returns whether it did. @throws the errors of the store */
export async function addTestRecord(access: BackupAccess, record: TestRecord): Promise<boolean> {
  const folder = folderFor(access);
  const content = { header: { kind: 'test', ...record }, body: new Uint8Array() };
  const { isNew } = await folder.create(testKey(folder.path, record.seq), content);
  if (isNew && record.seq > 2) {
    // Another node may still be reading the previous record. Without the permission to delete, old ones simply stay.
    await folder.delete(testKey(folder.path, record.seq - 2)).catch(() => {});
  }
  return isNew;
}

import * as v from 'valibot';
import { originSchema } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';

/*
 * Names and content of the objects of a backup. Each is sealed (`sealed-object.ts`), which adds the version of the format; `seal`
 * gets the header and the body of this file.
 *
 *   DATABASE/ID/log/SEQ                      one upload of the log
 *   DATABASE/ID/merged/FIRST-LAST-GENERATION several uploads, made for the manifest of that generation
 *   DATABASE/ID/manifest/GENERATION          everything that is needed, up to one upload
 *   DATABASE/ID/snapshot/SNAPSHOT/PART       8 MiB of a SQLite file, without a header
 *   DATABASE/ID/snapshot/SNAPSHOT/hashes     SHA-256 of each part
 *   DATABASE/ID/test/SEQ                     the result of the last test restore (`test-record.ts`)
 *   DATABASE/ID/zones/TIME                   the zones to which the database is restricted (`zone-record.ts`)
 *   quorate.deleted/DATABASE.ID.TIME.EXPIRY  a user has deleted the database (`deletion-record.ts`); without a group, .TERM.TXID follows
 */

/** Size of the parts of a SQLite file, except the last one. */
export const snapshotPartBytes = 8 * 1024 * 1024;

const bytes = v.custom<Uint8Array>((value) => value instanceof Uint8Array);
const count = v.pipe(v.number(), v.safeInteger(), v.minValue(0));
const position = v.object({ txId: count, term: count, hash: bytes });
const listOf = <Item extends v.GenericSchema>(item: Item) => v.pipe(v.array(item), v.readonly());

const runSchema = v.object({
  /** Number of its first upload. */
  seq: count,
  /**
   * The position before the first record. If earlier runs go beyond it, a failover has dropped their transactions after this
   * position.
   */
  after: position,
  end: position,
  /** Whether transactions before it are missing: then only snapshots from `after` on can be continued with it. */
  followsGap: v.boolean(),
  /** Times of the first and the last record, in milliseconds since 1970. */
  firstMs: v.number(),
  lastMs: v.number(),
  /** Size of the records. A run that only marks the end of a gap has none, and has the time of its upload. */
  sizeBytes: count,
});

/** Consecutive records of the log. */
export type LogRun = v.InferOutput<typeof runSchema>;

const storedLogSchema = v.object({
  key: v.string(),
  /** Size of the object. */
  sizeBytes: count,
  firstSeq: count,
  lastSeq: count,
  /** In the order in which they were uploaded. */
  runs: listOf(runSchema),
});

/** An object with records: one upload, or several that were merged. */
export type StoredLog = v.InferOutput<typeof storedLogSchema>;

const partRangeSchema = v.object({
  snapshotId: v.string(),
  /** Index of the first part in the file, from 0. */
  first: count,
  count,
});

/** Consecutive parts of a SQLite file, uploaded for this snapshot or an earlier one. */
export type PartRange = v.InferOutput<typeof partRangeSchema>;

const snapshotSchema = v.object({
  /** Later snapshots have higher ids. */
  id: v.string(),
  position,
  /** The last upload when it became part of the backup. A later run that starts before `position` drops its content. */
  seq: count,
  /** When it was made, in milliseconds since 1970. */
  atMs: v.number(),
  /** Size of the SQLite file. */
  sizeBytes: count,
  /** Size of its objects. */
  storedBytes: count,
  /** SHA-256 of the whole file, 32 bytes. */
  sha256: bytes,
  /** In the order of the file; `partKeys` has the keys. */
  parts: listOf(partRangeSchema),
});

export type StoredSnapshot = v.InferOutput<typeof snapshotSchema>;

/** Ends the id of a baseline snapshot. Earlier versions keep ids when they rewrite a manifest, but drop fields that they do not know. */
export const baselineSuffix = '-baseline';

/** Whether a snapshot may have other content than the records before it produce, see `baseline.ts`. */
export function isBaseline({ id }: Pick<StoredSnapshot, 'id'>): boolean {
  return id.endsWith(baselineSuffix);
}

const manifestSchema = v.object({
  generation: count,
  /** Uploads with a higher number are not listed here, but belong to the backup. */
  throughSeq: count,
  /** 16 bytes. */
  databaseId: bytes,
  /** See `BackupUploaderOptions`. Earlier versions do not write it. */
  serverId: v.optional(v.string()),
  /** Only for a restored database. Earlier versions do not write it. */
  origin: v.optional(originSchema),
  /** Whether only replicas outside a group have written the manifests. A node must not restore such a backup as a primary by itself. */
  isOfReplica: v.optional(v.boolean()),
  /** Set with `isOfReplica` when the primary that has written the backup becomes a replica, until a primary writes a manifest. */
  isDemoted: v.optional(v.boolean()),
  /** Whether the backup has ever had a baseline snapshot, or has begun with a log that needs none. */
  hasBaseline: v.optional(v.boolean()),
  /** Numbers of the uploads with which the latest primaries began. They are kept, so that a former primary finds its next number taken. */
  fences: v.optional(listOf(count)),
  madeMs: v.number(),
  logs: listOf(storedLogSchema),
  snapshots: listOf(snapshotSchema),
});

/** Everything that is needed of a backup, up to one upload of the log. */
export type Manifest = v.InferOutput<typeof manifestSchema>;

/** Header and body for `seal`. */
export interface ObjectContent {
  readonly header: object;
  readonly body: Uint8Array;
}

/** A run with its records, exactly as they are in the log. */
export interface RecordedRun extends LogRun {
  readonly records: Uint8Array;
}

/** Prefix of the keys of a database. */
export function folderOf(database: string, databaseId: Uint8Array): string {
  return `${database}/${Buffer.from(databaseId).toString('hex')}/`;
}

export function logKey(folder: string, seq: number): string {
  return `${folder}log/${padded(seq)}`;
}

export function mergedKey(folder: string, firstSeq: number, lastSeq: number, generation: number): string {
  return `${folder}merged/${padded(firstSeq)}-${padded(lastSeq)}-${padded(generation)}`;
}

export function manifestKey(folder: string, generation: number): string {
  return `${folder}manifest/${padded(generation)}`;
}

export function testKey(folder: string, seq: number): string {
  return `${folder}test/${padded(seq)}`;
}

export function zonesKey(folder: string, changedAtMs: number): string {
  return `${folder}zones/${padded(changedAtMs, 15)}`;
}

export function partKey(folder: string, snapshotId: string, part: number): string {
  return `${folder}snapshot/${snapshotId}/${padded(part, 6)}`;
}

export function hashesKey(folder: string, snapshotId: string): string {
  return `${folder}snapshot/${snapshotId}/hashes`;
}

/** Keys of the parts of a SQLite file, in order. */
export function* partKeys(
  folder: string,
  { parts }: Pick<StoredSnapshot, 'parts'>,
): Generator<string, void, undefined> {
  for (const { snapshotId, first, count } of parts) {
    for (let part = first; part < first + count; part += 1) {
      yield partKey(folder, snapshotId, part);
    }
  }
}

/** The number at the end of a key: `seq`, generation or part. */
export function numberOf(key: string): number {
  return Number(/\d+$/.exec(key)?.[0]);
}

/** Numbers have a fixed length, so that stores list them in order. */
export function padded(number: number, length = 12): string {
  return String(number).padStart(length, '0');
}

export function encodeRuns(runs: readonly RecordedRun[]): ObjectContent {
  return {
    header: { kind: 'log', runs: runs.map(({ records: _, ...run }) => run) },
    body: runs.length === 1 ? (runs[0] as RecordedRun).records : Buffer.concat(runs.map(({ records }) => records)),
  };
}

/** The records are views of the body. @throws QuorateError BACKUP_CORRUPT */
export function decodeRuns(key: string, { header, body }: ObjectContent): RecordedRun[] {
  let offset = 0;
  const runs = parsed(key, v.object({ kind: v.literal('log'), runs: listOf(runSchema) }), header).runs.map((run) => {
    const records = body.subarray(offset, offset + run.sizeBytes);
    offset += run.sizeBytes;
    return { ...run, records };
  });
  if (offset !== body.length) {
    throw malformed(key);
  }
  return runs;
}

export function encodeManifest(manifest: Manifest): ObjectContent {
  return { header: { kind: 'manifest', ...manifest }, body: new Uint8Array() };
}

/** @throws QuorateError BACKUP_CORRUPT */
export function decodeManifest(key: string, { header }: ObjectContent): Manifest {
  const { kind: _, ...manifest } = parsed(
    key,
    v.object({ kind: v.literal('manifest'), ...manifestSchema.entries }),
    header,
  );
  return manifest;
}

function parsed<Schema extends v.GenericSchema>(key: string, schema: Schema, header: object): v.InferOutput<Schema> {
  const result = v.safeParse(schema, header);
  if (!result.success) {
    throw malformed(key);
  }
  return result.output;
}

function malformed(key: string): QuorateError {
  return new QuorateError('BACKUP_CORRUPT', `${key} has an invalid content`, { details: { object: key } });
}

export interface DamagedObject {
  readonly key: string;
  readonly message: string;
}

/** What a backup consists of. */
export interface NewestContent {
  /** Of the last manifest, even if it is damaged; 0 if there is none. */
  readonly generation: number;
  /** If the newest one is damaged, the one before it: what it lists is kept. */
  readonly manifest: Manifest | undefined;
  /** The uploads that the manifest does not contain; without runs if they are damaged. */
  readonly recent: readonly StoredLog[];
  /** Manifests and recent uploads. */
  readonly damaged: readonly DamagedObject[];
  /** A time of the store's clock before the first request for this content, if that is known. */
  readonly completeAtMs?: number | undefined;
}

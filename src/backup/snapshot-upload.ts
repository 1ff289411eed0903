import { createHash } from 'node:crypto';
import type { SnapshotLease } from '../database/interface.ts';
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import { createBackoff, type Random, type Runtime } from '../runtime/interface.ts';
import { type BackupFolder, snapshotNumber } from './backup-folder.ts';
import { hashesKey, type PartRange, partKey, type StoredSnapshot, snapshotPartBytes } from './objects.ts';

const retryInitialMs = 1000;
const retryMaxMs = 60_000;

/** Number of attempts for each part of a snapshot. */
const maxAttempts = 10;

/** Maximum number of bytes that are read and hashed in one step. */
const pieceBytes = 1024 * 1024;

const hashBytes = 32;

interface SnapshotUpload {
  readonly folder: BackupFolder;
  readonly lease: SnapshotLease;
  readonly id: string;
  /** The newest snapshot of the backup; parts that have not changed since are used again. */
  readonly previous: StoredSnapshot | undefined;
  readonly runtime: Runtime;
  readonly signal: AbortSignal;
  /** Called after a temporary failure, before the part is uploaded again. */
  readonly onFailure?: (error: QuorateError) => void;
}

interface StoredPart {
  readonly hash: Uint8Array;
  readonly sizeBytes: number;
  /** The snapshot for which it was uploaded. */
  readonly snapshotId: string;
}

/** The id of the snapshot that follows `previous`. */
export function newSnapshotId(random: Random, previous: StoredSnapshot | undefined): string {
  const number = String(snapshotNumber(previous?.id) + 1).padStart(6, '0');
  return `${number}-${Buffer.from(random.bytes(4)).toString('hex')}`;
}

/** Uploads a SQLite file in parts. @throws the errors of the store and of the lease */
export async function uploadSnapshot(
  upload: SnapshotUpload,
): Promise<Pick<StoredSnapshot, 'sizeBytes' | 'storedBytes' | 'sha256' | 'parts'>> {
  const { lease, folder, id, previous } = upload;
  const { sizeBytes } = lease.header;
  const before = await partsOf(folder, previous);
  const buffer = Buffer.allocUnsafeSlow(Math.min(snapshotPartBytes, sizeBytes));
  const parts: StoredPart[] = [];
  for (let offset = 0; offset < sizeBytes; offset += snapshotPartBytes) {
    const content = buffer.subarray(0, sizeBytes - offset);
    const hash = await readPart(lease, content, offset);
    const known = before[parts.length];
    const isUnchanged = known !== undefined && Buffer.compare(known.hash, hash) === 0;
    const key = partKey(folder.path, id, parts.length);
    const create = () => folder.create(key, { header: { kind: 'part' }, body: content });
    parts.push(
      isUnchanged ? known : { hash, sizeBytes: (await withRetries(upload, create)).sizeBytes, snapshotId: id },
    );
  }
  const sizes = parts.map((part) => part.sizeBytes);
  const hashes = { header: { kind: 'hashes', sizes }, body: Buffer.concat(parts.map(({ hash }) => hash)) };
  await withRetries(upload, () => folder.create(hashesKey(folder.path, id), hashes));
  const storedBytes = sizes.reduce((sum, size) => sum + size, 0);
  return { sizeBytes, storedBytes, sha256: await lease.sha256(), parts: rangesOf(parts) };
}

async function withRetries<T>({ runtime, signal, onFailure }: SnapshotUpload, create: () => Promise<T>): Promise<T> {
  const backoff = createBackoff(runtime.random, retryInitialMs, retryMaxMs);
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await create();
    } catch (error) {
      const failure = asQuorateError(error);
      if (attempt === maxAttempts || !failure.retryable || signal.aborted) {
        throw failure;
      }
      onFailure?.(failure);
      await runtime.timers.sleep(backoff.nextDelayMs(), signal);
    }
  }
}

/** Fills `content`; returns its SHA-256. */
async function readPart(lease: SnapshotLease, content: Uint8Array, offset: number): Promise<Uint8Array> {
  const hash = createHash('sha256');
  for (let filled = 0; filled < content.length;) {
    const piece = content.subarray(filled, filled + pieceBytes);
    const count = await lease.read(piece, offset + filled);
    if (count === 0) {
      throw new QuorateError('IO_ERROR', 'the snapshot file has become shorter');
    }
    hash.update(piece.subarray(0, count));
    filled += count;
  }
  return hash.digest();
}

/** The parts of a stored snapshot; none if they are unknown. */
async function partsOf(folder: BackupFolder, snapshot: StoredSnapshot | undefined): Promise<StoredPart[]> {
  const hashes = snapshot && (await folder.find(hashesKey(folder.path, snapshot.id)));
  if (snapshot === undefined || hashes === undefined) {
    return [];
  }
  const { sizes = [] } = hashes.header as { readonly sizes?: readonly number[] };
  const owners = snapshot.parts.flatMap(({ snapshotId, count }) => Array.from({ length: count }, () => snapshotId));
  return owners.map((snapshotId, index) => ({
    hash: hashes.body.subarray(index * hashBytes, (index + 1) * hashBytes),
    sizeBytes: sizes[index] ?? 0,
    snapshotId,
  }));
}

function rangesOf(parts: readonly StoredPart[]): PartRange[] {
  const ranges: PartRange[] = [];
  for (const [index, { snapshotId }] of parts.entries()) {
    const last = ranges.at(-1);
    if (last?.snapshotId === snapshotId) {
      ranges[ranges.length - 1] = { ...last, count: last.count + 1 };
    } else {
      ranges.push({ snapshotId, first: index, count: 1 });
    }
  }
  return ranges;
}

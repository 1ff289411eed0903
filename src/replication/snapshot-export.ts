/**
 * The upstream's side of a snapshot transfer: chooses what to send, and throttles the transfer so that it does not slow down writes. A
 * new replica may be referred to a snapshot in a backup instead, and one that is refreshed on a schedule gets only the parts of the file
 * that differ.
 */

import type { ReplicationLimits } from '../config/interface.ts';
import type {
  ReplicationSource,
  ReplicaUser,
  SnapshotHeader,
  SnapshotLease,
  SnapshotSource,
} from '../database/interface.ts';
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import { offsetAfterTxId } from '../log/interface.ts';
import type {
  ExportSnapshotRequest,
  ExportSnapshotResponse,
  Position,
  SnapshotDifference,
  SnapshotRefresh,
} from '../proto/interface.ts';
import type { Runtime } from '../runtime/interface.ts';
import { holdsInTime } from '../runtime/interface.ts';
import { hasPosition } from './common-position.ts';
import { compress, estimateCompressionRatio, sampleBytes } from './compression.ts';
import { checkPieceBytes, comparePieces, type FilePart } from './file-pieces.ts';
import { checkPromisedTerm, negotiateProtocolVersion } from './handshake.ts';
import { maxBackupSnapshots } from './limits.ts';
import { SnapshotPacer } from './snapshot-pacer.ts';
import { hasWithdrawalAfter } from './withdrawn-history.ts';

/** Version of the snapshot format. */
export const snapshotFormat = 1;

/** Minimum delay for the rate limit, in milliseconds. */
const minThrottleMs = 50;

export interface SnapshotExportOptions {
  readonly source: ReplicationSource;
  /** The user of the replica. */
  readonly user: ReplicaUser;
  readonly snapshots: SnapshotSource;
  readonly limits: ReplicationLimits;
  readonly runtime: Runtime;
  /** Called when the replica has promised (durably voted for) a higher term than this database's. */
  readonly onHigherTerm?: ((term: number) => void) | undefined;
  /** Whether the replica may discard transactions that it has acknowledged, so that an earlier snapshot must not be shared with it. */
  readonly needsNewest?: boolean | undefined;
  /** Whether the replica needs the log before the snapshot, even that of a partial database. */
  readonly needsLog?: boolean | undefined;
  /** Sends a message; resolves when its buffer can be reused and the receiver accepts more. */
  readonly send: (message: NonNullable<ExportSnapshotResponse['message']>) => Promise<void>;
  /** Cancels the transfer. */
  readonly signal: AbortSignal;
}

/** Limits the speed of one transfer. */
interface Pacing {
  readonly pacer: SnapshotPacer;
  readonly beganMs: number;
  sentBytes: number;
}

/**
 * Sends a snapshot to one replica, starting at the requested offset. From now on, the log after the snapshot is kept for that
 * replica, unless it connects only at intervals.
 * @throws QuorateError PERMISSION_DENIED, WRONG_DATABASE, PROTOCOL_VERSION, STALE_TERM, OVERLOADED, DISK_FULL, CANCELLED
 */
export async function exportSnapshot(request: ExportSnapshotRequest, options: SnapshotExportOptions): Promise<void> {
  const { source, user, snapshots, send } = options;
  checkRequest(request, source);
  checkPromisedTerm(request, options);
  const { replicaId, replicaName, refresh } = request;
  const backup = await findUsableBackupSnapshot(request, options);
  if (backup !== undefined) {
    source.retainLogForReplica({ replicaId, replicaName, durableTxId: backup.txId }, user);
    await send({ $case: 'backup', value: backup });
    return;
  }
  // An empty `snapshotId` means that the replica has no interrupted copy to continue.
  const newestTxId = options.needsNewest && request.snapshotId === '' ? source.positions().applied : 0;
  // The lease keeps the snapshot while it is read. The second argument is a transaction that the snapshot must include.
  using lease = await snapshots.acquire(request.snapshotId, refresh ? refresh.committedTxId + 1 : newestTxId);
  const { header } = lease;
  const durableTxId = header.position.txId;
  source.retainLogForReplica({ replicaId, replicaName, durableTxId, refreshes: refresh !== undefined }, user);
  const isProvisional = await staysProvisional(header.position, request, options);
  const isResumed = header.snapshotId === request.snapshotId && request.offset <= header.sizeBytes;
  const offset = isResumed ? request.offset : 0;
  const pacing = newPacing(options);
  const parts = await partsToSend(lease, offset, refresh, async () => {
    throwIfCancelled(options.signal);
    await pacing.pacer.pauseForWriters();
  });
  if (refresh !== undefined) {
    const difference = await estimateDifference(lease, parts);
    await send({ $case: 'difference', value: difference });
    if (refresh.logBytes > 0 && refresh.logBytes <= difference.changedBytes) {
      // Marks the snapshot as completely read, so that it is not kept for another attempt.
      await lease.sha256();
      return;
    }
  }
  await send({ $case: 'header', value: { ...headerMessage(header, offset), isProvisional } });
  for (const part of parts) {
    if (part.isEqual) {
      await send({ $case: 'reuse', value: { offset: part.offset, sizeBytes: part.sizeBytes } });
      continue;
    }
    await sendPart(lease, part, pacing, { ...options, isCompressed: refresh !== undefined });
  }
  if (getsHistory(request, options)) {
    await sendHistory(header.position.txId, pacing, options);
  }
  await send({ $case: 'end', value: { sha256: Buffer.from(await lease.sha256()) } });
}

/** The log of a partial database has data that is no longer published, so only a replica that cannot do without gets it. */
function getsHistory({ withHistory }: ExportSnapshotRequest, { source, needsLog }: SnapshotExportOptions): boolean {
  return needsLog === true || (withHistory === true && !source.isPartial());
}

/** How long a snapshot waits for its commit. That may need the acknowledgement of the very replica that asks for it. */
const commitPolling = { limitMs: 1_000, tickMs: 10 } as const;

/** Whether a snapshot has uncommitted transactions even after a short wait. @throws QuorateError UNAVAILABLE if it cannot be sent */
async function staysProvisional(
  { txId }: { readonly txId: number },
  { acceptsProvisional }: ExportSnapshotRequest,
  { source, runtime }: SnapshotExportOptions,
): Promise<boolean> {
  const truncationCount = source.truncationCount();
  const isCommitted = await holdsInTime(runtime, commitPolling, () => source.positions().commit >= txId);
  if (truncationCount !== source.truncationCount() || !(isCommitted || acceptsProvisional)) {
    throw new QuorateError('UNAVAILABLE', `the snapshot has transaction ${txId}, which is not acknowledged`, {
      hint: 'The replica tries again. If writes wait for this replica, it needs a version that supports output-gate.',
    });
  }
  return !isCommitted;
}

/** Sends the log up to a snapshot. If its beginning is deleted meanwhile, this starts again; if it is damaged, the replica does without. */
async function sendHistory(lastTxId: number, pacing: Pacing, options: SnapshotExportOptions): Promise<void> {
  const { source, runtime, send } = options;
  const firstTxId = source.firstTxId();
  if (firstTxId > lastTxId) {
    return;
  }
  const reader = `snapshot ${runtime.random.next()}`;
  source.keep(reader, firstTxId);
  try {
    const start = await source.positionOf(firstTxId - 1);
    if (start !== undefined) {
      await send({ $case: 'historyStart', value: { ...start, hash: Buffer.from(start.hash) } });
      await sendRecords({ afterTxId: start.txId, throughTxId: lastTxId }, pacing, options);
    }
  } catch (thrown) {
    const { code, message } = asQuorateError(thrown);
    if (code === 'SNAPSHOT_REQUIRED' && source.firstTxId() > firstTxId) {
      return await sendHistory(lastTxId, pacing, options);
    }
    if (code !== 'SNAPSHOT_REQUIRED' && code !== 'LOG_CORRUPT') {
      throw thrown;
    }
    runtime.logger.warn({ code, error: message }, 'cannot send the log before a snapshot');
  } finally {
    source.keep(reader, undefined);
  }
}

async function sendRecords(
  { afterTxId, throughTxId }: { readonly afterTxId: number; readonly throughTxId: number },
  pacing: Pacing,
  options: SnapshotExportOptions,
): Promise<void> {
  const { source, limits, send, signal } = options;
  for (let sentTxId = afterTxId; sentTxId < throughTxId;) {
    const { bytes, lastTxId } = await source.read(sentTxId + 1, limits.snapshotChunkBytes);
    const records = lastTxId > throughTxId ? bytes.subarray(0, offsetAfterTxId(bytes, throughTxId)) : bytes;
    for (let offset = 0; offset < records.length; offset += limits.snapshotChunkBytes) {
      throwIfCancelled(signal);
      const piece = Buffer.from(records.subarray(offset, offset + limits.snapshotChunkBytes));
      await send({ $case: 'history', value: piece });
      await pace(piece.length, pacing, options);
    }
    sentTxId = lastTxId;
  }
}

/** Call this after each piece that was sent. */
async function pace(sentBytes: number, pacing: Pacing, options: SnapshotExportOptions): Promise<void> {
  pacing.sentBytes += sentBytes;
  await throttle(pacing, options);
  await pacing.pacer.pauseForWriters();
}

/** The newest snapshot in a backup that this log continues, without being too long or having withdrawn data. */
async function findUsableBackupSnapshot(
  { backups }: ExportSnapshotRequest,
  options: SnapshotExportOptions,
): Promise<Position | undefined> {
  const { source } = options;
  for (const position of backups.slice(0, maxBackupSnapshots)) {
    const isCommitted = position.txId <= source.positions().commit;
    if (isCommitted && (await hasPosition(source, position))) {
      const logBytes = source.tipBytes() - (await source.bytesAt(position.txId));
      const isUseless =
        isSlowerThanSnapshot(logBytes, options) ||
        (await hasWithdrawalAfter(position.txId, options, () => throwIfCancelled(options.signal)));
      return isUseless ? undefined : position;
    }
  }
  return undefined;
}

/** @throws QuorateError CANCELLED */
function throwIfCancelled(signal: AbortSignal): void {
  if (signal.aborted) {
    throw new QuorateError('CANCELLED', 'sending the snapshot was cancelled', { cause: signal.reason });
  }
}

/** Estimates the compressed sizes of the changed parts and of the whole file. */
async function estimateDifference(lease: SnapshotLease, parts: readonly FilePart[]): Promise<SnapshotDifference> {
  const changed = parts.filter(({ isEqual }) => !isEqual);
  const changedBytes = changed.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  const compressionRatio = await estimateCompressionRatio(async (place) => {
    const content = await readSample(lease, changed, Math.floor(place * changedBytes));
    return [content, await compress(content)];
  });
  return {
    changedBytes: Math.ceil(changedBytes * compressionRatio),
    fileBytes: Math.ceil(lease.header.sizeBytes * compressionRatio),
  };
}

/** Reads a sample that starts after `skippedBytes` of the parts. */
async function readSample(lease: SnapshotLease, parts: readonly FilePart[], skippedBytes: number): Promise<Uint8Array> {
  let restBytes = skippedBytes;
  for (const { offset, sizeBytes } of parts) {
    if (restBytes < sizeBytes) {
      const sample = Buffer.allocUnsafeSlow(Math.min(sampleBytes, sizeBytes - restBytes));
      return sample.subarray(0, await lease.read(sample, offset + restBytes));
    }
    restBytes -= sizeBytes;
  }
  return new Uint8Array();
}

/** The whole snapshot, or its parts in comparison with the file of a replica that is refreshed. */
async function partsToSend(
  lease: SnapshotLease,
  offset: number,
  refresh: SnapshotRefresh | undefined,
  pause: () => Promise<void>,
): Promise<FilePart[]> {
  const { sizeBytes } = lease.header;
  if (refresh === undefined || refresh.pieceBytes === 0) {
    return [{ offset, sizeBytes: sizeBytes - offset, isEqual: false }];
  }
  checkPieceBytes(refresh.pieceBytes);
  const file = { sizeBytes, read: (target: Uint8Array, at: number) => lease.read(target, at) };
  return await comparePieces(file, refresh, offset, pause);
}

function newPacing({ source, limits, runtime, signal }: SnapshotExportOptions): Pacing {
  const pacer = new SnapshotPacer({
    runtime,
    committedCount: () => source.positions().commit,
    toleratedWriteLoss: limits.snapshotWriteLossPercent / 100,
    signal,
  });
  return { pacer, beganMs: runtime.clock.monotonicMs(), sentBytes: 0 };
}

function checkRequest(request: ExportSnapshotRequest, source: ReplicationSource): void {
  const { databaseId } = request;
  negotiateProtocolVersion(request);
  const localId = source.databaseId;
  if (localId === undefined) {
    throw new QuorateError('UNAVAILABLE', 'this upstream is a replica that has not yet received data itself');
  }
  if (databaseId.length > 0 && Buffer.compare(databaseId, localId) !== 0) {
    throw new QuorateError('WRONG_DATABASE', 'the replica was copied from another database than this one', {
      hint: 'Check the upstream of the replica. To follow this one, export the data you need, then delete the replica and create it again.',
    });
  }
}

function headerMessage({ snapshotId, sizeBytes, databaseId, position }: SnapshotHeader, offset: number) {
  const { txId, term, hash } = position;
  return {
    snapshotId,
    sizeBytes,
    databaseId: Buffer.from(databaseId),
    position: { txId, term, hash: Buffer.from(hash) },
    format: snapshotFormat,
    offset,
  };
}

/**
 * Reads the next piece while one is being sent, alternating between two buffers: allocating a new one each time costs more in
 * garbage collection than reading and sending it.
 */
async function sendPart(
  lease: SnapshotLease,
  part: FilePart,
  pacing: Pacing,
  options: SnapshotExportOptions & { readonly isCompressed: boolean },
): Promise<void> {
  const { limits, send, signal, isCompressed } = options;
  const endByte = part.offset + part.sizeBytes;
  let spareBuffer = Buffer.allocUnsafeSlow(Math.min(limits.snapshotChunkBytes, part.sizeBytes));
  let nextRead = readPiece(lease, part.offset, endByte, Buffer.allocUnsafeSlow(spareBuffer.length));
  for (let { offset } = part; offset < endByte;) {
    const content = await nextRead;
    throwIfCancelled(signal);
    nextRead = readPiece(lease, offset + content.length, endByte, spareBuffer);
    const sent = isCompressed ? await compress(content) : content;
    await send({ $case: isCompressed ? 'compressedChunk' : 'chunk', value: { offset, content: sent } });
    spareBuffer = Buffer.from(content.buffer);
    offset += content.length;
    await pace(sent.length, pacing, options);
  }
}

/** Fills `readBuffer` from `offset`; returns the bytes read, none at `endByte`. @throws QuorateError IO_ERROR */
function readPiece(
  lease: SnapshotLease,
  offset: number,
  endByte: number,
  readBuffer: Buffer<ArrayBuffer>,
): Promise<Buffer<ArrayBuffer>> {
  const sizeBytes = Math.min(readBuffer.length, endByte - offset);
  const read = async () => {
    const content = readBuffer.subarray(0, sizeBytes);
    const count = sizeBytes === 0 ? 0 : await lease.read(content, offset);
    if (count === 0 && sizeBytes > 0) {
      throw new QuorateError('IO_ERROR', 'the snapshot file has become shorter');
    }
    return content.subarray(0, count);
  };
  const piece = read();
  // A cancelled transfer never awaits this read, whose failure must not become an unhandled rejection.
  piece.catch(() => {});
  return piece;
}

/** Waits as long as the rate limit requires. */
async function throttle({ sentBytes, beganMs }: Pacing, options: SnapshotExportOptions): Promise<void> {
  const { limits, runtime, signal } = options;
  if (limits.snapshotRateBytes > 0) {
    const dueMs = (sentBytes / limits.snapshotRateBytes) * 1000;
    const aheadMs = dueMs - (runtime.clock.monotonicMs() - beganMs);
    if (aheadMs > minThrottleMs) {
      await runtime.timers.sleep(aheadMs, signal);
    }
  }
}

type LogSizeContext = Pick<SnapshotExportOptions, 'source' | 'limits'>;

/**
 * Refuses to replay the log from its start if copying the database is faster, or if the database is partial (a publication: selected rows
 * and columns of another one), whose log has data that is no longer published.
 * @throws QuorateError SNAPSHOT_REQUIRED
 */
export function requireSnapshotIfPreferable(acceptsSnapshot: boolean, options: LogSizeContext): void {
  const { source } = options;
  const logBytes = source.logBytes();
  const isLongLog = acceptsSnapshot && isSlowerThanSnapshot(logBytes, options);
  if (source.positions().applied > 0 && (isLongLog || source.isPartial())) {
    const reason = isLongLog ? `is long (${logBytes} bytes)` : 'has data that is no longer published';
    throw new QuorateError('SNAPSHOT_REQUIRED', `a new replica starts with a snapshot, because the log ${reason}`, {
      hint: 'A replica that runs its own replicator copies it automatically.',
    });
  }
}

/** Whether receiving this much log takes longer than copying the database. */
function isSlowerThanSnapshot(logBytes: number, { source, limits }: LogSizeContext): boolean {
  // A log below `snapshotSeedBytes` is always replayed, however small the database is.
  return logBytes >= limits.snapshotSeedBytes && logBytes > source.databaseBytes();
}

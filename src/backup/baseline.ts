/*
 * A baseline snapshot is a complete snapshot whose content does not have to follow from the records before it. It corrects a backup
 * whose log lacks changes of the primary, or has a record that cannot be applied: restores of later states begin with it, and earlier
 * states stay as they are.
 *
 * The node that adds it need not be the uploader. It writes only the snapshot and one manifest, after the uploader has stored the log up
 * to that position. An uploader of any version notices the manifest when it tries to write the same generation.
 */
import { QuorateError } from '../errors/interface.ts';
import type { TxId } from '../log/interface.ts';
import { createBackoff } from '../runtime/interface.ts';
import { BackupChain, maxMergedBytes } from './backup-chain.ts';
import { newestUsable } from './backup-content.ts';
import { folderFor, newestManifest } from './backup-folder.ts';
import { contains, continuationOf } from './committed-log.ts';
import { baselineSuffix, isBaseline, type Manifest, type StoredSnapshot } from './objects.ts';
import { RetentionClock } from './retention-clock.ts';
import { retentionStartMs } from './retention-start.ts';
import { newSnapshotId, uploadSnapshot } from './snapshot-upload.ts';
import { limitsOf } from './store-limits.ts';
import type { BackupAccess } from './types.ts';

/** How often the snapshot is uploaded, and its manifest written, while the uploader adds others in between. */
const maxAttempts = 4;

/** How long the uploader may take beyond its interval, in milliseconds. */
const uploadLimitMs = 60_000;

/** How long another history must be found before it counts: an uploader can be ahead of this node's log for a moment. */
const conflictPatienceMs = 3000;

const pollInitialMs = 100;
const pollMaxMs = 2000;

export interface BaselineOptions extends BackupAccess {
  /** Called before each snapshot. Returns a transaction from which on the snapshots of the database have its present content. */
  readonly prepare: () => Promise<TxId>;
}

/** Whether a backup has had a baseline snapshot; `empty` if it has no manifest yet. @throws the errors of the store */
export async function baselineState(access: BackupAccess): Promise<'present' | 'missing' | 'empty'> {
  const { manifest } = await newestManifest(folderFor(access));
  if (manifest === undefined) {
    return 'empty';
  }
  return hasBaseline(manifest) ? 'present' : 'missing';
}

/** Whether the backup of a manifest has had a baseline snapshot. */
export function hasBaseline(manifest: Manifest): boolean {
  return manifest.hasBaseline === true || manifest.snapshots.some(isBaseline);
}

/**
 * Adds a baseline snapshot to a backup, and returns its last transaction. If this is interrupted, the backup is unchanged, and the
 * uploaded parts are deleted after its next snapshot.
 * @throws QuorateError BACKUP_UNAVAILABLE, BACKUP_REFUSED, BACKUP_CONFLICT, CANCELLED, and the errors of `prepare` and of snapshots
 */
export async function addBaseline(options: BaselineOptions): Promise<TxId> {
  for (let attempt = 1; attempt <= maxAttempts; attempt += 1) {
    const previous = (await awaitUpload(options, 0)).snapshots.at(-1);
    const snapshot = await upload(options, previous);
    if (snapshot !== undefined && (await publish(options, snapshot, previous))) {
      return snapshot.position.txId;
    }
  }
  throw new QuorateError('BACKUP_UNAVAILABLE', `the backup of ${options.database} kept changing during a snapshot`, {
    hint: 'Try again when there are fewer writes.',
  });
}

type UnlistedSnapshot = Omit<StoredSnapshot, 'seq'>;

/** Returns undefined if the database offers a snapshot that was begun too early. */
async function upload(
  options: BaselineOptions,
  previous: StoredSnapshot | undefined,
): Promise<UnlistedSnapshot | undefined> {
  const { store, snapshots, runtime, signal, prepare } = options;
  using _turn = await limitsOf(store).snapshots.acquire(1, signal);
  const fromTxId = await prepare();
  using lease = await snapshots.acquire('', fromTxId);
  const { position } = lease.header;
  if (position.txId < fromTxId) {
    return undefined;
  }
  const id = `${newSnapshotId(runtime.random, previous)}${baselineSuffix}`;
  const atMs = runtime.clock.nowMs();
  // No stored part is used again, because it may be damaged.
  const stored = await uploadSnapshot({ folder: folderFor(options), lease, id, previous: undefined, runtime, signal });
  return { id, position, atMs, ...stored };
}

/** Lists a snapshot in a new manifest. Returns false if another snapshot, a gap in the log or a failover has made it useless. */
async function publish(
  options: BaselineOptions,
  unlisted: UnlistedSnapshot,
  previous: StoredSnapshot | undefined,
): Promise<boolean> {
  const { source, store, settings, runtime, retentionClock = new RetentionClock(runtime), signal } = options;
  for (let attempt = 1; attempt <= maxAttempts; attempt += 1) {
    const chain = await awaitUpload(options, unlisted.position.txId);
    const snapshot = { ...unlisted, seq: chain.lastSeq };
    const isUsable =
      chain.snapshots.at(-1)?.id === previous?.id &&
      newestUsable({ logs: chain.logs, snapshots: [snapshot] }) !== undefined &&
      (await contains(source, snapshot.position));
    if (!isUsable) {
      return false;
    }
    using _share = await limitsOf(store).log.acquire(maxMergedBytes, signal);
    const nowMs = runtime.clock.nowMs();
    const { snapshotIntervalMs } = settings;
    const sinceMs = retentionStartMs(chain, retentionClock, options);
    const serverId = options.serverId?.();
    const isReplica = options.isReplica?.();
    const origin = options.origin?.();
    if (await chain.renew({ nowMs, sinceMs, snapshotIntervalMs, snapshot, serverId, origin, isReplica })) {
      return true;
    }
  }
  return false;
}

/**
 * Waits until a backup has a snapshot, and the log of this node up to a transaction, whichever node uploads it.
 * @throws QuorateError BACKUP_UNAVAILABLE, BACKUP_REFUSED, BACKUP_CONFLICT, CANCELLED
 */
export async function awaitUpload(access: BackupAccess, txId: TxId): Promise<BackupChain> {
  const { source, store, database, settings, runtime, signal } = access;
  const folder = folderFor(access);
  const backoff = createBackoff(runtime.random, pollInitialMs, pollMaxMs);
  const beganMs = runtime.clock.monotonicMs();
  for (let conflictSinceMs: number | undefined; ;) {
    const chain = await BackupChain.load(folder);
    const found = await continuationOf(source, folder, chain);
    if (found.kind === 'continues' && found.after.txId >= txId && chain.snapshots.length > 0) {
      return chain;
    }
    const nowMs = runtime.clock.monotonicMs();
    conflictSinceMs = found.kind === 'conflict' ? (conflictSinceMs ?? nowMs) : undefined;
    if (nowMs - (conflictSinceMs ?? nowMs) >= conflictPatienceMs) {
      throw new QuorateError('BACKUP_CONFLICT', `${store.name} has a backup of ${database} with another history`);
    }
    if (nowMs - beganMs >= settings.intervalMs + uploadLimitMs) {
      throw new QuorateError('BACKUP_UNAVAILABLE', `the log of ${database} was not uploaded to ${store.name} in time`, {
        hint: `See what delays the uploads: quorate backup status ${database} --wait`,
      });
    }
    await runtime.timers.sleep(backoff.nextDelayMs(), signal);
  }
}

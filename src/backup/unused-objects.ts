/** Deletes the objects of a backup that its manifests no longer list. */
import { mapConcurrently } from '../runtime/interface.ts';
import { type BackupFolder, MissingObject, snapshotNumber, unlessDamaged } from './backup-folder.ts';
import { decodeManifest, type Manifest, numberOf } from './objects.ts';

/** Age of a manifest at which the objects that it does not list are deleted. Until then, running restores may read them. */
export const unusedAgeMs = 60 * 60 * 1000;

/** Number of deletions at the same time. Half of the requests to a store stay free for uploads. */
const maxConcurrentDeletions = 16;

/**
 * The newest manifest that was made until a time, in milliseconds since 1970. The store is asked, because no process may live long enough
 * to see a manifest of its own grow old.
 */
export async function newestManifestUntil(folder: BackupFolder, untilMs: number): Promise<Manifest | undefined> {
  const keys = await Array.fromAsync(folder.keys('manifest/'));
  let found: Manifest | undefined;
  for (let low = 0, high = keys.length; low < high;) {
    const middle = (low + high) >> 1;
    const manifest = await readManifest(folder, keys[middle] as string);
    if (manifest === undefined) {
      keys.splice(middle, 1);
      high -= 1;
    } else if (manifest.madeMs <= untilMs) {
      found = manifest;
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return found;
}

/** Undefined if it is damaged, or another node has deleted it. */
async function readManifest(folder: BackupFolder, key: string): Promise<Manifest | undefined> {
  try {
    return await unlessDamaged(key, async () => decodeManifest(key, await folder.read(key)));
  } catch (error) {
    if (error instanceof MissingObject) {
      return undefined;
    }
    throw error;
  }
}

/** Deletes what was made for this manifest or an earlier one and is not listed in it. Later manifests do not need it either. */
export async function deleteUnused(folder: BackupFolder, manifest: Manifest): Promise<void> {
  const logs = new Set(manifest.logs.map(({ key }) => key));
  const unused: string[] = [];
  const deleteFound = () => mapConcurrently(unused.splice(0), maxConcurrentDeletions, (key) => folder.delete(key));
  for await (const key of folder.keys()) {
    if (!logs.has(key) && isOutdated(key.slice(folder.path.length), manifest)) {
      unused.push(key);
    }
    if (unused.length === maxConcurrentDeletions) {
      await deleteFound();
    }
  }
  await deleteFound();
}

/** `path`: kind, name and part. */
function isOutdated(path: string, { generation, throughSeq, snapshots, fences = [] }: Manifest): boolean {
  const [kind, name = '', part = ''] = path.split('/');
  switch (kind) {
    case 'log':
      return numberOf(name) <= throughSeq && !fences.includes(numberOf(name));
    case 'merged':
      return numberOf(name) <= generation;
    case 'manifest':
      return numberOf(name) < generation;
    case 'snapshot':
      return snapshotNumber(name) <= snapshotNumber(snapshots.at(-1)?.id) && !isListed(name, part, { snapshots });
    default:
      return false;
  }
}

function isListed(snapshotId: string, part: string, { snapshots }: Pick<Manifest, 'snapshots'>): boolean {
  const index = numberOf(part);
  const ranges = snapshots.flatMap(({ parts }) => parts).filter((range) => range.snapshotId === snapshotId);
  return part === 'hashes'
    ? snapshots.some(({ id }) => id === snapshotId)
    : ranges.some(({ first, count }) => index >= first && index < first + count);
}

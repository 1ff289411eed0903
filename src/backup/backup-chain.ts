import { isQuorateError } from '../errors/interface.ts';
import {
  type BackupContent,
  currentHistory,
  groupConsecutive,
  isCurrent,
  retained,
  stretchesOf,
} from './backup-content.ts';
import { type BackupFolder, newestContent, readAhead } from './backup-folder.ts';
import type { LogSection } from './committed-log.ts';
import {
  isBaseline,
  logKey,
  type Manifest,
  manifestKey,
  mergedKey,
  type NewestContent,
  numberOf,
  type RecordedRun,
  type StoredLog,
  type StoredSnapshot,
} from './objects.ts';

/** Number and size of uploads after which a new manifest merges them. A long manifest is written less often. */
const maxRecentLogs = 64;
const maxRecentBytes = 64 * 1024 * 1024;
const manifestLogsPerUpload = 16;

/**
 * Fewer uploads are merged if they span so many milliseconds. Whoever continues a backup first reads each unmerged upload, and after the
 * failure of a node that happens for hundreds of databases with few writes at once. The span keeps the manifests of busy databases rare.
 */
const earlyMerge = { maxRecentLogs: 16, minSpanMs: 60_000 } as const;

/** Number of former primaries whose next upload stays taken. */
const maxFences = 20;

/**
 * The content of a backup: the newest manifest and the uploads after it. All nodes that write to the backup number their objects
 * in one sequence and never overwrite one. So each of them notices what the others have written.
 */
export class BackupChain implements BackupContent {
  readonly #folder: BackupFolder;
  #manifest: Manifest | undefined;
  #generation: number;
  #recent: StoredLog[];

  /** @param known spares the requests */
  static async load(folder: BackupFolder, known?: NewestContent): Promise<BackupChain> {
    return new BackupChain(folder, known ?? (await newestContent(folder)));
  }

  private constructor(folder: BackupFolder, { manifest, generation, recent }: NewestContent) {
    this.#folder = folder;
    this.#manifest = manifest;
    this.#generation = generation;
    this.#recent = [...recent];
  }

  get manifest(): Manifest | undefined {
    return this.#manifest;
  }

  get logs(): readonly StoredLog[] {
    return [...(this.#manifest?.logs ?? []), ...this.#recent];
  }

  get snapshots(): readonly StoredSnapshot[] {
    return this.#manifest?.snapshots ?? [];
  }

  /** Keys of recent uploads that cannot be read. */
  get damaged(): readonly string[] {
    return this.#recent.filter(({ runs }) => runs.length === 0).map(({ key }) => key);
  }

  /** Number of the last upload. */
  get lastSeq(): number {
    return this.#recent.at(-1)?.lastSeq ?? this.#manifest?.throughSeq ?? 0;
  }

  /** Whether the next manifest should merge recent uploads. */
  get isLong(): boolean {
    const maxLogs = this.#recentSpanMs >= earlyMerge.minSpanMs ? earlyMerge.maxRecentLogs : maxRecentLogs;
    const limit = maxLogs + (this.#manifest?.logs.length ?? 0) / manifestLogsPerUpload;
    const bytes = this.#recent.reduce((sum, log) => sum + recordBytes(log), 0);
    return this.#recent.length > limit || bytes > maxRecentBytes;
  }

  /** Number of uploads that the manifest does not contain. */
  get recentCount(): number {
    return this.#recent.length;
  }

  /** Size of the records that `renew` would merge now, in bytes. They can include those of earlier merges. */
  get mergeBytes(): number {
    const groups = mergeGroups(this.#readableLogs).filter(({ length }) => length > 1);
    return groups.flat().reduce((sum, log) => sum + recordBytes(log), 0);
  }

  get #readableLogs(): readonly StoredLog[] {
    return this.logs.filter(({ runs }) => runs.length > 0);
  }

  /** The time between the first and the last of the recent uploads. */
  get #recentSpanMs(): number {
    const runs = this.#recent.flatMap((log) => log.runs);
    return (runs.at(-1)?.lastMs ?? 0) - (runs[0]?.lastMs ?? 0);
  }

  /**
   * Uploads records as the next object. If another upload has its number, that one becomes part of the chain.
   * @returns whether the records were uploaded
   */
  async append(section: LogSection, followsGap: boolean, signal?: AbortSignal): Promise<boolean> {
    const seq = this.lastSeq + 1;
    const key = logKey(this.#folder.path, seq);
    const created = await this.#folder.createUpload(key, { ...section, seq, followsGap }, signal);
    this.#recent.push(created ?? (await this.#folder.readLog(key)).log);
    return created !== undefined;
  }

  /** Whether another node has written a later manifest. If not, no upload after those of this chain has been deleted. */
  async isReplaced(signal?: AbortSignal): Promise<boolean> {
    const folder = this.#folder;
    const later = await Array.fromAsync(folder.keys('manifest/', manifestKey(folder.path, this.#generation), signal));
    return later.some((key) => numberOf(key) > this.#generation);
  }

  /**
   * Writes a new manifest, without what no moment since `sinceMs` needs.
   * @returns whether it was written; otherwise another node has written one, and the chain must be loaded again
   */
  async renew(renewal: Renewal): Promise<boolean> {
    const { nowMs, sinceMs, snapshotIntervalMs, snapshot, isLogAudited = true } = renewal;
    const { lastSeq: throughSeq } = this;
    const logs = this.#readableLogs;
    const generation = this.#generation + 1;
    const snapshots = [...this.snapshots, ...(snapshot === undefined ? [] : [snapshot])];
    const content = retained({ logs: await mergeLogs(this.#folder, logs, generation), snapshots }, sinceMs, nowMs);
    const { databaseId } = this.#folder;
    const origin = renewal.origin ?? this.#manifest?.origin;
    const manifest = {
      generation,
      throughSeq,
      databaseId,
      // By the clock of the store, too, a manifest must not look older than it is; see `LogUploader`.
      madeMs: Math.max(nowMs, this.#folder.storeClockMs ?? nowMs),
      logs: content.logs,
      snapshots: withoutInterim(content, snapshotIntervalMs),
      ...this.#ownerAfter(renewal),
      ...(origin !== undefined && { origin }),
      hasBaseline:
        (generation === 1 && isLogAudited) || this.#manifest?.hasBaseline === true || snapshots.some(isBaseline),
      ...((renewal.keepsFences || this.#manifest?.fences !== undefined) && { fences: this.#fences }),
    };
    if (!(await this.#folder.createManifest(manifest))) {
      return false;
    }
    this.#manifest = manifest;
    this.#generation = generation;
    this.#recent = this.#recent.filter(({ firstSeq }) => firstSeq > throughSeq);
    return true;
  }

  /** Repeats the manifest, if there is one, as that of a former primary. Load the chain again afterwards. @returns as `renew` does */
  async markAsDemoted(nowMs: number): Promise<boolean> {
    const previous = this.#manifest;
    if (previous === undefined || previous.isDemoted === true) {
      return true;
    }
    const madeMs = Math.max(nowMs, this.#folder.storeClockMs ?? nowMs);
    const generation = this.#generation + 1;
    return await this.#folder.createManifest({ ...previous, generation, madeMs, isOfReplica: true, isDemoted: true });
  }

  /** A replica that shares the location of its primary leaves the backup to the primary's server. */
  #ownerAfter({ serverId, isReplica = false }: Renewal): Pick<Manifest, 'serverId' | 'isOfReplica' | 'isDemoted'> {
    const previous = this.#manifest;
    if (isReplica && previous !== undefined && previous.isOfReplica !== true) {
      return { serverId: previous.serverId };
    }
    return {
      serverId: serverId ?? previous?.serverId,
      ...(isReplica && { isOfReplica: true }),
      ...(isReplica && previous?.isDemoted === true && { isDemoted: true }),
    };
  }

  /** Numbers of the latest uploads in which a term begins. */
  get #fences(): readonly number[] {
    const recent = this.#recent.filter(({ runs }) => runs.some(({ after, end }) => end.term > after.term));
    return [...(this.#manifest?.fences ?? []), ...recent.map(({ firstSeq }) => firstSeq)].slice(-maxFences);
  }
}

interface Renewal {
  /** Milliseconds since 1970. */
  readonly nowMs: number;
  readonly sinceMs: number;
  readonly snapshotIntervalMs: number;
  /** A new snapshot, whose position is in the logs. */
  readonly snapshot?: StoredSnapshot | undefined;
  /** See `BackupUploaderOptions`. */
  readonly serverId?: string | undefined;
  readonly origin?: Manifest['origin'];
  readonly isLogAudited?: boolean | undefined;
  readonly isReplica?: boolean | undefined;
  /** Whether the backup begins to keep fences, see `Manifest`. Default: only if it does already. */
  readonly keepsFences?: boolean | undefined;
}

/** Maximum size of the records in a merged object. */
export const maxMergedBytes = 16 * 1024 * 1024;

/** An object is merged when the ones after it are this many times as large, so that records are not copied often. */
const growth = 3;

/** Merges small objects for the manifest of a generation. No transaction is left out. */
async function mergeLogs(folder: BackupFolder, logs: readonly StoredLog[], generation: number): Promise<StoredLog[]> {
  const result: StoredLog[] = [];
  for (const group of mergeGroups(logs)) {
    result.push(...(group.length === 1 ? group : await merged(folder, group, generation)));
  }
  return result;
}

/** Groups of consecutive logs that become one object each. */
function mergeGroups(logs: readonly StoredLog[]): StoredLog[][] {
  const groups: StoredLog[][] = [];
  for (let index = 0; index < logs.length;) {
    const group = groupFrom(logs, index);
    groups.push(group);
    index += group.length;
  }
  return groups;
}

function groupFrom(logs: readonly StoredLog[], index: number): StoredLog[] {
  const ownBytes = recordBytes(logs[index]);
  let bytes = ownBytes;
  let end = index + 1;
  while (end < logs.length && bytes + recordBytes(logs[end]) <= maxMergedBytes) {
    bytes += recordBytes(logs[end]);
    end += 1;
  }
  return logs.slice(index, bytes - ownBytes >= growth * ownBytes ? end : index + 1);
}

function recordBytes(log: StoredLog | undefined): number {
  return log?.runs.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0) ?? 0;
}

/** Damaged objects stay as they are, for `quorate backup verify`. */
async function merged(
  folder: BackupFolder,
  group: readonly StoredLog[],
  generation: number,
): Promise<readonly StoredLog[]> {
  const runs: RecordedRun[] = [];
  try {
    for await (const ofLog of readAhead(group, (log) => folder.readForMerge(log))) {
      runs.push(...ofLog);
    }
  } catch (error) {
    if (isQuorateError(error) && error.code === 'BACKUP_CORRUPT') {
      return group;
    }
    throw error;
  }
  const firstSeq = group[0]?.firstSeq ?? 0;
  const lastSeq = group.at(-1)?.lastSeq ?? 0;
  const key = mergedKey(folder.path, firstSeq, lastSeq, generation);
  // If it exists, an earlier attempt has made it from the same uploads.
  return [(await folder.createLog(key, joined(runs))) ?? (await folder.readLog(key)).log];
}

/** Makes one run of those that continue each other. */
function joined(runs: readonly RecordedRun[]): RecordedRun[] {
  return groupConsecutive(runs, (run) => run).map((group) => {
    const { end, lastMs } = group.at(-1) ?? group[0];
    const records = Buffer.concat(group.map((run) => run.records));
    return { ...group[0], end, lastMs, records, sizeBytes: records.length };
  });
}

const mebibyte = 1024 * 1024;

/** Size of the log up to which no snapshot is needed, however small the database is. */
const shortLogBytes = 64 * mebibyte;

/** Size of large transactions that a restore applies in a few seconds. */
const shortReplayBytes = 256 * mebibyte;

/** Applying a small transaction takes about as long as this many bytes of a large one. */
const transactionBytes = 1024;

/** Applying transactions takes several times as long as copying a snapshot of their size. */
const replayFactor = 4;

/** The log since the last snapshot. */
interface UnsavedLog {
  readonly sizeBytes: number;
  readonly transactions: number;
  readonly databaseBytes: number;
}

/**
 * Whether a new snapshot would make restores faster. It is `useful` when applying the log takes longer than copying the database,
 * and `needed` when the log has outgrown the database.
 */
export function snapshotNeed({ sizeBytes, transactions, databaseBytes }: UnsavedLog): 'none' | 'useful' | 'needed' {
  if (sizeBytes > Math.max(shortLogBytes, databaseBytes)) {
    return 'needed';
  }
  const replayBytes = sizeBytes + transactions * transactionBytes;
  return replayBytes > Math.max(shortReplayBytes, databaseBytes / replayFactor) ? 'useful' : 'none';
}

/**
 * Leaves out snapshots that only made restores of the newest state faster: each one between two others with less than `intervalMs`
 * and a short log between them. So frequent snapshots need little space, and every moment can still be restored.
 * The log may be broken before a baseline snapshot, so that one and its predecessor always stay.
 */
export function withoutInterim({ logs, snapshots }: BackupContent, intervalMs: number): readonly StoredSnapshot[] {
  const stretches = stretchesOf(currentHistory(logs));
  const areClose = (first: StoredSnapshot, last: StoredSnapshot) => {
    const from = first.position.txId;
    const to = last.position.txId;
    const stretch = stretches.find(({ after, end }) => after.txId <= from && to <= end.txId);
    const between = stretch?.pieces.filter(({ run, end }) => end.txId > from && run.after.txId < to);
    const logBytes = between?.reduce((sum, { run }) => sum + run.sizeBytes, 0) ?? Infinity;
    return last.atMs - first.atMs < intervalMs && logBytes <= Math.max(shortLogBytes, last.sizeBytes);
  };
  const kept: StoredSnapshot[] = [];
  for (const [index, snapshot] of snapshots.entries()) {
    const before = kept.at(-1);
    const next = snapshots[index + 1];
    const isInterim =
      before !== undefined &&
      next !== undefined &&
      !isBaseline(snapshot) &&
      !isBaseline(next) &&
      [before, snapshot, next].every((one) => isCurrent(one, logs)) &&
      areClose(before, next);
    if (!isInterim) {
      kept.push(snapshot);
    }
  }
  return kept;
}

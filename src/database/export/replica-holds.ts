import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import * as v from 'valibot';
import { QuorateError } from '../../errors/interface.ts';
import type { TxId } from '../../log/interface.ts';
import type { NodeVersions } from '../../proto/interface.ts';
import { OptionalFile, type Runtime, type Timer } from '../../runtime/interface.ts';
import type { ReplicaCapabilities } from '../../sqlite/interface.ts';
import type { KeepOptions, KnownReplica, ReplicaHold, ReplicationSource, ReplicaUser } from '../types.ts';
import { replicasRestrictingLog, versionsSchema } from './replica-versions.ts';

const fileName = 'replicas.json';

/** How often the writer is told which records replicas still need, in milliseconds. */
const publishIntervalMs = 5000;

/**
 * How often it is saved that replicas have advanced while the log is short, in milliseconds: with thousands of databases, saving each
 * position would take much of a processor.
 */
const saveIntervalMs = 60_000;

/** The last-seen time of a replica whose position does not change is saved this many times per retention period. */
const savesPerRetentionPeriod = 100;

/** Maximum number of known replicas. Beyond it, the user with the most replicas loses the one that was silent the longest. */
const maxReplicas = 1000;

/** How long a replica or reader counts as active after it has reported its position, in milliseconds. */
const activePeriodMs = 10 * 60_000;

const fileSchema = v.array(
  v.object({
    replicaId: v.string(),
    replicaName: v.string(),
    /** Missing in files of earlier versions: the next user who follows with this id then owns it. */
    user: v.optional(v.string()),
    durableTxId: v.number(),
    seenAtMs: v.number(),
    /** The highest kind of log operation that the replica and its own replicas can apply. */
    latestOperation: v.optional(v.number()),
    versions: v.optional(versionsSchema),
    /** Its own replicas that have another or an unknown version of SQLite. */
    indirectReplicas: v.optional(
      v.pipe(
        v.array(v.object({ replicaId: v.string(), replicaName: v.string(), versions: v.optional(versionsSchema) })),
        v.readonly(),
      ),
    ),
  }),
);

interface StoredReplica extends KnownReplica {
  readonly user?: string | undefined;
  readonly seenAtMs: number;
}

interface ReaderHold extends KeepOptions {
  readonly nextTxId: TxId;
  readonly seenAtMs: number;
}

export interface ReplicaHoldsOptions {
  readonly runtime: Runtime;
  /** Folder of the database. */
  readonly directory: string;
  readonly database: string;
  /** How long a silent replica is remembered, in milliseconds. */
  readonly retentionAgeMs: number;
  /** Size of the log above which positions are saved more often, so that it can be shortened, in bytes. */
  readonly longLogBytes: number;
  readonly source: Pick<ReplicationSource, 'firstTxId' | 'countsNodesOnly' | 'logBytes'>;
  /** Whether to keep everything until a reader has said what it needs. */
  readonly awaitsReader?: boolean | undefined;
  /** Called with the oldest record that a known replica still needs, and with the replicas that may restrict what is logged. */
  readonly onNeeded: (neededFrom: TxId, restrictingReplicas: readonly ReplicaCapabilities[]) => void;
}

/**
 * Remembers the positions of replicas while they are disconnected and across restarts, so that the log keeps the records they lack; such
 * a claim on the log is a "hold". A replica whose next record was deleted no longer holds log: it needs a snapshot first. Other readers,
 * such as a backup or a change stream, can hold log too.
 */
export class ReplicaHolds {
  readonly #options: ReplicaHoldsOptions;
  /** Stores the known replicas. If the file is lost, a disconnected replica may need a snapshot. */
  readonly #file: OptionalFile<v.InferOutput<typeof fileSchema>>;
  readonly #replicas = new Map<string, StoredReplica>();
  /**
   * The saved position of each replica. No later records are deleted: after a crash, the replica would seem to need those before, and
   * the log would keep none for it.
   */
  #savedTxIds: ReadonlyMap<string, TxId> = new Map();
  /** Ids of the replicas whose next record was deleted, so that each is warned about once. */
  readonly #idsNeedingSnapshot = new Set<string>();
  /** The readers that are no replicas, by name. */
  readonly #readers = new Map<string, ReaderHold>();
  #awaitsReader: boolean;
  #timer: Timer | undefined;
  /** Runs instead of `#timer` while nothing changes, so that an unused database seldom wakes its writer. */
  #slowTimer: Timer | undefined;
  #hasUnsavedChanges = false;
  #isClosed = false;
  #savedAtMs = 0;
  #onChange: (() => void) | undefined;

  constructor(options: ReplicaHoldsOptions) {
    this.#options = options;
    this.#awaitsReader = options.awaitsReader ?? false;
    const { runtime, directory, database } = options;
    this.#file = new OptionalFile({
      runtime,
      path: path.join(directory, fileName),
      database,
      subject: 'the positions of replicas',
      parse: (value) => v.parse(fileSchema, value),
    });
    for (const replica of this.#file.read() ?? []) {
      this.#replicas.set(replica.replicaId, replica);
    }
    this.#markSaved();
  }

  /** The oldest record that a known replica or another reader needs; beyond the end of any log if none is needed. */
  get neededFromTxId(): TxId {
    return this.#awaitsReader ? 0 : this.#oldestInLog(this.#nextNeededTxIds());
  }

  /** Like `neededFromTxId`, for the active replicas and readers only. */
  get firstActiveTxId(): TxId {
    const earliestMs = this.#options.runtime.clock.nowMs() - activePeriodMs;
    const isActive = ({ seenAtMs }: StoredReplica | ReaderHold) => seenAtMs >= earliestMs;
    const ofReplicas = [...this.#replicas.values()].filter(isActive).map(({ durableTxId }) => durableTxId + 1);
    return this.#oldestInLog([...ofReplicas, ...this.#nextTxIdsOfReaders(isActive)]);
  }

  #oldestInLog(nextTxIds: Iterable<TxId>): TxId {
    const firstLoggedTxId = this.#options.source.firstTxId();
    let neededTxId = Number.MAX_SAFE_INTEGER;
    for (const next of nextTxIds) {
      if (next >= firstLoggedTxId) {
        neededTxId = Math.min(neededTxId, next);
      }
    }
    return neededTxId;
  }

  /** The next record of each reader that would continue on another primary, such as a backup. */
  get readerTxIds(): readonly TxId[] {
    return this.#awaitsReader
      ? [this.#options.source.firstTxId()]
      : this.#nextTxIdsOfReaders(({ isStream }) => !isStream);
  }

  #nextTxIdsOfReaders(isWanted: (hold: ReaderHold) => boolean): TxId[] {
    return [...this.#readers.values()].filter(isWanted).map(({ nextTxId }) => nextTxId);
  }

  /** Like `neededFromTxId`, for the uploads that are not failing. */
  get firstUploadingTxId(): TxId {
    return this.#oldestInLog(this.#nextTxIdsOfReaders(({ isUpload = false, isFailing }) => isUpload && !isFailing));
  }

  /** The oldest record in the log that this node has yet to upload; infinite if there is none. */
  get firstTxIdToUpload(): TxId {
    const firstLoggedTxId = this.#options.source.firstTxId();
    const nextTxIds = this.#nextTxIdsOfReaders(({ isUpload = false }) => isUpload);
    return this.#awaitsReader ? firstLoggedTxId : Math.min(...nextTxIds.filter((txId) => txId >= firstLoggedTxId));
  }

  *#nextNeededTxIds(): Generator<TxId, void, undefined> {
    for (const { replicaId, durableTxId } of this.#replicas.values()) {
      yield Math.min(durableTxId, this.#savedTxIds.get(replicaId) ?? durableTxId) + 1;
    }
    yield* this.#readers.values().map(({ nextTxId }) => nextTxId);
  }

  /**
   * Updates the position of a replica. For a new one, or one that has less than before, the log is retained at once. Nothing is retained
   * for one that connects only at intervals.
   * @throws QuorateError PERMISSION_DENIED when its id or its name belongs to another user
   */
  update(replica: KnownReplica, user: ReplicaUser): void {
    const { replicaId, replicaName, durableTxId, refreshes = false } = replica;
    const stored = this.#replicas.get(replicaId);
    // A request for a snapshot does not say what the replica runs.
    const { latestOperation, versions, indirectReplicas } =
      replica.latestOperation === undefined ? (stored ?? replica) : replica;
    const isSameUserAndName = stored?.user === user.name && stored.replicaName === replicaName;
    if (!isSameUserAndName) {
      this.#checkOwnership({ replicaId, replicaName }, user);
    }
    if (refreshes) {
      if (stored !== undefined) {
        this.#removeReplica(replicaId);
        this.#publish();
      }
      return;
    }
    this.#replicas.delete(replicaId);
    const seenAtMs = this.#options.runtime.clock.nowMs();
    this.#replicas.set(replicaId, {
      replicaId,
      replicaName,
      user: user.name,
      durableTxId,
      seenAtMs,
      latestOperation,
      versions,
      indirectReplicas,
    });
    const isDue = seenAtMs - this.#savedAtMs >= this.#options.retentionAgeMs / savesPerRetentionPeriod;
    const hasOtherVersions =
      stored?.latestOperation !== latestOperation ||
      !isEqual(stored?.versions, versions) ||
      !isEqual(stored?.indirectReplicas, indirectReplicas);
    this.#hasUnsavedChanges ||= !isSameUserAndName || hasOtherVersions || durableTxId < stored.durableTxId || isDue;
    if (stored === undefined || hasOtherVersions || durableTxId < stored.durableTxId || stored.user !== user.name) {
      this.#publish();
    } else {
      this.#schedulePublish();
    }
  }

  /** Updates the versions of a known replica that waits for changes without a stream. It may have been upgraded since its last one. */
  updateVersions(replicaId: string, versions: NodeVersions | undefined): void {
    const stored = this.#replicas.get(replicaId);
    if (stored !== undefined && !isEqual(stored.versions, versions)) {
      this.#replicas.set(replicaId, { ...stored, versions });
      this.#hasUnsavedChanges = true;
      this.#publish();
    }
  }

  /** Sets the one function that is called when replicas have come or gone, or run other versions. */
  watch(onChange: (() => void) | undefined): void {
    this.#onChange = onChange;
  }

  /** Keeps the log from a record on for a reader that is no replica, until this is called with undefined or the database is closed. */
  keep(reader: string, fromTxId: TxId | undefined, options?: KeepOptions): void {
    if (this.#isClosed) {
      return;
    }
    if (!options?.isStream) {
      this.#awaitsReader = false;
    }
    const previousTxId = this.#readers.get(reader)?.nextTxId ?? Number.POSITIVE_INFINITY;
    if (fromTxId === undefined) {
      this.#readers.delete(reader);
    } else {
      this.#readers.set(reader, { ...options, nextTxId: fromTxId, seenAtMs: this.#options.runtime.clock.nowMs() });
    }
    if (fromTxId !== undefined && fromTxId < previousTxId) {
      this.#publish();
    } else {
      this.#schedulePublish();
    }
  }

  /**
   * Acknowledgements are counted by replica id and name, so both belong to the first user who followed with them, until that user
   * may no longer follow.
   */
  #checkOwnership(
    { replicaId, replicaName }: Pick<KnownReplica, 'replicaId' | 'replicaName'>,
    user: ReplicaUser,
  ): void {
    const { database, source } = this.#options;
    // In a group only acknowledgements of the cluster's nodes count, so only the id has an owner, not the name.
    const names = source.countsNodesOnly() ? [] : [replicaName];
    const ownedByOtherUser = [...this.#replicas.values()].find(
      ({ user: owner = user.name, ...replica }) =>
        (replica.replicaId === replicaId || names.includes(replica.replicaName)) &&
        owner !== user.name &&
        !user.mayReplace(owner),
    );
    if (ownedByOtherUser !== undefined) {
      const identifier = ownedByOtherUser.replicaId === replicaId ? `id ${replicaId}` : `name ${replicaName}`;
      throw new QuorateError('PERMISSION_DENIED', `the replica ${identifier} belongs to another user`, {
        hint: `If that replica is gone for good, or has a new user: quorate database forget-replica ${database} ${ownedByOtherUser.replicaId}`,
      });
    }
  }

  /** Lets another user continue as a replica; false if `user` has no replica with this id, and may not replace it. */
  handOver(replicaId: string, { name, mayReplace }: ReplicaUser, successor: string): boolean {
    const stored = this.#replicas.get(replicaId);
    const owner = stored?.user ?? name;
    if (stored === undefined || (owner !== name && !mayReplace(owner))) {
      return false;
    }
    this.#replicas.set(replicaId, { ...stored, user: successor });
    this.#hasUnsavedChanges = true;
    this.#publish();
    return true;
  }

  /** Starts to keep log for the replicas known before the restart; call this when the log is open. */
  resume(): void {
    if (this.#replicas.size > 0) {
      this.#publish();
    }
  }

  /** Forgets a replica that is gone for good; false if it is unknown. `name` is its id or its name. */
  forget(name: string): boolean {
    const matching = [...this.#replicas.values()].filter((r) => r.replicaId === name || r.replicaName === name);
    for (const { replicaId } of matching) {
      this.#replicas.delete(replicaId);
      this.#idsNeedingSnapshot.delete(replicaId);
    }
    if (matching.length > 0) {
      this.#hasUnsavedChanges = true;
      this.#publish();
    }
    return matching.length > 0;
  }

  /** Call this after the end of the log was truncated: what replicas have after it is not in this history. */
  clampToTruncatedLog(tipTxId: TxId): void {
    for (const [id, replica] of this.#replicas) {
      if (replica.durableTxId > tipTxId) {
        this.#replicas.set(id, { ...replica, durableTxId: tipTxId });
        this.#hasUnsavedChanges = true;
      }
    }
    if (this.#hasUnsavedChanges) {
      this.#publish();
    }
  }

  /**
   * Saves the positions if a replica has passed this record since they were saved. Without the log up to there, it would otherwise count as
   * lost after a crash.
   */
  saveIfPassed(txId: TxId): void {
    const hasPassed = ({ replicaId, durableTxId }: StoredReplica) =>
      durableTxId >= txId && (this.#savedTxIds.get(replicaId) ?? durableTxId) < txId;
    if (!this.#isClosed && this.#replicas.values().some(hasPassed)) {
      this.#hasUnsavedChanges = true;
      this.#publish();
    }
  }

  /** Call this after records were dropped from the log: warns about replicas that now need a snapshot. */
  warnOfLostReplicas(): void {
    const firstLoggedTxId = this.#options.source.firstTxId();
    this.saveIfPassed(firstLoggedTxId - 1);
    for (const { replicaId, replicaName, durableTxId } of this.#replicas.values()) {
      if (durableTxId + 1 >= firstLoggedTxId) {
        this.#idsNeedingSnapshot.delete(replicaId);
      } else if (!this.#idsNeedingSnapshot.has(replicaId)) {
        this.#idsNeedingSnapshot.add(replicaId);
        this.#schedulePublish();
        const fields = {
          database: this.#options.database,
          replica: replicaName,
          durableTxId,
          firstTxId: firstLoggedTxId,
        };
        this.#options.runtime.logger.warn(fields, 'log that a replica needs was deleted; it will copy a snapshot');
      }
    }
  }

  list(): ReplicaHold[] {
    const firstLoggedTxId = this.#options.source.firstTxId();
    return [...this.#replicas.values()].map(({ user, ...replica }) => {
      return { ...replica, lost: replica.durableTxId + 1 < firstLoggedTxId };
    });
  }

  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
    this.#slowTimer?.cancel();
    if (this.#hasUnsavedChanges || this.#hasAdvanced()) {
      this.#save();
    }
  }

  #schedulePublish(): void {
    this.#timer ??= this.#options.runtime.timers.after(publishIntervalMs, () => this.#publish());
  }

  /** Forgets expired replicas, saves the positions if that is due, and tells the writer which records are still needed. */
  #publish(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    this.#slowTimer?.cancel();
    this.#forgetExpired();
    const { runtime, source, longLogBytes } = this.#options;
    const isDue = source.logBytes() > longLogBytes || runtime.clock.nowMs() - this.#savedAtMs >= saveIntervalMs;
    const hasChanged = this.#hasUnsavedChanges;
    if (hasChanged || (isDue && this.#hasAdvanced())) {
      this.#save();
    }
    this.#options.onNeeded(this.neededFromTxId, replicasRestrictingLog([...this.#replicas.values()]));
    if (hasChanged) {
      this.#onChange?.();
    }
    if (this.#replicas.size > 0 && hasChanged) {
      this.#schedulePublish();
    } else if (this.#replicas.size > 0) {
      this.#slowTimer = runtime.timers.after(this.#msUntilDue(), () => this.#publish());
    }
  }

  /** Milliseconds until positions must be saved or a replica is forgotten, if no replica reports anything. */
  #msUntilDue(): number {
    const { runtime, retentionAgeMs } = this.#options;
    const expiries = [...this.#replicas.values()].map(({ seenAtMs }) => seenAtMs + retentionAgeMs);
    const saveAtMs = this.#hasAdvanced() ? this.#savedAtMs + saveIntervalMs : Number.POSITIVE_INFINITY;
    const dueMs = Math.min(saveAtMs, ...expiries) - runtime.clock.nowMs();
    return Math.max(publishIntervalMs, Math.min(dueMs, saveIntervalMs));
  }

  #forgetExpired(): void {
    const { runtime, retentionAgeMs } = this.#options;
    const earliestMs = runtime.clock.nowMs() - retentionAgeMs;
    for (const [id, { seenAtMs }] of this.#replicas) {
      if (seenAtMs < earliestMs) {
        this.#removeReplica(id);
      }
    }
    while (this.#replicas.size > maxReplicas) {
      const byUser = [...Map.groupBy(this.#replicas.values(), ({ user }) => user).values()];
      const largestUserReplicas = byUser.reduce((one, other) => (other.length > one.length ? other : one));
      this.#removeReplica((largestUserReplicas[0] as StoredReplica).replicaId);
    }
  }

  #removeReplica(id: string): void {
    this.#replicas.delete(id);
    this.#idsNeedingSnapshot.delete(id);
    this.#hasUnsavedChanges = true;
  }

  #save(): void {
    this.#hasUnsavedChanges = !this.#file.write([...this.#replicas.values()]);
    this.#savedAtMs = this.#options.runtime.clock.nowMs();
    // Positions count as saved even if the write has failed, so that the log can still be shortened on a full disk.
    this.#markSaved();
  }

  /** Whether a replica has more than was saved. While only that has changed, saving it can wait. */
  #hasAdvanced(): boolean {
    return [...this.#replicas.values()].some(
      ({ replicaId, durableTxId }) => durableTxId !== this.#savedTxIds.get(replicaId),
    );
  }

  #markSaved(): void {
    this.#savedTxIds = new Map(
      [...this.#replicas.values()].map(({ replicaId, durableTxId }) => [replicaId, durableTxId]),
    );
  }
}

/** A session passes the same objects with each acknowledgement, so the first comparison usually decides. */
function isEqual<Value>(one: Value, other: Value): boolean {
  return one === other || isDeepStrictEqual(one, other);
}

import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import * as v from 'valibot';
import { QuorateError } from '../../errors/interface.ts';
import type { TxId } from '../../log/interface.ts';
import type { NodeVersions } from '../../proto/interface.ts';
import { OptionalFile, type Runtime, type Timer } from '../../runtime/interface.ts';
import type { ReplicaCapabilities } from '../../sqlite/interface.ts';
import type { KnownReplica, ReplicaHold, ReplicationSource, ReplicaUser } from '../types.ts';
import { restrictingReaders, versionsSchema } from './replica-versions.ts';

const fileName = 'replicas.json';

/** How often the writer is told which records replicas still need, in milliseconds. */
const intervalMs = 5000;

/**
 * How often it is saved that replicas have advanced while the log is short, in milliseconds: with thousands of databases, saving each
 * position would take much of a processor.
 */
const saveIntervalMs = 60_000;

/** The last-seen time of a replica whose position does not change is saved this many times per retention period. */
const savesUntilForgotten = 100;

/** Maximum number of known replicas. Beyond it, the user with the most loses the one that was silent the longest. */
const maxReplicas = 1000;

const fileSchema = v.array(
  v.object({
    replicaId: v.string(),
    replicaName: v.string(),
    /** Missing in files of earlier versions: the next user who follows with this id then owns it. */
    user: v.optional(v.string()),
    durableTxId: v.number(),
    seenAtMs: v.number(),
    latestOperation: v.optional(v.number()),
    versions: v.optional(versionsSchema),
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
  readonly onNeeded: (neededFrom: TxId, earlier: readonly ReplicaCapabilities[]) => void;
}

/**
 * Remembers the positions of replicas while they are disconnected and across restarts, so that the log keeps the records they
 * lack. A replica whose next record was deleted no longer keeps log: it needs a snapshot first.
 */
export class ReplicaHolds {
  readonly #options: ReplicaHoldsOptions;
  /** If it is lost, a disconnected replica may need a snapshot. */
  readonly #file: OptionalFile<v.InferOutput<typeof fileSchema>>;
  readonly #replicas = new Map<string, StoredReplica>();
  /**
   * The saved position of each replica. No later records are deleted: after a crash, the replica would seem to need those before, and
   * the log would keep none for it.
   */
  #saved: ReadonlyMap<string, TxId> = new Map();
  readonly #lost = new Set<string>();
  /** The next record of each reader that is no replica. */
  readonly #readers = new Map<string, TxId>();
  #awaitsReader: boolean;
  #timer: Timer | undefined;
  /** Runs instead of `#timer` while nothing changes, so that an unused database seldom wakes its writer. */
  #slowTimer: Timer | undefined;
  #changed = false;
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
  get neededFrom(): TxId {
    if (this.#awaitsReader) {
      return 0;
    }
    const first = this.#options.source.firstTxId();
    let needed = Number.MAX_SAFE_INTEGER;
    for (const next of this.#nextRecords()) {
      if (next >= first) {
        needed = Math.min(needed, next);
      }
    }
    return needed;
  }

  *#nextRecords(): Generator<TxId, void, undefined> {
    for (const { replicaId, durableTxId } of this.#replicas.values()) {
      yield Math.min(durableTxId, this.#saved.get(replicaId) ?? durableTxId) + 1;
    }
    yield* this.#readers.values();
  }

  /**
   * Updates the position of a replica. For a new one, or one that has less than before, the log is retained at once. Nothing is retained
   * for one that connects only at intervals.
   * @throws QuorateError PERMISSION_DENIED when its id or its name belongs to another user
   */
  update(replica: KnownReplica, user: ReplicaUser): void {
    const { replicaId, replicaName, durableTxId, refreshes = false } = replica;
    const known = this.#replicas.get(replicaId);
    // A request for a snapshot does not say what the replica runs.
    const { latestOperation, versions, indirectReplicas } =
      replica.latestOperation === undefined ? (known ?? replica) : replica;
    const isSame = known?.user === user.name && known.replicaName === replicaName;
    if (!isSame) {
      this.#checkUser({ replicaId, replicaName }, user);
    }
    if (refreshes) {
      if (known !== undefined) {
        this.#drop(replicaId);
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
    const isDue = seenAtMs - this.#savedAtMs >= this.#options.retentionAgeMs / savesUntilForgotten;
    const isUpgraded =
      known?.latestOperation !== latestOperation ||
      !isEqual(known?.versions, versions) ||
      !isEqual(known?.indirectReplicas, indirectReplicas);
    this.#changed ||= !isSame || isUpgraded || durableTxId < known.durableTxId || isDue;
    if (known === undefined || isUpgraded || durableTxId < known.durableTxId || known.user !== user.name) {
      this.#publish();
    } else {
      this.#schedule();
    }
  }

  /** Updates the versions of a known replica that waits for changes without a stream. It may have been upgraded since its last one. */
  updateVersions(replicaId: string, versions: NodeVersions | undefined): void {
    const known = this.#replicas.get(replicaId);
    if (known !== undefined && !isEqual(known.versions, versions)) {
      this.#replicas.set(replicaId, { ...known, versions });
      this.#changed = true;
      this.#publish();
    }
  }

  /** Sets the one function that is called when replicas have come or gone, or run other versions. */
  watch(onChange: (() => void) | undefined): void {
    this.#onChange = onChange;
  }

  /** See `ReplicationSource.keep`. */
  keep(reader: string, fromTxId: TxId | undefined): void {
    this.#awaitsReader = false;
    const before = this.#readers.get(reader) ?? Number.POSITIVE_INFINITY;
    if (fromTxId === undefined) {
      this.#readers.delete(reader);
    } else {
      this.#readers.set(reader, fromTxId);
    }
    if (fromTxId !== undefined && fromTxId < before) {
      this.#publish();
    } else {
      this.#schedule();
    }
  }

  /**
   * Acknowledgements are counted by replica id and name, so both belong to the first user who followed with them, until that user
   * may no longer follow.
   */
  #checkUser({ replicaId, replicaName }: Pick<KnownReplica, 'replicaId' | 'replicaName'>, user: ReplicaUser): void {
    const { database, source } = this.#options;
    const names = source.countsNodesOnly() ? [] : [replicaName];
    const owned = [...this.#replicas.values()].find(
      ({ user: owner = user.name, ...replica }) =>
        (replica.replicaId === replicaId || names.includes(replica.replicaName)) &&
        owner !== user.name &&
        !user.mayReplace(owner),
    );
    if (owned !== undefined) {
      const what = owned.replicaId === replicaId ? `id ${replicaId}` : `name ${replicaName}`;
      throw new QuorateError('PERMISSION_DENIED', `the replica ${what} belongs to another user`, {
        hint: `If that replica is gone for good, or has a new user: quorate database forget-replica ${database} ${owned.replicaId}`,
      });
    }
  }

  /** Lets another user continue as a replica; false if `user` has no replica with this id, and may not replace it. */
  handOver(replicaId: string, { name, mayReplace }: ReplicaUser, successor: string): boolean {
    const known = this.#replicas.get(replicaId);
    const owner = known?.user ?? name;
    if (known === undefined || (owner !== name && !mayReplace(owner))) {
      return false;
    }
    this.#replicas.set(replicaId, { ...known, user: successor });
    this.#changed = true;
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
    const ids = [...this.#replicas.values()].filter((r) => r.replicaId === name || r.replicaName === name);
    for (const { replicaId } of ids) {
      this.#replicas.delete(replicaId);
      this.#lost.delete(replicaId);
    }
    if (ids.length > 0) {
      this.#changed = true;
      this.#publish();
    }
    return ids.length > 0;
  }

  /** Call this after the end of the log was truncated: what replicas have after it is not in this history. */
  truncated(tipTxId: TxId): void {
    for (const [id, replica] of this.#replicas) {
      if (replica.durableTxId > tipTxId) {
        this.#replicas.set(id, { ...replica, durableTxId: tipTxId });
        this.#changed = true;
      }
    }
    if (this.#changed) {
      this.#publish();
    }
  }

  /** Call this after records were dropped from the log: warns about replicas that now need a snapshot. */
  logMoved(): void {
    const first = this.#options.source.firstTxId();
    for (const { replicaId, replicaName, durableTxId } of this.#replicas.values()) {
      if (durableTxId + 1 >= first) {
        this.#lost.delete(replicaId);
      } else if (!this.#lost.has(replicaId)) {
        this.#lost.add(replicaId);
        this.#schedule();
        const fields = { database: this.#options.database, replica: replicaName, durableTxId, firstTxId: first };
        this.#options.runtime.logger.warn(fields, 'log that a replica needs was deleted; it will copy a snapshot');
      }
    }
  }

  list(): ReplicaHold[] {
    const first = this.#options.source.firstTxId();
    return [...this.#replicas.values()].map(({ user, ...replica }) => {
      return { ...replica, lost: replica.durableTxId + 1 < first };
    });
  }

  close(): void {
    this.#timer?.cancel();
    this.#slowTimer?.cancel();
    if (this.#changed || this.#hasAdvanced()) {
      this.#write();
    }
  }

  #schedule(): void {
    this.#timer ??= this.#options.runtime.timers.after(intervalMs, () => this.#publish());
  }

  #publish(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    this.#slowTimer?.cancel();
    this.#expire();
    const { runtime, source, longLogBytes } = this.#options;
    const isDue = source.logBytes() > longLogBytes || runtime.clock.nowMs() - this.#savedAtMs >= saveIntervalMs;
    const hasChanged = this.#changed;
    if (hasChanged || (isDue && this.#hasAdvanced())) {
      this.#write();
    }
    this.#options.onNeeded(this.neededFrom, restrictingReaders([...this.#replicas.values()]));
    if (hasChanged) {
      this.#onChange?.();
    }
    if (this.#replicas.size > 0 && hasChanged) {
      this.#schedule();
    } else if (this.#replicas.size > 0) {
      this.#slowTimer = runtime.timers.after(this.#untilDueMs(), () => this.#publish());
    }
  }

  /** Milliseconds until positions must be saved or a replica is forgotten, if no replica reports anything. */
  #untilDueMs(): number {
    const { runtime, retentionAgeMs } = this.#options;
    const expiries = [...this.#replicas.values()].map(({ seenAtMs }) => seenAtMs + retentionAgeMs);
    const saveAtMs = this.#hasAdvanced() ? this.#savedAtMs + saveIntervalMs : Number.POSITIVE_INFINITY;
    const dueMs = Math.min(saveAtMs, ...expiries) - runtime.clock.nowMs();
    return Math.max(intervalMs, Math.min(dueMs, saveIntervalMs));
  }

  #expire(): void {
    const { runtime, retentionAgeMs } = this.#options;
    const earliestMs = runtime.clock.nowMs() - retentionAgeMs;
    for (const [id, { seenAtMs }] of this.#replicas) {
      if (seenAtMs < earliestMs) {
        this.#drop(id);
      }
    }
    while (this.#replicas.size > maxReplicas) {
      const byUser = [...Map.groupBy(this.#replicas.values(), ({ user }) => user).values()];
      const most = byUser.reduce((one, other) => (other.length > one.length ? other : one));
      this.#drop((most[0] as StoredReplica).replicaId);
    }
  }

  #drop(id: string): void {
    this.#replicas.delete(id);
    this.#lost.delete(id);
    this.#changed = true;
  }

  #write(): void {
    this.#changed = !this.#file.write([...this.#replicas.values()]);
    this.#savedAtMs = this.#options.runtime.clock.nowMs();
    // Positions count as saved even if the write has failed, so that the log can still be shortened on a full disk.
    this.#markSaved();
  }

  /** Whether a replica has more than was saved. While only that has changed, saving it can wait. */
  #hasAdvanced(): boolean {
    return [...this.#replicas.values()].some(
      ({ replicaId, durableTxId }) => durableTxId !== this.#saved.get(replicaId),
    );
  }

  #markSaved(): void {
    this.#saved = new Map([...this.#replicas.values()].map(({ replicaId, durableTxId }) => [replicaId, durableTxId]));
  }
}

/** A session passes the same objects with each acknowledgement, so the first comparison usually decides. */
function isEqual<Value>(one: Value, other: Value): boolean {
  return one === other || isDeepStrictEqual(one, other);
}

import type { Upstream } from '../../../database/interface.ts';
import type { ReplicaIdentity, ReplicatorStatus } from '../../../replication/interface.ts';
import { holdsInTime, type Runtime } from '../../../runtime/interface.ts';
import type { UpstreamChanges, UpstreamChangesPool } from '../upstream/upstream-changes.ts';
import type { IdleDatabase } from './idle-database.ts';

/** How long a replica may hold a catch-up slot, and how often its progress is checked, in milliseconds. */
const catchUpPolling = { limitMs: 5_000, tickMs: 10 };

interface ClosedReplicaOptions {
  readonly runtime: Pick<Runtime, 'clock' | 'timers'>;
  readonly upstreamChanges: Pick<UpstreamChangesPool, 'streamTo' | 'catchUpSlots'>;
  readonly upstream: Upstream;
  readonly idleSummary: Pick<IdleDatabase, 'databaseId' | 'shown' | 'isSync'>;
  readonly identity: ReplicaIdentity;
  /** Begins to open the database. */
  readonly open: () => void;
  /** Whether the opened replica has everything, or cannot get it now. */
  readonly isCatchUpOver: () => boolean;
}

/**
 * An idle replica that waits for changes of its upstream. It is opened at once when a write needs it. If it is merely outdated, as
 * thousands are when a node returns, it queues for one of a few catch-up slots.
 */
export class ClosedReplica {
  readonly #options: ClosedReplicaOptions;
  readonly #upstreamChanges: UpstreamChanges;
  readonly #stopWaiting: () => void;
  readonly #closedAtMs: number;
  /** Aborted to leave the queue of outdated replicas; undefined outside of it. */
  #catchUpQueueAbort: AbortController | undefined;
  #isOutdated = false;
  #isWoken = false;

  constructor(options: ClosedReplicaOptions) {
    const { upstream, idleSummary, identity } = options;
    this.#options = options;
    this.#closedAtMs = options.runtime.clock.monotonicMs();
    this.#upstreamChanges = options.upstreamChanges.streamTo(upstream);
    this.#stopWaiting = this.#upstreamChanges.register(
      { database: upstream.database, databaseId: idleSummary.databaseId, position: idleSummary.shown, identity },
      () => this.#open(),
      () => void this.#catchUp(),
    );
  }

  /** Whether the replica still has all transactions of its upstream, as far as known. */
  get isCurrent(): boolean {
    return !this.#isOutdated && !this.#isWoken;
  }

  status(): ReplicatorStatus {
    const { upstream, idleSummary, runtime } = this.#options;
    const status: ReplicatorStatus = {
      ...this.#upstreamChanges.status(idleSummary.shown),
      state: 'idle',
      upstream: `${upstream.host}:${upstream.port}/${upstream.database}`,
      retries: 0,
      isSync: idleSummary.isSync ?? false,
    };
    if (!this.#isOutdated) {
      return status;
    }
    const lagMs = runtime.clock.monotonicMs() - this.#closedAtMs;
    const reason = status.reason || 'waits for its turn to catch up';
    return { ...status, reason, lagMs, receivedLagMs: lagMs, staleMs: Number.POSITIVE_INFINITY };
  }

  #open(): void {
    this.#isWoken = true;
    this.#catchUpQueueAbort?.abort();
    this.#options.open();
  }

  async #catchUp(): Promise<void> {
    if (this.#catchUpQueueAbort !== undefined) {
      return;
    }
    const { runtime, upstreamChanges, isCatchUpOver } = this.#options;
    this.#isOutdated = true;
    this.#catchUpQueueAbort = new AbortController();
    const { signal } = this.#catchUpQueueAbort;
    using _slot = await upstreamChanges.catchUpSlots.acquire(signal).catch(() => undefined);
    this.#catchUpQueueAbort = undefined;
    // If the upstream is gone, stay closed: it reports the replica as outdated again when it returns.
    if (!signal.aborted && this.#upstreamChanges.isConnected) {
      this.#open();
      await holdsInTime(runtime, catchUpPolling, isCatchUpOver);
    }
  }

  /** Call this when the database is open or gone. */
  stopWaiting(): void {
    this.#catchUpQueueAbort?.abort();
    this.#stopWaiting();
  }
}

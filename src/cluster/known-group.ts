import { answerInTime, type Runtime } from '../runtime/interface.ts';
import type { GroupState } from './group-state.ts';
import type { GroupStore } from './group-store.ts';
import { LeaderWatch } from './leader-tracker.ts';
import type { NodeCoordination } from './node-coordination.ts';
import type { GroupMember } from './types.ts';

interface KnownGroupOptions {
  readonly database: string;
  readonly nodeId: string;
  readonly store: GroupStore;
  readonly coordination: Pick<NodeCoordination, 'map' | 'monitor' | 'slackMs'>;
  readonly runtime: Runtime;
  /** Whether this member acts when the group has no primary. A member whose database is idle does not. */
  readonly isActive: () => boolean;
}

/** The time limit of a read until the lease of the group is known, in milliseconds. */
const defaultLeaseMs = 1_500;

/** What one member knows about its group from the coordinator, and whether the primary there can still have a lease. */
export class KnownGroup {
  readonly #options: KnownGroupOptions;
  readonly #watch: LeaderWatch;
  #state: GroupState | undefined;
  /** Number of calls of `expectChange`, and how many of them a direct read has covered since. */
  #expectedChanges = 0;
  #readChanges = 0;

  constructor(options: KnownGroupOptions) {
    this.#options = options;
    this.#watch = new LeaderWatch(options.runtime.clock);
  }

  /** Undefined until it was loaded. */
  get state(): GroupState | undefined {
    return this.#state;
  }

  /** This node as a member; undefined if it is none, or the database is deleted. */
  get self(): GroupMember | undefined {
    return this.#state && this.#selfIn(this.#state);
  }

  #selfIn({ config }: GroupState): GroupMember | undefined {
    return config?.deleted ? undefined : config?.members.find(({ nodeId }) => nodeId === this.#options.nodeId);
  }

  /** Call this before a commit of this member, which the map may not show at once. The next `load` then asks the coordinator. */
  expectChange(): void {
    this.#expectedChanges += 1;
  }

  get #mustRead(): boolean {
    return this.#readChanges < this.#expectedChanges;
  }

  /** Asks the coordinator. @throws QuorateError COORDINATOR_UNAVAILABLE, UNAVAILABLE, DATABASE_CORRUPT */
  async read(): Promise<GroupState> {
    const { store, runtime, coordination } = this.#options;
    const limitMs = (this.#state?.config?.failover.leaseMs ?? defaultLeaseMs) + coordination.slackMs;
    const expectedChanges = this.#expectedChanges;
    const state = await answerInTime(runtime.timers, limitMs, 'the coordinator', store.read());
    this.#readChanges = expectedChanges;
    return this.#accept(state);
  }

  /**
   * Returns the state from the map, or undefined until the map is loaded. Reads from the coordinator instead where a stale map would do
   * harm: make this node leave its group, or give up a primary that still sends heartbeats.
   * @param termRevision the revision of the term in which this member is primary, if it is
   * @throws QuorateError as `read` does
   */
  async load(termRevision: number | undefined): Promise<GroupState | undefined> {
    const { map } = this.#options.coordination;
    if (!map.isLoaded && !this.#mustRead && this.#state === undefined) {
      return undefined;
    }
    if (!map.isLoaded || this.#mustRead || map.mayBeStale(this.#options.database)) {
      return await this.read();
    }
    const state = map.group(this.#options.database);
    if (this.#selfIn(state) === undefined || state.revisions.term < (termRevision ?? 0)) {
      return await this.read();
    }
    this.#accept(state);
    return termRevision === undefined && this.#seemsExpired ? await this.read() : state;
  }

  #accept(state: GroupState): GroupState {
    this.#watch.observe(state);
    this.#state = state;
    return state;
  }

  /** Whether the map shows no recent heartbeat. A broken watch looks the same, so only a direct read can confirm the expiry. */
  get #seemsExpired(): boolean {
    return this.heartbeatLeftMs <= 0 && this.#options.isActive();
  }

  /** Milliseconds until the heartbeat of the primary expires; Infinity if none is expected. */
  get heartbeatLeftMs(): number {
    const { config, leader } = this.#state ?? {};
    const isExpected = config !== undefined && leader?.lease === undefined && leader?.resigned !== true;
    return isExpected ? config.failover.leaseMs - this.#watch.silentMs : Infinity;
  }

  /**
   * State of the primary. `resigned`: it has given up its role, or its node has stopped cleanly. `expired`: it has not renewed its lease.
   */
  get leaderStatus(): 'alive' | 'resigned' | 'expired' {
    const { leader } = this.#state ?? {};
    if (leader?.lease === undefined) {
      return leader?.resigned ? 'resigned' : this.heartbeatLeftMs < 0 ? 'expired' : 'alive';
    }
    const status = this.#options.coordination.monitor.statusOf(leader.nodeId, leader.lease);
    return status === 'held' ? 'alive' : status === 'released' ? 'resigned' : 'expired';
  }

  /**
   * Whether the lease of the primary has expired, and its node has not begun a new epoch since. A node that has, for example after a
   * restart, still answers the writes that were forwarded to it. Cancelling those would leave them in doubt for no reason.
   */
  get isLeaderSilent(): boolean {
    const { leader } = this.#state ?? {};
    const { map } = this.#options.coordination;
    const nodeLease = leader?.lease && map.lease({ nodeId: leader.nodeId, leaseMs: leader.lease.leaseMs });
    return this.leaderStatus === 'expired' && nodeLease?.entry.state !== 'held';
  }

  /** Whether the role is free for a member that is not primary. A role that this node had before a restart or step-down does not count. */
  get isVacant(): boolean {
    return this.#state?.leader?.nodeId === this.#options.nodeId || this.leaderStatus !== 'alive';
  }

  /** Milliseconds since the primary last renewed its lease. */
  get silentMs(): number {
    const { leader } = this.#state ?? {};
    return leader?.lease === undefined
      ? this.#watch.silentMs
      : this.#options.coordination.monitor.silentMs({ nodeId: leader.nodeId, leaseMs: leader.lease.leaseMs });
  }
}

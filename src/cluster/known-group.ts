/**
 * One member's cached state of its group. It normally comes from the map, the node's watched copy of the coordinator, and is read from the
 * coordinator directly where a stale state would do harm. A primary keeps its role either by heartbeats for this group alone, or under a
 * node lease that covers many groups.
 */
import { answerInTime, type Runtime } from '../runtime/interface.ts';
import type { GroupState } from './group-state.ts';
import type { GroupStore } from './group-store.ts';
import type { NodeCoordination } from './node-coordination.ts';
import { HeartbeatWatch } from './primary-tracker.ts';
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
  readonly #heartbeatWatch: HeartbeatWatch;
  #state: GroupState | undefined;
  /** Number of calls of `markStale`, and how many of them a direct read has covered since. */
  #expectedChanges = 0;
  #changesCoveredByRead = 0;

  constructor(options: KnownGroupOptions) {
    this.#options = options;
    this.#heartbeatWatch = new HeartbeatWatch(options.runtime.clock);
  }

  /** Undefined until it was loaded. */
  get state(): GroupState | undefined {
    return this.#state;
  }

  /** This node as a member; undefined if it is none, or the database is deleted. */
  get ownMember(): GroupMember | undefined {
    return this.#state && this.#selfIn(this.#state);
  }

  #selfIn({ config }: GroupState): GroupMember | undefined {
    return config?.deleted ? undefined : config?.members.find(({ nodeId }) => nodeId === this.#options.nodeId);
  }

  /** Call this before a commit of this member, which the map may not show at once. The next `load` then asks the coordinator. */
  markStale(): void {
    this.#expectedChanges += 1;
  }

  get #needsDirectRead(): boolean {
    return this.#changesCoveredByRead < this.#expectedChanges;
  }

  /** Asks the coordinator. @throws QuorateError COORDINATOR_UNAVAILABLE, UNAVAILABLE, DATABASE_CORRUPT */
  async readFromCoordinator(): Promise<GroupState> {
    const { store, runtime, coordination } = this.#options;
    const limitMs = (this.#state?.config?.failover.leaseMs ?? defaultLeaseMs) + coordination.slackMs;
    const expectedChanges = this.#expectedChanges;
    const state = await answerInTime(runtime.timers, limitMs, 'the coordinator', store.read());
    this.#changesCoveredByRead = expectedChanges;
    return this.#recordState(state);
  }

  /**
   * Returns the state from the map, or undefined until the map is loaded. Reads from the coordinator instead where a stale map would do
   * harm: make this node leave its group, or give up a primary that still sends heartbeats.
   * @param termRevision the revision of the term in which this member is primary, if it is
   * @throws QuorateError as `readFromCoordinator` does
   */
  async load(termRevision: number | undefined): Promise<GroupState | undefined> {
    const { map } = this.#options.coordination;
    if (!map.isLoaded && !this.#needsDirectRead && this.#state === undefined) {
      return undefined;
    }
    if (!map.isLoaded || this.#needsDirectRead || map.mayBeStale(this.#options.database)) {
      return await this.readFromCoordinator();
    }
    const state = map.group(this.#options.database);
    if (this.#selfIn(state) === undefined || state.revisions.term < (termRevision ?? 0)) {
      return await this.readFromCoordinator();
    }
    this.#recordState(state);
    return termRevision === undefined && this.#heartbeatSeemsExpired ? await this.readFromCoordinator() : state;
  }

  #recordState(state: GroupState): GroupState {
    this.#heartbeatWatch.observe(state);
    this.#state = state;
    return state;
  }

  /** Whether the map shows no recent heartbeat. A broken watch looks the same, so only a direct read can confirm the expiry. */
  get #heartbeatSeemsExpired(): boolean {
    return this.heartbeatRemainingMs <= 0 && this.#options.isActive();
  }

  /** Milliseconds until the heartbeat of the primary expires; Infinity if none is expected. */
  get heartbeatRemainingMs(): number {
    const { config, leader } = this.#state ?? {};
    const isExpected = config !== undefined && leader?.lease === undefined && leader?.resigned !== true;
    return isExpected ? config.failover.leaseMs - this.#heartbeatWatch.silentMs : Infinity;
  }

  /**
   * State of the primary. `resigned`: it has given up its role, or its node has stopped cleanly. `expired`: it has not renewed its lease.
   */
  get primaryStatus(): 'alive' | 'resigned' | 'expired' {
    const { leader } = this.#state ?? {};
    if (leader?.lease === undefined) {
      return leader?.resigned ? 'resigned' : this.heartbeatRemainingMs < 0 ? 'expired' : 'alive';
    }
    // An epoch is `released` when its node has stopped cleanly.
    const status = this.#options.coordination.monitor.epochStatus(leader.nodeId, leader.lease);
    return status === 'held' ? 'alive' : status === 'released' ? 'resigned' : 'expired';
  }

  /**
   * Whether the lease of the primary has expired, and its node has not begun a new epoch since. A node that has, for example after a
   * restart, still answers the writes that were forwarded to it. Cancelling those would leave them in doubt for no reason.
   */
  get isPrimarySilent(): boolean {
    const { leader } = this.#state ?? {};
    const { map } = this.#options.coordination;
    const nodeLease = leader?.lease && map.lease({ nodeId: leader.nodeId, leaseMs: leader.lease.leaseMs });
    return this.primaryStatus === 'expired' && nodeLease?.entry.state !== 'held';
  }

  /** Whether the role is free for a member that is not primary. A role that this node had before a restart or step-down does not count. */
  get isPrimaryRoleVacant(): boolean {
    return this.#state?.leader?.nodeId === this.#options.nodeId || this.primaryStatus !== 'alive';
  }

  /** Milliseconds since the primary last renewed its lease. */
  get primarySilenceMs(): number {
    const { leader } = this.#state ?? {};
    return leader?.lease === undefined
      ? this.#heartbeatWatch.silentMs
      : this.#options.coordination.monitor.silentMs({ nodeId: leader.nodeId, leaseMs: leader.lease.leaseMs });
  }
}

/**
 * Connects one node to the coordinator. It drives the node's memberships, one state machine for each group; a membership reconciles by
 * comparing its database with the coordinator's state.
 */

import { isDeepStrictEqual } from 'node:util';
import { asQuorateError, assertInvariant } from '../errors/interface.ts';
import { type Runtime, Schedule } from '../runtime/interface.ts';
import { ClusterMap, type MapChange } from './cluster-map.ts';
import type { Coordinator } from './coordinator.ts';
import { bucketElectionLimits, ElectionQueue } from './election-queue.ts';
import { GroupStore } from './group-store.ts';
import type { CompanionLink, OpenCompanion } from './leases/companion-link.ts';
import { HeartbeatBatch } from './leases/heartbeat-batch.ts';
import { LeaseMonitor } from './leases/lease-monitor.ts';
import { NodeLease } from './leases/node-lease.ts';
import { type NodeEntry, NodeStore } from './leases/node-store.ts';
import { lastWriterOf } from './promotion-rules.ts';
import type { GroupConfig, GroupPeers, LeaseEpoch } from './types.ts';

export interface NodeCoordinationOptions {
  readonly coordinator: Coordinator;
  readonly peers: GroupPeers;
  readonly runtime: Runtime;
  readonly nodeId: string;
  /** Whether this node uses node leases. If not, all its groups have heartbeats of their own. */
  readonly nodeLease: boolean;
  /** Whether the coordinator is a bucket, whose requests are slow and cost money. Default: false. */
  readonly isMetered?: boolean | undefined;
  /** Default: the node has no companion. */
  readonly openCompanion?: OpenCompanion | undefined;
  /** Name and addresses of this node. @throws QuorateError UNAVAILABLE if it does not listen */
  readonly describeNode: () => Omit<NodeEntry, 'nodeLease'>;
  /** Whether a writer of this node is at work, so that it may be stalled. Default: always. */
  readonly hasBusyWriter?: () => boolean;
  /** Called when the lease or the announcement of a node has changed. */
  readonly onNodeChanged?: () => void;
  /** Called when groups have changed in the map, and with all of them when it was loaded. */
  readonly onGroupsChanged?: (change: Pick<MapChange, 'databases' | 'isFullReload'>) => void;
}

/** What the memberships of a node share at a tick of its timer. */
export interface Tick {
  /**
   * Number of ticks between two periodic reconciliations of an open database. It grows with the number of open databases, which bounds the
   * work per tick.
   */
  readonly ticksPerReconcile: number;
  /** If false, no writer is stalled. */
  readonly hasBusyWriter: boolean;
}

/** The membership of this node in one group, as the node drives it. */
export interface CoordinatedMembership {
  readonly isIdle: boolean;
  /** Called when its group has changed in the map. */
  scheduleReconcile(): void;
  /** Whether a change of a node's lease or announcement matters to this membership. */
  dependsOn(nodeId: string): boolean;
  /** Called after a change that may let a failed job succeed, such as one that `dependsOn` accepts. */
  retryNow(): void;
  /** Called several times a second while it is active. Returns false if its database is idle: it needs no ticks until `enableTicks`. */
  tick(tick: Tick): boolean;
  /** Stops all commits and elections for good. */
  halt(): void;
}

const tickMs = 250;
/** About this many open databases reconcile at each tick, although nothing is known to have changed. */
const reconcilesPerTick = 16;
/** Milliseconds between attempts to announce this node, or to resign from a group that it has left. */
const retryMs = 1_000;

/** This many idle memberships are woken in a row. Then the event loop continues, so that lease renewals are not delayed. */
const idleRetryBatchSize = 200;

/** Maximum number of leases of a node. Groups with further durations have heartbeats of their own. */
const maxLeases = 4;

/** A node whose timers are late waits `factor` times that delay longer for others, up to `maxMs`. The extra time shrinks with each tick. */
const slackPolicy = { ignoredMs: 50, factor: 4, maxMs: 4_000, decay: 0.9 } as const;

/**
 * Everything that the groups of a node share, so that the work for the coordinator does not grow with their number: the map, the node's
 * leases, the monitor of other nodes' leases, the queue of elections, and one timer.
 */
export class NodeCoordination implements AsyncDisposable {
  readonly map: ClusterMap;
  readonly monitor: LeaseMonitor;
  readonly elections: ElectionQueue;
  readonly #options: NodeCoordinationOptions;
  readonly #schedule: Schedule;
  readonly #store: NodeStore;
  readonly #heartbeats: HeartbeatBatch;
  readonly #companion: CompanionLink | undefined;
  /** Random for each start of the node, so that it does not take an epoch of an earlier run for its own. */
  readonly #incarnation: string;
  /** By duration in milliseconds. */
  readonly #leases = new Map<number, NodeLease>();
  /** By database. */
  readonly #memberships = new Map<string, CoordinatedMembership>();
  /** Idle memberships that wait for their call of `retryNow`. */
  readonly #idleAwaitingRetry = new Set<CoordinatedMembership>();
  /** The memberships that get ticks. Thousands of idle ones cost nothing. */
  readonly #tickedMemberships = new Set<CoordinatedMembership>();
  #mayStartLeases: boolean;
  /** Whether this node gives up its primary roles on purpose, which is no reason for a warning. */
  isHandingOver = false;
  #announcementInFlight: Promise<void> | undefined;
  #slackMs = 0;

  constructor(options: NodeCoordinationOptions) {
    const { coordinator, peers, runtime } = options;
    this.#options = options;
    this.#mayStartLeases = options.nodeLease;
    this.#schedule = new Schedule(runtime.timers);
    this.#store = new NodeStore(coordinator);
    this.#heartbeats = new HeartbeatBatch(coordinator, runtime);
    this.#companion = options.openCompanion?.((beat) => this.#leases.get(beat.leaseMs)?.onBeat(beat));
    this.#incarnation = Buffer.from(runtime.random.bytes(8)).toString('hex');
    this.map = new ClusterMap(coordinator, runtime, (change) => this.#onMapChanged(change));
    this.elections = new ElectionQueue(runtime, options.isMetered ? bucketElectionLimits : undefined);
    this.monitor = new LeaseMonitor({
      store: this.#store,
      map: this.map,
      peers,
      runtime,
      incarnation: this.#incarnation,
      coordinatorReachableSinceMs: () => this.#coordinatorReachableSinceMs,
      slackMs: () => this.#slackMs,
      onChanged: (nodeId) => this.#onNodeChanged(nodeId),
    });
  }

  start(): void {
    this.map.start();
    this.#scheduleTick();
  }

  /**
   * Extra milliseconds for the answers of other nodes and threads while this node is short of processor time, which they probably share.
   * Source: the local health multiplier of Dadgar, Phillips and Currey, "Lifeguard: Local Health Awareness for More Accurate Failure
   * Detection", 2018.
   */
  get slackMs(): number {
    return this.#slackMs;
  }

  get #coordinatorReachableSinceMs(): number {
    const leases = [...this.#leases.values()];
    return leases.length === 0
      ? -Infinity
      : Math.min(...leases.map(({ renewalsOnTimeSinceMs }) => renewalsOnTimeSinceMs));
  }

  storeOf(database: string): GroupStore {
    return new GroupStore(this.#options.coordinator, database, { map: this.map, heartbeats: this.#heartbeats });
  }

  /** Drives a membership until the result is disposed of. */
  register(database: string, membership: CoordinatedMembership): Disposable {
    this.#memberships.set(database, membership);
    this.enableTicks(membership);
    return {
      [Symbol.dispose]: () => {
        this.#tickedMemberships.delete(membership);
        if (this.#memberships.get(database) === membership) {
          this.#memberships.delete(database);
        }
      },
    };
  }

  /** Gives ticks to a membership whose database was opened. */
  enableTicks(membership: CoordinatedMembership): void {
    this.#tickedMemberships.add(membership);
  }

  /**
   * The lease under which this node leads a group; undefined if the group needs a heartbeat of its own. Each member starts its lease when
   * it first asks, so that the lease is ready for an election, and shows others that this node runs.
   */
  nodeLeaseFor({ failover, members }: GroupConfig): NodeLease | undefined {
    const lease = this.#startLease(failover.leaseMs);
    const isSupported = members.every(({ nodeId }) => this.map.node(nodeId)?.nodeLease === true);
    // `maxLag` limits how many transactions a failover may lose. To check it, candidates need the primary's last one, which only heartbeats have.
    return isSupported && failover.maxLag === undefined ? lease : undefined;
  }

  /** Starts the lease of this node with a duration, and returns whether it is valid. */
  holdsLease(leaseMs: number): boolean {
    return this.#startLease(leaseMs)?.validEpoch !== undefined;
  }

  /** Whether the coordinator renews an epoch for this node. */
  holdsEpoch({ leaseMs, epoch }: LeaseEpoch): boolean {
    return this.#leases.get(leaseMs)?.validEpoch?.epoch === epoch;
  }

  /** The lease of this node that an epoch belongs to. */
  leaseOfEpoch({ leaseMs }: LeaseEpoch): NodeLease {
    const lease = this.#leases.get(leaseMs);
    assertInvariant(lease !== undefined, 'a node keeps each lease until it stops');
    return lease;
  }

  #startLease(leaseMs: number): NodeLease | undefined {
    const { peers, runtime, nodeId, describeNode } = this.#options;
    if (!this.#leases.has(leaseMs) && this.#leases.size < maxLeases && this.#mayStartLeases) {
      const lease = new NodeLease({
        nodeId,
        leaseMs,
        store: this.#store,
        map: this.map,
        peers,
        runtime,
        incarnation: this.#incarnation,
        address: describeNode,
        companion: this.#companion,
        isMetered: this.#options.isMetered,
        onValid: () => this.#retryOpenGroups(),
      });
      this.#leases.set(leaseMs, lease);
      lease.start();
    }
    return this.#leases.get(leaseMs);
  }

  /** Publishes this node in the coordinator, unless the map shows that already. Failures are retried in the background. */
  async announce(): Promise<void> {
    // One that is under way may have described the node before its last change.
    if (this.#announcementInFlight !== undefined) {
      await this.#announcementInFlight;
    }
    this.#announcementInFlight ??= this.#announce().finally(() => {
      this.#announcementInFlight = undefined;
    });
    await this.#announcementInFlight;
  }

  async #announce(): Promise<void> {
    const { nodeId, nodeLease, describeNode, runtime } = this.#options;
    try {
      const node = { ...describeNode(), nodeLease };
      if (!isDeepStrictEqual(this.map.node(nodeId), node) && !this.#schedule.hasEnded) {
        await this.#store.announce(nodeId, node);
      }
    } catch (error) {
      runtime.logger.debug({ error: asQuorateError(error).message }, 'could not announce this node');
      // `within` does nothing while a timer of the same name, here 'announce', is set.
      this.#schedule.within(retryMs, () => void this.announce(), 'announce');
    }
  }

  #onMapChanged({ databases, leases, nodeIds, isFullReload }: MapChange): void {
    const { nodeId, onGroupsChanged } = this.#options;
    for (const name of leases) {
      (name.nodeId === nodeId ? this.#leases.get(name.leaseMs) : undefined)?.onMapChanged();
      this.monitor.onMapChanged(name);
    }
    for (const changedId of nodeIds) {
      this.#onNodeChanged(changedId);
    }
    for (const database of isFullReload ? [] : databases) {
      this.#memberships.get(database)?.scheduleReconcile();
    }
    if (isFullReload) {
      this.#retryMemberships([...this.#memberships.values()]);
      void this.announce();
    }
    if (isFullReload || databases.size > 0) {
      onGroupsChanged?.({ databases, isFullReload });
    }
  }

  #onNodeChanged(nodeId: string): void {
    this.#retryMemberships([...this.#memberships.values()].filter((membership) => membership.dependsOn(nodeId)));
    this.#options.onNodeChanged?.();
  }

  /** Under overload, this runs after each late renewal, so it must not wake idle databases. */
  #retryOpenGroups(): void {
    this.#retryMemberships([...this.#memberships.values()].filter(({ isIdle }) => !isIdle));
  }

  #retryMemberships(memberships: readonly CoordinatedMembership[]): void {
    for (const membership of memberships) {
      if (membership.isIdle) {
        this.#idleAwaitingRetry.add(membership);
      } else {
        membership.retryNow();
      }
    }
    this.#retryIdleGroups();
  }

  #retryIdleGroups(): void {
    let count = 0;
    for (const membership of this.#idleAwaitingRetry) {
      if (count === idleRetryBatchSize) {
        return this.#schedule.within(1, () => this.#retryIdleGroups(), 'idle');
      }
      this.#idleAwaitingRetry.delete(membership);
      membership.retryNow();
      count += 1;
    }
  }

  /**
   * Makes sure that a group which this node has left does not name its lease. Unlike a heartbeat, that entry would never expire, and the
   * group could elect nobody.
   */
  async resignFrom(database: string): Promise<void> {
    const { nodeId, runtime } = this.#options;
    try {
      const store = this.storeOf(database);
      const { leader, revisions } = await store.read();
      // If this node has joined the group again meanwhile, the new membership resigns by itself.
      if (leader?.nodeId === nodeId && leader.lease !== undefined && !this.#memberships.has(database)) {
        // The position in that entry is not the end of the log, which a resignation would otherwise claim.
        await store.resign(revisions.term, { ...leader, predecessor: lastWriterOf(leader) });
      }
    } catch (error) {
      runtime.logger.warn({ database, error: asQuorateError(error).message }, 'could not give up the primary role');
      this.#schedule.within(retryMs, () => void this.resignFrom(database), `resign ${database}`);
    }
  }

  /** Call this when another node has this node's id. The leases under that id belong to the other node. */
  abandonLeases(): void {
    this.#mayStartLeases = false;
    for (const lease of this.#leases.values()) {
      lease.abandon();
    }
  }

  #scheduleTick(): void {
    const { clock } = this.#options.runtime;
    const dueMs = clock.monotonicMs() + tickMs;
    this.#schedule.after(tickMs, () => {
      const lateMs = Math.max(0, clock.monotonicMs() - dueMs - slackPolicy.ignoredMs);
      this.#slackMs = Math.min(
        slackPolicy.maxMs,
        Math.max(slackPolicy.factor * lateMs, slackPolicy.decay * this.#slackMs),
      );
      this.#scheduleTick();
      this.#tick();
    });
  }

  #tick(): void {
    const tick = {
      ticksPerReconcile: Math.max(1, Math.ceil(this.#tickedMemberships.size / reconcilesPerTick)),
      hasBusyWriter: this.#options.hasBusyWriter?.() ?? true,
    };
    for (const membership of this.#tickedMemberships) {
      if (!membership.tick(tick)) {
        this.#tickedMemberships.delete(membership);
      }
    }
  }

  /** Ends the leases of this node, which makes all groups under them vacant at once. Dispose of the memberships afterwards. */
  async release(): Promise<void> {
    this.#schedule[Symbol.dispose]();
    this.monitor[Symbol.dispose]();
    this.#companion?.[Symbol.dispose]();
    for (const membership of this.#memberships.values()) {
      membership.halt();
    }
    await this.releaseLeases();
  }

  /** Ends the leases for good, while the memberships still follow. The primaries of this node must have stopped committing. */
  async releaseLeases(): Promise<void> {
    this.#mayStartLeases = false;
    await this.#awaitReleases([...this.#leases.values()].map((lease) => lease.release()));
  }

  /** Like `releaseLeases`, but the leases begin again, so that this node can be elected later. */
  async releaseEpochs(): Promise<void> {
    await this.#awaitReleases([...this.#leases.values()].map((lease) => lease.releaseEpoch()));
  }

  async #awaitReleases(releases: readonly Promise<void>[]): Promise<void> {
    await Promise.all(releases).catch((error: unknown) => {
      const { code, message } = asQuorateError(error);
      this.#options.runtime.logger.warn({ code, error: message }, 'could not give up the lease of this node');
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.release();
    this.#heartbeats[Symbol.dispose]();
    this.map[Symbol.dispose]();
  }
}

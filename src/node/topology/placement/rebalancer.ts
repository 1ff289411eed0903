/**
 * Starts the moves that the planner wants, a few at a time, and cancels those that are stuck. It runs on the primary of `systemdb`.
 *
 * Starting a move is one conditional change of a group: it adds the learners and the target. The primary of that group does the rest
 * (`move-steps.ts`). So this class has no state that a successor would miss, and two of them at once do no harm.
 */
import { isDeepStrictEqual } from 'node:util';
import type { GroupConfig, GroupState, GroupStore } from '../../../cluster/interface.ts';
import { asQuorateError } from '../../../errors/interface.ts';
import { BoundedCache, mapConcurrently, type Runtime } from '../../../runtime/interface.ts';
import { beginMove, cancelMove, withoutReleases } from '../../basics/group-config/placement-rules.ts';
import type { ClusterLayout } from './cluster-layout.ts';
import type { ClusterInventory, NodeRoom } from './inventories.ts';
import type { Move } from './planner/types.ts';

/** Maximum number of running moves that a node sends, receives or will lead. */
export const maxMovesPerNode = 4;

/** Number of waiting moves that are considered in one round, so that a long queue costs no more than a short one. */
const queueWindow = 2_000;

/** Maximum number of concurrent changes in the coordinator, and of outdated releases that one round forgets. */
const maxConcurrentChanges = 16;

/**
 * A plan is made at most every `minIntervalMs`, and may take `maxTimeShare` of the time. Changes that the index does not show, such as
 * those of disks, are looked for every `reviewIntervalMs`.
 */
const planning = { minIntervalMs: 1_000, reviewIntervalMs: 30_000, maxTimeShare: 0.05 } as const;

/** The room of a node and the size of its databases count as unchanged within this share, because logs and etcd write all the time. */
const diskTolerance = 0.01;

/** Milliseconds for which an inventory shows that nothing has to move. No move starts on one that is older than `forMovesMs`. */
const inventoryAge = { atRestMs: 60_000, forMovesMs: 2_000 } as const;

/** A move is cancelled when it has taken `minMs`, and longer than its bytes take at `minBytesPerMs`. */
const moveLimit = { minMs: 120_000, minBytesPerMs: 200 } as const;

/** Milliseconds after a cancelled move before the next one of that database. They double, because the database may be what ends nodes. */
const cooldown = { firstMs: 10_000, maxMs: 60 * 60_000, maxDatabases: 10_000 } as const;

interface RebalancerOptions {
  readonly cluster: ClusterLayout;
  readonly storeOf: (database: string) => GroupStore;
  readonly runtime: Runtime;
}

/** A move with the group that it was planned for. */
interface QueuedMove {
  readonly move: Move;
  readonly config: GroupConfig;
}

/** See the top of this file. */
export class Rebalancer {
  readonly #options: RebalancerOptions;
  #queue: readonly QueuedMove[] = [];
  #lastPlan = { atMs: -Infinity, durationMs: 0, nodesFingerprint: '', indexVersion: -1, expiresAtMs: Infinity };
  /** The groups of the built-in databases at the last plan. The index leaves them out. */
  #plannedBuiltInGroups: ClusterLayout['builtInGroups'] = [];
  #reviewedAtMs = -Infinity;
  #inventory: { readonly content: ClusterInventory; readonly atMs: number } | undefined;
  /** When this node first saw each running move, by the monotonic clock. */
  #movingSinceMs = new Map<string, number>();
  readonly #cooldowns = new BoundedCache<string, { readonly durationMs: number; readonly untilMs: number }>(
    cooldown.maxDatabases,
  );

  constructor(options: RebalancerOptions) {
    this.#options = options;
  }

  get #nowMs(): number {
    return this.#options.runtime.clock.monotonicMs();
  }

  /** Call this regularly while this node leads `systemdb`. Calls must not overlap. */
  async runRound(systemGroup: GroupConfig): Promise<void> {
    const { cluster } = this.#options;
    await this.#cancelStuckMoves();
    await this.#forgetReleasesOfRemovedNodes(systemGroup);
    if (cluster.pauseReason(systemGroup) !== undefined) {
      this.#queue = [];
      return;
    }
    await this.#planIfDue(systemGroup);
    // Planning can take seconds, in which somebody may have paused the moves, or drained one of their targets.
    if (cluster.nodesFingerprint(cluster.systemGroup ?? systemGroup) !== this.#lastPlan.nodesFingerprint) {
      return;
    }
    await mapConcurrently(this.#dequeueStartableMoves(), maxConcurrentChanges, (queued) =>
      this.#start(queued, systemGroup),
    );
  }

  async #planIfDue(systemGroup: GroupConfig): Promise<void> {
    const { cluster } = this.#options;
    const nodesFingerprint = cluster.nodesFingerprint(systemGroup);
    const last = this.#lastPlan;
    const haveNodesChanged = nodesFingerprint !== last.nodesFingerprint;
    const ageMs = this.#nowMs - last.atMs;
    const mayHaveWork = this.#queue.length === 0 && cluster.index.version !== last.indexVersion;
    const minAgeMs = Math.max(planning.minIntervalMs, last.durationMs / planning.maxTimeShare);
    const isOutdated = haveNodesChanged || (ageMs >= minAgeMs && (await this.#isPlanOutdated(systemGroup)));
    if (isOutdated || (ageMs >= minAgeMs && mayHaveWork)) {
      const maxAgeMs = isOutdated || this.#hasUnknownDatabases ? inventoryAge.forMovesMs : inventoryAge.atRestMs;
      await this.#plan(systemGroup, maxAgeMs);
      if (this.#queue.length > 0 && this.#inventoryAgeMs > inventoryAge.forMovesMs + this.#lastPlan.durationMs) {
        await this.#plan(systemGroup, inventoryAge.forMovesMs);
      }
      this.#lastPlan.nodesFingerprint = nodesFingerprint;
    }
  }

  /** Whether time or the disks may have changed the result of the last plan. Its cost does not depend on the number of idle databases. */
  async #isPlanOutdated(systemGroup: GroupConfig): Promise<boolean> {
    const { cluster } = this.#options;
    const { atMs, expiresAtMs } = this.#lastPlan;
    if (this.#nowMs >= expiresAtMs) {
      return true;
    }
    if (this.#nowMs - Math.max(atMs, this.#reviewedAtMs) < planning.reviewIntervalMs) {
      return false;
    }
    this.#reviewedAtMs = this.#nowMs;
    const { rooms } = await cluster.collectInventories(systemGroup, { withDatabases: false });
    const haveDisksChanged = rooms
      .entries()
      .some(([nodeId, room]) => !isSimilarRoom(room, this.#inventory?.content.rooms.get(nodeId)));
    return haveDisksChanged || !isDeepStrictEqual(cluster.builtInGroups, this.#plannedBuiltInGroups);
  }

  get #inventoryAgeMs(): number {
    return this.#nowMs - (this.#inventory?.atMs ?? -Infinity);
  }

  /** Whether databases were created since the inventory. The planner leaves those alone. No inventory has those whose nodes are away. */
  get #hasUnknownDatabases(): boolean {
    const { index, presence } = this.#options.cluster;
    const isUnknown = ({ database, members }: GroupConfig) =>
      this.#inventory?.content.bytes.has(database) !== true &&
      members.some(({ nodeId, witness }) => !witness && presence.awayMs(nodeId) === undefined);
    return index.groups.values().some(({ config }) => isUnknown(config));
  }

  async #plan(systemGroup: GroupConfig, maxInventoryAgeMs: number): Promise<void> {
    const { cluster } = this.#options;
    const startMs = this.#nowMs;
    if (this.#inventory === undefined || this.#inventoryAgeMs > maxInventoryAgeMs) {
      const content = await cluster.collectInventories(systemGroup, { withDatabases: true });
      this.#inventory = { content, atMs: this.#nowMs };
    }
    const plannedVersion = cluster.index.version;
    const hasOldInventory = this.#inventory.atMs < startMs;
    const pauseEndMs = this.#nextPauseEndMs;
    this.#plannedBuiltInGroups = cluster.builtInGroups;
    const { moves, configOf } = await cluster.plan(systemGroup, this.#inventory.content);
    const cooldownEndMs = ({ database }: Move) => this.#cooldowns.get(database)?.untilMs ?? -Infinity;
    const isCoolingDown = (move: Move) => cooldownEndMs(move) > startMs;
    this.#queue = moves
      .filter((move) => !isCoolingDown(move))
      .map((move) => ({ move, config: configOf(move.database) }));
    // A plan that had to leave something out is made again, although no group may change.
    const indexVersion = this.#hasUnknownDatabases ? -1 : plannedVersion;
    // Only a plan without moves that has seen the present inventory can be the last one.
    const repeatAtMs = this.#queue.length > 0 || hasOldInventory ? this.#nowMs + planning.reviewIntervalMs : Infinity;
    const expiresAtMs = moves
      .filter(isCoolingDown)
      .reduce((first, move) => Math.min(first, cooldownEndMs(move)), Math.min(repeatAtMs, pauseEndMs));
    this.#lastPlan = {
      ...this.#lastPlan,
      atMs: this.#nowMs,
      durationMs: this.#nowMs - startMs,
      indexVersion,
      expiresAtMs,
    };
  }

  /** When the next pause of failover ends, which lets a primary move; by the monotonic clock. */
  get #nextPauseEndMs(): number {
    const { index, nowMs } = this.#options.cluster;
    const remainingMs = index.groups.values().map(({ config }) => (config.pausedUntilMs ?? 0) - nowMs);
    return this.#nowMs + remainingMs.filter((ms) => ms > 0).reduce((least, ms) => Math.min(least, ms), Infinity);
  }

  /** The first waiting moves for whose nodes few others are running. */
  #dequeueStartableMoves(): QueuedMove[] {
    const { cluster } = this.#options;
    const running = new Map<string, number>();
    const count = (nodeIds: readonly string[]) => {
      for (const nodeId of nodeIds) {
        running.set(nodeId, (running.get(nodeId) ?? 0) + 1);
      }
    };
    for (const { config, primary } of cluster.movingGroups()) {
      count(busyNodesOf(config.target ?? { joining: [] }, primary));
    }
    const startable = new Set<QueuedMove>();
    for (const queued of this.#queue.slice(0, queueWindow)) {
      const nodeIds = busyNodesOf(queued.move, cluster.groupOf(queued.move.database)?.primary);
      if (nodeIds.every((nodeId) => (running.get(nodeId) ?? 0) < maxMovesPerNode)) {
        count(nodeIds);
        startable.add(queued);
      }
    }
    this.#queue = startable.size === 0 ? this.#queue : this.#queue.filter((queued) => !startable.has(queued));
    return [...startable];
  }

  async #start({ move, config: planned }: QueuedMove, systemGroup: GroupConfig): Promise<void> {
    const { database, joining, leaving, primary, reason } = move;
    // Any change since the plan may make the move wrong, such as a new restriction to zones. The next plan decides again.
    const isStarted = await this.#amend(database, (config) =>
      isDeepStrictEqual(config, planned)
        ? beginMove(config, { joining, leaving, primary }, systemGroup.members)
        : undefined,
    );
    if (isStarted) {
      this.#options.runtime.logger.debug({ database, joining, leaving, primary, reason }, 'started a move');
    }
  }

  async #cancelStuckMoves(): Promise<void> {
    const { cluster } = this.#options;
    const nowMs = this.#nowMs;
    const moving = cluster.movingGroups().map(({ config }) => config);
    this.#movingSinceMs = new Map(moving.map(({ database }) => [database, this.#movingSinceMs.get(database) ?? nowMs]));
    const isStuck = ({ database, target }: GroupConfig) => {
      const { bytes, logBytes } = this.#inventory?.content ?? {};
      const copiedBytes = (bytes?.get(database) ?? 0) + (target?.joining.length ? (logBytes?.get(database) ?? 0) : 0);
      const limitMs = Math.max(moveLimit.minMs, copiedBytes / moveLimit.minBytesPerMs);
      const needed = busyNodesOf(target ?? { joining: [] }, undefined);
      return nowMs - (this.#movingSinceMs.get(database) ?? nowMs) > limitMs || needed.some((id) => cluster.isGone(id));
    };
    await mapConcurrently(moving.filter(isStuck), maxConcurrentChanges, (config) => this.#cancel(config));
  }

  async #cancel({ database, target }: GroupConfig): Promise<void> {
    const isCancelled = await this.#amend(database, (config, { leader }) =>
      isDeepStrictEqual(config.target, target) ? cancelMove(config, leader?.term ?? 0) : undefined,
    );
    if (isCancelled) {
      const durationMs = Math.min(
        cooldown.maxMs,
        2 * (this.#cooldowns.get(database)?.durationMs ?? cooldown.firstMs / 2),
      );
      this.#cooldowns.set(database, { durationMs, untilMs: this.#nowMs + durationMs });
      this.#options.runtime.logger.warn(
        { database, retryAfterMs: durationMs },
        'cancelled a move that made no progress',
      );
    }
  }

  /** A node that was removed from the cluster never deletes its released copies. */
  async #forgetReleasesOfRemovedNodes({ members }: GroupConfig): Promise<void> {
    const { cluster } = this.#options;
    const nodeIds = new Set(members.map(({ nodeId }) => nodeId));
    const forget = (config: GroupConfig) => withoutReleases(config, (nodeId) => !nodeIds.has(nodeId));
    const isAffected = (database: string) =>
      cluster.groupOf(database)?.config.released?.some(({ member }) => !nodeIds.has(member.nodeId));
    const affected = cluster.index.releasing.values().filter(isAffected).take(maxConcurrentChanges).toArray();
    await Promise.all(affected.map((database) => this.#amend(database, forget)));
  }

  /** Returns whether the group was changed. A failure is left to the next round. */
  async #amend(
    database: string,
    change: (config: GroupConfig, state: GroupState) => GroupConfig | undefined,
  ): Promise<boolean> {
    const { storeOf, runtime } = this.#options;
    try {
      return await storeOf(database).amendConfig(change);
    } catch (thrown) {
      const { code, message: error } = asQuorateError(thrown);
      runtime.logger.warn({ database, code, error }, 'could not change the placement of a database');
      this.#lastPlan.indexVersion = -1;
      return false;
    }
  }
}

function isSimilarRoom(room: NodeRoom, planned: NodeRoom | undefined): boolean {
  const isClose = (now: number, before: number) => Math.abs(now - before) <= diskTolerance * Math.abs(before);
  return (
    room.roomDatabases === planned?.roomDatabases &&
    isClose(room.roomBytes, planned.roomBytes) &&
    isClose(room.totalBytes, planned.totalBytes)
  );
}

/** The nodes that have work with a move: those that get a copy, and the old and the new primary. */
function busyNodesOf(
  move: Pick<Move, 'joining'> & { readonly primary?: string | undefined },
  primary: string | undefined,
): string[] {
  return [...new Set([...move.joining, move.primary, primary])].filter((nodeId) => nodeId !== undefined);
}

/**
 * Reads and writes the entries of nodes in the coordinator. A node holds one lease for many groups and renews it by writing beats. An epoch
 * is numbered by the revision at which it began.
 */
import * as v from 'valibot';
import type { Coordinator, CoordinatorCondition, CoordinatorEntry } from '../coordinator.ts';
import { parseEntry } from '../group-state.ts';

export const nodesPrefix = 'nodes/';
export const epochsPrefix = 'epochs/';
export const beatsPrefix = 'beats/';

const nodeSchema = v.object({
  name: v.string(),
  host: v.string(),
  port: v.number(),
  httpUrl: v.string(),
  zone: v.string(),
  /** Whether the node takes part in groups whose primary has a node lease. */
  nodeLease: v.boolean(),
  /** Whether it takes part in moves of databases, and passes on requests for those that it does not have. */
  placement: v.optional(v.boolean()),
  /** Whether it has no room for new databases. */
  isFull: v.optional(v.boolean()),
  /** With placement: its primaries that have no group, such as publications. No new database may take their names. */
  ungrouped: v.optional(v.array(v.string())),
  /** With a bucket: the revision of the coordinator when its process started. */
  startRevision: v.optional(v.number()),
});

/** What a node publishes about itself. Nodes of earlier versions publish nothing. */
export type NodeEntry = v.InferOutput<typeof nodeSchema>;

const epochSchema = v.variant('state', [
  // `incarnation` is random for each start of the node.
  v.object({ state: v.literal('held'), host: v.string(), port: v.number(), incarnation: v.string() }),
  // Another node has seen no beat for a whole lease, or the companion has seen the process exit.
  v.object({ state: v.literal('ended') }),
  // The node has stopped cleanly.
  v.object({ state: v.literal('released'), releasedEpoch: v.number() }),
]);

export type EpochEntry = v.InferOutput<typeof epochSchema>;

/** Names one lease of one node. */
export interface LeaseName {
  readonly nodeId: string;
  readonly leaseMs: number;
}

/** A lease as the coordinator has it. */
export interface LeaseState extends LeaseName {
  /** Revision of `entry`. While the lease is held, this is its epoch. */
  readonly revision: number;
  readonly entry: EpochEntry;
  /** Revision of the last beat; 0 before the first. */
  readonly beatRevision: number;
}

/** The part of the keys of a lease after their prefix. */
export function leaseKey({ nodeId, leaseMs }: LeaseName): string {
  return `${nodeId}/${leaseMs}`;
}

export function leaseNameOf(key: string): LeaseName {
  const slash = key.lastIndexOf('/');
  return { nodeId: key.slice(0, slash), leaseMs: Number(key.slice(slash + 1)) };
}

/** @throws QuorateError DATABASE_CORRUPT */
export function nodeEntryOf(entry: CoordinatorEntry): NodeEntry {
  return parseEntry(nodeSchema, entry);
}

/** @throws QuorateError DATABASE_CORRUPT */
export function epochEntryOf(entry: CoordinatorEntry): EpochEntry {
  return parseEntry(epochSchema, entry);
}

/** Changes the entries of nodes. All calls can throw COORDINATOR_UNAVAILABLE. */
export class NodeStore {
  readonly #coordinator: Pick<Coordinator, 'get' | 'commit' | 'renew'>;

  constructor(coordinator: Pick<Coordinator, 'get' | 'commit' | 'renew'>) {
    this.#coordinator = coordinator;
  }

  async announce(nodeId: string, node: NodeEntry): Promise<void> {
    await this.#coordinator.commit([], [{ key: nodesPrefix + nodeId, value: JSON.stringify(node) }]);
  }

  /**
   * Replaces the epoch of a lease that has had no beat since it was `observed`. This one commit takes the lease from all groups that name
   * the old epoch. Returns its revision, or undefined if the lease has changed.
   */
  async replaceEpoch(
    name: LeaseName,
    observed: LeaseState | undefined,
    entry: EpochEntry,
  ): Promise<number | undefined> {
    const beat = { key: beatsPrefix + leaseKey(name), changedRevision: observed?.beatRevision ?? 0 };
    return await this.#writeEpoch(name, [epochCondition(name, observed?.revision ?? 0), beat], entry);
  }

  /** Ends an epoch of this node, so that the others need not wait for its lease to expire. */
  async release(name: LeaseName, epoch: number): Promise<void> {
    await this.#writeEpoch(name, [epochCondition(name, epoch)], { state: 'released', releasedEpoch: epoch });
  }

  async #writeEpoch(
    name: LeaseName,
    conditions: readonly CoordinatorCondition[],
    entry: EpochEntry,
  ): Promise<number | undefined> {
    const change = { key: epochsPrefix + leaseKey(name), value: JSON.stringify(entry) };
    const { done, revision } = await this.#coordinator.commit(conditions, [change]);
    return done ? revision : undefined;
  }

  /** Whether the epoch of a lease was begun by this start of its node, whatever its revision is. */
  async isHeldBy(name: LeaseName, incarnation: string): Promise<boolean> {
    return (await this.#epochOf(name, incarnation)) !== undefined;
  }

  /** Ends the epoch of a process that has exited, whatever its beats say. That of a later start of the node stays. */
  async endEpochOf(name: LeaseName, incarnation: string): Promise<void> {
    const epoch = await this.#epochOf(name, incarnation);
    if (epoch !== undefined) {
      await this.#writeEpoch(name, [epochCondition(name, epoch)], { state: 'ended' });
    }
  }

  async #epochOf(name: LeaseName, incarnation: string): Promise<number | undefined> {
    const stored = await this.#coordinator.get(epochsPrefix + leaseKey(name));
    const entry = stored && epochEntryOf(stored);
    return entry?.state === 'held' && entry.incarnation === incarnation ? stored?.changedRevision : undefined;
  }

  /** Renews a lease of this node. Returns the revision of the beat; undefined if the epoch has ended. */
  async beat(name: LeaseName, epoch: number, count: number): Promise<number | undefined> {
    const change = { key: beatsPrefix + leaseKey(name), value: String(count) };
    const { done, revision } = await this.#coordinator.renew([epochCondition(name, epoch)], [change]);
    return done ? revision : undefined;
  }
}

function epochCondition(name: LeaseName, changedRevision: number): CoordinatorCondition {
  return { key: epochsPrefix + leaseKey(name), changedRevision };
}

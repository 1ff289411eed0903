/** How a node asks an older one that it cannot reach for the lease; see `handover-request.ts`. */

import { countsForAcks, type GroupConfig, type LeaseEpoch } from '../../../cluster/interface.ts';
import { unreachableInstancesHint } from '../../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import { holdsInTime, mapConcurrently } from '../../../runtime/interface.ts';
import { notListeningPort } from '../../basics/group-config/group-changes.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { BucketContext } from './bucket-context.ts';
import { maxPreparedDatabases, prepareTakeOver } from './election-preparation.ts';
import type { HandoverRequest, HandoverRequestStore } from './handover-request.ts';
import type { PrimaryContact } from './primary-contact.ts';

/** Number of returns in a row that are allowed. */
const maxReturns = 2;

/**
 * Milliseconds after a request within which the next one can be a return. Kubernetes restarts a container within five minutes. That an
 * instance has failed is weaker evidence than the same folder or name, because it also happens in deployments.
 */
const returnWindowMs = { sameInstance: 10 * 60_000, afterFailure: 2 * 60_000 } as const;

/** Milliseconds until a request that has failed is tried again. */
const retryMs = 1_000;

/** Number of leases until a request is repeated that a predecessor has deleted. Nobody leads while this node fails to be elected. */
const repeatLeases = 10;

/** Number of databases that are restored at the same time. */
const maxConcurrentRestores = 4;

/** How long a database may take to be created on this node, and how often that is checked, in milliseconds. */
const creationPolling = { limitMs: 10_000, tickMs: 10 } as const;

/** Times are by the monotonic clock. */
type Asking =
  | { readonly kind: 'ready' }
  | { readonly kind: 'restoring'; readonly earlierError: QuorateError | undefined }
  | { readonly kind: 'asked'; readonly epoch: number; readonly repeatAtMs: number }
  | { readonly kind: 'failed'; readonly error: QuorateError; readonly repeatAtMs: number };

/** See the top of this file. */
export class Successor {
  readonly #context: BucketContext;
  readonly #requests: HandoverRequestStore;
  readonly #contact: PrimaryContact;
  #asking: Asking = { kind: 'ready' };
  #startRevision: number | undefined;
  /** The nodes that the last request of this one has named. */
  #askedIds: ReadonlySet<string> = new Set();

  constructor(context: BucketContext, requests: HandoverRequestStore, contact: PrimaryContact) {
    this.#context = context;
    this.#requests = requests;
    this.#contact = contact;
  }

  /** The revision of the coordinator that this process has seen first, which orders the starts of all nodes. */
  get startRevision(): number | undefined {
    const { map } = this.#context.coordination;
    this.#startRevision ??= map.isLoaded ? map.revision : undefined;
    return this.#startRevision;
  }

  /** Whether this node restores databases before it asks. */
  get isRestoring(): boolean {
    return this.#asking.kind === 'restoring';
  }

  /** Why this node has not asked. */
  get obstacle(): QuorateError | undefined {
    const asking = this.#asking;
    if (asking.kind === 'restoring') {
      return asking.earlierError;
    }
    return asking.kind === 'failed' ? asking.error : undefined;
  }

  /** Asks for the lease if this node is the one that should have it. Call this regularly for each primary that cannot be followed. */
  consider(primaryId: string): void {
    const { coordination } = this.#context;
    const { config } = coordination.map.group(systemDatabaseName);
    const lease = config && coordination.nodeLeaseFor(config)?.validEpoch;
    if (config === undefined || lease === undefined || !this.#mayReplace(primaryId, config)) {
      return;
    }
    if (this.#isDue(lease) || this.#hasLeftOut(primaryId, lease, config)) {
      this.#asking = { kind: 'restoring', earlierError: this.obstacle };
      this.#ask(lease, config).then(
        (asking) => {
          this.#asking = asking;
        },
        (error: unknown) => this.#onFailed(asQuorateError(error)),
      );
    }
  }

  #isDue({ epoch }: LeaseEpoch): boolean {
    const asking = this.#asking;
    switch (asking.kind) {
      case 'ready':
        return true;
      case 'restoring':
        return false;
      case 'asked':
        return (
          asking.epoch !== epoch || (this.#requests.live?.lease.epoch !== epoch && this.#nowMs >= asking.repeatAtMs)
        );
      case 'failed':
        return this.#nowMs >= asking.repeatAtMs;
    }
  }

  /** Whether a member is missing in the live request of this node. Earlier versions answer only a request that names them. */
  #hasLeftOut(primaryId: string, { epoch }: LeaseEpoch, { members }: GroupConfig): boolean {
    const isLive = this.#asking.kind === 'asked' && this.#requests.live?.lease.epoch === epoch;
    return isLive && !this.#askedIds.has(primaryId) && members.some(({ nodeId }) => nodeId === primaryId);
  }

  get #nowMs(): number {
    return this.#context.runtime.clock.monotonicMs();
  }

  #mayReplace(primaryId: string, config: GroupConfig): boolean {
    const askerId = this.#requests.live?.successor.nodeId;
    const hasNewerAsked = askerId !== undefined && askerId !== this.#context.identity.nodeId && !this.isOlder(askerId);
    return this.isOlder(primaryId) && !this.#isPermanent(primaryId, config) && !hasNewerAsked;
  }

  /**
   * Nodes that have been in contact, or have a vote beside each other, are permanent machines in a partition. The exception is one that
   * has only followed this node, and accepts no connections or has been asked before.
   */
  #isPermanent(primaryId: string, { members }: GroupConfig): boolean {
    const voterIds = members.filter(countsForAcks).map(({ nodeId }) => nodeId);
    const sharesVote = voterIds.includes(primaryId) && voterIds.includes(this.#context.identity.nodeId);
    const acceptsNoConnections = members.some(({ nodeId, port }) => nodeId === primaryId && port === notListeningPort);
    const isOneWay = this.#contact.wasFollowedBy(primaryId) && (acceptsNoConnections || this.#askedIds.has(primaryId));
    return (
      this.#contact.hasFollowed(primaryId) || (!isOneWay && (sharesVote || this.#contact.wasFollowedBy(primaryId)))
    );
  }

  /** Whether another node has started before this one. Earlier versions announce no start. */
  isOlder(nodeId: string): boolean {
    const { coordination, identity } = this.#context;
    const difference = (coordination.map.node(nodeId)?.startRevision ?? 0) - (this.startRevision ?? 0);
    return difference < 0 || (difference === 0 && nodeId < identity.nodeId);
  }

  async #ask(lease: LeaseEpoch, { members }: GroupConfig): Promise<Asking> {
    const { coordination, identity, runtime } = this.#context;
    const observed = this.#requests.stored;
    const earlier = this.#requests.live;
    const returns = earlier === undefined ? 0 : this.#returnsAfter(earlier, lease);
    if (earlier !== undefined && returns > maxReturns) {
      await this.#requests.replace(observed, { ...earlier, atMs: runtime.clock.nowMs() });
      return { kind: 'failed', error: takingTurnsError(), repeatAtMs: this.#nowMs + returnWindowMs.sameInstance };
    }
    await this.#restore();
    // The name in a group can have a suffix, unlike the one that a node has announced.
    const instanceOf = (nodeId: string) => ({ nodeId, name: coordination.map.node(nodeId)?.name ?? '' });
    // A node that has handed over leaves the groups for a moment, and may have joined again during the restore.
    const currentMembers = coordination.map.group(systemDatabaseName).config?.members ?? [];
    const memberIds = new Set([...members, ...currentMembers].map(({ nodeId }) => nodeId));
    const replacedIds = [...memberIds].filter((nodeId) => this.isOlder(nodeId));
    this.#askedIds = new Set(replacedIds);
    const isStored = await this.#requests.replace(observed, {
      successor: { nodeId: identity.nodeId, name: identity.nodeName },
      lease,
      replaced: replacedIds.map(instanceOf),
      hasReplacedFailed: false,
      returns,
      atMs: runtime.clock.nowMs(),
    });
    const repeatAtMs = this.#nowMs + repeatLeases * lease.leaseMs;
    return isStored ? { kind: 'asked', epoch: lease.epoch, repeatAtMs } : { kind: 'ready' };
  }

  /** A request that this node only completes keeps its count. */
  #returnsAfter(earlier: HandoverRequest, { epoch }: LeaseEpoch): number {
    if (earlier.lease.epoch === epoch) {
      return earlier.returns;
    }
    return this.#isReturnAfter(earlier) ? earlier.returns + 1 : 0;
  }

  #onFailed(error: QuorateError): void {
    const { code, message } = error;
    this.#asking = { kind: 'failed', error, repeatAtMs: this.#nowMs + retryMs };
    if (code !== 'CANCELLED') {
      this.#context.runtime.logger.warn({ code, error: message }, 'could not ask for the lease; retrying');
    }
  }

  /**
   * Whether this instance is probably one that a request has replaced, and that its platform has started again. A deployment stops that
   * one for good. Where all instances have the same name, the name shows nothing.
   */
  #isReturnAfter({ successor, replaced, hasReplacedFailed, atMs }: HandoverRequest): boolean {
    const { identity, runtime } = this.#context;
    const isSameInstance = replaced.some(
      ({ nodeId, name }) => nodeId === identity.nodeId || (name === identity.nodeName && name !== successor.name),
    );
    const ageMs = runtime.clock.nowMs() - atMs;
    return isSameInstance
      ? ageMs < returnWindowMs.sameInstance
      : hasReplacedFailed && ageMs < returnWindowMs.afterFailure;
  }

  /** Restores the databases whose primaries have changed last, so that their elections need only the latest uploads. */
  async #restore(): Promise<void> {
    const { map } = this.#context.coordination;
    const groups = map.databaseNames().map((name) => map.group(name));
    const latest = groups.toSorted((a, b) => b.revisions.leader - a.revisions.leader);
    const configs = latest.flatMap(({ config }) => (config === undefined || config.deleted ? [] : [config]));
    await mapConcurrently(configs.slice(0, maxPreparedDatabases), maxConcurrentRestores, (config) =>
      this.#restoreDatabase(config).catch((cause: unknown) => {
        const { code, message, hint } = asQuorateError(cause);
        throw new QuorateError(code, `cannot restore ${config.database}: ${message}`, { cause, hint });
      }),
    );
    await prepareTakeOver(this.#context);
  }

  /** A database that cannot be restored keeps this node from asking, because the running one can still serve it. */
  async #restoreDatabase({ database, databaseId }: GroupConfig): Promise<void> {
    const { databases, memberships, local, prioritize, runtime } = this.#context;
    prioritize(database);
    await holdsInTime(runtime, creationPolling, () => memberships.has(database));
    const membership = memberships.get(database);
    if (membership === undefined) {
      throw new QuorateError('UNAVAILABLE', `this node has not joined the group of ${database} yet`);
    }
    await databases.get(database).use(() =>
      membership.runExclusive(async () => {
        // The lease of the primary can have ended meanwhile, so that this node was elected.
        if (membership.term === undefined) {
          await local(database).catchUpWithBucket(databaseId, { isComplete: false });
        }
      }),
    );
  }
}

function takingTurnsError(): QuorateError {
  const message =
    'several instances that cannot reach each other keep taking the lease from each other, so this one does not ask for it';
  return new QuorateError('UNAVAILABLE', message, { hint: unreachableInstancesHint });
}

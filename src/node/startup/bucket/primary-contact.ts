/**
 * Finds the databases whose primary runs on another node that this one cannot follow. Without a network between them, this node would not
 * notice by itself that its copies grow old.
 */
import { isInContactWithUpstream } from '../../../replication/interface.ts';
import { BoundedCache } from '../../../runtime/interface.ts';
import { notListeningPort } from '../../basics/group-config/group-changes.ts';
import type { BucketContext } from './bucket-context.ts';

/**
 * The part of a lease for which a primary must go on renewing it without contact. A primary that has died renews nothing, so reads
 * continue during a failover.
 */
const patienceLeaseShare = 0.5;

/** A primary renews its lease after each third of it. It has missed a renewal if this part has passed without one. */
const missedRenewalLeaseShare = 2 / 3;

/** Number of other nodes that are remembered. */
const maxMetNodes = 100;

/** A period without contact to one primary. */
interface Silence {
  readonly term: number;
  /** By the monotonic clock. */
  readonly sinceMs: number;
}

/** See the top of this file. */
export class PrimaryContact {
  readonly #context: BucketContext;
  /** By database. */
  #silences: ReadonlyMap<string, Silence> = new Map();
  /** By database: the term of a primary that was healthy at the last observation. */
  #healthyTerms: ReadonlyMap<string, number> = new Map();
  /** Ids of the nodes that this one has followed. One that a partition has removed from the groups comes back. */
  readonly #followedIds = new BoundedCache<string, true>(maxMetNodes);
  /** Ids of the nodes that have followed this one. */
  readonly #followerIds = new BoundedCache<string, true>(maxMetNodes);

  constructor(context: BucketContext) {
    this.#context = context;
  }

  /**
   * Records which databases are in contact with their primaries. Call this regularly with the open ones.
   * @returns those whose primary was healthy at the last call, and is suspected now
   */
  observe(names: readonly string[]): string[] {
    const { memberships, local, runtime } = this.#context;
    const silences = new Map<string, Silence>();
    const streaming = new Set<string>();
    for (const name of names) {
      const primary = memberships.get(name)?.primary;
      if (primary?.isSelf !== false) {
        this.#noteFollowers(name);
        continue;
      }
      const { term } = primary;
      // Directly after an election, the stream can still be that of the former primary, which has another term.
      if (local(name).lastPrimaryContact()?.term === term) {
        streaming.add(name);
        this.#followedIds.set(primary.member.nodeId, true);
      } else if (!this.#isFollowing(name)) {
        const known = this.#silences.get(name);
        silences.set(name, known?.term === term ? known : { term, sinceMs: runtime.clock.monotonicMs() });
      }
    }
    this.#silences = silences;
    return this.#noteSuspicions(names, streaming);
  }

  /** @param streaming the databases that get records from their primary */
  #noteSuspicions(names: readonly string[], streaming: ReadonlySet<string>): string[] {
    const { memberships } = this.#context;
    const healthyTerms = new Map<string, number>();
    const suspected: string[] = [];
    for (const name of names) {
      const primary = memberships.get(name)?.primary;
      if (primary?.isSelf !== false) {
        continue;
      }
      const isSuspected = this.isSuspected(name);
      if (isSuspected && this.#healthyTerms.get(name) === primary.term) {
        suspected.push(name);
      }
      // The end of a snapshot copy also breaks the contact for a moment, so only a stream of records counts.
      if (!isSuspected && streaming.has(name)) {
        healthyTerms.set(name, primary.term);
      }
    }
    this.#healthyTerms = healthyTerms;
    return suspected;
  }

  /** Whether another node is still the primary of a database, but may have failed: it is not in contact, or has missed a renewal. */
  isSuspected(name: string): boolean {
    const { primary, config, leaseSilentMs = 0 } = this.#context.memberships.get(name) ?? {};
    if (primary?.isSelf !== false || config === undefined) {
      return false;
    }
    return this.#silences.has(name) || leaseSilentMs >= config.failover.leaseMs * missedRenewalLeaseShare;
  }

  #isFollowing(name: string): boolean {
    const status = this.#context.databases.find(name)?.replicatorStatus;
    return (
      status !== undefined && (isInContactWithUpstream(status) || ['copying', 'installing'].includes(status.state))
    );
  }

  #noteFollowers(name: string): void {
    const { memberships, local, identity } = this.#context;
    const { primary, config } = memberships.get(name) ?? {};
    for (const { nodeId } of (primary?.isSelf && config?.members) || []) {
      const isKnown = nodeId === identity.nodeId || this.#followerIds.has(nodeId);
      if (!isKnown && local(name).replicaDurableTxId(nodeId) > 0) {
        this.#followerIds.set(nodeId, true);
      }
    }
  }

  /** Whether this node has ever followed another one, and so can reach it. */
  hasFollowed(nodeId: string): boolean {
    return this.#followedIds.has(nodeId);
  }

  /** The same in the other direction. A node that accepts no connections can follow, but cannot be followed. */
  wasFollowedBy(nodeId: string): boolean {
    return this.#followerIds.has(nodeId);
  }

  /** Whether the primary of a database runs, and this node cannot follow it. */
  isCutOff(name: string): boolean {
    const { memberships, runtime } = this.#context;
    const { primary, config, leaseSilentMs = 0 } = memberships.get(name) ?? {};
    if (primary?.isSelf !== false || config === undefined) {
      return false;
    }
    const silence = this.#silences.get(name);
    const sinceMs = silence?.term === primary.term ? silence.sinceMs : Infinity;
    const renewedAtMs = runtime.clock.monotonicMs() - leaseSilentMs;
    const isSilent = renewedAtMs - sinceMs >= config.failover.leaseMs * patienceLeaseShare;
    return isSilent || primary.member.port === notListeningPort;
  }
}

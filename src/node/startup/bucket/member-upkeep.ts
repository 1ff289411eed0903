/**
 * What the primary of a group in a bucket does beyond `GroupMaintenance`. With two machines, writes wait for both, so the primary takes the
 * vote from a member that does not acknowledge, and removes one whose node has lost its lease. `PrimaryTerm.reconfigure` makes that safe.
 */
import { countsInQuorumSize, type GroupConfig, type GroupMember, type Membership } from '../../../cluster/interface.ts';
import { replicaIdOf } from '../../../database/interface.ts';
import { asQuorateError } from '../../../errors/interface.ts';
import { hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import type { BucketContext } from './bucket-context.ts';

/** The part of a lease for which a member may acknowledge nothing before it loses its vote. */
const stallLeaseShare = 0.5;

/** Milliseconds until a failed change is tried again. */
const retryMs = 500;

/** What a primary remembers about one group during one term. */
interface GroupWatch {
  readonly term: number;
  /** By node id: the last acknowledged transaction of a member that lags or is not connected, and since when, by the monotonic clock. */
  readonly stalls: Map<string, { readonly txId: number; readonly sinceMs: number }>;
  /** By node id: the end of the log when a member lost its vote. */
  readonly demotedAtTxIds: Map<string, number>;
  /** When the next change may start, by the monotonic clock; Infinity while one is running. */
  notBeforeMs: number;
}

/** See the top of this file. */
export class MemberUpkeep implements Disposable {
  readonly #context: BucketContext;
  /** By database. */
  readonly #watches = new Map<string, GroupWatch>();
  #hasEnded = false;

  constructor(context: BucketContext) {
    this.#context = context;
  }

  /** Whether a member is another node that holds no lease. */
  isAbsent({ nodeId }: Pick<GroupMember, 'nodeId'>): boolean {
    const { identity, coordination } = this.#context;
    return nodeId !== identity.nodeId && coordination.monitor.isAlive(nodeId) !== true;
  }

  /** A broken connection can stay open with its last position, so a demoted member must first get what it has missed. */
  mayPromote(name: string, nodeId: string): boolean {
    const missedTxId = this.#watches.get(name)?.demotedAtTxIds.get(nodeId) ?? 0;
    const hasMissedNothing = this.#context.local(name).replicaDurableTxId(nodeId) >= missedTxId;
    return !this.#hasEnded && !this.isAbsent({ nodeId }) && hasMissedNothing;
  }

  /** Call this regularly while the database is open. Does nothing unless this node is its primary. */
  run(name: string): void {
    const { memberships, databases, runtime } = this.#context;
    const membership = memberships.get(name);
    const managed = databases.find(name);
    const { config, term, primary } = membership ?? {};
    if (this.#hasEnded || !membership || !config || !term || !primary?.isSelf || managed?.openDatabase === undefined) {
      return;
    }
    const watch = this.#watchOf(name, term.number);
    const stalled = config.members.filter((member) => this.#isStalled(config, member, watch));
    const { uploader } = managed.backup.bucket;
    if (runtime.clock.monotonicMs() < watch.notBeforeMs) {
      return;
    }
    if (!config.acks.hasBucket) {
      // The group has moved here from another coordinator.
      const adopt = (current: GroupConfig) => withBucket(current, hexDatabaseId(managed));
      if ((uploader?.savedTxId ?? 0) > 0) {
        this.#start(name, watch, () => this.#change(membership, adopt));
      }
    } else if (uploader?.hasOtherHistory) {
      // A former primary has won an upload. The next election applies it.
      this.#start(name, watch, () => membership.asPrimary((current) => current.resign()));
    } else if (stalled.length > 0 || config.members.some((member) => this.isAbsent(member))) {
      this.#start(name, watch, () => this.#continueWithout(membership, stalled, watch));
    }
  }

  #watchOf(name: string, term: number): GroupWatch {
    const known = this.#watches.get(name);
    const watch = known?.term === term ? known : { term, stalls: new Map(), demotedAtTxIds: new Map(), notBeforeMs: 0 };
    this.#watches.set(name, watch);
    return watch;
  }

  /** Whether writes have waited for a member for too long, or would because it is not connected. */
  #isStalled({ database, acks, failover }: GroupConfig, member: GroupMember, { stalls }: GroupWatch): boolean {
    const { databases, identity, runtime } = this.#context;
    const local = this.#context.local(database);
    const txId = local.replicaDurableTxId(member.nodeId);
    const isAwaited = acks.level.kind === 'quorum' && member.nodeId !== identity.nodeId && countsInQuorumSize(member);
    const mayBeBusy = databases.find(database)?.openDatabase?.isReplayExpected === true;
    if (!isAwaited || mayBeBusy || txId >= (local.position()?.durable.txId ?? 0)) {
      stalls.delete(member.nodeId);
      return false;
    }
    const nowMs = runtime.clock.monotonicMs();
    const before = stalls.get(member.nodeId);
    const sinceMs = before !== undefined && txId <= before.txId ? before.sinceMs : nowMs;
    stalls.set(member.nodeId, { txId, sinceMs });
    return nowMs - sinceMs >= failover.leaseMs * stallLeaseShare;
  }

  async #continueWithout(membership: Membership, stalled: readonly GroupMember[], watch: GroupWatch): Promise<void> {
    const { databases, runtime } = this.#context;
    const isStalled = ({ nodeId }: GroupMember) => stalled.some((member) => member.nodeId === nodeId);
    let removed: readonly GroupMember[] = [];
    const { database } = await this.#change(membership, (config) => {
      removed = config.members.filter((member) => this.isAbsent(member));
      const members = config.members
        .filter((member) => !removed.includes(member))
        .map(({ hasForgotten, ...member }) =>
          isStalled(member) ? { ...member, learner: true } : { ...member, ...(hasForgotten && { hasForgotten }) },
        );
      return { ...config, members };
    });
    const open = databases.find(database)?.openDatabase;
    for (const { nodeId } of removed) {
      open?.knownReplicas.forget(replicaIdOf(nodeId, database));
    }
    for (const { nodeId, name } of stalled) {
      watch.demotedAtTxIds.set(nodeId, open?.positions().durable ?? 0);
      runtime.logger.warn(
        { database, member: name },
        'a member does not acknowledge; it is a learner until it has caught up',
      );
    }
  }

  #change(membership: Membership, change: (config: GroupConfig) => GroupConfig): Promise<GroupConfig> {
    return membership.asPrimary((term, state) => term.reconfigure(state, change));
  }

  #start(name: string, watch: GroupWatch, change: () => Promise<unknown>): void {
    const { clock, logger } = this.#context.runtime;
    watch.notBeforeMs = Number.POSITIVE_INFINITY;
    change().then(
      () => {
        // The membership sees the new configuration a moment later.
        watch.notBeforeMs = clock.monotonicMs() + retryMs;
      },
      (error: unknown) => {
        const { code, message } = asQuorateError(error);
        watch.notBeforeMs = clock.monotonicMs() + retryMs;
        if (!this.#hasEnded) {
          logger.warn({ database: name, code, error: message }, 'could not change the group; retrying');
        }
      },
    );
  }

  /** Call this when a database was closed. */
  forget(name: string): void {
    this.#watches.delete(name);
  }

  [Symbol.dispose](): void {
    this.#hasEnded = true;
  }
}

/**
 * The nearest rules that a group in a bucket can have.
 * @param databaseId that of the uploaded content. After an interrupted restore, the group names another one.
 */
function withBucket({ acks, failover, ...config }: GroupConfig, databaseId: string): GroupConfig {
  const level = acks.level.kind === 'async' ? acks.level : ({ kind: 'quorum' } as const);
  return {
    ...config,
    databaseId,
    acks: { ...acks, level, hasBucket: true },
    failover: { ...failover, automatic: true, maxLag: undefined },
    pausedUntilMs: undefined,
  };
}

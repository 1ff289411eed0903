/** This node's copy of a database, as its group controls it. */
import { isDeepStrictEqual } from 'node:util';
import type { GroupMember, MemberDatabase, MemberPosition } from '../../../cluster/interface.ts';
import {
  type AckSettings,
  type DatabaseSettings,
  type PauseOptions,
  type PauseUntil,
  replicaIdOf,
  type Upstream,
} from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { ReplicaQuorum } from '../../../proto/interface.ts';
import { hexDatabaseId, notListeningPort } from '../../basics/group-config/group-changes.ts';
import { replicaQuorum } from '../../basics/settings/follow-settings.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';

/** The part of a database of this node that its group uses. */
export type GroupedDatabase = Pick<
  ManagedDatabase,
  | 'name'
  | 'openDatabase'
  | 'idleSummary'
  | 'keepsTerm'
  | 'wake'
  | 'updateIdleSettings'
  | 'specification'
  | 'replicatorStatus'
  | 'attachedReplicas'
  | 'lacksSource'
  | 'require'
  | 'reconfigure'
  | 'update'
  | 'endStreams'
  | 'rejoin'
  | 'unusedMs'
  | 'isDiskFull'
  | 'backup'
  | 'becomeReplica'
>;

export interface LocalMemberOptions {
  readonly managed: GroupedDatabase;
  readonly nodeId: string;
  /** Connection settings for following a member. */
  readonly upstream: (member: GroupMember) => Upstream;
}

/**
 * Adapts a database of this node to `MemberDatabase`, through which its group makes it promise, lead, step down or follow. An idle database
 * stays closed when it reports its position, steps down, or gets another upstream.
 */
export class LocalMember implements MemberDatabase {
  readonly #options: LocalMemberOptions;
  #leaseUntilMs = -Infinity;

  constructor(options: LocalMemberOptions) {
    this.#options = options;
  }

  get #managed(): GroupedDatabase {
    return this.#options.managed;
  }

  get role(): 'primary' | 'replica' {
    return this.#managed.openDatabase?.settings.role ?? (this.#managed.keepsTerm ? 'primary' : 'replica');
  }

  get isOpen(): boolean {
    return this.#managed.openDatabase !== undefined;
  }

  get isIdle(): boolean {
    return this.#managed.idleSummary !== undefined;
  }

  async wake(): Promise<void> {
    if (this.isIdle) {
      await this.#managed.wake();
    }
  }

  get lacksSource(): boolean {
    return this.#managed.lacksSource;
  }

  /** Replicas that writes wait for. */
  get quorum(): ReplicaQuorum | undefined {
    const { openDatabase } = this.#managed;
    return replicaQuorum(openDatabase?.settings, openDatabase?.ackReport().connected);
  }

  /** Undefined on a primary, and while it does not replicate. */
  get lagMs(): number | undefined {
    return this.#managed.replicatorStatus?.lagMs;
  }

  /** The oldest record in its log; undefined while the database is not open. */
  get firstTxId(): number | undefined {
    return this.#managed.openDatabase?.source.firstTxId();
  }

  get isDiskFull(): boolean {
    return this.#managed.isDiskFull;
  }

  position(): MemberPosition | undefined {
    const { openDatabase, idleSummary } = this.#managed;
    if (idleSummary !== undefined) {
      // The term of the last transaction stands in for the promised term, which is on disk. Elections do not rely on it: a member opens the
      // database before it promises a term, and refuses one that is too low.
      const { shown, positions } = idleSummary;
      return {
        promisedTerm: shown.term,
        durable: shown,
        committedTxId: positions.commit,
        appliedTxId: positions.applied,
      };
    }
    if (openDatabase === undefined || openDatabase.failure() !== undefined) {
      return undefined;
    }
    const { durable, commit, applied, term } = openDatabase.positions();
    return {
      promisedTerm: openDatabase.leadership.promisedTerm,
      durable: { term, txId: durable },
      committedTxId: commit,
      appliedTxId: applied,
    };
  }

  lastPrimaryContact(): { term: number; ageMs: number } | undefined {
    const { replicatorStatus, openDatabase } = this.#managed;
    if (replicatorStatus?.state !== 'streaming' || openDatabase === undefined) {
      return undefined;
    }
    const { term } = openDatabase.positions();
    // After a failed election, a candidate may still stream from a member that has promised it a term. That member is no primary.
    return term < openDatabase.leadership.promisedTerm ? undefined : { term, ageMs: replicatorStatus.silenceMs };
  }

  writerStalledMs(): number {
    return this.#managed.openDatabase?.writerStalledMs() ?? 0;
  }

  unusedMs(): number | undefined {
    return this.isIdle ? Infinity : this.#managed.unusedMs;
  }

  async promise(term: number, candidate: string): Promise<MemberPosition> {
    const { durable, ...position } = await this.#managed.require().leadership.promise(term, candidate);
    return { ...position, durable: { term: durable.term, txId: durable.txId } };
  }

  async catchUpWithBucket(databaseId: string, options: { readonly isComplete: boolean }): Promise<void> {
    const managed = this.#managed;
    const current = managed.require();
    if (current.databaseId !== undefined && hexDatabaseId(current) !== databaseId) {
      // A restore has replaced the content of the group.
      await managed.backup.bucket.requireRestorable(managed.name, databaseId);
      await managed.becomeReplica((settings) => settings);
    }
    await managed.reconfigure((database) => managed.backup.bucket.catchUp(database, databaseId, options));
  }

  uploadLog(limitMs: number): Promise<void> {
    return this.#managed.backup.bucket.flush(limitMs);
  }

  async lead(term: number, acks: AckSettings): Promise<void> {
    const candidate = this.#options.nodeId;
    await this.#managed.reconfigure((database) =>
      database.leadership.lead({ term, candidate, acks, leaseUntilMs: this.#leaseUntilMs }),
    );
  }

  setLease(untilMs: number): void {
    this.#leaseUntilMs = untilMs;
    this.#managed.openDatabase?.leadership.setLease(untilMs);
  }

  async configureAcks(acks: AckSettings): Promise<void> {
    await this.#managed.update((current) => ({ ...current, acks }));
  }

  async stepDown(): Promise<void> {
    // Any call of `updateIdleSettings` makes an idle primary give up its term. It returns false if the database is not idle.
    if (!(await this.#managed.updateIdleSettings((current) => current))) {
      await this.#managed.reconfigure((database) => database.leadership.stepDown());
    }
  }

  endStreams(): void {
    const reason = new QuorateError('LEASE_LOST', 'this node is not the primary of the group now', {
      hint: 'Retry in a moment; the group is electing a primary.',
    });
    this.#managed.endStreams(reason);
  }

  async follow(member: GroupMember): Promise<void> {
    const upstream = this.#options.upstream(member);
    if (member.port === notListeningPort) {
      return await this.unfollow();
    }
    if (isDeepStrictEqual(this.#managed.specification.upstream, upstream)) {
      return;
    }
    const withUpstream = (current: DatabaseSettings): DatabaseSettings => ({
      ...current,
      replication: { ...current.replication, enabled: true, upstream },
    });
    if (!(await this.#managed.updateIdleSettings((current) => ({ ...withUpstream(current), role: 'replica' })))) {
      await this.#managed.update(withUpstream);
    }
  }

  async unfollow(): Promise<void> {
    const withoutUpstream = (current: DatabaseSettings): DatabaseSettings => ({
      ...current,
      replication: { ...current.replication, enabled: false, upstream: undefined },
    });
    const wasIdle = await this.#managed.updateIdleSettings(withoutUpstream);
    if (!wasIdle && this.isOpen && this.#managed.specification.upstream !== undefined) {
      await this.#managed.update(withoutUpstream);
    }
  }

  async pauseWrites(limitMs: number, until: PauseUntil, options?: PauseOptions): Promise<number> {
    const { txId } = await this.#managed.require().leadership.pauseWrites(limitMs, until, options);
    return txId;
  }

  async resumeWrites(): Promise<void> {
    await this.#managed.require().leadership.resumeWrites();
  }

  replicaDurableTxId(nodeId: string): number {
    const replicaId = replicaIdOf(nodeId, this.#managed.name);
    const attached = this.#managed.attachedReplicas.filter((one) => one.isNode && one.replicaId === replicaId);
    return Math.max(0, ...attached.map(({ durableTxId }) => durableTxId));
  }

  get hasDiverged(): boolean {
    const { replicatorStatus, openDatabase } = this.#managed;
    // A member whose content differs may have the only copy of some rows, so it waits for `quorate repair`.
    // `ownReport` is set when this copy has found such a difference in itself.
    return replicatorStatus?.state === 'diverged' && openDatabase?.differences.ownReport === undefined;
  }

  get #isRefusedAsWrongDatabase(): boolean {
    return this.#managed.replicatorStatus?.lastError?.code === 'WRONG_DATABASE';
  }

  isOfReplacedDatabase(databaseId: string): boolean {
    const { openDatabase } = this.#managed;
    return this.#isRefusedAsWrongDatabase && openDatabase !== undefined && hexDatabaseId(openDatabase) !== databaseId;
  }

  async rejoin(): Promise<{ transactions: number; file: string | undefined }> {
    const { transactions, file } = await this.#managed.rejoin({ forceSnapshot: this.#isRefusedAsWrongDatabase });
    return { transactions, file };
  }
}

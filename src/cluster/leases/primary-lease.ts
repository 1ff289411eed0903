/**
 * The lease of the primary of one group during one term. It comes from the node lease, which covers many groups and is valid for one epoch,
 * or from heartbeats for this group alone. Attaching a term means writing the current epoch into its entry in the coordinator.
 */
import type { Position } from '../../database/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import type { GroupState } from '../group-state.ts';
import type { GroupStore } from '../group-store.ts';
import { countsInQuorumSize, mayLeadFromBucket } from '../promotion-rules.ts';
import type {
  GroupConfig,
  GroupMember,
  GroupPeers,
  LastWriter,
  LeaderEntry,
  MemberDatabase,
  PlannedSwitch,
} from '../types.ts';
import { GroupHeartbeat } from './group-heartbeat.ts';
import type { LeaseHolder, NodeLease } from './node-lease.ts';
import { SuccessorCheck } from './successor-check.ts';
import { fixedLease, leaseEnd, type TermLease } from './term-lease.ts';

export interface PrimaryLeaseOptions {
  readonly store: GroupStore;
  readonly peers: Pick<GroupPeers, 'confirmPrimary' | 'requestView'>;
  /** This node's copy of the database. */
  readonly local: MemberDatabase;
  readonly runtime: Runtime;
  readonly nodeId: string;
  readonly database: string;
  readonly term: number;
  /** Revision at which this member acquired the role. */
  readonly acquiredRevision: number;
  /** Monotonic time before the role was acquired. */
  readonly sinceMs: number;
  readonly predecessor?: LastWriter | undefined;
  readonly leaseMs: number;
  readonly config: () => GroupConfig | undefined;
  /** Extra milliseconds for timeouts while this node is short of processor time. */
  readonly slackMs: () => number;
  /** Called when another member has become primary, or the epoch of the node or a `SuccessorCheck` has ended. */
  readonly onStateChanged: () => void;
}

/**
 * Decides until when the primary of one group may commit. During a term, it can change between the lease of its node and a heartbeat
 * of its own, or have neither for a while. Other members judge the primary by the entry in the coordinator, and while that entry is being
 * replaced, either kind may be there. So a change begins with the earlier of both ends, and only the coordinator's answer extends it.
 */
export class PrimaryLease implements LeaseHolder {
  readonly #options: PrimaryLeaseOptions;
  readonly #successorCheck: SuccessorCheck;
  #lease: TermLease;
  #nodeLease: NodeLease | undefined;
  #acquiredRevision: number;
  #leaseMs: number;
  #publishedUntilMs = -Infinity;
  /** The end of the lease when it was last seen to be valid. */
  #lastValidUntilMs: number;
  #isWithdrawn = false;
  #isReplaceableByAnyNode = false;
  /** The last transaction of the log before this term, as far as known. */
  #startTxId: number | undefined;
  /** The end of the log when the database last reported it. A closed or failed one does not. */
  #tip: Position | undefined;
  /** Resolves when the renewals of earlier leases have ended. */
  #earlierRenewalsEnded: Promise<unknown> = Promise.resolve();

  /** Call `useHeartbeat`, `useNodeLease` or `attach` next. */
  constructor(options: PrimaryLeaseOptions) {
    this.#options = options;
    this.#acquiredRevision = options.acquiredRevision;
    this.#leaseMs = options.leaseMs;
    // A fixed lease is one that nothing renews. One that ends at -Infinity allows no commits.
    this.#lease = fixedLease(leaseEnd(options.sinceMs, options.leaseMs));
    this.#lastValidUntilMs = this.#lease.untilMs;
    this.#successorCheck = new SuccessorCheck({
      ...options,
      onSuccessor: () => this.#onReplaced(),
      onEnded: () => this.#onCheckEnded(),
    });
    this.#publishEnd();
  }

  get term(): number {
    return this.#options.term;
  }

  /** The revision of the group's key `term` while this member is primary. */
  get acquiredRevision(): number {
    return this.#acquiredRevision;
  }

  /** Duration of the lease in milliseconds while the group has its own heartbeat. */
  get leaseMs(): number {
    return this.#leaseMs;
  }

  get isValid(): boolean {
    return this.#options.runtime.clock.monotonicMs() < this.#usableUntilMs;
  }

  /** Whether the lease has returned after a long lapse, and the other members are being asked for a later term. */
  get isCheckingForSuccessor(): boolean {
    return this.#successorCheck.isRunning;
  }

  get #usableUntilMs(): number {
    return this.isCheckingForSuccessor ? -Infinity : this.#lease.untilMs;
  }

  get isWithdrawn(): boolean {
    return this.#isWithdrawn;
  }

  /** Whether the lease is extended without the coordinator, because all members confirm it. */
  get isFailsafe(): boolean {
    return this.#lease.isFailsafe;
  }

  /** The lease of the node while this primary holds it. */
  get nodeLease(): NodeLease | undefined {
    return this.#nodeLease;
  }

  get hasHeartbeat(): boolean {
    return this.#lease instanceof GroupHeartbeat;
  }

  /** Whether the writer is stalled, so that another member should take over. */
  get isWriterStalled(): boolean {
    const { local, slackMs } = this.#options;
    return local.writerStalledMs() >= this.#leaseMs / 2 + slackMs();
  }

  /** Whether a state of the group shows this term. An `attach` whose answer was lost may have given it another revision. */
  matchesTermIn({ leader, revisions }: GroupState): boolean {
    const { nodeId, term } = this.#options;
    const isAttached = leader?.lease !== undefined && revisions.leader === revisions.term;
    if (isAttached && leader.nodeId === nodeId && leader.term === term && revisions.term > this.#acquiredRevision) {
      this.#acquiredRevision = revisions.term;
    }
    // A restored coordinator uses its revisions again, so a later term can have the same one.
    return revisions.term === this.#acquiredRevision && (leader?.term ?? 0) <= term;
  }

  /** Starts heartbeats, unless they run. */
  useHeartbeat(): void {
    const { store, local, runtime, database, term } = this.#options;
    if (this.#isWithdrawn || this.hasHeartbeat) {
      return;
    }
    const heartbeat = new GroupHeartbeat({
      runtime,
      database,
      leaseMs: this.#leaseMs,
      untilMs: Math.min(this.#lease.untilMs, leaseEnd(runtime.clock.monotonicMs(), this.#leaseMs)),
      sendHeartbeat: (count) => this.#sendHeartbeat(count),
      flush: () => store.flushHeartbeats(),
      requestConfirmations: (forMs) => this.#requestConfirmations(forMs),
      isStalled: () => this.isWriterStalled,
      onChanged: () => this.onLeaseEndChanged(),
      onExpired: () => {
        const message = 'the lease of this primary has expired; it rejects writes until the lease is renewed';
        runtime.logger.warn({ database, term }, message);
        // The writer rejects writes by itself. Ending the streams tells replicas of earlier versions that there is no primary.
        local.endStreams();
      },
      onLost: () => this.#onReplaced(),
    });
    this.#replaceLease(heartbeat);
    heartbeat.start();
  }

  /** Ends this term. One that has already ended must leave the database alone, which may have the lease of a later term by now. */
  #onReplaced(): void {
    if (!this.#isWithdrawn) {
      this.withdraw();
      this.#options.onStateChanged();
    }
  }

  /**
   * Writes a heartbeat. After a long silence, it first reads the group: the coordinator may have been restored, so that the revision alone
   * no longer identifies this term.
   * @throws QuorateError LEASE_LOST, COORDINATOR_UNAVAILABLE
   */
  async #sendHeartbeat(count: number): Promise<void> {
    const { store, runtime } = this.#options;
    const lease = this.#lease;
    const wasSilent = runtime.clock.monotonicMs() - lease.untilMs > this.#leaseMs;
    // While the read is on its way, the term can resign or change to the node's lease. A heartbeat must not overwrite that entry.
    if (wasSilent && !(this.matchesTermIn(await store.read()) && this.#lease === lease)) {
      throw new QuorateError('LEASE_LOST', 'another member has become primary');
    }
    await store.sendHeartbeat(this.#acquiredRevision, { ...this.#leaderEntry(), count });
  }

  /** Commits under an epoch that the entry in the coordinator names. It must not hold a node lease yet. */
  useNodeLease(nodeLease: NodeLease, epoch: number): void {
    const lease = this.#isWithdrawn ? undefined : nodeLease.hold(epoch, this);
    this.#replaceLease(lease ?? fixedLease(-Infinity));
    this.#nodeLease = lease && nodeLease;
  }

  /**
   * Changes to the current epoch of a node lease, if the role has not changed since `observed`. If that fails, nothing renews the lease
   * until the next attempt or `useHeartbeat`.
   * @throws QuorateError COORDINATOR_UNAVAILABLE
   */
  async attach(observed: GroupState, nodeLease: NodeLease): Promise<void> {
    const lease = nodeLease.validEpoch;
    if (lease === undefined || this.#isWithdrawn) {
      return;
    }
    this.#replaceLease(fixedLease(Math.min(this.#lease.untilMs, nodeLease.renewedUntilMs)));
    await this.#earlierRenewalsEnded;
    const { nodeId, term, tipTxId, atMs } = this.#leaderEntry();
    const revision = await this.#options.store.attachLease(observed, { nodeId, lease, term, tipTxId, atMs });
    if (revision !== undefined) {
      this.#acquiredRevision = revision;
      this.useNodeLease(nodeLease, lease.epoch);
    }
  }

  /** Changes the duration of heartbeats. A node lease has its own, so another duration needs another `attach`. */
  changeDuration(leaseMs: number): void {
    this.#leaseMs = leaseMs;
    if (this.#lease instanceof GroupHeartbeat) {
      this.#lease.changeDuration(leaseMs);
    }
  }

  /** Stops all commits immediately and for good. */
  withdraw(): void {
    this.#isWithdrawn = true;
    this.#replaceLease(fixedLease(-Infinity));
  }

  /** Withdraws, and gives up the role in the coordinator. @throws QuorateError LEASE_LOST, COORDINATOR_UNAVAILABLE */
  async resign({ planned, idleAt }: Resignation = {}): Promise<void> {
    const last = { ...this.#leaderEntry(), idleAt };
    this.withdraw();
    await this.#earlierRenewalsEnded;
    await this.#options.store.resign(this.#acquiredRevision, last, planned);
  }

  #replaceLease(lease: TermLease): void {
    this.#earlierRenewalsEnded = Promise.all([this.#earlierRenewalsEnded, this.#lease.stop()]);
    this.#lease = lease;
    this.#nodeLease = undefined;
    this.#publishEnd();
  }

  /**
   * Passes the end of the lease to the database. The end of an epoch is an expiry there, not a withdrawal: the term may be attached to the
   * next epoch, and its logged writes then succeed.
   */
  #publishEnd(): void {
    const { local, runtime } = this.#options;
    this.#checkAfterLongLapse();
    const untilMs = this.#usableUntilMs;
    const mayReturn = untilMs === -Infinity && !this.#isWithdrawn;
    this.#publishedUntilMs = mayReturn ? Math.min(this.#publishedUntilMs, runtime.clock.monotonicMs()) : untilMs;
    local.setLease(this.#publishedUntilMs);
  }

  /** Starts a `SuccessorCheck` if the lease has returned after more than its duration. A coordinator is not restored faster than that. */
  #checkAfterLongLapse(): void {
    const nowMs = this.#options.runtime.clock.monotonicMs();
    const { untilMs } = this.#lease;
    if (nowMs >= untilMs) {
      return;
    }
    // An idle database is not told of renewals, so only the lease of its node knows whether there was a lapse.
    const lapseMs = (this.#nodeLease?.continuousSinceMs ?? nowMs) - this.#lastValidUntilMs;
    this.#lastValidUntilMs = untilMs;
    if (lapseMs > this.#leaseMs) {
      this.#successorCheck.start();
    }
  }

  #onCheckEnded(): void {
    if (!this.#isWithdrawn) {
      this.onLeaseEndChanged();
      this.#options.onStateChanged();
    }
  }

  #leaderEntry(): LeaderEntry {
    const { nodeId, term, local, runtime } = this.#options;
    this.#tip = local.position()?.durable ?? this.#tip;
    const tipTxId = this.#tip?.txId ?? 0;
    if (this.#tip !== undefined && this.#tip.term < term) {
      this.#startTxId = tipTxId;
    }
    const predecessor = this.#tip?.term === term ? undefined : this.#options.predecessor;
    const atMs = runtime.clock.nowMs();
    // `count` numbers the heartbeats; `#sendHeartbeat` sets it.
    return {
      nodeId,
      term,
      tipTxId,
      startTxId: this.#startTxId,
      atMs,
      count: 0,
      resigned: false,
      ...(predecessor && { predecessor }),
    };
  }

  get isOpen(): boolean {
    return this.#options.local.isOpen;
  }

  confirmingMembers(): readonly GroupMember[] | undefined {
    const config = this.#options.config();
    if (this.#isReplaceableByAnyNode || (config !== undefined && mayLeadFromBucket(config))) {
      return undefined;
    }
    const others = config?.members.filter((member) => member.nodeId !== this.#options.nodeId) ?? [];
    return config?.acks.hasBucket ? others.filter(countsInQuorumSize) : others;
  }

  /** Call this before storing a configuration in which `mayLeadFromBucket` holds: it may take effect although the answer is lost. */
  setReplaceableByAnyNode(isReplaceable: boolean): void {
    this.#isReplaceableByAnyNode = isReplaceable;
    this.onLeaseEndChanged();
  }

  async #requestConfirmations(forMs: number): Promise<void> {
    const { peers, database, term } = this.#options;
    const members = this.confirmingMembers();
    if (members === undefined) {
      throw new QuorateError('COORDINATOR_UNAVAILABLE', 'only the bucket can renew the lease of this primary');
    }
    await Promise.all(members.map((member) => peers.confirmPrimary(member, database, term, forMs)));
  }

  /** Call this when the database was reopened. */
  onDatabaseOpened(): void {
    this.#nodeLease?.markOpen(this);
    this.onLeaseEndChanged();
  }

  onLeaseEndChanged(): void {
    if (this.#options.local.isOpen) {
      this.#publishEnd();
    }
  }

  onEpochEnded(): void {
    this.#replaceLease(fixedLease(-Infinity));
    this.#options.onStateChanged();
  }
}

interface Resignation {
  readonly planned?: PlannedSwitch | undefined;
  /** The last transaction, if the primary resigns because nobody uses the database. */
  readonly idleAt?: Position | undefined;
}

/**
 * The state machine of one node in one group.
 *
 * A node has a membership for each of its groups, also for thousands of idle ones. A membership reconciles when its group, a lease or its
 * database has changed, and at intervals only while that database is open. A reconciliation does only what is local: it follows the
 * primary, or steps down. Whatever changes the coordinator, above all an election, is a job (`MemberJobs`) in the node's queue, because a
 * failure causes it in many groups at once. Reconciliations, jobs and commands of one membership run one at a time.
 *
 * The map is the node's watched copy of the coordinator. A primary keeps its role by heartbeats, or under a node lease that covers many
 * groups.
 */
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import { answerInTime, type Runtime, Schedule } from '../runtime/interface.ts';
import { type AcquiredRole, Candidacy } from './election.ts';
import type { GroupState } from './group-state.ts';
import type { GroupStore } from './group-store.ts';
import { IdleGroup, needsIdlePosition } from './idle-group.ts';
import { KnownGroup } from './known-group.ts';
import { PrimaryLease } from './leases/primary-lease.ts';
import { MemberJobs } from './member-jobs.ts';
import type { CoordinatedMembership, NodeCoordination, Tick } from './node-coordination.ts';
import { PrimaryTerm, type SwitchoverReport, type SwitchoverRequest } from './primary-term.ts';
import { type KnownPrimary, PrimaryTracker } from './primary-tracker.ts';
import { type Decision, type ElectionKind, mayBeElected, primaryAckSettings } from './promotion-rules.ts';
import type {
  GroupConfig,
  GroupMember,
  GroupPeers,
  LeaseEpoch,
  MemberDatabase,
  MemberPosition,
  MemberView,
  ViewRequestPurpose,
} from './types.ts';

export interface MembershipOptions {
  readonly database: string;
  readonly nodeId: string;
  readonly coordination: NodeCoordination;
  readonly peers: GroupPeers;
  /** This node's copy of the database; undefined on a witness. */
  readonly local: MemberDatabase | undefined;
  readonly runtime: Runtime;
  /** False while the node does not know whether its folder has all of its promises and acknowledgements. Default: always true. */
  readonly mayVote?: (() => boolean) | undefined;
  /** False while the node leaves automatic elections to another one. Default: always true. */
  readonly isCandidate?: (() => boolean) | undefined;
  /** With a bucket: the primary of `systemdb`, which usually has run the longest and leads the other databases, too. */
  readonly leadingNodeId?: (() => string | undefined) | undefined;
  /** Called for each election of this member whose result differs from the previous one. */
  readonly onDecision: (decision: Decision) => void;
  /** Called at intervals while this member is primary and its database is open; several times a second if it has learners. */
  readonly onLeading?: (config: GroupConfig) => void;
  /** Called when the coordinator shows that this node was removed from the group, or that the database is deleted. */
  readonly onRemoved?: () => void;
  /** Called when the known primary changes. */
  readonly onPrimary: (primary: KnownPrimary | undefined) => void;
  /** Called when the primary has resigned because nobody uses the database: close it, or call `cancelIdleClose`. Absent: it stays open. */
  readonly onIdle?: () => void;
}

/**
 * How the database of a member may be closed when nobody uses it.
 * - `alone`: like a database without a group. A primary keeps its term.
 * - `without a primary`: the same, although a replica has no upstream at which it can wait for changes.
 * - `with the group`: by `becomeIdle`, in which the primary resigns.
 * - `not now`.
 */
export type CloseRule = 'alone' | 'without a primary' | 'with the group' | 'not now';

interface ElectionRequest {
  readonly dryRun?: boolean;
  readonly askPurpose?: ViewRequestPurpose | undefined;
}

/** Milliseconds for the primary to answer a witness. */
const witnessQueryTimeoutMs = 200;

/** Milliseconds for a primary to promise a later term. */
const fencingTimeoutMs = 400;

/** Takes part in one group: follows the primary, answers candidates, becomes primary when allowed, and steps down in time. */
export class Membership implements CoordinatedMembership, AsyncDisposable {
  readonly store: GroupStore;
  readonly #options: MembershipOptions;
  readonly #group: KnownGroup;
  readonly #candidacy: Candidacy;
  readonly #primaryTracker: PrimaryTracker;
  readonly #idleGroup: IdleGroup;
  readonly #jobs: MemberJobs;
  readonly #schedule: Schedule;
  readonly #registration: Disposable;
  #term: PrimaryTerm | undefined;
  #confirmation = { term: 0, untilMs: -Infinity };
  #queueTail: Promise<unknown> = Promise.resolve();
  /** Number of actions that are running or waiting in `#queueTail`. */
  #pendingActions = 0;
  #runningSwitchovers = 0;
  #isReconcileScheduled = false;
  #tickCount = 0;
  /**
   * Whether this member was the primary of a group with learners or a move at its last reconciliation. If so, `onLeading` is called at every
   * tick, so that the group changes soon.
   */
  #isChangingMembers = false;
  /** Functions that end the waits of `waitForReconcile`. */
  #reconcileWaiters: Set<() => void> | undefined;
  #isHalted = false;
  #needsResignation = true;

  constructor(options: MembershipOptions) {
    const { runtime, coordination, database, local } = options;
    this.#options = options;
    this.store = coordination.storeOf(database);
    this.#schedule = new Schedule(runtime.timers);
    this.#group = new KnownGroup({ ...options, store: this.store, isActive: () => local?.isOpen ?? true });
    this.#idleGroup = new IdleGroup(options);
    this.#candidacy = new Candidacy(runtime, options.onDecision);
    this.#primaryTracker = new PrimaryTracker(runtime.timers, (primary) => {
      if (primary) {
        this.#candidacy.recordPrimary(primary.term);
      }
      options.onPrimary(primary);
    });
    this.#jobs = new MemberJobs({
      ...options,
      store: this.store,
      group: this.#group,
      idle: this.#idleGroup,
      candidacy: this.#candidacy,
      currentTerm: () => this.#term,
      runElection: (kind, askPurpose) => this.#elect(kind, { askPurpose }),
      runExclusive: (action) => this.runExclusive(action),
      waitForReconcile: (limitMs) => this.waitForReconcile(limitMs),
      scheduleReconcile: () => this.scheduleReconcile(),
    });
    this.#registration = coordination.register(database, this);
    this.scheduleReconcile();
  }

  /** The primary, as known to this member. */
  get primary(): KnownPrimary | undefined {
    return this.#primaryTracker.primary;
  }

  get config(): GroupConfig | undefined {
    return this.#group.state?.config;
  }

  /** The result of the last election of this member. */
  get lastDecision(): Decision | undefined {
    return this.#candidacy.lastDecision;
  }

  /** Whether this member is primary with a valid lease. */
  get isLeading(): boolean {
    return this.#term?.isValid === true;
  }

  /** Whether this member runs a switchover, or has not yet read its outcome. Other nodes can know the next primary first. */
  get isSwitchingOver(): boolean {
    return this.#runningSwitchovers > 0;
  }

  get term(): PrimaryTerm | undefined {
    return this.#term;
  }

  /** Whether the database is closed because nobody uses it. A witness knows that only if the primary has resigned for that reason. */
  get isIdle(): boolean {
    return this.#options.local?.isIdle ?? this.#group.state?.leader?.idleAt !== undefined;
  }

  /** Whether this is the last primary of an idle group, and this node reaches the coordinator, so that a request lets it continue. */
  get canResumeAsPrimary(): boolean {
    const { coordination, nodeId } = this.#options;
    const { config, leader } = this.#group.state ?? {};
    const nodeLease = config && coordination.nodeLeaseFor(config);
    return this.isIdle && leader?.nodeId === nodeId && (nodeLease === undefined || nodeLease.validEpoch !== undefined);
  }

  /** Whether the primary has a node lease, as far as this member knows. */
  get hasNodeLease(): boolean {
    return this.#term === undefined
      ? this.#group.state?.leader?.lease !== undefined
      : this.#term.lease.nodeLease !== undefined;
  }

  /** Milliseconds for which this replica has had no sign that the node lease of its primary holds; 0 without a node lease. */
  get leaseSilentMs(): number {
    return this.hasNodeLease ? this.#group.primarySilenceMs : 0;
  }

  /** Whether the group has no primary, and this member has had no reason to look for one. */
  get isDormant(): boolean {
    return this.primary === undefined && !this.#jobs.isInUse;
  }

  get #nowMs(): number {
    return this.#options.runtime.clock.monotonicMs();
  }

  /** Schedules a reconciliation, unless one is already waiting. */
  scheduleReconcile(): void {
    if (!this.#isReconcileScheduled && !this.#schedule.hasEnded) {
      this.#isReconcileScheduled = true;
      void this.runExclusive(() => this.#reconcileAndPlan());
    }
  }

  /**
   * Like `scheduleReconcile`, but that run reads the group from the coordinator, because the map may not yet show a change that this node
   * has caused.
   */
  reloadGroup(): void {
    this.#group.markStale();
    this.scheduleReconcile();
  }

  /** Call this when the database was opened, before it gets any request. */
  onDatabaseOpened(): void {
    if (!this.#schedule.hasEnded) {
      this.#options.coordination.enableTicks(this);
    }
    this.#term?.lease.onDatabaseOpened();
    this.#idleGroup.onDatabaseOpened();
    if (this.primary) {
      this.#idleGroup.markPrimaryKnown();
    }
    this.#jobs.retryNow();
  }

  /** Takes part again because the database of the idle group is used. */
  cancelIdleClose(): void {
    if (this.#idleGroup.cancelClose()) {
      this.scheduleReconcile();
    }
  }

  /** Call this, and repeat it, while a client waits for a primary. The database must be open. */
  requestPrimary(): void {
    this.cancelIdleClose();
    this.#jobs.requestPrimary();
  }

  /** Call this when another member wants a primary. This member then makes one attempt, ahead of the node's other groups. */
  onAskedByCandidate(): void {
    this.#jobs.onAskedByCandidate();
  }

  /** Resolves after the next reconciliation, or after `limitMs`. */
  async waitForReconcile(limitMs: number): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    const timer = this.#options.runtime.timers.after(limitMs, resolve);
    this.#reconcileWaiters ??= new Set();
    this.#reconcileWaiters.add(resolve);
    await promise;
    timer.cancel();
    this.#reconcileWaiters?.delete(resolve);
  }

  dependsOn(nodeId: string): boolean {
    const { config, leader } = this.#group.state ?? {};
    const isMember = config?.members.some((member) => member.nodeId === nodeId) === true;
    // An idle replica only needs to know whether its primary is gone.
    return isMember && (!this.isIdle || leader?.nodeId === nodeId || leader?.nodeId === this.#options.nodeId);
  }

  retryNow(): void {
    this.#jobs.retryNow();
  }

  tick({ ticksPerReconcile, hasBusyWriter }: Tick): boolean {
    const term = this.#term;
    this.#tickCount += 1;
    // Nothing tells a membership that its replica has diverged, so an open database reconciles at intervals.
    const isReconcileDue = this.#tickCount % ticksPerReconcile === 0 || term?.lease.isWithdrawn === true;
    const { local, onLeading } = this.#options;
    // Changing to a heartbeat lets the lease of a stalled writer expire, while the node's lease goes on. This cannot be left to a
    // reconciliation, which may itself be waiting for that writer.
    if (hasBusyWriter && term?.lease.nodeLease !== undefined && term.lease.isWriterStalled) {
      term.lease.useHeartbeat();
    }
    if (!isReconcileDue && !this.#isChangingMembers) {
      return true;
    }
    const { config } = this;
    if (local?.isOpen !== true || config === undefined) {
      return !this.isIdle;
    }
    if (isReconcileDue) {
      this.scheduleReconcile();
    }
    if (this.primary?.isSelf && !term?.hasEnded) {
      onLeading?.(config);
    }
    return true;
  }

  get closeRule(): CloseRule {
    const { local, coordination } = this.#options;
    const { config } = this;
    if (this.#pendingActions > 0 || config?.target !== undefined) {
      return 'not now';
    }
    if (config === undefined || this.primary === undefined) {
      return this.#mustStayForElection ? 'not now' : 'without a primary';
    }
    if (this.#term === undefined) {
      // A learner is promoted only while it is connected. A primary with a heartbeat decides when all members close.
      return this.hasNodeLease && this.#group.ownMember?.learner !== true ? 'alone' : 'not now';
    }
    if (config.members.some(({ learner, nodeId }) => learner && (local?.replicaDurableTxId(nodeId) ?? 0) > 0)) {
      return 'not now';
    }
    const keepsTerm = !this.#term.lease.hasHeartbeat && coordination.nodeLeaseFor(config) !== undefined;
    // `needsIdlePosition`: writes need no replica, so only a resignation that names the last transaction lets another member take over
    // safely.
    return keepsTerm && !needsIdlePosition(config) ? 'alone' : 'with the group';
  }

  /**
   * Whether no other member would ask this one for an election once its database is closed. A member that cannot become primary wakes
   * those that can, but not if it has a version from before node leases. Its writes would then wait for a primary forever. A member
   * with `--node-lease=false` looks the same here.
   */
  get #mustStayForElection(): boolean {
    const { map } = this.#options.coordination;
    const { state, ownMember } = this.#group;
    const wakesNobody = (member: GroupMember) => !mayBeElected(member) && map.node(member.nodeId)?.nodeLease !== true;
    const isCandidate = ownMember !== undefined && mayBeElected(ownMember);
    return isCandidate && state?.leader?.idleAt === undefined && state?.config?.members.some(wakesNobody) === true;
  }

  /** Returns this member's view for candidates: its position, and the primary that it hears. */
  async view(): Promise<MemberView> {
    const { nodeId, local } = this.#options;
    const { leader, config } = this.#group.state ?? {};
    // A primary that has left the group may still stream to replicas. Reporting that as a live primary would block the election.
    const hasLeft = leader !== undefined && config?.members.some((one) => one.nodeId === leader.nodeId) === false;
    const leads = this.#term?.isValid ? { term: this.#term.number } : undefined;
    const heard = local === undefined ? await this.#primaryHeardByWitness() : local.lastPrimaryContact();
    return {
      nodeId,
      validLeadership: leads,
      role: local?.role ?? 'witness',
      // A stalled primary can neither win nor promise, so candidates must not wait for it.
      position:
        (leads === undefined && this.#term?.lease.isWriterStalled) || !this.#mayVote ? undefined : local?.position(),
      primaryContact: hasLeft ? undefined : heard,
      unusedMs: local === undefined ? Infinity : local.unusedMs(),
      mayResume: this.#jobs.mayResume || undefined,
    };
  }

  /**
   * Whether a witness hears the primary. A witness has no replication stream, so it asks the primary, or goes by the beats of a node lease.
   */
  async #primaryHeardByWitness(): Promise<MemberView['primaryContact']> {
    const { peers, runtime, database } = this.#options;
    if (this.primary === undefined || this.hasNodeLease) {
      return this.primary && { term: this.primary.term, ageMs: this.#group.primarySilenceMs };
    }
    try {
      // With 'status', the primary answers without opening an idle database.
      const answer = peers.requestView(this.primary.member, database, 'status');
      const { validLeadership } = await answerInTime(
        runtime.timers,
        witnessQueryTimeoutMs,
        'the answer of the primary',
        answer,
      );
      return validLeadership && { term: validLeadership.term, ageMs: 0 };
    } catch {
      return undefined;
    }
  }

  /**
   * Durably promises a term to a candidate, so that this member never follows a lower term again (I5), and returns the end of this member's
   * log.
   * @throws QuorateError STALE_TERM; UNAVAILABLE while this member has confirmed another primary
   */
  async promise(term: number, candidate: string): Promise<MemberPosition> {
    const { local } = this.#options;
    this.#requireVotingAllowed();
    if (this.#hasConfirmedPrimary) {
      throw new QuorateError('UNAVAILABLE', 'this member has just confirmed the current primary');
    }
    if (local === undefined) {
      throw new QuorateError('WRONG_ROLE', 'a witness has no data and cannot promise a term');
    }
    this.#withdrawBefore(term);
    return await local.promise(term, candidate);
  }

  /** A primary that promises or confirms a later term must stop committing in its own. */
  #withdrawBefore(term: number): void {
    if (this.#term !== undefined && this.#term.number < term) {
      this.#term.lease.withdraw();
    }
  }

  get #mayVote(): boolean {
    return this.#options.mayVote?.() ?? true;
  }

  #requireVotingAllowed(): void {
    if (!this.#mayVote) {
      throw new QuorateError('UNAVAILABLE', 'this member is starting, and has not reached the coordinator yet');
    }
  }

  /**
   * Agrees not to replace the primary of a term for some time, because its heartbeats do not reach the coordinator. @throws QuorateError
   * STALE_TERM
   */
  confirmPrimary(term: number, forMs: number): void {
    const promised = Math.max(
      this.#options.local?.position()?.promisedTerm ?? 0,
      this.#primaryTracker.primary?.term ?? 0,
    );
    if (term < promised) {
      throw new QuorateError('STALE_TERM', `this member follows term ${promised}, not ${term}`);
    }
    this.#withdrawBefore(term);
    this.#confirmation = { term, untilMs: this.#nowMs + forMs };
  }

  /** Whether this member has agreed not to replace a primary that cannot reach the coordinator and has not resigned since. */
  get #hasConfirmedPrimary(): boolean {
    const { term = 0 } = this.#group.state?.leader ?? {};
    const isOver = this.#group.primaryStatus === 'resigned' && term >= this.#confirmation.term;
    return !isOver && this.#confirmation.untilMs > this.#nowMs;
  }

  /**
   * Becomes primary on request; with `dryRun`, only checks whether it could.
   * @throws QuorateError WRONG_ROLE while the current primary has its lease
   */
  async takeOver(kind: ElectionKind, { dryRun = false } = {}): Promise<Decision> {
    const decision = await this.runExclusive(async () => {
      await this.#options.local?.wake();
      await this.#group.readFromCoordinator();
      // This member may have noticed the vacancy itself and become primary already.
      return this.#term === undefined ? await this.#elect(kind, { dryRun }) : this.#candidacy.lastDecision;
    });
    this.scheduleReconcile();
    if (decision === undefined) {
      throw new QuorateError('WRONG_ROLE', 'this member has not loaded its group yet, or is already its primary');
    }
    return decision;
  }

  /** Runs a planned change as the primary. Other work of this membership waits meanwhile. */
  asPrimary<T>(action: (term: PrimaryTerm, state: GroupState) => Promise<T>): Promise<T> {
    return this.runExclusive(async () => {
      await this.#options.local?.wake();
      const state = await this.#group.readFromCoordinator();
      if (this.#term?.lease.matchesTermIn(state) !== true) {
        throw new QuorateError('WRONG_ROLE', 'this member is not primary', {
          hint: 'Send the command to any member of the group; it is forwarded to the primary.',
          details: { isNotPrimary: true },
        });
      }
      try {
        return await action(this.#term, state);
      } finally {
        this.reloadGroup();
        if (this.#term?.hasEnded === true) {
          await this.#stepDown('it gave up or lost the primary role');
        }
      }
    });
  }

  /** As the primary: moves the role to another member. */
  async switchOver(request: SwitchoverRequest): Promise<SwitchoverReport> {
    this.#runningSwitchovers += 1;
    try {
      return await this.asPrimary((term, state) => term.switchOver(state, request));
    } finally {
      // This action waits behind the reconciliation in which the member learns of its successor.
      void this.runExclusive(async () => {
        this.#runningSwitchovers -= 1;
      });
    }
  }

  /** As the primary: resigns, and lets all members close the database, if none has used it for `unusedMs`. Returns whether they may. */
  async becomeIdle(unusedMs: number): Promise<boolean> {
    const { config } = this;
    const { local } = this.#options;
    if (config === undefined || !this.isLeading || (await this.#idleGroup.isUsedByOthers(config, unusedMs))) {
      return false;
    }
    return await this.asPrimary(async (term) => {
      if ((local?.unusedMs() ?? 0) < unusedMs) {
        return false;
      }
      await term.becomeIdle();
      this.#term = undefined;
      local?.endStreams();
      return true;
    });
  }

  /** Starts as the primary of a new group. @param lease the epoch that the commit of the group has named, if any */
  startAsFirstPrimary(acquiredRevision: number, sinceMs: number, lease?: LeaseEpoch): Promise<void> {
    return this.runExclusive(async () => {
      const { local, nodeId, coordination } = this.#options;
      const state = await this.#group.readFromCoordinator();
      const { config } = state;
      const { ownMember } = this.#group;
      if (config === undefined || ownMember === undefined || local === undefined) {
        throw new QuorateError('UNAVAILABLE', 'the new group does not exist in the coordinator');
      }
      const number = config.termBase + acquiredRevision;
      const acquired = { revision: acquiredRevision, term: number, sinceMs, lease, config };
      if (lease !== undefined) {
        if (state.revisions.term !== acquiredRevision || state.leader?.resigned) {
          // The epoch has ended meanwhile, so an election decides.
          return;
        }
        this.#onAcquired(local, acquired);
        this.scheduleReconcile();
        await local.lead(number, primaryAckSettings(config, nodeId));
        return this.#setPrimary({ member: ownMember, term: number, isSelf: true });
      }
      const term = this.#newTerm(local, acquired);
      this.#term = term;
      this.reloadGroup();
      await local.lead(number, primaryAckSettings(config, nodeId));
      const nodeLease = state.revisions.term === acquiredRevision ? coordination.nodeLeaseFor(config) : undefined;
      // A valid epoch means that the coordinator renews the node's lease. `attach` puts this term under that lease.
      if (nodeLease?.validEpoch === undefined) {
        this.#startHeartbeat(term);
      } else {
        // If attaching fails, a job of `MemberJobs` tries again.
        await term.lease
          .attach(state, nodeLease)
          .catch((error: unknown) => this.#logFailure(error, 'could not attach the lease'));
      }
      this.#setPrimary({ member: ownMember, term: number, isSelf: true });
    });
  }

  async #reconcileAndPlan(): Promise<void> {
    this.#isReconcileScheduled = false;
    try {
      if (!this.#schedule.hasEnded) {
        await this.#reconcile();
        this.#isChangingMembers =
          this.#term !== undefined &&
          (this.config?.target !== undefined || this.config?.members.some(({ learner }) => learner) === true);
        this.#planNextWork();
      }
    } catch (error) {
      this.#logFailure(error, 'could not read the state of the group');
      this.#scheduleReconcileAt(this.#options.coordination.elections.planRetry('background'));
    }
    for (const resolve of this.#reconcileWaiters ?? []) {
      resolve();
    }
    this.#reconcileWaiters = undefined;
  }

  async #reconcile(): Promise<void> {
    const { local, nodeId, onRemoved } = this.#options;
    const state = await this.#group.load(this.#term?.acquiredRevision);
    if (state === undefined) {
      return;
    }
    const { config } = state;
    const { ownMember } = this.#group;
    if (this.#term !== undefined) {
      await this.#continueAsPrimary(this.#term, state);
    }
    if (this.#term !== undefined || this.#idleGroup.closeIfIdle(state)) {
      return;
    }
    if (local?.role === 'primary') {
      // Retries a step-down that has failed.
      await local.stepDown();
    }
    if (config === undefined) {
      return;
    }
    if (ownMember === undefined) {
      onRemoved?.();
    }
    // A released copy follows until its running requests have ended: their forwarded writes are answered only once they are visible here.
    // So does a node that is stopping, or joining again, in a group with a bucket.
    const isReleased = config.released?.some(({ member }) => member.nodeId === nodeId);
    if (ownMember !== undefined || isReleased || (config.acks.hasBucket && !config.deleted)) {
      await this.#followPrimary(config, state);
    }
  }

  /** Applies changes of the group while this member is primary; otherwise steps down. */
  async #continueAsPrimary(term: PrimaryTerm, state: GroupState): Promise<void> {
    const { local, coordination } = this.#options;
    const { config } = state;
    const { ownMember } = this.#group;
    const hasEnded = term.hasEnded || !term.lease.matchesTermIn(state);
    // A primary that was removed from its group resigns, so that the others need not wait for its lease to expire.
    if (!hasEnded && ownMember === undefined) {
      await term.resign().catch(() => {});
    }
    if (hasEnded || config === undefined || ownMember === undefined) {
      return await this.#stepDown(ownMember === undefined ? 'it left the group' : 'another member became primary');
    }
    if (local?.isOpen && (coordination.nodeLeaseFor(config) === undefined || term.lease.isWriterStalled)) {
      term.lease.useHeartbeat();
    }
    await term.applyConfig(config);
  }

  async #followPrimary(config: GroupConfig, { leader }: GroupState): Promise<void> {
    const { local, nodeId } = this.#options;
    const member = config.members.find((one) => one.nodeId === leader?.nodeId);
    if (!this.#group.isPrimaryRoleVacant) {
      return await (leader && member && this.#follow(config, member, leader.term));
    }
    if (!this.#hasConfirmedPrimary) {
      this.#setPrimary(undefined);
    }
    if (local?.isIdle) {
      // An idle copy waits for changes at the last primary, which knows whether the copy lacks transactions.
      if (member !== undefined && member.nodeId !== nodeId) {
        await local.follow(member);
      }
    }
  }

  /** Queues the next job, or sets the timer for the next reconciliation. An idle database in a healthy group needs neither. */
  #planNextWork(): void {
    const expectsHeartbeat = this.#term === undefined && (this.#options.local?.isOpen ?? true);
    const remainingMs = expectsHeartbeat ? this.#group.heartbeatRemainingMs : Infinity;
    this.#scheduleReconcileAt(
      Math.min(this.#jobs.planNextJob(), remainingMs >= 0 ? this.#nowMs + remainingMs + 1 : Infinity),
    );
  }

  #scheduleReconcileAt(atMs: number): void {
    if (atMs < Infinity) {
      this.#schedule.after(Math.ceil(atMs - this.#nowMs), () => this.scheduleReconcile());
    } else {
      this.#schedule.cancel();
    }
  }

  async #elect(kind: ElectionKind, { dryRun = false, askPurpose }: ElectionRequest): Promise<Decision | undefined> {
    const { local, peers, coordination } = this.#options;
    const { state, ownMember } = this.#group;
    if (state?.config === undefined || ownMember === undefined || local === undefined) {
      return undefined;
    }
    this.#requireVotingAllowed();
    if (!this.#group.isPrimaryRoleVacant) {
      throw new QuorateError('WRONG_ROLE', 'the current primary is still running', {
        hint: 'To change a running primary, use: quorate switchover',
      });
    }
    const { config, leader } = state;
    const decision = await this.#candidacy.run({
      kind,
      dryRun,
      state: { ...state, config, leader: leader && { ...leader, resigned: this.#group.primaryStatus === 'resigned' } },
      self: ownMember,
      local,
      store: this.store,
      peers,
      silentMs: this.#group.primarySilenceMs,
      hasConfirmedPrimary: this.#hasConfirmedPrimary,
      hasLostLease: (member) => this.#hasLostLease(member),
      askPurpose,
      winsTies: this.#jobs.claimsIdleGroup,
      slackMs: coordination.slackMs,
      // A late renewal is no reason for a heartbeat: nothing renews a term while it changes back, so a slow coordinator would cost the role.
      lease: () => coordination.nodeLeaseFor(config)?.currentEpoch,
      onAcquired: (acquired) => this.#onAcquired(local, acquired),
    });
    return dryRun ? decision : await this.#afterElection(decision, ownMember);
  }

  #onAcquired(local: MemberDatabase, acquired: AcquiredRole): void {
    const term = this.#newTerm(local, acquired);
    this.#term = term;
    if (acquired.lease === undefined) {
      this.#startHeartbeat(term);
    } else {
      term.lease.useNodeLease(this.#options.coordination.leaseOfEpoch(acquired.lease), acquired.lease.epoch);
    }
  }

  /** Sends the first heartbeat at once, without batching it with those of other groups, because the other members are waiting for it. */
  #startHeartbeat(term: PrimaryTerm): void {
    term.lease.useHeartbeat();
    this.store.flushHeartbeats();
  }

  async #afterElection(decision: Decision, self: GroupMember): Promise<Decision> {
    if (decision.refusal === undefined) {
      this.#setPrimary({ member: self, term: decision.term as number, isSelf: true });
      return decision;
    }
    const term = this.#term;
    this.#term = undefined;
    // 'race' means that the group changed in the coordinator before this member could acquire the role.
    if (term !== undefined || decision.refusal.rule === 'race') {
      this.#group.markStale();
    }
    await term?.end();
    return decision;
  }

  #newTerm(local: MemberDatabase, { revision, term, sinceMs, config, predecessor }: AcquiredRole): PrimaryTerm {
    const { peers, runtime, nodeId, database, coordination } = this.#options;
    const shared = { store: this.store, peers, local, runtime, nodeId, config: () => this.config };
    const lease = new PrimaryLease({
      ...shared,
      database,
      term,
      acquiredRevision: revision,
      sinceMs,
      predecessor,
      leaseMs: config.failover.leaseMs,
      slackMs: () => coordination.slackMs,
      onStateChanged: () => local.isOpen && this.scheduleReconcile(),
    });
    if (this.#schedule.hasEnded) {
      lease.withdraw();
    }
    return new PrimaryTerm({ ...shared, lease, hasLostLease: (member) => this.#hasLostLease(member) }, config);
  }

  #hasLostLease({ nodeId }: GroupMember): boolean {
    return this.#options.coordination.monitor.isAlive(nodeId) === false;
  }

  async #follow(config: GroupConfig, member: GroupMember, term: number): Promise<void> {
    const { local } = this.#options;
    this.#setPrimary({ member, term, isSelf: false });
    if (local === undefined || !(local.isOpen || local.isIdle)) {
      return;
    }
    await this.#fenceStalePrimary(member, term);
    await local.follow(member);
    if (local.hasDiverged || local.isOfReplacedDatabase(config.databaseId)) {
      const { transactions, file } = await local.rejoin();
      const message = 'this member had content that its group does not have; it was saved and undone';
      this.#options.runtime.logger.warn({ database: this.#options.database, transactions, file }, message);
    }
  }

  /**
   * Fences a primary whose term is lower than one that this member has promised, by making it promise that term, too. A coordinator that
   * was restored from an old copy can name such a primary. Nobody would follow it, and the promise ends its term.
   */
  async #fenceStalePrimary(primary: GroupMember, term: number): Promise<void> {
    const { peers, database, nodeId, local, runtime } = this.#options;
    const promisedTerm = () => local?.position()?.promisedTerm ?? 0;
    // During each election the map lags behind the promises, so only a direct read proves that the coordinator names the old term.
    if (promisedTerm() > term && local?.isOpen && (await this.#group.readFromCoordinator()).leader?.term === term) {
      const answer = peers.requestPromise(primary, database, promisedTerm(), nodeId);
      await answerInTime(runtime.timers, fencingTimeoutMs, `the promise of ${primary.name}`, answer).catch(() => {});
    }
  }

  /** Records the current primary. Unless the previous one has fallen silent, it gets time to answer pending requests. */
  #setPrimary(primary: Omit<KnownPrimary, 'goneSignal'> | undefined): void {
    const leaseMs = this.config?.failover.leaseMs ?? 0;
    if (primary) {
      this.#idleGroup.markPrimaryKnown();
    }
    this.#primaryTracker.update(primary, this.#group.isPrimarySilent ? 0 : leaseMs);
  }

  /** Steps down; from here on, nothing is committed. */
  async #stepDown(reason: string): Promise<void> {
    const { runtime, database, local, coordination } = this.#options;
    const term = this.#term;
    this.#term = undefined;
    if (term !== undefined) {
      this.#setPrimary(undefined);
      runtime.logger[local?.isIdle || coordination.isHandingOver ? 'debug' : 'warn'](
        { database, term: term.number },
        `stepping down as primary: ${reason}`,
      );
      await term.end();
    }
  }

  #logFailure(thrown: unknown, message: string): void {
    const { runtime, database } = this.#options;
    const { code, message: error } = asQuorateError(thrown);
    runtime.logger.warn({ database, code, error }, message);
  }

  /** Runs an action while no reconciliation, election or command of this membership runs. */
  runExclusive<T>(action: () => Promise<T>): Promise<T> {
    this.#pendingActions += 1;
    const run = this.#queueTail.then(action).finally(() => {
      this.#pendingActions -= 1;
    });
    this.#queueTail = run.catch(() => {});
    return run;
  }

  halt(): void {
    this.#isHalted = true;
    this.#schedule[Symbol.dispose]();
    this.#jobs[Symbol.dispose]();
    // The end of the node's epoch gives up all its roles at once.
    this.#needsResignation &&= this.#term?.lease.hasHeartbeat ?? true;
    this.#term?.lease.withdraw();
  }

  /** Stops taking part. A primary gives up its role, so that the others need not wait for its lease to expire. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#schedule[Symbol.dispose]();
    this.#jobs[Symbol.dispose]();
    this.#registration[Symbol.dispose]();
    const { coordination, database, nodeId } = this.#options;
    const logged = (message: string) => (error: unknown) => this.#logFailure(error, message);
    await this.runExclusive(async () => {
      if (this.#needsResignation) {
        await this.#term?.resign().catch(logged('could not give up the primary role'));
      }
      // A failure here is harmless: without a lease the database commits nothing, and it reopens as a replica, whatever is on disk.
      await this.#stepDown('the node is stopping').catch(logged('could not turn the database into a replica'));
    });
    this.#primaryTracker[Symbol.dispose]();
    if (!this.#isHalted && this.#group.state?.leader?.nodeId === nodeId && this.hasNodeLease) {
      await coordination.resignFrom(database);
    }
  }
}

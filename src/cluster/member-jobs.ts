/**
 * Plans and runs what one member of a group has to change in the coordinator: an election, a resignation, or attaching its term to its
 * node's lease.
 */
import { asQuorateError } from '../errors/interface.ts';
import { answerInTime, type Runtime } from '../runtime/interface.ts';
import type { Candidacy } from './election.ts';
import type { ElectionPriority } from './election-queue.ts';
import type { GroupState } from './group-state.ts';
import type { GroupStore } from './group-store.ts';
import type { IdleGroup } from './idle-group.ts';
import type { KnownGroup } from './known-group.ts';
import type { NodeLease } from './leases/node-lease.ts';
import type { NodeCoordination } from './node-coordination.ts';
import type { PrimaryTerm } from './primary-term.ts';
import {
  type Decision,
  type ElectionKind,
  hasGivenUpRole,
  mayBeElected,
  mayLeadFromBucket,
} from './promotion-rules.ts';
import type { GroupMember, GroupPeers, MemberDatabase, ViewRequestPurpose } from './types.ts';

interface MemberJobsOptions {
  readonly database: string;
  readonly nodeId: string;
  readonly coordination: NodeCoordination;
  readonly store: GroupStore;
  readonly peers: GroupPeers;
  /** This node's copy of the database; undefined on a witness, which votes but has no data. */
  readonly local: MemberDatabase | undefined;
  readonly runtime: Runtime;
  readonly group: KnownGroup;
  readonly idle: IdleGroup;
  readonly candidacy: Pick<Candidacy, 'notBeforeMs'>;
  /** See `MembershipOptions`. */
  readonly isCandidate?: (() => boolean) | undefined;
  readonly leadingNodeId?: (() => string | undefined) | undefined;
  /** This and the following functions lead back to the `Membership` that owns the jobs. */
  readonly currentTerm: () => PrimaryTerm | undefined;
  readonly runElection: (
    kind: ElectionKind,
    askPurpose: ViewRequestPurpose | undefined,
  ) => Promise<Decision | undefined>;
  readonly runExclusive: <T>(action: () => Promise<T>) => Promise<T>;
  readonly waitForReconcile: (limitMs: number) => Promise<void>;
  readonly scheduleReconcile: () => void;
}

/**
 * - `attach the lease`: puts the term of this member under the current epoch of its node.
 * - `resign while idle`: the group can no longer use the node lease, and an idle database has no heartbeat.
 * - `resign a lost term`: the coordinator names this node, which no longer has the term.
 */
type Job = 'attach the lease' | 'resign while idle' | 'resign a lost term' | 'elect';

/** Milliseconds for which a request keeps the elections of its group ahead of others. */
const clientPriorityMs = 2_000;

/** Milliseconds between the attempts of a member that waits for another candidate. */
const deferralPollMs = 200;

/** Decides what one member has to change in the coordinator, and when. The changes run in the node's `ElectionQueue`. */
export class MemberJobs implements Disposable {
  readonly #options: MemberJobsOptions;
  /** Until when a client counts as waiting for a primary. All times here are by the monotonic clock. */
  #clientWaitsUntilMs = -Infinity;
  #retryAtMs = -Infinity;
  /** The revisions of the group when a job last ran. */
  #revisionsAtLastAttempt = '';
  #isAskedByCandidate = false;
  /** Whether the database has been idle since the group last had a primary. */
  #wasIdle: boolean;
  /** Revision of the `leader` entry whose primary was asked to continue and did not. That primary is not waited for again. */
  #unresponsiveLeaderRevision = 0;
  /** Earliest time to wake the last primary again. A failed attempt rewrites its entry, so the revision alone would not stop a loop. */
  #nextWakeMs = -Infinity;
  #isDisposed = false;

  constructor(options: MemberJobsOptions) {
    this.#options = options;
    this.#wasIdle = options.local?.isIdle === true;
  }

  /** Whether this member wants the group to have a primary. An idle group elects one on first use. */
  get isInUse(): boolean {
    return this.#options.local?.isOpen ?? this.#isClientWaiting;
  }

  /** Whether the group has no primary, and this member tries to continue as one when its database is used. */
  get mayResume(): boolean {
    const { group } = this.#options;
    return group.state !== undefined && group.isPrimaryRoleVacant && this.#isLastIdlePrimary(group.state);
  }

  /** A last primary that was idle continues without a failover, so it does not matter whether that is off or paused. */
  #isLastIdlePrimary({ leader }: GroupState): boolean {
    const { nodeId, local } = this.#options;
    const wasIdle = this.#wasIdle || local?.isIdle === true;
    return leader?.nodeId === nodeId && (leader.idleAt !== undefined || (leader.lease !== undefined && wasIdle));
  }

  /**
   * Whether this member takes the vacant role of an idle group for itself, unless another one has more. With a bucket, the last primary's
   * election would cost the same, and every later write would be forwarded to a node that has restarted and may get no requests.
   */
  get claimsIdleGroup(): boolean {
    const { state, ownMember } = this.#options.group;
    const config = state?.config;
    const hasAllInBucket = config !== undefined && mayLeadFromBucket(config) && !this.#lastPrimaryMayHaveMore;
    return this.#wasIdle && hasAllInBucket && ownMember !== undefined && mayBeElected(ownMember);
  }

  /** At the level `async`, the last primary may have acknowledged writes that no other member has, nor the bucket. */
  get #lastPrimaryMayHaveMore(): boolean {
    return this.#options.group.state?.config?.acks.level.kind === 'async';
  }

  /** After a claim has been refused, the last primary gets its turn. */
  get #isFirstClaim(): boolean {
    return this.claimsIdleGroup && !this.#isRetry;
  }

  get #isClientWaiting(): boolean {
    return this.#nowMs < this.#clientWaitsUntilMs;
  }

  get #nowMs(): number {
    return this.#options.runtime.clock.monotonicMs();
  }

  /** Marks that a client waits for a primary, which gives the elections of this group priority for a while. */
  requestPrimary(): void {
    const wasClientWaiting = this.#isClientWaiting;
    this.#clientWaitsUntilMs = this.#nowMs + clientPriorityMs;
    if (!wasClientWaiting) {
      this.#retryAtMs = -Infinity;
      this.#options.scheduleReconcile();
    }
  }

  /**
   * Call this when a candidate on another node wants a primary. That candidate is the last primary or has already asked it, so this member
   * skips that wait.
   */
  onAskedByCandidate(): void {
    this.retryNow();
    this.#isAskedByCandidate = true;
    this.#unresponsiveLeaderRevision = this.#options.group.state?.revisions.leader ?? 0;
  }

  /** Call this when a job that has failed may now succeed. */
  retryNow(): void {
    this.#retryAtMs = -Infinity;
    this.#unresponsiveLeaderRevision = 0;
    this.#options.scheduleReconcile();
  }

  /**
   * Call this after each reconciliation of the membership. Queues the next job if it is due; otherwise returns when it is, or Infinity if
   * there is none.
   */
  planNextJob(): number {
    const { coordination, local, group, currentTerm } = this.#options;
    const isVacant = currentTerm() === undefined && group.state !== undefined && group.isPrimaryRoleVacant;
    this.#wasIdle = local?.isIdle === true || (this.#wasIdle && (isVacant || group.state === undefined));
    if (this.#nextJob() === undefined) {
      this.#isAskedByCandidate = false;
      coordination.elections.delete(this.#queuedJob);
      return Infinity;
    }
    if (this.#nowMs < this.#dueAtMs) {
      return this.#dueAtMs;
    }
    if (this.#isAskedByCandidate) {
      coordination.elections.add(this.#queuedJob, 'peer');
    } else if (this.#isClientWaiting) {
      coordination.elections.add(this.#queuedJob, 'client');
    } else {
      coordination.elections.add(this.#queuedJob, 'background', this.#backgroundRank);
    }
    return Infinity;
  }

  /**
   * Elections in a bucket are slow, so the most recently used database goes first. A synchronous program will probably need it again, but
   * cannot ask for it while it waits for another one. Retries go last, so that failing elections cannot starve the others.
   */
  get #backgroundRank(): number {
    const { group, local } = this.#options;
    if (!group.state?.config?.acks.hasBucket) {
      return 0;
    }
    return this.#isRetry ? -Infinity : this.#nowMs - (local?.unusedMs() ?? 0);
  }

  /** A job that has not succeeded is repeated after a delay, or as soon as the group changes. */
  get #dueAtMs(): number {
    const retryAtMs = this.#isRetry ? this.#retryAtMs : -Infinity;
    return Math.max(retryAtMs, this.#options.candidacy.notBeforeMs);
  }

  /** Whether the group is as it was at the last attempt. */
  get #isRetry(): boolean {
    return this.#revisionsFingerprint === this.#revisionsAtLastAttempt;
  }

  get #revisionsFingerprint(): string {
    return Object.values(this.#options.group.state?.revisions ?? {}).join();
  }

  #nextJob(): Job | undefined {
    const { coordination, group } = this.#options;
    const { state, ownMember } = group;
    if (state?.config === undefined || ownMember === undefined || this.#isDisposed) {
      return undefined;
    }
    const nodeLease = coordination.nodeLeaseFor(state.config);
    const term = this.#options.currentTerm();
    return term === undefined ? this.#jobWithoutTerm(state, nodeLease) : this.#jobOfPrimary(term, nodeLease);
  }

  #jobOfPrimary({ lease, hasEnded }: PrimaryTerm, nodeLease: NodeLease | undefined): Job | undefined {
    if (hasEnded) {
      return undefined;
    }
    if (this.#options.local?.isOpen !== true) {
      return nodeLease === undefined ? 'resign while idle' : undefined;
    }
    return nodeLease?.validEpoch && lease.nodeLease !== nodeLease && !lease.isWriterStalled
      ? 'attach the lease'
      : undefined;
  }

  #jobWithoutTerm(state: GroupState, nodeLease: NodeLease | undefined): Job | undefined {
    const { coordination, group, idle, nodeId } = this.#options;
    // The entry names this node's lease, but the term is gone. This node must resign: others never see the group become vacant while the
    // epoch lasts, and earlier versions cannot read the entry.
    const ownEpoch = state.leader?.nodeId === nodeId ? state.leader.lease : undefined;
    if (ownEpoch !== undefined && (nodeLease === undefined || coordination.holdsEpoch(ownEpoch))) {
      return 'resign a lost term';
    }
    // A node waits until its lease is valid. Otherwise it could win hundreds of groups, and would need a heartbeat for each.
    const couldLead = nodeLease === undefined || nodeLease.validEpoch !== undefined;
    const isNeeded = group.isPrimaryRoleVacant && this.isInUse && !idle.isClosing;
    return isNeeded && couldLead && (this.#options.isCandidate?.() ?? true) ? 'elect' : undefined;
  }

  readonly #queuedJob = async (priority: ElectionPriority): Promise<void> => {
    const { coordination, runtime, database, scheduleReconcile } = this.#options;
    if (this.#nowMs < this.#dueAtMs) {
      return scheduleReconcile();
    }
    this.#isAskedByCandidate = false;
    try {
      await this.#attemptNextJob(priority);
    } catch (thrown) {
      const { code, message: error } = asQuorateError(thrown);
      runtime.logger.warn({ database, code, error }, 'could not change the primary of the group');
    }
    this.#revisionsAtLastAttempt = this.#revisionsFingerprint;
    if (!this.#isAskedByCandidate && this.#nextJob() !== undefined) {
      this.#retryAtMs = coordination.elections.planRetry(priority);
    }
    scheduleReconcile();
  };

  /**
   * Runs the next job. A member that defers to a better candidate keeps its slot in the queue meanwhile, which bounds the number of
   * elections that it causes on other nodes.
   */
  async #attemptNextJob(priority: ElectionPriority): Promise<void> {
    const { group, currentTerm, runExclusive, waitForReconcile } = this.#options;
    if (this.#nextJob() === 'elect' && ((await this.#tryLeadingNode()) || (await this.#tryResumeLastPrimary()))) {
      return;
    }
    // The first question of a claim leaves the other copies closed, because the last primary would take the role as soon as it opens its own.
    let askPurpose = this.#isFirstClaim ? 'status' : this.#askPurpose(priority);
    const runNextJob = async () => {
      const state = await group.load(currentTerm()?.acquiredRevision);
      const job =
        state !== undefined && (currentTerm()?.lease.matchesTermIn(state) ?? true) ? this.#nextJob() : undefined;
      return state && job && (await this.#runJob(job, state, askPurpose));
    };
    while ((await runExclusive(runNextJob))?.refusal?.rule === 'better-member') {
      askPurpose = this.#askPurpose(priority);
      await waitForReconcile(deferralPollMs);
    }
  }

  async #runJob(
    job: Job,
    state: GroupState,
    askPurpose: ViewRequestPurpose | undefined,
  ): Promise<Decision | undefined> {
    const { local, coordination, group, store, currentTerm } = this.#options;
    const { config, leader, revisions } = state;
    if (job === 'elect') {
      return await this.#tryElection(state, askPurpose);
    }
    group.markStale();
    // `idleAt` records the last transaction of a primary that resigns because nobody uses the database.
    const idleAt = local?.isIdle ? local.position()?.durable : undefined;
    const nodeLease = config && coordination.nodeLeaseFor(config);
    if (job === 'attach the lease' && nodeLease !== undefined) {
      await currentTerm()?.lease.attach(state, nodeLease);
    } else if (job === 'resign while idle') {
      await currentTerm()?.lease.resign({ idleAt });
    } else if (job === 'resign a lost term' && leader !== undefined) {
      const tipTxId = local?.position()?.durable.txId ?? leader.tipTxId;
      await store.resign(revisions.term, { ...leader, tipTxId, idleAt });
    }
    return undefined;
  }

  /** Leaves the role to the leading node of a bucket, which probably gets the requests. Returns whether that node takes it. */
  async #tryLeadingNode(): Promise<boolean> {
    const { coordination, group } = this.#options;
    const { config, revisions } = group.state as GroupState;
    const leading = this.#preferredMember;
    if (config === undefined || leading === undefined || revisions.leader === this.#unresponsiveLeaderRevision) {
      return false;
    }
    const limitMs = config.failover.leaseMs + coordination.slackMs;
    const givesUp = () => this.#preferredMember?.nodeId !== leading.nodeId;
    const leads = await this.#awaitPrimary(leading, revisions.leader, limitMs, givesUp);
    this.#unresponsiveLeaderRevision = leads ? this.#unresponsiveLeaderRevision : revisions.leader;
    return leads;
  }

  /**
   * The leading node, if this member has no reason to lead itself: it is a learner, or no client here waits for its idle group. The database
   * may have been opened only because the other copy has connected.
   */
  get #preferredMember(): GroupMember | undefined {
    const { group, nodeId, leadingNodeId } = this.#options;
    const { state, ownMember } = group;
    const leading = state?.config?.members.find((member) => member.nodeId === leadingNodeId?.());
    if (leading === undefined || ownMember === undefined || leading.nodeId === nodeId) {
      return undefined;
    }
    if (!mayBeElected(leading) || hasGivenUpRole(state?.leader, leading) || this.#lastPrimaryMayHaveMore) {
      return undefined;
    }
    const isIndifferent = this.claimsIdleGroup && !this.#isClientWaiting && ownMember.priority <= leading.priority;
    return ownMember.learner || isIndifferent ? leading : undefined;
  }

  /**
   * Lets the last primary continue if its group was idle, or if its node has begun a new epoch. That saves an election, and works where
   * automatic failover is off. Returns whether it does.
   */
  async #tryResumeLastPrimary(): Promise<boolean> {
    const { nodeId, coordination, group, idle } = this.#options;
    const { config, leader, revisions } = group.state as GroupState;
    const lastPrimary = config?.members.find((member) => member.nodeId === leader?.nodeId && member.nodeId !== nodeId);
    const isAsked = revisions.leader === this.#unresponsiveLeaderRevision;
    if (config === undefined || lastPrimary === undefined || isAsked || this.#isFirstClaim) {
      return false;
    }
    const isAlive = coordination.monitor.isAlive(lastPrimary.nodeId);
    const limitMs = config.failover.leaseMs + coordination.slackMs;
    let continues = false;
    if (leader?.idleAt !== undefined && isAlive !== false && this.#nowMs >= this.#nextWakeMs) {
      continues = await idle.wakePrimary(lastPrimary, limitMs);
      this.#nextWakeMs = continues ? -Infinity : this.#nowMs + limitMs;
      group.markStale();
    } else if (leader?.lease !== undefined && isAlive === true) {
      continues = await this.#awaitPrimary(lastPrimary, revisions.leader, limitMs);
    }
    this.#unresponsiveLeaderRevision = continues ? this.#unresponsiveLeaderRevision : revisions.leader;
    return continues;
  }

  /** Asks a member to become primary, and returns whether the entry in the coordinator changes in time. */
  async #awaitPrimary(
    member: GroupMember,
    leaderRevision: number,
    limitMs: number,
    givesUp = () => false,
  ): Promise<boolean> {
    const { peers, database, runtime, group, waitForReconcile } = this.#options;
    const untilMs = this.#nowMs + limitMs;
    const hasChanged = () => group.state?.revisions.leader !== leaderRevision;
    const answer = answerInTime(
      runtime.timers,
      limitMs,
      `the answer of ${member.name}`,
      peers.requestView(member, database, 'election'),
    );
    const { position } = await answer.catch(() => ({ position: undefined }));
    while (
      position !== undefined &&
      !hasChanged() &&
      !givesUp() &&
      leaderRevision !== this.#unresponsiveLeaderRevision &&
      this.#nowMs < untilMs
    ) {
      await waitForReconcile(deferralPollMs);
    }
    return hasChanged();
  }

  /** Tries to become primary, unless another member is about to. */
  async #tryElection(state: GroupState, purpose: ViewRequestPurpose | undefined): Promise<Decision | undefined> {
    const { nodeId, runElection } = this.#options;
    const targetId = this.#awaitedTarget(state);
    if (targetId !== undefined && targetId !== nodeId) {
      return undefined;
    }
    const kind = targetId === nodeId || this.#isLastIdlePrimary(state) ? 'switchover' : 'automatic';
    const askPurpose = kind === 'automatic' ? purpose : undefined;
    const decision = await runElection(kind, askPurpose);
    const rule = decision === undefined ? 'not-eligible' : decision.refusal?.rule;
    if (askPurpose === 'election' && (rule === 'not-eligible' || rule === 'no-data')) {
      this.#wakeCandidates(state);
    }
    return decision;
  }

  /** The node for which a running switchover reserves the role. The others do not wait for a target that has stopped or crashed. */
  #awaitedTarget({ planned }: GroupState): string | undefined {
    const { nodeId, runtime, coordination } = this.#options;
    if (planned === undefined || planned.untilMs <= runtime.clock.nowMs()) {
      return undefined;
    }
    const isLost = planned.to !== nodeId && coordination.monitor.isAlive(planned.to) === false;
    return isLost ? undefined : planned.to;
  }

  /**
   * Chooses what a question does to the members that are asked. Members that cannot win must not keep each other busy and their databases
   * open. So an attempt that another candidate has caused starts no further elections, and a retry that nobody waits for opens no database.
   */
  #askPurpose(priority: ElectionPriority): ViewRequestPurpose | undefined {
    // With 'election', a member opens its database and runs an election; with no purpose, it only opens it; with 'status', it does neither.
    if (priority === 'peer') {
      return undefined;
    }
    return priority === 'background' && this.#isRetry ? 'status' : 'election';
  }

  /** A member that cannot become primary wakes those that can, because their databases may be idle. The next attempt repeats the calls. */
  #wakeCandidates({ config }: GroupState): void {
    const { peers, database, nodeId } = this.#options;
    for (const member of config?.members.filter((one) => one.nodeId !== nodeId && mayBeElected(one)) ?? []) {
      peers.requestView(member, database, 'election').catch(() => {});
    }
  }

  [Symbol.dispose](): void {
    this.#isDisposed = true;
    this.#options.coordination.elections.delete(this.#queuedJob);
  }
}

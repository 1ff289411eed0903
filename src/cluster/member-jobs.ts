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
import { type Decision, type ElectionKind, mayBeElected } from './promotion-rules.ts';
import type { AskPurpose, GroupMember, GroupPeers, MemberDatabase } from './types.ts';

interface MemberJobsOptions {
  readonly database: string;
  readonly nodeId: string;
  readonly coordination: NodeCoordination;
  readonly store: GroupStore;
  readonly peers: GroupPeers;
  readonly local: MemberDatabase | undefined;
  readonly runtime: Runtime;
  readonly group: KnownGroup;
  readonly idle: IdleGroup;
  readonly candidacy: Pick<Candidacy, 'notBeforeMs'>;
  /** This and the following functions lead back to the `Membership` that owns the jobs. */
  readonly term: () => PrimaryTerm | undefined;
  readonly elect: (kind: ElectionKind, askPurpose: AskPurpose | undefined) => Promise<Decision | undefined>;
  readonly exclusively: <T>(action: () => Promise<T>) => Promise<T>;
  readonly changed: (limitMs: number) => Promise<void>;
  readonly wake: () => void;
}

/**
 * - `attach the lease`: puts the term of this member under the current epoch of its node.
 * - `resign while idle`: the group can no longer use the node lease, and an idle database has no heartbeat.
 * - `resign a lost term`: the coordinator names this node, which no longer has the term.
 */
type Job = 'attach the lease' | 'resign while idle' | 'resign a lost term' | 'elect';

/** Milliseconds for which a request keeps the elections of its group ahead of others. */
const requestMs = 2_000;

/** Milliseconds between the attempts of a member that waits for another candidate. */
const deferralMs = 200;

/** Decides what one member has to change in the coordinator, and when. The changes run in the node's `ElectionQueue`. */
export class MemberJobs implements Disposable {
  readonly #options: MemberJobsOptions;
  /** Until when a client counts as waiting for a primary. All times here are by the monotonic clock. */
  #requestedUntilMs = -Infinity;
  #retryAtMs = -Infinity;
  /** The revisions of the group when a job last ran. */
  #triedRevisions = '';
  #isAskedByCandidate = false;
  /** Whether the database has been idle since the group last had a primary. */
  #wasIdle: boolean;
  /** Revision of the `leader` entry whose primary was asked to continue and did not. That primary is not waited for again. */
  #unresponsiveLeaderRevision = 0;
  /** Earliest time to wake the last primary again. A failed attempt rewrites its entry, so the revision alone would not stop a loop. */
  #nextWakeMs = -Infinity;
  #hasEnded = false;

  constructor(options: MemberJobsOptions) {
    this.#options = options;
    this.#wasIdle = options.local?.isIdle === true;
  }

  /** Whether this member wants the group to have a primary. An idle group elects one on first use. */
  get isInUse(): boolean {
    return this.#options.local?.isOpen ?? this.#isRequested;
  }

  get #isRequested(): boolean {
    return this.#nowMs < this.#requestedUntilMs;
  }

  get #nowMs(): number {
    return this.#options.runtime.clock.monotonicMs();
  }

  /** See `Membership.request`. */
  request(): void {
    const wasRequested = this.#isRequested;
    this.#requestedUntilMs = this.#nowMs + requestMs;
    if (!wasRequested) {
      this.#retryAtMs = -Infinity;
      this.#options.wake();
    }
  }

  /** See `Membership.askedByCandidate`. That candidate is the last primary or has already asked it, so this member skips that wait. */
  askedByCandidate(): void {
    this.retryNow();
    this.#isAskedByCandidate = true;
    this.#unresponsiveLeaderRevision = this.#options.group.state?.revisions.leader ?? 0;
  }

  /** Call this when a job that has failed may now succeed. */
  retryNow(): void {
    this.#retryAtMs = -Infinity;
    this.#unresponsiveLeaderRevision = 0;
    this.#options.wake();
  }

  /** Call this after each step. Queues the next job if it is due; otherwise returns when it is, or Infinity if there is none. */
  plan(): number {
    const { coordination, local, group, term } = this.#options;
    const isVacant = term() === undefined && group.state !== undefined && group.isVacant;
    this.#wasIdle = local?.isIdle === true || (this.#wasIdle && (isVacant || group.state === undefined));
    if (this.#nextJob() === undefined) {
      this.#isAskedByCandidate = false;
      coordination.elections.delete(this.#run);
      return Infinity;
    }
    if (this.#nowMs < this.#dueMs) {
      return this.#dueMs;
    }
    const priority = this.#isRequested ? 'client' : 'background';
    coordination.elections.add(this.#run, this.#isAskedByCandidate ? 'peer' : priority);
    return Infinity;
  }

  /** A job that has not succeeded is repeated after a delay, or as soon as the group changes. */
  get #dueMs(): number {
    const retryAtMs = this.#revisions === this.#triedRevisions ? this.#retryAtMs : -Infinity;
    return Math.max(retryAtMs, this.#options.candidacy.notBeforeMs);
  }

  get #revisions(): string {
    return Object.values(this.#options.group.state?.revisions ?? {}).join();
  }

  #nextJob(): Job | undefined {
    const { coordination, group } = this.#options;
    const { state, self } = group;
    if (state?.config === undefined || self === undefined || this.#hasEnded) {
      return undefined;
    }
    const nodeLease = coordination.leaseFor(state.config);
    const term = this.#options.term();
    return term === undefined ? this.#jobWithoutTerm(state, nodeLease) : this.#jobOfPrimary(term, nodeLease);
  }

  #jobOfPrimary({ lease, hasEnded }: PrimaryTerm, nodeLease: NodeLease | undefined): Job | undefined {
    if (hasEnded) {
      return undefined;
    }
    if (this.#options.local?.isOpen !== true) {
      return nodeLease === undefined ? 'resign while idle' : undefined;
    }
    return nodeLease?.current && lease.nodeLease !== nodeLease && !lease.isStalled ? 'attach the lease' : undefined;
  }

  #jobWithoutTerm(state: GroupState, nodeLease: NodeLease | undefined): Job | undefined {
    const { coordination, group, idle, nodeId } = this.#options;
    // The entry names this node's lease, but the term is gone. This node must resign: others never see the group become vacant while the
    // epoch lasts, and earlier versions cannot read the entry.
    const ownEpoch = state.leader?.nodeId === nodeId ? state.leader.lease : undefined;
    if (ownEpoch !== undefined && (nodeLease === undefined || coordination.holds(ownEpoch))) {
      return 'resign a lost term';
    }
    // A node waits until its lease is valid. Otherwise it could win hundreds of groups, and would need a heartbeat for each.
    const couldLead = nodeLease === undefined || nodeLease.current !== undefined;
    return group.isVacant && this.isInUse && couldLead && !idle.isClosing ? 'elect' : undefined;
  }

  readonly #run = async (priority: ElectionPriority): Promise<void> => {
    const { coordination, runtime, database, wake } = this.#options;
    if (this.#nowMs < this.#dueMs) {
      return wake();
    }
    this.#isAskedByCandidate = false;
    try {
      await this.#attempt(priority);
    } catch (thrown) {
      const { code, message: error } = asQuorateError(thrown);
      runtime.logger.warn({ database, code, error }, 'could not change the primary of the group');
    }
    this.#triedRevisions = this.#revisions;
    if (!this.#isAskedByCandidate && this.#nextJob() !== undefined) {
      this.#retryAtMs = coordination.elections.planRetry(priority);
    }
    wake();
  };

  /**
   * Runs the next job. A member that defers to a better candidate keeps its slot in the queue meanwhile, which bounds the number of
   * elections that it causes on other nodes.
   */
  async #attempt(priority: ElectionPriority): Promise<void> {
    const { group, term, exclusively, changed } = this.#options;
    if (this.#nextJob() === 'elect' && (await this.#lastPrimaryContinues())) {
      return;
    }
    const runNextJob = async () => {
      const state = await group.load(term()?.acquiredRevision);
      const job = state !== undefined && (term()?.lease.recognizes(state) ?? true) ? this.#nextJob() : undefined;
      return state && job && (await this.#runJob(job, state, priority));
    };
    while ((await exclusively(runNextJob))?.refusal?.rule === 'better-member') {
      await changed(deferralMs);
    }
  }

  async #runJob(job: Job, state: GroupState, priority: ElectionPriority): Promise<Decision | undefined> {
    const { local, coordination, group, store, term } = this.#options;
    const { config, leader, revisions } = state;
    if (job === 'elect') {
      return await this.#tryElection(state, priority);
    }
    group.expectChange();
    const idleAt = local?.isIdle ? local.position()?.durable : undefined;
    const nodeLease = config && coordination.leaseFor(config);
    if (job === 'attach the lease' && nodeLease !== undefined) {
      await term()?.lease.attach(state, nodeLease);
    } else if (job === 'resign while idle') {
      await term()?.lease.resign({ idleAt });
    } else if (job === 'resign a lost term' && leader !== undefined) {
      const tipTxId = local?.position()?.durable.txId ?? leader.tipTxId;
      await store.resign(revisions.term, { ...leader, tipTxId, idleAt });
    }
    return undefined;
  }

  /**
   * Lets the last primary continue if its group was idle, or if its node has begun a new epoch. That saves an election, and works where
   * automatic failover is off. Returns whether it does.
   */
  async #lastPrimaryContinues(): Promise<boolean> {
    const { nodeId, coordination, group, idle } = this.#options;
    const { config, leader, revisions } = group.state as GroupState;
    const last = config?.members.find((member) => member.nodeId === leader?.nodeId && member.nodeId !== nodeId);
    if (config === undefined || last === undefined || revisions.leader === this.#unresponsiveLeaderRevision) {
      return false;
    }
    const isAlive = coordination.monitor.isAlive(last.nodeId);
    const limitMs = config.failover.leaseMs + coordination.slackMs;
    let continues = false;
    if (leader?.idleAt !== undefined && isAlive !== false && this.#nowMs >= this.#nextWakeMs) {
      continues = await idle.wakePrimary(last, limitMs);
      this.#nextWakeMs = continues ? -Infinity : this.#nowMs + limitMs;
      group.expectChange();
    } else if (leader?.lease !== undefined && isAlive === true) {
      continues = await this.#awaitPrimary(last, revisions.leader, limitMs);
    }
    this.#unresponsiveLeaderRevision = continues ? this.#unresponsiveLeaderRevision : revisions.leader;
    return continues;
  }

  /** Asks the last primary to act, and returns whether its entry in the coordinator changes in time. */
  async #awaitPrimary(last: GroupMember, leaderRevision: number, limitMs: number): Promise<boolean> {
    const { peers, database, runtime, group, changed } = this.#options;
    const untilMs = this.#nowMs + limitMs;
    const hasChanged = () => group.state?.revisions.leader !== leaderRevision;
    const answer = answerInTime(runtime.timers, limitMs, 'the last primary', peers.ask(last, database, 'election'));
    const { position } = await answer.catch(() => ({ position: undefined }));
    while (
      position !== undefined &&
      !hasChanged() &&
      leaderRevision !== this.#unresponsiveLeaderRevision &&
      this.#nowMs < untilMs
    ) {
      await changed(deferralMs);
    }
    return hasChanged();
  }

  /** Tries to become primary, unless another member is about to. */
  async #tryElection(state: GroupState, priority: ElectionPriority): Promise<Decision | undefined> {
    const { nodeId, runtime, elect } = this.#options;
    const { planned, leader } = state;
    const isPlanned = planned !== undefined && planned.untilMs > runtime.clock.nowMs();
    if (isPlanned && planned.to !== nodeId) {
      return undefined;
    }
    const wasIdle = leader?.idleAt !== undefined || (leader?.lease !== undefined && this.#wasIdle);
    const kind = isPlanned || (wasIdle && leader?.nodeId === nodeId) ? 'switchover' : 'automatic';
    const askPurpose = kind === 'automatic' ? this.#askPurpose(priority) : undefined;
    const decision = await elect(kind, askPurpose);
    const rule = decision === undefined ? 'not-eligible' : decision.refusal?.rule;
    if (askPurpose === 'election' && (rule === 'not-eligible' || rule === 'no-data')) {
      this.#wakeCandidates(state);
    }
    return decision;
  }

  /**
   * Chooses what a question does to the members that are asked. Members that cannot win must not keep each other busy and their databases
   * open. So an attempt that another candidate has caused starts no further elections, and a retry that nobody waits for opens no database.
   */
  #askPurpose(priority: ElectionPriority): AskPurpose | undefined {
    if (priority === 'peer') {
      return undefined;
    }
    return priority === 'background' && this.#revisions === this.#triedRevisions ? 'status' : 'election';
  }

  /** A member that cannot become primary wakes those that can, because their databases may be idle. The next attempt repeats the calls. */
  #wakeCandidates({ config }: GroupState): void {
    const { peers, database, nodeId } = this.#options;
    for (const member of config?.members.filter((one) => one.nodeId !== nodeId && mayBeElected(one)) ?? []) {
      peers.ask(member, database, 'election').catch(() => {});
    }
  }

  [Symbol.dispose](): void {
    this.#hasEnded = true;
    this.#options.coordination.elections.delete(this.#run);
  }
}

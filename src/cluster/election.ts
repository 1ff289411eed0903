/**
 * How a member of a group becomes its primary.
 *
 * The obvious approach is a lock in the coordinator: whoever acquires it after the lease has expired is primary. That fails in two ways.
 * The coordinator does not hold the log, so the winner may lack acknowledged writes. And an old primary that was paused or cut off may
 * still be collecting acknowledgements for writes that the winner would never see.
 *
 * So the coordinator only chooses one candidate for each term, and the members fence the old primary:
 * 1. Ask. The candidate asks the other members for their view. It stops if the old primary is alive or too few answer, and for the duration
 *    of one lease it defers to a better candidate. Nothing has changed yet, so a candidate that fails here has fenced nobody.
 * 2. Acquire. It writes itself into the coordinator, on condition that the group has not changed. The revision of that commit, added to the
 *    group's `termBase`, is the new term, so no two candidates get the same one (I5).
 * 3. Promise. Members durably promise the term, and report the end of their log. From then on they acknowledge nothing of a lower term
 *    (I5). If each write needs W of N members, the candidate needs promises of N − W + 1, including its own. The two sets overlap, so the
 *    old primary cannot get W acknowledgements any more, and one of the promising members has every acknowledged write.
 * 4. Fetch. The candidate copies what it lacks from the most advanced of these logs, by term and then by transaction number, so that no
 *    acknowledged write is lost (I1).
 * 5. Lead. Only now does its database accept writes.
 *
 * In a group with a bucket, the candidate first copies what the bucket has beyond its own log. Where `mayLeadFromBucket` holds, that is
 * enough: it needs no promises of others, even as a learner, and step 2 makes it the only voter. Step 5 ends with an upload, which fences
 * the old primary (`primary-pipeline.ts`). If the old one has uploaded something meanwhile, the new one resigns and starts again.
 *
 * A candidate that fails after step 2 resigns, so that the next one need not wait for its lease to expire. Only a forced failover and the
 * option max-lag accept fewer promises, and with them the loss of writes. `promotion-rules.ts` computes the quorums, and docs/internals/elections.md
 * lists the reasons for a refusal.
 *
 * A primary keeps its role by heartbeats, or under a node lease that covers many groups.
 */
import { asQuorateError, assertInvariant, type QuorateError } from '../errors/interface.ts';
import { answerInTime, type Backoff, createBackoff, isoTime, type Runtime } from '../runtime/interface.ts';
import type { GroupState } from './group-state.ts';
import { type GroupStore, recoveryTermGap } from './group-store.ts';
import {
  asVotingMember,
  type Candidate,
  compareCandidates,
  configForCandidate,
  countMissingTransactions,
  countsForAcks,
  type Decision,
  describeView,
  type ElectionKind,
  hasGivenUpRole,
  isAhead,
  lacksData,
  lastWriterOf,
  mayBeElected,
  mayLeadFromBucket,
  primaryAckSettings,
  type QuorumSizes,
  quorumSizesToReplace,
  type RefusalRule,
  recordedPosition,
  type Vote,
  whyIneligible,
  withOnlyVoter,
} from './promotion-rules.ts';
import type {
  GroupConfig,
  GroupMember,
  GroupPeers,
  LastWriter,
  LeaseEpoch,
  MemberDatabase,
  MemberPosition,
  MemberView,
  ViewRequestPurpose,
} from './types.ts';

/** Backoff after failed elections, in milliseconds. */
const backoffMs = { initial: 100, max: 5_000 };

/** This many primaries within this many milliseconds count as flapping: automatic elections then pause. */
export const flappingThreshold = { primaries: 15, withinMs: 30_000 } as const;

/** Rules whose failures are retried with backoff; for the others, the member only waits for the situation to change. */
const rulesWithBackoff: ReadonlySet<RefusalRule> = new Set(['promises', 'fetch', 'bucket', 'failed']);

type CandidacyContext = Omit<ElectionContext, 'runtime' | 'isFlapping' | 'defersToBetterCandidate'>;

/** What one member remembers between its elections: the backoff after a refusal, whether the group is flapping, and the last result. */
export class Candidacy {
  readonly #runtime: Runtime;
  readonly #onDecision: (decision: Decision) => void;
  readonly #backoff: Backoff;
  #notBeforeMs = -Infinity;
  /** The latest primaries, oldest first. */
  #recentPrimaries: readonly { readonly term: number; readonly sinceMs: number }[] = [];
  #lastOutcome = '';
  #lastDecision: Decision | undefined;
  /** Since when this member has deferred to a better candidate, and the revision of the term that is to be replaced. */
  #deferral: { readonly sinceMs: number; readonly termRevision: number } | undefined;

  /** @param onDecision called for each election whose result differs from the previous one */
  constructor(runtime: Runtime, onDecision: (decision: Decision) => void) {
    this.#runtime = runtime;
    this.#onDecision = onDecision;
    this.#backoff = createBackoff(runtime.random, backoffMs.initial, backoffMs.max);
  }

  /** When the next automatic election may start, by the monotonic clock. */
  get notBeforeMs(): number {
    return this.#notBeforeMs;
  }

  /** Records a new primary, to detect flapping. */
  recordPrimary(term: number): void {
    if (this.#recentPrimaries.at(-1)?.term !== term) {
      const primary = { term, sinceMs: this.#runtime.clock.monotonicMs() };
      this.#recentPrimaries = [...this.#recentPrimaries, primary].slice(-flappingThreshold.primaries);
    }
  }

  get #isFlapping(): boolean {
    const [first] = this.#recentPrimaries;
    const sinceMs = this.#runtime.clock.monotonicMs() - flappingThreshold.withinMs;
    return (
      this.#recentPrimaries.length === flappingThreshold.primaries && first !== undefined && first.sinceMs > sinceMs
    );
  }

  /** Result of the last election. */
  get lastDecision(): Decision | undefined {
    return this.#lastDecision;
  }

  async run(context: CandidacyContext): Promise<Decision> {
    const { state } = context;
    const nowMs = this.#runtime.clock.monotonicMs();
    const termRevision = state.revisions.term;
    const { sinceMs = nowMs } = this.#deferral?.termRevision === termRevision ? this.#deferral : {};
    // The better candidate has the duration of a lease to win its own election.
    const defersToBetterCandidate = nowMs - sinceMs < state.config.failover.leaseMs;
    const election = new Election({
      ...context,
      runtime: this.#runtime,
      isFlapping: this.#isFlapping,
      defersToBetterCandidate,
    });
    const decision = this.#withEarlierAttempt(await election.run(), context);
    if (!context.dryRun) {
      this.#deferral = decision.refusal?.rule === 'better-member' ? { sinceMs, termRevision } : this.#deferral;
      this.#recordDecision(decision, { wakesGroup: continuesAfterIdle(context) || state.leader?.idleAt !== undefined });
    }
    return decision;
  }

  /**
   * Carries the facts about the old primary over from a failed attempt. An attempt that has acquired the role leaves this member as the
   * last primary in the coordinator, so the next decision would otherwise name the wrong predecessor and hide lost transactions.
   */
  #withEarlierAttempt(decision: Decision, { self, state }: CandidacyContext): Decision {
    const before = this.#lastDecision;
    if (before?.refusal === undefined || decision.previousLeader !== self.nodeId) {
      return decision;
    }
    const { previousLeader, silentMs, resigned, reason } = before;
    return {
      ...decision,
      previousLeader,
      silentMs,
      resigned,
      reason,
      mayLose: state.leader?.predecessor ? decision.mayLose : Math.max(before.mayLose, decision.mayLose),
      isLossUnknown:
        decision.isLossUnknown ?? (decision.answered < decision.numbers.answers ? before.isLossUnknown : undefined),
    };
  }

  #recordDecision(decision: Decision, { wakesGroup }: { readonly wakesGroup: boolean }): void {
    const { refusal, previousTerm } = decision;
    this.#lastDecision = decision;
    const outcome = refusal === undefined ? '' : `${refusal.rule} after ${previousTerm}`;
    // An election that wakes an idle group is no failover, so its success is not reported.
    const isExpected = refusal === undefined && wakesGroup;
    if (!isExpected && (refusal === undefined || outcome !== this.#lastOutcome)) {
      this.#onDecision(decision);
    }
    this.#lastOutcome = outcome;
    this.#scheduleRetry(refusal?.rule);
  }

  #scheduleRetry(refusal: RefusalRule | undefined): void {
    if (refusal === undefined) {
      this.#backoff.reset();
      return;
    }
    const { clock, random } = this.#runtime;
    const waitMs = rulesWithBackoff.has(refusal) ? this.#backoff.nextDelayMs() : random.next() * backoffMs.initial;
    this.#notBeforeMs = clock.monotonicMs() + waitMs;
  }
}

/** Input of an election. */
interface ElectionContext {
  readonly kind: ElectionKind;
  readonly state: GroupState & { readonly config: GroupConfig };
  readonly self: GroupMember;
  /** This node's copy of the database. */
  readonly local: MemberDatabase;
  readonly store: GroupStore;
  readonly peers: GroupPeers;
  readonly runtime: Runtime;
  /** Milliseconds since the last heartbeat of the old primary. */
  readonly silentMs: number;
  /** Whether the primary has changed too often recently. */
  readonly isFlapping: boolean;
  /** Whether this member has promised the old primary, which cannot reach the coordinator, not to replace it yet. */
  readonly hasConfirmedPrimary: boolean;
  /** Whether this member still defers to a better candidate. */
  readonly defersToBetterCandidate: boolean;
  /** Whether it defers only to a member with a longer log or a higher priority. Default: false, so that node ids decide. */
  readonly winsTies?: boolean;
  /** Whether the lease of a member's node has ended. The election asks such a member only if the answers of the others are too few. */
  readonly hasLostLease: (member: GroupMember) => boolean;
  /** Whether the members that are asked open an idle database and start elections of their own. */
  readonly askPurpose: ViewRequestPurpose | undefined;
  /** Extra milliseconds for the answers of members. */
  readonly slackMs: number;
  /** The epoch of this node, if it has one and the group can use its lease. */
  readonly lease: () => LeaseEpoch | undefined;
  /** Only check, without changing anything. */
  readonly dryRun: boolean;
  /** Called when this member has acquired the primary role in the coordinator: from then on, it must keep its lease. */
  readonly onAcquired: (acquired: AcquiredRole) => void;
}

/** The primary role, as the coordinator has given it. */
export interface AcquiredRole {
  readonly revision: number;
  readonly term: number;
  /** Monotonic time just before the role was acquired. The first lease counts from here. */
  readonly sinceMs: number;
  /** The node lease that the entry in the coordinator names. Without one, the primary must send heartbeats. */
  readonly lease: LeaseEpoch | undefined;
  /** The group in this term. */
  readonly config: GroupConfig;
  /** Absent for the first primary of a group. */
  readonly predecessor?: LastWriter | undefined;
}

/** Milliseconds for a member to answer. */
const askTimeoutMs = 400;
const promiseTimeoutMs = 2_000;
/** Maximum milliseconds without progress while fetching missing transactions; there is no primary meanwhile. */
const fetchStallTimeoutMs = 3_000;
const fetchPollMs = 10;

/** Thrown to end an election without a new primary. */
class ElectionRefusal extends Error {
  readonly rule: RefusalRule;

  constructor(rule: RefusalRule, message: string) {
    super(message);
    this.rule = rule;
  }
}

interface MemberAnswer {
  readonly member: GroupMember;
  readonly view: MemberView | undefined;
  readonly error: QuorateError | undefined;
}

/** Whether the candidate is the last primary of a group that was idle. */
function continuesAfterIdle({ kind, state, self }: CandidacyContext): boolean {
  return kind === 'switchover' && state.planned === undefined && state.leader?.nodeId === self.nodeId;
}

function hasData({ member, view }: MemberAnswer): boolean {
  return countsForAcks(member) && view?.position !== undefined;
}

/**
 * Returns a `termBase` with which the next term is higher than `promisedTerm`. The group's own base is enough, because revisions only grow,
 * unless the coordinator was restored from a copy or replaced by another one.
 */
export function termBaseAbove(promisedTerm: number, { config, revisions }: GroupState): number {
  const termBase = config?.termBase ?? 0;
  const isAbove = termBase + Math.max(...Object.values(revisions)) >= promisedTerm;
  // The gap passes all terms that a lost coordinator or lost members may have used.
  return isAbove ? termBase : promisedTerm + recoveryTermGap;
}

/** One attempt of this member to become primary, in the steps that the top of this file describes. */
class Election {
  readonly #context: ElectionContext;
  /** The group as it is with this member as its primary. */
  readonly #config: GroupConfig;
  /** `answers`: members with data that must answer; `votes`: members that must agree; `holders`: the write quorum. */
  readonly #quorumSizes: QuorumSizes;
  readonly #stepDurationsMs: Record<string, number> = {};
  readonly #votes = new Map<string, Vote>();
  readonly #startedAtMs: number;
  /** Transactions in the last heartbeat of the old primary that no answering member has. */
  #possiblyLostTransactions = 0;
  #answeringDataMembers = 0;
  /** The highest term that a member is known to have promised or seen. */
  #highestPromisedTerm = 0;
  #term: number | undefined;
  #acquiredRevision: number | undefined;
  #isFetching = false;
  /** Whether the copy of this member has every acknowledged write without the help of a bucket. */
  readonly #wasVoter: boolean;
  readonly #lastWriter: LastWriter | undefined;

  constructor(context: ElectionContext) {
    const { self, state } = context;
    this.#wasVoter = countsForAcks(self);
    this.#lastWriter = lastWriterOf(state.leader);
    this.#context = mayLeadFromBucket(state.config) ? { ...context, self: asVotingMember(self) } : context;
    const last = context.local.position()?.durable;
    const config = configForCandidate(state, self.nodeId, last);
    this.#config = mayLeadFromBucket(config) ? withOnlyVoter(config, self.nodeId) : config;
    this.#quorumSizes = quorumSizesToReplace({ ...state, config }, last);
    this.#startedAtMs = context.runtime.clock.nowMs();
  }

  /** Never throws: errors are part of the decision. */
  async run(): Promise<Decision> {
    try {
      this.#checkOwnEligibility();
      await this.#catchUpWithBucket();
      const answers = await this.#runTimedStep('ask', () => this.#collectViews());
      this.#checkAnswers(answers);
      if (this.#context.dryRun) {
        return this.#buildDecision(undefined);
      }
      await this.#runTimedStep('take', () => this.#acquireRole());
      const promises = await this.#runTimedStep('promise', () => this.#collectPromises());
      await this.#runTimedStep('fetch', () => this.#fetchMissingRecords(promises));
      if (this.#isFetching) {
        await this.#catchUpWithBucket();
      }
      await this.#runTimedStep('lead', () => this.#startLeading());
      return this.#buildDecision(undefined);
    } catch (error) {
      const rule = error instanceof ElectionRefusal ? error.rule : 'failed';
      const message = error instanceof ElectionRefusal ? error.message : asQuorateError(error).message;
      await this.#releaseRole();
      return this.#buildDecision({ rule, message });
    }
  }

  async #catchUpWithBucket(): Promise<void> {
    const { local, dryRun } = this.#context;
    const { acks, databaseId } = this.#config;
    if (acks.hasBucket && !dryRun) {
      const catchUp = () => local.catchUpWithBucket(databaseId, { isComplete: this.#wasVoter });
      await this.#runTimedStep('bucket', catchUp).catch((error: unknown) => {
        throw new ElectionRefusal('bucket', asQuorateError(error).message);
      });
    }
  }

  get #isManual(): boolean {
    return this.#context.kind !== 'automatic';
  }

  #checkOwnEligibility(): void {
    const { self, local, runtime, hasConfirmedPrimary, isFlapping, state } = this.#context;
    const { failover, pausedUntilMs = 0 } = this.#config;
    const ineligible = whyIneligible(self, local, { isManual: this.#isManual });
    if (ineligible !== undefined) {
      throw new ElectionRefusal('not-eligible', ineligible);
    }
    if (this.#config.moved !== undefined) {
      throw new ElectionRefusal(
        'automatic-off',
        'the group continues in another coordinator; restart this node with that one',
      );
    }
    if (!this.#isManual && !failover.automatic) {
      throw new ElectionRefusal('automatic-off', 'automatic failover is disabled for this group');
    }
    if (!this.#isManual && pausedUntilMs > runtime.clock.nowMs()) {
      throw new ElectionRefusal('paused', `failover is paused until ${isoTime(pausedUntilMs)}`);
    }
    if (!this.#isManual && isFlapping) {
      throw new ElectionRefusal('flapping', 'the primary has changed too often recently');
    }
    const isRestorable = this.#config.acks.hasBucket && this.#quorumSizes.dataMembers <= 1;
    if (!isRestorable && !mayLeadFromBucket(this.#config) && lacksData(local.position(), state.leader, self.nodeId)) {
      throw new ElectionRefusal('no-data', `${self.name} has no data of this database yet`);
    }
    if (hasConfirmedPrimary) {
      throw new ElectionRefusal('leader-alive', `${self.name} has just confirmed the current primary`);
    }
  }

  #otherMembers(): GroupMember[] {
    const { state, self } = this.#context;
    return state.config.members.filter(({ nodeId }) => nodeId !== self.nodeId);
  }

  async #collectViews(): Promise<MemberAnswer[]> {
    const { hasLostLease } = this.#context;
    const expiredMembers = this.#otherMembers().filter(hasLostLease);
    const answers = await this.#askMembers(this.#otherMembers().filter((member) => !expiredMembers.includes(member)));
    const answered = answers.filter(({ view }) => view !== undefined);
    const { votes, answers: needed } = this.#quorumSizes;
    if (answered.length + 1 < votes || answered.filter(hasData).length + 1 < needed) {
      return [...answers, ...(await this.#askMembers(expiredMembers))];
    }
    for (const member of expiredMembers) {
      this.#recordAnswer(member, 'UNAVAILABLE: the lease of its node has ended');
    }
    return answers;
  }

  async #askMembers(members: readonly GroupMember[]): Promise<MemberAnswer[]> {
    const { peers, runtime, askPurpose, slackMs } = this.#context;
    const { database } = this.#config;
    return await Promise.all(
      members.map(async (member): Promise<MemberAnswer> => {
        try {
          const view = await answerInTime(
            runtime.timers,
            askTimeoutMs + slackMs,
            `the answer of ${member.name}`,
            peers.requestView(member, database, askPurpose),
          );
          this.#recordAnswer(member, describeView(view), view.position);
          return { member, view, error: undefined };
        } catch (error) {
          const failure = asQuorateError(error);
          this.#recordAnswer(member, `${failure.code}: ${failure.message}`);
          return { member, view: undefined, error: failure };
        }
      }),
    );
  }

  #recordAnswer(member: GroupMember, answer: string, position?: MemberPosition): void {
    const { nodeId, name } = member;
    this.#votes.set(nodeId, { nodeId, name, answer, ...(position && { position: recordedPosition(position) }) });
  }

  #checkAnswers(answers: readonly MemberAnswer[]): void {
    this.#checkPrimaryIsGone(answers);
    const { answers: needed, votes, dataMembers, holders } = this.#quorumSizes;
    const answered = answers.filter(({ view }) => view !== undefined);
    if (!this.#isManual && answered.length + 1 < votes) {
      const agreeing = `${answered.length + 1} of ${this.#config.members.length} members agree`;
      throw new ElectionRefusal('votes', `${agreeing}, ${votes} are needed`);
    }
    const ownPosition = this.#ownPosition();
    const positions = [ownPosition, ...answered.flatMap(({ view }) => view?.position ?? [])];
    this.#highestPromisedTerm = Math.max(
      ...positions.map(({ promisedTerm, durable }) => Math.max(promisedTerm, durable.term)),
    );
    const withData = answered.filter(hasData);
    this.#answeringDataMembers = withData.length + 1;
    const logs = withData.flatMap(({ member, view }) => (view?.position ? [{ member, position: view.position }] : []));
    this.#possiblyLostTransactions = this.#countLostTransactions([
      { member: this.#context.self, position: ownPosition },
      ...logs,
    ]);
    if (this.#answeringDataMembers < needed && this.#context.kind !== 'forced') {
      this.#requireBoundedLoss(
        `${this.#answeringDataMembers} of ${dataMembers} members with data answer, ${needed} are needed, because acknowledged writes ` +
          `are guaranteed on only ${holders} of them`,
      );
    }
    const better = answered.find((answer) => this.#isBetterCandidate(answer, ownPosition));
    if (better !== undefined && !this.#isManual && this.#context.defersToBetterCandidate) {
      throw new ElectionRefusal('better-member', `${better.member.name} is a better candidate`);
    }
  }

  #isBetterCandidate({ member, view }: MemberAnswer, ownPosition: MemberPosition): boolean {
    const { self, state, winsTies = false } = this.#context;
    const position = view?.position;
    if (!mayBeElected(member) || position === undefined) {
      return false;
    }
    const winsOnlyById = !isAhead(position, ownPosition) && member.priority <= self.priority;
    const isRankedFirst = compareCandidates({ member, position }, { member: self, position: ownPosition }) < 0;
    // A member that fails after each of its elections would otherwise keep all others out, because each new term restarts their wait.
    const losesTies = winsTies || hasGivenUpRole(state.leader, member);
    return isRankedFirst && !(losesTies && winsOnlyById);
  }

  #checkPrimaryIsGone(answers: readonly MemberAnswer[]): void {
    if (this.#context.kind === 'switchover') {
      return;
    }
    for (const { member, view } of answers) {
      if (view?.validLeadership !== undefined) {
        throw new ElectionRefusal(
          'leader-alive',
          `${member.name} is primary of term ${view.validLeadership.term} with a valid lease`,
        );
      }
      // Under a node lease, recent messages prove nothing: the end of the epoch was decided for the whole node, after probing it.
      const hadNodeLease = this.#context.state.leader?.lease !== undefined;
      if (
        !hadNodeLease &&
        view?.primaryContact !== undefined &&
        view.primaryContact.ageMs < this.#config.failover.leaseMs
      ) {
        throw new ElectionRefusal(
          'leader-heard',
          `${member.name} received a heartbeat from the primary of term ${view.primaryContact.term} ${Math.round(view.primaryContact.ageMs)} ms ago`,
        );
      }
    }
  }

  /** Number of transactions in the last heartbeat or the resignation of the old primary that none of these logs has. */
  #countLostTransactions(logs: readonly Candidate[]): number {
    const last = this.#lastWriter;
    if (last === undefined) {
      return 0;
    }
    // What a quorum lacks was not acknowledged, and what the old primary itself lacks was replaced by a restore.
    const isComplete =
      logs.length >= this.#quorumSizes.answers || logs.some(({ member }) => member.nodeId === last.nodeId);
    const logEnds = logs.map(({ position }) => position.durable);
    return last.isFinal && isComplete ? 0 : countMissingTransactions(logEnds, last);
  }

  /** Whether the old primary may have acknowledged transactions that neither the coordinator nor a member that answered knows of. */
  get #isLossUnknown(): boolean {
    const { self, state } = this.#context;
    const { acks } = this.#config;
    const last = this.#lastWriter;
    if (this.#answeringDataMembers === 0 || last?.isFinal || last?.nodeId === self.nodeId) {
      return false;
    }
    // One answer is enough with a bucket, but at the level `async` only a primary that stops cleanly has uploaded everything.
    const hasCrashed = last !== undefined && !state.leader?.resigned && !this.#votes.get(last.nodeId)?.position;
    const mayLackUpload = acks.hasBucket === true && acks.level.kind === 'async' && hasCrashed;
    return mayLackUpload || this.#answeringDataMembers < this.#quorumSizes.answers;
  }

  #requireBoundedLoss(reason: string): void {
    const { maxLag = 0 } = this.#config.failover;
    if (!this.#allowsBoundedLoss) {
      throw new ElectionRefusal('answers', `${reason}. Acknowledged writes could be lost`);
    }
    if (this.#possiblyLostTransactions > maxLag) {
      throw new ElectionRefusal(
        'max-lag',
        `${reason}. ${this.#possiblyLostTransactions} transactions would be lost, but max-lag allows only ${maxLag}`,
      );
    }
  }

  /** If writes do not wait for replicas, the option max-lag may allow a limited loss. */
  get #allowsBoundedLoss(): boolean {
    return this.#quorumSizes.holders === 1 && this.#config.failover.maxLag !== undefined;
  }

  #ownPosition(): MemberPosition {
    const position = this.#context.local.position();
    if (position === undefined) {
      throw new ElectionRefusal('no-data', 'the database was closed during the election');
    }
    return position;
  }

  async #acquireRole(): Promise<void> {
    const { store, state, self, runtime, onAcquired } = this.#context;
    const lease = this.#context.lease();
    const sinceMs = runtime.clock.monotonicMs();
    const termBase = termBaseAbove(this.#highestPromisedTerm, state);
    const withLease = lease && { lease, tipTxId: this.#ownPosition().durable.txId, atMs: runtime.clock.nowMs() };
    const config = { ...this.#config, termBase };
    const acquiredRevision = await store.acquire(state, self.nodeId, config, withLease);
    if (acquiredRevision === undefined) {
      throw new ElectionRefusal('race', 'another member was faster, or the group has changed');
    }
    this.#acquiredRevision = acquiredRevision;
    this.#term = termBase + acquiredRevision;
    onAcquired({ revision: acquiredRevision, term: this.#term, sinceMs, lease, config, predecessor: this.#lastWriter });
  }

  /** Members store a promise durably before they give it, and never confirm a lower term afterwards. */
  async #collectPromises(): Promise<Candidate[]> {
    const { peers, local, self, runtime, hasLostLease, slackMs } = this.#context;
    const { database } = this.#config;
    const term = this.#term;
    assertInvariant(term !== undefined, 'I5: a candidate asks for promises only for a term that it has acquired');
    const ownPromise = { member: self, position: await local.promise(term, self.nodeId) };
    const promised: Candidate[] = [ownPromise];
    const isAsked = (member: GroupMember) =>
      !hasLostLease(member) || this.#votes.get(member.nodeId)?.position !== undefined;
    const promiseCalls = this.#otherMembers()
      .filter(isAsked)
      .map(async (member) => {
        try {
          const call = peers.requestPromise(member, database, term, self.nodeId);
          const position = await answerInTime(
            runtime.timers,
            promiseTimeoutMs + slackMs,
            `the promise of ${member.name}`,
            call,
          );
          promised.push({ member, position });
          this.#recordPromise(member, position);
        } catch (error) {
          this.#recordPromise(member, undefined, asQuorateError(error));
        }
      });
    await this.#awaitCallsUntil(
      promiseCalls,
      () => this.#countDataMembers(promised) >= this.#countDataMembers(this.#reachableMembers()),
    );
    const { answers: needed, dataMembers } = this.#quorumSizes;
    const count = this.#countDataMembers(promised);
    if (count < needed && this.#context.kind !== 'forced' && !this.#allowsBoundedLoss) {
      throw new ElectionRefusal(
        'promises',
        `${count} of ${dataMembers} members promised term ${term}, ${needed} are needed`,
      );
    }
    if (count < needed) {
      this.#checkLossAgain(promised);
    }
    return promised;
  }

  /** Records are fetched only from members that have promised. One that answered, but gave no promise, may be the one that had them. */
  #checkLossAgain(promised: readonly Candidate[]): void {
    const logs = promised.filter(({ member }) => countsForAcks(member));
    this.#possiblyLostTransactions = this.#countLostTransactions(logs);
    if (this.#context.kind !== 'forced') {
      this.#requireBoundedLoss(`${logs.length} of ${this.#quorumSizes.dataMembers} members with data have promised`);
    }
  }

  /** This member, and those that reported a position when they were asked. The election does not wait for promises of the others. */
  #reachableMembers(): { readonly member: GroupMember }[] {
    const { self } = this.#context;
    const hasAnswered = ({ nodeId }: GroupMember) =>
      nodeId === self.nodeId || this.#votes.get(nodeId)?.position !== undefined;
    return this.#config.members.filter(hasAnswered).map((member) => ({ member }));
  }

  #countDataMembers(candidates: readonly { readonly member: GroupMember }[]): number {
    return candidates.filter(({ member }) => countsForAcks(member)).length;
  }

  /** Resolves when all calls have ended, or as soon as `isEnough` holds. */
  async #awaitCallsUntil(calls: readonly Promise<void>[], isEnough: () => boolean): Promise<void> {
    await new Promise<void>((resolve) => {
      const check = () => isEnough() && resolve();
      check();
      for (const call of calls) {
        void call.then(check);
      }
      void Promise.all(calls).then(() => resolve());
    });
  }

  #recordPromise(member: GroupMember, position: MemberPosition | undefined, error?: QuorateError): void {
    const { nodeId, name } = member;
    const before = this.#votes.get(nodeId);
    const answer = error === undefined ? (before?.answer ?? '') : `${error.code}: ${error.message}`;
    const recorded = position === undefined ? before?.position : recordedPosition(position);
    this.#votes.set(nodeId, {
      nodeId,
      name,
      answer,
      promised: error === undefined,
      ...(recorded && { position: recorded }),
    });
  }

  /** Copies the missing records from the most advanced log among the promises, which has every acknowledged write (I1). */
  async #fetchMissingRecords(promises: readonly Candidate[]): Promise<void> {
    const { local, runtime } = this.#context;
    const best = promises.reduce((one, other) => (isAhead(other.position, one.position) ? other : one));
    if (!isAhead(best.position, this.#ownPosition())) {
      return;
    }
    this.#isFetching = true;
    await local.follow(best.member);
    let lastProgress = { txId: 0, atMs: runtime.clock.monotonicMs() };
    for (
      let ownPosition = this.#ownPosition();
      isAhead(best.position, ownPosition);
      ownPosition = this.#ownPosition()
    ) {
      const nowMs = runtime.clock.monotonicMs();
      if (ownPosition.durable.txId !== lastProgress.txId) {
        lastProgress = { txId: ownPosition.durable.txId, atMs: nowMs };
      } else if (nowMs > lastProgress.atMs + fetchStallTimeoutMs) {
        throw new ElectionRefusal('fetch', `received no data from ${best.member.name} for ${fetchStallTimeoutMs} ms`);
      }
      await runtime.timers.sleep(fetchPollMs);
    }
  }

  async #startLeading(): Promise<void> {
    const { local, self } = this.#context;
    assertInvariant(this.#term !== undefined, 'I5: a candidate leads only in a term that it has acquired');
    await local.lead(this.#term, primaryAckSettings(this.#config, self.nodeId));
  }

  /** Releases the role, so that others need not wait for the lease to expire. */
  async #releaseRole(): Promise<void> {
    const { store, self, runtime, local, state } = this.#context;
    if (this.#acquiredRevision === undefined) {
      return;
    }
    const idleAt = state.leader?.idleAt ?? (continuesAfterIdle(this.#context) ? local.position()?.durable : undefined);
    const heartbeat = {
      nodeId: self.nodeId,
      term: this.#term as number,
      count: 0,
      resigned: true,
      tipTxId: local.position()?.durable.txId ?? 0,
      predecessor: local.position()?.durable.term === this.#term ? undefined : this.#lastWriter,
      atMs: runtime.clock.nowMs(),
      // The idle position is still the end of the log, unless this member has begun to lead and may have committed since.
      idleAt: this.#stepDurationsMs['lead'] === undefined ? idleAt : undefined,
    };
    await store.resign(this.#acquiredRevision, heartbeat).catch(() => {});
    if (this.#isFetching) {
      // The member that it fetched from is not primary and must not be treated as one.
      await local.unfollow().catch(() => {});
    }
  }

  async #runTimedStep<T>(step: string, action: () => Promise<T>): Promise<T> {
    const { clock } = this.#context.runtime;
    const startMs = clock.monotonicMs();
    try {
      return await action();
    } finally {
      this.#stepDurationsMs[step] = Math.round(clock.monotonicMs() - startMs);
    }
  }

  #buildDecision(refusal: Decision['refusal']): Decision {
    const { kind, state, self, silentMs } = this.#context;
    return {
      database: this.#config.database,
      kind,
      candidate: self.name,
      atMs: this.#startedAtMs,
      previousLeader: state.leader?.nodeId ?? '',
      previousTerm: state.leader?.term ?? 0,
      silentMs: Math.round(silentMs),
      resigned: state.leader?.resigned,
      reason: state.planned?.reason,
      numbers: this.#quorumSizes,
      votes: [...this.#votes.values()].sort((one, other) => (one.name < other.name ? -1 : 1)),
      term: refusal === undefined ? this.#term : undefined,
      refusal,
      answered: this.#answeringDataMembers,
      mayLose: this.#possiblyLostTransactions,
      isLossUnknown: this.#isLossUnknown || undefined,
      timings: this.#stepDurationsMs,
    };
  }
}

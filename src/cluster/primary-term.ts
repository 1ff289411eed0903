/**
 * What the primary of a group can do during its term: change the members or the write quorum, switch over to another member, or resign
 * because nobody uses the database. Where needed, it pauses writes until other members have caught up, so that no acknowledged write is
 * lost.
 */
import { isDeepStrictEqual } from 'node:util';
import type { PauseOptions, PauseUntil } from '../database/interface.ts';
import { asQuorateError, isQuorateError, QuorateError } from '../errors/interface.ts';
import { answerInTime, holdsInTime, type Runtime } from '../runtime/interface.ts';
import type { GroupState } from './group-state.ts';
import type { GroupStore } from './group-store.ts';
import type { PrimaryLease } from './leases/primary-lease.ts';
import {
  checkGroupConfig,
  computeQuorumSizes,
  countsForAcks,
  countsInQuorumSize,
  mayLeadFromBucket,
  primaryAckSettings,
} from './promotion-rules.ts';
import type { GroupConfig, GroupMember, GroupPeers, MemberDatabase, PlannedSwitch } from './types.ts';

export interface SwitchoverRequest extends PauseOptions {
  /** Name or id of the new primary. */
  readonly to: string;
  /** Only check whether it is possible. */
  readonly dryRun: boolean;
  /** Why the primary gives up its role; absent if somebody has asked for the switchover. */
  readonly reason?: string | undefined;
}

export interface SwitchoverReport {
  readonly from: string;
  readonly to: string;
  /** Transactions that the target lacked at the start. */
  readonly lag: number;
  /** How long writes were paused, in milliseconds; 0 for a dry run. */
  readonly pauseMs: number;
}

interface PrimaryTermOptions {
  readonly store: GroupStore;
  readonly peers: GroupPeers;
  /** This node's copy of the database. */
  readonly local: MemberDatabase;
  readonly runtime: Runtime;
  readonly nodeId: string;
  readonly lease: PrimaryLease;
  readonly config: () => GroupConfig | undefined;
  readonly hasLostLease: (member: GroupMember) => boolean;
}

/** How long a primary that becomes idle waits until everything is committed and replicated, and how often it checks, in milliseconds. */
const idlePolling = { limitMs: 1_000, tickMs: 5 };
/** How long writes may be paused while the group or its primary changes, and how often progress is checked, in milliseconds. */
const changePolling = { limitMs: 5_000, tickMs: 2 };
/** Milliseconds after which a change that spares an open transaction gives up, so that the writes behind it do not time out. */
const sparingPauseMs = 1_000;
/** Milliseconds for the target of a switchover to report its position. Writes continue meanwhile, so a busy target may take its time. */
const targetAnswerTimeoutMs = 3_000;
/** Maximum time in milliseconds until the target of a switchover is connected. */
const connectTimeoutMs = 2_000;
/** Milliseconds for which the other members leave the role to the target. */
const targetReservationMs = 5_000;
/** Milliseconds between checks of the lease of a target that has not answered yet. */
const targetLeasePollMs = 100;
/** Maximum number of transactions that the target may lack at the start; it catches up on them while writes are paused. */
const maxTargetLagTransactions = 10_000;

/** The term of this member as primary: changes the group, and hands the role over or gives it up. */
export class PrimaryTerm {
  readonly #options: PrimaryTermOptions;
  /** The acknowledgement settings last passed to the database; undefined while a change is running or has failed. */
  #appliedAcks: unknown;

  /** @param config with which the database begins to lead */
  constructor(options: PrimaryTermOptions, config: GroupConfig) {
    this.#options = options;
    this.#appliedAcks = primaryAckSettings(config, options.nodeId);
  }

  get lease(): PrimaryLease {
    return this.#options.lease;
  }

  get number(): number {
    return this.lease.term;
  }

  get acquiredRevision(): number {
    return this.lease.acquiredRevision;
  }

  /** Whether this member is primary with a valid lease. */
  get isValid(): boolean {
    return this.lease.isValid;
  }

  /**
   * Whether the lease was withdrawn, or the database is a replica again. It reopens as one after a close or a failure, unless it was idle.
   */
  get hasEnded(): boolean {
    return this.lease.isWithdrawn || this.#options.local.role === 'replica';
  }

  /** Applies changes of the group. */
  async applyConfig(config: GroupConfig): Promise<void> {
    if (!this.hasEnded && !isDeepStrictEqual(primaryAckSettings(config, this.#options.nodeId), this.#appliedAcks)) {
      await this.#configureAcks(config);
    }
  }

  async #configureAcks(config: GroupConfig): Promise<void> {
    const { local, nodeId } = this.#options;
    const acks = primaryAckSettings(config, nodeId);
    this.#appliedAcks = undefined;
    await local.configureAcks(acks);
    this.#appliedAcks = acks;
  }

  /** Gives up the role in the coordinator. Stops all commits immediately. */
  async resign(planned?: PlannedSwitch): Promise<void> {
    await this.lease.resign({ planned });
  }

  /**
   * Gives up the role until the next request. Everything is committed then, and all connected members have it.
   * @throws QuorateError QUORUM_UNAVAILABLE, WAIT_TIMEOUT; the primary then keeps its role
   */
  async becomeIdle(): Promise<void> {
    const { local, runtime, config } = this.#options;
    const txId = await local.pauseWrites(idlePolling.limitMs, 'committed');
    try {
      const isBehind = ({ nodeId }: GroupMember) => {
        const durableTxId = local.replicaDurableTxId(nodeId);
        // A member that is not connected has the position 0, and is not waited for.
        return durableTxId > 0 && durableTxId < txId;
      };
      const hasAll = () => config()?.members.some(isBehind) !== true;
      if (!(await holdsInTime(runtime, idlePolling, hasAll))) {
        throw new QuorateError('WAIT_TIMEOUT', 'a member has not caught up, so the database stays open');
      }
    } catch (error) {
      await local.resumeWrites();
      throw error;
    }
    await this.lease.resign({ idleAt: local.position()?.durable });
  }

  /**
   * Changes the group so that transactions acknowledged under the old rules are safe under the new ones: writes wait until enough
   * members of the new group have everything. Only then do candidates see the new group. Transactions that wait for a lost member
   * need not be committed first: they commit once the group continues without it. A primary that no longer counts resigns.
   * @throws QuorateError INVALID_ARGUMENT; WAIT_TIMEOUT if the members do not catch up in time; LEASE_LOST
   */
  async reconfigure(
    state: GroupState,
    change: (config: GroupConfig) => GroupConfig,
    options: PauseOptions = {},
  ): Promise<GroupConfig> {
    const { store, local, lease } = this.#options;
    const before = state.config as GroupConfig;
    const next = change(before);
    checkGroupConfig(next);
    const { leaseMs } = next.failover;
    // A shorter lease applies before the other members know about it, a longer one afterwards.
    lease.changeDuration(Math.min(leaseMs, lease.leaseMs));
    if (isDeepStrictEqual(ackRulesOf(before), ackRulesOf(next))) {
      await store.configureAsPrimary(this.acquiredRevision, state, next);
    } else if (changesOnlyUnawaitedMembers(before, next) && this.#countsForAcksIn(next)) {
      await store.configureAsPrimary(this.acquiredRevision, state, next);
      await this.applyConfig(next);
    } else {
      // With 'logged', the pause waits only until the last transaction is durable here, not until it is committed.
      const txId = await this.#pauseWrites('logged', options);
      try {
        await this.#waitForWriteQuorum(next, txId);
        await this.#completeBucket(before, next);
        const stored = await this.#storeConfig(state, next);
        if (this.#countsForAcksIn(stored)) {
          lease.setReplaceableByAnyNode(mayLeadFromBucket(stored));
          await this.#configureAcks(stored).catch((error: unknown) => this.#resignAfter(error));
        } else {
          // The copy of this primary no longer counts, so it resigns: elections would assume one more holder of each write than it waits
          // for.
          await this.resign().catch(() => {});
        }
        requireSameAckRules(stored, next);
      } finally {
        await local.resumeWrites();
      }
    }
    lease.changeDuration(leaseMs);
    return next;
  }

  /** Uploads the whole log before the group relies on the bucket, including the writes that still wait for a lost member (I1). */
  async #completeBucket(before: GroupConfig, next: GroupConfig): Promise<void> {
    const { local, lease } = this.#options;
    if (mayLeadFromBucket(next) || (next.acks.hasBucket && !before.acks.hasBucket)) {
      await local.uploadLog(changePolling.limitMs);
    }
    if (mayLeadFromBucket(next)) {
      lease.setReplaceableByAnyNode(true);
    }
  }

  #pauseWrites(until: PauseUntil, { sparesTransaction = false }: PauseOptions): Promise<number> {
    const limitMs = sparesTransaction ? sparingPauseMs : changePolling.limitMs;
    return this.#options.local.pauseWrites(limitMs, until, { sparesTransaction });
  }

  /** Whether the copy of this member counts for acknowledgements in a group. */
  #countsForAcksIn({ members }: GroupConfig): boolean {
    return members.some((member) => member.nodeId === this.#options.nodeId && countsForAcks(member));
  }

  async #waitForWriteQuorum(next: GroupConfig, txId: number): Promise<void> {
    const { local, runtime, nodeId } = this.#options;
    const { holders } = computeQuorumSizes(next);
    const others = next.members.filter((member) => countsForAcks(member) && member.nodeId !== nodeId);
    const ownCopies = this.#countsForAcksIn(next) ? 1 : 0;
    const held = () => others.filter((member) => local.replicaDurableTxId(member.nodeId) >= txId).length + ownCopies;
    if (!(await holdsInTime(runtime, changePolling, () => held() >= holders))) {
      throw new QuorateError('WAIT_TIMEOUT', `only ${held()} of the required ${holders} members have caught up`, {
        hint: 'The group was not changed. Check the lag of its members: quorate status',
        details: { holders, held: held(), txId },
      });
    }
  }

  /**
   * Stores the new configuration, and returns the one that candidates now see. Writes stay paused while the outcome of a commit is unknown.
   * A commit that a read does not show may still be on its way, so it is repeated: once either has an answer, the other cannot succeed.
   * If neither has one, the primary resigns.
   */
  async #storeConfig(state: GroupState, next: GroupConfig, { isRepeated = false } = {}): Promise<GroupConfig> {
    try {
      await this.#options.store.configureAsPrimary(this.acquiredRevision, state, next);
      return next;
    } catch (error) {
      if (!isQuorateError(error) || (isRefusal(error) && !isRepeated)) {
        throw error;
      }
      const found = (await this.#readWhileValid()) ?? (await this.#resignAfter(error));
      if (found.revisions.config !== state.revisions.config) {
        return found.config ?? next;
      }
      return await (isRepeated ? this.#resignAfter(error) : this.#storeConfig(state, next, { isRepeated: true }));
    }
  }

  /** Reads the group. Returns undefined if no read succeeds before the lease expires. */
  async #readWhileValid(): Promise<GroupState | undefined> {
    const { store, runtime } = this.#options;
    while (this.isValid) {
      const found = await store.read().catch(() => undefined);
      if (found !== undefined) {
        return found;
      }
      await runtime.timers.sleep(changePolling.tickMs);
    }
    return undefined;
  }

  /** Resigns and throws the error, because candidates may see another write quorum than the database waits for (I1). */
  async #resignAfter(error: unknown): Promise<never> {
    await this.resign().catch(() => {});
    throw error;
  }

  /**
   * Moves the primary role to another member: pauses writes until the target has everything, so that no write is lost or in
   * doubt.
   */
  async switchOver({ config }: GroupState, request: SwitchoverRequest): Promise<SwitchoverReport> {
    const { to, dryRun, reason } = request;
    const { runtime, nodeId } = this.#options;
    const { database, members } = config as GroupConfig;
    const self = members.find((member) => member.nodeId === nodeId) as GroupMember;
    const target = targetOf(members, to, nodeId);
    const report = { from: self.name, to: target.name, lag: await this.#lagOf(target, database) };
    if (dryRun) {
      return { ...report, pauseMs: 0 };
    }
    const startMs = runtime.clock.monotonicMs();
    const txId = await this.#pauseUntilCaughtUp(target, request);
    const untilMs = runtime.clock.nowMs() + targetReservationMs;
    await this.resign({ from: nodeId, to: target.nodeId, txId, untilMs, reason });
    await Promise.all([this.end(), this.#askToTakeOver(target, database)]);
    return { ...report, pauseMs: Math.round(runtime.clock.monotonicMs() - startMs) };
  }

  /**
   * Waits for the election of the target, but not beyond the end of its lease. Until this returns, this member neither follows another
   * primary nor stands for election, and a call to a machine that has lost power takes several seconds to fail.
   */
  async #askToTakeOver(target: GroupMember, database: string): Promise<void> {
    const { peers, runtime, hasLostLease } = this.#options;
    const answer = peers.takeOver(target, database);
    // The target has just answered. If its lease has ended already, the lease says nothing about whether it runs.
    if (hasLostLease(target)) {
      return await answer;
    }
    const finished = new AbortController();
    const failWhenLost = async () => {
      while (!finished.signal.aborted) {
        if (hasLostLease(target)) {
          throw new QuorateError('UNAVAILABLE', `${target.name} lost its lease during the switchover`, {
            hint: `The group elects a primary as after a failure. Check with: quorate status ${database}`,
          });
        }
        await runtime.timers.sleep(targetLeasePollMs, finished.signal);
      }
    };
    try {
      await Promise.race([answer, failWhenLost()]);
    } finally {
      finished.abort();
    }
  }

  /** Number of transactions that a member lacks. @throws QuorateError WRONG_ROLE if it is too far behind to become primary */
  async #lagOf(target: GroupMember, database: string): Promise<number> {
    const { local, peers, runtime } = this.#options;
    const answer = peers.requestView(target, database).catch((cause: unknown) => {
      const { code, message, hint } = asQuorateError(cause);
      throw new QuorateError(code, `${target.name} is not reachable: ${message}`, { hint, cause });
    });
    const view = await answerInTime(runtime.timers, targetAnswerTimeoutMs, `the answer of ${target.name}`, answer);
    // After the group was idle, its members need a moment to connect again.
    const waits = { ...changePolling, limitMs: connectTimeoutMs };
    const isConnected = await holdsInTime(runtime, waits, () => local.replicaDurableTxId(target.nodeId) > 0);
    const tip = local.position()?.durable.txId ?? 0;
    // The target may even be ahead, because records are sent before they are on disk here.
    const lag = Math.max(0, tip - (view.position?.durable.txId ?? 0));
    if (lag > maxTargetLagTransactions || !isConnected) {
      const reason = isConnected ? `lags by ${lag} transactions` : 'is not connected to the current primary';
      throw new QuorateError('WRONG_ROLE', `${target.name} ${reason}`, {
        hint: `Wait until it has caught up; check with: quorate status ${database} --watch`,
        details: { lag },
      });
    }
    return lag;
  }

  /** Pauses writes until the target has everything; resumes them if that takes too long. */
  async #pauseUntilCaughtUp(target: GroupMember, options: PauseOptions): Promise<number> {
    const { local, runtime } = this.#options;
    const { limitMs, tickMs } = changePolling;
    const untilMs = runtime.clock.monotonicMs() + limitMs;
    const txId = await this.#pauseWrites('committed', options);
    try {
      const waits = { limitMs: untilMs - runtime.clock.monotonicMs(), tickMs };
      if (!(await holdsInTime(runtime, waits, () => local.replicaDurableTxId(target.nodeId) >= txId))) {
        throw new QuorateError('WAIT_TIMEOUT', `${target.name} did not catch up within ${limitMs} ms`, {
          hint: 'The primary was not changed. Try again when there is less write load.',
        });
      }
      return txId;
    } catch (error) {
      await local.resumeWrites();
      throw error;
    }
  }

  /** Ends the term on this node: the database becomes a replica. */
  async end(): Promise<void> {
    const { local, lease } = this.#options;
    lease.withdraw();
    local.endStreams();
    if (local.role === 'primary') {
      await local.stepDown();
    }
  }
}

/** Whether a commit that has failed with this error can no longer take effect. */
function isRefusal({ code, details }: QuorateError): boolean {
  return ['LEASE_LOST', 'OVERLOADED', 'INVALID_ARGUMENT'].includes(code) || details?.['inDoubt'] === false;
}

/** The settings that decide how many members, and which, must have a transaction. */
function ackRulesOf(config: GroupConfig): unknown {
  const counted = config.members.filter(countsInQuorumSize).map((member) => [member.nodeId, countsForAcks(member)]);
  return { acks: config.acks, counted };
}

/** @throws QuorateError LEASE_LOST if the stored configuration comes from another member, whose change has arrived first */
function requireSameAckRules(stored: GroupConfig, next: GroupConfig): void {
  // The coordinator does not keep fields that are undefined.
  const storedRulesOf = (config: GroupConfig): unknown => JSON.parse(JSON.stringify(ackRulesOf(config)));
  if (!isDeepStrictEqual(storedRulesOf(stored), storedRulesOf(next))) {
    throw new QuorateError('LEASE_LOST', 'another member has changed the group at the same time', {
      hint: 'Check the group with quorate status, and repeat the command.',
    });
  }
}

/** At the level `bucket`, every write waits for its upload and no election for a member, so members change without a pause. */
function changesOnlyUnawaitedMembers({ acks }: GroupConfig, next: GroupConfig): boolean {
  return acks.hasBucket === true && acks.level.kind === 'bucket' && isDeepStrictEqual(acks, next.acks);
}

function targetOf(members: readonly GroupMember[], to: string, selfId: string): GroupMember {
  const target = members.find(({ nodeId, name }) => nodeId === to || name === to);
  if (target === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `${to} is not a member of the group`, {
      hint: `Members: ${members.map(({ name }) => name).join(', ')}`,
    });
  }
  if (target.nodeId === selfId || !countsForAcks(target)) {
    const reason = target.nodeId === selfId ? 'is already primary' : 'cannot become primary';
    throw new QuorateError('INVALID_ARGUMENT', `${target.name} ${reason}`, { hint: 'Choose another member.' });
  }
  return target;
}

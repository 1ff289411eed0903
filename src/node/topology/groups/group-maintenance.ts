/** The periodic duties of the primary of a group. */

import {
  asVotingMember,
  type Candidate,
  compareCandidates,
  computeQuorumSizes,
  countsForAcks,
  type GroupConfig,
  type GroupMember,
  mayBeElected,
} from '../../../cluster/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import { fromWirePosition } from '../../basics/group-config/group-wire.ts';
import { CatchUpCheck } from '../membership/catch-up.ts';
import type { GroupReconcilerOptions } from '../membership/group-reconciler.ts';
import type { LocalMember } from '../membership/local-member.ts';
import { MoveRunner, type MoveRunnerOptions } from '../placement/move-steps.ts';
import { MemberWaker } from './member-waker.ts';

export interface GroupMaintenanceOptions
  extends Pick<GroupReconcilerOptions, 'databases' | 'identity' | 'peers' | 'runtime'> {
  readonly local: (database: string) => LocalMember;
  /** Changes a group as its primary. Nobody has asked for these changes, so they fail rather than roll back an open transaction. */
  readonly reconfigure: MoveRunnerOptions['reconfigure'];
  /** Whether a node holds its lease; undefined if it uses none. */
  readonly isAlive: (nodeId: string) => boolean | undefined;
  /** Whether a learner may get a vote once it has caught up. Default: always. */
  readonly mayPromote?: (database: string, nodeId: string) => boolean;
  /** Called at each check of a group. */
  readonly onCheck: (config: GroupConfig) => void;
  /** Moves the primary role to another member. The reason appears in the history. */
  readonly switchOver: MoveRunnerOptions['switchOver'];
}

/** Milliseconds for which a learner that has caught up waits for the others, so that one change promotes all. */
const promotionDelayMs = 50;
/** Milliseconds between two checks for members that are not connected, and for a full disk. */
const checkIntervalMs = 2_000;
/** Milliseconds for which the primary's disk must be full before a switchover, and between two attempts at it. */
const fullDiskGraceMs = 10_000;

/**
 * Periodic work of a primary for its groups: it promotes learners that have caught up, carries out moves, wakes disconnected members, and hands its role to
 * another member when its disk stays full.
 */
export class GroupMaintenance implements Disposable {
  readonly #options: GroupMaintenanceOptions;
  readonly #catchUp: CatchUpCheck;
  readonly #moves: MoveRunner;
  readonly #waker: MemberWaker;
  readonly #groupsPromotingLearners = new Set<string>();
  /** Since when some learners of a database have been ready, in milliseconds of the monotonic clock. */
  readonly #learnersReadySinceMs = new Map<string, number>();
  /** The time of the last check, by database, in milliseconds of the monotonic clock. */
  readonly #checkedAtMs = new Map<string, number>();

  /** By database: when the disk became full or the last switchover was attempted, and why that attempt failed. */
  readonly #diskFull = new Map<string, { readonly sinceMs: number; readonly refusal?: string }>();

  constructor(options: GroupMaintenanceOptions) {
    this.#options = options;
    this.#catchUp = new CatchUpCheck(options);
    this.#moves = new MoveRunner({ ...options, nodeId: options.identity.nodeId, catchUp: this.#catchUp });
    this.#waker = new MemberWaker({
      timers: options.runtime.timers,
      isMissing: (member, name) => this.#isMissing(member, name),
      wake: (member, name) => options.peers.requestView(member, name),
    });
  }

  /** Call this regularly while this node is primary. */
  run(name: string, config: GroupConfig): void {
    this.#promoteLearners(name, config);
    if (config.target !== undefined) {
      this.#moves.advance(config);
    }
    const nowMs = this.#options.runtime.clock.monotonicMs();
    // The members of a new primary need a moment to connect by themselves.
    const checkedAtMs = this.#checkedAtMs.get(name) ?? nowMs;
    const isDue = nowMs - checkedAtMs >= checkIntervalMs;
    this.#checkedAtMs.set(name, isDue ? nowMs : checkedAtMs);
    if (isDue) {
      this.#wakeDisconnected(name, config);
      this.#handOverIfDiskFull(name, config);
      this.#options.onCheck(config);
    }
  }

  /** Call this when this node has left a group, or has closed its database. */
  forget(name: string): void {
    this.#checkedAtMs.delete(name);
    this.#learnersReadySinceMs.delete(name);
    this.#diskFull.delete(name);
    this.#waker.forget(name);
  }

  [Symbol.dispose](): void {
    this.#waker[Symbol.dispose]();
  }

  /** Turns learners that have caught up into full members. Those that a move has added get their votes by its steps. */
  #promoteLearners(name: string, config: GroupConfig): void {
    const { runtime, reconfigure, mayPromote = () => true } = this.#options;
    const learnersOf = ({ members, target }: GroupConfig) =>
      members.filter(({ nodeId, learner, witness }) => learner && !witness && !target?.joining.includes(nodeId));
    const learners = learnersOf(config);
    if (learners.length === 0 || this.#groupsPromotingLearners.has(name)) {
      return;
    }
    const isReady = ({ nodeId }: GroupMember) => this.#catchUp.isClose(name, nodeId) && mayPromote(name, nodeId);
    const ready = learners.filter(isReady);
    if (ready.length === 0 || (ready.length < learners.length && this.#shouldWaitForOtherLearners(name))) {
      return;
    }
    this.#learnersReadySinceMs.delete(name);
    this.#groupsPromotingLearners.add(name);
    const promote = async () => {
      const verdicts = await this.#catchUp.ask(name, ready, { needsLog: false });
      const hasCaughtUp = (member: GroupMember) => verdicts.get(member.nodeId) === 'caught up' && isReady(member);
      if (ready.some(hasCaughtUp)) {
        await reconfigure(name, (current) => withVotes(current, learnersOf(current).filter(hasCaughtUp)));
      }
    };
    promote()
      .catch((error: unknown) => {
        const { code, message } = asQuorateError(error);
        const names = ready.map((member) => member.name).join(', ');
        runtime.logger.warn({ database: name, code }, `${names} stays a learner: ${message}`);
      })
      .finally(() => this.#groupsPromotingLearners.delete(name));
  }

  #shouldWaitForOtherLearners(name: string): boolean {
    const nowMs = this.#options.runtime.clock.monotonicMs();
    const sinceMs = this.#learnersReadySinceMs.get(name) ?? nowMs;
    this.#learnersReadySinceMs.set(name, sinceMs);
    return nowMs - sinceMs < promotionDelayMs;
  }

  /**
   * Wakes members that are not connected. Their database may still be closed, because they were unreachable when the group became active or
   * have thousands of other databases to catch up with. A request makes them open it at once.
   */
  #wakeDisconnected(name: string, { members }: GroupConfig): void {
    const { identity } = this.#options;
    // A witness has no data, so it never connects.
    for (const member of members.filter(({ nodeId, witness }) => nodeId !== identity.nodeId && !witness)) {
      this.#waker.request(member, name);
    }
  }

  #isMissing({ nodeId }: GroupMember, name: string): boolean {
    const { databases, local, isAlive } = this.#options;
    // The position of a member that is not connected is 0.
    return databases.has(name) && local(name).replicaDurableTxId(nodeId) === 0 && isAlive(nodeId) !== false;
  }

  #handOverIfDiskFull(name: string, config: GroupConfig): void {
    const { runtime, local } = this.#options;
    const { failover, pausedUntilMs = 0 } = config;
    const nowMs = runtime.clock.monotonicMs();
    const full = this.#diskFull.get(name) ?? { sinceMs: nowMs };
    if (!local(name).isDiskFull || !failover.automatic || pausedUntilMs > runtime.clock.nowMs()) {
      this.#diskFull.delete(name);
    } else if (nowMs - full.sinceMs < fullDiskGraceMs) {
      this.#diskFull.set(name, full);
    } else {
      // The next attempt follows after the same time.
      this.#diskFull.set(name, { ...full, sinceMs: nowMs });
      const onHandOverFailed = (error: unknown) => {
        const { code, message } = asQuorateError(error);
        if (message !== full.refusal) {
          runtime.logger.warn({ database: name, code }, `the disk is full, and no other member takes over: ${message}`);
        }
        this.#diskFull.set(name, { sinceMs: nowMs, refusal: message });
      };
      this.#handOver(name, config).then(() => this.#diskFull.delete(name), onHandOverFailed);
    }
  }

  /** Lets the best member with free space take over, if writes would then work. */
  async #handOver(name: string, config: GroupConfig): Promise<void> {
    const { identity, peers, switchOver } = this.#options;
    const others = config.members.filter((member) => countsForAcks(member) && member.nodeId !== identity.nodeId);
    const answers = others.map(async (member): Promise<Candidate[]> => {
      const { position, diskFull } = await peers.view(member, name);
      return position === undefined || diskFull ? [] : [{ member, position: fromWirePosition(position) }];
    });
    const membersWithSpace = (await Promise.allSettled(answers)).flatMap((answer) =>
      answer.status === 'fulfilled' ? answer.value : [],
    );
    const [best] = membersWithSpace.filter(({ member }) => mayBeElected(member)).toSorted(compareCandidates);
    const { holders } = computeQuorumSizes(config);
    if (best === undefined || membersWithSpace.length < holders) {
      throw new QuorateError(
        'DISK_FULL',
        `writes need ${holders} members with free space, and ${membersWithSpace.length} have it`,
      );
    }
    await switchOver(name, { to: best.member.nodeId, reason: `The disk of ${identity.nodeName} was full` });
  }
}

function withVotes(config: GroupConfig, promoted: readonly GroupMember[]): GroupConfig {
  return { ...config, members: config.members.map((one) => (promoted.includes(one) ? asVotingMember(one) : one)) };
}

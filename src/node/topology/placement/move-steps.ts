/**
 * How the primary of a group carries out a move, which the planner has stored as the group's `target`.
 *
 * Copying the database to the new node and then deleting the old copy would lose the writes in between. Instead, the new node is a learner:
 * it follows the primary without a vote. When it has caught up, one change of the group gives it a vote and releases the old member. Writes
 * pause until a write quorum of the new members has everything, so each acknowledged write stays on enough voters (I1). A primary that
 * leaves hands over its role first. Each step follows from the stored group alone, so any later primary continues the move.
 */

import { isDeepStrictEqual } from 'node:util';
import {
  computeQuorumSizes,
  countsForAcks,
  type GroupConfig,
  type GroupMember,
  type MoveTarget,
  mayBeElected,
  type SwitchoverRequest,
} from '../../../cluster/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import { exchangeMembers, promoteJoiningMembers } from '../../basics/group-config/placement-rules.ts';
import type { CatchUpCheck } from '../membership/catch-up.ts';

/** What the primary knows about a member. */
export interface MemberProgress {
  /** See `CatchUpCheck`. */
  readonly hasCaughtUp: (nodeId: string) => boolean;
}

export type MoveStep =
  | { readonly kind: 'wait' }
  /** Only the joining members can take over from the leaving primary, so they need their votes first. */
  | { readonly kind: 'promote' }
  | { readonly kind: 'switch over'; readonly to: string }
  | { readonly kind: 'exchange members' }
  /** The move is complete, or somebody has changed the group so that it no longer applies. */
  | { readonly kind: 'end' };

/** The next step of a move on its primary. */
export function nextMoveStep(config: GroupConfig, primaryId: string, { hasCaughtUp }: MemberProgress): MoveStep {
  const { members, target } = config;
  const { joining = [], leaving = [], primary: nextPrimary = primaryId } = target ?? {};
  const memberOf = (id: string) => members.find(({ nodeId }) => nodeId === id);
  if (target === undefined || [...joining, nextPrimary].some((id) => memberOf(id) === undefined)) {
    return { kind: 'end' };
  }
  const isReady = (id: string) => id === primaryId || hasCaughtUp(id);
  if (!joining.every(isReady)) {
    return { kind: 'wait' };
  }
  if (leaving.includes(primaryId)) {
    return stepOfLeavingPrimary(members, target, hasCaughtUp);
  }
  if (joining.length > 0 || leaving.length > 0) {
    return { kind: hasWriteQuorumAfterExchange(config, primaryId, isReady) ? 'exchange members' : 'wait' };
  }
  if (nextPrimary === primaryId || !mayBeElected(memberOf(nextPrimary) as GroupMember)) {
    return { kind: 'end' };
  }
  return hasCaughtUp(nextPrimary) ? { kind: 'switch over', to: nextPrimary } : { kind: 'wait' };
}

/** Without it, each attempt at the exchange would pause writes until its time limit, and then fail. */
function hasWriteQuorumAfterExchange(
  config: GroupConfig,
  primaryId: string,
  isReady: (nodeId: string) => boolean,
): boolean {
  const exchanged = exchangeMembers(config, { nodeId: primaryId, term: 0 });
  const readyVoters = exchanged.members.filter((member) => countsForAcks(member) && isReady(member.nodeId));
  return readyVoters.length >= computeQuorumSizes(exchanged).holders;
}

function stepOfLeavingPrimary(
  members: readonly GroupMember[],
  { joining, leaving, primary }: MoveTarget,
  hasCaughtUp: MemberProgress['hasCaughtUp'],
): MoveStep {
  const successors = members
    .filter((member) => mayBeElected(member) && !leaving.includes(member.nodeId) && hasCaughtUp(member.nodeId))
    .sort((a, b) => b.priority - a.priority)
    .map(({ nodeId }) => nodeId);
  const to = successors.find((nodeId) => nodeId === primary) ?? successors[0];
  if (to !== undefined) {
    return { kind: 'switch over', to };
  }
  return { kind: members.some(({ nodeId, learner }) => learner && joining.includes(nodeId)) ? 'promote' : 'wait' };
}

export interface MoveRunnerOptions {
  readonly nodeId: string;
  readonly runtime: Runtime;
  readonly catchUp: Pick<CatchUpCheck, 'isClose' | 'ask'>;
  /** Whether a node holds its lease; undefined if it uses none. */
  readonly isAlive: (nodeId: string) => boolean | undefined;
  /** Changes a group as the primary of `term`. */
  readonly reconfigure: (
    database: string,
    change: (config: GroupConfig, term: number) => GroupConfig,
  ) => Promise<unknown>;
  readonly switchOver: (database: string, request: Omit<SwitchoverRequest, 'dryRun'>) => Promise<unknown>;
}

/** Milliseconds after a failed step. Each attempt pauses writes for a moment, and gives up if an interactive transaction stays open. */
const retryDelayMs = 2_000;

/** Runs the steps of the moves of all groups that this node leads. */
export class MoveRunner {
  readonly #options: MoveRunnerOptions;
  /** Databases with a step that is running, or that has just failed. */
  readonly #busy = new Set<string>();

  constructor(options: MoveRunnerOptions) {
    this.#options = options;
  }

  /** Call this regularly while this node leads a group with a target. */
  advance(config: GroupConfig): void {
    const { runtime, nodeId, catchUp } = this.#options;
    const { database } = config;
    const step = nextMoveStep(config, nodeId, { hasCaughtUp: (member) => catchUp.isClose(database, member) });
    if (this.#busy.has(database) || step.kind === 'wait') {
      return;
    }
    this.#busy.add(database);
    const onFailed = async (error: unknown) => {
      const { code, message } = asQuorateError(error);
      runtime.logger.info({ database, code, step: step.kind }, `a step of a move is repeated: ${message}`);
      await runtime.timers.sleep(retryDelayMs);
    };
    void this.#run(config)
      .catch(onFailed)
      .finally(() => this.#busy.delete(database));
  }

  /** @throws QuorateError UNAVAILABLE if the members do not confirm what the next step needs */
  async #confirmProgress(config: GroupConfig): Promise<MemberProgress> {
    const { nodeId, catchUp, isAlive } = this.#options;
    const { database, members, target } = config;
    const { leaving = [], primary = nodeId } = target ?? {};
    // The repair of a lost copy takes no log away, and must not wait.
    const needsLog = primary !== nodeId || leaving.some((id) => isAlive(id) !== false);
    const staying = members.filter((member) => member.nodeId !== nodeId && !leaving.includes(member.nodeId));
    const verdicts = await catchUp.ask(database, staying, { needsLog });
    const progress = { hasCaughtUp: (id: string) => verdicts.get(id) === 'caught up' && catchUp.isClose(database, id) };
    if (nextMoveStep(config, nodeId, progress).kind === 'wait') {
      const short = staying.find((member) => verdicts.get(member.nodeId) === 'lacks log');
      const lack = short && `${short.name} lacks the log that a consumer or a backup of ${database} has yet to read`;
      throw new QuorateError('UNAVAILABLE', lack ?? `the members of ${database} have not caught up yet`);
    }
    return progress;
  }

  async #run(observed: GroupConfig): Promise<void> {
    const { nodeId, reconfigure, switchOver } = this.#options;
    const { database, target } = observed;
    const progress = await this.#confirmProgress(observed);
    const step = nextMoveStep(observed, nodeId, progress);
    if (step.kind === 'switch over') {
      await switchOver(database, { to: step.to, reason: 'The cluster has moved the primary', sparesTransaction: true });
      return;
    }
    // The step was chosen from the node's map, which may lag. The group that is changed was just read, so it decides.
    await reconfigure(database, (config, term) => {
      const isSameMove = isDeepStrictEqual(config.target, target);
      switch (isSameMove ? nextMoveStep(config, nodeId, progress).kind : 'wait') {
        case 'promote':
          return promoteJoiningMembers(config);
        case 'exchange members':
          return exchangeMembers(config, { nodeId, term });
        case 'end':
          return { ...config, target: undefined };
        default:
          return config;
      }
    });
  }
}

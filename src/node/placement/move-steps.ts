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
} from '../../cluster/interface.ts';
import { asQuorateError } from '../../errors/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import { exchangeMembers, promoteJoiningMembers } from './placement-rules.ts';

/** What the primary knows about a member. */
export interface MemberProgress {
  /** Whether it is connected, and lacks at most a few transactions. */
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
  readonly hasCaughtUp: (database: string, nodeId: string) => boolean;
  /** Resolves if a member itself reports what the primary believes that it has. */
  readonly confirmCopy: (database: string, member: GroupMember) => Promise<void>;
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
    const { runtime } = this.#options;
    const { database } = config;
    const step = this.#nextStep(config);
    if (this.#busy.has(database) || step.kind === 'wait') {
      return;
    }
    this.#busy.add(database);
    const onFailed = async (error: unknown) => {
      const { code, message } = asQuorateError(error);
      runtime.logger.info({ database, code, step: step.kind }, `a step of a move is repeated: ${message}`);
      await runtime.timers.sleep(retryDelayMs);
    };
    void this.#run(config, step)
      .catch(onFailed)
      .finally(() => this.#busy.delete(database));
  }

  #nextStep(config: GroupConfig): MoveStep {
    const { nodeId, hasCaughtUp } = this.#options;
    return nextMoveStep(config, nodeId, { hasCaughtUp: (member) => hasCaughtUp(config.database, member) });
  }

  async #run({ database, members, target }: GroupConfig, step: MoveStep): Promise<void> {
    const { nodeId, confirmCopy, reconfigure, switchOver } = this.#options;
    if (step.kind === 'switch over') {
      await switchOver(database, { to: step.to, reason: 'The cluster has moved the primary', sparesTransaction: true });
      return;
    }
    const learners = members.filter((member) => member.learner && target?.joining.includes(member.nodeId));
    await Promise.all(step.kind === 'end' ? [] : learners.map((learner) => confirmCopy(database, learner)));
    // The step was chosen from the node's map, which may lag. The group that is changed was just read, so it decides.
    await reconfigure(database, (config, term) => {
      const isSameMove = isDeepStrictEqual(config.target, target);
      switch (isSameMove ? this.#nextStep(config).kind : 'wait') {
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

/** Follows a drain, which moves the primaries or all copies away from one node. The cluster does the work, also when nobody waits for it. */
import { QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import type { NodePlacement, PlacementStatus } from '../../proto/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import { hindrancesText } from './placement-text.ts';

/** Milliseconds between two questions to the server. */
const pollMs = 250;

/** Milliseconds without a running move after which the plan is examined. That takes the server time for each database. */
const planAfterMs = 3_000;

/** Milliseconds without a running move after which the wait ends although no obstacle is known. Also the wait for etcd's vote. */
const stallLimitMs = 120_000;

export interface Drain {
  readonly nodes: Pick<NodeClient['nodes'], 'placement' | 'etcdMembers'>;
  readonly runtime: Pick<Runtime, 'clock' | 'timers'>;
  /** Name or id. */
  readonly node: string;
  readonly scope: 'primaries' | 'copies';
  readonly onProgress: (step: string, text: string) => void;
}

export interface DrainOutcome {
  readonly status: PlacementStatus;
  /** Whether the node still votes in the managed etcd after a drain of its copies, because no other node has taken its place. */
  readonly keepsVote: boolean;
}

/** Waits until the node has nothing left that the drain moves. @throws QuorateError UNAVAILABLE if the drain cannot go on */
export async function waitForDrain(drain: Drain): Promise<DrainOutcome> {
  const status = await waitForMoves(drain);
  return { status, keepsVote: drain.scope === 'copies' && !(await waitForVote(drain, status)) };
}

async function waitForMoves(drain: Drain): Promise<PlacementStatus> {
  const { nodes, runtime, onProgress } = drain;
  let last = { remaining: '', activeAtMs: runtime.clock.monotonicMs(), plannedAtMs: Number.NEGATIVE_INFINITY };
  for (;;) {
    const nowMs = runtime.clock.monotonicMs();
    const plan = nowMs - Math.max(last.activeAtMs, last.plannedAtMs) >= planAfterMs;
    const status = await nodes.placement({ plan });
    const node = drainedNode(drain, status);
    const remaining = remainingText(drain, node);
    if (remaining === '') {
      return status;
    }
    onProgress('moves', `draining ${node.name}: ${remaining} left, ${status.runningMoves.length} moves running`);
    // The cluster cancels a stuck move, but not a first copy, which has a reason. Only the former may prolong the wait.
    if (status.runningMoves.some(({ reason }) => reason === '') || remaining !== last.remaining) {
      last = { ...last, remaining, activeAtMs: nowMs };
    } else if (plan && (isBlocked(drain, status) || nowMs - last.activeAtMs > stallLimitMs)) {
      throw blockedError(drain, status);
    }
    last.plannedAtMs = plan ? runtime.clock.monotonicMs() : last.plannedAtMs;
    await runtime.timers.sleep(pollMs);
  }
}

/** @throws QuorateError MEMBER_NOT_FOUND */
function drainedNode({ node }: Drain, { nodes }: PlacementStatus): NodePlacement {
  const found = nodes.find(({ name, nodeId }) => name === node || nodeId === node);
  if (found === undefined) {
    throw new QuorateError('MEMBER_NOT_FOUND', `${node} is not among the nodes on which databases are placed`, {
      hint: 'List them with: quorate cluster placement',
    });
  }
  return found;
}

/** What must still leave the node; empty if nothing. */
function remainingText({ scope }: Drain, node: NodePlacement): string {
  const primaries = node.primaries + node.builtInPrimaries;
  // A node that does not run deletes its former copies when it returns.
  const undeleted = node.presence === 'up' ? node.outgoing : 0;
  const copies = scope === 'copies' ? node.copies || undeleted : 0;
  return [primaries > 0 && `${primaries} primaries`, copies > 0 && `${copies} copies`].filter(Boolean).join(' and ');
}

/** Whether waiting will not help. @param status with a plan, while no move runs */
function isBlocked(drain: Drain, status: PlacementStatus): boolean {
  const { pauseReason, plan, nodes } = status;
  if (drainedNode(drain, status).drain !== drain.scope || !['', 'settling'].includes(pauseReason)) {
    return true;
  }
  // A node that is deleting its former copy of a database can get a new one afterwards.
  const isDeleting = nodes.some(({ presence, outgoing }) => presence === 'up' && outgoing > 0);
  return plan?.moveCount === 0 && plan.obstacleCount > 0 && !isDeleting && status.runningMoves.length === 0;
}

function blockedError(drain: Drain, status: PlacementStatus): QuorateError {
  const node = drainedNode(drain, status);
  if (node.drain !== drain.scope) {
    return new QuorateError('CANCELLED', `somebody has changed or ended the drain of ${node.name}`, {
      hint: 'See its state: quorate cluster placement',
    });
  }
  const reasons = hindrancesText(status) || 'No move is running. See the nodes: quorate status\n';
  return new QuorateError('UNAVAILABLE', `cannot drain ${node.name}: ${remainingText(drain, node)} remain`, {
    hint: `${reasons}The drain continues when it can. To end it: quorate cluster undrain ${node.name}`,
    details: { obstacles: status.plan?.obstacleCount ?? 0 },
  });
}

/** Returns whether the node has no vote in the managed etcd, or false if no other node takes it. */
async function waitForVote(drain: Drain, status: PlacementStatus): Promise<boolean> {
  const { nodes, runtime, onProgress } = drain;
  const { name } = drainedNode(drain, status);
  const deadlineMs = runtime.clock.monotonicMs() + stallLimitMs;
  for (;;) {
    const voters = (await nodes.etcdMembers()).filter(({ role }) => role !== 'learner').map((member) => member.name);
    if (!voters.includes(name)) {
      return true;
    }
    const hasSuccessor = status.nodes.some(
      (other) => other.presence === 'up' && other.drain === '' && !voters.includes(other.name),
    );
    // An even number of voters lasts only from the promotion of the successor until the drained node has left.
    if ((!hasSuccessor && voters.length % 2 === 1) || runtime.clock.monotonicMs() > deadlineMs) {
      return false;
    }
    onProgress('vote', `draining ${name}: moving its vote in etcd`);
    await runtime.timers.sleep(pollMs);
  }
}

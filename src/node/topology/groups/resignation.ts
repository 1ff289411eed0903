/**
 * How a node gives up all its primary roles while it still runs. Its memberships go on, and forward the writes that were waiting to the new
 * primaries.
 */
import {
  computeQuorumSizes,
  countsForAcks,
  type GroupConfig,
  type GroupMember,
  type PrimaryTerm,
} from '../../../cluster/interface.ts';
import { answerInTime } from '../../../runtime/interface.ts';
import type { PolicyContext } from './group-policy.ts';

type ResigningNode = Pick<PolicyContext, 'memberships' | 'coordination' | 'local' | 'identity' | 'runtime'>;

/** A database whose primary is on this node. */
export interface LedDatabase {
  readonly name: string;
  readonly term: PrimaryTerm;
}

/** Milliseconds for an open transaction to end. The writes of all other databases wait meanwhile. */
const pauseLimitMs = 1_000;

/** Further milliseconds for a writer to report its pause. One that is inside a statement cannot. */
const pauseAnswerMs = 500;

/** Includes idle databases. */
export function ledDatabases({ memberships }: Pick<ResigningNode, 'memberships'>): LedDatabase[] {
  return [...memberships].flatMap(([name, { term }]) => (term === undefined ? [] : [{ name, term }]));
}

/** Whether any group of this node has enough other running members for an election. */
export function isReplaceable({ memberships, coordination, identity }: ResigningNode): boolean {
  const mayAnswer = (member: GroupMember) =>
    member.nodeId !== identity.nodeId && countsForAcks(member) && coordination.monitor.isAlive(member.nodeId) !== false;
  const canElect = (config: GroupConfig) =>
    config.members.filter(mayAnswer).length >= computeQuorumSizes(config).answers;
  return memberships.values().some(({ config }) => config !== undefined && canElect(config));
}

/** Lets the writes that have begun get their acknowledgements, so that none is in doubt, and ends the leases for good. Never fails. */
export async function resignBeforeStop(node: ResigningNode): Promise<void> {
  const { coordination, local, runtime } = node;
  const open = ledDatabases(node).filter(({ term }) => term.lease.isOpen);
  const pauses = Promise.allSettled(open.map(async ({ name }) => local(name).pauseWrites(pauseLimitMs, 'committed')));
  await answerInTime(runtime.timers, pauseLimitMs + pauseAnswerMs, 'the pause of writes', pauses).catch(() => {});
  await resignFromAll(node, { release: () => coordination.releaseLeases() });
}

interface ResignationSteps {
  /** Runs when this node has stopped committing, before others can see that. */
  readonly onWithdrawn?: (led: readonly LedDatabase[]) => Promise<void>;
  /** Ends the epochs of this node. */
  readonly release: () => Promise<void>;
}

/** Stops all commits, and makes the roles vacant. If the coordinator does not answer, the others wait for the lease to expire. */
export async function resignFromAll(
  node: Pick<ResigningNode, 'memberships' | 'coordination'>,
  { onWithdrawn, release }: ResignationSteps,
): Promise<void> {
  const { memberships, coordination } = node;
  const led = ledDatabases(node);
  const withHeartbeat = led.filter(({ term }) => term.lease.hasHeartbeat);
  coordination.isHandingOver = true;
  for (const { term } of led) {
    term.lease.withdraw();
  }
  await onWithdrawn?.(led);
  await Promise.allSettled([release(), ...withHeartbeat.map(({ term }) => term.resign())]);
  for (const membership of led.flatMap(({ name }) => memberships.get(name) ?? [])) {
    if (!membership.isIdle) {
      membership.scheduleReconcile();
    }
  }
}

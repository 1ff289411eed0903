/**
 * Reports the problems of the coordinator: above all an etcd that has lost its majority, or would lose it with one more node. Members and
 * learners are here those of etcd.
 */
import type { EtcdMember, Finding } from '../../../proto/interface.ts';
import { type CoordinatorState, spareVoters } from '../../topology/peers/group-forecast.ts';
import { finding } from './findings.ts';
import { type RemovalRules, unreachableNodesAdvice } from './group-advice.ts';
import { namesText } from './status-words.ts';

/** A cluster with at least this many nodes should survive the loss of any one. */
const minNodesForFailover = 3;

/** A node of the cluster, as far as the coordinator is concerned. */
export interface KnownNode {
  readonly name: string;
  readonly reachable: boolean | undefined;
  readonly isSelf?: boolean | undefined;
  /** Number of transactions on the node's disk, summed over all databases of groups; undefined if unknown. */
  readonly transactions?: number | undefined;
}

/** What is wrong with the coordinator, and what to do. */
export function findCoordinatorProblems(
  { etcd, isUnreachable }: CoordinatorState,
  nodes: readonly KnownNode[],
  removal: RemovalRules,
): Finding[] {
  // How many more voters may fail: negative without a majority, and infinite if the nodes run no etcd.
  const spareVoterCount = spareVoters(etcd);
  // Without a majority no member reports itself healthy, so a member counts as running if it has reported its size or its node answers.
  const isRunning = ({ name, databaseBytes }: EtcdMember) =>
    databaseBytes > 0 || nodes.some((node) => node.name === name && node.reachable);
  const unhealthy = etcd.filter(({ healthy, name }) => !healthy && name !== '');
  const stopped = unhealthy.filter((member) => !isRunning(member));
  const unhealthyFindings = unhealthy.filter(isRunning).map(({ name, problem }) => {
    const hint = `If this lasts, see the log of the server on ${name}.`;
    return finding('at-risk', `etcd on ${name} is not healthy: ${problem}`, hint);
  });
  if (spareVoterCount < 0) {
    const voters = stopped.filter(({ role }) => role !== 'learner').map(({ name }) => name);
    const withoutVotersText = voters.length === 0 ? '' : ` without ${voters.join(', ')}`;
    const text = `etcd has NO MAJORITY${withoutVotersText}: no node can become primary`;
    return [finding('broken', text, majorityAdvice(voters, nodes)), ...(voters.length === 0 ? unhealthyFindings : [])];
  }
  if (isUnreachable) {
    const hint =
      etcd.length > 0
        ? 'If this lasts, see the log of this server.'
        : 'Check that the coordinator (etcd or the bucket) runs, and that this node can reach it.';
    return [
      finding('broken', 'the coordinator does not answer: no node can become primary', hint),
      ...unhealthyFindings,
    ];
  }
  if (spareVoterCount > 0 || nodes.length < minNodesForFailover) {
    return unhealthyFindings;
  }
  const voters = etcd.filter(({ healthy, role }) => healthy && role !== 'learner').length;
  const text = `etcd has a vote on ${voters} of ${nodes.length} nodes: when one more fails, writes can stop`;
  const names = stopped.map(({ name }) => name);
  // Give no hint while a node is unreachable: it has a finding of its own, and may become the missing voter when it returns.
  const waitingAdvice = nodes.some(({ reachable }) => reachable === false)
    ? ''
    : (unhealthyFindings[0]?.hint ?? votersAdvice(etcd));
  const hint = names.length > 0 ? unreachableNodesAdvice(names, removal) : waitingAdvice;
  return [finding('at-risk', text, hint), ...unhealthyFindings];
}

/** Advises to start all other nodes first, also those without a vote, because a recovery loses what only they have. */
function majorityAdvice(stoppedVoters: readonly string[], nodes: readonly KnownNode[]): string {
  const unreachableNames = nodes.filter(({ reachable }) => reachable === false).map(({ name }) => name);
  const names = [...new Set([...stoppedVoters, ...unreachableNames])];
  if (stoppedVoters.length > 0) {
    return `Start ${namesText(names)} again. Only if lost for good, ${recoveryStep(nodes)}`;
  }
  const start = unreachableNames.length === 0 ? '' : `Start ${namesText(unreachableNames)} again. `;
  return `${start}If this lasts a minute, see the logs of the servers. Only if etcd cannot be repaired, ${recoveryStep(nodes)}`;
}

function recoveryStep(nodes: readonly KnownNode[]): string {
  const localTransactions = nodes.find(({ isSelf }) => isSelf)?.transactions ?? Number.POSITIVE_INFINITY;
  const ahead = nodes.filter(({ transactions = 0 }) => transactions > localTransactions);
  const [mostAdvanced] = ahead.toSorted((a, b) => (b.transactions ?? 0) - (a.transactions ?? 0));
  const where =
    mostAdvanced === undefined
      ? 'stop this server and run'
      : `stop ${mostAdvanced.name}, which has more data, and run there`;
  return `${where} with its --dir: quorate cluster recover`;
}

function votersAdvice(etcd: readonly EtcdMember[]): string {
  const [learner] = etcd.filter(({ role }) => role === 'learner');
  if (learner?.name === '') {
    return 'A machine has begun to join. If its server does not start, another node takes its place. If this lasts, see the logs of the servers.';
  }
  return learner === undefined
    ? 'Wait until another node has started a member of etcd. If none does, the logs of their servers say why.'
    : `The vote of ${learner.name} counts when it has caught up. If this lasts, see the log of the server there.`;
}

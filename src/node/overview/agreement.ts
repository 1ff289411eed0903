import type { EtcdMember, Finding } from '../../proto/interface.ts';
import { type CoordinatorState, spareVoters } from '../group/group-forecast.ts';
import { finding } from './findings.ts';
import type { NodeView } from './node-views.ts';
import { namesText } from './status-words.ts';

/** With so many nodes, a cluster should survive the loss of any one. */
const nodesForFailover = 3;

type KnownNode = Pick<NodeView, 'name' | 'reachable'>;

/** What is wrong with the coordinator, and what to do. */
export function agreementProblems({ etcd, isLost }: CoordinatorState, nodes: readonly KnownNode[]): Finding[] {
  const spare = spareVoters(etcd);
  // Without a majority, no member is healthy. One that reports its size has answered.
  const runs = ({ name, databaseBytes }: EtcdMember) =>
    databaseBytes > 0 || nodes.some((node) => node.name === name && node.reachable);
  const unhealthy = etcd.filter(({ healthy, name }) => !healthy && name !== '');
  const stopped = unhealthy.filter((member) => !runs(member) && member.role !== 'learner').map(({ name }) => name);
  if (spare < 0 && stopped.length > 0) {
    const hint = `Start ${namesText(stopped)} again. Only if lost for good, stop this server and run with its --dir: quorate cluster recover`;
    return [finding('broken', `etcd has NO MAJORITY without ${stopped.join(', ')}: no node can become primary`, hint)];
  }
  const ailing = unhealthy.filter(runs).map(({ name, problem }) => {
    return finding(
      'at-risk',
      `etcd on ${name} is not healthy: ${problem}`,
      `If this lasts, see the log of the server on ${name}.`,
    );
  });
  if (spare < 0) {
    return [finding('broken', 'etcd has NO MAJORITY: no node can become primary'), ...ailing];
  }
  if (isLost) {
    const hint = 'Check that it runs, and that this node can reach it.';
    return [finding('broken', 'the coordinator does not answer: no node can become primary', hint), ...ailing];
  }
  if (spare > 0 || nodes.length < nodesForFailover) {
    return ailing;
  }
  const voters = etcd.filter(({ healthy, role }) => healthy && role !== 'learner').length;
  const text = `etcd has a vote on ${voters} of ${nodes.length} nodes: when one more fails, writes can stop`;
  return [finding('at-risk', text, votersAdvice(etcd, stopped)), ...ailing];
}

function votersAdvice(etcd: readonly EtcdMember[], [stopped]: readonly string[]): string {
  if (stopped !== undefined) {
    return `Start ${stopped} again. Only if it is lost for good: quorate cluster remove ${stopped}`;
  }
  const learners = etcd.filter(({ role }) => role === 'learner').map(({ name }) => name || 'a new member');
  return learners.length === 0
    ? ''
    : `The vote of ${namesText(learners)} counts when it has caught up. If this lasts, see the log of the server there.`;
}

/**
 * Which of several etcd clusters is the real one.
 *
 * A recovery continues without the lost members, but these can return and still be a majority of the old cluster. etcd ends them only if the
 * survivor was one of them and has kept its data. So each recovery stores a higher generation in its etcd, and a node that finds a higher one
 * on any machine of its cluster ends its own member and uses that etcd. Its groups there show that it was removed. The same search helps a
 * node that was away while all members that it knows were replaced.
 *
 * The address of a stopped machine can go to an unrelated cluster with certificates of the same authority. So the generation is stored with
 * the id of its cluster of nodes.
 */
import type { EtcdAddress } from '../etcd-session.ts';
import type { EtcdClusterDescription } from './etcd-administration.ts';
import type { EtcdAdminClient } from './etcd-program.ts';

/** The generation of a new recovery. It is at least the current time, so that the later of two recoveries of the same cluster wins. */
export function nextGeneration(last: number, nowMs: number): number {
  return Math.max(last + 1, Math.floor(nowMs));
}

interface ClusterSearch {
  /** Addresses at which the node knows a member. Nodes of earlier versions store no owner, so there an etcd without one counts. */
  readonly members: readonly EtcdAddress[];
  /** Addresses of the other machines of the cluster. */
  readonly others: readonly EtcdAddress[];
  /** Undefined while the node joins. */
  readonly owner: string | undefined;
}

/** The etcd clusters of this cluster of nodes, the latest generation first. Learners list no members, and are left out. */
export async function findClusters(
  administration: EtcdAdminClient,
  search: ClusterSearch,
): Promise<readonly EtcdClusterDescription[]> {
  const { members, others, owner } = search;
  const describeAll = async (addresses: readonly EtcdAddress[]) => {
    const answers = await Promise.allSettled(addresses.map((address) => administration.describeCluster(address)));
    return answers.flatMap((answer) => (answer.status === 'fulfilled' ? answer.value : []));
  };
  const [atMemberAddresses, unknown] = await Promise.all([describeAll(members), describeAll(others)]);
  const found = [
    ...atMemberAddresses.filter((one) => owner === undefined || one.owner === '' || one.owner === owner),
    ...unknown.filter((one) => one.owner === owner),
  ];
  return found.toSorted((a, b) => b.generation - a.generation);
}

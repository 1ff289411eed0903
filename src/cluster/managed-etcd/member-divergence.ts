/**
 * Finds out whether a member of etcd has other content than the majority.
 *
 * Raft assumes that no member forgets what it has stored. If a majority starts from old disk images, it writes new entries at positions
 * that the remaining member has committed before. That member keeps its own entries there, follows the leader from the next position on,
 * and reports itself healthy. Its node then sees other primaries than the rest of the cluster, for good.
 *
 * Members that have applied the same log have the same revision. So a linearizable read on another member must return a revision
 * between those that this member returns before and after it.
 */
import type { EtcdAddress } from '../etcd-session.ts';
import type { EtcdAdminClient } from './etcd-program.ts';

/**
 * A member that does not answer, or belongs to another cluster, counts as equal.
 * @param others the other members with a vote
 * @throws errors of etcd if `ownAddress` does not answer
 */
export async function hasDiverged(
  administration: Pick<EtcdAdminClient, 'revision'>,
  ownAddress: EtcdAddress,
  others: readonly EtcdAddress[],
): Promise<boolean> {
  const before = await administration.revision(ownAddress);
  const answers = await Promise.allSettled(others.map((address) => administration.revision(address)));
  const after = await administration.revision(ownAddress);
  const differing = answers.filter((answer) => {
    const other = answer.status === 'fulfilled' ? answer.value : before;
    return (
      other.clusterId === before.clusterId && (other.revision < before.revision || other.revision > after.revision)
    );
  });
  return 2 * differing.length > others.length + 1;
}

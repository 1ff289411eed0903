/**
 * Proves that this node is the primary now. Its lease does not: the clocks of a suspended machine can stand still, and with a bucket, any
 * new machine can have replaced it meanwhile.
 */
import type { GroupMember, PrimaryTerm } from '../../../cluster/interface.ts';
import { notPrimaryError } from '../../../database/interface.ts';
import { answerInTime } from '../../../runtime/interface.ts';
import type { BucketContext } from './bucket-context.ts';

/** Milliseconds for the other voters to answer, before the bucket is asked instead. */
const voterTimeoutMs = 400;

/**
 * Resolves if no other node was elected before the call. Does nothing for a database that this node does not lead.
 * @throws QuorateError LEASE_LOST, COORDINATOR_UNAVAILABLE
 */
export async function confirmTerm(context: BucketContext, name: string): Promise<void> {
  const { term, store } = context.memberships.get(name) ?? {};
  if (term === undefined || store === undefined || (await isConfirmedByVoters(context, name, term))) {
    return;
  }
  if (!term.lease.matchesTermIn(await store.read())) {
    throw notPrimaryError(name);
  }
}

/** Where a candidate needs the promise of a voter, the voters can tell, which is faster and works without the bucket. */
async function isConfirmedByVoters(
  { peers, runtime }: BucketContext,
  name: string,
  term: PrimaryTerm,
): Promise<boolean> {
  const voters = term.lease.confirmingMembers();
  if (voters === undefined) {
    return false;
  }
  const confirms = async (voter: GroupMember) => {
    const { position } = await peers.requestView(voter, name, undefined);
    return position !== undefined && position.promisedTerm <= term.number;
  };
  const answers = answerInTime(runtime.timers, voterTimeoutMs, 'the voters', Promise.all(voters.map(confirms)));
  return (await answers.catch(() => [false])).every(Boolean);
}

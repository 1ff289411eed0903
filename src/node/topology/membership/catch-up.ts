/**
 * Decides whether a member has caught up with its primary, before it gets a vote, the primary role, or the place of another member.
 *
 * The position of its connection is not enough. The connection of a node that has lost its power stays open for a while. If that node has
 * lost its copy since, it would get a vote without having any data (I1). So the node itself must confirm the position.
 */
import type { GroupMember, MemberView } from '../../../cluster/interface.ts';
import type { GroupReconcilerOptions } from './group-reconciler.ts';
import type { LocalMember } from './local-member.ts';

/** How many transactions a member may lag. A change of the group waits for the rest while writes are paused. */
const maxLagTransactions = 100;

/** What a member must have. */
interface CatchUpGoal {
  readonly durableTxId: number;
  /** The oldest record that its log must have; infinite for none. */
  readonly firstNeededTxId: number;
}

export type CatchUpVerdict = 'caught up' | 'behind' | 'lacks log';

/** Earlier versions do not report where their log begins, and count as having all of it. */
export function judgeCatchUp(view: Pick<MemberView, 'position' | 'firstTxId'>, goal: CatchUpGoal): CatchUpVerdict {
  if ((view.position?.durable.txId ?? 0) < goal.durableTxId) {
    return 'behind';
  }
  return (view.firstTxId ?? 0) > goal.firstNeededTxId ? 'lacks log' : 'caught up';
}

interface CatchUpOptions extends Pick<GroupReconcilerOptions, 'databases' | 'peers'> {
  readonly local: (database: string) => LocalMember;
}

/** Runs on the primary of a group. */
export class CatchUpCheck {
  readonly #options: CatchUpOptions;

  constructor(options: CatchUpOptions) {
    this.#options = options;
  }

  /** Whether the connection of a member is so close to the end of the log that asking it is worthwhile. */
  isClose(database: string, nodeId: string): boolean {
    const { databases, local } = this.#options;
    const { openDatabase } = databases.find(database) ?? {};
    const durableTxId = openDatabase === undefined ? 0 : local(database).replicaDurableTxId(nodeId);
    return durableTxId > 0 && durableTxId + maxLagTransactions >= (openDatabase?.positions().durable ?? 0);
  }

  /**
   * Asks members, and returns the verdicts by node id. One that does not answer is behind.
   * @param options.needsLog whether they take over from another copy, and so need the log that consumers and backups have yet to read
   */
  async ask(
    database: string,
    members: readonly GroupMember[],
    { needsLog }: { readonly needsLog: boolean },
  ): Promise<ReadonlyMap<string, CatchUpVerdict>> {
    const { databases, local, peers } = this.#options;
    const firstNeededTxId = needsLog ? databases.require(database).firstNeededTxId : Infinity;
    const judge = async (member: GroupMember): Promise<[string, CatchUpVerdict]> => {
      const goal = { durableTxId: local(database).replicaDurableTxId(member.nodeId), firstNeededTxId };
      const isClose = this.isClose(database, member.nodeId);
      const view = isClose ? await peers.requestView(member, database).catch(() => undefined) : undefined;
      return [member.nodeId, view === undefined ? 'behind' : judgeCatchUp(view, goal)];
    };
    return new Map(await Promise.all(members.map(judge)));
  }
}

/**
 * Closes and wakes a database that no member of its group uses. Such a database is called idle; closing it lets a node have thousands.
 *
 * A primary keeps its role either under the lease of its node, which covers all its groups and goes on while a database is closed, or by a
 * heartbeat for this group alone. A heartbeat ends with the database, so such a primary resigns, and all members close together.
 */
import { isDeepStrictEqual } from 'node:util';
import { asQuorateError } from '../errors/interface.ts';
import { answerInTime, type Runtime } from '../runtime/interface.ts';
import type { GroupState } from './group-state.ts';
import { computeQuorumSizes } from './promotion-rules.ts';
import type { GroupConfig, GroupMember, GroupPeers, MemberDatabase } from './types.ts';

interface IdleGroupOptions {
  readonly database: string;
  readonly nodeId: string;
  readonly peers: GroupPeers;
  /** This node's copy of the database; undefined on a witness, which votes but has no data. */
  readonly local: MemberDatabase | undefined;
  readonly runtime: Runtime;
  readonly onIdle?: (() => void) | undefined;
}

/** Milliseconds for a member to say whether it uses the database. */
const usageQueryTimeoutMs = 1_000;

/**
 * Whether the primary of a group must resign when its database closes, although it has a node lease. If writes need no replica, another
 * member can take over without loss only because the resignation names the last transaction.
 */
export function needsIdlePosition(config: GroupConfig): boolean {
  const { holders, dataMembers } = computeQuorumSizes(config);
  return holders === 1 && dataMembers > 1 && !config.acks.hasBucket;
}

/**
 * What a member does in a group whose primary resigns while nobody uses the database: one with a heartbeat, or with `needsIdlePosition`.
 * All members then close the database. The member that opens it again lets the last primary continue or, if that one is gone, starts an
 * election.
 */
export class IdleGroup {
  readonly #options: IdleGroupOptions;
  /**
   * Whether this member has known a primary since its database was opened. If not, a request has opened the database and needs a primary,
   * so it must not be closed again.
   */
  #hasKnownPrimary = false;
  #isClosing = false;

  constructor(options: IdleGroupOptions) {
    this.#options = options;
  }

  /** Whether the database is being closed because its group is idle. */
  get isClosing(): boolean {
    return this.#isClosing;
  }

  markPrimaryKnown(): void {
    this.#hasKnownPrimary = true;
  }

  /** Cancels the closing of the database. Returns false if it was not being closed. */
  cancelClose(): boolean {
    const wasClosing = this.#isClosing;
    this.#hasKnownPrimary &&= !wasClosing;
    this.#isClosing = false;
    return wasClosing;
  }

  /** Call this when the database was opened. */
  onDatabaseOpened(): void {
    this.#hasKnownPrimary = false;
    this.#isClosing = false;
  }

  /** Calls `onIdle` once if the group is idle and this member has all its transactions. Returns whether the database is being closed. */
  closeIfIdle(state: GroupState): boolean {
    const { local, onIdle } = this.#options;
    const idleAt = state.leader?.idleAt;
    if (onIdle === undefined || idleAt === undefined || local?.isOpen !== true) {
      this.#isClosing = false;
    } else if (!this.#isClosing && this.#hasKnownPrimary && isDeepStrictEqual(local.position()?.durable, idleAt)) {
      this.#isClosing = true;
      onIdle();
    }
    return this.#isClosing;
  }

  /** Whether another member has used the database in the last `unusedMs` milliseconds. */
  async isUsedByOthers({ members }: GroupConfig, unusedMs: number): Promise<boolean> {
    const { peers, database, nodeId, runtime } = this.#options;
    const isUsedBy = async (member: GroupMember) => {
      // With 'status', the member answers without opening an idle database.
      const call = peers.requestView(member, database, 'status');
      const answer = answerInTime(runtime.timers, usageQueryTimeoutMs, `the answer of ${member.name}`, call);
      // A member that does not answer counts as not using the database, and wakes the group when it needs it. Earlier versions send no
      // `unusedMs`, and always count as using it.
      return await answer.then((view) => (view.unusedMs ?? 0) < unusedMs).catch(() => false);
    };
    const others = members.filter((member) => member.nodeId !== nodeId);
    return (await Promise.all(others.map(isUsedBy))).includes(true);
  }

  /** Asks the last primary of an idle group to continue. Returns whether it does. */
  async wakePrimary(last: GroupMember, limitMs: number): Promise<boolean> {
    const { peers, database, runtime } = this.#options;
    try {
      await answerInTime(runtime.timers, limitMs, `the answer of ${last.name}`, peers.takeOver(last, database));
      return true;
    } catch (thrown) {
      const { code, message: error } = asQuorateError(thrown);
      runtime.logger.info({ database, code, error }, 'the last primary of an idle group does not continue');
      return false;
    }
  }
}

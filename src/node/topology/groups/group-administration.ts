/** Runs the commands of an administrator on a group: switchover, failover, changes of its configuration, and queries of its state. */
import type {
  Decision,
  GroupConfig,
  GroupMember,
  Membership,
  SwitchoverReport,
  SwitchoverRequest,
} from '../../../cluster/interface.ts';
import { replicaIdOf } from '../../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import type * as wire from '../../../proto/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import { applyGroupChange, isPauseRequest } from '../../basics/group-config/group-changes.ts';
import { toWireGroup, toWireView } from '../../basics/group-config/group-wire.ts';
import type { OtherNode } from '../../catalog/services/node-services.ts';
import type { GroupReconcilerOptions } from '../membership/group-reconciler.ts';
import type { LocalMember } from '../membership/local-member.ts';
import { GroupHealthCheck } from '../peers/group-health.ts';
import { type GrpcGroupPeers, requireMemberStopped } from '../peers/group-peers.ts';
import { maxViewsPerCall } from '../peers/view-batches.ts';

interface GroupAdministrationOptions {
  /** @throws QuorateError NOT_IN_GROUP, NODE_ID_IN_USE */
  readonly membershipOf: (database: string) => Membership;
  /** Like `membershipOf`, but opens an idle database and waits for its primary. */
  readonly wakeAndAwaitPrimary: (database: string) => Promise<Membership>;
  /** Undefined if this node is in no group of the database. */
  readonly config: (database: string) => GroupConfig | undefined;
  readonly peers: GrpcGroupPeers;
  readonly nodeId: string;
  readonly runtime: Runtime;
  readonly local: (database: string) => LocalMember;
  /** Called when somebody has moved the primary role to a node. */
  readonly onPrimaryChosen: (database: string, nodeId: string) => Promise<void>;
}

/** Group commands and queries, which any member accepts and forwards to the member that must execute them. */
export class GroupAdministration {
  readonly #options: GroupAdministrationOptions;
  /** Checks the current health of groups. */
  readonly health: GroupHealthCheck;

  constructor(options: GroupAdministrationOptions) {
    const { runtime, peers, nodeId } = options;
    this.#options = options;
    const view = (member: wire.GroupMember, database: string) =>
      member.nodeId === nodeId ? this.view(database) : peers.view(member, database);
    this.health = new GroupHealthCheck({ runtime, view });
  }

  /**
   * Returns this member's view of each group, or an empty view for a group in which it does not take part.
   * @throws QuorateError INVALID_ARGUMENT
   */
  async views(databases: readonly string[]): Promise<wire.MemberView[]> {
    if (databases.length > maxViewsPerCall) {
      throw new QuorateError('INVALID_ARGUMENT', `at most ${maxViewsPerCall} views can be requested at once`);
    }
    const emptyView = toWireView(
      { nodeId: '', role: 'replica', position: undefined },
      { quorum: undefined, diskFull: false },
    );
    return await Promise.all(databases.map((database) => this.view(database).catch(() => emptyView)));
  }

  /** This member's view of its group. An idle database stays closed. @throws QuorateError NOT_IN_GROUP */
  async view(database: string): Promise<wire.MemberView> {
    const { membershipOf, local } = this.#options;
    const view = await membershipOf(database).view();
    // `quorum` describes the replicas that writes wait for.
    const { quorum, lagMs, firstTxId, isDiskFull: diskFull = false } = view.role === 'witness' ? {} : local(database);
    return toWireView(view, { quorum: view.role === 'primary' ? quorum : undefined, lagMs, diskFull, firstTxId });
  }

  /** The other members that have the data of a database; none without a group. */
  otherDataMembers(database: string): readonly OtherNode[] {
    const { peers, nodeId: own, config } = this.#options;
    const members = config(database)?.members.filter(({ nodeId, witness }) => nodeId !== own && !witness) ?? [];
    return members.map((member) => ({ nodeId: member.nodeId, upstream: peers.upstream(member, database) }));
  }

  /** Moves the primary role to another member. @throws QuorateError WRONG_ROLE, WAIT_TIMEOUT, INVALID_ARGUMENT … */
  async switchOver(database: string, request: SwitchoverRequest): Promise<SwitchoverReport> {
    const { to, dryRun, reason } = request;
    const { peers, wakeAndAwaitPrimary } = this.#options;
    const membership = await wakeAndAwaitPrimary(database);
    const { primary } = membership;
    if (primary === undefined) {
      throw new QuorateError('WRONG_ROLE', `the group ${database} has no primary to switch over from`, {
        hint: `If the old primary does not return: quorate failover ${database} --to NODE`,
      });
    }
    if (!primary.isSelf) {
      if (request.sparesTransaction) {
        // The other node would take this for the request of a person. It continues a move by itself.
        throw new QuorateError('WRONG_ROLE', `${primary.member.name} has become the primary of ${database}`);
      }
      return await peers.switchOver(primary.member, { database, to, dryRun });
    }
    const report = await membership.switchOver(request);
    const chosen = membership.config?.members.find(({ name }) => name === report.to);
    if (chosen !== undefined && !dryRun && reason === undefined) {
      await this.#options.onPrimaryChosen(database, chosen.nodeId);
    }
    return report;
  }

  /**
   * Makes a member primary after the old primary was lost, or checks whether it could be. The decision contains the rule that
   * prevents it.
   */
  async failOver(request: wire.FailoverRequest): Promise<Decision> {
    const { peers, nodeId, membershipOf, wakeAndAwaitPrimary } = this.#options;
    const { database, to, force, dryRun } = request;
    const isTarget = (member: GroupMember) => member.nodeId === to || member.name === to;
    const { config, isLeading: wasLeading } = membershipOf(database);
    const knownTarget = config?.members.find(isTarget);
    // Opening an idle database lets its last primary continue. Only the target opens it, so that it knows whether it was primary before.
    const isForwarded = knownTarget !== undefined && knownTarget.nodeId !== nodeId;
    const membership = isForwarded ? membershipOf(database) : await wakeAndAwaitPrimary(database);
    const target = membership.config?.members.find(isTarget);
    if (target === undefined) {
      throw new QuorateError('INVALID_ARGUMENT', `${to} is not a member of the group`, {
        hint: `Members: ${membership.config?.members.map(({ name }) => name).join(', ')}`,
      });
    }
    if (target.nodeId !== nodeId) {
      return await peers.failOver(target, request);
    }
    // If the target has become primary meanwhile, `takeOver` returns that election, which is no answer to a dry run.
    if (membership.isLeading && (wasLeading || dryRun)) {
      throw new QuorateError('WRONG_ROLE', `${target.name} is already the primary of ${database}`, {
        hint: `To move the primary role to another member: quorate switchover ${database} --to NODE`,
      });
    }
    return await membership.takeOver(force ? 'forced' : 'failover', { dryRun });
  }
}

interface ChangeContext extends Pick<GroupReconcilerOptions, 'databases' | 'peers' | 'runtime'> {
  readonly membership: Membership;
  readonly local: () => LocalMember;
}

/** Changes a group; forwards the change to its primary. @throws QuorateError UNAVAILABLE, WRONG_ROLE, INVALID_ARGUMENT */
export async function changeGroup(context: ChangeContext, request: wire.ChangeGroupRequest): Promise<wire.Group> {
  const { membership, databases, peers, runtime } = context;
  const { database: name } = request;
  const { primary, config } = membership;
  if (!membership.isLeading && primary !== undefined && !primary.isSelf) {
    return await peers.changeGroup(primary.member, request);
  }
  const nowMs = runtime.clock.nowMs();
  // Pausing automatic failover is the only change that needs no primary.
  if (!membership.isLeading && isPauseRequest(request) && config !== undefined) {
    const { store } = membership;
    const state = await store.read();
    const paused = applyGroupChange(state.config ?? config, request, nowMs);
    if (!(await store.updateConfig(state, paused))) {
      throw new QuorateError('UNAVAILABLE', `another request changed the group ${name} at the same time`, {
        hint: 'Try again.',
      });
    }
    membership.reloadGroup();
    return toWireGroup(paused, primary);
  }
  const local = context.local();
  // `onlyIfGone` makes the removal fail if the member can still be reached.
  const lostMember = request.onlyIfGone ? config?.members.find(({ nodeId }) => nodeId === request.remove) : undefined;
  if (lostMember !== undefined) {
    await requireMemberStopped(peers, local, name, lostMember);
  }
  const changed = await membership.asPrimary((term, state) =>
    term.reconfigure(state, (before) => applyGroupChange(before, request, nowMs)),
  );
  if (lostMember !== undefined) {
    // Stop retaining the log for the removed member.
    databases.require(name).knownReplicas.forget(replicaIdOf(lostMember.nodeId, name));
  }
  return toWireGroup(changed, membership.primary);
}

/**
 * Sends a change to the first of some members that runs and still has the database, for a node that is no member itself.
 * @throws QuorateError UNAVAILABLE if none does; the errors of `changeGroup`
 */
export async function changeThroughMembers(
  peers: Pick<ChangeContext['peers'], 'changeGroup'>,
  members: readonly GroupMember[],
  request: wire.ChangeGroupRequest,
): Promise<wire.Group> {
  let cause: QuorateError | undefined;
  for (const member of members) {
    try {
      return await peers.changeGroup(member, request);
    } catch (thrown) {
      cause = asQuorateError(thrown);
      if (cause.code !== 'UNAVAILABLE' && cause.code !== 'NOT_IN_GROUP') {
        throw cause;
      }
    }
  }
  throw new QuorateError('UNAVAILABLE', `no member could change the group ${request.database}: ${cause?.message}`, {
    cause,
    hint: `Check that these nodes run, and try again: ${members.map(({ name }) => name).join(', ')}`,
  });
}

/** Adds this node to an existing group, optionally in place of a lost member with the same name. It joins as a learner or as a witness. */
import { isDeepStrictEqual } from 'node:util';
import { type GroupConfig, type GroupMember, GroupStore } from '../../../cluster/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import type * as wire from '../../../proto/interface.ts';
import { emptyChangeRequest } from '../../basics/group-config/group-changes.ts';
import { toWireGroup } from '../../basics/group-config/group-wire.ts';
import { checkCanCreateReplica, prepareReplica } from '../membership/group-joining.ts';
import type { GroupReconcilerOptions } from '../membership/group-reconciler.ts';
import { detectDuplicateNodeId, requireMemberStopped } from '../peers/group-peers.ts';

export interface GroupEntryContext
  extends Pick<GroupReconcilerOptions, 'coordinator' | 'peers' | 'databases' | 'identity' | 'runtime' | 'self'> {
  /** Whether a node holds its lease; undefined if it uses none. */
  readonly isAlive: (nodeId: string) => boolean | undefined;
  /** Checks that the user of this request may copy the database from the primary. @throws QuorateError PERMISSION_DENIED */
  readonly checkCopyPermission: (primary: GroupMember) => void;
}

/** The change that adds this node as a member, and the one that undoes it. */
interface JoinPlan {
  readonly member: GroupMember;
  readonly replaced: GroupMember | undefined;
  readonly undo: Partial<wire.ChangeGroupRequest>;
}

/**
 * Adds this node to a group and creates its replica. The group is changed first: if the node is killed afterwards, the next
 * start creates the replica. If the replica cannot be created, the change is undone.
 * @throws QuorateError NOT_IN_GROUP if the group does not exist; INVALID_ARGUMENT if another member has this node's name;
 * WRONG_ROLE if the replaced member is still running; UNAVAILABLE if no member answers; NODE_ID_IN_USE, WRONG_DATABASE, DISK_FULL …
 */
export async function enterGroup(context: GroupEntryContext, request: wire.JoinGroupRequest): Promise<wire.Group> {
  const { coordinator, databases, peers } = context;
  const { database: name } = request;
  const store = new GroupStore(coordinator, name);
  const { config, leader: lastPrimary } = await store.read();
  if (config === undefined) {
    throw new QuorateError('NOT_IN_GROUP', `there is no group for database ${name}`, {
      hint: `Create the group on the primary: quorate group create ${name}`,
    });
  }
  const contact = await findReachableMember(context, config, lastPrimary?.nodeId);
  context.checkCopyPermission(contact);
  const { member, replaced, undo } = await planJoin(context, config, request);
  if (replaced !== undefined) {
    // The primary also checks that the replaced member is gone, but earlier versions do not.
    await requireMemberStopped(peers, { replicaDurableTxId: () => 0 }, name, replaced);
  }
  if (!member.witness) {
    await checkCanCreateReplica(databases, name, config);
  }
  // An empty `remove` removes nobody. With `onlyIfGone`, the primary refuses to remove a member that it can still reach.
  const remove = replaced?.nodeId ?? '';
  const change = { ...emptyChangeRequest, database: name, member, remove, onlyIfGone: replaced !== undefined };
  const group = await peers
    .changeGroup(contact, change)
    .catch((error: unknown) => rethrowUnlessApplied(store, member, error));
  const primaryId = group.leader || lastPrimary?.nodeId;
  const primary = config.members.find(({ nodeId }) => nodeId === primaryId && nodeId !== remove) ?? contact;
  if (!member.witness) {
    try {
      context.checkCopyPermission(primary);
      await prepareReplica(context, name, config, primary);
    } catch (error) {
      await undoJoin(context, primary, { ...emptyChangeRequest, database: name, ...undo });
      throw error;
    }
  }
  return group;
}

/** Removes this node from the group again. If that fails too, it stays a member and keeps trying to create its replica. */
async function undoJoin(
  { peers, runtime }: GroupEntryContext,
  primary: GroupMember,
  undo: wire.ChangeGroupRequest,
): Promise<void> {
  try {
    await peers.changeGroup(primary, undo);
  } catch (thrown) {
    const { code, message: error } = asQuorateError(thrown);
    const message = 'could not undo joining the group; this node will keep trying to copy the database';
    runtime.logger.warn({ database: undo.database, code, error }, message);
  }
}

/**
 * Finds a reachable member to send the change to, preferably the last primary. An idle group replaces a lost primary only when it is used,
 * so in that case another member gets the change: it starts the election, and forwards the change to the winner.
 * @throws QuorateError UNAVAILABLE, or why the first member has not answered
 */
async function findReachableMember(
  { peers, identity, isAlive }: GroupEntryContext,
  { database, members }: GroupConfig,
  primaryId: string | undefined,
): Promise<GroupMember> {
  const rank = ({ nodeId, witness, learner }: GroupMember) =>
    isAlive(nodeId) === false ? 3 : nodeId === primaryId ? 0 : witness || learner ? 2 : 1;
  // A primary changes its own options by joining again.
  const candidates = members.filter(({ nodeId }) => nodeId !== identity.nodeId || nodeId === primaryId);
  const failures: unknown[] = [];
  for (const member of candidates.toSorted((a, b) => rank(a) - rank(b))) {
    try {
      // With 'status', the member answers without opening an idle database.
      await peers.requestView(member, database, 'status');
      return member;
    } catch (error) {
      failures.push(error);
    }
  }
  throw failures[0] ?? new QuorateError('UNAVAILABLE', `the group ${database} has no primary now`);
}

/** @throws QuorateError INVALID_ARGUMENT, NODE_ID_IN_USE */
async function planJoin(
  { identity, peers, self }: GroupEntryContext,
  config: GroupConfig,
  { self: requestedOptions, replace = false }: wire.JoinGroupRequest,
): Promise<JoinPlan> {
  const thisNode = { nodeId: identity.nodeId, name: identity.nodeName, ...self() };
  const existingEntry = config.members.find(({ nodeId }) => nodeId === thisNode.nodeId);
  const refusal = existingEntry && (await detectDuplicateNodeId(peers, config.database, existingEntry, thisNode));
  if (refusal !== undefined) {
    throw refusal;
  }
  const replaced = config.members.find(({ nodeId, name }) => name === thisNode.name && nodeId !== thisNode.nodeId);
  if (replaced !== undefined && !replace) {
    throw new QuorateError('INVALID_ARGUMENT', `the group already has a member named ${thisNode.name}`, {
      hint: 'If that node is gone for good, add --replace. Otherwise rename this one with --node-name.',
      details: { nodeId: replaced.nodeId, host: replaced.host, port: replaced.port },
    });
  }
  // A `nofailover` member is never elected automatically. The acknowledgements of a `nosync` member do not count.
  const { priority = 0, nofailover = false, nosync = false, witness = false } = requestedOptions ?? replaced ?? {};
  return {
    member: { ...thisNode, priority, nofailover, nosync, witness, learner: !witness },
    replaced,
    undo: existingEntry === undefined ? { remove: thisNode.nodeId, member: replaced } : { member: existingEntry },
  };
}

/** After a broken connection, only the coordinator knows whether the primary applied the change. */
async function rethrowUnlessApplied(store: GroupStore, member: GroupMember, error: unknown): Promise<wire.Group> {
  const { config } = await store.read().catch(() => ({ config: undefined }));
  if (config?.members.some((one) => isDeepStrictEqual(one, { ...one, ...member })) !== true) {
    throw error;
  }
  return toWireGroup(config, undefined);
}

import { QuorateError } from '../../errors/interface.ts';
import {
  checkNodeId,
  everyDatabase,
  forgetGrantsAsPrimary,
  GroupSurveyor,
  toWirePosition,
} from '../../node/interface.ts';
import type { ChangeGroupRequest, GroupsServer, MembershipServer } from '../../proto/interface.ts';
import { type Methods, onDatabase, type RpcContext, sysadminOnly } from './rpc.ts';

/** The Groups service: group management for users. */
export function groupsService({ node }: RpcContext): Methods<GroupsServer> {
  const may = onDatabase('admin');
  // A command that needs the primary waits for an election as long as a write does.
  const awaitElection = async (database: string, signal: AbortSignal) => {
    await node.requireGroups().awaitElection(database, node.options.limits.groupWriteWaitMs);
    if (signal.aborted) {
      throw new QuorateError('CANCELLED', 'the command was cancelled while it waited for a primary');
    }
  };
  return {
    create: { may, audit: 'group.create', run: (request) => node.requireGroups().creator.create(request) },
    join: {
      may,
      audit: 'group.join',
      run: (request, { identity }) => node.requireGroups().join(request, { isSysadmin: identity.isSysadmin }),
    },
    leave: {
      may,
      audit: 'group.leave',
      run: ({ database, member }) => node.requireGroups().leave(database, member),
    },
    update: {
      may,
      audit: 'group.update',
      async run(request, { signal }) {
        const change = withoutMember(request);
        // Failover can be paused and resumed without a primary.
        if (change.pauseMs === undefined) {
          await awaitElection(change.database, signal);
        }
        return await node.requireGroups().change(change);
      },
    },
    list: {
      may: (identity, { database, everywhere }) =>
        identity.require(database === '' || everywhere ? everyDatabase : database, 'read'),
      async run({ database, everywhere, health, survey }) {
        const all = node.requireGroups();
        const etcd = () => node.etcdMembers().catch(() => []);
        if (survey && health && database === '' && !everywhere) {
          return await new GroupSurveyor(node).survey(etcd());
        }
        const groups = everywhere ? await all.listAll() : await all.list(database);
        return { groups: health ? await new GroupSurveyor(node).addHealth(groups, etcd()) : groups, survey: undefined };
      },
    },
    switchover: {
      may,
      audit: 'group.switchover',
      async run({ database, to, dryRun }, { signal }) {
        await awaitElection(database, signal);
        return await node.requireGroups().commands.switchOver(database, { to, dryRun });
      },
    },
    failover: {
      may,
      audit: 'group.failover',
      run: async (request) => ({ decision: JSON.stringify(await node.requireGroups().commands.failOver(request)) }),
    },
    explain: {
      may: onDatabase('read'),
      async run({ database }) {
        const { store } = node.requireGroups().get(database);
        const decisions = await store.readDecisions();
        return { decisions: decisions.map((decision) => JSON.stringify(decision)) };
      },
    },
  };
}

/**
 * Members publish their own addresses, because other members send the cluster secret there.
 * @throws QuorateError INVALID_ARGUMENT
 */
function withoutMember(request: ChangeGroupRequest): ChangeGroupRequest {
  if (request.member !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', 'a group member can only be changed on its own node', {
      hint: `Run this on that node: quorate group join ${request.database}`,
    });
  }
  return request;
}

/** The Membership service: calls between the members of a group. Nodes of the cluster are super-admins. */
export function membershipService({ node }: RpcContext): Omit<Methods<MembershipServer>, 'relay'> {
  const may = sysadminOnly;
  /** Older nodes do not send the id of the member that they call. */
  const checkTarget = (member: string) => member === '' || checkNodeId(member, node.identity.nodeId);
  const wake = (database: string) => node.requireGroups().wake(database);
  return {
    ask: {
      may,
      async run({ database, isCandidate }) {
        const membership = await wake(database);
        if (isCandidate) {
          membership.onAskedByCandidate();
        }
        return await node.requireGroups().commands.view(database);
      },
    },
    views: {
      may,
      async run({ databases, unsharedWith, callerHost }) {
        if (callerHost !== undefined) {
          node.requireGroups().policy.onAddressHint(callerHost);
        }
        return {
          nodeId: node.identity.nodeId,
          views: await node.requireGroups().commands.views(databases),
          ...(unsharedWith === undefined
            ? { unshared: undefined }
            : await new GroupSurveyor(node).reportFor(unsharedWith)),
        };
      },
    },
    forgetDatabase: {
      may,
      async run({ database }) {
        await forgetGrantsAsPrimary(node, database);
        return {};
      },
    },
    inventory: { may, run: (request) => node.requirePlacement().inventory(request) },
    invite: {
      may,
      run({ database, databaseId, member }) {
        checkTarget(member);
        return { accepted: node.requireGroups().acceptInvitation(database, databaseId) };
      },
    },
    promise: {
      may,
      async run({ database, term, candidate, member }) {
        checkTarget(member);
        return toWirePosition(await (await wake(database)).promise(term, candidate));
      },
    },
    confirm: {
      may,
      async run({ database, term, forMs, member }) {
        checkTarget(member);
        (await wake(database)).confirmPrimary(term, forMs);
        return {};
      },
    },
    confirmLease: {
      may,
      run({ member, ...confirmation }) {
        checkTarget(member);
        node.requireGroups().confirmLease(confirmation);
        return {};
      },
    },
    prepareTakeOver: {
      may,
      async run() {
        await node.requireGroups().policy.prepareTakeOver();
        return {};
      },
    },
    takeOver: {
      may,
      audit: 'group.take-over',
      run: async ({ database }) => ({ decision: await takeOver(node, database) }),
    },
    change: { may, audit: 'group.change', run: (request) => node.requireGroups().changeAsMember(request) },
  };
}

/** Makes this member the primary, and returns the decision as JSON. @throws QuorateError WRONG_ROLE */
async function takeOver(node: RpcContext['node'], database: string): Promise<string> {
  const decision = await (await node.requireGroups().wake(database)).takeOver('switchover');
  if (decision.refusal !== undefined) {
    const { rule, message } = decision.refusal;
    throw new QuorateError('WRONG_ROLE', `this member cannot become primary (${rule}): ${message}`);
  }
  return JSON.stringify(decision);
}

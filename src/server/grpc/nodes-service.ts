import { everyDatabase } from '../../node/interface.ts';
import type { NodesServer } from '../../proto/interface.ts';
import { type Methods, type RpcContext, sysadminOnly } from './rpc.ts';

/** The Nodes service: the nodes of a cluster that runs its own etcd. */
export function nodesService({ node }: RpcContext): Methods<NodesServer> {
  return {
    createJoinToken: {
      may: sysadminOnly,
      audit: 'node.create-join-token',
      run: async ({ ttlMs }) => ({ token: await node.requireAdmission().createToken(ttlMs) }),
    },
    revokeJoinTokens: {
      may: sysadminOnly,
      audit: 'node.revoke-join-tokens',
      run: async () => ({ revoked: await node.requireAdmission().revokeTokens() }),
    },
    remove: {
      may: sysadminOnly,
      audit: 'node.remove',
      run: ({ name, force }) => node.requireAdmission().removeLostNode(name, { force }),
    },
    placement: {
      may: (identity) => identity.require(everyDatabase, 'read'),
      run: (request) => node.requirePlacement().commands.status(request),
    },
    changePlacement: {
      may: sysadminOnly,
      audit: 'node.change-placement',
      run: (request) => node.requirePlacement().commands.change(request),
    },
    listEtcd: {
      may: (identity) => identity.require(everyDatabase, 'read'),
      run: async () => ({ members: await node.etcdMembers() }),
    },
  };
}

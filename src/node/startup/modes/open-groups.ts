/** Builds the groups of a node from its options: the clients for other nodes, its own addresses, and the role-change hooks. */
import { QuorateError } from '../../../errors/interface.ts';
import type { GrpcReplicationTransport } from '../../../replication/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import type { NodeIdentity } from '../../basics/data-directory/node-directory.ts';
import { notListeningPort } from '../../basics/group-config/group-changes.ts';
import { httpUrlOf } from '../../basics/settings/advertised-address.ts';
import type { NodeAddress } from '../../basics/settings/follow-settings.ts';
import type { ClusterSettings, RoleEvent } from '../../basics/settings/node-options.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import { Groups, type GroupsOptions } from '../../topology/groups/groups.ts';
import { RoleHooks } from '../../topology/membership/role-hooks.ts';
import { GrpcGroupPeers } from '../../topology/peers/group-peers.ts';

export interface OpenGroupsOptions {
  readonly identity: NodeIdentity;
  readonly databases: DatabaseCatalog;
  readonly threads: GroupsOptions['threads'];
  readonly runtime: Runtime;
  readonly transport: GrpcReplicationTransport;
  readonly address: () => NodeAddress | undefined;
  readonly httpAddress: () => NodeAddress | undefined;
  /** Whether clients connect over TLS. */
  readonly isSecure: boolean;
  readonly onPrimary: (database: string) => void;
  readonly onRole: ((event: RoleEvent) => void) | undefined;
  readonly onDeleted: GroupsOptions['onDeleted'];
  readonly onReleased: (database: string) => void;
  readonly history: GroupsOptions['history'];
}

/** What the cluster mode decides about the groups. */
export interface CoordinatorAccess
  extends Pick<GroupsOptions, 'coordinator' | 'createPolicy' | 'isMetered' | 'openCompanion' | 'placement'> {
  /** Whether a node that does not listen can be a member. Default: false. */
  readonly worksWithoutPort?: boolean;
  /** Default: that of the options. */
  readonly clusterSecret?: string;
}

/** Undefined without a coordinator. @throws QuorateError INVALID_ARGUMENT */
export function openGroups(
  settings: ClusterSettings | undefined,
  access: CoordinatorAccess | undefined,
  { transport, address, httpAddress, isSecure, onRole: listener, ...options }: OpenGroupsOptions,
): Groups | undefined {
  const { identity, databases, runtime } = options;
  if (settings === undefined || access === undefined) {
    for (const { name } of databases.list().filter(({ specification }) => specification.isInGroup)) {
      const message = 'the database belongs to a group, but this server has no coordinator, so it does not replicate';
      runtime.logger.error({ database: name }, message);
    }
    return undefined;
  }
  const { advertiseAddress, zone = '' } = settings;
  const { clusterSecret = settings.clusterSecret } = access;
  if (clusterSecret === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', 'a node with a coordinator needs the cluster secret', {
      hint: 'Use the same --cluster-secret-file on all nodes. Create one with: openssl rand -hex 32',
    });
  }
  const self = () => {
    const grpc = address();
    const http = httpAddress();
    if ((grpc === undefined || http === undefined) && !access.worksWithoutPort) {
      throw new QuorateError('UNAVAILABLE', 'this node does not listen, so it cannot be a member of a group');
    }
    const httpUrl = http === undefined ? '' : httpUrlOf(http, { advertisedHost: advertiseAddress, isSecure });
    return { host: advertiseAddress ?? grpc?.host ?? '', port: grpc?.port ?? notListeningPort, httpUrl, zone };
  };
  const peers = new GrpcGroupPeers(transport, runtime.clock, clusterSecret);
  const { onRoleChange: command, roleChangeWebhook: webhook } = settings;
  const hooks = new RoleHooks({ command, webhook, listener, nodeName: identity.nodeName, runtime });
  return new Groups({ ...options, ...access, peers, self, hooks, nodeLease: settings.nodeLease });
}

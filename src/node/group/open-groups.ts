/**
 * Builds the failover machinery of a node from its options at startup: the connection to the coordinator (etcd or a shared folder, where
 * failover groups store who is primary), the clients for other nodes, and the role-change hooks.
 */
import {
  CompanionProcess,
  type CoordinatorClient,
  type ManagedEtcd,
  type OpenCompanion,
  openCoordinator,
} from '../../cluster/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import type { GrpcReplicationTransport } from '../../replication/interface.ts';
import { isFastPathOn, type Runtime } from '../../runtime/interface.ts';
import { httpUrlOf } from '../advertised-address.ts';
import type { DatabaseCatalog } from '../databases/database-catalog.ts';
import type { NodeAddress } from '../following/follow-settings.ts';
import type { NodeIdentity } from '../node-directory.ts';
import type { ClusterSettings } from '../node-options.ts';
import { notListeningPort } from './group-changes.ts';
import { GrpcGroupPeers } from './group-peers.ts';
import { Groups, type GroupsOptions } from './groups.ts';
import { type RoleEvent, RoleHooks } from './role-hooks.ts';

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
  /** For the coordinator `managed`. */
  readonly etcd: ManagedEtcd | undefined;
  /** For the coordinator `bucket`, which is opened before the node. */
  readonly bucketCoordinator: CoordinatorClient | undefined;
  readonly managedDirectory: GroupsOptions['managedDirectory'];
  readonly history: GroupsOptions['history'];
  readonly placement: GroupsOptions['placement'];
}

/** Opens the groups of a node; undefined without a coordinator. @throws QuorateError INVALID_ARGUMENT, COORDINATOR_UNAVAILABLE */
export async function openGroups(
  settings: ClusterSettings | undefined,
  {
    transport,
    address,
    httpAddress,
    isSecure,
    etcd,
    bucketCoordinator,
    onRole: listener,
    ...options
  }: OpenGroupsOptions,
): Promise<Groups | undefined> {
  const { identity, databases, runtime } = options;
  const coordinator = bucketCoordinator ?? (settings && (await openCoordinator(settings, runtime, etcd)));
  if (settings === undefined || coordinator === undefined) {
    for (const { name } of databases.list().filter(({ specification }) => specification.isInGroup)) {
      const message = 'the database belongs to a group, but this server has no coordinator, so it does not replicate';
      runtime.logger.error({ database: name }, message);
    }
    return undefined;
  }
  const { clusterSecret, advertiseAddress, zone = '' } = settings;
  if (clusterSecret === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', 'a node with a coordinator needs the cluster secret', {
      hint: 'Use the same --cluster-secret-file on all nodes. Create one with: openssl rand -hex 32',
    });
  }
  const self = () => {
    const grpc = address();
    const http = httpAddress();
    if ((grpc === undefined || http === undefined) && bucketCoordinator === undefined) {
      throw new QuorateError('UNAVAILABLE', 'this node does not listen, so it cannot be a member of a group');
    }
    const httpUrl = http === undefined ? '' : httpUrlOf(http, { advertisedHost: advertiseAddress, isSecure });
    return { host: advertiseAddress ?? grpc?.host ?? '', port: grpc?.port ?? notListeningPort, httpUrl, zone };
  };
  const peers = new GrpcGroupPeers(transport, runtime.clock, clusterSecret);
  const { onRoleChange: command, roleChangeWebhook: webhook } = settings;
  const hooks = new RoleHooks({ command, webhook, listener, nodeName: identity.nodeName, runtime });
  // With `nodeLease`, the node renews one lease for many groups, instead of sending a heartbeat for each.
  const shared = { ...options, coordinator, peers, self, hooks, nodeLease: settings.nodeLease };
  if (bucketCoordinator !== undefined) {
    // In a bucket, every node has every database.
    return new Groups({ ...shared, bucket: settings, placement: undefined });
  }
  const openCompanion: OpenCompanion = (onBeat) => new CompanionProcess({ settings, etcd, runtime, onBeat });
  return new Groups(isFastPathOn('companion') ? { ...shared, openCompanion } : shared);
}

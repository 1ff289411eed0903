/**
 * Starts the etcd that a node runs itself (a managed etcd), and recovers such a cluster after it has lost its majority. Etcd is the
 * coordinator: it stores the members and the primary of each failover group. Every node is a member of the group of `systemdb`, the
 * database with the users.
 */
import path from 'node:path';
import {
  continueAlone,
  type EtcdProgram,
  type GroupConfig,
  type GroupRecoveryReport,
  GroupStore,
  ManagedEtcd,
  type ManagedEtcdOptions,
  openCoordinator,
} from '../../cluster/interface.ts';
import { assertInvariant, QuorateError } from '../../errors/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import { systemDatabaseName } from '../auth/permissions.ts';
import type { Groups } from '../group/groups.ts';
import { readRememberedGroups } from '../group/remembered-groups.ts';
import { NodeDirectory, type NodeIdentity } from '../node-directory.ts';
import type { NodeOptions } from '../node-options.ts';
import { rebuildGroupConfigs } from './local-groups.ts';
import { etcdFolder } from './node-folder.ts';

interface ClusterNode {
  readonly options: NodeOptions;
  readonly identity: NodeIdentity;
  readonly runtime: Runtime;
  /** Returns the node's groups, or undefined until they are open, which needs etcd. */
  readonly groups: () => Pick<Groups, 'coordinator' | 'rememberedCluster'> | undefined;
  /** Cancels the start. */
  readonly signal: AbortSignal | undefined;
  /** Default: the installed etcd. */
  readonly program?: EtcdProgram | undefined;
}

/** What a simulation replaces in a recovery. */
interface RecoveryServices extends Pick<ClusterNode, 'program'> {
  readonly openCoordinator: typeof openCoordinator;
}

/** Starts this node's etcd; undefined if the coordinator is not managed. @throws QuorateError INVALID_ARGUMENT, and those of `ManagedEtcd.open` */
export async function openClusterEtcd(node: ClusterNode): Promise<ManagedEtcd | undefined> {
  const { options, identity, runtime, groups, signal, program } = node;
  // `managed` means that the nodes run etcd themselves, as opposed to using an external coordinator.
  if (options.cluster?.coordinator !== 'managed') {
    return undefined;
  }
  const mayServe = () => belongsToCluster(node);
  const systemGroupAtStart = readRememberedGroups(options.directory, runtime).get(systemDatabaseName);
  const cluster = () => clusterOf(groups()?.rememberedCluster() ?? systemGroupAtStart);
  const localEtcdOptions = etcdOptions(options, identity.nodeName);
  return await ManagedEtcd.open({ ...localEtcdOptions, belongsToCluster: mayServe, cluster, signal, program }, runtime);
}

/** Identifies a cluster by the group of `systemdb`, of which every node is a member. */
function clusterOf(
  systemGroup: GroupConfig | undefined,
): { readonly id: string; readonly hosts: string[] } | undefined {
  return (
    systemGroup && { id: systemGroup.databaseId, hosts: systemGroup.members.map(({ host }) => host).filter(Boolean) }
  );
}

/**
 * Asks the coordinator whether this node is a member of the group of `systemdb`. Local state is not enough: a node that was removed while it was down does not know.
 */
async function belongsToCluster({ groups, identity }: ClusterNode): Promise<boolean> {
  const { coordinator } = groups() ?? {};
  const state = coordinator && (await new GroupStore(coordinator, systemDatabaseName).read());
  return state?.config?.members.some(({ nodeId }) => nodeId === identity.nodeId) === true;
}

/**
 * Makes a node the only one of its cluster, because a majority is lost for good: in etcd, and in all groups whose data it has.
 * If its etcd has no usable data, it founds a new one with the groups that its folder has; `unusableEtcd` then says why.
 * @throws QuorateError INVALID_ARGUMENT; DATABASE_LOCKED if the node runs; and those of `ManagedEtcd.recover`
 */
export async function recoverCluster(
  options: NodeOptions,
  runtime: Runtime,
  services: RecoveryServices = { openCoordinator },
): Promise<GroupRecoveryReport & { readonly unusableEtcd: string | undefined }> {
  const { cluster, directory, name } = options;
  if (cluster?.coordinator !== 'managed' || name === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `${directory} is not the folder of a node that runs etcd`, {
      hint: 'Use a folder that quorate cluster has made, on a machine whose node was one of the first.',
    });
  }
  using folder = NodeDirectory.open(directory, runtime);
  const { nodeId } = folder.loadIdentity(name);
  const localEtcdOptions = { ...etcdOptions(options, name), program: services.program };
  const remembered = readRememberedGroups(directory, runtime);
  const groups = rebuildGroupConfigs({
    databasesPath: folder.databasesPath,
    remembered,
    self: { nodeId, name, host: localEtcdOptions.host },
    runtime,
  });
  const systemGroup = groups.find(({ database }) => database === systemDatabaseName);
  if (systemGroup?.members.some((member) => member.nodeId === nodeId) !== true) {
    throw new QuorateError('MEMBER_NOT_FOUND', `${directory} has no data of a cluster`, {
      hint: 'Run this on a machine that has been a member, or create a new cluster and restore the backups.',
    });
  }
  const otherHosts = remembered.get(systemDatabaseName)?.members.map(({ host }) => host);
  const problem = await ManagedEtcd.recover(
    { ...localEtcdOptions, cluster: () => clusterOf(systemGroup) },
    runtime,
    otherHosts,
  );
  await using etcd = await ManagedEtcd.open(localEtcdOptions, runtime);
  await using coordinator = await services.openCoordinator(cluster, runtime, etcd);
  assertInvariant(coordinator !== undefined, 'a managed etcd is a coordinator');
  // `continueAlone` makes this node the only member of each group whose data it has.
  return { ...(await continueAlone(coordinator, nodeId, groups)), unusableEtcd: problem?.message };
}

/** @throws QuorateError INVALID_ARGUMENT */
function etcdOptions({ cluster, directory, tls }: NodeOptions, name: string): ManagedEtcdOptions {
  const { tlsCa, tlsCert, tlsKey } = tls;
  const { advertiseAddress: host } = cluster ?? {};
  if (
    cluster === undefined ||
    tlsCa === undefined ||
    tlsCert === undefined ||
    tlsKey === undefined ||
    host === undefined
  ) {
    throw new QuorateError('INVALID_ARGUMENT', '--coordinator managed needs an address and certificates', {
      hint: 'Let quorate cluster create or quorate cluster join write the config file.',
    });
  }
  const files = { authority: path.resolve(tlsCa), certificate: path.resolve(tlsCert), key: path.resolve(tlsKey) };
  const { etcdClientPort: clientPort, etcdPeerPort: peerPort, etcdMembers } = cluster;
  const endpoint = { directory: etcdFolder(directory), name, host, clientPort, peerPort, tls: files };
  return { ...endpoint, maxVoters: etcdMembers === '5' ? 5 : 3 };
}

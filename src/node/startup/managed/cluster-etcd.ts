/**
 * Starts the etcd that a node runs itself (a managed etcd), and recovers such a cluster after it has lost its majority. Etcd is the
 * coordinator: it stores the members and the primary of each group. Every node is a member of the group of `systemdb`.
 */
import path from 'node:path';
import {
  type ClusterNodeState,
  continueAlone,
  continueWithMembers,
  type EtcdProgram,
  type GroupConfig,
  type GroupRecoveryReport,
  GroupStore,
  ManagedEtcd,
  type ManagedEtcdOptions,
  openCoordinator,
} from '../../../cluster/interface.ts';
import { assertInvariant, QuorateError } from '../../../errors/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import { NodeDirectory, type NodeIdentity } from '../../basics/data-directory/node-directory.ts';
import { cancelMove } from '../../basics/group-config/placement-rules.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { NodeOptions } from '../../basics/settings/node-options.ts';
import type { Groups } from '../../topology/groups/groups.ts';
import { rebuildGroupConfigs, spreadsDatabases, unrememberedGroups } from './local-groups.ts';
import { etcdFolder } from './node-folder.ts';
import { readRememberedGroups } from './remembered-groups.ts';

interface ClusterNode {
  readonly options: NodeOptions;
  readonly identity: NodeIdentity;
  readonly runtime: Runtime;
  /** Returns the node's groups, or undefined until they are open, which needs etcd. */
  readonly groups: () => Pick<Groups, 'coordinator' | 'policy' | 'placement' | 'isAlive'> | undefined;
  /** Cancels the start. */
  readonly signal: AbortSignal | undefined;
  /** Default: the installed etcd. */
  readonly program?: EtcdProgram | undefined;
}

/** What a simulation replaces in a recovery. */
interface RecoveryServices extends Pick<ClusterNode, 'program'> {
  readonly openCoordinator: typeof openCoordinator;
}

/** The outcome of `recoverCluster`. */
interface ClusterRecovery extends GroupRecoveryReport {
  /** Why the data of etcd was unusable; undefined if it was kept. */
  readonly unusableEtcd: string | undefined;
  /** Only if the cluster spreads its databases: the names of its nodes, which have all stayed members of their groups. */
  readonly keptNodes?: readonly string[];
}

/** Starts this node's etcd. @throws QuorateError INVALID_ARGUMENT, and those of `ManagedEtcd.open` */
export async function openClusterEtcd(node: ClusterNode): Promise<ManagedEtcd> {
  const { options, identity, runtime, groups, signal, program } = node;
  const mayServe = () => belongsToCluster(node);
  const systemGroupAtStart = readRememberedGroups(options.directory, runtime).get(systemDatabaseName);
  const cluster = () => clusterOf(groups()?.policy.rememberedCluster() ?? systemGroupAtStart);
  const localEtcdOptions = etcdOptions(options, identity.nodeName);
  const hintedHosts = () => groups()?.policy.hintedHosts ?? [];
  const nodes = () => nodeStatesOf(node);
  return await ManagedEtcd.open(
    { ...localEtcdOptions, belongsToCluster: mayServe, cluster, hintedHosts, nodes, signal, program },
    runtime,
  );
}

/** The nodes of a cluster with zones or settings for placement; none of any other cluster. */
function nodeStatesOf(node: ClusterNode): readonly ClusterNodeState[] {
  const groups = node.groups();
  const cluster = groups?.placement?.cluster;
  const systemGroup = cluster?.systemGroup;
  const { members = [], clusterPlacement } = systemGroup ?? {};
  // A leader of etcd on a node of an earlier version would not complete the handover of a vote.
  const usesZones =
    systemGroup?.members.some(({ zone }) => zone !== '') && cluster?.unsupportedNodes(systemGroup).length === 0;
  return (clusterPlacement !== undefined || usesZones ? members : []).map(({ nodeId, name, zone }) => ({
    name,
    zone,
    isRunning: groups?.isAlive(nodeId) === true,
    isDrained: groups?.placement?.drainOf(nodeId) === 'copies',
  }));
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
 *
 * In a cluster that spreads its databases, one node has only some of them. There the node becomes the only member of etcd, and all groups
 * keep their members. The other nodes find the new etcd by themselves, and the lost ones must be removed afterwards.
 * @throws QuorateError INVALID_ARGUMENT; DATABASE_LOCKED if the node runs; and those of `ManagedEtcd.recover`
 */
export async function recoverCluster(
  options: NodeOptions,
  runtime: Runtime,
  services: RecoveryServices = { openCoordinator },
): Promise<ClusterRecovery> {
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
  const unusableEtcd = problem?.message;
  if (spreadsDatabases(remembered)) {
    const report = await continueWithMembers(coordinator, {
      remembered: [...remembered.values()],
      unremembered: unrememberedGroups(groups, remembered, nodeId),
      // With the term 0, a released copy is deleted only if its log shows that the members have all of its transactions.
      withoutMove: (config) => cancelMove(config, 0),
    });
    const { config } = await new GroupStore(coordinator, systemDatabaseName).read();
    return { ...report, lost: [], unusableEtcd, keptNodes: config?.members.map((member) => member.name) ?? [] };
  }
  // `continueAlone` makes this node the only member of each group whose data it has.
  return { ...(await continueAlone(coordinator, nodeId, groups)), unusableEtcd };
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

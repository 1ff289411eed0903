/** Lists the nodes of a cluster, by merging what each database and group of one node knows about its peers. */
import { nodeIdOf } from '../../../database/interface.ts';
import type { DatabaseStatus, Group, NodeVersions, StatusResponse } from '../../../proto/interface.ts';

/** A node of the cluster, as seen by the node that the command connects to. */
export interface NodeView {
  /** For an upstream that is in no group, its address. */
  readonly nodeId: string;
  readonly name: string;
  readonly isSelf: boolean;
  /** Undefined if unknown: servers of an early version do not report the other members of a group. */
  readonly reachable: boolean | undefined;
  /** Version of Quorate; empty if unknown. */
  readonly version: string;
  /** Also those of Node.js and SQLite; undefined if unknown. */
  readonly versions: NodeVersions | undefined;
  /** Number of databases of which it is the primary. */
  readonly primaryOf: number;
  /** Number of databases of which it has a replica. */
  readonly replicaOf: number;
  /** The largest lag of its databases behind their primaries. */
  readonly lagTransactions: number;
  /** The same in milliseconds; undefined if unknown. */
  readonly lagMs: number | undefined;
  /** Empty if unknown. */
  readonly httpUrl: string;
}

/** What one database or group knows about a node that has a copy of it. */
type Observation = Pick<NodeView, 'nodeId'> & Partial<NodeView>;

/** The queried node, followed by all nodes that share databases with it. @param groups its groups with their health */
export function nodeViews(status: StatusResponse, groups: readonly Group[]): NodeView[] {
  const { nodeId, nodeName, version, versions, databases } = status;
  const nodes = new Map<string, NodeView>();
  const observe = (observation: Observation) =>
    nodes.set(observation.nodeId, mergeObservation(nodes.get(observation.nodeId), observation));
  observe({ nodeId, name: nodeName, isSelf: true, reachable: true, version, versions });
  const copies = copiesByDatabase(status, groups);
  // Merge the observations of groups first, because other databases may know a member only by its address.
  groups.flatMap(({ database }) => copies.get(database) ?? []).forEach(observe);
  const grouped = new Set(groups.map(({ database }) => database));
  databases
    .filter(({ database }) => !grouped.has(database))
    .flatMap(({ database }) => copies.get(database) ?? [])
    .forEach(observe);
  return [...nodes.values()];
}

/** The nodes that have each database, as one of them sees it. */
export function copiesByDatabase(
  { nodeId, databases }: Pick<StatusResponse, 'nodeId' | 'databases'>,
  groups: readonly Group[],
): ReadonlyMap<string, readonly Observation[]> {
  // The upstream of an idle member is known by its address only.
  const members = new Map(
    groups.flatMap((group) => group.members.map((one) => [`${one.host}:${one.port}`, one.nodeId])),
  );
  return new Map([
    ...databases.map((one) => [one.database, observationsOfDatabase(one, nodeId, members)] as const),
    ...groups.map((group) => [group.database, observationsOfGroup(group)] as const),
  ]);
}

/** Prefers the versions from a live connection. Those remembered from an earlier one count only while the node cannot be reached. */
function latestVersions(before: NodeView | undefined, observation: Observation): NodeVersions | undefined {
  const reached = [observation, before].filter((one) => one?.reachable);
  return (reached.length > 0 ? reached : [before, observation]).find((one) => one?.versions !== undefined)?.versions;
}

function mergeObservation(before: NodeView | undefined, observation: Observation): NodeView {
  const versions = latestVersions(before, observation);
  return {
    nodeId: observation.nodeId,
    name: observation.name ?? before?.name ?? observation.nodeId,
    isSelf: before?.isSelf === true || observation.isSelf === true,
    reachable: before?.reachable || (observation.reachable ?? before?.reachable),
    version: observation.version || before?.version || versions?.quorate || '',
    versions,
    primaryOf: (before?.primaryOf ?? 0) + (observation.primaryOf ?? 0),
    replicaOf: (before?.replicaOf ?? 0) + (observation.replicaOf ?? 0),
    lagTransactions: Math.max(before?.lagTransactions ?? 0, observation.lagTransactions ?? 0),
    lagMs: before?.lagMs === undefined ? observation.lagMs : Math.max(before.lagMs, observation.lagMs ?? 0),
    httpUrl: observation.httpUrl || before?.httpUrl || '',
  };
}

function observationsOfGroup({ members, leader, health }: Group): Observation[] {
  return members.map(({ nodeId, name, witness, httpUrl }) => {
    const {
      reachable = health && false,
      version = '',
      versions,
      lagTransactions = 0,
      lagMs,
    } = health?.members.find((member) => member.nodeId === nodeId) ?? {};
    const isPrimary = nodeId === leader;
    const roles = { primaryOf: Number(isPrimary), replicaOf: Number(!isPrimary && !witness) };
    return { nodeId, name, reachable, version, versions, lagTransactions, lagMs, httpUrl, ...roles };
  });
}

/** For a database in no group: this node, its upstream and its replicas. */
function observationsOfDatabase(
  { role, replicator, replicas, storage, commitTxId, inGroup }: DatabaseStatus,
  selfNodeId: string,
  members: ReadonlyMap<string, string>,
): Observation[] {
  const isPrimary = role === 'primary';
  const {
    upstream = '',
    state,
    reason,
    lagTransactions = 0,
    upstreamIsReplica = false,
    upstreamVersions,
  } = replicator ?? {};
  // Scheduled and delayed replicas are behind on purpose, so their lag in time is not reported.
  const isUndelayed = replicator?.refresh === undefined && replicator?.delayMs === 0;
  const address = upstream.split('/')[0] as string;
  // An idle group gets no writes, and keeps a lost primary until it is used: the silence of that primary is no lag.
  const isInIdleGroup = state === 'idle' && lagTransactions === 0 && (inGroup === true || members.has(address));
  const lagMs = isUndelayed && !isInIdleGroup ? replicator?.lagMs : undefined;
  const isReachable = state === 'streaming' || (state === 'idle' && reason === '');
  const isFormerMember = inGroup === true && !isReachable && !members.has(address);
  const selfObservation = {
    nodeId: selfNodeId,
    primaryOf: Number(isPrimary),
    replicaOf: Number(!isPrimary),
    lagTransactions,
    lagMs,
  };
  const isConnected = (id: string) => replicas.some(({ replicaId }) => replicaId === id);
  // Disconnected replicas count only for a primary outside of groups: those of a former primary follow its successor, and a group also
  // keeps its log for members that were removed.
  // `holds` lists the replicas for which the log is kept, connected or not.
  const knownReplicas = isPrimary && !inGroup ? (storage?.holds ?? []) : [];
  const disconnected = knownReplicas.filter(({ replicaId }) => !isConnected(replicaId));
  const upstreamRoles = { primaryOf: Number(!upstreamIsReplica), replicaOf: Number(upstreamIsReplica) };
  return [
    selfObservation,
    ...(address === '' || isFormerMember
      ? []
      : [
          {
            nodeId: members.get(address) ?? address,
            reachable: isReachable,
            versions: upstreamVersions,
            ...upstreamRoles,
          },
        ]),
    ...replicas.map(({ replicaId, replicaName, appliedTxId, httpUrl, versions }) => ({
      nodeId: nodeIdOf(replicaId),
      name: replicaName,
      httpUrl,
      versions,
      reachable: true,
      replicaOf: 1,
      lagTransactions: Math.max(0, commitTxId - appliedTxId),
    })),
    ...disconnected.map(({ replicaId, replicaName, versions }) => ({
      nodeId: nodeIdOf(replicaId),
      name: replicaName,
      versions,
      reachable: false,
      replicaOf: 1,
    })),
  ];
}

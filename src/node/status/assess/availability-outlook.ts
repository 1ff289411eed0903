/** The findings about availability: whether writes work, and which nodes may fail without stopping them. */
import type { DatabaseStatus, Finding, NodeReport, PlacementSurvey } from '../../../proto/interface.ts';
import { isLedFromBucket, type Verdict } from '../../topology/peers/group-forecast.ts';
import { writesProblemOf } from './condition.ts';
import { finding } from './findings.ts';
import { failoverAdvice, type GroupWithForecast, writesAdvice } from './group-advice.ts';
import { namesText } from './status-words.ts';

/** A database as this node knows it. A witness has only its group; a node without its coordinator may have only its status. */
export interface OutlookDatabase {
  readonly name: string;
  readonly status: DatabaseStatus | undefined;
  readonly group: GroupWithForecast | undefined;
}

/** The databases and nodes that an outlook covers. */
export interface OutlookScope {
  /** Name of this node. */
  readonly selfName: string;
  /** With a coordinator, there can be nodes that share no group with this one, and of which it knows nothing. */
  readonly hasCoordinator: boolean;
  /** Whether the coordinator is a bucket. Default: false. */
  readonly hasBucket?: boolean;
  /** Whether this node waits to join its cluster, and refuses writes until then. Default: false. */
  readonly isJoining?: boolean;
  readonly databases: readonly OutlookDatabase[];
  /**
   * The other members of its groups, unless they are known to be unreachable. `unshared` lists their databases that are in no group with
   * this node.
   */
  readonly otherNodes: readonly Pick<NodeReport, 'name' | 'unshared'>[];
  /** Only in a cluster that spreads its databases. `databases` then includes those of other nodes, unless the survey is incomplete. */
  readonly placement?: Pick<PlacementSurvey, 'remoteGroups' | 'isComplete'> | undefined;
}

/** Whether a database has a group whose state this node does not know. Earlier versions list no idle groups. */
export function hasUnknownGroup({ status, group }: OutlookDatabase, { otherNodes }: OutlookScope): boolean {
  return group === undefined && (status?.inGroup ?? (otherNodes.length > 0 && status?.state === 'idle'));
}

/** Whether a replica has a connection to its upstream. */
export function isFollowing({ replicator }: DatabaseStatus): boolean {
  return replicator?.state === 'streaming' || (replicator?.state === 'idle' && replicator.reason === '');
}

/** Whether a database only has rows of other databases: it is a publication or a collection. */
export function isDerivedDatabase({ publication }: DatabaseStatus): boolean {
  return publication !== undefined && (publication.source !== '' || publication.sources.length > 0);
}

/** The hint for what only another node knows. */
export function askNodeHint(node: string): string {
  return `Run quorate status on ${node}.`;
}

function mayRegainPrimary({ status, group }: OutlookDatabase): boolean {
  return group?.forecast.mayResume === true && status?.state !== 'failed';
}

/** Whether a database accepts writes. `upstream` means a replica outside of a group, which cannot know that about its primary. */
function acceptsWrites(subject: OutlookDatabase, scope: OutlookScope): Verdict | 'upstream' {
  const { status, group } = subject;
  if (mayRegainPrimary(subject)) {
    return 'unknown';
  }
  if (status !== undefined && writesProblemOf(status, group) !== '') {
    // In failsafe mode, the coordinator is unavailable but all members confirm the primary, whose lease is then valid intermittently.
    return group?.forecast.mayBeFailsafe ? 'unknown' : 'no';
  }
  if (group !== undefined || status === undefined) {
    return group?.forecast.writes ?? 'unknown';
  }
  if (status.role === 'replica') {
    // A `scheduled` replica is refreshed at set times, and has no connection in between.
    return isFollowing(status) || status.replicator?.state === 'scheduled' ? 'upstream' : 'unknown';
  }
  return status.state === 'open' || (status.state === 'idle' && !hasUnknownGroup(subject, scope)) ? 'yes' : 'unknown';
}

export function writesOutlook(scope: OutlookScope): Finding {
  // An `unloaded` database was closed by a user, and stays closed until it is loaded again.
  const writable = scope.databases.filter(
    ({ status }) => !status || (status.state !== 'unloaded' && !isDerivedDatabase(status)),
  );
  const all = writable.map((subject) => acceptsWrites(subject, scope));
  const count = (kind: (typeof all)[number]) => all.filter((one) => one === kind).length;
  const share = (kind: (typeof all)[number]) => `${count(kind)} of ${all.length} databases`;
  if (all.length === 0) {
    return finding('note', 'no database here takes writes');
  }
  if (count('no') > 0) {
    const witnessed = writable.find(({ status, group }) => !status && group?.forecast.writes === 'no')?.group;
    const text = count('no') === all.length ? 'writes do not work' : `writes fail on ${share('no')}`;
    return finding('broken', text, witnessed && writesAdvice(witnessed));
  }
  if (count('unknown') > 0) {
    const which = count('unknown') === all.length ? 'the primary accepts' : `${share('unknown')} accept`;
    return finding('at-risk', `it is unknown whether ${which} writes`, unknownWritesAdvice(scope));
  }
  if (scope.isJoining) {
    const hint = 'If this lasts, see the log of this server.';
    return finding('at-risk', 'this node takes no writes until it has joined its cluster', hint);
  }
  const unknownHint = scope.placement && unknownGroupsHint(scope);
  if (unknownHint !== undefined) {
    return finding('note', 'writes work on the databases of this node', unknownHint);
  }
  if (count('upstream') === 0) {
    return finding('fine', 'writes work');
  }
  return finding(
    'fine',
    count('yes') === 0 ? 'writes belong on the primary' : `writes work on ${share('yes')}, the others are replicas`,
  );
}

function unknownWritesAdvice(scope: OutlookScope): string | undefined {
  // An idle group that has lost its primary may need an election. If its rules forbid one, that is more urgent than any redundancy.
  const blocked = groupsOf(scope).find(
    ({ vacant, automatic, forecast }) => vacant && forecast.writes === 'unknown' && (!automatic || forecast.isPaused),
  );
  const leaderless = groupsOf(scope).find(({ forecast }) => forecast.mayResume);
  return leaderless ? writesAdvice(leaderless) : blocked && failoverAdvice(blocked);
}

/** The databases with data that take writes only on one node of the cluster, by the name of that node. */
export function ungroupedDatabasesByNode(scope: OutlookScope): ReadonlyMap<string, readonly string[]> {
  const localUngrouped = scope.databases.filter((subject) => {
    const { status, group } = subject;
    const hasWrites = status?.role === 'primary' && status.commitTxId > 0 && !isDerivedDatabase(status);
    return hasWrites && group === undefined && !hasUnknownGroup(subject, scope);
  });
  const all = [
    [scope.selfName, localUngrouped.map(({ name }) => name)] as const,
    ...scope.otherNodes.map(({ name, unshared }) => [name, unshared?.ungrouped ?? []] as const),
  ];
  return new Map(all.filter(([, names]) => names.length > 0));
}

/** The hint that says where to learn what this node does not know about groups; undefined if it knows all. */
export function unknownGroupsHint(scope: OutlookScope): string | undefined {
  const other = scope.otherNodes.find(({ unshared }) => unshared === undefined || unshared.inOtherGroups.length > 0);
  if (other !== undefined) {
    return other.unshared === undefined
      ? 'Nodes of earlier versions do not report all their databases.'
      : askNodeHint(other.name);
  }
  if (scope.placement?.isComplete === false) {
    return 'For the other databases, run quorate status on the nodes that have them.';
  }
  return scope.databases.some((subject) => hasUnknownGroup(subject, scope)) ? '' : undefined;
}

export function groupsOf({ databases }: OutlookScope): GroupWithForecast[] {
  return databases.flatMap(({ group }) => group ?? []);
}

/** Whether all databases accept writes after one node has failed, by its name. Empty without groups. */
export function writesAfterFailureByNode(scope: OutlookScope): ReadonlyMap<string, Verdict> {
  const forecasts = [...new Set(groupsOf(scope).map(({ forecast }) => forecast))];
  const ungrouped = ungroupedDatabasesByNode(scope);
  const verdictForUnknownGroups: Verdict = unknownGroupsHint(scope) === undefined ? 'yes' : 'unknown';
  const verdictOf = (node: string): Verdict => {
    const all = [
      verdictForUnknownGroups,
      ...forecasts.map(({ writesWithoutNode, writes }) => writesWithoutNode.get(node) ?? writes),
    ];
    return ungrouped.has(node) || all.includes('no') ? 'no' : all.includes('unknown') ? 'unknown' : 'yes';
  };
  const nodes = forecasts.length === 0 ? [] : [scope.selfName, ...scope.otherNodes.map(({ name }) => name)];
  return new Map(nodes.sort().map((node) => [node, verdictOf(node)]));
}

export function failureOutlook(scope: OutlookScope, failures: ReadonlyMap<string, Verdict>): Finding {
  const unknownHint = unknownGroupsHint(scope);
  const groups = groupsOf(scope);
  if (groups.length === 0 && unknownHint === undefined && scope.otherNodes.length === 0) {
    return outlookWithoutGroups(scope);
  }
  if (scope.otherNodes.length === 0 && groups.length > 0 && groups.every(isLedFromBucket)) {
    return finding('note', 'if this machine fails, a new one continues from the bucket');
  }
  const indispensableNodes = [...failures].filter(([, verdict]) => verdict === 'no').map(([node]) => node);
  if (indispensableNodes.length > 0) {
    const text =
      indispensableNodes.length === failures.size
        ? 'no node may fail'
        : `writes stop if ${namesText(indispensableNodes, 'or')} fails`;
    return finding('at-risk', text, failureAdvice(scope));
  }
  // `spareNodes` is how many nodes can fail, whichever they are, while writes certainly continue.
  const spareNodeCount = groups.reduce((fewest, { forecast }) => Math.min(fewest, forecast.spareNodes), failures.size);
  if (spareNodeCount === 0 || unknownHint !== undefined) {
    return finding('note', 'it is unknown whether a node may fail', unknownHint);
  }
  return finding('fine', spareNodeCount === 1 ? 'one node may fail' : `${spareNodeCount} nodes may fail`);
}

/**
 * The remedy for databases without a group, or for groups of which this node is only a witness. Other groups have findings with their own
 * hints.
 */
function failureAdvice(scope: OutlookScope): string {
  const [[node, [database] = []] = []] = ungroupedDatabasesByNode(scope);
  if (database !== undefined) {
    return `${database} has no group. On ${node}: quorate group create ${database}. Then on the others: quorate group join ${database}`;
  }
  const witnessed = scope.databases.find(({ status, group }) => !status && group?.forecast.spareNodes === 0);
  return witnessed?.group === undefined ? '' : failoverAdvice(witnessed.group);
}

function outlookWithoutGroups({ databases, hasCoordinator }: OutlookScope): Finding {
  const isReplicated = ({ status }: OutlookDatabase) =>
    status !== undefined && (status.role === 'replica' || status.replicas.length > 0);
  return databases.some(isReplicated)
    ? finding('note', 'no replica takes over by itself', 'Automatic failover needs three nodes: see docs/failover.md')
    : finding('note', hasCoordinator ? 'this node is in no group' : 'this is the only node');
}

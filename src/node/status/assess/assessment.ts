/**
 * Assesses a cluster: what works now, what would happen if a node failed, and what to do next. `quorate status` and the dashboard both
 * derive what they say about safety from `assessCluster`, so that they agree.
 *
 * A status is made in three steps, and each uses only the earlier ones:
 * - `collect` reads facts from this node and asks the others.
 * - `assess` judges them. A database gets a condition, the cluster findings (the lines of a report), and this node a list of problems.
 * - `render` makes the answers that a user may see, and events from the differences between two lists of problems.
 */

import type {
  DatabaseStatus,
  EtcdMember,
  Finding,
  Group,
  GroupSurvey,
  StatusResponse,
} from '../../../proto/interface.ts';
import { machineNameOf } from '../../basics/group-config/placement-rules.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import {
  type ForecastContext,
  groupForecast,
  type MemberState,
  type Verdict,
} from '../../topology/peers/group-forecast.ts';
import { type NodeView, nodeViews } from '../collect/node-views.ts';
import {
  failureOutlook,
  type OutlookDatabase,
  type OutlookScope,
  writesAfterFailureByNode,
  writesOutlook,
} from './availability-outlook.ts';
import { type Condition, conditionOf, severities } from './condition.ts';
import { findCoordinatorProblems, type KnownNode } from './coordinator-problems.ts';
import { backupOutlook, bucketOutlook, lossOutlook } from './durability-outlook.ts';
import { finding, findingOf } from './findings.ts';
import { type GroupWithForecast, type RemovalRules, unreachableNodesAdvice } from './group-advice.ts';
import { namesText } from './status-words.ts';
import { nodesByZone, type ZoneFailure, zoneFailuresOf, zoneOutlook } from './zone-outlook.ts';

/** A cluster as one of its nodes sees it at one moment. */
export interface ClusterDescription {
  readonly status: StatusResponse;
  /** The groups of the node that are not idle, with their health. */
  readonly groups: readonly Group[];
  /**
   * What the node has learned about its idle groups and the other nodes. Undefined without a coordinator, without permission, and from a
   * server of an earlier version.
   */
  readonly survey?: GroupSurvey | undefined;
  /** Members of the managed etcd; none without one. */
  readonly etcd: readonly EtcdMember[];
  /** Milliseconds since 1970. */
  readonly nowMs: number;
}

/** A database of the node with its condition, and its group if that is known. */
export interface RatedDatabase {
  readonly status: DatabaseStatus;
  readonly condition: Condition;
  readonly group: GroupWithForecast | undefined;
}

export interface Assessment {
  /** Whether writes work, which nodes may fail, what would be lost with the disk of one node, and what the backup has. */
  readonly outlook: readonly Finding[];
  /** For each reachable node of a group: whether all databases accept writes after it has failed. */
  readonly failures: readonly { readonly node: string; readonly writesContinue: Verdict }[];
  /** The same for each zone; empty unless there are several. */
  readonly zoneFailures: readonly ZoneFailure[];
  /** What is wrong with the coordinator, with nodes and with databases, each with its least destructive remedy first. */
  readonly problems: readonly Finding[];
  /** The part of `problems` that is about the coordinator. */
  readonly coordinatorProblems: readonly Finding[];
  /** The next step, which is the hint of the worst finding; empty if nothing is at risk, or no remedy is known. */
  readonly advice: string;
  readonly removal: RemovalRules;
  readonly nodes: readonly NodeView[];
  /** The node's databases with their conditions, the worst first. */
  readonly rated: readonly RatedDatabase[];
}

/** Maximum number of problems of databases, and of databases that each names. */
const maxProblems = 20;
const maxNamedDatabases = 3;

/** Milliseconds behind the primary from which on a node is a problem. */
const maxHealthyLagMs = 5_000;

const removedCondition = { text: 'REMOVED from its cluster: it gets no new data', hint: '' };
const removedAdvice =
  'Keep its folder: writes that the cluster lacks are in databases/NAME/saved there, unless its log says to export a database. Then stop it, and let it join with an empty folder: quorate cluster join';

/** What works now, and what would happen after a failure. What the description does not show is called unknown. */
export function assessCluster(description: ClusterDescription): Assessment {
  const { status, groups, survey, etcd } = description;
  const { byDatabase, removal } = forecastGroups(description);
  const rated = status.databases.map((one): RatedDatabase => {
    const group = byDatabase.get(one.database);
    const condition = conditionOf(one, group);
    // A removed node must join the cluster again, not single groups.
    const isLeftOut = isRemoved(description) && one.role === 'replica' && one.replicator === undefined;
    return { status: one, condition: isLeftOut ? { ...condition, ...removedCondition } : condition, group };
  });
  rated.sort((a, b) => b.condition.severity - a.condition.severity || (a.status.database < b.status.database ? -1 : 1));
  const nodes = withoutReplacedNodes(withUnreachableNodes(nodeViews(status, groups), survey), description);
  const scope = scopeOf(description, byDatabase, nodes);
  const failures = writesAfterFailureByNode(scope);
  const zoneFailures = zoneFailuresOf(scope, [...byDatabase.values()]);
  const loss = lossOutlook(scope);
  const backup = backupOutlook(scope);
  const coordinator = { etcd, isUnreachable: survey?.coordinatorLost === true };
  const coordinatorProblems = isRemoved(description)
    ? [finding('broken', 'this node was removed from its cluster: its databases get no new data', removedAdvice)]
    : findCoordinatorProblems(coordinator, withTransactionCounts(nodes, survey), removal);
  const problems = [
    ...coordinatorProblems,
    ...nodeProblems(nodes, survey, removal),
    ...databaseProblems(rated),
    ...keptCopyProblems(survey),
  ];
  // Both findings may advise a backup, so the second hint is dropped if the first has one.
  const durabilityFindings = [loss, loss.hint === '' ? backup : { ...backup, hint: '' }];
  const writes = writesOutlook(scope);
  const outlook = [
    writes,
    failureOutlook(scope, failures),
    ...durabilityFindings,
    ...bucketOutlook(scope),
    ...zoneOutlook(zoneFailures),
  ];
  return {
    outlook,
    problems,
    coordinatorProblems,
    removal,
    nodes,
    rated,
    zoneFailures,
    // Writes that may not work now come before other risks.
    advice: adviceOf([...(writes.level === 'at-risk' ? [writes] : []), ...problems, ...outlook]),
    failures: [...failures].map(([node, writesContinue]) => ({ node, writesContinue })),
  };
}

/** Whether a cluster that runs its own etcd has continued without this node. */
function isRemoved({ status, etcd }: ClusterDescription): boolean {
  const systemDatabase = status.databases.find(({ database }) => database === systemDatabaseName);
  return (
    etcd.length > 0 &&
    systemDatabase?.role === 'replica' &&
    systemDatabase.inGroup === false &&
    systemDatabase.replicator === undefined
  );
}

/** Chooses the most urgent hint. One that only says to wait comes last, so that it does not hide a risk that a person can end now. */
function adviceOf(findings: readonly Finding[]): string {
  const hintsOf = (level: string) =>
    findings.filter((one) => one.level === level && one.hint !== '').map(({ hint }) => hint);
  const risks = hintsOf('at-risk');
  return hintsOf('broken')[0] ?? risks.find((hint) => !hint.startsWith('Wait')) ?? risks[0] ?? '';
}

interface GroupsWithForecasts {
  /** By database. */
  readonly byDatabase: ReadonlyMap<string, GroupWithForecast>;
  readonly removal: RemovalRules;
}

/** Adds a forecast to each group. Forecasts are memoized, because thousands of idle groups have only a few different states. */
function forecastGroups(description: ClusterDescription): GroupsWithForecasts {
  const { groups, survey, etcd, nowMs } = description;
  const coordinator = { etcd, isUnreachable: survey?.coordinatorLost === true };
  const remote = survey?.placement?.remoteGroups.flatMap(({ example }) => example ?? []) ?? [];
  const all = [...remote, ...(survey?.idleGroups ?? []), ...groups].filter(({ deleted }) => !deleted);
  const surroundings: ForecastContext = { nowMs, coordinator, nodes: nodeStates(description), zones: nodesByZone(all) };
  const known = new Map<string, GroupWithForecast['forecast']>();
  const forecastOf = (group: Group) => {
    const { members, acks, automatic, maxLag, pausedUntilMs, leader, idle, vacant, health } = group;
    const key = JSON.stringify([members, acks, automatic, maxLag, pausedUntilMs, leader, idle, vacant, health]);
    const forecast = known.get(key) ?? groupForecast(group, surroundings);
    known.set(key, forecast);
    return forecast;
  };
  const forecasts = all.map((group) => ({ ...group, forecast: forecastOf(group) }));
  const removal = {
    isManaged: etcd.length > 0,
    ...(survey?.placement?.status && { placedNodes: survey.placement.status.nodes.length }),
    // `forcedRemovals` names the unreachable members whose removal may lose acknowledged writes.
    nodesNeedingForce: [...new Set([...known.values()].flatMap((forecast) => forecast.forcedRemovals))],
  };
  const runningNodes = runningNodesOf(description);
  return {
    byDatabase: new Map(forecasts.map((group) => [group.database, { ...group, removal, runningNodes }])),
    removal,
  };
}

function runningNodesOf({ status, survey }: ClusterDescription): ReadonlyMap<string, string> {
  const others = survey?.nodes.filter(({ reachable }) => reachable) ?? [];
  return new Map([...others.map(({ name, nodeId }) => [name, nodeId] as const), [status.nodeName, status.nodeId]]);
}

/** A machine that was replaced stays in some groups for a while. Nobody can start it, and its name means its successor. */
function withoutReplacedNodes(nodes: readonly NodeView[], description: ClusterDescription): readonly NodeView[] {
  const running = runningNodesOf(description);
  const isReplaced = (node: NodeView) => (running.get(machineNameOf(node)) ?? node.nodeId) !== node.nodeId;
  return description.survey?.placement === undefined
    ? nodes
    : nodes.filter((node) => node.reachable !== false || !isReplaced(node));
}

function keptCopyProblems(survey: GroupSurvey | undefined): Finding[] {
  const layout = survey?.placement?.status ?? survey?.layout;
  const nodes = layout?.nodes.filter(({ keptCopies }) => keptCopies.length > 0) ?? [];
  return nodes.map(({ name, keptCopies }) =>
    finding(
      'at-risk',
      `node ${name} has set aside a former copy of ${namesText(keptCopies)}, which may have rows that the cluster lacks`,
      `If you do not need the former copy in released/ of its data folder, run on ${name}: quorate database discard ${keptCopies[0]}`,
    ),
  );
}

/** The state of each node, by id. A disk that is full for one database counts as full for the idle ones too. */
function nodeStates({ status, groups, survey }: ClusterDescription): ReadonlyMap<string, MemberState> {
  const nodesWithFullDisk = new Set(
    groups.flatMap(({ health }) => health?.members.filter((one) => one.diskFull) ?? []).map(idOf),
  );
  // The survey has asked all nodes of the cluster. Any other member of a remote group was removed or replaced.
  const remoteMembers = survey?.placement?.remoteGroups.flatMap(({ example }) => example?.members ?? []) ?? [];
  const unasked = remoteMembers.map(({ nodeId }) => ({ nodeId, reachable: false }));
  const nodes = [...unasked, ...(survey?.nodes ?? []), { nodeId: status.nodeId, reachable: true }];
  return new Map(
    nodes.map(({ nodeId, reachable }) => [nodeId, { reachable, diskFull: nodesWithFullDisk.has(nodeId) }]),
  );
}

function idOf({ nodeId }: { readonly nodeId: string }): string {
  return nodeId;
}

/** Adds the unreachable nodes that share only idle groups with this one. */
function withUnreachableNodes(nodes: readonly NodeView[], survey: GroupSurvey | undefined): readonly NodeView[] {
  const reports = survey?.nodes ?? [];
  const known = new Set(nodes.map(idOf));
  const blank = { isSelf: false, version: '', versions: undefined, lagMs: undefined, httpUrl: '' };
  const counts = { primaryOf: 0, replicaOf: 0, lagTransactions: 0 };
  const lost = reports.filter(({ nodeId, reachable }) => !reachable && !known.has(nodeId));
  return [...nodes, ...lost.map(({ nodeId, name }) => ({ ...blank, ...counts, nodeId, name, reachable: false }))];
}

/** All known nodes with their number of transactions, including reachable ones that share no open database with this node. */
function withTransactionCounts(nodes: readonly NodeView[], survey: GroupSurvey | undefined): readonly KnownNode[] {
  const reports = new Map(survey?.nodes.map((report) => [report.nodeId, report]));
  const viewed = nodes.map((node) => (node.isSelf ? { ...node, transactions: survey?.transactions } : node));
  return [...viewed.filter(({ nodeId }) => !reports.has(nodeId)), ...reports.values()];
}

/** The scope of the outlook. It leaves out `systemdb` unless that is the only database, because people ask about their own data. */
function scopeOf(
  { status, survey }: ClusterDescription,
  byDatabase: ReadonlyMap<string, GroupWithForecast>,
  nodes: readonly NodeView[],
): OutlookScope {
  const local = new Map(status.databases.map((one) => [one.database, one]));
  // A witness has groups without databases.
  const names = [...new Set([...local.keys(), ...byDatabase.keys()])];
  const userDatabases = names.filter((name) => name !== systemDatabaseName);
  // One example stands for all groups of its kind that only other nodes are in.
  const counts = new Map(survey?.placement?.remoteGroups.map(({ example, count }) => [example?.database, count]));
  const databases = (userDatabases.length > 0 ? userDatabases : names).flatMap((name) =>
    new Array<OutlookDatabase>(counts.get(name) ?? 1).fill({
      name,
      status: local.get(name),
      group: byDatabase.get(name),
    }),
  );
  const members = new Set([...byDatabase.values()].flatMap((group) => group.members.map(idOf)));
  const reachableMembers = nodes.filter(
    ({ nodeId, isSelf, reachable }) => !isSelf && reachable !== false && members.has(nodeId),
  );
  const others =
    survey?.nodes.filter(({ reachable }) => reachable) ??
    reachableMembers.map(({ name }) => ({ name, unshared: undefined }));
  const hasCoordinator = survey !== undefined;
  const hasBucket = [...byDatabase.values()].some(({ acks }) => acks?.hasBucket);
  return {
    selfName: status.nodeName,
    hasCoordinator,
    hasBucket,
    isJoining: survey?.isJoining === true,
    databases,
    otherNodes: others,
    placement: survey?.placement,
  };
}

function nodeProblems(nodes: readonly NodeView[], survey: GroupSurvey | undefined, removal: RemovalRules): Finding[] {
  const unreachableNodes = nodes.filter(({ reachable }) => reachable === false);
  const names = unreachableNodes.map(({ name }) => name);
  const members = new Set(survey?.nodes.map(idOf));
  const hint =
    removal.isManaged && unreachableNodes.every(({ nodeId }) => members.has(nodeId))
      ? unreachableNodesAdvice(names, removal)
      : `Start ${namesText(names)} again, or check the network between the nodes.`;
  const missing = names.map((name) => finding('at-risk', `node ${name} cannot be reached`, hint));
  const late = nodes
    .filter(({ reachable, lagMs = 0 }) => reachable !== false && lagMs > maxHealthyLagMs)
    .map(({ name, lagMs = 0 }) =>
      finding(
        'at-risk',
        `node ${name} is ${Math.round(lagMs / 1_000)} s behind: reads there return old data`,
        'Its disk, its processor or the network may be slow. Compare its charts with those of the other nodes.',
      ),
    );
  return [...missing, ...late];
}

/** What is wrong with databases, the worst first. Databases with the same problem share one finding. */
function databaseProblems(rated: readonly RatedDatabase[]): Finding[] {
  const found = new Map<string, Finding>();
  for (const { status, condition } of rated) {
    if (condition.severity >= severities.atRisk) {
      const one = found.get(condition.text) ?? findingOf(condition);
      const databases = one.databases.length < maxNamedDatabases ? [...one.databases, status.database] : one.databases;
      found.set(condition.text, { ...one, databases, count: one.count + 1 });
    }
  }
  return [...found.values()].slice(0, maxProblems);
}

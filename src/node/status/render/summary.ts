/**
 * The summary of a node and its cluster that the dashboard shows. It is made from a survey: the status of the node, its groups and
 * etcd at one moment, which is expensive to collect and therefore cached.
 */

import { availableParallelism } from 'node:os';
import process from 'node:process';
import type {
  DatabaseCounts,
  DatabaseSummary,
  Finding,
  GroupSurvey,
  NodeSummary,
  NodeVitals,
  StatusResponse,
  SummaryRequest,
  SummaryResponse,
} from '../../../proto/interface.ts';
import { inTime } from '../../../runtime/interface.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { Identity } from '../../clients/auth/authenticator.ts';
import { everyDatabase } from '../../clients/auth/permissions.ts';
import { assessCluster, type ClusterDescription, type RatedDatabase } from '../assess/assessment.ts';
import { severities } from '../assess/condition.ts';
import { extensionProblems } from '../assess/extension-problems.ts';
import { findingOf } from '../assess/findings.ts';
import { roleText } from '../assess/status-words.ts';
import { versionProblems } from '../assess/version-problems.ts';
import { GroupSurveyor } from '../collect/group-survey.ts';
import { copiesByDatabase, type NodeView } from '../collect/node-views.ts';
import type { ObservedNode } from '../collect/observed-node.ts';
import { type RemoteDatabase, remoteDatabases, remoteSummary } from './remote-summaries.ts';
import { withoutBackupLocations } from './visible-status.ts';

/**
 * A survey is cached for at least `minTtlMs`, and for `ttlPerCpuTime` times the processor time that it took, which caps its cost at 1 % of
 * a core.
 */
const minTtlMs = 1_000;
const ttlPerCpuTime = 100;

/** Milliseconds to wait for a new survey before the stale one is returned, because unreachable nodes delay a survey. */
const refreshWaitMs = 300;

/** Databases in an answer, by default and at most. */
const defaultLimit = 50;
const maxLimit = 1_000;

const microsecondsPerMs = 1_000;

/** Everything that summaries are made of, at one moment. */
interface Survey extends ClusterDescription {
  readonly vitals: NodeVitals;
}

interface CachedSurvey extends Survey {
  /** The unfiltered report, which is computed once for all super-admins. */
  readonly report: Report;
  /** The databases that only other nodes have, by name. */
  readonly remote: readonly RemoteDatabase[];
  readonly freshUntilMs: number;
}

/** What a summary says of the databases that its reader can see. */
interface Report {
  readonly outlook: readonly Finding[];
  readonly problems: readonly Finding[];
  readonly nodes: readonly NodeSummary[];
  readonly counts: DatabaseCounts;
  /** The nodes that have a copy of each database, by its name. */
  readonly copies: ReadonlyMap<string, readonly Partial<NodeView>[]>;
  /** The worst first. */
  readonly rated: readonly RatedDatabase[];
}

/**
 * Summarizes the state of a node and its cluster for people. All readers share one cached survey, which is filtered by their permissions.
 */
export class Summaries {
  readonly #node: ObservedNode;
  #cachedSurvey: CachedSurvey | undefined;
  #refreshing: Promise<CachedSurvey> | undefined;
  #lastCpuSample = { atMs: 0, usedMs: 0 };

  constructor(node: ObservedNode) {
    this.#node = node;
  }

  async summary(identity: Identity, request: SummaryRequest): Promise<SummaryResponse> {
    const survey = await this.#currentSurvey();
    const report = identity.isSysadmin ? survey.report : reportOf(survey, identity);
    const { nodeName, nodeId, version } = survey.status;
    const freshMs = Math.max(0, Math.ceil(survey.freshUntilMs - this.#node.runtime.clock.monotonicMs()));
    const { outlook, problems, nodes, counts, copies, rated } = report;
    const placement = identity.may(everyDatabase, 'read') ? survey.survey?.placement?.status : undefined;
    const search = request.search.trim().toLowerCase();
    const remote = survey.remote.filter(({ database }) => identity.may(database, 'read'));
    const found = rated.filter(({ status }) => status.database.includes(search));
    const foundRemote = remote.filter(({ database }) => database.includes(search));
    const listed = firstRows(found, foundRemote, request);
    return {
      nodeName,
      nodeId,
      version,
      user: identity.user,
      sysadmin: identity.isSysadmin,
      counts: withRemoteCounts(counts, remote),
      freshMs,
      outlook: [...outlook],
      problems: [...problems],
      nodes: [...nodes],
      ...(placement && { placement }),
      found: found.length + foundRemote.length,
      databases: listed.map((one) => ({
        ...('status' in one ? databaseSummary(one, copies) : remoteSummary(this.#node, one)),
        permission: highestPermission(identity, nameOf(one)),
      })),
    };
  }

  async #currentSurvey(): Promise<CachedSurvey> {
    const { clock, timers } = this.#node.runtime;
    const latest = this.#cachedSurvey;
    if (latest !== undefined && clock.monotonicMs() < latest.freshUntilMs) {
      return latest;
    }
    this.#refreshing ??= this.#refresh().finally(() => {
      this.#refreshing = undefined;
    });
    return latest === undefined
      ? await this.#refreshing
      : await inTime(timers, refreshWaitMs, this.#refreshing, () => new Error('late')).catch(() => latest);
  }

  async #refresh(): Promise<CachedSurvey> {
    const { runtime, groups } = this.#node;
    const members = this.#node.etcdMembers().catch(() => []);
    const [surveyed, etcd] = await Promise.all([groups && new GroupSurveyor(this.#node).survey(members), members]);
    const start = process.threadCpuUsage();
    const status = this.#node.status();
    const survey = {
      groups: [],
      ...surveyed,
      status,
      etcd,
      nowMs: runtime.clock.nowMs(),
      vitals: this.#vitals(status),
    };
    const report = reportOf(survey);
    const remote = remoteDatabases(this.#node);
    const { user, system } = process.threadCpuUsage(start);
    const ttlMs = Math.max(minTtlMs, (ttlPerCpuTime * (user + system)) / microsecondsPerMs);
    this.#cachedSurvey = { ...survey, report, remote, freshUntilMs: runtime.clock.monotonicMs() + ttlMs };
    return this.#cachedSurvey;
  }

  #vitals({ uptimeMs, databases, certificate }: StatusResponse): NodeVitals {
    const { user, system } = process.cpuUsage();
    const usedMs = (user + system) / microsecondsPerMs;
    const before = this.#lastCpuSample;
    this.#lastCpuSample = { atMs: uptimeMs, usedMs };
    const disks = databases.flatMap(({ storage }) => storage ?? []);
    return {
      uptimeMs,
      // The processor load since the last sample; 1 is a whole core.
      processor: (usedMs - before.usedMs) / Math.max(1, uptimeMs - before.atMs),
      cores: availableParallelism(),
      memoryBytes: process.memoryUsage.rss(),
      freeBytes: disks.length === 0 ? 0 : Math.min(...disks.map(({ freeBytes }) => freeBytes)),
      minFreeBytes: disks[0]?.minFreeBytes ?? 0,
      certificateExpiresAtMs: certificate?.expiresAtMs,
    };
  }
}

/** @param reader sees only what they may read; absent: everything */
function reportOf({ status, groups, survey, etcd, nowMs, vitals }: Survey, reader?: Identity): Report {
  const isVisible = ({ database }: { readonly database: string }) => reader?.may(database, 'read') !== false;
  const databases = status.databases
    .filter(isVisible)
    .map((one) => (reader === undefined ? one : withoutBackupLocations(one)));
  const visible = { ...status, databases };
  const visibleGroups = groups.filter(isVisible);
  const description = {
    status: visible,
    groups: visibleGroups,
    survey: survey && visiblePartOfSurvey(survey, reader),
    etcd,
    nowMs,
  };
  const { outlook, problems, nodes, rated } = assessCluster(description);
  const systemGroup = groups.find(({ database }) => database === systemDatabaseName);
  const nodesSharingUsers = new Set(systemGroup?.members.map(({ nodeId }) => nodeId));
  return {
    outlook,
    problems: [...problems, ...versionProblems(nodes), ...extensionProblems(status)],
    nodes: nodes.map((node) => ({
      ...nodeSummary(node, vitals, status.httpUrl),
      sharesUsers: node.isSelf || nodesSharingUsers.has(node.nodeId),
    })),
    counts: countsOf(rated),
    copies: copiesByDatabase(visible, visibleGroups),
    rated,
  };
}

function visiblePartOfSurvey(survey: GroupSurvey, reader: Identity | undefined): GroupSurvey {
  const isVisible = (database: string) => reader?.may(database, 'read') !== false;
  // A kind of group names one of its databases and counts the others, so it is only for those who may read them all.
  const hidesPlacement = survey.placement !== undefined && !isVisible(everyDatabase);
  const isComplete = survey.placement?.remoteGroups.length === 0;
  return {
    ...survey,
    ...(hidesPlacement && { placement: { status: undefined, remoteGroups: [], isComplete } }),
    idleGroups: survey.idleGroups.filter(({ database }) => isVisible(database)),
    nodes: survey.nodes.map(({ unshared, ...node }) => ({
      ...node,
      unshared: unshared && {
        ungrouped: unshared.ungrouped.filter(isVisible),
        inOtherGroups: unshared.inOtherGroups.filter(isVisible),
      },
    })),
  };
}

function nodeSummary(
  { isSelf, lagMs: _, ...node }: NodeView,
  vitals: NodeVitals,
  httpUrl: string,
): Omit<NodeSummary, 'sharesUsers'> {
  return { ...node, httpUrl: isSelf ? httpUrl : node.httpUrl, vitals: isSelf ? vitals : undefined };
}

function countsOf(rated: readonly RatedDatabase[]): DatabaseCounts {
  const count = (severity: number) => rated.filter(({ condition }) => condition.severity === severity).length;
  return {
    all: rated.length,
    broken: count(severities.broken),
    atRisk: count(severities.atRisk),
    busy: count(severities.busy),
    idle: rated.filter(({ status }) => status.state === 'idle').length,
    sizeBytes: rated.reduce((sum, one) => sum + sizeOf(one), 0),
  };
}

function withRemoteCounts(counts: DatabaseCounts, remote: readonly RemoteDatabase[]): DatabaseCounts {
  const count = (severity: number) => remote.filter(({ condition }) => condition.severity === severity).length;
  return {
    ...counts,
    all: counts.all + remote.length,
    broken: counts.broken + count(severities.broken),
    atRisk: counts.atRisk + count(severities.atRisk),
  };
}

function sizeOf({ status }: RatedDatabase): number {
  return status.storage?.databaseSizeBytes ?? 0;
}

function lagOf({ status: { replicator, publication } }: RatedDatabase): number {
  return publication?.lagTransactions || (replicator?.lagTransactions ?? 0);
}

/** @param rated the worst first */
function sortDatabases(rated: readonly RatedDatabase[], order: string): readonly RatedDatabase[] {
  switch (order) {
    case 'name':
      return rated.toSorted((a, b) => (a.status.database < b.status.database ? -1 : 1));
    case 'size':
      return rated.toSorted((a, b) => sizeOf(b) - sizeOf(a));
    case 'lag':
      return rated.toSorted((a, b) => lagOf(b) - lagOf(a));
    default:
      return rated;
  }
}

type Row = RatedDatabase | RemoteDatabase;

function nameOf(row: Row): string {
  return 'status' in row ? row.status.database : row.database;
}

/** The databases that an answer lists. Those on other nodes come last in an order by size or lag, which this node does not know. */
function firstRows(local: readonly RatedDatabase[], remote: readonly RemoteDatabase[], request: SummaryRequest): Row[] {
  const { sort } = request;
  const limit = Math.min(request.limit || defaultLimit, maxLimit);
  const firstLocal = sortDatabases(local, sort).slice(0, limit);
  if (remote.length === 0 || sort === 'size' || sort === 'lag') {
    return [...firstLocal, ...remote.slice(0, limit - firstLocal.length)];
  }
  const compare: (a: Row, b: Row) => number =
    sort === 'name'
      ? (a, b) => (nameOf(a) < nameOf(b) ? -1 : 1)
      : (a, b) => b.condition.severity - a.condition.severity;
  return [...firstLocal, ...remote].sort(compare).slice(0, limit);
}

function highestPermission(identity: Identity, database: string): string {
  return (['admin', 'write'] as const).find((permission) => identity.may(database, permission)) ?? 'read';
}

function databaseSummary(one: RatedDatabase, copies: Report['copies']): Omit<DatabaseSummary, 'permission'> {
  const { status, condition, group } = one;
  const { database, state, logSizeBytes, backups } = status;
  // A backup is `standby` if another member of the group uploads it. Its exposure is the age of the oldest transaction that it lacks.
  const activeBackups = backups.filter((backup) => backup.state !== 'standby');
  return {
    database,
    role: roleText(status),
    state,
    logSizeBytes,
    condition: findingOf(condition),
    grouped: group !== undefined,
    sizeBytes: sizeOf(one),
    lagTransactions: lagOf(one),
    backupExposureMs:
      activeBackups.length === 0 ? undefined : Math.max(...activeBackups.map(({ exposureMs }) => exposureMs)),
    placements: (copies.get(database) ?? []).map((copy) => ({
      nodeId: copy.nodeId ?? '',
      role: copy.primaryOf ? 'primary' : copy.replicaOf ? 'replica' : 'witness',
      reachable: copy.reachable,
      lagTransactions: copy.lagTransactions ?? 0,
      lagMs: copy.lagMs,
    })),
  };
}

import { parseBytes, parseDurationMs } from '../../config/interface.ts';
import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import type { Identity, Node } from '../../node/interface.ts';
import { backupWithFailedTest, defaultDatabaseName, lateBackup, systemDatabaseName } from '../../node/interface.ts';
import type { DatabaseStatus, ReplicatorStatus } from '../../proto/interface.ts';
import { type Answer, json } from './answer.ts';

/**
 * Health check for load balancers: 200 if the node should receive traffic of this kind, otherwise 503. The paths are those of
 * Patroni. Source: https://patroni.readthedocs.io/en/latest/rest_api.html
 */
export type HealthCheck = (node: Node, parameters: URLSearchParams, authenticate: Authenticate) => Answer;

/** Returns the caller of a health check. @throws QuorateError UNAUTHENTICATED, UNAVAILABLE */
type Authenticate = () => Identity;

/** Maximum lag of a replica. */
type LagLimit = { readonly bytes: number } | { readonly ms: number };

/** In these states a replica shows old data and no longer follows its upstream. */
const unfitStates: ReadonlySet<string> = new Set([
  'snapshot-needed',
  'copying',
  'installing',
  'diverged',
  'refused',
  'stopped',
]);

const alive: HealthCheck = (node, _, authenticate) =>
  verdict(node.options.limits.writerStallLiveness ? stalled(node, authenticate) : undefined);
const ready: HealthCheck = (node, _, authenticate) => verdict(unready(node) ?? stalled(node, authenticate));

/** Health checks by path. */
export const healthChecks: ReadonlyMap<string, HealthCheck> = new Map<string, HealthCheck>([
  ['/health', alive],
  ['/liveness', alive],
  ['/ready', ready],
  ['/readiness', ready],
  ['/primary', onDatabase(notPrimary)],
  ['/replica', onDatabase(notReplica)],
  ['/read-only', onDatabase((status, lag) => (status.role === 'primary' ? undefined : notReplica(status, lag)))],
  ['/sync', onDatabase(notSync)],
  ['/backup', backedUp],
]);

/** Returns why a database fails the check; undefined if it passes. */
type Misfit = (status: DatabaseStatus, lag: LagLimit | undefined) => string | undefined;

function onDatabase(misfit: Misfit): HealthCheck {
  return (node, parameters, authenticate) => {
    const lag = lagLimit(parameters.get('lag'));
    const name = parameters.get('database') ?? defaultDatabaseName;
    requireProbePermission(node, name, authenticate);
    const status = databaseStatus(node, name);
    const reason =
      unready(node) ?? unusable(status) ?? misfit(status as DatabaseStatus, lag) ?? withoutPrimary(node, name, status);
    if (status?.state === 'idle' && status.role === 'replica' && status.replicator?.reason !== '') {
      // It has no upstream now. A balancer sends no request without a primary, and an idle group elects one only on first use.
      node.groups?.requestPrimary(name).catch(() => {});
    }
    return verdict(reason, status?.role);
  };
}

/**
 * The answer about a database confirms its name, which can be that of a customer. So the refusal does not depend on whether it exists.
 * @throws QuorateError UNAUTHENTICATED, PERMISSION_DENIED
 */
function requireProbePermission(node: Node, name: string, authenticate: Authenticate): void {
  const listed = node.options.security.probeDatabases?.split(',').map((one) => one.trim()) ?? [];
  if ([defaultDatabaseName, systemDatabaseName, ...listed].includes(name) || listed.includes('*')) {
    return;
  }
  try {
    authenticate().require(name, 'read');
  } catch (cause) {
    if (!isQuorateError(cause) || cause.code !== 'UNAUTHENTICATED') {
      throw cause;
    }
    throw new QuorateError('UNAUTHENTICATED', `a health check of this database needs a token: ${cause.message}`, {
      hint: 'For a load balancer, start the servers with --probe-databases NAME. Otherwise send a token that may read the database.',
      cause,
    });
  }
}

/** The name of a database for a caller who may read it. A missing or invalid token never fails a check of the whole node. */
function shownName(name: string, authenticate: Authenticate): string {
  try {
    authenticate().require(name, 'read');
    return name;
  } catch {
    return 'a database';
  }
}

/** For monitoring: fails while a database could lose more than the last `lag`, a duration, or after a failed test restore. */
function backedUp(node: Node, parameters: URLSearchParams, authenticate: Authenticate): Answer {
  const lag = lagLimit(parameters.get('lag'));
  if (lag !== undefined && !('ms' in lag)) {
    throw new QuorateError('INVALID_ARGUMENT', 'the lag of a backup is a duration', { hint: 'For example: lag=1m.' });
  }
  const databases = node.databases.list().map(({ name, backups }) => ({ name, backups }));
  const late = databases.find(({ backups }) => lateBackup(backups, lag?.ms) !== undefined);
  const failed = databases.find(({ backups }) => backupWithFailedTest(backups) !== undefined);
  return verdict(
    (late && `the backup of ${shownName(late.name, authenticate)} is behind`) ??
      (failed && `the last test restore of ${shownName(failed.name, authenticate)} has failed`),
  );
}

function verdict(reason: string | undefined, role?: string): Answer {
  return reason === undefined ? json(200, { status: 'ok', role }) : json(503, { status: 'unavailable', role, reason });
}

function unready(node: Node): string | undefined {
  if (node.groups?.policy.gate.isNodeReplaced) {
    return 'another server holds the lease in the bucket, and this one cannot reach it';
  }
  return node.isReady ? undefined : 'the server is starting or stopping';
}

function stalled({ writerWatch }: Node, authenticate: Authenticate): string | undefined {
  const names = new Set(writerWatch.stalledDatabases.map((name) => shownName(name, authenticate)));
  return names.size === 0 ? undefined : `stalled writer: ${[...names].join(', ')}`;
}

function databaseStatus(node: Node, name: string): DatabaseStatus | undefined {
  try {
    return node.databaseStatus(name);
  } catch (error) {
    if (isQuorateError(error) && error.code === 'DATABASE_NOT_FOUND') {
      return undefined;
    }
    throw error;
  }
}

function unusable(status: DatabaseStatus | undefined): string | undefined {
  return status?.state === 'open' || status?.state === 'idle' ? undefined : 'the database is not open on this node';
}

/** A primary of a group without a valid lease does not count as primary, unless it is idle and continues at the next request. */
function withoutPrimary(node: Node, name: string, status: DatabaseStatus | undefined): string | undefined {
  const membership = node.groups?.find(name);
  const mayLead =
    membership === undefined || membership.isLeading || membership.canResumeAsPrimary || status?.role !== 'primary';
  return mayLead ? undefined : 'the lease of this primary has expired';
}

function notPrimary({ role, lastError }: DatabaseStatus): string | undefined {
  if (role !== 'primary') {
    return 'this is a replica';
  }
  return lastError === undefined ? undefined : `the primary cannot accept writes: ${lastError.code}`;
}

function notReplica({ role, replicator }: DatabaseStatus, lag: LagLimit | undefined): string | undefined {
  if (role !== 'replica') {
    return 'this is the primary';
  }
  if (replicator !== undefined && unfitStates.has(replicator.state)) {
    return `the replica is not in sync: ${replicator.state}`;
  }
  return lag === undefined ? undefined : behind(replicator, lag);
}

function behind(replicator: ReplicatorStatus | undefined, limit: LagLimit): string | undefined {
  if (
    replicator === undefined ||
    (replicator.state !== 'streaming' && replicator.upstreamTipTxId === 0 && !replicator.refresh?.asOfMs)
  ) {
    return 'the replication lag is unknown';
  }
  const { lagBytes, lagMs, refresh } = replicator;
  if (refresh !== undefined && 'bytes' in limit) {
    return 'the replica is refreshed at intervals, so its lag in bytes is unknown';
  }
  const isBehind = 'bytes' in limit ? lagBytes > limit.bytes : lagMs > limit.ms;
  return isBehind ? `the replica lags by ${lagBytes} bytes and ${Math.round(lagMs)} ms` : undefined;
}

/**
 * Requires a live stream: the upstream may have stopped waiting for a replica that it cannot reach. While the database is idle, nobody
 * waits, and it continues as it was.
 */
function notSync(status: DatabaseStatus, lag: LagLimit | undefined): string | undefined {
  const { replicator } = status;
  const isLive = replicator?.state === 'streaming' || (replicator?.state === 'idle' && replicator.reason === '');
  const isSync = isLive && replicator?.isSync === true;
  return notReplica(status, lag) ?? (isSync ? undefined : 'the primary does not wait for this replica');
}

/** @throws QuorateError INVALID_ARGUMENT */
function lagLimit(text: string | null): LagLimit | undefined {
  if (text === null) {
    return undefined;
  }
  const bytes = parseBytes(text);
  const ms = parseDurationMs(text, 'lag');
  if (bytes !== undefined) {
    return { bytes };
  }
  if (ms === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', 'invalid lag: expected a size or a duration', {
      hint: 'For example: lag=10MB or lag=2s.',
    });
  }
  return { ms };
}

/**
 * Validates requests to create or update a database, and turns them into its settings: role, upstream, delay, schedule and
 * acknowledgements. Three stored fields need a word: `followed` is the id of the server whose databases this node replicates as a whole,
 * `members` lists the replicas whose acknowledgements count, and `whenShort` says whether writes block or degrade while too few of them
 * are connected.
 */
import {
  type AckLevel,
  type AckSettings,
  ackRuleOf,
  type ConnectedReplicas,
  checkAckSettings,
  type DatabaseSettings,
  defaultAckSettings,
  firstTerm,
  type Role,
  type Upstream,
} from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type {
  ReplicaQuorum,
  UpdateDatabaseRequest,
  AckLevel as WireAckLevel,
  AckSettings as WireAckSettings,
} from '../../../proto/interface.ts';
import { parseSchedule } from '../../../replication/interface.ts';
import type { FollowRequest } from './node-options.ts';

/** Where a node can be reached. */
export interface NodeAddress {
  readonly host: string;
  readonly port: number;
}

/** Host of an upstream on this node itself, whatever address it listens on after the next start. */
export const thisNodeHost = '';

const namePattern = /^[a-z0-9][a-z0-9_-]{0,62}$/;

/** @throws QuorateError INVALID_ARGUMENT */
export function checkDatabaseName(name: string): void {
  if (!namePattern.test(name)) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid database name: ${JSON.stringify(name)}`, {
      hint: 'Use 1 to 63 lower-case letters, digits, "-" and "_", starting with a letter or digit.',
    });
  }
}

function checkRole(role: string): Role {
  if (role !== 'primary' && role !== 'replica') {
    throw new QuorateError('INVALID_ARGUMENT', `invalid role: ${JSON.stringify(role)}`, {
      hint: 'Use primary or replica.',
    });
  }
  return role;
}

function namesUpstream(request: FollowRequest): boolean {
  const { host, port, database, username, password } = request;
  return host !== '' || port !== 0 || database !== '' || username !== '' || password !== '';
}

/** Settings of a new database. Replication options make it a replica unless the role is explicitly primary. */
export function newDatabaseSettings(
  name: string,
  request: FollowRequest,
  ownAddress: NodeAddress | undefined,
): DatabaseSettings {
  const impliedRole = request.enabled || namesUpstream(request) ? 'replica' : 'primary';
  const role = checkRole(request.role === '' ? impliedRole : request.role);
  refuseUpstreamOfPrimary(role, { hasUpstream: namesUpstream(request) });
  const settings = settingsOf(name, role, role === 'primary' ? firstTerm : 0, request, ownAddress);
  const { group } = request;
  return {
    ...settings,
    acks: changedAcks(undefined, request.acks),
    ...(group !== undefined && { group: { id: group } }),
  };
}

/**
 * Applies an update to the settings; absent fields keep their value.
 * @throws QuorateError INVALID_ARGUMENT, also for another upstream without a password: the stored password is never sent
 * elsewhere; WRONG_ROLE if the change is for a successor, and another has come first
 */
export function changedSettings(
  name: string,
  current: DatabaseSettings,
  change: UpdateDatabaseRequest,
  ownAddress: NodeAddress | undefined,
): DatabaseSettings {
  refuseOtherSuccessor(name, current, change);
  const { enabled, upstream } = current.replication;
  const request: FollowRequest = {
    role: change.role ?? (change.replicationEnabled ? 'replica' : current.role),
    enabled: change.replicationEnabled ?? (change.role === 'primary' ? false : enabled),
    host: change.primaryHost ?? upstream?.host ?? '',
    // A new host without a port means the default port, not that of the old host.
    port: change.primaryPort ?? (change.primaryHost === undefined ? storedPort(upstream) : 0),
    database: change.primaryDatabase ?? upstream?.database ?? '',
    username: change.primaryUsername ?? upstream?.username ?? '',
    password: change.primaryPassword ?? upstream?.password ?? '',
    ...changedReplicaOptions(current, change),
    followed: isFollowingChanged(change) ? undefined : current.replication.followed,
  };
  refuseUpstreamOfPrimary(request.role, { hasUpstream: upstreamFieldsOf(change).some(Boolean) });
  const settings = settingsOf(name, checkRole(request.role), current.term, request, ownAddress);
  if (change.primaryPassword === undefined) {
    refusePasswordReuse(upstream, settings.replication.upstream);
  }
  const { group, backupTo, zoneRule } = current;
  return {
    ...settings,
    ...(backupTo !== undefined && { backupTo }),
    ...(zoneRule !== undefined && { zoneRule }),
    acks: changedAcks(current.acks, change.acks),
    ...(group !== undefined && { group }),
  };
}

/** Of several replicas that are promoted at once, only the first may end the writes of their primary, or let it write again. */
function refuseOtherSuccessor(
  name: string,
  { role, replication: { upstream } }: DatabaseSettings,
  { successor }: UpdateDatabaseRequest,
): void {
  if (successor === undefined || role === 'primary') {
    return;
  }
  const { primaryHost, primaryPort, primaryDatabase } = successor;
  if (upstream?.host !== primaryHost || upstream.port !== primaryPort || upstream.database !== primaryDatabase) {
    throw new QuorateError('WRONG_ROLE', `${name} is no longer a primary`, {
      hint: `See which database has taken over: quorate status ${name}`,
    });
  }
}

/** The port of this node may have changed since it was stored. */
function storedPort(upstream: Upstream | undefined): number {
  return upstream === undefined || upstream.host === thisNodeHost ? 0 : upstream.port;
}

/**
 * Refuses to send the stored password to another server, or to use it for another user or database. A user who may change these settings
 * need not know the password, and could otherwise obtain it by naming a server of their own.
 */
function refusePasswordReuse(stored: Upstream | undefined, next: Upstream | undefined): void {
  const isSameUpstream =
    stored?.host === next?.host &&
    (stored?.host === thisNodeHost || stored?.port === next?.port) &&
    stored?.username === next?.username &&
    stored?.database === next?.database;
  if (next !== undefined && next.password !== '' && !isSameUpstream) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      "changing the primary's host, port, user or database requires its password",
      {
        hint: 'Add --replication-primary-password-file.',
      },
    );
  }
}

/** Settings that only a replica has: delay, schedule and forwarding of writes. */
function changedReplicaOptions(
  { replication }: DatabaseSettings,
  { role, replicationDelayMs, replicationSnapshotSchedule, replicationForwardWrites }: UpdateDatabaseRequest,
): Pick<FollowRequest, 'delayMs' | 'snapshotSchedule' | 'forwardWrites'> {
  const previous = role === 'primary' ? undefined : replication;
  return {
    delayMs: replicationDelayMs ?? previous?.delayMs,
    snapshotSchedule: replicationSnapshotSchedule ?? previous?.snapshotSchedule,
    forwardWrites: replicationForwardWrites ?? previous?.forwardWrites,
  };
}

/** Whether a user changes what the database follows: from then on, following a whole server no longer manages it. */
function isFollowingChanged(change: UpdateDatabaseRequest): boolean {
  return [change.role, change.replicationEnabled, ...upstreamFieldsOf(change)].some((value) => value !== undefined);
}

function upstreamFieldsOf(change: UpdateDatabaseRequest): (string | number | undefined)[] {
  const { primaryHost, primaryPort, primaryDatabase, primaryUsername, primaryPassword } = change;
  return [primaryHost, primaryPort, primaryDatabase, primaryUsername, primaryPassword];
}

function settingsOf(
  name: string,
  role: Role,
  term: number,
  request: FollowRequest,
  ownAddress: NodeAddress | undefined,
): DatabaseSettings {
  if (role === 'primary') {
    refuseReplicationOfPrimary(request);
    return { role, term, replication: { enabled: false } };
  }
  const { delayMs = 0, forwardWrites = false, followed } = request;
  const snapshotSchedule = scheduleOf(request);
  const replicaOptions = {
    ...(delayMs > 0 && { delayMs }),
    ...(snapshotSchedule !== undefined && { snapshotSchedule }),
    ...(forwardWrites && { forwardWrites }),
    ...(followed !== undefined && { followed }),
  };
  if (!request.enabled && !namesUpstream(request)) {
    return { role, term, replication: { enabled: false, ...replicaOptions } };
  }
  const upstream = upstreamOf(name, request, ownAddress);
  if (request.enabled) {
    checkUpstream(name, upstream, ownAddress);
  }
  return { role, term, replication: { enabled: request.enabled, upstream, ...replicaOptions } };
}

/** The schedule of a replica, if it has one. @throws QuorateError INVALID_ARGUMENT */
function scheduleOf({ snapshotSchedule = '', delayMs, forwardWrites }: FollowRequest): string | undefined {
  if (snapshotSchedule === '' || snapshotSchedule === 'off') {
    return undefined;
  }
  if (delayMs) {
    throw new QuorateError('INVALID_ARGUMENT', 'a replica has either a schedule or a replication delay', {
      hint: 'Add --replication-delay 0ms, or --replication-snapshot-schedule off.',
    });
  }
  if (forwardWrites) {
    throw new QuorateError('INVALID_ARGUMENT', 'a replica with a schedule cannot forward writes', {
      hint: 'Its clients would not see their writes until the next refresh. Add --replication-forward-writes=false.',
    });
  }
  return parseSchedule(snapshotSchedule).text;
}

function refuseUpstreamOfPrimary(role: string, { hasUpstream }: { readonly hasUpstream: boolean }): void {
  if (role === 'primary' && hasUpstream) {
    throw new QuorateError('INVALID_ARGUMENT', 'a primary cannot have an upstream', {
      hint: 'To make the database a replica, enable replication: --replication-enabled, or replicationEnabled in a program.',
    });
  }
}

function refuseReplicationOfPrimary(request: FollowRequest): void {
  if (request.enabled) {
    throw new QuorateError('INVALID_ARGUMENT', 'replication cannot be enabled for a primary', {
      hint: 'Use --role replica, or omit --role.',
    });
  }
  if (request.forwardWrites) {
    throw new QuorateError('INVALID_ARGUMENT', 'a primary cannot forward writes', {
      hint: 'Use --replication-forward-writes only for a replica.',
    });
  }
  if (request.delayMs) {
    throw new QuorateError('INVALID_ARGUMENT', 'a primary cannot have a replication delay', {
      hint: 'Use --replication-delay only for a replica.',
    });
  }
  if (scheduleOf(request) !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', 'a primary cannot have a replication schedule', {
      hint: 'Use --replication-snapshot-schedule only for a replica.',
    });
  }
}

const defaultPort = 3322;

function upstreamOf(name: string, request: FollowRequest, ownAddress: NodeAddress | undefined): Upstream {
  const { host, port, username, password } = request;
  const database = request.database === '' ? name : request.database;
  // Without a host, a port other than this node's means another node on this machine.
  const isThisNode = host === '' && (port === 0 || port === ownAddress?.port);
  const address = isThisNode
    ? { host: thisNodeHost, port: ownAddress?.port ?? defaultPort }
    : { host: host === '' ? '127.0.0.1' : host, port: port === 0 ? defaultPort : port };
  return { ...address, database, username, password };
}

function checkUpstream(name: string, upstream: Upstream, ownAddress: NodeAddress | undefined): void {
  if (upstream.username === '' || upstream.password === '') {
    throw new QuorateError('INVALID_ARGUMENT', 'a replica needs a user and password for its primary', {
      hint: 'Add --replication-primary-username and --replication-primary-password-file.',
    });
  }
  checkDatabaseName(upstream.database);
  const isThisNode =
    upstream.host === thisNodeHost || (upstream.host === ownAddress?.host && upstream.port === ownAddress.port);
  if (isThisNode && upstream.database === name) {
    throw new QuorateError('INVALID_ARGUMENT', `${name} cannot follow itself`, {
      hint: 'Add --replication-primary-database, or the host and port of another server.',
    });
  }
}

/** Replaces the host of an upstream on this node with an address that can be dialled. */
export function resolveUpstream(upstream: Upstream, ownAddress: NodeAddress | undefined): Upstream {
  if (upstream.host !== thisNodeHost) {
    return upstream;
  }
  if (ownAddress === undefined) {
    throw new QuorateError('UNAVAILABLE', 'this node does not listen, so its databases cannot follow each other');
  }
  return { ...upstream, host: ownAddress.host, port: ownAddress.port };
}

/** Decodes an acknowledgement level; undefined if the request has none. @throws QuorateError INVALID_ARGUMENT */
export function decodeAckLevel(wire: WireAckLevel | undefined): AckLevel | undefined {
  return wire === undefined || wire.level === '' ? undefined : levelOf(wire.level, wire.acks || 1);
}

function levelOf(level: string, acks: number): AckLevel {
  switch (level) {
    case 'async':
    case 'quorum':
    case 'bucket':
      return { kind: level };
    case 'sync':
    case 'applied':
      return { kind: level, acks };
    default:
      throw new QuorateError('INVALID_ARGUMENT', `invalid acknowledgement level: ${JSON.stringify(level)}`, {
        hint: 'Use async, sync, quorum, applied or bucket.',
      });
  }
}

/** Applies a request to the settings; empty fields keep their value. @throws QuorateError INVALID_ARGUMENT */
function changedAcks(current: AckSettings | undefined, request: WireAckSettings | undefined): AckSettings | undefined {
  if (request === undefined) {
    return current;
  }
  const previous = current ?? defaultAckSettings;
  const settings: AckSettings = {
    level: changedLevel(previous.level, request),
    members: changedMembers(previous.members, request.members),
    whenShort: changedShortagePolicy(previous.whenShort, request.whenShort),
    degradeAfterMs: request.degradeAfterMs || previous.degradeAfterMs,
    timeoutMs: request.timeoutMs || previous.timeoutMs,
  };
  checkAckSettings(settings);
  return settings;
}

function changedLevel(previous: AckLevel, { level, acks }: WireAckSettings): AckLevel {
  const previousAcks = 'acks' in previous ? previous.acks : 1;
  const impliedKind = acks > 0 && previous.kind === 'async' ? 'sync' : previous.kind;
  return levelOf(level === '' ? impliedKind : level, acks || previousAcks);
}

function changedMembers(previous: readonly string[], requested: readonly string[]): readonly string[] {
  if (requested.length === 0) {
    return previous;
  }
  return requested.length === 1 && requested[0] === '*' ? [] : requested;
}

function changedShortagePolicy(previous: AckSettings['whenShort'], requested: string): AckSettings['whenShort'] {
  if (requested === '') {
    return previous;
  }
  if (requested !== 'block' && requested !== 'degrade') {
    throw new QuorateError('INVALID_ARGUMENT', `invalid policy for missing replicas: ${JSON.stringify(requested)}`, {
      hint: 'Use block or degrade.',
    });
  }
  return requested;
}

/** The replicas that writes of a primary wait for; undefined if they wait for none. */
export function replicaQuorum(
  settings: DatabaseSettings | undefined,
  connected: ConnectedReplicas | undefined,
): ReplicaQuorum | undefined {
  const { role, acks = defaultAckSettings } = settings ?? {};
  if (role !== 'primary' || acks.level.kind === 'async' || acks.level.kind === 'bucket' || connected === undefined) {
    return undefined;
  }
  // `durable` is the number of replicas that must have a write on disk before it is answered.
  const { durable: needed } = ackRuleOf(acks.level, acks.members);
  return { needed, connected: connected.count, missing: [...connected.missing] };
}

/** Encodes the settings for status. */
export function encodeAckSettings(settings: AckSettings = defaultAckSettings): WireAckSettings {
  const { level, members, whenShort, degradeAfterMs, timeoutMs } = settings;
  return {
    level: level.kind,
    acks: 'acks' in level ? level.acks : 0,
    members: [...members],
    whenShort,
    degradeAfterMs,
    timeoutMs,
  };
}

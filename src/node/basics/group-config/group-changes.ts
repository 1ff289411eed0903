/** Builds and validates the configuration of a group from the requests to create or change it. Nothing here does I/O. */
import type { GroupConfig, GroupMember } from '../../../cluster/interface.ts';
import type { Database } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { ChangeGroupRequest, CreateGroupRequest } from '../../../proto/interface.ts';
import { refuseBuiltIn, systemDatabaseName } from '../settings/database-names.ts';
import { fromWireMember, mergeGroupAcks } from './group-wire.ts';
import { requireAllowedZone } from './placement-rules.ts';

/** Limits of the lease: milliseconds for which a primary may go without a heartbeat. */
const leaseLimitsMs = { min: 500, default: 1_500, max: 60_000 };

const maxPauseMs = 7 * 24 * 3_600_000;

/** The port of a member that accepts no connections: an application with a bucket that has no option `listen`. */
export const notListeningPort = 0;

/** An empty change request. */
export const emptyChangeRequest: ChangeGroupRequest = { database: '', remove: '', clearMaxLag: false, leaseMs: 0 };

/** Returns the new name of a renamed member, or its old name if another member uses the new one. */
export function availableMemberName({ members }: GroupConfig, ownMember: GroupMember, wantedName: string): string {
  return members.some(({ nodeId, name }) => nodeId !== ownMember.nodeId && name === wantedName)
    ? ownMember.name
    : wantedName;
}

/** Placeholder configuration without members, for answers about a group that no longer exists. */
export function emptyGroupConfig(database: string): GroupConfig {
  const failover = { automatic: false, leaseMs: leaseLimitsMs.default };
  return { database, databaseId: '', termBase: 0, members: [], acks: mergeGroupAcks(undefined), failover };
}

/** The rules of a group that was created without options. */
export function defaultRules(): Pick<GroupConfig, 'acks' | 'failover'> {
  return { acks: mergeGroupAcks(undefined), failover: { automatic: true, leaseMs: leaseLimitsMs.default } };
}

/** Whether a request only pauses failover, which is possible without a primary. */
export function isPauseRequest({ pauseMs, member, remove, acks, leaseMs }: ChangeGroupRequest): boolean {
  return pauseMs !== undefined && member === undefined && remove === '' && acks === undefined && leaseMs === 0;
}

/** The id of a database in the form used by its group. */
export function hexDatabaseId({ databaseId = new Uint8Array() }: Pick<Database, 'databaseId'>): string {
  return Buffer.from(databaseId).toString('hex');
}

type NodeDescription = Pick<GroupMember, 'nodeId' | 'name' | 'host' | 'port' | 'httpUrl' | 'zone'>;

/** Configuration of a new group with this node as its only member. @throws QuorateError INVALID_ARGUMENT */
export function newGroupConfig(
  request: CreateGroupRequest,
  ownMember: NodeDescription,
  database: Database,
): GroupConfig {
  const { self, acks, automatic = true, maxLag, leaseMs, newDatabases } = request;
  // `newDatabases` makes databases that are created later inherit the members and rules of this group.
  checkNewDatabases({ database: request.database, newDatabases });
  const { priority = 0, nofailover = false } = self ?? {};
  return {
    database: request.database,
    databaseId: hexDatabaseId(database),
    // The terms of the group are `termBase` plus a revision of the coordinator, so they exceed those that the database has had.
    termBase: database.positions().term,
    // A `nofailover` member is never elected automatically. The acknowledgements of a `nosync` member do not count.
    members: [{ ...ownMember, priority, nofailover, nosync: false, witness: false, learner: false }],
    acks: mergeGroupAcks(acks),
    failover: { automatic, maxLag, leaseMs: checkLease(leaseMs || leaseLimitsMs.default) },
    newDatabases,
  };
}

/**
 * Configuration for a new database that inherits the members and rules of the group of `systemdb`. The other members are learners
 * until they have copied the database.
 */
export function inheritedConfig(
  systemGroup: Pick<GroupConfig, 'members' | 'acks' | 'failover' | 'placement'>,
  ownMember: GroupMember,
  database: Database,
  name: string,
): GroupConfig {
  const others = systemGroup.members.filter(({ nodeId }) => nodeId !== ownMember.nodeId);
  return {
    database: name,
    databaseId: hexDatabaseId(database),
    termBase: database.positions().term,
    members: [ownMember, ...others.map((member) => ({ ...member, learner: !member.witness }))],
    acks: systemGroup.acks,
    failover: systemGroup.failover,
    ...(systemGroup.placement && { placement: systemGroup.placement }),
  };
}

/** Like `inheritedConfig`, for a database that does not exist yet. There is nothing to copy, so all members keep their votes. */
export function emptyDatabaseConfig(
  { members, acks, failover, placement }: GroupConfig,
  creator: GroupMember,
  { database, databaseId }: Pick<GroupConfig, 'database' | 'databaseId'>,
): GroupConfig {
  return {
    database,
    databaseId,
    termBase: 0,
    members: [creator, ...members.filter(({ nodeId }) => nodeId !== creator.nodeId)],
    acks,
    failover,
    creator: creator.nodeId,
    ...(placement && { placement }),
  };
}

/** Applies a change request to a group. @throws QuorateError INVALID_ARGUMENT */
export function applyGroupChange(config: GroupConfig, request: ChangeGroupRequest, nowMs: number): GroupConfig {
  const { member, remove, acks, automatic, maxLag, clearMaxLag, leaseMs, pauseMs, newDatabases, deleteDatabase } =
    request;
  const { failover, pausedUntilMs } = config;
  checkNewDatabases({ database: config.database, newDatabases });
  if (deleteDatabase) {
    refuseBuiltIn(config.database);
  }
  return {
    ...config,
    members: changedMembers(config, member && fromWireMember(member), remove),
    acks: { ...config.acks, ...mergeGroupAcks(acks, config.acks) },
    failover: {
      ...failover,
      automatic: automatic ?? failover.automatic,
      maxLag: clearMaxLag ? undefined : (maxLag ?? failover.maxLag),
      // In a request, 0 and the empty string mean that a field is not set.
      leaseMs: leaseMs === 0 ? failover.leaseMs : checkLease(leaseMs),
    },
    pausedUntilMs: pauseMs === undefined ? pausedUntilMs : pauseEnd(pauseMs, nowMs),
    newDatabases: newDatabases ?? config.newDatabases,
    deleted: deleteDatabase ?? config.deleted,
  };
}

function checkNewDatabases({ database, newDatabases }: Pick<GroupConfig, 'database' | 'newDatabases'>): void {
  if (newDatabases !== undefined && database !== systemDatabaseName) {
    throw new QuorateError('INVALID_ARGUMENT', `only the group of ${systemDatabaseName} can include new databases`);
  }
}

function changedMembers(config: GroupConfig, member: GroupMember | undefined, remove: string): readonly GroupMember[] {
  const { members, database } = config;
  if (remove !== '' && !members.some(({ nodeId, name }) => nodeId === remove || name === remove)) {
    throw new QuorateError('INVALID_ARGUMENT', `${remove} is not a member of the group`, {
      hint: `Members: ${members.map(({ name }) => name).join(', ')}`,
    });
  }
  const kept = members.filter(({ nodeId, name }) => nodeId !== remove && name !== remove);
  if (member === undefined) {
    return kept;
  }
  const isKnown = kept.some(({ nodeId }) => nodeId === member.nodeId);
  const hasCopy = kept.some(({ nodeId, witness }) => nodeId === member.nodeId && !witness);
  if (!member.witness && !hasCopy) {
    requireAllowedZone(config, member, `To allow more zones: quorate database placement ${database} --zones ZONES`);
  }
  return isKnown ? kept.map((one) => (one.nodeId === member.nodeId ? { ...one, ...member } : one)) : [...kept, member];
}

function checkLease(leaseMs: number): number {
  if (leaseMs < leaseLimitsMs.min || leaseMs > leaseLimitsMs.max) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `the lease must be between ${leaseLimitsMs.min} and ${leaseLimitsMs.max} ms`,
    );
  }
  return leaseMs;
}

function pauseEnd(pauseMs: number, nowMs: number): number | undefined {
  if (pauseMs > maxPauseMs) {
    throw new QuorateError('INVALID_ARGUMENT', `failover can be paused for at most ${maxPauseMs} ms`);
  }
  return pauseMs === 0 ? undefined : nowMs + pauseMs;
}

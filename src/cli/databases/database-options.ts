import {
  defaultPort,
  defineOptions,
  delayOptions,
  type OptionValues,
  option,
  type ParsedOptions,
  replicationOptions,
  syncOptions,
} from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { placementLimits } from '../../node/interface.ts';
import type {
  AckSettings,
  CreateDatabaseRequest,
  DatabasePlacement,
  ReplicationSettings,
  UpdateDatabaseRequest,
} from '../../proto/interface.ts';
import { clientOptions } from '../client-options.ts';
import { parseZones } from '../cluster/placement-commands.ts';

const roleOptions = defineOptions('Role', {
  role: option.choice(
    { choices: ['primary', 'replica'] },
    'Role of the database (default: replica with replication flags, otherwise primary).',
  ),
});

export const databaseOptions = {
  ...roleOptions,
  ...replicationOptions,
  ...delayOptions,
  ...syncOptions,
  ...clientOptions,
} as const;

export const waitOptions = defineOptions('Waiting', {
  wait: option.boolean('Show the progress of a new replica until it is streaming (default: on in a terminal).'),
});

export const templateOptions = defineOptions('Content', {
  fromTemplate: option.string(
    { placeholder: 'DATABASE' },
    'Start with the content of this database of the same server.',
  ),
});

export const newPlacementOptions = defineOptions('Placement', {
  copies: option.integer(
    { min: 1, max: placementLimits.maxCopies, placeholder: 'N' },
    'Number of copies of this database in the cluster (default: the cluster setting).',
  ),
  zones: option.string(
    { placeholder: 'ZONES' },
    'Zones that may hold copies, comma-separated, or any (default: the zones of the template, or any).',
  ),
});

/** The rule of a new database; undefined without such flags. @throws QuorateError INVALID_ARGUMENT */
export function givenPlacement({
  copies,
  zones,
}: OptionValues<typeof newPlacementOptions>): DatabasePlacement | undefined {
  return copies === undefined && zones === undefined ? undefined : { database: '', copies, zones: parseZones(zones) };
}

type Parsed = ParsedOptions<typeof databaseOptions>;

/** The replication flags that were set. The port has a default, which does not count. */
function givenReplication({ values, given }: Parsed): Partial<ReplicationSettings> {
  return {
    ...(values.replicationPrimaryHost !== undefined && { primaryHost: values.replicationPrimaryHost }),
    ...(given.has('replicationPrimaryPort') && { primaryPort: values.replicationPrimaryPort }),
    ...(values.replicationPrimaryDatabase !== undefined && { primaryDatabase: values.replicationPrimaryDatabase }),
    ...(values.replicationPrimaryUsername !== undefined && { primaryUsername: values.replicationPrimaryUsername }),
    ...(values.replicationPrimaryPassword !== undefined && { primaryPassword: values.replicationPrimaryPassword }),
  };
}

/** The acknowledgement flags that were set; undefined if there are none. */
function givenAcks({ values }: Parsed): AckSettings | undefined {
  const {
    replicationSyncEnabled: enabled,
    replicationSyncLevel: level,
    replicationSyncAcks: acks,
    replicationSyncMembers: members,
    replicationSyncWhenShort: whenShort,
    replicationSyncDegradeAfterMs: degradeAfterMs,
    replicationSyncTimeoutMs: timeoutMs,
  } = values;
  const given = [enabled, level, acks, members, whenShort, degradeAfterMs, timeoutMs];
  if (given.every((value) => value === undefined)) {
    return undefined;
  }
  const implied = enabled === undefined ? '' : enabled ? 'sync' : 'async';
  return {
    level: level ?? implied,
    acks: acks ?? 0,
    members: members?.split(',').map((name) => name.trim()) ?? [],
    whenShort: whenShort ?? '',
    degradeAfterMs: degradeAfterMs ?? 0,
    timeoutMs: timeoutMs ?? 0,
  };
}

export function createRequest(database: string, parsed: Parsed): CreateDatabaseRequest {
  const nothing = { primaryHost: '', primaryPort: 0, primaryDatabase: '', primaryUsername: '', primaryPassword: '' };
  const enabled = parsed.values.replicationEnabled ?? false;
  return {
    database,
    role: parsed.values.role ?? '',
    replication: {
      ...nothing,
      ...givenReplication(parsed),
      enabled,
      delayMs: parsed.values.replicationDelayMs,
      snapshotSchedule: parsed.values.replicationSnapshotSchedule,
      forwardWrites: parsed.values.replicationForwardWrites,
    },
    acks: givenAcks(parsed),
  };
}

export function updateRequest(database: string, parsed: Parsed): UpdateDatabaseRequest {
  return {
    database,
    role: parsed.values.role,
    replicationEnabled: parsed.values.replicationEnabled,
    ...givenReplication(parsed),
    acks: givenAcks(parsed),
    replicationDelayMs: parsed.values.replicationDelayMs,
    replicationSnapshotSchedule: parsed.values.replicationSnapshotSchedule,
    replicationForwardWrites: parsed.values.replicationForwardWrites,
  };
}

/** A database on some server. */
export interface DatabaseAddress {
  readonly host: string;
  readonly port: number;
  readonly database: string;
}

const pattern = /^(?:\[([0-9a-f:.]+)\]|([^/:[\]]+))(?::(\d{1,5}))?\/([^/]+)$/i;

/** Parses `host:port/database` or `host/database`. @throws QuorateError INVALID_ARGUMENT */
export function parseDatabaseAddress(flag: string, text: string): DatabaseAddress {
  const [, bracketed, plain, port = String(defaultPort), database = ''] = pattern.exec(text) ?? [];
  const host = bracketed ?? plain;
  if (host === undefined || Number(port) < 1 || Number(port) > 65_535) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid database address for ${flag}: ${JSON.stringify(text)}`, {
      hint: 'Use host:port/database, such as 127.0.0.1:3322/defaultdb.',
    });
  }
  return { host, port: Number(port), database };
}

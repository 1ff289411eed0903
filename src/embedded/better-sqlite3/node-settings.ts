import path from 'node:path';
import process from 'node:process';
import {
  backupOptions,
  bucketOptions,
  bucketWriteWaitMs,
  clusterOptions,
  coordinatorOptions,
  databaseLimitOptions,
  delayOptions,
  folderConfigName,
  nodeLimitOptions,
  nodeOptions,
  type OptionReport,
  parseOptions,
  refuseBackupSettings,
  refuseBucketSettings,
  refuseSettings,
  replicationLimitOptions,
  replicationOptions,
  syncOptions,
  tlsOptions,
} from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { nodeFileSystem } from '../../runtime/interface.ts';
import {
  type BackupOptions,
  type BucketOptions,
  checkTypes,
  type HostOptions,
  hostOptions,
  leaseUrlOf,
  type QuorateOptions,
  replacedOptionsOf,
  type TlsOptions,
} from '../node-options.ts';
import type { UpstreamOptions } from '../types.ts';

const limitOptions = { ...databaseLimitOptions, ...nodeLimitOptions, ...replicationLimitOptions };

const { config, nodeName, address, port, adminPassword } = nodeOptions;
const options = {
  config,
  nodeName,
  address,
  port,
  adminPassword,
  ...replicationOptions,
  ...delayOptions,
  ...syncOptions,
  ...backupOptions,
  coordinator: coordinatorOptions.coordinator,
  coordinatorDir: coordinatorOptions.coordinatorDir,
  etcdEndpoints: coordinatorOptions.etcdEndpoints,
  ...bucketOptions,
  advertiseAddress: clusterOptions.advertiseAddress,
  clusterSecret: clusterOptions.clusterSecret,
  ...tlsOptions,
  ...limitOptions,
};

type Parsed = ReturnType<typeof read>;
type Values = Parsed['values'];

/** These variables tell the command line which server to use. */
const ofCommands = { QUORATE_ADDRESS: undefined, QUORATE_PORT: undefined, QUORATE_CONFIG: undefined };

function read(configFile?: string) {
  const flags = new Map(
    configFile !== undefined && nodeFileSystem.existsSync(configFile) ? [['config', configFile]] : [],
  );
  return parseOptions(options, { flags, env: { ...process.env, ...ofCommands }, files: nodeFileSystem });
}

/** A program may compute for long between two statements of a transaction, and nobody else should end it. */
const patientLimits = { transactionIdleTimeoutMs: 10 * 60_000, transactionTotalTimeoutMs: 60 * 60_000 };

/** Part of the time limit of a write in which it looks for its primary, so that the program learns if there is none. */
const searchPart = 0.8;

/** Maximum of this time, in milliseconds. */
const maxSearchMs = 10 * 60_000;

/** How long a statement waits for a lock in better-sqlite3, unless the program says otherwise, in milliseconds. */
export const usualTimeoutMs = 5_000;

export interface NodeSettings {
  /** How long a write waits unless the program says otherwise, in milliseconds. */
  readonly defaultTimeoutMs: number;
  readonly host: HostOptions;
  /** Undefined for a primary. */
  readonly upstream: UpstreamOptions | undefined;
  /** Whether the node restores a file that is missing here. */
  readonly restoresFiles: boolean;
  /** Whether the backup target comes from the environment, which all files share, and no lease keeps them apart. */
  readonly isTargetShared: boolean;
  /** About settings that have another effect than it seems. */
  readonly warnings: readonly string[];
}

/**
 * How the node of a database file works: the options of docs/options.md, from the environment or from a config file.
 * @param configFile need not exist
 * @param givenTimeoutMs how long the program waits for a write, if it has said that
 * @throws QuorateError INVALID_ARGUMENT
 */
export function readNodeSettings(
  directory: string,
  configFile: string,
  givenTimeoutMs: number | undefined,
): NodeSettings {
  const parsed = read(configFile);
  const { values, given } = parsed;
  checkReplicaSettings(parsed);
  refuseOtherCoordinators(parsed);
  refuseAckSettings(parsed);
  checkBucketSettings(parsed, configFile);
  refuseBackupSettings(parsed);
  refuseBucketSettings(parsed);
  const defaultTimeoutMs = defaultTimeoutOf(values);
  const timeoutMs = givenTimeoutMs ?? defaultTimeoutMs;
  const groupWriteWaitMs = Math.min(Math.round(timeoutMs * searchPart), maxSearchMs);
  const { limits, ...configured } = withSettings({ directory }, parsed);
  const host = hostOptions({
    ...configured,
    listen: given.has('port') || given.has('address') ? { host: values.address, port: values.port } : undefined,
    limits: { ...patientLimits, groupWriteWaitMs, ...limits },
  });
  const hasLease = leaseUrlOf(host) !== undefined;
  return {
    host,
    defaultTimeoutMs,
    upstream: upstreamOf(values),
    restoresFiles: hasLease,
    isTargetShared: !hasLease && givenWith(parsed, 'backup-to').some(({ source }) => source !== configFile),
    warnings: parsed.warnings,
  };
}

/**
 * How the node of `Quorate.open` works: its arguments, and for what they leave open, the variables that application files have too.
 * @throws QuorateError INVALID_ARGUMENT
 */
export function readLibrarySettings(args: QuorateOptions): Pick<NodeSettings, 'host' | 'warnings'> {
  checkTypes(args);
  const parsed = read();
  const hint = 'Remove the variable, and pass the address to quorate.replica(name, { host, username, password }).';
  const needsCall = parsed.values.replicationEnabled === false ? /^replication-primary-host$/ : replicaSettings;
  refuseSettings(parsed, needsCall, 'in Quorate.open, which would open a primary', hint);
  refuseOtherCoordinators(parsed);
  refuseAckSettings(parsed);
  const names = parsed.report.filter(({ source }) => source !== 'default').map(({ source }) => source);
  const host = {
    ...hostOptions(withSettings(args, parsed)),
    replacedOptions: replacedOptionsOf(args),
    variables: Object.fromEntries(names.map((name) => [name, process.env[name]])),
  };
  // The node of a cluster also has the settings in its folder, and checks them together, as a server does.
  const isMember = args.cluster !== undefined || nodeFileSystem.existsSync(path.join(host.directory, folderConfigName));
  if (!isMember && args.backup === undefined) {
    refuseBackupSettings(parsed);
  }
  if (!isMember && args.coordinator === undefined) {
    refuseBucketSettings(parsed);
  }
  return { host, warnings: parsed.warnings };
}

/** Completes the arguments of a program, field by field. */
function withSettings(args: QuorateOptions, { values, given }: Parsed): QuorateOptions {
  const givenLimits = [...given].filter((name) => name in limitOptions).map((name) => [name, values[name]]);
  const coordinator = args.coordinator ?? (values.coordinator === 'bucket' ? 'bucket' : undefined);
  const hasBackup = args.backup !== undefined || given.has('backupTo') || given.has('seedFrom');
  return {
    ...args,
    name: args.name ?? values.nodeName,
    adminPassword: args.adminPassword ?? values.adminPassword,
    tls: overlay(tlsOf(values), args.tls),
    backup: hasBackup ? overlay(backupOf(values), args.backup) : undefined,
    coordinator,
    bucket: coordinator === undefined ? args.bucket : overlay(bucketOf(values), args.bucket),
    limits: overlay(Object.fromEntries(givenLimits), args.limits),
  };
}

function overlay<Fields extends object>(settings: Fields, args: Fields | undefined): Fields {
  const defined = Object.entries(args ?? {}).filter(([, value]) => value !== undefined);
  return { ...settings, ...Object.fromEntries(defined) };
}

/** With a bucket, a write must outlast a failover, because most programs end with its error. */
function defaultTimeoutOf({ coordinator, bucketLeaseMs }: Values): number {
  return coordinator === 'bucket' ? Math.round(bucketWriteWaitMs(bucketLeaseMs) / searchPart) : usualTimeoutMs;
}

/** The settings that were given, of those whose names begin with a prefix. */
function givenWith({ report }: Parsed, prefix: string): OptionReport[] {
  return report.filter(({ flag, source }) => flag.startsWith(prefix) && source !== 'default');
}

/** Names of the settings that say that a replica is meant. */
const replicaSettings = /^replication-(enabled$|primary-|forward-writes$|delay$|snapshot-schedule$)/;

/** Refuses the settings of a replica without its primary, which would make a second primary. @throws QuorateError INVALID_ARGUMENT */
function checkReplicaSettings(parsed: Parsed): void {
  const { replicationEnabled, replicationPrimaryHost } = parsed.values;
  if (replicationPrimaryHost !== undefined) {
    const names = /^replication-(delay|snapshot-schedule)$/;
    refuseSettings(parsed, names, 'for an application file', 'Remove it, or use a server; see docs/topologies.md.');
    if (replicationEnabled === false) {
      const hint = 'For a replica, remove it. For a primary, remove replication-primary-host.';
      refuseSettings(parsed, /^replication-enabled$/, 'with replication-primary-host', hint);
    }
  } else if (replicationEnabled !== false) {
    const hint =
      'For a replica, set replication-primary-host. For a primary, remove the setting, or set replication-enabled to false.';
    refuseSettings(parsed, replicaSettings, 'because replication-primary-host is missing', hint);
  }
}

/** Writes would seem to wait for replicas, and not do so. @throws QuorateError INVALID_ARGUMENT */
function refuseAckSettings(parsed: Parsed): void {
  const hint = 'Remove the setting, and choose the level for each database; see docs/acknowledgements.md.';
  refuseSettings(parsed, /^replication-sync-/, 'in a program', hint);
}

/** A program takes part in other clusters only through a folder that `quorate cluster` has prepared. @throws QuorateError INVALID_ARGUMENT */
function refuseOtherCoordinators(parsed: Parsed): void {
  const isUsable = ['none', 'bucket'].includes(parsed.values.coordinator);
  const names = isUsable ? /^(coordinator-dir|etcd-endpoints)$/ : /^coordinator$/;
  const hint = 'Remove the setting. For a cluster with etcd, see docs/embed.md.';
  refuseSettings(parsed, names, 'in a program, whose settings can only have the coordinator bucket', hint);
}

/** @throws QuorateError INVALID_ARGUMENT */
function checkBucketSettings(parsed: Parsed, configFile: string): void {
  const { coordinator, replicationPrimaryHost, backupTo } = parsed.values;
  if (coordinator === 'bucket' && replicationPrimaryHost !== undefined) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      'the coordinator bucket and replication-primary-host cannot be used together',
      {
        hint: 'With a bucket, the instances find each other.',
      },
    );
  }
  if (coordinator === 'bucket' && backupTo === undefined) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      'a bucket as coordinator needs both coordinator and the place of the backups',
      {
        hint: `Set QUORATE_BACKUP_TO, or check that ${configFile} was deployed and has backup-to.`,
      },
    );
  }
}

function tlsOf(values: Values): TlsOptions {
  const { tlsCert: cert, tlsKey: key, tlsCa: ca, tlsCaKey: caKey, tlsClientAuth, allowPlainText } = values;
  const { replicationTls: replication } = values;
  return { cert, key, ca, caKey, clientAuth: tlsClientAuth !== 'none', replication, allowPlainText };
}

function backupOf(values: Values): BackupOptions {
  return {
    to: values.backupTo,
    seedFrom: values.seedFrom,
    keyFile: values.backupKeyFile,
    testSchedule: values.backupTestSchedule,
    intervalMs: values.backupIntervalMs,
    snapshotIntervalMs: values.backupSnapshotIntervalMs,
    retentionMs: values.backupRetentionMs,
  };
}

function bucketOf(values: Values): BucketOptions {
  const { bucketAcks: acks, bucketLeaseMs: leaseMs, bucketRecover: recover, advertiseAddress, clusterSecret } = values;
  return { acks, leaseMs, recover, mustExist: values.bucketMustExist, advertiseAddress, clusterSecret };
}

function upstreamOf(values: Values): UpstreamOptions | undefined {
  const { replicationPrimaryHost: host, replicationPrimaryPort: port, replicationPrimaryDatabase: database } = values;
  const { replicationPrimaryUsername: username, replicationPrimaryPassword: password } = values;
  if (host === undefined) {
    return undefined;
  }
  if (username === undefined || password === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `the primary ${host} needs a user and a password`, {
      hint: 'Set replication-primary-username and replication-primary-password, or their variables; see docs/options.md.',
    });
  }
  return { host, port, database, username, password, forwardWrites: values.replicationForwardWrites ?? true };
}

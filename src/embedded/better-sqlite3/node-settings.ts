import process from 'node:process';
import {
  backupOptions,
  bucketOptions,
  bucketWriteWaitMs,
  clusterOptions,
  coordinatorOptions,
  databaseLimitOptions,
  delayOptions,
  nodeLimitOptions,
  nodeOptions,
  type OptionReport,
  parseOptions,
  replicationLimitOptions,
  replicationOptions,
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
  replicationForwardWrites: delayOptions.replicationForwardWrites,
  ...backupOptions,
  coordinator: coordinatorOptions.coordinator,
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
  /** About settings that have no effect, or another one than it seems. */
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
  requireHost(parsed, configFile);
  requireUsableCoordinator(parsed, configFile);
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
    warnings: [...parsed.warnings, ...unusedSettings(parsed)],
  };
}

/**
 * How the node of `Quorate.open` works: its arguments, and for what they leave open, the variables that application files have too.
 * @throws QuorateError INVALID_ARGUMENT
 */
export function readLibrarySettings(args: QuorateOptions): Pick<NodeSettings, 'host' | 'warnings'> {
  checkTypes(args);
  const parsed = read();
  if (parsed.values.replicationPrimaryHost !== undefined) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      'QUORATE_REPLICATION_PRIMARY_HOST cannot make a replica of Quorate.open',
      {
        hint: 'Remove the variable, and pass the address to quorate.replica(name, { host, username, password }).',
      },
    );
  }
  const names = parsed.report.filter(({ source }) => source !== 'default').map(({ source }) => source);
  const host = {
    ...hostOptions(withSettings(args, parsed)),
    replacedOptions: replacedOptionsOf(args),
    variables: Object.fromEntries(names.map((name) => [name, process.env[name]])),
  };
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

/**
 * Refuses the settings of a replica without its primary, which would make a second primary. Variables alone do not say that a replica is
 * meant, because all machines may get the same user and password.
 * @throws QuorateError INVALID_ARGUMENT
 */
function requireHost(parsed: Parsed, configFile: string): void {
  const { replicationEnabled, replicationPrimaryHost } = parsed.values;
  if (replicationPrimaryHost !== undefined || replicationEnabled === false) {
    return;
  }
  const inFile = givenWith(parsed, 'replication-primary-').filter(({ source }) => source === configFile);
  const [setting] = [...givenWith(parsed, 'replication-enabled'), ...inFile];
  if (setting !== undefined) {
    const message = `${setting.source} sets ${setting.flag} for a replica, but replication-primary-host is missing`;
    throw new QuorateError('INVALID_ARGUMENT', message, {
      hint: 'Set replication-primary-host. For a primary, remove the settings of a replica.',
      details: { option: 'replication-primary-host' },
    });
  }
}

/** The variable may be meant for a server on the same machine, so only the config file is checked. @throws QuorateError INVALID_ARGUMENT */
function requireUsableCoordinator(parsed: Parsed, configFile: string): void {
  const { coordinator, replicationPrimaryHost, backupTo } = parsed.values;
  const isInFile = givenWith(parsed, 'coordinator').some(({ source }) => source === configFile);
  if (isInFile && coordinator !== 'bucket' && coordinator !== 'none') {
    throw new QuorateError('INVALID_ARGUMENT', `${configFile} can only have the coordinator bucket`, {
      hint: 'For a cluster with etcd, see docs/better-sqlite3.md.',
    });
  }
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

/** Warnings about settings that are ignored because of another one. */
function unusedSettings(parsed: Parsed): string[] {
  const { replicationEnabled, replicationPrimaryHost, backupTo, seedFrom } = parsed.values;
  const warnings: string[] = [];
  const [ofReplica] = [...givenWith(parsed, 'replication-primary-'), ...givenWith(parsed, 'replication-forward-')];
  if (ofReplica !== undefined && replicationPrimaryHost === undefined && replicationEnabled === undefined) {
    warnings.push(`${ofReplica.source}: ${ofReplica.flag} has no effect. For a replica, set replication-primary-host.`);
  }
  if (replicationEnabled === false && replicationPrimaryHost !== undefined) {
    warnings.push('"replication-enabled": false has no effect: with replication-primary-host, the file is a replica.');
  }
  const [ofBackup] = givenWith(parsed, 'backup-');
  if (ofBackup !== undefined && backupTo === undefined && seedFrom === undefined) {
    warnings.push(`${ofBackup.source}: ${ofBackup.flag} has no effect. For a backup, set backup-to.`);
  }
  // One value of `bucket-must-exist` can serve all programs of an environment, with or without a bucket.
  const ofBucket = givenWith(parsed, 'bucket-').find(({ flag }) => flag !== 'bucket-must-exist');
  if (ofBucket !== undefined && parsed.values.coordinator !== 'bucket') {
    warnings.push(`${ofBucket.source}: ${ofBucket.flag} has no effect. To use a bucket, set coordinator to bucket.`);
  }
  return warnings;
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

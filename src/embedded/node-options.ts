import path from 'node:path';
import { checkOptions, flag, milliseconds, type OptionRules, object, oneOf, text, texts } from '../api/interface.ts';
import {
  backupOptions,
  bucketOptions,
  bucketWriteWaitMs,
  databaseLimitOptions,
  limitValues,
  nodeLimitOptions,
  type OptionValues,
  replicationLimitOptions,
} from '../config/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import type { Logger } from '../runtime/interface.ts';
import { port } from './option-rules.ts';

const limitOptions = { ...databaseLimitOptions, ...nodeLimitOptions, ...replicationLimitOptions } as const;

/** All limits of a node: the options of docs/options.md in camelCase, in milliseconds and bytes. */
export type Limits = OptionValues<typeof limitOptions>;

/** Limits to override. */
export type GivenLimits = { readonly [K in keyof Limits]?: Limits[K] | undefined };

export interface QuorateOptions {
  /** Data folder of the node; created if missing. Several processes can use it: see docs/embed.md. */
  readonly directory: string;
  /** Display name of the node. Default: the stored name, initially the host name. */
  readonly name?: string | undefined;
  /** Overrides for the default limits; see docs/options.md. */
  readonly limits?: GivenLimits | undefined;
  /** Receives the node's log messages. Default: only failures that last are reported, with `process.emitWarning`. */
  readonly logger?: Logger | undefined;
  /** Serve the databases over gRPC, so that other nodes and clients can connect. Default: no network. */
  readonly listen?: ListenOptions | undefined;
  /**
   * Password of the user `admin` for remote clients; replaces the stored one. If a node listens for the first time without it,
   * a password is generated: see `generatedPassword`.
   */
  readonly adminPassword?: string | undefined;
  /** Certificates for incoming connections and for upstreams. Default: plain text, allowed only on this machine. */
  readonly tls?: TlsOptions | undefined;
  /** Back up the node's databases continuously, and copy replicas from backups. Default: neither. */
  readonly backup?: BackupOptions | undefined;
  /**
   * Elect the primary in the first place of `backup`: a new folder is restored from there, and two instances never write at the same time.
   * See docs/bucket.md. Default: no coordinator.
   */
  readonly coordinator?: 'bucket' | undefined;
  /** Settings for `coordinator: 'bucket'`. */
  readonly bucket?: BucketOptions | undefined;
  /**
   * The node belongs to a cluster with automatic failover: see docs/embed.md. A folder that `quorate cluster` has prepared needs no option,
   * but with this one, a machine that has lost its disk never starts as an empty node of its own.
   */
  readonly cluster?: ClusterOptions | undefined;
}

/** How a node with a new folder joins a cluster. Ignored as soon as it has joined. */
export interface ClusterOptions {
  /** Address of any of its nodes: `HOST`, or `HOST:PORT` with the HTTP port. Default: a new folder is refused. */
  readonly join?: string | undefined;
  /** Made by `quorate cluster token`. */
  readonly token?: string | undefined;
  /** File with the token, instead of `token`. */
  readonly tokenFile?: string | undefined;
  /** Options of the new node, which its `quorate.json` keeps: those of docs/options.md, such as `{ 'advertise-address': '10.0.0.4' }`. */
  readonly options?: Readonly<Record<string, string | number | boolean>> | undefined;
}

/** How one or two instances share a bucket; docs/bucket.md explains them. */
export interface BucketOptions {
  /** What the writes of new databases wait for. Default `bucket`, or `quorum` in a prefix that began with it. */
  readonly acks?: 'quorum' | 'bucket' | 'async' | undefined;
  /** Milliseconds for which a dead primary is waited for, set at the first start. Default 6000. */
  readonly leaseMs?: number | undefined;
  /** For one start after both machines or the bucket were lost. Default false. */
  readonly recover?: boolean | undefined;
  /** Refuse to start if the prefix has no databases yet; false creates it. Default: true, unless the node has data to upload. */
  readonly mustExist?: boolean | undefined;
  /** Address under which another instance reaches this one. Default: that of `listen`, or the first one of this machine. */
  readonly advertiseAddress?: string | undefined;
  /** Secret of at least 32 characters with which the instances recognize each other. Default: one that is kept in the bucket. */
  readonly clusterSecret?: string | undefined;
}

/** Continuous backups; docs/backups.md explains them. */
export interface BackupOptions {
  /** Places: `s3://BUCKET/PREFIX` or `file:///FOLDER`. Required without `seedFrom`. */
  readonly to?: string | readonly string[] | undefined;
  /** File with the key that encrypts the backups: 32 bytes, also in hexadecimal or base64. Default: no encryption. */
  readonly keyFile?: string | undefined;
  /** Milliseconds from a commit to the start of its upload. Default 500. */
  readonly intervalMs?: number | undefined;
  /** Milliseconds between two copies of the whole database. Default: a day. */
  readonly snapshotIntervalMs?: number | undefined;
  /** Milliseconds for which every transaction can be restored. Default: 30 days. */
  readonly retentionMs?: number | undefined;
  /** When each backup is restored for a test: `every 7d`, or a cron expression such as `0 3 * * 0`. Default: never. */
  readonly testSchedule?: string | undefined;
  /** Place of backups from which new replicas are copied instead of from their primary. Default: none. */
  readonly seedFrom?: string | undefined;
}

/** Paths of PEM files. Changed files are reloaded without a restart; see docs/security.md. */
export interface TlsOptions {
  /** Certificate of this node with its chain. If set, the node accepts only TLS connections. */
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
  /** CA certificates used to verify upstreams and clients. Default: the system's CAs. */
  readonly ca?: string | undefined;
  /** Private key of the first authority in `ca`. With it, the node creates the files `cert` and `key`, and renews them in time. */
  readonly caKey?: string | undefined;
  /** Require clients to present a certificate issued by `ca`. Default false. */
  readonly clientAuth?: boolean | undefined;
  /** Connect to upstreams over TLS. Default: true if `cert` or `ca` is set. */
  readonly replication?: boolean | undefined;
  /** Allow unencrypted connections to and from other machines. Default false. */
  readonly allowPlainText?: boolean | undefined;
}

export interface ListenOptions {
  /** Address to listen on. Default 127.0.0.1. */
  readonly host?: string | undefined;
  /** Port; 0 picks a free one. Default 3322. */
  readonly port?: number | undefined;
}

/** Options passed to the node's thread. */
export interface HostOptions extends Pick<QuorateOptions, 'name' | 'listen' | 'adminPassword' | 'tls' | 'cluster'> {
  /** Absolute path. */
  readonly directory: string;
  /** Names of options that the config file of a cluster's node has instead. */
  readonly replacedOptions: readonly string[];
  /** The variables that were read. They replace options of that file, as they do for a server. */
  readonly variables?: Readonly<Record<string, string | undefined>>;
  readonly limits: Limits;
  readonly backup: OptionValues<typeof backupOptions> | undefined;
  /** Set if the directory is that of a single application file: the name that a new database for it gets. */
  readonly ownName?: string | undefined;
  /** Whether other files can have a database of that name in the same backup target. */
  readonly sharesBackupTarget?: boolean | undefined;
  /** See `NodeOptions`. */
  readonly requiredDatabase?: string | undefined;
  readonly hasOnlyReplicas?: boolean | undefined;
  /** Set if the coordinator is a bucket. */
  readonly bucket?:
    | (OptionValues<typeof bucketOptions> & Pick<BucketOptions, 'advertiseAddress' | 'clusterSecret'>)
    | undefined;
}

const nodeRules: OptionRules<QuorateOptions> = {
  directory: text,
  name: text,
  adminPassword: text,
  limits: object,
  logger: object,
  listen: object,
  tls: object,
  backup: object,
  coordinator: oneOf('bucket'),
  bucket: object,
  cluster: object,
};
/** Options that no config file has. */
const ofApplication: ReadonlySet<string> = new Set(['directory', 'logger', 'cluster']);
const clusterRules: OptionRules<ClusterOptions> = { join: text, token: text, tokenFile: text, options: object };
const bucketRules: OptionRules<BucketOptions> = {
  acks: oneOf('quorum', 'bucket', 'async'),
  leaseMs: milliseconds,
  recover: flag,
  mustExist: flag,
  advertiseAddress: text,
  clusterSecret: text,
};
const listenRules: OptionRules<ListenOptions> = { host: text, port };
const tlsRules: OptionRules<TlsOptions> = {
  cert: text,
  key: text,
  ca: text,
  caKey: text,
  clientAuth: flag,
  replication: flag,
  allowPlainText: flag,
};
const backupRules: OptionRules<BackupOptions> = {
  to: {
    accepts: (value) => text.accepts(value) || texts.accepts(value),
    hint: 'Use a string, or an array of strings.',
  },
  keyFile: text,
  testSchedule: text,
  seedFrom: text,
  intervalMs: milliseconds,
  snapshotIntervalMs: milliseconds,
  retentionMs: milliseconds,
};

/** Refuses unknown options and values of a wrong type. @throws QuorateError INVALID_ARGUMENT */
export function checkTypes(options: QuorateOptions): void {
  checkOptions(options, nodeRules);
  checkOptions(options.listen, listenRules);
  checkOptions(options.tls, tlsRules);
  checkOptions(options.backup, backupRules);
  checkOptions(options.bucket, bucketRules);
  checkOptions(options.cluster, clusterRules);
}

/** Validates the options and fills in defaults. @throws QuorateError INVALID_ARGUMENT */
export function hostOptions(options: QuorateOptions): HostOptions {
  checkTypes(options);
  const { directory, name, listen, adminPassword, tls, backup, cluster } = options;
  if (!directory) {
    throw new QuorateError('INVALID_ARGUMENT', 'Quorate.open needs a directory', {
      hint: "Pass the data folder of this node: Quorate.open({ directory: './data' }).",
    });
  }
  const bucket = bucketValues(options);
  const { groupWriteWaitMs = bucket && bucketWriteWaitMs(bucket.bucketLeaseMs) } = options.limits ?? {};
  return {
    directory: path.resolve(directory),
    replacedOptions: replacedOptionsOf(options),
    name,
    listen,
    adminPassword,
    tls,
    cluster,
    limits: limitValues(limitOptions, { ...options.limits, groupWriteWaitMs }),
    backup: backup && backupValues(backup),
    bucket,
  };
}

/** See `HostOptions.replacedOptions`. */
export function replacedOptionsOf(options: QuorateOptions): string[] {
  return Object.keys(nodeRules).filter(
    (key) => !ofApplication.has(key) && options[key as keyof QuorateOptions] !== undefined,
  );
}

/** The backup target in which a node holds a lease, if it does. */
export function leaseUrlOf({ bucket, backup }: HostOptions): string | undefined {
  return bucket && backup?.backupTo?.split(',')[0];
}

/** @throws QuorateError INVALID_ARGUMENT */
function bucketValues({ coordinator, bucket, backup }: QuorateOptions): HostOptions['bucket'] {
  if (coordinator === undefined && bucket === undefined) {
    return undefined;
  }
  if (coordinator === undefined || backup?.to === undefined) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      'a bucket as coordinator needs both coordinator and the place of the backups',
      {
        hint: "Pass coordinator: 'bucket' and backup: { to: 's3://BUCKET/PREFIX' }, or set QUORATE_COORDINATOR and QUORATE_BACKUP_TO; see docs/bucket.md.",
      },
    );
  }
  const { acks, leaseMs, recover = false, mustExist, advertiseAddress, clusterSecret } = bucket ?? {};
  const { bucketLeaseMs } = limitValues(bucketOptions, { bucketLeaseMs: leaseMs });
  return {
    bucketAcks: acks,
    bucketLeaseMs,
    bucketRecover: recover,
    bucketMustExist: mustExist,
    advertiseAddress,
    clusterSecret,
  };
}

function backupValues({ to, keyFile, testSchedule, seedFrom, ...times }: BackupOptions) {
  const durations = {
    backupIntervalMs: times.intervalMs,
    backupSnapshotIntervalMs: times.snapshotIntervalMs,
    backupRetentionMs: times.retentionMs,
  };
  return {
    ...limitValues(backupOptions, durations),
    // Without any place, this is refused, so that a missing setting cannot disable backups silently.
    backupTo: to === undefined && seedFrom !== undefined ? undefined : [to].flat().join(','),
    backupKeyFile: keyFile,
    backupTestSchedule: testSchedule,
    seedFrom,
  };
}

/** Maps the library's TLS options to those of a node. */
export function tlsSettings({ cert, key, ca, caKey, clientAuth, replication, allowPlainText }: TlsOptions = {}) {
  return {
    tlsCert: cert,
    tlsKey: key,
    tlsCa: ca,
    tlsCaKey: caKey,
    tlsClientAuth: clientAuth === true ? ('grpc' as const) : ('none' as const),
    replicationTls: replication,
    allowPlainText: allowPlainText === true,
  };
}

import { databaseLimitOptions, hranaOptions, nodeLimitOptions, replicationLimitOptions } from './limit-options.ts';
import { defineOptions, option } from './option.ts';
import { day, hour, mebibyte, second } from './units.ts';

export const defaultPort = 3322;

export const nodeOptions = defineOptions('Node', {
  config: option.path(
    { placeholder: 'FILE' },
    'JSON file with options, named like the flags (default: quorate.json in the data directory, if it exists).',
  ),
  dir: option.path({ placeholder: 'DIR', default: './data' }, 'Data directory of this node; created if missing.'),
  nodeName: option.string('Display name of this node (default: host name).'),
  address: option.address(
    { default: '127.0.0.1' },
    'Address to listen on. Without it, "quorate cluster create" and "join" save 0.0.0.0, for all addresses, instead of the default.',
  ),
  port: option.integer({ default: defaultPort, max: 65_535 }, 'gRPC port; 0 picks a free one.'),
  httpPort: option.integer(
    { default: 3380, max: 65_535 },
    'HTTP port for libSQL clients, health checks, status and metrics; 0 picks a free one.',
  ),
  httpDatabase: option.string(
    { placeholder: 'NAME' },
    'Database for HTTP requests whose URL names none (default: defaultdb, if the server has no other database).',
  ),
  transactionMode: option.choice(
    { choices: ['deferred', 'immediate'], default: 'deferred' },
    'When a plain BEGIN takes the write lock. deferred: at the first write, which fails with SQLITE_BUSY if data that the transaction read has changed. immediate: at the first statement, so read-only transactions also block writers.',
  ),
  adminPassword: option.string(
    { secret: true },
    'Password of the user admin, set at the first start and whenever this value changes. Without it, one is generated and written to the file initial-admin-password in the data directory.',
  ),
  logLevel: option.choice(
    { choices: ['debug', 'info', 'warn', 'error', 'silent'], default: 'info' },
    'Minimum log level.',
  ),
});

/**
 * How a database follows another one. `server` takes these options for the whole server, `database create` and
 * `database update` for one database. The aliases are older names.
 */
export const replicationOptions = defineOptions('Replication', {
  replicationEnabled: option.boolean(
    'Follow the primary. A replica without this option is fed by "quorate replicate".',
  ),
  replicationPrimaryHost: option.address(
    { aliases: ['replication-master-address'] },
    'Host of the primary (default: this node, if only its database is given).',
  ),
  replicationPrimaryPort: option.integer(
    { default: defaultPort, min: 1, max: 65_535, aliases: ['replication-master-port'] },
    'gRPC port of the primary.',
  ),
  replicationPrimaryDatabase: option.string(
    { aliases: ['replication-master-database'] },
    'Database of the primary to follow (default: the same name).',
  ),
  replicationPrimaryUsername: option.string(
    { aliases: ['replication-follower-username'] },
    'User on the primary with replication or admin permission on that database.',
  ),
  replicationPrimaryPassword: option.string(
    { secret: true, aliases: ['replication-follower-password'] },
    'Password of that user. Other users of this machine can see flags; prefer the file or the variable.',
  ),
});

/** How the replica of one database treats received records and writes. */
export const delayOptions = defineOptions('Replication', {
  replicationForwardWrites: option.boolean(
    'Forward writes from this replica to its primary, as the replication user. Without it, they are refused.',
  ),
  replicationDelayMs: option.duration(
    'How long this replica waits before it applies a transaction, which it stores on disk immediately; 0ms for no delay.',
  ),
  replicationSnapshotSchedule: option.string(
    { placeholder: 'SCHEDULE' },
    'Refresh this replica at intervals instead of continuously: "every 15m", or a cron expression such as "0 3 * * *"; off disables the schedule.',
  ),
});

/** How a server with `--replication-enabled` follows all databases of another server. */
export const wholeServerOptions = defineOptions('Replication', {
  replicationInclude: option.string(
    { placeholder: 'PATTERNS', default: '*' },
    'Databases to follow, comma-separated; * matches any text. systemdb is always included.',
  ),
  replicationExclude: option.string({ placeholder: 'PATTERNS' }, 'Databases not to follow, in the same format.'),
  replicationDiscoveryIntervalMs: option.duration(
    { default: 2_000, min: 50, max: 60 * 60 * 1000 },
    'How often to look for new databases on the other server.',
  ),
});

/** What writes to one database wait for before they are acknowledged. */
export const syncOptions = defineOptions('Acknowledgements', {
  replicationSyncEnabled: option.boolean(
    'Make writes wait for replicas: the same as level sync; false is the same as async.',
  ),
  replicationSyncLevel: option.choice(
    { choices: ['async', 'sync', 'quorum', 'applied'], preferredFlag: 'acks' },
    'When a write is acknowledged. async: without waiting for replicas. sync: once replicas have it on disk. quorum: once a majority of this node and the named members has it on disk. applied: once replicas have also applied it.',
  ),
  replicationSyncAcks: option.integer(
    { min: 1, max: 100 },
    'Number of replicas that must acknowledge at levels sync and applied (default: 1).',
  ),
  replicationSyncMembers: option.string(
    { placeholder: 'NAMES' },
    'Replicas whose acknowledgements are counted, by name or ID, comma-separated; * for all.',
  ),
  replicationSyncWhenShort: option.choice(
    { choices: ['block', 'degrade'] },
    'While too few replicas acknowledge: block makes writes wait; degrade switches to async after a while, and back when enough replicas return.',
  ),
  replicationSyncDegradeAfterMs: option.duration(
    { min: 0 },
    'How long writes wait before the database switches to async (default: 10s).',
  ),
  replicationSyncTimeoutMs: option.duration(
    { min: 1 },
    'How long a client waits for acknowledgements before it gets COMMIT_IN_DOUBT, or for replicas to connect before it gets QUORUM_UNAVAILABLE (default: 30s).',
  ),
});

/** How a node takes part in groups. */
export const clusterOptions = defineOptions('Replication groups', {
  clusterSecret: option.string(
    { secret: true },
    'Secret shared by all nodes; at least 32 characters. Required for replication groups.',
  ),
  join: option.boolean(
    { default: false },
    'Join the cluster at the first start: all databases get automatic failover. The first node creates the cluster. Members ignore this option.',
  ),
  nodeLease: option.boolean(
    { default: true },
    'Use one lease for all primaries on this node. If disabled, each open database sends its own heartbeat, as earlier versions require.',
  ),
  advertiseAddress: option.address(
    'Address that other nodes and clients use to reach this node (default: the listen address or, for 0.0.0.0, the local address used to reach etcd).',
  ),
  onRoleChange: option.string(
    { placeholder: 'COMMAND' },
    "Shell command run when a group's primary changes; details are in QUORATE_* variables.",
  ),
  roleChangeWebhook: option.string(
    { placeholder: 'URL', secret: true },
    'URL that receives the same details as JSON (POST).',
  ),
  zone: option.string({ placeholder: 'NAME' }, 'Zone of this node; clients can prefer nodes in their own zone.'),
});

/** Where the primary is elected. */
export const coordinatorOptions = defineOptions('Coordinator', {
  coordinator: option.choice(
    { choices: ['none', 'local', 'etcd', 'managed', 'bucket'], default: 'none' },
    'Coordinator for electing the primary. none: no elections. local: a shared directory. etcd: an external etcd. managed: etcd run by the nodes (see "quorate cluster create"). bucket: the first --backup-to target, from which an empty data directory is also restored.',
  ),
  coordinatorDir: option.path(
    { placeholder: 'DIR' },
    'For --coordinator local: directory on a local disk, shared by all nodes of this machine. Created if missing.',
  ),
  coordinatorTimeoutMs: option.duration(
    { default: 2 * second, min: 100, max: 60 * second },
    'Time limit for a request to the coordinator, including attempts on other etcd members.',
  ),
  etcdEndpoints: option.string(
    { placeholder: 'LIST' },
    'Client URLs of the etcd members, comma-separated: http://HOST:PORT, or https://HOST:PORT for TLS.',
  ),
  etcdUsername: option.string('etcd user, if etcd requires authentication.'),
  etcdPassword: option.string({ secret: true }, 'Password of the etcd user.'),
  etcdCa: option.path({ placeholder: 'FILE' }, 'CA certificates that verify etcd (PEM; default: those of the system).'),
  etcdCert: option.path({ placeholder: 'FILE' }, 'Client certificate for etcd (PEM, with its chain).'),
  etcdKey: option.path({ placeholder: 'FILE' }, 'Private key of the client certificate (PEM).'),
  etcdPrefix: option.string(
    { default: '/quorate/' },
    'Prefix of all keys in etcd. Quorate clusters that share an etcd cluster need different prefixes.',
  ),
  etcdClientPort: option.integer(
    { default: 2379, min: 1, max: 65_535 },
    'For --coordinator managed: etcd client port on this node.',
  ),
  etcdPeerPort: option.integer(
    { default: 2380, min: 1, max: 65_535 },
    'For --coordinator managed: etcd peer port on this node.',
  ),
  etcdMembers: option.choice(
    { choices: ['3', '5'], default: '3' },
    'For --coordinator managed: maximum number of nodes that run etcd. Five tolerate the loss of two.',
  ),
});

/** One or two machines whose coordinator is the bucket of their backups. */
export const bucketOptions = defineOptions('Bucket as coordinator', {
  bucketAcks: option.choice(
    { choices: ['quorum', 'bucket', 'async'], preferredFlag: 'acks' },
    'For --coordinator bucket: where a write must be stored before it is acknowledged. Applies only to new databases. bucket: in the bucket. quorum: on both nodes, or in the bucket while only one runs; requires persistent disks that fail independently. async: on the primary only. Default: bucket, or quorum if the prefix was created with it.',
  ),
  bucketLeaseMs: option.duration(
    { default: 6 * second, min: second, max: 60 * second },
    'Time before an unresponsive primary is replaced; set at the first start. Each node writes three objects per lease period.',
  ),
  bucketRecover: option.boolean(
    { default: false },
    'Disaster recovery, for one start: continue from the bucket if both nodes are lost, or from this data directory if the bucket is lost.',
  ),
  bucketMustExist: option.boolean(
    'Refuse to start if the prefix has no databases yet, so that a wrong address never leads to an empty database. Set it to false to create a prefix. Default: true, unless the node has data to upload.',
  ),
});

/** How long a write waits for a primary by default, in milliseconds: longer than a failover takes with this lease. */
export function bucketWriteWaitMs(leaseMs: number): number {
  return 2 * leaseMs + 8 * second;
}

/** Continuous backups: of all databases of a server, or of a command's target. */
export const backupOptions = defineOptions('Backups', {
  backupTo: option.string(
    { placeholder: 'LIST' },
    'Back up all databases continuously to these targets, comma-separated: s3://BUCKET/PREFIX or file:///DIRECTORY. none: no backups, even in a cluster that has them.',
  ),
  backupKeyFile: option.path(
    { placeholder: 'FILE' },
    'File with the backup encryption key: 32 bytes, raw, hexadecimal or base64. Keep a copy elsewhere; backups cannot be restored without it.',
  ),
  backupIntervalMs: option.duration(
    { default: 500, min: 10, max: hour },
    'Delay between a commit and its upload. Commits in this interval are uploaded together.',
  ),
  backupSnapshotIntervalMs: option.duration(
    { default: day, min: second },
    'Maximum interval between full snapshots of a changed database. Heavy write traffic triggers them earlier, to keep restores fast.',
  ),
  backupRetentionMs: option.duration(
    { default: 30 * day, min: second, max: 10 * 365 * day, isRetention: true },
    'Retention period for point-in-time restore.',
  ),
  backupTestSchedule: option.string(
    { placeholder: 'SCHEDULE' },
    'Schedule for test restores, which compare each backup with its database: "every 7d", or a cron expression such as "0 3 * * 0".',
  ),
  seedFrom: option.string(
    { placeholder: 'URL' },
    'Seed new replicas on this server from the backups at this URL instead of from their primary.',
  ),
});

/** Limits of users and tokens, and the audit log of a node. */
export const securityOptions = defineOptions('Users, tokens and the audit log', {
  tokenTtlMs: option.duration({ default: day, min: 60_000, max: 365 * day }, 'Default lifetime of logins and tokens.'),
  maxTokenTtlMs: option.duration(
    { default: 365 * day, min: 60_000, max: 10 * 365 * day },
    'Maximum lifetime of a token. Keys are kept for as long after a rotation.',
  ),
  maxUsers: option.integer(
    { default: 10_000, min: 1, max: 100_000 },
    'Maximum number of users; more are refused with OVERLOADED.',
  ),
  maxRevokedTokens: option.integer(
    { default: 10_000, min: 1, max: 1_000_000 },
    'Maximum number of individually revoked tokens that have not expired; more are refused with OVERLOADED.',
  ),
  metricsAccess: option.choice(
    { choices: ['open', 'token', 'all'], default: 'open' },
    'What /metrics shows without a token: the metrics of the node as a whole, nothing, or everything, with the names of databases, replicas and nodes. A token with read permission on every database always gets everything.',
  ),
  probeDatabases: option.string(
    { placeholder: 'LIST' },
    'Databases that health checks may ask for without a token, besides the built-in ones; * for all. Anybody can find out whether these exist.',
  ),
  auditFileBytes: option.bytes(
    { default: 16 * mebibyte, min: 64 * 1024, max: 1024 * mebibyte },
    'Size at which a new audit log file begins.',
  ),
  auditFiles: option.integer(
    { default: 16, min: 1, max: 10_000 },
    'Number of audit log files to keep; the oldest is deleted.',
  ),
});

/** TLS for incoming connections and for following other servers. */
export const tlsOptions = defineOptions('TLS', {
  tlsCert: option.path(
    { placeholder: 'FILE' },
    'Certificate of this server (PEM, with its chain). Turns on TLS for gRPC and HTTP.',
  ),
  tlsKey: option.path({ placeholder: 'FILE' }, 'Private key of the certificate (PEM).'),
  tlsCa: option.path(
    { placeholder: 'FILE' },
    'CA certificates that verify other servers and clients (PEM; default: those of the system).',
  ),
  tlsCaKey: option.path(
    { placeholder: 'FILE' },
    'Private key of the first authority in --tls-ca (PEM). With it, the server creates the files of --tls-cert and --tls-key, and renews them in time.',
  ),
  tlsNames: option.string(
    'With --tls-ca-key: more names for the certificate of this server, comma-separated, such as those of a load balancer.',
  ),
  tlsClientAuth: option.choice(
    { choices: ['none', 'grpc', 'all'], default: 'none' },
    'Who must present a certificate signed by --tls-ca: nobody, gRPC clients, or all clients.',
  ),
  tlsReloadIntervalMs: option.duration(
    { default: 10_000, min: 100, max: 24 * 60 * 60 * 1000 },
    'How often to check the certificate files for changes. New connections use the new certificate.',
  ),
  replicationTls: option.boolean(
    'Use TLS to follow other servers, with the certificate of this one (default: on if --tls-cert or --tls-ca is given).',
  ),
  allowPlainText: option.boolean(
    { default: false },
    'Allow unencrypted connections to and from other machines. Passwords and data can be intercepted.',
  ),
});

/** OpenTelemetry spans. The libraries are loaded only with an endpoint. */
export const tracingOptions = defineOptions('Tracing', {
  tracingEndpoint: option.string(
    { placeholder: 'URL', variables: ['OTEL_EXPORTER_OTLP_ENDPOINT'] },
    'OpenTelemetry collector that receives spans over OTLP/HTTP, such as http://127.0.0.1:4318. Without it, tracing is off.',
  ),
  tracingServiceName: option.string(
    { default: 'quorate', variables: ['OTEL_SERVICE_NAME'] },
    'service.name of the spans.',
  ),
  tracingSampleRatio: option.fraction(
    { default: 1 },
    'Share of requests to trace. Requests with a traceparent header follow the decision of their sender.',
  ),
  tracingQueueLimit: option.integer(
    { default: 2_048, min: 1, max: 1_000_000 },
    'Maximum number of spans waiting for the collector; more are dropped and counted.',
  ),
  tracingIntervalMs: option.duration({ default: second, min: 1 }, 'How long to collect spans before sending them.'),
  tracingTimeoutMs: option.duration(
    { default: 3 * second, min: 1 },
    'Time limit for sending spans to the collector, retries included. Delays a shutdown by at most this long.',
  ),
});

/** Options that a config file of a cluster keeps in the same way. */
const tuningOptions = {
  ...tracingOptions,
  ...databaseLimitOptions,
  ...nodeLimitOptions,
  ...hranaOptions,
  ...replicationLimitOptions,
} as const;

/** All options of `quorate server`. */
export const serverOptions = {
  ...nodeOptions,
  ...replicationOptions,
  ...wholeServerOptions,
  ...clusterOptions,
  ...backupOptions,
  ...securityOptions,
  ...tlsOptions,
  ...coordinatorOptions,
  ...bucketOptions,
  ...tuningOptions,
} as const;

const { config: _config, ...ownNodeOptions } = nodeOptions;
const { join: _join, clusterSecret: _clusterSecret, ...ownClusterOptions } = clusterOptions;
const { etcdClientPort, etcdPeerPort, etcdMembers, coordinatorTimeoutMs } = coordinatorOptions;

/** Options of a node in a cluster that its config file keeps. */
export const storedOptions = {
  ...ownNodeOptions,
  ...ownClusterOptions,
  etcdClientPort,
  etcdPeerPort,
  etcdMembers,
  coordinatorTimeoutMs,
  ...backupOptions,
  ...securityOptions,
  ...tlsOptions,
  ...tuningOptions,
} as const;

/** The options of a node, and the replication options of a new database. */

import type { CoordinatorSettings } from '../../../cluster/interface.ts';
import type {
  backupOptions,
  bucketOptions,
  clusterOptions,
  DatabaseLimits,
  nodeLimitOptions,
  OptionReport,
  OptionValues,
  ReplicationLimits,
  securityOptions,
} from '../../../config/interface.ts';
import type { DataThreads } from '../../../database/interface.ts';
import type { AckSettings } from '../../../proto/interface.ts';
import type { TlsSettings } from '../../../tls/interface.ts';

/** Replication options of the server: which server its databases follow, including `systemdb`. */
export interface NodeReplicationOptions {
  readonly enabled: boolean | undefined;
  readonly host: string | undefined;
  readonly port: number | undefined;
  /** The database that `defaultdb` follows; `systemdb` follows the upstream's `systemdb`. */
  readonly database: string | undefined;
  readonly username: string | undefined;
  readonly password: string | undefined;
  /** Comma-separated patterns of the databases to follow; all when absent. */
  readonly include?: string | undefined;
  /** Comma-separated patterns of the databases not to follow. */
  readonly exclude?: string | undefined;
  /** Milliseconds between checks for new databases on the followed server. Default 2000. */
  readonly discoveryIntervalMs?: number | undefined;
}

export interface ClusterSettings
  extends OptionValues<typeof clusterOptions>,
    OptionValues<typeof bucketOptions>,
    CoordinatorSettings {}

export type NodeLimits = OptionValues<typeof nodeLimitOptions>;

export type BackupOptions = OptionValues<typeof backupOptions>;

export interface NodeOptions {
  /** Data folder; created if missing. */
  readonly directory: string;
  /** Display name of the node. Default: the stored name. */
  readonly name?: string | undefined;
  /** The address on which its endpoints will listen; undefined without any. */
  readonly host?: string | undefined;
  /** Database for HTTP requests that name none. Default: `defaultdb`, if there are no other databases. */
  readonly httpDatabase?: string | undefined;
  /** Whether a plain BEGIN takes the write lock at its first write or at its first statement. Default: `deferred`. */
  readonly transactionMode?: 'deferred' | 'immediate' | undefined;
  readonly adminPassword?: string | undefined;
  readonly security: SecurityLimits;
  /** Settings for groups, which are disabled if absent. */
  readonly cluster?: ClusterSettings | undefined;
  /** Called when the role of this node in a group has changed, or the group has another primary. */
  readonly onRole?: ((event: RoleEvent) => void) | undefined;
  /** Data threads that it shares with other nodes of its thread. Default: its own. */
  readonly threads?: DataThreads | undefined;
  /** With a bucket: a database without which the node refuses to start, before it has changed anything. */
  readonly requiredDatabase?: string | undefined;
  /** Whether the program's databases follow a primary, so that an empty data directory is no sign of lost data. Default: false. */
  readonly hasOnlyReplicas?: boolean | undefined;
  /** Continuous backups; none if absent. */
  readonly backup?: Partial<BackupOptions> | undefined;
  readonly tls: TlsSettings;
  readonly replication: NodeReplicationOptions;
  /** Whether a replica follows another member of its upstream's group when the upstream is gone. Default false. */
  readonly followsGroups?: boolean | undefined;
  readonly limits: NodeLimits;
  readonly databaseLimits: DatabaseLimits;
  readonly replicationLimits: ReplicationLimits;
  /** Report of these options for super-admins, with secrets hidden; empty if absent. */
  readonly settings?: readonly OptionReport[] | undefined;
}

/** Options for creating a database; an empty string or 0 means "not given". */
export interface FollowRequest {
  readonly role: string;
  readonly enabled: boolean;
  readonly host: string;
  readonly port: number;
  readonly database: string;
  readonly username: string;
  readonly password: string;
  readonly acks?: AckSettings | undefined;
  /** Replication delay in milliseconds; none if absent or 0. */
  readonly delayMs?: number | undefined;
  /** See `parseSchedule`; the replica is replicated continuously if absent, empty or `off`. */
  readonly snapshotSchedule?: string | undefined;
  /** Whether a replica forwards writes to its primary. */
  readonly forwardWrites?: boolean | undefined;
  /** Node id of the followed server if the database is created by following a whole server. */
  readonly followed?: string | undefined;
  /** Id of the database's group. */
  readonly group?: string | undefined;
}

/** Options for a standalone primary. */
export const standalonePrimary: FollowRequest = {
  role: 'primary',
  enabled: false,
  host: '',
  port: 0,
  database: '',
  username: '',
  password: '',
};

/** For callers without replication options. */
export const noReplication: NodeOptions['replication'] = {
  enabled: undefined,
  host: undefined,
  port: undefined,
  database: undefined,
  username: undefined,
  password: undefined,
};

export type SecurityLimits = OptionValues<typeof securityOptions>;

/** Event: the role of this node in a group, or the group's primary, has changed. */
export interface RoleEvent {
  readonly database: string;
  /** Role of this node; `none` while no primary is known. */
  readonly role: 'primary' | 'replica' | 'none';
  readonly term: number;
  /** Name of the primary; empty if there is none. */
  readonly primary: string;
}

/** Whether the node can be a member of groups. */
export function hasCoordinator({ cluster }: Pick<NodeOptions, 'cluster'>): boolean {
  return cluster !== undefined && cluster.coordinator !== 'none';
}

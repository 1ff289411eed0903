/**
 * What the databases of a node get from the node: shared pools, limits and lookups. They depend on these interfaces instead of on `Node`,
 * which contains them.
 */

import type { CloseRule } from '../../../cluster/interface.ts';
import type {
  Database,
  DatabaseContext,
  DatabaseSettings,
  DataThreads,
  ReaderPool,
  Upstream,
} from '../../../database/interface.ts';
import type { QuorateError } from '../../../errors/interface.ts';
import {
  type CoalescedHeartbeats,
  type DirectConnectionBudget,
  type GrpcReplicationTransport,
  type NamedReplica,
  type ReplicatorStatus,
  sessionFeedModule,
} from '../../../replication/interface.ts';
import type { Runtime, Slots } from '../../../runtime/interface.ts';
import type { NodeDirectory, NodeIdentity } from '../../basics/data-directory/node-directory.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { NodeAddress } from '../../basics/settings/follow-settings.ts';
import type { NodeOptions } from '../../basics/settings/node-options.ts';
import type { BackupPeers } from '../backup/backup-peers.ts';
import type { NodeBackups } from '../backup/node-backups.ts';
import type { OpenDatabases } from '../idle/open-databases.ts';
import type { WaitingReplicas } from '../idle/waiting-replicas.ts';
import type { LogBudget } from '../logs/log-budget.ts';
import type { LogVerifier } from '../logs/log-verifier.ts';
import type { ScrubScheduler } from '../upstream/scrub-scheduler.ts';
import type { UpstreamChangesPool } from '../upstream/upstream-changes.ts';
import type { UpstreamClients } from '../upstream/upstream-clients.ts';
import type { WriterWatch } from './writer-watch.ts';

/** Services shared by all databases of a node. */
export interface NodeServices {
  readonly runtime: Runtime;
  readonly options: NodeOptions;
  readonly identity: NodeIdentity;
  readonly directory: NodeDirectory;
  readonly readers: ReaderPool;
  /** Run the writers of all databases. */
  readonly threads: DataThreads;
  readonly transport: GrpcReplicationTransport;
  /** Sends the heartbeats of quiet replication streams to other nodes. */
  readonly heartbeats: CoalescedHeartbeats;
  /** Limits direct connections, which link the thread of a writer to a replica and bypass the main thread. */
  readonly directBudget: DirectConnectionBudget;
  /** Compares the replicas on this node with their upstreams in the background. */
  readonly scrubs: Pick<ScrubScheduler, 'restart' | 'statusOf'>;
  /** Limits how many replicas copy a snapshot at the same time. */
  readonly snapshotCopySlots: Slots;
  readonly upstreams: UpstreamClients;
  readonly writerWatch: Pick<WriterWatch, 'failureOf'>;
  readonly backups: NodeBackups;
  readonly backupPeers: BackupPeers;
  readonly openDatabases: OpenDatabases;
  readonly logBudget: Pick<LogBudget, 'update'>;
  readonly logVerifier: Pick<LogVerifier, 'add'>;
  /** Changes of upstreams, for replicas without a stream of their own. */
  readonly upstreamChanges: UpstreamChangesPool;
  /** Replicas on other nodes that wait for changes here without a stream of their own. */
  readonly waitingReplicas: WaitingReplicas;
  /** Ends change streams and idle readers of a database before it is closed. */
  endReads(database: Database, reason: QuorateError): Promise<void>;
  /** Aborts when the node stops, even during startup. */
  readonly signal: AbortSignal | undefined;
  /** Address of this node; undefined while it does not listen. */
  address(): NodeAddress | undefined;
  /** Members of the database's group, as replicas; empty without a group. */
  groupReplicas(database: string): readonly NamedReplica[];
  /** The other members of the database's group that have its data; empty without a group. */
  otherMembers(database: string): readonly OtherNode[];
  /** Another database of this node; undefined if it does not exist. */
  findDatabase(database: string): OtherDatabase | undefined;
  /** HTTP address for clients; undefined without an HTTP listener. */
  httpUrl(): string | undefined;
  /** The groups of this node; undefined without a coordinator, and until they are loaded. */
  groups(): GroupsOfDatabases | undefined;
}

/** The groups of this node, as its databases see them. */
export interface GroupsOfDatabases {
  /** Call this when a database of a group was opened. */
  onDatabaseOpened(database: string): void;
  /** Call this when a database was closed, or could not be opened. */
  onDatabaseClosed(database: string): void;
  /** How the database may be closed when nobody uses it; undefined if this node takes part in no group of it. */
  closeRule(database: string): CloseRule | undefined;
  /** Whether the database is in a group whose primary sends heartbeats for it alone. */
  hasHeartbeat(database: string): boolean;
  /** Lets all members close a database whose primary is here, if none has used it for `unusedMs`. Returns whether they may. */
  becomeIdle(database: string, unusedMs: number): Promise<boolean>;
}

/** Another node of a group. */
export interface OtherNode {
  readonly nodeId: string;
  /** How to connect to it, as a member of the group. */
  readonly upstream: Upstream;
}

/** A database of this node, as another database of the same node sees it. */
export interface OtherDatabase {
  /** Undefined while it is not open. */
  readonly openDatabase: Database | undefined;
  /** 16 bytes; undefined if unknown. */
  readonly databaseId: Uint8Array | undefined;
  readonly replicatorStatus: ReplicatorStatus | undefined;
  /** How often it was rewound or copied again to follow its upstream, since this node started. */
  readonly rejoinCount: number;
  /** Applies new settings. */
  update(change: (current: DatabaseSettings) => DatabaseSettings): Promise<void>;
}

/** What this node provides to the database with this name. */
export function databaseContext(services: NodeServices, name: string): DatabaseContext {
  const { runtime, directory, identity, options, signal, readers, threads } = services;
  return {
    runtime,
    signal,
    directory: directory.databasePath(name),
    name,
    origin: BigInt(`0x${identity.nodeId}`),
    // Logins and permissions are read from the file, and cannot wait at the output gate.
    limits: name === systemDatabaseName ? { ...options.databaseLimits, outputGate: false } : options.databaseLimits,
    startWriter: threads.start,
    // The URL of the module that runs inbound replication streams on the thread of the writer.
    feedModule: sessionFeedModule,
    onFileReplaced: (oldPath, newPath) => readers.replace(oldPath, newPath),
    withoutReaders: (filePath, action) => readers.withoutReaders(filePath, action),
  };
}

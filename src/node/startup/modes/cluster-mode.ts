/**
 * How a node starts, reaches its coordinator, and stops. This class is the plain mode: a node without a coordinator, or with one that
 * somebody else operates. `ManagedMode` and `BucketMode` extend it, and only `choose-mode.ts` knows which of them runs.
 */
import { CompanionProcess, type ManagedEtcd, type OpenCompanion, openCoordinator } from '../../../cluster/interface.ts';
import type { EtcdMember } from '../../../proto/interface.ts';
import { isFastPathOn, type Runtime } from '../../../runtime/interface.ts';
import type { ServerCertificate } from '../../../tls/interface.ts';
import type { FileRegistry } from '../../basics/data-directory/file-registry.ts';
import type { NodeDirectory, NodeIdentity } from '../../basics/data-directory/node-directory.ts';
import { defaultDatabaseName, systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { NodeOptions } from '../../basics/settings/node-options.ts';
import type { ProcessExit } from '../../basics/settings/request-types.ts';
import type { NodeBackups } from '../../catalog/backup/node-backups.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { Security } from '../../clients/auth/security.ts';
import type { Problem } from '../../status/assess/node-problems.ts';
import { ensureBuiltInDatabase } from '../../topology/following/replication-flags.ts';
import type { Groups } from '../../topology/groups/groups.ts';
import { joinCluster, mustJoin, refuseEmptyCluster } from './cluster-joining.ts';
import type { CoordinatorAccess } from './open-groups.ts';

/** What a mode uses of its node. */
export interface ModeHost {
  readonly options: NodeOptions;
  readonly runtime: Runtime;
  readonly identity: NodeIdentity;
  readonly applicationFiles: FileRegistry;
  readonly databases: DatabaseCatalog;
  readonly backups: NodeBackups;
  readonly security: Security;
  /** Undefined for plain text. */
  readonly certificate?: ServerCertificate | undefined;
  /** Undefined in an application. */
  readonly httpUrl: string | undefined;
  readonly groups: Groups | undefined;
  requireGroups(): Groups;
}

/** What a node gives to its mode only for the start. */
export interface StartSteps {
  readonly directory: NodeDirectory;
  readonly signal: AbortSignal | undefined;
  /** Whether a database of the followed server is replicated. */
  readonly shouldFollow: (name: string) => boolean;
  readonly followServer: () => Promise<void>;
  readonly startGroups: (access: CoordinatorAccess | undefined) => void;
}

/** How long a process that ends waits for its backups, in milliseconds. */
const lastUploadMs = 8_000;

/** See the top of this file. */
export class ClusterMode implements AsyncDisposable {
  /** The options of the node, as the mode has completed them. */
  readonly options: NodeOptions;
  /** Whether the node waits to join its cluster. */
  isJoining = false;
  /** The administrator password, if this start has generated one. */
  generatedPassword: string | undefined;

  constructor(options: NodeOptions) {
    this.options = options;
  }

  /** Opens the databases and the groups, and creates the built-in databases if they are missing. */
  async start(node: ModeHost, steps: StartSteps): Promise<void> {
    const { options, runtime, databases, security } = node;
    this.isJoining = this.mustJoin(node);
    await databases.openAll();
    const builtIn = { options, runtime, databases, isWanted: steps.shouldFollow };
    await ensureBuiltInDatabase(builtIn, systemDatabaseName, systemDatabaseName);
    await ensureBuiltInDatabase(builtIn, defaultDatabaseName, options.replication.database ?? defaultDatabaseName);
    this.generatedPassword = await security.start(options.adminPassword);
    await steps.followServer();
    steps.startGroups(await this.reachCoordinator(node, steps));
    await node.groups?.copyGuard.awaitGroups();
    if (this.isJoining) {
      const isFirstNode = await joinCluster(node, steps.signal);
      this.generatedPassword = isFirstNode ? this.generatedPassword : undefined;
      this.isJoining = false;
    } else if (node.groups !== undefined) {
      await refuseEmptyCluster(node, steps.signal);
    }
  }

  /** Whether the node has to join a cluster before it accepts writes. @throws QuorateError INVALID_ARGUMENT */
  mustJoin({ databases }: Pick<ModeHost, 'databases' | 'runtime'>): boolean {
    return mustJoin(this.options, databases.find(systemDatabaseName)?.settings);
  }

  /** Undefined without a coordinator. @param etcd instead of the one that the options name */
  protected async reachCoordinator(
    { runtime }: ModeHost,
    { directory }: StartSteps,
    etcd?: ManagedEtcd,
  ): Promise<CoordinatorAccess | undefined> {
    const { cluster: settings, limits, databaseLimits } = this.options;
    const coordinator = settings && (await openCoordinator(settings, runtime, etcd));
    if (settings === undefined || coordinator === undefined) {
      return undefined;
    }
    const openCompanion: OpenCompanion = (onBeat) => new CompanionProcess({ settings, etcd, runtime, onBeat });
    return {
      coordinator,
      openCompanion: isFastPathOn('companion') ? openCompanion : undefined,
      placement: {
        directory,
        maxDatabases: limits.maxDatabases,
        minFreeBytes: databaseLimits.minFreeBytes,
        spreadsByDefault: etcd !== undefined,
      },
    };
  }

  /** Called when the node has become the primary of `systemdb`. */
  onSystemPrimary(): void {}

  /** What is wrong now, beyond what any node can have. */
  findProblems(_node: ModeHost): Iterable<Problem> {
    return [];
  }

  /** The members of the etcd that the nodes run themselves. */
  async etcdMembers(_node: ModeHost): Promise<EtcdMember[]> {
    return [];
  }

  /** Called when the node begins to stop, while it can still forward requests. */
  async handOverEarly(_node: ModeHost): Promise<void> {}

  /** Called when the running writes of a stopping server have ended, before its streams and endpoints close. */
  async resign({ groups }: ModeHost): Promise<void> {
    await groups?.resign();
  }

  /** Called when the process is about to end without closing the node. Returns a warning for each backup that lacks transactions. */
  async prepareExit({ databases }: ModeHost, _exit: ProcessExit): Promise<readonly string[]> {
    return (await Promise.all(databases.list().map(({ backup }) => backup.flush(lastUploadMs)))).flat();
  }

  /** Whether the data directory must be emptied when the node closes, because its first start has failed. */
  get discardsDirectory(): boolean {
    return false;
  }

  /** Call this after the groups have closed. */
  async [Symbol.asyncDispose](): Promise<void> {}
}

import { databaseNameFilter } from '../../../admin/interface.ts';
import { type GroupConfig, memberReplicas } from '../../../cluster/interface.ts';
import { DataThreads, ReaderPool, type Upstream } from '../../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import type {
  CertificateStatus as CertificateStatusMessage,
  DatabaseStatus,
  EtcdMember,
  ListDatabasesResponse,
  StatusResponse,
} from '../../../proto/interface.ts';
import {
  CoalescedHeartbeats,
  DirectConnectionBudget,
  GrpcReplicationTransport,
} from '../../../replication/interface.ts';
import { backgroundWork, type Runtime, Slots } from '../../../runtime/interface.ts';
import { cutsTextAtNul, missingExtension } from '../../../sqlite/interface.ts';
import {
  type CertificateStatus,
  openCertificate,
  renewCertificate,
  type ServerCertificate,
  upstreamSecurity,
} from '../../../tls/interface.ts';
import type { FileRegistry } from '../../basics/data-directory/file-registry.ts';
import { NodeDirectory, type NodeIdentity, type StartRestoreMark } from '../../basics/data-directory/node-directory.ts';
import { lockAfterUnusedNode } from '../../basics/data-directory/unused-mark.ts';
import { NodeHistory } from '../../basics/history/node-history.ts';
import { httpUrlOf } from '../../basics/settings/advertised-address.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import { type NodeAddress, resolveUpstream } from '../../basics/settings/follow-settings.ts';
import { hasCoordinator, type NodeOptions } from '../../basics/settings/node-options.ts';
import type { ProcessExit } from '../../basics/settings/request-types.ts';
import { commit, version, versions } from '../../basics/settings/version.ts';
import { BackupPeers } from '../../catalog/backup/backup-peers.ts';
import { FolderOwner } from '../../catalog/backup/folder-owner.ts';
import { NodeBackups } from '../../catalog/backup/node-backups.ts';
import { BackupExpiry } from '../../catalog/backup-checks/backup-expiry.ts';
import { BackupTester } from '../../catalog/backup-checks/backup-tester.ts';
import { ChangeSubscriptions } from '../../catalog/changes/change-subscriptions.ts';
import { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import { OpenDatabases, openLimits } from '../../catalog/idle/open-databases.ts';
import { WaitingReplicas } from '../../catalog/idle/waiting-replicas.ts';
import { LogBudget, logBudgetBytes } from '../../catalog/logs/log-budget.ts';
import { LogVerifier } from '../../catalog/logs/log-verifier.ts';
import { PastStates } from '../../catalog/past-states/past-states.ts';
import type { NodeServices } from '../../catalog/services/node-services.ts';
import { WriterWatch } from '../../catalog/services/writer-watch.ts';
import { ScrubScheduler } from '../../catalog/upstream/scrub-scheduler.ts';
import { UpstreamChangesPool } from '../../catalog/upstream/upstream-changes.ts';
import { UpstreamClients } from '../../catalog/upstream/upstream-clients.ts';
import { Activity } from '../../clients/activity/activity.ts';
import { NodeSeries, type NodeState } from '../../clients/activity/node-series.ts';
import type { Authenticator } from '../../clients/auth/authenticator.ts';
import { Security } from '../../clients/auth/security.ts';
import { findNodeProblems, type Problem } from '../../status/assess/node-problems.ts';
import { databaseStatus, memberStatus } from '../../status/collect/database-status.ts';
import { ProblemRecorder } from '../../status/render/problem-recorder.ts';
import {
  catalogVersion,
  DatabaseListCache,
  databaseList,
  remoteListEntry,
} from '../../topology/following/database-list.ts';
import { checkReplicationFlags } from '../../topology/following/replication-flags.ts';
import { ServerFollower, stopFollowing } from '../../topology/following/server-follower.ts';
import { ClusterBackups } from '../../topology/groups/cluster-backups.ts';
import type { Groups } from '../../topology/groups/groups.ts';
import { awaitContent, awaitsContent } from '../../topology/groups/pending-content.ts';
import type { Placement } from '../../topology/placement/placement.ts';
import { setCopyAside } from '../../topology/placement/released-copies.ts';
import { ReleasedFolders } from '../../topology/placement/released-folders.ts';
import { remoteGroups, remoteStatus } from '../../topology/placement/remote-databases.ts';
import { isFormerMember } from '../../topology/placement/stray-copies.ts';
import type { ClusterView } from '../../topology/routing/cluster-view.ts';
import { GroupView, PlacedView, StandaloneView } from '../../topology/routing/cluster-view.ts';
import { SqlProxy } from '../../topology/routing/sql-proxy.ts';
import type { Admission } from '../managed/admission.ts';
import type { ClusterMode } from '../modes/cluster-mode.ts';
import type { CoordinatorAccess } from '../modes/open-groups.ts';
import { openGroups } from '../modes/open-groups.ts';
import { chooseMode, requireAdmission } from './choose-mode.ts';

/** Default interval of polling a followed server for new databases, in milliseconds. */
const defaultDiscoveryIntervalMs = 2_000;

/** What is opened before a node is built. */
interface OpenedParts {
  readonly directory: NodeDirectory;
  readonly backups: NodeBackups;
  readonly mode: ClusterMode;
  readonly signal: AbortSignal | undefined;
}

/**
 * A node: the databases of one data folder and the services that they share. This class builds those parts, and starts and stops them in
 * the right order; the network endpoints are separate.
 */
export class Node implements AsyncDisposable {
  readonly identity: NodeIdentity;
  readonly options: NodeOptions;
  readonly runtime: Runtime;
  readonly databases: DatabaseCatalog;
  readonly security: Security;
  readonly readers: ReaderPool;
  /** SQL that runs for clients. */
  readonly activity: Activity;
  readonly timeSeries: NodeSeries;
  readonly history: NodeHistory;
  readonly #problemRecorder: ProblemRecorder;
  readonly threads: DataThreads;
  /** Milliseconds of the monotonic clock. */
  readonly startedAtMs: number;
  readonly backups: NodeBackups;
  readonly backupPeers: BackupPeers;
  readonly backupTester: BackupTester;
  readonly backupExpiry: BackupExpiry;
  readonly #clusterBackups: ClusterBackups;
  /** Earlier states of the databases. */
  readonly pastStates: PastStates;
  readonly #transport: GrpcReplicationTransport;
  readonly upstreams: UpstreamClients;
  /** Passes SQL on to other nodes, in a cluster that spreads its databases. */
  readonly sqlProxy: SqlProxy = new SqlProxy(this);
  readonly changeStreams: ChangeSubscriptions;
  /** View of the nodes that have the same databases. */
  readonly clusterView: ClusterView;
  /** The databases that are open now. */
  readonly openDatabases: OpenDatabases;
  /** Replicas on other nodes that wait for changes without a stream of their own. */
  readonly waitingReplicas: WaitingReplicas;
  /** Sends the heartbeats of quiet streams to other nodes. */
  readonly heartbeats: CoalescedHeartbeats;
  /** Limits how many replicas on this node copy a snapshot at the same time. */
  readonly snapshotCopySlots: Slots;
  readonly #upstreamChanges: UpstreamChangesPool;
  readonly #scrubs: ScrubScheduler;
  readonly logBudget: LogBudget;
  readonly #logVerifier: LogVerifier;
  /** Detects stalled writers. */
  readonly writerWatch: WriterWatch;
  /** Certificate of its endpoints; undefined for plain text. */
  readonly certificate: ServerCertificate | undefined;
  readonly #directory: NodeDirectory;
  /** Whether a database of the followed server matches the patterns of those to replicate. */
  readonly #shouldFollow: (name: string) => boolean;
  #follower: ServerFollower | undefined;
  readonly #databaseLists = new DatabaseListCache();
  #address: NodeAddress | undefined;
  readonly #signal: AbortSignal | undefined;
  #httpAddress: NodeAddress | undefined;
  #groups: Groups | undefined;
  readonly #mode: ClusterMode;
  #isReady = false;
  #isDraining = false;

  private constructor(options: NodeOptions, runtime: Runtime, parts: OpenedParts) {
    const { limits } = options;
    const { directory } = parts;
    this.#mode = parts.mode;
    this.#signal = parts.signal;
    this.options = options;
    this.runtime = runtime;
    this.#directory = directory;
    this.#shouldFollow = databaseNameFilter(options.replication.include, options.replication.exclude);
    this.startedAtMs = runtime.clock.monotonicMs();
    this.identity = directory.loadIdentity(options.name);
    this.readers = this.#newReaderPool();
    this.activity = new Activity(runtime, options.databaseLimits);
    this.timeSeries = new NodeSeries(runtime, () => this.#sampleState());
    this.history = new NodeHistory(runtime, directory.historyPath);
    this.#problemRecorder = new ProblemRecorder(runtime, this.history, () => this.findProblems());
    this.threads = options.threads ?? new DataThreads(runtime, limits.dataThreads);
    this.backups = parts.backups;
    this.#clusterBackups = new ClusterBackups(this.backups, () => this.#groups);
    this.backups.missingBackup = () => this.#clusterBackups.missing;
    this.certificate = openCertificate(runtime, options.tls, certificateNames(options));
    this.#transport = new GrpcReplicationTransport({
      clock: runtime.clock,
      security: upstreamSecurity(options.tls),
      refusedRetryMs: options.replicationLimits.refusedRetryMs,
    });
    this.upstreams = new UpstreamClients({
      transport: this.#transport,
      runtime,
      // Use half the time of a write, so that a second attempt can still reach the next primary.
      connectTimeoutMs: limits.groupWriteWaitMs / 2,
      address: () => this.#address,
    });
    this.snapshotCopySlots = new Slots(options.replicationLimits.maxSnapshotCopies);
    this.openDatabases = new OpenDatabases(runtime, openLimits(limits));
    this.waitingReplicas = this.#newWaitingReplicas();
    const { replicationLimits } = options;
    this.heartbeats = new CoalescedHeartbeats(runtime.timers, replicationLimits.heartbeatIntervalMs);
    this.#upstreamChanges = new UpstreamChangesPool({ runtime, transport: this.#transport, limits: replicationLimits });
    this.writerWatch = this.#newWriterWatch();
    this.backupPeers = this.#newBackupPeers();
    this.#scrubs = this.#newScrubScheduler();
    this.logBudget = this.#newLogBudget();
    this.#logVerifier = new LogVerifier(runtime, backgroundWork);
    this.databases = new DatabaseCatalog(this.#newServices());
    this.databases.onRemoved((name) => this.writerWatch.forget(name));
    this.backupTester = this.#newBackupTester();
    this.backupExpiry = this.#newBackupExpiry();
    this.pastStates = this.#newPastStates();
    this.changeStreams = new ChangeSubscriptions(runtime, limits.maxChangeStreams);
    this.clusterView = this.#newClusterView();
    this.security = Security.open({
      runtime,
      node: this.identity,
      limits: options.security,
      history: this.history,
      clusterSecret: options.cluster?.clusterSecret,
      keyPath: directory.tokenKeyPath,
      auditPath: directory.auditPath,
      adminPasswordPath: directory.adminPasswordPath,
      localDeletionsPath: directory.localDeletionsPath,
      systemDatabase: () => this.#users?.openDatabase,
      isCatchingUp: () => this.#mode.isJoining || isCatchingUp(this.#users),
    });
  }

  /**
   * Locks the data folder; `start` opens the databases.
   * @param signal cancels the startup
   * @param onLocked runs before the first request to a bucket. If the node does not open, its result is disposed of while the lock is held.
   * @throws QuorateError DATABASE_LOCKED, TLS_FAILED, IO_ERROR; those of `chooseMode`
   */
  static async open(
    options: NodeOptions,
    runtime: Runtime,
    signal?: AbortSignal,
    onLocked?: () => Promise<AsyncDisposable>,
  ): Promise<Node> {
    await using opening = new AsyncDisposableStack();
    const lock = () => NodeDirectory.open(options.directory, runtime);
    const directory = opening.use(await lockAfterUnusedNode(options.directory, runtime, lock));
    opening.use(await onLocked?.());
    let node: Node | undefined;
    const backupOptions = { ...options.backup, allowPlainText: options.tls.allowPlainText };
    const backups = new NodeBackups(
      runtime,
      backupOptions,
      () => node?.databases.find(systemDatabaseName),
      directory.backupClockPath,
    );
    const readServerId = async () => {
      await node?.databases.find(systemDatabaseName)?.openIfPending();
      return backups.serverId;
    };
    backups.folderOwner = hasCoordinator(options) ? undefined : FolderOwner.open({ directory, runtime, readServerId });
    const mode = opening.use(await chooseMode(options, backups));
    await renewCertificate(runtime, mode.options.tls, certificateNames(mode.options));
    node = new Node(mode.options, runtime, { directory, backups, signal, mode });
    opening.move();
    return node;
  }

  /** Nobody logs in while the databases are restored, because one that a user creates meanwhile would take the place of its backup. */
  get #users(): ManagedDatabase | undefined {
    return this.startRestore.isUnfinished ? undefined : this.databases.find(systemDatabaseName);
  }

  /** Samples the node for its time series of the last hour. */
  #sampleState(): NodeState {
    const lags = [...this.openDatabases].map(({ name }) => this.databases.find(name)?.replicatorStatus?.lagMs ?? 0);
    const lagMs = lags.reduce((most, lag) => Math.max(most, lag), 0);
    return { ...this.activity.counts, lagMs, freeDiskBytes: this.#directory.freeBytes() };
  }

  /** What is wrong with this node now. */
  *findProblems(): Generator<Problem> {
    const { directory, databaseLimits } = this.options;
    const { minFreeBytes } = databaseLimits;
    yield* this.#mode.findProblems(this);
    const { error } = this.backups.missingBackup() ?? {};
    if (error !== undefined) {
      const { code, message: text, hint = '' } = error;
      yield { id: 'missing backup', code, text, hint, resolvedText: 'this node has its settings for backups' };
    }
    // A database with a problem does not become idle.
    yield* findNodeProblems(this.databases.active.list(), {
      directory,
      minFreeBytes,
      freeBytes: this.#directory.freeBytes(),
      hasPort: this.#address !== undefined,
    });
  }

  #newReaderPool(): ReaderPool {
    const { limits } = this.options;
    return new ReaderPool({
      runtime: this.runtime,
      maxProcesses: limits.readerProcesses,
      maxProcessBytes: limits.readerMemoryBytes,
      idleTimeoutMs: limits.readerIdleTimeoutMs,
      queueLimit: limits.readerQueueLimit,
      maxPinned: limits.maxReadTransactions,
      maxPinnedByUser: limits.maxUserReadTransactions,
    });
  }

  #newBackupPeers(): BackupPeers {
    const { runtime, identity, upstreams } = this;
    return new BackupPeers({ runtime, nodeId: identity.nodeId, upstreams, groups: () => this.#groups });
  }

  #newWaitingReplicas(): WaitingReplicas {
    return new WaitingReplicas({
      timers: this.runtime.timers,
      find: (name) => this.databases.find(name),
      missingGroup: (name) => this.#groups?.policy.automaticMembership?.missingGroup(name),
      membership: (name) => this.#groups?.find(name),
    });
  }

  #newScrubScheduler(): ScrubScheduler {
    const { scrubIntervalMs, scrubRateBytes } = this.options.limits;
    return new ScrubScheduler({
      runtime: this.runtime,
      work: backgroundWork,
      scrubbers: () => this.databases.active.list().flatMap(({ scrubber }) => scrubber ?? []),
      intervalMs: scrubIntervalMs,
      bytesPerSecond: scrubRateBytes,
    });
  }

  #newLogBudget(): LogBudget {
    const { runtime, options } = this;
    const limitBytes = logBudgetBytes(runtime, this.#directory.databasesPath, options.limits.logBudgetBytes);
    return new LogBudget({ runtime, limitBytes, openCount: () => this.openDatabases.size });
  }

  #newBackupTester(): BackupTester {
    const { runtime, options } = this;
    return new BackupTester({
      runtime,
      databases: this.databases,
      nodeId: this.identity.nodeId,
      peers: this.backupPeers,
      seal: this.backups.seal,
      limits: options.databaseLimits,
      schedule: options.backup?.backupTestSchedule,
      lastRunPath: this.#directory.backupTestsPath,
      newWorkPath: () => this.#directory.newWorkPath(),
    });
  }

  #newBackupExpiry(): BackupExpiry {
    const { backups, databases } = this;
    return new BackupExpiry({
      backups,
      databases,
      groups: () => this.#groups,
      statePath: this.#directory.deletionsPath,
    });
  }

  #newPastStates(): PastStates {
    const { runtime, options } = this;
    return new PastStates({ runtime, limits: options.databaseLimits, newWorkPath: () => this.newWorkPath() });
  }

  #newServices(): NodeServices {
    const {
      runtime,
      options,
      identity,
      readers,
      threads,
      upstreams,
      writerWatch,
      backups,
      openDatabases,
      waitingReplicas,
      snapshotCopySlots,
    } = this;
    return {
      runtime,
      backups,
      options,
      identity,
      readers,
      threads,
      openDatabases,
      waitingReplicas,
      snapshotCopySlots,
      upstreamChanges: this.#upstreamChanges,
      directory: this.#directory,
      transport: this.#transport,
      scrubs: this.#scrubs,
      logBudget: this.logBudget,
      logVerifier: this.#logVerifier,
      heartbeats: this.heartbeats,
      // Limits the direct connections, which link the thread of a writer to a replica and bypass the main thread.
      directBudget: new DirectConnectionBudget(runtime.clock),
      upstreams,
      writerWatch,
      signal: this.#signal,
      endReads: ({ name, filePath }, reason) =>
        this.changeStreams.end(reason, name).then(() => readers.release(filePath)),
      address: () => this.#address,
      findDatabase: (database) => this.databases.findAndWake(database),
      backupPeers: this.backupPeers,
      otherMembers: (database) => this.#groups?.commands.otherDataMembers(database) ?? [],
      httpUrl: () => this.httpUrl,
      groups: () => this.#groups,
      groupReplicas: (database) => {
        const { config } = this.#groups?.find(database) ?? {};
        return config === undefined ? [] : memberReplicas(config);
      },
    };
  }

  #newClusterView(): ClusterView {
    const { databases, upstreams, runtime } = this;
    const status = (name: string) => this.status(name);
    const membership = (name: string) => this.#groups?.find(name);
    const zone = this.options.cluster?.zone;
    const standalone = new StandaloneView({ databases, upstreams, runtime, status, zone });
    const wake = async (name: string) => await this.#groups?.requestPrimary(name);
    const routingStatus = (name: string) => ({
      ...this.identity,
      httpUrl: this.httpUrl ?? '',
      databases: [memberStatus(databases.get(name), this.options)],
    });
    const ofMember = new GroupView(standalone, { runtime, status: routingStatus, membership, wake });
    return new PlacedView(ofMember, { runtime, nodeId: this.identity.nodeId, groups: () => this.#groups });
  }

  /** Address of its HTTP endpoint for clients; undefined without one. */
  get httpUrl(): string | undefined {
    const { advertiseAddress } = this.options.cluster ?? {};
    const isSecure = this.certificate !== undefined;
    return this.#httpAddress && httpUrlOf(this.#httpAddress, { advertisedHost: advertiseAddress, isSecure });
  }

  get authenticator(): Authenticator {
    return this.security.authenticator;
  }

  /** The administrator password if this start generated one; shown only once. */
  get generatedPassword(): string | undefined {
    return this.#mode.generatedPassword;
  }

  /** Whether startup is complete (each database is open or has failed) and the node is not shutting down. */
  get isReady(): boolean {
    return this.#isReady && !this.#isDraining;
  }

  /** Whether this node waits to join its cluster. Its databases accept no writes, because those of the cluster replace them. */
  get isJoining(): boolean {
    return this.#mode.isJoining;
  }

  get startRestore(): StartRestoreMark {
    return this.#directory.startRestore;
  }

  get applicationFiles(): FileRegistry {
    return this.#directory.applicationFiles;
  }

  /** Returns a new path for temporary files; the caller removes them. */
  newWorkPath(): string {
    return this.#directory.newWorkPath();
  }

  /**
   * Opens all databases, and creates the built-in ones if missing.
   * @param address of this node, for replicas of its own databases
   * @param httpAddress HTTP address of this node for clients
   * @throws QuorateError WRONG_ROLE for replication options on the data folder of a primary; CANCELLED when the signal aborts
   */
  async start(address: NodeAddress | undefined, httpAddress?: NodeAddress): Promise<void> {
    this.#address = address;
    this.#httpAddress = httpAddress;
    const { options, runtime } = this;
    if (address !== undefined) {
      this.#recordStart();
    }
    await this.backups.validateTargets();
    const systemPath = this.#directory.databasePath(systemDatabaseName);
    const settings = this.databases.find(systemDatabaseName)?.settings;
    await checkReplicationFlags({ options, runtime, systemPath, settings, address });
    await this.#mode.start(this, {
      directory: this.#directory,
      signal: this.#signal,
      shouldFollow: this.#shouldFollow,
      followServer: () => this.#followServer(),
      startGroups: (access) => this.#startGroups(access),
    });
    this.backupTester.start();
    this.backupExpiry.start();
    void this.#clusterBackups.start();
    this.databases.watch((name, one) => this.#scrubs.idle.set(name, one?.state === 'idle' ? one.scrubber : undefined));
    this.#scrubs.start();
    this.#isReady = true;
  }

  /** Whether this node is starting in a cluster that may have moved or deleted its databases meanwhile. */
  get mayHaveMovedCopies(): boolean {
    return !this.#isReady && this.options.cluster !== undefined && this.#directory.isPlaced;
  }

  #newWriterWatch(): WriterWatch {
    const { runtime, threads, openDatabases, options } = this;
    return new WriterWatch({
      runtime,
      threads,
      databases: openDatabases,
      timeoutMs: options.limits.writerStallTimeoutMs,
    });
  }

  #recordStart(): void {
    const { history, identity } = this;
    const [last] = history.list();
    const wasUnclean = last !== undefined && last.kind !== 'stopped';
    history.record({
      kind: 'started',
      level: wasUnclean ? 'at-risk' : 'fine',
      text: wasUnclean
        ? `${identity.nodeName} started again after it had ended suddenly`
        : `${identity.nodeName} started`,
      detail: wasUnclean ? 'It was killed, or its machine failed.' : `Version ${version}.`,
      databases: [],
    });
    if (cutsTextAtNul()) {
      this.runtime.logger.warn(
        {
          hint: 'Upgrade to Node.js 24.16 or later, or to 26.1 or later. Stored text and read-only queries are not affected.',
        },
        `Node.js ${versions.node} cuts text at a NUL character in the results of write transactions, and in arguments of functions`,
      );
    }
  }

  #startGroups(access: CoordinatorAccess | undefined): void {
    const { options, identity, databases, runtime } = this;
    this.#groups = openGroups(options.cluster, access, {
      identity,
      databases,
      runtime,
      transport: this.#transport,
      address: () => this.#address,
      httpAddress: () => this.#httpAddress,
      onDeleted: (database) => this.security.forgetDatabase(database),
      onReleased: (database) => {
        const message = `${database} has moved to other nodes`;
        const hint = 'Open the stream again; any node of the cluster accepts it.';
        void this.changeStreams.end(new QuorateError('UNAVAILABLE', message, { hint }), database);
        // Its replicas learn where it is when they connect again.
        databases.find(database)?.endStreams(new QuorateError('UNAVAILABLE', message));
        this.waitingReplicas.wakeAll(database);
      },
      isSecure: this.certificate !== undefined,
      onPrimary: (database) => this.#onBecamePrimary(database),
      onRole: options.onRole,
      threads: this.threads,
      history: this.history,
    });
    this.#groups?.start();
  }

  /** Other nodes accept this node's tokens only if they know its key, which only the primary of `systemdb` can publish. */
  #onBecamePrimary(database: string): void {
    if (database === systemDatabaseName) {
      this.#mode.onSystemPrimary();
      this.security.publishKeys().catch((error: unknown) => {
        this.runtime.logger.warn({ error: asQuorateError(error).message }, 'could not publish the key of this node');
      });
    }
  }

  /** Starts or stops following all databases of the upstream server, as configured. */
  async #followServer(): Promise<void> {
    const { enabled, discoveryIntervalMs = defaultDiscoveryIntervalMs } = this.options.replication;
    if (enabled === false) {
      await stopFollowing(this.databases);
    }
    if (!enabled) {
      return;
    }
    this.#follower = new ServerFollower({
      databases: this.databases,
      delete: (name, check) =>
        this.backupExpiry.recordDeletion(name, () => this.databases.deleteWithUpstream(name, check), {
          isOfUpstream: true,
        }),
      setAside: (name, check) => this.#setFollowedCopyAside(name, check),
      directory: this.#transport,
      runtime: this.runtime,
      nodeId: this.identity.nodeId,
      upstream: () => this.#systemUpstream(),
      isWanted: this.#shouldFollow,
      intervalMs: discoveryIntervalMs,
      maxIntervalMs: this.options.replicationLimits.backoffMaxMs,
    });
    this.#follower.start();
  }

  async #setFollowedCopyAside(name: string, check: (copy: ManagedDatabase) => void): Promise<void> {
    const { databases, history, runtime } = this;
    using folders = this.openReleasedFolders();
    const reason = 'is missing on the followed server, which has no record of its deletion';
    await setCopyAside({ databases, folders, history, runtime }, name, reason, check);
  }

  /** The copies that were set aside, also on a node without placement. Dispose of the result at once. */
  openReleasedFolders(): ReleasedFolders {
    const { runtime } = this;
    return new ReleasedFolders({ directory: this.#directory.releasedPath, runtime, isDiskShort: () => false });
  }

  /** Undefined if `systemdb` has no upstream: only a server that shares the users of another can follow it as a whole. */
  #systemUpstream(): Upstream | undefined {
    const { upstream } = this.databases.get(systemDatabaseName).specification;
    return upstream && resolveUpstream(upstream, this.#address);
  }

  /** The groups of this node. @throws QuorateError NOT_IN_GROUP without a coordinator, UNAVAILABLE during startup */
  requireGroups(): Groups {
    return this.#groups ?? throwGroupsUnavailable(this.#isReady);
  }

  /** The groups of this node; undefined without a coordinator. */
  get groups(): Groups | undefined {
    return this.#groups;
  }

  /** @throws QuorateError INVALID_ARGUMENT with a bucket, and as `requireGroups` does */
  requirePlacement(): Placement {
    const { placement } = this.requireGroups();
    if (placement === undefined) {
      throw new QuorateError('INVALID_ARGUMENT', 'all nodes that share a bucket get every database', {
        hint: 'For copies, zones and drains, move to a cluster; see docs/coordinators.md.',
      });
    }
    return placement;
  }

  /** Lets other nodes join. @throws QuorateError NOT_IN_GROUP if this node runs no etcd, UNAVAILABLE during startup */
  requireAdmission(): Admission {
    return requireAdmission(this.#mode, this);
  }

  /** Members of the etcd that this node and others run; none if it runs none. */
  async etcdMembers(): Promise<EtcdMember[]> {
    return await this.#mode.etcdMembers(this);
  }

  /** Follows all databases of another server; undefined if this node does not. */
  get follower(): ServerFollower | undefined {
    return this.#follower;
  }

  /** Address of this node; undefined before it listens. */
  get address(): NodeAddress | undefined {
    return this.#address;
  }

  /** @throws QuorateError DATABASE_NOT_FOUND */
  databaseStatus(name: string): DatabaseStatus {
    return this.#statusOf(this.databases.get(name));
  }

  #statusOf(managed: ManagedDatabase, requestRates = this.backups.targetStores.requestRates()): DatabaseStatus {
    const status = databaseStatus(managed, this.#address, this.options, this.runtime.clock.nowMs());
    const otherPrimary = this.#follower?.otherPrimaryOf(managed.name);
    const backups = status.backups.map((backup) => {
      const requests = requestRates.get(backup.target);
      return requests === undefined ? backup : { ...backup, requests };
    });
    return { ...status, backups, changeStreams: this.changeStreams.count(managed.name), otherPrimary };
  }

  /** Status of the node and of one database, or of all if the name is empty. @throws QuorateError DATABASE_NOT_FOUND */
  status(database = ''): StatusResponse {
    const listed = database === '' ? this.databases.list() : [this.databases.get(database)];
    const unrestored = (database === '' && this.#groups?.policy.automaticMembership?.missingGroups()) || [];
    const requestRates = this.backups.targetStores.requestRates();
    const { roundMs } = this.#scrubs;
    const extension = missingExtension();
    return {
      ...this.identity,
      version,
      ...(commit !== undefined && { commit }),
      versions,
      ...(extension !== undefined && { missingExtension: extension }),
      httpUrl: this.httpUrl ?? '',
      uptimeMs: Math.round(this.runtime.clock.monotonicMs() - this.startedAtMs),
      databases: [
        ...listed.map((managed) => this.#statusOf(managed, requestRates)),
        ...unrestored.map(unrestoredStatus),
      ],
      following: this.#follower?.status(),
      ...(roundMs !== undefined && { scrubRoundMs: Math.round(roundMs) }),
      certificate: this.certificate && certificateStatus(this.certificate.status()),
    };
  }

  /**
   * Databases of this node with their upstreams. Followers of the whole node remove a database that is missing, so this fails
   * until all databases are loaded, and also lists those that only other nodes of the cluster have: they may have moved there.
   * @throws QuorateError UNAVAILABLE
   */
  listDatabases(knownDigest: Uint8Array): ListDatabasesResponse {
    requireReady(this.#isReady);
    const cluster = this.databases.isInGroup(systemDatabaseName) ? this.#groups?.placement?.cluster : undefined;
    // Until its map is loaded, a node of a cluster does not know which databases the others have.
    requireReady(cluster === undefined || cluster.groupOf(systemDatabaseName) !== undefined);
    const version = [catalogVersion(this.databases), this.#groups?.changeCount, this.#groups?.placement?.isEnabled];
    return this.#databaseLists.answer(version.join(), knownDigest, () => this.#buildDatabaseList(knownDigest));
  }

  #buildDatabaseList(knownDigest: Uint8Array): ListDatabasesResponse {
    const unrestored = this.#groups?.policy.automaticMembership?.missingGroups() ?? [];
    const remote = [...remoteGroups(this).map(({ config }) => config), ...unrestored].map(remoteListEntry);
    const deletedIds = this.#directory.deletedDatabases.list();
    return databaseList(this.identity.nodeId, [...this.databases.list(), ...remote], knownDigest, deletedIds);
  }

  /** Makes the health check fail, so that load balancers stop sending traffic; everything else still works. */
  beginDrain(): void {
    this.#isDraining = true;
  }

  /** Whether a request must call `awaitContent` first. */
  awaitsContent(database: string): boolean {
    return awaitsContent(this, database);
  }

  /** Waits for a database that is being created, or that is still in the bucket. @throws QuorateError UNAVAILABLE with the reason */
  async awaitContent(database: string): Promise<void> {
    await awaitContent(this, database, this.options.limits.groupWriteWaitMs);
  }

  /** See `ClusterMode`. */
  handOverEarly(): Promise<void> {
    return this.#mode.handOverEarly(this);
  }

  /** See `ClusterMode`. */
  resign(): Promise<void> {
    return this.#mode.resign(this);
  }

  /** See `ClusterMode`. */
  prepareExit(exit: ProcessExit): Promise<readonly string[]> {
    return this.#mode.prepareExit(this, exit);
  }

  /** Ends the streams of replicas and of changes, so that the endpoints can close. */
  stopStreams(): void {
    this.#isReady = false;
    const reason = new QuorateError('UNAVAILABLE', 'the server is stopping');
    for (const database of this.databases.list()) {
      database.endStreams(reason);
    }
    this.waitingReplicas.endStreams(reason);
    void this.changeStreams.end(reason);
  }

  /** Closes everything. Acknowledged writes are already durable. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#isReady = false;
    this.writerWatch[Symbol.dispose]();
    this.sqlProxy[Symbol.dispose]();
    this.timeSeries[Symbol.dispose]();
    this.#problemRecorder[Symbol.dispose]();
    this.#scrubs[Symbol.dispose]();
    this.logBudget[Symbol.dispose]();
    this.#logVerifier[Symbol.dispose]();
    this.backupExpiry[Symbol.dispose]();
    this.#clusterBackups[Symbol.dispose]();
    this.openDatabases[Symbol.dispose]();
    this.#upstreamChanges[Symbol.dispose]();
    await this.#follower?.[Symbol.asyncDispose]();
    this.backups.cancelDownloads();
    await this.#groups?.[Symbol.asyncDispose]();
    await this.#mode[Symbol.asyncDispose]();
    await this.changeStreams[Symbol.asyncDispose]();
    await this.pastStates[Symbol.asyncDispose]();
    await this.readers[Symbol.asyncDispose]();
    // A backup test may be waiting for uploads, which end only when the databases close, so it is awaited after them.
    const tests = this.backupTester[Symbol.asyncDispose]();
    await this.databases.closeAll();
    await tests;
    if (this.#mode.discardsDirectory) {
      this.#directory.reset();
    }
    await this.backups[Symbol.asyncDispose]();
    this.security[Symbol.dispose]();
    this.certificate?.[Symbol.dispose]();
    // Only a node that listens records its start and stop: an embedded one starts and stops with its application.
    if (this.#address !== undefined) {
      const text = `${this.identity.nodeName} stopped`;
      this.history.record({ kind: 'stopped', level: 'note', text, detail: '', databases: [] });
    }
    this.history[Symbol.dispose]();
    this.#directory[Symbol.dispose]();
  }
}

/** The status of a database that is still only in the bucket. */
function unrestoredStatus(config: GroupConfig): DatabaseStatus {
  return { ...remoteStatus({ config, primary: undefined }), state: 'opening', nodes: undefined };
}

/** What a certificate that this node makes for itself has to contain, besides the names of its own machine. */
function certificateNames({ cluster, tls }: NodeOptions): string[] {
  const extraNames = tls.tlsNames?.split(',').map((name) => name.trim()) ?? [];
  return [cluster?.advertiseAddress ?? '', ...extraNames].filter((name) => name !== '');
}

interface DatabaseLookup extends Pick<Node, 'groups' | 'mayHaveMovedCopies'> {
  readonly databases: DatabaseCatalog;
  readonly isReady: boolean;
  readonly follower: ServerFollower | undefined;
}

/**
 * Call this before reporting a database or group as missing: during startup, it may just not be loaded yet.
 * @throws QuorateError UNAVAILABLE
 */
function requireReady(isReady: boolean): void {
  if (!isReady) {
    throw new QuorateError('UNAVAILABLE', 'this server is starting or stopping', { hint: 'Try again in a moment.' });
  }
}

/** @throws QuorateError NOT_IN_GROUP; UNAVAILABLE if the node is not ready */
function throwGroupsUnavailable(isReady: boolean): never {
  requireReady(isReady);
  throw new QuorateError('NOT_IN_GROUP', 'this server has no coordinator, which groups need', {
    hint: 'Start it with --coordinator and --cluster-secret-file; see docs/failover.md. If it has used a bucket, set coordinator to bucket and backup-to again, or check that its settings file was deployed.',
  });
}

/**
 * A database that a client asks for.
 * @throws QuorateError DATABASE_NOT_FOUND; UNAVAILABLE while the node does not know all of its databases
 */
export function requestedDatabase(node: DatabaseLookup, name: string): ManagedDatabase {
  const { databases, isReady, follower, groups, mayHaveMovedCopies } = node;
  if (!databases.has(name)) {
    requireReady(isReady);
    follower?.requireAllDatabasesKnown();
  }
  const database = databases.get(name);
  requireReady(!mayHaveMovedCopies);
  if (!isReady && (database.specification.isInGroup || isFormerMember(database))) {
    // The database may have been deleted or replaced while this node was away.
    requireReady(groups?.copyGuard.knowsGroups === true);
  }
  groups?.copyGuard.refuseStrayCopy(database);
  return database;
}

/** Encodes the status of the node's certificate. */
function certificateStatus({ fingerprint, expiresAtMs, lastError }: CertificateStatus): CertificateStatusMessage {
  if (lastError === undefined) {
    return { fingerprint, expiresAtMs, lastError: undefined };
  }
  const { code, message, hint = '' } = lastError.error;
  return { fingerprint, expiresAtMs, lastError: { code, message, hint, atMs: lastError.atMs } };
}

/**
 * Whether a database may lack transactions that were committed before this node started: it is not open yet, or has not caught
 * up with its primary. A replica without an upstream has nothing to catch up with.
 */
function isCatchingUp(database: ManagedDatabase | undefined): boolean {
  if (database?.openDatabase === undefined) {
    return true;
  }
  const { openDatabase, replicatorStatus, specification } = database;
  if (openDatabase.settings.role === 'primary') {
    return !openDatabase.leadership.isLeaseValid();
  }
  return replicatorStatus === undefined ? specification.isInGroup : !Number.isFinite(replicatorStatus.staleMs);
}

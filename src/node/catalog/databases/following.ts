import path from 'node:path';
import {
  type Database,
  type DatabaseSettings,
  indirectReplicasToReport,
  replicaIdOf,
  type Upstream,
} from '../../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { NodeVersions } from '../../../proto/interface.ts';
import {
  type LagReport,
  parseSchedule,
  pathIncludingSelf,
  type ReplicaIdentity,
  Replicator,
  type ReplicatorOptions,
  type ReplicatorState,
  type ReplicatorStatus,
  ScheduledReplicator,
  type SnapshotProgress,
} from '../../../replication/interface.ts';
import { Schedule } from '../../../runtime/interface.ts';
import { latestOperation } from '../../../sqlite/interface.ts';
import { resolveUpstream } from '../../basics/settings/follow-settings.ts';
import type { DatabaseSpecification } from '../../basics/settings/specification.ts';
import { versions } from '../../basics/settings/version.ts';
import { BackupSeeding } from '../backup/backup-seeding.ts';
import { ClosedReplica } from '../idle/closed-replica.ts';
import { type IdleDatabase, summarizeIdleDatabase } from '../idle/idle-database.ts';
import { HubConnection } from '../multi-primary/hub-connection.ts';
import { HubLink, type MemberStatus } from '../multi-primary/hub-link.ts';
import { HubNodes, hubNodesFile } from '../multi-primary/hub-nodes.ts';
import { HubSharing } from '../multi-primary/hub-sharing.ts';
import { collectionState, PublicationLink, type PublicationState } from '../publications/publication-link.ts';
import type { NodeServices } from '../services/node-services.ts';
import { DifferenceReporter } from '../upstream/difference-reporter.ts';
import { explainDivergence } from '../upstream/rejoining.ts';
import type { UpstreamChanges } from '../upstream/upstream-changes.ts';

/** How often the upstream of an embedded replica is checked, and how long it may be gone before another one is followed, in milliseconds. */
const upstreamCheckIntervalMs = 250;
const upstreamGraceMs = 500;

/** How often an embedded replica asks for the members of its upstream's group, in milliseconds. */
const groupMembersRefreshMs = 60_000;

/** File in the folder of a replica with a schedule. */
const refreshFile = 'refresh.json';

interface FollowingOptions {
  /** Name of the database. */
  readonly name: string;
  readonly services: NodeServices;
  /** Replica ids of the upstream and its upstreams, as far as known. */
  readonly upstreamPath: readonly string[] | undefined;
  /** Called when the path of upstreams has changed. */
  readonly onPathChanged: () => void;
  /** Called when a replica that has stopped must connect again, because its upstream was repaired. */
  readonly onRepairOffered: () => void;
  /** Called when the replica has installed the snapshot of a repair. */
  readonly onRepaired: () => void;
}

/**
 * Keeps one database in sync with whatever it follows. A replica follows its upstream through its own replicator or an external one; while
 * the replica is idle, this only waits for changes. A member of a multi-primary database exchanges changes with its hub. A publication takes
 * selected rows and columns from one source database, a collection from several.
 */
export class DatabaseFollower {
  readonly #name: string;
  readonly #services: NodeServices;
  readonly #listeners: Pick<FollowingOptions, 'onPathChanged' | 'onRepairOffered' | 'onRepaired'>;
  #upstreamPath: readonly string[];
  #upstreamVersions: NodeVersions | undefined;
  /** The stream from an external replicator; at most one at a time. */
  #inboundStream: InboundStream | undefined;
  #replicator: Replicator | ScheduledReplicator | undefined;
  #differenceReporter: DifferenceReporter | undefined;
  #upstreamWatch: Schedule | undefined;
  #hubLink: HubLink | undefined;
  /** One link for a publication, or one for each source of a collection. */
  #publicationLinks: readonly PublicationLink[] = [];
  #isCollection = false;
  /** The one stream on which the node of the upstream reports changes of its databases. */
  #upstreamChanges: UpstreamChanges | undefined;
  #closedReplica: ClosedReplica | undefined;

  constructor({ name, services, upstreamPath = [], ...listeners }: FollowingOptions) {
    this.#name = name;
    this.#services = services;
    this.#upstreamPath = upstreamPath;
    this.#listeners = listeners;
  }

  get status(): ReplicatorStatus | undefined {
    const status = this.#replicationStatus();
    return status && { upstreamVersions: this.#upstreamVersions, ...status };
  }

  #replicationStatus(): ReplicatorStatus | undefined {
    const status = this.#closedReplica?.status() ?? this.#replicator?.status();
    if (status !== undefined || this.#inboundStream === undefined) {
      return status;
    }
    const { address, state, lag, snapshot } = this.#inboundStream;
    return { state, reason: '', upstream: `fed by ${address}`, ...lag, retries: 0, snapshot };
  }

  /** Identity that the database uses towards its upstream. */
  get identity(): ReplicaIdentity {
    const { identity, httpUrl } = this.#services;
    return {
      replicaId: replicaIdOf(identity.nodeId, this.#name),
      replicaName: identity.nodeName,
      httpUrl: httpUrl(),
      versions,
    };
  }

  /** Replica ids of this database, its upstream, and so on, as far as known. */
  get path(): readonly string[] {
    return pathIncludingSelf(this.identity.replicaId, this.#upstreamPath);
  }

  /** Call this when the replica ids of the upstream and its upstreams are known. */
  setUpstreamPath(path: readonly string[], upstreamVersions?: NodeVersions): void {
    this.#upstreamVersions = upstreamVersions;
    if (path.join() !== this.#upstreamPath.join()) {
      this.#upstreamPath = path;
      this.#listeners.onPathChanged();
    }
  }

  /** Describes the database before it is closed. */
  describeAsIdle(database: Database, backups: IdleDatabase['backups']): IdleDatabase {
    return summarizeIdleDatabase(database, {
      upstreamPath: this.#upstreamPath,
      backups,
      isSync: this.status?.isSync === true,
    });
  }

  /** Lets the upstream of an idle replica call `onChanged` once when there is something new. */
  waitWhileIdle(upstream: Upstream, idle: IdleDatabase, onChanged: () => void): void {
    const { runtime, upstreamChanges } = this.#services;
    const closedReplica = new ClosedReplica({
      runtime,
      upstreamChanges,
      upstream: resolveUpstream(upstream, this.#services.address()),
      idleSummary: idle,
      identity: this.identity,
      open: onChanged,
      isCatchUpOver: (): boolean =>
        this.#services.signal?.aborted === true || (this.#closedReplica !== closedReplica && !this.#isCatchingUp),
    });
    this.#closedReplica = closedReplica;
  }

  get #isCatchingUp(): boolean {
    if (!(this.#replicator instanceof Replicator)) {
      return false;
    }
    const { state, receivedLagTransactions } = this.#replicator.status();
    return state === 'connecting' || state === 'negotiating' || (state === 'streaming' && receivedLagTransactions > 0);
  }

  /** Ends the wait of an idle replica. Returns whether it was waiting and still has all transactions of its upstream. */
  endWaiting(): boolean {
    const closedReplica = this.#closedReplica;
    this.#closedReplica = undefined;
    closedReplica?.stopWaiting();
    return closedReplica?.isCurrent === true;
  }

  /** Resolves when the replica streams for the first time, or its first attempt has failed. Undefined without a continuous replicator. */
  get firstAttemptSettled(): Promise<void> | undefined {
    return this.continuousReplicator?.firstAttemptSettled;
  }

  /** The replicator of an open replica that has no schedule. */
  get continuousReplicator(): Replicator | undefined {
    return this.#replicator instanceof Replicator ? this.#replicator : undefined;
  }

  /** How a multi-primary member exchanges changes with its hub; undefined for other databases. */
  get multiPrimaryStatus(): MemberStatus | undefined {
    return this.#hubLink?.status();
  }

  /** @throws QuorateError DIVERGED, PERMISSION_DENIED on a multi-primary member whose writes would never reach its hub */
  async requireMergeable(): Promise<void> {
    await this.#hubLink?.requireMergeable();
  }

  /** How a publication or a collection follows its sources; undefined for others. */
  get publication(): PublicationState | undefined {
    const states = this.#publicationLinks.map((link) => link.state);
    return this.#isCollection && states.length > 0 ? collectionState(states) : states[0];
  }

  /**
   * Starts the replicator, or the links to a hub or to sources, as the specification requires.
   * @throws QuorateError if the upstream cannot be used
   */
  start(database: Database, { part, upstream, sources, isInGroup }: DatabaseSpecification): void {
    const wasSync = this.#closedReplica?.status().isSync;
    const isCurrent = this.endWaiting();
    if (upstream !== undefined) {
      const resolved = resolveUpstream(upstream, this.#services.address());
      this.#startReplicator(database, resolved, { isInGroup, isCurrent, wasSync });
      this.#reportDifferences(database);
      if (this.#services.options.followsGroups === true && !isInGroup) {
        this.#watchUpstream(database);
      }
    }
    if (part?.kind === 'member') {
      this.#hubLink = this.#newHubLink(database, part.hub);
    } else {
      const names = part?.kind === 'collection' ? part.sources : undefined;
      this.#isCollection = names !== undefined;
      this.#publicationLinks = sources.map((source, i) => this.#newPublicationLink(database, source, names?.[i]));
    }
  }

  #reportDifferences(database: Database): void {
    const { runtime, upstreams } = this.#services;
    // Only a diverged replica needs this prompt. Others learn of the repair when they connect, and connected ones when the repair
    // disconnects them.
    const onRepair = () => this.status?.state === 'diverged' && this.#listeners.onRepairOffered();
    this.#differenceReporter = new DifferenceReporter({
      runtime,
      database,
      identity: this.identity,
      upstreams,
      onRepair,
    });
    this.#differenceReporter.start();
  }

  #repairOptions(database: Database): ReplicatorOptions['repairs'] {
    let installedRepair = database.lastRepair;
    return {
      generation: () => database.repairGeneration,
      onRequired: (repair) => database.requireRepairSnapshot(repair),
      onInstalled: () => {
        if (database.lastRepair !== installedRepair) {
          installedRepair = database.lastRepair;
          this.#listeners.onRepaired();
        }
      },
    };
  }

  /** Switches to another member of the upstream's group when the upstream is gone. */
  #watchUpstream(database: Database): void {
    const { runtime, upstreams, findDatabase } = this.#services;
    // `HubNodes` tracks the nodes of another database's group. Here that database is the upstream, not a multi-primary hub.
    const file = hubNodesFile(runtime, database);
    const hub = () => findDatabase(database.name);
    const nodes = new HubNodes({ hub, upstreams, runtime, file, switchDelayMs: upstreamGraceMs });
    const schedule = new Schedule(runtime.timers);
    this.#upstreamWatch = schedule;
    const check = async () => {
      await nodes.check().catch((error: unknown) => {
        runtime.logger.debug({ error: asQuorateError(error).message }, "could not check the upstream's group");
      });
      schedule.after(upstreamCheckIntervalMs, () => void check());
    };
    void check();
    schedule.every(groupMembersRefreshMs, () => nodes.changed());
  }

  #newPublicationLink(database: Database, sourceName: string, collected?: string): PublicationLink {
    const { runtime, options, findDatabase } = this.#services;
    const limits = options.replicationLimits;
    // A database that subscribes to a publication can have the same name as the source, and must not be its own source.
    const source = () => (sourceName === database.name ? undefined : findDatabase(sourceName));
    return new PublicationLink({ database, sourceName, nameInCollection: collected, source, runtime, limits });
  }

  #newHubLink(database: Database, hubName: string): HubLink {
    const { runtime, upstreams, options, findDatabase, otherMembers } = this.#services;
    const { replicationLimits: limits } = options;
    const hub = () => findDatabase(hubName);
    const nodes = new HubNodes({ hub, upstreams, runtime, file: hubNodesFile(runtime, database) });
    const others = () => otherMembers(database.name);
    const knownHubNodes = () => nodes.addresses;
    const { logger } = runtime;
    const sharing = new HubSharing({
      database: database.name,
      hubName,
      hub,
      hubAddresses: knownHubNodes,
      otherNodes: others,
      upstreams,
      logger,
    });
    return new HubLink({
      database,
      hubName,
      hub,
      nodes,
      sharing,
      connection: new HubConnection(upstreams, runtime.clock),
      runtime,
      limits,
    });
  }

  /** @param whileClosed what was known about the replica while it was closed */
  #startReplicator(
    database: Database,
    upstream: Upstream,
    {
      isInGroup,
      ...whileClosed
    }: Pick<DatabaseSpecification, 'isInGroup'> & Pick<ReplicatorOptions, 'isCurrent' | 'wasSync'>,
  ): void {
    const identity = this.identity;
    const { runtime, transport, upstreams, options, backups } = this.#services;
    const changes = this.#services.upstreamChanges.streamTo(upstream);
    this.#upstreamChanges = changes;
    const describeReplica = () => ({
      database: upstream.database,
      databaseId: database.databaseId,
      position: database.visiblePosition(),
      identity,
    });
    const { seedFrom } = backups;
    const replicator: ReplicatorOptions = {
      sink: database.sink,
      feeds: database.feeds,
      tokens: transport.tokens,
      upstream,
      transport,
      security: transport.security,
      runtime,
      limits: options.replicationLimits,
      snapshots: {
        inbox: database.inbox,
        withHistory: isInGroup,
        copySlots: this.#services.snapshotCopySlots,
        // A replica that must replace its content does not seed from the backup: it may have written that backup itself, with the same
        // wrong rows.
        transport:
          seedFrom === undefined || database.inbox.isRequired
            ? transport
            : new BackupSeeding(transport, backups, seedFrom),
      },
      identity,
      changes: {
        wait: (signal) => changes.wait(describeReplica(), signal),
        status: () => changes.status(database.visiblePosition()),
      },
      sharing: changes.sharedStreams,
      isNewReason: (reason) => changes.isNewDisconnectReason(reason),
      ...whileClosed,
      repairs: this.#repairOptions(database),
      // The highest kind of log operation that this version and all replicas of this replica can apply.
      latestOperation: () => {
        const replicas = database.gauges.knownReplicas();
        return Math.min(latestOperation, ...replicas.map((replica) => replica.latestOperation ?? latestOperation));
      },
      indirectReplicas: () => indirectReplicasToReport(database.gauges.knownReplicas()),
      // In a group, only a copy of the latest term may be followed.
      mayLowerTerm: !isInGroup,
      explainDivergence: (error) => explainDivergence({ database, isInGroup, upstreams }, error),
      onUpstreamPath: (path, upstreamVersions) => this.setUpstreamPath(path, upstreamVersions),
    };
    const { snapshotSchedule } = database.settings.replication;
    if (snapshotSchedule === undefined) {
      const continuous = new Replicator(replicator);
      this.#replicator = continuous;
      database.knownReplicas.watch(() => continuous.reportIndirectReplicas());
    } else {
      this.#replicator = newScheduledReplicator(database, snapshotSchedule, {
        ...replicator,
        changes: undefined,
        sharing: undefined,
      });
    }
    this.#replicator.start();
  }

  /** Whether a replica can do without its own stream until its upstream changes. */
  get canCloseAsIdle(): boolean {
    if (this.#replicator instanceof Replicator) {
      const { state, isSync } = this.#replicator.status();
      // A replica that is waiting already can go on waiting while it is closed, even if its upstream is gone.
      return (
        state === 'idle' || (this.#replicator.isCaughtUp && !isSync && this.#upstreamChanges?.isConnected === true)
      );
    }
    return this.#replicator === undefined && this.#inboundStream === undefined;
  }

  /** Refreshes a replica with a schedule now; resolves when reads see the new state. @throws QuorateError WRONG_ROLE … */
  async refresh({ name }: Database): Promise<void> {
    if (!(this.#replicator instanceof ScheduledReplicator)) {
      throw new QuorateError('WRONG_ROLE', `database ${name} is not a replica with a schedule`, {
        hint: `A replica without a schedule is always up to date. To add one: quorate database update ${name} --replication-snapshot-schedule "every 15m"`,
      });
    }
    await this.#replicator.refresh();
  }

  /** @param isIdle whether the database follows the same upstream when it is used again */
  async stop(reason: string, { isIdle = false } = {}): Promise<void> {
    this.#upstreamWatch?.[Symbol.dispose]();
    this.#upstreamWatch = undefined;
    this.#differenceReporter?.[Symbol.dispose]();
    this.#differenceReporter = undefined;
    const upstreamPath = isIdle ? this.#upstreamPath : [];
    await this.#inboundStream?.stop(new QuorateError('CANCELLED', reason));
    const replicator = this.#replicator;
    this.#replicator = undefined;
    const hubLink = this.#hubLink;
    this.#hubLink = undefined;
    const publications = this.#publicationLinks;
    this.#publicationLinks = [];
    await Promise.all([replicator, hubLink, ...publications].map((one) => one?.[Symbol.asyncDispose]()));
    this.setUpstreamPath(upstreamPath);
  }

  /**
   * Call this when the settings of a replica have changed. On the upstream, a replica id belongs to the user that connects with it. If that
   * user has changed, this logs in as the former one and transfers the id. If that fails, an administrator of the upstream must let the
   * replica continue.
   */
  async handOverReplicaId(former: Replica, { replication }: DatabaseSettings): Promise<void> {
    const formerUpstream = former.settings.replication.upstream;
    const { upstream } = replication;
    if (formerUpstream === undefined || upstream === undefined || formerUpstream.username === upstream.username) {
      return;
    }
    if (
      formerUpstream.host !== upstream.host ||
      formerUpstream.port !== upstream.port ||
      formerUpstream.database !== upstream.database
    ) {
      return;
    }
    const { upstreams, runtime } = this.#services;
    try {
      await upstreams.use(former, (client, database) =>
        client.handOverReplica(database, this.identity.replicaId, upstream.username),
      );
    } catch (error) {
      const fields = { database: former.name, user: formerUpstream.username, error: asQuorateError(error).message };
      runtime.logger.info(fields, 'the former user of this replica could not hand it over to the new one');
    }
  }

  /**
   * Registers an inbound stream, and returns a function that removes it.
   * @throws QuorateError WRONG_ROLE if the database has its own replicator or is a primary; DATABASE_LOCKED if it already has an
   * inbound stream, which can be one whose replicator is gone
   */
  acceptInboundStream(
    { name, acceptsExternalReplicator, upstream }: DatabaseSpecification,
    stream: InboundStream,
  ): () => void {
    if (!acceptsExternalReplicator) {
      const reason = upstream === undefined ? 'is a primary' : 'replicates from its own upstream';
      throw new QuorateError('WRONG_ROLE', `database ${name} ${reason}`, {
        hint: `An external replicator needs a replica with replication disabled: quorate database update ${name} --role replica --replication-enabled=false`,
      });
    }
    if (this.#inboundStream !== undefined) {
      const message = `another external replicator is already connected to database ${name}`;
      throw new QuorateError('DATABASE_LOCKED', message, {
        hint: 'Only one at a time can feed it. After a network failure, the earlier one ends within 30 s.',
      });
    }
    this.#inboundStream = stream;
    return () => {
      this.#inboundStream = undefined;
    };
  }

  /** Ends the inbound stream of this replica. */
  endInboundStream(reason: QuorateError): void {
    void this.#inboundStream?.stop(reason);
  }
}

interface Replica {
  readonly name: string;
  readonly settings: DatabaseSettings;
}

function newScheduledReplicator(
  database: Database,
  schedule: string,
  replicator: ReplicatorOptions,
): ScheduledReplicator {
  const { directory, source, snapshots } = database;
  return new ScheduledReplicator({
    replicator,
    schedule: parseSchedule(schedule),
    content: {
      databaseBytes: () => source.databaseBytes(),
      currentFile: async () => (database.positions().applied === 0 ? undefined : await snapshots.currentFile()),
    },
    lastRefreshPath: path.join(directory, refreshFile),
  });
}

/** An inbound stream from an external replicator: transactions or a snapshot. */
export interface InboundStream {
  /** Address of the replicator, for display. */
  readonly address: string;
  readonly state: ReplicatorState;
  readonly lag: LagReport;
  readonly snapshot?: SnapshotProgress | undefined;
  /** Ends the stream with this error; resolves when it no longer changes the database. */
  stop(reason: QuorateError): Promise<void>;
}

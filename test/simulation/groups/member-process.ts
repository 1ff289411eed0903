import { mkdirSync } from 'node:fs';
import path from 'node:path';
import { CoordinatorClient } from '../../../src/cluster/coordinator-client.ts';
import { memberReplicas } from '../../../src/cluster/interface.ts';
import { limitValues, nodeLimitOptions } from '../../../src/config/interface.ts';
import type { DataThreads, ReaderPool, Upstream } from '../../../src/database/interface.ts';
import { QuorateError } from '../../../src/errors/interface.ts';
import { NodeDirectory, type NodeIdentity } from '../../../src/node/basics/data-directory/node-directory.ts';
import type { NodeOptions } from '../../../src/node/basics/settings/node-options.ts';
import { NodeBackups } from '../../../src/node/catalog/backup/node-backups.ts';
import { DatabaseCatalog } from '../../../src/node/catalog/databases/database-catalog.ts';
import { OpenDatabases, openLimits } from '../../../src/node/catalog/idle/open-databases.ts';
import { WaitingReplicas } from '../../../src/node/catalog/idle/waiting-replicas.ts';
import type { NodeServices } from '../../../src/node/catalog/services/node-services.ts';
import { UpstreamChangesPool } from '../../../src/node/catalog/upstream/upstream-changes.ts';
import type { UpstreamClients } from '../../../src/node/catalog/upstream/upstream-clients.ts';
import { Activity } from '../../../src/node/clients/activity/activity.ts';
import type { Node } from '../../../src/node/interface.ts';
import { Groups, type GroupsOptions } from '../../../src/node/topology/groups/groups.ts';
import { awaitContent, awaitsContent } from '../../../src/node/topology/groups/pending-content.ts';
import { RoleHooks } from '../../../src/node/topology/membership/role-hooks.ts';
import type { GrpcGroupPeers } from '../../../src/node/topology/peers/group-peers.ts';
import { StandaloneView } from '../../../src/node/topology/routing/cluster-view.ts';
import { SqlProxy } from '../../../src/node/topology/routing/sql-proxy.ts';
import {
  CoalescedHeartbeats,
  DirectConnectionBudget,
  type GrpcReplicationTransport,
  type ReplicationTransport,
} from '../../../src/replication/interface.ts';
import { UpstreamLinks } from '../../../src/replication/link/upstream-links.ts';
import { Slots } from '../../../src/runtime/interface.ts';
import type { Life } from '../node-life.ts';
import type { HostedProcess, ProcessParts } from '../simulated-host.ts';
import type { Crash } from '../simulated-machine.ts';
import type { Endpoint } from './calls.ts';
import type { CoordinatorEndpoint } from './coordinator-server.ts';
import { nodeIdOf, nodePort } from './group-plan.ts';
import type { GroupWorld } from './group-world.ts';
import { MemberServer, nodeIdentity, partial } from './member-server.ts';
import { MemberWriters } from './member-writers.ts';
import { SimulatedCompanion } from './simulated-companion.ts';
import { SimulatedCoordinator } from './simulated-coordinator.ts';
import { SimulatedPeers, SimulatedUpstreams } from './simulated-peers.ts';

/** Milliseconds that a write waits for a primary. */
const groupWriteWaitMs = 2_000;

export type CoordinatorAccess = Pick<GroupsOptions, 'coordinator' | 'createPolicy' | 'isMetered' | 'openCompanion'>;

/**
 * What runs on the machine of a member. It is put together as `Node` is, from the real catalog of databases, the real groups and the
 * real handlers of requests. Only threads, readers and connections are simulated, and it has no users.
 */
export class MemberProcess implements HostedProcess {
  readonly life: Life;
  readonly thread: Life;
  readonly parts: ProcessParts;
  readonly writers: MemberWriters;
  /** How the replica of each open database reaches its upstream. */
  readonly transports = new Map<string, ReplicationTransport>();
  #links: UpstreamLinks | undefined;
  #servesLinks: boolean | undefined;
  readonly #world: GroupWorld;
  readonly #endpoint: Endpoint;
  #services: NodeServices | undefined;
  #databases: DatabaseCatalog | undefined;
  #groups: Groups | undefined;
  #sqlProxy: SqlProxy | undefined;
  #companion: SimulatedCompanion | undefined;
  #server: MemberServer | undefined;

  constructor(parts: ProcessParts, groupWorld: GroupWorld) {
    this.life = parts.life;
    this.thread = parts.thread;
    this.parts = parts;
    this.writers = new MemberWriters(parts, groupWorld.nodes.time);
    this.#world = groupWorld;
    this.#endpoint = { name: parts.name, process: parts.life };
  }

  get isReady(): boolean {
    return this.#server !== undefined;
  }

  /** Undefined while the process starts or stops. */
  get server(): MemberServer | undefined {
    return this.#server;
  }

  get groups(): Groups | undefined {
    return this.#groups;
  }

  get databases(): DatabaseCatalog | undefined {
    return this.#databases;
  }

  async open(): Promise<void> {
    const { machine, runtime } = this.parts;
    // The lock of the folder is a real file.
    mkdirSync(machine.directory, { recursive: true });
    const services = this.#newServices(NodeDirectory.open(machine.directory, runtime));
    this.#services = services;
    // A server does this when it stores its identity.
    runtime.files.syncDirectorySync(machine.directory);
    runtime.files.syncDirectorySync(path.dirname(machine.directory));
    const databases = new DatabaseCatalog(services);
    this.#databases = databases;
    await databases.openAll();
    const groups = this.#newGroups(services, databases, await this.reachCoordinator(services, databases));
    this.#groups = groups;
    groups.start();
    const joining = this.join(groups);
    if (joining !== undefined) {
      await joining;
    }
    this.#server = new MemberServer(this.#newNode(services, databases, groups));
  }

  /** Called when the groups have started. The node is ready afterwards. */
  protected join(_groups: Groups): Promise<void> | undefined {
    return undefined;
  }

  protected identityIn(_directory: NodeDirectory): NodeIdentity {
    const { name } = this.parts;
    return { nodeId: nodeIdOf(name), nodeName: name };
  }

  /** Called when the databases are open, before the node takes part in its groups. */
  protected async reachCoordinator(_services: NodeServices, _databases: DatabaseCatalog): Promise<CoordinatorAccess> {
    const coordinator = this.connect(this.#world.coordinator);
    const openCompanion: GroupsOptions['openCompanion'] = (onBeat) => {
      this.#companion = new SimulatedCompanion(this.parts, this.#world, onBeat);
      return this.#companion;
    };
    return this.#world.plan.hasCompanions ? { coordinator, openCompanion } : { coordinator };
  }

  /** The coordinator as this process reaches it. */
  protected connect(server: CoordinatorEndpoint): CoordinatorClient {
    const { nodes, calls } = this.#world;
    const { name, runtime } = this.parts;
    const onError = (error: unknown) => nodes.onDefect(`${name}: a watch of the coordinator threw ${String(error)}`);
    return new CoordinatorClient(
      new SimulatedCoordinator({ server, calls, time: nodes.time, node: this.#endpoint, onError }),
      runtime,
    );
  }

  protected newBackups(): NodeBackups {
    return new NodeBackups(this.parts.runtime);
  }

  protected newOptions(): NodeOptions {
    const { databaseLimits, replicationLimits, maxOpenDatabases } = this.#world.plan;
    const limits = limitValues(nodeLimitOptions, {});
    return partial<NodeOptions>({
      directory: this.parts.machine.directory,
      limits: { ...limits, groupWriteWaitMs, maxOpenDatabases, minOpenDatabases: 0, scrubIntervalMs: 0 },
      databaseLimits,
      replicationLimits,
    });
  }

  #newServices(directory: NodeDirectory): NodeServices {
    const { name, runtime } = this.parts;
    const options = this.newOptions();
    const transport = this.#newTransport();
    return {
      runtime,
      options,
      directory,
      transport,
      identity: this.identityIn(directory),
      readers: partial<ReaderPool>({
        query: async (filePath, statements) => this.#world.readers.query(filePath, statements),
        replace: () => {},
        withoutReaders: (_filePath, action) => action(),
      }),
      threads: partial<DataThreads>(this.writers),
      scrubs: partial({}),
      logBudget: { update: () => {} },
      logVerifier: { add: () => {} },
      snapshotCopySlots: new Slots(options.replicationLimits.maxSnapshotCopies),
      upstreams: partial<UpstreamClients>(new SimulatedUpstreams(this.#world, this.#endpoint)),
      writerWatch: { failureOf: () => undefined },
      backups: this.newBackups(),
      backupPeers: partial({}),
      openDatabases: new OpenDatabases(runtime, openLimits(options.limits)),
      upstreamChanges: new UpstreamChangesPool({ runtime, transport, limits: options.replicationLimits }),
      waitingReplicas: new WaitingReplicas({
        timers: runtime.timers,
        find: (database) => this.#databases?.find(database),
        membership: (database) => this.#groups?.find(database),
      }),
      heartbeats: new CoalescedHeartbeats(runtime.timers, options.replicationLimits.heartbeatIntervalMs),
      directBudget: new DirectConnectionBudget(runtime.clock),
      endReads: async () => {},
      signal: undefined,
      address: () => ({ host: name, port: nodePort }),
      groupReplicas: (database) => {
        const config = this.#groups?.find(database)?.config;
        return config === undefined ? [] : memberReplicas(config);
      },
      otherMembers: (database) => this.#groups?.commands.otherDataMembers(database) ?? [],
      findDatabase: (database) => this.#databases?.findAndWake(database),
      httpUrl: () => undefined,
      groups: () => this.#groups,
    };
  }

  /** Unless the plan has dedicated streams, all databases of this process share their links, like those of one data thread. */
  get sessionTransport(): ReplicationTransport {
    const { name, runtime } = this.parts;
    const network = this.#world.nodes.network.transport(name, this.life);
    const limits = this.#world.plan.replicationLimits;
    this.#links ??= new UpstreamLinks(runtime);
    return limits.dedicatedStreams > 0
      ? network
      : this.#links.transport(network, { limits, token: name, onTokenRefused: () => {} });
  }

  /** Some processes answer like an earlier version. */
  get servesLinks(): boolean {
    this.#servesLinks ??= this.parts.chance.happens(0.9);
    return this.#servesLinks;
  }

  /** It has no tokens, so that streams stay on the main thread. */
  #newTransport(): GrpcReplicationTransport {
    const { network, mutation } = this.#world.nodes;
    const shared = network.transport(this.parts.name, this.life);
    const of = ({ database }: Upstream) => this.transports.get(database) as Required<ReplicationTransport>;
    return partial<GrpcReplicationTransport>({
      openChanges: shared.openChanges,
      openSnapshot: shared.openSnapshot as GrpcReplicationTransport['openSnapshot'],
      openExport: (upstream, listener) => of(upstream).openExport(upstream, listener),
      ...(mutation.transport(shared).openDirect && {
        openDirect: (upstream, offer, listener) => of(upstream).openDirect(upstream, offer, listener),
      }),
    });
  }

  #newGroups(services: NodeServices, databases: DatabaseCatalog, access: CoordinatorAccess): Groups {
    const { runtime, identity, directory, options } = services;
    const { maxDatabases } = options.limits;
    const { nodes, plan } = this.#world;
    const { name, chance } = this.parts;
    const nodeLease = chance.happens(plan.nodeLeaseShare);
    nodes.trace.add(name, `runs ${nodeLease ? 'with' : 'without'} a node lease`);
    return new Groups({
      ...access,
      peers: partial<GrpcGroupPeers>(new SimulatedPeers(this.#world, this.#endpoint)),
      databases,
      threads: this.writers,
      identity,
      runtime,
      self: () => ({ host: name, port: nodePort, httpUrl: '', zone: '' }),
      hooks: new RoleHooks({ command: undefined, webhook: undefined, nodeName: name, runtime }),
      history: { record: () => {} },
      nodeLease,
      placement: plan.hasPlacement ? { directory, maxDatabases, minFreeBytes: 0, spreadsByDefault: false } : undefined,
      onPrimary: () => {},
      onDeleted: async () => {},
    });
  }

  #newNode(services: NodeServices, databases: DatabaseCatalog, groups: Groups): Node {
    const { runtime, options, identity, readers, upstreams, waitingReplicas, heartbeats } = services;
    const requirePlacement = () => groups.placement as NonNullable<Groups['placement']>;
    this.#sqlProxy = new SqlProxy({ identity, options, runtime, databases, upstreams, groups, requirePlacement });
    return partial<Node>({
      runtime,
      options,
      identity,
      readers,
      upstreams,
      waitingReplicas,
      heartbeats,
      databases,
      groups,
      requireGroups: () => groups,
      awaitsContent: (database) => awaitsContent({ runtime, databases, groups }, database),
      awaitContent: (database) => awaitContent({ runtime, databases, groups }, database, groupWriteWaitMs),
      requirePlacement,
      sqlProxy: this.#sqlProxy,
      isReady: true,
      activity: new Activity(runtime, options.databaseLimits),
      clusterView: new StandaloneView({ databases, upstreams, runtime, status: () => partial({}), zone: undefined }),
      authenticator: partial<Node['authenticator']>({ authenticate: () => nodeIdentity }),
      security: partial<Node['security']>({
        counts: () => ({ users: 1, revokedTokens: 0 }),
        permissionWatch: partial<Node['security']['permissionWatch']>({ add: () => () => {} }),
      }),
    });
  }

  async stop(): Promise<void> {
    const { waitingReplicas, openDatabases, upstreamChanges } = this.#services as NodeServices;
    const reason = new QuorateError('UNAVAILABLE', 'the server is stopping');
    this.#server = undefined;
    for (const database of this.#databases?.list() ?? []) {
      database.endStreams(reason);
    }
    waitingReplicas.endStreams(reason);
    openDatabases[Symbol.dispose]();
    upstreamChanges[Symbol.dispose]();
    this.#sqlProxy?.[Symbol.dispose]();
    await this.#groups?.[Symbol.asyncDispose]();
    await this.#databases?.closeAll();
  }

  abandon(crash?: Crash): void {
    this.#companion?.onNodeEnded(crash);
    this.life.alive = false;
    this.thread.alive = false;
    this.writers.abandon();
    this.#services?.directory[Symbol.dispose]();
  }
}

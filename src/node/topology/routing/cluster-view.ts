/**
 * Tells clients which nodes have a database and which of them is the primary, so that they can route their requests. A database in a group
 * is described by the configuration of that group, any other by its replication links. A member is here any node that has the database
 * under the same name.
 */
import type { MemberView } from '../../../client/interface.ts';
import type { GroupMember, Membership } from '../../../cluster/interface.ts';
import { nodeIdOf, notPrimaryError, replicaIdOf } from '../../../database/interface.ts';
import type { NodeClient } from '../../../grpc-client/interface.ts';
import type { AttachedReplica, DatabaseStatus, StatusResponse } from '../../../proto/interface.ts';
import { isInContactWithUpstream } from '../../../replication/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { UpstreamClients } from '../../catalog/upstream/upstream-clients.ts';
import type { Groups } from '../groups/groups.ts';

/** What a node knows about the nodes that have the same database, for clients that follow the primary. */
export interface ClusterView {
  /** @throws QuorateError DATABASE_NOT_FOUND */
  report(database: string): Promise<ClusterReport>;
  /**
   * Resolves once it is certain that this node was still primary after the call began.
   * @throws QuorateError LEASE_LOST if it is not primary, or cannot be certain
   */
  confirmLeadership(database: string): Promise<void>;
}

interface ClusterReport {
  readonly database: string;
  /** 32 hexadecimal digits; empty if unknown. */
  readonly databaseId: string;
  /** The reporting node. */
  readonly nodeId: string;
  /** Highest term known to it. */
  readonly term: number;
  /** Node id of the primary of that term; null if unknown. */
  readonly primary: string | null;
  /**
   * Whether this is a replica whose upstream has the database under another name. Clients cannot use that node, because the name can mean
   * another database there. So they send their writes to this replica, which forwards or refuses them.
   */
  readonly standsForPrimary: boolean;
  /** Present if the reporting node has no usable copy. It passes requests on, so clients do better to ask the members. */
  readonly hasCopy?: false;
  /** Present if a group elects the primary. A former one then refuses writes, so a client can try it without asking first. */
  readonly hasElections?: true;
  /** Present while the reporting node passes its role on. It may report the old term for a moment, although it is not cut off. */
  readonly isSwitchingOver?: true;
  /** Milliseconds since 1970. */
  readonly asOfMs: number;
  /** Nodes that have the database under the same name. */
  readonly members: readonly ClusterMember[];
}

/** A node of the cluster, as reported to clients. */
type ClusterMember = MemberView;

/** The part of a database's status from which a member is described. */
export type MemberStatus = Pick<
  DatabaseStatus,
  'database' | 'role' | 'state' | 'appliedTxId' | 'commitTxId' | 'replicator' | 'replicas'
>;

/** The status of a node with one database, as far as clients need it. */
interface RoutingStatus extends Pick<StatusResponse, 'nodeId' | 'nodeName' | 'httpUrl'> {
  readonly databases: readonly MemberStatus[];
}

interface StandaloneViewOptions {
  readonly databases: DatabaseCatalog;
  readonly upstreams: UpstreamClients;
  readonly runtime: Runtime;
  readonly status: (database: string) => StatusResponse;
  /** Zone of this node. */
  readonly zone: string | undefined;
}

/** Milliseconds for which a response of the upstream is cached. */
const cacheTtlMs = 1_000;
/** How long a client waits for a response of the upstream, in milliseconds; after that, it gets the cached one. */
const upstreamWaitMs = 500;

/** Latest response of a database's upstream. */
interface CachedStatus {
  readonly status: StatusResponse | undefined;
  readonly askedAtMs: number;
  readonly isReachable: boolean;
}

const emptyCacheEntry: CachedStatus = { status: undefined, askedAtMs: -Infinity, isReachable: false };

/** Cluster view for databases without a group: a primary knows its connected replicas, and a replica asks its upstream. */
export class StandaloneView implements ClusterView {
  readonly #options: StandaloneViewOptions;
  /** By database; deleted databases are removed. */
  readonly #cache = new Map<string, CachedStatus>();
  readonly #refreshesInFlight = new Map<string, Promise<void>>();

  constructor(options: StandaloneViewOptions) {
    this.#options = options;
  }

  async report(name: string): Promise<ClusterReport> {
    const { databases, runtime, status, zone = '' } = this.#options;
    this.#forgetDeleted();
    const { role, replication } = databases.get(name).settings ?? {};
    const { database: upstreamName = name } = replication?.upstream ?? {};
    const standsForPrimary = role === 'replica' && upstreamName !== name;
    const cached = role === 'replica' && !standsForPrimary ? await this.#upstreamStatus(name) : emptyCacheEntry;
    const localStatus = status(name);
    const views = cached.status === undefined ? [localStatus] : [localStatus, cached.status];
    const newestView = views.reduce((a, b) => (termOf(b) >= termOf(a) ? b : a));
    return {
      database: name,
      databaseId: localStatus.databases[0]?.databaseId.toString('hex') ?? '',
      nodeId: localStatus.nodeId,
      term: termOf(newestView),
      primary: newestView.databases[0]?.role === 'primary' ? newestView.nodeId : null,
      standsForPrimary,
      asOfMs: Math.floor(runtime.clock.nowMs()),
      members: membersOf(localStatus, cached).map((member) =>
        member.nodeId === localStatus.nodeId ? { ...member, zone } : member,
      ),
    };
  }

  /** Without a group there is no lease: only the database's own role counts. */
  async confirmLeadership(name: string): Promise<void> {
    if (!this.#options.databases.require(name).leadership.isLeaseValid()) {
      throw notPrimaryError(name);
    }
    await Promise.resolve();
  }

  async #upstreamStatus(name: string): Promise<CachedStatus> {
    const { clock, timers } = this.#options.runtime;
    const known = this.#cache.get(name) ?? emptyCacheEntry;
    if (clock.monotonicMs() - known.askedAtMs < cacheTtlMs) {
      return known;
    }
    const refreshing = this.#refreshesInFlight.get(name) ?? this.#refresh(name, known);
    const stop = new AbortController();
    await Promise.race([refreshing, timers.sleep(upstreamWaitMs, stop.signal).catch(() => {})]);
    stop.abort();
    return this.#cache.get(name) ?? emptyCacheEntry;
  }

  #refresh(name: string, known: CachedStatus): Promise<void> {
    const { databases, upstreams, runtime } = this.#options;
    const store = ({ status, isReachable }: Omit<CachedStatus, 'askedAtMs'>) =>
      this.#cache.set(name, { status, askedAtMs: runtime.clock.monotonicMs(), isReachable });
    const ask = async () => {
      const database = databases.get(name);
      const { settings = database.require().settings } = database;
      const status = await upstreams.use({ name, settings }, (client: NodeClient, upstreamName) =>
        client.status(upstreamName),
      );
      store({ status, isReachable: true });
    };
    const refreshing = ask()
      .catch(() => void store({ status: known.status, isReachable: false }))
      .finally(() => this.#refreshesInFlight.delete(name));
    this.#refreshesInFlight.set(name, refreshing);
    return refreshing;
  }

  #forgetDeleted(): void {
    for (const name of this.#cache.keys()) {
      if (!this.#options.databases.has(name)) {
        this.#cache.delete(name);
      }
    }
  }
}

function termOf({ databases }: StatusResponse): number {
  return databases[0]?.term ?? 0;
}

/** A node's own view takes precedence over the views of others. */
function membersOf(localStatus: StatusResponse, { status, isReachable }: CachedStatus): ClusterMember[] {
  const members = new Map<string, ClusterMember>();
  const views = [
    { view: status, reachable: isReachable },
    { view: localStatus, reachable: true },
  ];
  for (const { view, reachable } of views) {
    const [database] = view?.databases ?? [];
    if (view === undefined || database === undefined) {
      continue;
    }
    // Do not list the replicas of a publication: they can belong to third parties, and clients send their passwords to listed members.
    for (const member of database.publication === undefined ? attachedMembers(database) : []) {
      members.set(member.nodeId, member);
    }
    members.set(view.nodeId, reportingMember(view, database, { reachable }));
  }
  return [...members.values()];
}

/** Describes the node that has reported a status as a member. */
function reportingMember(
  { nodeId, nodeName, httpUrl }: RoutingStatus,
  status: MemberStatus,
  { reachable }: { readonly reachable: boolean },
): ClusterMember {
  const { role, replicator, appliedTxId } = status;
  const isPrimary = role === 'primary';
  // Unknown for a replica with a schedule, which is not connected between two refreshes.
  const lagTransactions = replicator?.refresh === undefined ? replicator?.lagTransactions : undefined;
  return {
    nodeId,
    name: nodeName,
    httpUrl: httpUrl || null,
    zone: '',
    txId: appliedTxId,
    role: isPrimary ? 'primary' : 'replica',
    state: reachable ? stateOf(status) : 'unreachable',
    lagMs: isPrimary ? 0 : (replicator?.lagMs ?? null),
    lagTransactions: isPrimary ? 0 : (lagTransactions ?? null),
    isSync: replicator?.isSync === true,
  };
}

/** The state for clients. An idle database is reported as available, because a request opens it and an idle replica has no lag. */
function stateOf({ replicator, state }: MemberStatus): string {
  if (replicator !== undefined) {
    return isInContactWithUpstream(replicator) ? 'streaming' : replicator.state;
  }
  return state === 'idle' ? 'open' : state;
}

/** Describes the replicas that follow this node. Those with another name for the database are no members. */
function attachedMembers(upstream: MemberStatus): ClusterMember[] {
  return upstream.replicas
    .filter(({ replicaId }) => replicaId === replicaIdOf(nodeIdOf(replicaId), upstream.database))
    .map((replica) => attachedMember(replica, upstream));
}

function attachedMember(replica: AttachedReplica, upstream: MemberStatus): ClusterMember {
  const { replicaId, replicaName, httpUrl, appliedTxId } = replica;
  return {
    nodeId: nodeIdOf(replicaId),
    name: replicaName,
    httpUrl: httpUrl || null,
    zone: '',
    role: 'replica',
    state: 'streaming',
    lagMs: null,
    txId: appliedTxId,
    lagTransactions: Math.max(0, upstream.commitTxId - appliedTxId),
    isSync: false,
  };
}

interface GroupViewOptions {
  readonly runtime: Runtime;
  readonly status: (database: string) => RoutingStatus;
  readonly membership: (database: string) => Pick<Membership, 'config' | 'primary' | 'isSwitchingOver'> | undefined;
  /** Makes a group without a primary elect one, even if its database is idle. */
  readonly wake: (database: string) => Promise<unknown>;
}

/** View of the cluster from a group member: the group's configuration lists the members and the primary. */
export class GroupView implements ClusterView {
  readonly #standalone: ClusterView;
  readonly #options: GroupViewOptions;

  /** @param standalone used for databases without a group */
  constructor(standalone: ClusterView, options: GroupViewOptions) {
    this.#standalone = standalone;
    this.#options = options;
  }

  async report(name: string): Promise<ClusterReport> {
    const { runtime, status, membership, wake } = this.#options;
    const { config, primary, isSwitchingOver } = membership(name) ?? {};
    if (config === undefined) {
      return await this.#standalone.report(name);
    }
    if (primary === undefined) {
      // The client may need a primary, which an idle group elects only on first use.
      await wake(name).catch(() => {});
    }
    const localStatus = status(name);
    return {
      database: name,
      databaseId: config.databaseId,
      nodeId: localStatus.nodeId,
      term: primary?.term ?? 0,
      primary: primary?.member.nodeId ?? null,
      standsForPrimary: false,
      hasElections: true,
      ...(isSwitchingOver && { isSwitchingOver }),
      asOfMs: Math.floor(runtime.clock.nowMs()),
      members: config.members.map((member) => memberOf(member, localStatus, primary?.member.nodeId)),
    };
  }

  confirmLeadership(name: string): Promise<void> {
    return this.#standalone.confirmLeadership(name);
  }
}

interface PlacedViewOptions {
  readonly runtime: Runtime;
  readonly nodeId: string;
  readonly groups: () => Pick<Groups, 'placement' | 'isAlive'> | undefined;
}

/** View from a node without a copy, in a cluster that spreads its databases: the coordinator's records name the members and the primary. */
export class PlacedView implements ClusterView {
  readonly #ofMember: ClusterView;
  readonly #options: PlacedViewOptions;

  /** @param ofMember used for the databases that this node has */
  constructor(ofMember: ClusterView, options: PlacedViewOptions) {
    this.#ofMember = ofMember;
    this.#options = options;
  }

  async report(name: string): Promise<ClusterReport> {
    const { runtime, nodeId } = this.#options;
    const groups = this.#options.groups();
    const placement = groups?.placement;
    const isRemote = placement?.isEnabled === true && (await placement.locate(name)) !== undefined;
    const group = isRemote ? placement.cluster.groupOf(name) : undefined;
    if (placement === undefined || group === undefined) {
      return await this.#ofMember.report(name);
    }
    // A client that is told of no primary asks the members, which makes an idle group elect one.
    const primary = group.primary !== undefined && groups?.isAlive(group.primary) !== false ? group.primary : undefined;
    return {
      database: name,
      databaseId: group.config.databaseId,
      nodeId,
      term: primary === undefined ? 0 : placement.cluster.termOf(name),
      primary: primary ?? null,
      standsForPrimary: false,
      hasCopy: false,
      hasElections: true,
      asOfMs: Math.floor(runtime.clock.nowMs()),
      members: group.config.members.map((member) => memberOf(member, undefined, primary)),
    };
  }

  confirmLeadership(name: string): Promise<void> {
    return this.#ofMember.confirmLeadership(name);
  }
}

function memberOf(
  { nodeId, name, httpUrl, zone, witness, nosync }: GroupMember,
  localStatus: RoutingStatus | undefined,
  primaryId: string | undefined,
): ClusterMember {
  // The acknowledgements of a `nosync` member do not count.
  const role = witness ? 'witness' : nodeId === primaryId ? 'primary' : 'replica';
  const unknown = { state: '', lagMs: null, lagTransactions: null, txId: 0, isSync: false };
  const identity = { nodeId, name, httpUrl, zone, role } as const;
  const known = (localStatus && observedMember(nodeId, localStatus)) ?? unknown;
  return { ...known, ...identity, isSync: known.isSync && !nosync };
}

/** This node knows its own state and that of its connected replicas. */
function observedMember(nodeId: string, localStatus: RoutingStatus): ClusterMember | undefined {
  const [status] = localStatus.databases;
  if (status === undefined || nodeId === localStatus.nodeId) {
    return status && reportingMember(localStatus, status, { reachable: true });
  }
  return attachedMembers(status).find((member) => member.nodeId === nodeId);
}

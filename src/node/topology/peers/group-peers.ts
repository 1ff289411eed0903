/**
 * The gRPC calls from this node to the other members of its groups: for elections, lease confirmations, health reports and forwarded
 * commands. A member's view is its role, its log position, and the primary that it knows.
 */
import { Metadata, type ServiceError } from '@grpc/grpc-js';
import type {
  Decision,
  GroupMember,
  GroupPeers,
  LeaseConfirmation,
  MemberDatabase,
  MemberPosition,
  MemberView,
  NodeContact,
  ViewRequestPurpose,
} from '../../../cluster/interface.ts';
import type { Upstream } from '../../../database/interface.ts';
import { asQuorateError, isQuorateError, QuorateError } from '../../../errors/interface.ts';
import { unary } from '../../../grpc-client/interface.ts';
import {
  type ChangeGroupRequest,
  type DecisionResponse,
  type FailoverRequest,
  type Group,
  GroupsClient,
  type InventoryRequest,
  type InviteResponse,
  type MemberRequest,
  MembershipClient,
  type NodeInventory,
  type NodeReport,
  type RelayRequest,
  type RelayResponse,
  type SwitchoverRequest,
  type SwitchoverResponse,
  type ViewsRequest,
  type ViewsResponse,
  type MemberPosition as WirePosition,
  type MemberView as WireView,
} from '../../../proto/interface.ts';
import { type GrpcReplicationTransport, isConnected, provesNotExecuted } from '../../../replication/interface.ts';
import type { Clock } from '../../../runtime/interface.ts';
import { channelSecurity } from '../../../tls/interface.ts';
import { notListeningPort } from '../../basics/group-config/group-changes.ts';
import { fromWirePosition, fromWireView } from '../../basics/group-config/group-wire.ts';
import { clusterUserName } from '../../clients/auth/user-directory.ts';
import { ViewBatches } from './view-batches.ts';

/** Timeout of queries in milliseconds; callers may use a shorter one. */
const queryTimeoutMs = 3_000;
/** Timeout in milliseconds of commands, which include becoming primary or changing a group. */
const commandTimeoutMs = 60_000;
/**
 * Timeout in milliseconds of a command that is passed to a node with its database. It may read all of that database, and ends earlier if
 * its user gives up.
 */
const routedCommandTimeoutMs = 6 * 60 * 60_000;

/** Maximum size of an answer in bytes. That of a relayed command can contain rows. */
const maxAnswerBytes = 256 * 1024 * 1024;

/** Reconnect quickly after a member was unreachable. */
const channelOptions = {
  'grpc.initial_reconnect_backoff_ms': 50,
  'grpc.min_reconnect_backoff_ms': 50,
  'grpc.max_reconnect_backoff_ms': 500,
  'grpc.use_local_subchannel_pool': 1,
  'grpc.keepalive_time_ms': 5_000,
  'grpc.keepalive_timeout_ms': 2_000,
  'grpc.max_receive_message_length': maxAnswerBytes,
};

interface Connection {
  readonly address: string;
  readonly client: MembershipClient;
  readonly groups: GroupsClient;
}

/** Starts a call with the metadata and deadline that every call needs. */
type StartCall<Client, Response> = (
  client: Client,
  metadata: Metadata,
  options: { readonly deadline: number },
) => Parameters<typeof unary<Response>>[0];

/**
 * Ensures that the node at a member's address is that member; otherwise one node could answer for two.
 * @throws QuorateError UNAVAILABLE
 */
export function checkNodeId(expectedNodeId: string, nodeId: string): void {
  if (expectedNodeId !== nodeId) {
    throw new QuorateError('UNAVAILABLE', `the address of member ${expectedNodeId} belongs to another node, ${nodeId}`);
  }
}

/** The error of a node that has not begun a command, which may therefore be sent to another one. */
export function notStartedError(message: string, cause?: unknown): QuorateError {
  return new QuorateError('UNAVAILABLE', message, { details: { notStarted: true }, cause });
}

/** Whether an error is a `notStartedError`, also one from another node. */
export function isNotStarted(error: unknown): boolean {
  return isQuorateError(error) && error.details?.['notStarted'] === true;
}

/** Whether a call failed before it left this node. Everything that a peer answers has a content type. */
function wasNeverSent({ cause }: QuorateError): boolean {
  const error = cause as ServiceError | undefined;
  return error?.metadata?.get('content-type').length === 0 && provesNotExecuted(error);
}

/** Clients of the other group members, over gRPC; one persistent connection to each. */
export class GrpcGroupPeers implements GroupPeers, Disposable {
  readonly #transport: GrpcReplicationTransport;
  readonly #clock: Clock;
  readonly #secret: string;
  readonly #connections = new Map<string, Connection>();
  readonly #viewBatches = new ViewBatches((node, databases) => this.#requestViews(node, databases, queryTimeoutMs));

  constructor(transport: GrpcReplicationTransport, clock: Clock, secret: string) {
    this.#transport = transport;
    this.#clock = clock;
    this.#secret = secret;
  }

  /** Connection settings for following another member. */
  upstream({ host, port }: Pick<GroupMember, 'host' | 'port'>, database: string): Upstream {
    return { host, port, database, username: clusterUserName, password: this.#secret };
  }

  async requestView(member: GroupMember, database: string, purpose?: ViewRequestPurpose): Promise<MemberView> {
    // With 'election', the member opens an idle database and runs an election of its own. With 'status', it leaves the database closed.
    const isCandidate = purpose === 'election';
    return fromWireView(
      await (purpose === 'status' ? this.view(member, database) : this.#requestView(member, { database, isCandidate })),
    );
  }

  /** A member's own view in its wire form, for display. It leaves an idle database closed, unless the member has an earlier version. */
  async view(member: GroupMember, database: string): Promise<WireView> {
    try {
      return await this.#viewBatches.view(member, database);
    } catch (error) {
      if (isQuorateError(error) && error.code === 'NOT_IMPLEMENTED') {
        return await this.#requestView(member, { database });
      }
      throw error;
    }
  }

  async #requestView(member: GroupMember, request: MemberRequest): Promise<WireView> {
    const view = await this.#call<WireView>(
      member,
      queryTimeoutMs,
      (client, metadata, options) => (callback) => client.ask(request, metadata, options, callback),
    );
    checkNodeId(member.nodeId, view.nodeId);
    return view;
  }

  async #requestViews(node: NodeContact, databases: string[], limitMs: number): Promise<WireView[]> {
    return (await this.#askNode(node, { databases }, limitMs)).views;
  }

  /**
   * Asks a node for its transaction count and the databases that it does not share with `unsharedWith`, for the cluster status. An earlier
   * version reports neither.
   */
  async requestNodeReport(
    node: NodeContact,
    unsharedWith: string,
  ): Promise<Pick<NodeReport, 'unshared' | 'transactions'>> {
    try {
      const { unshared, transactions } = await this.#askNode(node, { databases: [], unsharedWith }, queryTimeoutMs);
      return { unshared, transactions };
    } catch (error) {
      if (isQuorateError(error) && error.code === 'NOT_IMPLEMENTED') {
        return { unshared: undefined };
      }
      throw error;
    }
  }

  async #askNode(node: NodeContact, request: ViewsRequest, limitMs: number): Promise<ViewsResponse> {
    const response = await this.#call<ViewsResponse>(
      node,
      limitMs,
      (client, metadata, options) => (callback) => client.views(request, metadata, options, callback),
    );
    checkNodeId(node.nodeId, response.nodeId);
    return response;
  }

  /** Asks a node for the room on its disk, and the sizes of its databases. */
  async requestInventory(node: NodeContact, request: InventoryRequest): Promise<NodeInventory> {
    const inventory = await this.#call<NodeInventory>(
      node,
      queryTimeoutMs,
      (client, metadata, options) => (callback) => client.inventory(request, metadata, options, callback),
    );
    checkNodeId(node.nodeId, inventory.nodeId);
    return inventory;
  }

  async probe(node: NodeContact, limitMs: number): Promise<void> {
    await this.#requestViews(node, [], limitMs);
  }

  async sendAddressHint(node: NodeContact, callerHost: string): Promise<void> {
    await this.#askNode(node, { databases: [], callerHost }, queryTimeoutMs);
  }

  async confirmLease(node: NodeContact, confirmation: LeaseConfirmation): Promise<void> {
    const request = { ...confirmation, member: node.nodeId };
    await this.#call<unknown>(
      node,
      queryTimeoutMs,
      (client, metadata, options) => (callback) => client.confirmLease(request, metadata, options, callback),
    );
  }

  async requestPromise(
    member: GroupMember,
    database: string,
    term: number,
    candidate: string,
  ): Promise<MemberPosition> {
    const position = await this.#call<WirePosition>(
      member,
      queryTimeoutMs,
      (client, metadata, options) => (callback) =>
        client.promise({ database, term, candidate, member: member.nodeId }, metadata, options, callback),
    );
    return fromWirePosition(position);
  }

  async confirmPrimary(member: GroupMember, database: string, term: number, forMs: number): Promise<void> {
    const request = { database, term, forMs: Math.round(forMs), member: member.nodeId };
    await this.#call<unknown>(
      member,
      queryTimeoutMs,
      (client, metadata, options) => (callback) => client.confirm(request, metadata, options, callback),
    );
  }

  async takeOver(member: GroupMember, database: string): Promise<void> {
    await this.#call<DecisionResponse>(
      member,
      commandTimeoutMs,
      (client, metadata, options) => (callback) => client.takeOver({ database }, metadata, options, callback),
    );
  }

  /** Tells a node that this one is about to hand over its primaries in a bucket. */
  async prepareTakeOver(node: NodeContact, limitMs: number): Promise<void> {
    await this.#call(
      node,
      limitMs,
      (client, metadata, options) => (callback) => client.prepareTakeOver({}, metadata, options, callback),
    );
  }

  /** Sends a group change to the primary. */
  async changeGroup(member: GroupMember, request: ChangeGroupRequest): Promise<Group> {
    return await this.#call<Group>(
      member,
      commandTimeoutMs,
      (client, metadata, options) => (callback) => client.change(request, metadata, options, callback),
    );
  }

  /** Forwards a command to the member that can execute it. */
  async switchOver(member: GroupMember, request: SwitchoverRequest): Promise<SwitchoverResponse> {
    return await this.#callGroupsService<SwitchoverResponse>(
      member,
      (client, metadata, options) => (callback) => client.switchover(request, metadata, options, callback),
    );
  }

  async failOver(member: GroupMember, request: FailoverRequest): Promise<Decision> {
    const { decision } = await this.#callGroupsService<DecisionResponse>(
      member,
      (client, metadata, options) => (callback) => client.failover(request, metadata, options, callback),
    );
    return JSON.parse(decision) as Decision;
  }

  /** Lets a member run a method for a user of this node. */
  async relay(member: GroupMember, request: Omit<RelayRequest, 'member'>): Promise<RelayResponse> {
    return await this.#call<RelayResponse>(
      member,
      queryTimeoutMs,
      (client, metadata, options) => (callback) =>
        client.relay({ ...request, member: member.nodeId }, metadata, options, callback),
    );
  }

  /**
   * Like `relay`, for a command that this node cannot run because it lacks the database.
   * @throws QuorateError a `notStartedError`, or that of the command
   */
  async route(member: GroupMember, request: Omit<RelayRequest, 'member'>, signal: AbortSignal): Promise<RelayResponse> {
    let hasLoggedIn = false;
    const start: StartCall<MembershipClient, RelayResponse> = (client, metadata, options) => (callback) => {
      hasLoggedIn = true;
      return client.relay({ ...request, member: member.nodeId }, metadata, options, callback);
    };
    try {
      return await this.#call(member, routedCommandTimeoutMs, start, signal);
    } catch (thrown) {
      const error = asQuorateError(thrown);
      throw !hasLoggedIn || wasNeverSent(error) ? notStartedError(error.message, error) : error;
    }
  }

  /** Returns whether a node agrees to be a voter of a new database. @throws QuorateError NOT_IMPLEMENTED from an earlier version */
  async invite(node: NodeContact, database: string, databaseId: string): Promise<boolean> {
    const request = { database, databaseId, member: node.nodeId };
    const { accepted } = await this.#call<InviteResponse>(
      node,
      queryTimeoutMs,
      (client, metadata, options) => (callback) => client.invite(request, metadata, options, callback),
    );
    return accepted;
  }

  /** Asks the primary of `systemdb` to remove the grants on a deleted database. */
  async forgetDatabase(primary: GroupMember, database: string): Promise<void> {
    await this.#call<unknown>(
      primary,
      commandTimeoutMs,
      (client, metadata, options) => (callback) => client.forgetDatabase({ database }, metadata, options, callback),
    );
  }

  async #callGroupsService<Response>(member: GroupMember, start: StartCall<GroupsClient, Response>): Promise<Response> {
    return await this.#call<Response>(member, commandTimeoutMs, (_client, metadata, options) =>
      start(this.#connection(member).groups, metadata, options),
    );
  }

  async #call<Response>(
    member: NodeContact,
    limitMs: number,
    start: StartCall<MembershipClient, Response>,
    signal?: AbortSignal,
  ): Promise<Response> {
    if (member.port === notListeningPort) {
      throw new QuorateError('UNAVAILABLE', `node ${member.nodeId} accepts no connections`);
    }
    // The upstream only serves to log in to the node, so it names no database.
    const upstream = this.upstream(member, '');
    const token = await this.#transport.tokens.get(upstream);
    const metadata = new Metadata();
    metadata.set('authorization', `Bearer ${token}`);
    const { client } = this.#connection(member);
    try {
      return await unary<Response>(start(client, metadata, { deadline: this.#clock.nowMs() + limitMs }), { signal });
    } catch (error) {
      if (!isConnected(client)) {
        this.#disconnect(member.nodeId, client);
      }
      if (isQuorateError(error) && error.code === 'UNAUTHENTICATED') {
        this.#transport.tokens.reportRefused(upstream, token);
      }
      throw error;
    }
  }

  #connection({ nodeId, host, port }: NodeContact): Connection {
    const address = `${host.includes(':') ? `[${host}]` : host}:${port}`;
    const existing = this.#connections.get(nodeId);
    if (existing?.address === address) {
      return existing;
    }
    existing?.client.close();
    const { credentials, options } = channelSecurity(host, this.#transport.security);
    const client = new MembershipClient(address, credentials, { ...channelOptions, ...options });
    const groups = new GroupsClient(address, credentials, { ...channelOptions, channelOverride: client.getChannel() });
    const connection = { address, client, groups };
    this.#connections.set(nodeId, connection);
    return connection;
  }

  /** Drops a broken connection, so that the next call resolves the address again, for example after a container has moved. */
  #disconnect(nodeId: string, client: MembershipClient): void {
    if (this.#connections.get(nodeId)?.client === client) {
      this.#connections.delete(nodeId);
      client.close();
    }
  }

  [Symbol.dispose](): void {
    for (const { client } of this.#connections.values()) {
      client.close();
    }
    this.#connections.clear();
  }
}

type MemberQueries = Pick<GrpcGroupPeers, 'requestView'>;

/** Whether a member answers at its known address, which may belong to another node by now. */
async function isReachable(peers: MemberQueries, database: string, member: GroupMember): Promise<boolean> {
  const view = await peers.requestView(member, database, 'status').catch(() => undefined);
  return view?.nodeId === member.nodeId;
}

/** @throws QuorateError WRONG_ROLE if a member is connected to this primary or reachable */
export async function requireMemberStopped(
  peers: MemberQueries,
  local: Pick<MemberDatabase, 'replicaDurableTxId'>,
  database: string,
  member: GroupMember,
): Promise<void> {
  const { name, nodeId, host, port } = member;
  if (local.replicaDurableTxId(nodeId) > 0 || (await isReachable(peers, database, member))) {
    throw new QuorateError('WRONG_ROLE', `member ${name} is still running at ${host}:${port}`, {
      hint: 'To replace it, stop its server first. To keep both, rename the new node with --node-name.',
      details: { nodeId, host, port },
    });
  }
}

/**
 * Returns an error if another node uses this node's id, that is, if a node with that id answers at the address known to the
 * group. Two nodes with one id would count as one member.
 * @param listedMember the member with that id, as known to the group
 * @param currentAddress current address of this node
 */
export async function detectDuplicateNodeId(
  peers: MemberQueries,
  database: string,
  listedMember: GroupMember,
  currentAddress: Pick<GroupMember, 'host' | 'port'>,
): Promise<QuorateError | undefined> {
  const { nodeId, host, port } = listedMember;
  if (host === currentAddress.host && port === currentAddress.port) {
    return undefined;
  }
  if (!(await isReachable(peers, database, listedMember))) {
    return undefined;
  }
  return new QuorateError('NODE_ID_IN_USE', `another node at ${host}:${port} uses the same node id, ${nodeId}`, {
    hint: 'Probably the data folder was copied. Stop this server, delete its node.json, and start it with a different --node-name.',
    details: { nodeId, host, port },
  });
}

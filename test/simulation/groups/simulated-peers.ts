import type {
  Decision,
  GroupMember,
  LeaseConfirmation,
  MemberPosition,
  MemberView,
  NodeContact,
  ViewRequestPurpose,
} from '../../../src/cluster/interface.ts';
import type { DatabaseSettings, Upstream, Writer } from '../../../src/database/interface.ts';
import { QuorateError } from '../../../src/errors/interface.ts';
import type { NodeClient, RemoteDatabase } from '../../../src/grpc-client/interface.ts';
import { fromWirePosition, fromWireView } from '../../../src/node/basics/group-config/group-wire.ts';
import type { UpstreamClients } from '../../../src/node/catalog/upstream/upstream-clients.ts';
import type { GrpcGroupPeers } from '../../../src/node/topology/peers/group-peers.ts';
import { ViewBatches } from '../../../src/node/topology/peers/view-batches.ts';
import type * as wire from '../../../src/proto/interface.ts';
import type { Endpoint } from './calls.ts';
import { type GroupWorld, noAnswer, upstreamOf } from './group-world.ts';
import { caller, type MemberServer, partial } from './member-server.ts';

/** As over gRPC. */
const callLimitMs = 3_000;
const commandLimitMs = 60_000;
/** Milliseconds after which a forwarded write is in doubt. */
const forwardLimitMs = 1_500;

type Address = Pick<GroupMember, 'host'>;
type Handle<T> = (server: MemberServer) => T | Promise<T>;

/** The other members of its groups as one life of one node reaches them. The server's own handlers answer. */
export class SimulatedPeers implements Pick<GrpcGroupPeers, keyof GrpcGroupPeers> {
  readonly #world: GroupWorld;
  readonly #self: Endpoint;
  readonly #batches = new ViewBatches((node, databases) => this.#views(node, databases, callLimitMs));

  constructor(groupWorld: GroupWorld, self: Endpoint) {
    this.#world = groupWorld;
    this.#self = self;
  }

  upstream({ host, port }: Pick<GroupMember, 'host' | 'port'>, database: string): Upstream {
    return { host, port, database, username: 'cluster', password: 'secret' };
  }

  async requestView(member: GroupMember, database: string, purpose?: ViewRequestPurpose): Promise<MemberView> {
    if (purpose === 'status') {
      return fromWireView(await this.view(member, database));
    }
    const request = { database, isCandidate: purpose === 'election' };
    return fromWireView(await this.#query(member, ({ membership }) => membership.ask.run(request, caller)));
  }

  view(member: GroupMember, database: string): Promise<wire.MemberView> {
    return this.#batches.view(member, database);
  }

  async #views(node: NodeContact, databases: string[], limitMs: number): Promise<wire.MemberView[]> {
    return (await this.#askNode(node, { databases }, limitMs)).views;
  }

  async requestNodeReport(
    node: NodeContact,
    unsharedWith: string,
  ): Promise<Pick<wire.NodeReport, 'unshared' | 'transactions'>> {
    const { unshared, transactions } = await this.#askNode(node, { databases: [], unsharedWith }, callLimitMs);
    return { unshared, transactions };
  }

  /** Another node can have taken the address. */
  async #askNode(node: NodeContact, request: wire.ViewsRequest, limitMs: number): Promise<wire.ViewsResponse> {
    const answer = await this.#query(node, ({ membership }) => membership.views.run(request, caller), limitMs);
    if (answer.nodeId !== node.nodeId) {
      throw new QuorateError('UNAVAILABLE', `another node answers at ${node.host}`);
    }
    return answer;
  }

  async probe(node: NodeContact, limitMs: number): Promise<void> {
    await this.#views(node, [], limitMs);
  }

  async sendAddressHint(node: NodeContact, callerHost: string): Promise<void> {
    await this.#askNode(node, { databases: [], callerHost }, callLimitMs);
  }

  async confirmLease(node: NodeContact, confirmation: LeaseConfirmation): Promise<void> {
    const request = { ...confirmation, member: node.nodeId };
    await this.#query(node, ({ membership }) => membership.confirmLease.run(request, caller));
  }

  async requestPromise(
    member: GroupMember,
    database: string,
    term: number,
    candidate: string,
  ): Promise<MemberPosition> {
    const request = { database, term, candidate, member: member.nodeId };
    return fromWirePosition(await this.#query(member, ({ membership }) => membership.promise.run(request, caller)));
  }

  async confirmPrimary(member: GroupMember, database: string, term: number, forMs: number): Promise<void> {
    const request = { database, term, forMs: Math.round(forMs), member: member.nodeId };
    await this.#query(member, ({ membership }) => membership.confirm.run(request, caller));
  }

  async invite(node: NodeContact, database: string, databaseId: string): Promise<boolean> {
    const request = { database, databaseId, member: node.nodeId };
    return (await this.#query(node, ({ membership }) => membership.invite.run(request, caller))).accepted;
  }

  async takeOver(member: GroupMember, database: string): Promise<void> {
    await this.#command(member, ({ membership }) => membership.takeOver.run({ database }, caller));
  }

  async prepareTakeOver(node: NodeContact, limitMs: number): Promise<void> {
    await this.#query(node, ({ membership }) => membership.prepareTakeOver.run({}, caller), limitMs);
  }

  changeGroup(member: GroupMember, request: wire.ChangeGroupRequest): Promise<wire.Group> {
    return this.#command(member, ({ membership }) => membership.change.run(request, caller));
  }

  switchOver(member: GroupMember, request: wire.SwitchoverRequest): Promise<wire.SwitchoverResponse> {
    return this.#command(member, ({ commands }) => commands.switchover.run(request, caller));
  }

  async failOver(member: GroupMember, request: wire.FailoverRequest): Promise<Decision> {
    const { decision } = await this.#command(member, ({ commands }) => commands.failover.run(request, caller));
    return JSON.parse(decision) as Decision;
  }

  requestInventory(node: NodeContact, request: wire.InventoryRequest): Promise<wire.NodeInventory> {
    return this.#query(node, ({ membership }) => membership.inventory.run(request, caller));
  }

  relay(): Promise<never> {
    return Promise.reject(new QuorateError('NOT_IMPLEMENTED', 'the simulation has no users to relay for'));
  }

  route(): Promise<never> {
    return this.relay();
  }

  forgetDatabase(): Promise<never> {
    return this.relay();
  }

  /** Queries and their answers can get lost, be very late, or arrive twice. */
  #query<T>({ host }: Address, handle: Handle<T>, limitMs = callLimitMs): Promise<T> {
    const to = this.#world.node(host);
    const silence = noAnswer('UNAVAILABLE', host);
    const options = { from: this.#self, to, limitMs, silence, isLossy: true, isRepeatable: true };
    return this.#world.calls.make(options, () => handle(to.requireServer()));
  }

  #command<T>({ host }: Address, handle: Handle<T>): Promise<T> {
    const to = this.#world.node(host);
    const silence = noAnswer('UNAVAILABLE', host);
    const options = { from: this.#self, to, limitMs: commandLimitMs, silence, isLossy: false };
    return this.#world.calls.make(options, () => handle(to.requireServer()));
  }

  [Symbol.dispose](): void {}
}

interface Replica {
  readonly name: string;
  readonly settings: DatabaseSettings;
}

/** The requests other than replication that one life of one node sends to the upstreams of its replicas, or proxies. */
export class SimulatedUpstreams implements Pick<UpstreamClients, 'use' | 'writer' | 'remoteDatabase'> {
  readonly #world: GroupWorld;
  readonly #self: Endpoint;

  constructor(groupWorld: GroupWorld, self: Endpoint) {
    this.#world = groupWorld;
    this.#self = self;
  }

  /** Only histories can be compared. */
  async use<T>(replica: Replica, action: (client: NodeClient, name: string) => Promise<T>): Promise<T> {
    const verification = partial<NodeClient['verification']>({
      positions: (database, txIds) =>
        this.#call(upstreamOf(replica.settings), 'UNAVAILABLE', (server) =>
          server.verification.positions.run({ database, txIds: [...txIds] }, caller),
        ),
    });
    return await action(partial<NodeClient>({ verification }), replica.name);
  }

  writer({ name, settings }: Replica): Writer {
    return this.#writerOn(upstreamOf(settings), name);
  }

  remoteDatabase({ host, database }: Upstream): RemoteDatabase {
    return partial<RemoteDatabase>({
      ...this.#writerOn(host, database),
      read: (statements, { waitFor, timeoutMs, level }) =>
        this.#call(host, 'UNAVAILABLE', async (server) => {
          const access = server.accessOfNode(database);
          await (waitFor && access.waitForPosition(waitFor, caller.signal, timeoutMs));
          return await access.read(statements, { consistency: level === 'linearizable' ? { level } : undefined });
        }),
    });
  }

  #writerOn(host: string, database: string): Writer {
    return {
      begin: () => Promise.reject(new QuorateError('NOT_IMPLEMENTED', 'only whole transactions are forwarded')),
      transact: (statements) =>
        this.#call(host, 'COMMIT_IN_DOUBT', (server) => server.accessOfNode(database).transact(statements)),
    };
  }

  async #call<T>(host: string, code: 'UNAVAILABLE' | 'COMMIT_IN_DOUBT', handle: Handle<T>): Promise<T> {
    const to = this.#world.node(host);
    const options = { from: this.#self, to, limitMs: forwardLimitMs, silence: noAnswer(code, to.name), isLossy: false };
    return await this.#world.calls.make(options, () => handle(to.requireServer()));
  }
}

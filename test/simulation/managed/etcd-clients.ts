/** How a node reaches the simulated etcd: as its administrator, and as a client of its store. */
import type { EtcdAddress } from '../../../src/cluster/etcd-session.ts';
import type { EtcdClusterDescription, Lineage } from '../../../src/cluster/managed-etcd/etcd-administration.ts';
import type { EtcdAdminClient } from '../../../src/cluster/managed-etcd/etcd-program.ts';
import { QuorateError } from '../../../src/errors/interface.ts';
import type { etcd } from '../../../src/proto/interface.ts';
import type { Timers } from '../../../src/runtime/interface.ts';
import type { ChangeFeed, CoordinatorEndpoint, CoordinatorServer } from '../groups/coordinator-server.ts';
import { partial } from '../groups/member-server.ts';
import { world } from '../simulated-time.ts';
import type { EtcdState } from './etcd-log.ts';
import { type EtcdNetwork, type Joined, type Leadership, listed } from './etcd-network.ts';

type Addresses = () => readonly EtcdAddress[];

/** Milliseconds for which a list of the members is tried, as by `EtcdAdministration`, and between two attempts. */
const listMs = 5_000;
const retryMs = 500;

const lineageKey = 'lineage';

/** The members at these addresses that answer all requests. A learner only tells its status. */
function votersAt(network: EtcdNetwork, addresses: Addresses): Joined[] {
  const members = addresses().flatMap(({ host }) => network.serving(host) ?? []);
  return members.filter((member) => listed(member.data.last, member)?.isLearner === false);
}

function leadershipAt(network: EtcdNetwork, addresses: Addresses): Leadership | undefined {
  return votersAt(network, addresses)
    .map((member) => network.quorumOf(member))
    .find(Boolean);
}

function refusal(reason: string): QuorateError {
  return new QuorateError('COORDINATOR_UNAVAILABLE', reason);
}

export class SimulatedAdministration implements EtcdAdminClient {
  readonly #network: EtcdNetwork;
  readonly #addresses: Addresses;
  readonly #timers: Timers;

  constructor(network: EtcdNetwork, addresses: Addresses, timers: Timers) {
    this.#network = network;
    this.#addresses = addresses;
    this.#timers = timers;
  }

  async listMembers(): Promise<readonly etcd.Member[]> {
    return (await this.#answering()).data.last.members;
  }

  async #answering(): Promise<Joined> {
    for (let waitedMs = 0; waitedMs < listMs; waitedMs += retryMs) {
      await this.#timers.sleep(waitedMs === 0 ? 1 : retryMs);
      const [member] = votersAt(this.#network, this.#addresses);
      if (member !== undefined) {
        return member;
      }
    }
    throw refusal('no member answers');
  }

  async addLearner(peerUrl: string): Promise<readonly etcd.Member[]> {
    await this.#change(({ members }, connected) => {
      if (members.some(({ isLearner, peerUrls }) => isLearner || peerUrls.includes(peerUrl))) {
        throw refusal('too many learner members, or the address is in use');
      }
      if (members.some(({ ID }) => !connected.includes(ID))) {
        throw refusal('unhealthy cluster');
      }
      const added = { ID: this.#network.logs.newId(), name: '', peerUrls: [peerUrl], clientUrls: [], isLearner: true };
      return { members: [...members, added] };
    });
    return await this.listMembers();
  }

  /** Like etcd, this does not ask whether the learner still runs. */
  promote(id: bigint): Promise<void> {
    return this.#change(({ members }) => {
      if (leadershipAt(this.#network, this.#addresses)?.matched.has(id) !== true) {
        throw refusal('can only promote a learner member which is in sync with leader');
      }
      return { members: members.map((one) => (one.ID === id ? { ...one, isLearner: false } : one)) };
    });
  }

  removeMember(id: bigint): Promise<void> {
    return this.#change(({ members, removedIds }, connected) => {
      const others = members.filter(({ ID }) => ID !== id);
      const voters = others.filter(({ isLearner }) => !isLearner);
      if (
        others.length === members.length ||
        2 * voters.filter(({ ID }) => connected.includes(ID)).length <= voters.length
      ) {
        throw refusal('member not found, or unhealthy cluster');
      }
      return { members: others, removedIds: [...removedIds, id] };
    });
  }

  updatePeerUrl(id: bigint, peerUrl: string): Promise<void> {
    return this.#change(({ members }) => ({
      members: members.map((one) => (one.ID === id ? { ...one, peerUrls: [peerUrl] } : one)),
    }));
  }

  /** Only a drain moves the leader, and these clusters have none. */
  moveLeader(): Promise<void> {
    return Promise.reject(refusal('the simulation cannot move the leader'));
  }

  /** @param change gets the ids of the members that follow the leader */
  async #change(change: (state: EtcdState, connected: readonly bigint[]) => Partial<EtcdState>): Promise<void> {
    const leadership = this.#network.quorumOf(await this.#answering());
    if (leadership === undefined) {
      await this.#timers.sleep(listMs);
      throw refusal('no leader');
    }
    const connected = this.#network.followers(leadership).map(({ data }) => data.memberId);
    this.#network.commit(leadership, change(leadership.leader.data.last, connected));
  }

  async status({ host }: EtcdAddress): Promise<etcd.StatusResponse> {
    await this.#timers.sleep(1);
    const member = this.#network.serving(host);
    if (member === undefined) {
      throw refusal('connection refused');
    }
    const { clusterId, memberId } = member.data;
    const leader = member.leadership?.leader.data.memberId ?? 0n;
    const header = partial<etcd.ResponseHeader>({ clusterId, memberId });
    return { header, version: '3.5.0', dbSize: 1n, dbSizeInUse: 1n, leader, errors: [] };
  }

  async describeCluster(address: EtcdAddress): Promise<EtcdClusterDescription> {
    await this.#timers.sleep(1);
    const [member] = votersAt(this.#network, () => [address]);
    if (member === undefined) {
      throw refusal('connection refused, or not supported for a learner');
    }
    const { clusterId, last } = member.data;
    const stored = last.content.entries.find(({ key }) => key === lineageKey);
    const lineage: Lineage = stored === undefined ? { generation: 0, owner: '' } : JSON.parse(stored.value);
    return { ...lineage, clusterId, members: last.members };
  }

  async storeLineage(lineage: Lineage): Promise<void> {
    await this.#change(() => ({}));
    new EtcdEndpoint(this.#network, this.#addresses).commit([], [{ key: lineageKey, value: JSON.stringify(lineage) }]);
  }

  /** All members read the store of their leader, so none diverges. One with a conflicting log serves no client. */
  async revision(): ReturnType<EtcdAdminClient['revision']> {
    return { clusterId: 0n, revision: 0n };
  }

  /** Its store never fills up. */
  async spaceAlarms(): Promise<readonly bigint[]> {
    return [];
  }

  async disarmSpaceAlarm(): Promise<void> {}

  async compact(): Promise<void> {}

  async defragment(): Promise<void> {}

  async *snapshot(): AsyncGenerator<Uint8Array, void, undefined> {
    yield new Uint8Array(1);
  }

  [Symbol.dispose](): void {}
}

/** The store of the leader that the members at some addresses follow. */
export class EtcdEndpoint implements CoordinatorEndpoint {
  readonly name = 'coordinator';
  readonly process = world;
  readonly #network: EtcdNetwork;
  readonly #addresses: Addresses;

  constructor(network: EtcdNetwork, addresses: Addresses) {
    this.#network = network;
    this.#addresses = addresses;
  }

  get isDown(): boolean {
    return leadershipAt(this.#network, this.#addresses) === undefined;
  }

  /** Only while it is not down. */
  get #leadership(): Leadership {
    return leadershipAt(this.#network, this.#addresses) as Leadership;
  }

  readonly get: CoordinatorEndpoint['get'] = (key) => this.#leadership.store.get(key);
  readonly list: CoordinatorEndpoint['list'] = (prefix) => this.#leadership.store.list(prefix);
  readonly keys: CoordinatorEndpoint['keys'] = (prefix) => this.#leadership.store.keys(prefix);

  readonly commit: CoordinatorEndpoint['commit'] = (conditions, changes) => {
    const leadership = this.#leadership;
    const answer = leadership.store.commit(conditions, changes);
    this.#network.commit(leadership);
    return answer;
  };

  /** After each change of the leader, the next update is a complete one. */
  subscribe(prefix: string, notify: () => void): ChangeFeed {
    let current: { readonly store: CoordinatorServer; readonly feed: ChangeFeed } | undefined;
    this.#network.listeners.add(notify);
    return {
      take: (wants) => {
        const { store } = this.#leadership;
        if (current?.store !== store) {
          current?.feed[Symbol.dispose]();
          current = { store, feed: store.subscribe(prefix, notify) };
        }
        return current.feed.take(wants);
      },
      [Symbol.dispose]: () => {
        this.#network.listeners.delete(notify);
        current?.feed[Symbol.dispose]();
      },
    };
  }
}

/**
 * All etcd processes of a simulation, as a model of Raft: a leader needs a majority of its voters, and a change reaches all of its followers at
 * once. Nothing is partitioned. What matters here is what etcd does with members that are lost, moved, removed or put back, and the tests in
 * `test/coordinators` show each of these behaviours with the real program.
 */
import type { etcd } from '../../../src/proto/interface.ts';
import type { Chance } from '../chance.ts';
import { CoordinatorServer } from '../groups/coordinator-server.ts';
import { type SimulatedTime, world } from '../simulated-time.ts';
import type { Trace } from '../trace.ts';
import { type Entry, EtcdLogs, type EtcdState, hasEntry, isAtLeast, type MemberData } from './etcd-log.ts';
import type { EtcdMemberProcess } from './etcd-member.ts';

/** The term of one leader. */
export interface Leadership {
  readonly leader: Joined;
  readonly store: CoordinatorServer;
  /** The last entry that each member has acknowledged in this term. */
  readonly matched: Map<bigint, number>;
}

/** A process with data. */
export type Joined = EtcdMemberProcess & { data: MemberData };

/** Milliseconds between two rounds of messages, and without a leader before a member campaigns. */
const tickMs = 250;
const electionMs = [1_000, 2_000] as const;
/** Rounds after which the node of a member that cannot join stops waiting for it. */
const maxFailedStarts = 60;

export class EtcdNetwork {
  readonly logs = new EtcdLogs();
  readonly #time: SimulatedTime;
  readonly #chance: Chance;
  readonly #trace: Trace;
  #processes: readonly EtcdMemberProcess[] = [];
  /** Called in each round, because the member that answers a node may have changed. */
  readonly listeners = new Set<() => void>();

  constructor(time: SimulatedTime, chance: Chance, trace: Trace) {
    this.#time = time;
    this.#chance = chance;
    this.#trace = trace;
    this.#tick();
  }

  get #joined(): Joined[] {
    return this.#processes.filter((one): one is Joined => one.isRunning && one.data !== undefined);
  }

  add(member: EtcdMemberProcess): void {
    this.#processes = [...this.#processes.filter(({ isRunning }) => isRunning), member];
    member.campaignsAtMs = this.#time.nowMs + this.#chance.between(...electionMs);
    const { data } = member;
    if (data !== undefined && member.flag('force-new-cluster') !== undefined) {
      const { last, memberId } = data;
      const members = last.members.filter(({ ID }) => ID === memberId);
      const removedIds = [...last.removedIds, ...last.members.map(({ ID }) => ID).filter((id) => id !== memberId)];
      member.store({ ...data, last: this.logs.append(last, last.term, { ...last, members, removedIds }) });
    } else if (data === undefined && member.isRunning && member.flag('initial-cluster-state') === 'new') {
      member.store(this.newCluster(member, { entries: [], revision: 1 }));
    }
  }

  newCluster(
    { name, peerUrl }: { readonly name: string; readonly peerUrl: string },
    content: EtcdState['content'],
  ): MemberData {
    const only = { ID: this.logs.newId(), name, peerUrls: [peerUrl], clientUrls: [], isLearner: false };
    const last = this.logs.append(undefined, 1, { members: [only], removedIds: [], content });
    return { clusterId: this.logs.newId(), memberId: only.ID, last };
  }

  /** The process that answers clients on a host. */
  serving(host: string): Joined | undefined {
    return this.#joined.find((one) => one.serves && new URL(one.clientUrl).hostname === host);
  }

  /** The leadership that a member follows, while that can commit. */
  quorumOf(member: Joined): Leadership | undefined {
    const { leadership } = member;
    return leadership?.leader.isRunning && isMajority(this.followers(leadership), leadership.leader.data.last)
      ? leadership
      : undefined;
  }

  /** With the leader. */
  followers(leadership: Leadership): Joined[] {
    return this.#joined.filter((one) => one.leadership === leadership);
  }

  commit(leadership: Leadership, change: Partial<EtcdState> = {}): void {
    const { last } = leadership.leader.data;
    const entry = this.logs.append(last, last.term, { ...last, content: leadership.store.state, ...change });
    for (const follower of this.followers(leadership)) {
      follower.store({ ...follower.data, last: entry });
      leadership.matched.set(follower.data.memberId, entry.index);
    }
  }

  #tick(): void {
    this.#time.after(tickMs, world, () => this.#tick());
    for (const member of this.#processes.filter(({ isRunning, data }) => isRunning && data === undefined)) {
      this.#join(member);
    }
    for (const member of this.#joined.filter((one) => this.#isToldOfRemoval(one))) {
      this.#trace.add('etcd', `${member.name} learns that it was removed`);
      member.endAsRemoved();
    }
    for (const member of this.#joined.filter((one) => one.leadership && this.quorumOf(one) === undefined)) {
      member.leadership = undefined;
      member.campaignsAtMs = this.#time.nowMs + this.#chance.between(...electionMs);
    }
    for (const member of this.#joined) {
      this.#findLeader(member);
    }
    for (const listener of this.listeners) {
      listener();
    }
  }

  /** A new member asks the others for the cluster, which must be the one that it was told. */
  #join(member: EtcdMemberProcess): void {
    const urls = (member.flag('initial-cluster') ?? '').split(',').map((pair) => pair.split('=')[1]);
    const { data } = this.#joined.find(({ peerUrl }) => urls.includes(peerUrl)) ?? {};
    const own = data?.last.members.find(({ peerUrls }) => peerUrls.includes(member.peerUrl));
    const isSame =
      data?.last.members.length === urls.length &&
      data.last.members.every(({ peerUrls }) => urls.includes(peerUrls[0]));
    if (data === undefined || own === undefined || !isSame || own.clientUrls.length > 0) {
      const reason = data === undefined ? 'cannot fetch cluster info' : 'error validating peerURLs';
      return member.failStart(reason, member.failedStarts >= maxFailedStarts);
    }
    member.store({ ...data, memberId: own.ID });
  }

  #isToldOfRemoval(member: Joined): boolean {
    const { memberId, clusterId, last } = member.data;
    const isAsked = (other: Joined) =>
      other === member || last.members.some(({ peerUrls }) => peerUrls.includes(other.peerUrl));
    return this.#joined.some(
      (other) => other.data.clusterId === clusterId && other.data.last.removedIds.includes(memberId) && isAsked(other),
    );
  }

  #findLeader(member: Joined): void {
    if (member.leadership !== undefined || member.isStuck) {
      return;
    }
    const leader = this.#joined.find(
      (one) => one.leadership?.leader === one && listed(one.data.last, member) && areConnected(one, member),
    );
    if (leader?.leadership !== undefined) {
      this.#follow(member, leader.leadership);
    } else if (this.#time.nowMs >= member.campaignsAtMs) {
      member.campaignsAtMs = this.#time.nowMs + this.#chance.between(...electionMs);
      this.#campaign(member);
    }
  }

  #follow(member: Joined, leadership: Leadership): void {
    const { last, memberId } = member.data;
    const hasForgotten = (leadership.matched.get(memberId) ?? 0) > last.index;
    const conflicts = !hasEntry(leadership.leader.data.last, last);
    if (hasForgotten || (conflicts && this.#chance.happens(0.5))) {
      this.#trace.add('etcd', `${member.name} panics`);
      return member.panic(hasForgotten ? 'tocommit is out of range' : 'conflict with committed entry');
    }
    member.isStuck = conflicts;
    member.serves &&= !conflicts;
    if (!conflicts) {
      member.leadership = leadership;
      this.#publish(member, leadership);
    }
  }

  /** A member tells the others its name and its address for clients, and then begins to serve. */
  #publish(member: Joined, leadership: Leadership): void {
    const { name, clientUrl, data } = member;
    const published = (one: etcd.Member) =>
      one.ID === data.memberId ? { ...one, name, clientUrls: [clientUrl] } : one;
    this.commit(leadership, { members: leadership.leader.data.last.members.map(published) });
    member.serves = true;
  }

  #campaign(candidate: Joined): void {
    const { last } = candidate.data;
    const votes = this.#joined.filter(
      (one) =>
        one.leadership === undefined && !one.isStuck && areConnected(candidate, one) && isAtLeast(last, one.data.last),
    );
    if (listed(last, candidate)?.isLearner !== false || !isMajority(votes, last)) {
      return;
    }
    const term = Math.max(...votes.map(({ data }) => data.last.term)) + 1;
    this.#trace.add('etcd', `${candidate.name} leads in term ${term}`);
    const store = new CoordinatorServer(this.#time);
    store.restore(last.content);
    const leadership = { leader: candidate, store, matched: new Map() };
    candidate.store({ ...candidate.data, last: this.logs.append(last, term, last) });
    for (const voter of [candidate, ...votes.filter((one) => one !== candidate && listed(last, one))]) {
      this.#follow(voter, leadership);
    }
  }
}

export function listed({ members }: EtcdState, { data }: Joined): etcd.Member | undefined {
  return members.find(({ ID }) => ID === data.memberId);
}

function isMajority(some: readonly Joined[], entry: Entry): boolean {
  const voters = some.filter((one) => listed(entry, one)?.isLearner === false);
  return 2 * voters.length > entry.members.filter(({ isLearner }) => !isLearner).length;
}

/** One connection carries messages in both directions, so it is enough if one member knows the address of the other. */
function areConnected(one: Joined, other: Joined): boolean {
  const knows = (from: Joined, to: Joined) => listed(from.data.last, to)?.peerUrls.includes(to.peerUrl) === true;
  return one === other || (one.data.clusterId === other.data.clusterId && (knows(one, other) || knows(other, one)));
}

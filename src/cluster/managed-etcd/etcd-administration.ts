import { Metadata } from '@grpc/grpc-js';
import type { etcd } from '../../proto/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import { range } from '../etcd-requests.ts';
import {
  type EtcdAddress,
  type EtcdError,
  EtcdMember,
  type EtcdRequest,
  EtcdSession,
  reasonOf,
} from '../etcd-session.ts';

/** Milliseconds for a change that needs a majority, over all members. */
const changeMs = 5_000;
/** Milliseconds for a member to answer about itself. */
const statusMs = 1_000;
/** Milliseconds for a member to remove old entries, to rewrite its file, or to send a copy of it. */
const fileMs = 300_000;

/** See `generation.ts`. It is outside the prefix of the coordinator. */
const generationKey = Buffer.from('quorate-generation');

/** Values of etcd's enums AlarmType and AlarmAction. */
const noSpace = 1;
const deactivate = 2;

/** What etcd stores about its origin; see `generation.ts`. */
export interface Lineage {
  /** 0 before the first recovery. */
  readonly generation: number;
  /** The id of the cluster of nodes, which stays through all recoveries; empty if no node has stored it yet. */
  readonly owner: string;
}

/** An etcd cluster, as one of its members describes it. */
export interface FoundCluster extends Lineage {
  readonly clusterId: bigint;
  readonly members: readonly etcd.Member[];
}

/** Requests of an administrator to the members of a managed etcd. */
export class EtcdAdministration implements Disposable {
  readonly #session: EtcdSession;
  readonly #runtime: Runtime;
  /** For requests to one member, by its address. */
  readonly #connections = new Map<string, EtcdMember>();

  /** @param addresses see `EtcdSessionOptions` */
  constructor(addresses: () => readonly EtcdAddress[], runtime: Runtime) {
    this.#session = new EtcdSession({ addresses, timeoutMs: changeMs }, runtime);
    this.#runtime = runtime;
  }

  /** @throws errors of etcd, or QuorateError COORDINATOR_UNAVAILABLE, like all other calls */
  async list(): Promise<readonly etcd.Member[]> {
    const request: EtcdRequest<etcd.MemberListResponse> = ({ cluster }, ...call) => cluster.memberList({}, ...call);
    return (await this.#session.repeat((to) => to.send(request))).members;
  }

  /** Adds a member without a vote. Returns all members. */
  async add(peerUrl: string): Promise<readonly etcd.Member[]> {
    const member = { peerUrls: [peerUrl], isLearner: true };
    return (await this.#change<etcd.MemberAddResponse>(({ cluster }, ...call) => cluster.memberAdd(member, ...call)))
      .members;
  }

  async promote(id: bigint): Promise<void> {
    await this.#change<etcd.MemberPromoteResponse>(({ cluster }, ...call) =>
      cluster.memberPromote({ ID: id }, ...call),
    );
  }

  async remove(id: bigint): Promise<void> {
    await this.#change<etcd.MemberRemoveResponse>(({ cluster }, ...call) => cluster.memberRemove({ ID: id }, ...call));
  }

  async move(id: bigint, peerUrl: string): Promise<void> {
    const member = { ID: id, peerUrls: [peerUrl] };
    await this.#change<etcd.MemberUpdateResponse>(({ cluster }, ...call) => cluster.memberUpdate(member, ...call));
  }

  /** Sends a change once, to a member that has just answered: without an answer, it may have been made. */
  async #change<Response>(request: EtcdRequest<Response>): Promise<Response> {
    await this.list();
    return await this.#session.attempt(this.#session.member, changeMs, (to) => to.send(request));
  }

  status(address: EtcdAddress): Promise<etcd.StatusResponse> {
    return this.#ask(address, statusMs, ({ maintenance }, ...call) => maintenance.status({}, ...call));
  }

  /** The revision of one member, after it has applied all that the cluster has committed. This needs a majority. */
  async revision(address: EtcdAddress): Promise<Pick<etcd.ResponseHeader, 'clusterId' | 'revision'>> {
    const { header } = await this.#ask(address, statusMs, range({ key: generationKey, limit: 1n }));
    return { clusterId: header?.clusterId ?? 0n, revision: header?.revision ?? 0n };
  }

  /** What one member knows of its cluster. This needs no majority. */
  async describe(address: EtcdAddress): Promise<FoundCluster> {
    const { members } = await this.#ask<etcd.MemberListResponse>(address, statusMs, ({ cluster }, ...call) =>
      cluster.memberList({}, ...call),
    );
    const request = range({ key: generationKey, limit: 1n, serializable: true });
    const { header, kvs } = await this.#ask(address, statusMs, request);
    const [generation, owner = ''] = Buffer.from(kvs[0]?.value ?? '0')
      .toString()
      .split(' ');
    return { generation: Number(generation), owner, clusterId: header?.clusterId ?? 0n, members };
  }

  async storeLineage({ generation, owner }: Lineage): Promise<void> {
    const put = { key: generationKey, value: Buffer.from(`${generation} ${owner}`) };
    await this.#change<etcd.TxnResponse>(({ kv }, ...call) =>
      kv.txn({ compare: [], success: [{ request: { $case: 'requestPut', value: put } }] }, ...call),
    );
  }

  /** Members that have reached their size limit: etcd refuses writes until their alarms are disarmed. */
  async spaceAlarms(address: EtcdAddress): Promise<readonly bigint[]> {
    const request = { action: 0, memberId: 0n, alarm: noSpace };
    const { alarms } = await this.#ask<etcd.AlarmResponse>(address, statusMs, ({ maintenance }, ...call) =>
      maintenance.alarm(request, ...call),
    );
    return alarms.filter(({ alarm }) => alarm === noSpace).map(({ memberId }) => memberId);
  }

  async disarm(address: EtcdAddress, memberId: bigint): Promise<void> {
    const request = { action: deactivate, memberId, alarm: noSpace };
    await this.#ask<etcd.AlarmResponse>(address, changeMs, ({ maintenance }, ...call) =>
      maintenance.alarm(request, ...call),
    );
  }

  /** Removes all values of earlier revisions. */
  async compact(address: EtcdAddress): Promise<void> {
    const { header } = await this.status(address);
    const request = { revision: header?.revision ?? 0n, physical: true };
    try {
      await this.#ask<etcd.CompactionResponse>(address, fileMs, ({ kv }, ...call) => kv.compact(request, ...call));
    } catch (error) {
      if (!isCompacted.test(reasonOf(error as EtcdError))) {
        throw error;
      }
    }
  }

  /** Makes the file of a member as small as its content. */
  async defragment(address: EtcdAddress): Promise<void> {
    await this.#ask<etcd.DefragmentResponse>(address, fileMs, ({ maintenance }, ...call) =>
      maintenance.defragment({}, ...call),
    );
  }

  /** A copy of a member's data, as `etcdctl snapshot restore` reads it. */
  async *snapshot(address: EtcdAddress): AsyncGenerator<Uint8Array, void, undefined> {
    using member = new EtcdMember(address, this.#runtime.clock);
    const deadline = this.#runtime.clock.nowMs() + fileMs;
    const parts: AsyncIterable<etcd.SnapshotResponse> = member.clients.maintenance.snapshot({}, { deadline });
    for await (const { blob } of parts) {
      yield blob;
    }
  }

  async #ask<Response>(address: EtcdAddress, limitMs: number, request: EtcdRequest<Response>): Promise<Response> {
    const name = `${address.host} ${address.port}`;
    const member = this.#connections.get(name) ?? new EtcdMember(address, this.#runtime.clock);
    this.#connections.set(name, member);
    try {
      return await member.send(request, new Metadata(), limitMs);
    } catch (error) {
      // Disconnecting makes the next request use the current certificate. A refusal by a learner is no reason: its connection is good, and
      // other requests may be using it.
      if (!isForVoters.test(reasonOf(error as EtcdError))) {
        member.disconnect(error as EtcdError);
        this.#connections.delete(name);
      }
      throw error;
    }
  }

  [Symbol.dispose](): void {
    this.#session[Symbol.dispose]();
    for (const member of this.#connections.values()) {
      member[Symbol.dispose]();
    }
  }
}

/** etcd's error for a revision that was already compacted. */
const isCompacted = /required revision has been compacted/;

const isForVoters = /not supported for learner/;

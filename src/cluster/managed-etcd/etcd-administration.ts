/**
 * The administrative requests for the managed etcd, which the nodes run themselves: changes of its members, status, compaction, alarms and
 * snapshots. "Member" here means a server of that etcd cluster.
 */
import { Metadata } from '@grpc/grpc-js';
import type { etcd } from '../../proto/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import { rangeRequest } from '../etcd-requests.ts';
import {
  describeEtcdError,
  type EtcdAddress,
  type EtcdError,
  EtcdMember,
  type EtcdRequest,
  EtcdSession,
} from '../etcd-session.ts';

/** Milliseconds for a change that needs a majority, over all members. */
const changeTimeoutMs = 5_000;
/** Milliseconds for a member to answer about itself. */
const statusTimeoutMs = 1_000;
/** Milliseconds for a member to remove old entries, to rewrite its file, or to send a copy of it. */
const storageTimeoutMs = 300_000;

/** The key of the `Lineage`. It is outside the prefix of the coordinator. */
const generationKey = Buffer.from('quorate-generation');

/** Values of etcd's enums AlarmType and AlarmAction. */
const noSpaceAlarm = 1;
const deactivateAction = 2;

/** What etcd stores about its origin. Each recovery from a lost majority raises the generation; see `generation.ts`. */
export interface Lineage {
  /** 0 before the first recovery. */
  readonly generation: number;
  /** The id of the cluster of nodes, which stays through all recoveries; empty if no node has stored it yet. */
  readonly owner: string;
}

/** An etcd cluster, as one of its members describes it. */
export interface EtcdClusterDescription extends Lineage {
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
    this.#session = new EtcdSession({ addresses, timeoutMs: changeTimeoutMs }, runtime);
    this.#runtime = runtime;
  }

  /** @throws errors of etcd, or QuorateError COORDINATOR_UNAVAILABLE, like all other calls */
  async listMembers(): Promise<readonly etcd.Member[]> {
    const request: EtcdRequest<etcd.MemberListResponse> = ({ cluster }, ...call) => cluster.memberList({}, ...call);
    return (await this.#session.withFailover((to) => to.send(request))).members;
  }

  /** Adds a member without a vote. Returns all members. */
  async addLearner(peerUrl: string): Promise<readonly etcd.Member[]> {
    const member = { peerUrls: [peerUrl], isLearner: true };
    return (
      await this.#sendChangeOnce<etcd.MemberAddResponse>(({ cluster }, ...call) => cluster.memberAdd(member, ...call))
    ).members;
  }

  async promote(id: bigint): Promise<void> {
    await this.#sendChangeOnce<etcd.MemberPromoteResponse>(({ cluster }, ...call) =>
      cluster.memberPromote({ ID: id }, ...call),
    );
  }

  async removeMember(id: bigint): Promise<void> {
    await this.#sendChangeOnce<etcd.MemberRemoveResponse>(({ cluster }, ...call) =>
      cluster.memberRemove({ ID: id }, ...call),
    );
  }

  async updatePeerUrl(id: bigint, peerUrl: string): Promise<void> {
    const member = { ID: id, peerUrls: [peerUrl] };
    await this.#sendChangeOnce<etcd.MemberUpdateResponse>(({ cluster }, ...call) =>
      cluster.memberUpdate(member, ...call),
    );
  }

  /** Makes the leader hand its role to another voter, which is much faster than an election. */
  async moveLeader(leader: EtcdAddress, targetId: bigint): Promise<void> {
    await this.#sendToMember<etcd.MoveLeaderResponse>(leader, changeTimeoutMs, ({ maintenance }, ...call) =>
      maintenance.moveLeader({ targetId }, ...call),
    );
  }

  /** Sends a change once, to a member that has just answered: without an answer, it may have been made. */
  async #sendChangeOnce<Response>(request: EtcdRequest<Response>): Promise<Response> {
    await this.listMembers();
    return await this.#session.runOnMember(this.#session.currentMember, changeTimeoutMs, (to) => to.send(request));
  }

  status(address: EtcdAddress): Promise<etcd.StatusResponse> {
    return this.#sendToMember(address, statusTimeoutMs, ({ maintenance }, ...call) => maintenance.status({}, ...call));
  }

  /** The revision of one member, after it has applied all that the cluster has committed. This needs a majority. */
  async revision(address: EtcdAddress): Promise<Pick<etcd.ResponseHeader, 'clusterId' | 'revision'>> {
    const { header } = await this.#sendToMember(
      address,
      statusTimeoutMs,
      rangeRequest({ key: generationKey, limit: 1n }),
    );
    return { clusterId: header?.clusterId ?? 0n, revision: header?.revision ?? 0n };
  }

  /** What one member knows of its cluster. This needs no majority. */
  async describeCluster(address: EtcdAddress): Promise<EtcdClusterDescription> {
    const { members } = await this.#sendToMember<etcd.MemberListResponse>(
      address,
      statusTimeoutMs,
      ({ cluster }, ...call) => cluster.memberList({}, ...call),
    );
    const request = rangeRequest({ key: generationKey, limit: 1n, serializable: true });
    const { header, kvs } = await this.#sendToMember(address, statusTimeoutMs, request);
    const [generation, owner = ''] = Buffer.from(kvs[0]?.value ?? '0')
      .toString()
      .split(' ');
    return { generation: Number(generation), owner, clusterId: header?.clusterId ?? 0n, members };
  }

  async storeLineage({ generation, owner }: Lineage): Promise<void> {
    const put = { key: generationKey, value: Buffer.from(`${generation} ${owner}`) };
    await this.#sendChangeOnce<etcd.TxnResponse>(({ kv }, ...call) =>
      kv.txn({ compare: [], success: [{ request: { $case: 'requestPut', value: put } }] }, ...call),
    );
  }

  /** Members that have reached their size limit: etcd refuses writes until their alarms are disarmed. */
  async spaceAlarms(address: EtcdAddress): Promise<readonly bigint[]> {
    // Action 0 lists the alarms without changing them.
    const request = { action: 0, memberId: 0n, alarm: noSpaceAlarm };
    const { alarms } = await this.#sendToMember<etcd.AlarmResponse>(
      address,
      statusTimeoutMs,
      ({ maintenance }, ...call) => maintenance.alarm(request, ...call),
    );
    return alarms.filter(({ alarm }) => alarm === noSpaceAlarm).map(({ memberId }) => memberId);
  }

  async disarmSpaceAlarm(address: EtcdAddress, memberId: bigint): Promise<void> {
    const request = { action: deactivateAction, memberId, alarm: noSpaceAlarm };
    await this.#sendToMember<etcd.AlarmResponse>(address, changeTimeoutMs, ({ maintenance }, ...call) =>
      maintenance.alarm(request, ...call),
    );
  }

  /** Removes all values of earlier revisions. */
  async compact(address: EtcdAddress): Promise<void> {
    const { header } = await this.status(address);
    const request = { revision: header?.revision ?? 0n, physical: true };
    try {
      await this.#sendToMember<etcd.CompactionResponse>(address, storageTimeoutMs, ({ kv }, ...call) =>
        kv.compact(request, ...call),
      );
    } catch (error) {
      if (!alreadyCompactedPattern.test(describeEtcdError(error as EtcdError))) {
        throw error;
      }
    }
  }

  /** Makes the file of a member as small as its content. */
  async defragment(address: EtcdAddress): Promise<void> {
    await this.#sendToMember<etcd.DefragmentResponse>(address, storageTimeoutMs, ({ maintenance }, ...call) =>
      maintenance.defragment({}, ...call),
    );
  }

  /** A copy of a member's data, as `etcdctl snapshot restore` reads it. */
  async *snapshot(address: EtcdAddress): AsyncGenerator<Uint8Array, void, undefined> {
    using member = new EtcdMember(address, this.#runtime.clock);
    const deadline = this.#runtime.clock.nowMs() + storageTimeoutMs;
    const parts: AsyncIterable<etcd.SnapshotResponse> = member.clients.maintenance.snapshot({}, { deadline });
    for await (const { blob } of parts) {
      yield blob;
    }
  }

  async #sendToMember<Response>(
    address: EtcdAddress,
    timeoutMs: number,
    request: EtcdRequest<Response>,
  ): Promise<Response> {
    const name = `${address.host} ${address.port}`;
    const member = this.#connections.get(name) ?? new EtcdMember(address, this.#runtime.clock);
    this.#connections.set(name, member);
    try {
      return await member.send(request, new Metadata(), timeoutMs);
    } catch (error) {
      // Disconnecting makes the next request use the current certificate. A refusal by a learner is no reason: its connection is good, and
      // other requests may be using it.
      if (!refusedByLearnerPattern.test(describeEtcdError(error as EtcdError))) {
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
const alreadyCompactedPattern = /required revision has been compacted/;

const refusedByLearnerPattern = /not supported for learner/;

import { assessCluster, GroupSurveyor, type Node } from '../../../src/node/interface.ts';
import { databaseStatus } from '../../../src/node/status/collect/database-status.ts';
import { type EtcdMember, StatusResponse } from '../../../src/proto/interface.ts';

/** What `quorate status` says on a simulated node. */
export async function predictionOn(node: Node, etcd: readonly EtcdMember[]) {
  const { groups, survey } = await new GroupSurveyor(node).survey(Promise.resolve(etcd));
  const nowMs = node.runtime.clock.nowMs();
  const databases = node.databases
    .list()
    .map((managed) => ({ ...databaseStatus(managed, undefined, node.options, nowMs), changeStreams: 0 }));
  const status = { ...StatusResponse.decode(new Uint8Array()), ...node.identity, databases };
  const { outlook, failures, problems, advice, nodes } = assessCluster({ status, groups, survey, etcd, nowMs });
  return { outlook, failures, problems, advice, nodes, hasIdleGroups: survey?.idleGroups.length !== 0 };
}

/**
 * Builds the range and transaction requests that `EtcdCoordinator` sends to etcd, and converts the entries in its responses. "Member" here
 * means a server of the etcd cluster.
 */
import type { etcd } from '../proto/interface.ts';
import type { CoordinatorChange, CoordinatorCondition, CoordinatorEntry } from './coordinator.ts';
import type { EtcdMember, EtcdRequest, EtcdSession } from './etcd-session.ts';

/** @param fields of the request; a `limit` of 0 means none */
export function rangeRequest(
  fields: Pick<etcd.RangeRequest, 'key' | 'limit'> & Partial<etcd.RangeRequest>,
): EtcdRequest<etcd.RangeResponse> {
  const request = {
    rangeEnd: Buffer.alloc(0),
    revision: 0n,
    countOnly: false,
    keysOnly: false,
    serializable: false,
    ...fields,
  };
  return ({ kv }, ...call) => kv.range(request, ...call);
}

/** Finds a member that has a majority, with a minimal linearizable read. @throws as `EtcdSession.withFailover` does */
export function findMemberWithQuorum(session: EtcdSession, prefix: string): Promise<EtcdMember> {
  return session.withFailover(async (to) => {
    await to.send(rangeRequest({ key: Buffer.from(prefix), limit: 1n, countOnly: true }));
    return to.member;
  });
}

/** A transaction on keys under a prefix. */
export function transactionRequest(
  prefix: string,
  conditions: readonly CoordinatorCondition[],
  changes: readonly CoordinatorChange[],
): EtcdRequest<etcd.TxnResponse> {
  const request = {
    compare: conditions.map((condition) => toCompare(prefix, condition)),
    success: changes.map((change) => toOperation(prefix, change)),
  };
  return ({ kv }, ...call) => kv.txn(request, ...call);
}

/** Values of etcd's enums CompareResult and CompareTarget. */
const compareEqual = 0;
const compareModRevision = 2;

/** Range of all keys with a prefix, which must not be empty. */
export function keyRange(prefix: string): { key: Buffer; rangeEnd: Buffer } {
  const key = Buffer.from(prefix);
  const rangeEnd = Buffer.from(key);
  // The last byte of UTF-8 text is never 255.
  rangeEnd[rangeEnd.length - 1] = (rangeEnd.at(-1) ?? 0) + 1;
  return { key, rangeEnd };
}

/** Converts an entry of etcd, and removes the prefix from its key. */
export function toEntry(prefix: string, { key, value, createRevision, modRevision }: etcd.KeyValue): CoordinatorEntry {
  return {
    key: key.toString().slice(prefix.length),
    value: value.toString(),
    createdRevision: Number(createRevision),
    changedRevision: Number(modRevision),
  };
}

function toCompare(prefix: string, { key, changedRevision }: CoordinatorCondition): etcd.Compare {
  return {
    result: compareEqual,
    target: compareModRevision,
    key: Buffer.from(prefix + key),
    targetUnion: { $case: 'modRevision', value: BigInt(changedRevision) },
  };
}

function toOperation(prefix: string, { key, value }: CoordinatorChange): etcd.RequestOp {
  const name = Buffer.from(prefix + key);
  if (value === undefined) {
    return { request: { $case: 'requestDeleteRange', value: { key: name } } };
  }
  return { request: { $case: 'requestPut', value: { key: name, value: Buffer.from(value) } } };
}

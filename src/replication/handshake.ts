/**
 * The checks that a replica and its upstream make on each other: protocol version, kinds of log operations, terms, repairs and loops. A
 * "path" is the list of replica ids from a database through its upstreams.
 */
import type { RepairPoint, ReplicationSink, ReplicationSource } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { decodeRecords, type Term } from '../log/interface.ts';
import type { ExportStart } from '../proto/interface.ts';
import type { Logger } from '../runtime/interface.ts';
import { latestOperation, listOperations, operationKinds } from '../sqlite/interface.ts';

type VersionRange = Pick<ExportStart, 'protocolMin' | 'protocolMax'>;

/**
 * Supported versions of the replication protocol. Always support the latest version of the previous release, because nodes are
 * upgraded one by one.
 */
export const protocolVersions: VersionRange = { protocolMin: 1, protocolMax: 1 };

/** The highest version that both nodes support. @throws QuorateError PROTOCOL_VERSION when there is none */
export function negotiateProtocolVersion(peer: VersionRange, local = protocolVersions): number {
  const version = Math.min(peer.protocolMax, local.protocolMax);
  if (version < Math.max(peer.protocolMin, local.protocolMin)) {
    const [supported, peerSupported] = [local, peer].map(
      ({ protocolMin, protocolMax }) => `${protocolMin} to ${protocolMax}`,
    );
    throw new QuorateError(
      'PROTOCOL_VERSION',
      `this node supports replication protocol ${supported}, the other node ${peerSupported}`,
      { hint: 'Upgrade the older of the two nodes.' },
    );
  }
  return version;
}

/**
 * The highest kind of log operation that a replica can apply; later versions add higher kinds. The two earliest builds do not send it,
 * and are told apart by the field `refreshes`: the build that can apply `merge` always sends it, the one before never does.
 */
export function latestOperationOf({ latestOperation: latest, refreshes }: ExportStart): number {
  // `key` and `merge` are the highest kinds of operation that those two builds know.
  return latest ?? (refreshes === undefined ? operationKinds.key : operationKinds.merge);
}

/**
 * Call this before records are sent: a replica of an earlier version would log one that it cannot apply, and stop at it.
 * @throws QuorateError PROTOCOL_VERSION
 */
export function checkReplicaCanApply(replica: ExportStart | undefined, records: Uint8Array, logger: Logger): void {
  const latest = replica === undefined ? latestOperation : latestOperationOf(replica);
  for (const { txId, operations } of latest < latestOperation ? decodeRecords(records) : []) {
    if ([...listOperations(operations)].some(({ kind }) => kind > latest)) {
      const name = replica?.replicaName;
      const message = `replica ${name} has an earlier version of Quorate, which cannot read transaction ${txId}`;
      const hint = `Upgrade the node of the replica: ${name}. It then continues.`;
      logger.warn({ replica: name, txId, hint }, message);
      throw new QuorateError('PROTOCOL_VERSION', message, { hint });
    }
  }
}

/**
 * The highest term that a replica has promised or has a record of; it refuses upstreams of a lower one.
 * @param discardsLog the log will be replaced, and its terms do not count. Default: false
 */
export function latestTermOf(
  sink: Pick<ReplicationSink, 'promisedTerm' | 'positions'>,
  { discardsLog = false }: { readonly discardsLog?: boolean | undefined },
): Term {
  return Math.max(sink.promisedTerm(), discardsLog ? 0 : sink.positions().term);
}

interface UpstreamTerm {
  readonly source: Pick<ReplicationSource, 'positions'>;
  /** Called when a replica has promised a higher term, which means that another node is or is becoming primary. */
  readonly onHigherTerm?: ((term: number) => void) | undefined;
}

/** @throws QuorateError STALE_TERM for a replica that has promised a higher term than this upstream's */
export function checkPromisedTerm(
  { promisedTerm }: { readonly promisedTerm: number },
  { source, onHigherTerm }: UpstreamTerm,
): void {
  const { term } = source.positions();
  if (promisedTerm > term) {
    onHigherTerm?.(promisedTerm);
    throw new QuorateError(
      'STALE_TERM',
      `this upstream is at term ${term}, but the replica already follows term ${promisedTerm}`,
      { hint: 'This node is a former primary. Change the upstream of the replica to the current primary.' },
    );
  }
}

/**
 * Refuses a replica whose content is from before the last repair of its upstream. Its position cannot tell, because the log is the
 * same on right and wrong copies. A replica that sends no generation is only refused if it would read the log before the repair.
 * @throws QuorateError SNAPSHOT_REQUIRED; PROTOCOL_VERSION for an earlier version, which would replace its content without saving it
 */
export function checkHasLastRepair(
  { repairGeneration, durable, versions }: Pick<ExportStart, 'repairGeneration' | 'durable' | 'versions'>,
  repair: RepairPoint | undefined,
): void {
  // In a repair, an administrator declares the content of one copy right. Its generation numbers the repairs of a database.
  const durableTxId = durable?.txId ?? 0;
  // No log leads across a takeover, so such a replica takes a snapshot in any case.
  const mayUseLog = repair?.isTakeover === true || durableTxId >= (repair?.txId ?? 0);
  if (repair === undefined || (repairGeneration === undefined ? mayUseLog : repairGeneration >= repair.generation)) {
    return;
  }
  const message = `the database was ${repair.isTakeover ? 'changed by another program' : 'repaired'} at transaction ${repair.txId}`;
  if (repairGeneration === undefined && versions === undefined && durableTxId > 0) {
    throw new QuorateError('PROTOCOL_VERSION', `${message}, and this replica must be upgraded to take part`, {
      hint: 'Upgrade Quorate on the replica. It then saves its content, and copies a snapshot.',
    });
  }
  throw new QuorateError('SNAPSHOT_REQUIRED', message, {
    hint: 'A replica that runs its own replicator now copies a snapshot automatically.',
    details: { repairGeneration: repair.generation, ...(repair.isTakeover && { isTakeover: true }) },
  });
}

/** Maximum length of a chain of replicas. */
export const maxPathLength = 16;

/** The path that a database sends to its replicas: itself, then its upstreams. */
export function pathIncludingSelf(replicaId: string, upstreamPath: readonly string[]): readonly string[] {
  return [replicaId, ...upstreamPath].slice(0, maxPathLength);
}

/** @throws QuorateError REPLICATION_LOOP when the replica is in the path of its upstream, or the path has its maximum length */
export function checkNoReplicationLoop(replicaId: string, upstreamPath: readonly string[]): void {
  const indexInPath = upstreamPath.indexOf(replicaId);
  if (indexInPath === 0) {
    throw new QuorateError('REPLICATION_LOOP', `the upstream has the same id as this replica (${replicaId})`, {
      hint: 'The address belongs to this server, or one data folder is a copy of the other. For a copy: stop this server, delete its node.json, and restart it.',
      details: { path: upstreamPath.join(', ') },
    });
  }
  if (indexInPath > 0) {
    const intermediateIds = upstreamPath.slice(0, indexInPath).join(', ');
    throw new QuorateError(
      'REPLICATION_LOOP',
      `replication loop: this replica (${replicaId}) would follow itself through ${intermediateIds}`,
      {
        hint: 'Make one database in the loop a primary, or change its upstream to a database outside the loop.',
        details: { path: upstreamPath.join(', ') },
      },
    );
  }
  if (upstreamPath.length >= maxPathLength) {
    throw new QuorateError(
      'REPLICATION_LOOP',
      `the chain of replicas would be longer than the limit of ${maxPathLength}`,
      {
        hint: 'Choose an upstream that is closer to the primary.',
        details: { path: upstreamPath.join(', ') },
      },
    );
  }
}

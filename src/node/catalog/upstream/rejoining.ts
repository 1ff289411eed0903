/**
 * Diagnoses a replica that has diverged from its upstream: finds the fork point of their logs, explains it to the user, and decides between
 * rewinding to it and copying a snapshot.
 */
import type { Database, RejoinRequest, Upstream } from '../../../database/interface.ts';
import { isQuorateError, QuorateError } from '../../../errors/interface.ts';
import {
  type ForkPoint,
  findForkPoint,
  type HashedHistory,
  isInContactWithUpstream,
  type ReplicatorStatus,
} from '../../../replication/interface.ts';
import { newerSqliteHint } from '../../../sqlite/interface.ts';
import type { UpstreamClients } from './upstream-clients.ts';

interface Replica {
  readonly database: Database;
  readonly isInGroup: boolean;
  readonly upstreams: UpstreamClients;
}

interface RejoinContext extends Replica {
  /** Undefined without an upstream. */
  readonly replicator: Pick<ReplicatorStatus, 'state' | 'reason' | 'lastError'> | undefined;
  /** Whether a user has asked for a new copy. */
  readonly snapshot: boolean;
}

/**
 * Plans how a diverged replica can match its upstream again. Only the state `diverged` and a higher term prove divergence: an
 * upstream may merely lag, so in other states the user must ask for a new copy explicitly.
 * @throws QuorateError WRONG_ROLE; UNAVAILABLE … if the upstream cannot be asked for the last common transaction
 */
export async function planRejoin(context: RejoinContext): Promise<RejoinRequest> {
  const { database, replicator, snapshot, upstreams } = context;
  const { name } = database;
  if (replicator === undefined) {
    throw new QuorateError('WRONG_ROLE', `database ${name} does not follow an upstream`, {
      hint: `Set an upstream first: quorate database update ${name} --replication-enabled --replication-primary-host HOST …`,
    });
  }
  const { state } = replicator;
  const hasHigherTerm = hasHigherTermThanUpstream(context);
  if (state !== 'diverged' && !hasHigherTerm && !snapshot) {
    throw new QuorateError('WRONG_ROLE', `database ${name} has not diverged: its replication is ${state}`, {
      hint: `To copy it again anyway: quorate database rejoin ${name} --snapshot`,
    });
  }
  const { commonTxId, certain } = await findForkPointOf(database, upstreams).catch(unknownIfDenied);
  // If the histories are equal, the content is wrong, or only the terms differ.
  const mayGoBack = certain && (commonTxId < database.positions().tip || hasHigherTerm);
  return { commonTxId: certain ? commonTxId : undefined, mayRewind: mayGoBack && !snapshot };
}

/**
 * Treats the fork point as unknown if the replica's user may replicate but not compare histories. The whole log of the replica is then
 * saved to a file, because no transaction may be dropped silently (invariant I6).
 */
function unknownIfDenied(error: unknown): Pick<ForkPoint, 'commonTxId' | 'certain'> {
  if (isQuorateError(error) && error.code === 'PERMISSION_DENIED') {
    return { commonTxId: 0, certain: false };
  }
  throw error;
}

/** Whether the upstream was refused because of its lower term. In a group, the replica gets another upstream by itself. */
function hasHigherTermThanUpstream({ isInGroup, replicator }: RejoinContext): boolean {
  const isRefused = replicator?.lastError?.code === 'STALE_TERM' && !isInContactWithUpstream(replicator);
  return isRefused && !isInGroup;
}

/**
 * Finds the last common transaction of a replica and its upstream.
 * @param otherUpstream is compared instead of the configured upstream
 * @throws QuorateError WRONG_ROLE, UNAVAILABLE …
 */
export function findForkPointOf(
  database: Database,
  upstreams: UpstreamClients,
  otherUpstream?: Upstream,
): Promise<ForkPoint> {
  const { name, settings } = database;
  const replication = { ...settings.replication, upstream: otherUpstream ?? settings.replication.upstream };
  return upstreams.use({ name, settings: { ...settings, replication } }, async (client, remoteName) => {
    const { tipTxId } = await client.verification.positions(remoteName, []);
    return await findForkPoint(localHashedHistory(database), {
      tipTxId,
      async hashes(txIds) {
        const { positions } = await client.verification.positions(remoteName, txIds);
        return new Map(positions.map(({ txId, hash }) => [txId, hash]));
      },
    });
  });
}

/** The log of a database as positions with hashes, to compare histories. */
export function localHashedHistory(database: Database): HashedHistory {
  return {
    tipTxId: database.positions().tip,
    async hashes(txIds) {
      const positions = await Promise.all(txIds.map((txId) => database.source.positionOf(txId)));
      return new Map(positions.flatMap((position) => (position === undefined ? [] : [[position.txId, position.hash]])));
    },
  };
}

/**
 * Explains why a replica cannot follow its upstream: its term is higher, the histories diverge at some transaction, or they are
 * equal and the content is wrong. The hint contains the commands for this database.
 */
export async function explainDivergence(
  { database, isInGroup, upstreams }: Replica,
  error: QuorateError,
): Promise<QuorateError> {
  if (error.code === 'STALE_TERM') {
    // A group changes the upstream of its members by itself.
    return isInGroup ? error : explainHigherTerm(database.name, error);
  }
  if (newerSqliteHint(error) !== undefined) {
    // Its content is right, and it continues with a newer Node.js.
    return error;
  }
  const forkPoint = await findForkPointOf(database, upstreams);
  const { commonTxId, firstDifferentTxId } = forkPoint;
  const { tip } = database.positions();
  const rejoinCommand = `quorate database rejoin ${database.name}`;
  if (commonTxId >= tip && forkPoint.certain) {
    const hint = `Either copy may be the right one. On the primary: quorate repair ${database.name} --trust NODE. If only this replica is wrong: quorate verify ${database.name} --with UPSTREAM --repair. Or copy it again: ${rejoinCommand}`;
    return new QuorateError(error.code, error.message, { cause: error, hint, details: error.details });
  }
  return new QuorateError('DIVERGED', `the replica has diverged from its upstream: ${forkPointText(forkPoint, tip)}`, {
    cause: error,
    hint: `Rejoin the upstream; transactions that only this replica has are saved to a file: ${rejoinCommand}`,
    details: { commonTxId, tipTxId: tip, ...(firstDifferentTxId !== undefined && { firstDifferentTxId }) },
  });
}

function explainHigherTerm(name: string, error: QuorateError): QuorateError {
  const message = `${name} has a higher term than its upstream: it was promoted, or has followed a newer primary`;
  const hint = `If the upstream is right, discard the transactions that only ${name} has; they are saved to a file: quorate database rejoin ${name}. Otherwise, follow the newer primary: quorate database update ${name} --replication-primary-host HOST …`;
  return new QuorateError(error.code, message, { cause: error, hint, details: error.details });
}

function forkPointText({ commonTxId, certain, firstDifferentTxId }: ForkPoint, tip: number): string {
  if (!certain) {
    return `the logs no longer contain the last common transaction, which is ${commonTxId} or earlier`;
  }
  return firstDifferentTxId === undefined
    ? `the log of the upstream ends at transaction ${commonTxId}, the log of the replica at ${tip}`
    : `transaction ${firstDifferentTxId} differs from the one on the upstream; the last common transaction is ${commonTxId}`;
}
